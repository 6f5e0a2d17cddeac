"""Sets up Vault's database engine, on confman or on a real Vault."""
from lib.databases import ADMIN, ADMIN_PASSWORD

CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"""
READER = 'path "database/*" { capabilities = ["read"] }'


def connection(database, **more):
    return dict(plugin_name=database.plugin, connection_url=database.vault_url, username=ADMIN,
                password=ADMIN_PASSWORD, allowed_roles="*") | more


def mount(server, database, **role):
    """Enables database/ with the connection "db" and the role "app", and the policy "reader"."""
    server.write("sys/mounts/database", type="database")
    server.write("database/config/db", **connection(database))
    server.write("database/roles/app", **dict(db_name="db", creation_statements=CREATE,
                                              default_ttl="1h", max_ttl="2h") | role)
    server.write("sys/policies/acl/reader", policy=READER)


def issue(server, role="app"):
    """Returns the ID of a new lease, and its user name and password."""
    status, answer = server.ask("GET", "database/creds/" + role)
    assert status == 200, answer
    return answer["lease_id"], answer["data"]["username"], answer["data"]["password"]


def leases(server, role="app"):
    """The IDs of the role's leases, including those that are being revoked."""
    status, answer = server.ask("LIST", "sys/leases/lookup/database/creds/" + role)
    assert status in (200, 404), answer
    return {f"database/creds/{role}/{name}" for name in answer.get("data", {}).get("keys", [])}


def dynamic_accounts(database):
    """Includes those that cannot log in."""
    return {name for name, in database.sql("SELECT rolname FROM pg_roles WHERE rolname ~ '^v-'")}
