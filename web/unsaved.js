// What was typed and not yet published, kept in this browser for each user. Never for secrets.
import { exact, who } from "./http.js";

/** @type {(id: string[]) => string} */
const keyOf = (id) => `confman.unsaved.${JSON.stringify([who().user, ...id])}`;

/**
 * What does not fit into the browser's storage lasts until a reload.
 * @type {Map<string, any>}
 */
const overflow = new Map();

/** @type {(id: string[]) => any} */
export const unsaved = (id) =>
  overflow.get(keyOf(id)) ||
  JSON.parse(localStorage.getItem(keyOf(id)) || "null", /** @type {any} */ (exact));

/**
 * null discards it.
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
