"""Tracks forked children, which keep the values that a config had at the time of fork().

Each child holds the writing end of a pipe, so the parent sees the end of the pipe once the child
has exited, executed another program or let go of the values.
"""
import contextlib
import os
import selectors
import threading
import weakref

_lock = threading.RLock()   # held during a fork(), so that no other child inherits its pipes
_trackers: "weakref.WeakSet[Forks]" = weakref.WeakSet()
_End = tuple[str, int, os.stat_result]      # a config's subject, a writing end, and its identity
_new_ends: list[_End] = []      # of the fork() in progress
_held_ends: list[_End] = []     # inherited by this process


class Forks:
    def __init__(self, subject: str) -> None:
        self.values: object = None      # what a child would inherit now; None before the first load
        self._subject = subject
        self._children: dict[int, object] = {}      # the values of each reading end
        with _lock:
            _trackers.add(self)

    def any_outdated(self) -> bool:
        with _lock:
            self._forget_ended()
            return any(values != self.values for values in self._children.values())

    def close(self) -> None:
        with _lock:
            _trackers.discard(self)
            while self._children:
                os.close(self._children.popitem()[0])

    def _forget_ended(self) -> None:
        if self._children:
            with selectors.DefaultSelector() as selector:
                for end in self._children:
                    selector.register(end, selectors.EVENT_READ)
                for key, _ in selector.select(0):
                    del self._children[key.fd]
                    os.close(key.fd)

    def _add_child(self) -> None:
        self._forget_ended()
        if self.values is not None:
            reading, writing = os.pipe()
            self._children[reading] = self.values
            _new_ends.append((self._subject, writing, os.fstat(writing)))


def release(subject: str) -> None:
    """Tells the parent that this process no longer uses the values that it has inherited."""
    with _lock:
        for held in [held for held in _held_ends if held[0] == subject]:
            _held_ends.remove(held)
            # A daemon closes all descriptors, so the number may belong to another file by now.
            with contextlib.suppress(OSError):
                if os.path.samestat(os.fstat(held[1]), held[2]):
                    os.close(held[1])


def _before() -> None:
    _lock.acquire()
    for tracker in list(_trackers):
        tracker._add_child()


def _in_parent() -> None:
    while _new_ends:
        os.close(_new_ends.pop()[1])
    _lock.release()


def _in_child() -> None:
    global _lock
    _lock = threading.RLock()
    _held_ends.extend(_new_ends)
    _new_ends.clear()
    for tracker in list(_trackers):
        tracker.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=_in_parent, after_in_child=_in_child)
