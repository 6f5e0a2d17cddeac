// Settings: each member's effective values with their sources, and those stored in the cluster.
import { h, dialog, field, note, sentence, since } from "./dom.js";
import { call, get } from "./http.js";
import {
  addButton,
  banner,
  card,
  checkbox,
  chip,
  failure,
  head,
  hint,
  input,
  padded,
  redraw,
  rowButton,
  select,
  table,
} from "./parts.js";
import { mayAll } from "./rights.js";

/**
 * @typedef {{name: string, error?: string, ignored?: {name: string, reason: string}[]}} Member
 * @typedef {{value: string, source: string, members: string[], overrides?: string,
 *   overrides_source?: string}} Value
 * @typedef {{name: string, description: string, unit: string, storable: boolean, differs: boolean,
 *   stored?: {value: string}, values: Value[]}} Setting
 */

/** @param {string} text */
const shown = (text) => (text === "" ? hint("not set") : h("span", { class: "mono" }, text));

/**
 * @param {string} name
 * @param {string | null} value null unsets
 * @param {string} reason
 */
async function store(name, value, reason) {
  const done = await call("POST", "/v1/settings", { settings: { [name]: value }, reason });
  /** @type {Member[]} */
  const members = done.members;
  const late = members.filter((m) => m.error).map((m) => m.name);
  note(
    done.applied
      ? `Every member uses ${value === null ? "its own" : "the new"} ${name}.`
      : `The change is stored, but not confirmed by ${late.join(", ")}.`,
  );
}

/**
 * @param {Setting[]} storable
 * @param {Setting} [chosen]
 */
function edit(storable, chosen) {
  const value = input("", { class: "mono", autofocus: Boolean(chosen) });
  const reason = input();
  const about = h("p", { class: "hint" });
  let setting = chosen ?? storable[0];
  /** @param {string} name */
  const turn = (name) => {
    setting = storable.find((s) => s.name === name) ?? setting;
    value.value = setting.stored?.value ?? setting.values[0]?.value ?? "";
    const unit = setting.unit && ` (${setting.unit})`;
    about.textContent = sentence(setting.description.replace(/`/g, "") + unit);
  };
  turn(setting.name);
  const names = storable.map((s) => s.name).sort();
  return dialog({
    title: chosen ? `Change ${chosen.name}` : "Store a setting",
    action: "Store for all members",
    body: [
      !chosen && field("Setting", select("", names, setting.name, turn)),
      about,
      field("Value", value),
      field("Reason", reason),
    ],
    submit: () => store(setting.name, value.value, reason.value),
  });
}

/** @param {string} name */
function unset(name) {
  const reason = input();
  return dialog({
    title: `Unset ${name}?`,
    action: "Unset",
    body: [h("p", {}, "Each member then uses its own value again."), field("Reason", reason)],
    submit: () => store(name, null, reason.value),
  });
}

/** @param {Member} m */
const problemsOf = (m) => [
  m.error && banner("warn", `${m.name} is missing or outdated: ${m.error}.`),
  m.ignored?.map((x) => banner("warn", `${m.name} ignores the stored ${x.name}: ${x.reason}.`)),
];

/** @param {{name: string, value?: string, time?: string, author?: string, reason?: string}} c */
const historyRow = (c) => [
  h("b", {}, c.name),
  c.value === undefined ? hint("unset") : shown(c.value),
  c.time && since(c.time),
  c.author,
  c.reason,
];

/** @param {import("./view.js").View} view */
export function settings(view) {
  const place = h("div", { class: "stack" });
  /** @type {Setting[]} */
  let storable = [];
  let showsAll = false;
  /** @param {Setting} [s] */
  const change = (s) => storable.length && edit(storable, s).then(read);
  view.root.append(
    head(
      "Settings",
      "A stored value overrides each member's own. Paths and programs stay in the members' files.",
      checkbox("Show defaults", showsAll, (on) => ((showsAll = on), read())),
      mayAll() && addButton("Store a setting", () => change()),
    ),
    place,
  );
  /** @type {(s: Setting, members: Member[]) => any[][]} */
  const rowsOf = (s, members) =>
    s.values.map((v, i) => [
      h("span", { class: "with" }, h("b", {}, s.name), s.differs && chip("differs", "warn")),
      shown(v.value),
      [
        chip(v.source, v.source === "cluster" ? "accent" : "idle"),
        v.overrides_source && hint(` overrides ${v.overrides} of the ${v.overrides_source}`),
      ],
      v.members.length === members.length ? "all" : v.members.join(", "),
      i === 0 && [
        s.storable && rowButton("Change…", () => change(s), `Change ${s.name}`),
        s.stored && rowButton("Unset…", () => unset(s.name).then(read), `Unset ${s.name}`),
      ],
    ]);
  async function read() {
    try {
      /** @type {[{members: Member[], settings: Setting[]}, {changes: any[]}]} */
      const [now, history] = await Promise.all([
        get("/v1/settings?all=true"),
        get("/v1/settings/history"),
      ]);
      storable = now.settings.filter((s) => s.storable);
      const rows = now.settings
        .filter(
          (s) => showsAll || s.stored || s.differs || s.values.some((v) => v.source !== "default"),
        )
        .sort((a, b) => Number(b.differs) - Number(a.differs) || +b.storable - +a.storable)
        .flatMap((s) => rowsOf(s, now.members));
      const columns = ["Setting", "Value", "When", "Who", "Reason"];
      redraw(place, [
        now.members.map(problemsOf),
        card("", table("Settings", ["Setting", "Value", "Source", "Members", ">"], rows)),
        card(
          "History",
          history.changes.length
            ? table("History", columns, history.changes.map(historyRow))
            : padded(hint("No setting has been stored yet.")),
        ),
      ]);
    } catch (e) {
      redraw(place, failure(e, "the settings", read));
    }
  }
  read();
}
