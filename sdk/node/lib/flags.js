// The flags of a client: their subscription, cache file and counts, and the choice between the
// evaluator in the process, the server and a kept result.
"use strict";
const { EventEmitter } = require("node:events");
const { isDeepStrictEqual } = require("node:util");
const { Saver, readFlagsCache, writeFlagsCache } = require("./cache");
const { decode } = require("./cluster");
const { ConfmanError, messageOf, report, statusOf } = require("./errors");
const { offExit, onExit } = require("./exit");
const { isPlain } = require("./operands");
const { Remote, failure, questionOf } = require("./remote");
const { FlagSet } = require("./rules");
const { notify } = require("./values");

/**
 * @typedef {import("../index").Evaluation} Evaluation
 * @typedef {import("./remote").Question} Question
 * @typedef {{environment: string, full?: boolean, more?: boolean, warning?: string,
 *   shared?: Record<string, unknown>, flags: import("./rules").CompiledFlag[]}} Update
 */

const COUNTS_INTERVAL_MS = 60000;
const NAMES_PER_REPORT_MAX = 5000;
const SAVE_DELAY_MS = 2000;
const WARNINGS_MAX = 1000;
const NO_CONTEXT = Object.freeze({});

class Flags extends EventEmitter {
  /** @type {FlagSet | undefined} */
  #set;
  /** Whether the server evaluates all flags, because it sends no set. */
  #remoteOnly = false;
  /** Why there is no set yet. */
  #cause = "no server has answered";
  /** @type {import("../index").FlagStatus} */
  #status = { state: "error", cause: this.#cause };
  #environment = "";
  /** @type {Update[]} The messages of an update that is not complete. */
  #parts = [];
  /** @type {Map<string, number>} The counts that are not in the set. */
  #counts = new Map();
  /** @type {Map<string, Evaluation>} The results for the names that have had a warning. */
  #missing = new Map();
  /** @type {WeakSet<Function>} */
  #failedHooks = new WeakSet();
  #restored = false;
  #saver = new Saver((cache) => this.#write(cache));
  #saveFailed = false;
  #sending = Promise.resolve();
  /** Whether something was evaluated since the process last ran out of work. */
  #used = false;
  /** @type {NodeJS.Timeout | undefined} */
  #countsTimer;
  #client;
  #cluster;
  #allItems;
  #remote;
  #stream;
  #reporter;
  #onError = (/** @type {ConfmanError} */ error) => this.#report(error);

