// Polls the server for problems, which appear in the overview and as badges in the side bar.
import { findings, gaps } from "./findings.js";
import { isSignedOut, onSession, peek, queryOf, who } from "./http.js";
import { sample } from "./metrics.js";
import { grantedPrefixes, mayAll } from "./rights.js";

const EVERY_MS = 4000;

/**
 * @typedef {object} Problem
 * @property {string} tone bad, warn or hold; idle for a note
 * @property {string} title
 * @property {string} more the cause, and what to do
 * @property {string} [about] the name of the check that found it
 * @property {string} [href]
 * @property {string} [action] the text of the link
 * @property {boolean} [signIn] whether signing in solves the problem
 * @property {string} [since] when the problem began
 * @property {any} [cause] the timeline event just before the problem began
 * @property {number} [count] how many problems this entry stands for; 1 by default
 * @property {string} [view] the view whose badge counts the problem
 */

/**
 * The notes are advice, and the checks that could not be made.
 * @type {{known: boolean, cluster: any, clients: any, problems: Problem[], notes: Problem[],
 *   report: import("./findings.js").Report | null, waiting: Record<string, number>}}
 */
export const health = {
  known: false,
  cluster: null,
  clients: null,
  report: null,
  problems: [],
  notes: [],
  waiting: {},
};

/**
 * The session that the last check found to have ended.
 * @type {object | null}
 */
let endedSession = null;
/** Returns the user who is signed in, or null if there is none or the session has ended. */
export const signedInUser = () => (endedSession === who() ? null : who().user);

/** @type {(problems: Problem[]) => number} */
export const countProblems = (problems) => problems.reduce((n, p) => n + (p.count || 1), 0);

/** @type {Set<() => any>} */
const listeners = new Set();
/**
 * Calls f after each health check. Returns a function that unsubscribes.
 * @param {() => any} f
 */
export const onHealth = (f) => (listeners.add(f), () => listeners.delete(f));

function askClients() {
  const grants = who().roles.flatMap((/** @type {any} */ r) => r.grants);
  const own = !mayAll() && grants.find((/** @type {any} */ g) => g.environment);
  const prefix = own && (grantedPrefixes(own.environment)[0] ?? own.prefix);
  const scope = own
    ? `&${queryOf({ environment: own.environment })}&prefix=${encodeURIComponent(prefix)}`
    : "";
  return peek(`/v1/deliveries?limit=1${scope}`);
}

/** @param {Record<string, import("./views.js").Entry>} views */
async function check(views) {
  const session = who();
  const ofViews = Object.entries(views).map(async ([view, { problems, waiting, may }]) => {
    if (may && !may()) return [];
    if (waiting) health.waiting[view] = await waiting();
    const found = problems
      ? await problems().catch((e) => [
          {
            tone: "warn",
            title: `${views[view].title} could not be checked`,
            more: e.message,
            about: "unchecked",
          },
        ])
      : [];
    return found.map((p) => ({ ...p, view }));
  });
  const [cluster, report, clients] = await Promise.all([
    peek("/v1/cluster"),
    peek("/v1/doctor"),
    askClients(),
    sample(),
  ]);
  const [reachable, signedOut] = report
    ? [true, false]
    : await Promise.all([peek("/v1/login").then(Boolean), isSignedOut()]);
  /** @type {(more: Problem[]) => void} */
  const announce = (more) => {
    if (session !== who()) return; // the answers belong to the previous session
    endedSession = signedOut ? session : null;
    const all = [...findings(report, clients, reachable, signedOut), ...more];
    const problems = ["bad", "warn", "hold"].flatMap((tone) => all.filter((p) => p.tone === tone));
    const notes = [...all.filter((p) => p.tone === "idle"), ...gaps(report)];
    Object.assign(health, { known: true, cluster, clients, report, problems, notes });
    for (const f of listeners) f();
  };
  if (!cluster || !cluster.leader) announce([]); // the other reads may block without a leader
  // An outage is reported once, not again for each view that it affects.
  const found = (await Promise.all(ofViews)).flat();
  announce(found.filter((p) => report?.writable || p.about !== "unchecked"));
}

let wake = () => {},
  hurry = false;
/** Triggers an immediate health check, for example after the user has changed something. */
export const recheck = () => ((hurry = true), wake());

/** @param {Record<string, import("./views.js").Entry>} views */
export async function watchHealth(views) {
  document.addEventListener("visibilitychange", recheck);
  onSession(() => (health.known = false));
  for (;;) {
    hurry = false;
    if (!document.hidden) await check(views);
    if (!hurry) await new Promise((done) => setTimeout((wake = () => done(0)), EVERY_MS));
  }
}
