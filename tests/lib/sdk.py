"""A cluster with TLS and authentication, and the driver programs of the client libraries.

A driver (tests/sdk/drivers) is configured by CONFMAN_ variables. It binds the prefix `app/`, or
DRIVER_PREFIX, to `timeout` (a required integer above 0) and the strings `name`, `db.url` and
`db.password`. An SDK's driver needs a restart to change the name to "restart". A driver prints one
JSON object a line, with the field `event`:

    config {timeout, name, url, password}   after the start, and after each accepted change
    error {message}                         from the library's error listener
    fatal {message}                         if the start fails; the exit status is then 1

It reads one command a line, and closes the client at the end of its input:

    get                                 current {timeout, name, url, password}
    register SERVICE HOST PORT TTL_S    registered
    background SERVICE HOST PORT TTL_S  registering; not for C
    watch SERVICE                       instances {addresses}, now and at each change
    pick SERVICE                        picked {address}, or error
    bench                               bench {ns}: the cost of reading `timeout`
    clients N                           opened; then all {timeout, at_us} whenever N further clients
                                        have all been called back with one `timeout`
    track METRIC VALUE [JSON]           nothing; with a context the flags track, without it the
                                        config. VALUE may be NaN or Infinity

The drivers of the SDKs have more commands. JSON is the rest of the line.

    evaluate FILE                       evaluated {results, hooked}. FILE has one {flag, context} a
                                        line; a result has value, variant, reason, error and source.
                                        `hooked` counts the calls of the evaluation hook. From then
                                        on, each change of flags prints flags_changed
    read KEY                            read {value, version}; both are null if there is none
    put KEY JSON, delete KEY            written
    transact JSON                       written or conflict; JSON is a list of {key, value or
                                        delete, if_version}
    balance SERVICE ZONE                like watch, but picks by weight, and by zone unless it is -
    picks SERVICE N                     picks {counts}, by address
    failing SERVICE ADDRESS             reported
    lock NAME TTL_S                     locked {token, fence}; later perhaps lost {token}
    try_lock NAME TTL_S                 the same, or busy
    campaign NAME TTL_S VALUE           like lock
    held NAME, release NAME             held {held}, released
    leader NAME, observe NAME           leader {value, token}; both are null if there is none

A command that fails prints `error`. With DRIVER_TOKEN_CALLBACK, a callback reads the token from
that file. With DRIVER_PREFIX=-, an SDK's driver names no prefix.
"""
import base64
import contextlib
import http.client
import json
import os
import select
import socket
import ssl
import subprocess
import tempfile
import threading
import time

from lib.cluster import Cluster
from lib.node import ROOT, free_port, make_certificate
from lib.seal import make_key

LANGUAGES = os.environ.get("SDK_LANGUAGES", "c,python,go,java,node,dotnet").split(",")
SDKS = [language for language in LANGUAGES if language != "c"]
BUILD = os.environ.get("SDK_BUILD", os.path.join(ROOT, "build", "sdk"))
SECONDS = 120   # only ends a test that would hang
REUSE_SECONDS = 5   # far below the time after which a member closes an idle connection
PASSWORD = "pass word"


def poll(read, is_wanted, what):
    """Like wait_until, but it polls less often, and its failure shows what was last read."""
    end = time.monotonic() + SECONDS
    while not is_wanted(value := read()):
        assert time.monotonic() < end, "not within %d s: %s; last seen: %r" % (SECONDS, what, value)
        time.sleep(0.05)
    return value


def typed(value):
    """The fields of a change that stores the value, also over a config of another type."""
    types = {str: "string", int: "number", bool: "boolean"}
    return dict(value=value, type=types.get(type(value), "json"))


