// The last known good file.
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

/** Replaces the file atomically. Of a secret item it stores only the key.
 * @param {CacheFile} cache @param {Item[]} items @param {number} revision */
async function writeCache({ path, environment, prefix }, items, revision) {
  const configs = items.map((item) => (item.secret ? { key: item.key, secret: true } : item));
  const rest = stringifyJson({ format: 1, environment, prefix, revision, configs }).slice(1);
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

/** Returns the stored items, and the keys of the secret items that the file lacks.
 * @param {CacheFile} cache */
async function readCache({ path, environment, prefix }) {
  const text = (await fs.readFile(path, "utf8")).trim(); // also removes a byte order mark
  const damaged = new Error("it is damaged; it will be replaced when a server answers");
  let content;
  try {
    content = parseJson(text);
  } catch {
    throw damaged;
  }
  /** @type {{configs: Item[], revision: number}} */
  const { configs, revision } = content ?? {};
  if (!Array.isArray(configs) || content.format !== 1) throw damaged;
  // Earlier releases wrote no checksum.
  if ("sha256" in content && !text.startsWith(checksumHead(text.slice(HEAD_SIZE)))) throw damaged;
  // Earlier releases wrote "default" for an account whose name looks like that of a project's key.
  const older = content.environment === "default" && environment.startsWith("key:");
  if ((content.environment !== environment && !older) || content.prefix !== prefix) {
    throw new Error(`it is for prefix "${content.prefix}" in environment "${content.environment}"`);
  }
  const isValid = (/** @type {Item} */ item) => typeof item?.key === "string" &&
    item.key.startsWith(prefix) && (item.secret || "value" in item);
  if (!configs.every(isValid) || !Number.isSafeInteger(revision) || revision < 0) throw damaged;
  const secrets = configs.filter((item) => item.secret).map((item) => item.key);
  return { items: configs.filter((item) => !item.secret), secrets, revision };
}

module.exports = { readCache, writeCache };
