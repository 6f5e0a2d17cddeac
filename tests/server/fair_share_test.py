"""One user cannot fill a table that all users need."""
import concurrent.futures

import pytest

from lib.discovery import SECONDS, Request
from lib.node import confman_only, wait_until
from lib.oidc import Shared


@confman_only
@pytest.mark.check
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