class SecureCluster(Cluster):
    """Three members with TLS and a seal. call() acts as root."""

    def __init__(self, folder, args=()):
        self.cert, key = make_certificate(folder)
        self.context = ssl.create_default_context(cafile=self.cert)
        self.links = threading.local()
        self.headers = {"Content-Type": "application/json"}
        super().__init__(3, "confman", args=["--cert-file", self.cert, "--key-file", key,
                                             "--seal-key-file", make_key(folder), *args])
        for member in self.members.values():
            member.cert = self.cert

    def start(self):
        self.start_stopped_members()
        self.call("POST", "/v3/auth/user/add", dict(name="root", password=PASSWORD))
        self.call("POST", "/v3/auth/role/add", dict(name="root"))
        self.call("POST", "/v3/auth/user/grant", dict(user="root", role="root"))
        self.call("POST", "/v3/auth/enable", {})
        self.headers["Authorization"] = "Basic " + base64.b64encode(
            b"root:" + PASSWORD.encode()).decode()
        return self

    def start_stopped_members(self):
        for member in [m.start() for m in self.members.values() if m.process is None]:
            member.wait_ready()

    @property
    def urls(self):
        return ",".join(m.url for m in self.running())

    def call(self, method, path, body=None, member=None, also=None):
        """Asserts that the status is a success, or `also`."""
        member = member or self.running()[0]
        # A TLS handshake costs more than a request, so each thread keeps its connection.
        links = vars(self.links)
        link, used = links.pop(member.process.pid, (None, 0))
        if not link or time.monotonic() - used > REUSE_SECONDS:
            link = http.client.HTTPSConnection(member.endpoint, timeout=SECONDS,
                                               context=self.context)
        link.request(method, path, None if body is None else json.dumps(body), self.headers)
        response = link.getresponse()
        text = response.read()
        links[member.process.pid] = link, time.monotonic()
        status = response.status
        assert status < 300 or status == also, (method, path, status, text)
        return json.loads(text) if text else None

    def find_leader(self):
        names = [m["name"] for m in self.call("GET", "/v1/cluster")["members"]
                 if m["role"] == "leader"]
        return next((m for m in self.running() if m.name in names), None)

    def leader(self, seconds=None):
        return poll(self.find_leader, bool, "there is a leader")

    def kill_leader(self):
        self.leader().kill()
        self.leader()

    def kill_all(self):
        for member in self.running():
            member.kill()

    def compact(self):
        revision = self.call("GET", "/v1/config?limit=1&consistency=linearizable")["revision"]
        self.call("POST", "/v3/kv/compaction", dict(revision=revision, physical=True))


class Relay:
    """A TCP port that forwards to a member while it is open, and refuses connections otherwise."""

    def __init__(self, member):
        self.member, self.port = member, free_port()
        self.url = "https://127.0.0.1:%d" % self.port
        self.thread = None
        self.received = 0   # bytes from the member
        self.beginnings = {}    # the first bytes from the member, for each connection

    def open(self):
        if not self.thread:
            self.stopper, stopped = socket.socketpair()
            listener = socket.create_server(("127.0.0.1", self.port))
            self.thread = threading.Thread(target=self.forward, args=(listener, stopped),
                                           daemon=True)
            self.thread.start()

    def close(self):
        """Also breaks the open connections."""
        if self.thread:
            self.stopper.close()
            self.thread.join()
            self.thread = None

    def forward(self, listener, stopped):
        peers = {}
        while (ready := select.select([stopped, listener, *peers], [], [])[0][0]) is not stopped:
            if ready is listener:
                self.accept(listener, peers)
                continue
            with contextlib.suppress(OSError):
                if data := ready.recv(65536):
                    if (beginning := self.beginnings.get(ready)) is not None:
                        self.received += len(data)
                        beginning += data[:4096 - len(beginning)]
                    peers[ready].sendall(data)
                    continue
            peers.pop(peers[ready]).close()
            peers.pop(ready).close()
        for s in (stopped, listener, *peers):
            s.close()

    def accept(self, listener, peers):
        near = listener.accept()[0]
        try:
            far = socket.create_connection(("127.0.0.1", self.member.port))
        except OSError:
            near.close()
            return
        for s in (near, far):
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        peers.update({near: far, far: near})
        self.beginnings[far] = bytearray()

    def handshakes(self):
        """For each TLS 1.3 handshake, whether it has resumed a session."""
        return [is_resumed(bytes(data)) for data in list(self.beginnings.values()) if data]


