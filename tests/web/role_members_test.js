// What each role of a project is offered.
const assert = require("node:assert");
const { close } = require("./browser.js");
const { pressEverything } = require("./offers.js");
const { ROLES, project, root } = require("./roles.js");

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

module.exports = {
  async role_members_are_offered_only_what_they_may_do() {
    for (const role of (process.env.R || ROLES.join()).split(",")) {
      const shop = await project(`offer-${role}`),
        details = await furnish(shop),
        page = await shop.open(role);
      const views = await page.evaluate(async () =>
        Object.entries((await import("/ui/views.js")).VIEWS).map(([name, v]) => [name, v.narrows]),
      );
      const lists = views.flatMap(([name, narrows]) => [`#/${name}`, ...(narrows ? [`#/${name}?project=${shop.name}`] : [])]);
      for (const hash of [...details, ...lists]) {
        const t = Date.now();
        const results = await page.evaluate(pressEverything, { hash, done: [] });
        console.log(role, hash, Date.now() - t, results.map((x) => x.label + (x.wrote ? "*" : "")).join(" | "));
        for (const x of results) if (x.refused.length || x.shown.length) console.log(x.refused.length ? "   REFUSED" : "   shown", x.label, x.refused.join(), x.shown.join("//"));
      }
      await close(page).catch((e) => console.log(e.message));
    }
  },
};
