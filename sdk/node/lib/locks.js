// Locks and elections. An election is a lock whose holder has a value.
"use strict";
const { randomBytes } = require("node:crypto");
const { setMaxListeners } = require("node:events");
const { hostname } = require("node:os");
const { decode, sleep } = require("./cluster");
const {
  ConfmanError, codeOf, messageOf, report, retryAfterOf, statusOf, wrap,
} = require("./errors");
const { invalid, refuseUnknown } = require("./options");

/** @typedef {import("../index").Leader} Leader */

const OBSERVE_WAIT_MS = 30000;
const WAIT_MS_MAX = 60000;
/** The holder gives up before the server does, because their clocks may run at different rates. */
const SAFE_PART_OF_TTL = 0.9;

/** Whether a repetition of the request would fail too.
 * @param {unknown} error */
function isFinal(error) {
  const status = statusOf(error);
  return codeOf(error) === "level" || (status >= 400 && status < 500 && status !== 408 &&
    status !== 429);
}

/** @param {unknown} error @param {AbortSignal} signal */
const pause = (error, signal) => sleep(retryAfterOf(error) + 50 + Math.random() * 100, signal);

/** Aborts a controller with any of the signals, and returns the function that ends this.
 * @param {AbortController} controller @param {(AbortSignal | undefined)[]} signals */
function link(controller, ...signals) {
  const abort = () => signals.forEach((s) => s?.aborted && controller.abort(s.reason));
  for (const signal of signals) signal?.addEventListener("abort", abort);
  abort();
  return () => signals.forEach((signal) => signal?.removeEventListener("abort", abort));
}

/** @param {import("./cluster").Cluster} cluster @param {string} name @param {string} verb
 * @param {Record<string, string>} [query] */
function pathOf(cluster, name, verb, query = {}) {
  if (typeof name !== "string" || !name) throw invalid("the name of the lock is empty");
  const { project } = cluster.settings;
  const path = `/v1/locks/${encodeURIComponent(name)}${verb}`;
  return cluster.pathOf(path, project ? { ...query, project } : query);
}

/** Asks one member. After a temporary error, the next request goes to another.
 * @param {import("./cluster").Cluster} cluster @param {import("./cluster").Request} request
 * @param {number} limitMs @param {AbortSignal} signal */
async function ask(cluster, request, limitMs, signal) {
  const endpoint = cluster.endpoints[cluster.preferred];
  try {
    return decode(await cluster.exchange(endpoint, request, limitMs, signal));
  } catch (error) {
    if (!isFinal(error) && !signal.aborted) cluster.avoid(endpoint);
    throw error;
  }
}

/** One place in the queue of a lock. All of its requests may be repeated. */
class Place {
  /** @param {import("./cluster").Cluster} cluster @param {string} name @param {number} ttlMs */
  constructor(cluster, name, ttlMs) {
    this.cluster = cluster;
    this.name = name;
    this.ttlMs = ttlMs;
    this.stepMs = Math.min(ttlMs / 5, WAIT_MS_MAX);
    this.graceMs = Math.min(Math.max(this.stepMs, 1000), 5000);
    this.id = randomBytes(16).toString("hex");
    this.stop = new AbortController();
  }

  /** @param {string} verb @param {object} [fields] */
  request(verb, fields) {
    const body = JSON.stringify({ id: this.id, ...fields });
    const background = verb === ":renew" && !this.cluster.holdsProcess;
    return { method: "POST", path: pathOf(this.cluster, this.name, verb), body, background };
  }

  /** @param {string} verb @param {number} waitMs @param {object} [fields] */
  post(verb, waitMs, fields) {
    const request = this.request(verb, { ...fields, wait_ms: waitMs });
    return ask(this.cluster, request, waitMs + this.graceMs, this.stop.signal);
  }

