"""Registry writes at a member that lags behind or is cut off: permissions and storage quotas."""
import json
import os
import pathlib
import re
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from cryptography import x509

from lib.cluster import Cluster, free_port
from lib.mesh_kit import seal_options
from lib.node import confman_bin, confman_only, wait_until
from lib.web import Answer, curl

pytestmark = pytest.mark.cluster

SECONDS = 60
ROOT = "root:secret"
Write = Callable[[Any, str, str], Answer]  # The arguments are a member, a credential and a name.


def send(url: str, credential: str, method: str, body: object) -> Answer:
    bearer = "authorization: Bearer " + credential
    login = ("-u", credential) if ":" in credential else ("-H", bearer)
    return curl(url, *login, "-X", method, "-H", "content-type: application/json",
                body=None if body is None else json.dumps(body).encode())


def rest(m: Any, credential: str, method: str, path: str, body: object = None) -> Answer:
    return send(f"{m.url}/v1/{path}", credential, method, body)


def consul(m: Any, credential: str, path: str, body: object = None) -> Answer:
    return send(f"http://127.0.0.1:{m.consul}/v1/agent/{path}", credential, "PUT", body)


def eureka(m: Any, credential: str, method: str, name: str, more: str = "") -> Answer:
    return send(f"{m.url}/eureka/apps/{name}/{name}:1{more}", credential, method, None)


def register(m: Any, credential: str, name: str, port: int = 1, service: str = "") -> Answer:
    return rest(m, credential, "POST", "register",
                dict(service=service or name, id=name + ":1", port=port, ttl_s=3600))


def register_in_eureka(m: Any, credential: str, name: str, ttl_s: int = 3600,
                       **more: object) -> Answer:
    return send(f"{m.url}/eureka/apps/{name}", credential, "POST", dict(instance=dict(
        instanceId=name + ":1", hostName="host", app=name.upper(), ipAddr="127.0.0.1",
        dataCenterInfo=dict(name="MyOwn"), leaseInfo=dict(durationInSecs=ttl_s), **more)))


def register_in_consul(m: Any, credential: str, name: str) -> Answer:
    return consul(m, credential, "service/register", dict(
        Name=name, ID=name + ":1", Port=2, Check=dict(CheckID=name, TTL="1h", Status="passing")))


def about(name: str, **more: object) -> dict[str, object]:
    return dict(instance_id=f"default/{name}/127.0.0.1/{name}:1", **more)


def heartbeat(m: Any, credential: str, name: str) -> Answer:
    return rest(m, credential, "POST", "heartbeat", about(name, status="critical"))


def deregister(m: Any, credential: str, name: str) -> Answer:
    return rest(m, credential, "POST", "deregister", about(name))


# Each write changes an instance whose service is NAME and whose ID is NAME:1.
NAMING_THE_SERVICE: dict[str, Write] = {
    "rest-deregister": deregister,
    "rest-status": heartbeat,
    "rest-maintenance": lambda m, c, n: rest(m, c, "PUT", "maintenance", about(n, on=True)),
    "eureka-cancel": lambda m, c, n: eureka(m, c, "DELETE", n),
    "eureka-status": lambda m, c, n: eureka(m, c, "PUT", n, "/status?value=OUT_OF_SERVICE"),
}
WRITES: dict[str, Write] = {
    **NAMING_THE_SERVICE,
    "rest-register": lambda m, c, n: register(m, c, n, 2),
    "eureka-register": lambda m, c, n: register_in_eureka(m, c, n, status="DOWN"),
    "consul-register": register_in_consul,
    "consul-deregister": lambda m, c, n: consul(m, c, f"service/deregister/{n}:1"),
    "consul-maintenance": lambda m, c, n: consul(m, c, f"service/maintenance/{n}:1?enable=true"),
    "consul-status": lambda m, c, n: consul(m, c, f"check/fail/service:{n}:1"),
    "consul-add-check": lambda m, c, n: consul(m, c, "check/register",
                                               dict(Name=n, ServiceID=n + ":1", TTL="1h")),
    "consul-remove-check": lambda m, c, n: consul(m, c, f"check/deregister/service:{n}:1"),
}


