// Tests of single reads and writes against a scripted server.
"use strict";
const assert = require("node:assert/strict");
const { test } = require("node:test");
const { folder, scripted } = require("./scripted");

test("a write is repeated only if it has certainly not been applied", async (t) => {
  let replies;
  const intercept = (_, response) => {
    const [status, code] = replies.shift();
    return status ? response.writeHead(status).end(JSON.stringify({ code })) : response.destroy();
  };
  const { client } = await scripted(t, {}, { intercept, before: [`unix:${folder(t)}/none`] });
  const cases = [[[[503, "no_leader"], [429], [200]], "written"], [[[412]], "conflict"],
    [[[504, "timeout"]], "outcome_unknown"], [[[0]], "outcome_unknown"],
    [[[409, "guard_approvals"]], "guard_approvals"]];
  for (const [script, wanted] of cases) {
    replies = script;
    const outcome = await client.put("a", 1).then(() => "written", (error) => error.code);
    assert.deepEqual([outcome, replies], [wanted, []]);
  }
});

test("a read after a write is linearizable", async (t) => {
  const intercept = ({ url }, response) => response.end(JSON.stringify({ value: url }));
  const { client } = await scripted(t, {}, { intercept });
  assert.equal((await client.get("a")).value, "/v1/config/a?resolve=true");
  await client.put("a", 1);
  assert.equal((await client.get("a")).value, "/v1/config/a?resolve=true&consistency=linearizable");
});

test("a refusal has the server's reasons", async (t) => {
  const problem = { code: "schema_violated", detail: "no", errors: [{ key: "a", detail: "low" }] };
  const intercept = (_, response) => response.writeHead(422).end(JSON.stringify(problem));
  const { client } = await scripted(t, {}, { intercept });
  await assert.rejects(client.put("a", 1), { code: "schema_violated", message: /no; a: low/ });
});

test("a write that would lose its value or its condition is refused", async (t) => {
  const { client } = await scripted(t, {}, { intercept: () => assert.fail("a request was sent") });
  const writes = [client.put("a", 1, 3), client.put("a", 1, { if_version: 3 }), client.put("a"),
    client.put("a", 1, { ifVersion: null }), client.put("a", [NaN]), client.put("", 1),
    client.transact([{ key: "a", value: 1, delete: true }]), client.transact({ key: "a" })];
  await Promise.all(writes.map((write) => assert.rejects(write, { code: "options" })));
});
