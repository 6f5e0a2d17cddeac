"""Machines on one bridge, for tests that lib.isolated runs. Each has its own network and mount
namespaces, address, host name, home directory and /var/lib, and runs shell commands as its root.

There is no systemd. For `systemctl`, a host runs the commands of contrib/confman.service and waits
for the server's notification; the unit's user and sandbox are not applied.
"""
import os
import pathlib
import re
import shlex
import signal
import socket
import subprocess
import tempfile

from lib.node import READY_SECONDS, ROOT, STOP_SECONDS, confman_bin, wait_until

COMMAND_SECONDS = 120


def unit_command(setting):
    """The words of the first such Exec line of the systemd unit."""
    unit = pathlib.Path(ROOT, "contrib/confman.service").read_text(encoding="utf-8")
    line = re.search(r"^%s=[-+]*(.*)" % setting, unit.replace("\\\n", " "), re.M)[1]
    return shlex.split(line.replace("$$", "$").replace("/usr/bin/confman", "confman"))


class Host:
    def __init__(self, network, name):
        self.name, self.server = name, None
        folder = network.folder / name
        self.home, self.log = folder / "home", folder / "log"
        self.member = folder / "lib/confman"    # its /var/lib/confman
        self.home.mkdir(parents=True)
        self.member.parent.mkdir()
        self.log.touch()
        # As on Debian, a machine's own name is a loopback address.
        (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(
            "%s %s\n" % ("127.0.1.1" if other == name else address, other)
            for other, address in network.addresses.items()))
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(("XDG_", "CONFMAN_"))}
        self.env.update(HOME=str(self.home), PATH="%s:%s" % (network.bin, os.environ["PATH"]),
                        CONFMAN_TIMEOUT="60s")
        self.namespaces = subprocess.Popen(
            ["unshare", "--net", "--mount", "sh", "-ec",
             "mount --bind hosts /etc/hosts; mount --bind lib /var/lib; echo; exec cat"],
            cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.namespaces.stdout.readline(), "the namespaces of %s cannot be made" % name
        subprocess.run(["ip", "-batch", "-"], check=True, text=True, input=(
            "link add {0} type veth peer name eth0 netns {1}\n"
            "link set {0} master switch up\n").format(name, self.namespaces.pid))
        self.run("ip link set lo up && ip link set eth0 up && ip address add %s/24 dev eth0"
                 % network.addresses[name])

    def inside(self, line):
        return ["nsenter", "--target", str(self.namespaces.pid), "--net", "--mount",
                "sh", "-c", "cd && " + line]

    def run(self, line, status=0, **variables):
        done = subprocess.run(self.inside(line), env=dict(self.env, **variables), text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, check=False,
                              timeout=COMMAND_SECONDS, start_new_session=True)
        assert status is None or done.returncode == status, "%s: %s: exit status %d\n%s%s%s" % (
            self.name, line, done.returncode, done.stdout, done.stderr, self.log_tail())
        return done

    def log_tail(self):
        return self.log.read_text(errors="replace")[-4000:]

    def start(self, line):
        """Runs a server in the background, and waits until it reports that it is ready."""
        assert not self.server, "%s already runs a server" % self.name
        path = self.log.with_name("notify")
        path.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as s, open(self.log, "ab") as log:
            s.bind(str(path))
            s.setblocking(False)
            self.server = subprocess.Popen(self.inside("exec " + line), stdin=subprocess.DEVNULL,
                                           stdout=log, stderr=log,
                                           env=dict(self.env, NOTIFY_SOCKET=str(path)))

            def ready():
                assert self.server.poll() is None, self.log_tail()
                try:
                    return b"READY=1" in s.recv(4096)
                except BlockingIOError:
                    return False
            wait_until(ready, 2 * READY_SECONDS, self.name + " is ready")

    def stop(self, how=signal.SIGTERM):
        if self.server:
            self.server.send_signal(how)
            status = self.server.wait(STOP_SECONDS)
            self.server = None
            assert status == 0 or how == signal.SIGKILL, self.log_tail()

    def systemctl(self, arguments):
        assert arguments in ("enable --now confman", "start confman", "stop confman"), arguments
        if arguments == "stop confman":
            self.stop()
            return
        self.run(shlex.join(unit_command("ExecStartPre")))
        self.start(shlex.join(unit_command("ExecStart")))


class Network:
    """Leaving it ends the processes of its hosts and removes their files."""

    def __init__(self, *names):
        self.addresses = {name: "10.0.0.%d" % (i + 1) for i, name in enumerate(names)}
        self.temporary = tempfile.TemporaryDirectory(prefix="confman-hosts-")
        self.folder = pathlib.Path(self.temporary.name)
        self.bin = self.folder / "bin"
        self.hosts = []

    def __enter__(self):
        self.bin.mkdir()
        (self.bin / "confman").symlink_to(os.path.abspath(confman_bin()))
        subprocess.run(["ip", "link", "add", "switch", "up", "type", "bridge"], check=True)
        self.hosts = [Host(self, name) for name in self.addresses]
        return self

    def __exit__(self, *unused):
        try:
            for host in self.hosts:
                host.stop()
        finally:
            for host in self.hosts:
                host.stop(signal.SIGKILL)
                host.namespaces.communicate()
            self.temporary.cleanup()