  /**
   * @param {EventEmitter} client @param {import("./cluster").Cluster} cluster
   * @param {(subscriber: import("./stream").Subscriber) => import("./stream").Stream} subscribe
   * @param {() => import("./values").Item[]} allItems returns the configs of the client
   * @param {import("./outcomes").Reporter} reporter
   */
  constructor(client, cluster, subscribe, allItems, reporter) {
    super();
    this.#reporter = reporter;
    this.#client = client;
    this.#cluster = cluster;
    this.#allItems = allItems;
    this.#remote = new Remote(cluster, (error) => this.#report(error), () => {
      if (cluster.settings.cacheFile) this.#saver.saveIn(this.#cache, SAVE_DELAY_MS);
    });
    this.#stream = subscribe({
      kind: "flags",
      subject: () => `the flags of ${cluster.environmentName()}`,
      cacheFile: this.#cache.path,
      query: () => ({ topic: "flags", ...cluster.environmentQuery() }),
      handle: (update) => this.#onUpdate(update),
      fallback: (cause) => this.#startFromCache(cause),
      refused: (error, isLasting) => this.#onRefusal(error, isLasting),
      lost: (cause) => this.#onLoss(cause),
      report: (error) => this.#report(error),
    });
  }

  get status() {
    return this.#status;
  }

  /** @param {import("../index").FlagStatus["state"]} state @param {string} [cause] */
  #setStatus(state, cause) {
    const isNew = state !== this.#status.state;
    this.#status = Object.freeze({ state, cause });
    if (!isNew) return;
    notify(this, "status", [this.#status], "flags", this.#allItems, (e) => this.#report(e));
  }

  /** @param {string} cause */
  #onLoss(cause) {
    this.#setStatus(this.#status.state === "error" ? "error" : "stale", cause);
  }

  /** @param {Flags} flags */
  static async start(flags) {
    // The subscription never keeps the process alive, but the wait for its start must.
    const hold = setInterval(() => {}, COUNTS_INTERVAL_MS);
    flags.#countsTimer = setInterval(() => flags.#sendCounts(), COUNTS_INTERVAL_MS).unref();
    onExit(flags.#beforeExit);
    await flags.#stream.start().finally(() => clearInterval(hold));
    return flags;
  }

  /** @param {Flags} flags */
  static async close(flags) {
    clearInterval(flags.#countsTimer);
    offExit(flags.#beforeExit);
    await Promise.all([flags.#stream.close(), flags.#saver.close(), flags.#sendCounts()]);
  }

  /** @param {string} name @param {object} [context] */
  enabled(name, context, defaultValue = false) {
    return /** @type {boolean} */ (this.#valueNow(name, context, "boolean") ?? defaultValue);
  }

  /** @param {string} name @param {any} defaultValue @param {object} [context] @returns {any} */
  value(name, defaultValue, context) {
    const type = (defaultValue ?? null) === null ? undefined : typeof defaultValue;
    return this.#valueNow(name, context, type) ?? defaultValue;
  }

  /** @param {string} name @param {object} [context] @param {string} [type] */
  async evaluate(name, context, type) {
    context ??= NO_CONTEXT;
    let result = this.#evaluateLocally(name, context);
    if ("body" in result) {
      const question = result;
      result = this.#canAsk && performance.now() >= this.#remote.stalledUntil
        ? await this.#remote.ask(question).catch((e) => this.#recall(question, messageOf(e)))
        : this.#recallAndRefresh(question);
    }
    return this.#finish(result, context, type);
  }

  /** @param {string} metric @param {object} context @param {number | boolean} value */
  track(metric, context, value) {
    this.#reporter.track(metric, context ?? NO_CONTEXT, value, this.#onError);
  }

  /** @param {string} name @param {object | undefined} context @param {string | undefined} type */
  #valueNow(name, context, type) {
    context ??= NO_CONTEXT;
    let result = this.#evaluateLocally(name, context);
    if ("body" in result) result = this.#recallAndRefresh(result);
    return this.#finish(result, context, type).value;
  }

  /** Returns the result, or else the question for the server.
   * @param {string} name @param {object} context @returns {Evaluation | Question} */
  #evaluateLocally(name, context) {
    this.#used = true;
    name = this.#fullName(name);
    if (typeof context !== "object" || !isPlain(context)) {
      return failure(name, "INVALID_CONTEXT", "the context must be a plain object");
    }
    const set = this.#set;
    if (set) {
      const flag = set.flags.get(name);
      const result = flag ? set.evaluate(flag, context) : this.#notFound(name);
      if (result) return result;
    } else if (!this.#remoteOnly) {
      return failure(name, "PROVIDER_NOT_READY", `the flags are not loaded: ${this.#cause}`);
    }
    try {
      return questionOf(name, context);
    } catch (error) {
      return failure(name, "INVALID_CONTEXT", `the context is not JSON: ${messageOf(error)}`);
    }
  }

  /** A flag that has exactly this name comes before the project's.
   * @param {string} name */
  #fullName(name) {
    const [{ project }, set] = [this.#cluster, this.#set];
    if (!project || set?.flags.has(name) || typeof name !== "string") return name;
    const isFull = set ? name.startsWith(`${project}.`) : name.includes(".");
    return isFull ? name : `${project}.${name}`;
  }

  /** Adds the short names of the project's flags.
   * @param {Flags} flags @param {readonly string[]} names */
  static withShortNames(flags, names) {
    const prefix = `${flags.#cluster.project}.`;
    const own = flags.#cluster.project ? names.filter((name) => name.startsWith(prefix)) : [];
    return [...new Set([...names, ...own.map((name) => name.slice(prefix.length))])];
  }

  /** @param {string} name */
  #notFound(name) {
    let result = this.#missing.get(name);
    if (result) return result;
    const message = `flag ${name} does not exist in ${this.#environment}, or may not be read`;
    result = failure(name, "FLAG_NOT_FOUND", message);
    if (this.#missing.size < WARNINGS_MAX) {
      this.#missing.set(name, result);
      this.#report(new ConfmanError("warning", message));
    }
    return result;
  }

  get #canAsk() {
    const stream = this.#stream;
    return !stream.closing && !stream.isUnavailable && performance.now() >= this.#remote.notBefore;
  }

  /** @param {Question} question */
  #recall(question, cause = "none is available") {
    const { flag } = question;
    const result = this.#remote.recall(question);
    if (result) this.#count(flag, 1);
    return result ?? failure(flag, "GENERAL", `flag ${flag} needs a server: ${cause}`);
  }

  /** @param {Question} question */
  #recallAndRefresh(question) {
    if (!this.#canAsk) return this.#recall(question);
    const { flag } = question;
    const result = this.#remote.recall(question);
    // The server counts the evaluations that it is asked for.
    if (!this.#remote.refresh(question) && result) this.#count(flag, 1);
    return result ?? failure(flag, "PROVIDER_NOT_READY",
      `flag ${flag} needs the server, which has not answered yet`);
  }

  /** Checks the type, and calls the hooks.
   * @param {Evaluation} result @param {object} context @param {string | undefined} type */
  #finish(result, context, type) {
    const { flag, value } = result;
    if (type && value !== undefined && typeof value !== type) {
      const message = `flag ${flag} has the type ${typeof value}, not ${type}`;
      result = failure(flag, "TYPE_MISMATCH", message, result.source);
    }
    if (this.listenerCount("evaluation")) this.#callHooks(result, context);
    return result;
  }

  /** @param {Evaluation} result @param {object} context */
  #callHooks(result, context) {
    notify(this, "evaluation", [result, context], "flags", this.#allItems, (error, hook) => {
      // A hook may fail a million times a second.
      if (!this.#failedHooks.has(hook)) this.#report(error);
      this.#failedHooks.add(hook);
    });
  }

  /** @param {ConfmanError} error */
  #report(error) {
    // Before the start has ended, the application has had no chance to add a listener.
    const deliver = () => report(error, this, this.#client);
    this.#stream.ready.then(deliver, deliver);
  }

  /** @param {Update} part */
  async #onUpdate(part) {
    const { isFirstMessage } = this.#stream;
    if (isFirstMessage) this.#parts = [];
    this.#parts.push(part);
    if (part.more) return;
    const parts = this.#parts.splice(0);
    const wasUsable = this.#set !== undefined;
    await this.#restore().catch(() => {});
    const changed = this.#apply({
      ...parts[0],
      shared: Object.fromEntries(parts.flatMap(({ shared = {} }) => Object.entries(shared))),
      flags: parts.flatMap(({ flags }) => flags),
    });
    // A new connection may have another key.
    if (changed.length || parts[0].full || isFirstMessage) await this.#save();
    this.#setStatus("ready");
    this.#stream.settle();
    const names = wasUsable ? changed : [...this.#set?.flags.keys() ?? []];
    if (!names.length) return;
    notify(this, "change", [Object.freeze(names)], "flags", this.#allItems, (e) => this.#report(e));
  }

  /** Returns the names of the flags that have changed.
   * @param {Update} update */
  #apply({ environment, full, shared = {}, flags }) {
    const set = (this.#set ??= new FlagSet());
    const changed = new Set();
    if (full && !isDeepStrictEqual(shared, set.sharedForms)) {
      set.setShared(shared);
      for (const name of set.flags.keys()) changed.add(name);
    }
    const gone = new Set(full ? set.flags.keys() : []);
    for (const form of flags) {
      const before = set.flags.get(form.name);
      if (form.deleted) {
        if (before) gone.add(form.name);
        continue;
      }
      gone.delete(form.name);
      if (isDeepStrictEqual(before?.form, form)) continue;
      this.#count(form.name, before?.count);
      set.setFlag(form);
      changed.add(form.name);
    }
    for (const name of gone) {
      this.#count(name, set.flags.get(name)?.count);
      set.flags.delete(name);
      changed.add(name);
    }
    this.#environment = environment ?? this.#environment;
    this.#remote.forget(changed);
    return [...changed];
  }

  /**
   * Handles a member that answers, but sends no flags.
   * @param {unknown} error @param {boolean} isLasting whether it refuses the subscription
   */
  async #onRefusal(error, isLasting) {
    this.#cause = messageOf(error);
    if (statusOf(error) === 401) return this.#onLoss(this.#cause);
    this.#remoteOnly = true;
    if (!isLasting) return;
    if (this.#stream.isOverLimit) this.#setStatus("ready");
    else this.#setStatus("error", this.#cause);
    await this.#restore().catch(() => {});
    if (!this.#set) return;
    this.#collectCounts();
    this.#set = undefined; // it would no longer follow changes
    await this.#save();
  }

  get #cache() {
    const { cacheFile } = this.#cluster.settings;
    return this.#cluster.cacheFile(cacheFile && `${cacheFile}.flags`);
  }

  /** Loads the cache file, once. Its kept results are of use even if a server answers. */
  async #restore() {
    if (this.#restored || !this.#cache.path) return;
    this.#restored = true;
    const { set, kept, project } = await readFlagsCache(this.#cache);
    this.#cluster.project ??= project;
    if (set) this.#apply({ ...set, full: true });
    else this.#remoteOnly = true;
    this.#remote.restore(kept);
  }

  /** @param {ConfmanError} cause */
  async #startFromCache(cause) {
    const { path } = this.#cache;
    this.#cause = cause.message;
    let outcome = path ? `flags started from cache file ${path}` : "flags are not loaded";
    await this.#restore().catch((error) => {
      outcome = `cannot start from cache file ${path}: ${messageOf(error)}`;
    });
    const message = `${cause.message}; ${outcome}`;
    this.#setStatus(this.#set || this.#remoteOnly ? "stale" : "error", message);
    this.#report(new ConfmanError(cause.code, message));
  }

  async #save() {
    const cache = this.#cache;
    if (cache.path) await this.#saver.save(cache, this.#set?.flags.size ?? 0);
  }

  /** @param {import("./cache").CacheFile} cache */
  async #write(cache) {
    const set = this.#set && {
      environment: this.#environment,
      shared: this.#set.sharedForms,
      flags: [...this.#set.flags.values()].map(({ form }) => form),
    };
    try {
      await writeFlagsCache(cache, set, this.#remote.save());
      this.#saveFailed = false;
    } catch (error) {
      if (!this.#saveFailed) this.#report(/** @type {ConfmanError} */ (error));
      this.#saveFailed = true;
    }
  }

  /** @param {string} name */
  #count(name, count = 0) {
    if (count) this.#counts.set(name, (this.#counts.get(name) ?? 0) + count);
  }

  #collectCounts() {
    for (const [name, flag] of this.#set?.flags ?? []) {
      this.#count(name, flag.count);
      flag.count = 0;
    }
  }

  #sendCounts() {
    return (this.#sending = this.#sending.then(async () => {
      this.#collectCounts();
      const [cluster, all] = [this.#cluster, [...this.#counts]];
      this.#counts.clear();
      const path = cluster.pathOf("/v1/flag-usage");
      while (all.length) {
        const counts = all.splice(0, NAMES_PER_REPORT_MAX);
        const body = JSON.stringify({ counts: Object.fromEntries(counts) });
        const request = { method: "POST", path, body, once: true, identity: cluster.identity() };
        await cluster.failover(request, cluster.settings.timeoutMs).then(decode).catch(() => {
          for (const [name, count] of counts) this.#count(name, count);
        });
      }
    }));
  }

  /** Without this, the flags of a script that never closes its client would look unused. */
  #beforeExit = () => {
    if (this.#used && !this.#stream.isUnavailable) void this.#sendCounts();
    this.#used = false;
  };
}

module.exports = { Flags };
