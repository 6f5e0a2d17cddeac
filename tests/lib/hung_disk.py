"""Makes a member's disk, or another of its threads, hang."""
import contextlib
import ctypes
import os
import pathlib
import unittest

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT, WAIT_ALL = 17, 0x4206, 0x4207, 0x40000000


def ptrace(request, thread):
    return ctypes.CDLL(None).ptrace(request, thread, None, None) == 0


def find_thread(member, name):
    tasks = pathlib.Path("/proc/%d/task" % member.process.pid).iterdir()
    thread, = (int(t.name) for t in tasks if (t / "comm").read_text() == name + "\n")
    return thread


def cpu_ticks(thread):
    """Returns the thread's time in user mode."""
    return int(pathlib.Path("/proc/%d/task/%d/stat" % (thread, thread)).read_text().split()[13])


def hung_disk(member):
    """Stops the thread that writes the member's log."""
    return hung_thread(find_thread(member, "confman-disk"))


@contextlib.contextmanager
def hung_thread(thread):
    if not ptrace(PTRACE_SEIZE, thread):
        raise unittest.SkipTest("this machine does not allow ptrace")
    assert ptrace(PTRACE_INTERRUPT, thread)
    os.waitpid(thread, WAIT_ALL)
    try:
        yield
    finally:
        assert ptrace(PTRACE_DETACH, thread)
