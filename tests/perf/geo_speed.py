"""DNS answers a second of server CPU, for a local name and for a GeoDNS name with a client subnet
and a map of 50,000 networks. Takes CONFMAN_BIN; needs Debian's dnsperf."""
import os
import re
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../server"))
from lookups import command, cpu_seconds
from regions import Federation, eventually

SUBNET = "8:000118000a0102"     # the EDNS option for 10.1.2.0/24


def rate(region, name):
    with tempfile.NamedTemporaryFile("w", buffering=1) as questions:
        questions.write(name + " A\n")
        before = cpu_seconds(region.door.process.pid)
        out = subprocess.check_output(command(region.dns, questions.name, 3) + ["-E", SUBNET])
    spent = cpu_seconds(region.door.process.pid) - before
    return int(re.findall(rb"NOERROR (\d+)", out)[0]) / spent


def main():
    with tempfile.NamedTemporaryFile("w", buffering=1) as geo_map:
        geo_map.write("default eu us\n" + "".join(
            "10.%d.%d.0/24 %s\n" % (i >> 8, i & 255, ("us", "eu")[i % 2]) for i in range(50000)))
        with Federation(eu=1, us=1, args=["--geo-map", geo_map.name]) as federation:
            eu, us = federation.join()
            for i in range(6):
                (eu, us)[i % 2].do("POST", "register", dict(
                    service="web", host="192.0.2.%d" % (i + 1), port=80, ttl_s=3600))
            eventually(lambda: len(eu.get("services/web?region=*")) == 6)
            for _ in range(3):
                plain, geo = rate(eu, "web.service.eu.consul"), rate(eu, "web.geo.consul")
                print("local %.0f, GeoDNS %.0f: %.2f" % (plain, geo, geo / plain))


if __name__ == "__main__":
    main()
