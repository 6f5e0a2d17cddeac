// Tests of the pure parts, and of cases that need a scripted server. tests/sdk has the scenarios
// against a real cluster.
"use strict";
const assert = require("node:assert/strict");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const { test } = require("node:test");
const { inspect } = require("node:util");
const { z } = require("zod");
const { createClient } = require("..");
const { readCache, writeCache } = require("../lib/cache");
const { Cluster, backoff } = require("../lib/cluster");
const { resolveOptions } = require("../lib/options");
const { EventParser, Stream } = require("../lib/stream");
const { Nest, parseJson, redact, stringifyJson } = require("../lib/values");
const { folder, items, scripted, view } = require("./scripted");

const nest = (given, prefix) => new Nest(prefix, given).tree();
const basic = (login) => `Basic ${Buffer.from(login).toString("base64")}`;

test("keys are nested, and a longer key wins", () => {
  const values = { "app/db/host": "b", "app/db": { host: "a", port: 1 }, "app/x/y": null };
  assert.deepEqual(nest(items(values), "app/"), { db: { host: "b", port: 1 }, x: { y: null } });
  assert.equal(values["app/db"].host, "a");
  assert.throws(() => nest(items({ "app/db": 1, "app/db/a": 2 }), "app/"), /app\/db .*app\/db\/a/);
  assert.throws(() => nest([{ key: "app/a", unresolved: "" }], "app/"), /app\/a/);
  assert.deepEqual(nest([{ key: "b", type: "bytes", value: "AP8=" }], "").b, Buffer.of(0, 255));
});

test("a key cannot reach a prototype", () => {
  const tree = nest(items({ "__proto__/x": 1, "constructor/prototype/x": 1 }), "");
  assert.deepEqual([{}.x, tree.x], [undefined, undefined]);
  assert.deepEqual(Object.keys(tree), ["__proto__", "constructor"]);
});

test("large integers are not rounded", () => {
  const json = '[-9007199254740993,9007199254740991,"\\"9007199254740993",0.1234567890123456]';
  assert.deepEqual(parseJson(json),
    [-9007199254740993n, 9007199254740991, '"9007199254740993', 0.1234567890123456]);
  assert.equal(stringifyJson(parseJson(json)), json);
});

test("secrets are removed from messages, also in part", () => {
  const secrets = [{ key: "app/url", secret: true, value: { u: "pg://u:hunter2@h", n: 'a"b' } }];
  assert.equal(redact('url pg://u:hunter2@h has hunter2 and "a\\"b"', secrets),
    'url [secret] has [secret] and "[secret]"');
  const pieces = [{ key: "app/key", secret: true, value: ["hunter2hunter3", "a#b$c%d&e*f(g"] }];
  assert.equal(redact('key: "hunter2hun"... ..."c%d&e*f(g" (HUNTER2HUNTER3) is bad', pieces),
    'key: "[secret]"... ..."[secret]" ([secret]) is bad');
});

test("events may be cut anywhere", () => {
  const parser = new EventParser();
  const stream = ': ping\n\nevent: a\r\ndata: {"a":\r\ndata:1}\r\n\r\ndata: 2\n\ndata: 3\n';
  assert.deepEqual([...stream].flatMap((c) => parser.push(c)).map(parseJson), [{ a: 1 }, 2]);
});

test("the backoff has limits", () => {
  assert.ok(backoff(1) <= 100 && backoff(5000) <= 5000);
});

test("options override variables, and invalid ones are refused", () => {
  const env = { CONFMAN_TOKEN: "t", CONFMAN_TIMEOUT: "30", CONFMAN_LABELS: "zone=a b, tier=x" };
  const settings = resolveOptions({ user: "ann:p:w", labels: { tier: "y" } }, env);
  assert.equal(settings.authorization(), basic("ann:p:w"));
  assert.equal(settings.timeoutMs, 30000);
  assert.match(settings.labels, /; zone=a%20b; tier=y$/);
  const invalid = { ENDPOINT: "http://u:hunter2@h", TIMEOUT: "soon", LABELS: "a", USER: "ann",
    TOKEN: "hunter2\nx", INSECURE_SKIP_TLS_VERIFY: "maybe", CACERT: __filename };
  for (const [name, value] of Object.entries(invalid)) {
    assert.throws(() => resolveOptions({}, { [`CONFMAN_${name}`]: value }).authorization(),
      (error) => error.code === "options" && !error.message.includes("hunter2"), name);
  }
  assert.throws(() => createClient({ endpoint: "h:1" }), /unknown option endpoint/);
  assert.doesNotMatch(inspect(createClient({ token: "hunter2" }), true, null), /hunter2/);
});

