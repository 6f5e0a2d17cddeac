// How the rules of flags convert and compare values. See docs/internals/formats/flag-rules.md.
"use strict";

const GIVE_UP = Object.freeze({}); // An Error would spend its time on a stack trace.
const STRING_CHARS_MAX = 1000;
const LIST_ITEMS_MAX = 200;
const NUMBER = /^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?$/;
const NOT_ASCII = /[\x80-\uffff]/;
const TIME = /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d+))?(?:Z|([+-])(\d\d):(\d\d))$/;
const IPV4_PART = /^(0|[1-9]\d{0,2})$/;
const VERSION =
  /^(0|[1-9]\d{0,14})(?:\.(0|[1-9]\d{0,14}))?(?:\.(0|[1-9]\d{0,14}))?(?:-([^+]*))?(?:\+([^]*))?$/;
const IDENTIFIER = /^[0-9A-Za-z-]+$/;
const DIGITS = /^\d+$/;

/** Ends a local evaluation, so that the server is asked.
 * @returns {never} */
function giveUp() {
  throw GIVE_UP;
}

/** Whether JSON would have the object's own fields, and nothing else.
 * @param {any} value */
function isPlain(value) {
  const prototype = Object.getPrototypeOf(value);
  return typeof value.toJSON !== "function" && (prototype === Object.prototype ||
    Object.prototype.toString.call(value) === "[object Object]");
}

/** @param {unknown} value */
function isJson(value) {
  if (typeof value === "object") return value === null || Array.isArray(value) || isPlain(value);
  return typeof value === "string" || typeof value === "boolean" || Number.isFinite(value);
}

/** Returns a value of the context as the server would receive it.
 * @param {any} value */
function admit(value) {
  if (typeof value === "string") {
    const { length } = value; // a character has one or two units
    const fits = length <= STRING_CHARS_MAX ||
      (length <= 2 * STRING_CHARS_MAX && [...value].length <= STRING_CHARS_MAX);
    return fits ? value : giveUp();
  }
  if (Array.isArray(value)) {
    if (value.length > LIST_ITEMS_MAX) giveUp();
    for (const item of value) if (!isJson(item)) giveUp();
    return value;
  }
  if (value instanceof Date) return value.toJSON();
  return isJson(value) ? value : giveUp();
}

/** @param {unknown} value */
const isTrue = (value) =>
  value === true || (Boolean(value) && !(Array.isArray(value) && value.length === 0));

/** @param {unknown} value */
const isSmallInteger = (value) => Number.isInteger(value) && Math.abs(Number(value)) < 1e15;

/** @param {unknown} value */
function typeOf(value) {
  if (value === null) return "null";
  return Array.isArray(value) ? "list" : typeof value;
}

/** @param {unknown} value */
function textOf(value) {
  if (typeof value === "string") return value;
  if (typeof value === "object") return "";
  if (typeof value === "number" && (!isSmallInteger(value) || Object.is(value, -0))) giveUp();
  return String(value);
}

/** Returns NaN for a value without a number.
 * @param {unknown} value */
function numberOf(value) {
  if (typeof value === "number") return value;
  if (typeof value !== "string") return value && value !== true ? NaN : Number(value);
  const text = value.replace(/^ +/, "");
  if (!text) return 0;
  const number = text.length < 64 && NUMBER.test(text) ? Number(text) : NaN;
  return Number.isFinite(number) ? number : NaN;
}

/** @param {unknown} a @param {unknown} b */
function isSame(a, b) {
  if (a && typeof a === "object" && typeOf(a) === typeOf(b)) giveUp();
  return a === b;
}

/** Returns a number with the sign of a - b, or NaN if the values cannot be compared.
 * @param {unknown} a @param {unknown} b */
function compare(a, b) {
  if (typeof a === "string" && typeof b === "string") {
    // UTF-16 sorts as code points do if one of the strings is ASCII.
    if (NOT_ASCII.test(b) && NOT_ASCII.test(a)) giveUp();
    return a < b ? -1 : Number(a !== b);
  }
  if ((a === null && typeof b === "string") || (b === null && typeof a === "string")) return NaN;
  return numberOf(a) - numberOf(b);
}

/** @param {unknown} value */
function timeOf(value) {
  if (typeof value === "number") return value;
  const match = typeof value === "string" && TIME.exec(value);
  if (!match) return null;
  const [, local, fraction = "", sign, hours = "0", minutes = "0"] = match;
  const ms = Date.parse(`${local}Z`);
  const offset = Number(hours) * 60 + Number(minutes);
  // Date.parse accepts 30 February and 24:00, and moves on to the next day.
  const isReal = !Number.isNaN(ms) && new Date(ms).toISOString().startsWith(local);
  if (!isReal || local < "1900" || Number(minutes) > 59 || offset > 14 * 60) giveUp();
  return ms + Number(fraction.slice(0, 3).padEnd(3, "0")) - (sign === "-" ? -offset : offset) * 6e4;
}

/** @param {unknown} value */
function ipv4Of(value) {
  if (typeof value !== "string") return null;
  if (value.includes(":")) giveUp();
  const parts = value.split(".");
  const isValid = parts.length === 4 && parts.every((p) => IPV4_PART.test(p) && Number(p) < 256);
  return isValid ? parts.reduce((sum, part) => sum * 256 + Number(part), 0) : null;
}

/** @param {string} prerelease */
function sortablePrerelease(prerelease) {
  let result = "";
  for (const name of prerelease.split(".")) {
    if (!IDENTIFIER.test(name) || /^0\d+$/.test(name)) return null;
    result += DIGITS.test(name) ? ` #${String(name.length).padStart(4, "0")}${name}` : ` $${name}`;
  }
  return result;
}

/**
 * @param {string} text
 * @param {"never" | "with a suffix" | "always"} needsThree when three numbers are required
 */
function sortableVersion(text, needsThree) {
  const match = VERSION.exec(text);
  if (!match) return null;
  const [, major, minor = "", patch = "", prerelease, build] = match;
  const hasSuffix = prerelease !== undefined || build !== undefined;
  if (!patch && (needsThree === "always" || (needsThree !== "never" && hasSuffix))) return null;
  if (build !== undefined && !build.split(".").every((name) => IDENTIFIER.test(name))) return null;
  const end = prerelease === undefined ? "~" : sortablePrerelease(prerelease);
  return end && major.padStart(15, "0") + minor.padStart(15, "0") + patch.padStart(15, "0") + end;
}

/** @type {Record<string, (value: unknown) => string | null>} */
const versionStyles = {
  flagd: (value) => sortableVersion(textOf(value).replace(/^v/i, ""), "with a suffix"),
  launchdarkly: (value) => (typeof value === "string" ? sortableVersion(value, "never") : null),
  strict: (value) => (typeof value === "string" ? sortableVersion(value, "always") : null),
  growthbook(value) {
    const parts = (textOf(value) || "0").replace(/^v|\+[^]*/g, "").split(/[.-]/)
      .map((part) => (DIGITS.test(part) ? part.padStart(5) : part));
    return (parts.length === 3 ? [...parts, "~"] : parts).join("-");
  },
};
const VERSION_STYLES = new Map(Object.entries(versionStyles));

module.exports = {
  VERSION_STYLES, admit, compare, giveUp, ipv4Of, isPlain, isSame, isSmallInteger, isTrue, numberOf,
  textOf, timeOf, typeOf,
};
