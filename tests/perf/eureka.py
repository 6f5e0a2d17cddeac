"""What Eureka's clients ask, beside Netflix's own server as Spring Cloud starts it.

    tests/perf/eureka.py [--seconds S] [--runs N]

Needs ./confman, Debian's wrk, Maven and Java 17. 8 connections, one server after the other, after a
warm-up. Ours has each registration on its disk, theirs in its memory. per_cpu_s is what a server
answers in a second of its own processor time: on a busy machine it says more than the rate.
"""
import argparse
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
from typing import Any, Iterator

from lib import spring_apps
from lib.dns_client import Daemon
from lib.eureka import info
from lib.eureka_story import START_SECONDS
from lib.node import Node, free_port, wait_until
from lib.web import curl

CONNECTIONS, INSTANCES, NEW, WARM_SECONDS = 8, 10, 1000, 15
TICKS = os.sysconf("SC_CLK_TCK")
RATE = re.compile(r"Requests/sec:\s+([0-9.]+)")
HEAD = """
local n = 0
wrk.headers["accept"] = "application/json"
wrk.headers["content-type"] = "application/json"
"""
WORKS = {
    "heartbeat": """request = function()
  n = (n + 1) %% %d
  return wrk.format("PUT", "/eureka/apps/SHOP/h" .. n ..
    ":shop:8080?status=UP&lastDirtyTimestamp=1700000000001")
end""" % INSTANCES,
    "lookup": 'request = function() return wrk.format("GET", "/eureka/apps/SHOP") end',
    "register": """local body = [==[%s]==]
request = function()
  n = (n + 1) %% %d
  return wrk.format("POST", "/eureka/apps/LOAD", nil, (body:gsub("NUMBER", n)))
end""" % (json.dumps(dict(instance=info("load", "hNUMBER"))), NEW),
}


def cpu_s(pid: int) -> float:
    with open("/proc/%d/stat" % pid, encoding="ascii") as f:
        fields = f.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def measure(port: int, pid: int, work: str, seconds: int) -> tuple[float, float]:
    """(answers a second, answers a second of the server's processor time)"""
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        script.write(HEAD + WORKS[work])
        script.flush()
        before = cpu_s(pid)
        done = subprocess.run(
            ["wrk", "-t1", "-c%d" % CONNECTIONS, "-d%ds" % seconds, "-s", script.name,
             "http://127.0.0.1:%d" % port], capture_output=True, text=True, check=True)
    if "Non-2xx" in done.stdout:
        sys.exit("%s is refused: %s" % (work, done.stdout))
    found = RATE.search(done.stdout)
    assert found, done.stdout
    rate = float(found[1])
    return rate, rate * seconds / max(cpu_s(pid) - before, 1 / TICKS)


def fill(port: int) -> bool:
    try:
        for i in range(INSTANCES):
            body = json.dumps(dict(instance=info("shop", "h%d" % i))).encode()
            if curl("http://127.0.0.1:%d/eureka/apps/SHOP" % port, "-H",
                    "content-type: application/json", body=body).status != 204:
                return False
    except subprocess.CalledProcessError:
        return False
    return True


def run(port: int, pid: int, seconds: int, runs: int) -> Iterator[tuple[str, Any]]:
    wait_until(lambda: fill(port), 3 * START_SECONDS, "it registers")
    for work in WORKS:
        measure(port, pid, work, WARM_SECONDS)  # Java's compiler, and caches
        found = [measure(port, pid, work, seconds) for _ in range(runs)]
        yield work, [statistics.median(one[i] for one in found) for i in (0, 1)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--runs", type=int, default=3)
    told = parser.parse_args()
    if not all(shutil.which(name) for name in ("mvn", "java", "wrk")):
        print("eureka: without Maven, Java or wrk there is nothing to measure beside")
        return
    spring_apps.build()
    port = free_port()
    with Daemon(spring_apps.java("server.EurekaServer", "server.port=%d" % port,
                                 *spring_apps.SERVER, options=()), {}, lambda _: True) as theirs:
        eureka = dict(run(port, theirs.process.pid, told.seconds, told.runs))
    with Node(kind="confman") as node:
        ours = dict(run(node.port, node.process.pid, told.seconds, told.runs))
    print("%-10s %12s %12s %6s %12s %12s %6s" % (
        "", "confman/s", "eureka/s", "ratio", "per_cpu_s", "per_cpu_s", "ratio"))
    for work, (rate, each) in ours.items():
        print("%-10s %12.0f %12.0f %6.1f %12.0f %12.0f %6.1f" % (
            work, rate, eureka[work][0], rate / eureka[work][0], each, eureka[work][1],
            each / eureka[work][1]))


if __name__ == "__main__":
    main()
