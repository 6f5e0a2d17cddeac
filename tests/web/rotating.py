"""A server that rotates the password of a real PostgreSQL, for rotations_test.js."""
import contextlib

from lib.databases import ADMIN, ADMIN_PASSWORD, Postgres
from lib.node import wait_until
from lib.seal import sealed_node


@contextlib.contextmanager
def rotating():
    """Yields the server's URL. The config app/password refers to the rotated secret db/main."""
    with Postgres() as database, sealed_node() as node:
        for account in ("blue", "green"):
            database.add_account(account, "initial")
        node.rest.put("databases/main", dict(url=database.url, user=ADMIN, password=ADMIN_PASSWORD))
        node.rest.put("rotations/db/main", dict(database="main", accounts=["blue", "green"],
                                                every="30d", grace="0s"))
        wait_until(lambda: node.rest.get("rotations/db/main")["rotations"], 120,
                   "the first password is published")
        node.rest.put("secrets/other", dict(data=dict(key="value")))
        node.rest.set_config("app/password", "${secret:secret/db/main#password}")
        yield node.url
