"""A request that is forwarded to the home region keeps its ID, and its list is paged only once."""
import contextlib
import os
import unittest

import grpc
import pytest

from lib.etcd_api import pb
from lib.regions import PATIENCE, Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


class Forwarding(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.federation = federation = cls.enterClassContext(Federation(eu=1, us=1))
        home = federation.ready()[0].door
        home.stop()
        home.args += ["--audit-log", os.path.join(federation.folder, "audit.log")]
        home.start()
        cls.eu, cls.us = federation.join()

    def test_the_home_region_logs_the_generated_id(self):
        mine = self.us.do("PUT", "config/a", dict(value=1)).headers["x-request-id"]
        eventually(lambda: mine in [one.get("request_id") for one in self.eu.get("audit")["items"]],
                   "the home region logs the ID")

    def test_a_write_whose_response_cannot_be_forwarded(self):
        self.eu.cli("region", "share", "big/", "home")
        self.federation.settle()
        for i in range(8):
            self.eu.do("PUT", "keys/big/%d" % i, bytes(1000000))
        self.federation.settle()
        write = pb.RequestOp(request_put=pb.PutRequest(key=b"big/written", value=b"yes"))
        read = pb.RequestOp(request_range=pb.RangeRequest(key=b"big/", range_end=b"big0"))
        with contextlib.closing(self.us.door.api()) as api, \
                self.assertRaises(grpc.RpcError) as refused:
            api.Txn(pb.TxnRequest(success=[write] + [read] * 10), timeout=PATIENCE,
                    metadata=[("consistency", "home")])
        self.assertIn("was executed", refused.exception.details())
        self.eu.sees("big/written", "yes")

    def test_a_list_from_the_home_region(self):
        for name in "abc":
            self.eu.do("PUT", "flags/" + name, dict(enabled=True))
        path = "flags?consistency=home&page_size=2"
        first = self.us.get(path)
        second = self.us.get(path + "&page_token=" + first["next_page_token"])
        self.assertEqual([[flag["name"] for flag in page["items"]] for page in (first, second)],
                         [["a", "b"], ["c"]])
        self.assertNotIn("next_page_token", second)
