// Audit: who did what, and when, from the logs of all members and regions.
import { h, button, clock, complain, count, debounced, note, saveFile } from "./dom.js";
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
  EXPORT_MAX = 100000, // lines
  REQUEST_MAX = 1000, // lines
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
  hint(line.region ? `${line.door} in ${line.region}` : line.door),
  line.result === "ok" || line.dry_run ? hint(line.result) : chip(line.result, "bad unbroken"),
  line.revision,
];

/**
 * Reads pages until there are `wanted` lines. A page can be empty although older lines match.
 * @type {(filters: object, wanted: number, until?: string, isStale?: () => boolean) =>
 *   Promise<{lines: any[], gaps: string[], until?: string}>}
 */
async function collect(filters, wanted, until, isStale) {
  const lines = [],
    gaps = new Set();
  do {
    const limit = Math.min(wanted - lines.length, REQUEST_MAX);
    const page = await get(`/v1/audit?${queryOf({ ...filters, limit, until, partial: true })}`);
    lines.push(...page.items);
    for (const x of page.missing) gaps.add(x.text);
    until = page.next_until;
  } while (until && lines.length < wanted && !isStale?.());
  return { lines, gaps: [...gaps], until };
}

/** @type {(filters: object) => Promise<void>} */
async function exportLines(filters) {
  const { lines, gaps, until } = await collect(filters, EXPORT_MAX);
  if (until) gaps.push(`it has only the lines from ${clock(until, true)} on`);
  const name = gaps.length ? "audit-incomplete.jsonl" : "audit.jsonl";
  saveFile(lines.map((x) => `${JSON.stringify(x)}\n`).join(""), name);
  if (gaps.length) note(`The export is incomplete: ${gaps.join("; ")}.`);
}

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
    exporter = button("Export", () => exportLines(filters()).catch(complain));
  const filters = () => ({
    user: view.get("user"),
    text: view.get("find"),
    project: view.project?.name,
    brief: true,
    previews: view.get("previews"),
    since: new Date(view.get("since")).toJSON() || "",
  });
  let lines = [],
    gaps = [],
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
      const page = await collect(filters(), PAGE, until, () => mine !== asked);
      if (mine !== asked) return;
      exporter.hidden = false;
      lines = [...(until ? lines : []), ...page.lines];
      gaps = [...new Set([...(until ? gaps : []), ...page.gaps])];
      update(
        body,
        gaps.map((x) => banner("warn", `This list is incomplete: ${x}.`)),
        card(
          "",
          lines.length
            ? table("Audit log", COLUMNS, lines.map(row))
            : empty(
                "No line matches",
                "Search for the start of a name, or for words such as approved.",
                link("See the timeline", "#/timeline", "button"),
              ),
        ),
        page.until && button("Older lines", () => read(page.until), { "data-until": page.until }),
      );
    } catch (e) {
      if (mine !== asked) return;
      exporter.hidden = e.status === 403;
      update(body, card("", failure(e, "the audit log", read)));
    }
  }
  const soon = debounced(PAUSE_MS, read);
  view.watch(["find", "user", "since", "previews"], () => {
    user.value = view.get("user");
    if (since.value !== view.get("since")) since.value = view.get("since");
    (asked ? soon : read)();
  });
}
