// The UI components that the views are built from.
import { h, svg, button, icon, copy, count, keepMenu, refill, sentence } from "./dom.js";
import { who } from "./http.js";
import { STATES } from "./icons.js";
import { directionOf, keyOfCell, nextOrder, sortButton, sorted } from "./sort.js";

/** @typedef {[value: string, label: any, count?: number]} Choice */

export const phone = matchMedia("(max-width: 48rem)");

/** @type {(...children: any[]) => HTMLElement} */
export const hint = (...children) => h("span", { class: "hint" }, children);
/**
 * A single line of text, truncated with an ellipsis.
 * @type {(text: string, classes?: string) => HTMLElement}
 */
export const cut = (text, classes = "") =>
  h("span", { class: `cut ${classes}`, title: text }, text);
/** @type {(...children: any[]) => HTMLElement} */
export const line = (...children) => h("div", { class: "line" }, children);
/** @type {(title: string, ...children: any[]) => HTMLElement} */
export const group = (title, ...children) =>
  h("div", { class: "group" }, h("h3", {}, title), children);
/** @type {(text: any, tone?: string) => HTMLElement} */
export const chip = (text, tone = "idle") => h("span", { class: `chip ${tone}` }, text);
/** @type {(text: any, href: string, classes?: string) => HTMLElement} */
export const link = (text, href, classes) => h("a", { href, class: classes }, text);

/**
 * The icon for a state: good, warn, bad, hold or idle. Pass a label unless adjacent text names the
 * state.
 * @type {(tone: string, label?: string) => Element}
 */
export const state = (tone, label) =>
  svg(
    "svg",
    {
      viewBox: "0 0 24 24",
      class: `icon state ${tone}`,
      ...(label ? { role: "img", "aria-label": label } : { "aria-hidden": "true" }),
    },
    STATES[tone].map((d) => svg("path", { d })),
  );
/** @type {(tone: string, ...text: any[]) => HTMLElement} */
export const stated = (tone, ...text) => h("span", { class: "with" }, state(tone), text);
/**
 * An item for a list with the class "verdicts".
 * @type {(tone: string, ...text: any[]) => HTMLElement}
 */
export const verdict = (tone, ...text) => h("li", {}, state(tone), h("span", {}, text));
/** @type {(tone: string, text: any, ...actions: any[]) => HTMLElement} */
export const banner = (tone, text, ...actions) =>
  h("div", { class: `banner ${tone}` }, state(tone), h("div", {}, text), actions);

/** @type {(name: string, label: string, act: () => any) => HTMLButtonElement} */
export const iconButton = (name, label, act) =>
  button(icon(name), act, { class: "quiet square small", "aria-label": label, title: label });
/** @type {(text: string, act: () => any, classes?: string) => HTMLButtonElement} */
export const addButton = (text, act, classes = "primary") =>
  button([icon("plus"), text], () => act(), { class: classes });
/**
 * A small button for a list or table row.
 * @type {(text: string, act: () => any, label?: string) => HTMLElement}
 */
export const rowButton = (text, act, label) =>
  button(text, () => act(), { class: "quiet small", "aria-label": label });

/** @type {(title: any, summary?: any, ...actions: any[]) => HTMLElement} */
export const head = (title, summary, ...actions) =>
  h(
    "header",
    { class: "head" },
    h("h1", {}, title),
    hint(summary),
    h("div", { class: "actions" }, actions),
  );
/**
 * The toolbar below the page header, for search and filters.
 * @type {(...children: any[]) => HTMLElement}
 */
export const bar = (...children) => h("div", { class: "bar" }, children);
/** @type {(title: string, body: any, ...actions: any[]) => HTMLElement} */
export const card = (title, body, ...actions) =>
  h(
    "section",
    { class: "card", "aria-label": title || null },
    title ? h("header", {}, h("h2", {}, title), actions) : null,
    body,
  );
/** @type {(...children: any[]) => HTMLElement} */
export const padded = (...children) => h("div", { class: "padded stack" }, children);
/**
 * A list of name and value pairs. Falsy entries are skipped.
 * @type {(pairs: any[]) => HTMLElement}
 */
export const facts = (pairs) =>
  h(
    "dl",
    { class: "facts" },
    pairs.filter(Boolean).map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
  );

/**
 * The order of each table, by its label. It is kept here because live tables are built anew.
 * @type {Map<string, string>}
 */
const orders = new Map();

/**
 * A short table; on a phone each row becomes labelled lines. A column whose name starts with ">" is
 * right-aligned, and a column named only ">" holds buttons.
 * @type {(label: string, columns: string[], rows: any[][]) => HTMLElement}
 */
export const table = (label, columns, rows) => {
  const names = columns.map((x) => x.replace(/^>/, ""));
  const classes = columns.map((x) => x.startsWith(">") && "number");
  const heads = names.map((x, i) =>
    h(
      "th",
      { scope: "col", class: classes[i] },
      x ? sortButton(x, () => sortBy(x)) : h("span", { class: "unseen" }, "Actions"),
    ),
  );
  const body = rows.map((cells) =>
    h(
      "tr",
      {},
      cells.map((x, i) => h("td", { class: classes[i], "data-label": names[i] || null }, x)),
    ),
  );
  const tbody = h("tbody");
  function arrange() {
    const order = orders.get(label) || "",
      at = names.findIndex((x) => directionOf(order, x));
    heads.forEach((x, i) => (x.ariaSort = directionOf(order, names[i]) ?? null));
    refill(tbody, at < 0 ? body : sorted(body, (x) => keyOfCell(x.cells[at]), order[0] === "-"));
  }
  /** @param {string} name */
  function sortBy(name) {
    orders.set(label, nextOrder(orders.get(label) || "", name));
    arrange();
  }
  arrange();
  return h(
    "div",
    { class: "scroll", tabindex: "0", role: "group", "aria-label": label },
    h("table", {}, h("thead", {}, h("tr", {}, heads)), tbody),
  );
};

