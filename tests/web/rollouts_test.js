// Rollouts on the page: started from a draft, approved, paused and rolled back.
const assert = require("node:assert");
const { BASE, accessible, api, close, open, put, read } = require("./browser.js");

module.exports = {
  async a_rollout_from_start_to_rollback() {
    const off = { variants: { on: true, off: false }, defaultVariant: "off" };
    await api("PUT", "flags/rolled", off);
    const { id } = await api("POST", "drafts", {
      changes: [{ kind: "flag", key: "rolled", value: { ...off, defaultVariant: "on" } }],
    });
    const value = async () =>
      (await api("POST", "flags/rolled:evaluate", { context: { plan: "<b>staff" } })).value;
    const page = await open(`#/drafts?id=${id}`);
    const press = (name, within = page) =>
      within.getByRole("button", { name, exact: true }).click();
    await press("Roll out…");
    await page.getByLabel("Waves", { exact: true }).fill("1x");
    await page.getByText("“1x” is not a wave.").waitFor();
    await page.getByLabel("Waves", { exact: true }).fill("plan=<b>staff, 20%");
    await page.getByText("users with plan <b>staff").waitFor();
    await page.getByLabel("Somebody else approves each wave").check();
    await accessible(page);
    await press("Start");
    await page.getByRole("link", { name: "See the rollout" }).click();
    await press("Approve");
    await page.getByText("Running in wave 1 of 3.").waitFor();
    assert.equal(await value(), true);
    await press("Pause");
    await page.getByText("Paused in wave 1 of 3.").waitFor();
    await accessible(page);
    await press("Resume");
    await press("Roll back…");
    await page.getByLabel("Reason").fill("too slow");
    await press("Roll back", page.getByRole("dialog"));
    await page.getByText("Rolled back in wave 1 of 3. Too slow.").waitFor();
    assert.equal(await value(), false);
    await page.visit("#/timeline?kind=rollout&find=rolled");
    for (const action of ["was started", "has advanced", "was rolled back"])
      await page.getByTitle(`The rollout of rolled ${action} in default (rollout `).waitFor();
    await api("DELETE", `drafts/${id}`);
    await api("DELETE", "flags/rolled");
    await close(page);
  },

  async a_restart_is_listed() {
    await put("restarted/limit", 1);
    const connect = async (instance) => {
      const reader = new AbortController();
      const stream = await fetch(`${BASE}/v1/subscribe?prefix=restarted/`, {
        headers: { "x-confman-client": `shop; instance=${instance}; host=a` },
        signal: reader.signal,
      });
      await stream.body.getReader().read();
      return reader;
    };
    const first = await connect("first");
    const { id } = await api("POST", "rollouts", {
      changes: [{ key: "restarted/limit", value: 2 }],
    });
    const page = await open(`#/rollouts?id=${id}`);
    await page.see("in wave 1 of");
    first.abort();
    const second = await connect("second");
    await page.see("1 restart,");
    await accessible(page);
    await api("POST", `rollouts/${id}:abort`, {});
    second.abort();
    await close(page);
  },

  async a_rollout_is_the_only_way_under_its_guard() {
    await put("waved/limit", 1);
    await api("PUT", "guards/waved/", { rollout: true });
    const reader = new AbortController();
    const stream = await fetch(`${BASE}/v1/subscribe?prefix=waved/`, {
      headers: { "x-confman-client": "shop; instance=a; host=a" },
      signal: reader.signal,
    });
    await stream.body.getReader().read();
    const page = await open("#/configs?environment=default&key=waved/limit");
    await page.enter("Value", "2");
    await page.hit("Review");
    await page.see("A guard requires a rollout for this change.");
    await page.locator("dialog .primary").click();
    await page.see("Wave 1: 1 host.");
    await page.hit("Start");
    await page.see("has started.");
    const { value, rollout } = await read("waved/limit");
    assert.equal(value, 1);
    await page.see(`Rollout ${rollout} is changing this config in default.`);
    await page.getByRole("img", { name: "In a rollout" }).waitFor();
    await api("POST", `rollouts/${rollout}:abort`, {});
    await page.getByText("is changing this config").waitFor({ state: "detached" });
    await api("DELETE", "guards/waved/");
    reader.abort();
    await close(page);
  },
};
