"""A small etcd transaction cannot multiply stored data by repeating its operations."""
import json

import grpc

from lib.etcd_api import Api, pb
from lib.libconfman import Driver
from lib.node import Node, ServerTest, confman_only
from lib.web import curl

VALUE = bytes(1 << 20)


def get(key, **options):
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, **options))


def put(key, value=b""):
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))


def nested(ops):
    return pb.RequestOp(request_txn=pb.TxnRequest(success=ops))


@confman_only
class RepetitionTest(ServerTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api = Api(cls.node.endpoint)
        cls.api.Put(pb.PutRequest(key=b"big", value=VALUE))

    def error(self, ops, **fields):
        with self.assertRaises(grpc.RpcError) as caught:
            self.api.Txn(pb.TxnRequest(success=ops, **fields))
        return caught.exception.details()

    def exists(self, key):
        return self.api.Range(pb.RangeRequest(key=key, count_only=True)).count == 1

    def test_repeated_reads_are_refused_before_any_write(self):
        sort = get(b"b", range_end=b"c", keys_only=True, sort_target=4)
        for reads in ([get(b"big")] * 100, [nested([get(b"big")] * 10)] * 10, [sort] * 100):
            self.assertIn("in pages", self.error(reads))
            self.assertIn("in pages", self.error([put(b"written")] + reads))
        self.assertFalse(self.exists(b"written"))

    def test_puts_that_keep_their_values(self):
        keys = [b"kept/%d" % i for i in range(17)]
        for key in keys:
            self.api.Put(pb.PutRequest(key=key, value=VALUE))
        keep = [pb.RequestOp(request_put=pb.PutRequest(key=k, ignore_value=True)) for k in keys]
        self.assertIn("ignore_value", self.error(keep))
        self.assertIn("ignore_value", self.error(keep[:9], failure=[nested(keep[9:])]))
        for _ in range(3):
            self.assertTrue(self.api.Txn(pb.TxnRequest(success=keep[:16])).succeeded)

    def test_long_values_and_range_ends_count_as_more_keys(self):
        for i in range(20):
            self.api.Txn(pb.TxnRequest(success=[put(b"c/%d/%d" % (i, j)) for j in range(100)]))

        def compares(end, value):
            one = pb.Compare(key=b"c/", range_end=end, target=pb.Compare.VALUE, value=value)
            return [one] * 100

        self.assertTrue(self.api.Txn(pb.TxnRequest(compare=compares(b"c0", b""))).succeeded)
        for end, value in (b"c0", bytes(10000)), (b"c0" + bytes(10000), b""):
            self.assertIn("scan too many keys", self.error([], compare=compares(end, value)))

    def test_json_gateway(self):
        body = json.dumps({"success": [{"request_range": {"key": "Ymln"}}] * 128})
        self.assertEqual(curl(self.node.url + "/v3/kv/txn", body=body.encode()).json["code"], 8)

    def test_only_returned_data_counts(self):
        ops = [put(b"allowed")] + [get(b"big")] * 3 + [get(b"big", keys_only=True)] * 100
        result = self.api.Txn(pb.TxnRequest(success=ops, failure=[get(b"big")] * 100))
        self.assertEqual(len(result.responses), len(ops))

    def test_an_applied_write_is_reported(self):
        error = self.error([put(b"own", VALUE)] + [get(b"own")] * 100)
        self.assertIn("the write was applied", error)
        self.assertTrue(self.exists(b"own"))

    def test_an_applied_rest_write_is_reported(self):
        body = json.dumps(dict(value='"' * 150000)).encode()  # Escaping doubles the size.
        with Node(args=("--answer-bytes-max", "200000")) as node:
            url = node.url + "/v1/config/quotes"
            written, read = curl(url, "-X", "PUT", body=body), curl(url)
            driver = Driver(node.endpoint)
            self.addCleanup(driver.close)
            self.assertRegex(driver.ask("put", "default", "quotes", 0, -1, '"' * 150000),
                             "^CONFMAN_UNKNOWN ")
        self.assertEqual((written.status, read.status), (413, 413))
        self.assertIn("was executed", written.json["detail"])
        self.assertIn("in pages", read.json["detail"])

    def test_repeated_scans_in_a_write(self):
        for i in range(3):
            self.api.Txn(pb.TxnRequest(success=[
                nested([put(b"k%d/%d/%d" % (i, j, k)) for k in range(60)]) for j in range(60)]))
        delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
        self.assertIn("scan too many keys", self.error([delete] * 128))
        scans = [get(b"k", range_end=b"l", max_mod_revision=1)] * 128
        self.assertIn("scan too many keys", self.error(scans, failure=[put(b"unused")]))
        self.api.Txn(pb.TxnRequest(success=[delete] * 3))
        self.assertFalse(self.exists(b"k0/0/0"))
