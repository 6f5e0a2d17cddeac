"""Data centres far from each other, on one machine: hosts with addresses of their own, and between
them a network that takes its time, loses packets, and breaks.

    wan.isolate()                                           # first of all, in main()
    with wan.Wan({"a1": "a", "a2": "a", "b1": "b"},         # host: its site
                 {("a", "b"): 40}) as net:                  # milliseconds one way
        subprocess.Popen(net.inside("a1") + ["confman", "server", "--listen",
                                             net.address("a1") + ":2379", ...])
        net.cut("a", "b"), net.mend("a", "b"), net.delay("a", "b", 90), net.lose("a", "b", 0.01)

A host is a network namespace with a TUN device. One process, the router, has the other end of all
devices and passes packets on when they are due. What is cut is lost, as on a real network: nobody
is told, and connections stay until their ends give up. The test itself is another host, `test`,
that reaches all others without delay. Nothing is left when the test's process ends, however it
does. It takes root, and iproute2.
"""
from __future__ import annotations

import collections
import ctypes
import fcntl
import heapq
import json
import os
import random
import select
import struct
import subprocess
import sys
import time

OUTSIDE = "CONFMAN_TEST_OUTSIDE"    # the network namespace that isolate() left
TEST = "test"
CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
MTU = 1500
QUEUE_PACKETS = 5000        # of a device
PACKETS_AT_ONCE = 64        # of one device, before the others have their turn
SOURCE, DESTINATION = slice(12, 16), slice(16, 20)


def here() -> str:
    return os.readlink("/proc/self/ns/net")


def isolate() -> None:
    """Starts this program again in a network namespace of its own, if it is not there yet: so what
    it sends can reach nothing but its hosts."""
    if os.environ.get(OUTSIDE, here()) == here():
        os.environ[OUTSIDE] = here()
        os.execvp("unshare", ["unshare", "--net", *sys.orig_argv])


def address_of(number: int) -> str:
    return "10.77.%d.%d" % (number // 250, number % 250 + 1)


# ---- the router's process ----

class Router:
    def __init__(self, names: list[str]) -> None:
        self.libc = ctypes.CDLL(None, use_errno=True)
        self.spaces: list[int] = []         # one descriptor for each host's namespace
        self.devices: dict[bytes, int] = {}     # address: its device
        self.delays: dict[tuple[bytes, bytes], float] = collections.defaultdict(float)
        self.losses: dict[tuple[bytes, bytes], float] = {}
        self.waiting: list[tuple[float, int, int, bytes]] = []  # due, order, device, packet
        self.order = 0
        test = self.space()
        for number, name in enumerate(names):
            if name != TEST:
                self.call("unshare", CLONE_NEWNET)
            self.spaces.append(self.space())
            self.devices[bytes(map(int, address_of(number).split(".")))] = self.device(number)
            self.call("setns", test, 0)

    def call(self, name: str, *arguments: int) -> None:
        if getattr(self.libc, name)(*arguments):
            raise OSError(ctypes.get_errno(), "%s: %s" % (name, os.strerror(ctypes.get_errno())))

    @staticmethod
    def space() -> int:
        return os.open("/proc/self/ns/net", os.O_RDONLY)

    @staticmethod
    def device(number: int) -> int:
        """In the namespace in which we are."""
        tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"wan0", IFF_TUN | IFF_NO_PI))
        subprocess.run(["ip", "-batch", "-"], check=True, text=True, input="\n".join((
            "link set lo up",
            "link set wan0 mtu %d txqueuelen %d up" % (MTU, QUEUE_PACKETS),
            "address add %s/16 dev wan0" % address_of(number))))
        return tun

    def take(self, tun: int) -> None:
        """What a host has sent."""
        now = time.monotonic()
        for _ in range(PACKETS_AT_ONCE):
            try:
                packet = os.read(tun, 65536)
            except BlockingIOError:
                return
            pair = packet[SOURCE], packet[DESTINATION]
            to = self.devices.get(pair[1])
            if packet[0] >> 4 != 4 or to is None or random.random() < self.losses.get(pair, 0):
                continue
            self.order += 1
            heapq.heappush(self.waiting, (now + self.delays[pair], self.order, to, packet))

    def give(self) -> float | None:
        """Passes on what is due, and says in how many seconds the next is."""
        while self.waiting:
            due = self.waiting[0][0] - time.monotonic()
            if due > 0:
                return due
            _, _, tun, packet = heapq.heappop(self.waiting)
            try:
                os.write(tun, packet)
            except OSError:
                pass        # no room: it is lost
        return None

    def command(self, what: str, one: int, other: int, value: float) -> None:
        pair = tuple(bytes(map(int, address_of(n).split("."))) for n in (one, other))
        (self.delays if what == "delay" else self.losses)[pair[0], pair[1]] = value

    def run(self) -> None:
        """Until the test closes our input, or is gone."""
        os.setpriority(os.PRIO_PROCESS, 0, -15)     # a busy machine must not be a slow network
        print(json.dumps(self.spaces), flush=True)
        while True:
            ready, _, _ = select.select([0, *self.devices.values()], [], [], self.give())
            for tun in ready:
                if tun:
                    self.take(tun)
                    continue
                line = sys.stdin.buffer.readline()
                if not line:
                    return
                for each in json.loads(line):
                    self.command(*each)
                print("ok", flush=True)


