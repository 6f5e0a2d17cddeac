// Follows the progress of large changes, which take more than one transaction, until they finish.
import { count } from "./dom.js";
import { get, queryOf } from "./http.js";

const LOOK_MS = 500;

const pause = () => new Promise((resolve) => setTimeout(resolve, LOOK_MS));

/**
 * Takes the response to a request with wait=false and polls its batch until it is done. Returns the
 * final state, and reports progress through `tell`.
 * @param {any} answer
 * @param {(text: string) => void} tell
 */
export async function whole(answer, tell) {
  let now = answer;
  while (now.state === "running" || now.state === "storing") {
    tell(`${count(now.changed)} of ${count(now.changed + now.left)} changes are written…`);
    await pause();
    now = await get(`/v1/batches/${answer.id}`);
  }
  if (now.state === "stopped")
    throw new Error(
      `${now.why}. ${count(now.changed)} changes are written, ${count(now.left)} are not: ` +
        `see batch ${now.id}.`,
    );
  return now;
}

export const OUTDATED = "Values have changed since this review opened. Cancel it and review again.";

/** @type {(plan: any) => string} */
const basisOf = ({ changed, added, removed, items }) =>
  JSON.stringify([
    [changed, added, removed],
    items.map((/** @type {any} */ x) => [x.kind, x.key, x.change, x.from?.revision]),
  ]);

/**
 * Throws if a reviewed plan is out of date. Imports and rollbacks take no expected versions, so the
 * server would overwrite later changes.
 * @param {any} plan
 * @param {(query: object) => Promise<any>} send repeats the request that made the plan
 * @param {Record<string, string>} scope a filter of the timeline that covers the plan's keys
 */
export async function requireCurrent(plan, send, scope) {
  const now = await send({ dry_run: "draft", confirm: true, force: true });
  // A truncated plan does not list every key, so any change in its scope counts.
  const recent = plan.truncated && (await get(`/v1/timeline?${queryOf({ ...scope, limit: 1 })}`));
  if (basisOf(now) !== basisOf(plan) || recent?.items[0]?.revision > plan.revision)
    throw new Error(OUTDATED);
}

/**
 * Summarizes a plan, as in "2 added, 1 changed".
 * @param {{added: number, changed: number, removed: number}} plan
 */
export const kindsOf = (plan) =>
  [
    [plan.added, "added"],
    [plan.changed - plan.added - plan.removed, "changed"],
    [plan.removed, "removed"],
  ]
    .filter(([n]) => n)
    .map(([n, word]) => `${count(n)} ${word}`)
    .join(", ");
