// Keeps one subscription alive across members, over server-sent events.
"use strict";
const { backoff, decode, encodeQuery, readReply, sleep } = require("./cluster");
const {
  ConfmanError, ServerError, codeOf, messageOf, retryAfterOf, statusOf, wrap,
} = require("./errors");
const { parseJson } = require("./values");

/**
 * @typedef {import("./cluster").Endpoint} Endpoint
 * @typedef {object} Subscriber
 * @property {"view" | "services" | "flags"} kind the type of the messages that go to `handle`
 * @property {() => string} subject what is subscribed to, for messages
 * @property {() => Record<string, string>} query
 * @property {(message: any) => Promise<void>} handle calls `settle`; an error ends the connection
 * @property {(cause: ConfmanError) => Promise<void>} fallback starts without a server, or throws
 * @property {(error: ConfmanError) => void} report
 * @property {(error: unknown, isLasting: boolean) => Promise<void>} [refused] is told of a member
 *   that answers but does not deliver. With it, the start never fails.
 * @property {(cause: string) => void} [lost] is told when every member has failed after the start
 * @property {string} [cacheFile]
 * @property {(onlySecrets: boolean) => import("./values").Item[]} [items] what an error may quote
 * @property {() => Promise<void>} [finish] is awaited when the stream closes
 */

const TOO_OLD = "the server is older than release 0.5; upgrade it";
const RENEWED = new Error("the token was renewed");
const REFUSED_RETRY_MS = 5000;

/** Splits text into the data of server-sent events, however it is cut into chunks. */
class EventParser {
  constructor() {
    this.line = "";
    this.data = "";
  }

  /** @param {string} chunk */
  push(chunk) {
    const events = [];
    const lines = chunk.split("\n");
    lines[0] = this.line + lines[0];
    this.line = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("data:")) {
        this.data += `${line.slice(5)}\n`;
      } else if (this.data && !line.trim()) {
        events.push(this.data);
        this.data = "";
      }
    }
    return events;
  }
}

class Stream {
  /**
   * @param {import("./cluster").Cluster} cluster
   * @param {Set<Stream>} streams the client's open streams, which this one joins
   * @param {Subscriber} subscriber
   */
  constructor(cluster, streams, subscriber) {
    this.cluster = cluster;
    this.streams = streams;
    this.subscriber = subscriber;
    const slots = new Set([...streams].map((other) => other.slot));
    /** @type {number} See Cluster.identity. Only a subscription to configs has one. */
    this.slot = subscriber.kind === "view" ? 1 : 0;
    while (this.slot && slots.has(this.slot)) this.slot++;
    this.identity = this.slot ? cluster.identity(this.slot) : undefined;
    this.started = false;
    this.stop = new AbortController();
    this.connection = new AbortController();
    /** @type {{endpoint: Endpoint, path: string} | undefined} Where messages are posted. */
    this.mailbox = undefined;
    /** @type {Promise<void> | undefined} */
    this.closing = undefined;
    this.outage = newOutage();
    // Programs that use only flags have never had to close their client.
    this.holdsProcess = cluster.holdsProcess && subscriber.kind !== "flags";
    /** When the subscription lost its server, or Infinity while it has one. */
    this.lostAt = Infinity;
    /** Whether `handle` has had no message of this connection yet. */
    this.isFirstMessage = true;
    /** Whether the last connection was denied only because there are too many flags to send. */
    this.isOverLimit = false;
    /** Whether a member has said that its secrets are sealed. */
    this.foundSealed = false;
    /** @type {string | undefined} What the open connection was authorized with. */
    this.authorization = undefined;
    /** Whether the connection is being replaced for a renewed token, until its first message. */
    this.isMoving = false;
    /** @type {string | undefined} The server's name for what the subscriber has. */
    this.digest = undefined;
    this.move = () => {
      const isOutdated = cluster.tokens && this.authorization !== cluster.authorization;
      if (!isOutdated || !this.mailbox || this.closing) return;
      this.isMoving = true;
      this.connection.abort(RENEWED);
    };
    /** @type {(outcome?: Promise<void>) => void} */
    this.resolve = () => {};
    /** @type {Promise<void>} Settles when the start has succeeded or failed. */
    this.ready = new Promise((resolve) => (this.resolve = resolve));
  }

  start() {
    this.streams.add(this);
    this.cluster.tokens?.on("change", this.move);
    void this.run();
    return this.ready;
  }

  /** Whether every endpoint has failed since a member last answered. */
  get isUnavailable() {
    return this.outage.reported === "unavailable" && this.lostAt !== Infinity;
  }

  /** Like isUnavailable, but false if a member has answered, and failed only this subscription. */
  get isUnreachable() {
    return this.isUnavailable && !this.outage.answered;
  }

  /** Records the outcome of the start. Later calls do nothing.
   * @param {unknown} [error] */
  settle(error) {
    if (this.started) return;
    this.started = true;
    this.resolve(error ? this.close().then(() => Promise.reject(error)) : undefined);
  }

