// All flags, with a switch for each environment.
import { sparkline } from "./chart.js";
import { Comparison } from "./compare.js";
import {
  h,
  ago,
  button,
  complain,
  count,
  dialog,
  field,
  icon,
  menu,
  orStay,
  plural,
  since,
} from "./dom.js";
import { currentEnvironment, environments, manageEntry } from "./environments.js";
import { aboutFields, aboutOf } from "./flag_about.js";
import {
  blockerIn,
  defaultOf,
  isFlag,
  isIgnored,
  isOn,
  planOf,
  showsOn,
  splitOf,
  toneOf,
  variantsOf,
} from "./flag_model.js";
import { manageSegments } from "./flag_segments.js";
import { find, probe, queryOf } from "./http.js";
import { wrapped } from "./list.js";
import {
  addButton,
  chip,
  cut,
  empty,
  head,
  hint,
  input,
  meter,
  phone,
  select,
  toggle,
  update,
} from "./parts.js";
import { promote } from "./promote.js";
import { publishNow, review, switchOrReview, switched } from "./publish.js";
import { canFlag, canFlags, may } from "./rights.js";
import { rollback } from "./rollback.js";
import { activeRollouts } from "./rollout_marks.js";
import {
  fullName,
  labelOf,
  labelled,
  prefixesOf,
  shortEnvironment,
  shortName,
  titleIn,
} from "./scope.js";
import { urlOf } from "./store.js";
import { importFile } from "./transfer.js";
import { address } from "./view.js";

const USAGE_MS = 60000,
  UNUSED_FOR = "30d";
const SAME_FOR_ALL = /^(off|nobody|everyone( gets .*)?|fallback in code|invalid)$/;
const KINDS = {
  "On or off": { on: true, off: false },
  Text: { b: "b", a: "a" },
  Number: { b: 1, a: 0 },
  JSON: { b: {}, a: {} },
};

const switching = new Set(); // so that a double click does not open two reviews

// Returns a sentence about the rollout that switching the flag off ends, or "" if there is none.
async function describeEndedRollout(names, environment) {
  const isThisFlag = (x) =>
    x.kind === "flag" && names.includes(x.key) && x.environment === environment;
  const rollout = (await activeRollouts())?.find(
    (x) => x.state !== "waiting" && x.changes.some(isThisFlag),
  );
  return rollout ? ` This ends rollout ${rollout.id}, and Undo does not restart it.` : "";
}

/** Switches flags at once, unless that is in production or affects anything else. */
export async function switchFlags(store, names, environment, on) {
  const subject = names.length > 1 ? plural(names.length, "flag") : names[0],
    what = `${subject} in ${shortEnvironment(environment)}`,
    state = on ? "on" : "off";
  if (switching.has(what)) return;
  switching.add(what);
  const items = names.map((name) => {
    const { value } = store.at(name, environment),
      item = store.item(name, environment, { type: "json", value });
    item.rebased = (mine, _, now) => switched(item, now, isOn(mine));
    return Object.assign(item, { op: `switch_${state}` });
  });
  const said =
    `${subject} ${names.length > 1 ? "are" : "is"} ${state} ` +
    `in ${shortEnvironment(environment)}.`;
  return switchOrReview(items, {
    verb: `Switch ${state}`,
    what,
    // Only the toast waits for the list of rollouts, so a slow read cannot delay a kill switch.
    said: on ? said : describeEndedRollout(names, environment).then((x) => said + x),
  })
    .finally(() => switching.delete(what))
    .catch(complain);
}

