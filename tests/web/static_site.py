"""Builds a small manual with tools/make_site.py, for the tests of the static site."""
import functools
import subprocess
import tempfile
import threading
from contextlib import contextmanager
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from lib.node import ROOT

FILES = {
    "docs/README.md": "# Manual\n\n## Start\n\n- [Zebras](start/zebra.md)\n"
                      "- [Go](../sdk/go/README.md)\n\n## Reference\n\n- [Ants](ref/ant.md)\n",
    "docs/start/zebra.md": "# Keep a zebra\n\n## 1. Feed & `water`\n\nIt needs:\n- hay\n\n"
                           "```sh not-run\n# no heading\n```\n\n## Again\n\n## Again\n\n"
                           "Brushing takes a `<img src=x>`. See [ants](../ref/ant.md#ants), "
                           "[the header](../../src/a.h) and [the folder](../../src).\n",
    "docs/ref/ant.md": "# Ants\n\n| a | b |\n|---|---|\n| `x\\|y` | z |\n",
    "docs/ref/bee.md": "# Bees\n",
    "sdk/go/README.md": "# Go\n\nSee [zebras](../../docs/start/zebra.md#again-1).\n",
    "src/a.h": "int a;\n",
}


def make_site(folder: Path, files: dict[str, str], out: str = "ui") -> subprocess.CompletedProcess:
    """Writes the files below `folder`, and builds the site in its subfolder `out`."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return subprocess.run([Path(ROOT, "tools/make_site.py"), folder / out, folder / "docs"],
                          capture_output=True, text=True)


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@contextmanager
def static_site():
    """Serves the site below /ui/, and yields the server's address."""
    with tempfile.TemporaryDirectory() as folder:
        made = make_site(Path(folder), FILES)
        assert made.returncode == 0, made.stderr
        handler = functools.partial(QuietHandler, directory=folder)
        with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield "http://127.0.0.1:%d" % server.server_port
            finally:
                server.shutdown()