  /** @returns {Promise<void>} */
  close() {
    if (!this.closing) {
      this.stop.abort();
      this.closing = Promise.all([this.leave(), this.subscriber.finish?.()]).then(() => {
        this.isMoving = false;
        this.cluster.tokens?.off("change", this.move);
        this.connection.abort();
        this.streams.delete(this);
      });
      this.settle(new ConfmanError("closed", "the client is closed"));
    }
    return this.closing;
  }

  /** Announces an orderly shutdown. The server answers 202 until rollouts have stored it. */
  async leave() {
    const deadline = performance.now() + this.cluster.settings.timeoutMs;
    for (let left; this.slot && (left = deadline - performance.now()) > 0; await sleep(50)) {
      if (this.isMoving && (!this.mailbox || this.connection.signal.aborted)) continue;
      if ((await this.post({ type: "leave" }, left).catch(() => 0)) !== 202) return;
    }
  }

  /** @param {object} message */
  async post(message, limitMs = this.cluster.settings.timeoutMs) {
    if (!this.mailbox) throw new Error("the subscription is not connected");
    const { endpoint, path } = this.mailbox;
    const body = JSON.stringify(message);
    const request = { method: "POST", path, identity: this.identity, body };
    const reply = await this.cluster.exchange(endpoint, request, limitMs);
    decode(reply);
    return reply.status;
  }

  async run() {
    const { endpoints, preferred, settings } = this.cluster;
    const deadline = performance.now() + settings.timeoutMs;
    // An outage costs the start one timeout, however many services the application looks up.
    const other = !this.slot && [...this.streams].find((stream) => stream.isUnreachable);
    if (other) {
      this.outage.reported = "unavailable";
      this.lostAt = performance.now();
      const who = other.slot ? "the configs have" : "another subscription has";
      const cause = new ConfmanError("unavailable", `${who} found no server`);
      this.settle(await this.subscriber.fallback(cause));
    }
    for (let index = preferred; !this.closing || this.isMoving;) {
      const endpoint = endpoints[index % endpoints.length];
      const wait = await this.connect(endpoint).catch((e) => this.failed(endpoint, e, deadline));
      if (this.isMoving) continue;
      index++;
      await sleep(wait, this.stop.signal, this.holdsProcess);
    }
  }

  /** Handles a failed connection, and returns the delay before the next one.
   * @param {Endpoint} endpoint @param {unknown} error @param {number} deadline */
  async failed(endpoint, error, deadline) {
    const { outage, cluster } = this;
    this.isMoving &&= error === RENEWED;
    if (this.closing || this.isMoving) return 0;
    const { refused } = this.subscriber;
    const inStream = error instanceof ServerError && !error.status;
    const denied = codeOf(error) === "denied";
    const invalid = statusOf(error) === 400 || codeOf(error) === "unknown_environment";
    if (denied || invalid) this.digest = undefined; // the subscriber may drop its data
    this.foundSealed ||= codeOf(error) === "sealed";
    outage.answered ||= inStream;
    // A member without a leader may be the only one that answers.
    if (codeOf(error) !== "no_leader" && !(refused && denied)) cluster.avoid(endpoint);
    if (denied && inStream && (cluster.settings.user || cluster.tokens || refused) &&
      !outage.retried) {
      outage.retried = true;
      return backoff(1); // the credentials may have changed, which Cluster.send handles
    }
    if (refused && (denied || invalid)) {
      await refused(error, true);
      this.settle();
      Object.assign(outage, { failures: 0, causes: new Map() });
      const verb = denied ? "denied access to" : "refused";
      const context = `${endpoint.name} ${verb} ${this.subscriber.subject()}`;
      this.reportOnce(messageOf(error), wrap(context, error));
      return REFUSED_RETRY_MS;
    }
    if (inStream) await refused?.(error, false);
    outage.causes.set(endpoint.name, `${endpoint.name}: ${messageOf(error)}`);
    const wait = retryAfterOf(error) + backoff(++outage.failures);
    const attempts = cluster.endpoints.length;
    const causes = [...outage.causes.values()].join("; ");
    const unavailable = new ConfmanError("unavailable", `no server is available: ${causes}`);
    if (this.started && outage.failures > attempts) this.subscriber.lost?.(unavailable.message);
    if (denied) {
      const failure = wrap(`${endpoint.name} denied access to ${this.subscriber.subject()}`, error);
      this.settle(failure);
      this.reportOnce(messageOf(error), failure);
    } else if (!this.started && invalid) {
      this.settle(wrap(`${endpoint.name} refused the subscription`, error));
    } else if (!this.started) {
      // The start fails when every endpoint has been tried and the time is over.
      const left = deadline - performance.now();
      if (outage.failures < attempts) return 0;
      if (left > retryAfterOf(error)) return Math.min(wait, left);
      outage.reported = "unavailable";
      this.settle(await this.subscriber.fallback(unavailable).catch((failure) => failure));
    } else if (inStream) {
      this.reportOnce(codeOf(error), wrap(`${endpoint.name} ended the subscription`, error));
    } else if (outage.failures > attempts) { // the first ended a good connection
      this.reportOnce("unavailable", unavailable);
    }
    return wait;
  }

