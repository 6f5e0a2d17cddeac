// Flags as forms.
const assert = require("node:assert");
const { accessible, api, close, open } = require("./browser.js");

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
      changes: [{ kind: "flag", key: "rolling", value: { ...ON_OFF, defaultVariant: "on" } }],
      waves: [{ percent: 50 }],
      gates: [{ person: 1 }],
    });
    const page = await open("#/flag?environment=default&name=rolling");
    await page.see(`Rollout ${id} is changing this flag`);
    assert.strictEqual(await page.getByText("Switched off: everyone gets").count(), 0);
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
    // Two days later, nobody has asked for it.
    await page.clock.setFixedTime(Date.now() + 49 * 3600e3);
    await page.visit("#/flags?filter=unused&find=colour");
    await page.see("Unused for 2 d");
    await close(page);
  },
};
