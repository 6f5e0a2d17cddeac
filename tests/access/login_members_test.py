"""A stored login at the members that did not issue it."""
import time

import pytest

from lib.machines import Site
from lib.node import wait_until

pytestmark = pytest.mark.cluster

TTL_S = 6


@pytest.mark.check
def test_a_login_at_another_member() -> None:
    with Site() as site:
        a, b = map(site.machine, "ab")
        ttl = ("--auth-token-ttl", str(TTL_S))
        token = a.init()
        a.start(*ttl).root("login")
        b.join(token)
        b.start(*ttl)
        wait_until(lambda: "ready to serve" in b.log(), 30, "b has published its address")
        for endpoint in (b.endpoint, b.endpoint.removeprefix("https://")):
            refused = a.run("whoami", "--endpoint", endpoint, status=3)
            assert "context a does not list this endpoint" in refused.stderr
        time.sleep(TTL_S + 1)  # The login expires only while no request uses it.
        at_b = ("whoami", "--endpoint", b.endpoint, "--context", "a")
        assert "your login is still valid" in a.run(*at_b, status=2).stderr
        a.root(*at_b)

        # Only a gets requests until the idle time has passed.
        a.root("login")
        end = time.monotonic() + TTL_S + 1
        while time.monotonic() < end:
            a.run("whoami")
            time.sleep(0.3)
        a.run("audit", "--all-members")
