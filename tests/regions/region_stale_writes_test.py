"""A write is never judged by an outdated copy of the home region's data. In particular, a region
does not report success because its own copy has nothing to change."""
import contextlib
import itertools
import json
import os
import pathlib
import re
import unittest
from unittest import mock

import pytest

from lib import routes
from lib.node import confman_only
from lib.region_secrets import TEXT, decrypts, encrypt, vault
from lib.regions import Federation, eventually
from lib.route_client import Client, substitute
from lib.routes import Selection, label
from lib.sink_targets import Web

pytestmark = pytest.mark.cluster

# Writes that concern only the region that receives them, or that every region may make.
REGIONAL = Selection(
    rest="KEY SINK REGIONS?(_ACTION)? CONFLICT CLUSTER_(CHANGE|JOIN) JOIN_TOKENS? QUOTA.* "
         "LOG(IN|OUT).* REGISTER HEARTBEAT DEREGISTER MAINTENANCE SEAL_ACTION "
         "MESH_(ADMIT|CERTIFICATE)",
    etcd="/kv/compaction .*/lease/.* /cluster/.* /maintenance/.* /lock/.* /election/.* "
         "/auth/(enable|disable|authenticate)",
    vault="INIT (UN)?SEAL AUDIT REKEY LEASE .*WRAP CUBBYHOLE .*_LOGIN .*_TIDY "
          "(TOKEN|ACCESSOR)_(RENEW|REVOKE|CREATE).* .*_ORPHAN CREATE_BY_ROLE "
          "TRANSIT_(ENCRYPT|DATAKEY)",
    consul=".*", eureka=".*")
# The writes that are refused with another status than 503. MCP reports errors with 200, and etcd's
# API does not forward. The test's regions have no cluster CA.
REFUSED = re.compile("region_(unreachable|elsewhere|mixed)|another region is the home|on standby|"
                     "cluster_ca_")


def client_of(test, region):
    region.door.ports = dict(rest=region.door.port, vault=region.vault)
    return test.enterContext(contextlib.closing(Client(region.door, {})))


def is_connected(region, other):
    return any(r["name"] == other.name and r["connected"] for r in region.get("regions")["regions"])


def prepare(home, one, number):
    """Sends the row's `first` requests to the home region, and returns its placeholders."""
    name = "app.k%d" % number
    words = dict(t=name, p="app.", n=number, k=routes.b64("confman/config/prod/" + name),
                 r=home.root("GET", "/v1/status")["revision"])
    for method, path, body in one.first:
        result = home.http("root", method, *substitute([path, body], words), one.protocol).read()
        assert result.status < 300, (label(one), result)
        if '"id"' in result.text:
            words["id"] = json.loads(result.text)["id"]
    return words


class VaultWithOnePolicy(Web):
    def answer(self, request, body):
        data = {"/v1/sys/mounts": {}, "/v1/sys/auth": {},
                "/v1/sys/policies/acl/?list=true": dict(keys=["kept"]),
                "/v1/sys/policies/acl/kept": dict(policy="# there")}.get(request.path)
        return (404, dict(errors=[])) if data is None else (200, dict(data=data))


