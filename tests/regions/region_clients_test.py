"""Clients of regions while homes move, regions are lost and authentication is on.
The quick cases are in tests/regions/federation_test.py."""
import contextlib
import datetime
import os
import re
import signal
import socket
import struct
import subprocess
import tempfile
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
import hvac
import pytest

from lib.cluster import Cluster, free_port
from lib.grpc_client import Service
from lib.issuer import Issuer
from lib.libconfman import OK, Driver
from lib.node import ROOT, confman_bin
from lib.regions import PATIENCE, SESSION, Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]


class Shard(unittest.TestCase):
    def test_the_page_moves_a_prefix_under_load(self):
        both = self.enterContext(Federation(first=3, second=3))
        first, second = both.ready()
        stop, counts = threading.Event(), [0] * 3

        def write(i):
            while not stop.is_set():
                a = request(first.members[i].port, "PUT",
                            "/v1/keys/orders/%d?version=%d" % (i, counts[i]), str(counts[i] + 1))
                self.assertLess(a.status, 300, a)
                counts[i] += 1

        def progress():
            before = list(counts)
            eventually(lambda: any(w.done() for w in writers)
                       or all(now > then + 20 for now, then in zip(counts, before)))
        with open(os.path.join(ROOT, "docs/regions/shards.md")) as f:
            script = re.search(r"```console\n(.*?)```", f.read(), re.S)[1]
        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(write, i) for i in range(3)]
            try:
                progress()
                shown = subprocess.check_output(["bash", "-ec", script], text=True, env=dict(
                    os.environ, PATH=os.path.dirname(confman_bin()) + ":" + os.environ["PATH"],
                    FIRST=first.door.endpoint, SECOND=second.door.endpoint,
                    SECOND_PEERS=",".join(second.peers)))
                progress()
            finally:
                stop.set()
        self.assertRegex(shown, r"orders/ +home +second")
        for i, writer in enumerate(writers):
            writer.result()
            a = second.do("GET", "keys/orders/%d?consistency=linearizable" % i)
            self.assertEqual((int(a.body), a.headers["etag"]), (counts[i], '"%d"' % counts[i]))
        print("%d conditional writes, none refused or lost" % sum(counts))


class ReadReplica(unittest.TestCase):
    def test_a_learner_forwards_writes_and_reads_alone(self):
        cluster = self.enterContext(Cluster(1))
        voter, learner = cluster.members[1], cluster.add(2)
        subprocess.check_output([confman_bin(), "member", "add", learner.name, "--peer",
                                 learner.peer, "--learner", "--endpoint", voter.endpoint])
        learner.joins = voter.peer
        learner.start().wait_ready()
        a = request(learner.port, "PUT", "/v1/config/k", dict(value=1))
        self.assertEqual(a.status, 201, (a, learner.log_tail()))
        self.assertEqual(request(voter.port, "GET", "/v1/config/k").json["value"], 1)
        voter.kill()
        self.assertEqual(request(learner.port, "GET", "/v1/config/k").json["value"], 1)


