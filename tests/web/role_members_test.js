// What each role of a project is offered.
const assert = require("node:assert");
const { close, inspectEveryLook } = require("./browser.js");
const { pressEverything } = require("./offers.js");
const { ROLES, openAs, project, root } = require("./roles.js");

const API_WORDS = /\b[a-z]+_[a-z_]+\b|\?\w+=|\beverybody\b|\d units?\b/;
const FLAG = { variants: { on: true, off: false }, defaultVariant: "on" };

// Makes a project with one of everything. `details` are the screens that show one thing.
async function furnish(name) {
  const shop = await project(name),
    key = `${name}/workers`,
    details = [];
  const add = (view, query) =>
    details.push(`#/${view}?${new URLSearchParams({ project: name, ...query })}`);
  const flag = (key, environment, value) => ({ kind: "flag", key, environment, value });
  async function propose(isApproved, change) {
    const { id } = await shop.as.developer("POST", "drafts", { changes: [change] });
    if (isApproved) await root("POST", `drafts/${id}:approve`, {});
    return id;
  }
  for (const environment of ["dev", "prod"]) {
    const path = `${environment}/db`;
    await shop.publish({ key, environment, value: 1 }, flag(`${name}.new`, environment, FLAG));
    await root("PUT", `secrets/${path}?namespace=${name}`, { data: { password: "x" } });
    add("secrets", { path, namespace: name });
  }
  const environment = "prod",
    rolled = (value) => flag(`${name}.rolled`, environment, value);
  await shop.publish({ key, environment, value: 2 }, rolled(FLAG));
  await root("POST", "register", { service: name, port: 80, ttl_s: 0 });
  await root("PUT", `schemas/${key}`, { type: "integer" });
  const { id } = await root("POST", "rollouts", {
    draft: await propose(true, rolled({ ...FLAG, defaultVariant: "off" })),
    waves: [{ percent: 50 }, { percent: 100 }],
    bake_s: 3600,
  });
  details.push(`#/rollouts?id=${id}`, `#/rules?kind=schema&key=${key}`);
  add("configs", { key, environment, tab: "history" });
  add("configs", { key, environment });
  add("flag", { name: `${name}.new`, environment });
  add("services", { service: name, ns: "default" });
  add("drafts", { id: await propose(true, { key: `${name}/pool`, environment, value: 1 }) });
  return { shop, details };
}

// The view of each entry in the side bar, within the project where it can be.
const listsOf = async (page, project) =>
  page.evaluate(
    async (name) =>
      Object.entries((await import("/ui/views.js")).VIEWS)
        .filter(([view]) => view !== "flag")
        .map(([view, { narrows }]) => `#/${view}${narrows ? `?project=${name}` : ""}`),
    project,
  );

let furnished;
// By screen, the buttons that have worked. Each role may do what the one before it may.
const done = {};

async function walk(role) {
  const { shop, details } = await (furnished = furnished || furnish("offer")),
    page = await shop.open(role, "#/search"),
    faults = [];
  let wrote = false;
  for (const hash of [...details, ...(await listsOf(page, shop.name))])
    for (const x of await page.evaluate(pressEverything, { hash, done: done[hash] || [] })) {
      const jargon = x.shown.filter((text) => API_WORDS.test(text));
      for (const text of [...x.refused, ...jargon]) faults.push(`${hash}, ${x.label}: ${text}`);
      if (!x.refused.length) done[hash] = [...(done[hash] || []), x.label];
      wrote = wrote || x.wrote;
    }
  assert.deepStrictEqual(faults, []);
  assert.strictEqual(wrote, !["viewer", "auditor"].includes(role));
  await close(page);
}

module.exports = {
  ...Object.fromEntries(
    ROLES.map((role) => [`role_members_no_button_refuses_the_${role}`, () => walk(role)]),
  ),

  async role_root_is_asked_before_a_quota_on_all_keys_and_makes_no_half_user() {
    const page = await openAs("root", "#/quotas"),
      isStored = async (prefix) =>
        (await root("GET", "quotas")).quotas.some((x) => x.prefix === prefix);
    await page.hit("New quota");
    await page.enter("Name", "capped/");
    await page.enter("Keys", "-1");
    await page.hit("Save");
    await page.see("Keys must be a whole number");
    await page.enter("Keys", "4");
    await page.enter("Name", "");
    await page.hit("Save");
    await inspectEveryLook(page, "quota-on-all-keys", "Limit all keys?");
    await page.hit("Cancel");
    assert.strictEqual(await isStored(""), false);
    await page.enter("Name", "capped/");
    await page.hit("Save");
    await page.see("0 of 4");
    await root("POST", "/v3/kv/put", { key: btoa("capped/a") });
    await page.see("1 of 4");
    await root("DELETE", "quotas/prefix/capped%2F");

    await page.visit("#/access");
    await page.hit("New user");
    await page.enter("Name", "half");
    await page.enter("Password", "ü".repeat(37));
    await page.hit("Create");
    await page.see("longer than 72 bytes");
    assert.strictEqual((await root.send("GET", "users/half")).status, 404);
    await close(page);
  },
};
