// The card of the metrics that can watch a project's rollouts, and the dialogs that change them.
import { h, dialog, field, note } from "./dom.js";
import { call, peek, queryOf } from "./http.js";
import {
  addButton,
  card,
  checkbox,
  hint,
  input,
  padded,
  rowButton,
  select,
  table,
  update,
} from "./parts.js";
import { confirmRemoval } from "./project_access.js";
import { mayManage, projectPath } from "./scope.js";

/**
 * @typedef {{kind: string, limit?: number, better?: string, margin: number}} Measure
 * @typedef {Measure & {name: string, always?: boolean | string[]}} Metric
 * @typedef {import("./scope.js").Project} Project
 */

/** @type {import("./parts.js").Choice[]} */
const KINDS = [
  ["rate", "A rate: each value is 0 or 1"],
  ["mean", "The mean of the values"],
  ["share", "The share of values above a limit"],
];
const DIGITS = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** A response keeps a number such as 5e-05 as raw JSON. Returns a copy with plain numbers. */
export const numeric = (/** @type {any} */ x) => JSON.parse(JSON.stringify(x));
/** @type {(m: {kind: string}, x: number, percent?: string) => string} */
export const amount = ({ kind }, x, percent = "%") =>
  kind === "mean" ? DIGITS.format(x) : DIGITS.format(100 * x) + percent;
/** @type {(m: {kind: string}, x: number) => string} */
export const unitOf = (m, x) =>
  m.kind === "mean" ? "" : amount(m, Math.abs(x), "") === "1" ? " point" : " points";
/** @type {(m: Measure) => string} */
export const measureOf = ({ kind, limit, better }) =>
  (kind === "share" ? `share above ${limit}` : kind) +
  (better === "higher" ? ", higher is better" : "");

/** @type {(project: string) => Promise<Metric[] | undefined>} */
export const readMetrics = async (project) =>
  numeric(await peek(`${projectPath(project)}/metrics`))?.metrics;

/** @type {(project: Project, all: Metric[], old?: Metric) => Promise<Metric | undefined>} */
function editMetric(project, all, old) {
  /** @type {(value?: number) => HTMLInputElement} */
  const number = (value) => input(String(value ?? ""), { type: "number", step: "any" });
  const name = input(old?.name),
    kind = select("", KINDS, old?.kind ?? "rate", adapt),
    limit = number(old?.limit),
    better = select("", ["lower", "higher"], old?.better ?? "lower");
  // Rounding removes what binary fractions add, as in 100 * 0.07.
  const scale = () => (kind.value === "mean" ? 1 : 100),
    round = (/** @type {number} */ x) => Number(x.toPrecision(15));
  const margin = number(old && round(old.margin * scale())),
    nameField = field("Name", name, "Applications report under it, such as checkout-failed."),
    limitField = field("Limit", limit),
    marginField = field("Margin", margin, "A wave passes once the harm is known to be smaller.");
  let shownKind = kind.value;
  function adapt() {
    if (kind.value !== shownKind) margin.value = ""; // Its unit may be another one now.
    shownKind = kind.value;
    limitField.hidden = kind.value !== "share";
    marginField.children[0].textContent = scale() > 1 ? "Margin in percentage points" : "Margin";
  }
  adapt();
  // The empty name stands for all environments, also future ones.
  const always = new Set(old?.always === true ? [""] : old?.always || []);
  const places = [...new Set(["", ...project.environments, ...always])].map((x) =>
    checkbox(x || "All environments", always.has(x), (on) => always[on ? "add" : "delete"](x)),
  );
  return dialog({
    title: old ? `Edit ${old.name}` : `New metric of ${project.name}`,
    action: old ? "Save" : "Add",
    body: [
      old ? hint("Rollouts that have started keep the old definition.") : nameField,
      field("Measures", kind),
      limitField,
      h("div", { class: "fields" }, marginField, field("Better when", better)),
      h("fieldset", { class: "checks" }, h("legend", {}, "Watches every rollout in"), places),
    ],
    async submit() {
      if (!limitField.hidden && !limit.value) limitField.refuse("Enter a limit.");
      if (!margin.value) marginField.refuse("Enter a margin.");
      if (!old && all.some((m) => m.name === name.value))
        nameField.refuse(`${name.value} exists. Edit it, or choose another name.`);
      await call("POST", `${projectPath(project.name)}/metrics`, {
        name: name.value,
        kind: kind.value,
        limit: limitField.hidden ? undefined : Number(limit.value),
        better: better.value,
        margin: round(Number(margin.value) / scale()),
        always: always.has("") || (always.size > 0 && [...always]),
      });
      note(`${name.value} is saved.`);
    },
  });
}

/**
 * Returns the card, and the function that reads the metrics again.
 * @type {(project: Project) => [HTMLElement, () => Promise<void>]}
 */
export function metricsCard(project) {
  const node = h("div", { class: "stack" }),
    owns = mayManage(project);
  /** @type {Metric[]} */
  let all = [];
  const edit = async (/** @type {Metric=} */ m) => (await editMetric(project, all, m)) && read();
  /** @param {Metric} metric */
  async function remove({ name }) {
    const path = `${projectPath(project.name)}/metrics?${queryOf({ metric: name })}`;
    if (await confirmRemoval(name, "It will watch no further rollouts.", path)) read();
  }
  /** @param {Metric} m */
  const row = (m) => [
    m.name,
    measureOf(m),
    amount(m, m.margin, unitOf(m, m.margin)),
    m.always === true ? "all rollouts" : m.always ? `all in ${m.always.join(", ")}` : "when chosen",
    [
      rowButton("Edit…", () => edit(m), `Edit ${m.name}`),
      rowButton("Remove…", () => remove(m), `Remove ${m.name}`),
    ],
  ];
  /** @param {Metric} metric */
  function usage({ name, kind }) {
    const track = `track("${name}", `,
      value = kind === "rate" ? "1 if happened else 0" : "value";
    return padded(
      hint("Report each outcome in the application, for flags or for configs:"),
      h("pre", {}, `flags.${track}context, ${value})\nconfig.${track}${value})`),
    );
  }
  async function read() {
    const now = await readMetrics(project.name);
    if (!now) return;
    all = now;
    const shown = (/** @type {any[]} */ cells) => (owns ? cells : cells.slice(0, -1));
    const columns = shown(["Name", "Measures", "Margin", "Watches", ">"]);
    const body = all.length
      ? [table("Metrics of the project", columns, all.map(row).map(shown)), usage(all[0])]
      : padded(hint("No metrics yet. A rollout that harms a metric is rolled back."));
    update(node, card("Metrics", body, owns && addButton("New metric", edit, "small")));
  }
  return [node, read];
}
