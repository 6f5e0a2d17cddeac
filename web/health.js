// Polls for problems, for the overview and the numbers in the side bar.
import { findings } from "./findings.js";
import { peek, queryOf, who } from "./http.js";
import { sample } from "./metrics.js";
import { mayAll } from "./rights.js";

const EVERY_MS = 4000;

/**
 * @typedef {object} Problem
 * @property {string} tone bad, warn or hold
 * @property {string} title
 * @property {string} more the cause, and what to do
 * @property {string} [href]
 * @property {string} [action] the text of the link
 * @property {string} [since] a time
 * @property {any} [cause] the event of the timeline that came just before it
 * @property {string} [view] whose link counts it
 */

/**
 * @type {{known: boolean, cluster: any, clients: any, problems: Problem[],
 *   waiting: Record<string, number>}}
 */
export const health = { known: false, cluster: null, clients: null, problems: [], waiting: {} };

/** @type {Set<() => any>} */
const listeners = new Set();
/**
 * Returns a function that stops it.
 * @param {() => any} f
 */
export const onHealth = (f) => (listeners.add(f), () => listeners.delete(f));

// This request goes to every member, so a follower too learns from it who is silent.
function askMembers() {
  const grants = who().roles.flatMap((/** @type {any} */ r) => r.grants);
  const own = !mayAll() && grants.find((/** @type {any} */ g) => g.environment);
  const scope = own
    ? `&${queryOf({ environment: own.environment })}&prefix=${encodeURIComponent(own.prefix)}`
    : "";
  return peek(`/v1/deliveries?limit=1${scope}`);
}

/** @param {Record<string, import("./views.js").Entry>} views */
async function check(views) {
  const ofViews = Object.entries(views).map(async ([view, { problems, waiting, may }]) => {
    if (may && !may()) return [];
    if (waiting) health.waiting[view] = await waiting();
    const found = problems
      ? await problems().catch((e) => [
          { tone: "warn", title: `${views[view].title} could not be checked`, more: e.message },
        ])
      : [];
    return found.map((p) => ({ ...p, view }));
  });
  const [cluster, clients] = await Promise.all([peek("/v1/cluster"), askMembers(), sample()]);
  const signedOut = !cluster && Boolean(await peek("/v1/login"));
  /** @type {(more: Problem[]) => void} */
  const announce = (more) => {
    const all = [...findings(cluster, clients, signedOut), ...more];
    const problems = ["bad", "warn", "hold"].flatMap((tone) => all.filter((p) => p.tone === tone));
    Object.assign(health, { known: true, cluster, clients, problems });
    for (const f of listeners) f();
  };
  if (!cluster || !cluster.leader) announce([]); // other reads may wait for a leader
  announce((await Promise.all(ofViews)).flat());
}

let wake = () => {},
  hurry = false;
/** Checks again without waiting, after the user has changed something. */
export const recheck = () => ((hurry = true), wake());

/** @param {Record<string, import("./views.js").Entry>} views */
export async function watchHealth(views) {
  document.addEventListener("visibilitychange", recheck);
  for (;;) {
    hurry = false;
    if (!document.hidden) await check(views);
    if (!hurry) await new Promise((done) => setTimeout((wake = () => done(0)), EVERY_MS));
  }
}
