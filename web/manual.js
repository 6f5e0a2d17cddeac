// Shows a page of the manual, which the server has as Markdown below docs/. It needs no sign-in and
// no quorum. The parser's tokens become elements directly, so no text is ever parsed as HTML.
import { h } from "./dom.js";

/** @typedef {{path: string, title: string}} Page */

const DOCS = new URL("docs/", location.href);
const INDEX = "README.md";
const FOLDERS = "start concepts configs flags secrets services operate runbooks migrate".split(" ");
const TAGS = /^(p|h[1-6]|[ou]l|li|blockquote|table|t[hrd]|thead|tbody|em|strong|s)$/;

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
  leaf(token) {
    if (token.type === "code_inline") return h("code", {}, token.content);
    if (token.block && token.content) return h("pre", { tabindex: "0" }, token.content);
    if (token.type === "image")
      return h("img", { src: new URL(token.attrGet("src"), this.base), alt: token.content });
    if (token.type === "hr" || token.type === "hardbreak") return h(token.tag);
    return token.type === "softbreak" ? " " : token.content;
  }
  /** @param {any[]} tokens @param {HTMLElement} root */
  render(tokens, root) {
    const open = [root];
    for (const token of tokens.filter((x) => !x.hidden)) {
      const parent = open[open.length - 1];
      if (token.nesting > 0) {
        const node =
          token.tag === "a"
            ? this.link(token.attrGet("href"))
            : h(TAGS.test(token.tag) ? token.tag : "span", { start: token.attrGet("start") });
        parent.append(
          token.tag === "table" ? h("div", { class: "scroll", tabindex: "0" }, node) : node,
        );
        open.push(node);
      } else if (token.nesting < 0) {
        if (/^h\d$/.test(token.tag)) parent.id = this.anchor(parent.textContent || "");
        if (token.tag === "th" && !parent.firstChild) parent.replaceWith(h("td"));
        open.pop();
      } else if (token.type === "inline") this.render(token.children, parent);
      else parent.append(this.leaf(token));
    }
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
  const parser = /** @type {any} */ (window).markdownit();
  const tokens = parser.parse((await read(path)).replace(/^ *<!--[^]*?--> *$/gm, ""), {});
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
