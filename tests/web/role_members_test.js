// What each role of a project is offered.
const assert = require("node:assert");
const { close, inspectEveryLook } = require("./browser.js");
const { pressEverything } = require("./offers.js");
const { ROLES, openAs, project, root } = require("./roles.js");

const API_WORDS = /\b[a-z]+_[a-z_]+\b|\?\w+=|\beverybody\b|\d units?\b/;
const FLAG = { variants: { on: true, off: false }, defaultVariant: "on" };

// Gives the project one of everything. Returns the addresses of the screens that show one thing.
async function furnish(shop) {
  const { name, as } = shop,
    key = `${name}/workers`,
    screens = [];
  const add = (view, query) =>
    screens.push(`#/${view}?${new URLSearchParams({ project: name, ...query })}`);
  const change = (what, value) => ({ key: `${name}/${what}`, environment: "prod", value });
  for (const environment of ["dev", "prod"]) {
    for (const value of [1, 2])
      await shop.publish(
        { key, environment, value },
        { key: `${name}.rolled`, environment, kind: "flag", value: FLAG },
        { key: `${name}.new`, environment, kind: "flag", value: { ...FLAG, description: `v${value}` } },
      );
    const path = `${environment}/db`,
      ns = environment === "prod" ? "default" : environment;
    await root("PUT", `secrets/${path}?namespace=${name}`, { data: { password: "x" } });
    await root("POST", "register", { ns, service: name, port: 80, ttl_s: 0 });
    add("configs", { key, environment });
    add("configs", { key, environment, tab: "history" });
    add("flag", { name: `${name}.new`, environment });
    add("secrets", { path, namespace: name });
    add("services", { service: name, ns });
  }
  await root("PUT", `schemas/${key}`, { type: "integer" });
  screens.push(`#/rules?kind=schema&key=${key}`);
  const propose = async (approves, ...changes) => {
    const { id } = await as.developer("POST", "drafts", { changes });
    if (approves) await root("POST", `drafts/${id}:approve`, {});
    return id;
  };
  add("drafts", { id: await propose(false, change("open", 1)) });
  add("drafts", { id: await propose(true, change("approved", 1)) });
  const { id } = await root("POST", "rollouts", {
    draft: await propose(true, { key: `${name}.rolled`, environment: "prod", kind: "flag", value: { ...FLAG, defaultVariant: "off" } }),
    waves: [{ percent: 50 }, { percent: 100 }],
    bake_s: 3600,
  });
  return [`#/rollouts?id=${id}`, ...screens];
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

module.exports = {
  async role_members_are_offered_only_what_they_may_do() {
    const shop = await project("offer"),
      details = await furnish(shop),
      faults = [],
      writers = new Set();
    // Each role may do what the one before it may, so it skips the buttons that have worked.
    const done = {};
    for (const role of ROLES) {
      const page = await shop.open(role, "#/search");
      for (const hash of [...details, ...(await listsOf(page, shop.name))]) {
        const what = { hash, done: (done[hash] ??= []), typed: "tried" };
        for (const x of await page.evaluate(pressEverything, what)) {
          if (process.env.TIMES) console.log(role, hash, JSON.stringify(x));
          const jargon = x.shown.filter((text) => API_WORDS.test(text));
          for (const y of [...x.refused, ...jargon]) faults.push(`${role}, ${hash}, ${x.label}: ${y}`);
          if (x.wrote) writers.add(role);
          if (!x.refused.length) done[hash].push(x.label);
        }
      }
      await close(page);
    }
    assert.deepStrictEqual(faults, []);
    assert.deepStrictEqual([...writers], ["developer", "approver", "owner"]);
  },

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
