// Edits and summaries of objects that were written through the API, in shapes that no form creates.
const assert = require("node:assert");
const { BASE, api, becomes, close, inspect, open, put, read, until } = require("./browser.js");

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
    const page = await open("#/search?find=gone");
    await page.see("version 2 is deleted");
    await page.visit("#/secrets?path=gone");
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

  async shapes_deletion_of_a_referenced_config_is_rolled_out() {
    await put("waived/host", "a");
    await put("waived/url", "//${waived/host}");
    const page = await open("#/configs?key=waived/host&environment=default");
    const headers = { "x-confman-client": "waived; instance=w; host=w" };
    const stream = await fetch(`${BASE}/v1/subscribe?prefix=waived/`, { headers }),
      reader = stream.body.getReader();
    await reader.read();
    async function start() {
      await page.see("Each wave is watched");
      await page.hit("Somebody else approves each wave", "checkbox");
      await page.hit("Start");
      await becomes(() => page.locator("dialog[open]").count(), 0);
      const [{ id }] = (await api("GET", "rollouts")).items;
      await api("POST", `rollouts/${id}:abort`, {});
    }
    await page.hit("Delete…");
    await page.hit("Delete it anyway", "checkbox");
    await page.choose("How", "In waves");
    await page.confirm("Roll out…");
    await start();
    const changes = [{ key: "waived/host", op: "delete" }];
    const { id } = await api("POST", "drafts?force=true", { title: "Waived", changes });
    await page.visit(`#/drafts?id=${id}`);
    await page.hit("Roll out…");
    await page.hit("Delete it anyway", "checkbox");
    await start();
    await close(page);
    await reader.cancel();
    await api("DELETE", `drafts/${id}`);
    for (const key of ["url", "host"]) await api("DELETE", `config/waived/${key}`);
  },

  async shapes_audit_folds_many_keys_and_finds_refused_ones() {
    const txn = (success) =>
      fetch(`${BASE}/v3/kv/txn`, { method: "POST", body: JSON.stringify({ success }) });
    const write = (key, lease) => ({ request_put: { key: btoa(`audited/${key}`), lease } });
    await txn(Array.from({ length: 110 }, (_, i) => write(`k${i}`)));
    await txn([write("refused", 1)]);
    const page = await open("#/audit?find=audited/");
    await page.see("audited/refused");
    assert.ok(await page.getByText("audited/k50").isHidden());
    await inspect(page, "audit-batch");
    await page.menu("and 107 more");
    await page.see("audited/k50");
    await close(page);
    await txn([{ request_delete_range: { key: btoa("audited/"), range_end: btoa("audited0") } }]);
  },

  async shapes_instances_at_one_address_show_their_ids() {
    const register = (id) => api("POST", "register", { service: "twin", id, port: 1, ttl_s: 0 });
    const both = [await register("a"), await register("b")];
    const page = await open("#/services?service=twin");
    for (const { instance_id } of both) await page.see(instance_id);
    await close(page);
    for (const { instance_id } of both) await api("POST", "deregister", { instance_id });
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
    await api("PUT", "environments/elder", {});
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
    await api("DELETE", "environments/elder");
  },

  async shapes_undeclared_parent_is_shown() {
    // Only etcd's API accepts a parent that does not exist.
    const record = { key: btoa("confman/env/orphan"), value: btoa('{"parent":"undeclared"}') };
    const body = JSON.stringify(record);
    assert.ok((await fetch(`${BASE}/v3/kv/put`, { method: "POST", body })).ok);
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
    await say({ type: "ack", revision: next.revision, restart: "<b>refers/url</b>" });
    await page.getByText("Needs a restart: <b>refers/url</b>").waitFor();
    await page.visit("#/overview");
    await page.getByText("1 client needs a restart").waitFor();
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
