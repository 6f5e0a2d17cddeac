// A live, validated snapshot of the configs below a prefix.
"use strict";
const { EventEmitter } = require("node:events");
const { isDeepStrictEqual } = require("node:util");
const {
  Saver, dropWithdrawnSecrets, prefixOf, readCache, readSecrets, writeCache,
} = require("./cache");
const { ConfmanError, RestartNeeded, messageOf, report } = require("./errors");
const { Nest, redact } = require("./values");

/**
 * @typedef {import("./values").Item} Item
 * @typedef {import("./stream").Stream} Stream
 */

/** Shortens a message so that the acknowledgement fits the server's limit of 4,096 bytes.
 * @param {string} message */
const ackText = (message) =>
  [...message.slice(0, 1000).replace(/[\p{Cc}\p{Cs}]/gu, " ")].slice(0, 500).join("");

/** @param {Item | undefined} item */
const contentOf = (item) => item && [item.value, item.type === "bytes", item.unresolved];

/** @template T */
class Config extends EventEmitter {
  // The fields are private, so that logging a Config prints no secret.
  #current = /** @type {T} */ (undefined);
  /** The server's last state, which may have been refused. */
  #server = new Nest("");
  /** @type {Map<string, Item> | undefined} The source of the snapshot. */
  #running;
  /** @type {Set<string>} The keys in which the two may differ. */
  #touched = new Set();
  /** @type {Item[]} */
  #runningSecrets = [];
  /** @type {Item[]} The secrets that the application may have seen last. */
  #seenSecrets = [];
  #revision = 0;
  /** @type {{error?: string, restart?: string} | undefined} Why the last view was refused. */
  #verdict;
  #strictReads;
  #source;
  #validate;
  #client;
  #stream;
  #allItems;
  #saver = new Saver((cache) =>
    writeCache(cache, [...this.#running?.values() ?? []], this.#revision).catch(this.#onError));
  #onError = (/** @type {ConfmanError} */ error) => this.#report(error);

  /**
   * @param {EventEmitter} client
   * @param {{cluster: import("./cluster").Cluster, prefix: string, cacheFile?: string,
   *   reporter: import("./outcomes").Reporter}} source
   *   An empty prefix stands for that of the project.
   * @param {(configs: import("../index").Tree) => T | Promise<T>} validate
   * @param {(subscriber: import("./stream").Subscriber) => Stream} subscribe
   * @param {(onlySecrets?: boolean) => Item[]} allItems returns those of all subscriptions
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
      items: (onlySecrets) => (onlySecrets ? this.#seenSecrets
        : [...this.#seenSecrets, ...this.#server.items.values(), ...this.#running?.values() ?? []]),
      finish: () => this.#saver.close(),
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
    const isRepeated = isMoving && isFirstMessage;
    const before = isRepeated && this.#verdict ? new Map(this.#server.items) : undefined;
    if (warning && !isRepeated) this.#report(new ConfmanError("warning", warning));
    if (full || this.#server.prefix !== this.#prefix) {
      for (const key of this.#running?.keys() ?? []) this.#touched.add(key);
      this.#server = new Nest(this.#prefix, full ? [] : this.#server.items.values());
    }
    for (const item of configs) {
      this.#touched.add(item.key);
      this.#server.update(item);
    }
    if (this.#verdict && isDeepStrictEqual(before, this.#server.items)) {
      return this.#acknowledge(revision, this.#verdict);
    }
    const secrets = this.#runningSecrets;
    let error, restart, refusal;
    try {
      await this.#apply(this.#server, revision);
      this.#touched.clear();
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
    const { items, unresolved } = this.#server;
    if (this.#source.cacheFile && !refusal) {
      await this.#saver.save(this.#cache, items.size);
      // A rotated or deleted secret must not return after a crash.
      if (!isDeepStrictEqual(secrets, this.#runningSecrets)) await this.#saver.flush();
    } else if (this.#source.cacheFile && unresolved.size) {
      await this.#saver.flush(); // a later write would bring the secrets back
      await dropWithdrawnSecrets(this.#cache, unresolved).catch(this.#onError);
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

  /** Makes these configs the running state, or changes nothing and throws the reason.
   * @param {Nest} nest @param {number} revision */
  async #apply(nest, revision) {
    const running = this.#running ?? new Map();
    const secrets = [...nest.secrets];
    this.#seenSecrets = [...secrets, ...this.#runningSecrets];
    const hasChanged = (/** @type {string} */ key) =>
      !isDeepStrictEqual(contentOf(running.get(key)), contentOf(nest.items.get(key)));
    if (!this.#running || [...this.#touched].some(hasChanged)) {
      const tree = nest.tree();
      const before = this.#allItems(true); // another Config may replace a secret during a callback
      const validate = this.#validate;
      let step = "validation";
      try {
        const next = await validate(tree);
        if (next === undefined) throw new Error("the function must return the snapshot");
        step = "a change listener";
        await this.#swap(next);
      } catch (error) {
        if (error instanceof RestartNeeded && this.#running) {
          const keys = [...this.#touched].filter(hasChanged).sort().join(", ");
          throw new RestartNeeded(`a restart is needed to apply ${keys}`);
        }
        const all = [...new Set([...this.#seenSecrets, ...nest.items.values(), ...before,
          ...this.#allItems()])];
        const cause = all.some((item) => item.secret) ? undefined : error;
        throw new Error(`${step} failed: ${redact(messageOf(error), all)}`, { cause });
      }
    }
    for (const key of this.#touched) {
      const item = nest.items.get(key);
      if (item) running.set(key, item);
      else running.delete(key);
    }
    [this.#running, this.#runningSecrets, this.#revision] = [running, secrets, revision];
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
      for (const { key } of items) this.#touched.add(key);
      // Without its secrets, the application does not run that revision.
      await this.#apply(new Nest(this.#prefix, items), secrets.length ? 0 : revision);
    } catch (error) {
      const message = `${cause.message}; cannot start from ${file}: ${messageOf(error)}`;
      throw new ConfmanError(cause.code, message);
    }
    this.#report(new ConfmanError(cause.code, `${cause.message}; started from ${file}`));
  }
}

module.exports = { Config };