@pytest.mark.check
class ProvisionalAccessTest(unittest.TestCase):
    """Registry writes at a member that lags behind or is cut off, while the majority changes the
    caller's access or gives the instance's ID to another service."""
    maxDiff = None

    def start(self, *args: str) -> None:
        self.cluster = Cluster(3, "confman", proxied=True)
        for m in self.cluster.members.values():
            m.consul, m.vault, m.tls = free_port(), free_port(), free_port()
            m.args += ["--listen-consul", f"http://127.0.0.1:{m.consul}", "--bcrypt-cost", "4",
                       "--vault-listen", f"http://127.0.0.1:{m.vault}",
                       "--audit-log", m.data + ".audit", *args]
            if "--cert-file" in args:
                m.args += ["--listen", f"{m.url},https://127.0.0.1:{m.tls}"]
        self.enterContext(self.cluster)
        self.members = [self.cluster.leader(), *self.cluster.followers()]
        self.leader, _, self.follower = self.members
        for words in "user add root:secret", "user grant-role root root", "auth enable":
            self.cluster.etcdctl(*words.split())
        self.set_role("all", "confman/")

    def ok(self, answer: Answer) -> Answer:
        self.assertLess(answer.status, 300, answer)
        return answer

    def provisional(self, answer: Answer) -> None:
        self.assertIn("x-confman-provisional", self.ok(answer).headers)

    def admin(self, method: str, path: str, body: object = None) -> Answer:
        return self.ok(rest(self.leader, ROOT, method, path, body))

    def set_role(self, role: str, *prefixes: str) -> None:
        self.admin("PUT", "roles/" + role,
                   dict(permissions=[dict(right="readwrite", prefix=p) for p in prefixes]))

    def key(self, account: str, role: str = "all", **options: object) -> str:
        self.admin("PUT", "service-accounts/" + account, dict(roles=[role]))
        answer = self.admin("POST", f"service-accounts/{account}?action=key", options)
        return str(answer.json["key"])

    def rotate(self, account: str) -> None:
        self.admin("POST", f"service-accounts/{account}?action=rotate", dict(grace_s=0))

    def password(self, user: str) -> str:
        self.admin("PUT", "users/" + user, dict(roles=["all"]))
        self.admin("POST", f"users/{user}?action=password", dict(password="pw"))
        return user + ":pw"

    def token(self, user: str) -> str:
        self.password(user)
        return str(self.admin("POST", "login", dict(user=user, password="pw")).json["token"])

    def vault(self, credential: str, path: str, **body: object) -> Answer:
        return self.ok(send(f"http://127.0.0.1:{self.leader.vault}/v1/auth/token/{path}",
                            credential, "POST", body))

    def vault_token(self, account: str, ttl: str) -> str:
        return str(self.vault(self.key(account), "create", ttl=ttl).json["auth"]["client_token"])

    def enlist(self, name: str, credential: str = ROOT) -> None:
        self.ok(register_in_eureka(self.leader, credential, name) if "eureka" in name
                else register(self.leader, credential, name))

    def catch_up(self, m: Any) -> None:
        url = f"http://127.0.0.1:{m.consul}/v1/kv/key?consistent"
        wait_until(lambda: curl(url, "-u", ROOT).status == 404, SECONDS, "a consistent read")

    def cut_off_follower(self) -> None:
        self.catch_up(self.follower)
        self.cluster.separate([self.follower.number], [m.number for m in self.members[:2]])

    def delay_follower(self, milliseconds: int) -> None:
        """Raises the delay in steps, so that the member never stops hearing from the leader."""
        for delay in range(100, milliseconds + 1, 100):
            for other in self.members:
                self.cluster.proxy.tell("delay", other.number, self.follower.number, delay)
            if delay % 300 == 0:
                self.catch_up(self.follower)

    def merge(self) -> None:
        self.cluster.proxy.tell("heal")
        wait_until(lambda: not os.path.exists(self.follower.data + "/provisional"), SECONDS,
                   "the merge")
        self.catch_up(self.leader)

    def stored(self) -> dict[str, str]:
        """Returns the registry's keys and values, without the tombstones of instances."""
        lines = [line for prefix in ("service", "health", "maintenance") for line in
                 subprocess.check_output(
                     ["/usr/bin/etcdctl", "get", "--prefix", f"confman/{prefix}/", "--user", ROOT,
                      "--endpoints", self.leader.endpoint], text=True).splitlines()]
        return {k: v for k, v in zip(lines[::2], lines[1::2]) if '"gone"' not in v}

    def services(self) -> set[str]:
        return {key.split("/")[3] for key in self.stored() if key.startswith("confman/service/")}

    def dropped(self) -> int:
        text = self.follower.rest.get("/metrics", user=ROOT)
        return int(re.findall(r"^confman_service_provisional_dropped_total (\d+)", text, re.M)[0])

    def refused_merges(self) -> set[tuple[str, str]]:
        with open(self.follower.data + ".audit", encoding="utf-8") as log:
            records = [json.loads(line) for line in log if line.endswith("\n")]
        return {(r["user"], r["result"]) for r in records if r["door"] == "merge"}

    def test_every_kind_of_write_is_authorized_again(self) -> None:
        self.start()
        keys = {who: self.key(who) for who in ("revoked", "valid")}
        for kind in WRITES:
            for who in keys:
                self.enlist(f"{who}-{kind}")
        before = self.stored()
        self.cut_off_follower()
        self.rotate("revoked")
        for kind, write in WRITES.items():
            for who, key in keys.items():
                self.provisional(write(self.follower, key, f"{who}-{kind}"))
        self.follower.kill()  # The credentials must be in the journal file.
        self.follower.start()
        self.merge()
        changed = {key.split("/")[3] for key, _ in before.items() ^ self.stored().items()}
        self.assertEqual(changed, {"valid-" + kind for kind in WRITES})
        self.assertGreaterEqual(self.dropped(), len(WRITES))
        wait_until(self.refused_merges, SECONDS, "the audit records")
        self.assertEqual(self.refused_merges(), {("service:revoked", "auth_token")})

    def test_eureka_delta_reports_provisional_and_dropped_writes(self) -> None:
        versions = set()

        def delta(credential: str = ROOT) -> set[tuple[str, str]]:
            apps = curl(self.follower.url + "/eureka/apps/delta", "-u", credential,
                        "-H", "accept: application/json").json["applications"]
            versions.add(apps["versions__delta"])
            listed = [(i["instanceId"], i["actionType"])
                      for app in apps["application"] for i in app["instance"]]
            self.assertCountEqual(listed, set(listed))
            return set(listed)

        self.start()
        key, outsider = self.key("revoked"), self.password("outsider")
        self.set_role("other", "confman/service/default/other/")
        self.admin("PUT", "users/outsider", dict(roles=["other"]))
        self.ok(register_in_eureka(self.leader, key, "old"))
        self.cut_off_follower()
        self.rotate("revoked")
        self.provisional(register_in_eureka(self.follower, key, "brief"))
        self.assertEqual(delta(), {("old:1", "ADDED"), ("brief:1", "ADDED")})
        self.provisional(register_in_eureka(self.follower, key, "new"))
        for name in "old", "brief":
            self.provisional(eureka(self.follower, key, "DELETE", name))
        self.assertEqual(delta(),
                         {("old:1", "DELETED"), ("brief:1", "DELETED"), ("new:1", "ADDED")})
        self.merge()
        self.assertEqual(delta(),
                         {("old:1", "ADDED"), ("brief:1", "DELETED"), ("new:1", "DELETED")})
        self.assertEqual(len(versions), 3)
        self.assertEqual(delta(outsider), set())
        # Both a tombstone and a past provisional value now describe this instance.
        other = self.key("other")
        self.ok(register_in_eureka(self.follower, other, "new"))
        self.ok(eureka(self.follower, other, "DELETE", "new"))
        self.assertIn(("new:1", "DELETED"), delta())
        self.assertGreater(self.follower.metrics()["confman_service_provisional_history_bytes"], 0)

    def test_a_dropped_write_invalidates_the_cached_eureka_delta(self) -> None:
        self.start()
        key, url = self.key("revoked"), self.follower.url + "/eureka/apps/delta"
        self.ok(register_in_eureka(self.leader, key, "old"))
        self.cut_off_follower()
        self.rotate("revoked")
        self.ok(curl(url, "-u", ROOT))
        self.provisional(register_in_eureka(self.follower, key, "new"))
        self.cluster.proxy.tell("heal")
        wait_until(self.dropped, SECONDS, "the merge")
        self.assertIn(b"DELETED", curl(url, "-u", ROOT).body)

    def test_a_repeated_status_wins_against_an_older_one_that_is_merged_later(self) -> None:
        self.start()
        _, newer, older = self.members
        self.enlist("web")
        self.ok(heartbeat(self.leader, ROOT, "web"))
        before = self.stored()
        self.catch_up(newer)
        self.cut_off_follower()
        self.provisional(rest(older, ROOT, "POST", "heartbeat", about("web", status="passing")))
        self.leader.kill()
        self.provisional(heartbeat(newer, ROOT, "web"))
        self.leader.start()
        wait_until(lambda: not os.path.exists(newer.data + "/provisional"), SECONDS,
                   "the first merge")
        self.merge()
        self.assertEqual(self.stored(), before)

    def test_revocations_drop_a_write_but_expiry_does_not(self) -> None:
        self.start("--auth-token-ttl", "10")
        self.set_role("shrinks", "confman/")
        credentials = {
            "password": self.password("password"), "deleted": self.password("deleted"),
            "logout": self.token("logout"), "disabled": self.key("disabled"),
            "role": self.key("role", "shrinks"), "vault": self.vault_token("vault", "1h"),
            "valid-password": self.password("valid"), "valid-token": self.token("idle"),
            "valid-vault": self.vault_token("lasting", "1h"),
            "rotated-key": self.key("rotates"),
            "expired-key": self.key("expires", ttl_s=10),
            "expired-vault": self.vault_token("brief", "10s")}
        self.cut_off_follower()
        self.admin("POST", "users/password?action=password", dict(password="new"))
        self.admin("DELETE", "users/deleted")
        self.ok(rest(self.leader, credentials["logout"], "POST", "logout"))
        self.admin("PUT", "service-accounts/disabled", dict(roles=["all"], disabled=True))
        self.set_role("shrinks", "other/")
        self.vault(credentials["vault"], "revoke-self")
        with ThreadPoolExecutor(len(credentials)) as pool:
            list(pool.map(lambda n: self.provisional(register(self.follower, credentials[n], n)),
                          credentials))
        # A refused write must not take an earlier valid one with it.
        self.provisional(deregister(self.follower, credentials["role"], "valid-password"))
        self.admin("POST", "service-accounts/rotates?action=rotate", dict(grace_s=1))
        wait_until(lambda: rest(self.leader, credentials["rotated-key"], "GET", "me").status == 401,
                   SECONDS, "the grace period ends")
        last = credentials["expired-vault"]
        wait_until(lambda: rest(self.leader, last, "GET", "me").status == 401, SECONDS,
                   "the last credential expires")
        self.admin("POST", "service-accounts/expires?action=key", {})  # This deletes the old key.
        self.merge()
        self.assertEqual(self.services(), {n for n in credentials if "-" in n})

    def test_a_certificate_counts_until_it_is_revoked(self) -> None:
        folder = self.enterContext(tempfile.TemporaryDirectory())
        own = folder + "/ann"  # It serves as the CA, the servers' certificate and a client's.
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj",
                        "/CN=ann", "-addext", "subjectAltName=IP:127.0.0.1", "-out", own + ".pem",
                        "-keyout", own + ".key"], check=True, capture_output=True)
        self.start("--cert-file", own + ".pem", "--key-file", own + ".key", "--client-cert-auth",
                   "--trusted-ca-file", own + ".pem", *seal_options(folder))
        self.password("ann")
        self.admin("POST", "mesh/init", dict(domain="test.confman"))
        files = dict(client=own)
        for name in "mesh", "revoked":
            join = self.admin("POST", "mesh/admit", dict(service=name)).json["token"]
            self.admin("PUT", "users/mesh:default%2F" + name, dict(roles=["all"]))
            subprocess.run([confman_bin(), "service", "certificate", "--service", name, "--once",
                            "--dir", f"{folder}/{name}", "--endpoint", self.leader.url],
                           env=dict(os.environ, CONFMAN_MESH_JOIN=join), check=True)
            files[name] = f"{folder}/{name}/now/identity"
        self.cut_off_follower()
        pem = pathlib.Path(files["revoked"] + ".pem").read_bytes()
        serial = x509.load_pem_x509_certificate(pem).serial_number
        subprocess.run([confman_bin(), "mesh", "revoke", f"{serial:X}", "--user", ROOT,
                        "--endpoint", self.leader.url], check=True)
        for name, path in files.items():
            self.provisional(curl(
                f"https://127.0.0.1:{self.follower.tls}/v1/register", "--cacert", own + ".pem",
                "--cert", path + ".pem", "--key", path + ".key", "-X", "POST",
                "-H", "content-type: application/json",
                body=json.dumps(dict(service=name, port=1, ttl_s=3600)).encode()))
        # A new password does not revoke the user's certificate.
        self.admin("POST", "users/ann?action=password", dict(password="new"))
        self.follower.kill()
        self.follower.start()
        self.merge()
        self.assertEqual(self.services(), {"client", "mesh"})

    def test_a_write_does_not_reach_another_service_with_the_same_id(self) -> None:
        self.start()
        self.set_role("own", *(f"confman/{k}/default/by-id/" for k in ("service", "health")))
        key = self.key("own", "own")
        for name in (*NAMING_THE_SERVICE, "by-id", "renamed"):
            self.enlist(name)
        self.cut_off_follower()
        for name in (*NAMING_THE_SERVICE, "by-id"):
            self.ok(register(self.leader, ROOT, name, service="other"))
        expected = {k: v for k, v in self.stored().items() if "/other/" in k}
        self.provisional(register(self.follower, ROOT, "renamed", service="new"))
        self.provisional(rest(self.follower, ROOT, "POST", "deregister",
                              dict(instance_id="default/new/127.0.0.1/renamed:1")))
        for name, write in NAMING_THE_SERVICE.items():
            self.provisional(write(self.follower, ROOT, name))
        # Consul's API names no service, but this caller has no permission for the new one.
        self.provisional(consul(self.follower, key, "service/deregister/by-id:1"))
        self.merge()
        self.assertEqual(self.stored(), expected)

    def test_eureka_edits_do_not_commit_a_stale_registration(self) -> None:
        self.start()
        edits = dict(deleted=("PUT", "/metadata?a=b"), starting=("PUT", "/status?value=UP"),
                     forced=("DELETE", "/status"), twice=("DELETE", "/status"))
        for name in edits:
            self.ok(register_in_eureka(self.leader, ROOT, name, status="STARTING"))
        for name in "forced", "twice":
            self.ok(eureka(self.leader, ROOT, "PUT", name, "/status?value=UP"))
        for name in "starting", "twice":
            self.ok(eureka(self.leader, ROOT, "PUT", name, "/status?value=OUT_OF_SERVICE"))
        self.cut_off_follower()
        self.ok(eureka(self.leader, ROOT, "DELETE", "deleted"))
        expected = self.stored()
        for override in "UNKNOWN", "UNKNOWN", "OUT_OF_SERVICE", "UNKNOWN":
            self.provisional(
                register_in_eureka(self.follower, ROOT, "new", overriddenStatus=override))
        with ThreadPoolExecutor(len(edits)) as pool:
            self.assertEqual({503}, set(pool.map(
                lambda n: eureka(self.follower, ROOT, edits[n][0], n, edits[n][1]).status, edits)))
        self.cluster.proxy.tell("heal")
        self.catch_up(self.follower)
        self.ok(eureka(self.follower, ROOT, "PUT", "new", "/metadata?a=edited"))
        self.merge()
        self.assertEqual({k: v for k, v in self.stored().items() if "/new/" not in k}, expected)
        for text in b"OUT_OF_SERVICE", b"edited":
            self.assertIn(text, eureka(self.leader, ROOT, "GET", "new").body)

    def test_writes_that_need_a_quorum_do_not_wait_for_a_heartbeat(self) -> None:
        self.start()
        self.cut_off_follower()
        for name in "put", "removed", "edited", "silent":
            self.provisional(register_in_eureka(self.follower, ROOT, name, ttl_s=5))
        self.follower.kill()
        time.sleep(5)  # After a TTL, the merge waits for a heartbeat of each instance.
        self.cluster.proxy.tell("heal")
        self.follower.start()
        self.follower.wait_ready()
        self.catch_up(self.follower)
        url = f"http://127.0.0.1:{self.follower.consul}/v1/catalog/"
        wait_until(lambda: not send(url + "service/silent", ROOT, "GET", None).json, SECONDS,
                   "the registrations to be delayed")
        node = dict(Node="127.0.0.1", Address="127.0.0.1")
        answers = [
            eureka(self.follower, ROOT, "PUT", "edited", "/metadata?a=b"),
            send(url + "register", ROOT, "PUT",
                 dict(node, Service=dict(Service="put", ID="put:1"))),
            send(url + "deregister", ROOT, "PUT", dict(node, ServiceID="removed:1"))]
        self.assertEqual([a.status for a in answers], [200] * 3, answers)
        self.assertEqual(self.services(), {"put", "edited"})

    def test_a_slow_follower_catches_up_before_it_refuses(self) -> None:
        self.start()
        renewals: dict[str, Write] = {
            "rest": heartbeat, "eureka": lambda m, c, n: eureka(m, c, "PUT", n),
            "consul": WRITES["consul-status"]}
        keys = {}
        for name in renewals:
            self.set_role(name, "other/")
            keys[name] = self.key(name, name)
            self.enlist(name)
        self.ok(register_in_eureka(self.leader, ROOT, "changed", lastDirtyTimestamp="1"))
        self.catch_up(self.follower)
        self.delay_follower(1300)

        def attempt(name: str) -> int:
            if name in renewals:
                self.set_role(name, "confman/")
                return int(renewals[name](self.follower, keys[name], name).status)
            if name == "own-check-id":
                self.ok(register_in_consul(self.leader, ROOT, name))
                return int(heartbeat(self.follower, ROOT, name).status)
            if name == "changed":
                self.ok(register_in_eureka(self.leader, ROOT, name, lastDirtyTimestamp="2"))
                return int(eureka(self.follower, ROOT, "PUT", name, "?lastDirtyTimestamp=2").status)
            self.enlist(name, keys["rest"])
            return int(WRITES[name](self.follower, keys["rest"], name).status)

        statuses = {name: attempt(name) for name in (*renewals, "own-check-id", "changed")}
        with ThreadPoolExecutor(len(WRITES)) as pool:
            statuses.update(zip(WRITES, pool.map(attempt, WRITES)))
        self.assertEqual({name: s for name, s in statuses.items() if s >= 300}, {})


