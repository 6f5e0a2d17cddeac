"""One server process for a test: confman, or Debian's etcd in its place.

    with Node() as node:            # CONFMAN_TARGET=etcd and CONFMAN_BIN choose another server
        ... node.endpoint, node.url, node.kill(), node.start() ...
"""
import collections
import errno
import itertools
import os
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import time
import unittest
import urllib.request

from lib.node_clients import NodeClients

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
READY_SECONDS = 60
STOP_SECONDS = 30
WAIT_MIN_SECONDS = 60
SEGMENT_BYTES = 64 << 20    # LOG_SEGMENT_BYTES; a spare of another size is thrown away
SPARE_OF_DISK_THREAD = 1 << 63
PORTS = range(10000, 32000)  # below what Linux takes for outgoing connections

_ports = (PORTS[i % len(PORTS)] for i in itertools.count(os.getpid() * 100))
_claims: collections.deque = collections.deque(maxlen=500)


def target():
    return os.environ.get("CONFMAN_TARGET", "confman")


def confman_bin():
    return os.path.join(ROOT, os.environ.get("CONFMAN_BIN", "confman"))


def free_port():
    """It stays this process's own, also while its server is down: other tests skip a port whose
    name is taken among the abstract sockets. The kernel frees it when the process ends."""
    for port in _ports:
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind("\0confman-test-port-%d" % port)
            # Tests also use the port on other addresses, and for DNS. Nothing is served here.
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(type=kind) as s:
                    s.bind(("", port))
        except OSError as e:
            claim.close()
            if e.errno != errno.EADDRINUSE:
                raise
            continue
        _claims.append(claim)
        return port


def wait_until(condition, seconds, what):
    """Polls until condition() is true. The deadline only ends a test that would hang, so it is
    never shorter than WAIT_MIN_SECONDS."""
    seconds = max(seconds, WAIT_MIN_SECONDS)
    start = time.monotonic()
    while True:
        value = condition()
        if value:
            return value
        waited = time.monotonic() - start
        if waited > seconds:
            raise AssertionError("not within %s s: %s" % (seconds, what))
        time.sleep(min(0.01 + waited / 20, 0.1))    # a long wait leaves the CPU to other tests


def peak_memory_kib(server):
    with open("/proc/%d/status" % server.process.pid, encoding="ascii") as f:
        return next(int(line.split()[1]) for line in f if line.startswith("VmHWM"))


def make_certificate(folder, name="localhost"):
    """A throw-away certificate for 127.0.0.1 and the name, its own authority: (cert, key)."""
    cert, key = os.path.join(folder, "cert.pem"), os.path.join(folder, "key.pem")
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
         "-nodes", "-keyout", key, "-out", cert, "-days", "2", "-subj", "/CN=localhost",
         "-addext", "subjectAltName=DNS:%s,IP:127.0.0.1" % name],
        check=True, capture_output=True)
    return cert, key


def override(command: list[str], args: list[str]) -> list[str]:
    """Appends the arguments. Of an option that is then repeated, only the last stays, because
    the server refuses two values."""
    groups: list[list[str]] = [[]]
    for word in map(str, command + args):
        if word.startswith("--"):
            groups.append([])
        groups[-1].append(word)
    last = {group[0].split("=")[0]: group for group in groups[1:]}
    return groups[0] + [word for group in last.values() for word in group]


