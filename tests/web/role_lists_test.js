// Plain keys and bulk edits of configs, compared with etcd's API and an application's values.
const assert = require("node:assert");
const { PICTURES, becomes, close, inspect, inspectEveryLook, row, rows } = require("./browser.js");
const { PASSWORD, loseResponse, openAs, project, root } = require("./roles.js");

const base64 = (bytes) => Buffer.from(bytes, "latin1").toString("base64");
const bytes = (text = "") => Buffer.from(text, "base64").toString("latin1");
const put = (key, value, lease) =>
  root("POST", "/v3/kv/put", { key: base64(key), value: base64(value), lease });
const range = async (key, end = "") =>
  (await root("POST", "/v3/kv/range", { key: base64(key), range_end: base64(end) })).kvs ?? [];
const stored = async () =>
  Object.fromEntries((await range("raw/", "raw0")).map((x) => [bytes(x.key), bytes(x.value)]));
const grant = async () => (await root("POST", "/v3/lease/grant", { TTL: 86400 })).ID;
const revoke = (ID) => root("POST", "/v3/lease/revoke", { ID });

const holds = (page, name, value) => becomes(() => page.field(name).inputValue(), value);
const look = (page, name, text) =>
  PICTURES ? inspectEveryLook(page, name, text) : page.see(text).then(() => inspect(page, name));
const tick = (page, key, modifiers = []) =>
  page.getByLabel(`Select ${key}`, { exact: true }).click({ modifiers });

