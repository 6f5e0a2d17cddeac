"""A write has the same effect in every region: it is judged by the home region's current data, also
while the home moves or keeps writing."""
import contextlib
import itertools
import json
import os
import pathlib
import re
import threading
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import permutations
from unittest import mock

import pytest

from lib import routes
from lib.etcd_api import pb
from lib.node import confman_only
from lib.region_secrets import TEXT, decrypts, encrypt, put, vault
from lib.regions import Federation, Region, eventually, request
from lib.route_client import Client, substitute
from lib.routes import Selection, label
from lib.sink_targets import Web

pytestmark = pytest.mark.cluster

# Writes that concern only the region that receives them, or that every region may make.
REGIONAL = Selection(
    rest="KEYS? SINK REGIONS?(_ACTION)? CONFLICT CLUSTER_(CHANGE|FINALIZE|JOIN) JOIN_TOKENS? "
         "QUOTA.* SETTINGS NOTIFICATION_TEST "
         "LOG(IN|OUT).* REGISTER HEARTBEAT DEREGISTER MAINTENANCE SEAL_ACTION "
         "MESH_(ADMIT|CERTIFICATE) SNAPSHOT_UPLOAD LOCK(_.*)? CERTIFICATE.*",
    etcd="/kv/compaction .*/lease/.* /cluster/.* /maintenance/.* /lock/.* /election/.* "
         "/auth/(enable|disable|authenticate)",
    vault="INIT (UN)?SEAL AUDIT REKEY .*WRAP CUBBYHOLE .*_LOGIN OIDC_(URL|CALLBACK) .*_TIDY "
          "(LEASE|OLD)_(LOOKUP|RENEW|REVOKE) "
          "(TOKEN|ACCESSOR)_(RENEW|REVOKE|CREATE).* .*_ORPHAN CREATE_BY_ROLE "
          "TRANSIT_(ENCRYPT|DATAKEY) PKI_(ISSUE|SIGN|SIGN_CA|REVOKE)",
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
                 plain=routes.b64("%s-%d" % (name, number)),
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
    """A write is never judged by an outdated copy of the home region's data. In particular, a
    region does not report success because its own copy has nothing to change."""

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
        self.assertIn("there is no AppRole typo", us.cli("approle", "delete", "typo", status=1))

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
        self.assertIn("log in", us.cli("plan", folder, status=1))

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
                self.assertIn("cannot be reached", us.cli(verb, folder, status=3))
            self.assertIn("No changes", us.cli("plan", folder, "--consistency", "session"))
            configs = pathlib.Path(folder, "configs", "default.yaml")
            configs.write_text(configs.read_text().replace("wanted", "other"))
            self.assertIn("cannot be reached", us.cli("apply", folder, status=3))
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
            for line, said in (("service-account set s", "cannot be read"),
                               ("config set k 1", "cannot be reached")):
                self.assertIn(said, us.cli(*line.split(), "--consistency", "home", status=3))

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


# A request has the same effect whether it is sent to the home region or forwarded there.


def newest_revision(region, prefix):
    with contextlib.closing(region.door.api()) as api:
        found = api.Range(pb.RangeRequest(key=prefix, range_end=prefix + b"\xff"), timeout=60)
    return max(kv.mod_revision for kv in found.kvs)


@pytest.mark.check
def test_a_mount_is_disabled_and_its_keys_archived_in_one_transaction():
    with Federation(eu=1, us=1) as regions:
        eu, us = regions.join()
        assert vault(eu, "sys/mounts/kv", type="kv-v2").status == 204
        assert vault(eu, "kv/data/a", data={"x": "1"}).status == 200
        assert vault(us, "sys/mounts/kv", "DELETE").status == 204
        regions.settle()
        assert newest_revision(eu, b"confman/keyring/") == newest_revision(eu, b"confman/vault/")


@pytest.mark.check
def test_a_lagging_follower_waits_for_the_revision_of_a_draft():
    with Federation(eu=1, us=3) as regions:
        _, us = regions.join()
        us.door = eventually(lambda: next(
            (m for m in us.members if m.metrics()["etcd_server_is_leader"]), None))
        follower = next(m for m in us.members if m is not us.door)
        regions.proxy.tell("delay", us.door.number, follower.number, 400)
        draft = us.do("POST", "drafts", {"changes": [{"key": "x", "value": 1}]}).json
        answer = request(follower.port, "POST",
                         "/v1/drafts/{id}:publish?revision={revision}".format(**draft))
        assert answer.status == 200, answer


@pytest.mark.check
def test_a_write_is_validated_against_a_new_mount():
    with Federation(eu=1, us=1) as regions:
        eu, us = regions.join()
        regions.proxy.tell("delay", eu.door.number, us.door.number, 300)
        assert vault(eu, "sys/mounts/old", type="kv").status == 204
        assert vault(us, "old/data/a", x="1").status == 204


@pytest.mark.check
def test_a_write_that_keeps_losing_over_a_slow_link_ends():
    with Federation(eu=1, us=1) as regions, ThreadPoolExecutor() as pool:
        eu, us = regions.join()
        regions.proxy.tell("delay", eu.door.number, us.door.number, 550)
        write = pool.submit(vault, us, "secret/data/hot", data={"by": "us"})
        eventually(lambda: put(eu, "hot") and write.done(), "the write ends")
        assert write.result().status in (200, 429)  # It wins if this process pauses.


@pytest.mark.check
def test_the_home_refuses_a_credential_that_it_has_revoked():
    with Federation(eu=1, us=1) as regions:
        eu, us = regions.join()
        eu.cli("user", "add", "root:pw")
        eu.cli("user", "grant-role", "root", "root")
        eu.do("PUT", "service-accounts/ci", {"roles": ["root"]})
        key = "Bearer " + eu.do("POST", "service-accounts/ci?action=key", {}).json["key"]
        regions.settle()
        for region in eu, us:
            region.cli("auth", "enable")
        eu.headers["authorization"], session = login(eu, "root"), login(us, "root")
        key = "Bearer " + us.do("POST", "service-accounts/ci?action=rotate", {"grace_s": 0},
                                authorization=key).json["key"]  # A key may revoke itself.
        regions.proxy.tell("delay", eu.door.number, us.door.number, 700)
        writes = [("POST", "service-accounts/ci?action=key", {}), ("PUT", "roles/new", {}),
                  ("PUT", "config/x", {"value": 1}), ("PUT", "flags/x", {"percentage": 1}),
                  ("PUT", "secrets/x", {"data": {"a": "1"}})]
        for token, path, body in ((key, "service-accounts/ci?action=rotate", {"grace_s": 0}),
                                  (session, "users/root?action=password", {"password": "new"})):
            us.headers["authorization"] = token
            us.do("PUT", "config/x", {"value": 0})
            eu.do("POST", path, body)
            with ThreadPoolExecutor(len(writes)) as pool:
                assert list(pool.map(lambda w: us.ask(*w).status, writes)) == [401] * len(writes)


@pytest.fixture(scope="module")
def us():
    """A region that is not the home. Its users ann and bob may read the secret db."""
    with Federation(eu=1, us=1) as regions:
        eu, us = regions.join()
        put(eu, "db")
        eu.do("PUT", "roles/r", {"permissions": [{"right": "read", "prefix": "confman/secret/"}]})
        for user, role in ("root", "root"), ("ann", "r"), ("bob", "r"):
            eu.cli("user", "add", user + ":pw")
            eu.cli("user", "grant-role", user, role)
        regions.settle()
        for region in eu, us:
            region.cli("auth", "enable")
        yield us


def login(region, user):
    return "Bearer " + region.do("POST", "login", {"user": user, "password": "pw"}).json["token"]


@pytest.mark.check
def test_a_head_request_for_a_secret_is_a_read(us):
    answer = us.ask("HEAD", "secrets/db?consistency=home", authorization=login(us, "bob"))
    assert answer.status == 200


@pytest.mark.check
def test_one_callers_wrong_passwords_do_not_block_another(us):
    def change(token, old):
        return us.ask("POST", "users/ann?action=password",
                      {"password": "new", "old_password": old}, authorization=token).status
    ann, bob = login(us, "ann"), login(us, "bob")
    assert any(change(bob, f"wrong{i}") == 429 for i in range(100))
    assert change(ann, "pw") < 300


# An unconditional Vault write commits although the home region keeps writing the same secret.


def write(region: Region) -> int:
    """Returns the new version, or 0 if a region is briefly unavailable."""
    answer = request(region.vault, "POST", "/v1/secret/data/hot", {"data": {"by": region.name}})
    assert answer.status in (200, 503, 504), answer
    return answer.json["data"]["version"] if answer.status == 200 else 0


@pytest.mark.check
@pytest.mark.parametrize("size", [1, 2], ids=["received by the leader", "received by a follower"])
def test_a_delegated_write_gets_a_turn(size: int) -> None:
    with Federation(["--election-timeout-ms", "2000"], eu=size, us=1) as federation:
        eu, us = federation.ready()
        if size > 1:
            eu.peers = [eventually(lambda: next(
                (m.peer for m in eu.members if not m.metrics()["etcd_server_is_leader"]), None))]
        federation.join()
        for member in eu.members:
            federation.proxy.tell("delay", us.door.number, member.number, 40)
        versions = [eventually(lambda: write(eu))]
        stop = threading.Event()

        def compete() -> None:
            while not stop.wait(0.005):
                versions.append(write(eu))
        with ThreadPoolExecutor(1) as pool:
            rival = pool.submit(compete)
            try:
                for _ in range(4):
                    versions.append(eventually(lambda: write(us)))
            finally:
                stop.set()
            rival.result()
        written = [v for v in versions if v]
        assert len(set(written)) == len(written)


# Vault's API while the home region moves, or is ahead of the region that gets the request.


@pytest.fixture(name="federation")
def three_regions() -> Iterator[Federation]:
    with Federation(eu=1, us=1, ap=1) as federation:
        call(federation.join()[0], "auth/approle/role/app", secret_id_num_uses=1)
        federation.settle()
        yield federation


def call(region: Region, path: str, method: str = "POST", **body: object) -> dict:
    answer = vault(region, path, method, **body)
    assert answer.status < 300, (region.name, path, answer)
    return answer.json["data"] if answer.body else {}


def new_login(region: Region) -> dict:
    return {"role_id": call(region, "auth/approle/role/app/role-id", "GET")["role_id"],
            "secret_id": call(region, "auth/approle/role/app/secret-id")["secret_id"]}


@pytest.mark.check
def test_writes_wait_for_a_planned_move_and_are_applied_once(federation: Federation) -> None:
    eu, us, _ = federation.regions
    done = threading.Event()

    def write(region: Region) -> None:
        version = 0
        while not done.wait(0.005):
            version += 1
            assert call(region, "secret/data/" + region.name, data={"a": 1})["version"] == version

    def log_in(region: Region) -> None:
        while not done.wait(0.005):
            call(region, "auth/approle/login", **new_login(region))

    call(eu, "secret/data/first", data={"a": 1})
    for a, b in permutations(federation.members, 2):
        federation.proxy.tell("delay", a.number, b.number, 40)
    with ThreadPoolExecutor(6) as pool:
        clients = [pool.submit(f, r) for f in (write, log_in) for r in federation.regions]
        try:
            for old, new in [(eu, us), (us, eu)] * 2:
                old.cli("region", "home", "confman/", new.name)
                for region in federation.regions:
                    new_login(region)
        finally:
            done.set()
        for client in clients:
            client.result()


@pytest.mark.check
def test_a_new_secret_id_works_in_another_region(federation: Federation) -> None:
    eu, us, ap = federation.regions
    for other in eu, ap:
        federation.proxy.tell("delay", other.door.number, us.door.number, 200)
    login = new_login(eu)
    call(us, "auth/approle/login", **login)
    for region in us, eu:
        refusal = vault(region, "auth/approle/login", **login)
        assert refusal.status == 400 and "x-confman-session" not in refusal.headers
    with federation.without(us):
        assert vault(us, "auth/approle/login", **login).status == 400


@pytest.mark.check
def test_a_full_region_says_why_it_cannot_confirm_a_write() -> None:
    with Federation(eu=1, us=1) as both:
        eu, us = both.join()
        call(eu, "secret/data/first", data={"a": 1})
        both.settle()
        us.door.stop()
        us.door.args.append("--store-bytes-max=1")
        us.door.start()
        eventually(lambda: "no space" in us.door.log())
        both.settle()
        answer = vault(us, "secret/data/second", "POST", data={"a": 2})
        assert answer.status == 504 and b"no space to receive" in answer.body, answer
        assert call(eu, "secret/data/second", "GET")["data"] == {"a": 2}
