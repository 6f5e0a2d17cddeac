// The grid shared by the config and flag views: environments as columns, filters, and a search that
// reports what it did not cover.
import { h, button, count, icon, plural } from "./dom.js";
import { openDrafts } from "./drafts.js";
import { environmentPicker, isLive, readable, shownEnvironments } from "./environments.js";
import { List } from "./list.js";
import {
  banner,
  bar,
  chip,
  empty,
  failure,
  hint,
  line,
  search,
  segments,
  update,
} from "./parts.js";
import { followRollouts } from "./rollout_marks.js";
import { prefixesOf } from "./scope.js";
import { Store } from "./store.js";
import { unsaved } from "./unsaved.js";
import { flatText } from "./value.js";

const BATCH = 2000; // configs of each environment that are read at a time

/**
 * @typedef {object} Options
 * @property {string} kind config or flag
 * @property {() => import("./list.js").Column[]} columns
 * @property {(key: string, environment: string) => any} open
 * @property {[string, string, (key: string) => any][]} filters value, label, test
 * @property {(key: string) => boolean} [accepts] applies the filters "owner" and "tag"
 * @property {(partial: boolean) => any} none the content to show if there are no readable items
 * @property {(text: string) => any} [unfound] an extra action for a search without results
 * @property {(keys: string[], isPartial: (prefix: string) => boolean) => any} drawn receives the
 *   matching keys, ignoring the prefix filter
 */

/** @type {(n: number, partial: boolean) => HTMLElement} */
export const tally = (n, partial) => hint(count(n), partial && "+");

export class Comparison {
  /** @param {import("./view.js").View} view @param {any[]} known @param {Options} options */
  constructor(view, known, options) {
    const { kind } = options;
    this.view = view;
    this.options = options;
    this.unlisted = /** @type {any} */ (known).more;
    this.names = readable(known, kind, view);
    this.shown = shownEnvironments(view, this.names);
    /**
     * Open drafts, by environment and key.
     * @type {Map<string, any[]>}
     */
    this.drafts = new Map();
    this.list = new List(
      view,
      kind === "flag" ? "Flags" : "Configs",
      options.columns,
      options.open,
    );
    const changed = (/** @type {string[]} */ keys) => {
      keys.forEach((key) => this.list.touch(key));
      this.draw();
    };
    // A flag's row depends on its prerequisites, so flags are read before any is shown.
    const lazy = kind === "config";
    this.store = new Store(view, kind, known, changed, prefixesOf(view.project, kind), lazy);
    this.list.onEnd = () => this.store.want(view.get("prefix"), this.list.ids.length + BATCH);
    this.rolloutOf = followRollouts(view, this.store, () => this.draw());
    this.filters = h("div", { class: "contents" });
    this.notice = h("div", { class: "group" });
    this.bar = bar(
      search(view, kind === "flag" ? "Search flags" : "Search keys and values"),
      this.filters,
      h(
        "span",
        { class: "end hint wide-only legend" },
        known.some((x) => x.parent) && `${kind === "flag" ? "Hollow" : "Grey"}: inherited`,
      ),
      environmentPicker(view, this.names),
    );
  }
  start() {
    // A link can name an environment that was created after the view opened.
    this.view.watch(["environment"], () => {
      if (!["", ...this.names].includes(this.view.get("environment")))
        queueMicrotask(() => dispatchEvent(new Event("viewstale")));
    });
    this.view.watch(
      ["find", "filter", "prefix", "show", "environment", "everywhere", "owner", "tag", "sort"],
      () => this.draw(),
    );
    this.view.listen({ topic: "drafts" }, async () => {
      this.drafts = await openDrafts(this.options.kind, this.view.project?.name);
      this.draw();
    });
  }
  /**
   * Returns the one of these environments on which a dialog opens: the one that the user has
   * opened, or the only column. Otherwise it avoids production, and prefers a
   * project's columns.
   * @param {string[]} names
   */
  firstShown(names) {
    const { project } = this.view,
      inView = this.shown.length > 1 ? this.view.get("environment") : this.shown[0];
    if (names.includes(inView)) return inView;
    const safe = names.filter((x) => !isLive(project, x)),
      choices = safe.length ? safe : names,
      shown = choices.filter((x) => this.shown.includes(x));
    return shown.find((x) => project?.environments.includes(x)) || shown[0] || choices[0];
  }
  /** Returns the two environments on which a promotion opens: the one in view, and the next. */
  promotion() {
    const names = this.shown.length > 1 ? this.shown : this.names,
      stages = names.filter((x) => x !== "default"),
      from = this.firstShown(stages.length > 1 ? stages : names),
      at = Math.min(names.indexOf(from), names.length - 2);
    return names.slice(at, at + 2);
  }

