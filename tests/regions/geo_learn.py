"""GeoDNS learns over an emulated WAN that a client is nearer to eu than to the default, us."""
import contextlib
import socket
import subprocess
import tempfile

from lib import wan
from lib.cluster import Member
from lib.node import confman_bin
from lib.regions import eventually


class Site(Member):
    def __init__(self, net, name, args):
        super().__init__("confman", 1, args=args)
        self.inside, self.address = net.inside(name), net.address(name)

    @property
    def endpoint(self):
        return self.address + ":2379"

    def command(self):
        return [*self.inside, confman_bin(), "server", "--name", "n1", "--data-dir", self.data,
                "--listen", self.endpoint, "--initial-cluster", "n1=%s:2380" % self.address,
                "--allow-insecure-listen", *self.args]

    def region(self, *words):
        return subprocess.run([confman_bin(), "region", *words, "--endpoint", self.endpoint],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout


def main():
    wan.isolate()
    with contextlib.ExitStack() as stack:
        net = stack.enter_context(wan.Wan({"eu1": "eu", "us1": "us"}, {("test", "us"): 100}))
        geo_map = stack.enter_context(tempfile.NamedTemporaryFile("w", buffering=1))
        geo_map.write("default us eu\nlearn\n")
        eu, us = (stack.enter_context(Site(net, name, ["--geo-map", geo_map.name]))
                  for name in ("eu1", "us1"))
        for name, site in (("eu", eu), ("us", us)):
            site.wait_ready()
            print(name, eu.region("add", name, "--peer", site.address + ":2380"), end="")
            stack.enter_context(socket.create_connection((site.address, 2379)))
        for site in (eu, us):
            eventually(lambda: "to eu, by line 2" in site.region("explain", net.address("test")))
            eventually(lambda: "to us, by line 1" in site.region("explain", "192.0.2.1"))
    print("1 passed, 0 failed")


if __name__ == "__main__":
    main()
