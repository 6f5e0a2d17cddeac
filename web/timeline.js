// The timeline view: all changes around a point in time, with their authors, the clients that use
// them, and undo.
import { readBy } from "./deliveries.js";
import { h, button, clock, complain, debounced, icon, localTime, plural } from "./dom.js";
import { environments } from "./environments.js";
import { difference, reviewOf, shortChange, versions } from "./history.js";
import { get, queryOf } from "./http.js";
import { ICONS } from "./icons.js";
import { List } from "./list.js";
import {
  bar,
  cut,
  empty,
  failure,
  head,
  hint,
  input,
  line,
  link,
  phone,
  rowButton,
  search,
  select,
} from "./parts.js";
import { can } from "./rights.js";
import { undo } from "./rollback.js";
import { titleIn } from "./scope.js";
import { address } from "./view.js";

const PAGE = 50,
  EVERY_MS = 10000,
  PAUSE_MS = 250,
  VALUES_KEPT = 2000;
/** @type {import("./parts.js").Choice[]} */
const WINDOWS = [
  ["5", "± 5 min"],
  ["", "± 30 min"],
  ["180", "± 3 h"],
  ["1440", "± 1 day"],
];

/** @type {(change: any) => boolean} */
const hasValue = (c) => c.kind === "config" || c.kind === "flag";
/** @type {(event: any) => string} */
const idOf = ({ time, revision, changes: [c] }) =>
  [Date.parse(time), revision, ...(hasValue(c) ? [] : [c.kind, c.action, c.name, c.about])].join(
    "-",
  );
/** @type {(event: any) => string} */
export const eventAddress = (e) => address("timeline", { around: e.time, event: idOf(e) });
/** @type {(change: any) => string} */
const nameOf = (c) => (hasValue(c) ? c.name : `${c.kind} ${c.name || ""}`.trim());
/** @type {(event: any) => string} */
export const subjectOf = (e) =>
  nameOf(e.changes[0]) +
  (e.changes.length > 1 ? ` and ${e.changes.length - 1 + (e.more || 0)} more` : "");

/** @type {Map<string, Promise<any[]>>} */
const known = new Map();
/**
 * Returns the version that a change created, and the previous version.
 * @type {(e: any, c: any) => Promise<any[]>}
 */
const valuesOf = async (e, c) => {
  const id = `${e.time}/${e.revision}/${c.kind}/${c.environment}/${c.name}`;
  if (known.size > VALUES_KEPT) known.clear();
  if (hasValue(c) && !known.has(id))
    known.set(
      id,
      versions(c.kind, c.name, c.environment, e.revision, 2).then(
        (page) => page.items.slice(0, 2),
        () => (known.delete(id), []),
      ),
    );
  return known.get(id) || [];
};
/**
 * Sets `words` to a short summary, such as "20 → 5", on each event that has exactly one change.
 * @param {any[]} events
 */
export async function addValues(events) {
  await Promise.all(
    events
      .filter((e) => e.changes.length === 1)
      .map(async (e) => {
        const [after, before] = await valuesOf(e, e.changes[0]);
        if (after) e.words = shortChange(e.changes[0].kind, before, after);
      }),
  );
  return events;
}
/**
 * Returns the icon of the view that shows a change. A view of one object has that of its list.
 * @type {(change: any) => string}
 */
const iconOf = ({ page }) => {
  const view = page.slice(2).split("?")[0];
  return [view, `${view}s`].find((name) => name in ICONS) || "overview";
};
/**
 * Returns the server's sentence for a single change, unless its values say more.
 * @param {any} e
 */
