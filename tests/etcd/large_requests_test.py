"""Large reads, deletions and transactions: each sees or makes one revision, and has a limit."""
import base64
import json
import socket
import subprocess
import threading

import grpc

from lib.etcd_api import Api, pb
from lib.grpc_client import put_op
from lib.libconfman import Driver
from lib.node import Node, ServerTest, confman_only, wait_until
from lib.web import curl

KEYS, VALUE = 9000, b"v" * 100
ALL = dict(key=b"k", range_end=b"l")


# Long reads go on in steps at one revision, while others write, delete and compact.


def key_of(i):
    return b"k%06d" % i


def fill(api, keys, value_of, at_once):
    for first in range(0, keys, at_once):
        txn = pb.TxnRequest()
        for i in range(first, min(first + at_once, keys)):
            txn.success.add().request_put.CopyFrom(
                pb.PutRequest(key=key_of(i), value=value_of(i)))
        api.Txn(txn)


class LongTest(ServerTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api = Api(cls.node.endpoint)
        fill(cls.api, KEYS, lambda i: b"%d" % (i * 7919 % KEYS) + VALUE, 120)
        cls.revision = cls.api.Range(pb.RangeRequest(key=b"k")).header.revision

    def range(self, **fields):
        return self.api.Range(pb.RangeRequest(**fields))

    def pages(self, **fields):
        """The same by ranges that are short."""
        key, kvs = b"k", []
        while True:
            page = self.range(key=key, range_end=b"l", limit=500, revision=self.revision, **fields)
            kvs += page.kvs
            if not page.more:
                return kvs
            key = page.kvs[-1].key + b"\0"

    @confman_only
    def test_alike_in_pages(self):
        want = self.pages()
        self.assertEqual(len(want), KEYS)
        steps = self.node.rest.metric("confman_long_read_steps_total")
        whole = self.range(revision=self.revision, **ALL)
        self.assertEqual((list(whole.kvs), whole.count, whole.more), (want, KEYS, False))
        self.assertGreater(self.node.rest.metric("confman_long_read_steps_total"), steps + 10)
        some = self.range(limit=7000, revision=self.revision, **ALL)
        self.assertEqual((list(some.kvs), some.count, some.more), (want[:7000], KEYS, True))
        names = self.range(keys_only=True, revision=self.revision, **ALL)
        self.assertEqual([kv.key for kv in names.kvs], [kv.key for kv in want])
        self.assertFalse(any(kv.value for kv in names.kvs))
        self.assertEqual(self.range(count_only=True, revision=self.revision, **ALL).count, KEYS)

    def test_sorted_and_filtered(self):
        want = self.pages()
        order = pb.RangeRequest
        got = self.range(sort_order=order.DESCEND, sort_target=order.VALUE, revision=self.revision,
                         **ALL)
        self.assertEqual(list(got.kvs), sorted(want, key=lambda kv: kv.value, reverse=True))
        got = self.range(sort_order=order.DESCEND, limit=5000, revision=self.revision, **ALL)
        self.assertEqual(list(got.kvs), want[::-1][:5000])
        middle = want[KEYS // 2].mod_revision
        got = self.range(min_mod_revision=middle, revision=self.revision, **ALL)
        self.assertEqual(list(got.kvs), [kv for kv in want if kv.mod_revision >= middle])
        self.assertEqual(got.count, KEYS)

    def test_in_a_transaction(self):
        txn = pb.TxnRequest()
        txn.compare.add(key=key_of(0), target=pb.Compare.VERSION, result=pb.Compare.GREATER)
        parts = [dict(ALL), dict(key=b"none", range_end=b"nonf"), dict(key=key_of(3)),
                 dict(ALL, limit=4000)]
        for part in parts:
            txn.success.add().request_range.CopyFrom(pb.RangeRequest(**part))
        got = self.api.Txn(txn)
        self.assertTrue(got.succeeded)
        self.assertEqual(len(got.responses), len(parts))
        for part, response in zip(parts, got.responses):
            alone, inner = self.range(**part), response.response_range
            self.assertEqual(inner.header.revision, got.header.revision)
            self.assertEqual((list(inner.kvs), inner.count, inner.more),
                             (list(alone.kvs), alone.count, alone.more))
        answer = self.node.rest.expect(200, "POST", "/v3/kv/txn",
                                       {"success": [{"request_range": self.json_range()}]}).json
        self.assertEqual(len(answer["responses"][0]["response_range"]["kvs"]), KEYS)

    def json_range(self, **more):
        return dict({k: base64.b64encode(v).decode() for k, v in ALL.items()}, **more)

    def test_as_json(self):
        want = self.range(revision=self.revision, **ALL)
        got = self.node.rest.expect(200, "POST", "/v3/kv/range",
                                    self.json_range(revision=self.revision)).json
        self.assertEqual(got["count"], str(KEYS))
        self.assertEqual([(kv["key"], kv["value"], kv["mod_revision"]) for kv in got["kvs"]],
                         [(base64.b64encode(kv.key).decode(), base64.b64encode(kv.value).decode(),
                           str(kv.mod_revision)) for kv in want.kvs])
        self.assertEqual(got["header"]["revision"], str(want.header.revision))

    @confman_only
    def test_what_goes_on_meanwhile(self):
        """A client that does not read its answer gets the state as it was when it asked."""
        with Node() as node:
            api = Api(node.endpoint)
            fill(api, 2000, lambda i: b"x" * 20000, 50)
            body = json.dumps(self.json_range()).encode()
            with socket.create_connection(("127.0.0.1", node.port)) as slow:
                slow.sendall(b"POST /v3/kv/range HTTP/1.1\r\nhost: localhost\r\n"
                             b"content-type: application/json\r\ncontent-length: %d\r\n\r\n" %
                             len(body) + body)
                first = slow.recv(1)
                self.assertEqual(api.DeleteRange(pb.DeleteRangeRequest(**ALL)).deleted, 2000)
                after = api.Put(pb.PutRequest(key=b"k", value=b"new")).header.revision
                api.Compact(pb.CompactionRequest(revision=after))
                self.assertEqual(api.Range(pb.RangeRequest(**ALL)).count, 1)
                with slow.makefile("rb") as rest:
                    text = first + rest.read()
            self.assertEqual(text.count(b'"mod_revision"'), 2000)
            self.assertTrue(text.endswith(b'"count":"2000"}\r\n0\r\n\r\n'), text[-100:])
            after = api.Put(pb.PutRequest(key=b"k", value=b"newer")).header.revision
            api.Compact(pb.CompactionRequest(revision=after, physical=True))  # memory is free again


@confman_only
class BoundTest(ServerTest):
    def test_answers_of_every_door(self):
        """What an answer is made into counts, whichever door makes it."""
        # /metrics counts too (270 kB), and its bytes are released after the client has them.
        with Node(args=("--answer-bytes-max", "900000")) as node:
            api = Api(node.endpoint)
            for i in range(20):
                api.Put(pb.PutRequest(key=b"confman/config/default/c%02d" % i, value=b'"' * 30000))
                api.Put(pb.PutRequest(key=b"confman/config/few/c%02d" % i, value=b"x" * 4000))
            self.assertEqual(node.rest.ask("GET", "config?environment=few").status, 200)
            self.assertEqual(node.rest.ask("GET", "export?environment=few&format=json").status, 200)
            # 600 kB of quotes are 1,200 kB of JSON.
            for path in ("/v1/config", "/v1/export?format=json"):
                refused = curl(node.url + path)
                self.assertEqual((refused.status, refused.json["code"]),
                                 (413, "answer_too_large"), path)
            self.assertEqual(node.rest.metric("confman_answers_refused_total"), 2)
            wait_until(lambda: node.rest.metric("confman_answer_bytes") == 0, 60, "all is released")
            # So does the value that a put replaces; the put is made all the same.
            api.Put(pb.PutRequest(key=b"large", value=bytes(1000000)))
            with self.assertRaises(grpc.RpcError) as refused:
                api.Put(pb.PutRequest(key=b"large", value=b"small", prev_kv=True))
            self.assertEqual(refused.exception.code(), grpc.StatusCode.RESOURCE_EXHAUSTED)
            self.assertIn("the write was applied", refused.exception.details())
            self.assertEqual(api.Range(pb.RangeRequest(key=b"large")).kvs[0].value, b"small")


@confman_only
class FlagsTest(ServerTest):
    """All flags of a large environment, for many clients."""
    FLAGS = 1000

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api = Api(cls.node.endpoint)
        for first in range(0, cls.FLAGS, 100):
            txn = pb.TxnRequest()
            for i in range(first, first + 100):
                txn.success.add().request_put.CopyFrom(cls.flag(i, "plan"))
            cls.api.Txn(txn)

    @staticmethod
    def flag(i, by):
        rule = {"if": [{"==": [{"var": by}, "gold"]}, "on", "off"]}
        return pb.PutRequest(key=b"confman/flag/default/f%04d" % i, value=json.dumps(
            dict(state="ENABLED", variants=dict(on=i, off=-i), defaultVariant="off",
                 targeting=rule)).encode())

    def test_values(self):
        for plan, sign in (("gold", 1), ("other", -1)):
            answer = self.node.rest.ask("POST", "/ofrep/v1/evaluate/flags",
                                        dict(context=dict(plan=plan)))
            self.assertEqual([(f["key"], f["value"]) for f in answer.json["flags"]],
                             [("f%04d" % i, sign * i) for i in range(self.FLAGS)])
            self.assertEqual(answer.json["eventStreams"][0]["endpoint"]["requestUri"],
                             "/ofrep/v1/events?environment=default")
            again = curl(self.node.url + "/ofrep/v1/evaluate/flags", "-H", "if-none-match: " +
                         answer.headers["etag"], body=json.dumps(dict(context=dict(
                             plan=plan))).encode())
            self.assertEqual(again.status, 304)

    def test_many_at_once(self):
        """Who asks the same shares an evaluation, and hears of every change made before."""
        asks = 40
        before = self.counts()
        body = b'{"context":{"plan":"silver"}}'
        sockets = [socket.create_connection(("127.0.0.1", self.node.port)) for _ in range(asks)]
        self.api.Put(self.flag(7, "tier"))
        for s in sockets:
            s.sendall(b"POST /ofrep/v1/evaluate/flags HTTP/1.1\r\nhost: localhost\r\nconnection: "
                      b"close\r\ncontent-length: %d\r\n\r\n" % len(body) + body)
        answers = set()
        for s in sockets:
            with s, s.makefile("rb") as f:
                head, _, text = f.read().partition(b"\r\n\r\n")
                self.assertTrue(head.startswith(b"HTTP/1.1 200"), head)
                answers.add(text)
        self.assertEqual(len(answers), 1)
        self.assertEqual(len(json.loads(answers.pop())["flags"]), self.FLAGS)
        after = self.counts()
        self.assertEqual(after[1] - before[1], asks)
        self.assertLess(after[0] - before[0], asks)
        self.api.Put(self.flag(7, "plan"))

    def counts(self):
        return [
            self.node.rest.metric("confman_flag_%s_total" % name)
            for name in ("evaluations", "evaluation_callers")]

    def test_changes_are_seen(self):
        for by, value in (("tier", -7), ("plan", 7)):
            self.api.Put(self.flag(7, by))
            self.assertEqual(
                self.node.rest.ask("POST", "/ofrep/v1/evaluate/flags",
                                   dict(context=dict(plan="gold"))).json["flags"][7]["value"],
                value)


LARGE_KEYS = 12000
LARGE_RANGE = dict(key=b"large/", range_end=b"large0")


def fill_large_range(api, lease=0):
    for first in range(0, LARGE_KEYS, 120):
        api.Txn(pb.TxnRequest(success=[
            pb.RequestOp(request_put=pb.PutRequest(key=b"large/%05d" % i, value=b"%d" % i,
                                                   lease=lease))
            for i in range(first, first + 120)]))


class Reader(threading.Thread):
    """Asks all the while how many keys there are, and what one page of them has."""

    def __init__(self, node):
        super().__init__()
        self.api, self.over, self.seen = Api(node.endpoint), False, set()
        self.start()

    def run(self):
        while not self.over:
            answer = self.api.Range(pb.RangeRequest(serializable=True, limit=3, **LARGE_RANGE))
            self.seen.add((answer.count, len(answer.kvs)))

    def end(self):
        self.over = True
        self.join()
        self.api.close()
        return self.seen


class DeletionTest(ServerTest):
    """Large deletions: one revision each, whole for whoever looks, however long they take."""

    def setUp(self):
        self.api = Api(self.node.endpoint)
        self.addCleanup(self.api.close)

    def count(self):
        return self.api.Range(pb.RangeRequest(count_only=True, **LARGE_RANGE)).count

    def watch(self, **fields):
        """The first response with events, when it is asked for."""
        request = pb.WatchRequest(create_request=pb.WatchCreateRequest(**fields))
        done = threading.Event()

        def requests():
            yield request
            done.wait()

        responses = self.api.Watch(requests())
        self.addCleanup(done.set)
        self.addCleanup(responses.cancel)
        self.assertTrue(next(responses).created)
        return responses

    def test_etcdctl_deletes_a_prefix(self):
        fill_large_range(self.api)
        everything = self.watch(prev_kv=True, **LARGE_RANGE)
        one = self.watch(key=b"large/00007")
        reader = Reader(self.node)
        done = subprocess.run(["/usr/bin/etcdctl", "--endpoints", self.node.endpoint, "del",
                               "--prefix", "large/"], capture_output=True, text=True, check=True)
        seen = reader.end()
        self.assertEqual(done.stdout.strip(), str(LARGE_KEYS))
        self.assertLessEqual(seen, {(LARGE_KEYS, 3), (0, 0)})
        events = next(everything).events
        self.assertEqual([e.kv.key for e in events], [b"large/%05d" % i for i in range(LARGE_KEYS)])
        self.assertEqual([e.prev_kv.value for e in events], [b"%d" % i for i in range(LARGE_KEYS)])
        self.assertEqual(len({e.kv.mod_revision for e in events}), 1)
        self.assertEqual([e.kv.key for e in next(one).events], [b"large/00007"])
        self.assertEqual(self.count(), 0)

    def test_within_a_transaction(self):
        fill_large_range(self.api)
        delete = pb.DeleteRangeRequest(prev_kv=True, **LARGE_RANGE)
        got = self.api.Txn(pb.TxnRequest(success=[
            pb.RequestOp(request_put=pb.PutRequest(key=b"before", value=b"1")),
            pb.RequestOp(request_delete_range=delete),
            pb.RequestOp(request_range=pb.RangeRequest(**LARGE_RANGE)),
            pb.RequestOp(request_put=pb.PutRequest(key=b"after", value=b"2"))]))
        deleted = got.responses[1].response_delete_range
        self.assertEqual((deleted.deleted, len(deleted.prev_kvs)), (LARGE_KEYS, LARGE_KEYS))
        self.assertEqual(got.responses[2].response_range.count, 0)
        for key in (b"before", b"after"):
            kv = self.api.Range(pb.RangeRequest(key=key)).kvs[0]
            self.assertEqual(kv.mod_revision, got.header.revision)
        self.assertEqual(self.count(), 0)

    def test_a_lease_with_many_keys(self):
        lease = self.api.LeaseGrant(pb.LeaseGrantRequest(TTL=600)).ID
        fill_large_range(self.api, lease)
        look = pb.LeaseTimeToLiveRequest(ID=lease, keys=True)
        self.assertEqual(len(self.api.LeaseTimeToLive(look).keys), LARGE_KEYS)
        reader = Reader(self.node)
        self.api.LeaseRevoke(pb.LeaseRevokeRequest(ID=lease))
        self.assertLessEqual(reader.end(), {(LARGE_KEYS, 3), (0, 0)})
        self.assertEqual(self.api.LeaseTimeToLive(look).TTL, -1)
        self.assertEqual(self.count(), 0)

    def test_killed_meanwhile(self):
        """After the next start all of it is done, or nothing, however far it had come."""
        with Node() as node:
            for reads in (1, 5, 10, 20):
                api = Api(node.endpoint)
                fill_large_range(api)
                before = api.Range(pb.RangeRequest(key=b"x")).header.revision
                asked = api.DeleteRange.future(pb.DeleteRangeRequest(**LARGE_RANGE))
                for _ in range(reads):
                    api.Range(pb.RangeRequest(key=b"x", serializable=True))
                answered = asked.done()
                node.kill()
                node.start()
                api.close()
                api = Api(node.endpoint)
                answer = api.Range(pb.RangeRequest(count_only=True, **LARGE_RANGE))
                left = (answer.count, answer.header.revision - before)
                self.assertIn(left, {(0, 1)} if answered else {(0, 1), (LARGE_KEYS, 0)})
                api.close()


MEBIBYTE = bytes(1 << 20)


def get(key, **options):
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, **options))


