"""What a disabled service account and a busy user can no longer do, and what the command line says
about users, environments and guards."""
import http.client
import json
import os
import signal
import subprocess
import unittest

import pytest

from lib.fleet import QUICK, SECONDS, ask
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.pipelined import pipelined
from lib.seal import write_private

OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


@confman_only
class AccountLimitsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node(args=[*QUICK, "--bcrypt-cost", "4"])
        cls.node.start()
        cls.addClassCleanup(cls.node.close)
        grants = [{"environment": "default", "prefix": "", "verbs": ["write"]}]
        ask(cls.node.endpoint, "PUT", "/v1/roles/dev", {"grants": grants})
        for user in ("root", "dev"):
            ask(cls.node.endpoint, "PUT", "/v1/users/" + user, {"roles": [user]})
            ask(cls.node.endpoint, "POST", f"/v1/users/{user}?action=password", {"password": "pw"})
        assert ask(cls.node.endpoint, "POST", "/v3/auth/enable", {})[0] == 200

    def call(self, method, path, body=None, code=None, user="root", **headers):
        status, answer, _ = ask(self.node.endpoint, method, "/v1/" + path, body, user=user,
                                **headers)
        self.assertEqual(answer["code"] if status >= 400 else None, code, answer)
        return answer

    def cli(self, *args, status=0, user="root:pw", stdin=""):
        """Returns standard error."""
        done = subprocess.run([confman_bin(), *args, "--endpoint", self.node.endpoint, "--user",
                               user], capture_output=True, text=True, input=stdin, timeout=SECONDS)
        self.assertEqual(done.returncode, status, done)
        return done.stderr

    def login(self, user):
        token = self.call("POST", "login", {"user": user, "password": "pw"}, user=None)["token"]
        return {"authorization": "Bearer " + token}

    def account(self, name):
        """Returns the arguments of `call` that authenticate as a new account, by password."""
        self.call("PUT", "service-accounts/" + name, {"roles": ["dev"]})
        self.call("POST", f"users/service:{name}?action=password", {"password": "pw"})
        return dict(self.login("service:" + name), user=None)

    def disable(self, name, disabled=True):
        self.call("PUT", "service-accounts/" + name, {"roles": ["dev"], "disabled": disabled})

    def test_a_disabled_account_with_another_credential(self):
        account = self.account("ci")
        self.disable("ci")
        self.call("PUT", "config/a", {"value": 1}, "permission_denied", **account)
        self.call("GET", "config", None, "permission_denied", **account)
        self.assertEqual(ask(self.node.endpoint, "POST", "/v3/lease/grant", {"TTL": 9},
                             **account)[0], 403)
        self.disable("ci", False)
        self.call("PUT", "config/a", {"value": 1}, **account)

    def test_the_rollout_of_a_disabled_account(self):
        account = self.account("deploy")
        self.call("PUT", "flags/beta", OFF)
        plan = {"changes": [{"kind": "flag", "key": "beta", "value": dict(OFF, kill=False)}],
                "waves": [{}], "bake_s": 0, "gates": [{"person": 1}]}
        path = "rollouts/%d" % self.call("POST", "rollouts", plan, **account)["id"]
        self.disable("deploy")
        self.call("POST", path + ":approve", {})
        wait_until(lambda: "may no longer write" in self.call("GET", path).get("why", ""), SECONDS,
                   "the rollout is held")
        self.disable("deploy", False)
        wait_until(lambda: self.call("GET", path)["state"] == "done", SECONDS, "its end")

    @pytest.mark.check
    def test_the_batch_of_a_disabled_account(self):
        account = self.account("loader")
        values = {f"k{n}": n for n in range(10000)}
        (_, started), disabled = pipelined(
            self.node,
            ("POST", "/v1/import?format=json&prefix=b/&wait=false", values,
             {"authorization": account["authorization"]}),
            ("PUT", "/v1/service-accounts/loader", {"roles": ["dev"], "disabled": True},
             self.login("root")))
        self.assertEqual(disabled[0], 200, disabled)
        path = "batches/%d" % started["id"]
        wait_until(lambda: self.call("GET", path)["state"] != "running", SECONDS, "the batch ends")
        self.assertEqual(self.call("GET", path)["state"], "stopped")

    def test_one_user_gets_half_of_the_imports(self):
        links = []
        for headers in [self.login("dev")] * 12 + [self.login("root")]:
            link = http.client.HTTPConnection(self.node.endpoint, timeout=SECONDS)
            self.addCleanup(link.close)
            link.request("GET", "/v1/me", headers=headers)
            link.getresponse().read()
            links.append((link, headers))
        # The stopped server finds all requests at once, so none ends before the last begins.
        os.kill(self.node.process.pid, signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, self.node.process.pid, os.WSTOPPED)
            body = json.dumps({f"k{n}": n for n in range(130)})
            for n, (link, headers) in enumerate(links):
                link.request("POST", f"/v1/import?format=json&prefix=i{n}/", body, headers)
        finally:
            os.kill(self.node.process.pid, signal.SIGCONT)
        statuses = [link.getresponse().status for link, _ in links]
        self.assertEqual((sorted(statuses[:12]), statuses[12]), ([200] * 8 + [429] * 4, 200))

    def test_no_password_excludes_a_password_file(self):
        path = self.node.folder + "/new-password"
        write_private(path, "pw")
        self.assertIn("--no-password", self.cli("user", "add", "both", "--no-password",
                                                "--new-password-file", path, status=2))

    def test_a_password_that_cannot_be_stored(self):
        self.cli("user", "add", "cert", "--no-password")
        self.assertIn("cannot get one", self.cli("user", "passwd", "cert:pw", status=1))
        self.call("POST", "users/cert?action=password", {"password": "pw"}, "permission_denied",
                  user="dev")
        status, answer, _ = ask(self.node.endpoint, "POST", "/v3/auth/user/changepw",
                                {"name": "cert", "password": "pw"}, **self.login("root"))
        self.assertEqual((status, "cannot get one" in answer["message"]), (400, True), answer)

    def test_a_name_with_a_colon(self):
        self.cli("user", "add", "service:pw")
        self.call("PUT", "service-accounts/web", {"roles": ["dev"]})
        self.cli("user", "passwd", "service:web:a:b")
        self.call("POST", "login", {"user": "service:web", "password": "a:b"}, user=None)
        self.cli("user", "passwd", "service:web", status=2)     # There is no terminal to ask on.
        self.login("service")

    def test_a_wrong_password_is_reported_once(self):
        said = self.cli("config", "set", "a", "1", user="dev:wrong", status=1)
        self.assertEqual(said.count("authentication failed"), 1, said)

    def test_deleting_a_parent_by_force(self):
        self.cli("environment", "set", "mid", "--parent", "default")
        self.cli("environment", "set", "leaf", "--parent", "mid")
        self.assertIn("--force", self.cli("environment", "delete", "mid", status=1))
        self.cli("environment", "delete", "mid", "--force")

    def test_mistyped_names(self):
        self.cli("environment", "set", "prod", "--parent", "base")
        for name, noted in (("prod", False), ("base", False), ("prd", True)):
            for said in (self.cli("role", "grant", "qa", "-e", name, "--verbs", "read"),
                         self.cli("guard", "set", "pay/", stdin='{"environments": ["%s"]}' % name)):
                self.assertEqual(f"environment {name} does not exist" in said, noted, said)
        self.assertIn("covers only the key pay", self.cli("guard", "set", "pay", stdin="{}"))