@confman_only
class StaleCopy(unittest.TestCase):
    def call(self, region, path, method="POST", **body):
        answer = vault(region, path, method, **body)
        self.assertLess(answer.status, 300, (path, answer))
        return answer.json["data"] if answer.body else None

    def test_a_vault_write_sees_what_the_home_has_just_acknowledged(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        self.call(eu, "auth/approle/role/app")
        self.call(eu, "secret/data/first", data=dict(a="1"))
        both.settle()
        both.proxy.tell("delay", eu.door.number, us.door.number, 150)

        self.call(eu, "secret/data/db", data=dict(a="1"))
        self.call(us, "secret/metadata/db", "DELETE")
        self.assertEqual(vault(eu, "secret/metadata/db", "GET").status, 404)

        self.call(eu, "sys/auth/staff", type="userpass")
        self.call(us, "sys/auth/staff", "DELETE")
        self.assertNotIn("staff/", self.call(eu, "sys/auth", "GET"))

        secret_id = self.call(eu, "auth/approle/role/app/secret-id")["secret_id"]
        self.call(us, "auth/approle/role/app/secret-id/destroy", secret_id=secret_id)
        self.assertEqual(vault(eu, "auth/approle/role/app/secret-id", "LIST").status, 404)

        self.call(eu, "secret/config", cas_required=True)
        refused = vault(us, "secret/data/new", data=dict(a="1"))
        self.assertIn("check-and-set parameter required", refused.json["errors"][0])

        self.call(us, "secret/metadata/never-written", "DELETE")

        source = self.enterContext(VaultWithOnePolicy())
        self.enterContext(mock.patch.dict(os.environ, VAULT_TOKEN="t"))
        both.proxy.tell("delay", eu.door.number, us.door.number, 500)
        self.call(eu, "sys/policies/acl/kept", policy="# here")
        us.cli("secret", "import", "--from-vault", source.url, status=1)
        self.assertEqual(self.call(eu, "sys/policies/acl/kept", "GET")["policy"], "# here")

    @pytest.mark.check
    def test_an_object_that_has_not_arrived_is_not_reported_as_missing(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        both.proxy.tell("delay", eu.door.number, us.door.number, 200)
        for create, use in (("approle put a", "approle delete a"),
                            ("user add u:pw", "approle put u"),
                            ("secret put s a=1", "secret configure s max_versions=3"),
                            ("secret put s a=1 --namespace n", "secret rotate --namespace n"),
                            ("role add r", "role grant r a/ -e default --verbs read --dry-run")):
            eu.cli(*create.split())
            self.assertNotRegex(us.cli(*use.split()), "there is no|does not exist")
        self.assertIn("there is no approle typo", us.cli("approle", "delete", "typo"))

    def test_a_sealed_server_imports_policies(self):
        eu, = self.enterContext(Federation(sealed=True, eu=1)).ready()
        source = self.enterContext(VaultWithOnePolicy())
        self.enterContext(mock.patch.dict(os.environ, VAULT_TOKEN="t"))
        self.assertIn("policies: 1 created", eu.cli("secret", "import", "--from-vault", source.url))

    @pytest.mark.check
    def test_plan_does_not_trust_its_copy_when_the_home_region_refuses_the_caller(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        folder = os.path.join(both.folder, "exported")
        eu.do("PUT", "config/k", dict(value="wanted"))
        eu.cli("export", "--dir", folder)
        eu.cli("user", "add", "root:root")
        eu.cli("user", "grant-role", "root", "root")
        both.settle()
        eu.cli("auth", "enable")
        self.assertIn("HTTP 401", us.cli("plan", folder, status=3))

    @pytest.mark.check
    def test_apply_does_not_compare_the_directory_with_an_outdated_copy(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        folder = os.path.join(both.folder, "exported")
        eu.do("PUT", "config/k", dict(value="wanted"))
        eu.cli("export", "--dir", folder)
        both.settle()
        both.proxy.tell("delay", eu.door.number, us.door.number, 500)
        eu.do("PUT", "config/k", dict(value="drifted"))
        self.assertIn("Applied", us.cli("apply", folder))
        self.assertEqual(eu.get("config/k")["value"], "wanted")
        self.assertIn("No changes", us.cli("plan", folder, "--consistency", "linearizable"))
        with both.without(us):
            eu.do("PUT", "config/k", dict(value="drifted"))
            eventually(lambda: not is_connected(us, eu))
            for verb in ("plan", "apply"):
                self.assertIn("the home region is unavailable", us.cli(verb, folder, status=3))
            self.assertIn("No changes", us.cli("plan", folder, "--consistency", "session"))
            configs = pathlib.Path(folder, "configs", "default.yaml")
            configs.write_text(configs.read_text().replace("wanted", "other"))
            self.assertIn("may miss changes", us.cli("apply", folder, status=3))
            for line in ("config set k v", "role add r", "secret put s a=1", "approle put a",
                         "flag delete f", "rollback v1 k"):
                output = us.cli(*line.split(), status=3)
                self.assertIn("cannot be reached", output)
                self.assertNotIn("may have been applied", output)

    @pytest.mark.check
    def test_exit_statuses_in_a_region_that_is_cut_off(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        session = "--session", os.path.join(both.folder, "session")
        with both.without(us):
            eu.cli("config", "set", "k", "v", *session)
            for line in "config get k", "get confman/config/default/k":
                self.assertIn("the session has seen", us.cli(*line.split(), *session, status=1))
            eventually(lambda: not is_connected(us, eu))
            for line in "service-account set s", "config set k 1":
                self.assertIn("cannot be read",
                              us.cli(*line.split(), "--consistency", "home", status=3))

    def set_up_routes(self, home):
        """Creates what the rows of lib.routes expect to exist."""
        for path in ("environments/prod", "roles/read", "roles/some", "users/some"):
            home.do("PUT", path, dict(roles=[]) if path.startswith("users") else {})
        for path in ("mounts/kv", "auth/jwt", "auth/kubernetes"):
            self.call(home, "sys/" + path, type=path.split("/")[1])
        self.call(home, "team/data/first", data=dict(a="1"))
        home.do("POST", "mesh/init", {})

    def assert_refuses_every_shared_write(self, outdated, home):
        at_home, away = client_of(self, home), client_of(self, outdated)
        wrong, numbers = [], itertools.count()
        for one in routes.ROWS:
            if not routes.writes(one) or one in REGIONAL:
                continue
            answer = away.request(one, "root", prepare(at_home, one, next(numbers)))
            if answer.status != 503 and not REFUSED.search(answer.text):
                wrong.append("%s: %s" % (label(one), answer))
        self.assertEqual(wrong, [], "\n".join(wrong))

    @pytest.mark.check
    def test_no_route_reports_success_on_a_standby_copy_of_the_home(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu = both.join()[0]
        self.set_up_routes(eu)
        eu.cli("flag", "set", "beta", '{"enabled": true}')
        eu.cli("flag", "disable", "beta")
        eu.cli("snapshot", "save", both.folder + "/backup.snap")
        eu.cli("flag", "enable", "beta")
        copy = both.restore_elsewhere(both.folder + "/backup.snap")
        eventually(lambda: "duplicate" in [a["kind"] for a in copy.get("regions")["alarms"]])
        self.assertIn("on standby", copy.cli("flag", "disable", "beta", status=1))
        self.assert_refuses_every_shared_write(copy, eu)
        copy.do("PUT", "keys/local", "v")

    @pytest.mark.check
    def test_no_route_reports_success_without_the_home(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        self.set_up_routes(eu)
        text = encrypt(eu, "old-key")
        both.settle()
        with both.without(us):
            eventually(lambda: not is_connected(us, eu))
            self.assert_refuses_every_shared_write(us, eu)

            # Tokens and transit keys remain usable.
            self.assertTrue(decrypts(us, *text))
            self.call(us, "transit/encrypt/old-key", plaintext=TEXT)
            token = vault(us, "auth/token/create-orphan").json["auth"]
            self.call(us, "auth/token/revoke-accessor", accessor=token["accessor"])

    @pytest.mark.check
    def test_a_fenced_home_refuses_to_delete_what_it_does_not_have(self):
        three = self.enterContext(Federation(["--region-failover-seconds=3"], eu=1, us=1, ap=1))
        eu = three.join()[0]
        self.call(eu, "secret/data/first", data=dict(a="1"))
        eventually(lambda: all(r.count("confman/failover") for r in three.regions))
        with three.without(eu):
            eventually(lambda: eu.door.metrics()["confman_region_fenced"] == 1)
            answer = vault(eu, "secret/metadata/db", "DELETE")
            self.assertEqual(answer.status, 503, answer)
