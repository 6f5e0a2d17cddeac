// HTTP requests to the configured endpoints, with credentials, failover and retries.
"use strict";
const http = require("node:http");
const https = require("node:https");
const { Readable } = require("node:stream");
const { text } = require("node:stream/consumers");
const { ServerError, codeOf, retryAfterOf, statusOf } = require("./errors");
const { Tokens, claimsOf } = require("./tokens");

/**
 * @typedef {ReturnType<typeof import("./options").resolveOptions>} Settings
 * @typedef {Settings["endpoints"][0] & {agent: http.Agent}} Endpoint
 * @typedef {{method: string, path: string, identity?: string, body?: string, once?: boolean,
 *   background?: boolean, connected?: boolean, authorization?: string}} Request
 *   With `once`, it is not repeated after it has had a connection. With `background`, its socket
 *   does not keep the process alive. Sending it sets `connected` and `authorization`.
 * @typedef {import("../index").Reply} Reply
 * @typedef {Readable & {statusCode?: number, headers: Reply["headers"]}} Incoming
 */

const REFUSALS_BEFORE_PAUSE = 3;
const PASSWORD_PAUSE_MS = 10000;
/** After these errors of the server, a write has certainly not been applied. */
const NOT_APPLIED = ["no_leader", "leader_changed"];
const NOT_LOGGED_IN = "you are not logged in, or your login has ended; run `confman login`, or " +
  "set CONFMAN_TOKEN to a key of the project";

/** Returns a random delay below a limit that doubles from 100 ms to 5 s.
 * @param {number} failures */
const backoff = (failures) => Math.random() * Math.min(5000, 50 * 2 ** failures);

/** Resolves early if the signal aborts.
 * @param {number} ms @param {AbortSignal} [signal] @returns {Promise<void>} */
function sleep(ms, signal, holdsProcess = true) {
  return new Promise((resolve) => {
    const timer = setTimeout(wake, signal?.aborted ? 0 : Math.min(Math.max(ms, 0), 2 ** 31 - 1));
    if (!holdsProcess) timer.unref();
    function wake() {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    }
    signal?.addEventListener("abort", wake);
  });
}

/** @param {Record<string, string>} query */
const encodeQuery = (query) => new URLSearchParams(query).toString().replace(/\+/g, "%20");

/** @param {Incoming} response @returns {Promise<Reply>} */
async function readReply(response) {
  const { statusCode: status = 0, headers } = response;
  return { status, headers, body: await text(response) };
}

/** @param {Reply} reply @returns {Incoming} */
const replay = ({ status, headers, body }) =>
  Object.assign(Readable.from([body]), { statusCode: status, headers: { ...headers } });

/** Returns the JSON of a reply, or throws a ServerError for any status but 2xx.
 * @param {Reply} reply */
function decode({ status, headers, body }) {
  let result;
  try {
    result = JSON.parse(body);
  } catch {
    // A 204 has no body, and a proxy may answer with something else.
  }
  if (status >= 200 && status < 300) return result ?? {};
  const after = String(headers["retry-after"]);
  const retryAfterMs = /^\d+$/.test(after) ? Number(after) * 1000 : Date.parse(after) - Date.now();
  let detail = result?.detail ?? http.STATUS_CODES[status];
  // A refused write lists its reasons, such as the rules of a schema.
  for (const { key, pointer, detail: reason } of [result?.errors ?? []].flat().slice(0, 5)) {
    if (!reason || detail.includes(reason)) continue;
    detail += `; ${[key, pointer, reason].filter(Boolean).join(": ")}`;
  }
  throw new ServerError(status, result?.code ?? "unavailable", detail,
    retryAfterMs > 0 ? retryAfterMs : 0);
}

