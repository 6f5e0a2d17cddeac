"""One user cannot fill a table that all users need."""
import concurrent.futures

import pytest

from lib.discovery import SECONDS, DiscoveryTest, Request
from lib.node import confman_only, wait_until
from lib.oidc import Shared


@confman_only
@pytest.mark.soak
class RenewalTest(Shared):
    def login(self, user: str) -> None:
        answer = Request(self.node.port, "POST", "/v1/login", dict(device_code=user)).result()
        self.assertEqual(answer[0], 200, answer)

    def test_oidc_renewals(self) -> None:
        issuer = self.issuer
        issuer.devices["busy"] = dict(sub="busy", ttl=3600)
        self.login("busy")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(self.login, ["busy"] * 9999))
        issuer.refresh.clear()
        for user in "busy", "other":
            issuer.devices[user] = dict(sub=user, ttl=0)    # due for renewal at once
            self.login(user)
        beyond_share = next(iter(issuer.refresh))
        before = issuer.count("/token")
        wait_until(lambda: issuer.count("/token") >= before + 3, SECONDS, "a session is renewed")
        self.assertEqual(issuer.refresh[beyond_share]["sub"], "busy")


class TablesTest(DiscoveryTest):
    def add_users(self, prefix: str) -> list[str]:
        self.enable_auth()
        tokens = [self.add_reader(user) for user in ("busy", "other")]
        for user in "busy", "other":
            self.must("PUT", "/v1/roles/" + user,
                      dict(permissions=[dict(right="readwrite", prefix=prefix)]))
        return tokens

    def test_prepared_queries(self) -> None:
        self.put_raw({"confman/query/%d/" % i: b"x" for i in range(4092)})
        busy, other = self.add_users("confman/query/")
        statuses = [self.call("POST", "query", dict(Name="q%d" % i, Service=dict(Service="web")),
                              token)[0] for i, token in enumerate((busy, busy, busy, other))]
        self.assertEqual(statuses, [200, 200, 500, 200])

    @pytest.mark.check
    def test_revoked_tokens(self) -> None:
        self.put_raw({"confman/revoked/%064x" % i: 2 ** 43 for i in range(65536 - 256)})
        busy, other = self.add_users("unused/")
        for _ in range(256):
            self.must("POST", "/v1/logout", {}, self.login("busy"))
        self.assertEqual(self.call("POST", "/v1/logout", {}, busy)[0], 503)
        self.must("POST", "/v1/logout", {}, other)
        self.assertEqual(self.call("GET", "/v1/me", token=other)[0], 401)

    @pytest.mark.check
    def test_streamed_exports(self) -> None:
        for i in range(160):    # more than the kernel buffers
            self.must("PUT", "/v1/config/k%d" % i, dict(value="x" * 100_000))
        busy, other = self.add_users("confman/config/")

        def begin(token: str) -> int:
            connection = self.send("GET", "/v1/export?format=json", token=token).connection
            self.addCleanup(connection.close)
            return int(self.enterContext(connection.getresponse()).status)
        self.assertEqual([begin(busy) for _ in range(65)], [200] * 64 + [429])
        self.assertEqual(begin(other), 200)
