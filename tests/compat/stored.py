"""The data in tests/compat/data, and the servers that write and open it.

For each release, RELEASE.tar.xz has seal.key and a folder for each *site*. The site `alone` is a
cluster without regions. Since 0.2 there are also the regions `eu`, which is the home, and `us`.
Each site has one member, and holds the same state in three *forms*:

    killed          its data directory after SIGKILL: a log, and no checkpoint
    stopped         that after SIGTERM, with a checkpoint
    backup          the file of `snapshot save`
    answers.json    requests, with what the release answered

RELEASE.json has what the release reported for each site: the revision, and the store's hash at that
revision; and for each form, `snapshot status` of its last entry, which includes the state machine's
digest. write_data.py writes all of this."""
import contextlib
import json
import os
import pathlib
import socket
import subprocess
import tarfile
from collections.abc import Iterator
from typing import Any

from lib.http_client import Answer, Http
from lib.node import ROOT, Node, confman_bin, free_port, wait_until
from lib.release import RELEASES, Release

FOLDER = pathlib.Path(ROOT, "tests", "compat", "data")
FORMS = ("killed", "stopped", "backup")
ALONE, REGIONS = ("alone",), ("eu", "us")
ROOT_USER = "root:root-password"


def has(release: Release, since: str) -> bool:
    return release.level >= RELEASES[since].level


def deployments(release: Release) -> list[tuple[str, ...]]:
    """The sites that run together."""
    return [ALONE, REGIONS] if has(release, "0.2") else [ALONE]


def read_hashes(release: Release) -> dict[str, Any]:
    return json.loads((FOLDER / (release.name + ".json")).read_text(encoding="utf-8"))


def unpack(release: Release, folder: pathlib.Path) -> None:
    with tarfile.open(FOLDER / (release.name + ".tar.xz")) as archive:
        archive.extractall(folder)


def peer_port(release: Release, site: str) -> int:
    """The data has these ports, so they are fixed. They are below those of free_port."""
    return 9400 + 10 * list(RELEASES).index(release.name) + (ALONE + REGIONS).index(site)


@contextlib.contextmanager
def reserved(release: Release, sites: tuple[str, ...]) -> Iterator[None]:
    """Waits until no other test uses the sites' peer ports, and keeps them meanwhile."""
    with socket.socket(socket.AF_UNIX) as claim:
        def is_claimed() -> bool:
            with contextlib.suppress(OSError):
                claim.bind("\0confman-test-port-%d" % peer_port(release, sites[0]))
            return bool(claim.getsockname())
        wait_until(is_claimed, 300, "the peer ports are free")
        for site in sites:  # A region would call any other program that listens there.
            socket.create_server(("127.0.0.1", peer_port(release, site))).close()
        yield


class Site(Node):
    """The server of a site in an unpacked archive. By default it runs today's binary."""

    def __init__(self, release: Release, name: str, top: pathlib.Path, binary: str = "") -> None:
        self.name, self.home, self.binary = name, top / name, binary or confman_bin()
        self.peer = "127.0.0.1:%d" % peer_port(release, name)
        self.identity = ["--name", name, "--initial-cluster", f"{name}={self.peer}"]
        super().__init__("confman", args=[
            *self.identity, "--listen-peers", self.peer, "--bcrypt-cost", "4",
            "--seal-key-file", str(top / "seal.key"),
            "--vault-listen", "127.0.0.1:%d" % free_port()])
        if has(release, "0.2"):
            self.args += ["--listen-consul", "127.0.0.1:%d" % free_port()]
        self.root = self.rest.using(user=ROOT_USER)

    def command(self) -> list[str]:
        return [self.binary, *super().command()[1:]]

    def run(self, *words: object, stdin: str = "", user: str = "", status: int = 0) -> str:
        """Returns the output of a command, which must end with this status."""
        env = {"HOME": self.folder, "CONFMAN_ENDPOINT": self.endpoint, "CONFMAN_TIMEOUT": "60",
               **({"CONFMAN_USER": user} if user else {})}
        done = subprocess.run([self.binary, *map(str, words)], input=stdin, env=os.environ | env,
                              cwd=self.folder, capture_output=True, text=True, timeout=120)
        assert done.returncode == status, done
        return done.stdout

    def status_of(self, file: pathlib.Path) -> dict[str, Any]:
        """What a backup or a checkpoint holds."""
        status = json.loads(self.run("snapshot", "status", file, "--output", "json"))
        return {name: status[name] for name in ("index", "revision", "digest", "keys", "leases")}

    def hash_at(self, revision: int) -> int:
        return self.root.post("/v3/maintenance/hashkv", {"revision": revision})["hash"]

    def ask(self, request: dict[str, Any]) -> Answer:
        """Sends a request of answers.json."""
        client: Http = getattr(self, request.get("client", "rest"))
        return client.ask("POST" if "body" in request else "GET", request["path"],
                          request.get("body"), **request.get("login", {"user": ROOT_USER}))
