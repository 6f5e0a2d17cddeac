"""The audit log's sentences, its search by name and project, its outputs, and --audit-required."""
import contextlib
import json
import os
import socket
import subprocess
import urllib.request

from lib import oidc
from lib.issuer import Issuer
from lib.node import confman_only, wait_until
from lib.projects import FLAG, ProjectTest, Team, add_user
from lib.seal import sealed_node
from lib.vault_servers import Client, Confman

P, DEV = "--project shop -e prod", "--project shop -e dev"
# Who runs a command, and the rows that it adds on a terminal. N stands for a number.
STORY = f"""
developer config set workers 4 {DEV} > shop-developer set config shop/workers in dev
developer config delete workers {DEV} > shop-developer deleted config shop/workers in dev
developer config set workers 5 {P} --dry-run > previewed: set config shop/workers in prod
developer config set workers 5 {P} --draft > shop-developer proposed draft N: config shop/workers
viewer draft approve ID > shop-viewer was refused: approve draft N: config shop/workers in prod
approver draft approve ID > shop-approver approved draft N: config shop/workers in prod
ci draft publish ID > published draft N: config shop/workers in prod, proposed by shop-developer, \
approved by shop-approver
developer import many.json {DEV} > imported 300 configs below shop/ in dev
developer promote k1 --from dev --to staging --project shop > promoted config shop/k1 in staging
developer rollback 1 k1 {DEV} > shop-developer rolled back config shop/k1 in dev
developer config set k2 7 {DEV} --rollout > started rollout N: config shop/k2 in dev
developer rollout pause ID > shop-developer paused rollout N: config shop/k2 in dev
viewer rollout resume ID > shop-viewer was refused: resume rollout N: config shop/k2 in dev
developer rollout resume ID > shop-developer resumed rollout N: config shop/k2 in dev
developer rollout abort ID > shop-developer aborted rollout N: config shop/k2 in dev
developer config set k3 7 {DEV} --rollout > started rollout N: config shop/k3 in dev
developer rollout next ID > shop-developer advanced rollout N: config shop/k3 in dev
developer config set k4 7 {DEV} --rollout > started rollout N: config shop/k4 in dev
root config set k4 8 {DEV} --now > root set config shop/k4 in dev
developer flag disable beta {DEV} > shop-developer switched off flag shop.beta in dev
developer secret put db password=hunter2 {DEV} > set secret shop/dev/db in dev, version 1
developer secret get db {DEV} > shop-developer read secret shop/dev/db in dev, version 1
viewer secret get db {DEV} > shop-viewer was refused: read secret shop/dev/db in dev
owner project member add shop ann --as viewer > shop-owner granted role viewer@shop to ann
viewer project member remove shop ann > shop-viewer was refused: remove project member ann
root role grant dev pay/ --verbs write -e dev > permissions of role dev: read, write on pay/ in dev
root role revoke dev pay/ --verbs write -e dev > revoked permissions of role dev: write on pay/
root user grant-role ann dev > root granted role dev to ann
root environment set qa --parent dev > root set environment qa
root put a\x1bb 1 > root set key "a?b"
"""


