// Changes that reach other environments, dependents and guards.
const assert = require("node:assert");
const { api, close, inspect, open, put, send } = require("./browser.js");

const ON = { state: "ENABLED", variants: { on: true, off: false }, defaultVariant: "on" };
const flagIn = async (name, environment) =>
  (await api("GET", `flags/${name}?environment=${environment}`)).definition;

// Creates the environments NAME and NAME-prod, which inherits from it. Returns a function that
// puts a guard on NAME-prod.
async function pair(name) {
  await api("PUT", `environments/${name}`, {});
  await api("PUT", `environments/${name}-prod`, { parent: name });
  return (key, fields) =>
    api("PUT", `guards/${key}`, { ...fields, environments: [`${name}-prod`] });
}
// Later tests count on the environments that the grid shows.
async function remove(name, guard) {
  await api("DELETE", `guards/${guard}`);
  for (const x of [`${name}-prod`, name]) {
    await api("POST", `import?format=json&replace=true&prefix=&environment=${x}`, {});
    for (const flag of (await api("GET", `flags?own=true&environment=${x}`)).flags)
      await api("DELETE", `flags/${flag.name}?environment=${x}&force=true`);
    await api("DELETE", `environments/${x}`);
  }
}

module.exports = {
  async guards_and_a_switch_that_affects_others() {
    const guard = await pair("sw");
    await api("PUT", "flags/sw-base?environment=sw", ON);
    await api("PUT", "flags/sw-a?environment=sw", {
      ...ON,
      prerequisites: [{ flag: "sw-base", variant: "on" }],
    });
    await guard("sw-", { flags: true, approvals: 1, author_may_approve: true, rollout: true });
    const page = await open("#/flags?show=sw/sw-prod");
    await page.hit("sw-base in sw", "switch");
    await page.see("It also applies to sw-prod.");
    await page.see("it also changes flag sw-a.");
    await page.see("“sw-” lets users with write permission switch a flag off at once.");
    assert.deepStrictEqual(await flagIn("sw-base", "sw"), ON);
    await inspect(page, "review-switch");
    await page.confirm("Switch off");
    await page.see("sw-base is off in sw.");
    assert.strictEqual((await flagIn("sw-base", "sw-prod")).kill, true);

    await page.hit("sw-a in sw-prod", "switch");
    await page.confirm("Switch off");
    await page.see("sw-a is off in sw-prod.");

    await page.getByRole("switch", { name: "sw-base in sw-prod", checked: false }).waitFor();
    await page.hit("sw-base in sw", "switch");
    await page.see("In sw-prod, the guard “sw-” requires 1 approval and a rollout.");
    await page.confirm("Propose");
    await page.hit("Open");
    await page.see("the guard “sw-” requires");
    await page.hit("Approve");
    await page.locator("button.primary", { hasText: "Roll out…" }).waitFor();
    assert.strictEqual(await page.getByRole("button", { name: "Publish", exact: true }).count(), 0);
    await inspect(page, "draft-reach");
    await page.hit("Delete…");
    await page.hit("Delete");
    await page.see("is deleted");
    await close(page);
    await remove("sw", "sw-");
  },

  async guards_and_switching_an_inherited_flag_off_and_on() {
    const guard = await pair("back");
    await api("PUT", "flags/back-a?environment=back", ON);
    const page = await open("#/flags?show=back/back-prod");
    for (const guarded of [false, true]) {
      if (guarded) await guard("back-", { flags: true, approvals: 1, author_may_approve: true });
      await page.getByRole("switch", { name: "back-a in back-prod", checked: true }).waitFor();
      await page.hit("back-a in back-prod", "switch");
      if (guarded) await page.confirm("Switch off");
      await page.getByRole("switch", { name: "back-a in back-prod", checked: false }).waitFor();
      await page.hit("back-a in back-prod", "switch");
      if (guarded) {
        await page.confirm("Propose");
        await page.see("is proposed");
        const [{ id }] = (await api("GET", "drafts")).items;
        await api("POST", `drafts/${id}:approve`, {});
        await api("POST", `drafts/${id}:publish`, {});
        await api("DELETE", `drafts/${id}`);
      } else await page.see("back-a is on in back-prod.");
      const stored = await api("GET", "flags/back-a?environment=back-prod");
      assert.deepStrictEqual(stored.definition, ON);
    }
    await close(page);
    await remove("back", "back-");
  },

  async guards_and_switching_off_a_large_integer() {
    const guard = await pair("big"),
      variants = '{"a":1234567890123456789}';
    const { url } = await send("GET", "flags/big-id?environment=big");
    await fetch(url, {
      method: "PUT",
      headers: { "content-type": "application/json" },
      body: `{"variants":${variants},"defaultVariant":"a"}`,
    });
    await guard("big-", { flags: true, approvals: 1 });
    const page = await open("#/flags?show=big/big-prod");
    await page.hit("big-id in big", "switch");
    await page.confirm("Switch off");
    await page.see("big-id is off in big.");
    assert.ok((await (await fetch(url)).text()).includes(variants));
    await close(page);
    await remove("big", "big-");
  },

  async guards_and_a_rollout_of_an_inherited_flag() {
    const guard = await pair("ro"),
      off = { ...ON, state: "DISABLED" };
    await api("PUT", "flags/ro-a?environment=ro", off);
    await guard("ro-", { flags: true, rollout: true });
    const page = await open("#/flags?show=ro/ro-prod");
    await page.hit("ro-a in ro-prod", "switch");
    await page.see("cannot be rolled out as it is");
    await inspect(page, "review-rollout");
    await page.hit("Copy it unchanged, then roll out");
    await page.confirm("Roll out…");
    await page.see("Each wave is watched");
    assert.deepStrictEqual(await flagIn("ro-a", "ro-prod"), off);
    await close(page);
    await remove("ro", "ro-");
  },

  async guards_and_a_change_of_parent() {
    const guard = await pair("pa");
    await put("pa/limit", 1, "number", "pa");
    await guard("pa/", { approvals: 1, author_may_approve: true, rollout: true });
    const page = await open("#/flags");
    await page.menu("More", "Manage environments…");
    await page.choose("Parent of pa-prod", "Nothing");
    await page.see("In pa-prod, the guard “pa/” requires 1 approval");
    await page.see("config pa/limit will have no value instead of 1 (from pa)");
    await inspect(page, "review-parent");
    await page.confirm("Propose");
    await page.see(/Draft \d+ is proposed/);
    await page.hit("Close");
    await page.hit("Open");
    await page.see("will inherit from nothing instead of pa.");
    await page.hit("Approve");
    await page.hit("Publish");
    await page.see("Publish anyway?");
    await page.hit("Publish");
    await page.see("Published by");
    assert.strictEqual((await send("GET", "config/pa/limit?environment=pa-prod")).status, 404);

    await guard("pa/", { approvals: null, author_may_approve: null, rollout: true });
    await page.visit("#/flags");
    await page.menu("More", "Manage environments…");
    await page.choose("Parent of pa-prod", "pa");
    await page.hit("Publish it without a rollout", "checkbox");
    await page.confirm("Change");
    await page.see("pa-prod inherits from pa.");
    assert.strictEqual((await api("GET", "config/pa/limit?environment=pa-prod")).value, 1);
    await close(page);
    await remove("pa", "pa/");
  },

  async guards_keep_their_fields_in_the_editor() {
    const before = { rollout: { waves: [{}], bake_s: 7 }, flags: true };
    await api("PUT", "guards/kept-", before);
    const page = await open("#/rules?kind=guard&key=kept-");
    await page.hit("Changes must be rolled out in waves", "checkbox");
    await page.hit("Changes must be rolled out in waves", "checkbox");
    await page.hit("Let writes through etcd's API skip the review", "checkbox");
    await inspect(page, "guard-editor");
    await page.hit("Review");
    await page.hit("Save");
    await page.see("is saved.");
    assert.deepStrictEqual((await api("GET", "guards/kept-")).guard, {
      ...before,
      refuse_raw: false,
    });
    await api("DELETE", "guards/kept-");
    await close(page);
  },
};
