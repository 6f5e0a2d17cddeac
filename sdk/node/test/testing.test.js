// Tests of the test double, and of the choice of instances. No test here closes its client.
"use strict";
const assert = require("node:assert/strict");
const { test } = require("node:test");
const { setImmediate } = require("node:timers/promises");
const { ConflictError } = require("..");
const { createTestDouble } = require("../lib/testing");

test("a config passes validation and listeners before its setter resolves", async () => {
  const { client, setConfig } = createTestDouble();
  await setConfig("app/n", 1);
  const config = await client.load("app/", ({ n = 0 }) => (n >= 0 ? n : assert.fail("negative")));
  const seen = [];
  config.on("error", ({ code }) => seen.push(code)).on("change", async (n) => {
    await client.put("echo", n);
    await setImmediate();
    seen.push(n);
  });
  for (const [n, wanted] of [[2, [2]], [-1, ["refused"]], [undefined, [0]]]) {
    await setConfig("app/n", n);
    assert.deepEqual(seen.splice(0), wanted);
  }
  assert.deepEqual(await client.get("echo"), { value: 0, version: 2 });
});

test("writes have conditions, and are atomic", async () => {
  const { client } = createTestDouble();
  const config = await client.load("");
  await client.transact([{ key: "a", value: Buffer.of(255), ifVersion: 0 },
    { key: "b", value: 2n ** 60n }]);
  assert.equal(config.current.b, 2n ** 60n);
  const stale = [{ key: "b", delete: true }, { key: "a", value: 2, ifVersion: 0 }];
  await assert.rejects(client.transact(stale), ConflictError);
  assert.deepEqual(config.current, { a: Buffer.of(255), b: 2n ** 60n });
  assert.deepEqual([await client.delete("a"), await client.delete("a"), await client.get("a")],
    [true, false, undefined]);
  await assert.rejects(client.delete("a", { ifVersion: 1 }), ConflictError);
  await client.put("a", Buffer.from("é"), { ifVersion: 0 });
  assert.equal((await client.get("a")).value, "é");
});

test("flags change, and registrations can be seen", async () => {
  const double = createTestDouble();
  const [flags, seen] = [await double.client.flags(), []];
  flags.on("change", (names) => seen.push(...names));
  await double.setFlag("__proto__", true);
  assert.deepEqual([flags.enabled("__proto__"), seen], [true, ["__proto__"]]);
  const registration = await double.client.register("web", "h", 80, { zone: "a", weight: 3 });
  assert.deepEqual(double.registrations,
    [{ service: "web", host: "h", port: 80, zone: "a", weight: 3, ttlSeconds: 30 }]);
  assert.equal((await double.client.service("web")).pick().address, "h:80");
  await registration.close();
  assert.deepEqual(double.registrations, []);
});

test("instances are chosen by weight and zone, and avoided for a while", async (t) => {
  let now = 0;
  performance.now = () => now;
  t.after(() => delete performance.now);
  const { client, setInstances } = createTestDouble();
  await setInstances("s", [["a", 3, "x"], ["b", 1, "x"], ["c", 0, "x"], ["d", 1, "y"]]
    .map(([host, weight, zone]) => ({ host, port: 1, weight, zone })));
  const picks = (service) => Array.from({ length: 4 }, () => service.pick().host).join("");
  assert.equal([...picks(await client.service("s"))].sort().join(""), "abcd");
  const service = await client.service("s", { weighted: true, zone: "x" });
  assert.equal(picks(service), "aaba");
  const [a, b, , d] = service.instances;
  for (const [failing, wanted] of [[a, "bbbb"], [b, "dddd"], [d, "aaba"]]) {
    service.reportFailure(failing);
    now += 1000;
    assert.equal(picks(service), wanted);
  }
  now = 30000;
  assert.equal(picks(service), "aaaa");
  now = 40000;
  assert.equal(picks(service), "aaba");
  await assert.rejects(client.service("s", { weight: true }), /unknown option weight/);
});
