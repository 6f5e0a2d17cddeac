// No pointer at all.
const assert = require("node:assert");
const { api, close, open, put, read, row, send, tabTo } = require("./browser.js");

module.exports = {
  async keyboard_creates_and_deletes() {
    const page = await open("#/configs");
    await page.see("New config");
    await page.keys("n", ..."made/by keys", "Tab", "Tab", "Tab", ..."hello", "Control+Enter");
    await page.see("in default, version 1");
    assert.strictEqual((await read("made/by%20keys")).value, "hello");
    await tabTo(page, page.getByRole("button", { name: "Delete…" }));
    await page.keys("Enter", "Control+Enter");
    await page.see("made/by keys is deleted");
    assert.strictEqual((await send("GET", "config/made/by%20keys")).status, 404);
    await close(page);
  },

  async keyboard_moves_edits_and_switches() {
    await put("keys/a", false);
    await put("keys/b", [1]);
    const page = await open("#/overview");
    await page.see("Recent changes");
    await page.keys("g", "c");
    await page.getByRole("grid").waitFor();
    await page.keys("/", ..."keys/");
    await row(page, "keys/a").waitFor();
    await page.keys("ArrowDown", "l", " ");
    await page.see("keys/a is on in default.");
    await page.keys("j", "Enter");
    await page.getByRole("heading", { name: "keys/b" }).waitFor();
    await page.keys("ArrowDown", "End", ..."23", "Control+s");
    await page.see("It passes all checks.");
    await page.keys(..."by hand", "Enter");
    await page.see("in default, version 2");
    const { value, change_log } = await api("GET", "config/keys/b");
    assert.deepStrictEqual([value, change_log], [[123], "by hand"]);
    await page.keys("Escape");
    await page.locator(".grid:focus").waitFor();
    await page.keys("?");
    await page.getByRole("dialog", { name: "Keyboard shortcuts" }).waitFor();
    await page.keys("Escape");
    for (const [keys, name] of Object.entries({
      3: "Flags",
      4: "Secrets",
      gd: "Drafts",
      gt: "Timeline",
    })) {
      await page.keys(...keys);
      await page.getByRole("heading", { level: 1, name }).waitFor();
    }
    await close(page);
  },
};