class Node(NodeClients):
    shows_certificate = False   # to a server that requires one, when asking whether it is ready
    ports: dict[str, int]       # set by lib.protocols.add_listeners

    def __init__(self, kind=None, tls=False, args=()):
        self.kind = kind or target()
        self.args = list(args)
        self.folder = tempfile.mkdtemp(prefix="confman-test-")
        self.data = os.path.join(self.folder, "data")
        self.log_path = os.path.join(self.folder, "log")
        self.cert, self.key = make_certificate(self.folder) if tls else (None, None)
        self.process = None
        self.port = free_port()
        self.peer_port = free_port()

    @property
    def endpoint(self):
        return "127.0.0.1:%d" % self.port

    @property
    def url(self):
        return "%s://%s" % ("https" if self.cert else "http", self.endpoint)

    def command(self):
        if self.kind == "etcd":
            peer = "http://127.0.0.1:%d" % self.peer_port
            command = ["/usr/bin/etcd", "--name", "one", "--data-dir", self.data,
                       "--listen-client-urls", self.url, "--advertise-client-urls", self.url,
                       "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                       "--initial-cluster", "one=" + peer, "--log-level", "error"]
        else:
            command = [confman_bin(), "server", "--data-dir", self.data,
                       "--listen", self.endpoint, "--log-level", "warn"]
        if self.cert:
            command += ["--cert-file", self.cert, "--key-file", self.key]
        return override(command, self.args)

    def give_spare(self):
        """A server without a data directory fills two segments with zeros: its first and a spare.
        A sparse file reads the same and costs nothing, but its syncs are slower, so only pytest
        asks for it. The server makes every later segment itself."""
        sparse = self.kind == "confman" and os.environ.get("CONFMAN_SPARSE_LOG")
        if sparse and not os.path.exists(self.data):
            os.mkdir(self.data, 0o700)
            for number in (1, SPARE_OF_DISK_THREAD | 1):
                spare = os.open(os.path.join(self.data, "spare-%016x" % number),
                                os.O_WRONLY | os.O_CREAT, 0o600)
                os.ftruncate(spare, SEGMENT_BYTES)
                os.close(spare)

    def start(self):
        assert self.process is None
        self.give_spare()
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(self.command(), stdout=log, stderr=log,
                                            stdin=subprocess.DEVNULL)
        try:
            wait_until(self.ready, READY_SECONDS, "the server is ready")
        except AssertionError as e:
            self.skip_if_etcd_lacks_option()
            raise AssertionError("%s\n%s" % (e, self.log_tail())) from None
        return self

    def skip_if_etcd_lacks_option(self):
        """A test that needs one of confman's own options does not apply to etcd in its place."""
        if self.kind == target() == "etcd":
            with open(self.log_path, encoding="utf-8", errors="replace") as log:
                for line in log:
                    if line.startswith("flag provided but not defined"):
                        raise unittest.SkipTest("etcd: " + line.strip())

    def ready(self):
        if self.process.poll() is not None:
            raise AssertionError("the server ended with %d" % self.process.returncode)
        path = "/health" if self.kind == "etcd" else "/health/ready"
        context = ssl.create_default_context(cafile=self.cert) if self.cert else None
        if self.shows_certificate:
            context.load_cert_chain(self.cert, self.key)
        try:
            with urllib.request.urlopen(self.url + path, timeout=2, context=context) as answer:
                return answer.status == 200
        except OSError:
            return False

    def stop(self):
        """SIGTERM; returns the exit code."""
        if self.process is None:
            return 0
        self.process.send_signal(signal.SIGTERM)
        try:
            code = self.process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            raise AssertionError("the server did not stop\n" + self.log_tail()) from None
        finally:
            self.process = None
        return code

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.process = None

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def log_tail(self):
        with open(self.log_path, "rb") as f:
            return "".join("    log: %s\n" % line for line in
                           f.read().decode("utf-8", "replace").splitlines()[-30:])

    def close(self):
        """Stops it if it runs, deletes its folder, and says whether it ended as it should."""
        try:
            if self.process is not None and self.process.poll() is not None:
                code = self.process.returncode
                self.process = None
                raise AssertionError("the server died, exit code %d\n%s" % (code, self.log_tail()))
            code = self.stop()
            # etcd passes the signal on to itself.
            if code not in ((0, -signal.SIGTERM) if self.kind == "etcd" else (0,)):
                raise AssertionError("exit code %d after SIGTERM\n%s" % (code, self.log_tail()))
        finally:
            shutil.rmtree(self.folder, ignore_errors=True)

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            if self.alive():
                self.kill()
            shutil.rmtree(self.folder, ignore_errors=True)
            raise

    def __exit__(self, *unused):
        self.close()


confman_only = unittest.skipUnless(target() == "confman", "a door that only confman has")


class ServerTest(unittest.TestCase):
    """A test class whose tests share one server; self.name(x) keeps their keys apart."""
    tls = False
    args: tuple[str, ...] = ()
    environments: tuple[str, ...] = ()
    node: Node

    @classmethod
    def setUpClass(cls):
        cls.node = Node(tls=cls.tls, args=cls.args if target() == "confman" else ())
        cls.node.__enter__()
        if target() == "confman":
            cls.node.add_environments(*cls.environments)

    @classmethod
    def tearDownClass(cls):
        cls.node.close()

    def name(self, rest=""):
        return "%s/%s" % (self._testMethodName, rest)