module.exports = {
  async role_lists_edit_binary_and_leased_keys() {
    await root("PUT", "roles/raw", { permissions: [{ right: "readwrite", prefix: "raw/" }] });
    await root("PUT", "users/raw", { roles: ["raw"] });
    await root("POST", "users/raw?action=password", { password: PASSWORD });
    const all = {
      "raw/a\nb": "text",
      "raw/count": "\0\0\0\0\0\0\0\x0a",
      "raw/\xfe": "\xff\\x41",
      "raw/\xff": "",
    };
    for (const [key, value] of Object.entries(all)) await put(key, value);
    const page = await openAs("raw", "#/keys?find=raw/");
    const save = async (text) => (await page.enter("Value", text), page.hit("Review"));
    const openKey = (key) => row(page, key).getByTitle(key, { exact: true }).click();
    await becomes(() => rows(page).count(), 4);
    for (const [key, name, shown, typed, value] of [
      ["raw/a\nb", "raw/a\\x0ab", "text", "C:\\x41", "C:\\x41"],
      ["raw/\xfe", "raw/\\xfe", "\\xff\\x5cx41", "\\xfe\\x5cx41é", "\xfe\\x41\xc3\xa9"],
      ["raw/count", "raw/count", `${"\\x00".repeat(7)}\\x0a`, "\\x00\\x0b", "\0\x0b"],
    ]) {
      await openKey(name);
      await holds(page, "Value", shown);
      await save(typed);
      await page.hit("Save");
      all[key] = value;
      await becomes(stored, all);
      await page.see(`version 2, ${value.length} bytes`);
    }
    await look(page, "keys-binary", "Binary:");

    let lease = await grant();
    await put("raw/lock", "first", lease);
    await page.visit("#/keys?find=raw/&key=raw/lock");
    await holds(page, "Value", "first");
    await revoke(lease);
    await put("raw/lock", "second", (lease = await grant()));
    await page.hit("Delete…");
    await page.hit("Delete");
    await page.see("root wrote raw/lock");
    assert.strictEqual((await stored())["raw/lock"], "second");
    await page.hit("Cancel");
    await holds(page, "Value", "second");
    await save("third");
    await loseResponse(page, /keys$/, () => page.hit("Save"));
    await page.see("version 2, 5 bytes");
    assert.strictEqual((await range("raw/lock"))[0].lease, lease);
    await revoke(lease);
    await save("fourth");
    await look(page, "keys-lease", "It has no lease any more.");
    await page.hit("Cancel");
    await page.hit("Close");

    await page.hit("Refresh");
    await becomes(() => rows(page).count(), 4);
    await tick(page, "raw/count");
    await tick(page, "raw/\\xff", ["Shift"]);
    await page.hit("Delete…");
    await put("raw/\xff", (all["raw/\xff"] = "newer"));
    await page.hit("Delete");
    await look(page, "keys-delete", "root wrote raw/\\xff");
    assert.deepStrictEqual(await stored(), all);
    await page.hit("Cancel");
    await page.see("newer");
    await page.getByLabel("Select all").check();
    await page.hit("Delete…");
    await page.hit("Delete");
    await becomes(stored, {});
    await close(page);
  },

  async role_lists_edit_several_configs() {
    const many = await project("many"),
      keys = ["many/db/a", "many/db/b", "many/db/pool"],
      { developer, approver } = many.as;
    const set = (environment, key, value) => ({ environment, key, value });
    await developer("POST", "txn", [
      ...keys.map((key, i) => set("dev", key, i)),
      set("staging", keys[0], 0),
      set("dev", "many/raw", "\0\x01"),
      set("dev", "many/word", "yes"),
    ]);
    const apps = { dev: await many.app("dev"), prod: await many.app("prod") };
    const values = async (environment, prefix = "many/db/") => {
      const path = `config?environment=${environment}&prefix=${prefix}&consistency=linearizable`;
      return (await apps[environment]("GET", path)).items.map((x) => x.value);
    };
    const page = await many.open("developer", "#/configs?project=many");
    for (const entry of ["Import…", "Export…", "Download document…"]) {
      await page.menu("More", entry);
      await holds(page, "Environment", "dev");
      await page.hit("Cancel");
    }
    await page.hit("Roll back…");
    await holds(page, "Environment", "dev");
    await page.hit("Review");
    await look(page, "rollback", "Choose how far to go back.");
    await page.hit("Cancel");

    await tick(page, keys[0]);
    await page.hit("Promote selected…");
    await page.see("This config is the same in dev and staging.");
    await page.hit("Cancel");
    await tick(page, keys[2], ["Shift"]);
    await page.menu("Set value");
    await inspect(page, "configs-selected");
    await page.hit("3 configs in prod…");
    await page.enter("Value", "7");
    await look(page, "configs-set", "Set 3 configs in prod");
    await page.hit("Review");
    await page.confirm("Propose");
    await page.see("is proposed");
    const { items } = await approver("GET", "drafts?project=many");
    assert.deepStrictEqual([items.length, await values("prod")], [1, []]);
    await approver("POST", `drafts/${items[0].id}:approve`, {});
    await approver("POST", `drafts/${items[0].id}:publish`, {});
    assert.deepStrictEqual(await values("prod"), [7, 7, 7]);

    await tick(page, keys[1]);
    await tick(page, keys[2]);
    await page.menu("Delete", "2 configs in dev…");
    await page.confirm("Delete");
    await becomes(() => values("dev"), [0]);

    await page.visit("#/configs?project=many&environment=dev&key=many/raw");
    await holds(page, "Value", "\\x00\\x01");
    await page.enter("Value", "\\x00\\x02");
    await page.publish();
    await becomes(() => values("dev", "many/raw"), ["\0\x02"]);
    await page.visit("#/configs?project=many&environment=dev&key=many/word");
    await holds(page, "Value", "yes");
    await page.choose("Type", "Switch");
    await page.publish();
    await becomes(() => values("dev", "many/word"), [true]);

    await developer("DELETE", "config/many/word?environment=dev");
    await page.visit("#/configs?project=many&environment=staging&find=word");
    await page.menu("More", "Export…");
    await holds(page, "Environment", "staging");
    await page.hit("Cancel");
    await page.hit("Look for a deleted config");
    await row(page, "deleted").filter({ hasText: "word" }).waitFor();
    await page.visit("#/search?find=db pool");
    await row(page, "many/db/pool").waitFor();
    await page.visit("#/project?project=many");
    await page.hit("Roll back…");
    await holds(page, "Environment", "dev");
    await close(page);
  },
};
