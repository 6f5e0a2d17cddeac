"""The CPU time of a server, for benchmarks."""
import glob


def cpu_ns(pid):
    """Returns the time of the threads that the process has now."""
    total = 0
    for path in glob.glob("/proc/%d/task/*/schedstat" % pid):
        with open(path, encoding="ascii") as f:
            total += int(f.read().split()[0])
    return total


def cpu_ms(server, work):
    """Returns the CPU time that all threads of the server use during work()."""
    before = cpu_ns(server.process.pid)
    work()
    return (cpu_ns(server.process.pid) - before) / 1e6