  /** @param {string} topic @param {ConfmanError} error */
  reportOnce(topic, error) {
    if (this.outage.reported !== topic && !this.closing) this.subscriber.report(error);
    this.outage.reported = topic;
  }

  /** Subscribes at one member. Throws why the connection ended, or returns the delay that a
   * member asks for when it shuts down.
   * @param {Endpoint} endpoint @returns {Promise<number>} */
  async connect(endpoint) {
    const connection = (this.connection = new AbortController());
    const limits = { now: this.cluster.settings.timeoutMs, subscribed: 60000 };
    const expire = () => {
      this.lostAt = Math.min(this.lostAt, performance.now() - limits.now);
      connection.abort(new Error(`no response for ${limits.now} ms`));
    };
    const watch = () => {
      const timer = setTimeout(expire, limits.now);
      return this.holdsProcess ? timer : timer.unref();
    };
    let watchdog = watch();
    // The numbers of flags are floating-point values, however large they are.
    const parse = this.subscriber.kind === "flags" ? JSON.parse : parseJson;
    this.isFirstMessage = true;
    this.isOverLimit = false;
    try {
      const parser = new EventParser();
      for await (const chunk of await this.subscribe(endpoint, connection.signal)) {
        clearTimeout(watchdog); // a slow listener is not silence
        for (const data of parser.push(chunk)) {
          const message = parse(data);
          if (this.closing && message.type !== "welcome") break; // leave needs the open connection
          if (message.type === "goodbye" && this.started) return Number(message.reconnect_ms) || 0;
          await this.receive(endpoint, message, limits);
        }
        watchdog = watch();
      }
      throw new Error("the connection was closed");
    } catch (error) {
      throw connection.signal.reason ?? error;
    } finally {
      this.mailbox = undefined;
      this.lostAt = Math.min(this.lostAt, performance.now());
      clearTimeout(watchdog);
      connection.abort();
    }
  }

  /** @param {Endpoint} endpoint @param {AbortSignal} signal
   * @returns {Promise<AsyncIterable<string>>} */
  async subscribe(endpoint, signal) {
    const { digest } = this;
    const query = { ...this.subscriber.query(), ...(digest ? { digest } : {}) };
    const path = `/v1/subscribe?${encodeQuery(query)}`;
    /** @type {import("./cluster").Request} */
    const request =
      { method: "GET", path, identity: this.identity, background: !this.holdsProcess };
    const response = await this.cluster.send(endpoint, request, signal);
    this.authorization = request.authorization;
    if (response.statusCode === 200) return response.setEncoding("utf8");
    const reply = await readReply(response);
    if (/unknown query parameter|topic must be/.test(reply.body)) throw new Error(TOO_OLD);
    decode(reply);
    throw new Error(`unexpected status ${reply.status}`);
  }

  /** @param {Endpoint} endpoint @param {any} message
   * @param {{now: number, subscribed: number}} limits how long the connection may be silent */
  async receive(endpoint, message, limits) {
    const { subscriber } = this;
    if (message.type === "welcome") {
      if (!message.digest) throw new Error(TOO_OLD);
      this.cluster.project = this.cluster.settings.project || (message.project ?? "");
      if (message.ping_ms > 0) limits.subscribed = Math.min(2 * message.ping_ms, 2 ** 31 - 1);
      this.mailbox = { endpoint, path: `/v1/subscribe/${encodeURIComponent(message.stream)}` };
      this.move(); // the token may have changed since the request was sent
    } else if (message.type === "denied") {
      this.isOverLimit = message.code === "answer_too_large";
      throw new ServerError(0, "denied", message.detail);
    } else if (message.type === "error") {
      const error = new ServerError(0, message.code, message.detail);
      if ("id" in message) throw error;
      subscriber.report(error); // the subscription continues
    } else if (message.type === subscriber.kind) {
      if (subscriber.kind === "view") { // so that requests also leave a member that is cut off
        this.cluster.preferred = this.cluster.endpoints.indexOf(endpoint);
      }
      const isFirst = !this.started;
      this.lostAt = Infinity;
      this.digest = undefined; // if the subscriber fails, nobody knows what it has
      await this.cluster.deliver(() => subscriber.handle(message));
      this.digest = message.digest;
      this.isFirstMessage = false;
      this.isMoving &&= this.connection.signal.aborted;
      // Lets the application add its listeners before the next message is handled.
      if (isFirst && this.started) await new Promise(setImmediate);
      limits.now = limits.subscribed;
      this.outage = newOutage();
    }
  }
}

/** The state of the failures since the last message that was handled. */
function newOutage() {
  return { failures: 0, causes: new Map(), reported: "", retried: false, answered: false };
}

module.exports = { Stream, EventParser };
