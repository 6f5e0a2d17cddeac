// Follows the progress of large changes, which take more than one transaction, until they finish.
import { count } from "./dom.js";
import { get } from "./http.js";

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
