"""The web UI in Chromium: runs the tests of page_test.js against servers of its own.

PICTURES names a folder for screenshots. PAGE_TESTS selects tests by the starts of their names.
"""
import json
import os
import subprocess
from contextlib import ExitStack, closing

import pytest

from lib import oidc
from lib.cluster import Cluster
from lib.consul import consul_node
from lib.issuer import Issuer
from lib.machines import PASSWORD, Site
from lib.node import confman_bin
from lib.npm import install
from lib.projects import Team, enable_auth
from lib.seal import sealed_node
from web.certifying import certifying
from web.demo import shop
from web.roles import three_members
from web.rotating import rotating
from web.static_site import static_site
from web.three_regions import three_regions
from web.upgraded import upgraded

HERE = os.path.dirname(os.path.abspath(__file__))
SELECTED = os.environ.get("PAGE_TESTS", "").split()


def wanted(*names):
    return not SELECTED or any(x.startswith(name) or name.startswith(x)
                               for x in SELECTED for name in names)


def audited(node):
    node.args += ["--audit-log", os.path.join(node.folder, "audit")]
    return node


@pytest.mark.timeout(7200)  # page_test.js gives each of its tests a shorter deadline
def test_web_ui():
    install(HERE, "Playwright and axe")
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
        done = subprocess.run(["node", "page_test.js", *SELECTED], cwd=HERE, env=environment)
    assert done.returncode == 0
