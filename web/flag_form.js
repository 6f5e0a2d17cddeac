// The "Who gets it" form, which edits a flag's variants, schedule, prerequisites and steps.
import { h, button, dialog, field, icon, localTime } from "./dom.js";
import { aboutFields } from "./flag_about.js";
import { conditions, jsonInput, newCondition, showReason, valuesInput } from "./flag_conditions.js";
import {
  defaultOf,
  offVariantOf,
  people,
  peopleOf,
  percentOf,
  planOf,
  resplit,
  resplitError,
  shareOf,
  splitOf,
  toneOf,
  variantsOf,
  withDefault,
  withPlan,
  withVariants,
} from "./flag_model.js";
import { addButton, chip, cut, hint, iconButton, input, line, redraw, select } from "./parts.js";
import { parse, same, syntaxFaults } from "./value.js";

const SPLIT = "\nsplit"; // value of the "a split" option in a variant select

/** @type {(sign: any, ...body: any[]) => HTMLElement} */
const section = (sign, ...body) =>
  h(
    "div",
    { class: "step" },
    h("span", { class: "sign" }, sign),
    h("div", { class: "group" }, body),
  );
/** @type {(label: string, value: number) => HTMLInputElement} */
const percentInput = (label, value) =>
  input(String(value), {
    type: "number",
    min: 0,
    max: 100,
    step: "any",
    required: true,
    class: "percent",
    "aria-label": label,
  });

