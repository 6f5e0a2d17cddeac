// The client, which owns the subscriptions and registrations. index.d.ts documents it.
"use strict";
const { EventEmitter } = require("node:events");
const { resolveChoice } = require("./balancer");
const { Config } = require("./config");
const { ConfmanError, ConflictError, report, wrap } = require("./errors");
const { Flags } = require("./flags");
const { invalid, refuseUnknown } = require("./options");
const { Registration, Service } = require("./services");
const { Store, checkOptions } = require("./store");
const { Stream } = require("./stream");

class Client extends EventEmitter {
  // The fields are private, so that logging a Client prints no credentials.
  #cluster;
  #store;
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
  #allItems = () => [...this.#streams].flatMap((stream) => stream.subscriber.items?.() ?? []);

  /** @param {import("./cluster").Cluster} cluster */
  constructor(cluster) {
    super();
    this.#cluster = cluster;
    this.#store = new Store(cluster, (error) => report(error, this));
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

  /**
   * @template T
   * @param {string} prefix
   * @param {(configs: import("../index").Tree) => T | Promise<T>} [validate]
   * @param {import("../index").LoadOptions} [options]
   */
  async load(prefix, validate = (tree) => /** @type {T} */ (tree), options = {}) {
    this.#checkOpen();
    refuseUnknown(options, ["cacheFile"]);
    if (typeof prefix !== "string" || typeof validate !== "function") {
      throw invalid("load takes a prefix and a function, such as schema.parse");
    }
    if (prefix && !prefix.endsWith("/")) prefix += "/";
    const cluster = this.#cluster;
    const cache = {
      path: options.cacheFile ?? cluster.settings.cacheFile,
      prefix,
      get environment() {
        return cluster.environmentLabel();
      },
    };
    /** @type {ConstructorParameters<typeof Config>[3]} */
    const subscribe = (s) =>
      this.#subscribe({ ...s, query: () => ({ ...s.query(), ...cluster.environmentQuery() }) });
    return Config.start(new Config(this, cache, validate, subscribe, this.#allItems));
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

  async flags() {
    this.#checkOpen();
    if (!this.#flags) {
      const flags = new Flags(this, this.#cluster, (s) => this.#subscribe(s), this.#allItems);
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
      const ns = this.#cluster.settings.namespace;
      const service =
        new Service(this, name, ns, choice, (s) => this.#subscribe(s), this.#allItems);
      started = Service.start(service).catch((error) => {
        this.#services.delete(key);
        throw wrap(`cannot look up service ${name}`, error);
      });
      this.#services.set(key, started);
    }
    return started;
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
    await Promise.all([...this.#streams].map((stream) => stream.close()));
    const results = await Promise.allSettled([...this.#registrations].map((r) => r.close()));
    await flags;
    this.#cluster.close();
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }
}

module.exports = { Client };
