"""Reads the manual for the server (embed.py) and for the static site (make_site.py)."""
import os
import re
from pathlib import Path
from typing import Iterator

CONTENTS = "README.md"
LINK = re.compile(r"(?<=\]\()[\w./-]+(?=[#)])")
FENCE = re.compile(r"^ *```.*\n(?:.*\n)*? *```$", re.M)
CODE = re.compile(r"(`[^`\n]*`)")
HEAD_OF_TABLE = re.compile(r"^\|.*\n\|[-|: ]+$", re.M)
ROW = re.compile(r"^\| (.*) \|$", re.M)

Pages = dict[Path, str]  # maps a page's file to its path in the manual


def list_pages(docs: Path, internals: bool) -> Pages:
    """Lists the pages below docs/, and the SDK guides."""
    pages = {page: page.relative_to(docs).as_posix() for page in sorted(docs.rglob("*.md"))}
    for page in sorted(docs.parent.glob("sdk/*/README.md")):
        pages[page] = "start/sdk-%s.md" % page.parent.name
    return {page: name for page, name in pages.items()
            if internals or not name.startswith("internals/")}


def relative(target: str, page: str) -> str:
    return os.path.relpath(target, os.path.dirname(page) or ".")


def read_page(page: Path, pages: Pages) -> str:
    """Returns a page's text, with its links to other pages changed to their paths in the manual."""
    def relink(match: re.Match[str]) -> str:
        target = pages.get((page.parent / match[0]).resolve())
        return relative(target, pages[page]) if target else match[0]

    return LINK.sub(relink, page.read_text(encoding="utf-8"))


def split_fences(text: str) -> Iterator[tuple[str, str]]:
    """Yields each stretch of prose with the code block that follows it."""
    return zip(FENCE.split(text), FENCE.findall(text) + [""])


def plain(markdown: str) -> str:
    """Returns some text without the markup of links, code and emphasis."""
    text = re.sub(r"<!--.*?-->|!\[[^]]*\]\([^)]*\)", "", markdown, flags=re.S)
    parts = CODE.split(re.sub(r"\[((?:[^][`]|`[^`]*`)*)\]\([^)]*\)", r"\1", text))
    parts[::2] = [x.replace("*", "") for x in parts[::2]]
    return "".join(parts).replace("`", "")


def flatten(prose: str) -> str:
    """Returns paragraphs, lists and the rows of tables as running text."""
    text = re.sub(r"^ *(?:[-*>]|\d+\.) ", "", prose, flags=re.M)
    text = ROW.sub(lambda row: row[1].replace(" | ", " · ").rstrip(" ·.") + ".", text)
    return plain(text).replace("\\|", "|")


def title_of(text: str) -> str:
    title = re.search(r"^# (.+)", text, re.M)
    return plain(title[1]) if title else ""


def anchor_of(heading: str, taken: set[str]) -> str:
    """Returns the anchor that GitHub gives a heading, and adds it to `taken`."""
    base = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
    anchor, n = base, 0
    while anchor in taken:
        n += 1
        anchor = "%s-%d" % (base, n)
    taken.add(anchor)
    return anchor


def list_contents(texts: dict[str, str]) -> list[dict[str, str]]:
    """Lists the pages in the order of README.md, with the part and the label that it gives them.
    A page that it omits joins the last part that has a page of the same folder."""
    listed: dict[str, tuple[str, str]] = {CONTENTS: ("", "Contents")}
    for part, body in re.findall(r"^## (.+)\n((?:(?!## ).*\n)*)", texts[CONTENTS], re.M):
        for label, path in re.findall(r"\[([^]]+)\]\(([^)#]+)\)", body):
            label = " ".join(plain(label).split())
            if path in texts:
                listed.setdefault(path, (part, label))
    part_of_folder = {os.path.dirname(path): part for path, (part, _) in listed.items()}
    for path, text in texts.items():
        listed.setdefault(path, (part_of_folder.get(os.path.dirname(path), ""), title_of(text)))
    return [{"path": path, "title": title_of(texts[path]), "part": part, "label": label}
            for path, (part, label) in listed.items()]


def split_page(path: str, text: str) -> list[dict[str, str]]:
    """Returns a page's sections. In the reference, each row of a table is a section of its own."""
    page = {"path": path, "title": title_of(text), "code": "", "row": ""}
    sections = [{**page, "heading": page["title"], "anchor": "", "text": ""}]
    rows = []
    taken: set[str] = set()
    for prose, block in split_fences(text):
        pieces = ["", *re.split(r"^#+ (.+)$", HEAD_OF_TABLE.sub("", prose), flags=re.M)]
        for heading, body in zip(map(plain, pieces[::2]), pieces[1::2]):
            if heading:
                anchor = anchor_of(heading, taken)
                sections.append({**page, "heading": heading, "anchor": anchor, "text": ""})
            if path.startswith("reference/"):
                for cells in ROW.findall(body):
                    name, _, rest = flatten("| %s |" % cells).partition(" · ")
                    rows.append({**sections[-1], "heading": name, "row": name, "text": rest,
                                 "code": ""})
                body = ROW.sub("", body)
            sections[-1]["text"] += flatten(body)
        sections[-1]["code"] += " ".join(block.splitlines()[1:-1]) + " "
    return [{key: " ".join(value.split()) for key, value in x.items()} for x in sections[1:] + rows]


def list_sections(texts: dict[str, str]) -> list[dict[str, str]]:
    """Returns the text below each heading, for web/manual_search.js."""
    return [section for path, text in texts.items() if path != CONTENTS
            for section in split_page(path, text)]
