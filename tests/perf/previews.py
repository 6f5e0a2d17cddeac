"""What many preview environments cost: 300 projects with 30 each, against one each.

    tests/py tests/perf/previews.py [--rounds R] [--projects P]

Each preview has a key and an override. The two servers take turns, and each figure is the median
CPU time of the server in R rounds. The exit status is 1 if a ratio is above 2.
"""
import argparse
import contextlib
import statistics
import sys

from lib.projects import enable_auth
from lib.seal import sealed_node
from projects import bearer, cpu_ms, cpu_ms_each, send  # type: ignore[attr-defined]

SIZES, RATIO_MAX, ADDED = (1, 30), 2, 30
PREVIEW = dict(parent="staging", ttl_s=86400)


class Site:
    def __init__(self, stack, projects, previews):
        self.node = stack.enter_context(sealed_node(args=("--auth-token-ttl", "3600")))
        self.names = ["team-%d" % i for i in range(projects)]
        self.keys, self.ci = {}, {}
        for name in self.names:
            self.add_project(name, previews)
        self.root = enable_auth(self.node)

    def add_project(self, name, previews):
        rest, path = self.node.rest, "projects/" + name
        rest.put(path, dict(review=["prod"]))
        rest.put("secrets/staging/db?namespace=" + name, dict(data=dict(password="p")))
        rest.set_config(name + "/db", "${secret:%s/@env/db#password}" % name, "staging")
        rest.set_config(name + "/workers", 8, "staging")
        self.ci[name] = rest.post(path + "/keys", dict(role="ci"))["key"]
        for i in range(previews):
            rest.post(path + "/environments", dict(PREVIEW, name="pr-%d" % i))
            rest.set_config(name + "/url", "x", "%s.pr-%d" % (name, i))
            self.keys[name] = rest.post(path + "/keys", dict(environment="pr-%d" % i))["key"]

    def read(self):
        """An application in a preview reads an inherited config."""
        return cpu_ms_each(self.node, [
            ("GET", "/v1/config/%s/workers" % name, {}, bearer(self.keys[name]))
            for name in self.names * (6000 // len(self.names))])

    def load(self):
        """It reads all its configs, with an inherited secret."""
        return cpu_ms_each(self.node, [("GET", "/v1/document", {}, bearer(self.keys[name]))
                                       for name in self.names * (1500 // len(self.names))])

    def create(self):
        """CI adds one more preview with its key, and the application reads for the first time."""
        names = self.names[:ADDED]

        def work():
            for name in names:
                ci, path = self.root.using(token=self.ci[name]), "projects/" + name
                ci.post(path + "/environments", dict(PREVIEW, name="new"))
                key = ci.post(path + "/keys", dict(environment="new"))["key"]
                assert self.root.get("config/%s/workers" % name, token=key)["value"] == 8
        used = cpu_ms(self.node, work) / len(names)
        send(self.node, [("DELETE", "/v1/projects/%s/environments?name=new" % name, {},
                          bearer(self.ci[name])) for name in names])
        return used


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--projects", type=int, default=300)
    options, worst = parser.parse_args(), 0
    with contextlib.ExitStack() as stack:
        sites = [Site(stack, options.projects, size) for size in SIZES]
        print("%-8s %10s %10s %6s" % ("", *("ms with %d" % size for size in SIZES), "ratio"))
        for work in "read", "load", "create":
            few, many = map(statistics.median, zip(*(
                [getattr(site, work)() for site in sites] for _ in range(options.rounds))))
            worst = max(worst, many / few)
            print("%-8s %10.3f %10.3f %6.2f" % (work, few, many, many / few), flush=True)
    sys.exit(worst > RATIO_MAX)


if __name__ == "__main__":
    main()