class TwoRegions(unittest.TestCase):
    def setUp(self):
        self.all = self.enterContext(Federation(eu=1, us=1))
        self.eu, self.us = self.all.ready()

    def test_a_forwarded_write_returns_the_draft_revision_that_conditions_use(self):
        for i in range(200):    # eu's revisions are far ahead
            self.eu.do("PUT", "keys/local", str(i))
        self.all.join()
        for query in ("", "consistency=home&", "consistency=global_quorum&"):
            body = dict(title=',"edit":7,"revision":7,',
                        changes=[dict(key="k", value=dict(q=query, edit=7, revision=7))])
            first = self.us.do("POST", "drafts?" + query, body).json
            path = f"drafts/{first['id']}"
            self.assertEqual(first["revision"], self.us.get(f"{path}?{query}")["revision"])
            self.assertEqual((first["title"], first["changes"]), (body["title"], body["changes"]))
            second = self.us.do("PUT", f"{path}?{query}revision={first['revision']}", body).json
            for revision, status in ((0, 400), (first["revision"], 412), (second["revision"], 200)):
                a = self.us.ask("POST", f"{path}:publish?{query}revision={revision}", {})
                self.assertEqual(a.status, status, a)

    def test_a_forwarded_publication_returns_the_local_revision(self):
        value = dict(a=1, published_revision=7, z=1)
        for i in range(50):
            self.eu.do("PUT", "keys/local", str(i))
        self.all.join()
        for key, query, region in ("here", "", self.us), ("there", "?consistency=home", self.eu):
            draft = self.us.do("POST", "drafts", dict(changes=[dict(key=key, value=value)]))
            self.assertIn(b'"published_revision":7,', draft.body)
            done = self.us.do("POST", f"drafts/{draft.json['id']}:publish{query}", {}).json
            self.assertEqual(done["published_revision"],
                             region.get("history/" + key)["items"][0]["revision"])

    def test_drafts_outlive_joining_and_a_move(self):
        def propose(region, key):
            return region.do("POST", "drafts", dict(changes=[dict(key=key, value=2)])).json["id"]
        for i in range(200):    # eu's revisions are far ahead
            self.eu.do("PUT", "keys/local", str(i))
        for key in "ab":
            self.eu.do("PUT", "config/" + key, dict(value=1))
        a, b = propose(self.eu, "a"), propose(self.eu, "b")
        self.all.join()
        seen = eventually(lambda: self.us.ask("GET", "drafts/%d" % a).json.get("revision"))
        self.us.do("POST", "drafts/%d:comment?revision=%d" % (a, seen), dict(text="one"))
        self.us.cli("region", "home", "confman/", "us")
        self.assertGreater(propose(self.eu, "c"), b)
        self.us.do("POST", "drafts/%d:comment" % a, dict(text="two"))
        self.assertRegex(self.us.do("GET", "drafts/%d" % a).body, b'"one".*"two"')
        self.eu.do("POST", "drafts/%d:publish" % a, {})
        self.eu.do("PUT", "config/b", dict(value=3))
        self.assertGreaterEqual(self.eu.ask("POST", "drafts/%d:publish" % b, {}).status, 400)
        self.assertEqual([self.us.get("config/" + key)["value"] for key in "ab"], [2, 3])

    def test_late_writes_of_a_forced_move_can_be_restored(self):
        self.all.join()
        with self.all.without(self.eu):
            self.us.cli("region", "home", "confman/", "us", "--force")
            self.us.do("PUT", "config/k", dict(value="new home"))
            self.eu.do("PUT", "config/k", dict(value="late"))
        [c] = self.eu.get("conflicts")["items"]
        self.assertEqual((c["why"], c["value"], c["current"]["value"]),
                         ("moved", "late", "new home"))
        self.eu.cli("region", "restore", c["id"])
        self.assertEqual(self.us.get("config/k")["value"], "late")
        self.assertEqual(self.eu.get("conflicts")["items"], [])

    def test_a_lost_session_is_told_once(self):
        self.all.join()
        eventually(lambda: self.us.count("confman/migrated"), "the home's own write has arrived")
        self.us.door.stop()
        token = self.eu.do("PUT", "config/k", dict(value=1)).headers[SESSION]
        self.eu.door.kill()
        self.us.door.start().wait_ready()
        away = self.us.ask("PUT", "config/k", dict(value=2))
        self.assertEqual((away.status, away.json["code"]), (503, "region_unreachable"))
        self.us.cli("region", "remove", "eu", "--force")
        lost = self.us.ask("GET", "config", x_confman_session=token)
        self.assertEqual(lost.status, 410, lost)
        self.assertIn("transactions lost: 1", lost.json["detail"])
        self.us.get("config", x_confman_session=lost.headers[SESSION])

    def test_an_import_that_deletes_much_has_to_be_confirmed(self):
        self.all.join()
        self.us.do("POST", "import?format=json", {"k%d" % i: i for i in range(1500)})
        path = "import?format=json&replace=true&prefix="
        self.assertEqual(self.us.ask("POST", path, dict(k0=0)).status, 428)
        self.us.do("POST", path + "&confirm_deletions=1499", dict(k0=0))
        self.assertEqual(len(self.eu.get("config")["items"]), 1)

    def test_a_large_service_grows_shrinks_and_outlives_its_region(self):
        def far():
            return self.eu.get("services/big")

        def register(ports):
            return [self.us.do("POST", "register", dict(service="big", port=p, ttl_s=3600))
                    .json["instance_id"] for p in ports]
        ids = register(range(1, 51))
        self.all.join()
        eventually(lambda: len(far()) == 50)
        path = "/v1/health/service/big?dc=us"
        index = request(self.eu.consul, "GET", path).headers["x-consul-index"]
        ids += register(range(51, 301))
        self.assertGreater(len(request(self.eu.consul, "GET", path + "&index=" + index).json), 50)
        eventually(lambda: len(far()) == 300)
        for one in ids[7:]:
            self.us.do("POST", "deregister", dict(instance_id=one))
        eventually(lambda: sorted(i["port"] for i in far()) == list(range(1, 8)))
        bounded = "/v1/services/big?max_staleness_ms=3000"
        eventually(lambda: request(self.eu.door.port, "GET", bounded).status == 200)
        self.us.door.kill()
        self.eu.door.stop()
        self.eu.door.start().wait_ready()
        eventually(lambda: [i.get("age_ms", 0) > 3000 for i in far()] == [True] * 7)
        for query in "", "&region=us", "&region=*":
            stale = request(self.eu.door.port, "GET", bounded + query)
            self.assertEqual((stale.status, stale.json["code"]), (503, "region_stale"))
        self.assertEqual(self.eu.ask("GET", "services/big?max_staleness_ms=0").status, 503)
        self.us.door.start().wait_ready()
        for one in ids[:7]:
            self.us.do("POST", "deregister", dict(instance_id=one))
        eventually(lambda: far() == [])

    def test_other_kinds_of_write_are_forwarded(self):
        self.all.join()
        channel = self.enterContext(grpc.insecure_channel(self.us.door.endpoint))
        self.us.do("PUT", "config/gone", dict(value="x" * 900000))
        self.assertEqual(self.us.do("HEAD", "config/gone?consistency=home").body, b"")
        Service(channel, "Configs").Delete(key="gone")
        self.us.do("PUT", "config/dry?dry_run=true", dict(value=1))
        self.assertEqual(self.eu.get("config")["items"], [])
        self.us.do("PUT", "environments/prod", dict(parent="default"))
        self.us.do("PUT", "flags/f", dict(state="ENABLED", variants=dict(on=True),
                                          defaultVariant="on"))
        draft = self.us.do("POST", "drafts", dict(changes=[dict(key="due", value=1)])).json["id"]
        soon = datetime.datetime.utcnow() + datetime.timedelta(seconds=5)
        self.us.do("POST", "drafts/%d:schedule" % draft, dict(at=soon.strftime("%FT%TZ")))
        eventually(lambda: self.us.ask("GET", "config/due").json.get("version") == 1)
        self.assertEqual(self.us.ask("GET", "watch?key=a&consistency=home").status, 400)
        self.eu.door.kill()
        self.assertIs(self.us.do("POST", "flags/f:evaluate", {}).json["value"], True)
        self.us.do("POST", "schemas/x", dict(schema=dict(type="number"), value=1))

    def test_small_deletions_add_up(self):
        self.all.join()
        self.us.do("POST", "import?format=json", {"k%d" % i: i for i in range(1100)})
        statuses = [self.us.ask("POST", "txn", dict(changes=[
            dict(key="k%d" % k, op="delete") for k in range(i, i + 100)])).status
            for i in range(0, 1100, 100)]
        self.assertEqual(statuses, [200] * 10 + [428])

    def test_clients_leave_and_servers_stop_while_calls_wait(self):
        self.all.join()
        self.eu.cli("region", "share", "carts/", "replicated")
        self.all.settle()
        with self.all.without(self.eu), contextlib.ExitStack() as stack:
            token = self.eu.do("PUT", "keys/carts/1", "x").headers[SESSION]
            for line in ("GET /v1/keys/carts/1", "DELETE /v1/config/k", "POST /v1/regions:repair",
                         "GET /v1/regions/eu:what-if-lost"):
                for stays in (True, False):
                    s = stack.enter_context(socket.create_connection(("127.0.0.1",
                                                                      self.us.door.port)))
                    s.sendall(("%s HTTP/1.1\r\nhost: 127.0.0.1\r\n%s: %s\r\n\r\n"
                               % (line, SESSION, token)).encode())
                    self.us.get("status")
                    if not stays:
                        s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                        s.close()
            self.assertEqual(self.us.door.stop(), 0, self.us.door.log_tail())
            self.us.door.start().wait_ready()

    def test_the_library_changes_region(self):
        self.all.join()
        for i in range(100):
            self.eu.do("PUT", "keys/local", str(i))
        self.us.do("POST", "register", dict(service="web", host="10.1.0.1", port=80, ttl_s=3600))
        eventually(lambda: self.eu.get("services/web"))
        self.us.door.stop()
        d = self.enterContext(contextlib.closing(
            Driver(self.eu.door.endpoint + ";" + self.us.door.endpoint)))
        d.ask("service", "web", 0)
        eventually(lambda: "10.1.0.1" in d.ask("pick"))
        d.ask("done", 0, 1)
        self.assertEqual(d.ask("put", "default", "k", 0, -1, "mine"), OK + " 1")
        d.ask("copy", "default", "-", 0)
        eventually(lambda: "mine" in d.ask("cget", "k"))
        self.eu.door.stop()
        self.us.door.start().wait_ready()
        self.assertIn("CONFMAN_UNAVAILABLE", d.ask("get", "default", "k"))
        self.assertIn("mine", d.ask("cget", "k"))
        self.assertEqual(self.us.ask("GET", "config/k", x_confman_session=d.ask("session")).status,
                         412)
        d.ask("session", "new")
        self.assertIn("CONFMAN_NOT_FOUND", d.ask("get", "default", "k"))
        self.us.cli("region", "home", "confman/", "us", "--force")
        self.us.do("PUT", "config/k", dict(value="meanwhile"))
        eventually(lambda: "meanwhile" in d.ask("cget", "k"))
        self.eu.door.start().wait_ready()
        eventually(lambda: '"self":"eu"' in d.ask("request", "GET", "/v1/regions", 1))
        self.us.do("PUT", "config/k", dict(value="later"))
        eventually(lambda: "later" in d.ask("cget", "k"))
        self.eu.door.pause()    # silent instead of refusing
        self.addCleanup(self.eu.door.resume)
        eventually(lambda: '"self":"us"' in d.ask("request", "GET", "/v1/regions", 1))


