// Reads and writes single configs.
"use strict";
const { ConfmanError, ConflictError, codeOf, messageOf, statusOf, wrap } = require("./errors");
const { invalid, refuseUnknown } = require("./options");
const { parseJson, stringifyJson, valueOf } = require("./values");

/** @typedef {import("../index").Change} Change */

/** @param {unknown} key */
function checkKey(key) {
  if (typeof key !== "string" || !key) throw invalid("the key must be a non-empty string");
}

/** @param {unknown} options @param {string[]} known */
function checkOptions(options, known) {
  // A version in the place of the options must not make the write unconditional.
  if (typeof options !== "object" || !options) throw invalid(`expected { ${known.join(", ")} }`);
  refuseUnknown(options, known);
}

/** Throws where JSON.stringify would silently write something else.
 * @param {string} key @param {unknown} value */
function checkValue(key, value) {
  const refusal = () => invalid(`the value of ${key} must be JSON or a Buffer`);
  if (value === undefined) throw refusal();
  JSON.stringify(value, (_, part) => {
    const isLost = typeof part === "function" || typeof part === "symbol" || part instanceof Map ||
      part instanceof Set || (typeof part === "number" && !Number.isFinite(part));
    if (isLost) throw refusal();
    return typeof part === "bigint" ? 0 : part;
  });
}

/** Returns the fields of a config that has this value.
 * @param {string} key @param {unknown} value */
function encodeValue(key, value) {
  if (value instanceof Uint8Array) {
    return { value: Buffer.from(value).toString("base64"), type: "bytes" };
  }
  checkValue(key, value);
  return { value };
}

/** @param {Change} change */
function encodeChange(change) {
  checkOptions(change, ["key", "value", "delete", "ifVersion"]);
  const { key, value, delete: deletes = false, ifVersion } = change;
  checkKey(key);
  if (ifVersion !== undefined && !(Number.isSafeInteger(ifVersion) && ifVersion >= 0)) {
    throw invalid(`ifVersion of ${key} must be an integer, 0 or more`);
  }
  if (deletes !== (value === undefined)) {
    throw invalid(`the change of ${key} needs either a value or delete: true`);
  }
  return { key, ...(deletes ? { op: "delete" } : encodeValue(key, value)), if_version: ifVersion };
}

class Store {
  /** @param {import("./cluster").Cluster} cluster @param {(error: ConfmanError) => void} report */
  constructor(cluster, report) {
    this.cluster = cluster;
    this.report = report;
    this.hasWritten = false;
  }

  /** @param {string} key */
  async get(key) {
    checkKey(key);
    const { cluster } = this;
    /** @type {Record<string, string>} */
    const query = { resolve: "true" };
    // Any member may answer, so only a linearizable read is sure to see an earlier write.
    if (cluster.settings.strictReads || this.hasWritten) query.consistency = "linearizable";
    const path = cluster.pathOf(`/v1/config/${encodeURIComponent(key)}`, query);
    let item;
    try {
      item = parseJson((await cluster.retry({ method: "GET", path })).body);
    } catch (error) {
      if (codeOf(error) === "config_not_found") return undefined;
      const code = statusOf(error) >= 500 ? "unavailable" : codeOf(error);
      throw new ConfmanError(code, `cannot read config ${key}: ${messageOf(error)}`);
    }
    if (item.unresolved !== undefined) {
      throw new ConfmanError("refused", `config ${key} cannot be resolved: ${item.unresolved}`);
    }
    return { value: valueOf(item), version: item.from ? 0 : item.version };
  }

  /** @param {readonly Change[]} changes @param {string | undefined} changeLog */
  async transact(changes, changeLog) {
    if (!Array.isArray(changes)) throw invalid("transact takes an array of changes");
    const body = stringifyJson({ changes: changes.map(encodeChange), change_log: changeLog });
    const path = this.cluster.pathOf("/v1/txn");
    const request = { method: "POST", path, body, once: true, connected: false };
    const subject = changes.length === 1 ? `config ${changes[0].key}` : `${changes.length} configs`;
    this.hasWritten = true;
    try {
      const { warning } = JSON.parse((await this.cluster.retry(request)).body);
      if (warning) this.report(new ConfmanError("warning", warning));
    } catch (error) {
      const [status, context] = [statusOf(error), `cannot change ${subject}`];
      if (status === 412) throw new ConflictError(`${context}: ${messageOf(error)}`);
      if (status > 0 && status < 500) throw wrap(context, error);
      if (!request.connected) {
        throw new ConfmanError("unavailable", `${context}: ${messageOf(error)}`);
      }
      throw new ConfmanError("outcome_unknown", `the change of ${subject} may have been ` +
        `applied, so read before you repeat it: ${messageOf(error)}`);
    }
  }
}

module.exports = { Store, checkOptions, encodeValue };
