"""The leader tells notification targets of new problems and coming expiries, once each."""
import base64
import json
import time
from collections.abc import Iterator
from typing import Any

import pytest

from lib.cluster import Cluster
from lib.http_client import b64
from lib.node import wait_until
from lib.projects import Team, enable_auth
from lib.receivers import HttpReceiver
from lib.regions import Federation
from lib.seal import make_key, sealed_node

DAY_S = 86400
QUICK = ("--problem-delay", "1")
RECORDED = "confman_problems_recorded_total"


class Hook(HttpReceiver):
    def add_to(self, rest: Any, query: str = "", **fields: Any) -> None:
        rest.post("notifications" + query, dict(url=self.url, kind="webhook", **fields))

    def told(self, text: str = "") -> list[str]:
        """Delivery may repeat an event, but then with the same ID."""
        events = {e["id"]: e for r in list(self.requests) for e in json.loads(r.body)["events"]}
        return [e["sentence"] for e in events.values() if text in e["sentence"]]

    def hear(self, text: str) -> None:
        wait_until(lambda: self.told(text), 60, "the target is told: " + text)


@pytest.fixture
def hook() -> Iterator[Hook]:
    with Hook() as made:
        yield made


def fill_quota(rest: Any, name: str) -> None:
    rest.put(f"keys/{name}/a", b"1")
    rest.put(f"keys/{name}/b", b"1")
    rest.put(f"quotas/prefix/{name}%2F", dict(max_keys=2))


@pytest.mark.cluster
@pytest.mark.check
def test_a_problem_is_told_once_across_leaders(hook: Hook, tmp_path: Any) -> None:
    with Cluster(3, args=(*QUICK, "--seal-key-file", make_key(str(tmp_path)))) as cluster:
        first, (second, third) = cluster.leader(), cluster.followers()
        hook.add_to(first.rest, events=["problem"])
        fill_quota(first.rest, "one")
        hook.hear("New problem: The quota of one/ is full: 2 of 2 keys")
        first.rest.put("quotas/prefix/one%2F", dict(max_keys=1))
        wait_until(lambda: first.cli.run("member", "lead", second.name).returncode == 0, 60,
                   "another member leads")
        third.kill()
        hook.hear(third.name + " does not answer")
        third.start()
        hook.hear(f"Problem solved: {third.name} does not answer")
        assert len(hook.told("quota of one/")) == 1
        second.rest.delete("quotas/prefix/one%2F")
        hook.hear("Problem solved: The quota of one/ is full")
        second.etcd.put("confman/setting/log-level", "malformed")
        for member in first, second, third:
            hook.hear(f"New problem: {member.name} cannot use a stored setting. ")
        assert not hook.told("(also ")


@pytest.mark.cluster
@pytest.mark.check
def test_only_the_home_region_tells_of_shared_objects(hook: Hook) -> None:
    with Federation(args=QUICK, eu=1, us=1) as federation:
        eu, us = federation.join()
        hook.add_to(eu.door.rest)
        eu.door.etcd.put("confman/guard/k/*", "{}")
        federation.settle()
        fill_quota(us.door.rest, "one")
        hook.hear("quota of one/")
        hook.hear("protects nothing")
        assert len(hook.told("protects nothing")) == 1


def test_a_problem_is_solved_only_when_it_is_over(hook: Hook) -> None:
    with sealed_node(args=QUICK) as node:
        hook.add_to(node.rest, events=["problem"])
        forecast = "confman/problem/open/" + "0" * 16
        node.etcd.put(forecast, "limits\n\n0\nforecast\n\n\nThe store will be full in 2 days")
        revision = node.etcd.put("confman/sink/s/runner", "{}")
        status = json.dumps(dict(revision=revision, state="failing"))
        node.etcd.put("confman/sink/s/status", status)
        hook.hear("The sink s is failing")
        node.etcd.delete("confman/sink/s/runner")
        hook.hear("The sink s is stopped")
        for name in "abcd":
            node.rest.put("keys/one/" + name, b"1")
        node.rest.put("quotas/prefix/one%2F", dict(max_keys=4))
        hook.hear("New problem: The quota of one/ is full: 4 of 4")
        node.rest.put("quotas/prefix/one%2F", dict(max_keys=5))
        hook.hear("Problem solved: The quota of one/ is full")
        node.rest.put("keys/one/e", b"1")
        hook.hear("New problem: The quota of one/ is full: 5 of 5")
        assert not hook.told("solved: The sink") and not hook.told("will be full")
        assert not node.etcd.must("Range", key=forecast.encode()).count


def test_a_hiccup_is_no_news(hook: Hook) -> None:
    delay_s = 3
    with sealed_node(args=("--problem-delay", str(delay_s))) as node:
        hook.add_to(node.rest)
        began = time.monotonic()
        fill_quota(node.rest, "brief")
        node.rest.delete("quotas/prefix/brief%2F")
        was_brief = time.monotonic() - began < delay_s - 1
        one = node.rest.register("web", port=1, ttl_s=3600)
        node.rest.post("heartbeat", dict(instance_id=one, status="critical"))
        hook.hear("The service web is down")
        assert not was_brief or not hook.told("brief")


