// The card of a project's locks, and the dialog that takes one from its holder.
import { h, dialog, note } from "./dom.js";
import { call, peek, queryOf } from "./http.js";
import { rowButton, update } from "./parts.js";
import { described, listCard } from "./project_access.js";

/**
 * @typedef {{token: number, value: string, user: string}} Holder
 * @typedef {{name: string, project: string, environment: string, holder: Holder | null,
 *   waiting: number}} Lock
 */

/** @type {(lock: Lock, holder: Holder) => Promise<boolean>} */
async function release({ name, project, environment }, holder) {
  // The token keeps the click from hitting a later holder.
  const query = queryOf({ project, environment, token: String(holder.token) });
  const done = await dialog({
    title: `Release ${name} in ${environment}?`,
    action: "Release",
    danger: true,
    body: h("p", {}, `${holder.value || holder.user} is told to stop while the next one starts.`),
    submit: () => call("DELETE", `/v1/locks/${encodeURIComponent(name)}?${query}`),
  });
  if (done) note(`${name} is released.`);
  return Boolean(done);
}

/**
 * Returns the card, and the function that reads the locks again.
 * @type {(project: import("./scope.js").Project) => [HTMLElement, () => Promise<void>]}
 */
export function locksCard(project) {
  const node = h("div", {}),
    mayWrite = project.role !== "viewer" && project.role !== "auditor";
  /** @type {(lock: Lock, holder: Holder) => HTMLElement} */
  function row(lock, holder) {
    const title = `${lock.name} in ${lock.environment}`,
      waiting = lock.waiting ? `; ${lock.waiting} waiting` : "";
    const end = async () => (await release(lock, holder)) && read();
    return h(
      "li",
      {},
      described(title, `held by ${holder.value || holder.user}, token ${holder.token}${waiting}`),
      mayWrite && rowButton("Release…", end, `Release ${title}`),
    );
  }
  let shown = "";
  async function read() {
    /** @type {{locks: Lock[]} | undefined} */
    const now = await peek(`/v1/locks?${queryOf({ project: project.name })}`);
    if (!now || JSON.stringify(now) === shown) return;
    shown = JSON.stringify(now);
    const rows = now.locks.flatMap((lock) => (lock.holder ? [row(lock, lock.holder)] : []));
    update(node, listCard("Locks", rows, "Nobody holds a lock.", false));
  }
  read();
  return [node, read];
}
