// The grid of configs, its editor, and plain keys.
const assert = require("node:assert");
const { accessible, api, cell, close, open, put, read, row, send, until } = require("./browser.js");

const holds = (page, text) =>
  until(page, (x) => document.querySelector(".drawer .field .mono")?.value === x, text);

module.exports = {
  async edit_with_diff_and_history() {
    await put("shop/checkout", { currency: "EUR", retries: 3 }, "json");
    const page = await open("#/configs");
    await row(page, "shop/checkout").click();
    await page.enter("Value", '{\n  "currency": EUR,\n  "retries": 3\n}');
    await page.locator(".CodeMirror-code > :nth-child(2)").getByText("This is not JSON").waitFor();
    await page.hit("Review");
    assert.strictEqual(await page.getByRole("dialog").count(), 0);
    await page.enter("Value", '{"currency": "EUR", "retries": 1234567890123456789}');
    await page.keys("Control+s");
    await page.locator(".diff .gone", { hasText: '"retries": 3' }).waitFor();
    await accessible(page);
    await page.confirm("Publish");
    await page.see("published as version 2");
    assert.match(await (await send("GET", "config/shop/checkout")).text(), /1234567890123456789/);
    await page.hit("History");
    await page.hit("Roll back to version 1");
    await page.confirm("Roll back");
    await page.see("rolled back to version 1");
    assert.strictEqual((await read("shop/checkout")).value.retries, 3);
    await close(page);
  },

  async environments_and_what_they_inherit() {
    await api("PUT", "environments/base", {});
    await put("inherit/limit", 10, "number", "base");
    const page = await open("#/configs?find=inherit");
    await page.menu("More", "Manage environments…");
    await page.enter("New environment", "prod");
    await page.choose("Inherits from", "base");
    await accessible(page);
    await page.hit("Add");
    await cell(page, "inherit/limit", -1).filter({ hasText: "from base" }).click();
    await page.see("in prod, inherited from base");
    await put("inherit/limit", 11, "number", "base");
    await holds(page, "11");
    await page.enter("Value", "20");
    await page.hit("Review");
    await page.see("no longer inherits from base");
    await page.confirm("Publish");
    await page.see("in prod, version 1");
    await put("inherit/limit", 12, "number", "base");
    await row(page, "inherit/limit").filter({ hasText: "12" }).waitFor();
    await holds(page, "20");
    await page.hit("Inherit from base…");
    await page.locator(".diff .new", { hasText: "12" }).waitFor();
    await page.confirm("Reset");
    await cell(page, "inherit/limit", -1).filter({ hasText: "12 from base" }).waitFor();
    await close(page);
  },

  async typed_text_outlives_back_escape_and_reload() {
    await put("kept/text", "one\r\ntwo");
    const page = await open("#/configs?show=default");
    await row(page, "kept/text").click();
    await page.enter("Value", "one\nthree");
    await page.hit("Review");
    await page.goBack();
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await holds(page, "one\nthree");
    await page.goBack();
    await page.locator(".drawer").waitFor({ state: "detached" });
    await page.reload();
    await row(page, "kept/text").getByText("edited").click();
    await page.keys("Escape");
    await row(page, "kept/text").click();
    await page.publish();
    await page.see("published as version 2");
    assert.strictEqual((await read("kept/text")).value, "one\r\nthree");
    await close(page);
  },

  async what_is_stored_is_never_markup() {
    await put("markup/<u>x", "<img src=x>");
    const page = await open("#/configs?find=markup");
    await row(page, "markup/<u>x").click();
    await holds(page, "<img src=x>");
    assert.strictEqual(await page.locator("u, img[src=x]").count(), 0);
    await close(page);
  },

  async live_in_two_windows() {
    await put("live/value", "before");
    const [a, b] = [await open("#/configs?key=live/value"), await open("#/configs?key=live/value")];
    await holds(b, "before");
    await a.enter("Value", "after");
    await a.publish();
    await row(b, "live/value").filter({ hasText: "after" }).waitFor();
    await holds(b, "after");
    await b.enter("Value", "typing");
    await put("live/value", "third");
    await b.see(/published version 3 at .*while you were editing/);
    await holds(b, "typing");
    await close(a);
    await close(b);
  },

  async live_without_a_websocket() {
    const page = await open("#/configs?show=default&find=polled");
    await page.routeWebSocket(/subscribe/, (socket) => socket.close());
    await page.reload();
    await page.see("Live updates are interrupted.");
    await put("polled/value", 1);
    await row(page, "polled/value").waitFor();
    await close(page);
  },

  async what_a_schema_finds_wrong() {
    await api("PUT", "schemas/checked/", {
      required: ["host"],
      properties: { port: { maximum: 65535 } },
    });
    await put("checked/db", { host: "one", port: 5432 }, "json");
    const page = await open("#/configs?key=checked/db");
    await page.enter("Value", '{\n"old": {"port": 1},\n"port": 70000\n}');
    await page
      .locator(".CodeMirror-code > :nth-child(3)")
      .getByText("port must be at most 65535.")
      .waitFor();
    await page.see("2 errors");
    await accessible(page);
    await page.hit("Review");
    await page.locator(".verdicts").getByText(/host/).waitFor();
    assert.ok(await page.getByRole("button", { name: "Publish" }).isDisabled());
    await close(page);
  },

  async plain_keys() {
    const page = await open("#/keys");
    await page.hit("New key");
    await page.enter("Key", "/plain/a b");
    await page.enter("Value", "one");
    await page.hit("Create");
    await holds(page, "one");
    await page.enter("Value", "two");
    await page.hit("Review");
    await page.hit("Save");
    await page.see("version 2");
    assert.strictEqual((await api("GET", "keys?prefix=/plain/")).items[0].value, "two");
    await page.hit("Delete…");
    await page.hit("Delete");
    await page.see("No plain keys yet");
    await close(page);
  },
};