  /** Returns the server's last answer, which has `held` unless the time is over.
   * @param {string} value @param {number} timeoutMs */
  async awaitTurn(value, timeoutMs) {
    const [end, { signal }] = [performance.now() + timeoutMs, this.stop];
    for (let failures = 0; ;) {
      signal.throwIfAborted();
      const sent = performance.now();
      const waitMs = Math.ceil(Math.max(Math.min(this.stepMs, end - sent), 0));
      try {
        const answer = await this.post(":acquire", waitMs, { ttl_ms: this.ttlMs, value });
        signal.throwIfAborted();
        failures = 0;
        const now = performance.now();
        // After a pause of this process, the answer may no longer be true.
        if (answer.held ? now < sent + this.ttlMs / 2 : now >= end) return { ...answer, sent };
      } catch (error) {
        signal.throwIfAborted();
        const isOver = ++failures >= this.cluster.endpoints.length && performance.now() >= end;
        if (isFinal(error) || isOver) throw wrap(`cannot acquire lock ${this.name}`, error);
        await pause(error, signal);
      }
    }
  }

  /** If no server answers, the TTL frees the place. */
  async leave() {
    this.stop.abort();
    await this.cluster.failover(this.request(":release"), this.graceMs).catch(() => {});
  }
}

class Lock {
  #place;
  #lost = new AbortController();
  #deadline = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** @type {Promise<void> | undefined} */
  #leaving;
  #onLeft;

  /** @param {Place} place @param {{token: number, fence: string, sent: number}} answer
   * @param {() => void} onLeft */
  constructor(place, { token, fence, sent }, onLeft) {
    this.name = place.name;
    this.token = token;
    this.fence = fence;
    this.#place = place;
    this.#onLeft = onLeft;
    this.#extend(sent);
    void this.#keep();
  }

  /** It reads the clock, because the timer is late after a pause of the process. */
  get held() {
    return !this.#place.stop.signal.aborted && performance.now() < this.#deadline;
  }

  get signal() {
    return this.#lost.signal;
  }

  /** @param {number} sent when the request was sent that the server has confirmed */
  #extend(sent) {
    this.#deadline = sent + SAFE_PART_OF_TTL * this.#place.ttlMs;
    clearTimeout(this.#timer);
    const expire = () => Lock.lose(this, "no server has renewed it in time");
    this.#timer = setTimeout(expire, this.#deadline - performance.now()).unref();
  }

