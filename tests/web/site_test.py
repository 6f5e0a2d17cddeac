"""tools/make_site.py on a small manual. `make check` also runs it on the real one."""
import re

import pytest

from web.static_site import FILES, make_site


def test_pages_read_as_on_github(tmp_path):
    made = make_site(tmp_path, FILES)
    assert made.returncode == 0, made.stderr
    page = (tmp_path / "ui/start/zebra.html").read_text()
    assert re.findall(r'<h\d id="([^"]*)"', page) == [
        "keep-a-zebra", "1-feed--water", "again", "again-1"]
    assert "<li>hay</li>" in page and "not-run" not in page
    assert '<a href="../source/src/a.h.txt">the header</a> and the folder' in page
    assert "<code>x|y</code>" in (tmp_path / "ui/ref/ant.html").read_text()
    menu = re.findall(r'<a href="([\w/-]+)\.html" class="md-nav__link"',
                      (tmp_path / "ui/index.html").read_text())
    assert menu == ["start/zebra", "start/sdk-go", "ref/ant", "ref/bee"]


@pytest.mark.parametrize("link, named", [
    ("[a](gone.md)", "gone.md"), ("[a](ant.md#gone)", "ant.html#gone"),
    ("![a](https://example.invalid/a.png)", "example.invalid")])
def test_a_bad_link_fails_the_build(tmp_path, link, named):
    made = make_site(tmp_path, {**FILES, "docs/ref/bee.md": "# Bees\n\n" + link})
    assert made.returncode == 1 and named in made.stderr


@pytest.mark.parametrize("out", [".", "docs", "docs/ref"])
def test_the_pages_are_not_deleted(tmp_path, out):
    assert make_site(tmp_path, FILES, out).returncode == 1
    assert (tmp_path / "docs/ref/ant.md").exists()
