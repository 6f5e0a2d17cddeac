"""A project's members manage the leases of dynamic accounts with `confman database lease`."""
import json
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from lib.databases import Postgres
from lib.node import Node, free_port
from lib.seal import sealed_node
from lib.vault_databases import CREATE, connection

pytestmark = pytest.mark.check
READ = 'path "database/creds/shop" { capabilities = ["read"] }\n'
REVOKE = 'path "sys/leases/revoke/database/creds/shop/*" { capabilities = ["update"] }\n'


@dataclass
class Team:
    node: Node
    database: Postgres

    def issue(self, user: str, role: str = "shop") -> tuple[str, str, str]:
        """Returns the ID of a new lease, and its account and password."""
        made = self.node.rest.using(user=user + ":p").get("vault/database/creds/" + role)
        return made["lease_id"], made["data"]["username"], made["data"]["password"]

    def run(self, user: str, *words: str, status: int = 0) -> str:
        done = self.node.cli.run("database", "lease", *words, user=user + ":p")
        assert done.returncode == status, done
        return str(done.stdout + done.stderr)

    def listed(self, user: str, *prefix: str) -> set[str]:
        return {line.split("\t")[0] for line in self.run(user, "list", *prefix).splitlines()}


@pytest.fixture(name="team")
def project_with_a_database() -> Iterator[Team]:
    with Postgres() as database, \
            sealed_node(args=("--vault-listen", f"127.0.0.1:{free_port()}")) as node:
        write = node.vault_api.must
        write("POST", "/v1/sys/mounts/database", dict(type="database"))
        write("POST", "/v1/database/config/db", connection(database))
        for role in "shop", "other":
            write("POST", "/v1/database/roles/" + role,
                  dict(db_name="db", creation_statements=CREATE, default_ttl="1h", max_ttl="3h"))
        for words in ("user add root:p", "user grant-role root root", "user add owner:p",
                      "user add dev:p", "user add stranger:p", "project create shop",
                      "project member add shop owner --as owner",
                      "project member add shop dev --as developer"):
            node.cli.run(*words.split()).check_returncode()
        for user, policy in ("dev", READ), ("owner", READ + REVOKE):
            role = "database-" + user
            node.cli.run("role", "add", role).check_returncode()
            node.cli.run("user", "grant-role", user, role).check_returncode()
            write("POST", "/v1/sys/policies/acl/" + role, dict(policy=policy))
        node.cli.run("auth", "enable").check_returncode()
        yield Team(node, database)


def test_users_see_and_end_only_the_leases_that_they_may_revoke(team: Team) -> None:
    of_dev, of_owner, foreign = team.issue("dev"), team.issue("owner"), team.issue("root", "other")
    assert [team.listed(user) for user in ("stranger", "dev", "owner", "root")] == [
        set(), {of_dev[0]}, {of_dev[0], of_owner[0]}, {of_dev[0], of_owner[0], foreign[0]}]
    assert team.listed("root", "database/creds/other") == {foreign[0]}
    assert f"active, account {of_dev[1]}" in team.run("owner", "get", of_dev[0])
    for user, lease in (("dev", of_owner[0]), ("owner", foreign[0]), ("root", of_dev[0] + "x"),
                        ("root", "database/creds/shop")):
        for verb in "get", "revoke":
            assert "there is no lease" in team.run(user, verb, lease, status=1)
    team.node.rest.using(user="dev:p").expect(
        403, "POST", "/v1/vault/sys/leases/revoke/" + of_owner[0])
    team.run("dev", "revoke", "database/creds/shop", "--prefix", status=1)
    assert "would revoke" in team.run("owner", "revoke", of_dev[0], "--dry-run")
    assert all(team.database.logs_in(*x[1:]) for x in (of_dev, of_owner, foreign))
    team.run("owner", "revoke", of_dev[0])
    team.run("root", "revoke", "database/creds/other", "--prefix")
    assert [team.database.logs_in(*x[1:]) for x in (of_dev, of_owner, foreign)] == [
        False, True, False]


def test_a_lease_is_renewed_within_its_limit(team: Team) -> None:
    lease = team.issue("dev")[0]
    before = team.run("dev", "get", lease, "-o", "json")
    assert "would renew" in team.run("dev", "renew", lease, "--ttl", "2h", "--dry-run")
    assert team.run("dev", "get", lease, "-o", "json") == before
    assert "in 7200 seconds" in team.run("dev", "renew", lease, "--ttl", "2h")
    assert json.loads(team.run("dev", "get", lease, "-o", "json"))["expires"] \
        > json.loads(before)["expires"]
    capped = json.loads(team.run("dev", "renew", lease, "--ttl", "9h", "-o", "json"))
    assert capped["lease_duration"] <= 3 * 3600


def test_a_failing_revocation_is_shown_until_it_is_given_up(team: Team) -> None:
    lease = team.issue("dev")[0]
    team.database.stop()
    assert "keeps trying" in team.run("dev", "revoke", lease, status=1)
    assert "revoking" in team.run("dev", "list") and "error: " in team.run("dev", "get", lease)
    team.run("dev", "revoke", lease, "--force", status=1)
    team.run("root", "revoke", lease, "--force")
    assert not team.listed("root")
