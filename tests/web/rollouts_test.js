// Rollouts on the page: started from a draft, approved, paused and rolled back.
const assert = require("node:assert");
const { BASE, accessible, close, open } = require("./browser.js");

const send = async (method, path, body) =>
  (
    await fetch(BASE + path, {
      method,
      headers: { "content-type": "application/json" },
      body: JSON.stringify(body),
    })
  ).json();

module.exports = {
  async a_rollout_from_start_to_rollback() {
    const off = { variants: { on: true, off: false }, defaultVariant: "off" };
    await send("PUT", "/v1/flags/rolled", off);
    const { id } = await send("POST", "/v1/drafts", {
      changes: [{ kind: "flag", key: "rolled", value: { ...off, defaultVariant: "on" } }],
    });
    const value = async () =>
      (await send("POST", "/v1/flags/rolled:evaluate", { context: { plan: "<b>staff" } })).value;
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
    await page.getByText("Under way in wave 1 of 3.").waitFor();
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
    await send("DELETE", `/v1/drafts/${id}`);
    await send("DELETE", "/v1/flags/rolled");
    await close(page);
  },
};