/** @param {boolean} secure @param {Settings["tls"]} tls */
function createAgent(secure, tls) {
  if (!secure) return new http.Agent({ keepAlive: true });
  // The agent's own cache forgets a session when a connection breaks, and ignores new certificates.
  const agent = new https.Agent({ keepAlive: true, maxCachedSessions: 0 });
  const connect = Object(agent).createConnection.bind(agent);
  /** @type {{context?: object, session?: Buffer}} */
  let last = {};
  return Object.assign(agent, {
    createConnection(/** @type {object} */ options) {
      const current = tls?.();
      const context = current?.secureContext;
      // A session keeps the certificates with which it began, so it ends with their context.
      const session = last.context === context ? last.session : undefined;
      return connect({ ...options, ...current, session })
        .on("session", (/** @type {Buffer} */ ticket) => (last = { context, session: ticket }));
    },
  });
}

class Cluster {
  /** @param {Settings} settings */
  constructor(settings) {
    this.settings = settings;
    this.authorization = settings.authorization();
    const { tokenSource, token, timeoutMs } = settings;
    this.tokens = tokenSource && new Tokens(tokenSource, token, timeoutMs);
    this.tokens?.on("change", () => (this.authorization = `Bearer ${this.tokens?.token}`));
    /** Whether subscriptions and registrations keep the process alive. */
    this.holdsProcess = true;
    /** @type {{authorization: string, refusals: number, notBefore: number, refusal?: Reply}} */
    this.throttle = { authorization: "", refusals: 0, notBefore: 0 };
    /** @type {Endpoint[]} */
    this.endpoints = settings.endpoints.map((endpoint) => ({
      ...endpoint,
      agent: createAgent(endpoint.secure, settings.tls),
    }));
    /** The index of the endpoint to try first. */
    this.preferred = Math.floor(Math.random() * this.endpoints.length);
    /** @type {string | undefined} Undefined until it is known, and "" if there is none. */
    this.project = settings.project || undefined;
  }

  /** Returns a cache file, with all that tells this application's from another's.
   * @param {string | undefined} path @returns {import("./cache").CacheFile} */
  cacheFile(path = "") {
    const { iss, sub } = claimsOf(this.authorization);
    const subject = sub ? `${iss ?? ""} ${sub}` : undefined;
    const { project, settings: { cacheKey: key } } = this;
    return { path, environment: this.environmentLabel(), project, subject, key };
  }

  /** The environment, for messages. A key may have any name, which does not show it. */
  environmentName() {
    const label = this.environmentLabel();
    if (!this.settings.environment && this.cacheFile().subject) return "the token's environment";
    return label.startsWith("key:") ? "the key's environment" : `environment ${label}`;
  }

  /** It names a project's key, so that no application starts with the cache file of another. */
  environmentLabel() {
    const key = /^Bearer cmk_([^_]+--[^_]+)_/.exec(this.authorization);
    return this.settings.environment || (key ? `key:${key[1]}` : "default");
  }

  /** @returns {Record<string, string>} */
  environmentQuery() {
    const { environment } = this.settings;
    return environment ? { environment } : {};
  }

  /** Adds parameters and the environment to a path.
   * @param {string} path @param {Record<string, string>} [query] */
  pathOf(path, query) {
    const text = encodeQuery({ ...query, ...this.environmentQuery() });
    return text ? `${path}?${text}` : path;
  }

  /**
   * Returns the X-Confman-Client header. The server counts only one connection for each instance,
   * so every further subscription to configs has a slot that is appended to the instance.
   */
  identity(slot = 1) {
    const { name, instance, labels } = this.settings;
    const own = slot > 1 ? `${instance}#${slot}` : instance;
    return `${encodeURIComponent(name)}; instance=${encodeURIComponent(own)}${labels}`;
  }

