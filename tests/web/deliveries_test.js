// Who runs what, during and after a rollout, as a project's members see it.
const assert = require("node:assert");
const { becomes, close, inspect, openShop } = require("./browser.js");
const { connect } = require("./instance.js");

const SHOP = process.env.PAGE_SHOP;
const KEY = "checkout/workers";

/** @param {any} page the request is sent as its user @param {string} path @param {object} data */
async function post(page, path, data, method = "POST") {
  const options = { method, data, headers: { origin: SHOP } };
  const answer = await page.request.fetch(`${SHOP}/v1/${path}`, options);
  assert.ok(answer.ok(), `${path}: ${await answer.text()}`);
  return answer.json();
}

/** @param {any} page @returns {Promise<string[]>} the column "Runs" of the connected instances */
const runs = async (page) =>
  (
    await page
      .getByRole("row", { name: /till/ })
      .filter({ hasNotText: "Gone" })
      .locator(".runs")
      .allInnerTexts()
  ).sort();

module.exports = {
  async project_members_see_who_runs_a_rollout_and_its_rollback() {
    const [owner, developer, reviewer] = await Promise.all(
      ["owner", "developer", "reviewer"].map((user) => openShop(user)),
    );
    /** @param {number} value */
    async function approved(value) {
      const changes = [{ key: KEY, environment: "prod", value }];
      const { id } = await post(developer, "drafts", { changes });
      await post(reviewer, `drafts/${id}:approve`, {});
      return id;
    }
    await post(reviewer, `drafts/${await approved(12)}:publish`, {});
    const till = { environment: "prod", name: "till" };
    const { key } = await post(owner, "projects/checkout/keys", till);
    const instances = {};
    for (const host of ["a", "b", "c", "d"]) instances[host] = await connect(SHOP, KEY, key, host);
    const whoRunsWhat = `#/deliveries?kind=key&find=${KEY}&environment=prod&client=till`;
    await developer.visit(whoRunsWhat);
    await becomes(() => runs(developer), Array(4).fill("12 version 1"));

    const draft = await approved(16);
    const plan = { draft, waves: [{ where: { host: ["a", "b"] } }], bake_s: 600, beside: true };
    const { id } = await post(reviewer, "rollouts", plan);
    const [old, staged] = ["12 version 1", `16 rollout ${id}`];
    await becomes(() => runs(developer), [old, old, staged, staged]);
    await reviewer.visit(`#/configs?key=${KEY}&environment=prod`);
    await reviewer.see("2 run the value of a rollout.");

    instances.a.frozen = true;
    await post(reviewer, `rollouts/${id}:abort`, { why: "too many" });
    await reviewer.see("1 still runs a rolled-back value.");
    await becomes(() => runs(developer), [old, old, old, `16, not 12 rollout ${id}, rolled back`]);
    await inspect(developer, "deliveries-rolled-back");
    await developer.visit("#/deliveries?find=checkout/&environment=prod&client=till");
    await developer.see(`${KEY} is still 16, not 12`);

    await developer.visit(`#/drafts?id=${draft}`);
    await developer.see("Rolled back by reviewer. Too many.");
    assert.equal(await developer.getByRole("button", { name: /^Publish\b/ }).count(), 0);
    await inspect(developer, "draft-rolled-back");
    await developer.getByRole("link", { name: "See the rollout" }).click();
    await developer.see("1 client still runs its values.");
    await developer.getByRole("row", { name: /till\s+a\s+new\s+behind/ }).waitFor();
    await inspect(developer, "rollout-rolled-back");
    for (const instance of Object.values(instances)) instance.stop.abort();
    for (const page of [owner, developer, reviewer]) await close(page);
  },
};
