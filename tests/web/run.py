"""The web UI in Chromium: runs the tests of page_test.js against servers of its own.

PICTURES names a folder for screenshots. No test starts after the time CONFMAN_DEADLINE.
"""
import argparse
import json
import os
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
from lib.seal import sealed_node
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
    """The names of the tests that the command line asks for."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", help="starts of names, or files of tests")
    parser.add_argument("--skip", nargs="*", default=[], help="starts of names")
    parser.add_argument("--share", type=int, choices=SHARES, help="this quarter of the files")
    options = parser.parse_args()
    tests = json.loads(subprocess.check_output(["node", "page_test.js", "--list"], cwd=HERE))
    files = set(map(os.path.basename, options.only))
    return [name for name, file in tests.items()
            if (not options.only or file in files or name.startswith(tuple(options.only)))
            and not name.startswith(tuple(options.skip))
            and options.share in (None, SHARES[zlib.crc32(file.encode()) % len(SHARES)])]


def audited(node):
    node.args += ["--audit-log", os.path.join(node.folder, "audit")]
    return node


def main():
    def wanted(*starts):
        return any(name.startswith(starts) for name in selected)

    os.environ.update(CONFMAN_SPARSE_LOG="1", CONFMAN_BCRYPT_COST="4")
    install(HERE, "Playwright and axe")
    selected = select()
    environment = dict(os.environ)
    if environment.get("PICTURES"):
        environment["PICTURES"] = os.path.abspath(environment["PICTURES"])
    issuer = Issuer()
    issuer.claims = {"sub": "ann", "groups": ["g-dev"]}
    with ExitStack() as servers:
        node = servers.enter_context(audited(consul_node()))
        environment.update(PAGE=node.url, PAGE_CONSUL=node.consul)
        if wanted("role_"):
            environment["PAGE_ROLES"] = json.dumps(servers.enter_context(three_members()))
        if wanted("signing_in"):
            environment["PAGE_OIDC"] = servers.enter_context(closing(oidc.start(issuer))).url
        if wanted("job_", "views_", "project_"):
            environment["PAGE_SHOP"] = servers.enter_context(shop()).url
        if wanted("first_week"):
            teams = servers.enter_context(audited(sealed_node(args=("--bcrypt-cost", "4"))))
            root = enable_auth(teams)
            for name in ("cli", "web"):
                team = Team(root, name)
                for place in ("staging", "prod"):
                    team.publish(dict(key=name + "/workers", environment=place, value=4))
            environment["PAGE_TEAMS"] = json.dumps({"url": teams.url, "binary": confman_bin()})
        if wanted("notifications_"):
            notifying = servers.enter_context(sealed_node(args=("--bcrypt-cost", "4")))
            Team(enable_auth(notifying), "shop")
            environment["PAGE_NOTIFY"] = notifying.url
        if wanted("outcomes_"):
            judging = servers.enter_context(sealed_node(args=(
                "--bcrypt-cost", "4", "--rollout-step-ms", "50",
                "--outcome-interval-ms", "100", "--auth-token-ttl", "7200")))
            environment["PAGE_OUTCOMES"] = json.dumps({
                "url": judging.url, "tokens": Team(enable_auth(judging), "shop").tokens})
        if wanted("rotation_"):
            environment["PAGE_ROTATION"] = servers.enter_context(rotating())
        if wanted("certificates_"):
            environment["PAGE_PKI"] = json.dumps(servers.enter_context(certifying()))
        if wanted("flags_report_a_split"):
            environment["PAGE_UPGRADED"] = servers.enter_context(upgraded())
        if wanted("regions_"):
            environment["PAGE_REGIONS"] = servers.enter_context(three_regions())
        if wanted("manual_site"):
            environment["PAGE_SITE"] = servers.enter_context(static_site())
        if wanted("joining_", "first_steps"):
            site = servers.enter_context(Site())
            first = site.machine("first")
            first.init()
            token = first.start().token("--uses", "2")
            for machine in site.machine("second"), site.machine("third"):
                machine.join(token)
                machine.start()
            environment["PAGE_INIT"] = json.dumps({"url": first.endpoint, "password": PASSWORD,
                                                   "binary": confman_bin()})
        if wanted("a_frozen_member", "services_through_a_cut"):
            environment["PAGE_MEMBERS"] = json.dumps([
                {"url": m.url, "pid": m.process.pid}
                for m in servers.enter_context(Cluster(3)).members.values()])
        return subprocess.call(["node", "page_test.js", *selected], cwd=HERE, env=environment)


if __name__ == "__main__":
    sys.exit(main())
