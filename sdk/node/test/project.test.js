// Tests of the cache key, projects, logins and locks that need no real server.
"use strict";
const assert = require("node:assert/strict");
const { randomBytes } = require("node:crypto");
const { once } = require("node:events");
const fs = require("node:fs");
const { test } = require("node:test");
const { inspect } = require("node:util");
const { createClient } = require("..");
const { readCache, readSecrets, writeCache } = require("../lib/cache");
const { Cluster } = require("../lib/cluster");
const { resolveOptions } = require("../lib/options");
const { createTestDouble } = require("../lib/testing");
const { folder, scripted, view } = require("./scripted");

test("a cache key has three forms, and only its owner may read it", (t) => {
  const [path, key] = [`${folder(t)}/key`, randomBytes(32)];
  const read = (content) => {
    fs.writeFileSync(path, content, { mode: 0o600 });
    return resolveOptions({}, { CONFMAN_CACHE_KEY_FILE: path }).cacheKey;
  };
  for (const content of [key, `${key.toString("hex")}\n`, key.toString("base64")]) {
    assert.deepEqual(read(content), key);
  }
  assert.doesNotMatch(inspect(createClient({ cacheKeyFile: path }), { depth: 9 }), /Buffer/);
  assert.throws(() => read("hunter2"), /key must have 32 bytes/);
  fs.chmodSync(path, 0o604);
  assert.throws(() => read(key), /other users can access/);
});

test("the encrypted file belongs to one subject, and is never the older one", async (t) => {
  const cache = { path: `${folder(t)}/cache`, environment: "default", project: "shop",
    prefix: "shop/", subject: "k8s prod", key: randomBytes(32) };
  const items = [{ key: "shop/password", value: "hunter2", secret: true }];
  await writeCache(cache, items, 7);
  const unknown = { ...cache, project: undefined, prefix: undefined };
  assert.deepEqual(await readSecrets(unknown),
    { items, secrets: [], revision: 7, project: "shop" });
  await assert.rejects(readSecrets({ ...unknown, subject: "k8s dev" }), /subject "k8s prod"/);
  await assert.rejects(readSecrets({ ...cache, project: "pay" }), /project "shop"/);
  await writeCache({ ...cache, key: undefined }, items, 8);
  assert.equal(await readSecrets(cache), undefined);
  assert.deepEqual((await readCache(cache)).secrets, ["shop/password"]);
});

test("a sealed server keeps the cached secrets from being used", async (t) => {
  const [path, cacheKeyFile, key] = [`${folder(t)}/cache`, `${folder(t)}/key`, randomBytes(32)];
  fs.writeFileSync(cacheKeyFile, key, { mode: 0o600 });
  await writeCache({ path, environment: "default", prefix: "app/", key },
    [{ key: "app/password", value: "hunter2", secret: true }], 1);
  const { client } = await scripted(t, { type: "error", id: 0, code: "sealed", detail: "sealed" },
    { options: { cacheFile: path, cacheKeyFile, timeoutMs: 500 } });
  const config = await client.load("app/");
  assert.deepEqual(config.current, {});
  assert.match((await once(config, "error"))[0].message, /not used: the server is sealed/);
});

test("a login is used only with a project, for its own servers, and without a key", async (t) => {
  const { endpoint, subscriptions } = await scripted(t, view(1, { "shop/a": 1 }));
  const home = folder(t);
  fs.mkdirSync(`${home}/confman`);
  fs.writeFileSync(`${home}/confman/logins.json`, JSON.stringify({ logins: [{ context: "",
    addresses: [endpoint], endpoint, token: "mine", cacert: "", cert: "", key: "" }] }));
  const env = { XDG_CONFIG_HOME: home, CONFMAN_PROJECT: "shop" };
  for (const other of [{ CONFMAN_PROJECT: "" }, { CONFMAN_ENDPOINT: "127.0.0.1:1" },
    { CONFMAN_CONTEXT: "other" }, { CONFMAN_TOKEN: "key" }]) {
    assert.equal(resolveOptions({}, { ...env, ...other }).tokenSource, undefined);
  }
  assert.ok(resolveOptions({}, { ...env, CONFMAN_INSECURE_SKIP_TLS_VERIFY: "true" }).tls);
  assert.throws(() => resolveOptions({}, { ...env, CONFMAN_CACERT: `${home}/ca` }), /TLS file/);
  process.env.XDG_CONFIG_HOME = home;
  const client = createClient({ project: "shop", environment: "pr-1" });
  assert.deepEqual((await client.load()).current, { a: 1 });
  await client.close();
  const { headers } = subscriptions[0];
  assert.deepEqual(
    [headers.authorization, headers["x-confman-project"], headers["x-confman-environment"]],
    ["Bearer mine", "shop", "pr-1"]);
});

test("messages do not guess the environment of a key or a token", () => {
  const nameFor = (token) => new Cluster(resolveOptions({ token }, {})).environmentName();
  const jwt = `e30.${Buffer.from('{"sub":"pod"}').toString("base64url")}.x`;
  assert.deepEqual(["cmk_shop--web_1_x", jwt, "other"].map(nameFor),
    ["the key's environment", "the token's environment", "environment default"]);
});

test("the test double takes short names", async () => {
  const double = createTestDouble({ project: "shop" });
  await double.setConfig("db/host", "a");
  await double.setConfig("shop/limit", 1);
  await double.setFlag("fast", true);
  assert.deepEqual((await double.client.load()).current, { db: { host: "a" }, limit: 1 });
  const flags = await double.client.flags();
  assert.deepEqual([flags.enabled("fast"), flags.enabled("shop.fast")], [true, true]);
  assert.equal((await flags.evaluate("fast")).flag, "shop.fast");
  await double.client.close();
});

test("a lock passes to the next in the queue", async () => {
  const double = createTestDouble();
  const { client } = double;
  const first = await client.campaign("job", "a");
  const leaders = [];
  await new Promise((resolve) =>
    client.observeLeader("job", (leader) => resolve(leaders.push(leader?.value))));
  assert.equal(await client.tryLock("job"), undefined);
  await assert.rejects(client.lock("job", { timeoutMs: 1 }), /lock job is held by a/);
  const stop = new AbortController();
  const [abandoned, waiting] =
    [client.lock("job", { signal: stop.signal }), client.campaign("job", "b")];
  stop.abort(new Error("no longer needed"));
  await assert.rejects(abandoned, /no longer needed/);
  await double.loseLock("job");
  assert.deepEqual([first.held, first.signal.reason.code], [false, "lock_lost"]);
  const second = await waiting;
  assert.ok(second.held && second.token > first.token);
  assert.deepEqual(await client.leader("job"), { value: "b", token: second.token });
  assert.deepEqual(leaders, ["a", "b"]);
  await second.release();
  assert.deepEqual([second.held, second.signal.aborted], [false, false]);
  const third = await client.lock("job");
  const closed = assert.rejects(client.lock("job"), /closed/);
  await client.close();
  await closed;
  assert.ok(third.signal.aborted);
});

test("a lock is lost while its renewal hangs", async (t) => {
  const intercept = ({ url }, response) => url.includes(":renew") ||
    response.end(JSON.stringify({ held: url.includes(":acquire"), token: 3 }));
  const { client } = await scripted(t, {}, { intercept });
  const lock = await client.lock("job", { ttlMs: 2000 });
  await once(lock.signal, "abort");
  assert.equal(lock.held, false);
  assert.match(lock.signal.reason.message, /no server has renewed it in time/);
});
