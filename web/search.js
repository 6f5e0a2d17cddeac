// One search across configs, flags, secrets and services, which the server does.
import { h, button, count, debounced, icon } from "./dom.js";
import { get, queryOf } from "./http.js";
import { List, wrapped } from "./list.js";
import { bar, cut, empty, failure, head, hint, line, search, segments, update } from "./parts.js";
import { address } from "./view.js";

/**
 * A result of /v1/search.
 * @typedef {{kind: string, name: string, environment?: string, namespace?: string,
 *   version?: number, updated_at?: string, updated_by?: string, deleted?: boolean,
 *   description?: string, owner?: string, tags?: string[], address?: string}} Item
 */

export const TYPING_MS = 200;
const PAGE_MAX = 1000,
  FIRST = 100; // results of each kind, until the user asks for more
/** @type {Record<string, string>} */
const KINDS = { config: "Configs", flag: "Flags", secret: "Secrets", service: "Services" };

/**
 * Reads up to `max` results. `more` is true if there are others.
 * @param {Record<string, any>} query @param {number} max @param {(path: string) => any} read
 * @returns {Promise<{items: any[], more: boolean}>}
 */
export async function searchServer(query, max = Infinity, read = get) {
  const items = [];
  let after = "";
  do {
    const limit = Math.min(PAGE_MAX, max - items.length);
    const paging = { page_size: limit, page_token: after };
    const page = await read(`/v1/search?${queryOf({ ...query, ...paging })}`);
    items.push(...page.items);
    after = page.next_page_token || "";
  } while (after && items.length < max);
  return { items, more: Boolean(after) };
}

/** @type {(item: Item) => string} */
const homeOf = ({ kind, name, environment, namespace }) => {
  if (kind === "config") return address("configs", { key: name, environment });
  if (kind === "flag") return address("flag", { name, environment });
  if (kind === "secret") return address("secrets", { namespace, path: name });
  return address("services", { ns: namespace, service: name });
};
/** @type {(item: Item) => string} */
const detailsOf = (x) =>
  (x.deleted && `version ${x.version} is deleted`) ||
  [x.address, x.description, x.owner, x.tags?.join(", ")].filter(Boolean).join(" · ") ||
  (x.version ? `version ${x.version}${x.updated_by ? ` by ${x.updated_by}` : ""}` : "");

/** @param {import("./view.js").View} view */
export function searchView(view) {
  /** @type {Map<string, Item>} */
  let shown = new Map();
  /** @type {{kind: string, items: Item[], more: boolean}[]} */
  let found = [];
  let asked = 0,
    max = FIRST;
  const text = () => view.get("find").trim();
  const at = (/** @type {string} */ id) => /** @type {Item} */ (shown.get(id));
  const list = new List(
    view,
    "Results",
    () => [
      {
        title: "Name",
        width: "2fr",
        cell: (id) => [icon(`${at(id).kind}s`), wrapped(at(id).name, text().toLowerCase())],
      },
      {
        title: "Where",
        cell: (id) =>
          h(
            "span",
            { class: "wrap hint" },
            `${at(id).kind} in ${at(id).environment || at(id).namespace}`,
          ),
      },
      { title: "Details", width: "2fr", minor: true, cell: (id) => cut(detailsOf(at(id)), "hint") },
    ],
    (id) => (location.hash = id),
  );
  const filters = h("div", { class: "contents" }),
    more = button("More results", () => ((max *= 10), read()), { hidden: true });
  const box = search(view, "Search everything");
  list.node.classList.add("tall");
  view.root.append(
    head("Search", "Configs, flags, secrets and services that you can read"),
    bar(box, filters),
    list.node,
    line(more),
  );

  function draw() {
    const kind = view.get("kind"),
      chosen = found.filter((x) => !kind || x.kind === kind);
    shown = new Map(chosen.flatMap((x) => x.items).map((x) => [homeOf(x), x]));
    list.partial = chosen.some((x) => x.more);
    more.hidden = !list.partial;
    /** @type {import("./parts.js").Choice[]} */
    const choices = found
      .filter((x) => x.items.length || x.kind === kind)
      .map((x) => [x.kind, [KINDS[x.kind], " ", hint(count(x.items.length), x.more && "+")]]);
    update(
      filters,
      choices.length > 0 &&
        segments("Kind", [["", "All"], ...choices], kind, (to) => view.set({ kind: to })),
    );
    list.show([...shown.keys()], () =>
      empty(
        found.length ? `No ${kind || "result"} for “${text()}”` : "Type a part of a name",
        "Flags are also found by description, owner and tag, and services by tag and address. " +
          "To search the values of configs, use the Configs view.",
      ),
    );
  }
  async function read() {
    const mine = ++asked;
    try {
      const pages = await Promise.all(
        (text() ? Object.keys(KINDS) : []).map(async (kind) => ({
          kind,
          ...(await searchServer({ kind, q: text() }, max)),
        })),
      );
      if (mine !== asked) return;
      found = pages;
      draw();
    } catch (e) {
      if (mine !== asked) return;
      found = [];
      draw();
      list.show([], () => failure(e, "the results", read));
    }
  }
  const soon = debounced(TYPING_MS, read);
  view.watch(["find"], () => ((max = FIRST), asked ? soon() : read()));
  view.watch(["kind"], draw);
  view.keys["/"]();
}
