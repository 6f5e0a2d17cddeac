// The object that the application shell passes to each view: its root element, URL parameters and
// drawer, plus timers and subscriptions that stop when the view closes.
import { h, refill } from "./dom.js";
import { failedPeeks, queryOf } from "./http.js";
import { iconButton, redraw } from "./parts.js";
import { subscribe } from "./stream.js";

const SETTLE_MS = 150; // changes within this time cause only one read
const POLL_MS = 5000; // while a subscription is refused or disconnected, or after a failed read

/** @type {(name: string, parameters?: Record<string, any>) => string} */
export const address = (name, parameters = {}) =>
  `#/${name}?${queryOf(parameters)}`.replace(/\?$/, "");

export class View {
  /** @param {string} name @param {HTMLElement} root @param {string} query */
  constructor(name, root, query) {
    this.name = name;
    this.root = root;
    this.parameters = new URLSearchParams(query);
    this.closed = false;
    /**
     * The project to which the view is narrowed.
     * @type {import("./scope.js").Project | null}
     */
    this.project = null;
    /**
     * Keyboard shortcuts, such as "n" or "Ctrl+s".
     * @type {Record<string, () => any>}
     */
    this.keys = {};
    /** @type {(() => any)[]} */
    this.cleanups = [];
    /** @type {{names: string[], changed: () => any}[]} */
    this.watchers = [];
    /** @type {HTMLElement | null} */
    this.aside = null;
  }
  /**
   * Returns a URL parameter, or "".
   * @param {string} name
   */
  get(name) {
    return this.parameters.get(name) || "";
  }
  /** Returns the view's URL with some parameters changed; "" removes a parameter. */
  address(changes = {}) {
    return address(this.name, { ...Object.fromEntries(this.parameters), ...changes });
  }
  /**
   * Changes URL parameters without adding a history entry.
   * @param {Record<string, any>} changes
   */
  set(changes) {
    if (this.closed) return;
    history.replaceState(history.state, "", this.address(changes));
    this.moved(location.hash.split("?")[1] || "");
  }
  /**
   * Like set, but adds a history entry for the Back button, unless the drawer is already open.
   * @param {Record<string, any>} changes
   */
  go(changes) {
    if (!this.aside && !this.closed) history.pushState({ first: false }, "");
    this.set(changes);
  }
  /** @param {string} query */
  moved(query) {
    const before = this.parameters,
      now = new URLSearchParams(query);
    this.parameters = now;
    for (const { names, changed } of this.watchers)
      if (names.some((x) => before.get(x) !== now.get(x))) changed();
  }
  /**
   * Calls changed now, and whenever one of these parameters changes.
   * @param {string[]} names @param {() => any} changed
   */
  watch(names, changed) {
    this.watchers.push({ names, changed });
    changed();
  }
  /** @param {() => any} cleanup */
  onClose(cleanup) {
    if (this.closed) cleanup();
    else this.cleanups.push(cleanup);
  }
  /**
   * Calls read now, and again ms after each call finishes, while the browser tab is visible.
   * @param {number} ms @param {() => any} read
   */
  async every(ms, read) {
    for (let first = true; !this.closed; first = false) {
      if (first || !document.hidden) await read();
      await new Promise((done) => setTimeout(done, ms));
    }
  }
  /**
   * Calls read now, and whenever the server pushes a change for the subscription `what`. Returns a
   * function that unsubscribes.
   * @param {object} what see stream.js @param {() => any} read
   */
  listen(what, read) {
    let timer = 0;
    const soon = () => (timer = timer || setTimeout(() => ((timer = 0), read()), SETTLE_MS));
    let live = false;
    const state = (/** @type {string} */ s) => (live = s === "live") && soon();
    let failures = failedPeeks;
    const poll = setInterval(() => {
      if (document.hidden) return;
      if (!live || failures !== failedPeeks) soon();
      failures = failedPeeks;
    }, POLL_MS);
    const off = subscribe(what, undefined, { changes: soon, again: soon, state });
    const stop = () => (clearTimeout(timer), clearInterval(poll), off());
    this.onClose(stop);
    read();
    return stop;
  }
  /**
   * Opens or redraws the drawer. The close button and Esc call `close`, which should change the
   * URL.
   * @param {{title: string, summary?: any, tools?: any, body: any, footer?: any,
   *   close: () => any}} of
   */
  drawer({ title, summary, tools, body, footer, close }) {
    if (this.closed) return;
    const opens = !this.aside;
    this.aside = this.aside || h("aside", { class: "drawer", tabindex: "-1" });
    const same = this.aside.getAttribute("aria-label") === title;
    const scrolled = same ? this.aside.children[1].scrollTop : 0;
    this.aside.setAttribute("aria-label", title);
    redraw(
      this.aside,
      h(
        "header",
        {},
        h("div", { class: "grow" }, h("h2", {}, title), h("p", { class: "hint" }, summary)),
        tools,
        iconButton("close", "Close", close),
      ),
      h("div", { class: "stack" }, body),
      h("footer", {}, footer),
    );
    this.aside.children[1].scrollTop = scrolled;
    this.keys.Escape = close;
    document.body.classList.add("with-drawer");
    if (opens) this.root.after(this.aside);
    if (!same) this.aside.focus();
  }
  closeDrawer() {
    if (!this.aside) return;
    this.aside.remove();
    document.body.classList.remove("with-drawer");
    this.aside = null;
    delete this.keys.Escape;
    delete this.keys["Ctrl+s"];
    if (document.activeElement === document.body) this.focusList();
  }
  focusList() {
    const grid = this.root.querySelector(".grid:not([hidden])");
    (grid instanceof HTMLElement ? grid : this.root).focus();
  }
  close() {
    this.closed = true;
    for (const cleanup of this.cleanups) cleanup();
    refill(this.root);
    this.closeDrawer();
  }
}
