"""Vault's API, Consul's API and etcd's JSON gateway outside the home region."""
import unittest

import grpc
import pytest

from lib.grpc_client import Service
from lib.regions import Federation, eventually, request
from lib.vault_servers import Client

pytestmark = [pytest.mark.cluster, pytest.mark.check]
SELF = "auth/token/lookup-self"


class OutsideTheHome(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.all = cls.enterClassContext(Federation(eu=1, us=1))
        cls.eu, cls.us = cls.all.join()
        cls.eu.cli("region", "share", "carts/", "replicated")
        cls.eu.do("PUT", "roles/app", dict(permissions=[
            dict(right="readwrite", prefix="confman/secret/secret/app/")]))
        for user, role in (("root", "root"), ("ann", "app")):
            cls.eu.do("PUT", "users/" + user, dict(roles=[role]))
            cls.eu.do("POST", f"users/{user}?action=password", dict(password="pw"))
        cls.all.settle()
        for r in (cls.us, cls.eu):
            r.cli("auth", "enable")
            session = r.do("POST", "login", dict(user="root", password="pw")).json
            r.headers["authorization"] = "Bearer " + session["token"]

    def login(self, user):
        return Client(self.us.vault).login("userpass/login/" + user, password="pw")

    def test_a_user_writes_secrets(self):
        ann = self.login("ann")
        for n in range(2):
            ann.write("secret/data/app/db", data=dict(n=n))
            self.assertEqual(self.eu.get("secrets/app/db")["data"], dict(n=n))
            self.eu.do("POST", "secrets?action=rotate")
        self.assertEqual(ann.ask("PUT", "secret/data/other", dict(data=dict(n=1)))[0], 403)

    def test_revoked_tokens_stay_revoked(self):
        root = self.login("root")
        self.eu.do("PUT", "users/billing", dict(roles=["app"]))
        self.eu.do("PUT", "service-accounts/ci", dict(roles=["app"]))
        key = self.eu.do("POST", "service-accounts/ci?action=key", {}).json["key"]
        self.all.settle()
        of_user = root.login("approle/login", **root.approle("billing"))
        of_mount = root.login("approle/login", **root.approle("shop", token_policies="app"))
        of_account = Client(self.us.vault, key).login("token/create")
        with self.all.without(self.us):
            for disabled in (True, False):
                self.eu.do("PUT", "service-accounts/ci", dict(roles=["app"], disabled=disabled))
        self.us.do("DELETE", "users/billing")
        self.us.do("PUT", "users/billing", dict(roles=["app"]))
        self.assertEqual([t.status(SELF) for t in (of_user, of_account, of_mount)], [403, 403, 200])
        root.must("DELETE", "sys/auth/approle")
        self.assertEqual(of_mount.status(SELF), 403)

    def test_guarantees_fail_without_the_home(self):
        def put():
            return request(self.us.door.port, "POST", "/v3/kv/put?consistency=GLOBAL_QUORUM",
                           dict(key="Y2FydHMvNA==", value="MQ=="), self.us.headers)

        def services(query):
            return request(self.us.consul, "GET", "/v1/catalog/services?dc=eu" + query, None,
                           self.us.headers)
        eventually(lambda: put().status == 200)
        eventually(lambda: services("&consistent").headers.get(
            "x-consul-effective-consistency") == "consistent")
        for name in "first", "second":
            registered = request(self.eu.consul, "PUT", "/v1/agent/service/register",
                                 dict(Name=name, Port=80), self.eu.headers)
            self.assertEqual(registered.status, 200)
            self.assertIn(name, services("&consistent").json)
            for path in "health/service/", "catalog/service/":
                found = request(self.us.consul, "GET", f"/v1/{path}{name}?dc=eu&consistent", None,
                                self.us.headers)
                self.assertEqual(len(found.json), 1)
        eventually(lambda: services("&leader").status == services("&max_stale=1s").status == 200)
        with self.all.without(self.eu):
            self.assertEqual(services("&consistent").status, 500)
            self.assertEqual(services("").status, 200)
            self.assertEqual(services("&max_stale=1ms").status, 500)
            self.assertIn(put().status, (503, 504))

    def test_consul_forwards_the_namespace_header(self):
        headers = {**self.us.headers, "X-Consul-Namespace": "staging"}
        self.assertEqual(request(self.eu.consul, "PUT", "/v1/agent/service/register?ns=staging",
                                 dict(Name="staged"), self.eu.headers).status, 200)
        path = "/v1/catalog/service/staged?dc=eu&consistent"
        eventually(lambda: request(self.us.consul, "GET", path, None, headers).status == 200)
        self.assertEqual(len(request(self.us.consul, "GET", path, None, headers).json), 1)


def test_a_forwarded_grpc_write_keeps_its_consistency_level():
    with Federation(eu=1, us=1, ap=1, sa=1) as federation:
        _, us, ap, sa = federation.join()
        with grpc.insecure_channel(us.door.endpoint) as channel:
            configs, quorum = Service(channel, "Configs"), [("consistency", "GLOBAL_QUORUM")]
            configs.Set(key="a", value=b"1", headers=quorum)
            for headers in quorum, [("consistency", "home")]:
                assert configs.Get(key="a", linearizable=True, headers=headers).value == b"1"
            for region in ap, sa:
                region.door.kill()
            configs.Set(key="a", value=b"2")
            with pytest.raises(grpc.RpcError, match="majority"):
                configs.Set(key="a", value=b"3", headers=quorum)
