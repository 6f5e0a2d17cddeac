"""The web UI in Chromium: runs the tests of page_test.js against servers of its own.

PICTURES names a folder for screenshots. No test starts after the time CONFMAN_DEADLINE.
"""
import argparse
import json
import os
import pathlib
import subprocess
import sys
import zlib
from contextlib import ExitStack, closing

from lib import oidc
from lib.cluster import Cluster
from lib.consul import consul_node
from lib.issuer import Issuer
from lib.machines import PASSWORD, Site
from lib.node import confman_bin
from lib.npm import install
from lib.projects import Team, enable_auth
from lib.seal import make_key, sealed_node
from steps.table import SHARES
from web.certifying import certifying
from web.demo import shop
from web.roles import three_members
from web.rotating import rotating
from web.static_site import static_site
from web.three_regions import three_regions
from web.upgraded import upgraded

HERE = os.path.dirname(os.path.abspath(__file__))


def select():
    """The tests that the command line asks for, and the file of each."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", help="starts of names, or files of tests")
    parser.add_argument("--skip", nargs="*", default=[], help="starts of names")
    parser.add_argument("--share", type=int, choices=SHARES, help="this quarter of the files")
    options = parser.parse_args()
    tests = json.loads(subprocess.check_output(["node", "page_test.js", "--list"], cwd=HERE))
    for start in options.only:
        if not start.endswith(".js") and not any(name.startswith(start) for name in tests):
            parser.error(f"no test's name starts with {start}")
    files = set(map(os.path.basename, options.only))
    return {name: file for name, file in tests.items()
            if (not options.only or file in files or name.startswith(tuple(options.only)))
            and not name.startswith(tuple(options.skip))
            and options.share in (None, SHARES[zlib.crc32(file.encode()) % len(SHARES)])}


def audited(node):
    node.args += ["--audit-log", os.path.join(node.folder, "audit")]
    return node


def main():
    os.environ.update(CONFMAN_SPARSE_LOG="1", CONFMAN_BCRYPT_COST="4")
    install(HERE, "Playwright and axe")
    selected = select()
    # A server is started only if a selected file uses it.
    source = "".join(pathlib.Path(HERE, file).read_text() for file in set(selected.values()))
    environment = dict(os.environ)
    if environment.get("PICTURES"):
        environment["PICTURES"] = os.path.abspath(environment["PICTURES"])
    issuer = Issuer()
    issuer.claims = {"sub": "ann", "groups": ["g-dev"]}
    with ExitStack() as servers:
        node = audited(consul_node())
        if "secrets_are_revealed_for_a_reason" not in selected:     # which creates the seal
            node.args += ["--seal-key-file", make_key(node.folder)]
        servers.enter_context(node)
        environment.update(PAGE=node.url, PAGE_CONSUL=node.consul)
        if "roles.js" in source:
            environment["PAGE_ROLES"] = json.dumps(servers.enter_context(three_members()))
        if "PAGE_OIDC" in source:
            environment["PAGE_OIDC"] = servers.enter_context(closing(oidc.start(issuer))).url
        if "openShop" in source:
            environment["PAGE_SHOP"] = servers.enter_context(shop()).url
        if "PAGE_TEAMS" in source:
            teams = servers.enter_context(audited(sealed_node(args=("--bcrypt-cost", "4"))))
            root = enable_auth(teams)
            for name in ("cli", "web"):
                team = Team(root, name)
                for place in ("staging", "prod"):
                    team.publish(dict(key=name + "/workers", environment=place, value=4))
            environment["PAGE_TEAMS"] = json.dumps({"url": teams.url, "binary": confman_bin()})
        if "PAGE_NOTIFY" in source:
            notifying = servers.enter_context(sealed_node(args=("--bcrypt-cost", "4")))
            Team(enable_auth(notifying), "shop")
            environment["PAGE_NOTIFY"] = notifying.url
        if "PAGE_OUTCOMES" in source:
            judging = servers.enter_context(sealed_node(args=(
                "--bcrypt-cost", "4", "--rollout-step-ms", "50",
                "--outcome-interval-ms", "100", "--auth-token-ttl", "7200")))
            environment["PAGE_OUTCOMES"] = json.dumps({
                "url": judging.url, "tokens": Team(enable_auth(judging), "shop").tokens})
        if "PAGE_ROTATION" in source:
            environment["PAGE_ROTATION"] = servers.enter_context(rotating())
        if "PAGE_PKI" in source:
            environment["PAGE_PKI"] = json.dumps(servers.enter_context(certifying()))
        if "PAGE_UPGRADED" in source:
            environment["PAGE_UPGRADED"] = servers.enter_context(upgraded())
        if "PAGE_REGIONS" in source:
            environment["PAGE_REGIONS"] = servers.enter_context(three_regions())
        if "PAGE_SITE" in source:
            environment["PAGE_SITE"] = servers.enter_context(static_site())
        if "PAGE_INIT" in source:
            site = servers.enter_context(Site())
            first = site.machine("first")
            first.init()
            token = first.start().token("--uses", "2")
            for machine in site.machine("second"), site.machine("third"):
                machine.join(token)
                machine.start()
            environment["PAGE_INIT"] = json.dumps({"url": first.endpoint, "password": PASSWORD,
                                                   "binary": confman_bin()})
        if "PAGE_MEMBERS" in source:
            environment["PAGE_MEMBERS"] = json.dumps([
                {"url": m.url, "pid": m.process.pid}
                for m in servers.enter_context(Cluster(3)).members.values()])
        return subprocess.call(["node", "page_test.js", *selected], cwd=HERE, env=environment)


if __name__ == "__main__":
    sys.exit(main())
