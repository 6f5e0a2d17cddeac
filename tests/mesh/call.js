// Calls a service by xDS for ever; prints each answer, or "!" and the error.
const { setTimeout: pause } = require("node:timers/promises");
const { Client, credentials } = require("@grpc/grpc-js");
const xds = require("@grpc/grpc-js-xds");

async function main() {
  xds.register();
  const login = new xds.XdsChannelCredentials(credentials.createInsecure());
  const client = new Client("xds:///" + process.argv[2], login);
  for (;; await pause(10)) {
    console.log(await new Promise((resolve) => client.makeUnaryRequest(
      "/test.Instance/Name", Buffer.from, String, "", { deadline: Date.now() + 30000 },
      (error, name) => resolve(error ? "! " + JSON.stringify(error.message) : name))));
  }
}

main();
