// Turns the server's error responses into sentences for people who use the web UI.
import { sentence } from "./dom.js";

/**
 * The server words its errors for API clients. These phrases name commands, fields and query
 * parameters, which a user of the web UI neither sees nor sets.
 * @type {[RegExp, string][]}
 */
const REWORDINGS = [
  [/^\/changes\/\d+: /, ""],
  [/ \(--draft\)/, ""],
  [/: see errors; change them first, or force the change with force=true$/, ". Change them first"],
  [/: see errors; register one, or force the write$/, ". Register one first"],
  [/: see errors$/, ""],
  [
    /; correct the name, or create it with: confman environment set \S+$/,
    ". Correct the name, or add it under “Manage environments…”",
  ],
  [/^(a quota needs a limit): rate, .*/, "$1. Fill in at least one; a burst also needs a rate"],
  [/^from and to are the same name$/, "that is its name already"],
  [/confman flag enable switches (it|one) on/, "the switch under Flags turns $1 on"],
  [/confman flag enable does that/, "its switch does that"],
  [/until confman flag enable/, "until somebody switches it on"],
  [/use confman flag set --off-variant or metadata\.\w+/, "open the flag"],
  [/ with a change_log$/, " with a reason. Select fewer"],
  [/[,;:] (or use |to delete it anyway, use \?)?force=true\b.*$/, ""],
  [
    /it has another version than if_version$/,
    "somebody changed this meanwhile. Review the change again",
  ],
];

/** @param {string} text */
export const reworded = (text) =>
  REWORDINGS.reduce((t, [from, to]) => t.replace(from, to), text.trim());
/** @param {string} text */
export const worded = (text) => sentence(reworded(text));

/**
 * The entries of the field "errors". In Vault's API, they are plain strings.
 * @type {(body: any) => any[]}
 */
const errorsOf = (body) =>
  (body?.errors || []).map((/** @type {any} */ x) =>
    typeof x === "string" ? { detail: x } : { ...x, detail: x.message || x.detail || "" },
  );

/**
 * The validation errors of a refused request, each as a sentence with its JSON pointer.
 * @type {(e: any) => {pointer: string, text: string}[]}
 */
export function placedFaults(e) {
  const all = errorsOf(e.body);
  const several = new Set(all.map((x) => `${x.environment}/${x.key}`)).size > 1;
  return all.map((x) => {
    const detail = reworded(x.detail);
    const inner =
      x.pointer?.startsWith("/changes/") &&
      !x.key &&
      (detail.match(/^(\/\S*): (.*)/s) || [0, "", detail]);
    const [, pointer = "", why] = inner || [0, x.pointer, detail];
    const name = pointer.slice(1);
    const text = !name
      ? sentence(why)
      : /^(it|must) /.test(why)
        ? `${name} ${why.replace(/^it /, "")}.`
        : `${name}: ${why}.`;
    return { pointer, text: several && x.key ? `${x.key} in ${x.environment}: ${text}` : text };
  });
}

/**
 * True if one of those errors is about a config's key, and not about its value.
 * @type {(fault: {text: string}) => boolean}
 */
export const isAboutKey = ({ text }) => /^Key ".*": /s.test(text);

/** @type {(e: any) => string[]} */
export const faultsOf = (e) => placedFaults(e).map((x) => x.text);

/**
 * The summary of an error response. If the summary only repeats the first validation error, both
 * get the same text, so that they are displayed once.
 * @type {(status: number, body: any) => string}
 */
export function messageOf(status, body) {
  const summary = body?.detail || body?.message,
    first = errorsOf(body)[0]?.detail;
  if (first && (!summary || summary.replace(/^\/\S*: /, "") === first))
    return faultsOf({ body })[0];
  return worded(summary || `the server answered ${status}`);
}

/**
 * By error code: the query parameter that gets past the refusal, and the label of its checkbox.
 * @type {Record<string, string[]>}
 */
export const WAIVERS = {
  guard_deletes: ["confirm", "Delete it anyway"],
  flag_off: ["force", "Delete it, and so switch it on"],
  referred: ["force", "Delete it anyway"],
  rollout_under_way: ["now", "End that rollout, and publish this to all clients"],
  guard_rollout: ["now", "Publish it without a rollout"],
};
/**
 * The query parameter that would get past a refusal, if there is one.
 * @type {(e: any) => string}
 */
export const consentFor = (e) => WAIVERS[e.code]?.[0];
