// Large drafts, schedules that follow each other, and renaming a config.
const assert = require("node:assert");
const { accessible, api, close, open, put, read } = require("./browser.js");

/** @type {(changes: object[]) => Promise<number>} */
const propose = async (changes) => (await api("POST", "drafts", { changes })).id;

module.exports = {
  async every_change_of_a_large_draft_can_be_read() {
    const keys = Array.from({ length: 1100 }, (_, i) => `paged/k${1000 + i}`);
    const id = await propose(keys.map((key) => ({ key, value: 1 })));
    const page = await open(`#/drafts?id=${id}`);
    for (let first = 1; first < 1000; first += 200) {
      await page.see(`Changes ${first} to`);
      await page.hit("Next changes");
    }
    await page.see("paged/k2099");
    assert.ok(await page.getByRole("button", { name: "Next changes" }).isDisabled());
    await accessible(page);
    await close(page);
    await api("DELETE", `drafts/${id}`);
  },

  async the_end_of_a_sale_is_scheduled_as_a_rollout() {
    await put("sale/discount", 5);
    const start = await propose([{ key: "sale/discount", value: 50 }]);
    await api("POST", `drafts/${start}:schedule`, { at: "2098-01-01T00:00:00Z" });
    const end = await propose([{ key: "sale/discount", value: 5 }]);
    const page = await open(`#/drafts?id=${end}`);
    await page.see(`It comes after draft ${start}`);
    await page.see(`in default, after draft ${start}`);
    await page.locator(".change").getByText("50").first().waitFor();
    await page.hit("Schedule…");
    await page.getByRole("textbox", { name: "Time" }).fill("2099-01-01T09:00");
    await page.getByLabel("Roll it out in waves").check();
    await page.getByRole("button", { name: "Schedule", exact: true }).click();
    await page.see("It will be rolled out at");
    await close(page);
    const first = await open(`#/drafts?id=${start}`);
    await first.hit("Cancel schedule");
    await first.see(`Draft ${end} is still scheduled`);
    await close(first);
    for (const id of [start, end]) await api("DELETE", `drafts/${id}`);
  },

  async a_config_is_renamed_with_its_references() {
    await put("moved/host", "db");
    await put("moved/url", "pg://${moved/host}");
    const page = await open("#/configs?environment=default&key=moved/host");
    await page.hit("Rename…");
    await page.enter("New name", "moved/server");
    await page.keyboard.press("Enter");
    await page.see("still read the old name");
    await page.getByRole("button", { name: /^(Rename|Publish)$/ }).click();
    await page.locator("dialog", { hasText: "still read the old" }).waitFor({ state: "hidden" });
    assert.strictEqual((await read("moved/server")).value, "db");
    assert.strictEqual((await read("moved/url")).value, "pg://${moved/server}");
    await close(page);
  },
};
