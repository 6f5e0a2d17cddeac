// Evaluates flags at the server, over OFREP, and keeps the last results.
"use strict";
const { createHash } = require("node:crypto");
const { isDeepStrictEqual } = require("node:util");
const { decode } = require("./cluster");
const { codeOf, messageOf, retryAfterOf, wrap } = require("./errors");
const { toEvaluation } = require("./rules");
const { stringifyJson } = require("./values");

/**
 * @typedef {import("../index").Evaluation} Evaluation
 * @typedef {{flag: string, key: string, body: string}} Question
 */

const KEPT_MAX = 10000;
const BACKGROUND_REQUESTS_MAX = 64;
const DENIALS_MAX = 1000;
/** Long enough for the subscription to notice a silent member. */
const STALLED_MS = 60000;
const KEPT_ERROR = "the last evaluation by a server failed";

/** @param {string} flag @param {string} errorCode @param {string} errorDetails
 * @param {Evaluation["source"]} source */
const failure = (flag, errorCode, errorDetails, source = "local") =>
  toEvaluation(flag, { errorCode, errorDetails }, source);

/** @param {string} _ @param {any} value */
const sortKeys = (_, value) => (value && typeof value === "object" && !Array.isArray(value)
  ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value);

/** Throws if the context cannot be written as JSON.
 * @param {string} flag @param {object} context @returns {Question} */
function questionOf(flag, context) {
  const body = stringifyJson({ context });
  // Only the hash of a context is kept, because a context may have personal data.
  const sorted = JSON.stringify(JSON.parse(body), sortKeys);
  const exact = /\d{16}/.test(body) ? body : sorted; // JSON.parse rounds large integers
  return { flag, body, key: `${createHash("sha256").update(exact).digest("hex")} ${flag}` };
}

class Remote {
  /**
   * @param {import("./cluster").Cluster} cluster
   * @param {(error: import("./errors").ConfmanError) => void} report
   * @param {() => void} onChange is called when the kept results have changed
   */
  constructor(cluster, report, onChange) {
    this.cluster = cluster;
    this.report = report;
    this.onChange = onChange;
    /** @type {Map<string, Evaluation>} The least recently used result comes first. */
    this.kept = new Map();
    /** @type {Set<Question>} The requests whose results are not outdated yet. */
    this.asked = new Set();
    /** @type {Set<string>} */
    this.refreshing = new Set();
    /** @type {Set<string>} The flags whose denial has been reported. */
    this.denied = new Set();
    /** The end of the wait that a rate limit has asked for. */
    this.notBefore = 0;
    /** Until when no evaluation waits for a request, because one has timed out. */
    this.stalledUntil = 0;
  }

  /** @param {string} key @param {Evaluation} result */
  keep(key, result) {
    this.kept.delete(key);
    this.kept.set(key, result);
    if (this.kept.size > KEPT_MAX) this.kept.delete(this.kept.keys().next().value);
  }

  /** @param {Question} question */
  recall({ key }) {
    const result = this.kept.get(key);
    if (result) this.keep(key, result);
    return result;
  }

  /** @param {Set<string>} flags */
  forget(flags) {
    for (const [key, { flag }] of this.kept) if (flags.has(flag)) this.kept.delete(key);
    for (const question of this.asked) if (flags.has(question.flag)) this.asked.delete(question);
  }

  /** Returns the kept results, for the cache file. */
  save() {
    return [...this.kept].map(([key, { errorMessage, ...result }]) =>
      [key, { ...result, errorDetails: errorMessage, source: undefined }]);
  }

  /** @param {[string, any][]} saved */
  restore(saved) {
    for (const [key, result] of saved) this.keep(key, toEvaluation(result.flag, result, "cache"));
  }

  /** Asks in the background. Returns false if too many requests, or this one, are under way.
   * @param {Question} question */
  refresh(question) {
    const { refreshing } = this;
    if (refreshing.has(question.key) || refreshing.size >= BACKGROUND_REQUESTS_MAX) return false;
    refreshing.add(question.key);
    void this.ask(question).catch(() => {}).finally(() => refreshing.delete(question.key));
    return true;
  }

  /** Rejects if no server can answer.
   * @param {Question} question */
  async ask(question) {
    const { flag, key } = question;
    this.asked.add(question);
    try {
      const response = await this.request(question);
      this.denied.delete(flag);
      if (this.asked.has(question)) {
        // The server's message may quote the context, which must not reach the cache file.
        const kept = { ...response, errorDetails: response.errorCode && KEPT_ERROR };
        const [before, after] = [this.kept.get(key), toEvaluation(flag, kept, "cache")];
        this.keep(key, after);
        if (!isDeepStrictEqual(before, after)) this.onChange();
      }
      return toEvaluation(flag, response, "server");
    } catch (error) {
      if (retryAfterOf(error)) this.notBefore = performance.now() + retryAfterOf(error);
      if (codeOf(error) !== "denied") throw error;
      if (this.kept.delete(key)) this.onChange();
      // The application gets its default, so a missing permission would go unnoticed.
      if (!this.denied.has(flag) && this.denied.size < DENIALS_MAX) {
        this.denied.add(flag);
        this.report(wrap(`cannot evaluate flag ${flag}`, error));
      }
      return failure(flag, "GENERAL", messageOf(error), "server");
    } finally {
      this.asked.delete(question);
    }
  }

  /** @param {Question} question */
  async request({ flag, body }) {
    const { cluster } = this;
    const path = `/ofrep/v1/evaluate/flags/${encodeURIComponent(flag)}`;
    const request = { method: "POST", path, body, identity: cluster.identity() };
    const [began, { timeoutMs }] = [performance.now(), cluster.settings];
    const reply = await cluster.failover(request, timeoutMs).catch((error) => {
      // A timer can end a little early, so this does not compare with the whole timeout.
      const now = performance.now();
      this.stalledUntil = now - began > timeoutMs / 2 ? now + STALLED_MS : 0;
      throw error;
    });
    this.stalledUntil = 0;
    const isResult = [400, 404].includes(reply.status) && reply.body.includes('"errorCode"');
    const response = isResult ? JSON.parse(reply.body) : decode(reply);
    if (!response.errorCode && !response.reason) throw new Error("the response is not OFREP");
    return response;
  }
}

module.exports = { Remote, failure, questionOf };
