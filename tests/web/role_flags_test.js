// Flags and secrets as a project's members use them, and typed work that must not be dropped.
const assert = require("node:assert");
const { PICTURES, becomes, close, inspect, inspectEveryLook } = require("./browser.js");
const { loseResponse, project, root } = require("./roles.js");

const ON_OFF = { variants: { on: true, off: false }, defaultVariant: "off" };
const DISCARD = "Discard what you typed?";

// A change of the window's size redraws the whole view, so it is spent only on pictures.
const look = (page, name, text) => (PICTURES ? inspectEveryLook : inspect)(page, name, text);
const variantsFor = (app) => async (flag, context) =>
  (await app("POST", `/ofrep/v1/evaluate/flags/${flag}`, { context })).variant;

// Returns the path of the draft that the newest toast names.
async function proposed(page) {
  const toast = page.getByText(/Draft \d+ is proposed/).last();
  return `drafts/${(await toast.textContent()).match(/\d+/)[0]}`;
}

module.exports = {
  async role_flags_are_tried_and_switched_as_applications_see_them() {
    const shop = await project("tried");
    const names = ["tried.a", "tried.b"];
    await shop.publish(
      ...names.map((key) => ({
        kind: "flag",
        key,
        environment: "prod",
        value: { ...ON_OFF, targeting: { if: [{ "==": [{ var: "plan" }, "pro"] }, "on"] } },
      })),
    );
    const variant = variantsFor(await shop.app("prod"));
    const served = () => Promise.all(names.map((x) => variant(x, { plan: "pro" })));
    const page = await shop.open("approver", "#/flag?project=tried&name=tried.a&environment=prod");

    await page.enter("Attribute", "tier ");
    await page.enter("tier", "pro");
    await page.see("Result: on, by step 1");
    await page.see("includes your change");
    assert.strictEqual(await variant("tried.a", { tier: "pro" }), "off");
    // The published flag's result must not stand in for an edit that cannot be tried.
    await page.route(/:explain/, (route) =>
      route.request().postDataJSON().definition
        ? route.fulfill({ status: 403, json: { detail: "you cannot read its segment" } })
        : route.continue(),
    );
    await page.enter("User ID", "ann");
    await page.see("You cannot read its segment.");
    await page.unroute(/:explain/);

    await page.hit("tried.a in prod", "switch");
    await page.confirm("Switch off");
    await page.see("Switched off: everyone gets off.");
    assert.deepStrictEqual(await served(), ["off", "on"]);

    await page.hit("tried-approver: sign out");
    await page.see("flag tried.a in prod");
    await look(page, "sign-out", "Sign out and discard 1 unpublished edit?");
    await page.hit("Stay signed in");
    assert.match(await page.field("Attribute").inputValue(), /^tier/);
    await close(page);

    const developer = await shop.open("developer", "#/flags?project=tried&show=prod");
    for (const [verb, entry, changes, result] of [
      ["Switch on", "1 flag in prod", 1, "on"],
      ["Switch off", "2 flags in prod", 2, "off"],
      ["Delete", "2 flags in prod", 2],
    ]) {
      await developer.getByRole("checkbox", { name: "Select all" }).check();
      await developer.menu(verb, entry);
      await developer.confirm("Propose");
      await becomes(() => developer.getByRole("checkbox", { checked: true }).count(), 0);
      const draft = await proposed(developer);
      await shop.as.approver("POST", `${draft}:approve`, {});
      await shop.as.approver("POST", `${draft}:publish`, {});
      assert.strictEqual((await shop.as.approver("GET", draft)).changes.length, changes);
      if (result) await becomes(served, [result, result]);
      const switches = developer.getByRole("switch", { checked: result === "on" });
      await becomes(() => switches.count(), result ? 2 : 0);
    }
    assert.deepStrictEqual((await root("GET", "flags?environment=prod&prefix=tried.")).flags, []);
    await close(developer);
  },

  async role_flags_open_outside_production_and_a_review_shows_a_conflict() {
    const shop = await project("raced");
    const rule = (plan) => ({ if: [{ "==": [{ var: "plan" }, plan] }, "on"] });
    const put = (plan) =>
      shop.as.approver("POST", "txn", [
        {
          kind: "flag",
          key: "raced.a",
          environment: "dev",
          value: { ...ON_OFF, targeting: rule(plan) },
        },
      ]);
    await put("pro");
    await shop.publish({ kind: "flag", key: "raced.a", environment: "prod", value: ON_OFF });
    const page = await shop.open("developer", "#/flag?project=raced&name=raced.a&environment=prod");
    await page.getByRole("switch", { name: "raced.a in prod" }).waitFor();
    await page.visit("#/flag?project=raced&name=raced.a");
    await page.getByRole("switch", { name: "raced.a in dev" }).waitFor();

    await page.enter("Attribute", "tier");
    await put("team");
    await page.see("while you were editing");
    await page.getByRole("button", { name: /^Review/ }).click();
    const review = page.getByRole("dialog");
    await review.getByText("raced-approver published version 2").waitFor();
    assert.doesNotMatch(await review.innerText(), /passes all checks/);
    await close(page);
  },

  async role_flags_with_a_shared_segment_reach_a_reviewed_environment() {
    const shop = await project("crewed");
    const crew = { in: [{ var: "targetingKey" }, ["ann"]] },
      value = { ...ON_OFF, targeting: { if: [{ $ref: "crew" }, "on"] } };
    await root("POST", "txn?environment=dev", {
      changes: [
        { kind: "flagset", value: { $evaluators: { crew } } },
        { kind: "flag", key: "crewed.a", value },
      ],
    });
    const page = await shop.open("root", "#/flag?project=crewed&name=crewed.a&environment=dev");
    await page.menu("Copy to", "prod…");
    await page.see("It is copied in the next step.");
    await page.confirm("Publish");
    await page.see("This copies the flag");
    await page.confirm("Propose");
    const draft = await proposed(page);
    for (const verb of ["approve", "publish"])
      await shop.as.approver("POST", `${draft}:${verb}`, {});
    const variant = variantsFor(await shop.app("prod"));
    assert.strictEqual(await variant("crewed.a", { targetingKey: "ann" }), "on");
    await close(page);
  },

  async role_flags_secret_forms_keep_their_work_and_read_no_values() {
    const shop = await project("kept"),
      path = "secrets/dev/db?namespace=kept";
    const data = { user: "shop", password: "old", port: 1, tls: { on: true, ca: "x" } };
    await root("PUT", path, { data });
    const app = await shop.app("dev");
    const page = await shop.open("owner", "#/secrets?project=kept&path=dev/db");
    const question = page.getByRole("dialog", { name: DISCARD });

    await page.hit("New version…");
    await page.getByRole("dialog").waitFor();
    await page.keys("Escape");
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await page.hit("New version…");
    await page.hit("Generate password");
    const password = await page.field("Value of password").inputValue();
    for (const leave of [
      () => page.keys("Escape"),
      () => page.keys("Escape"),
      () => page.goBack(),
      () => page.evaluate(() => (location.hash = "#/projects")),
    ]) {
      await leave();
      await question.waitFor();
      await page.keys("Escape");
      await question.waitFor({ state: "detached" });
    }
    assert.match(page.url(), /path=dev%2Fdb/);
    await page.enter("Value of tls", '{"on": false}');
    await page.hit("Remove port");

    await loseResponse(page, /dev\/db$/, () => page.hit("Store"));
    await page.see("This is done already");
    await page.getByRole("button", { name: "Reveal version 2" }).waitFor();
    const stored = await app("GET", path);
    assert.deepStrictEqual(stored.data, { user: "shop", password, tls: { on: false } });
    assert.strictEqual(stored.version, 2);

    await page.hit("New version…");
    await page.enter("Value of password", "mine");
    await root("POST", `${path}&action=patch`, { data: { user: "theirs" } });
    await page.hit("Store");
    await page.see("Version 3 was stored meanwhile. Store again");
    if (PICTURES) await look(page, "secret-conflict", "Store again");
    await page.hit("Store");
    await page.see("dev/db is stored as version 4.");
    const { user, password: mine } = (await app("GET", path)).data;
    assert.deepStrictEqual([user, mine], ["theirs", "mine"]);

    await page.hit("Reveal version 1");
    await page.enter("Reason", "a test");
    await page.hit("Reveal");
    await page.see("shown for 30 s");
    await page.hit("New version…");
    await page.enter("Value of user", "dropped");
    await page.evaluate(() => (location.hash = "#/audit?project=kept&user=kept-owner&find=db"));
    await look(page, "discard", DISCARD);
    await page.hit("Discard");
    await page.see("kept-owner set secret kept/dev/db in dev, version 4");
    await page.see("kept-owner listed fields of secret kept/dev/db in dev, version 1");
    const reads = await page.getByText("kept-owner read secret").allTextContents();
    assert.deepStrictEqual(
      reads.map((x) => x.split(", ")[1]),
      ["version 1 “a test”"],
    );
    if (PICTURES) await look(page, "audit-versions", "version 4");

    const json = { ...(await shop.as.owner("GET", "me")), audited: false };
    await page.route("**/v1/me", (route) => route.fulfill({ json }));
    await page.visit("#/secrets?project=kept&path=dev/db");
    await page.hit("New version…");
    await page.enter("Value of user", "reloaded");
    const asked = [];
    page.once("dialog", (x) => (asked.push(x.type()), x.accept()));
    await page.reload();
    assert.deepStrictEqual(asked, ["beforeunload"]);
    for (const name of ["Reveal version 4", "Reveal"]) await page.hit(name);
    await page.see("theirs");
    await page.hit("Reveal version 4");
    await look(page, "reveal-unaudited", "This server has no audit log");
    await close(page);
  },

  async role_flags_a_secret_is_proposed_once() {
    const shop = await project("once");
    const page = await shop.open("developer", "#/project?project=once");
    await page.hit(/^Propose a secret/);
    await page.enter("Path", "db");
    await page.enter("Name", "password");
    await page.enter("Value", "new");
    await loseResponse(page, /txn$/, () => page.hit("Propose"));
    await page.getByRole("status").getByText("This is done already").waitFor();
    await page.getByRole("dialog").waitFor({ state: "detached" });
    assert.strictEqual((await root("GET", "drafts?project=once")).items.length, 1);
    await close(page);
  },
};
