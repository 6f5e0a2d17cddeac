// The entry point. index.d.ts documents the API, and the type checker compares this file with it.
"use strict";
const { EventEmitter } = require("node:events");
const { Cluster } = require("./cluster");
const { Config } = require("./config");
const { ConfmanError, RestartNeeded, wrap } = require("./errors");
const { invalid, refuseUnknown, resolveOptions } = require("./options");
const { Registration, Service } = require("./services");
const { Stream } = require("./stream");

class Client extends EventEmitter {
  // The fields are private, so that logging a Client prints no credentials.
  #cluster;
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

  /** @param {import("../index").Options} options */
  constructor(options) {
    super();
    this.#cluster = new Cluster(resolveOptions(options, process.env));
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
    const { cacheFile, environment, environmentLabel } = this.#cluster.settings;
    const cache = { path: options.cacheFile ?? cacheFile, environment: environmentLabel, prefix };
    /** @type {ConstructorParameters<typeof Config>[3]} */
    const subscribe = (s) =>
      this.#subscribe(environment ? { ...s, query: () => ({ ...s.query(), environment }) } : s);
    return Config.start(new Config(this, cache, validate, subscribe, this.#allItems));
  }

  /** @param {string} service @param {string} host @param {number} port
   * @param {import("../index").RegisterOptions} [options] */
  async register(service, host, port, options = {}) {
    this.#checkOpen();
    refuseUnknown(options, ["ttlSeconds", "id", "zone", "tags", "metadata", "background"]);
    const { ttlSeconds = 30, background = false, ...rest } = options;
    if (!Number.isInteger(ttlSeconds) || ttlSeconds < 1) {
      throw invalid("ttlSeconds must be a positive integer");
    }
    const ns = this.#cluster.settings.namespace || undefined;
    const body = { ...rest, service, host, port, ns, ttl_s: ttlSeconds };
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

  /** @param {string} name */
  async service(name) {
    this.#checkOpen();
    if (!name) throw invalid("the name of the service is empty");
    let started = this.#services.get(name);
    if (!started) {
      const ns = this.#cluster.settings.namespace;
      const service = new Service(this, name, ns, (s) => this.#subscribe(s), this.#allItems);
      started = Service.start(service).catch((error) => {
        this.#services.delete(name);
        throw wrap(`cannot look up service ${name}`, error);
      });
      this.#services.set(name, started);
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
    await Promise.all([...this.#streams].map((stream) => stream.close()));
    const results = await Promise.allSettled([...this.#registrations].map((r) => r.close()));
    this.#cluster.close();
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }
}

/** @type {typeof import("../index").createClient} */
const createClient = (options = {}) => new Client(options);

module.exports = { createClient, ConfmanError, RestartNeeded };
