"""A server that rotates the password of a real PostgreSQL, for rotations_test.js."""
import contextlib

from lib.databases import ADMIN, ADMIN_PASSWORD, Postgres
from lib.node import free_port, wait_until
from lib.seal import sealed_node
from lib.vault_databases import CREATE


@contextlib.contextmanager
def rotating():
    """Yields the server's URL. The config app/password refers to the rotated secret db/main."""
    vault = ("--vault-listen", f"127.0.0.1:{free_port()}")
    with Postgres() as database, sealed_node(args=vault) as node:
        for account in ("blue", "green", "static"):
            database.add_account(account, "initial")
        node.rest.put("databases/main", dict(url=database.url, user=ADMIN, password=ADMIN_PASSWORD))
        node.rest.put("rotations/db/main", dict(database="main", accounts=["blue", "green"],
                                                every="30d", grace="0s"))
        wait_until(lambda: node.rest.get("rotations/db/main")["rotations"], 120,
                   "the first password is published")
        node.vault_api.must("POST", "/v1/sys/mounts/database", dict(type="database"))
        node.vault_api.must("POST", "/v1/database/config/shop", dict(
            plugin_name="postgresql-database-plugin", connection_url=database.url,
            username=ADMIN, password=ADMIN_PASSWORD, allowed_roles="*"))
        node.vault_api.must("POST", "/v1/database/static-roles/app",
                            dict(db_name="shop", username="static", rotation_period="720h"))
        node.vault_api.must("POST", "/v1/database/roles/reader",
                            dict(db_name="shop", creation_statements=CREATE, default_ttl="1h"))
        node.rest.put("secrets/other", dict(data=dict(key="value")))
        node.rest.set_config("app/password", "${secret:secret/db/main#password}")
        yield node.url
