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
  try {
    return JSON.stringify(value);
  } catch {
    // Only a value with a bigint needs the replacer, which is several times as slow.
  }
  const text = JSON.stringify(value, (_, v) => (typeof v === "bigint" ? `${MARKER}${v}` : v));
  return text.replace(new RegExp(`"${MARKER}(-?\\d+)"`, "g"), "$1");
}

/** @param {unknown} value @returns {value is Tree} */
const isFolder = (value) =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !Buffer.isBuffer(value);

/** @param {Item} item */
const isMutable = ({ type, value }) => type === "bytes" || typeof value === "object";

/** Copies a JSON value, many times faster than structuredClone.
 * @param {any} value @returns {any} */
function copyOf(value) {
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map(copyOf);
  const copy = { ...value }; // has its own __proto__ if the value has, so assigning to it is safe
  for (const name of Object.keys(copy)) copy[name] = copyOf(copy[name]);
  return copy;
}

/** @param {Item} item */
const valueOf = ({ type, value }) =>
  (type === "bytes" ? Buffer.from(value, "base64") : copyOf(value));

class Folder {
  constructor() {
    /** @type {Map<string, Item>} */
    this.items = new Map();
    /** @type {Map<string, Folder>} */
    this.folders = new Map();
    /** @type {{names: string[], values: unknown[], copied: string[]} | undefined}
     *   The sorted names, their values, and the names of the values that can be changed. */
    this.layout = undefined;
  }

  /** @param {string} name @param {Item | undefined} item */
  set(name, item) {
    const [before, { layout }] = [this.items.get(name), this];
    if (item) this.items.set(name, item);
    else this.items.delete(name);
    if (layout && before && item && isMutable(before) === isMutable(item)) {
      layout.values[layout.names.indexOf(name)] = item.value;
    } else {
      this.layout = undefined;
    }
  }

  #arrange() {
    const { items, folders } = this;
    const names = [...new Set([...items.keys(), ...folders.keys()])].sort();
    const copied = [...items].filter(([, item]) => isMutable(item)).map(([name]) => name);
    return { names, values: names.map((name) => items.get(name)?.value), copied };
  }

  /** @param {Tree} [base] the JSON object into which the folder is merged @returns {Tree} */
  build(base) {
    const { names, values, copied } = (this.layout ??= this.#arrange());
    // Without a prototype, an object takes many properties faster, and __proto__ like any other.
    const tree = Object.assign(Object.create(null), base);
    for (let i = 0; i < names.length; i++) tree[names[i]] = values[i];
    for (const name of copied) tree[name] = valueOf(/** @type {Item} */ (this.items.get(name)));
    for (const [name, folder] of this.folders) {
      const item = this.items.get(name);
      const inner = item ? tree[name] : base && Object.hasOwn(base, name) && base[name];
      if (item && !isFolder(inner)) {
        throw new Error(`config ${item.key} is not a JSON object, so it cannot contain ` +
          `${folder.anyKey()}; rename or delete one of them`);
      }
      tree[name] = folder.build(isFolder(inner) ? inner : undefined);
    }
    return Object.setPrototypeOf(tree, Object.prototype);
  }

  /** @returns {string} */
  anyKey() {
    const [[item], [folder]] = [this.items.values(), this.folders.values()];
    return item ? item.key : folder.anyKey();
  }
}

/** The configs below a prefix. A longer key is merged into the JSON object of a shorter one. */
class Nest {
  #root = new Folder();

  /** @param {string} prefix @param {Iterable<Item>} items */
  constructor(prefix, items = []) {
    this.prefix = prefix;
    /** @type {Map<string, Item>} */
    this.items = new Map();
    /** @type {Set<Item>} */
    this.secrets = new Set();
    /** @type {Set<Item>} */
    this.unresolved = new Set();
    for (const item of items) this.update(item);
  }

  /** @param {Item} item */
  update(item) {
    const before = this.items.get(item.key);
    if (before) for (const set of [this.secrets, this.unresolved]) set.delete(before);
    if (item.deleted) {
      this.items.delete(item.key);
    } else {
      this.items.set(item.key, item);
      if (item.secret) this.secrets.add(item);
      if (item.unresolved !== undefined) this.unresolved.add(item);
    }
    place(this.#root, item.key.slice(this.prefix.length).split("/"), 0, item);
  }

  /** It shares no object with another tree, because the application may keep or change it. */
  tree() {
    const [item] = this.unresolved;
    if (item) throw new Error(`config ${item.key} cannot be resolved: ${item.unresolved}`);
    return this.#root.build();
  }
}

/** @param {Folder} folder @param {string[]} names @param {number} depth @param {Item} item */
function place(folder, names, depth, item) {
  const name = names[depth];
  if (depth === names.length - 1) {
    folder.set(name, item.deleted ? undefined : item);
    return;
  }
  const known = folder.folders.get(name);
  const inner = known ?? new Folder();
  place(inner, names, depth + 1, item);
  if (!inner.items.size && !inner.folders.size) folder.folders.delete(name);
  else if (known) return;
  else folder.folders.set(name, inner);
  folder.layout = undefined;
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

module.exports = { Nest, parseJson, stringifyJson, notify, redact, valueOf };
