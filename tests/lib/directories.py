"""A base class and helpers for the tests of `confman plan`, `apply` and `export --dir`."""
import json
import os
import pathlib
import select
import socket
import threading
import urllib.parse
from unittest import mock

import yaml

from lib.command import CommandTest

DRIFT, PARTLY_APPLIED = 4, 5
EXPORTED = ".confman-exported"
FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
POLICY = 'path "secret/data/app/*" {\n  capabilities = ["read"]\n}\n'


def quote(name):
    return urllib.parse.quote(name, safe="")


def files(folder):
    return {str(path.relative_to(folder)): path.read_bytes()
            for path in sorted(folder.rglob("*")) if path.is_file()}


def numbered(n, value=1):
    return {"app/k%03d" % i: value for i in range(n)}


class Tripwire:
    """Relays connections to a server. `apply` sends its files in a dry run, and then for real.
    At `marker` number `count`, this calls `action` before it relays it."""

    def __init__(self, port, marker, action, loses_response=False, count=2):
        self.port, self.marker, self.action, self.count = port, marker, action, count
        self.loses_response = loses_response
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.stop, self.stopped = socket.socketpair()
        self.thread = threading.Thread(target=self.relay)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *unused):
        self.stop.close()
        self.thread.join()
        self.stopped.close()
        self.listener.close()

    def relay(self):
        peers, clients, sent, tripped, doomed = {}, set(), b"", False, None
        while (ready := select.select([self.stopped, self.listener, *peers], [], [])[0][0]) \
                is not self.stopped:
            if ready is self.listener:
                client = self.listener.accept()[0]
                server = socket.create_connection(("127.0.0.1", self.port))
                for end in (client, server):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                peers.update({client: server, server: client})
                clients.add(client)
                continue
            try:
                data = ready.recv(1 << 20)
                sent += data if ready in clients else b""
                if not tripped and sent.count(self.marker) >= self.count:
                    tripped, doomed = True, self.loses_response and peers[ready]
                    self.action()
                if ready is doomed and b'{"' in data:
                    data = b""
                peers[ready].sendall(data)
            except ConnectionError:
                data = b""
            if not data:
                for end in (ready, peers[ready]):
                    del peers[end]
                    end.close()
        for end in peers:
            end.close()


class DirectoryTest(CommandTest):
    environments: tuple[str, ...] = ("prod",)

    def setUp(self):
        super().setUp()
        # The default of 5 s is too short for a slow machine, where it must also cover the requests
        # that a Tripwire makes.
        self.enterContext(mock.patch.dict(os.environ, CONFMAN_TIMEOUT="30s"))
        for name in ("GITHUB_SHA", "CI_COMMIT_SHA", "NO_COLOR"):
            os.environ.pop(name, None)
        self.root = pathlib.Path(self.node.folder)
        self.dir = self.root / "tree"
        self.dir.mkdir()
        self.node.add_environments(*self.environments)

    def write(self, name="confman.yaml", text=None, **fields):
        if "configs" in fields or "flags" in fields:
            fields.setdefault("environment", "prod")
        (self.dir / name).parent.mkdir(exist_ok=True)
        (self.dir / name).write_text(yaml.safe_dump(fields) if text is None else text)

    def set(self, key, value, environment="prod"):
        self.node.rest.put("config/%s?environment=%s" % (quote(key), environment), {"value": value})

    def put_raw(self, key, value):
        """Unlike other writes, this also works in an environment that does not exist."""
        self.cli("put", "confman/" + key, value)

    def leave_undeclared(self, parent, child):
        """Gives `child` a parent that has no record."""
        self.node.add_environments(parent)
        self.node.rest.put("environments/" + child, {"parent": parent})
        self.node.rest.delete("environments/%s?force=true" % parent)

    def configs(self, environment="prod"):
        answer = self.http("GET", "/v1/config?own=true&limit=1000&environment=" + environment)
        return {item["key"]: item["value"] for item in answer.json["items"]}

    def plan(self, *words, status=DRIFT):
        return json.loads(self.attempt("plan", "tree", "--json", *words, status=status).stdout)

    def refused(self, *words, status=1):
        """Returns the errors of a command that must leave the cluster as it is."""
        before = self.state()
        done = self.attempt(*words, status=status)
        self.assertEqual(self.state(), before)
        return done.stderr

    def export(self, name, *words, node=None):
        self.cli("export", "--dir", str(self.root / name), *words, node=node)
        found = files(self.root / name)
        found[".confman-exported"] = found[".confman-exported"].partition(b"\n")[2]  # the time
        return found
