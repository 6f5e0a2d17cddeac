"""The Debian package and its units under a real systemd, which systemd-nspawn boots.

A container has the machine's /usr below an overlay, an /etc and a /var of its own, and no network
but loopback. The tests need root. `make conformance` runs them.
"""
import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
import uuid
from pathlib import Path
from typing import Iterator

import pytest

from lib import release
from lib.node import ROOT, wait_until

SECONDS = 120
HOME = "/var/lib/confman"
INIT = "confman init --advertise 127.0.0.1 --root-password-file /root/password --json"
LOGIN = " --password-file /root/password"
FILES = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\n",
    "etc/group": "root:x:0:\n",
    "etc/hosts": "127.0.0.1 localhost\n",
    # As on Debian, so that dynamic users are visible to other programs.
    "etc/nsswitch.conf": "passwd: files systemd\ngroup: files systemd\nhosts: files\n",
    "root/password": "root-pw\n",
    "var/lib/dpkg/status": "",
}

pytestmark = [pytest.mark.skipif(os.getuid() != 0, reason="systemd-nspawn needs root"),
              pytest.mark.timeout(1800)]


def build_package(tree: Path) -> Path:
    """Runs the tree's own packaging, but without optimization, which is quickest."""
    flags = r"BUILD=old FLAGS_old=-O0\ -w FLAGS_lib=-O0\ -w\ -fPIC"
    if shutil.which("ccache"):
        flags += r" CC=ccache\ gcc"
    subprocess.run([tree / "tools/deb.sh"], check=True, env=dict(
        os.environ, MAKEFLAGS=flags, DEB_BUILD_OPTIONS="nostrip", DPKG_DEB_COMPRESSOR_TYPE="none"))
    return next(tree.glob("build/deb/confman_*.deb"))


@pytest.fixture(scope="module", name="package")
def build_this_package() -> Iterator[Path]:
    """Builds in a copy, so that no unoptimized package is left in build/deb."""
    Path(ROOT, "build").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=Path(ROOT, "build")) as tree:
        subprocess.run(["sh", "-c", 'git ls-files -z | tar -c --null -T - | tar -x -C "$0"', tree],
                       cwd=ROOT, check=True)
        yield build_package(Path(tree))


@pytest.fixture(scope="module", name="old_package")
def build_old_package() -> Path:
    """The last release whose unit has a dynamic user."""
    tree = Path(release.RELEASES["0.3"].tree())
    built = list(tree.glob("build/deb/confman_*.deb"))
    return built[0] if built else build_package(tree)


class Container:
    def __init__(self, root: Path, pid: str) -> None:
        self.root, self.pid = root, pid

    def attempt(self, script: str) -> "subprocess.CompletedProcess[str]":
        return subprocess.run(
            ["nsenter", "--target", self.pid, "--all", "sh", "-ec", script], check=False, text=True,
            env=dict(PATH="/usr/sbin:/usr/bin", HOME="/root", CONFMAN_TIMEOUT="60s"),
            stdin=subprocess.DEVNULL, capture_output=True, timeout=SECONDS)

    def run(self, script: str) -> str:
        done = self.attempt(script)
        assert done.returncode == 0, "\n".join(
            (script, done.stdout, done.stderr, self.attempt("journalctl -n 30 -o cat").stdout))
        return done.stdout.strip()

    def install(self, package: Path) -> None:
        """The libraries are in /usr, but this dpkg does not know of them."""
        shutil.copy(package, self.root / "root/confman.deb")
        self.run("dpkg --force-depends -i /root/confman.deb")

    def start_with_secret(self) -> None:
        self.run("systemctl enable --now confman; confman secret put db password=kept" + LOGIN)

    def assert_serves_secret(self) -> None:
        assert self.run("confman secret get db" + LOGIN) == "password=kept"
        self.run("confman config set written again" + LOGIN)
        uid = self.run("stat -c %u /proc/$(systemctl show -P MainPID confman)")
        assert uid == self.run("grep ^confman: /etc/passwd | cut -d : -f 3") != "0"
        assert self.run(f"stat -L -c %a:%u {HOME}") == "700:" + uid


@contextlib.contextmanager
def boot(root: Path) -> Iterator[Container]:
    root.chmod(0o755)
    files = {**FILES, "etc/machine-id": uuid.uuid4().hex,
             "etc/os-release": Path("/etc/os-release").read_text(encoding="utf-8")}
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text, encoding="utf-8")
    (root / "usr").mkdir()
    for name in "bin", "sbin", "lib", "lib64":
        (root / name).symlink_to("usr/" + name)
    with subprocess.Popen(
            ["systemd-nspawn", "--quiet", "--directory", root, "--overlay=/usr::/usr",
             "--machine", "confman-" + uuid.uuid4().hex[:8], "--private-network", "--register=no",
             "--keep-unit", "--resolv-conf=off", "--timezone=off", "--link-journal=no",
             "--console=pipe", "--boot", "systemd.unit=basic.target", "systemd.firstboot=off"],
            stdin=subprocess.DEVNULL) as nspawn:
        def find_init() -> "Container | None":
            assert nspawn.poll() is None, "the container did not boot"
            for pid in Path(f"/proc/{nspawn.pid}/task/{nspawn.pid}/children").read_text().split():
                with contextlib.suppress(OSError):
                    if Path(f"/proc/{pid}/comm").read_text() == "systemd\n":
                        return Container(root, pid)
            return None
        box = wait_until(find_init, SECONDS, "systemd runs")
        try:
            wait_until(lambda: box.attempt("systemctl is-active basic.target").returncode == 0,
                       SECONDS, "the container has booted")
            # Images have this file to keep packages from stopping services; servers do not.
            box.run("rm -f /usr/sbin/policy-rc.d")
            yield box
        finally:
            os.kill(int(box.pid), signal.SIGKILL)