  /**
   * @param {Endpoint} endpoint @param {Request} request
   * @param {AbortSignal} signal @returns {Promise<Incoming>}
   */
  sendOnce(endpoint, request, signal) {
    const { method, path, identity, body } = request;
    /** @type {http.OutgoingHttpHeaders} */
    const headers = {};
    if (body) headers["content-type"] = "application/json";
    if (identity) headers["x-confman-client"] = identity;
    if (identity) headers["x-confman-acks"] = "applied";
    request.authorization = this.authorization;
    if (this.authorization) headers.authorization = this.authorization;
    const { environment, project } = this.settings;
    if (project) headers["x-confman-project"] = project;
    if (environment && (project || path.startsWith("/ofrep/"))) {
      headers["x-confman-environment"] = environment;
    }
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      const options = { ...endpoint.address, agent: endpoint.agent, method, path, headers };
      const outgoing = (endpoint.secure ? https : http).request(options);
      let answered = false;
      // The `signal` option would also destroy the socket after another request has reused it.
      const abort = () => outgoing.destroy(signal.reason);
      signal.addEventListener("abort", abort);
      outgoing.on("close", () => signal.removeEventListener("abort", abort));
      outgoing.on("socket", (socket) => {
        if (request.background) socket.unref();
        const connected = () => (request.connected = true);
        if (outgoing.reusedSocket) connected();
        else socket.once(endpoint.secure ? "secureConnect" : "connect", connected);
      });
      outgoing.on("response", (response) => {
        answered = true;
        resolve(response);
      });
      outgoing.on("error", (/** @type {NodeJS.ErrnoException} */ error) => {
        const wasIdle = !answered && outgoing.reusedSocket && error.code === "ECONNRESET";
        if (wasIdle && !request.once) resolve(this.sendOnce(endpoint, request, signal));
        else reject(error);
      });
      outgoing.end(body);
    });
  }

  /**
   * Keeps the client below the server's limit on wrong passwords. During a pause, it repeats the
   * server's last refusal instead of sending the request.
   * @param {Endpoint} endpoint @param {Request} request
   * @param {AbortSignal} signal @returns {Promise<Incoming>}
   */
  async sendThrottled(endpoint, request, signal) {
    if (this.throttle.authorization !== this.authorization) {
      this.throttle = { authorization: this.authorization, refusals: 0, notBefore: 0 };
    }
    const { throttle } = this; // a late answer must not count for a newer password
    if (throttle.refusal && throttle.refusals >= REFUSALS_BEFORE_PAUSE &&
      performance.now() < throttle.notBefore) return replay(throttle.refusal);
    throttle.notBefore = performance.now() + PASSWORD_PAUSE_MS; // only one request follows a pause
    let notBefore = 0;
    try {
      const response = await this.sendOnce(endpoint, request, signal);
      const { statusCode: status = 0 } = response;
      const checked = /^\/(v1|ofrep)\//.test(request.path); // /health ignores the password
      if (checked && (status < 300 || status === 403 || status === 404)) throttle.refusals = 0;
      if (status !== 401) return response;
      const reply = await readReply(response);
      if (/"code":\s*"auth_failed"/.test(reply.body)) {
        throttle.refusals++;
        throttle.refusal = reply;
        notBefore = performance.now() + PASSWORD_PAUSE_MS;
      }
      return replay(reply);
    } finally {
      throttle.notBefore = notBefore;
    }
  }

  /** If the token is refused, it asks the source, and tries once more if that has another token.
   * @param {Tokens} tokens @param {Endpoint} endpoint @param {Request} request
   * @param {AbortSignal} signal @returns {Promise<Incoming>} */
  async sendWithToken(tokens, endpoint, request, signal) {
    await tokens.current();
    const response = await this.sendOnce(endpoint, request, signal);
    if (response.statusCode !== 401) return response;
    const refusal = await readReply(response);
    if (request.authorization === this.authorization) await tokens.renew().catch(() => {});
    if (request.authorization === this.authorization) return replay(refusal);
    request.connected = false;
    return this.sendOnce(endpoint, request, signal);
  }

  /** Makes an authenticated request to one member.
   * @param {Endpoint} endpoint @param {Request} request @param {AbortSignal} signal */
  async send(endpoint, request, signal) {
    const response = await this.sendWithCredentials(endpoint, request, signal);
    if (response.statusCode !== 401 || !this.settings.needsLogin) return response;
    const body = JSON.stringify({ code: "auth_failed", detail: NOT_LOGGED_IN });
    return replay({ ...await readReply(response), body });
  }

  /**
   * If a password is refused, it tries once more, because the password file or the server's users
   * may just have changed.
   * @param {Endpoint} endpoint @param {Request} request @param {AbortSignal} signal
   */
  async sendWithCredentials(endpoint, request, signal) {
    if (this.tokens) return this.sendWithToken(this.tokens, endpoint, request, signal);
    if (!this.settings.user) return this.sendOnce(endpoint, request, signal);
    const response = await this.sendThrottled(endpoint, request, signal);
    if (response.statusCode !== 401) return response;
    this.authorization = this.settings.authorization();
    return this.sendThrottled(endpoint, request, signal);
  }

  /** Sends a request to one member and reads the reply, within a time limit.
   * @param {Endpoint} endpoint @param {Request} request @param {number} limitMs
   * @param {AbortSignal} [signal] */
  async exchange(endpoint, request, limitMs, signal) {
    signal?.throwIfAborted();
    const controller = new AbortController();
    const expire = () => controller.abort(new Error(`no response for ${Math.round(limitMs)} ms`));
    const timer = setTimeout(expire, limitMs);
    if (request.background) timer.unref();
    const abort = () => controller.abort(signal?.reason);
    signal?.addEventListener("abort", abort);
    try {
      return await readReply(await this.send(endpoint, request, controller.signal));
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  }

  /** Makes the next request start after an endpoint that failed.
   * @param {Endpoint} endpoint */
  avoid(endpoint) {
    const { endpoints, preferred } = this;
    if (endpoints[preferred] === endpoint) this.preferred = (preferred + 1) % endpoints.length;
  }

  /** Tries each endpoint once, until one is able to answer.
   * @param {Request} request @param {number} limitMs */
  async failover(request, limitMs) {
    const { endpoints, preferred } = this;
    for (let tried = 1; ; tried++) {
      const index = (preferred + tried - 1) % endpoints.length;
      try {
        const reply = await this.exchange(endpoints[index], request, limitMs);
        if (reply.status >= 500) decode(reply);
        return reply;
      } catch (error) {
        this.avoid(endpoints[index]);
        if (NOT_APPLIED.includes(codeOf(error))) request.connected = false;
        if (tried === endpoints.length || (request.once && request.connected)) throw error;
      }
    }
  }

  /** Posts a request that may be repeated, and returns the JSON of the reply.
   * @param {string} path @param {string} body @param {number} [limitMs] */
  async call(path, body, limitMs) {
    return decode(await this.retry({ method: "POST", path, body }, limitMs));
  }

  /** Returns a successful reply. It retries for up to `limitMs` while the cluster is unavailable.
   * @param {Request} request */
  async retry(request, limitMs = this.settings.timeoutMs) {
    const deadline = performance.now() + limitMs;
    request.identity = this.identity();
    for (let failures = 1; ; failures++) {
      try {
        const reply = await this.failover(request, limitMs);
        decode(reply);
        return reply;
      } catch (error) {
        const status = statusOf(error);
        const wait = retryAfterOf(error) + backoff(failures);
        if (status === 429) request.connected = false;
        const permanent = (status > 0 && status < 500 && status !== 429) ||
          (request.once && request.connected);
        if (permanent || performance.now() + wait > deadline) throw error;
        await sleep(wait);
      }
    }
  }

  /** Runs the handler of a subscription's message. The test double overrides it.
   * @param {() => Promise<void>} handle */
  deliver(handle) {
    return handle();
  }

  close() {
    this.tokens?.close();
    for (const { agent } of this.endpoints) agent.destroy();
  }
}

module.exports = { Cluster, backoff, sleep, decode, encodeQuery, readReply, replay };
