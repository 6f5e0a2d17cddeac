// Edits the conditions of a rule or segment as rows joined by "and" and "or".
import { h } from "./dom.js";
import { conditionOf, groupsOf } from "./flag_model.js";
import { OPERATORS } from "./flag_rules.js";
import { chip, hint, iconButton, input, line, redraw, rowButton, select } from "./parts.js";
import { parse, pretty, syntaxFaults } from "./value.js";

/** @typedef {import("./flag_model.js").Row} Row */

const DATE = { type: "date", min: "1000-01-01", max: "9998-12-31", title: "Midnight in UTC" };
const TIME = {
  pattern: "[1-9]\\d{3}-(0[1-9]|1[0-2])-(0[1-9]|[12]\\d|3[01])T([01]\\d|2[0-3])(:[0-5]\\d){1,2}Z",
  title: "Write a time in UTC, such as 2030-01-31T12:00Z",
};

/** @type {() => Row} */
const newRow = () => ({ attribute: "", operator: "is", value: "" });
export const newCondition = () => conditionOf([[newRow()]]);

/**
 * Validates a form, and shows the error below the first invalid control.
 * @type {(form: HTMLElement) => boolean} returns true if all controls are valid
 */
export const validate = (form) => {
  form.querySelectorAll(".reason").forEach((x) => x.remove());
  const bad = /** @type {HTMLInputElement | null} */ (
    form.querySelector(":is(input, select, textarea):invalid")
  );
  if (!bad) return true;
  showReason(bad);
  bad.focus();
  return false;
};

/**
 * Shows below an invalid input why it is invalid, until the user edits it.
 * @param {HTMLInputElement} bad
 */
export const showReason = (bad) => {
  const reason = h(
    "p",
    { class: "hint bad reason", role: "alert" },
    bad.validity.valueMissing
      ? `${bad.getAttribute("aria-label")} cannot be empty.`
      : (bad.validity.patternMismatch && `${bad.title}.`) || bad.validationMessage,
  );
  (bad.closest(".condition, .line") || bad).after(reason);
  bad.setAttribute("aria-invalid", "true");
  // A capturing listener runs before the input's own handler, which may mark it as invalid again.
  bad.addEventListener("input", () => (reason.remove(), bad.removeAttribute("aria-invalid")), {
    capture: true,
    once: true,
  });
};

/**
 * An input for a list of strings, shown as chips. Enter completes a value; text that is still being
 * typed counts too.
 * @type {(label: string, first: string[], changed: (all: string[]) => any) => HTMLElement}
 */
export const valuesInput = (label, first, changed) => {
  let values = first;
  const chips = h("span", { class: "contents" }),
    box = input("", { "aria-label": label });
  const all = () => [
    ...new Set([
      ...values,
      ...box.value
        .split(",")
        .map((x) => x.trim())
        .filter(Boolean),
    ]),
  ];
  const draw = () => {
    box.required = !values.length;
    box.placeholder = values.length ? "" : "Type, then Enter";
    redraw(
      chips,
      values.map((v) =>
        chip(
          [v, iconButton("close", `Remove ${v}`, () => set(all().filter((x) => x !== v)))],
          "accent",
        ),
      ),
    );
  };
  /** @type {(next: string[]) => void} */
  const set = (next) => {
    values = next;
    box.value = "";
    draw();
    box.focus();
    changed(values);
  };
  box.oninput = () => (box.value.includes(",") ? set(all()) : changed(all()));
  box.onkeydown = (e) =>
    e.key === "Enter" && !e.ctrlKey ? (e.preventDefault(), set(all())) : true;
  box.onpaste = (e) => {
    const lines = e.clipboardData ? e.clipboardData.getData("text").split(/[\r\n]+/) : [];
    if (lines.length < 2) return;
    e.preventDefault();
    box.value += lines.join(",");
    set(all());
  };
  draw();
  return h("div", { class: "values grow" }, chips, box);
};

/**
 * A JSON text area for rules that the form cannot show.
 * @type {(label: string, rule: any, changed: (rule: any) => any) => HTMLElement}
 */
