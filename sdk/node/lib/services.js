// Service discovery: registrations with heartbeats, and live lists of instances.
"use strict";
const { EventEmitter } = require("node:events");
const { isDeepStrictEqual } = require("node:util");
const { Balancer } = require("./balancer");
const { readInstances, servicePath, writeInstances } = require("./cache");
const { backoff, decode, sleep } = require("./cluster");
const { ConfmanError, messageOf, report, retryAfterOf, statusOf, wrap } = require("./errors");
const { notify } = require("./values");

/** @typedef {import("../index").Instance} Instance */

class Registration {
  #cluster;
  #body;
  #id = "";
  #stop = new AbortController();
  /** @type {Promise<unknown>} Resolves when no further request can be made. */
  #running = Promise.resolve();
  /** @type {Promise<void> | undefined} */
  #closing;
  #onClosed;

  /** @param {import("./cluster").Cluster} cluster @param {object} body
   * @param {() => void} onClosed */
  constructor(cluster, body, onClosed) {
    this.#cluster = cluster;
    this.#body = JSON.stringify(body);
    this.#onClosed = onClosed;
  }

  /** @param {Registration} registration @param {number} intervalMs @param {EventEmitter} client */
  static start(registration, intervalMs, client) {
    const registered = registration.#register();
    const keepAlive = () => registration.#keepAlive(intervalMs, client);
    registration.#running = registered.then(keepAlive, registration.#onClosed);
    return registered;
  }

  /** @param {Registration} registration @param {string} service @param {number} intervalMs
   * @param {EventEmitter} client */
  static startInBackground(registration, service, intervalMs, client) {
    registration.#running = registration.#keepTrying(service, client)
      .then(() => registration.#keepAlive(intervalMs, client));
    return registration;
  }

  /** Resolves when the instance is registered, or the registration is closed.
   * @param {string} service @param {EventEmitter} client */
  async #keepTrying(service, client) {
    const cluster = this.#cluster;
    const request =
      { method: "POST", path: "/v1/register", identity: cluster.identity(), body: this.#body };
    for (let failures = 1, reported = -1; !this.#stop.signal.aborted; failures++) {
      try {
        this.#id = decode(await cluster.failover(request, cluster.settings.timeoutMs)).instance_id;
        return;
      } catch (error) {
        if (statusOf(error) !== reported) {
          report(wrap(`cannot register an instance of ${service}`, error), client);
        }
        reported = statusOf(error);
        await sleep(retryAfterOf(error) + backoff(failures), this.#stop.signal);
      }
    }
  }

  async #register() {
    this.#id = (await this.#cluster.call("/v1/register", this.#body)).instance_id;
  }

  /** Returns false if the server does not know the instance.
   * @param {string} path @param {number} [limitMs] */
  async #post(path, limitMs) {
    try {
      await this.#cluster.call(path, JSON.stringify({ instance_id: this.#id }), limitMs);
      return true;
    } catch (error) {
      if (statusOf(error) === 404) return false;
      throw error;
    }
  }