class SentenceTest(ProjectTest):
    args = ("--audit-log", "/dev/stdout")       # The server's standard output is its log file.

    def search(self, query, client=None):
        """Leaves out the server's own actions, such as holding another test's rollout."""
        items = (client or self.root).get("audit?limit=1000&" + query)["items"]
        return [item for item in items if not item["summary"].startswith("confman ")]

    def test_a_terminal_folds_repeated_logins(self):
        add_user(self.root, "often")
        for _ in range(5):
            self.root.login("often")
        cli = self.node.cli.using(token=self.root.login("root"))
        seen = cli.on_terminal("audit", "--by", "often")
        self.assertIn(seen.count("often logged in"), (1, 2))     # A new minute may have begun.
        self.assertIn("repeated logins", seen)
        self.assertEqual(cli.must("audit", "--by", "often").count("often logged in"), 5)

    def test_each_action_is_one_row(self):
        tokens = dict(self.shop.tokens, root=self.root.login("root"))
        add_user(self.root, "ann")
        self.root.put("flags/shop.beta?environment=dev", FLAG)
        with open(os.path.join(self.node.folder, "many.json"), "w") as f:
            json.dump({"k%d" % i: i for i in range(300)}, f)
        client = self.root.using(headers={"X-Confman-Client": "app; instance=a"})
        self.addCleanup(client.send("GET", "subscribe?prefix=shop/&environment=dev").close)
        last = 0    # the ID of the latest draft or rollout
        for line in STORY.strip().splitlines():
            command, row = line.split(" > ")
            who, *words = command.replace("ID", str(last)).split(" ")
            query = "brief=true&previews=" + json.dumps("--dry-run" in words)
            before = self.search(query)
            done = self.node.cli.run(*words, token=tokens[who])
            rows = [r for r in self.search(query) if r not in before and r.get("request_id")]
            self.assertEqual(len(rows), 1, (line, done.output, rows))
            self.assertRegex(rows[0]["summary"], row.replace("N", r"\d+").replace("?", r"\?"))
            last = rows[0].get("draft", rows[0].get("rollout"))
        self.assertNotIn("hunter2", json.dumps(self.search("")))
        seen = self.node.cli.on_terminal("audit", "workers", *P.split()[:2], token=tokens["owner"])
        self.assertIn("shop-approver approved draft ", seen)
        self.assertNotIn("previewed", seen)
        for word, row in ("beta", "off flag"), ("db", "read secret"), ("--previews", "previewed"):
            self.assertIn(row, self.node.cli.on_terminal(
                "audit", word, *P.split()[:2], token=tokens["owner"]))
        logins = self.search("brief=true&user=shop-viewer&text=logged")
        self.assertEqual([r["summary"] for r in logins], ["shop-viewer logged in"])
        self.root.put("vault/secret/data/v", dict(data=dict(a="b")))
        self.assertEqual(self.search("text=secret/v")[0]["action"], "secret.set")
        self.assertEqual(len(self.search("brief=true&prefix=shop/k299")), 1)

    def test_mixed_and_large_drafts_are_found_by_short_names(self):
        flag = dict(kind="flag", key="shop.mixed", value=FLAG)
        self.root.post("txn?environment=dev&as=draft",
                       dict(changes=[dict(key="shop/threads", value=1), flag]))
        for query in "text=threads", "text=mixed", "project=shop&prefix=shop/mixed":
            self.assertRegex(self.search("brief=true&" + query)[0]["summary"],
                             "shop/threads and 1 more object in dev")
        changes = [dict(key="shop/big/k%d" % i, value=i) for i in range(500)]
        draft = self.root.post("drafts?environment=dev", dict(title="t", changes=changes))["id"]
        self.root.post("drafts/%d:publish" % draft, {})
        self.assertIn("published draft %d" % draft,
                      self.search("brief=true&text=big/k499")[0]["summary"])

    def test_filters_match_names_and_logins(self):
        cli = self.node.cli.using(user="root:pw")
        cli.must("put", "jobs/raw", 1)
        cli.must("config", "set", "jobs/config", 1)
        self.node.cli.expect(1, "login", "--user", "nobody:wrong")

        def objects(*words):
            return {json.loads(x)["object"] for x in cli.must("audit", *words).splitlines()}
        for more in (), ("--steps",):
            self.assertEqual(objects("jobs/", *more), {"jobs/raw", "jobs/config"})
            self.assertEqual(objects("--by", "nobody", *more), {"nobody"})

    def test_names_cannot_pass_for_words(self):
        self.shop.rest["developer"].post("txn?environment=dev", dict(
            changes=[dict(key='shop/a", approved by bob', value=1)]))
        self.node.cli.expect(1, "login", "--user", "root logged in. x:wrong")
        login, change = self.search("")[:2]
        self.assertEqual(login["summary"], '"root logged in. x" was refused: log in (auth_failed)')
        self.assertEqual(change["summary"],
                         r'shop-developer set config "shop/a\", approved by bob" in dev')
        self.assertEqual(change["object"], 'shop/a", approved by bob')

    def test_an_etcd_transaction_is_named_after_its_changes(self):
        ops = [dict(request_put=dict(key="YQ==")), dict(request_delete_range=dict(key="Yg=="))]
        self.root.post("/v3/kv/txn", dict(success=ops))
        self.assertEqual(self.search("")[0]["summary"], "root set key a")

    def test_owners_search_only_their_project(self):
        owner = Team(self.root, "pay").rest["owner"]
        for keys in ["pay/a"], ["pay/b", "shop/b"], ["shop/c"]:
            changes = [dict(key=k, value=1) for k in keys]
            self.root.post("txn?environment=dev", dict(changes=changes))
        own = self.search("project=pay", owner)
        self.assertEqual(own[0]["summary"], "root set config pay/a in dev")
        self.assertNotIn("shop", json.dumps(own))
        self.assertEqual(self.search("project=pay")[0]["objects"], ["pay/b", "shop/b"])
        for client, query in (owner, ""), (owner, "shop"), (self.shop.rest["approver"], "shop"):
            said = client.expect(403, "GET", "audit?project=" + query).text
            self.assertIn("its auditor or owner" if query else "with --project pay", said)

    def test_an_unset_is_no_set(self):
        for settings, action, summary in (
                ({"backup-keep": 3, "drafts-keep": 9}, "setting.set", "root set "),
                ({"backup-keep": 4, "drafts-keep": None}, "setting.change", "root changed "),
                ({"backup-keep": None}, "setting.unset", "root unset setting backup-keep")):
            self.root.post("settings", dict(settings=settings))
            newest = self.search("user=root")[0]
            self.assertEqual((newest["action"], newest["summary"][:len(summary)]),
                             (action, summary))


