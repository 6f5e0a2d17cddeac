// A live, validated snapshot of the configs below a prefix.
"use strict";
const { EventEmitter } = require("node:events");
const { isDeepStrictEqual } = require("node:util");
const { dropWithdrawnSecrets, prefixOf, readCache, readSecrets, writeCache } = require("./cache");
const { ConfmanError, RestartNeeded, messageOf, report } = require("./errors");
const { nest, redact } = require("./values");

/**
 * @typedef {import("./values").Item} Item
 * @typedef {import("./stream").Stream} Stream
 */

/** Shortens a message so that the acknowledgement fits the server's limit of 4,096 bytes.
 * @param {string} message */
const ackText = (message) =>
  [...message.slice(0, 1000).replace(/[\p{Cc}\p{Cs}]/gu, " ")].slice(0, 500).join("");

/** Lists the configs that were added, changed or deleted.
 * @param {Item[]} before @param {Item[]} after */
function changedKeys(before, after) {
  const changed = new Map(before.map((item) => [item.key, item]));
  for (const item of after) {
    if (isDeepStrictEqual(changed.get(item.key)?.value, item.value)) changed.delete(item.key);
    else changed.set(item.key, item);
  }
  return [...changed.keys()].sort().join(", ");
}

/** @template T */
class Config extends EventEmitter {
  // The fields are private, so that logging a Config prints no secret.
  #current = /** @type {T} */ (undefined);
  /** @type {Map<string, Item>} The server's last state, which may have been refused. */
  #server = new Map();
  /** @type {Item[] | undefined} The source of the snapshot. */
  #running;
  /** @type {Item[]} The configs that the application may have seen last. */
  #seen = [];
  #revision = 0;
  /** @type {{error?: string, restart?: string} | undefined} Why the last view was refused. */
  #verdict;
  #strictReads;
  #source;
  #validate;
  #client;
  #stream;
  #allItems;
  #onError = (/** @type {ConfmanError} */ error) => this.#report(error);

  /**
   * @param {EventEmitter} client
   * @param {{cluster: import("./cluster").Cluster, prefix: string, cacheFile?: string,
   *   reporter: import("./outcomes").Reporter}} source
   *   An empty prefix stands for that of the project.
   * @param {(configs: import("../index").Tree) => T | Promise<T>} validate
   * @param {(subscriber: import("./stream").Subscriber) => Stream} subscribe
   * @param {() => Item[]} allItems returns the configs of all of the client's subscriptions
   */
  constructor(client, source, validate, subscribe, allItems) {
    super();
    const { cluster, cacheFile } = source;
    // For a key, the server fills in the project.
    const prefix = source.prefix || prefixOf(cluster.settings.project);
    this.#client = client;
    this.#source = source;
    this.#validate = validate;
    this.#allItems = allItems;
    this.#stream = subscribe({
      kind: "view",
      subject: () => `${this.#subject} in ${cluster.environmentName()}`,
      cacheFile,
      items: () => this.#seen,
      query: () => ({ prefix, resolve: "true", runs: String(this.#revision) }),
      handle: (view) => this.#onView(view),
      fallback: (cause) => this.#startFromCache(cause),
      report: (error) => this.#report(error),
    });
    this.#strictReads = this.#stream.cluster.settings.strictReads;
  }

  /** @template T @param {Config<T>} config */
  static async start(config) {
    await config.#stream.start();
    return config;
  }

  get #prefix() {
    return this.#source.prefix || prefixOf(this.#source.cluster.project);
  }