def nested(ops):
    return pb.RequestOp(request_txn=pb.TxnRequest(success=ops))


@confman_only
class RepetitionTest(ServerTest):
    """A small etcd transaction cannot multiply stored data by repeating its operations."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api = Api(cls.node.endpoint)
        cls.api.Put(pb.PutRequest(key=b"big", value=MEBIBYTE))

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
            self.assertIn("in pages", self.error([put_op(b"written", b"")] + reads))
        self.assertFalse(self.exists(b"written"))

    def test_puts_that_keep_their_values(self):
        keys = [b"kept/%d" % i for i in range(17)]
        for key in keys:
            self.api.Put(pb.PutRequest(key=key, value=MEBIBYTE))
        keep = [pb.RequestOp(request_put=pb.PutRequest(key=k, ignore_value=True)) for k in keys]
        self.assertIn("ignore_value", self.error(keep))
        self.assertIn("ignore_value", self.error(keep[:9], failure=[nested(keep[9:])]))
        for _ in range(3):
            self.assertTrue(self.api.Txn(pb.TxnRequest(success=keep[:16])).succeeded)

    def test_long_values_and_range_ends_count_as_more_keys(self):
        for i in range(20):
            self.api.Txn(
                pb.TxnRequest(success=[put_op(b"c/%d/%d" % (i, j), b"") for j in range(100)]))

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
        ops = [put_op(b"allowed", b"")] + [get(b"big")] * 3 + [get(b"big", keys_only=True)] * 100
        result = self.api.Txn(pb.TxnRequest(success=ops, failure=[get(b"big")] * 100))
        self.assertEqual(len(result.responses), len(ops))

    def test_an_applied_write_is_reported(self):
        error = self.error([put_op(b"own", MEBIBYTE)] + [get(b"own")] * 100)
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
            self.api.Txn(
                pb.TxnRequest(success=[
                    nested([put_op(b"k%d/%d/%d" % (i, j, k), b"") for k in range(60)])
                    for j in range(60)]))
        delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
        self.assertIn("scan too many keys", self.error([delete] * 128))
        scans = [get(b"k", range_end=b"l", max_mod_revision=1)] * 128
        self.assertIn("scan too many keys", self.error(scans, failure=[put_op(b"unused", b"")]))
        self.api.Txn(pb.TxnRequest(success=[delete] * 3))
        self.assertFalse(self.exists(b"k0/0/0"))