class Shares(unittest.TestCase):
    def test_the_same_shares_unseal_another_region(self):
        both = self.enterContext(Federation(sealed=True, eu=1, us=1))
        eu, us = both.ready()
        shares = eu.do("POST", "seal/init", dict(shares=3, threshold=2)).json["keys"]
        eu.do("PUT", "secrets/db", dict(data=dict(a="b")))
        subprocess.run('etcdctl --endpoints $EU get confman/seal-config --print-value-only | '
                       'head -c -1 | "$BIN" put confman/seal-config - --endpoint $US', shell=True,
                       env=dict(os.environ, EU=eu.door.endpoint, US=us.door.endpoint,
                                BIN=confman_bin()), check=True, stdout=subprocess.DEVNULL)
        for share in shares[:2]:
            us.do("POST", "seal/unseal", dict(share=share))
        both.join()
        eventually(lambda: us.ask("GET", "secrets/db").json.get("data") == dict(a="b"))


class Logins(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        os.environ["no_proxy"] = "127.0.0.1"
        cls.issuer = cls.enterClassContext(contextlib.closing(Issuer()))
        key = cls.enterClassContext(tempfile.NamedTemporaryFile(buffering=0))
        key.write(os.urandom(32).hex().encode())
        cls.all = cls.enterClassContext(Federation(eu=1, us=1, args=[
            "--auth-token", "jwt,sign-method=HS256,ttl=1h,priv-key=" + key.name,
            "--oidc-issuer", cls.issuer.url, "--oidc-client-id", "confman",
            "--oidc-map", "groups=g-dev:dev"]))
        cls.eu, cls.us = cls.all.join()
        cls.eu.cli("region", "share", "carts/", "replicated")
        cls.us.do("PUT", "roles/dev", dict(grants=[
            dict(environment="default", prefix="app/", verbs=["read", "write"])]))
        for user, role in (("root", "root"), ("dev", "dev")):
            cls.us.do("PUT", "users/" + user, dict(roles=[role]))
            cls.us.do("POST", "users/%s?action=password" % user, dict(password=user))
        cls.all.settle()
        for r in (cls.us, cls.eu):
            r.cli("auth", "enable")
            r.headers["authorization"] = cls.login(r, "root")
            if r is cls.us:
                assert r.ask("PUT", "config/x", dict(value=1)).json["code"] == "home_open"

    @staticmethod
    def login(region, user):
        return "Bearer " + region.do("POST", "login", dict(user=user, password=user)).json["token"]

    def test_the_home_judges_the_caller(self):
        dev = self.login(self.us, "dev")
        a = self.us.do("PUT", "config/app/a", dict(value=1), authorization=dev)
        self.assertEqual(a.json["updated_by"], "dev")
        for who, status in ((dev, 403), ("", 401), ("Bearer wrong", 401)):
            for method, path, body in (("PUT", "config/b", dict(value=1)),
                                       ("PUT", "users/dev", dict(roles=["root"])),
                                       ("GET", "config/b?consistency=home", None),
                                       ("POST", "regions/eu:drain", None)):
                self.assertEqual(self.us.ask(method, path, body, authorization=who).status, status)
        self.us.cli("user", "add", "new", "--no-password", "--user", "root:root")
        self.eu.get("users/new")

    def test_a_signed_token_follows_its_password_in_every_region(self):
        def statuses(tokens):
            return {r.ask("GET", "me", authorization=t).status
                    for t in tokens for r in (self.eu, self.us)}
        old = []
        for recreate in (False, False, True):
            if recreate:
                self.eu.do("DELETE", "users/ann")
            self.eu.do("PUT", "users/ann", dict(roles=["dev"]))
            self.eu.do("POST", "users/ann?action=password", dict(password="ann"))
            self.all.settle()
            fresh = [self.login(r, "ann") for r in (self.eu, self.us)]
            self.assertEqual(statuses(fresh), {200})
            self.assertLessEqual(statuses(old), {401})
            old += fresh

    def test_conflicts_are_shown_to_who_may_read(self):
        with self.all.without(self.eu):
            dev = self.login(self.us, "dev")
            for r in (self.eu, self.us):
                r.do("PUT", "keys/carts/1", r.name)
        [c] = self.us.get("conflicts")["items"]
        self.assertEqual(self.us.get("conflicts", authorization=dev)["items"], [])
        for method, action in (("GET", ""), ("DELETE", ""), ("POST", ":restore")):
            a = self.us.ask(method, "conflicts/" + c["id"] + action, authorization=dev)
            self.assertEqual(a.status, 403)

    def test_an_issuers_user_is_made_at_the_home_and_logged_out_everywhere(self):
        token = "Bearer " + self.issuer.token(groups=["g-dev"])
        self.us.do("PUT", "config/app/o", dict(value=1), authorization=token)
        self.eu.get("config/app/o", authorization=token)
        self.us.do("POST", "logout", authorization=token)
        eventually(lambda: self.eu.ask("GET", "config/app/o", authorization=token).status == 401)

    def test_an_account_and_its_user_replicate(self):
        self.us.do("PUT", "service-accounts/ci", dict(roles=["dev"]))
        key = "Bearer " + self.us.do("POST", "service-accounts/ci?action=key", {}).json["key"]
        eventually(lambda: self.us.ask("GET", "config/app/none", authorization=key).status == 404)
        self.eu.do("DELETE", "service-accounts/ci")
        eventually(lambda: self.us.ask("GET", "users/service:ci").status == 404)
        self.assertEqual(self.us.ask("GET", "service-accounts/ci").status, 404)

    def test_a_vault_client_outside_the_home(self):
        def client(token):
            c = hvac.Client("http://127.0.0.1:%d" % self.us.vault, token=token)
            self.addCleanup(c.adapter.close)
            return c
        root = client(self.us.headers["authorization"].split()[1])
        root.sys.create_or_update_policy(
            "app", 'path "secret/data/app" { capabilities = ["create", "update", "read"] }')
        kv = client(root.auth.token.create(policies=["app"])["auth"]["client_token"]).secrets.kv.v2
        for version in range(2):
            kv.create_or_update_secret("app", dict(n=version), cas=version)
        self.assertEqual(kv.read_secret_version("app")["data"]["data"], dict(n=1))
        self.assertEqual(self.eu.get("secrets/app?namespace=secret")["data"], dict(n=1))
        self.assertRaises(hvac.exceptions.Forbidden, kv.create_or_update_secret, "other", dict(n=1))
        root.secrets.transit.create_key("k")
        box = root.secrets.transit.encrypt_data("k", "aGk=")["data"]["ciphertext"]
        with self.all.without(self.eu):
            self.assertEqual(root.secrets.transit.decrypt_data("k", box)["data"]["plaintext"],
                             "aGk=")

    def test_uses_of_a_secret_id_count_in_all_regions(self):
        role = "auth/approle/role/dev"
        self.us.do("POST", role, dict(secret_id_num_uses=2))
        login = dict(role_id=self.eu.get(role + "/role-id")["data"]["role_id"],
                     secret_id=self.us.do("POST", role + "/secret-id", {})
                     .json["data"]["secret_id"])
        self.all.settle()
        for r in (self.us, self.eu):
            token = request(r.vault, "POST", "/v1/auth/approle/login", login).json["auth"]
            r.get("me", authorization="Bearer " + token["client_token"])
        spent = request(self.us.vault, "POST", "/v1/auth/approle/login", login)
        self.assertEqual(spent.status, 400)


class Trust(unittest.TestCase):
    def test_only_root_is_let_in_when_the_home_is_silent_for_too_long(self):
        both = self.enterContext(Federation(eu=1, us=1, args=["--region-trust", "3",
                                                              "--region-trust-strict"]))
        eu, us = both.ready()
        for r, user, roles in ((eu, "root", ["root"]), (eu, "dev", []), (us, "root", ["root"])):
            r.do("PUT", "users/" + user, dict(roles=roles))
            r.do("POST", "users/%s?action=password" % user, dict(password=user))
        for r in (eu, us):
            r.cli("auth", "enable")
            r.headers["authorization"] = "Basic cm9vdDpyb290"   # root:root
            eu.do("PUT", "regions/" + r.name, dict(peers=r.peers))
        both.settle()
        dev = Logins.login(us, "dev")
        with both.without(eu):
            eventually(lambda: us.ask("GET", "regions", authorization=dev).json.get("code")
                       == "region_distrust")
            us.get("config")
        eventually(lambda: us.ask("GET", "regions", authorization=dev).status == 200)


def free_ports(n):
    """The first of n free ports in a row."""
    while True:
        ports = [free_port() for _ in range(n)]
        if ports[-1] - ports[0] == n - 1:
            return ports[0]


class Laptop(unittest.TestCase):
    def test_cluster_up_twice(self):
        folder, port = self.enterContext(tempfile.TemporaryDirectory()), free_ports(36)
        for value in (1, 2):
            with subprocess.Popen([confman_bin(), "cluster", "up", "--regions", "3", "--data-dir",
                                   folder, "--base-port", str(port)], stdout=subprocess.PIPE,
                                  text=True) as up:
                try:
                    lines = [up.stdout.readline() for _ in range(10)]
                    self.assertIn("region status", lines[9])
                    at = {x.split()[0]: x.split()[2] for x in lines[:9]}

                    def config(member, *words):
                        return subprocess.run([confman_bin(), "config", *words, "--endpoint",
                                               at[member]], capture_output=True, text=True)
                    eventually(lambda: config("us2", "set", "k", "v%d" % value).returncode == 0)
                    eventually(lambda: "v%d" % value in config("ap3", "get", "k").stdout)
                finally:
                    up.send_signal(signal.SIGINT)
                self.assertEqual(up.wait(PATIENCE), 0)
