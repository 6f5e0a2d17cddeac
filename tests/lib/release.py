"""The releases of src/base/release.def, unpacked from the history and built in build/releases.

CONFMAN_RELEASES names a folder with binaries such as confman-0.2, which are then not built."""
import fcntl
import os
import pathlib
import re
import subprocess
import tempfile
from typing import NamedTuple
from unittest import mock

from lib.node import ROOT

FOLDER = os.path.join(ROOT, "build", "releases")


def make(folder, *arguments):
    env = {k: v for k, v in os.environ.items() if k not in ("MAKEFLAGS", "MFLAGS", "MAKELEVEL")}
    with open(os.path.join(folder, "Makefile"), "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)    # two runs of make must not share a build
        subprocess.run(["make", "-s", f"-j{os.cpu_count()}", *arguments], cwd=folder, env=env,
                       check=True)


class NoHistory(RuntimeError):
    """This tree is a tarball or a shallow clone."""


class Release(NamedTuple):
    name: str
    commit: str
    level: int
    checkpoint_format: int

    def tree(self):
        """The folder with its sources, manual and tests."""
        folder = os.path.join(FOLDER, self.name)
        if os.path.isdir(folder):
            return folder
        try:
            source = subprocess.run(["git", "archive", self.commit], cwd=ROOT, check=True,
                                    capture_output=True)
        except (OSError, subprocess.CalledProcessError):
            raise NoHistory(
                f"release {self.name} is commit {self.commit[:8]}, which git cannot find here: "
                "use a full clone, or run `git fetch --unshallow`") from None
        os.makedirs(FOLDER, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=FOLDER) as work:
            fresh = os.path.join(work, self.name)
            os.mkdir(fresh)
            subprocess.run(["tar", "-x"], cwd=fresh, input=source.stdout, check=True)
            try:
                os.rename(fresh, folder)
            except OSError:
                if not os.path.isdir(folder):   # or else another process was quicker
                    raise
        return folder

    def build(self, target):
        """Builds without optimization, which is quickest, and without a new compiler's warnings."""
        path = os.path.join(self.tree(), "build", "old", target)
        done = pathlib.Path(path + ".done")     # the file exists before the linker has finished
        if not done.exists():
            make(self.tree(), "MODE=old", "FLAGS_old=-O0 -w", "build/old/" + target)
            done.touch()
        return path

    def binary(self):
        if "CONFMAN_RELEASES" in os.environ:
            return os.path.join(ROOT, os.environ["CONFMAN_RELEASES"], "confman-" + self.name)
        return self.build("confman")

    def running(self):
        """A context in which servers and commands are started with this release's binary."""
        return mock.patch.dict(os.environ, CONFMAN_BIN=self.binary())


def read_table():
    with open(os.path.join(ROOT, "src", "base", "release.def"), encoding="utf-8") as f:
        rows = re.findall(r'^RELEASE\("(.+)", "(\w*)", (\d+), (\d+)\)$', f.read(), re.M)
    return [Release(name, commit, int(level), int(form)) for name, commit, level, form in rows]


TABLE = read_table()
RELEASES = {release.name: release for release in TABLE if release.commit}
LAST = list(RELEASES.values())[-1]
