// The rotation of a database password, and a lease, on the server of rotating.py.
const assert = require("node:assert");
const { RestartNeeded, createClient } = require("../../sdk/node");
const { accessible, close, inspectEveryLook, open, row } = require("./browser.js");

module.exports = {
  async rotation_waits_for_an_instance_until_it_is_confirmed() {
    const base = process.env.PAGE_ROTATION;
    const page = await open("#/secrets", {}, base);
    const fact = (name, text) =>
      page.locator(`dt:text-is("${name}") + dd`).filter({ hasText: text }).waitFor();
    await row(page, "db/main").getByText("blue · Next:").waitFor();
    const client = createClient({ endpoints: [base], name: "shop", instance: "<b>host-1" });
    try {
      const config = await client.load("app/", (settings) => settings);
      config.on("error", () => {});
      config.on("change", () => {
        throw new RestartNeeded();
      });
      await row(page, "db/main").getByText("db/main").click();
      await fact("Account in use", "blue");
      await fact("Next rotation", /\d\d:\d\d/);
      await page.hit("Rotate now…");
      await page.hit("Rotate");
      await fact("Waits for", "shop/<b>host-1 needs a restart");
      await fact("Account in use", "green");
      await page.see("Version 2");
      await inspectEveryLook(page, "rotation", "Waiting to retire the old password");

      await page.visit("#/secrets?path=other");
      await page.see("in namespace secret, version 1");
      assert.strictEqual(await page.getByText("Account in use").isVisible(), false);
      await page.visit("#/secrets");
      await row(page, "db/main").getByText("green · Waiting: shop/<b>host-1").waitFor();
      await accessible(page);

      await row(page, "db/main").getByText("db/main").click();
      await page.hit("Confirm retirement…");
      await page.hit("Retire");
      await fact("Step", "Idle");

      await page.visit("#/vault");
      await page.locator("tr", { hasText: "vault/database/app" }).getByText("Next:").waitFor();
    } finally {
      await client.close();
    }
    await close(page);
  },

  async rotation_server_has_a_lease_that_is_renewed_and_revoked() {
    const base = process.env.PAGE_ROTATION;
    const get = async (path) => (await fetch(`${base}/v1/vault/${path}`)).json();
    const { lease_id: id, data } = await get("database/creds/reader");
    const find = async () => (await get(`sys/leases/accounts/${id}`)).data.leases[0];
    const before = await find();
    const page = await open("#/secrets", {}, base);
    await page.menu("More", "Database leases");
    await inspectEveryLook(page, "leases", "database/creds/reader");
    await page.hit(`Renew ${data.username}`);
    await page.enter("Duration", "5h");
    await page.hit("Renew");
    await page.see("The lease now expires");
    assert.ok(Date.parse((await find()).expires) - Date.parse(before.expires) >= 4 * 3600e3);
    await page.hit(`Revoke ${data.username}`);
    await page.hit("Revoke");
    await page.see("No leases");
    assert.strictEqual(await find(), undefined);
    await close(page);
  },
};