# ---- the test's side ----

class Wan:
    def __init__(self, hosts: dict[str, str], delays: dict[tuple[str, str], float]) -> None:
        if os.environ.get(OUTSIDE, here()) == here():
            raise RuntimeError("call wan.isolate() first")
        self.sites = {TEST: "", **hosts}
        self.names = list(self.sites)
        self.router = subprocess.Popen([sys.executable, os.path.abspath(__file__), *self.names],
                                       stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.spaces = json.loads(self.answer())
        for (one, other), ms in delays.items():
            self.delay(one, other, ms)

    def answer(self) -> str:
        assert self.router.stdout is not None
        line = self.router.stdout.readline()
        if not line:
            raise RuntimeError("the router has ended")
        return line

    def address(self, host: str) -> str:
        return address_of(self.names.index(host))

    def inside(self, host: str) -> list[str]:
        """What to put before a command that is to run on that host."""
        space = "/proc/%d/fd/%d" % (self.router.pid, self.spaces[self.names.index(host)])
        return ["nsenter", "--net=" + space, "--"]

    def hosts(self, name: str) -> list[str]:
        """Of a site; or the one of that name."""
        found = [h for h, site in self.sites.items() if name in (h, site)]
        if not found:
            raise KeyError(name)
        return found

    def tell(self, what: str, one: str, other: str, value: float, both: bool) -> None:
        pairs = [(a, b) for a in self.hosts(one) for b in self.hosts(other) if a != b]
        pairs += [(b, a) for a, b in pairs] if both else []
        assert self.router.stdin is not None
        json.dump([(what, self.names.index(a), self.names.index(b), value) for a, b in pairs],
                  self.router.stdin)
        self.router.stdin.write("\n")
        self.router.stdin.flush()
        self.answer()

    def delay(self, one: str, other: str, ms: float, both: bool = True) -> None:
        """How long a packet from one site, or host, to another takes; and back."""
        self.tell("delay", one, other, ms / 1000, both)

    def lose(self, one: str, other: str, part: float, both: bool = True) -> None:
        """So many of the packets, by chance: 0.01 is one of a hundred."""
        self.tell("lose", one, other, part, both)

    def cut(self, one: str, other: str, both: bool = True) -> None:
        self.lose(one, other, 1, both)

    def mend(self, one: str, other: str, both: bool = True) -> None:
        self.lose(one, other, 0, both)

    def heal(self) -> None:
        """Nothing is lost any more; delays stay."""
        for one in self.names:
            for other in self.names:
                if one < other:
                    self.mend(one, other)

    def close(self) -> None:
        assert self.router.stdin is not None and self.router.stdout is not None
        self.router.stdin.close()
        self.router.wait()
        self.router.stdout.close()

    def __enter__(self) -> Wan:
        return self

    def __exit__(self, *unused: object) -> None:
        self.close()


if __name__ == "__main__":
    Router(sys.argv[1:]).run()
