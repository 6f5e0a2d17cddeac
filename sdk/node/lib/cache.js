// The last known good files, of configs and of flags.
"use strict";
const { createHash, randomUUID } = require("node:crypto");
const fs = require("node:fs/promises");
const { ConfmanError, messageOf } = require("./errors");
const { parseJson, stringifyJson } = require("./values");

/**
 * @typedef {import("./values").Item} Item
 * @typedef {{path: string, environment: string, prefix: string}} CacheFile
 */

/** Returns the beginning of a file: a first member that has the checksum of the rest.
 * @param {string} rest */
const checksumHead = (rest) => `{"sha256":"${createHash("sha256").update(rest).digest("hex")}",`;
const HEAD_SIZE = checksumHead("").length;

const DAMAGED = "it is damaged; it will be replaced when a server answers";

/** Replaces the file atomically.
 * @param {string} path @param {object} content */
async function writeFile(path, content) {
  const rest = stringifyJson({ format: 1, ...content }).slice(1);
  const temporary = `${path}.${randomUUID()}.tmp`;
  try {
    const file = await fs.open(temporary, "wx", 0o600);
    try {
      await file.writeFile(checksumHead(rest) + rest);
      await file.sync();
    } finally {
      await file.close();
    }
    await fs.rename(temporary, path);
  } catch (error) {
    await fs.unlink(temporary).catch(() => {});
    throw new ConfmanError("cache", `cannot write cache file ${path}: ${messageOf(error)}`);
  }
}

/** Returns the content of a file that is whole and belongs to this environment and prefix.
 * @param {Omit<CacheFile, "prefix"> & {prefix?: string}} cache @param {(text: string) => any} parse
 * @param {string} list the field that must be an array */
async function readFile({ path, environment, prefix }, parse, list) {
  const text = (await fs.readFile(path, "utf8")).trim(); // also removes a byte order mark
  let content;
  try {
    content = parse(text);
  } catch {
    throw new Error(DAMAGED);
  }
  if (!Array.isArray(content?.[list]) || content.format !== 1) throw new Error(DAMAGED);
  // Earlier releases wrote no checksum.
  if ("sha256" in content && !text.startsWith(checksumHead(text.slice(HEAD_SIZE)))) {
    throw new Error(DAMAGED);
  }
  // Earlier releases wrote "default" for an account whose name looks like that of a project's key.
  const older =
    list === "configs" && content.environment === "default" && environment.startsWith("key:");
  if ((content.environment !== environment && !older) || content.prefix !== prefix) {
    const what = prefix === undefined ? "" : `prefix "${content.prefix}" in `;
    throw new Error(`it is for ${what}environment "${content.environment}"`);
  }
  return content;
}

/** Of a secret item it stores only the key.
 * @param {CacheFile} cache @param {Item[]} items @param {number} revision */
function writeCache({ path, environment, prefix }, items, revision) {
  const configs = items.map((item) => (item.secret ? { key: item.key, secret: true } : item));
  return writeFile(path, { environment, prefix, revision, configs });
}

/** Returns the stored items, and the keys of the secret items that the file lacks.
 * @param {CacheFile} cache */
async function readCache(cache) {
  /** @type {{configs: Item[], revision: number}} */
  const { configs, revision } = await readFile(cache, parseJson, "configs");
  const isValid = (/** @type {Item} */ item) => typeof item?.key === "string" &&
    item.key.startsWith(cache.prefix) && (item.secret || "value" in item);
  if (!configs.every(isValid) || !Number.isSafeInteger(revision) || revision < 0) {
    throw new Error(DAMAGED);
  }
  const secrets = configs.filter((item) => item.secret).map((item) => item.key);
  return { items: configs.filter((item) => !item.secret), secrets, revision };
}

/** @param {Omit<CacheFile, "prefix">} cache
 * @param {object | undefined} set the compiled flags, if the server sends them
 * @param {unknown[]} kept the results that the server has given */
const writeFlagsCache = ({ path, environment }, set, kept) =>
  writeFile(path, { environment, set, kept });

/** @param {Omit<CacheFile, "prefix">} cache @returns {Promise<{set?: any, kept: any[]}>} */
async function readFlagsCache(cache) {
  const { set, kept } = await readFile(cache, JSON.parse, "kept");
  const isFlag = (/** @type {any} */ flag) => flag?.results?.every?.(Boolean);
  if (set && !set.flags?.every?.(isFlag)) throw new Error(DAMAGED);
  return { set, kept };
}

module.exports = { readCache, readFlagsCache, writeCache, writeFlagsCache };
