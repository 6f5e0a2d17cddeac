// The search and the outline of the server's manual, and the static site.
const assert = require("node:assert");
const { accessible, becomes, close, inspectEveryLook, open } = require("./browser.js");

const MARKUP = "<img src=x>";
const COMMON = { title: "T", anchor: "a", code: "", row: "" };
const section = (path, heading, text) => ({ ...COMMON, path, heading, text });
const SECTIONS = [
  section("reference/cli.md", "Rotate a secret", "It writes a new version."),
  section("a.md", "Backups", `${"Filler. ".repeat(80)}A secret may be rotated by ${MARKUP}.`),
  section("b.md", "Rotating secrets", "It writes a new version."),
  section("c.md", "Rollback", "How do I do it?"),
  section("d.md", "What happens", "Make sure of it."),
  section("migrate/vault.md", "Vault tokens", "They end."),
  section("e.md", "Expired tokens", "They end when a member dies."),
];
const found = (page) => page.locator(".results li a");
const headings = (page) => found(page).locator("strong").allTextContents();

module.exports = {
  async manual_search_by_keyboard() {
    const page = await open("manual.html?page=start/start.md");
    await page.locator("article h1").waitFor();
    await page.keys("/");
    await page.keyboard.type("how do I rotate a secret?");
    await page.see("for “how do I rotate a secret?”");
    assert.strictEqual(new URL(page.url()).searchParams.get("q"), "how do I rotate a secret?");
    assert.match(await found(page).first().getAttribute("href"), /=secrets\/.*#.*rotat/);
    await inspectEveryLook(page, "manual-search", "Enter opens the first");
    const second = await found(page).nth(1).evaluate((x) => x.href);
    await page.keys("ArrowDown", "ArrowDown", "Enter");
    await page.waitForURL(second);
    await page.goBack();
    await found(page).first().waitFor();
    await page.keys("Escape");
    await page.locator("article h1").waitFor();
    assert.strictEqual(new URL(page.url()).search, "?page=start/start.md");
    await page.keyboard.type("root password lost");
    await page.keys("Enter");
    await page.waitForURL(/runbooks\/root-password/);
    await page.getByRole("searchbox").fill("--log-level");
    await page.keys("Enter");
    await page.locator("tr.found", { hasText: "--log-level" }).waitFor();
    await close(page);
  },

  async manual_search_ranks_sections() {
    const page = await open("manual.html");
    const box = page.getByRole("searchbox");
    await page.route("**/sections.json", (route) => route.fulfill({ status: 404 }));
    await box.fill("rotate");
    await page.see("The search cannot be loaded");
    await page.route("**/sections.json", (route) => route.fulfill({ json: SECTIONS }));
    await box.fill("how do I rotate a secret");
    await becomes(async () => (await headings(page))[0], "Rotating secrets");
    assert.strictEqual(await found(page).count(), 3);
    const passage = found(page).filter({ hasText: MARKUP });
    assert.deepStrictEqual(await passage.locator("mark").allTextContents(), ["secret", "rotated"]);
    for (const [query, heading] of [
      ["rolling back", "Rollback"],
      ["revert", "Rollback"],
      ["backu", "Backups"],
      ["rollbak", "Rollback"],
      ["what happens to a dead node", "Expired tokens"],
    ]) {
      await box.fill(query);
      await page.see(`for “${query}”`);
      assert.deepStrictEqual(await headings(page), [heading]);
    }
    for (const [query, heading] of [
      ["token", "Expired tokens"],
      ["migrate a token", "Vault tokens"],
    ]) {
      await box.fill(query);
      await page.see(`for “${query}”`);
      assert.strictEqual((await headings(page))[0], heading);
    }
    for (const query of [MARKUP, "title:* +^~ constructor __proto__", "the"]) {
      await page.goto(new URL(`?q=${encodeURIComponent(query)}`, page.url()).href);
      await page.see(`for “${query}”`);
      assert.strictEqual(await page.locator(".results img").count(), 0);
    }
    await accessible(page);
    await close(page);
  },

  async manual_has_parts_and_an_outline() {
    const page = await open("manual.html");
    await page.locator("article h1").waitFor();
    const texts = (selector) => page.locator(selector).allTextContents();
    const parts = await texts("article h2");
    assert.deepStrictEqual(await texts(".outline a"), parts);
    const inSideBar = await texts(".contents summary");
    assert.ok(inSideBar.length > 5);
    assert.deepStrictEqual(inSideBar, parts.slice(0, inSideBar.length));
    await page.locator(".outline a").last().click();
    await page.locator("h2:target").waitFor();
    await close(page);
  },

  async manual_site_has_search_and_themes() {
    const page = await open("ref/ant.html", { colorScheme: "dark" }, process.env.PAGE_SITE);
    await page.locator("[data-md-color-scheme=slate]").first().waitFor();
    await page.getByTitle("Switch to the light theme").click();
    await page.locator("body[data-md-color-scheme=default]").waitFor();
    await page.getByRole("textbox", { name: "Search" }).pressSequentially("how do I brush it");
    const result = page.locator(".md-search-result__link", { hasText: MARKUP });
    assert.strictEqual(await result.locator("mark").textContent(), "Brushing");
    await result.click();
    await page.waitForURL(/start\/zebra\.html#again-1$/);
    await close(page);
  },
};
