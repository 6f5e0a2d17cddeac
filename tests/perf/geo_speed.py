"""DNS answers a second of server CPU: for a local name on a server without a map, and for a GeoDNS
name on one with a map of 50,000 networks. Each question has a random client subnet. The two take
turns, and the figures are medians. Takes CONFMAN_BIN; needs Debian's dnsperf and dnspython."""
import random
import re
import statistics
import subprocess
import tempfile

import dns.edns
import dns.message

from lib.regions import Federation, eventually

from lookups import command

NETWORKS, QUESTIONS, TURNS, SECONDS = 50000, 20000, 61, 0.15


def network(i):
    return "10.%d.%d.0" % (i >> 8, i & 255)


def write_questions(path, name):
    """In the form of a TCP stream, which dnsperf reads with -B."""
    with open(path, "wb") as f:
        for i in random.Random(1).sample(range(NETWORKS), QUESTIONS):
            subnet = dns.edns.ECSOption(network(i), 24)
            wire = dns.message.make_query(name, "A", options=[subnet]).to_wire()
            f.write(len(wire).to_bytes(2, "big") + wire)
    return path


def cpu_seconds(pid):
    with open("/proc/%d/schedstat" % pid, encoding="ascii") as f:
        return int(f.read().split()[0]) / 1e9


def rate(region, questions):
    before = cpu_seconds(region.door.process.pid)
    out = subprocess.check_output(command(region.dns, questions, SECONDS) + ["-B"])
    spent = cpu_seconds(region.door.process.pid) - before
    return int(re.findall(rb"NOERROR (\d+)", out)[0]) / spent


def with_instances(federation):
    eu, us = federation.join()
    for i in range(6):
        (eu, us)[i % 2].do("POST", "register", dict(
            service="web", host="192.0.2.%d" % (i + 1), port=80, ttl_s=3600))
    eventually(lambda: len(eu.get("services/web?region=*")) == 6)
    return eu


def main(folder):
    with open(folder + "/map", "w", encoding="ascii") as f:
        f.write("default eu us\n" + "".join(
            "%s/24 %s\n" % (network(i), ("us", "eu")[i % 2]) for i in range(NETWORKS)))
    with Federation(eu=1, us=1) as without, \
            Federation(eu=1, us=1, args=["--geo-map", f.name]) as mapped:
        runs = [(with_instances(without), write_questions(folder + "/a", "web.service.consul")),
                (with_instances(mapped), write_questions(folder + "/b", "web.geo.consul"))]
        plain, geo = zip(*([rate(*run) for run in runs] for _ in range(TURNS)))
    low, median, high = statistics.quantiles([g / p for p, g in zip(plain, geo)])
    print("without a map %.0f, GeoDNS %.0f: %.2f (quartiles %.2f and %.2f)" % (
        statistics.median(plain), statistics.median(geo), median, low, high))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(temporary)
