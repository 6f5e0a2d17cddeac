"""Kills members and loses responses. What befalls a step depends only on its text, so that a script
repeats it."""
import random
from typing import Any

from lib.http_client import Answer
from model.promises import reported_states

# After the response: the member that gave it, the leader or any member is killed, or the response
# counts as lost and the request is repeated. Before it: the member or the leader is killed.
SHARES = {"kill own": 1, "kill leader": 3, "kill any": 1, "repeat": 20, "cut own": 3,
          "cut leader": 3, "": 69}


class Failure:
    def __init__(self, world: Any, step: Any) -> None:
        draw = random.Random(repr(step))
        self.world, self.servers, self.step = world, world.servers, step
        self.kind, = draw.choices(list(SHARES), list(SHARES.values()))
        self.member, self.other = draw.randrange(99), draw.randrange(99)
        self.headers = {"idempotency-key": f"model-{world.n_steps}"}
        self.has_struck = self.has_killed = False

    def victim(self) -> Any:
        return (self.servers.leader() if self.kind.endswith("leader") else
                self.servers.node if self.kind.endswith("own") else
                self.servers.members[self.other % len(self.servers.members)])

    def crash(self, victim: Any) -> None:
        self.world.trace.append(f"{self.kind}: {victim.name}")
        self.servers.crash(victim, self.world.tokens["root"])
        self.world.until("the applications are connected again", lambda: all(
            app.name in reported_states(self.world, app.area) for app in self.world.apps))
        self.has_struck = self.has_killed = True

    def ask(self, client: Any, method: str, path: str, body: Any) -> Answer:
        """Sends the step's write. Only confman's own API takes idempotency keys."""
        is_cut = self.kind.startswith("cut") and not self.step.needs_reply()
        if self.step.api != "rest":
            return (self.read_back if is_cut else type(client).ask)(client, method, path, body)
        client = client.using(headers=self.headers)
        if is_cut:
            return self.cut(client, method, path, body)
        answer: Answer = client.ask(method, path, body)
        if self.kind == "repeat" and answer.status < 500:
            self.world.check_repetition(answer, lambda: self.again(client, method, path, body))
            self.has_struck = True
        return answer

    def again(self, client: Any, method: str, path: str, body: Any) -> Answer:
        self.servers.catch_up(self.world.tokens["root"])
        self.servers.move(self.other)
        answer: Answer = client.ask(method, path, body)
        self.world.trace.append(f"repeated at {self.servers.node.name} -> {answer.status}")
        return answer

    def cut(self, client: Any, method: str, path: str, body: Any) -> Answer:
        """Nobody knows whether the first attempt is applied. If the second is refused, the outcome
        is read back."""
        keys, victim = self.world.read_keys(), self.victim()
        client.start(method, path, body)
        self.crash(victim)
        answer = self.again(client, method, path, body)
        if answer.status >= 300 and ("region_repeated" in answer.text or
                                     self.world.written_since(keys)):
            answer.status = 200
        return answer

    def read_back(self, client: Any, method: str, path: str, body: Any) -> Answer:
        """The leader itself gets the request, so that no survivor can apply it later."""
        self.kind, self.servers.node = "cut leader and read back", self.servers.leader()
        keys = self.world.read_keys()
        client.start(method, path, body)
        self.crash(self.servers.node)
        if self.world.written_since(keys):
            return Answer(200, "1.1", {}, b"")
        return self.again(client, method, path, body)

    def finish(self) -> None:
        """An acknowledged write must outlast any member."""
        if self.kind.startswith("kill"):
            self.crash(self.victim())
