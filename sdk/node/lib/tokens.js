// Keeps a token from a file or a callback, and renews it before it expires.
"use strict";
const { EventEmitter } = require("node:events");
const { ConfmanError, messageOf } = require("./errors");

const OPAQUE_INTERVAL_MS = 60000;
const RETRY_MS_MIN = 1000;
const RETRY_MS_MAX = 10000;

/** Returns the claims of a JWT, or none for any other token. The signature is not verified.
 * @param {string} token @returns {Record<string, unknown>} */
function claimsOf(token) {
  try {
    return Object(JSON.parse(Buffer.from(token.split(".")[1], "base64url").toString()));
  } catch {
    return {};
  }
}

/** Returns when a JWT expires, or NaN for any other token.
 * @param {string} token */
function expiryOf(token) {
  const { exp } = claimsOf(token);
  return typeof exp === "number" ? exp * 1000 : NaN;
}

/** Returns after how many milliseconds the source is asked again.
 * @param {string} token @param {"new" | "same" | "failed"} answer @param {number} now */
function renewalDelay(token, answer, now) {
  const left = expiryOf(token) - now;
  if (Number.isNaN(left)) return answer === "failed" ? RETRY_MS_MAX : OPAQUE_INTERVAL_MS;
  const delay = answer === "new" ? left / 2 : Math.min(left / 10, RETRY_MS_MAX);
  return Math.min(Math.max(delay, RETRY_MS_MIN), 2 ** 31 - 1);
}

/** @param {unknown} answer what a token's source has returned @param {string} what */
function checkToken(answer, what) {
  const token = typeof answer === "string" ? answer.trim() : ""; // also removes a byte order mark
  if (/^[ -~]+$/.test(token)) return token;
  throw new ConfmanError("options", `${what} must give a token, as one line of ASCII`);
}

/** Emits `change` when the token has been replaced. */
class Tokens extends EventEmitter {
  /** @param {() => unknown} source @param {string} first the token, if it is known already
   * @param {number} limitMs how long the source may take */
  constructor(source, first, limitMs) {
    super();
    this.setMaxListeners(0);
    this.source = source;
    this.token = first;
    this.limitMs = limitMs;
    this.closed = false;
    /** @type {NodeJS.Timeout | undefined} */
    this.timer = undefined;
    /** @type {Promise<string> | undefined} */
    this.pending = undefined;
  }

  /** Returns the token. It waits for the source only if there is no valid one. */
  async current() {
    if (this.timer && this.token && !(expiryOf(this.token) <= Date.now())) return this.token;
    return this.renew();
  }

  /** Asks the source. If that fails, it returns the previous token unless that has expired. */
  renew() {
    return (this.pending ??= this.ask().finally(() => (this.pending = undefined)));
  }

  async ask() {
    const previous = this.token;
    /** @type {NodeJS.Timeout | undefined} */
    let limit;
    try {
      const late = new Promise((_, reject) => {
        limit = setTimeout(reject, this.limitMs, `no answer for ${this.limitMs} ms`).unref();
      });
      this.token = checkToken(await Promise.race([this.source(), late]), "the callback");
    } catch (error) {
      this.schedule("failed");
      if (previous && !(expiryOf(previous) <= Date.now())) return previous;
      throw new ConfmanError("unavailable", `cannot get a token: ${messageOf(error)}`);
    } finally {
      clearTimeout(limit);
    }
    this.schedule(this.token === previous && this.timer ? "same" : "new");
    if (this.token !== previous) this.emit("change");
    return this.token;
  }

  /** @param {Parameters<typeof renewalDelay>[1]} answer */
  schedule(answer) {
    clearTimeout(this.timer);
    if (this.closed) return;
    const delay = renewalDelay(this.token, answer, Date.now());
    this.timer = setTimeout(() => this.renew().catch(() => {}), delay).unref();
  }

  close() {
    this.closed = true;
    clearTimeout(this.timer);
  }
}

module.exports = { Tokens, checkToken, claimsOf, renewalDelay };
