// The manual's search box. While it has text, the results take the place of the page, and the
// address has the text as ?q=, so that Back and a shared link show the same results.
import { debounced, h, refill } from "./dom.js";
import { ManualIndex } from "./manual_search.js";

const TYPING_MS = 100;

export class SearchBox {
  /**
   * @param {() => Promise<import("./manual_search.js").Section[]>} readSections
   * @param {(path: string) => string} addressOf
   */
  constructor(readSections, addressOf) {
    this.readSections = readSections;
    this.addressOf = addressOf;
    /** @type {Promise<ManualIndex> | null} */
    this.index = null;
    this.shown = "";
    this.input = h("input", {
      type: "search",
      "aria-label": "Search the manual",
      "aria-keyshortcuts": "/ Control+K",
      placeholder: "Search the manual (press /)",
      autocomplete: "off",
      value: new URLSearchParams(location.search).get("q") || "",
      oninput: debounced(TYPING_MS, () => this.update()),
    });
    /** @param {Event} e */
    const onsubmit = async (e) => {
      e.preventDefault();
      await this.update();
      this.list.querySelector("a")?.click();
    };
    this.form = h("form", { role: "search", onsubmit }, this.input);
    this.status = h("p", { role: "status" });
    this.list = h("ol");
    this.results = h("div", { class: "results" }, h("h1", {}, "Search"), this.status, this.list);
    // A result on the current page changes only the address's anchor, and loads nothing.
    addEventListener("popstate", () => {
      this.input.value = new URLSearchParams(location.search).get("q") || "";
      this.update();
    });
    addEventListener("keydown", (e) => this.press(e));
    if (this.input.value) this.update();
  }

  /** @param {KeyboardEvent} e */
  press(e) {
    const stops = [this.input, ...this.list.querySelectorAll("a")];
    const at = stops.findIndex((x) => x === e.target);
    if ((e.key === "/" && at !== 0) || (e.key === "k" && (e.ctrlKey || e.metaKey))) {
      this.input.focus();
      this.input.select();
    } else if (e.key === "Escape" && this.input.value) {
      this.input.value = "";
      this.input.focus();
      this.update();
    } else if (at >= 0 && (e.key === "ArrowDown" || e.key === "ArrowUp")) {
      stops[at + (e.key === "ArrowDown" ? 1 : -1)]?.focus();
    } else {
      return;
    }
    e.preventDefault();
  }

  /** @param {import("./manual_search.js").Result} result */
  item({ section, snippet }) {
    const row = section.row ? `&row=${encodeURIComponent(section.row)}` : "";
    const link = h(
      "a",
      { href: `${this.addressOf(section.path)}${row}#${section.anchor}` },
      h("strong", {}, section.heading),
      section.heading !== section.title && [" ", h("small", {}, section.title)],
      h("p", {}, ...snippet.map((x) => (x.marked ? h("mark", {}, x.text) : x.text))),
    );
    return h("li", {}, link);
  }

  /** Shows the results for the text in the box, or the page if the box is empty. */
  async update() {
    const query = this.input.value.trim(),
      address = new URL(location.href);
    if (query) address.searchParams.set("q", query);
    else address.searchParams.delete("q");
    history.replaceState(null, "", address.href.replace(/%2F/g, "/"));
    document.body.classList.toggle("searching", query !== "");
    if (!query) return this.show("", [], "");
    if (!this.index) {
      this.status.textContent = "Searching…";
      const lunr = /** @type {any} */ (window).lunr;
      this.index = this.readSections().then((sections) => new ManualIndex(lunr, sections));
    }
    const index = await this.index.catch((e) => {
      this.index = null; // the next key tries again
      this.show("", [], `The search cannot be loaded. ${e.message}`);
    });
    if (!index || query === this.shown || query !== this.input.value.trim()) return;
    const results = index.search(query);
    const status = results.length
      ? `The best results for “${query}”. Enter opens the first.`
      : `Nothing was found for “${query}”. Try other words, or see the contents.`;
    this.show(query, results, status);
    scrollTo(0, 0);
  }

  /**
   * @param {string} query
   * @param {import("./manual_search.js").Result[]} results
   * @param {string} status
   */
  show(query, results, status) {
    this.shown = query;
    this.status.textContent = status;
    refill(this.list, ...results.map((x) => this.item(x)));
  }
}
