"""A server, and on it cells: sets of objects whose names no other cell uses.

A new cell costs a few requests, which is far less than a new server.
"""
import contextlib
import itertools
import json
import os
import re
import shlex
from typing import Any, Iterable, Iterator

from generated.writes import lines
from generated.writes.wire import Answer, Call, CommandCall, Connection, GrpcCall, HttpCall
from lib import routes
from lib.http_client import b64
from lib.node import confman_bin, free_port
from lib.seal import sealed_node

# The election timeout also limits how long a write waits for the disk. Rollouts move only when a
# command tells them to.
ARGUMENTS = ("--election-timeout-ms", "50000", "--rollout-step-ms", "60000", "--bcrypt-cost", "4",
             "--network-threads", "0", "--idle-timeout-ms", "3600000")
FIRST = ('nobody PUT /v1/users/root {"roles": ["root"]}',
         'nobody POST /v1/users/root?action=password {"password": "pw"}',
         'nobody PUT /v1/service-accounts/admin {"roles": ["root"]}',
         'nobody POST /v1/service-accounts/admin?action=key {} -> root=key',
         'nobody POST /v3/auth/enable {}')
# The actors that come into being when they are first used. `partner` owns the project {q}.
ROLES = dict(developer="developer@{p}", approver="approver@{p}", owner="owner@{p}",
             partner="owner@{q}")
APPLICATION = 'owner POST /v1/projects/{p}/keys {"environment": "%s"} -> %s=key'
NUMBERS = itertools.count(10000)


class Server:
    """Has a seal, authentication, and the listeners for Vault's and Consul's clients."""

    def __init__(self, arguments: Iterable[str]) -> None:
        self.node = sealed_node(args=[*ARGUMENTS, *arguments])
        self.ports = dict(vault=free_port(), consul=free_port())
        self.node.args += ["--vault-listen", f"127.0.0.1:{self.ports['vault']}",
                           "--listen-consul", f"127.0.0.1:{self.ports['consul']}"]
        self.idle: dict[int, list[Connection]] = {
            port: [] for port in (self.node.port, *self.ports.values())}
        self.words = dict(nobody="", url=self.node.url, endpoint=self.node.endpoint,
                          folder=self.node.folder,
                          csr=json.dumps(routes.CSR), keys=routes.ISSUER[2]["keys"],
                          quoted_keys=json.dumps(routes.ISSUER[2]["keys"]))

    def http(self, token: str, method: str, path: str, body: str = "", protocol: str = "rest",
             headers: str = "") -> HttpCall:
        port = self.ports.get(protocol, self.node.port)
        return HttpCall(self.idle[port], port, method, path, body, token, headers)

    def disconnect(self) -> None:
        for connections in self.idle.values():
            while connections:
                connections.pop().socket.close()

    def command(self, token: str, words: list[str], folder: str, project: str = "",
                stdin: str = "") -> CommandCall:
        variables = dict(os.environ, HOME=folder, XDG_CONFIG_HOME=folder, CONFMAN_TOKEN=token,
                         CONFMAN_ENDPOINT=self.node.endpoint, CONFMAN_PROJECT=project)
        return CommandCall([confman_bin(), *words], folder,
                           {name: value for name, value in variables.items() if value},
                           os.path.join(folder, stdin or os.devnull))


@contextlib.contextmanager
def running_server(*arguments: str) -> Iterator[Server]:
    server = Server(arguments)
    with server.node:
        try:
            cell = Cell(server)
            cell.prepare(FIRST)
            server.words["root"] = cell.words["root"]
            yield server
        finally:
            server.disconnect()


class Cell:
    """`{p}` is its name, and that of its project if it has one. An actor is a word whose value is
    a credential; the word of an environment's name is the key of its application."""

    def __init__(self, server: Server) -> None:
        self.server, self.name = server, f"cell{next(NUMBERS)}"
        self.words = dict(server.words, p=self.name, q=self.name + "q")

    @property
    def folder(self) -> str:
        folder = os.path.join(self.server.node.folder, self.name)
        os.makedirs(folder, exist_ok=True)
        return folder

    def fill(self, text: str) -> str:
        text = re.sub(r"(?<!\$){(\w+)}", lambda found: self.words[found[1]], text)
        return re.sub(r"b64\((.*?)\)(?=\")", lambda found: b64(json.loads(f'"{found[1]}"')), text)

    def token(self, actor: str) -> str:
        if actor not in self.words and actor in ROLES:
            account = "/v1/service-accounts/{p}-" + actor
            self.prepare([f'root PUT {account} {{"roles": ["{ROLES[actor]}"]}}',
                          f"root POST {account}?action=key {{}} -> {actor}=key"])
        elif actor not in self.words:
            self.must(APPLICATION % (actor, actor))
        return self.words[actor]

    def start(self, text: str) -> Call:
        line = lines.parse(text)
        token, target, body = self.token(line.actor), self.fill(line.target), self.fill(line.body)
        if line.protocol == "cli":
            project = dict(root="", nobody="", partner=self.words["q"]).get(line.actor, self.name)
            return self.server.command(token, shlex.split(target), self.folder, project, body)
        if line.protocol == "grpc":
            return GrpcCall(self.server.node.port, lines.operation(text)[5:], body, token)
        if line.protocol == "mcp":
            target, body = "/mcp", json.dumps(dict(
                jsonrpc="2.0", id=1, method="tools/call",
                params=dict(name=target, arguments=json.loads(body))))
        headers = "X-Vault-Wrap-TTL: 1h\r\n" * target.endswith("/wrapping/wrap")
        return self.server.http(token, line.method, target, body, line.protocol, headers)

    def run(self, text: str) -> Answer:
        line = lines.parse(text)
        if line.protocol == "file":
            path = os.path.join(self.folder, self.fill(line.target))
            os.makedirs(os.path.dirname(path), exist_ok=True)
            with open(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600), "w",
                      encoding="utf-8") as f:
                f.write(self.fill(line.body).replace("\\n", "\n") + "\n")
            return Answer(True, 0, "")
        answer = self.start(text).answer()
        for taken in line.takes if answer.accepted else ():
            word, fields = taken.split("=")
            value: Any = json.loads(answer.text)
            for field in fields.split("."):
                value = value[int(field) if isinstance(value, list) else field]
            self.words[word] = json.dumps(str(value))[1:-1]
        return answer

    def must(self, text: str) -> Answer:
        answer = self.run(text)
        assert answer.accepted, f"{text[:400]}\n{answer}"
        return answer

    def prepare(self, texts: Iterable[str]) -> None:
        for text in texts:
            self.must(text)

    def get(self, actor: str, path: str) -> Any:
        return json.loads(self.must(f"{actor} GET {path}").text)