  get #subject() {
    return this.#prefix ? `prefix "${this.#prefix}"` : "the configs";
  }

  get #cache() {
    const { cluster, cacheFile, prefix } = this.#source;
    const isKnown = prefix || cluster.project !== undefined;
    return { ...cluster.cacheFile(cacheFile), prefix: isKnown ? this.#prefix : undefined };
  }

  get current() {
    if (this.#strictReads) this.#checkFresh();
    return this.#current;
  }

  #checkFresh() {
    const { lostAt, cluster: { settings: { timeoutMs } } } = this.#stream;
    if (lostAt === Infinity || performance.now() - lostAt <= timeoutMs) return;
    throw new ConfmanError("unavailable", `the configs of prefix "${this.#prefix}" may be ` +
      `stale: no server has been available for more than ${timeoutMs} ms`);
  }

  /** @param {string} metric @param {number | boolean} value */
  track(metric, value) {
    this.#source.reporter.track(metric, undefined, value, this.#onError);
  }

  close() {
    return this.#stream.close();
  }

  /** @param {ConfmanError} error */
  #report(error) {
    // Before the start has ended, the application has had no chance to add a listener.
    const deliver = () => report(error, this, this.#client);
    this.#stream.ready.then(deliver, deliver);
  }

  /** @param {{revision: number, full: boolean, configs: Item[], warning?: string}} view */
  async #onView({ revision, full, configs, warning }) {
    const { isMoving, isFirstMessage } = this.#stream;
    // After a renewed token, the server repeats what the application has already been told.
    const before = isMoving && isFirstMessage ? new Map(this.#server) : undefined;
    if (warning && !before) this.#report(new ConfmanError("warning", warning));
    if (full) this.#server.clear();
    for (const item of configs) {
      if (item.deleted) this.#server.delete(item.key);
      else this.#server.set(item.key, item);
    }
    if (this.#verdict && isDeepStrictEqual(before, this.#server)) {
      return this.#acknowledge(revision, this.#verdict);
    }
    const items = [...this.#server.values()];
    let error, restart, refusal;
    try {
      await this.#apply(items, revision);
    } catch (cause) {
      if (cause instanceof RestartNeeded) {
        restart = ackText(cause.message);
        refusal = cause;
      } else {
        error = ackText(messageOf(cause));
        const message = `revision ${revision} was refused: ${messageOf(cause)}`;
        refusal = new ConfmanError("refused", message, { cause: Object(cause).cause });
      }
    }
    if (this.#source.cacheFile) {
      const update = refusal ? dropWithdrawnSecrets : writeCache;
      await update(this.#cache, items, revision).catch((failure) => this.#report(failure));
    }
    this.#verdict = refusal && { error, restart };
    try {
      await this.#acknowledge(revision, { error, restart });
    } finally {
      if (!refusal) this.#stream.settle();
      else if (this.#stream.started) this.#report(refusal);
      else this.#stream.settle(await this.#startFromCache(refusal).catch((failure) => failure));
    }
  }

  /** @param {number} revision @param {{error?: string, restart?: string}} verdict */
  async #acknowledge(revision, verdict) {
    await this.#stream.post({ type: "ack", revision, ...verdict }).catch((failure) => {
      throw new Error(`cannot acknowledge revision ${revision}: ${messageOf(failure)}`);
    });
  }

  /** Makes items the running state, or changes nothing and throws the reason.
   * @param {Item[]} items @param {number} revision */
  async #apply(items, revision) {
    const prefix = this.#prefix;
    this.#seen = [...items, ...(this.#running ?? [])];
    const tree = nest(items, prefix);
    if (!this.#running || !isDeepStrictEqual(tree, nest(this.#running, prefix))) {
      const before = this.#allItems(); // another Config may replace a secret during a callback
      const validate = this.#validate;
      let step = "validation";
      try {
        const next = await validate(tree);
        if (next === undefined) throw new Error("the function must return the snapshot");
        step = "a change listener";
        await this.#swap(next);
      } catch (error) {
        if (error instanceof RestartNeeded && this.#running) {
          const keys = changedKeys(this.#running, items);
          throw new RestartNeeded(`a restart is needed to apply ${keys}`);
        }
        const all = [...new Set([...this.#seen, ...before, ...this.#allItems()])];
        const cause = all.some((item) => item.secret) ? undefined : error;
        throw new Error(`${step} failed: ${redact(messageOf(error), all)}`, { cause });
      }
    }
    this.#running = items;
    this.#revision = revision;
  }

  /** @param {T} next */
  async #swap(next) {
    const previous = this.#current;
    const notified = [];
    this.#current = next;
    try {
      for (const listener of this.rawListeners("change")) {
        await listener.call(this, next, previous);
        notified.push(listener);
      }
    } catch (error) {
      this.#current = previous;
      for (const listener of notified) {
        try {
          await listener.call(this, previous, next);
        } catch {
          const message = "a change listener failed to return to the previous configs";
          this.#report(new ConfmanError("listener", message));
        }
      }
      throw error;
    }
  }

  /** Sealing a server also locks the secrets that its clients have cached. */
  async #readSecrets() {
    const stored = await readSecrets(this.#cache);
    if (stored && this.#stream.foundSealed) throw new Error("the server is sealed");
    return stored;
  }

  /** @param {ConfmanError} cause */
  async #startFromCache(cause) {
    const cache = this.#cache;
    if (!cache.path || this.#strictReads) throw cause;
    let file = `cache file ${cache.path}`;
    const complete = await this.#readSecrets().catch((error) => {
      file += ` (${cache.path}.secrets is not used: ${messageOf(error)})`;
    });
    try {
      const { items, secrets, revision, project } = complete || await readCache(cache);
      const advice = cache.key ? "" : "; set CONFMAN_CACHE_KEY_FILE to cache them";
      if (secrets.length) file += ` (it lacks the secrets ${secrets.join(", ")}${advice})`;
      this.#source.cluster.project ??= project;
      // Without its secrets, the application does not run that revision.
      await this.#apply(items, secrets.length ? 0 : revision);
    } catch (error) {
      const message = `${cause.message}; cannot start from ${file}: ${messageOf(error)}`;
      throw new ConfmanError(cause.code, message);
    }
    this.#report(new ConfmanError(cause.code, `${cause.message}; started from ${file}`));
  }
}

module.exports = { Config };
