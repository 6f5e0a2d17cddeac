// A live copy of the configs or flags of some environments. Each environment's own are read once;
// inheritance is worked out here.
import { find, get, peek, queryOf } from "./http.js";
import { grantedPrefixes } from "./rights.js";
import { subscribe } from "./stream.js";

const FIRST_PAGE = 200,
  PAGE = 1000;
const POLL_MS = 5000;
const REREAD_MAX = 20; // changes; the subscription brings those of a larger write
const LIST_MAX = 50000; // of one environment, until the user asks for all

// Browsers would resolve "." and ".." between slashes.
export const escapePath = (key) =>
  /(^|\/)\.\.?(\/|$)/.test(key)
    ? encodeURIComponent(key)
    : key.split("/").map(encodeURIComponent).join("/");
export const urlOf = (kind, key, environment, more = {}) =>
  `/v1/${kind === "flag" || kind === "segment" ? `${kind}s` : "config"}/` +
  `${escapePath(key)}?${queryOf({ environment, ...more })}`;

/** A flag in the shape of a config. */
export const normalized = (kind, x, environment) =>
  kind === "flag" || kind === "segment"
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

/** @type {Set<Store>} those of the open view */
const stores = new Set();

/**
 * Reads what this page has written, because a subscription can be seconds behind. It never fails.
 * @param {{items?: {kind: string, key: string, environment: string}[], revision?: number}} done
 */
export async function showWritten({ items = [], revision }) {
  if (!revision || items.length > REREAD_MAX) return;
  await Promise.allSettled([...stores].flatMap((x) => items.map((y) => x.reread(y, revision))));
}

