"""A request has the same effect whether it is sent to the home region or forwarded there."""
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.etcd_api import pb
from lib.region_secrets import put, vault
from lib.regions import Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def newest_revision(region, prefix):
    with contextlib.closing(region.door.api()) as api:
        found = api.Range(pb.RangeRequest(key=prefix, range_end=prefix + b"\xff"), timeout=60)
    return max(kv.mod_revision for kv in found.kvs)


def test_a_mount_is_disabled_and_its_keys_archived_in_one_transaction():
    with Federation(eu=1, us=1) as regions:
        eu, us = regions.join()
        assert vault(eu, "sys/mounts/kv", type="kv-v2").status == 204
        assert vault(eu, "kv/data/a", data={"x": "1"}).status == 200
        assert vault(us, "sys/mounts/kv", "DELETE").status == 204
        regions.settle()
        assert newest_revision(eu, b"confman/keyring/") == newest_revision(eu, b"confman/vault/")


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


def test_a_write_is_validated_against_a_new_mount():
    with Federation(eu=1, us=1) as regions:
        eu, us = regions.join()
        regions.proxy.tell("delay", eu.door.number, us.door.number, 300)
        assert vault(eu, "sys/mounts/old", type="kv").status == 204
        assert vault(us, "old/data/a", x="1").status == 204


def test_a_write_that_keeps_losing_over_a_slow_link_ends():
    with Federation(eu=1, us=1) as regions, ThreadPoolExecutor() as pool:
        eu, us = regions.join()
        regions.proxy.tell("delay", eu.door.number, us.door.number, 550)
        write = pool.submit(vault, us, "secret/data/hot", data={"by": "us"})
        eventually(lambda: put(eu, "hot") and write.done(), "the write ends")
        assert write.result().status in (200, 429)  # It wins if this process pauses.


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


def test_a_head_request_for_a_secret_is_a_read(us):
    answer = us.ask("HEAD", "secrets/db?consistency=home", authorization=login(us, "bob"))
    assert answer.status == 200


def test_one_callers_wrong_passwords_do_not_block_another(us):
    def change(token, old):
        return us.ask("POST", "users/ann?action=password",
                      {"password": "new", "old_password": old}, authorization=token).status
    ann, bob = login(us, "ann"), login(us, "bob")
    assert any(change(bob, f"wrong{i}") == 429 for i in range(100))
    assert change(ann, "pw") < 300
