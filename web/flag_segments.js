// Manages segments, the named conditions that the flags of an environment share.
import { h, complain, dialog, field, orStay } from "./dom.js";
import { conditions, newCondition, validate } from "./flag_conditions.js";
import { describeCondition } from "./flag_model.js";
import { call, get, queryOf } from "./http.js";
import { addButton, cut, hint, input, redraw, rowButton, select } from "./parts.js";
import { review, withFaults } from "./publish.js";
import { may } from "./rights.js";
import { same } from "./value.js";

/**
 * Builds the change that sets these segments; a rule of undefined deletes the segment.
 * @type {(environment: string, rules: Record<string, any>) => Promise<any>}
 */
const segmentChange = async (environment, rules) => {
  // Lists include inherited segments, so a dry run fetches the environment's own segments and their
  // version.
  const changes = [{ kind: "flagset", environment, op: "delete" }];
  const plan = await call("POST", "/v1/txn?dry_run=draft&force=true", { changes }).catch((e) =>
    e.status === 412 ? { items: [] } : withFaults(e),
  );
  const { from } = plan.items[0] || { from: null },
    own = from ? from.value : {};
  const value = { ...own, $evaluators: { ...own.$evaluators, ...rules } };
  return { kind: "flagset", environment, from, to: { type: "json", value } };
};

/** @type {(environment: string) => Promise<Record<string, any>>} */
const segmentsOf = async (environment) => {
  const { $evaluators } = await get(`/v1/flags?${queryOf({ environment })}`);
  if (!$evaluators) throw new Error(`You cannot read the segments of ${environment}.`);
  return $evaluators;
};
/** @type {(rule: any) => string[]} */
const namedBy = (rule) =>
  !rule || typeof rule !== "object"
    ? []
    : rule.$ref
      ? [rule.$ref]
      : Object.values(rule).flatMap(namedBy);

/**
 * Returns the changes that add the segments of a copied rule to the target environment, if missing.
 * @type {(rule: any, from: string, to: string) => Promise<any[]>}
 */
export const missingSegments = async (rule, from, to) => {
  const needed = new Set(namedBy(rule));
  if (!needed.size) return [];
  const [source, target] = await Promise.all([from, to].map(segmentsOf));
  for (const name of needed) if (!target[name]) namedBy(source[name]).forEach((x) => needed.add(x));
  const missing = Object.entries(source).filter(([name]) => needed.has(name) && !target[name]);
  return missing.length ? [await segmentChange(to, Object.fromEntries(missing))] : [];
};

/** @type {(environment: string, name: string, rule?: any) => Promise<any>} */
const change = async (environment, name, rule) => {
  const item = await segmentChange(environment, { [name]: rule }),
    own = item.from ? item.from.value : {};
  if (!rule && !(name in (own.$evaluators || {})))
    throw new Error(`${name} is inherited. Delete it where it is set.`);
  return orStay(
    review({
      items: [item],
      what: `segment ${name}`,
      verb: rule ? "Publish" : "Delete",
      said: `Segment ${name} is ${rule ? "published" : "deleted"}.`,
    }),
  );
};

/** @type {(environment: string, all: Record<string, any>, old: string) => Promise<any>} */
const edit = (environment, all, old) => {
  let rule = old ? all[old] : newCondition();
  const name = input(old, { readonly: Boolean(old) }),
    nameField = field("Name", name);
  const rows = h(
    "div",
    {},
    conditions(rule, [], (to) => (rule = to)),
  );
  return dialog({
    title: `${old ? "Segment" : "New segment"} in ${environment}`,
    wide: true,
    action: "Review",
    body: [nameField, rows],
    other: old ? { action: "Delete…", submit: () => change(environment, old) } : undefined,
    async submit() {
      if (!old && (!name.value || name.value in all))
        nameField.refuse("A segment needs a unique name.");
      if (!same((await segmentsOf(environment))[name.value], all[name.value]))
        throw new Error("Somebody changed this segment meanwhile. Cancel, and open it again.");
      return validate(rows) ? change(environment, name.value, rule) : orStay(null);
    },
  });
};

/** @param {string[]} names @param {string} first */
export function manageSegments(names, first) {
  const list = h("div", { class: "group" });
  let chosen = first;
  /** @param {string} environment */
  async function draw(environment) {
    if (environment !== chosen) redraw(list);
    chosen = environment;
    const all = await segmentsOf(environment);
    if (environment !== chosen) return;
    const writes = may("write", `confman/flagset/${environment}`);
    const open = (name = "") =>
      edit(environment, all, name)
        .then(() => draw(environment))
        .catch(complain);
    const rows = Object.keys(all).map((name) =>
      h(
        "li",
        {},
        h("b", {}, name),
        cut(describeCondition(all[name]), "hint grow"),
        writes && rowButton("Edit…", () => open(name), `Edit ${name}`),
      ),
    );
    redraw(
      list,
      rows.length > 0 && h("ul", { class: "card rows" }, rows),
      writes && addButton("New segment", open, ""),
    );
  }
  dialog({
    title: "Segments",
    cancel: "Close",
    body: [
      hint("A segment is a group of users that the rules of any flag can refer to."),
      field(
        "Environment",
        select("", names, first, (to) => draw(to).catch(complain)),
      ),
      list,
    ],
  });
  draw(first).catch(complain);
}
