// Keeps unpublished edits in this browser's storage, separately for each user. It is never used for
// secrets.
import { h, askToDiscard, plural } from "./dom.js";
import { exact, who } from "./http.js";
import { verdict } from "./parts.js";

const PREFIX = "confman.unsaved.";

/** @type {(id: string[]) => string} */
const keyOf = (id) => `${PREFIX}${JSON.stringify([who().user, ...id])}`;

/**
 * Edits that do not fit in the browser's storage. They are lost on a reload.
 * @type {Map<string, any>}
 */
const overflow = new Map();

/** @type {(id: string[]) => any} */
export const unsaved = (id) =>
  overflow.get(keyOf(id)) ||
  JSON.parse(localStorage.getItem(keyOf(id)) || "null", /** @type {any} */ (exact));

/**
 * Stores an edit, or discards the stored edit if `edit` is null.
 * @type {(id: string[], edit: any) => void}
 */
export const keepUnsaved = (id, edit) => {
  overflow.delete(keyOf(id));
  localStorage.removeItem(keyOf(id));
  try {
    if (edit) localStorage.setItem(keyOf(id), JSON.stringify(edit));
  } catch {
    overflow.set(keyOf(id), edit);
  }
};

addEventListener("beforeunload", (e) => overflow.size > 0 && e.preventDefault());

/** Asks before a sign-out if the user has edits, and names them. */
export async function agreesToDiscardAll() {
  const mine = [...Object.keys(localStorage), ...overflow.keys()]
    .filter((key) => key.startsWith(PREFIX))
    .map((key) => JSON.parse(key.slice(PREFIX.length)))
    .filter(([user]) => user === who().user)
    .map(([, kind, ...place]) => `${kind} ${place.reverse().join(" in ")}`.trim());
  if (!mine.length) return true;
  const names = mine.sort().map((x) => verdict("warn", x));
  return askToDiscard(
    `Sign out and discard ${plural(mine.length, "unpublished edit")}?`,
    h("ul", { class: "verdicts" }, names),
    "Stay signed in",
    "Discard and sign out",
  );
}

/** Discards the edits of all users. They contain values, which must not outlast a sign-out. */
export function discardAllUnsaved() {
  overflow.clear();
  for (const key of Object.keys(localStorage))
    if (key.startsWith(PREFIX)) localStorage.removeItem(key);
}
