"""What a batch of release 0.4 has not written becomes a draft, and the rest is in the history."""
import base64
import json
from collections.abc import Iterator
from typing import Any

import pytest

from lib.http_client import RestClient, b64
from lib.node import Node, target, wait_until
from lib.pipelined import pipelined
from lib.projects import FLAG, add_user, enable_auth
from lib.release import RELEASES
from lib.upgrade import at_version_32

pytestmark = [pytest.mark.check,
              pytest.mark.skipif(target() != "confman", reason="only for confman")]

SECONDS = 60
OLD = RELEASES["0.4"]
QUOTA = "/v1/quotas/prefix/confman/config/default/app/"
IMPORT = "/v1/import?format=json&prefix=app/&wait=false"


def values(count: int) -> dict[str, int]:
    return {f"k{i:05}": i for i in range(count)}


class Upgrade:
    """A server of release 0.4, on which ann makes the changes."""

    def __init__(self, node: Node) -> None:
        self.node = node
        add_user(node.rest, "ann")
        node.rest.put("users/ann", dict(roles=["root"]))
        enable_auth(node)
        self.ann: RestClient = node.rest.using(user="ann:pw")

    def ended(self, number: int) -> Any:
        """Only for release 0.4, which has the route."""
        path = f"batches/{number}"
        wait_until(lambda: self.ann.get(path)["state"] != "running", SECONDS, "the batch ends")
        return self.ann.get(path)

    def stop(self, path: str, body: Any) -> Any:
        """Starts a batch, and stops it with a quota."""
        login = dict(authorization="Bearer " + self.node.rest.login("ann"))
        (_, started), _ = pipelined(self.node, ("POST", path, body, login),
                                    ("PUT", QUOTA, dict(max_keys=3000), login))
        batch = self.ended(started["id"])
        assert batch["state"] == "stopped" and batch["changed"] > 0
        self.ann.delete(QUOTA)
        return batch

    def store(self, records: dict[str, str]) -> None:
        """Stores states that last only a moment, as that release does."""
        self.ann.post("/v3/kv/txn", dict(success=[
            dict(request_put=dict(key=b64("confman/batch/" + key), value=b64(value)))
            for key, value in records.items()]))

    def head(self, number: int) -> Any:
        key = b64(f"confman/batch/head/{number:010}")
        stored, = self.ann.post("/v3/kv/range", dict(key=key))["kvs"]
        return json.loads(base64.b64decode(stored["value"]))

    def finish(self) -> None:
        self.node.stop()
        self.node.start()
        wait_until(lambda: self.ann.get("cluster")["migrated"], SECONDS, "it has migrated")

    def publish_open_drafts(self) -> list[Any]:
        drafts: list[Any] = self.ann.get("drafts?state=open")["items"]
        for draft in drafts:
            assert draft["author"] == "ann"
            self.ann.post("drafts/%d:publish" % draft["id"], {})
        return drafts

    def configs(self) -> Any:
        return self.ann.get("export?format=json&prefix=app/")

    def stored_keys(self) -> list[str]:
        found = self.ann.post("/v3/kv/range", dict(
            key=b64("confman/batch/"), range_end=b64("confman/batch0"), keys_only=True))
        return [kv["key"] for kv in found.get("kvs", ())]


@pytest.fixture(name="old")
def old_fixture() -> Iterator[Upgrade]:
    with OLD.running():
        node = Node(args=["--bcrypt-cost", "4"]).__enter__()
    try:
        yield Upgrade(node)
    finally:
        node.close()


@pytest.mark.soak
@pytest.mark.old_release
def test_a_stopped_import(old: Upgrade) -> None:
    done = old.ann.post("import?format=json&prefix=done/", values(200))["batch"]
    stopped = old.stop(IMPORT, values(30000))
    old.finish()

    for prefix, written in ("done/", 200), ("app/", stopped["changed"]):
        events = old.ann.get(f"timeline?kind=config&limit=500&prefix={prefix}")["items"]
        assert sum(len(event["changes"]) + event.get("more", 0) for event in events) == written
        assert {event["by"] for event in events} == {"ann"}
        version, = old.ann.get(f"history/{prefix}k00001")["items"]
        assert (version["value"], version["updated_by"]) == (1, "ann")
        assert version["revision"] in [event["revision"] for event in events]

    drafts = old.publish_open_drafts()
    assert len(drafts) > 1 and old.configs() == values(30000)
    assert sum(draft["change_count"] for draft in drafts) == stopped["left"]
    for draft in drafts:
        assert draft["title"] == "The unwritten rest of batch %d" % stopped["id"]
    assert old.stored_keys() == [b64(f"confman/batch/head/{n:010}") for n in (done, stopped["id"])]


@pytest.mark.soak
@pytest.mark.old_release
def test_a_half_published_draft(old: Upgrade) -> None:
    changes = [dict(key="app/" + key, value=value) for key, value in values(9000).items()]
    path = "drafts/%d" % old.ann.post("drafts", dict(changes=changes))["id"]
    stopped = old.stop(f"/v1/{path}:publish?wait=false", {})
    old.finish()

    rest, = old.publish_open_drafts()
    assert (rest["change_count"], old.configs()) == (stopped["left"], values(9000))
    draft = old.ann.get(path)
    assert draft["state"] == "failed" and "in draft %d" % rest["id"] in draft["why"]


@pytest.mark.soak
@pytest.mark.old_release
def test_batches_that_no_leader_continues(old: Upgrade) -> None:
    def step(key: str, value: str) -> str:
        return f"\1\1\4{len(key):c}{key}{len(value):c}{value}"

    def head(state: str) -> str:
        return json.dumps(dict(state=state, kind="import", environment="default", changes=1))

    with at_version_32():   # Release 0.5 continues no batch, and migrates none while it is held.
        old.node.stop()
        old.node.start()
    old.ann.put("flags/f", FLAG)
    old.store({"head/0000000001": head("running"), "head/0000000002": head("running"),
               "head/0000000003": head("storing"),
               "open/0000000001/000000": step(
                   "confman/flag/default/f", json.dumps(dict(FLAG, metadata=dict(a=1)))),
               "open/0000000003/000000": step("confman/config/default/app/a", "1")})
    old.ann.post("txn", [dict(op="switch_off", kind="flag", key="f")])
    assert old.head(1)["state"] == "running"
    old.finish()

    assert [(old.head(n)["state"], old.head(n)["left"]) for n in (1, 2)] == [
        ("stopped", 1), ("done", 0)]
    assert len(old.publish_open_drafts()) == 1 and old.configs() == {}
    flag = old.ann.get("flags/f")["definition"]
    assert (flag["metadata"]["a"], flag["enabled"]) == (1, False)
    assert len(old.stored_keys()) == 2
