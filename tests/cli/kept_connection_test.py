"""A command keeps its connection and its login between requests, and asks only for what it
needs."""
import os
import re
import subprocess
import unittest

from lib.node import confman_bin, confman_only, free_port, wait_until
from lib.projects import FLAG, ProjectTest, add_user
from lib.round_trips import counted
from lib.seal import sealed_node
from lib.verbs import Fixture, verbs

IN_DEV = ("-e", "dev", "--project", "shop")
STRIDE = 5  # With 1, all samples run.
# These also ask without a login, or at another member.
MIXED = ("doctor", "snapshot save", "seal status", "alarm list", "member lead")
DEVELOPER = "shop-developer:pw"


def counters(rest, *names):
    text = rest.get("/metrics")
    return [int(re.findall(r"^confman_%s_total (\d+)" % name, text, re.M)[0]) for name in names]


@confman_only
class ManyVerbs(unittest.TestCase):
    def test_one_connection_and_one_login(self):
        node = self.enterContext(sealed_node(args=("--bcrypt-cost", "4")))
        fixture, table = Fixture(node).populate(), verbs()
        fixture.output("auth enable")
        root = node.rest.using(token=node.rest.login("root", "p"))
        before, more = counters(root, "connections_accepted", "logins"), {}
        for i, (name, words) in enumerate(fixture.samples(table).items()):
            if name == "auth disable":
                break
            if i % STRIDE and name not in MIXED:
                continue
            done = fixture.run([*words, "--user", "root:p", *["--yes"] * table[name].yes])
            after = counters(root, "connections_accepted", "logins")
            connections, logins = after[0] - before[0] - 1, after[1] - before[1]
            # To explain some refusals, a command asks for the server's release. `member lead` goes
            # on to the address that the leader advertises.
            if connections > 1 + (done.returncode != 0 or name == "member lead") or logins > 1:
                more[name] = connections, logins
            before = after
        self.assertEqual(more, {})


@confman_only
class InAProject(ProjectTest):
    def traffic(self, *words, status=0, more_endpoints="", cut_at=None, **options):
        """Returns the command's traffic and its output."""
        with counted(self.node.port, cut_at=cut_at) as traffic:
            env = dict(CONFMAN_ENDPOINT=traffic.endpoint + more_endpoints)
            return traffic, self.node.cli.expect(status, *words, env=env, **options).output

    def test_commands_with_several_requests(self):
        others = ",127.0.0.1:%d" % free_port()  # With them, a command probes its member first.
        self.shop.rest["developer"].set_config("shop/a", 0, "dev")
        file = os.path.join(self.node.folder, "a")
        client = self.enterContext(subprocess.Popen(
            [confman_bin(), "run", "--endpoint", self.node.endpoint, "--file", "shop/a=" + file,
             "--token", self.shop.tokens["dev"]]))
        self.addCleanup(client.terminate)
        wait_until(lambda: os.path.exists(file), 60, "the rollout's client")
        for line in ("config set a 1", "config list", "config document", "flag list", "export",
                     "draft list", "rollout start a 2 --waves all --bake 0s --wait"):
            for more in "", others:
                with self.subTest(line, endpoints=more):
                    logins = counters(self.root, "logins")[0]
                    words = line.replace(" 2 ", " %d " % (2 + len(more))).split()
                    words += IN_DEV[2:] if "draft" in line else IN_DEV
                    traffic, _ = self.traffic(*words, user=DEVELOPER, more_endpoints=more)
                    self.assertEqual(len(traffic.sent), 1)
                    self.assertLessEqual(counters(self.root, "logins")[0] - logins, 1)

    def test_a_write_takes_two_requests_and_reads_only_its_project(self):
        for name in "bakery", "shop-two":
            self.root.put("projects/" + name, dict(environments=["dev"]))
            self.root.post("projects/%s/members" % name, dict(user="shop-owner", role="viewer"))
        traffic, _ = self.traffic("config", "set", "b", "1", *IN_DEV, user="shop-owner:pw")
        self.assertEqual(traffic.requests(), 2)
        self.assertNotRegex(traffic.received, b"bakery|shop-two")
        _, output = self.traffic("config", "set", "b", "1", "-e", "dev", "--project", "shop-tw",
                                 user="shop-owner:pw", status=1)
        self.assertIn('check whether you mean "shop-two"', output)

    def test_a_wrong_password_is_tried_once(self):
        add_user(self.root, "forgetful")
        before = counters(self.root, "logins_failed")[0]
        _, output = self.traffic("config", "set", "c", "1", *IN_DEV, user="forgetful:no", status=1)
        self.assertEqual(output.count("invalid user ID or password"), 1, output)
        self.assertEqual(counters(self.root, "logins_failed")[0] - before, 1)

    def test_a_write_whose_connection_breaks_is_not_repeated(self):
        traffic, _ = self.traffic("config", "set", "d", "only-once", *IN_DEV, user=DEVELOPER,
                                  more_endpoints="," + self.node.endpoint, cut_at=b"only-once",
                                  status=3)
        self.assertEqual(len(traffic.sent), 1)
        self.assertEqual(self.root.get("config/shop/d?environment=dev")["version"], 1)

    def test_completion_asks_for_its_prefix(self):
        developer = self.shop.rest["developer"]
        for name in "lime", "mango", "melon", "nut":
            developer.set_config("shop/" + name, 1, "dev")
            developer.put("flags/shop.%s?environment=dev" % name, FLAG)
            for path, body in (("projects/%s", dict(environments=["dev"])),
                               ("users/%s", dict(roles=[])),
                               ("roles/%s", dict(grants=[])),
                               ("service-accounts/%s", dict(roles=[])),
                               ("environments/%s", {}), ("guards/%s", dict(approvals=1)),
                               ("schemas/%s", dict(type="number")),
                               ("secrets/%s", dict(data=dict(a="1"))),
                               ("secrets/db/%s", dict(data=dict(a="1")))):
                self.root.put(path % ("x-" + name), body)
            self.root.register("x-" + name, host="127.0.0.1", port=1)
        tokens = dict(member=self.shop.tokens["developer"], root=self.node.rest.login("root"))
        lines = [("member", "%s get -e dev --project shop m" % kind) for kind in ("config", "flag")]
        lines += [("root", words + " x-m") for words in (
            "project show", "user get", "role get", "service-account show", "environment get",
            "guard get", "schema get", "secret get", "service list")]
        for who, line in [*lines, ("root", "secret get db/x-m")]:
            with self.subTest(line), counted(self.node.port) as traffic:
                env = dict(CONFMAN_ENDPOINT=traffic.endpoint, CONFMAN_TOKEN=tokens[who])
                offers = self.node.cli.must("__complete", *line.split(), env=env).split()
                begun = line.split()[-1]
                self.assertEqual([word for word in offers if ":" not in word and "/" not in
                                  word[len(begun):]], [begun + "ango", begun + "elon"])
                self.assertNotRegex(traffic.received, b"lime|nut")