def is_resumed(records):
    """Whether a ServerHello has the extension pre_shared_key (RFC 8446 4.1.3)."""
    def number(data, at, size=2):
        return int.from_bytes(data[at:at + size], "big")
    while records:
        size = 5 + number(records, 3)
        record, records = records[:size], records[size:]
        if record[0] == 22 and number(record, 5, 1) == 2:
            extensions = record[49 + number(record, 43, 1):]
            while extensions:
                if number(extensions, 0) == 41:
                    return True
                extensions = extensions[4 + number(extensions, 2):]
    return False


class Program:
    """An executable that a language's build.sh has left. Keeps all lines that it prints."""

    def __init__(self, language, name, folder, variables):
        path = os.path.join(BUILD, language, name)
        assert os.access(path, os.X_OK), "%s is missing: run the language's build.sh" % path
        inherited = {k: v for k, v in os.environ.items() if k in ("PATH", "HOME", "JAVA_HOME")}
        self.stderr = tempfile.TemporaryFile(dir=folder)
        self.process = subprocess.Popen(
            [path], cwd=tempfile.mkdtemp(dir=folder), text=True, bufsize=1, stdin=subprocess.PIPE,
            stdout=subprocess.PIPE, stderr=self.stderr,
            env={k: v for k, v in {**inherited, **variables}.items() if v is not None})
        self.lines, self.position, self.ended = [], 0, False
        self.changed = threading.Condition()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        with self.process.stdout:
            for line in self.process.stdout:
                with self.changed:
                    self.lines.append(line.rstrip("\n"))
                    self.changed.notify_all()
        with self.changed:
            self.ended = True
            self.changed.notify_all()

    def output(self):
        errors = os.pread(self.stderr.fileno(), 1 << 20, 0).decode(errors="replace")
        return "\n".join([*self.lines, errors])

    def await_line(self, is_wanted, what, start=None):
        """The next wanted line after the one that was last returned, or from line `start` on."""
        first = self.position if start is None else start

        def find():
            return next((i + 1 for i in range(first, len(self.lines))
                         if is_wanted(self.lines[i])), 0)
        with self.changed:
            self.changed.wait_for(lambda: find() or self.ended, SECONDS)
            found = find()
        assert found, "the program did not print %s; its output ends:\n%s" % (
            what, self.output()[-3000:])
        self.position = max(self.position, found)
        return self.lines[found - 1]

    def finish(self):
        """Ends its input and returns its exit status."""
        self.process.stdin.close()
        return self.process.wait(SECONDS)

    def kill(self):
        self.process.kill()
        self.process.wait()
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.close()
        self.stderr.close()


class Driver(Program):
    def __init__(self, language, folder, variables, name="driver"):
        super().__init__(language, name, folder, variables)

    def send(self, *words):
        print(*words, file=self.process.stdin)

    def expect(self, event, start=None, **fields):
        """Waits for an event with these fields, and returns it."""
        wanted = dict(fields, event=event)
        return json.loads(self.await_line(lambda line: wanted.items() <= json.loads(line).items(),
                                          wanted, start))

    def expect_message(self, event, *words, start=None):
        """Waits for an error or fatal event whose message has one of the words."""
        def is_wanted(line):
            fields = json.loads(line)
            return fields["event"] == event and any(w in fields["message"].lower() for w in words)
        self.await_line(is_wanted, "%s with one of %s" % (event, words), start)

    def events(self, event, start=0):
        return [e for e in map(json.loads, self.lines[start:]) if e["event"] == event]

    def ask(self, event, *words):
        """Sends a command, and returns the event that answers it."""
        start = len(self.lines)
        self.send(*words)
        return self.expect(event, start)

    def current(self):
        self.send("get")
        return self.expect("current")
