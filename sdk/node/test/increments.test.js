// A change costs what it changes, and gives the same result as a start from scratch.
"use strict";
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { test } = require("node:test");
const { Saver } = require("../lib/cache");
const { Cluster } = require("../lib/cluster");
const { Nest } = require("../lib/values");
const { folder, scripted, view } = require("./scripted");

const isObject = (value) => value?.constructor === Object;

/** Returns the whole tree, or undefined if a key is below one that is not an object. */
function nest(values) {
  const root = {};
  for (const key of [...values.keys()].sort()) {
    const names = key.split("/");
    let parent = root;
    for (const [depth, name] of names.slice(0, -1).entries()) {
      if (!isObject(parent[name])) {
        if (values.has(names.slice(0, depth + 1).join("/"))) return undefined;
        parent[name] = {};
      }
      parent = parent[name];
    }
    parent[names.at(-1)] = structuredClone(values.get(key));
  }
  return root;
}

function spoil(value) {
  if (typeof value !== "object" || !value) return;
  for (const name of Object.keys(value)) {
    spoil(value[name]);
    value[name] = "spoiled";
  }
}

test("a tree equals the whole computation, whatever was done to the one before", () => {
  const seed = Number(process.env.SEED ?? Date.now() % 1e9);
  let state = seed + 1;
  const below = (limit) => (state = (state * 48271) % 2147483647) % limit;
  const choices = [1, null, "x", [[1]], {}, { a: 1 }, { a: { b: [2] }, c: 3 }, { b: { a: {} } }];
  const [made, values] = [new Nest(""), new Map()];
  for (let i = 0; i < 3000; i++) {
    const key = Array.from({ length: 1 + below(3) }, () => "ab"[below(2)]).join("/");
    const [deleted, value] = [below(10) < 6, choices[below(choices.length)]];
    if (deleted) values.delete(key);
    else values.set(key, value);
    made.update({ key, deleted, value: structuredClone(value) });
    const wanted = nest(values);
    if (!wanted) {
      assert.throws(() => made.tree(), /is not a JSON object/, `SEED=${seed}`);
      continue;
    }
    const tree = made.tree();
    assert.deepEqual(tree, wanted, `SEED=${seed}`);
    spoil(tree);
  }
});

/** Returns a cache file whose first write is followed by a long pause, and its reader. */
function slowCache(t) {
  const { save } = Saver.prototype;
  t.mock.method(Saver.prototype, "save", function (cache, entries) {
    return fs.existsSync(cacheFile) ? this.saveIn(cache, 60000) : save.call(this, cache, entries);
  });
  const cacheFile = `${folder(t)}/cache`;
  return { cacheFile, read: () => JSON.parse(fs.readFileSync(cacheFile, "utf8")) };
}

test("a rotated or deleted secret is written before the acknowledgement", async (t) => {
  const { cacheFile, read } = slowCache(t);
  const secret = (revision, fields) =>
    ({ ...view(revision, {}), configs: [{ key: "app/s", ...fields }] });
  const first = secret(1, { secret: true, value: "old" });
  const script = await scripted(t, first, { options: { cacheFile } });
  await script.client.load("app/");
  await script.nextPost();
  for (const message of [secret(2, { secret: true, value: "new" }), secret(3, { deleted: true })]) {
    script.send(message);
    await script.nextPost();
    assert.equal(read().revision, message.revision);
  }
});

test("a combined write does not name a later key", async (t) => {
  const { cacheFile, read } = slowCache(t);
  let label = "key:app--staging";
  t.mock.method(Cluster.prototype, "environmentLabel", () => label);
  const script = await scripted(t, view(1, { "app/n": 1 }), { options: { cacheFile } });
  const config = await script.client.load("app/");
  script.send(view(2, { "app/n": 2 }));
  for (let i = 0; i < 2; i++) await script.nextPost();
  label = "key:app--prod";
  await config.close();
  assert.deepEqual([read().revision, read().environment], [2, "key:app--staging"]);
});

test("a refused change stays out of the combined write", async (t) => {
  const { cacheFile, read } = slowCache(t);
  const script = await scripted(t, view(1, { "app/n": 1 }), { options: { cacheFile } });
  const config = await script.client.on("error", () => {}).load("app/", ({ n }) => n || undefined);
  for (const [revision, n] of [[2, 2], [3, 3], [4, 0]]) script.send(view(revision, { "app/n": n }));
  for (let i = 0; i < 4; i++) await script.nextPost();
  assert.equal(read().revision, 1);
  await config.close();
  assert.deepEqual([read().revision, read().configs[0].value], [3, 3]);
});

test("the writes of a large file are combined, and the last follows without a close", async (t) => {
  t.mock.method(performance, "now", () => 0);
  const hold = setInterval(() => {}, 60000);
  t.after(() => clearInterval(hold));
  const written = [];
  await new Promise((resolve) => {
    let value = 0;
    const saver = new Saver(async () => written.push(value) === 2 && resolve());
    saver.save({}, 200).then(async () => {
      while (++value < 100) await saver.save({}, 200);
    });
  });
  assert.deepEqual(written, [0, 100]);
});

test("the digest is sent after a reconnect", async (t) => {
  const digests = [];
  const intercept = ({ method, url }) => {
    if (method === "GET") digests.push(url.includes("digest=d1"));
    return false;
  };
  const script = await scripted(t, { ...view(1, { "app/n": 1 }), digest: "d1" }, { intercept });
  (await script.client.on("error", assert.fail).load("app/")).on("change", assert.fail);
  script.send({ type: "goodbye" });
  for (let i = 0; i < 2; i++) await script.nextPost();
  assert.deepEqual(digests, [false, true]);
});
