// A subscriber for the tests of rollouts.
const assert = require("node:assert");
const { TextDecoderStream } = require("node:stream/web");

/**
 * An instance that acknowledges each view until it is frozen.
 * @param {string} url @param {string} prefix @param {string} key @param {string} host
 */
async function connect(url, prefix, key, host) {
  const instance = { frozen: false, stop: new AbortController() };
  const headers = { authorization: `Bearer ${key}`, "content-type": "application/json" };
  const { body } = await fetch(`${url}/v1/subscribe?prefix=${prefix}&resolve=true&runs=0`, {
    headers: { ...headers, "x-confman-client": `till; instance=${host}; host=${host}` },
    signal: instance.stop.signal,
  });
  async function follow() {
    let text = "",
      stream = "";
    for await (const part of body.pipeThrough(new TextDecoderStream())) {
      const lines = (text + part).split("\n");
      text = lines.pop();
      for (const line of lines.filter((x) => x.startsWith("data: "))) {
        const message = JSON.parse(line.slice("data: ".length));
        stream = stream || message.stream;
        if (message.type !== "view" || instance.frozen) continue;
        const ack = JSON.stringify({ type: "ack", revision: message.revision });
        await fetch(`${url}/v1/subscribe/${stream}`, { method: "POST", headers, body: ack });
      }
    }
  }
  follow().catch((e) => assert.equal(e.name, "AbortError"));
  return instance;
}

module.exports = { connect };
