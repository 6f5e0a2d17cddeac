// Projects and their members, on the three members of roles.py. For tests named role_*.
const assert = require("node:assert");
const { Resolver } = require("node:dns/promises");
const { open } = require("./browser.js");

const { binary, token, members = [{}] } = JSON.parse(process.env.PAGE_ROLES || "{}");
const URL = members[0].url;
const PASSWORD = "pw";
const ROLES = ["viewer", "auditor", "developer", "approver", "owner"];

// A REST client that fails the test on a refusal. A path without a leading slash is below /v1/.
// Its function `send` returns the response, whatever its status.
function client(bearer, base = URL) {
  const send = (method, path, body) =>
    fetch(path.startsWith("/") ? base + path : `${base}/v1/${path}`, {
      method,
      headers: { authorization: `Bearer ${bearer}`, "content-type": "application/json" },
      body: JSON.stringify(body),
    });
  async function call(method, path, body) {
    const answer = await send(method, path, body),
      text = await answer.text();
    assert.ok(answer.ok, `${method} ${path}: ${text}`);
    return text && JSON.parse(text);
  }
  return Object.assign(call, { send, token: bearer });
}
const root = client(token);

const login = async (user) => (await root("POST", "login", { user, password: PASSWORD })).token;

// A page with a session of its own.
async function openAs(user, hash = "", options = {}) {
  const cookie = { name: "confman_session", value: await login(user), url: URL };
  const page = await open(hash, { ...options, cookie }, URL);
  await page.getByRole("heading", { level: 1 }).waitFor();
  return page;
}

// A new project with the environments dev, staging and a reviewed prod. Its users are NAME-ROLE.
async function project(name, fields = {}) {
  const path = `projects/${name}`,
    user = (role) => (role === "root" ? role : `${name}-${role}`),
    as = {};
  await root("PUT", path, {
    environments: ["dev", "staging", "prod"],
    review: ["prod"],
    ...fields,
  });
  for (const role of ROLES) {
    await root("PUT", `users/${user(role)}`, { roles: [] });
    await root("POST", `users/${user(role)}?action=password`, { password: PASSWORD });
    await root("POST", `${path}/members`, { user: user(role), role });
    as[role] = client(await login(user(role)));
  }
  return {
    name,
    user,
    as,
    open: (role, hash, options) => openAs(user(role), hash, options),
    app: async (environment) => client((await root("POST", `${path}/keys`, { environment })).key),
    async publish(...changes) {
      const { id } = await as.developer("POST", "drafts", { changes });
      await as.approver("POST", `drafts/${id}:approve`, {});
      return as.approver("POST", `drafts/${id}:publish`, {});
    },
  };
}

// The server gets the next matching write, and the page does not get its response.
async function loseResponse(page, path, act) {
  const matches = (url) => path.test(url.pathname) && !url.searchParams.has("dry_run");
  const lose = async (route) => (await route.fetch(), route.abort());
  await page.route(matches, lose, { times: 1 });
  await act();
  await page.see("The server cannot be reached.");
  page.wrong = page.wrong.filter((x) => !x.includes("ERR_FAILED"));
  await act();
}

function resolver() {
  const dns = new Resolver();
  dns.setServers([`127.0.0.1:${members[0].dns}`]);
  return dns;
}

module.exports = {
  PASSWORD,
  ROLES,
  URL,
  binary,
  client,
  loseResponse,
  members,
  openAs,
  project,
  resolver,
  root,
};
