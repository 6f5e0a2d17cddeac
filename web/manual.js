// Shows a page of the manual, which the server has as Markdown below docs/. It needs no sign-in and
// no quorum. The parser's tokens become elements directly, so no text is ever parsed as HTML.
import { h } from "./dom.js";
import { SearchBox } from "./manual_results.js";

/** @typedef {{path: string, title: string, part: string, label: string}} Page */

const DOCS = new URL("docs/", location.href);
const INDEX = "README.md";
const HEADINGS = /** @type {const} */ (["h1", "h2", "h3", "h4", "h5", "h6"]);
/** @type {Record<string, keyof HTMLElementTagNameMap>} */
const TAGS = {
  paragraph: "p",
  blockquote: "blockquote",
  em: "em",
  strong: "strong",
  del: "s",
  hr: "hr",
  br: "br",
};
/** @type {Record<string, string>} */
const ENTITIES = { "&amp;": "&", "&lt;": "<", "&gt;": ">", "&quot;": '"', "&#39;": "'" };

/**
 * Returns a token's text without the parser's HTML escaping.
 * @type {(token: {text?: string}) => string}
 */
const textOf = (token) => (token.text || "").replace(/&#?\w+;/g, (x) => ENTITIES[x] || x);

/** @type {(path: string) => string} */
const addressOf = (path) => `?page=${encodeURI(path)}`;

/** @param {string} path */
async function read(path) {
  const answer = await fetch(new URL(path, DOCS));
  if (!answer.ok) throw new Error(`The server answered ${answer.status}.`);
  return answer.text();
}

class Renderer {
  /** @param {Page[]} pages @param {string} path */
  constructor(pages, path) {
    this.pages = pages;
    this.base = new URL(path, DOCS);
    /** @type {Set<string>} */
    this.ids = new Set();
  }
  /**
   * Returns a link, or plain text if the target is a file that the server does not have.
   * @param {string} target
   */
  link(target) {
    if (/^(https?|mailto):/.test(target)) return h("a", { href: target, rel: "noreferrer" });
    const url = new URL(target, this.base),
      page = this.pages.find((x) => new URL(x.path, DOCS).pathname === url.pathname);
    const file = target.replace(/\.\.\//g, "");
    return page
      ? h("a", { href: addressOf(page.path) + url.hash })
      : h("span", { class: "source", title: `In the source code: ${file}` });
  }
  /**
   * Returns the anchor that GitHub gives a heading.
   * @param {string} text
   */
  anchor(text) {
    const plain = text
      .toLowerCase()
      .replace(/[^\p{L}\p{N}_ -]/gu, "")
      .replace(/ /g, "-");
    let id = plain;
    for (let n = 1; this.ids.has(id); n++) id = `${plain}-${n}`;
    this.ids.add(id);
    return id;
  }
  /** @param {any} token */
  table(token) {
    /** @type {(cells: any[], tag: "th" | "td") => HTMLElement} */
    const row = (cells, tag) =>
      h("tr", {}, ...cells.map((x) => this.render(x.tokens, h(x.text ? tag : "td"))));
    const body = h("tbody", {}, ...token.rows.map((/** @type {any[]} */ x) => row(x, "td")));
    const table = h("table", {}, h("thead", {}, row(token.header, "th")), body);
    return h("div", { class: "scroll", tabindex: "0" }, table);
  }
  /** @param {any} token @returns {HTMLElement | string} */
  node(token) {
    switch (token.type) {
      case "heading": {
        const heading = this.render(token.tokens, h(HEADINGS[token.depth - 1]));
        heading.id = this.anchor(heading.textContent || "");
        return heading;
      }
      case "list":
        return this.render(token.items, token.ordered ? h("ol", { start: token.start }) : h("ul"));
      case "list_item":
        // Blank lines between the items make paragraphs of their text.
        for (const x of token.tokens) if (token.loose && x.type === "text") x.type = "paragraph";
        return this.render(token.tokens, h("li"));
      case "table":
        return this.table(token);
      case "link":
        // Only explicit links count: a bare address is usually an example.
        if (!/^[[<]/.test(token.raw)) return token.raw;
        return this.render(token.tokens, this.link(token.href));
      case "image":
        return h("img", { src: new URL(token.href, this.base), alt: textOf(token) });
      case "code": {
        const output = ["text", "console"].includes(token.lang);
        const block = h("pre", { tabindex: "0", class: output && "output" }, token.text);
        if (token.lang !== "sh not-run") return block;
        return h("figure", {}, block, h("figcaption", {}, "CI does not run this block."));
      }
      case "codespan":
        return h("code", {}, textOf(token));
      default:
        if (token.type in TAGS) return this.render(token.tokens || [], h(TAGS[token.type]));
        return token.tokens ? this.render(token.tokens, h("span")) : textOf(token);
    }
  }
  /** @param {any[]} tokens @param {HTMLElement} parent @returns {HTMLElement} */
  render(tokens, parent) {
    parent.append(...tokens.map((x) => this.node(x)));
    return parent;
  }
}

/**
 * Lists the pages by the parts of the manual's table of contents.
 * @param {Page[]} pages @param {string} current
 */
function contents(pages, current) {
  return [...new Set(pages.map((x) => x.part))].filter(Boolean).map((part) => {
    const inside = pages.filter((x) => x.part === part);
    return h(
      "details",
      { open: inside.some((x) => x.path === current) },
      h("summary", {}, part),
      inside.map((x) =>
        h("a", { href: addressOf(x.path), "aria-current": x.path === current && "page" }, x.label),
      ),
    );
  });
}

/**
 * Lists the headings of a page. The list is open if the window has room for it beside the text.
 * @param {HTMLElement} article
 */
function outline(article) {
  const links = [...article.querySelectorAll("h2, h3")].map((x) =>
    h("a", { href: `#${x.id}`, class: x.localName }, x.textContent),
  );
  if (links.length < 2) return "";
  const wide = matchMedia("(min-width: 75rem)");
  const list = h("details", { open: wide.matches }, h("summary", {}, "On this page"), links);
  wide.addEventListener("change", () => (list.open = wide.matches));
  return h("nav", { class: "outline", "aria-label": "On this page" }, list);
}

/**
 * Scrolls to the heading that the address names, or to the row of a table below that heading.
 * @param {HTMLElement} article
 */
function showTarget(article) {
  const heading = document.getElementById(decodeURIComponent(location.hash.slice(1)));
  const name = new URLSearchParams(location.search).get("row");
  const all = [...article.querySelectorAll("[id], tr")];
  const row = all
    .slice(heading ? all.indexOf(heading) : 0)
    .find((x) => x.localName === "tr" && x.firstChild?.textContent === name);
  row?.classList.add("found");
  (row || heading)?.scrollIntoView();
}

/** @param {HTMLElement} main @param {HTMLElement} article */
async function show(main, article) {
  /** @type {Page[]} */
  const pages = JSON.parse(await read("contents.json"));
  const path = new URLSearchParams(location.search).get("page") || INDEX;
  main.after(
    h(
      "nav",
      { id: "manual-contents", class: "contents", "aria-label": "Contents" },
      h("a", { class: "brand", href: "manual.html" }, "confman manual"),
      h("a", { href: "./" }, "Open the web UI"),
      contents(pages, path),
    ),
  );
  const page = pages.find((x) => x.path === path);
  if (!page) throw new Error(`The manual has no page ${path}. Search for it, or see the contents.`);
  // HTML comments are notes for the authors.
  const parser = /** @type {any} */ (window).marked;
  const tokens = parser.lexer((await read(path)).replace(/^ *<!--[^]*?--> *$/gm, ""));
  new Renderer(pages, path).render(tokens, article);
  main.before(outline(article));
  document.title = `${page.title} · confman manual`;
  // Images move the text below them when they arrive.
  await Promise.allSettled([...article.querySelectorAll("img")].map((x) => x.decode()));
  showTarget(article);
}

document.documentElement.dataset.theme = localStorage.getItem("confman.theme") || "system";
const search = new SearchBox(async () => JSON.parse(await read("sections.json")), addressOf);
const article = h("article");
const main = h("main", {}, article, search.results);
document.body.append(
  h("header", {}, search.form, h("a", { href: "#manual-contents" }, "Contents")),
  main,
);
show(main, article).catch((e) =>
  article.append(h("h1", {}, "This page cannot be shown"), h("p", {}, e.message)),
);
