"""The npm client etcd3: runs client_test.js against one server."""
import os
import subprocess

import pytest

from lib.node import Node
from lib.npm import install

pytestmark = pytest.mark.check

HERE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "npm")


def test_etcd3_client():
    install(HERE, "the etcd3 client")
    with Node() as node:
        done = subprocess.run(["node", "client_test.js"], cwd=HERE, timeout=300,
                              env=dict(os.environ, ENDPOINT=node.endpoint))
    assert done.returncode == 0
