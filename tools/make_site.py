#!/usr/bin/python3
"""Builds the manual as a static site with MkDocs, and checks its links: make_site.py OUT [DOCS]

MkDocs gets a copy of the pages, with the SDK guides and the source files that they link to. It
empties OUT first. The site's search works over HTTP, and not from a file: address.
"""
import html
import json
import logging
import os
import re
import sys
import tempfile
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from mkdocs.commands.build import build
from mkdocs.config import load_config
from mkdocs.exceptions import Abort
from mkdocs.plugins import BasePlugin

import manual

ROOT = Path(__file__).resolve().parent.parent
THEME = ROOT / "tools/site"
LUNR = Path(os.environ.get("JAVASCRIPT_DIR", "/usr/share/javascript"), "lunr/lunr.min.js")
ASSETS = (THEME / "site.css", THEME / "search_worker.js", ROOT / "web/manual_search.js",
          ROOT / "web/icon.svg", LUNR)
LINK = re.compile(r"\[((?:[^][`]|`[^`]*`)*)\]\(([\w./-]+)(#[^)]*)?\)")


def adapt(text: str) -> str:
    """Rewrites what Python-Markdown reads differently from GitHub."""
    def unescape_bars(row: re.Match[str]) -> str:
        return manual.CODE.sub(lambda code: code[0].replace("\\|", "|"), row[0])

    adapted = ""
    for prose, block in manual.split_fences(text):
        prose = re.sub(r"^\|.*", unescape_bars, prose, flags=re.M)
        # A list or a table needs a blank line before it.
        prose = re.sub(r"^(?![-| ]|\d+\. )(.+\n|\A\n)(?=- |1\. |\|)", r"\1\n", prose, flags=re.M)
        # A fence names only a language, without the marks of tests/cli/docs_test.py.
        block = re.sub(r"\A( *```\w+) .*", r"\1", block)
        adapted += prose + re.sub(r"\A( *```)(text|console)$", r"\1{.text .output}", block,
                                  flags=re.M)
    return adapted


class Copy:
    """The folder that MkDocs reads."""

    def __init__(self, docs: Path, folder: Path) -> None:
        self.docs, self.folder = docs, folder
        self.pages = manual.list_pages(docs, internals=True)

    def write(self, name: str, data: bytes) -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_bytes(data)

    def add_file(self, file: Path) -> str:
        """Copies a file that a page links to, unless it is there, and returns its path."""
        if file in self.pages:
            return self.pages[file]
        if self.docs in file.parents:
            name = file.relative_to(self.docs).as_posix()
        else:
            name = "source/" + file.relative_to(self.docs.parent).as_posix()
        if file.suffix == ".md":
            self.pages[file] = name
            self.add_page(file)
            return name
        if file.suffix not in (".png", ".svg"):
            name += ".txt"  # so that browsers show it
        self.write(name, file.read_bytes())
        return name

    def add_page(self, page: Path) -> None:
        def relink(link: re.Match[str]) -> str:
            target = (page.parent / link[2]).resolve()
            if target.is_dir():
                return link[1]  # a static site cannot show a folder
            if not target.exists():
                return link[0]  # MkDocs reports it
            path = manual.relative(self.add_file(target), self.pages[page])
            return "[%s](%s%s)" % (link[1], path, link[3] or "")

        parts = manual.split_fences(adapt(page.read_text(encoding="utf-8")))
        self.write(self.pages[page], "".join(LINK.sub(relink, x) + y for x, y in parts).encode())


class GitHubAnchors(BasePlugin):
    def on_page_markdown(self, markdown: str, config: Any, **_: Any) -> str:
        taken: set[str] = set()
        config["mdx_configs"]["toc"]["slugify"] = lambda text, _: manual.anchor_of(text, taken)
        return markdown


def list_navigation(texts: dict[str, str]) -> list[dict[str, Any]]:
    parts: dict[str, list[dict[str, Any]]] = {}
    for page in manual.list_contents(texts):
        parts.setdefault(page["part"], []).append({page["label"]: page["path"]})
    return parts.pop("") + [{part: pages} for part, pages in parts.items()]


def make_site(docs: Path, folder: Path, out: Path) -> list[str]:
    """Builds the site from a copy in `folder`, and returns its faults."""
    copy = Copy(docs, folder)
    texts = {name: manual.read_page(page, copy.pages) for page, name in copy.pages.items()}
    for page in list(copy.pages):
        copy.add_page(page)
    for asset in ASSETS:
        copy.write("assets/" + asset.name, asset.read_bytes())
    config = load_config(str(THEME / "mkdocs.yml"), docs_dir=str(folder), site_dir=str(out),
                         nav=list_navigation(texts))
    config["theme"].dirs.insert(0, str(THEME / "templates"))
    config["theme"].static_templates.clear()  # 404.html and the sitemap need the site's address
    config["plugins"]["anchors"] = GitHubAnchors()
    faults = []
    try:
        build(config)
    except Abort as e:  # a strict build ends so after it has written all pages
        faults.append(str(e).strip())
    index = out / "search/search_index.json"
    settings = json.loads(index.read_bytes())["config"]
    index.write_text(json.dumps({"config": settings, "docs": manual.list_sections(texts)}))
    return faults + find_bad_links(out)


def find_bad_links(out: Path) -> list[str]:
    """Lists the links and search results that lead nowhere, and what loads from other hosts."""
    texts = {str(x): x.read_text(encoding="utf-8") for x in out.rglob("*.html")}
    anchors = {page: set(re.findall(r' id="([^"]*)"', text)) for page, text in texts.items()}
    links = {(page, tag, html.unescape(link)) for page, text in texts.items()
             for tag, link in re.findall(r'<(\w+)[^<>]* (?:href|src)="([^"]*)"', text)}
    for x in json.loads((out / "search/search_index.json").read_bytes())["docs"]:
        path = x["path"].replace("README.md", "index.md").removesuffix(".md") + ".html"
        links.add((str(out / "search"), "a", "%s#%s" % (path, x["anchor"])))
    bad = []
    for page, tag, link in sorted(links):
        url = urlsplit(link)
        file = os.path.normpath(os.path.join(page, "..", unquote(url.path))) if url.path else page
        if url.scheme or url.netloc:
            good = tag == "a"
        elif file in anchors:
            good = not url.fragment or unquote(url.fragment) in anchors[file]
        else:
            good = os.path.exists(file)
        if not good:
            bad.append("%s: bad link to %s" % (os.path.relpath(page, out), link))
    return bad


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    out = Path(sys.argv[1]).resolve()
    docs = Path(sys.argv[2]).resolve() if sys.argv[2:] else ROOT / "docs"
    if docs.is_relative_to(out) or out.is_relative_to(docs):
        sys.exit("OUT is emptied, so it must be apart from the pages in %s" % docs)
    logging.basicConfig(format="site: %(message)s")
    with tempfile.TemporaryDirectory() as folder:
        if faults := make_site(docs, Path(folder), out):
            sys.exit("\n".join(faults))
    print("To read the site: python3 -m http.server -b 127.0.0.1 -d " + sys.argv[1])


if __name__ == "__main__":
    main()
