#!/usr/bin/env python3
"""Writes the web UI and the manual as a C table of files: embed.py WEB DOCS OUT.h"""
import gzip
import hashlib
import json
import os
import pathlib
import re
import sys

import manual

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
    "lib-lunr.js": ["lunr/lunr.min.js"],
}


def array(name: str, data: bytes) -> list[str]:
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


def read_manual(folder: str) -> dict[str, bytes]:
    """Returns the manual's pages, their images, contents.json, and sections.json for the search."""
    root = pathlib.Path(folder).resolve()
    pages = manual.list_pages(root, internals=False)
    texts = {name: manual.read_page(page, pages) for page, name in pages.items()}
    files = {name: text.encode() for name, text in texts.items()}
    for page, name in pages.items():
        for target in re.findall(r"!\[[^]]*\]\(([^):]+)\)", texts[name]):
            image = (page.parent / target).resolve()
            if image.is_file() and root in image.parents:
                files[image.relative_to(root).as_posix()] = image.read_bytes()
    files["contents.json"] = json.dumps(manual.list_contents(texts)).encode()
    files["sections.json"] = json.dumps(manual.list_sections(texts)).encode()
    return {"docs/" + name: data for name, data in files.items()}


def read_all(folder: str, docs: str) -> tuple[dict[str, bytes], str]:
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


def main() -> None:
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