export function eventLine(e) {
  const [c] = e.changes,
    where = [...new Set(e.changes.map((/** @type {any} */ x) => x.environment))].filter(Boolean);
  const action = e.words || e.action || "changed",
    isSentence = e.changes.length === 1 && !e.words,
    name = isSentence ? "" : subjectOf(e),
    text = isSentence ? c.sentence : `${where.length ? ` in ${where.join(", ")}:` : ""} ${action}`;
  return [
    icon(iconOf(c)),
    h(
      "span",
      { class: "cut event", title: name + text },
      isSentence ? text : [h("span", { class: "name" }, name), hint(text)],
      e.by && h("span", { class: "hint author" }, `, by ${e.by}`),
    ),
  ];
}

/** @type {(event: any) => string} */
const peopleOf = ({ author, approvers = [], by = "unknown" }) =>
  [...new Set([author, ...approvers, by])].filter(Boolean).join(", ");
/** @type {(event: any) => boolean} */
const undoable = (e) =>
  Boolean(e.undo) &&
  e.changes.every((/** @type {any} */ c) => can("propose", { ...c, key: c.name }));

/** @param {import("./view.js").View} view */
export async function timeline(view) {
  const names = (await environments(view.get("environment"))).map((x) => x.name);
  if (view.closed) return;
  /** @type {Map<string, any>} */
  let all = new Map();
  let limit = PAGE,
    asked = 0,
    opened = "",
    stopClients = () => {};
  const close = () => view.set({ event: "" });
  const back = (/** @type {string} */ id) =>
    undo(all.get(id)).then((done) => done && (close(), read()), complain);
  const list = new List(
    view,
    "Changes",
    () => [
      {
        title: "When",
        width: phone.matches ? "4.75rem" : "9.5rem",
        cell: (id) =>
          h(
            "time",
            { class: "hint", datetime: all.get(id).time },
            phone.matches
              ? clock(all.get(id).time).replace(" ", "\u00a0").replace(",", "")
              : clock(all.get(id).time, true),
          ),
      },
      { title: "What", width: "2fr", cell: (id) => eventLine(all.get(id)) },
      {
        title: "Who",
        width: "9.5rem",
        minor: phone.matches,
        cell: (id) => cut(peopleOf(all.get(id))),
      },
      { title: "Reason", minor: true, cell: (id) => cut(all.get(id).change_log || "", "hint") },
      {
        title: h("span", { class: "unseen" }, "Undo"),
        name: "undo",
        by: false,
        width: phone.matches ? "4.25rem" : "5.5rem",
        right: true,
        minor: !phone.matches,
        cell: (id) => undoable(all.get(id)) && rowButton("Undo…", () => back(id)),
      },
    ],
    (event) => view.go({ event }),
  );
  const around = input("", { type: "datetime-local" }),
    by = input("", { placeholder: "Any user", "aria-label": "User", size: 10 });
  const span = select("Window", WINDOWS, "", (minutes) => view.set({ minutes }));
  const where = select("Environment", [["", "All environments"], ...names], "", (environment) =>
    view.set({ environment }),
  );
  const kinds = select("Kind", [["", "All kinds"]], "", (kind) => view.set({ kind }));
  const offer = (/** @type {string} */ kind) =>
    [...kinds.options].some((x) => x.value === kind) || kinds.add(new Option(kind));
  const older = button("Older changes", () => ((limit += PAGE), read()), { hidden: true });
  const clear = () => view.set({ find: "", around: "", by: "", environment: "", kind: "" });
  const latest = button("Latest", () => view.set({ around: "" }), { class: "quiet" });
  around.onfocus = () => around.value || (around.value = localTime(Date.now()));
  around.onblur = () => (around.value = localTime(view.get("around")));
  around.oninput = () =>
    Date.parse(around.value) > 0 && view.set({ around: new Date(around.value).toISOString() });
  by.oninput = () => view.set({ by: by.value });
  view.root.append(
    head(titleIn(view, "Timeline"), "Every change, newest first"),
    bar(
      search(view, "Name starts with"),
      kinds,
      where,
      by,
      h("label", { class: "with" }, hint("Around"), around),
      span,
      latest,
    ),
    list.node,
    line(older),
  );

  list.node.classList.add("events");

  async function read() {
    const mine = ++asked,
      events = [];
    const query = {
      prefix: view.get("find"),
      project: view.project?.name ?? "",
      ...Object.fromEntries(
        ["around", "minutes", "by", "environment", "kind"].map((x) => [x, view.get(x)]),
      ),
    };
    const nothing = () =>
      queryOf(query)
        ? empty(
            "No change matches",
            "The timeline shows only changes that you can read and that are still in the history.",
            button("Clear the filters", clear),
          )
        : empty(
            "No changes yet",
            "Changes of configs, flags, secrets, permissions and members appear here.",
            link("Create a config", "#/configs?do=new", "button"),
          );
    try {
      let before = "";
      do {
        const page = await get(`/v1/timeline?${queryOf({ ...query, before, limit: PAGE })}`);
        events.push(...(await addValues(page.items)));
        page.kinds.forEach(offer);
        before = page.next_before || "";
      } while (before && events.length < limit);
      if (mine !== asked) return;
      all = new Map(events.map((e) => [idOf(e), e]));
      older.hidden = !before;
      list.partial = Boolean(before);
      list.show([...all.keys()], nothing);
      open();
    } catch (e) {
      list.show([], () => failure(e, "the timeline", read));
    }
  }
  async function open() {
    const id = view.get("event"),
      e = all.get(id);
    if (opened === id || (id && !e)) return;
    opened = id;
    stopClients();
    list.choose(id);
    if (!id) return view.closeDrawer();
    /** @type {any[]} */
    const changes = e.changes;
    const values = await Promise.all(changes.map((c) => valuesOf(e, c))),
      [first] = changes;
    if (opened !== id) return;
    const clients =
      changes.length === 1 &&
      hasValue(first) &&
      readBy(view, {
        [first.kind === "flag" ? "flags" : "key"]: first.name,
        environment: first.environment,
      });
    if (clients) stopClients = clients.stop;
    view.drawer({
      title: subjectOf(e),
      close,
      summary:
        `${e.by || "unknown"}, ${clock(e.time, true)}` +
        `${e.revision ? `, revision ${e.revision}` : ""}`,
      body: [
        reviewOf(e, e.by),
        e.written_at &&
          hint(`It arrived late from another region, which wrote it ${clock(e.written_at, true)}.`),
        e.change_log && h("p", {}, `“${e.change_log}”`),
        !e.undo &&
          hasValue(first) &&
          hint(
            first.kind === "flag"
              ? "It only switched the flag off, or the flag has been changed again since."
              : "It has been changed again since. Choose a version to roll back to in the history.",
          ),
        changes.map((c, i) =>
          h(
            "div",
            { class: "group" },
            h("p", {}, link(c.sentence, c.page)),
            values[i].length === 1 &&
              values[i][0].version > 1 &&
              hint("The previous version is not available, so the whole value is shown."),
            values[i].length > 0 && difference(values[i][1], values[i][0]),
          ),
        ),
        e.more && hint(`and ${plural(e.more, "more change")}`),
        clients && clients.node,
      ],
      footer: undoable(e)
        ? button("Undo…", () => back(id), { class: "danger-text" })
        : link(hasValue(first) ? "Open history" : "Open", first.page, "button"),
    });
  }
  const soon = debounced(PAUSE_MS, read);
  view.watch(["find", "around", "minutes", "by", "environment", "kind"], () => {
    if (document.activeElement !== around) around.value = localTime(view.get("around"));
    [by.value, span.value, where.value] = ["by", "minutes", "environment"].map((x) => view.get(x));
    offer(view.get("kind"));
    kinds.value = view.get("kind");
    span.hidden = latest.hidden = !view.get("around");
    limit = PAGE;
    if (asked) soon();
  });
  view.watch(["event"], open);
  view.every(EVERY_MS, read);
}
