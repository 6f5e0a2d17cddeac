// The cache key, and the encryption of cache files with AES-256-GCM.
"use strict";
const { createCipheriv, createDecipheriv, randomBytes } = require("node:crypto");
const { readFileSync, statSync } = require("node:fs");
const { ConfmanError, messageOf } = require("./errors");

const [KEY_SIZE, NONCE_SIZE, TAG_SIZE] = [32, 12, 16];
const PURPOSE = Buffer.from("confman sdk cache 1");

/** Kubernetes and systemd give a secret to a process through the file's group.
 * @param {string} path @param {import("node:fs").Stats} stats @param {NodeJS.ProcessEnv} env */
function isPrivate(path, { mode, uid }, { CREDENTIALS_DIRECTORY: folder }) {
  const isCredential = folder && path.startsWith(`${folder}/`) && !path.includes("/../");
  return process.platform === "win32" || !(mode & (uid === 0 || isCredential ? 0o037 : 0o077));
}

/** Accepts the same files as `confman run --cache-key-file`.
 * @param {string} path @param {NodeJS.ProcessEnv} env */
function readKey(path, env) {
  const refusal = (/** @type {string} */ message) => new ConfmanError("options", message);
  const file = `the cache key file ${path}`;
  let stats, bytes;
  try {
    stats = statSync(path);
    if (!stats.isFile()) throw new Error("it is not a regular file");
    bytes = readFileSync(path);
  } catch (error) {
    throw refusal(`cannot read ${file}: ${messageOf(error)}`);
  }
  if (!isPrivate(path, stats, env)) {
    throw refusal(`other users can access ${file} (chmod 600, or 440 if root owns it)`);
  }
  if (bytes.length === KEY_SIZE) return bytes;
  const text = bytes.toString("latin1").replace(/\n$/, "");
  if (/^[\da-f]{64}$/i.test(text)) return Buffer.from(text, "hex");
  if (/^[\da-z+/]{43}=$/i.test(text)) return Buffer.from(text, "base64");
  throw refusal(`${file} must have 32 bytes, as they are, in hexadecimal or in base64`);
}

/** @param {Buffer} key @param {string} text */
function encrypt(key, text) {
  const nonce = randomBytes(NONCE_SIZE);
  const cipher = createCipheriv("aes-256-gcm", key, nonce).setAAD(PURPOSE);
  return Buffer.concat([nonce, cipher.update(text), cipher.final(), cipher.getAuthTag()]);
}

/** @param {Buffer} key @param {Buffer} box */
function decrypt(key, box) {
  try {
    const [nonce, rest] = [box.subarray(0, NONCE_SIZE), box.subarray(NONCE_SIZE)];
    const cipher = createDecipheriv("aes-256-gcm", key, nonce, { authTagLength: TAG_SIZE })
      .setAAD(PURPOSE).setAuthTag(rest.subarray(-TAG_SIZE));
    return Buffer.concat([cipher.update(rest.subarray(0, -TAG_SIZE)), cipher.final()]);
  } catch {
    throw new Error("it is damaged, or was written with another key");
  }
}

module.exports = { decrypt, encrypt, readKey };
