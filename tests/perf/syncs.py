"""Measures disk syncs, to tell a slow disk from a slow server."""
import os
import re
import statistics
import tempfile
import time
import urllib.request
from concurrent.futures import ProcessPoolExecutor

BLOCK, BLOCKS = 4096, 2048


def time_syncs(folder):
    """The microseconds to write and sync each block of a preallocated file, as the log does."""
    with tempfile.NamedTemporaryFile(dir=folder, buffering=0) as f:
        for _ in range(BLOCKS):
            f.write(bytes(BLOCK))
        os.fsync(f.fileno())
        fd, data, took = os.open(f.name, os.O_WRONLY | os.O_DSYNC), os.urandom(BLOCK), []
        for block in range(BLOCKS):
            began = time.monotonic()
            os.pwrite(fd, data, block * BLOCK)
            took.append((time.monotonic() - began) * 1e6)
        os.close(fd)
    return took


def bare_sync_us(folder):
    return statistics.median(time_syncs(folder))


def shared_sync_p99_us(writers):
    """While that many processes sync their own files, like members that share a disk."""
    with ProcessPoolExecutor(writers) as pool:
        took = sum(pool.map(time_syncs, [None] * writers), [])
    return statistics.quantiles(took, n=100)[-1]


class LogSyncs:
    """The log syncs of one server since this object was created."""

    def __init__(self, port):
        self.url = "http://127.0.0.1:%d/metrics" % port
        self.before = self.read_buckets()

    def read_buckets(self):
        with urllib.request.urlopen(self.url, timeout=60) as answer:
            found = re.findall(r'confman_log_sync_seconds_bucket{le="(.+)"} (\d+)',
                               answer.read().decode())
        return {float(bound) * 1000: int(count) for bound, count in found}

    def bound_ms(self, share=1):
        """The histogram's lowest bound for this share of the syncs. Its bounds double."""
        counts = {ms: count - self.before[ms] for ms, count in self.read_buckets().items()}
        return min(ms for ms, count in counts.items() if count >= share * max(counts.values()))
