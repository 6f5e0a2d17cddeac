// Edits and summaries of objects that were written through the API, in shapes that no form creates.
// The tests of secrets use the seal of secrets_test.js.
const assert = require("node:assert");
const { BASE, api, becomes, close, open, put, read, until } = require("./browser.js");

module.exports = {
  async shapes_secret_fields_keep_their_type() {
    await api("PUT", "secrets/typed", { data: { port: 1, tls: true, hosts: ["a"], pin: "1" } });
    const page = await open("#/secrets?path=typed");
    await page.hit("New version…");
    const typed = { port: "2", tls: "false", hosts: '["b"]', pin: "2" };
    for (const [name, text] of Object.entries(typed)) await page.enter(`Value of ${name}`, text);
    await page.hit("Store");
    await page.see("in namespace secret, version 2");
    const { data } = await api("GET", "secrets/typed");
    assert.deepStrictEqual(data, { port: 2, tls: false, hosts: ["b"], pin: "2" });
    await page.hit("New version…");
    await page.enter("Value of port", "http");
    await page.hit("Store");
    await page.see("This is not JSON.");
    await close(page);
    await api("DELETE", "secrets/typed?all=true");
  },

  async shapes_secret_without_a_current_version_copies_no_older_values() {
    for (const password of ["leaked", "new"])
      await api("PUT", "secrets/gone", { data: { user: "a", password } });
    await api("DELETE", "secrets/gone?versions=2");
    const page = await open("#/secrets?path=gone");
    await page.hit("New version…");
    await page.getByRole("dialog").getByLabel("Name").first().fill("user");
    await page.locator("dialog textarea").first().fill("b");
    await page.hit("Store");
    await page.see("stored as version 3");
    assert.deepStrictEqual((await api("GET", "secrets/gone")).data, { user: "b" });
    await close(page);
    await api("DELETE", "secrets/gone?all=true");
  },

  async shapes_guard_with_decimal_points() {
    const body = '{"approvals":2.0,"max_deleted_percent":20.0}';
    const headers = { "content-type": "application/json" };
    assert.ok((await fetch(`${BASE}/v1/guards/decimal/`, { method: "PUT", headers, body })).ok);
    const page = await open("#/rules");
    await page.see("2 approvals, up to 20% deleted at once");
    await page.visit("#/rules?kind=guard&key=decimal/");
    await page.field("Approvals needed").pressSequentially("e");
    await page.hit("Review");
    await page.locator("[aria-invalid=true]").waitFor();
    await close(page);
    await api("DELETE", "guards/decimal/");
  },

  async shapes_mixed_line_endings_are_kept() {
    await put("endings", "a\nb\r\nc\nd\re\n");
    const page = await open("#/configs?key=endings&environment=default");
    await page.enter("Value", "a\nb\nC\nd\ne\n");
    await page.publish();
    await page.see("published as version 2");
    assert.strictEqual((await read("endings")).value, "a\nb\r\nC\nd\re\n");
    await close(page);
    await api("DELETE", "config/endings");
  },

  async shapes_new_config_over_an_inherited_one_is_reviewed() {
    await api("PUT", "environments/heir", { parent: "elder" });
    await put("handed-down", 5, "number", "elder");
    const page = await open("#/configs");
    await page.hit("New config");
    await page.enter("Key", "handed-down");
    await page.choose("Environment", "heir");
    await page.enter("Value", "5");
    await page.hit("Create");
    await page.see("no longer inherits from elder, number → string");
    await page.see("Only the type differs");
    await close(page);
    await api("DELETE", "config/handed-down?environment=elder");
    await api("DELETE", "environments/heir");
  },

  async shapes_undeclared_parent_is_shown() {
    await api("PUT", "environments/orphan", { parent: "undeclared" });
    const page = await open("#/flags");
    await page.menu("More", "Manage environments…");
    assert.strictEqual(await page.field("Parent of orphan").inputValue(), "undeclared");
    await close(page);
    await api("DELETE", "environments/orphan");
  },

  async shapes_client_that_rejects_a_referenced_value_is_not_up_to_date() {
    await put("refers/host", "a");
    const { revision } = await put("refers/url", "//${refers/host}");
    const page = await open("#/overview");
    const say = (m) => page.evaluate((x) => window.line.send(JSON.stringify(x)), m);
    await page.evaluate(async () => {
      window.line = new WebSocket(`ws://${location.host}/v1/subscribe`);
      await new Promise((done) => (window.line.onopen = done));
      window.heard = "";
      window.line.onmessage = ({ data }) => (window.heard += data);
    });
    await say({ type: "hello", client: "refers", instance: "pod-r" });
    await say({ type: "subscribe", id: 1, prefix: "refers/", resolve: true });
    await until(page, () => window.heard.includes("//a"));
    await say({ type: "ack", revision });
    const next = await put("refers/host", "b");
    await until(page, () => window.heard.includes("//b"));
    await say({ type: "ack", revision: next.revision, error: "no such host" });
    await becomes(async () => (await api("GET", "deliveries?key=refers/url")).counts.failed, 1);
    await page.visit("#/deliveries?key=refers/url&environment=default");
    assert.match(await page.getByRole("row", { name: /pod-r/ }).last().innerText(), /Failed/);
    await close(page);
    for (const key of ["url", "host"]) await api("DELETE", `config/refers/${key}`);
  },

  async shapes_maintenance_of_a_host_is_not_ended_at_an_instance() {
    const { instance_id } = await api("POST", "register", { service: "held", port: 1, ttl_s: 0 });
    const url = `${process.env.PAGE_CONSUL}agent/maintenance?enable=`;
    const host = async (on) => assert.ok((await fetch(url + on, { method: "PUT" })).ok);
    await api("PUT", "maintenance", { instance_id });
    await host(true);
    const page = await open("#/services?service=held");
    await page.hit("Put back…");
    await page.hit("Put back");
    await page.see("Its host is in maintenance");
    assert.doesNotMatch(await page.locator(".note").innerText(), /is back/);
    await becomes(() => page.getByRole("button", { name: "Put back…" }).count(), 0);
    await close(page);
    await host(false);
    await api("POST", "deregister", { instance_id });
  },
};