async function create(project, store, names, environment) {
  const name = input("", { autofocus: true }),
    full = () => fullName(project, "flag", name.value);
  const nameField = field(
    "Name",
    name,
    project
      ? `Such as new-checkout, which your code calls ${project.name}.new-checkout`
      : "The name that your code uses, such as new-checkout",
  );
  const where = select("", labelled(project, names), environment),
    kind = select("", Object.keys(KINDS), "", () => offer()),
    off = select("", [], "");
  const offer = () =>
    off.replaceChildren(
      ...Object.keys(KINDS[kind.value])
        .reverse()
        .map((x) => new Option(x)),
    );
  offer();
  let about = {};
  const done = await dialog({
    title: "New flag",
    action: "Create",
    body: [
      nameField,
      h("div", { class: "fields" }, field("Environment", where), field("Variants", kind)),
      field("Off variant", off, "Everybody gets it while the flag is switched off."),
      aboutFields(
        () => about,
        (fields) => (about = JSON.parse(JSON.stringify({ ...about, ...fields }))),
      ),
      hint("The flag starts off for all users. Choose who gets it in the next step."),
    ],
    async submit() {
      if (!name.value) nameField.refuse("A flag needs a name.");
      if (/[\s/]/.test(name.value)) nameField.refuse("A name cannot contain a space or a slash.");
      const exists = await find(urlOf("flag", full(), where.value)).catch((e) =>
        nameField.refuse(e.message),
      );
      if (exists) nameField.refuse(`${full()} exists in ${where.value} already.`);
      const variants = KINDS[kind.value],
        value = { state: "ENABLED", variants, defaultVariant: off.value, ...about };
      if (variants[off.value] !== false)
        value.metadata = { ...value.metadata, offVariant: off.value };
      return orStay(
        publishNow(
          [store.item(full(), where.value, { type: "json", value })],
          `${full()} is created in ${where.value}.`,
        ),
      );
    },
  });
  const created = { project: project?.name, name: full(), environment: where.value };
  if (done) location.hash = address("flag", created);
}

// Returns the flags of all pages. Throws if the server does not answer.
async function listFlags(query) {
  const all = [];
  for (let after = ""; after !== undefined;) {
    const page = await probe(`/v1/flags?${queryOf({ ...query, after })}`);
    all.push(...(page?.flags || []));
    after = page?.next;
  }
  return all;
}

// By flag, over all environments: evaluations an hour, the last one, and whether it is unused.
// A flag is marked unused only if the user can read it in every environment.
async function readUsage(names, known, prefix) {
  const all = new Map();
  for (const environment of names) {
    // An environment's counts include those of the environments that inherit the flag.
    const own = names.includes(known.find((x) => x.name === environment)?.parent);
    const query = { environment, prefix, ...(own && { own }) };
    const listed = await listFlags({ ...query, usage: true });
    const idle = listed.length ? await listFlags({ ...query, unused_for: UNUSED_FOR }) : [];
    const idleNames = new Set(idle.map((x) => x.name));
    for (const { name, from, usage = {} } of listed) {
      const { hours = [], last = "", quiet = "", unused = true } = all.get(name) || {};
      const more = names.includes(from) ? undefined : usage.hours;
      all.set(name, {
        hours: more?.map((n, i) => n + (hours[i] || 0)) || hours,
        last: [last, usage.last || ""].sort().pop(),
        quiet: [quiet, usage.unused_since || ""].sort().pop(),
        unused: unused && idleNames.has(name),
      });
    }
  }
  return all;
}

