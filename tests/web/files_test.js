// Import and export.
const assert = require("node:assert");
const fs = require("node:fs");
const { BASE, accessible, close, open, put, read, row } = require("./browser.js");

module.exports = {
  async a_file_is_shown_before_it_comes_in() {
    await put("filed/old", "same");
    await put("filed/limit", 1);
    const page = await open("#/configs?environment=default&find=filed");
    await row(page, "filed/limit").waitFor();
    const more = async (what) => {
      await page.locator("summary").filter({ hasText: "More" }).click();
      await page.getByRole("button", { name: what }).click();
    };
    const sheet = page.getByRole("dialog");
    await more("Import…");
    await sheet.getByLabel("Content").fill("a: [1,");
    await sheet.getByRole("button", { name: "Review" }).click();
    await sheet.locator(".bad").filter({ hasText: /line/i }).waitFor();
    await sheet
      .getByLabel("File", { exact: true })
      .setInputFiles({
        name: "filed.yaml",
        mimeType: "application/yaml",
        buffer: Buffer.from("\ufeffold: same\nlimit: 2\nnested:\n  deep: [1, 2]\n", "utf16le"),
      });
    await sheet.getByLabel("Prefix").fill("filed/");
    await sheet.getByLabel("nested objects").check();
    await accessible(page);
    await sheet.getByRole("button", { name: "Review" }).click();
    await sheet.getByText("2 changes: 1 added, 1 changed.").waitFor();
    await sheet.getByText("filed/nested/deep").waitFor();
    assert.strictEqual((await read("filed/limit")).value, 1);
    await accessible(page);
    await page.confirm("Import");
    await page.getByText(/2 changes published/).waitFor();
    assert.strictEqual((await read("filed/limit")).value, 2);
    await row(page, "filed/nested/deep").waitFor();

    await more("Import…");
    await sheet.getByLabel("Format").selectOption(".env");
    await sheet
      .getByLabel("Content")
      .fill(Array.from({ length: 130 }, (_, i) => `N${i}=${i}`).join("\n"));
    await sheet.getByLabel("Prefix").fill("stepped/");
    await sheet.getByRole("button", { name: "Review" }).click();
    await sheet.getByText("130 changes: 130 added.").waitFor();
    await page.confirm("Import");
    await page.getByText(/130 changes published/).waitFor();
    assert.strictEqual((await read("stepped/N129")).value, "129");

    await more("Export…");
    await sheet.getByLabel("Prefix").fill("filed/");
    await accessible(page);
    const [file] = await Promise.all([
      page.waitForEvent("download"),
      sheet.getByRole("button", { name: "Export" }).click(),
    ]);
    assert.strictEqual(file.suggestedFilename(), "default-filed.yaml");
    assert.match(fs.readFileSync(await file.path(), "utf8"), /^limit: 2$/m);
    await close(page);
  },

  async a_file_is_read_in_a_dialect_or_for_a_profile() {
    await put("chosen/old", 1);
    const page = await open("#/configs?environment=default&find=chosen");
    await row(page, "chosen/old").waitFor();
    const sheet = page.getByRole("dialog");
    for (const [format, select, content, key, value] of [
      ["INI of MySQL", "", "a=b#c", "a", "b"],
      ["YAML", "prod", "p: 1\n---\nspring.profiles: prod\np: 2", "p", 2],
    ]) {
      await page.locator("summary").filter({ hasText: "More" }).click();
      await page.getByRole("button", { name: "Import…" }).click();
      await sheet.getByLabel("Format").selectOption(format);
      await sheet.getByLabel("Select").fill(select);
      await sheet.getByLabel("Content").fill(content);
      await sheet.getByLabel("Prefix").fill("chosen/");
      await sheet.getByRole("button", { name: "Review" }).click();
      await page.confirm("Import");
      await row(page, `chosen/${key}`).waitFor();
      assert.strictEqual((await read(`chosen/${key}`)).value, value);
    }
    await close(page);
  },

  async a_file_is_proposed_as_a_draft() {
    const page = await open("#/configs?environment=default&find=filed");
    await page.locator("summary").filter({ hasText: "More" }).click();
    await page.getByRole("button", { name: "Import…" }).click();
    const sheet = page.getByRole("dialog");
    await sheet.getByLabel("Content").fill("proposed/by/file: 12345678901234567890");
    await sheet.getByRole("button", { name: "Review" }).click();
    await sheet.getByText("12345678901234567890 is read as a number").waitFor();
    await sheet.getByRole("button", { name: "Save as draft" }).click();
    const words = await page.getByText(/Draft \d+ is proposed/).textContent();
    const draft = await fetch(`${BASE}/v1/drafts/${words.match(/\d+/)[0]}`);
    assert.match(await draft.text(), /12345678901234567890/);
    await close(page);
  },
};
