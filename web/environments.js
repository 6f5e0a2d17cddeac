// Environments: which there are, which are shown, and what each inherits from.
// The list does not update by itself: a new environment appears when the view is opened again.
import { h, complain, dialog, field, menu, note, orStay, plural } from "./dom.js";
import { call, find, get, queryOf, selectedProject, who } from "./http.js";
import { checkbox, input, phone, redraw, rowButton, segments, select, table } from "./parts.js";
import { isProduction, review } from "./publish.js";
import { mayBelow } from "./rights.js";
import { shortEnvironment } from "./scope.js";
import { chainOf } from "./store.js";

const KEPT = "confman.environment"; // the one that was used last
const DEFAULT = "default";
const COLUMNS = 4,
  SEGMENTS_MAX = 5;
const stage = (name) => (name === DEFAULT ? 0 : isProduction(name) ? 2 : 1);

/**
 * Whether the environment is named like production, or the project reviews its changes.
 * @type {(project: import("./scope.js").Project | null, name: string) => boolean}
 */
export const isLive = (project, name) =>
  isProduction(name) || Boolean(project?.reviewed.includes(name));

/**
 * Parents first and production last.
 * @param {string} [linked] is included even if the server does not list it, so that a link never
 *   opens another environment
 * @returns {Promise<{name: string, parent?: string, unlisted?: boolean, own?: boolean}[]>}
 */
export async function environments(linked) {
  const { items, more } = await get("/v1/environments").catch((e) =>
    e.status === 403 ? { items: [] } : Promise.reject(e),
  );
  for (const { full_name, parent } of selectedProject()?.own ?? [])
    items.push({ name: full_name, parent, own: true });
  // Only a project's views know what its own environments inherit.
  const granted = who()
    .roles.flatMap((r) => r.grants.filter((g) => !g.environment?.startsWith(`${r.project}.`)))
    .map((g) => g.environment);
  for (const name of [DEFAULT, linked, ...granted])
    if (name && !items.some((x) => x.name === name)) items.push({ name, unlisted: true });
  items.more = more; // the server has not listed all
  const rank = new Map(items.map((x) => [x, stage(x.name) * 10 + chainOf(items, x.name).length]));
  return items.sort((a, b) => rank.get(a) - rank.get(b) || a.name.localeCompare(b.name));
}

/**
 * The names of those that this user can read something of, and the linked one. In a project, they
 * are the project's shared environments, after those that they inherit from and its own.
 * @returns {string[]}
 */
export function readable(known, kind, view) {
  const linked = view.get("environment"),
    listed = view.project?.environments,
    own = known.filter((x) => x.own).map((x) => x.name);
  const others = listed && [linked, ...[...listed, ...own].flatMap((x) => chainOf(known, x))];
  const names = known
      .map((x) => x.name)
      .filter((x) => !listed || (others.includes(x) && !listed.includes(x)))
      .concat(listed ?? []),
    mine = names.filter((x) => x === linked || mayBelow("read", `confman/${kind}/${x}/`));
  return mine.length ? mine : names;
}

/**
 * The one in the address, else the one used last, else the first. Production must be asked for,
 * unless there is no other.
 * @returns {string}
 */
export function currentEnvironment(view, names) {
  const asked = view.get("environment"),
    kept = localStorage.getItem(KEPT);
  const isSafe = (x) => names.includes(x) && !isLive(view.project, x);
  if (!names.includes(asked))
    return [kept, ...(view.project?.environments ?? []), ...names].find(isSafe) ?? names.at(-1);
  localStorage.setItem(KEPT, asked);
  return asked;
}

/**
 * Those that are columns. A phone shows one.
 * @returns {string[]}
 */
export function shownEnvironments(view, names) {
  if (phone.matches) return [currentEnvironment(view, names)];
  const asked = view
    .get("show")
    .split("/")
    .filter((x) => names.includes(x));
  const chosen = asked.length ? asked : [names[0], ...names.slice(1 - COLUMNS)];
  return names.filter((x) => chosen.includes(x) || x === view.get("environment"));
}

export function environmentSwitch(names, current, changed) {
  const choices = names.map((x) => [x, shortEnvironment(x)]);
  return (names.length > SEGMENTS_MAX ? select : segments)(
    "Environment",
    choices,
    current,
    changed,
  );
}

