// Manages segments, the named groups of users that flags refer to.
import { h, complain, dialog, field, orStay } from "./dom.js";
import { conditions, newCondition, validate } from "./flag_conditions.js";
import { describeCondition } from "./flag_model.js";
import { call, get, queryOf } from "./http.js";
import { addButton, chip, cut, hint, input, redraw, rowButton, select } from "./parts.js";
import { review, withFaults } from "./publish.js";
import { canFlag, canFlags, may } from "./rights.js";
import { fullName, labelled, prefixesOf, shortName } from "./scope.js";
import { urlOf } from "./store.js";
import { same } from "./value.js";

/**
 * @typedef {object} Segment
 * @property {string} name
 * @property {{condition: any, description?: string}} definition
 * @property {number} [version]
 * @property {string} [from] the environment that it is inherited from
 * @property {boolean} [shared] it belongs to no project, and is stored with the other shared ones
 */
/** @typedef {import("./scope.js").Project | null} Project */

/**
 * Returns the segments that the environment has or inherits, by name.
 * @type {(environment: string, prefix?: string) => Promise<Map<string, Segment>>}
 */
const segmentsOf = async (environment, prefix = "") => {
  /** @type {Segment[]} */
  const all = [];
  let shared = {},
    after = "";
  do {
    const page = await get(`/v1/segments?${queryOf({ environment, prefix, after })}`);
    all.push(...page.segments.filter((/** @type {Segment} */ x) => x.definition));
    shared = page.shared ?? shared;
    after = page.next;
  } while (after);
  for (const [name, condition] of Object.entries(shared))
    all.push({ name, definition: { condition }, shared: true });
  return new Map(all.map((x) => [x.name, x]));
};

/**
 * Builds the change that sets these shared segments; a rule of undefined deletes the segment.
 * @type {(environment: string, rules: Record<string, any>) => Promise<any>}
 */