test("endpoints and password files are read as on the command line", (t) => {
  const { endpoints } = resolveOptions({}, { CONFMAN_ENDPOINT: "a,b:1,https://c," });
  assert.deepEqual(endpoints.map((e) => e.address.port), [2379, "1", undefined]);
  const passwordFile = `${folder(t)}/password`;
  const { authorization } = resolveOptions({ user: "ann", passwordFile }, {});
  fs.writeFileSync(passwordFile, "pw\r\nmore\r\n");
  assert.equal(authorization(), basic("ann:pw"));
  fs.writeFileSync(passwordFile, "\xef\xbb\xbfpw\xff\r", "latin1");
  assert.equal(authorization(), basic(Buffer.from("ann:\xef\xbb\xbfpw\xff", "latin1")));
  fs.writeFileSync(passwordFile, "\n");
  assert.throws(authorization, /is empty/);
});

test("the cache file has no secrets, and belongs to one prefix and environment", async (t) => {
  const cache = { path: `${folder(t)}/cache`, environment: "prod", prefix: "app/" };
  const plain = { key: "app/n", value: 2n ** 60n };
  await writeCache(cache, [plain, { key: "app/p", value: "hunter2", secret: true }], 7);
  assert.doesNotMatch(fs.readFileSync(cache.path, "utf8"), /hunter2/);
  fs.writeFileSync(cache.path, `\uFEFF${fs.readFileSync(cache.path, "utf8")}\r\n`);
  assert.deepEqual(await readCache(cache),
    { items: [plain], secrets: ["app/p"], revision: 7, project: undefined });
  await assert.rejects(readCache({ ...cache, environment: "test" }), /environment "prod"/);
  const good = fs.readFileSync(cache.path, "utf8");
  fs.writeFileSync(cache.path, good.replace(/"sha256":"\w+",/, "")); // as earlier releases wrote it
  assert.deepEqual((await readCache(cache)).items, [plain]);
  for (const damaged of ["", "null", '{"format":2,"configs":[]}', good.replace("app/n", "app/m")]) {
    fs.writeFileSync(cache.path, damaged);
    await assert.rejects(readCache(cache), /damaged/);
  }
});

test("a failing listener restores the snapshot; an unheard error is a warning", async (t) => {
  const server = await scripted(t, view(1, { "app/n": 1 }));
  const config = await server.client.load("app");
  const seen = [];
  config.on("change", ({ n }) => seen.push(n));
  config.once("change", () => Promise.reject(new Error("\0\u{1f600}".repeat(3000))));
  const warning = once(process, "warning");
  server.send(view(2, { "app/n": 2 }));
  assert.deepEqual(await server.nextPost(), { type: "ack", revision: 1 });
  const ack = await server.nextPost();
  assert.ok(ack.error.includes("listener") && Buffer.byteLength(JSON.stringify(ack)) < 4096);
  assert.deepEqual([config.current, seen], [{ n: 1 }, [2, 1]]);
  assert.equal((await warning)[0].code, "refused");
  server.send(view(3, {}));
  assert.deepEqual(await server.nextPost(), { type: "ack", revision: 3 });
  assert.deepEqual(config.current, { n: 2 });
  await config.close();
  assert.deepEqual(await server.nextPost(), { type: "leave" });
});