export class Store {
  /**
   * changed(keys) is called after changes; the keys are those that others have just changed. Only
   * the names with one of the prefixes are read. A lazy store reads only what `want` asks for, and
   * shows each page as it arrives.
   */
  constructor(view, kind, known, changed, prefixes = [""], lazy = false) {
    Object.assign(this, { prefixes, lazy });
    Object.assign(this, { view, kind, known, changed, touched: [] });
    this.wanted = new Map(prefixes.map((x) => [x, lazy ? 1 : LIST_MAX])); // how many, by prefix
    this.chains = new Map();
    this.sources = new Map(); // by environment: {items, cursors, loading, more, error, ends}
    this.newest = new Map(); // the same, but with the sources that are replacing others
    view.onClose(() => this.newest.forEach((x) => this.end(x)));
    stores.add(this);
    view.onClose(() => stores.delete(this));
    view.every(POLL_MS, () => this.readParents());
  }
  // A subscription to an environment's own values does not report a change of its parent.
  async readParents() {
    const shared = (await peek("/v1/environments"))?.items;
    if (shared) this.known = [...shared, ...this.known.filter((x) => x.own)];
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
  /** Reads everything, and tries again what has failed. */
  loadAll() {
    this.want("", Infinity);
    for (const [name, x] of this.sources) if (x.error) this.load(name);
    this.notify();
  }
  // The parts of a prefix that this store covers.
  within(prefix) {
    return this.covers(prefix) ? [prefix] : this.prefixes.filter((x) => x.startsWith(prefix));
  }
  /** Reads at least this many names with the prefix in each environment, if there are so many. */
  want(prefix, limit) {
    for (const x of this.within(prefix))
      if (!(this.wanted.get(x) >= limit)) this.wanted.set(x, limit);
    for (const source of this.newest.values()) this.read(source);
  }
  /**
   * The name up to which all of the sources have read the prefix, or undefined if they have read
   * all of it. Beyond this name, a missing value may only be unread.
   */
  horizon(sources, prefix) {
    const of = (source, part) => {
      const wider = [...source.cursors].filter(([x]) => part.startsWith(x)).map(([, c]) => c);
      const isPast = ({ next, last }) => !next || (last > part && !last.startsWith(part));
      if (source.error || wider.some(isPast)) return [];
      return ["", ...wider.map((c) => c.last)].sort().pop();
    };
    return sources.flatMap((x) => this.within(prefix).flatMap((part) => of(x, part))).sort()[0];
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
  // All pages of a prefix show the revision of its first page, which may be older than what the
  // subscription has delivered.
  async readPage(source, prefix) {
    const { kind } = this,
      { name: environment, items, deleted } = source;
    const { next, count = 0, last = "" } = source.cursors.get(prefix) || {},
      limit = this.lazy && !next ? FIRST_PAGE : PAGE,
      query = { environment, prefix, own: true, stable: true };
    const page = await get(
      kind === "flag"
        ? `/v1/flags?${queryOf({ ...query, after: next })}`
        : `/v1/config?${queryOf({ ...query, limit, page_token: next })}`,
    );
    const all = (page.items || page.flags).map((x) => normalized(kind, x, environment));
    for (const x of all)
      if (!deleted.has(x.key) && !(items.get(x.key)?.revision >= x.revision)) items.set(x.key, x);
    if (page.filtered) source.prefixes = grantedPrefixes(environment);
    source.cursors.set(prefix, {
      next: page.next_page_token || page.next,
      count: count + all.length,
      last: all.at(-1)?.key ?? last,
    });
    return page.revision;
  }
  due(source) {
    const isDue = ([x, limit]) =>
      (source.cursors.get(x)?.count ?? 0) < limit && this.horizon([source], x) !== undefined;
    return source.ended ? [] : [...this.wanted].filter(isDue).map(([x]) => x);
  }
  async read(source) {
    if (source.reading || !this.due(source).length) return;
    source.reading = true;
    try {
      for (let due; (due = this.due(source)).length; ) {
        const isFirst = !source.cursors.size;
        const revisions = await Promise.all(due.map((x) => this.readPage(source, x)));
        if (isFirst && !source.ended) this.subscribe(source, Math.min(...revisions));
        if (this.lazy && this.sources.get(source.name) === source) this.show(source);
      }
    } catch (e) {
      if (e.code === "compacted" && !source.ended) return this.load(source.name);
      source.error = e;
    }
    source.reading = false;
    if (source.ended) return;
    if (source.error && source.replaces) this.connection(source.replaces, false); // old rows stay
    else this.show(source);
  }
  show(source) {
    Object.assign(source, { loading: false, replaces: null });
    source.more = this.horizon([source], "") !== undefined;
    this.sources.set(source.name, source);
    this.sorted = null;
    this.notify();
  }
  subscribe(source, revision) {
    const { kind } = this,
      environment = source.name;
    // A subscription needs permission on its whole prefix.
    if (source.prefixes?.length === 0) this.connection(source, false);
    for (const prefix of source.prefixes || this.prefixes)
      source.ends.push(
        subscribe(
          { [kind === "flag" ? "flags" : "prefix"]: prefix, environment, own: true },
          revision,
          {
            changes: (all) => {
              for (const x of all) this.apply(source, normalized(kind, x, environment));
              source.heard = all.at(-1)?.revision;
            },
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
  end(source) {
    source.ended = true;
    source.ends.splice(0).forEach((end) => end());
  }
  // The old source is shown until the new one has been read.
  load(name, quietly = false) {
    const before = this.sources.get(name);
    const source = { name, items: new Map(), deleted: new Set(), cursors: new Map(), ends: [] };
    Object.assign(source, { loading: true, polling: quietly, replaces: quietly && before });
    if (before) this.end(this.newest.get(name));
    else this.sources.set(name, source);
    this.newest.set(name, source);
    this.read(source);
  }
  // Once the subscription has reached the write, the answer could bring back a deleted key.
  async reread({ kind, key, environment }, revision) {
    const behind = () =>
      [this.sources, this.newest]
        .map((x) => x.get(environment))
        .filter((x) => x && !(x.heard >= revision));
    if (kind !== this.kind || !behind().length) return;
    const now = await find(urlOf(kind, key, environment, { own: true, stable: true }));
    const item = now ? normalized(kind, now, environment) : { key, revision, deleted: true };
    for (const source of behind()) this.apply(source, item);
  }
  apply({ items, deleted, more, loading }, item) {
    if (!this.covers(item.key)) return;
    if (item.staged) return; // editors work on stored values, not on what a rollout serves
    const known = items.get(item.key);
    if (known?.revision > item.revision || (this.kind === "flag" && item.key === "$evaluators"))
      return;
    if (item.deleted || !known) this.sorted = null;
    if (item.deleted && (more || loading)) deleted.add(item.key);
    if (item.deleted) items.delete(item.key);
    else items.set(item.key, item);
    this.touched.push(item.key);
    this.notify();
  }
}
