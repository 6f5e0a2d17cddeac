"""A server with data that only an earlier release could store, for flags_test.js."""
import contextlib
import json

from lib.node import Node
from lib.upgrade import started_old, upgrade

DECIMAL_SPLIT = dict(variants=dict(on=True, off=False), defaultVariant="off",
                     targeting=dict(fractional=[["on", 99.5], ["off", 0.5]]))


@contextlib.contextmanager
def upgraded():
    """Yields the server's URL. The flag `decimal` has a split whose weights are not integers."""
    with started_old(Node()) as node:
        node.etcd.put("confman/flag/default/decimal", json.dumps(DECIMAL_SPLIT))
        upgrade(node)
        yield node.url
