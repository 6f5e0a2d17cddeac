"""A server with data that only an earlier release could store, for flags_test.js."""
import contextlib
import json

from lib.node import Node, wait_until

DECIMAL_SPLIT = dict(variants=dict(on=True, off=False), defaultVariant="off",
                     targeting=dict(fractional=[["on", 99.5], ["off", 0.5]]))


@contextlib.contextmanager
def upgraded():
    """Yields the server's URL. The flag `decimal` has a split whose weights are not integers."""
    with Node(args=["--hold-level", "32"]) as node:
        node.etcd.put("confman/flag/default/decimal", json.dumps(DECIMAL_SPLIT))
        node.stop()
        node.args = []
        node.start()
        wait_until(lambda: node.rest.get("cluster")["migrated"], 120, "the migration has ended")
        yield node.url
