#!/usr/bin/env python3
"""The files of the page as a C table, each as it is and compressed: embed.py FOLDER OUT.h"""
import gzip
import hashlib
import os
import sys

TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
# From Debian's libjs-codemirror and libjs-chart.js. JAVASCRIPT_DIR names another place.
LIBRARIES = {
    "lib-codemirror.js": ["codemirror/lib/codemirror.js",
                          "codemirror/mode/javascript/javascript.js"],
    "lib-codemirror.css": ["codemirror/lib/codemirror.css"],
    "lib-chart.js": ["chart.js/chart.min.js"],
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


def read_all(folder):
    """(names and contents, their version): index.html names the others below the version."""
    files = {name: b"\n".join(map(read_library, parts)) for name, parts in LIBRARIES.items()}
    for name in sorted(os.listdir(folder)):
        with open(os.path.join(folder, name), "rb") as f:
            files[name] = f.read()
    version = hashlib.sha256(repr(sorted(files.items())).encode()).hexdigest()[:16]
    for name in files:
        files["index.html"] = files["index.html"].replace(
            b'="%s"' % name.encode(), b'="%s/%s"' % (version.encode(), name.encode()))
    return files, version


def main():
    folder, out = sys.argv[1:]
    files, version = read_all(folder)
    lines = ["/* page_files: made from web/ by tools/embed.py. */", "#pragma once",
             '#define PAGE_VERSION "%s"' % version]
    rows = []
    for i, (name, plain) in enumerate(files.items()):
        kind = TYPES[os.path.splitext(name)[1]]    # another kind of file has no business there
        lines += array("plain_%d" % i, plain)
        lines += array("gzip_%d" % i, gzip.compress(plain, 9, mtime=0))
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
