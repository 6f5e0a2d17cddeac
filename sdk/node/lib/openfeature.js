// Connects OpenFeature's OFREP provider to a confman client.
"use strict";
const { createRequire } = require("node:module");
const { resolve } = require("node:path");
const { decode } = require("./cluster");
const { report, wrap } = require("./errors");
const { invalid } = require("./options");

/**
 * Loads an optional peer dependency. npm installs a path as a symbolic link, from which the
 * application's packages are not visible, so the application's own folder is searched too.
 * @param {string} name @param {() => any} load a literal require, which bundlers can follow
 */
function peer(name, load) {
  for (const attempt of [load, () => createRequire(resolve(process.argv[1] ?? "repl"))(name)]) {
    try {
      return attempt();
    } catch (error) {
      if (Object(error).code !== "MODULE_NOT_FOUND") throw error;
    }
  }
  throw invalid("flags need: npm install @openfeature/server-sdk @openfeature/ofrep-provider");
}

/**
 * Returns a function that reports a denied evaluation, once until that flag is allowed again.
 * OpenFeature returns the default silently, so a missing permission would go unnoticed.
 * @param {import("../index").Client} client
 */
function denialReporter(client) {
  const denied = new Set();
  return (/** @type {string} */ path, /** @type {import("../index").Reply} */ reply) => {
    if (reply.status !== 401 && reply.status !== 403) {
      denied.delete(path);
    } else if (!denied.has(path)) {
      denied.add(path);
      try {
        decode(reply);
      } catch (error) {
        report(wrap(`cannot evaluate flag ${path.replace(/^.*?\/flags\//, "")}`, error), client);
      }
    }
  };
}

/** @type {typeof import("../openfeature").createProvider} */
const createProvider = (client) => {
  /** @type {typeof import("@openfeature/ofrep-provider")} */
  const ofrep = peer("@openfeature/ofrep-provider", () => require("@openfeature/ofrep-provider"));
  const reportDenial = denialReporter(client);
  const provider = new ofrep.OFREPProvider({
    baseUrl: "http://confman.invalid", // only the path of a request is used
    fetchImplementation: async (input, init) => {
      const request = new Request(input, init);
      const { pathname, search } = new URL(request.url);
      const reply = await client.request(request.method, pathname + search, await request.text());
      reportDenial(pathname, reply);
      const headers = Object.entries(reply.headers).map(([name, value]) => [name, String(value)]);
      const options = { status: reply.status, headers: Object.fromEntries(headers) };
      return new Response(reply.body || null, options);
    },
  });
  // The provider puts the flag's name into the URL without escaping it.
  for (const type of ["Boolean", "String", "Number", "Object"]) {
    const method = `resolve${type}Evaluation`;
    const evaluate = Object(provider)[method].bind(provider);
    Object(provider)[method] = (/** @type {string} */ flag, /** @type {unknown[]} */ ...rest) =>
      evaluate(encodeURIComponent(flag), ...rest);
  }
  return provider;
};

/** @type {typeof import("../openfeature").setupFlags} */
const setupFlags = async (client) => {
  /** @type {typeof import("@openfeature/server-sdk")} */
  const { OpenFeature } = peer("@openfeature/server-sdk", () => require("@openfeature/server-sdk"));
  await OpenFeature.setProviderAndWait(createProvider(client));
  return OpenFeature.getClient();
};

module.exports = { createProvider, setupFlags };
