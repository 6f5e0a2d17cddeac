"""The server says which value each client runs, during and after a rollout."""
import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from lib.cluster import Cluster
from lib.fleet import QUICK, SECONDS, Program
from lib.node import Node, confman_only, wait_until
from lib.projects import Team, add_user, enable_auth

Json = dict[str, Any]
HALF = dict(waves=[dict(percent=50)], bake_s=600)


class Shop:
    """Four hosts that follow app/workers, which is 12."""

    def __init__(self, node: Node, endpoints: list[str], stack: contextlib.ExitStack) -> None:
        self.node, self.rest = node, node.rest
        self.rest.put("environments/prod", dict(parent="default"))
        self.rest.put("config/app/workers?environment=prod", dict(value=12))
        self.hosts = {f"h{i}": Program([endpoints[i % len(endpoints)]], "prod",
                                       f"shop; instance=h{i}; host=h{i}") for i in range(4)}
        for program in self.hosts.values():
            stack.callback(program.close)
        self.await_running(4)

    def await_running(self, count: int) -> None:
        wait_until(lambda: self.rest.get("deliveries")["counts"]["running"] == count, SECONDS,
                   "the clients have reported")

    def roll_out(self, *changes: Json) -> list[str]:
        """Returns the hosts of the first wave, once they run it."""
        self.id = self.rest.post("rollouts?environment=prod", dict(
            HALF, changes=changes or [dict(key="app/workers", value=16)]))["id"]
        wait_until(lambda: self.rollout()["clients"]["running"] == 2, SECONDS, "the wave runs it")
        return sorted(c["host"] for c in self.rollout()["canaries"])

    def rollout(self) -> Json:
        return dict(self.rest.get(f"rollouts/{self.id}"))

    def values(self, query: str = "key=app/workers") -> dict[str, Any]:
        return {c["instance"]: c["subscriptions"][0].get("values")
                for c in self.rest.get("deliveries?environment=prod&" + query)["clients"]}

    def still_running(self) -> list[tuple[str, str]] | None:
        found = self.rollout().get("still_running")
        return found and sorted((c["host"], c["state"]) for c in found["items"])


@pytest.fixture(name="shop")
def one_member() -> Iterator[Shop]:
    with contextlib.ExitStack() as stack:
        node = stack.enter_context(Node(args=QUICK))
        yield Shop(node, [node.endpoint], stack)


STORED = dict(environment="prod", version=1, value=12)


def test_a_wave_runs_the_new_value(shop: Shop) -> None:
    wave = shop.roll_out()
    staged = [dict(key="app/workers", current=True,
                   runs=dict(environment="prod", value=16, rollout=shop.id))]
    stored = [dict(key="app/workers", current=True, runs=STORED)]
    assert shop.values() == {h: staged if h in wave else stored for h in shop.hosts}
    assert shop.values("prefix=app/") == {h: staged if h in wave else [] for h in shop.hosts}
    shown = shop.node.cli.must("deliveries", "app/workers", "-e", "prod")
    assert (shown.count(f"app/workers=16 of rollout {shop.id}"), shown.count("=12")) == (2, 2)


def check_rollback(shop: Shop) -> None:
    frozen, failing = shop.roll_out()
    for host in frozen, failing:
        shop.hosts[host].acks = False
    shop.rest.post(f"rollouts/{shop.id}:abort", {})
    program = shop.hosts[failing]
    wait_until(lambda: program.values["app/workers"] == 12, SECONDS, "the old value has arrived")
    shop.rest.post("subscribe/" + program.welcome["stream"],
                   dict(type="ack", revision=program.revision, error="cannot reload"))
    wait_until(lambda: shop.still_running() == [(frozen, "behind"), (failing, "failed")], SECONDS,
               "both are named")
    bad = [dict(key="app/workers", current=False, wanted=STORED,
                runs=dict(environment="prod", value=16, rollout=shop.id, rolled_back=True))]
    for query in "key=app/workers", "prefix=":
        assert [h for h, values in shop.values(query).items() if values == bad] == [frozen, failing]
    for words in ("status", shop.id), ("clients", shop.id):
        shown = shop.node.cli.must("rollout", *words)
        assert [h for h in shop.hosts if h in shown] == [frozen, failing], shown
        assert "cannot reload" in shown
    assert f"=16 of rolled-back rollout {shop.id}, not 12" in shop.node.cli.must("deliveries")
    program.ack()
    shop.hosts[frozen].close()
    wait_until(lambda: shop.still_running() == [(frozen, "gone")], SECONDS, "one has recovered")


