// The hashes by which flags split their audience. See docs/internals/formats/flag-rules.md.
"use strict";
const { createHash } = require("node:crypto");

/** @typedef {(prefix: string | null, text: string, suffix: string) => number} Hash */

const BYTES_MAX = 1000;
const LONE_SURROGATE = /\p{Cs}/u;
// Every hash reads its input from here, so that an evaluation allocates no buffer.
const bytes = Buffer.alloc(3 * BYTES_MAX + 16);

/** Writes UTF-8 at an offset, and returns its end. Throws if the text cannot be hashed.
 * @param {string} text @param {number} start */
function put(text, start) {
  if (start + text.length > BYTES_MAX) throw new RangeError("too long");
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i);
    if (unit > 127) {
      const end = start + bytes.write(text, start);
      if (end > BYTES_MAX || LONE_SURROGATE.test(text)) throw new RangeError("not hashable");
      return end;
    }
    bytes[start + i] = unit;
  }
  return start + text.length;
}

/** Writes a CBOR text string (RFC 8949 3.1).
 * @param {string} text @param {number} start */
function putCbor(text, start) {
  const size = Buffer.byteLength(text);
  if (size < 24) return put(text, bytes.writeUInt8(0x60 + size, start));
  if (size < 256) return put(text, bytes.writeUInt16BE(0x7800 + size, start));
  return put(text, bytes.writeUIntBE(0x790000 + size, start, 3));
}

/** @param {number} word @param {number} bits */
const rotate = (word, bits) => (word << bits) | (word >>> (32 - bits));

/** @param {number} word */
const scramble = (word) => Math.imul(rotate(Math.imul(word, 0xcc9e2d51), 15), 0x1b873593);

/** Returns a signed number.
 * @param {number} size @param {number} seed */
function murmur3(size, seed) {
  let hash = seed;
  let i = 0;
  for (; i + 4 <= size; i += 4) {
    const word = bytes[i] | (bytes[i + 1] << 8) | (bytes[i + 2] << 16) | (bytes[i + 3] << 24);
    hash = (Math.imul(rotate(hash ^ scramble(word), 13), 5) + 0xe6546b64) | 0;
  }
  let tail = 0;
  for (let last = size - 1; last >= i; last--) tail = (tail << 8) | bytes[last];
  hash ^= scramble(tail) ^ size;
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

/** @param {number} size */
function fnv1a(size) {
  let hash = 0x811c9dc5;
  for (let i = 0; i < size; i++) hash = Math.imul(hash ^ bytes[i], 0x01000193);
  return hash >>> 0;
}

/** @param {number} size */
function crc32(size) {
  let crc = -1;
  for (let i = 0; i < size; i++) {
    crc ^= bytes[i];
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (0xedb88320 & -(crc & 1));
  }
  return ~crc >>> 0;
}

/** @param {number} size */
function sha1(size) {
  const digest = createHash("sha1").update(bytes.subarray(0, size)).digest();
  return digest.readUIntBE(0, 6) * 16 + (digest[6] >> 4);
}

/** @type {Hash} Returns the size. */
const join = (prefix, text, suffix) => put(suffix, put(text, put(prefix ?? "", 0)));

/** @type {Hash} Returns the size. */
const joinCbor = (prefix, text) =>
  putCbor(text, prefix === null ? 0 : putCbor(prefix, bytes.writeUInt8(0x82)));

/** @type {Record<string, Hash>} */
const hashes = {
  murmur3: (a, b, c) => murmur3(join(a, b, c), 0) >>> 0,
  "murmur3-abs": (a, b, c) => Math.abs(murmur3(join(a, b, c), 0)),
  "murmur3-variant": (a, b, c) => murmur3(join(a, b, c), 86028157) >>> 0,
  "murmur3-cbor": (a, b, c) => murmur3(joinCbor(a, b, c), 0) >>> 0,
  fnv1a: (a, b, c) => fnv1a(join(a, b, c)),
  "fnv1a-twice": (a, b, c) => fnv1a(put(String(fnv1a(join(a, b, c))), 0)),
  crc32: (a, b, c) => crc32(join(a, b, c)),
  sha1: (a, b, c) => sha1(join(a, b, c)),
};

module.exports = { HASHES: new Map(Object.entries(hashes)) };
