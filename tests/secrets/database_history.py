"""Rotations in a real MariaDB and MySQL that refuse a password which an account has had.

`make conformance` runs this."""
import pytest

from lib.databases import ADMIN, ADMIN_PASSWORD, MariaDB, MySQL
from lib.node import wait_until
from lib.seal import sealed_node


@pytest.mark.parametrize("kind, options", [
    (MariaDB, (MariaDB.PLUGINS, "--plugin-load-add=password_reuse_check")),
    (MySQL, ("--password-history=5",))], ids=["mariadb", "mysql"])
def test_no_password_is_set_twice(kind: type[MariaDB], options: tuple[str, ...]) -> None:
    with kind(*options) as database, sealed_node() as node:
        rest = node.rest
        for account in "a", "b", "single":
            database.add_account(account, "initial")
        with pytest.raises(AssertionError, match="3638|1396"):
            database.sql("ALTER USER a IDENTIFIED BY 'initial'")
        rest.put("databases/main", dict(url=database.url, user=ADMIN, password=ADMIN_PASSWORD))
        rest.post("databases/main?action=rotate", {})
        for path, accounts in ("two", ["a", "b"]), ("one", ["single"]):
            rest.put("rotations/" + path, dict(database="main", accounts=accounts, grace="0s"))
            for count in 2, 3, 4:
                wait_until(lambda: rest.get("rotations/" + path)["state"] == "idle", 60,
                           "the old password is retired")
                if (path, count) == ("two", 3):
                    rest.post("rotations/two?action=confirm", {})
                if (path, count) == ("two", 4):
                    database.sql("ALTER USER b IDENTIFIED BY 'by hand'")
                done = rest.post(f"rotations/{path}?action=rotate", {})
                assert (done["rotations"], done.get("error")) == (count, None)
                login = rest.get("secrets/" + path)["data"]
                assert database.logs_in(login["username"], login["password"])
        assert rest.metric("confman_rotation_failures_total") == 0
