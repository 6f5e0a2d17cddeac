"""The page at /ui/ in a real browser: installs playwright-core and axe-core by their lock file when
that is new, and runs page_test.js against nodes of its own: one of them with an issuer of logins,
the demo shop, and a cluster of three.

    run.py [--pictures FOLDER] [the start of a test's name...]
"""
import hashlib
import json
import os
import subprocess
import sys
from contextlib import ExitStack, closing

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(os.path.dirname(HERE), "server"))
sys.path.insert(1, os.path.join(os.path.dirname(HERE), "cluster"))
from cluster import Cluster  # noqa: E402
from demo import shop  # noqa: E402
from issuer import Issuer  # noqa: E402
from node import Node  # noqa: E402
from oidc_test import start as oidc_node  # noqa: E402
from three_regions import three_regions  # noqa: E402

MARK = os.path.join(HERE, "node_modules", ".installed")
TEST_SECONDS = 1800


def install():
    with open(os.path.join(HERE, "package-lock.json"), "rb") as f:
        want = hashlib.sha256(f.read()).hexdigest()
    if os.path.exists(MARK):
        with open(MARK, encoding="ascii") as f:
            if f.read() == want:
                return
    done = subprocess.run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], cwd=HERE,
                          capture_output=True, text=True)
    if done.returncode:
        sys.exit("npm could not install what the page is tested with:\n" +
                 done.stdout + done.stderr)
    with open(MARK, "w", encoding="ascii") as f:
        f.write(want)


def audited():
    node = Node()
    node.args += ["--audit-log", os.path.join(node.folder, "audit")]
    return node


def main():
    arguments = sys.argv[1:]
    environment = dict(os.environ)
    if arguments[:1] == ["--pictures"]:
        environment["PICTURES"] = os.path.abspath(arguments[1])
        arguments = arguments[2:]
    install()
    issuer = Issuer()
    issuer.claims = {"sub": "ann", "groups": ["g-dev"]}

    def wanted(*names):
        return not arguments or any(x.startswith(name) or name.startswith(x)
                                    for x in arguments for name in names)

    with ExitStack() as servers:
        environment["PAGE"] = servers.enter_context(audited()).url
        if wanted("signing_in"):
            environment["PAGE_OIDC"] = servers.enter_context(closing(oidc_node(issuer))).url
        if wanted("job_", "views_"):
            environment["PAGE_SHOP"] = servers.enter_context(shop()).url
        if wanted("regions_"):
            environment["PAGE_REGIONS"] = servers.enter_context(three_regions())
        if wanted("a_frozen_member", "services_through_a_cut"):
            environment["PAGE_MEMBERS"] = json.dumps([
                {"url": m.url, "pid": m.process.pid}
                for m in servers.enter_context(Cluster(3)).members.values()])
        done = subprocess.run(["node", "page_test.js"] + arguments, cwd=HERE, env=environment,
                              timeout=TEST_SECONDS)
    sys.exit(done.returncode)


if __name__ == "__main__":
    main()
