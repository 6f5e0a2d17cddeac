"""The command line and libconfman with servers of earlier releases."""
import re
import subprocess
from collections.abc import Iterator

import pytest

from lib.node import Node, confman_bin, target
from lib.relay import tapped_relay

pytestmark = pytest.mark.skipif(target() != "confman", reason="etcd is not confman")
TOO_OLD = "the server is older than release 0.5; upgrade it"


def as_of_0_4(data: bytes) -> bytes:
    """Keeps the length, so that the frames of HTTP/2 stay valid."""
    data = re.sub(rb'"confman":"\d\.\d', b'"confman":"0.4', data)
    return data.replace(b'"digest":', b'"DIGEST":')


@pytest.fixture
def node() -> Iterator[Node]:
    with Node() as started:
        yield started


@pytest.fixture
def old_endpoint(node: Node) -> Iterator[str]:
    with tapped_relay(node.port, as_of_0_4) as endpoint:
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
