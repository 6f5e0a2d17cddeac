// Flags as forms.
const assert = require("node:assert");
const { execFileSync } = require("node:child_process");
const { accessible, api, becomes, close, inspect, open } = require("./browser.js");

const ON_OFF = { variants: { on: true, off: false }, defaultVariant: "off" };
const stored = async (path) => (await api("GET", `flags/${path}`)).definition;
const variant = async (name, context) =>
  (await api("POST", `flags/${name}:evaluate`, { context })).variant;
async function opened(name, definition) {
  await api("PUT", `flags/${name}`, definition);
  return open(`#/flag?environment=default&name=${name}`);
}

module.exports = {
  async a_condition_that_is_one_attribute_is_tried_as_json() {
    const targeting = { if: [{ var: "beta" }, "on", "off"] };
    const page = await opened("bare", { ...ON_OFF, targeting });
    await page.enter("beta", "true");
    await page.see("Result: on");
    await page.enter("beta", "false");
    await page.see("Result: off");
    await close(page);
    await api("DELETE", "flags/bare");
  },
  async a_flag_that_is_stored_as_off_names_its_rollout() {
    await api("PUT", "flags/rolling", { ...ON_OFF, state: "DISABLED" });
    const { id } = await api("POST", "rollouts", {
      changes: [
        {
          kind: "flag",
          key: "rolling",
          value: { ...ON_OFF, state: "ENABLED", defaultVariant: "on" },
        },
      ],
      waves: [{ percent: 50 }],
      gates: [{ person: 1 }],
    });
    const page = await open("#/flag?environment=default&name=rolling");
    await page.see(`Rollout ${id} is changing this flag`);
    assert.strictEqual(await page.getByText("applications use the fallback").count(), 0);
    await close(page);
    await api("POST", `rollouts/${id}:abort`, {});
    await api("DELETE", "flags/rolling?now=true");
  },
  async flags_are_made_tried_switched_copied_and_deleted() {
    await api("PUT", "environments/copy", {});
    const page = await open("#/flags?environment=default");
    await page.menu("More", "Segments…");
    await page.hit("New segment");
    await page.enter("Name", "staff");
    await page.enter("Attribute", "email");
    await page.choose("Operator", "ends with");
    await page.enter("Value", "@example.com");
    await accessible(page);
    await page.publish();
    await page.see("email ends with @example.com");
    await page.hit("Close");
    await page.hit("New flag");
    await page.enter("Name", "made");
    await page.hit("Create");
    await page.hit("Rule");
    await page.hit(/^Review/);
    await page.see("Attribute cannot be empty.");
    await page.enter("Attribute", "age");
    await page.choose("Operator", "number ≥");
    await page.enter("Value", "18");
    await page.hit("+ or");
    await page.choose("Operator", "in segment");
    await page.enter("email", "a@example.com");
    await page.see("Result: on, by step 1");
    assert.strictEqual(await variant("made", { age: 20 }), "off");
    await accessible(page);
    await page.publish();
    await page.see("published as version 2");
    assert.deepStrictEqual((await stored("made")).targeting, {
      if: [{ or: [{ ">=": [{ var: "age" }, 18] }, { $ref: "staff" }] }, "on"],
    });

    const other = await open("#/flags?show=default");
    await other.hit("made in default", "switch");
    await page.getByRole("switch", { checked: false }).waitFor();
    assert.strictEqual(await variant("made", { age: 20 }), "off");
    await other.hit("Undo");
    await page.getByRole("switch", { checked: true }).waitFor();
    await close(other);
    await page.menu("Copy to", "copy…");
    await page.confirm("Publish");
    await page.see("made is copied to copy.");
    assert.strictEqual(
      (
        await api("POST", "flags/made:evaluate?environment=copy", {
          context: { email: "a@example.com" },
        })
      ).variant,
      "on",
    );
    await page.hit("JSON");
    await page.enter("Definition", JSON.stringify({ ...ON_OFF, defaultVariant: "none" }));
    await page.see("defaultVariant: there is no variant of this name.");
    await page.hit("Discard");
    await page.hit("Delete…");
    await page.confirm("Delete");
    await page.see("made is not in default");
    await page.hit("History");
    await page.hit("Roll back to version 2");
    await page.confirm("Roll back");
    await page.see("rolled back to version 2");
    assert.strictEqual(await variant("made", { age: 20 }), "on");
    await close(page);
  },

  async flags_take_dates_numbers_and_trimmed_attributes() {
    const targeting = { if: [{ "==": [{ var: "a" }, "x"] }, "on"] };
    const page = await opened("dated", { ...ON_OFF, targeting });
    for (const [operator, value, matching, other] of [
      ["date before", "2030-01-31", "2030-01-30T23:00:00Z", "2030-01-31"],
      ["date from", "2030-01-31", "2030-01-31T01:00:00Z", "2030-01-30"],
      ["number <", "18", "17", "18"],
      ["is not", "42", "acme", 42],
    ]) {
      await page.enter("Attribute", "a ");
      await page.choose("Operator", operator);
      await page.enter("Value", value);
      await page.publish();
      await page.see("is published as version");
      const results = [matching, other, null].map((a) => variant("dated", { a }));
      assert.deepStrictEqual(await Promise.all(results), ["on", "off", "off"], value);
      await page.reload();
      assert.strictEqual(await page.field("Value").inputValue(), value);
      await inspect(page, "flag-" + operator);
    }
    await close(page);
    await api("DELETE", "flags/dated");
  },

  async rows_build_the_conditions_of_the_command_line() {
    const table = "from lib import rule_table; import json; print(json.dumps(rule_table.CHANGES))";
    const changes = JSON.parse(execFileSync(`${__dirname}/../py`, ["-c", table]));
    await api("POST", "txn", { changes });
    const { flags } = await api("GET", "flags?prefix=table-");
    assert.strictEqual(flags.length, changes.length);
    const page = await open("#/flags");
    const unread = await page.evaluate(async (all) => {
      const m = await import("/ui/flag_model.js");
      const fits = ({ when }) =>
        m.peopleOf(when) ||
        JSON.stringify(m.conditionOf(m.groupsOf(when) || [])) === JSON.stringify(when);
      return all.filter((x) => !m.planOf(x.definition).steps.every(fits)).map((x) => x.audience);
    }, flags);
    assert.deepStrictEqual(unread, []);
    await close(page);
    const deletions = changes.map(({ key }) => ({ op: "delete", kind: "flag", key }));
    await api("POST", "txn", { changes: deletions });
  },

  async flags_choose_an_off_variant_drop_an_empty_share_and_leave_all_environments() {
    await api("PUT", "environments/second", {});
    await api("PUT", "flags/tint?environment=second", { enabled: true });
    const page = await opened("tint", {
      variants: { red: "r", blue: "b", grey: "g" },
      defaultVariant: "red",
      targeting: { fractional: Object.entries({ red: 50, grey: 0, blue: 50 }) },
    });
    await page.choose("Off variant", "blue");
    await page.hit(/^grey "g"/);
    await page.hit("Remove");
    await page.publish();
    await page.see("published as version 2");
    const { variants, metadata, targeting } = await stored("tint");
    assert.deepStrictEqual(
      [variants, metadata.offVariant, targeting.fractional],
      [{ red: "r", blue: "b" }, "blue", Object.entries({ red: 50, blue: 50 })],
    );
    await page.visit("#/flags?show=default&find=tint");
    await page.getByRole("checkbox").first().check();
    await page.hit("Remove everywhere…");
    await page.confirm("Delete");
    await becomes(async () => (await api("GET", "flags?prefix=tint")).flags.length, 0);
    assert.deepStrictEqual((await api("GET", "flags?environment=second&prefix=tint")).flags, []);
    await close(page);
    await api("DELETE", "environments/second");
  },

  async a_boolean_config_in_production_asks_first() {
    await api("PUT", "environments/production", {});
    await api("PUT", "config/asks?environment=production", { value: true });
    const page = await open("#/configs?show=production&find=asks");
    await page.hit("asks in production", "switch");
    await page.confirm("Publish");
    await page.getByRole("switch", { checked: false }).waitFor();
    await close(page);
    await api("DELETE", "config/asks?environment=production");
    await api("DELETE", "environments/production");
  },

  async flags_are_sorted_switched_and_deleted_together() {
    await api("PUT", "environments/production", {});
    for (const [name, percentage] of Object.entries({ a: 20, b: 5, c: 10 }))
      await api("PUT", `flags/${name}?environment=production`, { percentage });
    const page = await open("#/flags?show=production&sort=%2Bproduction");
    await page.see("20%");
    assert.deepStrictEqual(await page.locator(".row .name").allTextContents(), ["b", "c", "a"]);
    await page.hit("a in production", "switch");
    await page.confirm("Switch off");
    await page.getByRole("switch", { checked: false }).waitFor();
    for (const [verb, n] of Object.entries({ "Switch off": 2, "Switch on": 3, Delete: 3 })) {
      await page.getByRole("checkbox").first().check();
      await inspect(page, "flags-" + verb);
      await page.menu(verb, `${n} flags in production`);
      await page.confirm(verb);
      await page.getByRole("checkbox", { checked: true }).first().waitFor({ state: "detached" });
    }
    assert.deepStrictEqual((await api("GET", "flags?environment=production")).flags, []);
    await close(page);
    await api("DELETE", "environments/production");
  },

  async flags_keep_what_the_form_cannot_show() {
    const odd = { some: [{ var: "cart" }, { ">": [{ var: "price" }, 19.99] }] };
    const flag = (n) => ({
      ...ON_OFF,
      metadata: { team: "a" },
      bucketing: "unleash",
      targeting: {
        if: [odd, "on", { fractional: [{ var: "company" }, ["off", 1000 - n], ["on", n]] }],
      },
    });
    const page = await opened("odd", flag(100));
    assert.deepStrictEqual(JSON.parse(await page.field("Condition as JSON").inputValue()), odd);
    await page.enter("Percentage slider", "25");
    await page.see("was 10%");
    await page.hit("JSON");
    await page.hit("Who gets it");
    await page.hit("Review 1 change");
    await page.locator(".diff .new", { hasText: "All others: 75% off, 25% on" }).waitFor();
    await page.confirm("Publish");
    await page.see("published as version 2");
    assert.deepStrictEqual(await stored("odd"), flag(250));
    await close(page);
  },

  async flags_keep_their_users_when_a_shorthand_gets_a_rule() {
    const page = await opened("short", { percentage: 33.3, target_users: ["u1"] });
    const sides = () =>
      Promise.all(
        Array.from({ length: 100 }, (_, i) => variant("short", { targetingKey: `u${i}` })),
      );
    const before = await sides();
    await page.hit("Rule");
    await page.enter("Attribute", "plan");
    await page.enter("Value", "gold");
    await page.publish();
    await page.see("published as version 2");
    assert.deepStrictEqual(await sides(), before);
    assert.strictEqual(await variant("short", { plan: "gold" }), "on");
    await close(page);
  },

  async flags_keep_their_callers_through_unrelated_edits() {
    const edits = {
      async rule(page) {
        await page.hit("Rule");
        await page.enter("Attribute", "plan");
        await page.enter("Value", "gold");
      },
      async people(page) {
        await page.hit("People");
        await page.keyboard.type("ann\n");
      },
      async variant(page) {
        await page.hit("off false");
        await page.hit("Change");
      },
      default: (page) => page.choose("Default variant", "on"),
    };
    const users = Array.from({ length: 20 }, (_, i) => ({ targetingKey: `u${i}` }));
    for (const [edit, definition, callers] of [
      ["rule", { enabled: true }, [{}, users[0]]],
      ["people", { enabled: true }, [{}, users[0]]],
      ["variant", { enabled: true }, [{}, users[0]]],
      ["default", { percentage: 30 }, users],
    ]) {
      const name = `kept-${edit}`,
        page = await opened(name, definition);
      const results = () => Promise.all(callers.map((x) => variant(name, x)));
      const before = await results();
      await edits[edit](page);
      await page.publish();
      await page.see("published as version 2");
      assert.deepStrictEqual(await results(), before, edit);
      await close(page);
      await api("DELETE", `flags/${name}`);
    }
  },

  async flags_stay_switched_off_when_a_stale_edit_is_published() {
    for (const moment of ["editing", "reviewing", "overruled"]) {
      const page = await opened("stopped", { enabled: true });
      await page.enter("Owner", "ann");
      if (moment === "reviewing") {
        await page.hit(/^Review/);
        await page.see("It passes all checks.");
      }
      await api("PUT", "flags/stopped", { enabled: false });
      await page.see("while you were editing");
      if (moment === "overruled") {
        await page.hit("Switch on");
        await page.see("stopped is on in default.");
        await page.reload();
      }
      await page.hit(moment === "reviewing" ? "Publish" : /^Review/);
      await page.see(moment === "overruled" ? "It passes all checks." : "The diff now shows");
      await page.hit("Publish");
      await page.see(moment === "overruled" ? "is published as version" : "Warning: flag stopped");
      assert.strictEqual(await variant("stopped", {}), moment === "overruled" ? "on" : "off");
      assert.strictEqual((await stored("stopped")).metadata.owner, "ann");
      await close(page);
      await api("DELETE", "flags/stopped");
    }
  },

  async flags_stay_switched_off_by_a_parent_during_a_review() {
    // Inheriting the guarded configs that other tests leave in `default` would need approval.
    await api("PUT", "environments/elder", {});
    await api("PUT", "environments/child", { parent: "elder" });
    for (const action of ["Publish", "Save as draft"]) {
      await api("PUT", "flags/parental?environment=elder", { enabled: true });
      const page = await open("#/flag?environment=child&name=parental");
      await page.enter("Owner", "ann");
      await page.hit(/^Review/);
      await api("PUT", "flags/parental?environment=elder", { enabled: false });
      await page.see("Switched off: everyone gets");
      await page.confirm(action);
      await page.see("The inherited flag has changed.");
      await close(page);
    }
    await api("DELETE", "flags/parental?environment=elder");
    await api("DELETE", "environments/child");
    await api("DELETE", "environments/elder");
  },

  async flags_that_are_on_by_default_are_switched_off_edited_and_switched_on() {
    const definition = { ...ON_OFF, defaultVariant: "on" };
    const page = await opened("usual", definition);
    await page.hit("usual in default", "switch");
    await page.see("Switched off: everyone gets off.");
    await page.enter("Owner", "ann");
    await page.publish();
    await page.see("Warning: flag usual stays switched off; the switch under Flags turns it on");
    assert.strictEqual(await variant("usual", {}), "off");
    await page.hit("usual in default", "switch");
    await page.see("usual is on in default.");
    assert.deepStrictEqual(await stored("usual"), { ...definition, metadata: { owner: "ann" } });
    await api("PUT", "flags/usual", { ...definition, state: "DISABLED" });
    await page.see("Disabled: applications use the fallback in their code");
    await close(page);
    await api("DELETE", "flags/usual");
  },

  async flags_are_switched_at_once_during_an_edit() {
    const page = await opened("urgent", { percentage: 100 });
    await page.enter("Owner", "ann");
    await page.hit("urgent in default", "switch");
    await page.see("Switched off: everyone gets off.");
    assert.strictEqual(await variant("urgent", { targetingKey: "bob" }), "off");
    assert.strictEqual((await stored("urgent")).metadata, undefined);
    await page.publish();
    await page.see("Warning: flag urgent stays switched off");
    assert.strictEqual((await stored("urgent")).metadata.owner, "ann");
    assert.strictEqual(await variant("urgent", { targetingKey: "bob" }), "off");
    await close(page);
    await api("DELETE", "flags/urgent");
  },

  async flags_keep_a_later_edit_when_a_switch_is_undone() {
    const page = await opened("undone", { percentage: 50 });
    await page.hit("undone in default", "switch");
    await page.getByRole("button", { name: "Undo" }).hover();
    await api("PUT", "flags/undone", { percentage: 5, kill: true });
    await page.hit("Undo");
    await page.see("The diff now shows what you would replace.");
    await page.hit("Publish");
    await page.see("The change is undone.");
    assert.deepStrictEqual(await stored("undone"), { percentage: 5 });
    await close(page);
    await api("DELETE", "flags/undone");
  },

  async flags_keep_line_breaks_in_variants() {
    const page = await opened("lines", { variants: { a: "x\ny" }, defaultVariant: "a" });
    await page.hit(/^a "x/);
    await page.enter("Value", (await page.field("Value").inputValue()).replace("x", "z"));
    await page.hit("Change");
    await page.publish();
    await page.see("published as version 2");
    assert.strictEqual((await stored("lines")).variants.a, "z\ny");
    await close(page);
    await api("DELETE", "flags/lines");
  },

  async flags_keep_the_modulus_of_an_unleash_split() {
    const fractional = Object.entries({ a: 33, b: 33, c: 34 });
    const page = await opened("modulus", {
      variants: { a: 1, b: 2, c: 3 },
      bucketing: "unleash",
      targeting: { fractional },
    });
    const users = Array.from({ length: 30 }, (_, i) => ({ targetingKey: `u${i}` }));
    const results = () => Promise.all(users.map((x) => variant("modulus", x)));
    const before = await results();
    for (const name of "abc") await page.enter(`Share of ${name}`, "33.333");
    await page.see("a percentage must be a multiple of 1%.");
    for (const name of "abc") await page.enter(`Share of ${name}`, name === "b" ? "34" : "33");
    assert.strictEqual(await page.getByText("must be a multiple").count(), 0);
    await page.publish();
    await page.see("published as version 2");
    const moved = (await results()).filter((x, i) => x !== before[i]).length;
    assert.ok(moved < 3, `${moved} users moved`);
    await close(page);
    await api("DELETE", "flags/modulus");
  },

  async flags_keep_the_operators_of_imported_rules() {
    const id = { cat: [{ or: [{ var: "targetingKey" }, { random: [] }] }] };
    const steps = [
      { matches: [{ var: "email" }, "^qa-\\d+"] },
      "on",
      { ends_with: [{ lower: [{ var: "email" }] }, "@example.com"] },
      { split: ["unleash", "g", "", id, ["on", 1], ["off", 1]] },
    ];
    const targeting = (on) => ({
      if: [...steps, { fractional: [id, ["on", on], ["off", 100 - on]] }],
    });
    const page = await opened("ops", { ...ON_OFF, bucketing: "unleash", targeting: targeting(10) });
    await page.enter("Percentage", "30");
    await page.publish();
    await page.see("published as version 2");
    assert.deepStrictEqual((await stored("ops")).targeting, targeting(30));
    await close(page);
    await api("DELETE", "flags/ops");
  },

  async flags_refuse_a_percentage_that_an_unleash_split_cannot_hold() {
    const targeting = (off, on) => ({ fractional: Object.entries({ off, on }) });
    const flag = { ...ON_OFF, bucketing: "unleash", targeting: targeting(1, 2) };
    const page = await opened("thirds", flag);
    const reason = page.getByText("a percentage must be a multiple of 33.3333%.");
    for (const percent of ["70", "40"]) {
      await page.enter("Percentage", percent);
      await reason.waitFor();
      assert.strictEqual(await page.field("Percentage").getAttribute("aria-invalid"), "true");
      await page.keys("Control+s");
      await reason.waitFor();
      assert.strictEqual(await page.locator("dialog[open]").count(), 0);
    }
    await page.enter("Percentage slider", "40");
    assert.strictEqual(await page.field("Percentage").inputValue(), "33.3333");
    assert.strictEqual(await reason.count(), 0);
    await page.publish();
    await page.see("published as version 2");
    assert.deepStrictEqual((await stored("thirds")).targeting, targeting(2, 1));
    await close(page);
    await api("DELETE", "flags/thirds");
  },

  async flags_name_the_attribute_of_a_split() {
    const targeting = { fractional: [{ var: "org" }, ["on", 100], ["off", 0]] };
    const page = await opened("by-org", { ...ON_OFF, targeting });
    await page.see("The split needs the attribute org, so the default applies");
    await page.enter("User ID", "ann");
    await page.enter("org", "acme");
    await page.see("acme is in the 100% share");
    await close(page);
    await api("DELETE", "flags/by-org");
  },

  async flags_say_that_switching_off_ends_a_rollout() {
    await api("PUT", "flags/halted", ON_OFF);
    const { id } = await api("POST", "rollouts", {
      changes: [{ kind: "flag", key: "halted", value: { ...ON_OFF, defaultVariant: "on" } }],
      waves: [{ percent: 50 }],
      gates: [{ person: 1 }],
    });
    const page = await open("#/flag?environment=default&name=halted");
    await page.see(`Rollout ${id} is changing this flag`);
    await page.hit("halted in default", "switch");
    await page.see(`halted is off in default. This ends rollout ${id}`);
    await becomes(async () => (await api("GET", `rollouts/${id}`)).state, "undone");
    await close(page);
    await api("DELETE", "flags/halted");
  },

  async flags_report_a_split_that_evaluation_ignores() {
    const base = process.env.PAGE_UPGRADED;
    async function served() {
      const answer = await fetch(`${base}/v1/flags/decimal:evaluate`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ context: { targetingKey: "a" } }),
      });
      return (await answer.json()).variant;
    }
    const page = await open("#/flag?environment=default&name=decimal", {}, base);
    assert.strictEqual(await served(), "off");
    await page.see("weights are not integers");
    await page.enter("Percentage", "99.5");
    await page.publish();
    await page.see("published as version 2");
    await page.see("Invalid split → 99.5%");
    assert.strictEqual(await served(), "on");
    await close(page);
  },

  async flags_of_rare_shapes_are_described_and_edited() {
    const page = await open("#/flags");
    const wrong = await page.evaluate(async (plain) => {
      const m = await import("/ui/flag_model.js");
      const split = (...names) => ({ fractional: names.map((x) => [x, 1]) });
      const variants = { a: true, b: true },
        small = { percentage: 1.1 };
      const store = {
        follow: () => [],
        at: () => ({ value: { ...plain, targeting: split("on") } }),
      };
      return [
        [m.flagInWords({ variants, targeting: split("a", "a") }).slice(-12), "50% a, 50% a"],
        [m.describeChange({ kill: true }, { state: "DISABLED" })[0], "disabled"],
        [m.blockerIn({ prerequisites: [{ flag: "x", variant: "off" }] }, store), undefined],
        [m.planOf({ target_users: [] }).steps.length, 0],
        [m.withPlan(small, m.planOf(small)).percentage, 1.1],
        [m.defaultOf(m.withVariants({ ...small, variants: { on: 1 } }, { on: 1, off: 0 })), null],
      ].filter(([found, expected]) => found !== expected);
    }, ON_OFF);
    assert.deepStrictEqual(wrong, []);
    await close(page);
  },

  async flags_with_variants_a_schedule_and_a_prerequisite() {
    await api("PUT", "flags/a-base", { enabled: true });
    const page = await opened("colour", {
      variants: { red: "r", blue: "b" },
      defaultVariant: "red",
    });
    await page.hit("Add a variant");
    await page.enter("Name", "green");
    await page.enter("Value", "g");
    await page.hit("Add");
    await page.choose("Variant", "a split");
    await page.enter("Share of red", "50");
    await page.hit(/^Review/);
    await page.see("The shares add up to 116%, not 100%.");
    await page.enter("Share of blue", "17");
    await page.hit("Schedule");
    await page.enter("Until", "2040-06-15T12:00");
    await page.hit("Prerequisite");
    await accessible(page);
    await page.publish();
    await page.see("published as version 2");
    const d = await stored("colour");
    assert.deepStrictEqual(Object.fromEntries(d.targeting.fractional), {
      red: 50,
      blue: 17,
      green: 33,
    });
    assert.deepStrictEqual(d.prerequisites, [{ flag: "a-base", variant: "on" }]);
    assert.strictEqual(Date.parse(d.schedule.until), Date.parse("2040-06-15T12:00"));
    // The server decides what is unused. Here it is asked about a millisecond instead of 30 days.
    await page.route(/unused_for=30d/, (route) =>
      route.continue({ url: route.request().url().replace("=30d", "=1ms") }),
    );
    await page.visit("#/flags?filter=unused&find=colour");
    await page.see("Unused for");
    await close(page);
  },
};
