"""For each client library: the time from a write to the callback, and the cost of reading a value.

    sdk.py [--clients 1000] [--rounds 10]

Run each language's build.sh first. CONFMAN_BIN names the server, SDK_LANGUAGES selects languages.
The cluster has three members, with TLS and authentication. All clients of a language are in one
process on the same machine, so the times include their wait for one another.
"""
import argparse
import resource
import tempfile
import time

from lib.sdk import LANGUAGES, Driver, SecureCluster, poll


def write(cluster, timeout):
    cluster.call("PUT", "/v1/config/app/timeout", dict(value=timeout))


def await_running(cluster, count):
    poll(lambda: cluster.call("GET", "/v1/deliveries?prefix=app/&limit=1")["counts"]["running"],
         lambda running: running == count, "%d clients have acknowledged" % count)


def measure(cluster, driver, clients, rounds):
    """Returns the sorted delays in milliseconds, and the nanoseconds of one read."""
    driver.expect("config")
    driver.send("bench")
    read_ns = driver.expect("bench")["ns"]
    driver.send("clients", clients)
    driver.expect("opened")
    delays = []
    for timeout in range(2, rounds + 3):
        await_running(cluster, clients + 1)
        began_us = time.time() * 1e6
        write(cluster, timeout)
        delays += [(at - began_us) / 1000 for at in driver.expect("all", timeout=timeout)["at_us"]]
    return sorted(delays[clients:]), read_ns    # The first round only warms up.


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=10)
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as folder, SecureCluster(folder) as cluster:
        cluster.call("POST", "/v1/roles/app?action=grant",
                     dict(environment="default", prefix="app/", verbs=["read"]))
        cluster.call("PUT", "/v1/service-accounts/app", dict(roles=["app"]))
        key = cluster.call("POST", "/v1/service-accounts/app?action=key", {})["key"]
        print("| language | clients | p50 ms | p99 ms | max ms | read ns |\n" + "|---" * 6 + "|")
        for language in LANGUAGES:
            write(cluster, 1)
            driver = Driver(language, folder, dict(
                CONFMAN_ENDPOINT=cluster.urls, CONFMAN_CACERT=cluster.cert, CONFMAN_TOKEN=key,
                CONFMAN_TIMEOUT="30"))
            try:
                delays, read_ns = measure(cluster, driver, options.clients, options.rounds)
            finally:
                driver.kill()
            print("| %s | %d | %.1f | %.1f | %.1f | %.1f |" % (
                language, options.clients, delays[len(delays) // 2],
                delays[len(delays) * 99 // 100], delays[-1], read_ns), flush=True)


if __name__ == "__main__":
    main()
