// Sorting of lists and tables by a column.
import { button, h } from "./dom.js";

/** @typedef {string | number | undefined} SortKey */

const KIB = 1024;
/**
 * The units in which dom.js formats amounts.
 * @type {Record<string, number>}
 */
const UNITS = {
  ...{ "": 1, "%": 1, k: 1e3, µs: 1e-6, ms: 1e-3, s: 1, min: 60, h: 3600, d: 86400 },
  ...{ B: 1, KiB: KIB, MiB: KIB ** 2, GiB: KIB ** 3, TiB: KIB ** 4 },
};
const { compare } = new Intl.Collator("en", { numeric: true });

/**
 * The key by which a cell sorts: its time, the amount that it starts with, or else its text.
 * @type {(content: any) => SortKey}
 */
export function keyOfCell(content) {
  const cell = content instanceof Element ? content : h("div", {}, content),
    time = (cell.closest("time") || cell.querySelector("time"))?.dateTime,
    text = (cell.textContent || "").trim();
  if (time) return Date.parse(time);
  const [, digits, unit] = /^(-?\d[\d,]*(?:\.\d+)?) ?([^\s\d]*)(?: |$)/.exec(text) || [];
  if (UNITS[unit]) return Number(digits.replace(/,/g, "")) * UNITS[unit];
  return text === "" || text === "–" ? undefined : text;
}

/**
 * Numbers sort before text. Rows without a key come last in both directions.
 * @type {<T>(rows: T[], keyOf: (row: T) => SortKey, descending: boolean) => T[]}
 */
export function sorted(rows, keyOf, descending) {
  /** @type {(a: SortKey, b: SortKey) => number} */
  const order = (a, b) => {
    if (a === undefined || b === undefined)
      return Number(a === undefined) - Number(b === undefined);
    const sign = descending ? -1 : 1;
    if (typeof a === "number") return sign * (typeof b === "number" ? a - b : -1);
    return sign * (typeof b === "number" ? 1 : compare(a, b));
  };
  const keyed = rows.map((row) => ({ row, key: keyOf(row) }));
  return keyed.sort((a, b) => order(a.key, b.key)).map((x) => x.row);
}

/**
 * An order is "", "+COLUMN" or "-COLUMN". Returns its value for aria-sort in one column.
 * @type {(order: string, column: string) => string | undefined}
 */
export const directionOf = (order, column) =>
  ({ [`+${column}`]: "ascending", [`-${column}`]: "descending" })[order];

/**
 * The order after a click on a column: ascending, descending, then unsorted again.
 * @type {(order: string, column: string) => string}
 */
export const nextOrder = (order, column) =>
  ({ [`+${column}`]: `-${column}`, [`-${column}`]: "" })[order] ?? `+${column}`;

/** @type {(title: any, sort: () => any) => HTMLElement} */
export const sortButton = (title, sort) => button(title, sort, { class: "sort" });
