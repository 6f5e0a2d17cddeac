"""A shop in three regions over the WAN of region_wan.py: region_shop.py [--seconds S]. Needs root.

Every region likes a post, sells from a bounded stock into a cart, and places orders with
GLOBAL_QUORUM. One region is cut off for a while, another is killed for good. No addition may be
lost or counted twice, the stock may not be oversold, and every acknowledged order must be there,
with all that its region had acknowledged before it.
"""
import argparse
import collections
import contextlib
import itertools
import json
import threading
import time

import grpc

from lib.etcd_api import pb
from lib.regions import PATIENCE, eventually

import region_wan
from region_wan import NAMES

SHARE, LIKES_PER_ORDER = 20, 5
QUORUM = [("consistency", "GLOBAL_QUORUM")]
# A like counts in its region's own digits, so that the one sum tells each region's count.
DIGITS = 10 ** 5
WEIGHTS = {name: DIGITS ** i for i, name in enumerate(NAMES)}


def write(api, changes, metadata=()):
    puts = [pb.PutRequest(key=k.encode(), value=json.dumps(v).encode()) for k, v in changes.items()]
    try:
        return api.Txn(pb.TxnRequest(success=[pb.RequestOp(request_put=p) for p in puts]),
                       metadata=metadata, timeout=PATIENCE).succeeded
    except grpc.RpcError:
        return False


class Shop:
    def __init__(self, run, seconds):
        self.run, self.seconds, self.stop = run, seconds, threading.Event()
        self.tried, self.liked, self.safe = (collections.Counter() for _ in range(3))
        self.sold, self.orders = set(), set()

    def customer(self, name):
        with contextlib.closing(self.run.door(name).api()) as api:
            for i in itertools.count():
                if self.stop.wait(0.05) or not self.run.door(name).process:
                    return
                item = "%s-%d" % (name, i)
                self.tried[name] += 1
                self.liked[name] += write(api, {"likes/post": dict(add=WEIGHTS[name])})
                if i % (1 + self.seconds // 10) == 0 and write(
                        api, {"stock/lamp": dict(add=-1), "carts/all": dict(add=[item])}):
                    self.sold.add(item)
                if i % LIKES_PER_ORDER == 0 and write(api, {"r/" + item: i}, QUORUM):
                    self.orders.add(item)
                    self.safe[name] = self.liked[name]

    def open(self):
        for words in ("likes/", "counter"), ("carts/", "set"), ("stock/", "bounded-counter"):
            self.run.door("eu").region("share", *words)
        self.run.settle(*NAMES)
        for name in NAMES:
            with contextlib.closing(self.run.door(name).api()) as api:
                assert write(api, {"stock/lamp": dict(add=SHARE)}, QUORUM)

    def trade(self, *ordering):
        """A quarter of the time, and until each of these regions has placed an order."""
        before, end = self.safe.copy(), time.monotonic() + self.seconds / 4
        eventually(lambda: all(self.safe[n] > before[n] for n in ordering), "orders go on")
        time.sleep(max(0, end - time.monotonic()))

    def faults(self):
        self.trade(*NAMES)
        for other in "eu", "ap":
            self.run.net.cut("us", other)
        self.trade("eu", "ap")
        self.run.net.heal()
        self.trade(*NAMES)
        for other in "eu", "us":
            self.run.net.cut("ap", other)
        for host in self.run.of("ap"):
            host.kill()
        self.run.door("eu").region("remove", "ap", "--force")
        self.trade("eu", "us")

    def check(self):
        assert self.run.settle("eu", "us") >= self.orders, "an order is lost"
        for host in self.run.of("eu", "us"):
            likes, cart, stock = (host.get("keys/%s?consistency=linearizable" % key)
                                  for key in ("likes/post", "carts/all", "stock/lamp"))
            counted = {name: likes // WEIGHTS[name] % DIGITS for name in NAMES}
            for name in NAMES:
                least = self.safe[name] if name == "ap" else self.liked[name]
                assert least <= counted[name] <= self.tried[name], (name, least, counted)
            assert {item for item in self.sold if item[:2] != "ap"} <= set(cart)
            assert stock["value"] == 3 * SHARE - len(cart) and len(self.sold) <= 3 * SHARE, stock
        print("likes acknowledged %s, counted %s; %d of %d sold; all %d orders are there" % (
            dict(self.liked), counted, len(self.sold), 3 * SHARE, len(self.orders)))

    def everything(self):
        self.open()
        customers = [threading.Thread(target=self.customer, args=[name]) for name in NAMES]
        for c in customers:
            c.start()
        try:
            self.faults()
        finally:
            self.stop.set()
            for c in customers:
                c.join()
        self.check()


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=int, default=40)
    options = parser.parse_args()
    region_wan.main(lambda run: Shop(run, options.seconds).everything())