def test_logins_through_sso_and_vault():
    with contextlib.closing(Issuer()) as issuer, \
            contextlib.closing(oidc.start(issuer, "--audit-log", "/dev/stdout")) as node:
        issuer.devices["code"] = dict(sub="sam", groups=["g-dev"])
        token = node.rest.post("login", dict(device_code="code"))["token"]
        root = node.rest.using(token=node.rest.login("root", "root"))
        rows = root.get("audit?brief=true&user=oidc:sam")["items"]
        assert [r["summary"] for r in rows] == ["oidc:sam logged in through SSO"]
        assert token not in json.dumps(root.get("audit"))
    with contextlib.closing(Confman(args=["--audit-log", "/dev/stdout"])) as root:
        role = root.approle("ci", policies="default")
        token = Client(root.port).login("approle/login", **role).token
        Client(root.port).ask("POST", "auth/approle/login", dict(role, secret_id="mistyped"))
        rows = root.native("GET", "audit?brief=true")["items"]
        assert [r["summary"] for r in rows[:2]] == [
            "anonymous was refused: log in through Vault's API (bad_request)",
            "vault:approle:ci logged in through Vault's API"]
        assert not any(x in json.dumps(rows) for x in (token, role["secret_id"], "mistyped"))


@confman_only
def test_a_stalled_socket_as_stdout_hangs_nothing():
    node, (ours, theirs) = sealed_node(args=["--audit-log", "/dev/stdout"]), socket.socketpair()
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
    node.process = subprocess.Popen(node.command(), stdout=theirs)
    with ours, theirs:
        try:
            wait_until(node.ready, 30, "the server is ready")
            for i in range(50):
                node.rest.put("config/k", dict(value=i))
            assert json.loads(ours.makefile().readline())["action"] == "config.set"
            assert node.rest.expect(404, "GET", "audit").json["code"] == "audit_stream"
        finally:
            node.close()


@confman_only
def test_secrets_wait_for_syslog():
    node = sealed_node()
    path = os.path.join(node.folder, "syslog")
    assert "needs --audit-log" in node.cli.run(*node.command()[1:], "--audit-required").stderr
    node.args += ["--audit-log", "syslog:" + path, "--audit-required"]

    def listen():
        syslog = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        syslog.bind(path)
        syslog.settimeout(30)
        return syslog

    def statuses():
        return [node.rest.ask(*x).status for x in (
            ("GET", "secrets/db"), ("PUT", "secrets/b", dict(data=dict(a="b"))),
            ("GET", "vault/secret/data/db"), ("GET", "config/url?resolve=true"),
            ("POST", "vault/transit/keys/k", {}))]

    with listen() as syslog, node:
        node.cli.run("secret", "put", "db", "a=b").check_returncode()
        node.rest.post("vault/sys/mounts/transit", dict(type="transit"))
        node.rest.put("config/url", dict(value="${secret:secret/db#a}"))
        assert syslog.recv(65536).startswith(b'<86>confman: {"time":')
        syslog.close()
        os.unlink(path)
        node.rest.put("config/meanwhile", dict(value=1))
        wait_until(lambda: node.rest.metric("confman_audit_failing"), 30, "the failure is noticed")
        assert statuses() == [503] * 5
        with urllib.request.urlopen(node.url + "/v1/subscribe?key=url&resolve=true") as stream:
            assert b"audit_failing" in next(x for x in stream if b'"code"' in x or b'"value"' in x)
        with listen() as again:
            while b"set config meanwhile" not in again.recv(65536):
                pass
            while b"read secret secret/db (audit_failing)" not in again.recv(65536):
                pass
