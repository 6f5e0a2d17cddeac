"""For each client library: what one change, a reconnect and the start of flags cost it.

    sdk_changes.py [--size 10000] [--changes 100]

Run each language's build.sh first. CONFMAN_BIN names the server, SDK_LANGUAGES selects languages,
and SDK_BUILD is where they are installed. The cluster has TLS and authentication. A time is the CPU
time of all threads of the driver, which binds four of the configs. Each change is made when the
driver has the last one, and the time includes the writes of the cache file that follow.
"""
import argparse
import contextlib
import ctypes
import pathlib
import re
import tempfile
import time
from collections.abc import Callable

from lib.sdk import LANGUAGES, SecureCluster
from lib.sdk_followers import Follower, Project

SMALL, WARM_UP, PUTS = 50, 20, 101
CACHE_SECONDS = 5   # in which every library writes its cache file


def cpu_ms(follower: Follower) -> float:
    """The process's clock also counts the threads that have ended."""
    clock = ctypes.c_int()
    assert not ctypes.CDLL(None).clock_getcpuclockid(follower.driver.process.pid,
                                                     ctypes.byref(clock))
    return time.clock_gettime(clock.value) * 1000


def peak_mb(follower: Follower) -> float:
    status = pathlib.Path(f"/proc/{follower.driver.process.pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024


def cost_ms(follower: Follower, change: Callable[[], object], count: int,
            cache: pathlib.Path | None) -> float:
    for _ in range(WARM_UP):
        change()
    before = cpu_ms(follower)
    for _ in range(count - 1):
        change()
    began = time.time()
    change()
    while cache and time.time() < began + CACHE_SECONDS and not any(
            file.stat().st_mtime > began - 0.005 for file in (cache, cache.with_suffix(".flags"))
            if file.exists()):
        time.sleep(0.01)
    return (cpu_ms(follower) - before) / count


def measure(project: Project, language: str, folder: pathlib.Path, count: int, has_cache: bool,
            is_large: bool) -> tuple[dict[str, float], list[tuple[str, str, str]]]:
    """Returns the milliseconds for each kind of change, and further rows."""
    cache = folder / f"{language}-{project.name}" if has_cache else None
    variables = dict(CONFMAN_CACHE_FILE=str(cache)) if cache else {}
    # Otherwise .NET optimizes code in the background, which takes more time than the changes.
    variables["DOTNET_TieredCompilation"] = "0"
    rows, has_rows = [], is_large and not has_cache
    with contextlib.closing(Follower(project, language, folder, **variables)) as follower:
        follower.driver.expect("config")
        costs = dict(config=cost_ms(follower, follower.change_config, count, cache))
        if follower.has_flags:
            follower.evaluate("f0")
            costs["flag"] = cost_ms(follower, follower.change_flag, count, cache)
        if has_rows:
            received, handshakes = follower.reconnect(1)
            rows.append(("a reconnect without a change",
                         f"{received:,} bytes; {sum(handshakes)} of {len(handshakes)} sessions "
                         "resumed", "a resumed session and no configs"))
    return costs, rows


def start_and_puts(small: Project, large: Project, language: str,
                   folder: pathlib.Path) -> list[tuple[str, str, str]]:
    """The driver has the large project's flags, but few configs."""
    cluster, name = large.cluster, large.name
    large.write(dict(key=name + "/few/timeout", value=1))
    key = cluster.call("POST", "/v1/service-accounts/writer?action=key", {})["key"]
    with contextlib.closing(Follower(large, language, folder,
                                     DRIVER_PREFIX=name + "/few/")) as follower:
        follower.driver.expect("config")
        before_ms, before_mb = cpu_ms(follower), peak_mb(follower)
        assert follower.evaluate("f1") is True
        rows = [("the start of all flags", f"{cpu_ms(follower) - before_ms:.0f} ms; "
                 f"{peak_mb(follower):.0f} MB, of which {before_mb:.0f} before",
                 "Python: 280 ms, 50 MB")]
    with contextlib.closing(Follower(small, language, folder, CONFMAN_TOKEN=key,
                                     CONFMAN_ENVIRONMENT=small.name)) as follower:
        follower.driver.expect("config")
        follower.await_deliveries("running")
        for i in range(PUTS):
            follower.driver.ask("written", "put", "written/limit", i)
        # The subscription has one connection, unless the library multiplexes.
        used = max(1, len(follower.relay.handshakes()) - 1)
    return rows + [(f"connections for {PUTS} writes", str(used), "1")]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=int, default=10000)
    parser.add_argument("--changes", type=int, default=100)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as path, SecureCluster(path) as cluster:
        folder = pathlib.Path(path)
        small, large = Project(cluster, "small", SMALL), Project(cluster, "large", options.size)
        cluster.call("PUT", "/v1/roles/writer", dict(grants=[
            dict(environment=environment, prefix=prefix, verbs=["read", "write"])
            for environment in ("default", small.name) for prefix in ("small/", "written/")]))
        cluster.call("PUT", "/v1/service-accounts/writer", dict(roles=["writer"]))
        for language in LANGUAGES:
            rows = []
            for has_cache in False, True:
                (few, _), (many, more) = (
                    measure(project, language, folder, options.changes, has_cache, project is large)
                    for project in (small, large))
                rows += [(f"one changed {kind} of {options.size:,} beside {SMALL}"
                          + ", with a cache file" * has_cache,
                          f"{many[kind] / few[kind]:.1f} times ({many[kind]:.2f} and "
                          f"{few[kind]:.2f} ms)", "2 times") for kind in few] + more
            if "flag" in few:
                rows += start_and_puts(small, large, language, folder)
            for work, figure, goal in rows:
                print(f"| {language}: {work} | {figure} | {goal} |", flush=True)


if __name__ == "__main__":
    main()