test("a refusal hides the secrets of other configs", async (t) => {
  const server = await scripted(t, view(1, {}));
  await server.client.load("app/");
  server.send({ ...view(2, {}), configs: [{ key: "app/p", value: "hunter2", secret: true }] });
  await server.nextPost();
  await server.nextPost();
  await assert.rejects(server.client.load("other/", () => Promise.reject(new Error("not hunter2"))),
    (error) => error.message.endsWith("not [secret]") && error.cause === undefined);
  assert.match((await server.nextPost()).error, /not \[secret\]/);
});

test("a zod error names the key, and the cache file replaces a refused first view", async (t) => {
  const { client } = await scripted(t, view(1, { "app/db/port": "x" }));
  const { parse } = z.object({ db: z.object({ port: z.number() }) });
  await assert.rejects(client.load("app/", parse), /db\/port: Expected number/);
  const cache = { path: `${folder(t)}/cache`, environment: "default", prefix: "app/" };
  await writeCache(cache, items({ "app/db/port": 5 }), 1);
  const config = await client.load("app/", parse, { cacheFile: cache.path });
  assert.match((await once(config, "error"))[0].message, /started from cache file/);
  assert.equal(config.current.db.port, 5);
  await assert.rejects(client.load("b/", undefined, { cacheFile: cache.path }), /in use/);
});

test("two loads are two instances, and an unwritable cache refuses nothing", async (t) => {
  const server = await scripted(t, view(1, {}), { options: { instance: "i" } });
  await server.client.load("a/");
  const failure = once(server.client, "error");
  await server.client.load("b/", undefined, { cacheFile: `${folder(t)}/missing/cache` });
  assert.equal((await failure)[0].code, "cache");
  const instances = server.subscriptions.map((r) => r.headers["x-confman-client"].split("; ")[1]);
  assert.deepEqual(instances, ["instance=i", "instance=i%232"]);
  assert.deepEqual([await server.nextPost(), await server.nextPost()],
    [{ type: "ack", revision: 1 }, { type: "ack", revision: 1 }]);
});

test("a silent connection is replaced", async (t) => {
  const server = await scripted(t, view(1, {}), { welcome: { ping_ms: 5 } });
  await server.client.load("app/");
  await server.nextPost();
  await server.nextPost();
  assert.match(server.subscriptions[1].url, /runs=1$/);
});

test("a refused password is read again", async (t) => {
  const options = { user: "ann", passwordFile: `${folder(t)}/password` };
  fs.writeFileSync(options.passwordFile, "old");
  const intercept = ({ headers }, response) =>
    response.writeHead(headers.authorization === basic("ann:new") ? 200 : 401).end();
  const { client } = await scripted(t, {}, { intercept, options });
  assert.equal((await client.request("GET", "/a")).status, 401);
  fs.writeFileSync(options.passwordFile, "new\n");
  assert.equal((await client.request("GET", "/a")).status, 200);
});

test("a refused password is paused", async (t) => {
  const options = { user: "ann", passwordFile: `${folder(t)}/password` };
  fs.writeFileSync(options.passwordFile, "old");
  let [now, received] = [0, 0];
  performance.now = () => now;
  t.after(() => delete performance.now);
  const intercept = ({ url }, response) => {
    const [, status = 401, code = "auth_failed"] = /^\/v1\/(\d+)\/?(.+)?/.exec(url) ?? [];
    received++;
    if (url === "/health") return response.end("{}");
    return response.writeHead(Number(status)).end(JSON.stringify({ code }));
  };
  const { client } = await scripted(t, {}, { intercept, options });
  /** Makes five calls, and checks how many requests reach the server. */
  const expect = async (path, requests) => {
    for (let i = 0; i < 5; i++) await client.request("GET", path).catch(() => {});
    assert.deepEqual([path, received], [path, requests]);
    received = 0;
  };
  await expect("/v1/403", 5);
  await expect("/v1/401/auth_old_revision", 10);
  await expect("/v1/401", 3);
  await assert.rejects(client.load("app/"), { code: "denied", message: /401 auth_failed/ });
  await expect("/v1/200", 0);
  now += 10000;
  await expect("/v1/503", 5);
  await expect("/health", 5);
  await Promise.all([1, 2, 3].map(() => client.request("GET", "/v1/401")));
  await expect("/v1/401", 1);
  now += 10000;
  await expect("/v1/200", 5);
  await expect("/v1/401", 3);
  fs.writeFileSync(options.passwordFile, "new");
  await expect("/v1/200", 5);
});

