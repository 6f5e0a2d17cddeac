// A page that has been open for a while must not show old data or undo the changes of others.
const assert = require("node:assert");
const { api, becomes, close, open, put, read, row } = require("./browser.js");

const OUTDATED = "Values have changed since this review opened.";

async function reviewImport(prefix, values) {
  const page = await open("#/configs");
  await page.menu("More", "Import…");
  await page.choose("Environment", "default");
  await page.choose("Format", "JSON");
  await page.enter("Content", JSON.stringify(values));
  await page.enter("Prefix", prefix);
  await page.hit("Review");
  await page.see("It passes all checks.");
  return page;
}
const filled = (length, value) =>
  Object.fromEntries(Array.from({ length }, (_, i) => [`k${i}`, value]));
const replace = (prefix, values) =>
  api("POST", `import?format=json&prefix=${prefix}&replace=true&confirm=true`, values);

module.exports = {
  async stale_large_imports_are_refused() {
    // A plan lists 1,000 changes, so the larger one omits the last key.
    for (const length of [61, 1001]) {
      await put("stale-bulk/z", 0);
      const page = await reviewImport("stale-bulk/", { ...filled(length, 1), z: 1 });
      await put("stale-bulk/z", 2);
      await page.hit("Import");
      await page.see(OUTDATED);
      assert.strictEqual((await read("stale-bulk/z")).value, 2);
      await close(page);
    }
    await api("DELETE", "config/stale-bulk/z");
  },

  async stale_large_rollbacks_are_refused() {
    const { revision } = await put("stale-back/z", 0);
    await replace("stale-back/", filled(61, 1));
    const page = await open("#/configs?prefix=stale-back/&environment=default");
    await page.hit(/^Roll back/);
    await page.choose("Back to", "A revision");
    await page.enter("Revision", String(revision));
    await page.hit("Review");
    await page.see("It passes all checks.");
    await put("stale-back/new", 1);
    await page.hit("Roll back");
    await page.see(OUTDATED);
    await page.hit("Cancel");
    await page.hit("Review");
    await page.see("It passes all checks.");
    await put("stale-other", 1);
    await page.hit("Roll back");
    await page.see("Rolled back to");
    await close(page);
    await api("DELETE", "config/stale-back/z");
    await api("DELETE", "config/stale-other");
  },

  async review_of_a_plan_without_values() {
    const page = await open("#/configs");
    const text = await page.evaluate(async () => {
      const { plannedChange } = await import("./publish.js");
      return plannedChange({ kind: "config", key: "a", change: "changed" }).textContent;
    });
    assert.match(text, /^a, changed/);
    await close(page);
  },

  async stale_permissions_are_not_removed_or_restored() {
    const store = (right, ...prefixes) =>
      api("PUT", "roles/stale", { permissions: prefixes.map((prefix) => ({ prefix, right })) });
    await store("read", "a/");
    const page = await open("#/access");
    await page.see("keys a/…: read");
    await store("readwrite", "a/", "b/");
    await page.hit("Remove keys a/…: read from stale");
    // Only the right that was shown is removed.
    await page.see("keys b/…: read, write");
    await page.hit("Remove keys a/…: write from stale");
    await page.getByText("keys a/…: write").waitFor({ state: "detached" });
    await page.getByRole("button", { name: "Undo" }).last().focus();
    await store("read", "c/");
    await page.hit("Undo");
    await page.see("Somebody changed stale meanwhile.");
    await page.see("keys c/…: read");
    assert.strictEqual((await api("GET", "roles/stale")).permissions.length, 1);
    await close(page);
    await api("DELETE", "roles/stale");
  },

  async stale_quotas_are_not_saved() {
    await api("PUT", "quotas/prefix/stale", { max_keys: 1 });
    const page = await open("#/quotas");
    await page.hit("Change the quota of stale…");
    await api("PUT", "quotas/prefix/stale", { max_keys: 1, rate: 5 });
    await page.hit("Save");
    await page.see("Somebody changed this quota meanwhile.");
    await close(page);
    await api("DELETE", "quotas/prefix/stale");
  },

  async stale_environments_keep_their_parent() {
    // The parent is empty, because inheriting another test's guarded configs would need approval.
    await api("PUT", "environments/stale-empty", {});
    await api("PUT", "environments/stale-base", {});
    const page = await open("#/configs");
    await page.menu("More", "Manage environments…");
    await page.enter("New environment", "stale");
    await api("PUT", "environments/stale", {});
    await page.hit("Add");
    await page.see("stale exists already.");
    await page.choose("Parent of stale", "stale-empty");
    await page.see("It passes all checks.");
    await api("PUT", "environments/stale", { parent: "stale-base" });
    await page.hit("Change");
    await page.see("Somebody changed the parent of stale meanwhile.");
    await close(page);
    await api("DELETE", "environments/stale");
    await api("DELETE", "environments/stale-empty");
    await api("DELETE", "environments/stale-base");
  },

  async stale_inheritance_is_updated() {
    await api("PUT", "environments/elder", {});
    await put("heirloom", "from-elder", "string", "elder");
    await api("PUT", "environments/heir", {});
    const page = await open("#/configs?show=heir&everywhere=1&prefix=heirloom");
    await row(page, "heirloom").waitFor();
    await api("PUT", "environments/heir", { parent: "elder" });
    await page.see("from-elder");
    await close(page);
    await api("DELETE", "environments/heir");
    await api("DELETE", "config/heirloom?environment=elder");
    await api("DELETE", "environments/elder");
  },

  async refusals_keep_names_and_digits() {
    const page = await open("#/configs");
    const body = '{"detail":"eu is away","value":9007199254740993}';
    await page.route("**/v1/refused", (route) => route.fulfill({ status: 409, body }));
    const seen = await page.evaluate(async () => {
      const { get } = await import("./http.js");
      return get("/v1/refused").catch((e) => [e.message, JSON.stringify(e.body)]);
    });
    assert.deepStrictEqual(seen, ["eu is away.", body]);
    await close(page);
  },

  async a_large_change_is_one_event_and_can_be_undone() {
    await replace("parts/", filled(130, 1));
    const page = await open("#/timeline?find=parts/");
    await page.see("and 129 more");
    await page.hit("Undo…");
    await page.hit("Roll back");
    await page.see("The change is rolled back");
    assert.deepStrictEqual((await api("GET", "config?prefix=parts/")).items, []);
    await close(page);
  },

  async badges_fit_the_tab_bar() {
    const page = await open("#/configs", { viewport: { width: 390, height: 800 } });
    const overflow = await page.evaluate(async () => {
      const { health } = await import("./health.js");
      const { drawNavigation, tabbar } = await import("./navigation.js");
      health.problems = [{ view: "services", tone: "bad", count: 2000 }];
      drawNavigation("configs", {});
      const badge = tabbar.querySelector('[href="#/services"] .chip');
      return badge.getBoundingClientRect().right - badge.parentNode.getBoundingClientRect().right;
    });
    assert.ok(overflow <= 0, `${overflow} px`);
    await close(page);
  },

  async stale_drafts_are_not_deleted() {
    const draft = (value) => ({ changes: [{ key: "stale", value }] });
    const { id } = await api("POST", "drafts", draft(1));
    const page = await open(`#/drafts?id=${id}`);
    await page.hit(/^Delete/);
    await api("PUT", `drafts/${id}`, draft(2));
    await page.hit("Delete");
    await page.locator("dialog .problem").waitFor();
    await close(page);
    await api("DELETE", `drafts/${id}`);
  },

  async stale_roles_are_not_granted_again() {
    const roles = ["stale-a", "stale-b", "stale-c"];
    for (const name of roles) await api("PUT", `roles/${name}`, {});
    for (const path of ["users/stale", "service-accounts/stale"]) {
      await api("PUT", path, { roles: ["stale-a"] });
      const page = await open("#/access");
      await page.hit("Roles of stale");
      await api("PUT", path, { roles: ["stale-b"] });
      await page.hit("stale-c", "checkbox");
      await page.hit("Save");
      await page.see("are saved");
      assert.deepStrictEqual((await api("GET", path)).roles, ["stale-b", "stale-c"]);
      await close(page);
      await api("DELETE", path);
    }
    for (const name of roles) await api("DELETE", `roles/${name}`);
  },

  async stale_policies_are_not_saved() {
    const path = "vault/sys/policies/acl/stale";
    const store = (verb) => api("PUT", path, { policy: `path "a" { capabilities = ["${verb}"] }` });
    await store("read");
    const page = await open("#/vault");
    await page.hit("Edit stale");
    await page.field("Rules").waitFor();
    await store("list");
    await page.hit("Save");
    await page.see("Somebody changed this policy meanwhile.");
    await api("DELETE", path);
    await close(page);
  },

  async stale_edits_are_pointed_out() {
    for (const [path, hash, label, warning] of [
      ["guards/stale/", "rules?kind=guard&key=stale/", "Approvals needed", "while you were"],
      ["keys/stale", "keys?key=stale", "Value", "It has changed since"],
    ]) {
      await api("PUT", path, { approvals: 1 });
      const page = await open(`#/${hash}`);
      await page.enter(label, "2");
      await api("PUT", path, { approvals: 3 });
      await page.reload();
      await page.hit("Review");
      await page.see(warning);
      await close(page);
      await api("DELETE", path);
    }
  },

  async stale_lists_resume_after_a_reconnection() {
    const page = await open("icon.svg");
    const answers = [];
    await page.routeWebSocket(/subscribe/, (socket) => {
      socket.connectToServer().onMessage((text) => {
        socket.send(text);
        const { type } = JSON.parse(text);
        if (/subscribed|error/.test(type) && answers.push(type) === 1) socket.close();
      });
    });
    await page.goto(page.url().replace("icon.svg", "#/drafts"));
    await becomes(() => answers, ["subscribed", "subscribed"]);
    const changes = [{ key: "stale", value: 1 }];
    const { id } = await api("POST", "drafts", { title: "After the break", changes });
    await row(page, "After the break").waitFor();
    await close(page);
    await api("DELETE", `drafts/${id}`);
  },
};
