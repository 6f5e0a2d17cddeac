// The client, which owns the subscriptions and registrations. index.d.ts documents it.
"use strict";
const { EventEmitter } = require("node:events");
const { resolveChoice } = require("./balancer");
const { Config } = require("./config");
const { ConfmanError, ConflictError, report, wrap } = require("./errors");
const { Flags } = require("./flags");
const { Locks } = require("./locks");
const { invalid, refuseUnknown } = require("./options");
const { Reporter } = require("./outcomes");
const { Registration, Service } = require("./services");
const { Store, checkOptions } = require("./store");
const { Stream } = require("./stream");

class Client extends EventEmitter {
  // The fields are private, so that logging a Client prints no credentials.
  #cluster;
  #store;
  #locks;
  #reporter;
  /** @type {{flags: Flags, started: Promise<Flags>} | undefined} */
  #flags;
  /** @type {Set<Stream>} */
  #streams = new Set();
  /** @type {Set<Registration>} */
  #registrations = new Set();
  /** @type {Map<string, Promise<Service>>} */
  #services = new Map();
  /** @type {Promise<void> | undefined} */
  #closing;
  /** An error of one subscription may quote a secret of another. */
  #allItems = (onlySecrets = false) =>
    [...this.#streams].flatMap((stream) => stream.subscriber.items?.(onlySecrets) ?? []);

  /** @param {import("./cluster").Cluster} cluster */
  constructor(cluster, reporter = new Reporter(cluster)) {
    super();
    this.#reporter = reporter;
    this.#cluster = cluster;
    this.#store = new Store(cluster, (error) => report(error, this));
    this.#locks = new Locks(cluster, this);
  }

  #checkOpen() {
    if (this.#closing) throw new ConfmanError("closed", "the client is closed");
  }

  /** @param {import("./stream").Subscriber} subscriber */
  #subscribe(subscriber) {
    const { cacheFile } = subscriber;
    if (cacheFile && [...this.#streams].some((other) => other.subscriber.cacheFile === cacheFile)) {
      throw invalid(`cache file ${cacheFile} is in use; pass another cacheFile to load`);
    }
    return new Stream(this.#cluster, this.#streams, subscriber);
  }

  /** The prefix may be left out.
   * @param {any[]} args */
  async load(...args) {
    this.#checkOpen();
    const hasPrefix = typeof args[0] !== "function";
    const [prefix = "", validate = (/** @type {unknown} */ tree) => tree, options = {}] =
      hasPrefix ? args : ["", ...args];
    refuseUnknown(options, ["cacheFile"]);
    if (typeof prefix !== "string" || typeof validate !== "function") {
      throw invalid("load takes an optional prefix and a function, such as schema.parse");
    }
    const cluster = this.#cluster;
    const cacheFile = options.cacheFile ?? cluster.settings.cacheFile;
    if (cluster.settings.cacheKey && cacheFile === undefined) {
      throw invalid("CONFMAN_CACHE_KEY_FILE needs CONFMAN_CACHE_FILE");
    }
    const source =
      { cluster, cacheFile, prefix: prefix.replace(/([^/])$/, "$1/"), reporter: this.#reporter };
    /** @type {ConstructorParameters<typeof Config>[3]} */
    const subscribe = (s) =>
      this.#subscribe({ ...s, query: () => ({ ...s.query(), ...cluster.environmentQuery() }) });
    return Config.start(new Config(this, source, validate, subscribe, this.#allItems));
  }

  /** @param {string} key */
  async get(key) {
    this.#checkOpen();
    return this.#store.get(key);
  }

  /** @param {string} key @param {any} value @param {import("../index").WriteOptions} [options] */
  async put(key, value, options = {}) {
    checkOptions(options, ["ifVersion", "changeLog"]);
    const { ifVersion, changeLog } = options;
    await this.transact([{ key, value, ifVersion }], { changeLog });
  }

  /** @param {string} key @param {import("../index").WriteOptions} [options] */
  async delete(key, options = {}) {
    checkOptions(options, ["ifVersion", "changeLog"]);
    const { ifVersion, changeLog } = options;
    try {
      await this.transact([{ key, delete: true, ifVersion }], { changeLog });
      return true;
    } catch (error) {
      // Without a condition, the only conflict is that there is nothing to delete.
      if (error instanceof ConflictError && ifVersion === undefined) return false;
      throw error;
    }
  }

  /** @param {readonly import("../index").Change[]} changes
   * @param {{changeLog?: string}} [options] */
  async transact(changes, options = {}) {
    this.#checkOpen();
    checkOptions(options, ["changeLog"]);
    await this.#store.transact(changes, options.changeLog);
  }

  /** @param {string} metric @param {number | boolean} value */
  track(metric, value) {
    this.#reporter.track(metric, undefined, value, (error) => report(error, this));
  }

  async flags() {
    this.#checkOpen();
    if (!this.#flags) {
      const flags =
        new Flags(this, this.#cluster, (s) => this.#subscribe(s), this.#allItems, this.#reporter);
      this.#flags = { flags, started: Flags.start(flags) };
    }
    return this.#flags.started;
  }

  /** @param {string} service @param {string} host @param {number} port
   * @param {import("../index").RegisterOptions} [options] */
  async register(service, host, port, options = {}) {
    this.#checkOpen();
    refuseUnknown(options,
      ["ttlSeconds", "id", "zone", "weight", "tags", "metadata", "background"]);
    const { ttlSeconds = 30, background = false, weight, ...rest } = options;
    if (!Number.isInteger(ttlSeconds) || ttlSeconds < 1) {
      throw invalid("ttlSeconds must be a positive integer");
    }
    const ns = this.#cluster.settings.namespace || undefined;
    const weights = weight === undefined ? undefined : { passing: weight };
    const body = { ...rest, service, host, port, ns, weights, ttl_s: ttlSeconds };
    /** @type {Registration} */
    const entry = new Registration(this.#cluster, body, () => this.#registrations.delete(entry));
    this.#registrations.add(entry);
    const intervalMs = (ttlSeconds * 1000) / 3;
    if (background) return Registration.startInBackground(entry, service, intervalMs, this);
    await Registration.start(entry, intervalMs, this).catch((error) => {
      throw wrap(`cannot register an instance of ${service}`, error);
    });
    this.#checkOpen();
    return entry;
  }

  /** @param {string} name @param {import("../index").ServiceOptions} [options] */
  async service(name, options = {}) {
    this.#checkOpen();
    if (!name) throw invalid("the name of the service is empty");
    const choice = resolveChoice(options);
    const key = JSON.stringify([name, choice]);
    let started = this.#services.get(key);
    if (!started) {
      const service =
        new Service(this, name, this.#cluster, choice, (s) => this.#subscribe(s), this.#allItems);
      started = Service.start(service).catch((error) => {
        this.#services.delete(key);
        throw wrap(`cannot look up service ${name}`, error);
      });
      this.#services.set(key, started);
    }
    return started;
  }

  /** @param {string} name @param {import("../index").LockOptions} [options] */
  async lock(name, options = {}) {
    this.#checkOpen();
    const { lock, holder } = await this.#locks.acquire(name, options);
    if (lock) return lock;
    throw new ConfmanError("lock_busy", `lock ${name} is held by ${holder?.value || "another"}`);
  }

  /** @param {string} name @param {Omit<import("../index").LockOptions, "timeoutMs">} [options] */
  async tryLock(name, options = {}) {
    this.#checkOpen();
    refuseUnknown(options, ["ttlMs", "value", "signal"]);
    return (await this.#locks.acquire(name, { ...options, timeoutMs: 0 })).lock;
  }

  /** @param {string} name @param {string} value
   * @param {Omit<import("../index").LockOptions, "value">} [options] */
  campaign(name, value, options = {}) {
    return this.lock(name, { ...options, value });
  }

  /** @param {string} name */
  async leader(name) {
    this.#checkOpen();
    return this.#locks.leader(name);
  }

  /** @param {string} name
   * @param {(leader: import("../index").Leader | undefined) => unknown} listener */
  observeLeader(name, listener) {
    this.#checkOpen();
    return this.#locks.observe(name, listener);
  }

  /** @param {string} method @param {string} path @param {string} [body] */
  async request(method, path, body) {
    this.#checkOpen();
    const cluster = this.#cluster;
    // A flag evaluation is a POST, but changes nothing.
    const once = !/^(GET|HEAD)$/i.test(method) && !path.startsWith("/ofrep/");
    const request = { method, path, body, once, identity: cluster.identity() };
    return cluster.failover(request, cluster.settings.timeoutMs).catch((error) => {
      throw wrap(`${method} ${path} failed`, error);
    });
  }

  close() {
    return (this.#closing ??= this.#close());
  }

  async #close() {
    const flags = this.#flags && Flags.close(this.#flags.flags);
    const locks = this.#locks.close();
    const outcomes = this.#reporter.close();
    await Promise.all([...this.#streams].map((stream) => stream.close()));
    const results = await Promise.allSettled([...this.#registrations].map((r) => r.close()));
    await Promise.all([flags, locks, outcomes]);
    this.#cluster.close();
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }
}

module.exports = { Client };
