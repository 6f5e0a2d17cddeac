// The error types, and the delivery of errors that happen in the background.
"use strict";

class ConfmanError extends Error {
  /** @param {string} code @param {string} message @param {{cause?: unknown}} [options] */
  constructor(code, message, options) {
    super(message, options);
    this.name = "ConfmanError";
    this.code = code;
  }
}

/** Thrown by a listener if only a restart can apply a change. */
class RestartNeeded extends ConfmanError {
  constructor(message = "a restart is needed") {
    super("restart_needed", message);
  }
}

/** A config does not have the version that a write requires. */
class ConflictError extends ConfmanError {
  constructor(message = "a config has another version") {
    super("conflict", message);
  }
}

/** An error response of a member. `status` is 0 for an error within a subscription. */
class ServerError extends ConfmanError {
  /** @param {number} status @param {string} code @param {string} detail */
  constructor(status, code, detail, retryAfterMs = 0) {
    const denied = status === 401 || status === 403;
    super(denied ? "denied" : code, `${detail} (${status ? `${status} ` : ""}${code})`);
    this.status = status;
    this.retryAfterMs = retryAfterMs;
  }
}

/** @param {unknown} error */
const statusOf = (error) => (error instanceof ServerError ? error.status : 0);

/** @param {unknown} error */
const retryAfterOf = (error) => (error instanceof ServerError ? error.retryAfterMs : 0);

/** @param {unknown} error */
const codeOf = (error) => (error instanceof ConfmanError ? error.code : "unavailable");

/** @param {any} error anything that was thrown @returns {string} */
function messageOf(error) {
  if (Array.isArray(error?.issues) && error.issues.every((/** @type {any} */ i) => i?.path?.join)) {
    // zod's own message is a JSON document of many lines.
    const describe = (/** @type {any} */ i) => `${i.path.join("/") || "configs"}: ${i.message}`;
    return error.issues.map(describe).join("; ");
  }
  return String(error?.message || error?.code || error).trim();
}

/** Returns an error with the same code and more context.
 * @param {string} context @param {unknown} error */
const wrap = (context, error) => new ConfmanError(codeOf(error), `${context}: ${messageOf(error)}`);

/**
 * Emits `error` on the first emitter that has a listener, or else as a process warning. It waits
 * for the next event loop iteration, so that a listener added right after `await load()` gets it.
 * @param {ConfmanError} error @param {import("node:events").EventEmitter[]} emitters
 */
function report(error, ...emitters) {
  setImmediate(() => {
    const emitter = emitters.find((e) => e.listenerCount("error") > 0);
    if (emitter) emitter.emit("error", error);
    else process.emitWarning(error);
  });
}

module.exports = {
  ConfmanError, ConflictError, RestartNeeded, ServerError, statusOf, retryAfterOf, codeOf,
  messageOf, wrap, report,
};
