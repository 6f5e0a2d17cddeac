"""What a team's everyday requests cost the server beside large things, against small ones.

    tests/py tests/perf/features.py                 CONFMAN_BIN names the server

Each row is a ratio of median CPU times, with TLS and authentication.
"""
import json
import statistics
from typing import Any, Callable

from lib.node import Node
from lib.projects import Team, enable_auth
from lib.seal import sealed_node
from projects import cpu_ms  # type: ignore[attr-defined]

DRAFTS, CHANGES, SHARES, PREVIEWS = 20, 2000, 1000, 100


class Client:
    """It keeps its connection, so that no handshake hides a request's cost."""

    def __init__(self, node: Node, token: str) -> None:
        self.node, self.connection = node, node.rest.connect()
        self.headers = node.rest.using(token=token).headers

    def ask(self, method: str, path: str, body: Any = None) -> None:
        self.connection.request(method, "/v1/" + path, body and json.dumps(body), self.headers)
        response = self.connection.getresponse()
        text = response.read()
        assert response.status < 300, (path, text)

    def cost(self, work: Callable[[int], None], rounds: int) -> float:
        return statistics.median(cpu_ms(self.node, lambda: work(i)) for i in range(rounds))

    def read(self, path: str) -> float:
        return self.cost(lambda _: self.ask("GET", path), 21)

    def write(self, project: str, environment: str, n: int) -> float:
        return self.cost(lambda i: self.ask("POST", "txn", changes(project, environment, n, i)), 3)


def changes(project: str, environment: str, n: int, value: int) -> dict[str, Any]:
    return dict(changes=[dict(key="%s/k%d" % (project, i), environment=environment, value=value)
                         for i in range(n)])


def row(work: str, large: float, small: float, goal: str) -> None:
    print("| %s | %.1f times (%.1f ms, %.1f ms) | %s |" % (work, large / small, large, small, goal),
          flush=True)


def main() -> None:
    with sealed_node(tls=True, args=("--bcrypt-cost", "4", "--auth-token-ttl", "3600")) as node:
        root = enable_auth(node)
        shop, mall = (Client(node, Team(root, name).tokens["owner"]) for name in ("shop", "mall"))
        for i in range(DRAFTS):
            shop.ask("POST", "drafts", changes("shop", "prod", 20, i))
        paths = {"a team's timeline": "timeline?project=shop",
                 "`timeline --by` without a match": "timeline?by=nobody"}
        alone = {work: shop.read(path) for work, path in paths.items()}
        small = shop.read("drafts?project=shop")
        for i in range(DRAFTS):
            mall.ask("POST", "drafts", changes("mall", "prod", CHANGES, i))
        for work, path in paths.items():
            row(f"{work}, beside another team's {DRAFTS} drafts of {CHANGES:,} changes; beside "
                "none", shop.read(path), alone[work], "2 times")
        row(f"a list of {DRAFTS} drafts of {CHANGES:,} changes; of 20 changes",
            mall.read("drafts?project=mall"), small, "2 times")
        plain = shop.write("shop", "dev", CHANGES)
        for i in range(SHARES):
            shop.ask("POST", "projects/shop/shares",
                     {"kind": "config", "name": "k%d" % i, "with": "mall"})
        row(f"a change of {CHANGES:,} configs in a project that gives {SHARES:,} shares; none",
            shop.write("shop", "dev", CHANGES), plain, "none")
        plain = mall.write("mall", "staging", CHANGES // 4)
        for i in range(PREVIEWS):
            mall.ask("POST", "projects/mall/environments",
                     dict(name="pr-%d" % i, parent="staging", ttl_s=3600))
        row(f"a change of {CHANGES // 4} configs that {PREVIEWS} previews inherit; that none does",
            mall.write("mall", "staging", CHANGES // 4), plain, "none")


if __name__ == "__main__":
    main()