@pytest.mark.parametrize("args", [(), ("--quota-backend-bytes", "1MiB")], ids=["quota", "store"])
def test_a_problem_that_stops_writes_is_told(hook: Hook, args: tuple[str, ...]) -> None:
    with sealed_node(args=(*QUICK, *args)) as node:
        hook.add_to(node.rest)
        if args:
            wait_until(lambda: node.rest.ask("PUT", "keys/a", b"x" * 600000).status == 507, 60,
                       "the store is full")
        else:
            node.rest.put("quotas/prefix/", dict(max_keys=1))
        hook.hear("The NOSPACE alarm is raised" if args else "The quota of all keys is full")


def test_a_team_is_told_of_its_own_problems(hook: Hook) -> None:
    with Hook() as cluster, sealed_node(args=(*QUICK, "--bcrypt-cost", "4",
                                              "--notify-allow", hook.endpoint)) as node:
        root = enable_auth(node)
        shop, _ = Team(root, "shop"), Team(root, "bank")
        cluster.add_to(root)
        hook.add_to(shop.rest["owner"], "?project=shop", events=["default", "problem.gone"])
        for name, ns in ("bank", "default"), ("shop", "bank"), ("shop", "default"):
            one = root.register(name, ns=ns, port=1, ttl_s=3600)
            root.post("heartbeat", dict(instance_id=one, status="critical"))
        for name in "bank", "shopping", "shop":
            fill_quota(root, name)
        for text in ("bank in prod", "shop in bank", "shop in prod", "of bank/", "of shopping/",
                     "of shop/"):
            cluster.hear(text)
        root.delete("quotas/prefix/shop%2F")
        hook.hear("Problem solved: The quota of shop/ is full")
        assert sorted(text.split(". ")[0] for text in hook.told("New problem")) == [
            "New problem: The quota of shop/ is full: 2 of 2 keys",
            "New problem: The service shop in prod is down"]


def age_keys(root: Any, account: str, days: int) -> None:
    stored = dict(key=b64("confman/account/" + account))
    record = json.loads(base64.b64decode(root.post("/v3/kv/range", stored)["kvs"][0]["value"]))
    for key in record["keys"]:
        key["created_ms"] -= days * DAY_S * 1000
        key["expires_ms"] -= days * DAY_S * 1000
    root.post("/v3/kv/put", dict(stored, value=b64(json.dumps(record))))


def test_only_keys_that_are_news_are_told_and_nothing_else_is_written(hook: Hook) -> None:
    with sealed_node(args=(*QUICK, "--bcrypt-cost", "4", "--auth-token-ttl", "3600",
                           "--notify-allow", hook.endpoint)) as node:
        root = enable_auth(node)
        shop, bank = Team(root, "shop"), Team(root, "bank")
        owner = shop.rest["owner"]
        fill_quota(root, "one")
        preview = owner.post(shop.path + "/environments",
                             dict(name="pr", parent="dev", ttl_s=7 * DAY_S))["name"]
        for team, name, environment, ttl_s in ((shop, "hour", "dev", 3600),
                                               (shop, "preview", preview, 7 * DAY_S),
                                               (shop, "replaced", "dev", 7 * DAY_S),
                                               (shop, "week", "dev", 7 * DAY_S),
                                               (shop, "month", "dev", 30 * DAY_S),
                                               (bank, "week", "dev", 7 * DAY_S)):
            root.post(team.path + "/keys", dict(name=name, environment=environment, ttl_s=ttl_s))
        owner.post(shop.path + "/keys?action=rotate&key=replaced",
                   dict(ttl_s=90 * DAY_S, grace_s=6 * DAY_S))
        for account in "shop--preview", "shop--replaced", "shop--week", "bank--week":
            age_keys(root, account, 5)
        hook.add_to(owner, "?project=shop")
        hook.hear("Key week of shop in dev expires soon")
        hook.hear("To replace it, run: confman project key rotate shop week --grace 1d")
        age_keys(root, "shop--month", 20)
        hook.hear("Key month of shop in dev expires soon")
        age_keys(root, "shop--month", 8)
        wait_until(lambda: len(hook.told("Key month")) == 2, 60, "the second notice")
        assert len(hook.told("expires")) == 3
        wait_until(lambda: root.metric(RECORDED) == 3, 60, "nothing else was recorded")
        for query in "kind=key&name=week", "kind=notification":
            assert {c["page"] for item in owner.get("timeline?" + query)["items"]
                    for c in item["changes"]} == {"#/project?project=shop"}
        node.cli.must(*"project key rotate shop week --grace 1d".split(), user="root:pw")


def test_a_certificate_that_expires_soon_is_told(hook: Hook) -> None:
    """The certificate of a test server lasts for two days."""
    with sealed_node(tls=True, args=QUICK) as node:
        hook.add_to(node.rest)
        hook.hear("The server certificate of confman expires soon: on ")
        fill_quota(node.rest, "one")
        hook.hear("quota of one/")
        assert len(hook.told("certificate")) == 1
