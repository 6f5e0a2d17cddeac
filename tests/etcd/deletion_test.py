"""Large deletions: one revision each, whole for whoever looks, however long they take."""
import subprocess
import threading

from lib.etcd_api import Api, pb
from lib.node import Node, ServerTest

KEYS = 12000
ALL = dict(key=b"large/", range_end=b"large0")


def fill(api, lease=0):
    for first in range(0, KEYS, 120):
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
            answer = self.api.Range(pb.RangeRequest(serializable=True, limit=3, **ALL))
            self.seen.add((answer.count, len(answer.kvs)))

    def end(self):
        self.over = True
        self.join()
        self.api.close()
        return self.seen


class DeletionTest(ServerTest):
    def setUp(self):
        self.api = Api(self.node.endpoint)
        self.addCleanup(self.api.close)

    def count(self):
        return self.api.Range(pb.RangeRequest(count_only=True, **ALL)).count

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
        fill(self.api)
        everything = self.watch(prev_kv=True, **ALL)
        one = self.watch(key=b"large/00007")
        reader = Reader(self.node)
        done = subprocess.run(["/usr/bin/etcdctl", "--endpoints", self.node.endpoint, "del",
                               "--prefix", "large/"], capture_output=True, text=True, check=True)
        seen = reader.end()
        self.assertEqual(done.stdout.strip(), str(KEYS))
        self.assertLessEqual(seen, {(KEYS, 3), (0, 0)})
        events = next(everything).events
        self.assertEqual([e.kv.key for e in events], [b"large/%05d" % i for i in range(KEYS)])
        self.assertEqual([e.prev_kv.value for e in events], [b"%d" % i for i in range(KEYS)])
        self.assertEqual(len({e.kv.mod_revision for e in events}), 1)
        self.assertEqual([e.kv.key for e in next(one).events], [b"large/00007"])
        self.assertEqual(self.count(), 0)

    def test_within_a_transaction(self):
        fill(self.api)
        delete = pb.DeleteRangeRequest(prev_kv=True, **ALL)
        got = self.api.Txn(pb.TxnRequest(success=[
            pb.RequestOp(request_put=pb.PutRequest(key=b"before", value=b"1")),
            pb.RequestOp(request_delete_range=delete),
            pb.RequestOp(request_range=pb.RangeRequest(**ALL)),
            pb.RequestOp(request_put=pb.PutRequest(key=b"after", value=b"2"))]))
        deleted = got.responses[1].response_delete_range
        self.assertEqual((deleted.deleted, len(deleted.prev_kvs)), (KEYS, KEYS))
        self.assertEqual(got.responses[2].response_range.count, 0)
        for key in (b"before", b"after"):
            kv = self.api.Range(pb.RangeRequest(key=key)).kvs[0]
            self.assertEqual(kv.mod_revision, got.header.revision)
        self.assertEqual(self.count(), 0)

    def test_a_lease_with_many_keys(self):
        lease = self.api.LeaseGrant(pb.LeaseGrantRequest(TTL=600)).ID
        fill(self.api, lease)
        look = pb.LeaseTimeToLiveRequest(ID=lease, keys=True)
        self.assertEqual(len(self.api.LeaseTimeToLive(look).keys), KEYS)
        reader = Reader(self.node)
        self.api.LeaseRevoke(pb.LeaseRevokeRequest(ID=lease))
        self.assertLessEqual(reader.end(), {(KEYS, 3), (0, 0)})
        self.assertEqual(self.api.LeaseTimeToLive(look).TTL, -1)
        self.assertEqual(self.count(), 0)

    def test_killed_meanwhile(self):
        """After the next start all of it is done, or nothing, however far it had come."""
        with Node() as node:
            for reads in (1, 5, 10, 20):
                api = Api(node.endpoint)
                fill(api)
                before = api.Range(pb.RangeRequest(key=b"x")).header.revision
                asked = api.DeleteRange.future(pb.DeleteRangeRequest(**ALL))
                for _ in range(reads):
                    api.Range(pb.RangeRequest(key=b"x", serializable=True))
                answered = asked.done()
                node.kill()
                node.start()
                api.close()
                api = Api(node.endpoint)
                answer = api.Range(pb.RangeRequest(count_only=True, **ALL))
                left = (answer.count, answer.header.revision - before)
                self.assertIn(left, {(0, 1)} if answered else {(0, 1), (KEYS, 0)})
                api.close()
