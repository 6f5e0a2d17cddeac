// Audit: who did what, and when, from the logs of all members.
import { h, button, clock, count, debounced } from "./dom.js";
import { get, queryOf } from "./http.js";
import {
  banner,
  bar,
  card,
  checkbox,
  chip,
  empty,
  failure,
  head,
  hint,
  input,
  link,
  search,
  table,
  update,
} from "./parts.js";
import { titleIn } from "./scope.js";

const PAGE = 100,
  EXPORT_MAX = 1000, // lines
  KEYS_SHOWN = 3, // of one line, until it is expanded
  PAUSE_MS = 250;
const COLUMNS = ["When", "What happened", "API", "Result", ">Revision"];

const textOf = (x) => (typeof x === "string" ? x : `base64 ${x.base64}`);

// The names that a record lists, folded because a transaction can have a hundred.
function names(line) {
  const all = line.objects || [...(line.put || line.asked || []), ...(line.deleted || [])];
  const omitted = line.objects ? 0 : (line.put_more || 0) + (line.deleted_more || 0);
  if (line.summary && !line.objects && !(line.action.startsWith("key.") && all.length > 1))
    return null;
  const chips = all.map((x) => h("span", { class: "chip" }, textOf(x)));
  const folded = chips.splice(KEYS_SHOWN);
  const more = h("summary", {}, `and ${count(folded.length + omitted)} more`);
  const lost = omitted > 0 && hint(`${count(omitted)} not logged`);
  const rest = h("div", { class: "chips" }, folded, lost);
  return h("div", { class: "chips" }, chips, folded.length > 0 && h("details", {}, more, rest));
}

// A record that release 0.3 wrote has no summary.
const row = (line) => [
  h("time", { class: "hint", datetime: line.time }, clock(line.time, true)),
  h(
    "div",
    { title: line.from },
    line.summary || `${textOf(line.user)}: ${line.request} ${textOf(line.key || "")}`,
    line.reason ? ` “${textOf(line.reason)}”` : null,
    names(line),
  ),
  hint(line.door),
  line.result === "ok" || line.dry_run ? hint(line.result) : chip(line.result, "bad unbroken"),
  line.revision,
];

/** @param {import("./view.js").View} view */
export function audit(view) {
  const user = input("", {
    placeholder: "Any user",
    "aria-label": "User",
    size: 12,
    oninput: () => view.set({ user: user.value }),
  });
  const since = input("", {
    type: "datetime-local",
    onchange: () => view.set({ since: since.value }),
  });
  const body = h("div", { class: "stack" }),
    exporter = h("a", { class: "button", download: "audit.jsonl" }, "Export");
  const filters = () => ({
    user: view.get("user"),
    text: view.get("find"),
    project: view.project?.name,
    brief: true,
    previews: view.get("previews"),
    since: new Date(view.get("since")).toJSON() || "",
  });
  let lines = [],
    asked = 0;
  view.root.append(
    head(
      titleIn(view, "Audit"),
      "Who did what",
      button("Refresh", () => read()),
      exporter,
    ),
    bar(
      search(view, "Name, or words of a row"),
      user,
      h("label", { class: "with" }, hint("Since"), since),
      checkbox("Show previews", !!view.get("previews"), (on) => view.set({ previews: on || "" })),
    ),
    body,
  );

  async function read(until) {
    const mine = ++asked;
    try {
      const query = queryOf({ ...filters(), limit: PAGE, until, partial: true });
      const page = await get(`/v1/audit?${query}`);
      if (mine !== asked) return;
      lines = [...(until ? lines : []), ...page.items];
      update(
        body,
        page.missing.map((m) =>
          banner("warn", `The log of member ${m.member} was not searched: ${m.error}.`),
        ),
        card(
          "",
          lines.length
            ? table("Audit log", COLUMNS, lines.map(row))
            : empty(
                `No ${page.next_until ? "recent " : ""}line matches`,
                "Search for the start of a name, or for words such as approved.",
                link("See the timeline", "#/timeline", "button"),
              ),
        ),
        page.next_until &&
          button("Older lines", () => read(page.next_until), { "data-until": page.next_until }),
      );
    } catch (e) {
      if (mine === asked) update(body, card("", failure(e, "the audit log", read)));
    }
  }
  const soon = debounced(PAUSE_MS, read);
  view.watch(["find", "user", "since", "previews"], () => {
    user.value = view.get("user");
    if (since.value !== view.get("since")) since.value = view.get("since");
    exporter.href = `/v1/audit?${queryOf({ ...filters(), limit: EXPORT_MAX, format: "lines" })}`;
    (asked ? soon : read)();
  });
}
