// A live copy of the configs or flags of some environments. Each environment's own are read once;
// inheritance is worked out here.
import { get, peek, queryOf } from "./http.js";
import { grantedPrefixes } from "./rights.js";
import { subscribe } from "./stream.js";

const PAGE = 1000;
const POLL_MS = 5000;
export const LIST_MAX = 50000; // of one environment, until the user asks for all

// Browsers would resolve "." and ".." between slashes.
export const escapePath = (key) =>
  /(^|\/)\.\.?(\/|$)/.test(key)
    ? encodeURIComponent(key)
    : key.split("/").map(encodeURIComponent).join("/");
export const urlOf = (kind, key, environment, more = {}) =>
  `/v1/${kind === "flag" ? "flags" : "config"}/` +
  `${escapePath(key)}?${queryOf({ environment, ...more })}`;

/** A flag in the shape of a config. */
export const normalized = (kind, x, environment) =>
  kind === "flag"
    ? { ...x, key: x.name ?? x.flag, environment, type: "json", value: x.definition }
    : x;

/** The environment and those it inherits from, nearest first. */
export function chainOf(known, name) {
  const chain = [name];
  for (const at of chain) {
    const parent = known.find((x) => x.name === at)?.parent;
    if (parent && !chain.includes(parent)) chain.push(parent);
  }
  return chain;
}

export class Store {
  /**
   * changed(keys) is called after changes; the keys are those that others have just changed. Only
   * the names with one of the prefixes are read.
   */
  constructor(view, kind, known, changed, prefixes = [""]) {
    this.prefixes = prefixes;
    Object.assign(this, { view, kind, known, changed, touched: [] });
    this.limit = LIST_MAX;
    this.chains = new Map();
    this.sources = new Map(); // by environment: {items, loading, more, error, ends}
    view.onClose(() => this.sources.forEach((x) => x.ends.forEach((end) => end())));
    view.every(POLL_MS, () => this.readParents());
  }
  // A subscription to an environment's own values does not report a change of its parent.
  async readParents() {
    this.known = (await peek("/v1/environments"))?.items ?? this.known;
    const isCurrent = ([name, chain]) => chain.join("/") === chainOf(this.known, name).join("/");
    if ([...this.chains].every(isCurrent)) return;
    this.chains.clear();
    this.sorted = null;
    this.notify();
  }
  chain(environment) {
    if (!this.chains.has(environment))
      this.chains.set(environment, chainOf(this.known, environment));
    return this.chains.get(environment);
  }
  /** Starts to follow these environments and their ancestors, and returns their sources. */
  follow(names) {
    const all = [...new Set(names.flatMap((x) => this.chain(x)))];
    for (const name of all) if (!this.sources.has(name)) this.load(name);
    return all.map((x) => this.sources.get(x));
  }
  /** Reads again what was cut off or has failed, without a limit. */
  loadAll() {
    this.limit = Infinity;
    for (const [name, x] of this.sources) if (x.more || x.error) this.load(name);
    this.notify();
  }
  covers(key) {
    return this.prefixes.some((x) => key.startsWith(x));
  }
  own(key, environment) {
    return this.sources.get(environment)?.items.get(key);
  }
  /** What counts in an environment; its member "environment" says where it is set. */
  at(key, environment) {
    for (const name of this.chain(environment)) if (this.own(key, name)) return this.own(key, name);
  }
  /** The change that gives a key this value, for the review. */
  item(key, environment, to) {
    const parent = this.chain(environment)[1];
    return {
      kind: this.kind,
      key,
      environment,
      to,
      from: this.own(key, environment),
      inherited: parent && this.at(key, parent),
    };
  }
  keys(names) {
    if (this.sorted?.of !== String(names))
      this.sorted = {
        of: String(names),
        keys: [...new Set(this.follow(names).flatMap((x) => [...x.items.keys()]))].sort(),
      };
    return this.sorted.keys;
  }
  notify() {
    this.timer ||= setTimeout(() => {
      this.timer = 0;
      if (!this.view.closed) this.changed(this.touched.splice(0));
    }, 50);
  }
  // Returns the revision of the first page.
  async readPrefix(source, items, prefix) {
    const { kind } = this,
      environment = source.name;
    let next = "",
      revision;
    do {
      const page = await get(
        kind === "flag"
          ? `/v1/flags?${queryOf({ environment, prefix, own: true, stable: true, after: next })}`
          : `/v1/config?stable=true&` +
              `${queryOf({ environment, prefix, own: true, limit: PAGE, page_token: next })}`,
      );
      for (const x of page.items || page.flags)
        items.set(x.key ?? x.name, normalized(kind, x, environment));
      revision ??= page.revision;
      if (page.filtered) source.prefixes = grantedPrefixes(environment);
      next = page.next_page_token || page.next || "";
    } while (next && items.size < this.limit && !this.view.closed);
    source.more ||= Boolean(next);
    return revision;
  }
  async read(source, items) {
    const { kind } = this,
      environment = source.name;
    const revisions = this.prefixes.map((x) => this.readPrefix(source, items, x));
    const revision = Math.min(...(await Promise.all(revisions)));
    if (this.view.closed || this.sources.get(environment) !== source) return;
    // A subscription needs permission on its whole prefix.
    if (source.prefixes?.length === 0) this.connection(source, false);
    for (const prefix of source.prefixes || this.prefixes)
      source.ends.push(
        subscribe(
          { [kind === "flag" ? "flags" : "prefix"]: prefix, environment, own: true },
          revision,
          {
            changes: (all) =>
              all.forEach((x) => this.apply(items, normalized(kind, x, environment))),
            again: () => this.load(environment),
            state: (s) => this.connection(source, s === "live"),
          },
        ),
      );
  }
  // Without a WebSocket, as behind some proxies, the environment is read again and again.
  connection(source, live) {
    if (Boolean(source.polling) !== !live) this.notify();
    source.polling = !live;
    source.retry ||=
      !live &&
      setTimeout(() => {
        source.retry = 0;
        if (
          (source.polling || !source.ends.length) &&
          !this.view.closed &&
          this.sources.get(source.name) === source
        )
          this.load(source.name, true);
      }, POLL_MS);
  }
  async load(name, quietly = false) {
    const before = this.sources.get(name),
      items = new Map();
    const source = { name, items: before?.items || new Map(), loading: !quietly, ends: [] };
    source.polling = quietly;
    before?.ends.forEach((end) => end());
    this.sources.set(name, source);
    try {
      await this.read(source, items);
    } catch (e) {
      if (quietly) return this.connection(source, false); // the old rows stay
      source.error = e;
    }
    Object.assign(source, { items, loading: false });
    this.sorted = null;
    this.notify();
  }
  apply(items, item) {
    if (!this.covers(item.key)) return;
    if (item.staged) return; // editors work on stored values, not on what a rollout serves
    const known = items.get(item.key);
    if (known?.revision > item.revision || (this.kind === "flag" && item.key === "$evaluators"))
      return;
    if (item.deleted || !known) this.sorted = null;
    if (item.deleted) items.delete(item.key);
    else items.set(item.key, item);
    this.touched.push(item.key);
    this.notify();
  }
}
