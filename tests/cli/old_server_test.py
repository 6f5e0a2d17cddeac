"""The command line and libconfman with servers of earlier releases."""
import pathlib
import re
import subprocess
from collections.abc import Iterator

import pytest

from lib.node import Node, confman_bin, target, wait_until
from lib.relay import tapped_relay

pytestmark = pytest.mark.skipif(target() != "confman", reason="etcd is not confman")
TOO_OLD = "the server is older than release 0.4; upgrade it"


def as_of_0_3(data: bytes) -> bytes:
    """Keeps the length, so that the frames of HTTP/2 stay valid."""
    data = re.sub(rb'"confman":"\d\.\d', b'"confman":"0.1', data)
    for known in b'"restart":', b"retype=", b"partial=", b"/finalize":
        data = data.replace(known, known.upper())
    return data


@pytest.fixture
def node(tmp_path: pathlib.Path) -> Iterator[Node]:
    with Node(args=["--audit-log", str(tmp_path / "audit.log")]) as started:
        yield started


@pytest.fixture
def old_endpoint(node: Node) -> Iterator[str]:
    with tapped_relay(node.port, as_of_0_3) as endpoint:
        yield endpoint


def test_a_request_that_is_not_understood_names_the_old_server(node: Node,
                                                               old_endpoint: str) -> None:
    for endpoint in node.endpoint, old_endpoint:
        done = subprocess.run([confman_bin(), "timeline", "--since", "never", "--endpoint",
                               endpoint], capture_output=True, text=True)
        assert done.returncode == 1
        assert (TOO_OLD in done.stderr) == (endpoint == old_endpoint), done.stderr


def test_a_subscription_names_the_old_server(old_endpoint: str) -> None:
    done = subprocess.run([confman_bin(), "run", "--prefix", "", "--endpoint", old_endpoint,
                           "--timeout", "60", "--", "true"], capture_output=True, text=True)
    assert TOO_OLD in done.stderr


def test_spring_is_imported_without_a_parameter_that_0_4_lacks(node: Node, old_endpoint: str,
                                                               tmp_path: pathlib.Path) -> None:
    (tmp_path / "shop.yml").write_text("pool: 5\n", encoding="ascii")
    done = subprocess.run([confman_bin(), "import", "spring", tmp_path, "--endpoint", old_endpoint],
                          capture_output=True, text=True)
    assert (done.returncode, "unknown query" in done.stderr) == (0, False), done.stderr
    assert node.cli.must("config", "get", "shop/pool") == "5\n"


def test_finalize_names_a_member_that_lacks_it(node: Node, old_endpoint: str) -> None:
    done = node.cli.expect(1, "cluster", "finalize", "--endpoint", old_endpoint)
    assert "not upgraded: confman;" in done.stderr and "no such path" not in done.stderr


def test_a_member_of_0_4_gives_its_own_audit_log(node: Node, old_endpoint: str) -> None:
    node.cli.must("config", "set", "shop/pool", "5")
    wait_until(lambda: node.cli.must("audit", "shop/"), 60, "the record is written")
    done = subprocess.run([confman_bin(), "audit", "shop/", "--endpoint", old_endpoint],
                          capture_output=True, text=True)
    assert (done.returncode, "shop/pool" in done.stdout) == (3, True), done.stderr
    assert "only its own log" in done.stderr
