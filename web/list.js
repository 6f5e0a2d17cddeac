// A grid that keeps only its visible rows in the document, so 50,000 rows cost what 20 do.
// Arrows or h j k l move, Enter opens, Space turns the switch or ticks the box under the cursor.
// Shift with a click or a move selects a range of rows.
import { h, button, count, refill } from "./dom.js";
import { hint, phone, update } from "./parts.js";
import { directionOf, keyOfCell, nextOrder, sortButton, sorted } from "./sort.js";

const SPARE = 4; // rows drawn above and below the visible ones
const TINT_MS = 2000;
const LONG = /\S{48}/; // such a name fits on a phone only if it fills every line

/**
 * @typedef {object} Column
 * @property {any} title
 * @property {(id: string) => any} cell
 * @property {string} [width] a grid track; by default an equal share
 * @property {string} [name] the cursor stops in named columns, and open gets the name
 * @property {((id: string) => import("./sort.js").SortKey) | false} [by] the key to sort by, if not
 *   what the cell shows; false if the column does not sort
 * @property {boolean} [right]
 * @property {boolean} [minor] left out on a phone and beside a drawer
 */

/** A name with the search text marked in it, or else with its folders in grey. */
export function marked(text, find = "") {
  const at = find ? text.toLowerCase().indexOf(find) : -1,
    end = at + find.length;
  const slash = text.lastIndexOf("/", text.length - 2) + 1;
  return h(
    "span",
    { class: at < 0 ? "cut name path" : "cut name", title: text },
    at < 0
      ? [
          h("span", { class: "cut hint" }, text.slice(0, slash)),
          h("span", { class: "cut" }, text.slice(slash)),
        ]
      : [text.slice(0, at), h("mark", {}, text.slice(at, end)), text.slice(end)],
  );
}

/**
 * A name that wraps instead of being cut, with the search text marked in it.
 * @param {string} text
 */
export function wrapped(text, find = "", title = text) {
  const at = find ? text.toLowerCase().indexOf(find) : -1,
    end = at + find.length;
  return h(
    "span",
    { class: LONG.test(text) ? "name wrap long" : "name wrap", title },
    at < 0 ? text : [text.slice(0, at), h("mark", {}, text.slice(at, end)), text.slice(end)],
  );
}

function tick(label, checked, onchange) {
  const box = h("input", { type: "checkbox", "aria-label": label, checked, onchange });
  return h("label", { class: "tick" }, box);
}

