// A real client whose requests are answered from memory. testing.d.ts documents it.
"use strict";
const { AsyncLocalStorage } = require("node:async_hooks");
const { setImmediate } = require("node:timers/promises");
const { Client } = require("./client");
const { Cluster, replay } = require("./cluster");
const { invalid, refuseUnknown, resolveOptions } = require("./options");
const { Reporter } = require("./outcomes");
const { encodeValue } = require("./store");
const { MemoryLocks } = require("./testing_locks");
const { parseJson, stringifyJson } = require("./values");

/** Has the cluster whose message the running code handles. */
const delivering = new AsyncLocalStorage();

/** @param {number} status @param {object} body */
const answer = (status, body) => replay({ status, headers: {}, body: stringifyJson(body) });

/** As in the server, bytes that are text become a string.
 * @param {any} value @param {string | undefined} type */
function stored(value, type) {
  const text = type === "bytes" ? Buffer.from(value, "base64").toString() : "\0";
  const isText = !text.includes("\0") && Buffer.from(text).toString("base64") === value;
  return isText ? { value: text } : { value, type };
}

/** One subscription's stream of events. */
class Feed {
  /** @param {() => object} read returns the whole state, as a message
   * @param {AbortSignal} signal */
  constructor(read, signal) {
    this.read = read;
    this.signal = signal;
    this.statusCode = 200;
    this.headers = {};
    this.last = "";
    /** @type {{text: string, done: (value?: unknown) => void}[]} */
    this.queue = [];
    /** @type {(value?: unknown) => void} */
    this.wake = () => {};
    /** @type {Promise<unknown>} Resolves when the client has handled all messages. */
    this.handled = Promise.resolve();
    signal.addEventListener("abort", () => {
      for (const { done } of this.queue.splice(0)) done();
      this.wake();
    });
    this.send(stringifyJson({ type: "welcome", stream: "s", resolve: true, restart: true,
      flags: true, digest: true, ping_ms: 2 ** 30 }));
  }

  /** @param {string} text */
  send(text) {
    this.handled = new Promise((done) => this.queue.push({ text, done }));
    this.wake();
  }

  /** Sends the state, if it has changed.
   * @param {number} revision */
  update(revision) {
    const state = this.read();
    if (this.last === (this.last = stringifyJson(state))) return;
    this.send(stringifyJson({ ...state, revision, full: true }));
  }

  /** The client asks for the next event only after it has handled the previous one. */
  async *setEncoding() {
    while (!this.signal.aborted) {
      if (this.queue.length) {
        yield `data: ${this.queue[0].text}\n\n`;
        this.queue.shift()?.done();
      } else {
        await new Promise((resolve) => (this.wake = resolve));
      }
    }
  }
}

class MemoryCluster extends Cluster {
  /** @param {string | undefined} project */
  constructor(project) {
    super(resolveOptions({ endpoints: ["memory"], project }, {}));
    this.locks = new MemoryLocks();
    this.holdsProcess = false;
    this.revision = 1;
    /** @type {Map<string, import("./values").Item & {version: number}>} */
    this.configs = new Map();
    /** @type {Map<string, import("./rules").CompiledFlag>} */
    this.flags = new Map();
    /** @type {Map<string, object[]>} */
    this.instances = new Map();
    /** @type {Map<string, any>} */
    this.registrations = new Map();
    /** @type {Set<Feed>} */
    this.feeds = new Set();
  }

  /** @type {Cluster["deliver"]} */
  deliver(handle) {
    return delivering.run(this, handle);
  }

  /** @type {Cluster["sendOnce"]} */
  async sendOnce(_, { method, path, body }, signal) {
    const { pathname, searchParams } = new URL(path, "http://memory");
    const [, route, rest] = /^(\/v1\/(?:config|subscribe|locks)\/|.*)(.*)/.exec(pathname) ?? [];
    const input = body ? parseJson(body) : {};
    switch (`${method} ${route}`) {
      case "GET /v1/subscribe":
        return /** @type {any} */ (this.subscribe(searchParams, signal));
      case "GET /v1/config/": {
        const item = this.configs.get(decodeURIComponent(rest));
        return answer(item ? 200 : 404, item ?? { code: "config_not_found", detail: "no config" });
      }
      case "POST /v1/txn": {
        const response = this.transact(input.changes);
        // A listener's write would wait for that listener.
        if (delivering.getStore() !== this) await this.settled();
        return response;
      }
      case "GET /v1/locks/":
      case "POST /v1/locks/": {
        const fields = { ...Object.fromEntries(searchParams), ...input };
        return answer(200, await this.locks.answer(rest, fields, signal));
      }
      case "POST /v1/register": {
        const id = `${input.service}/${input.id ?? `${input.host}:${input.port}`}`;
        const { weights, ...fields } = input;
        this.registrations.set(id, weights ? { ...fields, weight: weights.passing } : fields);
        this.publish();
        return answer(200, { instance_id: id });
      }
      case "POST /v1/deregister":
        this.registrations.delete(input.instance_id);
        this.publish();
        return answer(200, {});
      case "POST /v1/subscribe/":
      case "POST /v1/heartbeat":
      case "POST /v1/flag-usage":
        return answer(200, {});
      default:
        return answer(404, { code: "not_found", detail: `the test double has no ${pathname}` });
    }
  }

