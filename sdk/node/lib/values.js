// Parses and nests config values, and removes secret values from error messages.
"use strict";
const { randomUUID } = require("node:crypto");
const { ConfmanError, messageOf } = require("./errors");

/**
 * @typedef {import("../index").Tree} Tree
 * @typedef {{key: string, value?: any, type?: string, secret?: boolean, deleted?: boolean,
 *   unresolved?: string}} Item
 */

// JSON.parse and JSON.stringify see a large integer as a string that starts with this marker.
const MARKER = randomUUID();
const MESSAGE_CHARS_MAX = 4000; // Each word of a message is searched for in all secrets.
const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Like JSON.parse, but integers beyond 2^53 become bigints, and errors do not quote the text.
 * @param {string} text */
function parseJson(text) {
  try {
    if (!/\d{16}/.test(text)) return JSON.parse(text);
    const marked = text.replace(TOKENS, (token) =>
      (/^-?\d+$/.test(token) && !Number.isSafeInteger(+token) ? `"${MARKER}${token}"` : token));
    return JSON.parse(marked, (_, value) =>
      (typeof value === "string" && value.startsWith(MARKER)
        ? BigInt(value.slice(MARKER.length)) : value));
  } catch {
    throw new Error("invalid JSON");
  }
}

/** @param {unknown} value */
function stringifyJson(value) {
  const text = JSON.stringify(value, (_, v) => (typeof v === "bigint" ? `${MARKER}${v}` : v));
  return text.replace(new RegExp(`"${MARKER}(-?\\d+)"`, "g"), "$1");
}

/** @param {unknown} value @returns {value is Tree} */
const isFolder = (value) =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !Buffer.isBuffer(value);

/** Unlike an assignment, this is safe for the name __proto__.
 * @param {Tree} folder @param {string} name @param {unknown} value */
const define = (folder, name, value) => Object.defineProperty(folder, name,
  { value, enumerable: true, writable: true, configurable: true });

/** @param {Item} item */
const valueOf = ({ type, value }) =>
  (type === "bytes" ? Buffer.from(value, "base64") : structuredClone(value));

/** Turns items into a new tree. A longer key is merged into the JSON object of a shorter one.
 * @param {Item[]} items @param {string} prefix */
function nest(items, prefix) {
  /** @type {Tree} */
  const root = {};
  const scalars = new Set();
  for (const item of [...items].sort((a, b) => (a.key < b.key ? -1 : 1))) {
    if (item.unresolved !== undefined) {
      throw new Error(`config ${item.key} cannot be resolved: ${item.unresolved}`);
    }
    const names = item.key.slice(prefix.length).split("/");
    let [folder, path] = [root, prefix];
    for (const name of names.slice(0, -1)) {
      if (scalars.has(path + name)) {
        throw new Error(`config ${path}${name} is not a JSON object, so it cannot contain ` +
          `${item.key}; rename or delete one of them`);
      }
      if (!Object.hasOwn(folder, name) || !isFolder(folder[name])) define(folder, name, {});
      [folder, path] = [/** @type {Tree} */ (folder[name]), `${path}${name}/`];
    }
    const value = valueOf(item);
    define(folder, names[names.length - 1], value);
    if (!isFolder(value)) scalars.add(item.key);
  }
  return root;
}

/** Returns the text of all strings and numbers within a value.
 * @param {unknown} value @returns {string[]} */
function leaves(value) {
  if (isFolder(value) || Array.isArray(value)) return Object.values(value).flatMap(leaves);
  return value === null || typeof value === "boolean" ? [] : [String(value)];
}

/**
 * Removes secret values from a message of the application. It also removes their quoted forms,
 * their words, and pieces of them in any case: a parser may quote only the password of a URL, and
 * JSON.parse quotes the ten characters around an error.
 * @param {string} message @param {Item[]} items
 */
function redact(message, items) {
  const keys = items.map((item) => item.key).join("\n");
  const secrets = leaves(items.filter((item) => item.secret).map(valueOf)).filter(Boolean);
  const hidden = secrets.flatMap((secret) => [secret, JSON.stringify(secret).slice(1, -1),
    ...(secret.match(/[\p{L}\p{N}]{4,}/gu) ?? []).filter((word) => !keys.includes(word))]);
  const masked = hidden.sort((a, b) => b.length - a.length)
    .reduce((text, secret) => text.replaceAll(secret, "\0"), message.replaceAll("\0", " "));
  const all = secrets.join("\0").toLowerCase();
  const mask = (/** @type {string} */ piece) =>
    (all.includes(piece.toLowerCase()) && !keys.includes(piece) ? "\0" : piece);
  return masked.slice(0, MESSAGE_CHARS_MAX).replace(/[^\s"'`\0]{4,}/g, mask)
    .replace(/[\p{L}\p{N}]{4,}/gu, mask).replaceAll("\0", "[secret]");
}

/**
 * Calls the listeners of an event. If one throws or rejects, the others still run, and `onError`
 * gets an error without secrets.
 * @param {import("node:events").EventEmitter} emitter @param {string} event @param {unknown[]} args
 * @param {string} subject @param {() => Item[]} allItems
 * @param {(error: ConfmanError, listener: Function) => void} onError
 */
function notify(emitter, event, args, subject, allItems, onError) {
  for (const listener of emitter.rawListeners(event)) {
    const fail = (/** @type {unknown} */ error) => {
      const items = allItems();
      const cause = items.some((item) => item.secret) ? undefined : error;
      const message = `a listener of ${subject} failed: ${redact(messageOf(error), items)}`;
      onError(new ConfmanError("listener", message, { cause }), listener);
    };
    try {
      const result = listener.apply(emitter, args);
      if (typeof result?.then === "function") result.then(undefined, fail);
    } catch (error) {
      fail(error);
    }
  }
}

module.exports = { parseJson, stringifyJson, nest, notify, redact, valueOf };