export class List {
  /**
   * @param {import("./view.js").View} view
   * @param {string} label
   * @param {() => Column[]} columns
   * @param {(id: string, column: string) => any} open
   */
  constructor(view, label, columns, open) {
    Object.assign(this, { view, columnsOf: columns, open, columns: [], column: "" });
    this.drawn = new Map();
    this.touched = new Map();
    this.heads = h("div", { role: "row", "aria-rowindex": 1 });
    this.body = h("div", { role: "rowgroup" });
    this.grid = h(
      "div",
      { class: "grid", role: "grid", tabindex: "0", "aria-label": label, hidden: true },
      this.heads,
      this.body,
    );
    this.instead = h("div");
    this.foot = h("footer");
    /** @type {string[]} */
    this.ids = [];
    this.given = [];
    /** The view sets this while there are rows that it has not read. */
    this.partial = false;
    /** @type {(() => any) | null} Is called when the last row of a partial list is in sight. */
    this.onEnd = null;
    this.selected = new Set();
    /** @type {{from: string, others: Set<string>} | null} The range that Shift is selecting. */
    this.range = null;
    this.node = h("div", { class: "card list" }, this.grid, this.instead, this.foot);
    this.grid.addEventListener("scroll", () => this.draw(), { passive: true });
    this.grid.addEventListener("keydown", (e) => this.key(e));
    // The browser would select the text between the two clicks of a range.
    this.body.onmousedown = (e) => void (e.shiftKey && this.actions && e.preventDefault());
    this.grid.addEventListener("focus", () => this.grid.matches(":focus-visible") && this.move(0));
    const sizes = new ResizeObserver(() =>
      this.narrow === this.isNarrow() ? this.draw() : this.rebuild(),
    );
    sizes.observe(view.root);
    view.onClose(() => sizes.disconnect());
    view.keys.j = view.keys.k = () => this.grid.focus();
    view.watch(["sort"], () => this.given.length && ((this.grid.scrollTop = 0), this.arrange()));
  }
  /**
   * Lets the user select rows. The bar below the list shows the buttons that `actions` returns.
   * @param {(ids: string[]) => any} actions gets the selected rows in the order of the list
   */
  selectable(actions) {
    this.actions = actions;
  }
  /** Replaces the selection. It never includes a row that a filter hides. */
  select(ids = []) {
    const wanted = new Set(ids);
    if (ids !== this.selected) this.range = null;
    this.selected = new Set(this.ids.filter((id) => wanted.has(id)));
    this.rebuild();
  }
  /**
   * Selects the rows between the start of the range and the cursor, and keeps what was selected
   * before the range began.
   * @param {string} start the row at which a new range begins
   */
  extend(start) {
    const { from, others } = (this.range ||= { from: start, others: this.selected }),
      to = this.ids.indexOf(this.cursor),
      at = this.ids.includes(from) ? this.ids.indexOf(from) : to;
    this.selected = new Set([...others, ...this.ids.slice(Math.min(at, to), Math.max(at, to) + 1)]);
    this.select(this.selected);
  }
  /**
   * @param {string[]} ids
   * @param {() => any} instead what to show if there are none
   */
  show(ids, instead) {
    this.given = ids;
    this.grid.hidden = !ids.length;
    this.grid.ariaRowCount = this.partial ? -1 : ids.length + 1;
    refill(this.instead, !ids.length && instead());
    this.arrange();
    if (this.unrevealed && ids.includes(this.cursor)) this.move(0);
  }
  // In the URL, a column is identified by its name or else by its position.
  allColumns() {
    return this.columnsOf().map((c, i) => ({ ...c, id: c.name || String(i + 1) }));
  }
  arrange() {
    const order = this.view.get("sort"),
      c = this.allColumns().find((x) => x.by !== false && directionOf(order, x.id));
    this.isSorted = Boolean(c);
    this.ids = c
      ? sorted(this.given, c.by || ((id) => keyOfCell(c.cell(id))), order[0] === "-")
      : this.given;
    this.select(this.selected);
  }
  /** Marks the row that is open; "" for none. */
  choose(id, column = "") {
    Object.assign(this, { chosen: id, unrevealed: Boolean(id) });
    if (id) Object.assign(this, { cursor: id, column });
    if (this.ids.includes(id)) this.move(0);
    else this.draw();
  }
  /** Tints a row that has just changed. */
  touch(id) {
    if (this.touched.size > 1000) this.touched.clear();
    this.touched.set(id, Date.now());
  }
  isNarrow() {
    return phone.matches || Boolean(this.view.aside);
  }
  rowHeight() {
    return (this.height ||= this.measure());
  }
  measure() {
    const style = getComputedStyle(document.documentElement);
    return (
      parseFloat(getComputedStyle(this.node).getPropertyValue("--height-row")) *
      parseFloat(style.fontSize)
    );
  }
  rebuild() {
    this.narrow = this.isNarrow();
    this.columns = this.allColumns().filter((c) => !(c.minor && this.narrow));
    this.grid.style.setProperty("--columns", this.columns.map((c) => c.width || "1fr").join(" "));
    this.grid.style.setProperty("--least", `${this.columns.length * 6}rem`);
    const { size } = this.selected,
      all = size === this.ids.length;
    const tickAll = () => this.select(this.selected.size < this.ids.length ? this.ids : []);
    const sort = (id) => this.view.set({ sort: nextOrder(this.view.get("sort"), id) });
    update(
      this.heads,
      this.columns.map(({ id, title, right, by }, k) =>
        h(
          "div",
          {
            role: "columnheader",
            class: right && "number",
            "aria-sort": directionOf(this.view.get("sort"), id),
            "data-column": id,
          },
          !k && this.actions && tick("Select all", all, tickAll),
          by === false ? title : sortButton(title, () => sort(id)),
        ),
      ),
    );
    if (this.actions) this.heads.querySelector("input").indeterminate = size > 0 && !all;
    const bar = size > 0 && [
      h("b", { role: "status" }, `${count(size)} selected`),
      this.actions([...this.selected]),
      button("Clear", () => (this.select(), this.grid.focus()), { class: "quiet" }),
    ];
    const caveat = `This covers only the ${count(this.ids.length)} rows that have been read.`;
    // The buttons hold the selection, so they and an open menu are kept only while it is the same.
    const selection = JSON.stringify([...this.selected]);
    const foot = [bar, this.partial && (this.isSorted || (size > 0 && all)) && hint(caveat)];
    if (selection !== this.selection) refill(this.foot, foot);
    else if (!this.foot.querySelector(".menu[open]")) update(this.foot, foot);
    this.selection = selection;
    this.draw(true);
  }
  row(i) {
    const id = this.ids[i];
    const onchange = () => {
      if (!this.selected.delete(id)) this.selected.add(id);
      this.select(this.selected);
      this.grid.focus({ preventScroll: true });
    };
    const cells = this.columns.map(({ cell, right, name = "" }, k) => {
      const onclick = (e) => {
        const start = this.cursor;
        Object.assign(this, { cursor: id, column: name });
        if (e.shiftKey && this.actions && !e.target.closest("button, a")) {
          e.preventDefault();
          this.extend(start);
          return this.grid.focus({ preventScroll: true });
        }
        this.range = null;
        if (!e.target.closest("button, a, .tick")) this.open(id, name);
      };
      return h(
        "div",
        { role: "gridcell", id: `cell-${i}-${k}`, class: right && "number", onclick },
        !k && this.actions && tick(`Select ${id}`, this.selected.has(id), onchange),
        cell(id),
      );
    });
    const fresh = Date.now() - (this.touched.get(id) || 0) < TINT_MS;
    const row = h(
      "div",
      { role: "row", class: fresh ? "row changed" : "row", "aria-rowindex": i + 2, "data-id": id },
      cells,
    );
    for (const control of row.querySelectorAll("button, a, input")) control.tabIndex = -1;
    row.style.top = `calc(${i} * var(--height-row))`;
    return row;
  }
  // A row that looks the same is kept, so that a click on it is not lost.
  draw(changed = false) {
    const height = this.rowHeight();
    this.body.style.height = `${this.ids.length * height}px`;
    const from = Math.max(0, Math.floor(this.grid.scrollTop / height) - SPARE);
    const to = Math.min(this.ids.length, from + Math.ceil(innerHeight / height) + 2 * SPARE);
    const next = new Map();
    this.grid.removeAttribute("aria-activedescendant");
    for (let i = from; i < to; i++) {
      const old = this.drawn.has(i) ? this.mark(this.drawn.get(i), i) : null;
      const row = old && !changed ? old : this.mark(this.row(i), i);
      next.set(i, row.isEqualNode(old) ? old : row);
    }
    for (const [i, row] of this.drawn) if (next.get(i) !== row) row.remove();
    [...next.values()].forEach(
      (row, k) => row.parentNode || this.body.insertBefore(row, this.body.children[k] || null),
    );
    this.drawn = next;
    if (this.partial && to === this.ids.length) this.onEnd?.();
  }
  mark(row, i) {
    const at = Math.max(
      0,
      this.columns.findIndex((c) => c.name === this.column),
    );
    const here = this.ids[i] === this.cursor;
    row.ariaSelected = String(this.ids[i] === this.chosen);
    [...row.children].forEach((x, k) => x.classList.toggle("cursor", here && k === at));
    if (here) this.grid.setAttribute("aria-activedescendant", `cell-${i}-${at}`);
    return row;
  }
  move(step) {
    const { grid, ids } = this,
      height = this.rowHeight();
    const at = Math.min(ids.length - 1, Math.max(0, ids.indexOf(this.cursor) + step));
    const least = (at + 1) * height + this.heads.offsetHeight - grid.clientHeight;
    Object.assign(this, { cursor: ids[at], unrevealed: false });
    grid.scrollTop = Math.min(at * height, Math.max(least, grid.scrollTop));
    this.draw();
  }
  key(e) {
    if (e.ctrlKey || e.metaKey || e.altKey || e.defaultPrevented) return;
    if (this.heads.contains(e.target) && (e.key === "Enter" || e.key === " ")) return;
    const page = Math.floor(this.grid.clientHeight / this.rowHeight()) - 1;
    const down = {
      ArrowDown: 1,
      j: 1,
      ArrowUp: -1,
      k: -1,
      PageDown: page,
      PageUp: -page,
      Home: -Infinity,
      End: Infinity,
    }[e.key];
    const right = { ArrowRight: 1, l: 1, ArrowLeft: -1, h: -1 }[e.key];
    if (!down && !right && e.key !== "Enter" && e.key !== " ") return;
    e.preventDefault();
    this.grid.focus({ preventScroll: true });
    const names = ["", ...this.columns.map((c) => c.name).filter(Boolean)];
    if (right) this.column = names[names.indexOf(this.column) + right] ?? this.column;
    const start = this.cursor ?? this.ids[0];
    this.move(down || 0);
    if (down && e.shiftKey && this.actions) this.extend(start);
    else if (down) this.range = null;
    const cell = this.body.querySelector(".cursor");
    if (right) cell?.scrollIntoView({ block: "nearest", inline: "nearest" });
    if (e.key === "Enter") this.open(this.cursor, this.column);
    if (e.key === " ") cell?.querySelector("input, button")?.click();
  }
}
