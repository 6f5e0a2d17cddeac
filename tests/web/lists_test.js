// Sorting, selection and bulk actions.
const assert = require("node:assert");
const { api, becomes, close, inspect, open, put, rows, send } = require("./browser.js");

const order = (page) => rows(page).evaluateAll((all) => all.map((x) => x.dataset.id.slice(-1)));
const sortedBy = (page, way) => page.locator(`[aria-sort=${way}]`).allTextContents();

module.exports = {
  async lists_sort_by_keyboard_and_follow_changes() {
    for (const [key, value] of Object.entries({ a: 10, b: -2, c: 9.5 }))
      await put(`sort/${key}`, value);
    const page = await open("#/configs?show=default&prefix=sort/");
    const head = page.getByRole("columnheader").getByRole("button", { name: "default" });
    await head.press("Enter");
    await becomes(() => order(page), ["b", "c", "a"]);
    assert.deepStrictEqual(await sortedBy(page, "ascending"), ["default"]);
    await page.keys(" ");
    await put("sort/b", 100);
    await becomes(() => order(page), ["b", "a", "c"]);
    await page.reload();
    await becomes(() => sortedBy(page, "descending"), ["default"]);
    await head.click();
    await becomes(() => order(page), ["a", "b", "c"]);

    for (const name of "abc") await api("PUT", `quotas/prefix/sort-${name}`, { max_keys: 1 });
    await page.visit("#/quotas");
    const quotas = page.locator("tbody tr", { hasText: "sort-" }),
      first = async () => (await quotas.first().innerText()).match(/sort-(.)/)[1];
    await page.hit("Applies to");
    await page.hit("Applies to");
    await becomes(first, "c");
    assert.deepStrictEqual(await sortedBy(page, "descending"), ["Applies to"]);
    for (const name of "abc") await api("DELETE", `quotas/prefix/sort-${name}`);
    await close(page);
  },

  async lists_delete_the_selected_configs_that_are_shown() {
    for (const key of ["a1", "a2", "a3", "b1"]) await put(`bulk/${key}`, 1);
    const page = await open("#/configs?show=default&prefix=bulk/");
    const ticked = () =>
      page
        .locator(".row input:checked")
        .evaluateAll((all) => all.map((x) => x.ariaLabel.slice(-2)));
    await page.getByLabel("Select bulk/a2").click();
    await page.getByLabel("Select bulk/b1").click({ modifiers: ["Shift"] });
    await becomes(ticked, ["a2", "a3", "b1"]);
    await page.keys("Shift+ArrowUp");
    await becomes(ticked, ["a2", "a3"]);
    await rows(page).first().click({ modifiers: ["Shift"] });
    await becomes(ticked, ["a1", "a2"]);
    await page.keys("End", "Shift+ArrowUp");
    await page.see("4 selected");
    await page.hit("Clear");
    await page.getByLabel("Select all").click();
    await page.see("4 selected");
    await page.getByRole("searchbox").fill("bulk/a");
    await page.see("3 selected");
    await page.keys("ArrowDown", "Home", " ");
    await page.see("2 selected");
    await page.menu("Delete");
    await inspect(page, "selection");
    await put("bulk/a1", 707);
    await page.see("707");
    await page.hit("2 configs in default…");
    await page.confirm("Delete");
    await becomes(() => order(page), ["1"]);
    assert.strictEqual((await send("GET", "config/bulk/b1")).status, 200);
    await close(page);
  },
};
