"""What all verbs of `confman sync` share."""
import unittest

from lib.node import Node, confman_only


@confman_only
class Remove(unittest.TestCase):
    def test_it_removes_only_the_instances_of_its_name(self):
        node = self.enterContext(Node())
        others = [("east:web:1", "v1"), ("mine", "sync-east"), ("west:web:1", "sync-west")]
        for port, (name, tag) in enumerate([*others, ("east:web:2", "sync-east")], 1):
            node.rest.post("register", {"service": "web", "id": name, "port": port, "ttl_s": 0,
                                        "tags": [tag], "ns": "shop"})
        self.assertIn("no sync named east", node.cli.expect(1, "sync", "remove", "east").stderr)
        self.assertEqual(node.cli.must("sync", "remove", "east", "--ns", "shop"),
                         "web: 0 registered, 1 removed\n")
        self.assertEqual([i["port"] for i in node.rest.get("services/web?ns=shop")], [1, 2, 3])
        self.assertIn("lower-case", node.cli.expect(2, "sync", "remove", "East:1").stderr)
