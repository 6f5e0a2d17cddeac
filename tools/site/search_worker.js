// Answers the search box of Material for MkDocs with web/manual_search.js, so that the site and the
// server's manual rank alike. The messages are those of Material 8's own worker.
/* global lunr */
const SETUP = 0,
  READY = 1,
  QUERY = 2,
  RESULT = 3;

let index;

// The theme takes titles and texts as HTML.
const escaped = (text) => text.replace(/[&<>]/g, (x) => `&#${x.charCodeAt(0)};`);
const marked = (x) => (x.marked ? `<mark>${escaped(x.text)}</mark>` : escaped(x.text));

// The theme wants a list for each page: the page itself, and then its sections.
function byPage(results) {
  const pages = new Map();
  const entry = (location, title, text) => ({
    location,
    title: escaped(title),
    text,
    score: 1,
    terms: {},
  });
  for (const { section, snippet } of results) {
    const location = section.path.replace(/README\.md$/, "index.md").replace(/\.md$/, ".html");
    if (!pages.has(location)) pages.set(location, [entry(location, section.title, "")]);
    const page = pages.get(location),
      text = snippet.map(marked).join("");
    // A text fragment scrolls to the row of a table.
    const row = section.row && `:~:text=${encodeURIComponent(section.row).replace(/-/g, "%2D")}`;
    if (section.heading === section.title) page[0].text = text;
    else page.push(entry(`${location}#${section.anchor}${row}`, section.heading, text));
  }
  return [...pages.values()];
}

self.importScripts("lunr.min.js");
self.onmessage = async ({ data: message }) => {
  if (message.type === SETUP) {
    const { ManualIndex } = await import("./manual_search.js");
    index = new ManualIndex(lunr, message.data.docs);
    self.postMessage({ type: READY });
  } else if (message.type === QUERY) {
    self.postMessage({ type: RESULT, data: { items: byPage(index?.search(message.data) || []) } });
  }
};
