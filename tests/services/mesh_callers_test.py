"""Who may call a service that has no `allow` list, in a new cluster and after an upgrade."""
import contextlib
import json
from collections.abc import Iterator

import grpc
import pytest

from lib.mesh_kit import PATIENCE, ROUTES, Api, Stream, seal_options
from lib.node import Node, target, wait_until
from lib.regions import Federation, eventually
from lib.upgrade import at_version_32, started_old

pytestmark = pytest.mark.skipif(target() != "confman", reason="only for confman")
EVERYBODY = [{"from": ["*"]}]


@contextlib.contextmanager
def mesh(is_old: bool = False) -> Iterator[Api]:
    node = Node()
    node.args = [*seal_options(node.folder), "--bcrypt-cost", "4"]
    with contextlib.ExitStack() as stack:
        if is_old:
            stack.enter_context(started_old(node))
        else:
            stack.enter_context(node)
        api = Api(node)
        api.post("/v1/mesh/init", domain="a.test")
        yield api


def sidecar(api: Api) -> contextlib.closing[Stream]:
    """The stream of the service "tester". It has a key, which counts once authentication is on."""
    api.must("PUT", "/v1/service-accounts/sidecar", dict(roles=["root"]))
    key = api.post("/v1/service-accounts/sidecar?action=key")["key"]
    return contextlib.closing(Stream(
        grpc.insecure_channel(api.node.endpoint), metadata=[("token", key)],
        identity=True, app="127.0.0.1:8080", inbound="127.0.0.1:8443"))


def allowed(api: Api, service: str) -> bool:
    return api.must("GET", "/v1/mesh/explain?from=web&service=" + service)["allow"]["allowed"]


def lists(api: Api) -> dict[str, object]:
    items = api.must("GET", "/v1/config?environment=mesh&prefix=mesh/callers/")["items"]
    return {item["key"].removeprefix("mesh/callers/"): item["value"] for item in items}


def test_authentication_makes_the_mesh_deny_unlisted_callers() -> None:
    with mesh() as api:
        with sidecar(api) as stream:
            assert b"spiffe://a.test/" in stream.fetch(ROUTES, "in")["in"]
        assert allowed(api, "tester")
        assert "without an allow list allows all" in api.cli("mesh", "status").stdout
        api.enable_auth()
        with sidecar(api) as stream:
            assert b"spiffe://" not in stream.fetch(ROUTES, "in")["in"]
            done = api.cli("mesh", "explain", "web", "tester")
            assert (done.returncode, done.stdout[:38]) == (
                1, "refused: the service has no allow list")
            assert "without an allow list refuses all" in api.cli("mesh", "status").stdout
            api.configure("callers", "tester", allow=[{"from": ["web"]}])
            assert b"/svc/web" in stream.take(ROUTES)["in"]
            assert allowed(api, "tester")
            api.configure("callers", "tester", **{"try": EVERYBODY})
            assert not allowed(api, "tester")


def test_a_connected_sidecar_follows_the_default() -> None:
    with mesh() as api:
        api.enable_auth()
        with sidecar(api) as stream:
            assert b"spiffe://" not in stream.fetch(ROUTES, "in")["in"]
            api.post("/v3/auth/disable")
            assert b"spiffe://a.test/" in stream.take(ROUTES)["in"]


@pytest.mark.parametrize("key", ["mesh/callers/*", "mesh/callers/shop/*"])
def test_a_guard_can_name_a_default_list(key: str) -> None:
    with mesh() as api:
        guard = dict(approvals=1, environments=["mesh"])
        api.must("PUT", "/v1/guards/" + key, guard)
        value = dict(value=dict(allow=EVERYBODY))
        assert api.ask("PUT", f"/v1/config/{key}?environment=mesh",
                       value)[1]["code"] == "guard_approvals"
        # The star is part of the name, so the guard covers no other list.
        api.must("PUT", "/v1/config/mesh/callers/shop/web?environment=mesh", value)
        for other in key + "/", key.replace("*", "we*"), key.replace("callers", "traffic"):
            assert api.ask("PUT", "/v1/guards/" + other, guard)[1]["code"] == "guard_invalid"


@pytest.mark.check
def test_an_upgrade_keeps_known_services_open_and_says_so() -> None:
    with mesh(is_old=True) as api:
        api.enable_auth()
        admitted = ["default/s%d" % i for i in range(25)] + ["default/tester"]
        for service in (*admitted, "default/strict", "default/trying", "shop/covered"):
            api.post("/v1/mesh/admit", service=service)
        api.register("removed", 1, metadata=dict(mesh_port="2"))
        api.register("plain", 1)
        api.configure("traffic", "configured", protocol="grpc")
        api.configure("callers", "strict", allow=[])
        api.configure("callers", "trying", **{"try": [{"from": ["web"]}]})
        api.must("PUT", "/v1/config/mesh/callers/shop/*?environment=mesh",
                 dict(value=dict(allow=[])))
        assert allowed(api, "tester") and allowed(api, "new")
        api.node.stop()
        api.node.start()
        with sidecar(api) as stream:
            assert b"spiffe://a.test/" in stream.fetch(ROUTES, "in")["in"]
        wait_until(lambda: api.must("GET", "/v1/cluster")["migrated"], PATIENCE, "the migration")
        opened = [*admitted, "default/removed", "default/configured"]
        assert lists(api) == {
            **dict.fromkeys(opened, dict(allow=EVERYBODY)),
            "default/strict": dict(allow=[]), "shop/*": dict(allow=[]),
            "default/trying": {"allow": EVERYBODY, "try": [{"from": ["web"]}]}}
        api.post("/v1/mesh/admit", service="new")
        assert [allowed(api, s) for s in ("tester", "new", "plain")] == [True, False, False]
        status = api.cli("mesh", "status").stdout
        assert "open      mesh/callers/default/tester allows every caller" in status
        assert "default/strict" not in status
        assert "Replace * with" in json.dumps(api.must(
            "GET", "/v1/history/mesh/callers/default/tester?environment=mesh"))


@pytest.mark.check
def test_an_upgrade_keeps_the_services_of_other_regions_open() -> None:
    with at_version_32():
        federation = Federation(eu=1, us=1)
    with federation:
        eu, us = federation.join()
        eu.cli("mesh", "init")
        eventually(lambda: us.ask("GET", "mesh/trust").status == 200)
        us.cli("mesh", "admit", "idle")
        Api(us.door).register("running", 1, metadata=dict(mesh_port="2"))
        eventually(lambda: eu.count("confman/catalog/us/default/running/"))
        for region in (us, eu):
            region.door.stop()
            region.door.start().wait_ready(PATIENCE)
        eventually(lambda: us.get("cluster")["migrated"])
        assert lists(Api(us.door)) == dict.fromkeys(("default/idle", "default/running"),
                                                    dict(allow=EVERYBODY))
