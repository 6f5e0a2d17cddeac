// Elements, dialogs and notes. Text goes in as text only, so nothing that is stored becomes markup.
import { ICONS } from "./icons.js";

const SVG = "http://www.w3.org/2000/svg";

function fill(node, props, children) {
  for (const [name, value] of Object.entries(props || {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) node.addEventListener(name.slice(2), value);
    else if (name === "value") node.value = value;
    else node.setAttribute(name, value === true ? "" : value);
  }
  node.append(
    ...children.flat(9).filter((c) => c !== null && c !== undefined && c !== false && c !== ""),
  );
  return node;
}

/**
 * @type {<K extends keyof HTMLElementTagNameMap>(tag: K, props?: Record<string, any>,
 *   ...children: any[]) => HTMLElementTagNameMap[K]}
 */
export const h = (tag, props, ...children) => fill(document.createElement(tag), props, children);
export const svg = (tag, props, ...children) =>
  fill(document.createElementNS(SVG, tag), props, children);

/**
 * Notes which menu is open in a node. The result opens the menu with that label in new content.
 * @type {(node: Element) => <T extends Element>(next: T) => T}
 */
export const keepMenu = (node) => {
  const label = node.querySelector(".menu[open] > summary")?.textContent;
  return (next) => {
    if (label)
      for (const x of next.querySelectorAll(".menu > summary"))
        if (x.textContent === label) x.parentNode.open = true;
    return next;
  };
};

// What stands in a node from now on; null stands for nothing.
export function refill(node, ...children) {
  const reopen = keepMenu(node);
  node.replaceChildren();
  return reopen(fill(node, {}, children));
}

export function button(text, onclick, props = {}) {
  return h("button", { type: "button", onclick, ...props }, text);
}

export const icon = (name) =>
  svg(
    "svg",
    { viewBox: "0 0 24 24", class: "icon", "aria-hidden": "true" },
    svg("path", { d: ICONS[name] }),
  );

let fields = 0;
/**
 * A labelled control. error(text) puts a reason below it; refuse(text) also stops a dialog's
 * submit.
 * @type {(label: string, input: HTMLElement, hint?: string) => HTMLElement &
 *   {error: (text: string) => void, refuse: (text: string) => never}}
 */
export const field = (label, input, hint = "") => {
  const id = `field-${++fields}`;
  const below = h("p", { id: `${id}-note`, class: "hint", "aria-live": "polite" }, hint);
  input.id = id;
  input.setAttribute("aria-describedby", below.id);
  const box = h("div", { class: "field" }, h("label", { for: id }, label), input, below);
  box.error = (text) => {
    below.textContent = text || hint;
    below.className = text ? "hint bad" : "hint";
    input.setAttribute("aria-invalid", text ? "true" : "false");
  };
  box.refuse = (text) => {
    box.error(text);
    input.focus();
    input.addEventListener("input", () => box.error(""), { once: true });
    throw Object.assign(new Error(text), { shown: true });
  };
  return box;
};

// A subject of one word is usually a name, as in "eu is away", and keeps its case.
const NAMED =
  /^(?!(it|there|this|that|nothing|nobody|authentication) )\S+ (is|has|was|and|refuses|still) /;

/**
 * A message of the server as a sentence.
 * @param {string} text
 */
export const sentence = (text) =>
  text
    .replace(/^[a-z](?=[a-z]* )/, (c) => (NAMED.test(text) ? c : c.toUpperCase()))
    .replace(/[^.?!…]$/, "$&.");

/**
 * The message of an error and its details, without repetitions.
 * @type {(e: any) => string[]}
 */
export const explain = (e) => [...new Set([e.message, ...(e.faults || [])])];

/**
 * The server names a field as its API does. A control with that name in "data-field" has the label.
 * @type {(form: HTMLElement, text: string) => string}
 */
const withLabel = (form, text) =>
  text.replace(
    /^\w+(?=[ :])/,
    (name) => form.querySelector(`[data-field="${name}"]`)?.labels[0].textContent ?? name,
  );

/**
 * A modal dialog. If submit throws, the dialog shows the message and stays open. Resolves with
 * submit's result, or undefined if it was cancelled. other is a second way to end it; begun gets
 * both buttons; a sheet stands where the drawer does. Esc and Back ask first if the user has typed
 * something, or if the dialog shows something only `once`, but never if it is `disposable`.
 * @param {{title: string, body: any, action?: string, submit?: () => any, cancel?: string,
 *   other?: {action: string, submit: () => any}, danger?: boolean, wide?: boolean,
 *   sheet?: boolean, once?: boolean, disposable?: boolean,
 *   begun?: (go: HTMLButtonElement, second: HTMLButtonElement) => void}} of
 * @returns {Promise<any>}
 */
export function dialog(of) {
  const { title, body, action, submit, other, danger, cancel = "Cancel", begun } = of;
  return new Promise((resolve) => {
    let result,
      busy = false;
    const problem = h("div", { class: "problem", role: "alert", hidden: true });
    const go =
      action && h("button", { type: "submit", class: danger ? "danger" : "primary" }, action);
    const second = other && button(other.action, () => send(second, other.submit));
    const onsubmit = (e) => (e.preventDefault(), go && send(go, submit));
    const onkeydown = (e) => e.key === "Enter" && (e.ctrlKey || e.metaKey) && onsubmit(e);
    const node = h(
      "dialog",
      { class: of.sheet ? "sheet" : of.wide && "wide", "aria-label": title },
      h(
        "form",
        { onsubmit, onkeydown, novalidate: true },
        h("h2", {}, title),
        h("div", { class: "stack" }, body),
        problem,
        h(
          "footer",
          {},
          button(cancel, () => node.close()),
          second,
          go,
        ),
      ),
    );
    async function send(pressed, how) {
      if (busy || pressed.disabled) return;
      busy = problem.hidden = true;
      pressed.ariaBusy = "true";
      try {
        // The browser reports a malformed number as empty, which often means "no limit".
        for (const box of node.querySelectorAll("input[type=number]"))
          if (box.validity.badInput && box.offsetParent) {
            box.focus();
            throw new Error(`${box.labels[0]?.textContent || box.ariaLabel} must be a number.`);
          }
        result = (await how()) ?? true;
        node.close();
      } catch (e) {
        if (e.final) return endRepeated(e);
        const listed = [...node.querySelectorAll(".verdicts li")].map((x) => x.textContent);
        const [first = "This was refused for the reason shown above.", ...more] = explain(e)
          .filter((x) => !listed.includes(x))
          .map((x) => withLabel(node, x));
        const items = more.map((x) => h("li", {}, x));
        refill(problem, first, items.length > 0 && h("ul", {}, items));
        problem.hidden = Boolean(e.shown);
      } finally {
        busy = false;
        pressed.ariaBusy = null;
      }
    }
    if (of.once) node.dataset.work = "shown";
    else if (submit && !of.disposable) watchTyping(node);
    node.addEventListener("cancel", (e) => (e.preventDefault(), leaveDialog(node)));
    node.addEventListener("close", () => (node.remove(), resolve(result)));
    document.body.append(node);
    node.showModal();
    dispatchEvent(new Event("dialogopen"));
    if (begun) begun(go, second);
    (node.querySelector("[autofocus]") || node.querySelector("input, textarea") || go)?.focus();
  });
}

/**
 * Ends the dialogs that wait for a write which an earlier attempt has made. Its result is unknown,
 * so the view is read again.
 * @param {Error} e
 */
function endRepeated(e) {
  for (const x of openDialogs()) if (x.querySelector("[aria-busy=true]")) x.close();
  note(e.message);
  dispatchEvent(new Event("viewstale"));
}

// By the kind of work that a dialog holds: the title, text and buttons of the question.
const QUESTIONS = {
  typed: ["Discard what you typed?", "It is not saved anywhere.", "Keep editing", "Discard"],
  shown: ["Have you saved it?", "It is never shown again.", "Show it", "Close"],
};

/** @param {HTMLDialogElement} node */
function watchTyping(node) {
  const notText = "select, [type=checkbox], [type=radio], [type=search]";
  // The code editor inserts pasted text itself, without an input event.
  for (const name of ["input", "paste"])
    node.addEventListener(name, (e) => e.target.matches(notText) || (node.dataset.work = "typed"));
}

/**
 * Resolves with true if the user agrees. Enter chooses `cancel`, which keeps the work.
 * @type {(title: string, body: any, cancel: string, action: string) => Promise<boolean>}
 */
export const askToDiscard = (title, body, cancel, action) => {
  const begun = (go) => (go.previousSibling.autofocus = true);
  return dialog({ title, body, cancel, action, danger: true, submit() {}, begun });
};

/** Returns the open dialogs, with the top one last. */
export const openDialogs = () => [...document.querySelectorAll("dialog[open]")];

/**
 * Closes dialogs, after a question if one holds work. Resolves with false if the user stays.
 * @param {...HTMLDialogElement} nodes
 */
export async function leaveDialog(...nodes) {
  const work = nodes.findLast((x) => x.dataset.work)?.dataset.work;
  if (work) {
    const [title, text, cancel, action] = QUESTIONS[work];
    if (!(await askToDiscard(title, h("p", {}, text), cancel, action))) return false;
  }
  for (const x of nodes) x.close();
  return true;
}

// A browser lets a page prevent the event "cancel" only once in a row, so the key is handled too.
addEventListener("keydown", (e) => {
  const top = e.key === "Escape" && !e.defaultPrevented && !e.isComposing && openDialogs().at(-1);
  if (top) (e.preventDefault(), leaveDialog(top));
});
addEventListener("beforeunload", (e) => {
  if (openDialogs().some((x) => x.dataset.work)) e.preventDefault();
});

// A button that opens a list of further ones: [[text, what it does]...]; false stands for none.
export function menu(label, items) {
  const node = h("details", { class: "menu" }, h("summary", {}, label, icon("down")));
  const shut = () => ((node.open = false), node.firstChild.focus());
  node.append(
    h(
      "div",
      { class: "card" },
      items
        .filter(Boolean)
        .map((x) =>
          x instanceof Node ? x : button(x[0], () => (shut(), x[1]()), { class: "quiet" }),
        ),
    ),
  );
  node.addEventListener("keydown", (e) => {
    if (e.key !== "Escape" || !node.open) return;
    e.stopPropagation();
    shut();
  });
  return node;
}
document.addEventListener("pointerdown", (e) => {
  for (const open of document.querySelectorAll("details.menu[open]"))
    if (!open.contains(e.target)) open.open = false;
});

export async function copy(text, done) {
  try {
    await navigator.clipboard.writeText(text);
    note(done);
  } catch {
    // Browsers give no clipboard to pages without TLS.
    dialog({ title: "Select and copy this text", cancel: "Close", body: h("pre", {}, text) });
  }
}
export const copyButton = (text, name) =>
  button("Copy", () => copy(text, `${name} is copied.`), {
    class: "quiet small",
    "aria-label": `Copy ${name}`,
  });

// How long ago that was; when exactly, under the pointer.
export const since = (iso, words = "ago") =>
  h(
    "time",
    { datetime: iso, title: new Date(iso).toLocaleString(), "data-age": words && ` ${words}` },
    `${ago(iso)}${words && ` ${words}`}`,
  );
// Ages go on while a page is open, also where nothing else changes.
setInterval(() => {
  for (const time of document.querySelectorAll("time[data-age]")) {
    const text = ago(time.getAttribute("datetime")) + time.getAttribute("data-age");
    if (time.textContent !== text) time.textContent = text;
  }
}, 1000);

const NOTE_MS = 6000,
  NOTES_MAX = 2;
const notes = document.body.appendChild(h("div", { class: "notes", role: "status" }));
/**
 * A toast that says what was done. It stays while the pointer or the focus is on it.
 * @param {string} text
 * @param {[string, () => any]} [action] such as Undo
 */
export function note(text, action) {
  const act = async () => (line.remove(), action[1]());
  const line = h(
    "p",
    { class: "note" },
    h("span", {}, text),
    action && button(action[0], () => act().catch(complain)),
  );
  const expire = () =>
    line.matches(":hover, :focus-within") ? setTimeout(expire, 1000) : line.remove();
  notes.append(line);
  if (notes.childElementCount > NOTES_MAX) notes.firstChild.remove();
  setTimeout(expire, NOTE_MS);
}

/** Shows a failure at the top of the open dialog, drawer or view, until it is dismissed. */
export function complain(e) {
  if (e instanceof TypeError) throw e; // a bug of the page
  if (e.final) return note(e.message);
  const place = ["dialog[open] .stack", ".drawer > .stack", "main"]
    .map((x) => document.querySelector(x))
    .find(Boolean);
  const line = h(
    "div",
    { class: "problem alert with", role: "alert" },
    h("span", { class: "grow" }, explain(e).join("\n")),
    button("Dismiss", () => line.remove(), { class: "small" }),
  );
  place.querySelector(".alert")?.remove();
  place.prepend(line);
  line.scrollIntoView({ block: "nearest" });
}

/** Calls f once, ms after the last of a burst of calls. */
export function debounced(ms, f) {
  let timer = 0;
  return () => {
    clearTimeout(timer);
    timer = setTimeout(f, ms);
  };
}

export const plural = (n, one, many = `${one}s`) => `${count(n)} ${n === 1 ? one : many}`;
/** "14:05" for today, "3 Dec, 14:05" for another day. */
export function clock(time, exactly = false) {
  const t = new Date(time),
    now = new Date();
  return t.toLocaleString("en-GB", {
    ...(t.toDateString() !== now.toDateString() && { day: "numeric", month: "short" }),
    ...(t.getFullYear() !== now.getFullYear() && { year: "numeric" }),
    hour: "2-digit",
    minute: "2-digit",
    second: exactly ? "2-digit" : undefined,
  });
}
/** A time as the value of an input of type datetime-local; "" if it is none. */
export function localTime(time) {
  const t = new Date(time);
  if (!time || Number.isNaN(t.getTime())) return "";
  return new Date(t - t.getTimezoneOffset() * 60000).toISOString().slice(0, 16);
}

export function ago(iso, now = Date.now()) {
  const s = Math.max(0, (now - Date.parse(iso)) / 1000);
  if (s < 1) return "1 s";
  for (const [unit, length] of [
    ["d", 86400],
    ["h", 3600],
    ["min", 60],
  ])
    if (s >= length) return `${Math.floor(s / length)} ${unit}`;
  return `${Math.floor(s)} s`;
}

const whole = new Intl.NumberFormat("en");
export const count = (n) =>
  n === undefined || Number.isNaN(n) ? "–" : whole.format(Math.round(n));
export function rate(n) {
  if (n >= 10000) return `${(n / 1000).toFixed(n >= 100000 ? 0 : 1)}k`;
  return n >= 100 || n === 0 ? count(n) : n.toFixed(1);
}
export function bytes(n) {
  if (n === undefined) return "–";
  let unit = 0;
  while (n >= 1024 && unit < 4) ((n /= 1024), unit++);
  const name = ["B", "KiB", "MiB", "GiB", "TiB"][unit];
  return `${n >= 100 || unit === 0 ? Math.round(n) : n.toFixed(1)} ${name}`;
}
export function seconds(s) {
  if (!s) return "–";
  return s < 0.001
    ? `${Math.round(s * 1e6)} µs`
    : s < 1
      ? `${(s * 1000).toFixed(s < 0.1 ? 1 : 0)} ms`
      : `${s.toFixed(1)} s`;
}

/** For a submit that opens a second dialog: if that is cancelled, the first stays open. */
export const orStay = async (second) =>
  (await second) ?? Promise.reject(Object.assign(new Error("Cancelled."), { shown: true }));

/** @type {(text: string, name: string) => void} */
export function saveFile(text, name) {
  const url = URL.createObjectURL(new Blob([text]));
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 1000);
}
