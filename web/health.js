// Polls the server for problems, which appear in the overview and as badges in the side bar.
import { findings, gaps } from "./findings.js";
import { isSignedOut, onSession, peek, queryOf, who } from "./http.js";
import { sample } from "./metrics.js";
import { grantedPrefixes, mayAll } from "./rights.js";

const EVERY_MS = 4000,
  WAIT_MS = 2000; // for the other reads, before the next check is planned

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

/**
 * The newest answers of one session. The server's report and the other reads arrive apart, because
 * those can wait for many seconds while a member hangs, which is when the report matters.
 * @typedef {{session: object, reading?: boolean, cluster?: any, clients?: any,
 *   report?: import("./findings.js").Report | null, reachable?: boolean, signedOut?: boolean,
 *   ofViews?: Problem[], causes?: Map<string, any>}} Answers
 * @typedef {Record<string, import("./views.js").Entry>} Views
 */

/** @param {Answers} answers */
function announce(answers) {
  const { session, cluster = null, clients = null, report = null, ofViews, causes } = answers;
  if (session !== who()) return;
  endedSession = answers.signedOut ? session : null;
  const all = [
    ...findings(report, clients, !!answers.reachable, !!answers.signedOut).map((p) => ({
      ...p,
      ...causes?.get(p.title),
    })),
    // An outage is reported once, not again for each view that it affects.
    ...(ofViews || []).filter((p) => report?.writable || p.about !== "unchecked"),
  ];
  const problems = ["bad", "warn", "hold"].flatMap((tone) => all.filter((p) => p.tone === tone));
  if (!ofViews && !problems.length) return; // Good news waits until everything has been read.
  const notes = [...all.filter((p) => p.tone === "idle"), ...gaps(report)];
  Object.assign(health, { known: true, cluster, clients, report, problems, notes });
  for (const f of listeners) f();
}

/** @type {(views: Views) => Promise<Problem[]>} */
async function problemsOfViews(views) {
  const found = Object.entries(views).map(async ([view, { title, problems, waiting, may }]) => {
    if (may && !may()) return [];
    if (waiting) health.waiting[view] = await waiting();
    const own = await problems?.().catch((e) => [
      { tone: "warn", title: `${title} could not be checked`, more: e.message, about: "unchecked" },
    ]);
    return (own || []).map((p) => ({ ...p, view }));
  });
  return (await Promise.all(found)).flat();
}

/** @type {(views: Views, answers: Answers, reported: Promise<void>) => Promise<void>} */
async function readTheRest(views, answers, reported) {
  answers.reading = true;
  try {
    const [ofViews, clients] = await Promise.all([problemsOfViews(views), askClients(), sample()]);
    await reported;
    const causes = await Promise.all(Object.values(views).map((v) => v.explain?.(answers.report)));
    const merged = new Map(causes.flatMap((x) => (x ? [...x] : [])));
    announce(Object.assign(answers, { ofViews, clients, causes: merged }));
  } finally {
    answers.reading = false;
  }
}

/** @param {Answers} answers */
async function readReport(answers) {
  const [cluster, report] = await Promise.all([peek("/v1/cluster"), peek("/v1/doctor")]);
  const [reachable, signedOut] = report
    ? [true, false]
    : await Promise.all([peek("/v1/login").then(Boolean), isSignedOut()]);
  announce(Object.assign(answers, { cluster, report, reachable, signedOut }));
}

/** @type {Answers | undefined} */
let newest;

/** @param {Views} views */
async function check(views) {
  if (newest?.session !== who()) newest = { session: who() };
  const answers = /** @type {Answers} */ (newest),
    reported = readReport(answers);
  const rest = answers.reading ? null : readTheRest(views, answers, reported);
  const waited = new Promise((done) => setTimeout(done, WAIT_MS));
  await Promise.all([reported, Promise.race([rest, waited])]);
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