SERVICES = "confman/service/default/"


def enlist(member, service, port, **more):
    return member.rest.ask("POST", "register", dict(service=service, port=port, ttl_s=600, **more))


def count(member, service):
    return member.rest.ask("GET", "services/" + service).body.count(b'"port"')


@pytest.mark.check
@confman_only
class ProvisionalQuota(unittest.TestCase):
    """Storage quotas and the service registrations that are accepted without a quorum."""

    def ok(self, answer):
        self.assertLess(answer.status, 300, answer.body)
        return answer

    def set_quota(self, member, prefix, **limits):
        self.ok(member.rest.ask("PUT", "quotas/prefix/" + prefix, limits))

    def test_unmerged_registrations_count(self):
        cluster = self.enterContext(Cluster(2))
        alone, (other,) = cluster.leader(), cluster.followers()
        committed = self.ok(enlist(alone, "m", 1)).json["instance_id"]
        self.set_quota(alone, SERVICES + "m/", max_keys=10)
        self.set_quota(alone, SERVICES + "small/", max_bytes=2000)
        self.set_quota(alone, "confman/maintenance/", max_bytes=1)
        other.kill()
        wait_until(lambda: not alone.metrics()["etcd_server_has_leader"], SECONDS, "no leader")
        for port in range(2, 20):
            self.ok(enlist(alone, "a", port))
            self.ok(enlist(alone, "z", port))
            self.assertEqual(enlist(alone, "m", port).status == 507, port > 10, port)
        unmerged = self.ok(enlist(alone, "m", 2, tags=["adds-no-key"])).json["instance_id"]
        tags = [str(i) * 200 for i in range(10)]
        self.ok(enlist(alone, "small", 1))
        self.assertEqual(enlist(alone, "small", 1, tags=tags).status, 507)
        self.ok(enlist(alone, "small", 1, tags=tags[:5]))
        self.assertEqual(enlist(alone, "small", 2, tags=tags[:5]).status, 507)
        self.ok(enlist(alone, "small", 1))
        self.ok(enlist(alone, "small", 2, tags=tags[:5]))
        self.ok(alone.rest.ask("PUT", "maintenance", dict(instance_id=committed, on=True)))
        self.ok(alone.rest.ask("POST", "deregister", dict(instance_id=unmerged)))
        other.start().wait_ready()
        wait_until(lambda: count(other, "m") == 8, SECONDS, "the writes are merged")
