"""tools/reference.py takes every number of limits.md from the source, or refuses the table."""
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

from lib.node import ROOT

SOURCES = {
    "a/a.h": "enum { PAGE = 512 << 10, /* OLD = 1, */ TWIN = 3 };\n#define DAY_S INT64_C(86400)\n",
    "a/a.c": "enum { SAME = 1, LARGE = 3 * PAGE, WAIT_MS = 90 * 1000, ODD = sizeof(int) };\n",
    "b/b.c": "enum { SAME = 4000, HALF = SAME / 2 };\n",
    "b/b_test.c": "enum { TWIN = 4 };\n",
    "node/params/param.def": 'PARAM(size, "size", NUMBER, 1 << 30, 0, 0, "bytes", "", "")\n',
}


class LimitsTest(unittest.TestCase):
    def generate(self, limit):
        root = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name, text in {**SOURCES, "limits.txt": "// 1\nitem |\n  %s\n" % limit}.items():
            (root / "src" / name).parent.mkdir(parents=True, exist_ok=True)
            (root / "src" / name).write_text(text)
        (root / "tools").mkdir()
        tool = shutil.copy(pathlib.Path(ROOT, "tools/reference.py"), root / "tools")
        return subprocess.run([sys.executable, tool, "limits"], text=True, capture_output=True)

    def test_values_come_from_the_source(self):
        done = self.generate("{LARGE bytes}; {DAY_S s}; {WAIT_MS ms}; {HALF}; {SAME@b/b.c - 1}; "
                             "{TWIN}; {--size bytes}; `429`")
        self.assertEqual(done.stdout.splitlines()[2:], [
            "| item | 1.5 MiB; 1 day; 1.5 minutes; 2,000; 3,999; 3; `--size` (1 GiB); `429` |"])

    def test_mistakes_are_refused(self):
        for limit, message in (("{OLD}", "OLD is not defined"),
                               ("{SAME}", "defined in src/a/a.c and src/b/b.c"),
                               ("{ODD}", "cannot evaluate"),
                               ("{--none}", "has no number --none"),
                               ("64 KiB", "write a number as"),
                               ("{PAGE * 4}", "give the number a name"),
                               ("a | b", "a row has two cells")):
            done = self.generate(limit)
            self.assertEqual((done.returncode, done.stdout), (1, ""), limit)
            self.assertIn(message, done.stderr)
