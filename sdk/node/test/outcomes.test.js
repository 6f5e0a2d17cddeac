// What only Node's reporter does. tests/sdk has the rest.
"use strict";
const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { once } = require("node:events");
const { text } = require("node:stream/consumers");
const { test } = require("node:test");
const { promisify } = require("node:util");
const { createTestDouble } = require("../lib/testing");
const { scripted } = require("./scripted");

const NO_FLAGS = { type: "flags", full: true, flags: [] };
const metrics = [{ name: "load", kind: "mean" }];
const flag = { name: "w", rule: 0, results: [{ variant: "new" }] };
const WATCHES = { interval_ms: 60000, metrics, watches: [{ watch: "w", metrics, flag }] };

/** Starts a server that gives each report this answer, or none, and keeps the reports' cells. */
async function reporting(t, status, answer) {
  const cells = [];
  const intercept = (request, response) => request.url === "/v1/outcomes" &&
    text(request).then((body) => {
      cells.push(...JSON.parse(body).counts.flatMap((count) => count.cells));
      if (status) response.writeHead(status).end(JSON.stringify(answer));
    });
  return { ...await scripted(t, NO_FLAGS, { intercept }), cells };
}

/** Runs a program that tracks one outcome, and never closes its client. */
const runScript = (endpoint, timeoutMs) => promisify(execFile)(process.execPath, ["-e", `
  require("..").createClient(${JSON.stringify({ endpoints: [endpoint], timeoutMs })}).flags()
    .then((flags) => flags.track("load", { targetingKey: 7 }, 3));`], { cwd: __dirname });

test("a script that never closes its client reports at its exit", async (t) => {
  const { endpoint, cells } = await reporting(t, 200, WATCHES);
  await runScript(endpoint, 60000);
  assert.deepEqual(cells.map((cell) => cell.slice(1)), [[1, 3, 9]]);
});

test("a server that never answers a report does not keep a script alive", async (t) => {
  await runScript((await reporting(t)).endpoint, 400);
});

test("keys are read as in an evaluation, and early contexts are copied", async (t) => {
  const { client, cells } = await reporting(t, 200, WATCHES);
  const [flags, context] = [await client.flags(), {}];
  for (context.targetingKey of [42, "42", "bob"]) flags.track("load", context, 1);
  await client.close();
  assert.deepEqual(cells.map((cell) => cell[1]).sort(), [1, 2]);
  const warned = once(client, "error");
  flags.track("load", context, 1);
  assert.match((await warned)[0].message, /closed/);
});

test("a client tracks booleans, and warns of too many early outcomes", async (t) => {
  const watches = [{ watch: "w", metrics }];
  const { client, cells } = await reporting(t, 200, { ...WATCHES, watches });
  const warned = once(client, "error");
  for (let i = 0; i < 1002; i++) client.track("load", i % 4 === 0);
  assert.match((await warned)[0].message, /more than 1,000/);
  await client.close();
  assert.deepEqual(cells, [[0, 1000, 250, 250]]);
});

test("a refusal is reported", async (t) => {
  const { client } = await reporting(t, 403, { detail: "no grant" });
  (await client.flags()).track("load", {}, 1);
  assert.match((await once(client, "error"))[0].message, /no grant/);
});

test("the double records outcomes", async () => {
  const { client, tracked } = createTestDouble();
  (await client.flags()).track("failed", { targetingKey: "ann" }, 1);
  (await client.load("app/")).track("latency", 2.5);
  assert.deepEqual(tracked, [{ metric: "failed", context: { targetingKey: "ann" }, value: 1 },
    { metric: "latency", value: 2.5 }]);
});
