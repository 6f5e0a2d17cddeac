// Counts, badges and one-line summaries must agree with the data behind them.
const assert = require("node:assert");
const { api, becomes, close, open, row, rows } = require("./browser.js");

module.exports = {
  async summaries_of_flags_and_their_changes() {
    const flags = {
      "summary-blocked": { percentage: 50, prerequisites: [{ flag: "missing", variant: "on" }] },
      "summary-all": { percentage: 100 },
      "summary-half": { percentage: 50 },
    };
    for (const [key, value] of Object.entries(flags))
      await api("PUT", `flags/${key}?force=true`, value);
    const page = await open("#/flags?find=summary-&filter=some");
    await row(page, "summary-half").waitFor();
    assert.strictEqual(await rows(page).count(), 1);
    await api("POST", "txn", {
      changes: Object.keys(flags).map((key) => ({ op: "delete", kind: "flag", key })),
    });
    await page.visit("#/timeline?kind=flag");
    await row(page, "and 2 more in default: deleted").first().waitFor();
    assert.strictEqual(await page.field("Kind").inputValue(), "flag");
    await close(page);
  },

  async summaries_of_failed_rollouts() {
    const since = new Date().toISOString();
    const rollout = (id, state, key) => {
      const changes = [{ kind: "config", environment: "prod", key }];
      return { id, state, since, changes, gate: "clients" };
    };
    const all = Array.from({ length: 120 }, (_, i) => rollout(10 + i, "undone", `failed/${i}`));
    all.push(rollout(1, "done", "failed/0"), rollout(200, "done", "failed/1"));
    const page = await open("icon.svg", { viewport: { width: 390, height: 800 } });
    await page.route("**/v1/rollouts?*", (route) => {
      const state = new URL(route.request().url()).searchParams.get("state");
      return route.fulfill({ json: { items: all.filter((x) => x.state === state) } });
    });
    await page.goto(page.url().replace("icon.svg", "#/overview"));
    await page.see("The rollout of failed/0 is");
    assert.strictEqual(await page.getByText("The rollout of failed/1 is").count(), 0);
    const badge = page.locator(".tabbar .chip", { hasText: "99+" }).first();
    await becomes(() => badge.evaluate((x) => x.offsetWidth > x.offsetHeight), true);
    await close(page);
  },
};
