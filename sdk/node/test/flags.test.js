// Tests of flags against scripted servers.
"use strict";
const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { on, once } = require("node:events");
const fs = require("node:fs");
const { text } = require("node:stream/consumers");
const { test } = require("node:test");
const { setImmediate } = require("node:timers/promises");
const { promisify } = require("node:util");
const { ProviderEvents } = require("@openfeature/server-sdk");
const { createClient } = require("..");
const { setupFlags } = require("../lib/openfeature");
const { Remote, questionOf } = require("../lib/remote");
const { folder, scripted } = require("./scripted");

const fixed = (name, value) => ({ name, results: [{ value, reason: "STATIC" }], rule: 0 });
const remote = (name, digest) => ({ name, results: [], rule: ["remote", digest] });
const update = (flags, more) =>
  ({ type: "flags", environment: "prod", full: true, flags, ...more });
const DENIED = [403, { detail: "no" }];

/** Starts a server that answers `ofrep`, and sends `flags` unless it has a `refusal`. */
async function flagServer(t, { flags = [], refusal, options }) {
  const intercept = (request, response) => {
    const reply = ([status, body]) => response.writeHead(status).end(JSON.stringify(body));
    if (request.method === "GET") return refusal && reply(refusal);
    return text(request).then(async (body) => {
      await server.onPost?.();
      server.posts.push([request.url, JSON.parse(body)]);
      reply(request.url.startsWith("/ofrep/") ? server.ofrep : [200, {}]);
    });
  };
  const server = await scripted(t, update(flags), { intercept, options });
  return Object.assign(server, { posts: [], ofrep: [200, { value: true, reason: "SPLIT" }] });
}

/** Returns the flags of a client that has no server. */
function offline(t, cacheFile, options) {
  const endpoints = [`unix:${cacheFile}.none`];
  const client = createClient({ endpoints, timeoutMs: 1, cacheFile, ...options });
  t.after(() => client.close());
  return client.on("error", () => {}).flags();
}

test("a missing flag, another type and a failing hook are errors, not exceptions", async (t) => {
  const { client } = await flagServer(t, { flags: [fixed("n", 5), fixed("o", { a: [] })] });
  const [flags, errors, seen] = [await client.flags(), on(client, "error"), []];
  flags.on("evaluation", () => assert.fail("broken")).on("evaluation", (r) => seen.push(r));
  const values = [flags.value("n", 1), flags.value("n", "x"), flags.enabled("n", null, true),
    flags.enabled("n", "ann"), flags.enabled("constructor"), flags.enabled("constructor")];
  assert.deepEqual(values, [5, "x", true, false, false, false]);
  assert.deepEqual(seen.map((result) => result.errorCode), [undefined, "TYPE_MISMATCH",
    "TYPE_MISMATCH", "INVALID_CONTEXT", "FLAG_NOT_FOUND", "FLAG_NOT_FOUND"]);
  flags.enabled("last");
  for (const wanted of [/failed: broken/, /constructor does not exist in prod/, /flag last/]) {
    assert.match((await errors.next()).value[0].message, wanted);
  }
  assert.throws(() => flags.value("o", {}).a.push(1), TypeError);
  assert.equal(await client.flags(), flags);
});

test("the parts of an update apply together, after the cache file is written", async (t) => {
  const cacheFile = `${folder(t)}/cache`;
  const server = await flagServer(t, { flags: [fixed("gone", 1)], options: { cacheFile } });
  const flags = await server.client.flags();
  server.send(update([{ ...fixed("a", 1e20), rule: ["shared", "s"] }], { more: true }));
  server.send(update([fixed("b", 2)], { full: false, shared: { s: 0 } }));
  assert.deepEqual([...(await once(flags, "change"))[0]].sort(), ["a", "b", "gone"]);
  assert.equal(fs.statSync(`${cacheFile}.flags`).mode & 0o777, 0o600);
  for (const each of [flags, await offline(t, cacheFile)]) {
    assert.deepEqual(["a", "b", "gone"].map((name) => each.value(name, 0)), [1e20, 2, 0]);
  }
  const other = await offline(t, cacheFile, { environment: "dev" });
  assert.equal((await other.evaluate("a")).errorCode, "PROVIDER_NOT_READY");

  const refusal = [401, { code: "auth_token" }];
  const { client } = await flagServer(t, { refusal, options: { cacheFile } });
  const [[error], refused] = await Promise.all([once(client, "error"), client.flags()]);
  assert.equal(error.code, "denied");
  assert.equal((await refused.evaluate("a")).errorCode, "PROVIDER_NOT_READY");
});

