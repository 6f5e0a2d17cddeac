"""A server with a damaged data directory gives the same advice as the manual."""
import pathlib
import subprocess

import pytest

from lib.node import Node, target
from lib.web import curl

pytestmark = pytest.mark.skipif(target() != "confman", reason="these are confman's own files")


@pytest.mark.parametrize("pattern, marker", [("identity", b""), ("log-*", b"first value")])
def test_a_member_is_replaced_and_only_a_single_server_is_restored(pattern, marker):
    with Node() as node:
        for value in b"first value", b"second", b"third":
            assert curl(node.url + "/v1/keys/k", "-X", "PUT", body=value).status < 300
        node.kill()
        with min(pathlib.Path(node.data).glob(pattern)).open("r+b") as f:
            f.seek(f.read(1 << 20).index(marker))
            f.write(b"XX")
        said = subprocess.run(node.command(), capture_output=True, text=True, timeout=60).stderr
    assert "in a cluster, replace this member" in said
    assert "for a single server, keep a copy of the directory and restore a backup" in said