  async #keep() {
    const place = this.#place;
    for (let waitMs = place.stepMs; this.held;) {
      const sent = performance.now();
      try {
        const { held } = await place.post(":renew", waitMs);
        if (!held) return Lock.lose(this, "it has expired, or was released by force");
        if (this.held) this.#extend(sent); // a late answer must not revive it
        waitMs = place.stepMs;
      } catch (error) {
        if (isFinal(error)) return Lock.lose(this, messageOf(error));
        waitMs = 0;
        await pause(error, place.stop.signal);
      }
    }
    return Lock.lose(this, "no server has renewed it in time");
  }

  /** The holder hears of the loss before the server can give the lock to another.
   * @param {Lock} lock @param {string} cause */
  static lose(lock, cause) {
    if (!lock.#place.stop.signal.aborted) {
      lock.#place.stop.abort();
      lock.#lost.abort(new ConfmanError("lock_lost", `lock ${lock.name} is lost: ${cause}`));
    }
    return lock.release();
  }

  release() {
    clearTimeout(this.#timer);
    return (this.#leaving ??= this.#place.leave().finally(this.#onLeft));
  }
}

/** The locks, waits and observers of a client. */
class Locks {
  /** @param {import("./cluster").Cluster} cluster
   * @param {import("node:events").EventEmitter} client */
  constructor(cluster, client) {
    this.cluster = cluster;
    this.client = client;
    this.closed = new AbortController();
    setMaxListeners(0, this.closed.signal);
    /** @type {Set<Lock>} */
    this.held = new Set();
    /** @type {Set<Promise<unknown>>} */
    this.waits = new Set();
  }

  /** Gives the lock, or else its holder when the time is over.
   * @param {string} name @param {import("../index").LockOptions} options */
  acquire(name, options) {
    refuseUnknown(options, ["ttlMs", "timeoutMs", "value", "signal"]);
    const { ttlMs = 15000, timeoutMs = Infinity, value = `${hostname()}:${process.pid}` } = options;
    pathOf(this.cluster, name, "");
    if (typeof ttlMs !== "number" || !(ttlMs >= 2000 && ttlMs <= 86400000)) {
      throw invalid("ttlMs must be between 2,000 (2 seconds) and 86,400,000 (a day)");
    }
    if (typeof timeoutMs !== "number" || !(timeoutMs >= 0)) {
      throw invalid("timeoutMs must be a number, 0 or more");
    }
    const place = new Place(this.cluster, name, Math.ceil(ttlMs / 1000) * 1000);
    const unlink = link(place.stop, this.closed.signal, options.signal);
    const wait = this.take(place, value, timeoutMs, unlink).finally(() => this.waits.delete(wait));
    this.waits.add(wait);
    return wait;
  }

  /** @param {Place} place @param {string} value @param {number} timeoutMs
   * @param {() => void} unlink @returns {Promise<{lock?: Lock, holder?: Leader}>} */
  async take(place, value, timeoutMs, unlink) {
    /** @type {Lock | undefined} */
    let lock;
    try {
      const answer = await place.awaitTurn(value, timeoutMs).finally(unlink);
      place.stop.signal.throwIfAborted();
      if (!answer.held) return { holder: answer.holder };
      lock = new Lock(place, answer, () => lock && this.held.delete(lock));
      this.held.add(lock);
      return { lock };
    } finally {
      if (!lock) await place.leave();
    }
  }

  /** @param {string} name */
  async leader(name) {
    const request = { method: "GET", path: pathOf(this.cluster, name, "") };
    return leaderOf(await this.cluster.retry(request).then(decode, (error) => {
      throw wrap(`cannot find the leader of ${name}`, error);
    }));
  }

  /** @param {string} name @param {(leader: Leader | undefined) => unknown} listener */
  observe(name, listener) {
    pathOf(this.cluster, name, "");
    const stop = new AbortController();
    const unlink = link(stop, this.closed.signal);
    void this.follow(name, listener, stop.signal).finally(unlink);
    return { close: () => stop.abort() };
  }

  /** @param {string} name @param {(leader: Leader | undefined) => unknown} listener
   * @param {AbortSignal} signal */
  async follow(name, listener, signal) {
    const { cluster, client } = this;
    const limitMs = OBSERVE_WAIT_MS + cluster.settings.timeoutMs;
    for (let token = -1, failures = 0; !signal.aborted;) {
      const query = { token: String(token), wait_ms: String(OBSERVE_WAIT_MS) };
      const path = pathOf(cluster, name, "", token < 0 ? {} : query);
      const request = { method: "GET", path, background: token >= 0 && !cluster.holdsProcess };
      let leader;
      try {
        leader = leaderOf(await ask(cluster, request, limitMs, signal));
        failures = 0;
      } catch (error) {
        if (signal.aborted) return;
        const failure = wrap(`cannot observe the leader of ${name}`, error);
        if (isFinal(error)) return report(failure, client);
        if (failures++ === cluster.endpoints.length) report(failure, client);
        await pause(error, signal);
        continue;
      }
      if (signal.aborted || token === (token = leader?.token ?? 0)) continue;
      try {
        await listener(leader);
      } catch (error) {
        const message = `a listener for the leader of ${name} failed: ${messageOf(error)}`;
        report(new ConfmanError("listener", message), client);
      }
    }
  }

  async close() {
    this.closed.abort(new ConfmanError("closed", "the client is closed"));
    await Promise.allSettled(this.waits);
    await Promise.all([...this.held].map((lock) => Lock.lose(lock, "the client is closed")));
  }
}

/** @param {{holder?: Leader | null}} answer @returns {Leader | undefined} */
const leaderOf = ({ holder }) =>
  (holder ? { value: holder.value ?? "", token: holder.token } : undefined);

module.exports = { Locks };