/** Chooses the columns. */
export function environmentPicker(view, names) {
  const shown = () => shownEnvironments(view, names);
  if (phone.matches)
    return (
      names.length > 1 &&
      environmentSwitch(names, shown()[0], (environment) => view.set({ environment }))
    );
  const label = h("span");
  const turn = (name, on) =>
    view.set({
      show: names.filter((x) => (x === name ? on : shown().includes(x))).join("/"),
      environment: "",
      key: "",
    });
  const boxes = names.map((name) =>
    checkbox(shortEnvironment(name), false, (on) => turn(name, on)),
  );
  view.watch(["show", "environment"], () => {
    const n = shown().length;
    label.textContent =
      `${n < names.length ? `${n} of ` : ""}` + `${plural(names.length, "environment")}`;
    boxes.forEach(({ firstChild: box }, i) => {
      box.checked = shown().includes(names[i]);
      box.disabled = box.checked && n === 1;
    });
  });
  return menu(label, [...boxes, manageEntry()]);
}

export const manageEntry = () =>
  mayBelow("write", "confman/env/") && ["Manage environments…", () => manage().catch(complain)];

const pathOf = (name) => `/v1/environments/${encodeURIComponent(name)}`;
const recordOf = (parent) => (parent ? { parent } : {});

// Reviews a new record of the environment, or its removal if there is none.
const reviewRecord = ({ name, parent }, record, words) =>
  review({
    ...words,
    items: [
      {
        kind: "environment",
        key: name,
        from: { value: recordOf(parent) },
        to: record && { value: record },
      },
    ],
    async write(query) {
      if (!query.dry_run && ((await find(pathOf(name)))?.parent || "") !== (parent || ""))
        throw new Error(`Somebody changed the parent of ${name} meanwhile. Cancel and try again.`);
      const body = record && { parent: null, ...record };
      return call(record ? "PUT" : "DELETE", `${pathOf(name)}?${queryOf(query)}`, body);
    },
  });

const sharedEnvironments = async () => (await environments()).filter((x) => !x.own);

async function manage() {
  let all = await sharedEnvironments(),
    changed = false;
  // A parent does not have to be declared.
  const parents = (but) => [
    ["", "Nothing"],
    ...new Set(all.flatMap((x) => [x.name, x.parent]).filter((x) => x && x !== but)),
  ];
  const rows = h("div", { class: "card" }),
    name = input("", { autofocus: true }),
    nameField = field("New environment", name),
    parent = select("", parents(), DEFAULT);
  async function change(environment, record, words) {
    const done = await reviewRecord(environment, record, words);
    changed ||= Boolean(done);
    all = await sharedEnvironments();
    draw();
  }
  const draw = () =>
    redraw(
      rows,
      table(
        "Environments",
        ["Name", "Inherits from", ">"],
        all.map((x) => [
          x.name,
          select(`Parent of ${x.name}`, parents(x.name), x.parent || "", (to) =>
            change(x, recordOf(to), {
              verb: "Change",
              what: `the parent of ${x.name}`,
              said: `${x.name} inherits from ${to || "nothing"}.`,
            }),
          ),
          x.revision &&
            rowButton(
              "Remove…",
              () => change(x, undefined, { verb: "Remove", said: `${x.name} is removed.` }),
              `Remove ${x.name}`,
            ),
        ]),
      ),
    );
  draw();
  const added = await dialog({
    title: "Environments",
    cancel: "Close",
    action: "Add",
    body: [
      h(
        "p",
        { class: "hint" },
        "An environment inherits every config and flag that it does not set itself.",
      ),
      rows,
      h("div", { class: "fields" }, nameField, field("Inherits from", parent)),
    ],
    async submit() {
      if (!name.value) nameField.refuse("An environment needs a name.");
      all = await sharedEnvironments();
      draw();
      if (all.some((x) => x.name === name.value && !x.unlisted))
        nameField.refuse(`${name.value} exists already.`);
      const record = recordOf(parent.value),
        said = `${name.value} is added.`;
      await call("PUT", pathOf(name.value), record).then(
        () => note(said),
        (e) =>
          e.body?.reaches
            ? orStay(reviewRecord({ name: name.value }, record, { verb: "Add", said }))
            : nameField.refuse(e.message),
      );
    },
  });
  if (added || changed) dispatchEvent(new Event("viewstale"));
}
