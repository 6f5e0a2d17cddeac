// The overview's card with the use of each limit. The server computes and words all of it.
import { h } from "./dom.js";
import { card, cut, hint, meter, rowButton, update } from "./parts.js";

/**
 * @typedef {{name: string, member?: string, percent?: number, full?: boolean, notable: boolean,
 *   use: string, trend: string}} Use
 */

/** @type {(u: Use) => HTMLElement} */
const row = (u) =>
  h(
    "li",
    {},
    cut(u.member ? `${u.name} (${u.member})` : u.name, "grow"),
    h("span", {}, u.use, u.full && ", full"),
    u.percent !== undefined && meter([[u.percent / 100, u.full ? "bad" : "idle"]]),
    hint(`Trend: ${u.trend}`),
  );

/** Returns the card, and the function that fills it. */
export function limitsCard() {
  const list = h("ul", { class: "rows limits" });
  /** @type {Use[]} */
  let uses = [];
  let all = false;
  const toggle = rowButton("Show all", () => ((all = !all), show(uses)));
  const node = card("Limits", list, toggle);
  /** @param {Use[]} newest */
  function show(newest) {
    uses = newest;
    node.hidden = !uses.length;
    toggle.textContent = all ? "Show fewer" : "Show all";
    update(list, uses.filter((u) => all || u.notable).map(row));
  }
  show([]);
  return { node, show };
}
