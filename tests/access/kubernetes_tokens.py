"""A pod's token from a real kube-apiserver acts as a project's key. `make conformance` runs it."""
import json
import shlex
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from lib.control_plane import ControlPlane, program
from lib.node import Node, free_port
from lib.projects import Team, enable_auth

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"


@pytest.fixture(name="plane")
def control_plane() -> Iterator[ControlPlane]:
    if not program("kube-apiserver"):
        pytest.skip("kube-apiserver is not installed; see tests/sink/peers.sh")
    port = free_port()
    url = "https://127.0.0.1:%d" % port
    with Node() as store, closing(ControlPlane([store.endpoint], "serviceaccount", port=port,
                                               issuer=url)) as plane:
        for name in "reader", "web", "other":
            plane.ask(ACCOUNTS, dict(metadata=dict(name=name)))
        yield plane


def token_of(plane: ControlPlane, account: str, *audiences: str) -> str:
    request = dict(spec=dict(audiences=audiences, expirationSeconds=600))
    return str(plane.ask("%s/%s/token" % (ACCOUNTS, account), request)["status"]["token"])


def test_a_pod_needs_no_stored_credential(plane: ControlPlane, tmp_path: Path) -> None:
    with Node(args=["--bcrypt-cost", "4"]) as node:
        root = enable_auth(node)
        shop, admin = Team(root, "shop"), root.login("root")
        shop.publish(dict(key="shop/workers", environment="prod", value="8"))

        def run(token: str, line: str, status: int = 0) -> str:
            (tmp_path / "token").write_text(token)
            done = node.cli.expect(status, "--token-file", str(tmp_path / "token"),
                                   *shlex.split(line))
            return str(done.stderr if status else done.stdout)

        (tmp_path / "reader").write_text(token_of(plane, "reader"))
        (tmp_path / "keys").write_text(json.dumps(plane.ask("/openid/v1/jwks")))
        add, ca = "issuer add k8s " + plane.url, " --ca-file " + plane.path("apiserver.crt")
        reader = " --keys-token-file %s" % (tmp_path / "reader")
        assert "certificate" in run(admin, add + reader, 1)
        assert "refuses anonymous requests for its keys" in run(admin, add + ca, 1)
        for options in (ca + reader, ca + reader + " --keys-url %s/openid/v1/jwks" % plane.url,
                        " --keys-file %s" % (tmp_path / "keys")):
            run(admin, add + options)
            run(shop.tokens["owner"], "project key add shop -e prod --name web --issuer k8s "
                "--subject system:serviceaccount:default:web")
            web = token_of(plane, "web", "confman/shop")
            assert run(web, "run -- printenv WORKERS") == "8\n"
            assert "not for confman/PROJECT" in run(token_of(plane, "web"), "project list", 1)
            assert "has no key for the subject system:serviceaccount:default:other" in run(
                token_of(plane, "other", "confman/shop"), "project list", 1)
            run(admin, "issuer remove k8s --yes")
            assert "not registered" in run(web, "project list", 1)
            run(shop.tokens["owner"], "project key remove shop web --yes")