test("an invalid subscription fails at once", async (t) => {
  const intercept = (_, response) => response.writeHead(400).end('{"detail":"bad environment"}');
  const { client } = await scripted(t, {}, { intercept });
  await assert.rejects(client.load("app/"), /refused the subscription: bad environment/);
});

test("a denial names what was denied", async (t) => {
  const { client } = await scripted(t, { type: "denied", detail: "no" });
  await assert.rejects(client.load("app/"), /prefix "app\/" in environment default: no/);
});

test("a later load begins at the member that answered", async (t) => {
  let attempts = 0;
  const broken = http.createServer((_, response) => response.writeHead(503).end(`${attempts++}`));
  await once(broken.listen(0, "127.0.0.1"), "listening");
  t.after(() => broken.close());
  const random = Math.random;
  Math.random = () => 0;
  const before = [`127.0.0.1:${broken.address().port}`];
  const { client } = await scripted(t, view(1, {}), { before });
  Math.random = random;
  await client.load("a/");
  await client.load("b/");
  assert.equal(attempts, 1);
});

test("closing ends a start that is still waiting", async (t) => {
  const { client } = await scripted(t, {}, { intercept: () => true });
  await Promise.all([assert.rejects(client.load("app/"), { code: "closed" }), client.close()]);
});

/** Returns a Cluster of scripted servers that begins at the first one. */
function clusterOf(t, ...endpoints) {
  const cluster = new Cluster(resolveOptions({ endpoints, timeoutMs: 60000 }, {}));
  cluster.preferred = 0;
  t.after(() => cluster.close());
  return cluster;
}

test("a late response does not undo a move to another member", async (t) => {
  const { endpoint } = await scripted(t, {});
  const cluster = clusterOf(t, endpoint, endpoint);
  const pending = cluster.call("/", "{}");
  cluster.preferred = 1;
  await pending;
  assert.equal(cluster.preferred, 1);
});

test("requests leave a leaderless member only for one that delivers configs", async (t) => {
  const { endpoint } = await scripted(t, { type: "error", id: 0, code: "no_leader" });
  const cluster = clusterOf(t, endpoint, endpoint, (await scripted(t, view(1, {}))).endpoint);
  const seen = [];
  const stream = new Stream(cluster, new Set(), {
    kind: "view",
    query: () => ({ attempt: seen.push(cluster.preferred) }),
    handle: () => stream.settle(),
  });
  await stream.start();
  await stream.close();
  assert.deepEqual([...seen, cluster.preferred], [0, 0, 0, 2]);
});

test("only reads are repeated after an unknown outcome", async (t) => {
  let attempts, fail;
  const intercept = ({ url }, response) =>
    (url.endsWith("/a") && ++attempts === 1 ? fail(response) : response.end());
  const before = [`unix:${folder(t)}/none`, (await scripted(t, {}, { intercept })).endpoint];
  const { client } = await scripted(t, {}, { intercept, before });
  for (fail of [(response) => response.writeHead(504).end(), (response) => response.destroy()]) {
    for (const [method, path, wanted] of
      [["GET", "/v1/a", 2], ["POST", "/ofrep/a", 2], ["POST", "/v1/a", 1], ["PUT", "/v1/a", 1]]) {
      attempts = 0;
      await client.request("POST", "/"); // skips the member that is down, and leaves a connection
      const succeeded = await client.request(method, path).then(() => true, () => false);
      assert.deepEqual([attempts, succeeded], [wanted, wanted === 2], `${method} ${path}`);
    }
  }
});

test("a server that is too old is reported", async (t) => {
  const welcome = {};
  const script = await scripted(t, view(1, { "app/n": 1 }), { welcome });
  const config = await script.client.load("app/");
  welcome.digest = false;
  script.subscriptions[0].destroy();
  assert.match((await once(config, "error"))[0].message, /older than release 0\.5/);
});
