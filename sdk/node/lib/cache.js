// The last known good files, of configs, flags and service instances.
"use strict";
const { createHash, randomUUID } = require("node:crypto");
const fs = require("node:fs/promises");
const { decrypt, encrypt } = require("./cipher");
const { ConfmanError, messageOf } = require("./errors");
const { offExit, onExit } = require("./exit");
const { parseJson, stringifyJson } = require("./values");

/**
 * @typedef {import("./values").Item} Item
 * @typedef {object} CacheFile A file, and whose content the client expects in it.
 * @property {string} path
 * @property {string} environment
 * @property {string} [project] is undefined until it is known, and "" if there is none
 * @property {string} [subject] of the token
 * @property {string} [prefix] of the configs; undefined if it follows from an unknown project
 * @property {Buffer} [key]
 */

/** Returns the beginning of a file: a first member that has the checksum of the rest.
 * @param {string} rest */
const checksumHead = (rest) => `{"sha256":"${createHash("sha256").update(rest).digest("hex")}",`;
const HEAD_SIZE = checksumHead("").length;

const [ENTRIES_PER_STEP, PAUSE_STEP_MS, PAUSE_MAX_MS] = [200, 20, 2000];
const DAMAGED = "it is damaged; it will be replaced when a server answers";

/** @param {string | undefined} project */
const prefixOf = (project) => (project ? `${project}/` : "");

/** @param {unknown} error */
const isMissing = (error) => Object(error).code === "ENOENT";

/**
 * Combines the writes of a large file. A pause follows each write: none below 200 entries, and a
 * second for 10,000. What changes during the pause is written at its end, or when the client closes
 * or the process runs out of work.
 */
class Saver {
  #write;
  #writing = Promise.resolve();
  #writtenAt = -Infinity;
  #isClosed = false;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** It is taken with the change, because the file must not name a key that came later. */
  #cache = /** @type {CacheFile} */ ({});

  /** @param {(cache: CacheFile) => Promise<void>} write never rejects */
  constructor(write) {
    this.#write = write;
  }

  /** Resolves when the file is written, or at once during a pause.
   * @param {CacheFile} cache @param {number} entries */
  async save(cache, entries) {
    const pause = Math.min(Math.floor(entries / ENTRIES_PER_STEP) * PAUSE_STEP_MS, PAUSE_MAX_MS);
    const left = this.#writtenAt + pause - performance.now();
    this.saveIn(cache, left);
    if (left <= 0) await this.flush();
  }

