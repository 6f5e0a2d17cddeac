// The drawer for keys whose values merge between regions: counters, sets and siblings. Writes to
// these keys are operations rather than new values.
import { h, button, dialog, field, note, since } from "./dom.js";
import { call, peek } from "./http.js";
import { cut, facts, hint, input, rowButton, select, table } from "./parts.js";
import { may } from "./rights.js";
import { escapePath } from "./store.js";

/** @typedef {{key: string, value: any, rule: any, changed: () => any}} Merged */

const POLICIES = ["counter", "bounded-counter", "set", "siblings", "max", "min"];

/** Returns the key's shared prefix if that prefix has a merging policy.
 * @param {string} key */
export async function mergingRule(key) {
  const status = await peek("/v1/regions");
  return status?.prefixes.find(
    (/** @type {any} */ p) => key.startsWith(p.prefix) && POLICIES.includes(p.policy),
  );
}

/** @type {(m: Merged, action: string, label: string, text: string,
 *   make: (text: string) => any, more?: any) => Promise<void>} */
async function operate(m, action, label, text, make, more = null) {
  const entry = input(text, { required: true }),
    entryField = field(label, entry);
  const done = await dialog({
    title: `${action}: ${m.key}`,
    action,
    body: [entryField, more],
    submit: async () => {
      try {
        return await call("PUT", `/v1/keys/${escapePath(m.key)}`, make(entry.value));
      } catch (e) {
        return entryField.refuse(/** @type {Error} */ (e).message);
      }
    },
  });
  if (done) (note(`${m.key} is changed.`), m.changed());
}

/** Validates an integer. It is returned as text, so that large values keep all their digits.
 * @param {string} text */
function whole(text) {
  if (!/^-?(0|[1-9]\d*)$/.test(text.trim())) throw new Error("Enter a whole number.");
  return text.trim();
}

/** @type {(m: Merged, text: string) => Promise<void>} */
const writeSibling = (m, text) =>
  operate(m, "Replace all", "Value, as JSON", text, (x) => {
    JSON.parse(x);
    const ids = (m.value ?? []).map((/** @type {any} */ s) => s.id);
    return `{"value":${x},"replaces":${JSON.stringify(ids)}}`;
  });

/** @param {Merged} m */
function give(m) {
  const to = select(
    "",
    m.rule.regions.map((/** @type {string} */ r) => [r, r]),
    m.rule.regions.at(-1),
  );
  const make = (/** @type {string} */ x) => `{"give":${whole(x)},"to":${JSON.stringify(to.value)}}`;
  return operate(m, "Give", "Amount of this region's share", "1", make, field("To", to));
}

/** @type {(m: Merged) => [string, () => any]} */
function mainAction(m) {
  const { policy } = m.rule;
  if (policy === "set")
    return ["Add…", () => operate(m, "Add", "Element", "", (x) => ({ add: [x] }))];
  if (policy === "siblings") return ["Write…", () => writeSibling(m, "")];
  if (policy === "max" || policy === "min")
    return ["Write…", () => operate(m, "Write", "Number", "", whole)];
  return [
    "Add…",
    () => operate(m, "Add", "Amount, negative to subtract", "1", (x) => `{"add":${whole(x)}}`),
  ];
}

/** @type {(m: Merged, writes: boolean) => any} */
function shown(m, writes) {
  const { value, rule } = m;
  if (value === undefined) return hint("Nothing is written yet.");
  if (rule.policy === "set")
    return table(
      "Elements",
      ["Element", ">"],
      value.map((/** @type {string} */ x) => [
        cut(x, "mono"),
        writes
          ? rowButton(
              "Remove",
              () => operate(m, "Remove", "Element", x, (y) => ({ remove: [y] })),
              `Remove ${x}`,
            )
          : null,
      ]),
    );
  if (rule.policy === "siblings")
    return table(
      "Siblings",
      ["Region", "Value", ">"],
      value.map((/** @type {any} */ s) => [
        s.region,
        cut(JSON.stringify(s.value), "mono"),
        writes
          ? rowButton(
              "Keep",
              () => writeSibling(m, JSON.stringify(s.value)),
              `Keep the value of ${s.region}`,
            )
          : null,
      ]),
    );
  const shares = Object.entries(value.shares ?? {}).map(([r, n]) => [
    `Share of ${r}`,
    JSON.stringify(n),
  ]);
  return facts([["Value", h("b", {}, JSON.stringify(value.value ?? value))], ...shares]);
}

/** @param {Merged} m */
async function remove(m) {
  const done = await dialog({
    title: `Delete ${m.key}?`,
    action: "Delete",
    danger: true,
    body: h("p", {}, "Concurrent additions in other regions are kept."),
    submit: () => call("DELETE", `/v1/keys/${escapePath(m.key)}`),
  });
  if (done) m.changed();
}

/** @type {(view: import("./view.js").View, key: string, item: any, rule: any,
 *   changed: () => any) => void} */
export function drawMerged(view, key, item, rule, changed) {
  const m = { key, value: item?.value, rule, changed },
    writes = may("write", key),
    bounded = rule.policy === "bounded-counter";
  delete view.keys["Ctrl+s"];
  view.drawer({
    title: key,
    close: () => view.set({ key: "" }),
    summary: `${rule.policy}, merged from ${rule.regions.join(", ")}`,
    body: [
      shown(m, writes),
      item && facts([["Changed", [since(item.updated_at), ` by ${item.updated_by}`]]]),
    ],
    footer: writes && [
      item &&
        button(bounded ? "Give…" : "Delete…", () => (bounded ? give(m) : remove(m)), {
          class: "quiet",
        }),
      button(...mainAction(m), { class: "primary" }),
    ],
  });
}
