"""One server or a cluster, whose members can be killed. All requests go to one member at a time,
so that a read sees the writes before it."""
import collections
import contextlib
from typing import Any

from lib.node import Node, free_port, wait_until
from lib.seal import make_key
from model.connection import Client, Connection

# A busy machine must not cause an election. Members notice a leader's death without this timeout.
PATIENT = ("--election-timeout-ms", "10000")


class Servers(contextlib.ExitStack):
    def __init__(self, size: int, args: tuple[str, ...]) -> None:
        super().__init__()
        self.cluster: Any = None
        if size > 1:
            from lib.cluster import Cluster     # It imports gRPC, which takes long.
            self.cluster = Cluster(size, args=(*args, *PATIENT))
        self.members: list[Any] = (list(self.cluster.members.values()) if self.cluster else
                                   [Node(args=args)])
        self.node = self.members[0]
        self.connections, key = {}, make_key(self.node.folder)
        for member in self.members:
            port = free_port()
            member.args += ["--seal-key-file", key, "--vault-listen", f"127.0.0.1:{port}"]
            self.connections[member] = Connection(member.port), Connection(port)
        self.reads: collections.Counter[str] = collections.Counter()    # by token
        self.rest, self.vault = Client(self), Client(self, is_vault=True)

    def start(self) -> None:
        self.enter_context(self.cluster or self.node)
        for both in self.connections.values():
            for connection in both:
                self.callback(connection.close)

    def endpoints(self, first: int) -> str:
        first %= len(self.members)
        return ",".join(one.endpoint for one in self.members[first:] + self.members[:first])

    def catch_up(self, token: str) -> None:
        """Waits until every member has a leader, and has applied all that is committed."""
        def has_caught_up(member: Any) -> bool:
            return bool(member.rest.ask("POST", "/v3/kv/range", dict(key="eA=="),
                                        headers=dict(authorization=token)).status == 200)
        for member in self.members if self.cluster else ():
            wait_until(lambda: has_caught_up(member), 0, f"{member.name} has caught up")

    def leader(self) -> Any:
        def leads(member: Any) -> bool:
            return bool(member.alive() and member.rest.metric("etcd_server_is_leader"))
        return wait_until(lambda: next(filter(leads, self.members), None), 0, "there is a leader")

    def move(self, number: int) -> None:
        self.node = self.members[number % len(self.members)]

    def crash(self, member: Any, token: str) -> None:
        """Kills the member, and starts it again. If it led, the others elect a leader first."""
        member.kill()
        for connection in (*self.connections[member], *self.connections[self.node]):
            connection.close()
        self.leader()
        member.start().wait_ready()
        self.catch_up(token)