  /** @param {number} intervalMs @param {EventEmitter} client */
  async #keepAlive(intervalMs, client) {
    // A member that hangs must not use up the TTL.
    const limitMs = Math.min(intervalMs, this.#cluster.settings.timeoutMs);
    let [next, failing] = [performance.now() + intervalMs, false];
    for (;;) {
      await sleep(next - performance.now(), this.#stop.signal, this.#cluster.holdsProcess);
      if (this.#stop.signal.aborted) return;
      next = performance.now() + intervalMs;
      try {
        if (!(await this.#post("/v1/heartbeat", limitMs))) await this.#register();
        failing = false;
      } catch (error) {
        if (!failing) report(wrap(`the heartbeat of ${this.#id} failed`, error), client);
        failing = true;
        next = Math.max(next, performance.now() + retryAfterOf(error));
      }
    }
  }

  close() {
    this.#stop.abort();
    this.#closing ??= this.#running.then(async () => {
      try {
        if (this.#id) await this.#post("/v1/deregister");
      } catch (error) {
        throw wrap(`cannot deregister ${this.#id}`, error);
      } finally {
        this.#onClosed();
      }
    });
    return this.#closing;
  }
}

class Service extends EventEmitter {
  /** @type {Map<string, Instance>} */
  #known = new Map();
  #balancer;
  #name;
  #cluster;
  #cachePath;
  #hasAnswer = false;
  #client;
  #allItems;
  #stream;

  /**
   * @param {EventEmitter} client @param {string} name
   * @param {import("./cluster").Cluster} cluster
   * @param {Balancer["choice"]} choice
   * @param {(subscriber: import("./stream").Subscriber) => import("./stream").Stream} subscribe
   * @param {() => import("./values").Item[]} allItems returns the configs of the client
   */
  constructor(client, name, cluster, choice, subscribe, allItems) {
    super();
    const ns = cluster.settings.namespace;
    this.#cluster = cluster;
    this.#cachePath = servicePath(cluster.settings, name);
    this.#balancer = new Balancer(choice);
    this.#allItems = allItems;
    this.#name = name;
    this.#client = client;
    this.#stream = subscribe({
      kind: "services",
      subject: () => (ns ? `service ${name} in namespace ${ns}` : `service ${name}`),
      query: () => ({ topic: "services", service: name, ns }),
      handle: (message) => this.#onServices(message),
      fallback: (cause) => this.#startFromCache(cause),
      report: (error) => report(error, this, client),
    });
  }

  /** @param {Service} service */
  static async start(service) {
    await service.#stream.start();
    return service;
  }

  get instances() {
    return this.#balancer.instances;
  }

  pick() {
    if (!this.instances.length) {
      const message = `service ${this.#name} has no healthy instances`;
      throw new ConfmanError("no_instances",
        this.#hasAnswer ? message : `${message}: no server has answered yet`);
    }
    return this.#balancer.pick();
  }

  /** @param {Instance} instance */
  reportFailure(instance) {
    if (typeof instance?.id !== "string") {
      throw new ConfmanError("options", "reportFailure takes an instance that pick has returned");
    }
    this.#balancer.avoid(instance.id);
  }

  /** It never fails, so that the application starts, and the subscription keeps trying.
   * @param {ConfmanError} cause */
  async #startFromCache(cause) {
    const path = this.#cachePath;
    let outcome = "has no instances yet";
    try {
      const instances = path && await readInstances(this.#cluster.cacheFile(path), this.#name);
      if (instances) {
        this.#balancer.update(Object.freeze(instances));
        outcome = `started from cache file ${path}`;
      }
    } catch (error) {
      outcome += `; ${path} is not used: ${messageOf(error)}`;
    }
    const message = `${cause.message}; service ${this.#name} ${outcome}`;
    report(new ConfmanError(cause.code, message), this, this.#client);
  }

  /** @param {{full: boolean, up: Instance[], changed: Instance[], down: string[]}} message */
  async #onServices({ full, up, changed, down }) {
    if (full) this.#known.clear();
    for (const id of down) this.#known.delete(id);
    for (const instance of [...up, ...changed]) {
      const { id, host, port } = instance;
      const address = host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
      this.#known.set(id, { ...instance, address });
    }
    const list = [...this.#known.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
    const isNew = !isDeepStrictEqual(list, this.instances);
    this.#hasAnswer = true;
    if (isNew) this.#balancer.update(Object.freeze(list));
    if (this.#cachePath && (isNew || full)) {
      await writeInstances(this.#cluster.cacheFile(this.#cachePath), this.#name, list)
        .catch((error) => report(error, this, this.#client));
    }
    if (isNew) {
      notify(this, "change", [list], `service ${this.#name}`, this.#allItems,
        (error) => report(error, this, this.#client));
    }
    this.#stream.settle();
  }
}

module.exports = { Registration, Service };
