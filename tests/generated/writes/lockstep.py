"""Makes two writes overlap in the same way in every run.

The server's disk thread is halted while both are sent, so both are planned before either is
applied. From then on the disk, the server and each command take turns, and each runs until it has
nothing left to do. So neither the scheduler nor the machine's load decides the order.
"""
import contextlib
import os
import re
import signal
import time
from typing import Callable, Sequence

from generated.writes.cell import Server
from generated.writes.wire import SECONDS, Answer, Call
from lib.hung_disk import find_thread, hung_thread

STATE = re.compile(rb"State:\s(.)")


def _threads(pids: Sequence[int]) -> list[bytes] | None:
    """How often each thread has been switched out, or None if one of them can run."""
    counts = []
    for pid in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):    # It has ended.
            for thread in os.listdir(f"/proc/{pid}/task"):
                with open(f"/proc/{pid}/task/{thread}/status", "rb", buffering=0) as f:
                    status = f.read(4096)
                if STATE.findall(status)[0] in b"RD":
                    return None
                counts.append(status[status.index(b"\nvoluntary_ctxt_switches"):])
    return counts


def settle(server: Server, calls: Sequence[Call] = ()) -> None:
    """Waits until all threads sleep. One may wake another during a scan, so it takes two scans
    between which none has run."""
    pids = [server.node.process.pid, *(call.pid for call in calls if call.pid)]
    start, last = time.monotonic(), None
    while (counts := _threads(pids)) is None or counts != last:
        last, waited = counts, time.monotonic() - start
        assert waited < SECONDS, "the server does not come to rest"
        if counts is None:
            time.sleep(0.0005 + waited / 2)


def overlap(server: Server, *starts: Callable[[], Call]) -> list[Answer]:
    """Starts the calls in this order, and returns their answers."""
    core, disk = server.node.process.pid, find_thread(server.node, "confman-disk")
    calls: list[Call] = []
    deadline = time.monotonic() + SECONDS

    def take_turn(call: Call) -> None:
        call.signal(signal.SIGCONT)
        settle(server, calls)
        call.signal(signal.SIGSTOP)

    settle(server)
    with contextlib.ExitStack() as halted_disk, contextlib.ExitStack() as stopped_commands:
        halted_disk.enter_context(hung_thread(disk))
        for start in starts:
            calls.append(start())
            stopped_commands.callback(calls[-1].signal, signal.SIGCONT)
            take_turn(calls[-1])
        while sum(not call.is_answered() for call in calls) > 1:
            assert time.monotonic() < deadline, "neither write is answered"
            with hung_thread(core):
                halted_disk.close()
                settle(server)
                halted_disk.enter_context(hung_thread(disk))
            settle(server)
            for call in calls:
                if call.pid:
                    take_turn(call)
    return [call.answer() for call in calls]