export class FlagForm {
  /**
   * @param {any} definition
   * @param {{segments: string[], flags: Map<string, any>, published: any}} around
   * @param {(definition: any) => any} changed
   */
  constructor(definition, around, changed) {
    this.d = definition;
    this.around = around;
    this.changed = changed;
    this.plan = planOf(definition);
    this.scheduled = Boolean(definition.schedule);
    this.node = h("fieldset", { class: "card steps", "aria-label": "Who gets it" });
    this.draw();
  }
  variants() {
    return Object.keys(variantsOf(this.d));
  }
  /** Returns the variant that new steps serve. */
  feature() {
    const names = this.variants();
    return (
      names.find((x) => variantsOf(this.d)[x] === true) ||
      names.find((x) => x !== defaultOf(this.d)) ||
      names[0]
    );
  }
  /**
   * Sets fields of the definition; a value of undefined removes the field.
   * @param {object} members
   */
  set(members) {
    this.changed((this.d = parse(JSON.stringify({ ...this.d, ...members }))));
  }
  planned() {
    this.changed((this.d = withPlan(this.d, this.plan)));
  }
  /**
   * Opens the dialog that adds a variant, or that changes or removes the variant `old`.
   * @param {string} [old]
   */
  async editVariant(old) {
    const all = variantsOf(this.d);
    // An input drops line breaks, so text that has any is edited as JSON.
    const texts = Object.values(all).every((x) => typeof x === "string" && !/[\r\n]/.test(x));
    const name = input(old, { readonly: Boolean(old) }),
      value = input(!old ? "" : texts ? all[old] : JSON.stringify(all[old]), { class: "mono" });
    const nameField = field("Name", name),
      valueField = field("Value", value, texts ? "" : "As JSON. All variants have the same type.");
    const setValue = (/** @type {any} */ to) =>
      this.set(withVariants(this.d, { ...all, [name.value]: to }));
    const remove = () => {
      // A share of 0% holds no user, so its removal moves nobody.
      const without = (/** @type {any} */ result) =>
        splitOf(result)
          ? { fractional: result.fractional.filter((/** @type {any} */ x) => !same(x, [old, 0])) }
          : result;
      const rest = without(this.plan.rest),
        steps = this.plan.steps.map((x) => ({ ...x, then: without(x.then) }));
      const used = [defaultOf(this.d), this.d.metadata?.offVariant, rest, steps.map((x) => x.then)];
      if (JSON.stringify(used).includes(JSON.stringify(old)))
        nameField.refuse(`${old} is still in use.`);
      if (!same(this.plan, { steps, rest })) {
        this.plan = { steps, rest };
        this.planned();
      }
      setValue(undefined);
    };
    await dialog({
      title: old ? `Variant ${old}` : "New variant",
      action: old ? "Change" : "Add",
      body: [nameField, valueField],
      other: old ? { action: "Remove", submit: remove } : undefined,
      submit: () => {
        if (!old && (!name.value || this.variants().includes(name.value)))
          nameField.refuse("A variant needs a unique name.");
        for (const fault of texts ? [] : syntaxFaults("json", value.value))
          valueField.refuse(fault.text);
        setValue(texts ? value.value : parse(value.value));
      },
    });
    this.draw();
  }
  variantSection() {
    const { d } = this;
    const choose = (/** @type {string} */ to) => (
      this.changed((this.d = withDefault(this.d, to || null))),
      (this.plan = planOf(this.d)),
      this.draw()
    );
    return section(
      icon("flags"),
      line(
        "Variants",
        Object.entries(variantsOf(d)).map(([name, value]) =>
          button(
            [
              h("span", { class: `dot ${toneOf(d, name)}` }),
              name,
              cut(JSON.stringify(value), "mono hint"),
            ],
            () => this.editVariant(name),
            { class: "small variant" },
          ),
        ),
        iconButton("plus", "Add a variant", () => this.editVariant()),
        h(
          "span",
          { class: "with end" },
          hint("Default"),
          select(
            "Default variant",
            [...this.variants(), ["", "the caller's"]],
            defaultOf(d) || "",
            choose,
          ),
        ),
        h(
          "span",
          { class: "with" },
          hint("When off"),
          select(
            "Off variant",
            offVariantOf(d) ? this.variants() : [...this.variants(), ["", "the caller's"]],
            offVariantOf(d) || "",
            (to) => (this.set({ metadata: { ...this.d.metadata, offVariant: to } }), this.draw()),
          ),
        ),
      ),
    );
  }
  scheduleSection() {
    const [from, until] = ["From", "Until"].map((label) => {
      const name = label.toLowerCase();
      const box = input(localTime((this.d.schedule || {})[name]), {
        type: "datetime-local",
        "aria-label": label,
      });
      box.oninput = () => {
        const time = Date.parse(box.value);
        const schedule = {
          ...this.d.schedule,
          [name]: time ? new Date(time).toISOString().replace(".000", "") : undefined,
        };
        until.setCustomValidity(
          schedule.until <= schedule.from ? "The end must be after the start." : "",
        );
        this.set({ schedule: schedule.from || schedule.until ? schedule : undefined });
      };
      return box;
    });
    const remove = () => ((this.scheduled = false), this.set({ schedule: undefined }), this.draw());
    return section(
      icon("clock"),
      line(
        h("span", { class: "with" }, "From", from),
        h("span", { class: "with" }, "until", until),
        h("span", { class: "end with" }, iconButton("close", "Remove the schedule", remove)),
      ),
    );
  }
  /**
   * Replaces prerequisite i, or removes it if no flag is given.
   * @param {number} i
   */
  require(i, flag = "", variant = "") {
    const all = [...(this.d.prerequisites || [])];
    all.splice(
      i,
      1,
      ...(flag ? [{ flag, variant: variant || this.variantsOfOther(flag)[0] }] : []),
    );
    this.set({ prerequisites: all.length ? all : undefined });
    this.draw();
  }
  /** @param {string} flag */
  variantsOfOther(flag) {
    return Object.keys(variantsOf(this.around.flags.get(flag) || {}));
  }
  /** @param {{flag: string, variant: string}} need @param {number} i */
  prerequisiteSection({ flag, variant }, i) {
    return section(
      icon("link"),
      line(
        "Only while",
        select("Required flag", [...new Set([...this.around.flags.keys(), flag])], flag, (to) =>
          this.require(i, to),
        ),
        "gives",
        select(
          "Required variant",
          [...new Set([...this.variantsOfOther(flag), variant])],
          variant,
          (to) => this.require(i, flag, to),
        ),
        h(
          "span",
          { class: "end with" },
          iconButton("close", "Remove this prerequisite", () => this.require(i)),
        ),
      ),
    );
  }
  /**
   * Marks the input as invalid if the split cannot hold the percentages. The reason is shown at
   * once, because an edit that changes no weight has no Review button.
   * @param {HTMLInputElement} box
   * @param {import("./flag_model.js").Split} split @param {number[]} percents
   */
  checkPercents(box, split, percents) {
    const error = resplitError(this.d, split, percents);
    box.setCustomValidity(error);
    box.removeAttribute("aria-invalid");
    box.closest(".line")?.parentNode?.querySelector(":scope > .reason")?.remove();
    if (error) showReason(box);
  }
  /**
   * Returns the select for a step's result and, for a split, the inputs for its percentages.
   * @param {any} result @param {(result: any) => any} assign
   */
  outcome(result, assign) {
    const set = (/** @type {any} */ to) => (assign(to), this.planned());
    const split = splitOf(result),
      names = this.variants();
    if (!split && result !== null && !names.includes(result))
      return [null, line(hint("gets"), jsonInput("Result as JSON", result, set))];
    const share = Math.floor(100 / names.length);
    const even = {
      fractional: names.map((x, i) => [x, i ? share : 100 - share * (names.length - 1)]),
    };
    const chooser = select(
      "Variant",
      [...names, [SPLIT, "a split"], ["", "default"]],
      split ? SPLIT : result || "",
      (to) => (set(to === SPLIT ? even : to || null), this.draw()),
    );
    if (!split) return [chooser, null];
    for (const name of names)
      if (!split.parts.some((x) => x[0] === name)) split.parts.push([name, 0]);
    const boxes = split.parts.map(([name, weight]) =>
      percentInput(`Share of ${name}`, shareOf(split, weight)),
    );
    const oninput = () => {
      const percents = boxes.map((x) => Number(x.value)),
        sum = Number(percents.reduce((a, b) => a + b).toFixed(2));
      this.checkPercents(boxes[0], split, sum === 100 ? percents : []);
      if (sum !== 100) boxes[0].setCustomValidity(`The shares add up to ${sum}%, not 100%.`);
      set(resplit(this.d, split, percents));
    };
    return [
      chooser,
      h(
        "div",
        { class: "line", oninput },
        split.parts.map(([name], i) =>
          h(
            "span",
            { class: "with" },
            h("span", { class: `dot ${toneOf(this.d, name)}` }),
            name,
            boxes[i],
            "%",
          ),
        ),
      ),
    ];
  }
  /** @param {import("./flag_model.js").Step} step @param {number} i */
  stepSection(step, i) {
    const { steps } = this.plan,
      users = peopleOf(step.when);
    const setWhen = (/** @type {any} */ when) => ((step.when = when), this.planned());
    const [chooser, shares] = this.outcome(step.then, (to) => (step.then = to));
    const moved = () => (this.planned(), this.draw());
    const node = section(
      chip(i + 1),
      h(
        "div",
        { class: users ? "rule" : "rule tall" },
        users
          ? line(
              "People",
              valuesInput("People", users, (all) => setWhen(people(all))),
            )
          : conditions(step.when, this.around.segments, setWhen),
        h(
          "div",
          { class: "with outcome" },
          chooser && [hint("get"), chooser],
          i > 0 &&
            iconButton(
              "up",
              `Move step ${i + 1} up`,
              () => (steps.splice(i - 1, 2, step, steps[i - 1]), moved()),
            ),
          iconButton("close", `Remove step ${i + 1}`, () => (steps.splice(i, 1), moved())),
        ),
      ),
      shares,
    );
    node.dataset.step = String(i);
    return node;
  }
  /**
   * Returns the fallback result as a split between two variants, or null if it has another form.
   * @param {any} d
   */
  twoWays(d) {
    const on = this.feature(),
      names = [on, ...this.variants().filter((x) => x !== on)];
    const rest = planOf(d).rest ?? defaultOf(d);
    const split = splitOf(
      typeof rest === "string" ? { fractional: names.map((x) => [x, x === rest ? 100 : 0]) } : rest,
    );
    return split && names.length === 2 && same(split.parts.map((x) => x[0]).sort(), names.sort())
      ? split
      : null;
  }
  /** @param {import("./flag_model.js").Split} split @param {string} who */
  slider(split, who) {
    const on = this.feature(),
      { published } = this.around,
      before = published && this.twoWays(published);
    const box = percentInput("Percentage", percentOf(split, on)),
      range = input(box.value, { type: "range", "aria-label": "Percentage slider" });
    const was = before ? percentOf(before, on) : null,
      mark = chip(`was ${was}%`, "warn");
    const compare = () => (mark.hidden = was === null || was === Number(box.value));
    /** @param {{value: string}} source */
    const percentsOf = ({ value }) =>
      split.parts.map(([name]) => (name === on ? Number(value) : 100 - Number(value)));
    /** Returns the percentage nearest to the slider's position that the split can hold. */
    const nearest = () =>
      percentOf(splitOf(resplit(this.d, split, percentsOf(range))) || split, on);
    box.oninput = range.oninput = (e) => {
      if (e.target === range) box.value = String(nearest());
      else range.value = box.value;
      const percents = percentsOf(box);
      this.checkPercents(box, split, percents);
      // At 100%, use a plain variant: unlike a split, it also applies without a user ID.
      const imported = this.d.bucketing && this.d.bucketing !== "flagd3";
      const plain = !split.by.length && !imported && split.parts[percents.indexOf(100)];
      this.plan.rest = !plain
        ? resplit(this.d, split, percents)
        : plain[0] === defaultOf(this.d)
          ? null
          : plain[0];
      compare();
      if (box.validity.valid) this.planned();
      else this.changed(this.d);
    };
    compare();
    return [
      line(`Of ${who}`, box, h("span", {}, "% get ", h("b", {}, on)), mark),
      range,
      hint(
        `Split by ${split.by.length ? split.by[0].var || "a custom rule" : "user ID"}. ` +
          `Users who have the feature keep it when you raise the percentage.`,
      ),
    ];
  }
  restSection() {
    const split = this.twoWays(this.d),
      others = this.plan.steps.length > 0;
    const [chooser, shares] = this.outcome(this.plan.rest, (to) => (this.plan.rest = to));
    const node = section(
      icon("access"),
      split
        ? this.slider(split, others ? "all others" : "all users")
        : [line(others ? "All others get" : "All users get", chooser), shares],
    );
    node.dataset.step = "rest";
    return node;
  }
  /** @param {number} at @param {any} when */
  addStep(at, when) {
    this.plan.steps.splice(at, 0, { when, then: this.feature() });
    this.planned();
    this.draw();
    /** @type {HTMLElement} */ (this.node.querySelector(`[data-step="${at}"] input`)).focus();
  }
  draw() {
    /** @type {any[]} */
    const needs = this.d.prerequisites || [];
    const { steps } = this.plan,
      [otherFlag] = this.around.flags.keys();
    redraw(
      this.node,
      this.variantSection(),
      this.scheduled && this.scheduleSection(),
      needs.map((x, i) => this.prerequisiteSection(x, i)),
      steps.map((x, i) => this.stepSection(x, i)),
      this.restSection(),
      section(
        "",
        line(
          addButton("People", () => this.addStep(0, people([])), ""),
          addButton("Rule", () => this.addStep(steps.length, newCondition()), ""),
          !this.scheduled &&
            addButton("Schedule", () => ((this.scheduled = true), this.draw()), ""),
          otherFlag && addButton("Prerequisite", () => this.require(needs.length, otherFlag), ""),
        ),
      ),
      section(
        icon("audit"),
        aboutFields(
          () => this.d,
          (fields) => this.set(fields),
        ),
      ),
    );
  }
}
