// Tests of tokens and certificates that are renewed.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const { test } = require("node:test");
const { resolveOptions } = require("../lib/options");
const { Tokens, renewalDelay } = require("../lib/tokens");
const { folder, scripted, view } = require("./scripted");

const jwt = (exp) => `h.${Buffer.from(JSON.stringify({ exp })).toString("base64url")}.s`;

test("a JWT is renewed after half of its life, and another token each minute", () => {
  const cases = [[jwt(3600), "new", 1800000], [jwt(3600), "same", 10000], [jwt(20), "failed", 2000],
    [jwt(-5), "new", 1000], [jwt(1e12), "new", 2 ** 31 - 1], ["a.b.c", "new", 60000],
    ["key", "same", 60000]];
  for (const [token, answer, delay] of cases) assert.equal(renewalDelay(token, answer, 0), delay);
});

test("a failing source keeps a token only while it is valid", async () => {
  const broken = () => Promise.reject(new Error("down"));
  const valid = jwt(Date.now() / 1000 + 3600);
  assert.equal(await new Tokens(broken, valid, 60000).current(), valid);
  await assert.rejects(new Tokens(broken, jwt(1), 60000).current(), /cannot get a token: down/);
  await assert.rejects(new Tokens(() => "hunter2\nx", "", 60000).current(), /callback must give/);
});

test("token files are read as editors save them, and conflicts are refused", (t) => {
  const tokenFile = `${folder(t)}/token`;
  for (const content of ["abc", "\uFEFF abc\r\n"]) {
    fs.writeFileSync(tokenFile, content);
    assert.equal(resolveOptions({ tokenFile }, { CONFMAN_TOKEN: "x" }).token, "abc");
  }
  const conflicts = [[{ tokenFile, token: "x" }, {}], [{ token: () => "x", user: "a:b" }, {}],
    [{}, { CONFMAN_TOKEN_FILE: tokenFile, CONFMAN_USER: "a:b" }]];
  for (const given of conflicts) assert.throws(() => resolveOptions(...given), /conflict/);
  fs.writeFileSync(tokenFile, "\uFEFFabc", "utf16le");
  assert.throws(() => resolveOptions({ tokenFile }, {}), /token file .* is not UTF-8/);
  fs.writeFileSync(tokenFile, "\n");
  assert.throws(() => resolveOptions({ tokenFile }, {}), /token file .* must give a token/);
});

test("a subscription moves to a renewed token, and tells the application nothing", async (t) => {
  let [token, validations] = ["old", 0];
  const intercept = ({ url, headers }, response) => url === "/v1/a" &&
    response.writeHead(headers.authorization === "Bearer new" ? 200 : 401).end();
  const first = view(1, { "app/n": 1 });
  const server = await scripted(t, first, { intercept, options: { token: () => token } });
  const config = await server.client.load("app/", ({ n }) => {
    validations++;
    return n === 1 ? n : assert.fail("refused");
  });
  await server.nextPost();
  server.send(Object.assign(first, view(2, { "app/n": 2 }), { full: true }));
  const [refusal] = await Promise.all([server.nextPost(), once(config, "error")]);
  config.on("error", assert.ifError);
  assert.equal((await server.client.request("PUT", "/v1/a")).status, 401);
  token = "new";
  assert.equal((await server.client.request("PUT", "/v1/a")).status, 200);
  assert.deepEqual([await server.nextPost(), validations], [refusal, 2]);
  assert.deepEqual(server.subscriptions.map(({ headers }) => headers.authorization),
    ["Bearer old", "Bearer new"]);
});

test("a client that closes during such a move still announces it", async (t) => {
  let [token, subscriptions] = ["old", 0];
  const intercept = ({ url }, response) => {
    if (url.includes("prefix") && ++subscriptions === 2) void server.client.close();
    return url === "/v1/a" && response.writeHead(401).end();
  };
  const server = await scripted(t, view(1, {}), { intercept, options: { token: () => token } });
  await server.client.load("app/");
  await server.nextPost();
  token = "new";
  await server.client.request("GET", "/v1/a").catch(() => {});
  assert.deepEqual(await server.nextPost(), { type: "leave" });
});

test("half-written or mismatched certificates keep the previous ones", (t) => {
  const [cert, key] = ["cert", "key"].map((name) => `${folder(t)}/${name}`);
  const generate = () => {
    execFileSync("openssl", ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
      "-nodes", "-subj", "/CN=test", "-out", cert, "-keyout", key], { stdio: "ignore" });
    return [cert, key].map((path) => fs.readFileSync(path, "utf8"));
  };
  const [[newCert, newKey], [oldCert, oldKey]] = [generate(), generate()];
  const { tls } = resolveOptions({ cert, key }, {});
  const { secureContext } = tls();
  const isKept = (certText, keyText) => {
    fs.writeFileSync(cert, certText);
    fs.writeFileSync(key, keyText);
    return tls().secureContext === secureContext;
  };
  assert.deepEqual([isKept(oldCert, oldKey), isKept(newCert, oldKey), isKept("", ""),
    isKept(newCert + oldCert.slice(0, 99), newKey), isKept(newCert, newKey)],
  [true, true, true, true, false]);
});