const sharedChange = async (environment, rules) => {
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

/** @type {(environment: string, key: string, old: Segment | undefined, value: any) => any} */
const ownChange = (environment, key, old, value) => {
  const before = old && { type: "json", value: old.definition, version: old.version };
  return {
    kind: "segment",
    environment,
    key,
    from: old?.from ? undefined : before,
    inherited: old?.from ? { ...before, environment: old.from } : undefined,
    to: value && { type: "json", value },
  };
};

/** @type {(rule: any) => string[]} */
const namedBy = (rule) =>
  !rule || typeof rule !== "object"
    ? []
    : rule.$ref
      ? [rule.$ref]
      : Object.values(rule).flatMap(namedBy);

/**
 * A promotion takes no shared segment along, so those that the target lacks are reviewed first and
 * alone. A project's approvers could not approve a draft that has one. Resolves with true if none
 * is missing afterwards.
 * @type {(flag: string, from: string, to: string) => Promise<boolean>}
 */
export const copySharedSegments = async (flag, from, to) => {
  const { definition } = await get(urlOf("flag", flag, from, { stable: true }));
  const needed = new Set(namedBy(definition?.targeting));
  if (!needed.size) return true;
  const [source, target] = await Promise.all([from, to].map((x) => segmentsOf(x)));
  for (const name of needed)
    if (!target.has(name)) namedBy(source.get(name)?.definition).forEach((x) => needed.add(x));
  const missing = [...source.values()].filter((x) => needed.has(x.name) && !target.has(x.name));
  const shared = missing.filter((x) => x.shared).map((x) => [x.name, x.definition.condition]);
  if (!shared.length) return true;
  if (!may("write", `confman/flagset/${to}`))
    throw new Error(
      `The flag needs the shared segment ${shared[0][0]}, which ${to} lacks. Ask an ` +
        "administrator to add it, or use a segment of the project.",
    );
  const done = await review({
    items: [await sharedChange(to, Object.fromEntries(shared))],
    what: `shared segments in ${to}`,
    summary: `The flag needs shared segments that ${to} lacks. It is copied in the next step.`,
  });
  return Boolean(done && !done.draft);
};

/**
 * Reviews a new definition, or without one the deletion.
 * @param {string} environment @param {string} name
 * @param {Segment | undefined} old @param {Segment["definition"]} [definition]
 */
async function change(environment, name, old, definition) {
  const item = old?.shared
    ? await sharedChange(environment, { [name]: definition?.condition })
    : ownChange(environment, name, old, definition);
  const isOwn = old?.shared ? name in (item.from?.value.$evaluators || {}) : item.from;
  if (!definition && !isOwn) throw new Error(`${name} is inherited. Delete it where it is set.`);
  return orStay(
    review({
      items: [item],
      what: `segment ${name}`,
      verb: definition ? "Publish" : "Delete",
      said: `Segment ${name} is ${definition ? "published" : "deleted"}.`,
    }),
  );
}

/** @type {(project: Project, environment: string, old?: Segment) => Promise<any>} */
const edit = (project, environment, old) => {
  let condition = old ? old.definition.condition : newCondition();
  const name = input(old?.name, { readonly: Boolean(old) }),
    nameField = field("Name", name),
    about = input(old?.definition.description);
  const rows = h(
    "div",
    {},
    conditions(condition, [], (to) => (condition = to)),
  );
  return dialog({
    title: `${old ? "Segment" : "New segment"} in ${environment}`,
    wide: true,
    action: "Review",
    body: [nameField, !old?.shared && field("Description", about), rows],
    other: old && { action: "Delete…", submit: () => change(environment, old.name, old) },
    async submit() {
      if (!name.value || /[\s/]/.test(old ? "" : name.value))
        nameField.refuse("A segment needs a name without spaces or slashes.");
      const full = old?.name ?? fullName(project, "flag", name.value),
        now = (await segmentsOf(environment, full)).get(full);
      if (!old && now) nameField.refuse("A segment of this name exists already.");
      if (!same(now?.definition, old?.definition))
        throw new Error("Somebody changed this segment meanwhile. Cancel, and open it again.");
      const definition = { condition, description: about.value || undefined };
      return validate(rows) ? change(environment, full, now, definition) : orStay(null);
    },
  });
};

/** @param {Project} project @param {string[]} names @param {string} first */
export function manageSegments(project, names, first) {
  const list = h("div", { class: "group" }),
    [prefix] = prefixesOf(project, "flag");
  let chosen = first;
  /** @param {string} environment */
  async function draw(environment) {
    if (environment !== chosen) redraw(list);
    chosen = environment;
    const all = [...(await segmentsOf(environment, prefix)).values()];
    if (environment !== chosen) return;
    const open = (/** @type {Segment | undefined} */ old) =>
      edit(project, environment, old)
        .then(() => draw(environment))
        .catch(complain);
    const rows = all.map((x) => {
      const short = shortName(project, "flag", x.name);
      const writes = x.shared
        ? may("write", `confman/flagset/${environment}`)
        : canFlag("propose", environment, `${x.name}/segment`);
      return h(
        "li",
        {},
        h("b", { title: x.definition.description }, short),
        cut(describeCondition(x.definition.condition), "hint grow"),
        x.shared ? chip("shared") : x.from && hint(`from ${x.from}`),
        writes && rowButton("Edit…", () => open(x), `Edit ${short}`),
      );
    });
    redraw(
      list,
      rows.length ? h("ul", { class: "card rows" }, rows) : hint(`${environment} has no segments.`),
      canFlags("propose", environment, prefix) &&
        addButton("New segment", () => open(undefined), ""),
    );
  }
  dialog({
    title: "Segments",
    cancel: "Close",
    body: [
      hint("A segment is a group of users that the rules of flags can refer to."),
      field(
        "Environment",
        select("", labelled(project, names), first, (to) => draw(to).catch(complain)),
      ),
      list,
    ],
  });
  draw(first).catch(complain);
}