@pytest.fixture(name="box")
def boot_container() -> Iterator[Container]:
    with tempfile.TemporaryDirectory(prefix="confman-systemd-") as root, boot(Path(root)) as box:
        yield box


def mount_disk(path: str) -> str:
    return f"mkdir -p {path}; mount -t tmpfs disk {path}; mkdir {path}/lost+found"


@pytest.mark.parametrize("layout", [
    pytest.param("true", id="plain"),
    pytest.param(mount_disk(HOME), id="mount"),
    pytest.param(mount_disk("/mnt/disk") + f"; ln -s /mnt/disk {HOME}", id="link")])
def test_a_member_runs_after_init(box: Container, package: Path, layout: str) -> None:
    box.install(package)
    box.run(layout)
    box.run(INIT)
    box.start_with_secret()
    box.assert_serves_secret()
    # The service gets the files that root adds later, but not the targets of links.
    box.run(f"touch {HOME}/data/added; ln -s /root/password {HOME}/link; systemctl restart confman")
    assert box.run(f"stat -c %U {HOME}/data/added /root/password").split() == ["confman", "root"]
    box.assert_serves_secret()


def test_a_member_runs_after_join(box: Container, package: Path) -> None:
    box.install(package)
    token = json.loads(box.run(INIT + " --dir /root/first --name first --port 3379"))["token"]
    box.run("systemd-run -p Type=notify confman server --config /root/first/confman.yaml")
    box.run("confman secret put db password=kept" + LOGIN)
    box.run(mount_disk(HOME))
    box.run(f"confman join {token} --advertise 127.0.0.1 --name second")
    box.run("systemctl start confman; confman context use second")
    box.assert_serves_secret()


def test_a_server_runs_without_init_and_the_package_leaves_its_data(
        box: Container, package: Path) -> None:
    box.install(package)
    box.run("systemctl start confman; confman config set a b; dpkg --purge confman")
    assert box.attempt("systemctl is-active confman").returncode != 0
    box.install(package)
    assert box.run("systemctl start confman; confman config get a") == "b"


def test_no_empty_server_starts_while_the_disk_is_missing(box: Container, package: Path) -> None:
    box.install(package)
    box.run(f"ln -s /mnt/disk/confman {HOME}")
    assert box.attempt("systemctl start confman").returncode != 0
    box.run("test ! -e /mnt/disk/confman")


@pytest.mark.parametrize("layout", [
    pytest.param("true", id="plain"),
    # The only way to give the data its own disk under that unit.
    pytest.param("install -d -m 700 /var/lib/private; " + mount_disk("/var/lib/private/confman") +
                 f"; ln -s private/confman {HOME}", id="mount")])
def test_the_package_of_0_3_is_upgraded(
        box: Container, old_package: Path, package: Path, layout: str) -> None:
    box.install(old_package)
    box.run(layout)
    box.run(INIT)
    box.start_with_secret()
    box.run(f"getent passwd confman; test {HOME} -ef /var/lib/private/confman")
    pid = box.run("systemctl show -P MainPID confman")
    box.install(package)
    assert box.run("systemctl show -P MainPID confman") == pid, "the upgrade stopped the member"
    box.run("systemctl restart confman; systemctl is-enabled confman")
    box.assert_serves_secret()


def test_a_unit_of_0_3_is_replaced_by_hand(box: Container, old_package: Path,
                                           package: Path) -> None:
    """Follows docs/start/install.md for the binary archive."""
    box.install(old_package)
    box.run(INIT)
    box.start_with_secret()
    shutil.copy(package, box.root / "root/new.deb")
    for name in "confman.service", "confman.sysusers":
        shutil.copy(Path(ROOT, "contrib", name), box.root / "root")
    box.run("cd; dpkg-deb -x new.deb new; install new/usr/bin/confman /usr/bin/confman")
    page = Path(ROOT, "docs/start/install.md").read_text(encoding="utf-8")
    steps = page.split("## Install from the binary archive")[1].split("```")[1].partition("\n")[2]
    box.run("cd\n" + steps.replace("sudo ", "") + "systemctl restart confman")
    box.assert_serves_secret()


def test_the_agent_runs_as_another_user(box: Container, package: Path) -> None:
    box.install(package)
    box.run("mkdir /etc/confman; cd /etc/confman; "
            "echo CONFMAN_LISTEN_CONSUL=127.0.0.1:18500 >environment; "
            "echo OPTIONS=--servers 127.0.0.1:18500 >agent.env; "
            "systemctl start confman; systemctl start confman-agent; "
            "systemctl restart confman-agent")
    assert "127.0.0.1" in box.run("curl -fsS 127.0.0.1:8500/v1/agent/self")
    user = box.run("stat -c %U /proc/$(systemctl show -P MainPID confman-agent)")
    assert user == "confman-agent"
