// Tracks the configs or flags that rollouts are changing. Lists and editors show stored values, so
// they must point out that some clients get another value.
import { peek, queryOf } from "./http.js";
import { banner, link } from "./parts.js";
import { same } from "./value.js";
import { address } from "./view.js";

const POLL_MS = 3000;

/** @typedef {{id: number, environment: string, waiting: boolean}} Mark */

/**
 * Returns the unfinished rollouts, newest first, or null if they cannot be read.
 * @returns {Promise<any[] | null>}
 */
export async function activeRollouts() {
  const all = [];
  let before = "";
  do {
    /** @type {any} */
    const page = await peek(`/v1/rollouts?${queryOf({ state: "active", before })}`);
    if (!page) return null;
    all.push(...page.items);
    before = page.next_before;
  } while (before);
  return all;
}

/**
 * Returns a function that finds the rollout which affects a key in an environment.
 * @param {import("./view.js").View} view @param {any} store @param {() => any} changed
 * @returns {(key: string, environment: string) => Mark | undefined}
 */
export function followRollouts(view, store, changed) {
  /** @type {Map<string, Mark>} */
  let marks = new Map();
  async function read() {
    const all = await activeRollouts();
    if (!all) return;
    const before = marks;
    marks = new Map();
    for (const { id, state, changes } of all)
      for (const { kind, key, environment } of changes)
        if (kind === store.kind)
          marks.set(`${environment}/${key}`, { id, environment, waiting: state === "waiting" });
    if (!same([...before], [...marks])) changed();
  }
  view.every(POLL_MS, read);
  addEventListener("rolloutstart", read);
  view.onClose(() => removeEventListener("rolloutstart", read));
  return (key, environment) => {
    for (const name of store.chain(environment)) {
      const mark = marks.get(`${name}/${key}`);
      if (mark || store.own(key, name)) return mark;
    }
    return undefined;
  };
}

/** @type {(mark: Mark) => HTMLElement} */
export const rolloutBanner = ({ id, environment, waiting }) =>
  banner(
    "hold",
    `Rollout ${id} ${waiting ? "is waiting to change" : "is changing"} this config in ` +
      `${environment}. The editor shows the old value until the rollout is done.`,
    link("See the rollout", address("rollouts", { id }), "button small"),
  );
