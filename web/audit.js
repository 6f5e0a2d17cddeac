// Audit: who did what, and when, as this node has written it down.
import { h, button, clock, count, debounced } from "./dom.js";
import { get, queryOf } from "./http.js";
import {
  bar,
  card,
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

const PAGE = 100,
  KEYS_SHOWN = 3, // of one line, until it is expanded
  PAUSE_MS = 250;

const textOf = (x) => (typeof x === "string" ? x : `base64 ${x.base64}`);
const short = (key) => textOf(key).replace(/^confman\//, "");

// Only a secret has a namespace. Other paths belong to HTTP requests or external references.
const pathOf = (line) =>
  line.namespace === undefined
    ? [line.method, line.provider, line.path].filter(Boolean).map(textOf).join(" ")
    : `secret/${textOf(line.namespace)}/${textOf(line.path)}`;

// What it was about: the keys that it wrote, or what it names.
function about(line) {
  const put = (line.put || line.asked || []).filter((k) => !textOf(k).startsWith("confman/log/"));
  const keys = [
    ...put.map((k) => h("span", { class: "chip" }, short(k))),
    ...(line.deleted || []).map((k) => h("span", { class: "chip bad" }, `deleted ${short(k)}`)),
  ];
  const folded = keys.splice(KEYS_SHOWN),
    omitted = (line.put_more || 0) + (line.deleted_more || 0),
    deleted = (line.deleted?.length || 0) + (line.deleted_more || 0);
  return [
    keys,
    folded.length + omitted > 0 &&
      h(
        "details",
        {},
        h(
          "summary",
          {},
          `and ${count(folded.length + omitted)} more`,
          deleted > 0 && ` (${count(deleted)} deleted in all)`,
        ),
        h("div", { class: "chips" }, folded, omitted > 0 && hint(`${count(omitted)} not logged`)),
      ),
    line.path === undefined ? null : h("span", { class: "chip" }, pathOf(line)),
    ["about_user", "about_role", "about_member", "key", "prefix"].map((n) =>
      line[n] === undefined || put.some((k) => textOf(k) === textOf(line[n]))
        ? null
        : h("span", { class: "chip" }, short(line[n])),
    ),
    line.reason ? h("span", {}, `“${textOf(line.reason)}”`) : null,
  ];
}

const row = (line) => [
  h("time", { class: "hint" }, clock(line.time, true)),
  h("b", { title: line.from }, textOf(line.user) || "anonymous"),
  h("span", {}, line.request.replace(/_/g, " "), hint(` ${line.door}`)),
  h("div", { class: "chips" }, about(line)),
  line.result === "ok" ? hint("ok") : chip(line.result, "bad unbroken"),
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
    prefix: view.get("find"),
    since: new Date(view.get("since")).toJSON() || "",
  });
  let lines = [],
    asked = 0;
  view.root.append(
    head(
      "Audit",
      "Requests to this member; each member keeps its own log",
      button("Refresh", () => read()),
      exporter,
    ),
    bar(
      search(view, "Full key starts with"),
      user,
      h("label", { class: "with" }, hint("Since"), since),
    ),
    body,
  );

  async function read(until) {
    const mine = ++asked;
    try {
      const page = await get(`/v1/audit?${queryOf({ ...filters(), limit: PAGE, until })}`);
      if (mine !== asked) return;
      lines = [...(until ? lines : []), ...page.items];
      update(
        body,
        card(
          "",
          lines.length
            ? table(
                "Audit log",
                ["When", "Who", "Request", "About", "Result", ">Revision"],
                lines.map(row),
              )
            : empty(
                `No ${page.next_until ? "recent " : ""}line matches on this member`,
                "Keys of configs start with confman/config/ENVIRONMENT/.",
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
  view.watch(["find", "user", "since"], () => {
    user.value = view.get("user");
    if (since.value !== view.get("since")) since.value = view.get("since");
    exporter.href = `/v1/audit?${queryOf({ ...filters(), limit: 1000, format: "lines" })}`;
    (asked ? soon : read)();
  });
}
