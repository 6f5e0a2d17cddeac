// A server that follows a test's script.
"use strict";
const { EventEmitter, on, once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const { tmpdir } = require("node:os");
const { text } = require("node:stream/consumers");
const { createClient } = require("..");

for (const name of Object.keys(process.env)) if (/^CONFMAN_/.test(name)) delete process.env[name];

const items = (values) => Object.entries(values).map(([key, value]) => ({ key, value }));
const view = (revision, values) =>
  ({ type: "view", id: 0, revision, full: revision === 1, configs: items(values) });

function folder(t) {
  const path = fs.mkdtempSync(`${tmpdir()}/confman-`);
  t.after(() => fs.rmSync(path, { recursive: true }));
  return path;
}

/** Starts a server that sends each subscriber `first`, and returns it with a client for it. */
async function scripted(t, first, changes = {}) {
  const { welcome = {}, options = {}, intercept = () => false, before = [] } = changes;
  const posts = new EventEmitter();
  const received = on(posts, "post");
  const script = { subscriptions: [], nextPost: async () => (await received.next()).value[0] };
  const server = http.createServer(async (request, response) => {
    if (intercept(request, response)) return;
    if (request.method === "POST") {
      posts.emit("post", JSON.parse(await text(request)));
      response.writeHead(204).end();
      return;
    }
    script.send = (message) => response.write(`data: ${JSON.stringify(message)}\n\n`);
    script.subscriptions.push(request);
    script.send({ type: "welcome", stream: "s", digest: true, ping_ms: 30000, ...welcome });
    script.send({ type: "of a later release" });
    script.send(first);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  script.endpoint = `127.0.0.1:${server.address().port}`;
  const endpoints = [...before, script.endpoint];
  script.client = createClient({ endpoints, timeoutMs: 60000, ...options });
  t.after(async () => {
    await script.client.close();
    server.close();
  });
  return script;
}

module.exports = { folder, items, scripted, view };