def test_a_rollback_names_who_still_runs_the_value(shop: Shop) -> None:
    check_rollback(shop)


@pytest.mark.check
@confman_only
def test_any_member_names_the_clients_of_all() -> None:
    with contextlib.ExitStack() as stack:
        members = list(stack.enter_context(Cluster(3, args=QUICK)).members.values())
        check_rollback(Shop(members[0], [m.endpoint for m in members], stack))


def test_a_direct_write_leaves_nobody_behind(shop: Shop) -> None:
    shop.roll_out(dict(key="app/workers", value=16), dict(key="app/other", value=1))
    shop.rest.put("config/app/workers?environment=prod&now=true", dict(value=13))
    wait_until(lambda: shop.still_running() == [], SECONDS, "all have the written value")
    assert "no client reports" in shop.node.cli.must("rollout", "status", shop.id)


def test_a_finished_rollout_is_a_version_again(shop: Shop) -> None:
    canary = shop.hosts[shop.roll_out()[0]]
    for wave in 1, 2:
        shop.rest.post(f"rollouts/{shop.id}:next", dict(wave=wave))
        wait_until(lambda w=wave: shop.rollout()["wave"] > w or shop.rollout()["state"] == "done",
                   SECONDS, "the next step")
        canary.acks = False
    stored = [dict(key="app/workers", current=True, runs=dict(STORED, version=2, value=16))]
    wait_until(lambda: shop.values() == dict.fromkeys(shop.hosts, stored), SECONDS, "all run it")


def test_a_client_that_is_behind_shows_what_it_lacks(shop: Shop) -> None:
    shop.rest.put("config/app/gone?environment=prod", dict(value="x" * 600))
    shop.rest.put("config/app/url?environment=prod", dict(value="//${app/workers}"))
    shop.await_running(4)
    shop.hosts["h0"].acks = False
    shop.rest.delete("config/app/gone?environment=prod")
    for name in "inherited", "y", "z":
        path = f"config/app/{name}?environment=default"
        revision = shop.rest.put(path, dict(value=1))["revision"]
    for compacted in False, True:
        if compacted:
            shop.rest.post("/v3/kv/compaction", dict(revision=revision))
        (found,) = shop.rest.get("deliveries?environment=prod&prefix=app/")["clients"][0][
            "subscriptions"]
        assert found["more_values"] == 1
        assert found["values"][:2] == [
            dict(key="app/gone", current=False, wanted=dict(absent=True),
                 runs=dict(environment="prod", version=1, preview="x" * 100)),
            dict(key="app/inherited", current=False, runs=dict(absent=True),
                 wanted=dict(environment="default", version=1, value=1))]
        assert shop.values()["h0"] == [dict(key="app/workers", current=True, runs=STORED)]
        assert not shop.values("key=app/url")["h0"][0]["current"]


def test_an_override_is_marked(shop: Shop) -> None:
    for key, overridden in ("workers", True), ("other", None):
        shop.rest.put(f"config/app/{key}?environment=default", dict(value=1))
        client = shop.rest.get(f"deliveries?environment=default&key=app/{key}")["clients"][0]
        assert client["subscriptions"][0].get("overridden") == overridden


def test_values_are_shown_only_to_their_readers(shop: Shop) -> None:
    shop.rest.put("config/app/hidden?environment=prod", dict(value="old-text"))
    for program in shop.hosts.values():
        program.close()
    root = enable_auth(shop.node)
    team = Team(root, "web", environments=["prod"], review=[])
    root.put("config/web/limit?environment=prod", dict(value=1))
    program = Program([shop.node.endpoint], "prod", "all; instance=a", user="root")
    with contextlib.closing(program):
        wait_until(lambda: root.get("deliveries")["counts"]["running"], SECONDS, "it has reported")
        program.acks = False
        root.put("config/app/hidden?environment=prod", dict(value="new-text"))
        root.put("config/web/limit?environment=prod", dict(value=2))
        for query in "", "?environment=prod&prefix=", "?environment=prod&key=web/limit":
            seen = team.rest["viewer"].get("deliveries" + query)
            assert "hidden" not in str(seen) and "-text" not in str(seen)
            (value,) = seen["clients"][0]["subscriptions"][0]["values"]
            assert (value["runs"]["value"], value["wanted"]["value"]) == (1, 2)
        add_user(root, "parent")
        root.put("roles/parent", dict(grants=[dict(
            prefix="app/", environment="default", verbs=["read"])]))
        root.put("users/parent", dict(roles=["parent"]))
        seen = root.using(token=root.login("parent")).get("deliveries?key=app/hidden")
        assert seen["clients"] and "-text" not in str(seen)
