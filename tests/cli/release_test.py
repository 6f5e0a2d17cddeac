"""The table of releases agrees with the manual, the packages and the server, and the tools that use
it work without tags or history."""
import pathlib
import re
import shutil
import subprocess

import pytest

from lib.node import ROOT, Node, confman_bin, target, wait_until
from lib.release import TABLE
from lib.web import curl


def read(path, folder=ROOT):
    return pathlib.Path(folder, path).read_text(encoding="utf-8")


def run(folder, *command):
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)


def copy(folder, *paths):
    for path in paths:
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(pathlib.Path(ROOT, path), folder / path)


@pytest.mark.skipif(target() != "confman", reason="only for confman")
def test_the_manual_shows_the_table():
    shown = re.findall(r"^\| (\d+\.\d+) \| (.+) \| (\d+) \| (\d+) \|$",
                       read("docs/operate/upgrading.md"), re.M)
    assert shown == [(r.name, f"`{r.commit[:8]}`" if r.commit else "in development", str(r.level),
                      str(r.checkpoint_format)) for r in TABLE]


@pytest.mark.skipif(target() != "confman", reason="only for confman")
def test_the_last_row_describes_this_build():
    with Node() as node:
        wait_until(lambda: curl(node.url + "/v1/cluster").json["level"] == TABLE[-1].level, 10,
                   "the cluster version is that of the table")
    assert f" FORMAT = {TABLE[-1].checkpoint_format}," in read("src/core/machine/save.c")


@pytest.mark.skipif(target() != "confman", reason="only for confman")
def test_everything_has_one_version():
    version = run(ROOT, confman_bin(), "version").stdout.split()[1]
    assert version.rpartition(".")[0] == TABLE[-1].name
    for path, text in (("contrib/helm/confman/Chart.yaml", '\nversion: {0}\nappVersion: "{0}"'),
                       ("docs/operate/containers.md", "/confman:{0}"),
                       ("sdk/dotnet/src/Confman.csproj", "<Version>{0}</Version>"),
                       ("sdk/java/pom.xml", "<version>{0}</version>"),
                       ("sdk/node/package.json", '"version": "{0}"'),
                       ("sdk/python/pyproject.toml", '\nversion = "{0}"')):
        assert text.format(version) in read(path), path


@pytest.mark.skipif(target() != "confman", reason="only for confman")
@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_a_release_is_recorded_once(tmp_path):
    copy(tmp_path, "tools/release.sh", "src/base/release.def", "docs/operate/upgrading.md")
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for words in (["init"], ["add", "."], ["commit", "-m", "Start"]):
        assert run(tmp_path, *git, *words).returncode == 0
    head, name = run(tmp_path, "git", "rev-parse", "HEAD").stdout.strip(), TABLE[-1].name
    assert run(tmp_path, "tools/release.sh", "false").returncode == 1
    assert run(tmp_path, "tools/release.sh", "true").returncode == 0
    assert f'RELEASE("{name}", "{head}", ' in read("src/base/release.def", tmp_path)
    assert f"| {name} | `{head[:8]}` |" in read("docs/operate/upgrading.md", tmp_path)
    assert "add a row for the next one" in run(tmp_path, "tools/release.sh", "true").stderr


@pytest.mark.skipif(target() != "confman", reason="only for confman")
@pytest.mark.check
def test_lint_checks_a_tree_without_history(tmp_path):
    copy(tmp_path, "tools/lint.sh", "tools/lint_c.sh")
    (tmp_path / "tools/unlinted").write_text("old.sh\nmoved.sh\n")
    done = run(tmp_path, "tools/lint.sh", "--quick")
    assert (done.returncode, done.stdout) == (1, "lint: found no files to check\n")
    (tmp_path / "main.c").write_text("int main(void) { return 0; }\n")
    for name, status in (("old.sh", 0), ("new.sh", 1)):
        (tmp_path / name).write_text("#!/bin/sh\nrm $1\n")
        done = run(tmp_path, "tools/lint.sh", "--quick")
        assert done.returncode == status, done.stdout
    assert "In new.sh" in done.stdout and "moved.sh is gone" in done.stdout
