"""Watchers of overlapping ranges share work, but each gets exactly its own events."""
import itertools
import random

from lib.etcd_api import Api, pb
from lib.node import ServerTest

PUT, DELETE = 0, 1  # event types, and the filters that suppress them
KEYS = [b"k%03d" % i for i in range(129)]


class OverlappingWatches(ServerTest):
    def test_each_watcher_gets_the_events_of_its_range(self):
        api = Api(self.node.endpoint)
        self.addCleanup(api.close)
        watches = [*itertools.product(KEYS[:2], KEYS[68::12], [[]] * 4),
                   *itertools.product(KEYS[2:4], KEYS[68::12], [[], [PUT], [DELETE]])]
        stream = api.Watch(iter([
            pb.WatchRequest(create_request={"key": key, "range_end": end, "filters": filters})
            for key, end, filters in watches]), timeout=120)
        self.addCleanup(stream.cancel)
        by_id = {next(stream).watch_id: watch for watch in watches}

        def expect(kind, keys):
            wanted = {i: [(kind, k) for k in keys if start <= k < end]
                      for i, (start, end, filters) in by_id.items() if kind not in filters}
            while wanted:
                response = next(stream)
                self.assertEqual([(e.type, e.kv.key) for e in response.events],
                                 wanted.pop(response.watch_id))

        for keys in KEYS[:128], KEYS[64:128] + KEYS[:64], random.Random(1).sample(KEYS, 128):
            api.Txn(pb.TxnRequest(success=[{"request_put": {"key": key}} for key in keys]))
            expect(PUT, keys)
            api.DeleteRange(pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
            expect(DELETE, sorted(keys))