  /** @param {CacheFile} cache @param {number} ms */
  saveIn(cache, ms) {
    this.#cache = cache;
    this.#timer ??= setTimeout(this.flush, Math.max(ms, 0)).unref();
    onExit(this.flush);
    if (this.#isClosed) void this.flush();
  }

  /** Writes what is due, after any write that is under way. */
  flush = () => {
    if (!this.#timer) return this.#writing;
    clearTimeout(this.#timer);
    offExit(this.flush);
    [this.#timer, this.#writtenAt] = [undefined, performance.now()];
    return (this.#writing = this.#writing.then(() => this.#write(this.#cache)));
  };

  close() {
    this.#isClosed = true;
    return this.flush();
  }
}

/** Replaces the file atomically. It is encrypted if `cache` has a key.
 * @param {CacheFile} cache @param {object} content */
async function writeFile({ path, environment, project, subject, key }, content) {
  const owner = { environment, project: project || undefined, subject };
  const rest = stringifyJson({ format: 1, ...owner, ...content }).slice(1);
  const text = checksumHead(rest) + rest;
  const temporary = `${path}.${randomUUID()}.tmp`;
  try {
    const file = await fs.open(temporary, "wx", 0o600);
    try {
      await file.writeFile(key ? encrypt(key, text) : text);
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

/** Throws if the content was written for another application.
 * @param {CacheFile} cache @param {any} content */
function checkOwner(cache, content) {
  for (const name of /** @type {const} */ (["project", "subject"])) {
    if (!cache[name] || !content[name] || cache[name] === content[name]) continue;
    throw new Error(`it is for ${name === "subject" ? "the subject" : name} "${content[name]}"`);
  }
  const hasConfigs = "configs" in content;
  // Earlier releases wrote "default" for an account whose name looks like that of a project's key.
  const older =
    hasConfigs && content.environment === "default" && cache.environment.startsWith("key:");
  const isOtherPrefix =
    hasConfigs && content.prefix !== (cache.prefix ?? prefixOf(content.project));
  if ((content.environment !== cache.environment && !older) || isOtherPrefix) {
    const what = hasConfigs ? `prefix "${content.prefix}" in ` : "";
    throw new Error(`it is for ${what}environment "${content.environment}"`);
  }
}

/** Returns the content of a file that is whole and belongs to this application.
 * @param {CacheFile} cache @param {(text: string) => any} parse
 * @param {string} list the field that must be an array */
async function readFile(cache, parse, list) {
  const bytes = await fs.readFile(cache.path);
  // trim also removes a byte order mark.
  const text = (cache.key ? decrypt(cache.key, bytes) : bytes).toString().trim();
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
  checkOwner(cache, content);
  return content;
}

/** @param {CacheFile} cache */
const plainFile = (cache) => ({ ...cache, key: undefined });

/** @param {CacheFile} cache */
const secretsFile = (cache) => ({ ...cache, path: `${cache.path}.secrets` });

/** @param {CacheFile} cache */
async function removeSecrets(cache) {
  const { path } = secretsFile(cache);
  await fs.unlink(path).catch((error) => {
    if (isMissing(error)) return;
    throw new ConfmanError("cache", `cannot remove cache file ${path}: ${messageOf(error)}`);
  });
}

/**
 * Of a secret item, the plain file has only the key. The encrypted one has everything, and is
 * replaced or removed first, so that it is never the older of the two.
 * @param {CacheFile} cache @param {Item[]} items @param {number} revision
 */
async function writeCache(cache, items, revision) {
  const { prefix } = cache;
  let [isEncrypted, failure] = [false, undefined];
  if (cache.key && items.some((item) => item.secret)) {
    await writeFile(secretsFile(cache), { prefix, revision, configs: items })
      .then(() => (isEncrypted = true), (error) => (failure = error));
  }
  if (!isEncrypted) await removeSecrets(cache).catch((error) => (failure ??= error));
  const configs = items.map((item) => (item.secret ? { key: item.key, secret: true } : item));
  await writeFile(plainFile(cache), { prefix, revision, configs });
  if (failure) throw failure;
}

/** Returns the stored items, and the keys of the secret items that the file lacks.
 * @param {CacheFile} file */
async function readConfigs(file) {
  /** @type {{configs: Item[], revision: number, prefix: string, project?: string}} */
  const { configs, revision, prefix, project } = await readFile(file, parseJson, "configs");
  const isValid = (/** @type {Item} */ item) => typeof item?.key === "string" &&
    item.key.startsWith(prefix) && (item.secret || "value" in item);
  if (!configs.every(isValid) || !Number.isSafeInteger(revision) || revision < 0) {
    throw new Error(DAMAGED);
  }
  const isLacking = (/** @type {Item} */ item) => item.secret && !file.key;
  const secrets = configs.filter(isLacking).map((item) => item.key);
  return { items: configs.filter((item) => !isLacking(item)), secrets, revision, project };
}

/** @param {CacheFile} cache */
const readCache = (cache) => readConfigs(plainFile(cache));

/** Returns undefined if there is no key, or no encrypted file.
 * @param {CacheFile} cache */
const readSecrets = async (cache) => cache.key && readConfigs(secretsFile(cache)).catch((error) => {
  if (!isMissing(error)) throw error;
  return undefined;
});

/** A secret that the server no longer gives must not come back from the cache.
 * @param {CacheFile} cache @param {Set<Item>} unresolved */
async function dropWithdrawnSecrets(cache, unresolved) {
  const keys = new Set([...unresolved].map((item) => item.key));
  const stored = await readSecrets(cache).catch(() => undefined);
  if (stored?.items.some((item) => item.secret && keys.has(item.key))) await removeSecrets(cache);
}

/** @param {CacheFile} cache
 * @param {object | undefined} set the compiled flags, if the server sends them
 * @param {unknown[]} kept the results that the server has given */
const writeFlagsCache = (cache, set, kept) => writeFile(plainFile(cache), { set, kept });

/** @param {CacheFile} cache @returns {Promise<{set?: any, kept: any[], project?: string}>} */
async function readFlagsCache(cache) {
  const { set, kept, project } = await readFile(plainFile(cache), JSON.parse, "kept");
  const isFlag = (/** @type {any} */ flag) => flag?.results?.every?.(Boolean);
  if (set && !set.flags?.every?.(isFlag)) throw new Error(DAMAGED);
  return { set, kept, project };
}

/** Returns the path of a service's file. Instances are cached only with a key.
 * @param {import("./cluster").Settings} settings @param {string} name */
function servicePath({ cacheFile, cacheKey, namespace }, name) {
  const hash = createHash("sha256").update(`${namespace}/${name}`).digest("hex");
  return cacheFile && cacheKey ? `${cacheFile}.service.${hash.slice(0, 16)}` : "";
}

/** @param {CacheFile} cache @param {string} service @param {readonly object[]} instances */
const writeInstances = (cache, service, instances) => writeFile(cache, { service, instances });

/** Returns undefined if there is no file.
 * @param {CacheFile} cache @param {string} service @returns {Promise<any[] | undefined>} */
async function readInstances(cache, service) {
  const content = await readFile(cache, JSON.parse, "instances").catch((error) => {
    if (!isMissing(error)) throw error;
  });
  if (content && content.service !== service) throw new Error(`it is for ${content.service}`);
  return content?.instances;
}

module.exports = {
  Saver, dropWithdrawnSecrets, prefixOf, readCache, readFlagsCache, readInstances, readSecrets,
  servicePath, writeCache, writeFlagsCache, writeInstances,
};
