"""Vault's logins and the token sweep do not act on state that may have changed meanwhile."""
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from lib.discovery import SECONDS, b64
from lib.issuer import Issuer
from lib.node import confman_only, wait_until
from lib.vault_servers import Confman

pytestmark = pytest.mark.check


@confman_only
def test_keys_of_the_former_issuer_are_not_cached_for_the_new_one():
    with closing(Confman()) as root, closing(Issuer()) as old, closing(Issuer()) as new:
        def login(issuer):
            return root.ask("PUT", "auth/jwt/login", dict(role="r", jwt=issuer.token()))[0]

        root.write("sys/auth/jwt", type="jwt")
        root.write("auth/jwt/config", jwks_url=old.url + "/keys")
        root.write("auth/jwt/role/r", user_claim="sub", bound_audiences=["confman"])
        root.node.stop()  # empties the cache of keys
        root.node.start()
        old.gate.clear()
        with ThreadPoolExecutor(1) as pool:
            before = old.waiting
            pending = pool.submit(login, old)
            wait_until(lambda: old.waiting > before, SECONDS, "the login fetches the old keys")
            root.write("auth/jwt/config", jwks_url=new.url + "/keys")
            old.gate.set()
            assert [pending.result(), login(old), login(new)] == [400, 400, 200]


@confman_only
def test_a_child_is_swept_only_after_its_expired_parent():
    """Until the parent is deleted, a renewal of it may still commit."""
    with closing(Confman()) as root:
        def tokens(revision=0):
            found = root.native("POST", "/v3/kv/range", key=b64("confman/token/"),
                                range_end=b64("confman/token0"), revision=revision)
            return int(found.get("count", 0)), int(found["header"]["revision"])

        before = tokens()[0]
        parent = root.login("token/create", ttl="1h")
        parent.login("token/create", ttl="1h")
        first = tokens()[1]
        parent.write("auth/token/renew-self", increment=1)
        wait_until(lambda: tokens()[0] == before, SECONDS, "both tokens are swept")
        assert {tokens(r)[0] - before for r in range(first, tokens()[1] + 1)} == {2, 1, 0}