  find() {
    return this.view.get("find").trim().toLowerCase();
  }
  /** @param {string} key @param {string} environment */
  draftsOf(key, environment) {
    return this.drafts.get(`${environment}/${key}`) || [];
  }
  /**
   * Returns the badge for an unsaved edit, a rollout or an open draft.
   * @param {string} key @param {string} environment
   */
  marks(key, environment) {
    if (unsaved([this.options.kind, environment, key])) return chip("edited", "warn end");
    /** @type {(name: string, title: string, tone: string) => HTMLElement} */
    const badge = (name, title, tone) =>
      h(
        "span",
        { class: `chip ${tone} end`, title, role: "img", "aria-label": title },
        icon(name),
      );
    if (this.rolloutOf(key, environment)) return badge("rollouts", "In a rollout", "hold");
    return this.draftsOf(key, environment).length > 0 && badge("drafts", "Open draft", "accent");
  }
  /** @param {string} key */
  differs(key) {
    const values = this.shown.map((x) => this.store.at(key, x));
    return values.some(
      (x) =>
        x !== values[0] &&
        (!x || !values[0] || x.type !== values[0].type || flatText(x) !== flatText(values[0])),
    );
  }
  /** @param {any[]} sources */
  nothing(sources) {
    const { view, options } = this,
      text = view.get("find").trim();
    if (this.list.partial || sources.some((x) => x.loading))
      return h("p", { class: "empty hint" }, "Loading…");
    if (sources.every((x) => x.error))
      return failure(sources[0].error, `the ${options.kind}s of ${this.shown.join(", ")}`, () =>
        this.store.loadAll(),
      );
    const elsewhere = this.names.some((name) => !sources.some((x) => x.name === name));
    const filtered = view.get("filter") || view.get("owner") || view.get("tag"),
      narrowed = view.get("prefix") || filtered;
    const partly = sources.some((x) => x.error || x.prefixes);
    if (!text && !narrowed && !elsewhere) return options.none(partly);
    const where = [
      view.project && `the project ${view.project.name}`,
      view.get("prefix") && `below ${view.get("prefix")}`,
      elsewhere
        ? `in ${this.shown.join(", ")}`
        : this.unlisted
          ? `in the first ${this.names.length} environments`
          : "in all environments that you can read",
      filtered && "with the chosen filter",
    ]
      .filter(Boolean)
      .join(" ");
    return empty(
      text
        ? `No ${options.kind}${partly ? " that was read" : ""} contains “${text}”`
        : `No ${options.kind}s here`,
      `Searched ${where}.`,
      text && button("Clear the search", () => view.set({ find: "" })),
      (elsewhere || narrowed) &&
        button("Search everywhere", () =>
          view.set({ everywhere: "1", prefix: "", filter: "", owner: "", tag: "" }),
        ),
      text && options.unfound && options.unfound(text),
    );
  }
  /** @param {any[]} sources */
  notices(sources) {
    /** @type {(test: (source: any) => any) => string} */
    const named = (test) =>
      sources
        .filter(test)
        .map((x) => x.name)
        .join(", ");
    const failed = named((x) => x.error && x.error.status !== 403),
      denied = named((x) => x.error && x.error.status === 403),
      filtered = named((x) => x.prefixes && !x.error);
    const load = (/** @type {string} */ text) =>
      button(text, () => this.store.loadAll(), { class: "small" });
    update(
      this.notice,
      sources.some((x) => x.polling) &&
        hint(
          // Permissions on single keys allow no subscription.
          !named((x) => x.prefixes?.length === 0 && !x.error) && "Live updates are interrupted. ",
          "The list is read again every few seconds.",
        ),
      this.list.partial &&
        this.list.ids.length > 0 &&
        line(
          hint(`The first ${plural(this.list.ids.length, this.options.kind)} are listed.`),
          load("Read all"),
        ),
      failed ? banner("bad", `${failed} could not be read.`, load("Try again")) : null,
      filtered ? hint(`This list is partial: you can read only part of ${filtered}.`) : null,
      denied
        ? hint(`You cannot read ${denied}. What is set there or inherited from there is not shown.`)
        : null,
    );
  }
  draw() {
    const { view, store, options } = this,
      find = this.find();
    if (view.closed) return;
    this.shown = shownEnvironments(view, this.names);
    const searched = view.get("everywhere") ? this.names : this.shown;
    const prefix = view.get("prefix");
    // A search, a filter and an order are right only once they have seen every row.
    store.want("", find ? Infinity : BATCH);
    store.want(prefix, view.get("filter") || view.get("sort") ? Infinity : BATCH);
    /** @type {any[]} */
    const sources = store.follow(searched);
    /** @type {(item: any) => boolean} */
    const contains = (item) =>
      item && (item.text = item.text || flatText(item).toLowerCase()).includes(find);
    const loading = sources.some((x) => x.loading);
    /** @type {string[]} */
    const all = loading ? [] : store.keys(searched);
    const words = find.split(" ");
    const found = all.filter(
      (key) =>
        !find ||
        words.every((x) => key.toLowerCase().includes(x)) ||
        searched.some((x) => contains(store.at(key, x))),
    );
    const horizon = store.horizon(sources, prefix),
      partial = horizon !== undefined;
    const below = found.filter(
      (key) => key.startsWith(prefix) && !(key > horizon) && (options.accepts?.(key) ?? true),
    );
    /** @type {Options["filters"]} */
    const filters = [
      ["", "All", () => true],
      ["different", "Different", (key) => this.differs(key)],
      ...options.filters,
      [
        "drafts",
        "Drafts",
        (key) => this.drafts.size && this.shown.some((x) => this.draftsOf(key, x).length),
      ],
    ];
    const results = filters.map(([value, label, test]) => ({
      value,
      label,
      keys: below.filter(test),
    }));
    const chosen = results.find((x) => x.value === view.get("filter")) || results[0];
    const offered = results.filter(
      (x) => x.keys.length || (partial && !loading) || !x.value || x === chosen,
    );
    update(
      this.filters,
      segments(
        "Filter",
        offered.map(({ value, label, keys }) => [
          value,
          [label, (!partial || keys.length > 0) && [" ", tally(keys.length, partial)]],
        ]),
        chosen.value,
        (filter) => view.set({ filter }),
      ),
    );
    this.list.partial = partial;
    this.list.show(chosen.keys, () => this.nothing(sources));
    this.notices(sources);
    options.drawn(found, (folder) => store.horizon(sources, folder) !== undefined);
    const idle = !all.length && !loading && !partial;
    if (idle && searched.length < this.names.length) view.set({ everywhere: "1" });
  }
  /**
   * Returns the environment in which to open a key whose name was clicked.
   * @param {string} key @param {string} usual
   */
  environmentFor(key, usual) {
    return [usual, ...this.shown, ...this.names].find((x) => this.store.at(key, x)) || usual;
  }
}