  /** @param {URLSearchParams} query @param {AbortSignal} signal */
  subscribe(query, signal) {
    const feed = new Feed(() => this.stateOf(query), signal);
    this.feeds.add(feed);
    signal.addEventListener("abort", () => this.feeds.delete(feed));
    feed.update(this.revision);
    return feed;
  }

  /** @param {URLSearchParams} query */
  stateOf(query) {
    const { topic, service, prefix } = Object.fromEntries(query);
    if (topic === "flags") {
      return { type: "flags", environment: "the test double", flags: [...this.flags.values()] };
    }
    if (topic === "services") {
      const registered = [...this.registrations.values()].filter((r) => r.service === service);
      const up = [...this.instances.get(service) ?? [], ...registered].map((instance) => {
        const { host, port, id = `${host}:${port}`, health = "passing", weight = 1, zone = "",
          tags = [], metadata = {} } = instance;
        return { id, host, port, health, weight, zone, tags, metadata };
      });
      return { type: "services", up, changed: [], down: [] };
    }
    const configs = [...this.configs.values()].filter(({ key }) => key.startsWith(prefix));
    return { type: "view", configs };
  }

  /** @param {(import("./values").Item & {op?: string, if_version?: number})[]} changes */
  transact(changes) {
    const versionOf = (/** @type {string} */ key) => this.configs.get(key)?.version ?? 0;
    if (new Set(changes.map(({ key }) => key)).size < changes.length) {
      return answer(400, { code: "key_duplicate", detail: "a key is changed twice" });
    }
    const stale = changes.find(({ key, op, if_version: wanted = versionOf(key) }) =>
      wanted !== versionOf(key) || (op === "delete" && !wanted));
    if (stale) {
      const detail = `${stale.key} has version ${versionOf(stale.key)}`;
      return answer(412, { code: "precondition", detail });
    }
    for (const { key, op, value, type } of changes) {
      if (op === "delete") this.configs.delete(key);
      else this.configs.set(key, { key, ...stored(value, type), version: versionOf(key) + 1 });
    }
    this.publish();
    return answer(200, {});
  }

  publish() {
    this.revision++;
    for (const feed of this.feeds) feed.update(this.revision);
  }

  async settled() {
    for (let seen = 0; seen !== this.revision;) { // a listener may write
      seen = this.revision;
      await Promise.all([...this.feeds].map((feed) => feed.handled));
      await setImmediate(); // lets errors reach their listeners
    }
  }
}

class Recorder extends Reporter {
  /** @type {import("../testing").TestOutcome[]} */
  tracked = [];

  /** @type {Reporter["keep"]} */
  keep(metric, context, value) {
    this.tracked.push(context ? { metric, context, value } : { metric, value });
  }
}

/** @type {typeof import("../testing").createTestDouble} */
const createTestDouble = (options = {}) => {
  refuseUnknown(options, ["project"]);
  const { project } = options;
  const cluster = new MemoryCluster(project);
  /** @param {string} name @param {string} separator */
  const fullName = (name, separator) =>
    (!project || name.startsWith(project + separator) ? name : project + separator + name);
  /** @param {unknown} value */
  const copy = (value) => parseJson(stringifyJson(value));
  const publish = () => {
    cluster.publish();
    return cluster.settled();
  };
  const recorder = new Recorder(cluster);
  return {
    client: new Client(cluster, recorder),
    tracked: recorder.tracked,
    async setConfig(key, value) {
      if (!key.startsWith("application/")) key = fullName(key, "/");
      if (value === undefined) cluster.configs.delete(key);
      else cluster.transact([{ key, ...copy(encodeValue(key, value)) }]);
      await publish();
    },
    async setFlag(name, value) {
      name = fullName(name, ".");
      if (value === undefined) {
        cluster.flags.delete(name);
      } else {
        const results = [{ value: copy(encodeValue(name, value).value), reason: "STATIC" }];
        cluster.flags.set(name, { name, results, rule: 0 });
      }
      await publish();
    },
    async setInstances(service, instances) {
      for (const instance of instances) {
        refuseUnknown(instance,
          ["host", "port", "id", "health", "weight", "zone", "tags", "metadata"]);
        if (typeof instance.host !== "string" || !Number.isInteger(instance.port)) {
          throw invalid(`an instance of ${service} needs a host and a port`);
        }
      }
      cluster.instances.set(service, copy(instances));
      await publish();
    },
    async loseLock(name) {
      const holder = cluster.locks.holder(name);
      if (!holder) throw invalid(`nobody holds lock ${name}`);
      await cluster.locks.takeAway(name, holder.id);
    },
    settled: () => cluster.settled(),
    get registrations() {
      return [...cluster.registrations.values()]
        .map(({ ttl_s: ttlSeconds, ...rest }) => ({ ...copy(rest), ttlSeconds }));
    },
  };
};

module.exports = { createTestDouble };