test("enabled gives the default, then the kept result, until the flag changes", async (t) => {
  const server = await flagServer(t, { flags: [remote("r", "1")] });
  const flags = await server.client.flags();
  let last;
  flags.on("evaluation", (result) => (last = result));
  assert.equal(flags.enabled("r", { a: 1, b: { c: 1, d: 2 } }), false);
  assert.equal(last.errorCode, "PROVIDER_NOT_READY");
  const context = { b: { d: 2, c: 1 }, a: 1 };
  while (!flags.enabled("r", context)) await setImmediate();
  assert.deepEqual([last.source, server.posts.length], ["cache", 1]);
  server.ofrep = [200, { value: false, reason: "SPLIT" }];
  while (flags.enabled("r", context)) await setImmediate();
  server.send(update([remote("r", "2")], { full: false }));
  await once(flags, "change");
  assert.equal(flags.enabled("r", context, true), true);
  context.self = context;
  assert.equal((await flags.evaluate("r", context)).errorCode, "INVALID_CONTEXT");
});

test("the results after a denied subscription are kept, also over a restart", async (t) => {
  const [cacheFile, context] = [`${folder(t)}/cache`, { email: "ann@example.com" }];
  const server = await flagServer(t, { refusal: DENIED, options: { cacheFile } });
  server.client.on("error", () => {});
  const flags = await server.client.flags();
  const sourceOf = async (each) => (await each.evaluate("a%41?b#c", context)).source;
  assert.equal(await sourceOf(flags), "server");
  assert.deepEqual(server.posts, [["/ofrep/v1/evaluate/flags/a%2541%3Fb%23c", { context }]]);
  server.ofrep = [503, {}];
  assert.equal(await sourceOf(flags), "cache");
  await server.client.close();
  assert.doesNotMatch(fs.readFileSync(`${cacheFile}.flags`, "utf8"), /ann@/);
  const restarted = await offline(t, cacheFile);
  assert.equal(restarted.enabled("a%41?b#c", context), true);
  assert.equal((await restarted.evaluate("a%41?b#c")).errorCode, "GENERAL");
});

test("an error result is kept without the server's message", async (t) => {
  const cacheFile = `${folder(t)}/cache`;
  const server = await flagServer(t, { refusal: DENIED, options: { cacheFile } });
  server.client.on("error", () => {});
  server.ofrep = [400, { errorCode: "INVALID_CONTEXT", errorDetails: "ann@ is not valid" }];
  assert.match((await (await server.client.flags()).evaluate("a")).errorMessage, /ann@/);
  await server.client.close();
  assert.doesNotMatch(fs.readFileSync(`${cacheFile}.flags`, "utf8"), /ann@/);
  assert.equal((await (await offline(t, cacheFile)).evaluate("a")).errorCode, "INVALID_CONTEXT");
});

test("a stalled member delays only one evaluation", async (t) => {
  let [now, resume] = [0];
  performance.now = () => now;
  t.after(() => delete performance.now);
  const server = await flagServer(t, { flags: [remote("r", "1")] });
  const [flags, working] = [await server.client.flags(), server.ofrep];
  const source = async () => (await flags.evaluate("r")).source;
  assert.equal(await source(), "server");
  [server.ofrep, server.onPost] = [[504, {}], () => (now += 60000)];
  assert.equal(await source(), "cache");
  const resumed = new Promise((resolve) => (resume = resolve));
  [server.ofrep, server.onPost] = [working, () => resumed];
  assert.deepEqual([await source(), await source(), server.posts.length], ["cache", "cache", 2]);
  resume();
  while (await source() !== "server") await setImmediate();
});

