// Tests of the evaluator where JavaScript differs from JSON. tests/sdk compares it with the server.
"use strict";
const assert = require("node:assert/strict");
const { test } = require("node:test");
const { HASHES } = require("../lib/hashes");
const { FlagSet } = require("../lib/rules");

const results = [{ value: false, variant: "off" }, { value: true, variant: "on" }];
const field = (...names) => ["var", names];

/** Returns whether a test is true, or undefined if the evaluator gives up. */
function holds(rule, context = {}) {
  const set = new FlagSet();
  set.setFlag({ name: "f", results, rule: ["if", rule, 1, 0] });
  return set.evaluate(set.flags.get("f"), context)?.value;
}

test("no name is found in a prototype", () => {
  for (const name of ["constructor", "__proto__", "toString"]) {
    assert.equal(holds(field(name)), false);
    assert.equal(holds(field("a", name), { a: {} }), false);
    assert.equal(holds(field(name), JSON.parse(`{"${name}": 1}`)), true);
    const rules = [[name], ["shared", name], ["variant", name], ["version", name, "1"],
      ["split", name, "", "a", "", 0, [], [true]]];
    for (const rule of rules) assert.equal(holds(rule), undefined, String(rule));
  }
  assert.equal(holds(field("a", "length"), { a: "text" }), false);
});

test("a context is seen as its JSON, or the evaluator gives up", () => {
  assert.equal(holds(["var", ["a"], true], { a: undefined }), true);
  assert.equal(holds(["===", ["time", field("a")], 1500], { a: new Date(1500) }), true);
  assert.equal(holds(field("a"), { a: "\u{1f600}".repeat(1000) }), true);
  const others = [NaN, 1n, new Map(), { toJSON: () => 0 }, [undefined], "x".repeat(1001),
    Array(201).fill(0)];
  for (const a of others) assert.equal(holds(field("a"), { a }), undefined);
  assert.equal(holds(field("a", "0"), { a: [1] }), undefined);
});

test("it gives up only at an operation that it reaches", () => {
  assert.equal(holds(["or", true, ["of a later release"]]), true);
  const rules = [["or", false, ["of a later release"]], ["remote", "digest"], ["variant", "f"],
    ["cat", 0.5], ["/", 1, 0], ["<", "é", "è"], ["===", ["merge"], ["merge"]], ["ipv4", "::1"],
    ["matches", "é", "."], ["time", "2023-02-29T00:00:00Z"], ["time", "2023-01-01T24:00:00Z"],
    ["split", "crc32", "", "\ud800", "", 0, [], [true]],
    ["split", "crc32", "a", "é".repeat(500), "", 0, [], [true]]];
  for (const rule of rules) assert.equal(holds(rule), undefined, String(rule).slice(0, 40));
});

test("the hashes give their published check values", () => {
  const wanted = { murmur3: 0xb4fef382, fnv1a: 0xbb86b11c, crc32: 0xcbf43926,
    sha1: 0xf7c3bc1d808e0 };
  for (const [name, value] of Object.entries(wanted)) {
    assert.equal(HASHES.get(name)("12", "3456", "789"), value, name);
  }
});

test("prerequisites are counted, unless the evaluator gives up", () => {
  const set = new FlagSet();
  set.setFlag({ name: "base", results, rule: 1 });
  const rule = ["if", ["and", ["variant", "base"], field("a")], 1, 0];
  set.setFlag({ name: "top", results, rule });
  for (const a of [1, 0, NaN]) set.evaluate(set.flags.get("top"), { a });
  assert.deepEqual([...set.flags.values()].map((flag) => flag.count), [2, 2]);
});
