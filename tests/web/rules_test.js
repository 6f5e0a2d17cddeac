// Schemas, guards, quotas and service accounts.
const assert = require("node:assert");
const { accessible, close, open, send, put, row, becomes } = require("./browser.js");

const at = async (path) => (await send("GET", path)).json();

module.exports = {
  async a_schema_is_written_tried_and_deleted() {
    await put("ruled/one", { host: "a", port: 80 }, "json");
    await put("ruled/two", { host: "b", port: 0 }, "json");
    const page = await open("#/rules");
    await page.see("New schema");
    await page.keys("n");
    const pane = page.locator(".drawer"),
      sheet = page.getByRole("dialog");
    await page.enter("Applies to", "ruled/");
    await page.enter("JSON Schema", '{"type": "objct"}');
    await page.see("type: a type is one of");
    await accessible(page);
    await page.enter("JSON Schema", '{"properties": {"port": {"minimum": 1}}}');
    await page.see("1 of 2 existing values does not match");
    await page.see("ruled/two in default, /port");
    await page.enter("Try a value", '{"port": -1}');
    await page.hit("Try");
    await page.see("port must be at least 1.");
    await page.enter("Try a value", '{"port": 1}');
    await page.keys("Control+Enter");
    await page.see("It matches.");
    await page.hit("Review");
    await sheet.getByText("1 of 2 existing values").waitFor();
    await accessible(page);
    await page.hit("Save");
    await page.getByText("The schema of ruled/ is saved.").waitFor();
    assert.strictEqual((await at("schemas/ruled/")).schema.properties.port.minimum, 1);
    // it holds, and a deep link leads to it
    assert.strictEqual((await send("PUT", "config/ruled/one", { value: { port: 0 } })).status, 422);
    await pane.getByRole("heading", { name: "ruled/" }).waitFor();
    await page.reload();
    await pane.getByRole("heading", { name: "ruled/" }).waitFor();
    await pane.getByText("1 of 2 existing values").waitFor();
    // what somebody else saved meanwhile is not written over
    await send("PUT", "schemas/ruled/", { properties: { port: { minimum: 2 } } });
    await page.enter("JSON Schema", "true");
    await page.hit("Review");
    await sheet.getByRole("button", { name: "Save" }).click();
    await sheet.getByText("Somebody saved another version meanwhile").waitFor();
    await page.keyboard.press("Escape");
    await page.reload();
    await pane.getByRole("button", { name: "Delete" }).click();
    await sheet.getByRole("button", { name: "Delete" }).click();
    await page.getByText("The schema of ruled/ is deleted.").waitFor();
    assert.strictEqual((await send("GET", "schemas/ruled/")).status, 404);
    await close(page);
  },

  async a_guard_is_a_form() {
    const page = await open("#/rules");
    await page.getByRole("button", { name: "New guard" }).click();
    const pane = page.locator(".drawer");
    await pane.getByLabel("Applies to").fill("guarded/");
    await pane.getByLabel("Maximum value size").fill("64");
    await pane.getByLabel("Approvals needed").fill("99");
    await pane.getByRole("checkbox", { name: "default" }).check();
    await page.hit("Review");
    await pane.getByText("must be a number from 0 to 10").waitFor();
    await pane.getByLabel("Approvals needed").fill("2");
    await accessible(page);
    await page.hit("Review");
    await page.getByRole("dialog").getByRole("button", { name: "Save" }).click();
    await page.getByText("The guard of guarded/ is saved.").waitFor();
    const { guard } = await at("guards/guarded/");
    assert.deepStrictEqual(guard, {
      max_value_bytes: 64,
      max_deleted_percent: 20,
      approvals: 2,
      environments: ["default"],
    });
    await page.hit("Close");
    await row(page, "guarded/").filter({ hasText: "2 approvals" }).waitFor();
    const refused = await send("PUT", "config/guarded/a", { value: 1 });
    assert.strictEqual((await refused.json()).code, "guard_approvals");
    assert.ok((await send("DELETE", "guards/guarded/")).ok);
    await close(page);
  },

  async quotas_are_set_and_seen_filling() {
    const page = await open("#/quotas");
    await page.getByText("No quotas yet").waitFor();
    await page.keyboard.press("n");
    const sheet = page.getByRole("dialog");
    await sheet.getByLabel("Name").fill("confman/config/default/filled/");
    await sheet.getByRole("button", { name: "Save" }).click();
    await sheet.getByRole("alert").filter({ hasText: "a quota needs a limit" }).waitFor();
    await sheet.getByLabel("Keys").fill("4");
    await sheet.getByLabel("Requests a second").fill("500");
    await accessible(page);
    await sheet.getByRole("button", { name: "Save" }).click();
    await page.getByText("0 of 4").waitFor();
    await put("filled/a", 1);
    await put("filled/b", 1);
    await page.getByText("2 of 4").waitFor();
    await page.getByRole("button", { name: "Change the quota" }).click();
    await sheet.getByLabel("Keys").fill("2");
    await sheet.getByRole("button", { name: "Save" }).click();
    await page.getByText("2 of 2").waitFor();
    await accessible(page);
    assert.strictEqual((await send("PUT", "config/filled/c", { value: 1 })).status, 507);
    await page.getByRole("button", { name: "Delete the quota" }).click();
    await sheet.getByRole("button", { name: "Delete" }).click();
    await page.getByText("No quotas yet").waitFor();
    await close(page);
  },

  async an_outdated_access_page_restores_no_access() {
    const reads = (...keys) => ({ permissions: keys.map((key) => ({ right: "read", key })) });
    await send("PUT", "roles/aged", reads("k1", "k2"));
    await send("PUT", "service-accounts/aged", { roles: [] });
    const page = await open("#/access");
    const sheet = page.getByRole("dialog");
    const remove = page.getByRole("button", { name: /Remove .*k1.* from aged/ });
    await remove.waitFor();
    await send("PUT", "roles/aged", reads("k1"));
    await remove.click();
    await remove.waitFor({ state: "detached" });
    assert.deepStrictEqual((await at("roles/aged")).permissions, []);

    await page.getByRole("button", { name: "Roles of aged" }).click();
    await sheet.getByRole("checkbox", { name: "aged", exact: true }).check();
    await send("PUT", "service-accounts/aged", { roles: [], disabled: true });
    await sheet.getByRole("button", { name: "Save" }).click();
    await page.getByText("The roles of aged are saved").waitFor();
    const { roles, disabled } = await at("service-accounts/aged");
    assert.deepStrictEqual([roles, disabled], [["aged"], true]);
    await close(page);
    assert.ok((await send("DELETE", "service-accounts/aged")).ok);
    assert.ok((await send("DELETE", "roles/aged")).ok);
  },

  async a_service_account_gets_a_key_once() {
    await send("PUT", "roles/deploys", { grants: [], permissions: [] });
    const page = await open("#/access");
    await page.getByRole("button", { name: "New service account" }).click();
    const sheet = page.getByRole("dialog");
    await sheet.getByLabel("Name").fill("robot");
    await sheet.getByRole("checkbox", { name: "deploys" }).check();
    await sheet.getByRole("button", { name: "Create" }).click();
    await page.getByText("No key", { exact: true }).waitFor();
    for (const again of [false, true]) {
      await page.getByRole("button", { name: "New key for robot" }).click();
      await sheet.getByLabel("Valid for").selectOption("30 days");
      if (again) await sheet.getByLabel("Older keys expire").selectOption("in an hour");
      await sheet.getByRole("button", { name: "Create key" }).click();
      const key = await page.locator(".shown-once pre").textContent();
      assert.match(key, /^cmk_robot_/);
      await accessible(page);
      const { keys } = await at("service-accounts/robot");
      assert.ok(keys.some((k) => key.startsWith(`cmk_robot_${k.id}_`)));
      await sheet.getByRole("button", { name: "I have saved it" }).click();
      await page.getByText("expires in 30 days").first().waitFor();
      assert.ok(!(await page.textContent("main")).includes(key));
    }
    const card = page.getByRole("region", { name: "Service accounts" });
    await becomes(() => card.locator(".chip").count(), 2);
    await card.getByText("expires within a day").waitFor();
    await page.getByRole("button", { name: "Disable" }).click();
    await card.getByText("disabled").waitFor();
    await card
      .getByRole("button", { name: /Revoke key/ })
      .first()
      .click();
    await sheet.getByRole("button", { name: "Revoke" }).click();
    await page.getByText("is revoked").waitFor();
    assert.strictEqual((await at("service-accounts/robot")).keys.length, 1);
    await page.getByRole("button", { name: "Delete service account robot" }).click();
    await sheet.getByRole("button", { name: "Delete" }).click();
    await page.getByText("No service accounts yet").waitFor();
    assert.ok((await send("DELETE", "roles/deploys")).ok);
    await close(page);
  },
};