/**
 * A horizontal bar made of [fraction, tone] segments.
 * @type {(parts: [number, string][]) => HTMLElement}
 */
export const meter = (parts) =>
  h(
    "span",
    { class: "meter", "aria-hidden": "true" },
    parts.map(([fraction, tone]) => {
      const part = h("span", { class: tone });
      part.style.width = `${fraction * 100}%`;
      return part;
    }),
  );

/** @type {(title: string, text: any, ...actions: any[]) => HTMLElement} */
export const empty = (title, text, ...actions) =>
  h("div", { class: "empty" }, h("h2", {}, title), h("p", { class: "hint" }, text), line(actions));

/**
 * An error message shown in place of data that could not be read. `what` names the data, as in "the
 * flags of prod".
 * @type {(e: any, what: string, retry?: () => any) => HTMLElement}
 */
export const failure = (e, what, retry) => {
  if (e instanceof TypeError) throw e; // a bug in the web UI, not a failed request
  if (e.status !== 403)
    return empty(`Cannot read ${what}`, e.message, retry && button("Try again", () => retry()));
  const request = `Please give ${who().user} permission to read ${what}: ${location.href}`;
  return empty(
    `You cannot read ${what}`,
    e.body?.help
      ? sentence(e.body.help)
      : "None of your roles has this permission. An administrator can grant it.",
    button("Copy a request", () => copy(request, "The request is copied.")),
  );
};

/** @type {(value?: string, props?: Record<string, any>) => HTMLInputElement} */
export const input = (value = "", props = {}) =>
  h("input", { spellcheck: "false", autocomplete: "off", ...props, value });

/** @type {(label: any, checked: boolean, changed: (on: boolean) => any) => HTMLElement} */
export const checkbox = (label, checked, changed) => {
  const box = h("input", { type: "checkbox", checked });
  box.onchange = () => changed(box.checked);
  return h("label", { class: "check" }, box, label);
};

/**
 * @type {(label: string, choices: (string | Choice)[], value: string,
 *   changed?: (value: string) => any) => HTMLSelectElement}
 */
export const select = (label, choices, value, changed) => {
  const options = choices.map((x) => (typeof x === "string" ? [x, x] : x));
  const node = h(
    "select",
    { "aria-label": label || null },
    options.map(([v, text]) => h("option", { value: v, selected: v === value }, text)),
  );
  if (changed) node.onchange = () => changed(node.value);
  return node;
};

/**
 * A segmented control for choosing one of a few options. With the class "tabs" it is a tab bar.
 * @type {(label: string, choices: Choice[], value: string, changed: (value: string) => any,
 *   classes?: string) => HTMLElement}
 */
export const segments = (label, choices, value, changed, classes = "segments") => {
  /** @type {HTMLElement[]} */
  const buttons = choices.map(([v, text, n], i) =>
    button(
      [text, n !== undefined && [" ", hint(count(n))]],
      () => {
        buttons.forEach((x, k) => x.setAttribute("aria-pressed", String(k === i)));
        changed(v);
      },
      { "aria-pressed": String(v === value) },
    ),
  );
  return h("div", { class: classes, role: "group", "aria-label": label }, buttons);
};

/**
 * A toggle switch. It is hollow if the value is inherited, and disabled if `turn` is null.
 * @type {(label: string, on: boolean, turn: (() => any) | null, inherited?: boolean) =>
 *   HTMLButtonElement}
 */
export const toggle = (label, on, turn, inherited) =>
  button("", turn, {
    role: "switch",
    class: inherited ? "switch inherited" : "switch",
    "aria-checked": String(on),
    "aria-label": label,
    disabled: !turn,
  });

/**
 * A search box bound to the URL parameter "find". The "/" key focuses it.
 * @type {(view: import("./view.js").View, label: string) => HTMLElement}
 */
export const search = (view, label) => {
  const box = input("", { type: "search", placeholder: label, "aria-label": label });
  box.oninput = () => view.set({ find: box.value });
  box.onkeydown = (e) => {
    if (e.key === "Escape" && box.value) view.set({ find: "" });
    else if (["Escape", "ArrowDown", "Enter"].includes(e.key)) view.focusList();
    else return;
    e.preventDefault();
  };
  view.watch(["find"], () => (box.value = view.get("find")));
  view.keys["/"] = () => {
    box.focus();
    box.select();
  };
  return h(
    "div",
    { class: "search" },
    icon("search"),
    box,
    h("kbd", { "aria-hidden": "true" }, "/"),
  );
};

const CONTROLS = "a, button, input, select, textarea, summary, [tabindex]";
/**
 * Like refill, but keeps the keyboard focus at the same position.
 * @type {(node: HTMLElement, ...children: any[]) => void}
 */
export const redraw = (node, ...children) => {
  const controls = () => /** @type {HTMLElement[]} */ ([...node.querySelectorAll(CONTROLS)]);
  const focused = /** @type {HTMLElement} */ (document.activeElement);
  const at = controls().indexOf(focused);
  refill(node, children);
  const next = at < 0 ? null : focused.isConnected ? focused : controls()[at] || controls().pop();
  if (next) next.focus({ preventScroll: true });
};

/**
 * Like redraw, but does nothing if the result would look the same, so that polling does not
 * interrupt a click or a text selection. Event handlers must depend only on what is displayed.
 * @type {(node: HTMLElement, ...children: any[]) => void}
 */
export const update = (node, ...children) => {
  const next = keepMenu(node)(refill(node.cloneNode(), children));
  if (!next.isEqualNode(node)) redraw(node, [...next.childNodes]);
};