/** @param {import("./view.js").View} view */
export async function flags(view) {
  if (view.get("flag"))
    return location.replace(
      address("flag", { name: view.get("flag"), environment: view.get("environment") }),
    );
  const known = await environments(view.get("environment"));
  if (view.closed) return;
  const { project } = view,
    [prefix] = prefixesOf(project, "flag");
  let usage = new Map();
  const current = () => currentEnvironment(view, grid.shown);
  const across = (name) => grid.shown.map((x) => store.at(name, x)).filter(Boolean);
  const anywhere = (test) => (name) => across(name).some((x) => isFlag(x.value) && test(x.value));
  // A flag may be in use in an environment that this user cannot read.
  const unused = (name) =>
    usage.get(name)?.unused && known.every((x) => may("read", `confman/flag/${x.name}/${name}`));
  const sumOf = (name) => usage.get(name)?.hours.reduce((a, b) => a + b, 0);
  const abouts = (name) => across(name).map((x) => (x.about ||= aboutOf(x.value)));
  const valuesOf = {
    owner: (name) => abouts(name).flatMap((x) => x.owner || []),
    tag: (name) => abouts(name).flatMap((x) => x.tags),
  };
  const pickers = h("div", { class: "contents" });
  const footnote = h(
    "p",
    { class: "hint wide-only" },
    "Evaluation counts cover the last 24 hours, in the environments that you can read.",
  );
  const grid = new Comparison(view, known, {
    kind: "flag",
    filters: [
      ["some", "Partly on", (name) => grid.shown.some((x) => isPartlyOn(name, x))],
      ["scheduled", "Scheduled", anywhere((d) => d.schedule)],
      ["unused", "Unused", unused],
    ],
    accepts: (name) =>
      Object.entries(valuesOf).every(([x, of]) => !view.get(x) || of(name).includes(view.get(x))),
    columns: () => [
      { title: "Flag", width: phone.matches ? "1.6fr" : "1.8fr", cell: named, by: String },
      ...grid.shown.map((x) => ({
        title: cut(labelOf(project, x)),
        name: x,
        width: x === grid.shown.at(-1) ? "1.4fr" : "",
        cell: (name) => standing(name, x),
        by: (name) => store.at(name, x)?.audience,
      })),
      { title: "Evaluations, 24 h", width: "9.5rem", minor: true, cell: evaluations, by: sumOf },
      {
        title: "Changed",
        width: "5rem",
        right: true,
        minor: true,
        cell: (name) =>
          across(name)
            .map((x) => x.updated_at)
            .sort()
            .slice(-1)
            .map((x) => hint(since(x, ""))),
      },
    ],
    open(name, environment) {
      view.set({ row: name });
      location.hash = address("flag", {
        project: project?.name,
        name,
        environment: environment || grid.environmentFor(name, current()),
      });
    },
    none: (partial) =>
      empty(
        partial ? "No flags that you can read" : "No flags yet",
        "A flag turns a feature on for some users or for all.",
        writes && [addButton("Create a flag", make, ""), button("Import a file…", bring)],
      ),
    drawn(found) {
      footnote.hidden = !found.length;
      update(pickers, picker(found, "owner", "Owner"), picker(found, "tag", "Tag"));
    },
  });
  const { store, list, names } = grid;
  const writable = names.filter((x) => canFlags("propose", x, prefix)),
    writes = writable.length > 0;

  function named(name) {
    const about = abouts(name).find((x) => x.description || x.owner);
    const title = [name, about?.description, about?.owner && `Owner: ${about.owner}`];
    const short = shortName(project, "flag", name);
    return wrapped(short, grid.find(), title.filter(Boolean).join("\n"));
  }
  function picker(found, parameter, label) {
    const chosen = view.get(parameter),
      values = [...new Set([chosen, ...found.flatMap(valuesOf[parameter])])].filter(Boolean);
    return (
      values.length > 0 &&
      select(label, [["", `Any ${parameter}`], ...values.sort()], chosen, (to) =>
        view.set({ [parameter]: to }),
      )
    );
  }
  /** @param {string} name @param {string} environment */
  function isPartlyOn(name, environment) {
    const { value, audience = "off" } = store.at(name, environment) || {};
    return !SAME_FOR_ALL.test(audience) && !blockerIn(value, store, environment);
  }
  function standing(name, environment) {
    const item = store.at(name, environment),
      d = item?.value;
    if (!isFlag(d)) return item ? chip("invalid", "bad") : hint("–");
    const rolling = grid.rolloutOf(name, environment)?.waiting === false && !item.local_override;
    const blocker = !rolling && blockerIn(d, store, environment),
      split = isOn(d) && !blocker && !rolling && splitOf(planOf(d).rest),
      fallback = defaultOf(d),
      blocked = blocker && (fallback === null || variantsOf(d)[fallback] === false),
      words = rolling ? "rollout" : item.audience;
    return [
      h(
        "span",
        { class: (blocker ? blocked : words === "nobody") ? "with dormant" : "with" },
        toggle(
          `${name} in ${shortEnvironment(environment)}`,
          showsOn(d),
          canFlag("propose", environment, name)
            ? () => switchFlags(store, [name], environment, !showsOn(d))
            : null,
          item.environment !== environment,
        ),
      ),
      isOn(d) && d.schedule
        ? icon("clock")
        : split &&
          !isIgnored(d, planOf(d).rest) &&
          words.endsWith("%") &&
          meter(
            split.parts
              .map(([v, weight]) => [weight / split.total, toneOf(d, v)])
              .filter((x) => x[1] !== "v0"),
          ),
      blocker
        ? h(
            "span",
            { class: "wrap warn toned", title: `Nobody meets the prerequisite ${blocker}` },
            blocked ? `blocked by ${blocker}` : `everyone gets ${fallback}`,
          )
        : cut(words, /^(off|everyone|nobody)$/.test(words) ? "hint" : ""),
      item.local_override ? chip("this region only", "bad") : null,
      grid.marks(name, environment),
    ];
  }
  function evaluations(name) {
    if (!usage.has(name)) return null;
    const { hours, last, quiet } = usage.get(name),
      sum = sumOf(name);
    return unused(name)
      ? chip(`Unused for ${ago(quiet)}`, "warn")
      : sum
        ? [sparkline(hours), count(sum)]
        : h("span", { class: "hint" }, last ? `Last used ${ago(last)} ago` : "None yet");
  }
  const make = () => create(project, store, writable, grid.firstShown(writable)),
    bring = () => importFile("flag", writable, grid.firstShown(writable));
  // Returns a menu with an entry for each environment in which some of the flags pass the test.
  function bulk(label, chosen, test, act) {
    const entries = grid.shown.map((x) => {
      const some = chosen.filter((name) => canFlag("propose", x, name) && test(name, x));
      const run = async () => (await act(some, x)) && list.select();
      return some.length > 0 && [`${plural(some.length, "flag")} in ${x}`, run];
    });
    return entries.some(Boolean) && menu(label, entries);
  }
  const switcher = (chosen, on) =>
    bulk(
      on ? "Switch on" : "Switch off",
      chosen,
      (name, x) => isFlag(store.at(name, x)?.value) && showsOn(store.at(name, x).value) !== on,
      (some, x) => switchFlags(store, some, x, on),
    );
  const remove = (some, x) =>
    review({ items: some.map((name) => store.item(name, x, null)), verb: "Delete" });
  // The store has only the environments that are shown, so the server is asked.
  const removeEverywhere = async (chosen) => {
    const items = [];
    for (const environment of names)
      for (const x of await listFlags({ environment, prefix, own: true, stable: true }))
        if (chosen.includes(x.name)) {
          const from = { ...x, environment, type: "json", value: x.definition };
          items.push({ kind: "flag", key: x.name, environment, from, to: null });
        }
    const last = chosen
      .map((x) => usage.get(x)?.last || "")
      .sort()
      .pop();
    const use = last ? `, last used ${ago(last)} ago` : "";
    const subject = chosen.length > 1 ? plural(chosen.length, "flag") : chosen[0];
    return review({ items, verb: "Delete", what: `${subject} everywhere${use}` });
  };
  if (writes)
    list.selectable((chosen) => [
      names.length > 1 &&
        button("Promote…", () =>
          promote({ view, names, shown: grid.promotion(), flags: chosen }),
        ),
      ...[false, true].map((on) => switcher(chosen, on)),
      bulk("Delete", chosen, (name, x) => store.own(name, x), remove),
      names.length > 1 &&
        button("Remove everywhere…", () =>
          removeEverywhere(chosen).then((done) => done && list.select(), complain),
        ),
    ]);
  grid.filters.after(pickers);
  list.node.classList.add("tall");
  view.root.append(
    head(
      titleIn(view, "Flags"),
      "",
      menu("More", [
        ["Segments…", () => manageSegments(project, names, grid.firstShown(names))],
        writes && ["Import…", bring],
        writes && [
          "Roll back…",
          () => rollback("flag", writable, grid.firstShown(writable), prefix, project),
        ],
        manageEntry(),
      ]),
      writes && addButton("New flag", make),
    ),
    grid.bar,
    grid.notice,
    list.node,
    footnote,
  );
  if (writes) view.keys.n = make;
  list.choose(view.get("row"));
  grid.start();
  view.every(USAGE_MS, async () => {
    usage = await readUsage(names, known, prefix).catch(() => new Map());
    grid.draw();
  });
  if (view.get("do")) (view.set({ do: "" }), make());
}
