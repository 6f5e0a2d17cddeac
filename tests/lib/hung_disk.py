"""Makes a member's disk hang."""
import contextlib
import ctypes
import os
import pathlib
import unittest

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT, WAIT_ALL = 17, 0x4206, 0x4207, 0x40000000


def ptrace(request, thread):
    return ctypes.CDLL(None).ptrace(request, thread, None, None) == 0


@contextlib.contextmanager
def hung_disk(member):
    """Stops the thread that writes the member's log."""
    tasks = pathlib.Path("/proc/%d/task" % member.process.pid).iterdir()
    thread, = (int(t.name) for t in tasks if (t / "comm").read_text() == "confman-disk\n")
    if not ptrace(PTRACE_SEIZE, thread):
        raise unittest.SkipTest("this machine does not allow ptrace")
    assert ptrace(PTRACE_INTERRUPT, thread)
    os.waitpid(thread, WAIT_ALL)
    try:
        yield
    finally:
        assert ptrace(PTRACE_DETACH, thread)