test("a member that is too old is passed over", async (t) => {
  const old = await flagServer(t, { refusal: [400, { detail: "topic must be drafts" }] });
  const current = await flagServer(t, { flags: [fixed("a", true)] });
  for (const endpoints of [[old.endpoint, current.endpoint], [current.endpoint, old.endpoint]]) {
    const client = createClient({ endpoints, timeoutMs: 60000 });
    assert.equal((await (await client.flags()).evaluate("a")).source, "local");
    await client.close();
  }
});

test("the least recently used result leaves first", () => {
  const results = new Remote();
  const questions = Array.from({ length: 10001 }, (_, i) => questionOf("f", { i }));
  for (const question of questions) {
    results.keep(question.key, {});
    results.recall(questions[0]);
  }
  assert.deepEqual(questions.filter((question) => !results.recall(question)), [questions[1]]);
});

test("a denied subscription asks for each flag, and reports each denial once", async (t) => {
  const server = await flagServer(t, { refusal: DENIED });
  const errors = on(server.client, "error");
  const flags = await setupFlags(server.client);
  for (const status of [403, 403, 200, 401]) {
    server.ofrep = [status, { value: true, reason: "STATIC", detail: "no" }];
    assert.equal(await flags.getBooleanValue("a", false), status === 200);
  }
  for (const wanted of [/denied access to the flags/, /flag a: no \(403/, /flag a: no \(401/]) {
    assert.match((await errors.next()).value[0].message, wanted);
  }
});

test("OpenFeature gets details and changes", async (t) => {
  const off = { name: "off", results: [{ reason: "DISABLED" }], rule: 0 };
  const server = await flagServer(t, { flags: [fixed("o", { a: 1 }), off] });
  const flags = await setupFlags(server.client);
  (await flags.getObjectValue("o", {})).a = 2;
  assert.deepEqual(await flags.getObjectValue("o", {}), { a: 1 });
  assert.deepEqual(await flags.getObjectValue("o", "any JSON value"), { a: 1 });
  assert.equal((await flags.getStringDetails("o", "")).errorCode, "TYPE_MISMATCH");
  const { value, reason, errorCode } = await flags.getBooleanDetails("off", true);
  assert.deepEqual([value, reason, errorCode], [true, "DISABLED", undefined]);
  const changed =
    new Promise((done) => flags.addHandler(ProviderEvents.ConfigurationChanged, done));
  server.send(update([{ name: "o", deleted: true }], { full: false }));
  assert.deepEqual((await changed).flagsChanged, ["o"]);
});

test("OpenFeature is ready if the flags are too many to send", async (t) => {
  const server = await scripted(t, { type: "denied", code: "answer_too_large", detail: "many" });
  assert.equal((await setupFlags(server.client.on("error", () => {}))).providerStatus, "READY");
});

test("a script that never closes its client exits, and its evaluations count", async (t) => {
  const run = async (endpoint, timeoutMs) => (await promisify(execFile)(process.execPath, ["-e", `
    const options = { endpoints: [process.argv[1]], token: () => "t", timeoutMs: ${timeoutMs} };
    require("./lib/openfeature").setupFlags(require(".").createClient(options))
      .then((flags) => flags.getBooleanValue("a", false)).then(console.log);`, endpoint],
  { cwd: `${__dirname}/..` })).stdout;
  const current = await flagServer(t, { flags: [fixed("a", true)] });
  const denying = await flagServer(t, { refusal: DENIED });
  assert.match(await run(current.endpoint, 60000), /true/);
  assert.deepEqual(current.posts, [["/v1/flag-usage", { counts: { a: 1 } }]]);
  assert.match(await run(denying.endpoint, 60000), /true/);
  assert.match(await run(`unix:${folder(t)}/none`, 1), /false/);
});
