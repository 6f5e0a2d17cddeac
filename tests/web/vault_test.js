// Vault's policies.
const assert = require("node:assert");
const { BASE, accessible, close, open } = require("./browser.js");

const stored = () => fetch(`${BASE}/v1/vault/sys/policy/shop`);

module.exports = {
  async a_vault_policy_is_written_and_deleted() {
    const page = await open("#/vault");
    const form = page.getByRole("dialog");
    await page.getByRole("button", { name: "New policy" }).click();
    await form.getByLabel("Name").fill("shop");
    await form.getByLabel("Rules").fill('path "a" {');
    await form.getByRole("button", { name: "Save" }).click();
    await form.getByText("line 1").waitFor();
    await accessible(page);
    await form.getByLabel("Rules").fill("# <b>");
    await form.getByRole("button", { name: "Save" }).click();
    await page.getByRole("button", { name: "Delete shop" }).click();
    assert.strictEqual((await (await stored()).json()).rules, "# <b>");
    await form.getByRole("button", { name: "Delete" }).click();
    await page.getByText("1 policy").waitFor();
    assert.strictEqual((await stored()).status, 404);
    await close(page);
  },
};
