#!/usr/bin/env python3
"""Writes the web UI and the manual as a C table of files: embed.py WEB DOCS OUT.h"""
import gzip
import hashlib
import json
import os
import pathlib
import re
import sys

TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
    ".png": "image/png",
    ".json": "application/json",
    ".md": "text/plain; charset=utf-8",
}
# From Debian's libjs-* packages. JAVASCRIPT_DIR names another place.
LIBRARIES = {
    "lib-codemirror.js": ["codemirror/lib/codemirror.js",
                          "codemirror/mode/javascript/javascript.js"],
    "lib-codemirror.css": ["codemirror/lib/codemirror.css"],
    "lib-chart.js": ["chart.js/chart.min.js"],
    "lib-markdown.js": ["marked/marked.min.js"],
}


def array(name, data):
    """As a string, which compiles many times faster than a list of numbers."""
    escapes = ["\\%o" % b for b in range(256)]
    lines = ["__extension__ static const uint8_t %s[] =" % name]
    for i in range(0, len(data), 1000):
        lines.append('"%s"' % "".join(map(escapes.__getitem__, data[i:i + 1000])))
    return lines + ['"";']


def read_library(part: str) -> bytes:
    path = os.path.join(os.environ.get("JAVASCRIPT_DIR", "/usr/share/javascript"), part)
    if not os.path.exists(path):
        sys.exit("%s is missing: run tools/deps.sh build" % path)
    with open(path, "rb") as f:
        return f.read()


def list_pages(root):
    """Maps the file of each user page, details page and SDK guide to its path in the manual."""
    pages = {}
    for page in sorted(root.rglob("*.md")):
        name = page.relative_to(root).as_posix()
        if not name.startswith("internals/") or name.startswith("internals/details/"):
            pages[page] = name
    for page in sorted(root.parent.glob("sdk/*/README.md")):
        pages[page] = "start/sdk-%s.md" % page.parent.name
    return pages


def read_page(page, pages):
    """Returns a page's text, with its links to other pages changed to their paths in the manual."""
    def relink(match):
        target = pages.get((page.parent / match[0]).resolve())
        return os.path.relpath(target, os.path.dirname(pages[page]) or ".") if target else match[0]

    return re.sub(r"(?<=\]\()[\w./-]+\.md(?=[#)])", relink, page.read_text(encoding="utf-8"))


def read_manual(folder):
    """Returns the manual's pages, their images, and contents.json with their titles."""
    root = pathlib.Path(folder).resolve()
    files, contents = {}, []
    pages = list_pages(root)
    for page, name in pages.items():
        text = read_page(page, pages)
        title = re.search(r"^# (.+)", text, re.M)
        contents.append({"path": name, "title": title[1].replace("`", "") if title else name})
        files[name] = text.encode()
        for target in re.findall(r"!\[[^]]*\]\(([^):]+)\)", text):
            image = (page.parent / target).resolve()
            if image.is_file() and root in image.parents:
                files[image.relative_to(root).as_posix()] = image.read_bytes()
    # The side bar lists the pages in the order of the manual's table of contents.
    order = re.findall(r"\]\(([^)#]+)", files.get("README.md", b"").decode())
    contents.sort(key=lambda x: order.index(x["path"]) if x["path"] in order else len(order))
    files["contents.json"] = json.dumps(contents).encode()
    return {"docs/" + name: data for name, data in files.items()}


def read_all(folder, docs):
    """Returns the files and their version. HTML files name the others below the version."""
    files = {name: b"\n".join(map(read_library, parts)) for name, parts in LIBRARIES.items()}
    for name in sorted(os.listdir(folder)):
        with open(os.path.join(folder, name), "rb") as f:
            files[name] = f.read()
    files.update(read_manual(docs))
    digests = sorted((name, hashlib.sha256(data).digest()) for name, data in files.items())
    version = hashlib.sha256(repr(digests).encode()).hexdigest()[:16]
    for html in [name for name in files if name.endswith(".html")]:
        for name in files:
            files[html] = files[html].replace(
                b'="%s"' % name.encode(), b'="%s/%s"' % (version.encode(), name.encode()))
    return files, version


def main():
    folder, docs, out = sys.argv[1:]
    files, version = read_all(folder, docs)
    lines = ["/* page_files: made from web/ and docs/ by tools/embed.py. */", "#pragma once",
             '#define PAGE_VERSION "%s"' % version]
    rows = []
    for i, (name, plain) in enumerate(files.items()):
        kind = TYPES[os.path.splitext(name)[1]]    # another kind of file has no business there
        lines += array("plain_%d" % i, plain)
        packed = b"" if kind == "image/png" else gzip.compress(plain, 9, mtime=0)
        lines += array("gzip_%d" % i, packed)
        tag = hashlib.sha256(plain).hexdigest()[:16]
        rows.append('    { "%s", "%s", "W/\\"%s\\"", plain_%d, gzip_%d, sizeof(plain_%d) - 1, '
                    "sizeof(gzip_%d) - 1 }," % (name, kind, tag, i, i, i, i))
    lines += ["static const struct page_file files[] = {"] + rows + ["};", ""]
    os.makedirs(os.path.dirname(out), exist_ok=True)
    with open(out + ".new", "w", encoding="ascii") as f:
        f.write("\n".join(lines))
    os.rename(out + ".new", out)


if __name__ == "__main__":
    main()
