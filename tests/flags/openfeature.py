"""OpenFeature's own providers (npm, by the lock file in openfeature/) against one node and against
a three-node cluster; `make conformance` calls it."""
import json
import os
import subprocess
import sys

from lib import rule_table
from lib.cluster import Cluster
from lib.node import Node
from lib.npm import install

HERE = os.path.dirname(os.path.abspath(__file__))
FOLDER = os.path.join(HERE, "openfeature")

SECONDS = 120


def providers(what, endpoints):
    done = subprocess.run(["node", "providers_test.js"], cwd=FOLDER, timeout=SECONDS,
                          capture_output=True, text=True,
                          env=dict(os.environ, ENDPOINTS=",".join(endpoints),
                                   FLAGD_DEADLINE_MS="20000"))  # 500 is too short on a busy machine
    lines = done.stdout.splitlines() or ["nothing was said: " + done.stderr]
    print("openfeature, %s: %s" % (what, lines[-1]), flush=True)
    if done.returncode:
        print(done.stdout + done.stderr)
    return done.returncode != 0


def generated_rules(node):
    node.rest.post("txn", dict(changes=rule_table.CHANGES))
    flags = {flag["name"]: dict(flag["definition"], state="ENABLED")
             for flag in node.rest.get("flags?prefix=table-")["flags"]
             if "targeting" in flag["definition"]}
    cases = [case for case in rule_table.cases() if case[0] in flags]
    done = subprocess.run(["node", "rules.js"], cwd=FOLDER, timeout=SECONDS, capture_output=True,
                          text=True, input=json.dumps(dict(flags=flags, cases=cases)))
    print("generated rules, %d cases: %s" % (len(cases), done.stdout + done.stderr or "equal"))
    return bool(done.returncode or done.stdout)


def main():
    install(FOLDER, "OpenFeature's providers")
    with Node(kind="confman") as node:
        failed = providers("one node", [node.endpoint])
        failed += generated_rules(node)
    with Cluster(3, kind="confman") as cluster:
        failed += providers("three nodes", [m.endpoint for m in cluster.members.values()])
    print("%d passed, %d failed" % (3 - failed, failed))
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
