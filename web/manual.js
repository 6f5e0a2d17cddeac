// Shows a page of the manual, which the server has as Markdown below docs/. It needs no sign-in and
// no quorum. The parser's tokens become elements directly, so no text is ever parsed as HTML.
import { h } from "./dom.js";

/** @typedef {{path: string, title: string}} Page */

const DOCS = new URL("docs/", location.href);
const INDEX = "README.md";
const FOLDERS = "start configs flags secrets services operate runbooks migrate regions".split(" ");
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
        const block = h("pre", { tabindex: "0" }, token.text);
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

/** @param {Page[]} pages @param {string} current */
function contents(pages, current) {
  /** @type {(page: Page) => string} */
  const folderOf = (page) => page.path.slice(0, Math.max(0, page.path.indexOf("/")));
  return [...new Set([...FOLDERS, ...pages.map(folderOf)])].map((folder) => {
    const inside = pages.filter((x) => folder && folderOf(x) === folder);
    return (
      inside.length > 0 &&
      h(
        "details",
        { open: inside.some((x) => x.path === current) },
        h("summary", {}, folder[0].toUpperCase() + folder.slice(1)),
        inside.map((x) =>
          h(
            "a",
            { href: addressOf(x.path), "aria-current": x.path === current && "page" },
            x.title,
          ),
        ),
      )
    );
  });
}

/** @param {HTMLElement} main */
async function show(main) {
  /** @type {Page[]} */
  const pages = JSON.parse(await read("contents.json"));
  const path = new URLSearchParams(location.search).get("page") || INDEX;
  main.before(
    h(
      "nav",
      { "aria-label": "Contents" },
      h("a", { class: "brand", href: "manual.html" }, "confman manual"),
      h("a", { href: "./" }, "Open the web UI"),
      contents(pages, path),
    ),
  );
  const page = pages.find((x) => x.path === path);
  if (!page) throw new Error(`The manual has no page ${path}. Choose one from the contents.`);
  // HTML comments are notes for the authors.
  const parser = /** @type {any} */ (window).marked;
  const tokens = parser.lexer((await read(path)).replace(/^ *<!--[^]*?--> *$/gm, ""));
  new Renderer(pages, path).render(tokens, main);
  document.title = `${page.title} · confman manual`;
  // Images move the text below them when they arrive.
  await Promise.allSettled([...main.querySelectorAll("img")].map((x) => x.decode()));
  document.getElementById(decodeURIComponent(location.hash.slice(1)))?.scrollIntoView();
}

document.documentElement.dataset.theme = localStorage.getItem("confman.theme") || "system";
const main = document.body.appendChild(h("main"));
show(main).catch((e) =>
  main.append(h("h1", {}, "This page cannot be shown"), h("p", {}, e.message)),
);
