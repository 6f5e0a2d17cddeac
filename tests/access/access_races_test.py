"""Changes of users and roles that are planned before an earlier change has been applied."""
import pytest

from lib.node import target, wait_until
from lib.races import http, race, server

pytestmark = pytest.mark.skipif(target() != "confman", reason="uses the REST API")
GRANT, REVOKE = "roles/r?action=grant", "roles/r?action=revoke"


@pytest.fixture(name="member", scope="module")
def start_server():
    with server() as member:
        yield member


def grant(prefix):
    return {"environment": "default", "prefix": f"{prefix}/", "verbs": ["write"]}


def set_role(member, *prefixes):
    return http(member, "PUT", "roles/r", {"grants": [grant(p) for p in prefixes]})


@pytest.mark.parametrize("change", [{"add_roles": ["root"]}, {"remove_roles": ["r"]},
                                    {"roles": []}])
@pytest.mark.parametrize("path", ["users/u", "service-accounts/u"])
def test_an_update_does_not_undo_a_deletion(member, path, change):
    set_role(member)
    http(member, "PUT", path, {"roles": ["r"]})
    assert race(member, ("DELETE", path, None),
                ("POST", path + "?action=update", change)) == [200, 404]
    http(member, "GET", path, status=404)


def test_a_revocation_does_not_undo_a_deletion(member):
    set_role(member, "a", "b")
    assert race(member, ("DELETE", "roles/r", None), ("POST", REVOKE, grant("a"))) == [200, 404]
    http(member, "GET", "roles/r", status=404)


def test_a_revocation_does_not_undo_a_removal(member):
    implied, *_ = (p for p in set_role(member, "a")["permissions"] if "a/" not in str(p))
    assert race(member, ("POST", GRANT, grant("b")), ("POST", REVOKE, grant("a")),
                ("POST", "roles/r?action=update", {"remove_permissions": [implied]})) == [200] * 3
    assert http(member, "GET", "roles/r")["permissions"] == [
        p for p in set_role(member, "b")["permissions"] if p != implied]


def test_two_revocations_leave_no_implied_permission(member):
    set_role(member, "a", "b")
    assert race(member, *(("POST", REVOKE, grant(p)) for p in "ab")) == [200] * 2
    assert http(member, "GET", "roles/r")["permissions"] == []


def test_the_last_attempt_of_a_revocation_succeeds(member):
    expected = set_role(member, "kept")
    for n in range(34):
        http(member, "POST", GRANT, grant(n))
    assert race(member, *(("POST", REVOKE, grant(n)) for n in range(34))) == [200] * 34
    assert http(member, "GET", "roles/r") == expected


def test_cluster_version_26_needs_no_preconditions():
    with server("--hold-level", "26") as member:
        wait_until(lambda: member.metrics()["confman_level"] == 26, 60, "the version is 26")
        set_role(member, "a")
        http(member, "POST", "users/u?action=update", {"add_roles": ["r"]}, 404)
        http(member, "PUT", "users/u", {"roles": []})
        assert http(member, "POST", "users/u?action=update", {"add_roles": ["r"]})["roles"] == ["r"]
        assert http(member, "POST", REVOKE, grant("a"))["permissions"] == []