export const jsonInput = (label, rule, changed) => {
  const flat = JSON.stringify(rule),
    text = flat.length < 160 ? flat : pretty(rule);
  const box = h("textarea", {
    class: "mono grow",
    spellcheck: "false",
    "aria-label": label,
    value: text,
    rows: Math.min(10, text.split("\n").length + 1),
  });
  box.oninput = () => {
    const [fault] = syntaxFaults("json", box.value);
    box.setCustomValidity(fault ? fault.text : "");
    box.setAttribute("aria-invalid", String(Boolean(fault)));
    if (!fault) changed(parse(box.value));
  };
  return box;
};

/** @type {(row: Row, segments: string[], changed: () => any) => any} */
const valueControl = (row, segments, changed) => {
  const [type] = OPERATORS[row.operator];
  const set = (/** @type {any} */ value) => (
    Object.assign(row, { value, textOnly: false }),
    changed()
  );
  if (type === "none") return h("span");
  if (type === "list") return valuesInput("Values", row.value, set);
  if (type === "segment")
    return select("Segment", [...new Set([...segments, row.value])], row.value, set);
  const number = type === "number";
  const box = input(String(row.value), {
    "aria-label": "Value",
    required: !/^is not/.test(row.operator),
    ...(number && {
      type,
      step: "any",
      min: Number.MIN_SAFE_INTEGER,
      max: Number.MAX_SAFE_INTEGER,
    }),
    ...(type === "date" && (row.value.includes("T") ? TIME : DATE)),
  });
  box.oninput = () => set(number ? Number(box.value) : box.value);
  return box;
};

/** @type {(when: any, segments: string[], changed: (when: any) => any) => HTMLElement} */
export const conditions = (when, segments, changed) => {
  const found = groupsOf(when);
  if (!found) return line(hint("If"), jsonInput("Condition as JSON", when, changed));
  let groups = found;
  const node = h("div", { class: "group" });
  const edited = () => changed(conditionOf(groups));
  const reshaped = () => ((groups = groups.filter((x) => x.length)), edited(), draw());
  /** @type {(row: Row, operator: string) => void} */
  const setOperator = (row, operator) => {
    const before = OPERATORS[row.operator][0];
    const values = /none|segment/.test(before)
      ? []
      : [row.value].flat().map(String).filter(Boolean);
    /** @type {Record<string, any>} */
    const converted = {
      list: values,
      string: values.join(", "),
      date: before === "date" ? row.value : "",
      number: Number(values[0]) || 0,
      segment: before === "segment" ? row.value : segments[0],
    };
    Object.assign(row, { operator, value: converted[OPERATORS[operator][0]] });
    reshaped();
  };
  /** @type {(rows: Row[], i: number) => HTMLElement} */
  const drawRow = (rows, i) => {
    const row = rows[i],
      attribute = input(row.attribute, {
        "aria-label": "Attribute",
        placeholder: "attribute",
        required: true,
        pattern: ".*\\S.*",
        title: "Attribute cannot be empty",
      });
    const operators = Object.keys(OPERATORS).filter(
      (x) => segments.length || x === row.operator || OPERATORS[x][0] !== "segment",
    );
    attribute.oninput = () => ((row.attribute = attribute.value.trim()), edited());
    return h(
      "div",
      { class: rows.length > 1 ? `condition either${i ? " or" : ""}` : "condition" },
      hint(i ? "or" : rows === groups[0] ? "If" : "and"),
      OPERATORS[row.operator][0] === "segment" ? h("span", {}, "the user is") : attribute,
      select("Operator", operators, row.operator, (to) => setOperator(row, to)),
      valueControl(row, segments, edited),
      groups.flat().length > 1 &&
        iconButton("close", "Remove this condition", () => (rows.splice(i, 1), reshaped())),
    );
  };
  /** @type {() => void} */
  const draw = () =>
    redraw(
      node,
      groups.map((rows) => rows.map((_, i) => drawRow(rows, i))),
      h(
        "div",
        { class: "joiners" },
        rowButton("+ and", () => (groups.push([newRow()]), reshaped())),
        rowButton("+ or", () => (groups[groups.length - 1].push(newRow()), reshaped())),
      ),
    );
  draw();
  return node;
};
