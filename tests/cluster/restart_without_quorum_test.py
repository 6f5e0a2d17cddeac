"""A member that crashes and restarts without a quorum serves the state that it had before."""
import contextlib
import http.client
import json
import os
import select
import subprocess
import time
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import confman_only, wait_until
from lib.users import PASSWORD, Users
from lib.web import Answer, curl

pytestmark = pytest.mark.cluster

ACCOUNT = "service-accounts/app"
ARGS = ["--bcrypt-cost", "4", "--election-timeout-ms", "1000"]


@confman_only
@pytest.mark.check
class RestartWithoutQuorumTest(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster(2, args=ARGS))
        self.member, self.other = self.cluster.leader(), self.cluster.followers()[0]
        Users(self.member.endpoint)
        self.ask("PUT", ACCOUNT, {"roles": ["root"]})
        self.key = self.ask("POST", ACCOUNT + "?action=key", {}).json["key"]

    def ask(self, method: str, path: str, body: object = None, key: str = "") -> Answer:
        login = ("-H", "Authorization: Bearer " + key) if key else ("-u", "root:" + PASSWORD)
        return curl("http://%s/v1/%s" % (self.member.endpoint, path), "-X", method, *login,
                    "-H", "Content-Type: application/json",
                    body=None if body is None else json.dumps(body).encode())

    def restart_alone(self) -> None:
        def serves() -> bool:
            with contextlib.suppress(subprocess.CalledProcessError):  # starting
                return self.ask("GET", "services").status == 200
            return False

        self.other.kill()
        # Stepping down takes an election timeout, which is longer than a commit record's delay.
        wait_until(lambda: not self.member.metrics()["etcd_server_has_leader"], 30, "no leader")
        self.member.kill()
        self.member.start()
        wait_until(serves, 30, "the member answers lookups")

    def test_a_revoked_key_stays_revoked(self) -> None:
        new = self.ask("POST", ACCOUNT + "?action=rotate", {"grace_s": 0}).json["key"]
        self.ask("PUT", "config/a", {"value": 1})
        self.restart_alone()
        self.assertEqual(self.ask("GET", "config/a", key=self.key).status, 401)
        self.assertEqual(self.ask("GET", "config/a", key=new).json["value"], 1)

    def test_an_auth_command_that_changes_nothing(self) -> None:
        self.assertEqual(self.ask("PUT", ACCOUNT, {"roles": ["root"]}).status, 200)
        self.restart_alone()
        answer = self.ask("POST", "register", {"service": "web", "port": 80}, self.key)
        self.assertEqual(answer.status, 200)


@confman_only
@pytest.mark.check
class SlowStartTest(unittest.TestCase):
    def test_a_slow_start_is_not_a_partition(self) -> None:
        cluster = self.enterContext(Cluster(3, args=ARGS))
        leader, member = cluster.leader(), cluster.followers()[0]
        pipe = os.path.join(member.folder, "pipe")
        os.mkfifo(pipe)
        member.args += ["--oidc-issuers-file", pipe]

        def serves_lookups(link: http.client.HTTPConnection) -> bool:
            with contextlib.suppress(ConnectionError), contextlib.closing(link):
                link.request("GET", "/eureka/apps")
                return link.getresponse().status == 200
            return False

        def first_heartbeat(name: str) -> int:
            member.stop()
            instance = dict(instanceId=name, app="WEB", hostName="localhost", ipAddr="127.0.0.1",
                            dataCenterInfo=dict(name="MyOwn"))
            answer = curl("http://%s/eureka/apps/WEB" % leader.endpoint,
                          "-H", "Content-Type: application/json",
                          body=json.dumps(dict(instance=instance)).encode())
            self.assertEqual(answer.status, 204)
            member.start()
            with open(pipe, "wb") as issuers:   # The start blocks until the pipe is closed.
                time.sleep(1.1)
                issuers.write(b"{}")
                leader.pause()      # The request must arrive before the leader's entries.
            with contextlib.closing(http.client.HTTPConnection(member.endpoint)) as link:
                wait_until(lambda: serves_lookups(link), 30, "the member has started")
                link.request("PUT", "/eureka/apps/WEB/" + name)
                select.select([link.sock], [], [], 0.1)
                leader.resume()
                return link.getresponse().status

        # On a busy machine, the member may need longer to catch up than the request waits.
        self.assertIn(200, map(first_heartbeat, "abc"))
