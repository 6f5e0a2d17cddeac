"""Vault's database engine beside a real Vault, and under its clients; `make conformance` calls it.

tools/clients.sh installs the programs."""
import base64
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from lib import spring_apps
from lib.as_code import TOFU, Project, differences
from lib.databases import ADMIN, ADMIN_PASSWORD, MariaDB, Postgres
from lib.node import ROOT, wait_until
from lib.vault_databases import CREATE, connection, dynamic_accounts, issue, leases, mount
from lib.vault_servers import VAULT, Confman, Vault

HERE = Path(__file__).resolve().parent
HVAC = os.path.join(ROOT, "build", "clients", "ansible")
VARYING = {"request_id", "lease_id", "id", "password", "ttl", "issue_time", "expire_time",
           "last_renewal", "last_vault_rotation"}
needs_vault = pytest.mark.skipif(not os.path.exists(VAULT), reason="vault is not installed")
AGENT = """
vault { address = "%s" }
auto_auth {
  method "token_file" { config = { token_file_path = "token" } }
}
template {
  contents = <<END
{{ with secret "database/creds/app" }}{{ .Data.username }} {{ .Data.password }}{{ end }}
END
  destination = "dynamic"
}
template {
  contents = <<END
{{ with secret "database/static-creds/s" }}{{ .Data.username }} {{ .Data.password }}{{ end }}
END
  destination = "static"
}
"""


@pytest.fixture(name="db")
def database():
    with Postgres() as running:
        running.add_account("static", "old")
        yield running


@pytest.fixture(name="ours")
def confman_server():
    with contextlib.closing(Confman()) as server:
        yield server


def script(db):
    """Yields each request with, if the answers differ, the manual's words for that difference.

    LEASE stands for the last lease that was issued."""
    def put(path, why="", /, **body):
        return "PUT", path, body, why

    def ask(method, *paths, why=""):
        return [(method, path, None, why) for path in paths]
    config, role, static = "database/config/db", "database/roles/", "database/static-roles/"
    hourly = dict(db_name="db", rotation_period="1h")
    yield put("sys/mounts/database", type="database")
    yield from ask("LIST", "database/config", role, static)
    yield from ask("GET", config, role + "app", static + "s", "database/creds/app",
                   "database/static-creds/s")
    yield put(config, username="a")
    for bad in (dict(plugin_name="x"), dict(password="wrong"), dict(connection_url="")):
        yield put(config, **connection(db, **bad))
    yield put(config, **connection(db, allowed_roles="app,s*"))
    yield from ask("GET", config)
    yield put(config, allowed_roles=["app", "s*", "t"], password_authentication="scram-sha-256")
    yield from ask("GET", config) + ask("LIST", "database/config")
    yield put("database/reset/db")
    yield put("database/reset/none")
    yield put("database/reload/" + db.plugin, "`reload`")
    for field, value in (("username_template", "u{{random 9}}"), ("max_open_connections", 9)):
        yield put("database/config/other", "`username_template`",
                  **connection(db, **{field: value}))
    yield put("database/config/other", "a user or password inside `connection_url`", **connection(
        db, connection_url=db.url.replace("//", f"//{ADMIN}:{ADMIN_PASSWORD}@")))
    yield put(config, "A change also needs `password`",
              connection_url=db.vault_url + "&connect_timeout=9")

    yield put(role + "app")
    for name, fields in (("e", dict(db_name="none")), ("e", dict(db_name="db")),
                         ("t", dict(db_name="db")), ("t", dict(creation_statements="no SQL")),
                         ("t", dict(creation_statements=[CREATE], default_ttl=900, max_ttl=600)),
                         ("app", dict(db_name="db", creation_statements=CREATE, default_ttl="1h",
                                      max_ttl="2h"))):
        yield put(role + name, **fields)
        yield from ask("GET", role + name, "database/creds/" + name)
    for form in (json.dumps([CREATE]), base64.b64encode(CREATE.encode()).decode()):
        yield put(role + "t", creation_statements=form)
        yield from ask("GET", "database/creds/t") + ask("GET", role + "t", why="in decoded form")
    yield from ask("LIST", role, "sys/leases/lookup/database", "sys/leases/lookup/database/creds/",
                   "sys/leases/lookup/database/cre")
    yield from ask("LIST", "sys/leases/lookup", why="shows no tokens")
    for verb in ("lookup", "renew", "revoke"):
        yield put("sys/leases/" + verb)
        yield put("sys/leases/" + verb, lease_id="database/creds/app/none")
    yield put("sys/leases/lookup", lease_id="LEASE")
    yield put("sys/leases/renew", lease_id="LEASE")
    yield put("sys/leases/renew/LEASE", increment=600)
    yield put("sys/renew", lease_id="LEASE", increment="5h")
    yield put("sys/renew/LEASE")
    yield put("sys/leases/renew/other", "different lease IDs", lease_id="LEASE")
    yield put("sys/leases/revoke-prefix/database/cre")
    yield put("sys/leases/lookup", lease_id="LEASE")
    yield from ask("GET", "sys/leases/count?type=irrevocable", why="`sys/leases/count`")
    yield put("sys/leases/tidy", "`sys/leases/tidy`")
    for path in ("leases/revoke/LEASE", "revoke/LEASE", "leases/revoke-prefix/LEASE",
                 "revoke-prefix/database/creds/app", "leases/revoke-force/database"):
        yield from ask("GET", "database/creds/app")
        yield put("sys/" + path)
        yield put("sys/leases/lookup", lease_id="LEASE")
    yield from ask("GET", "database/creds/app")
    yield put("sys/leases/revoke", lease_id="LEASE", sync=False)
    yield from ask("GET", "database/creds/app") + ask("DELETE", role + "app")
    yield put("sys/leases/renew", lease_id="LEASE")
    yield put("sys/leases/revoke", lease_id="LEASE")

    for fields in ({}, dict(db_name="db"), dict(db_name="db", username="static"),
                   dict(hourly, username="static", rotation_period=1),
                   dict(hourly, username="static", db_name="none"), dict(hourly, username="none"),
                   dict(hourly, username="static"), dict(username="other"),
                   dict(username="static", rotation_period="2h")):
        yield put(static + "s", **fields)
        yield from ask("GET", static + "s")
    yield put(static + "s", "updating a static role without `username`", rotation_period="2h")
    yield put(static + "x", **hourly, username="static")
    yield put(static + "t", **hourly, username="static")
    yield put(role + "s", db_name="db")
    yield from ask("LIST", static) + ask("GET", "database/static-creds/s")
    for path in ("rotate-role/s", "rotate-role/none", "rotate-root/none", "rotate-root/db"):
        yield put("database/" + path)
    yield put(static + "s2", "an account that is already managed", **hourly, username="static")
    yield put(static + "s3", "`rotation_schedule`", db_name="db", username="static",
              rotation_schedule="0 0 * * SAT")
    yield from ask("GET", "database/creds/t")
    yield put("sys/leases/revoke-prefix/database")
    yield from ask("DELETE", config, why="deleting a connection that has")
    yield from ask("DELETE", static + "s", "sys/mounts/database")


def answers(server, db):
    lease = ""
    db.sql(f"ALTER ROLE {ADMIN} PASSWORD %s", ADMIN_PASSWORD)
    for method, path, body, _ in script(db):
        body = body and {k: lease if v == "LEASE" else v for k, v in body.items()}
        status, answer = server.ask(method, path.replace("LEASE", lease), body)
        lease = answer.get("lease_id") or lease
        if "/creds/" in path and status == 200 and method == "GET":
            assert re.fullmatch(r"v-\w+-\w+-\w{20}-\d{10}", answer["data"].pop("username"))
        # A lease's remaining time and the wording of errors vary.
        yield dict(answer, status=status, errors=bool(answer.get("errors")),
                   warnings=len(answer.get("warnings") or []),
                   lease_duration=round(answer.get("lease_duration", 0) / 600))
    assert not dynamic_accounts(db)


@needs_vault
def test_every_difference_from_vault_is_in_the_manual(db, ours):
    manual = Path(ROOT, "docs/migrate/vault.md").read_text()
    with contextlib.closing(Vault()) as theirs:
        both = list(answers(theirs, db)), list(answers(ours, db))
    wrong, documented = [], 0
    for (method, path, body, why), *pair in zip(script(db), *both):
        found = list(differences(*pair, f"{method} {path} {body}", VARYING, {}))
        documented += bool(why)
        if not why:
            wrong += found
        elif not found or why not in manual:
            wrong.append(f"{method} {path}: no difference, or the manual lacks: {why}")
    print(f"{len(both[0])} requests, {documented} documented differences")
    assert not wrong, "\n".join(wrong)


@pytest.mark.skipif(not os.path.isdir(HVAC), reason="hvac is not installed")
def test_hvac(db, ours, monkeypatch):
    monkeypatch.setattr(sys, "path", [HVAC, *sys.path])
    client = pytest.importorskip("hvac").Client(ours.url, ours.token)
    engine = client.secrets.database
    client.sys.enable_secrets_engine("database")
    engine.configure("db", **connection(db, allowed_roles=["*"]))
    engine.reset_connection("db")
    engine.rotate_root_credentials("db")
    engine.create_role("app", "db", [CREATE], default_ttl=600, max_ttl=7200)
    made = engine.generate_credentials("app")
    assert db.logs_in(made["data"]["username"], made["data"]["password"])
    assert client.sys.renew_lease(made["lease_id"], 900)["lease_duration"] == 900
    assert client.sys.read_lease(made["lease_id"])["data"]["renewable"]
    assert len(client.sys.list_leases("database/creds/app")["data"]["keys"]) == 1
    client.sys.revoke_lease(made["lease_id"])
    for revoke in (client.sys.revoke_prefix, client.sys.revoke_force):
        engine.generate_credentials("app")
        revoke("database/creds")
        assert not dynamic_accounts(db)
    engine.create_static_role("s", "db", "static",
                              ["""ALTER ROLE "{{name}}" PASSWORD '{{password}}'"""])
    engine.rotate_static_role_credentials("s")
    assert db.logs_in("static", engine.get_static_credentials("s")["data"]["password"])
    assert engine.list_static_roles()["data"]["keys"] == ["s"]
    engine.delete_static_role("s")
    engine.delete_role("app")
    engine.delete_connection("db")


def await_renewal(server):
    def renewed():
        found = (server.ask("PUT", "sys/leases/lookup", dict(lease_id=lease))[1]
                 for lease in leases(server))
        return any(answer.get("data", {}).get("last_renewal") for answer in found)
    wait_until(renewed, 120, "the client renews a lease")


@needs_vault
def test_vault_agent(db, ours):
    folder = Path(ours.folder)
    mount(ours, db, default_ttl=4, max_ttl=10)
    ours.write("database/static-roles/s", db_name="db", username="static", rotation_period=5)
    (folder / "token").write_text(ours.login("token/create", policies=["reader"]).token)
    (folder / "agent.hcl").write_text(AGENT % ours.url)

    def working(name, other_than=None):
        login = (folder / name).exists() and (folder / name).read_text().split()
        return login and login != other_than and db.logs_in(*login) and login
    with subprocess.Popen([VAULT, "agent", "-config=agent.hcl"], cwd=folder,
                          env=dict(HOME=ours.folder), stdout=subprocess.DEVNULL) as agent:
        try:
            first = {name: wait_until(lambda name=name: working(name), 120, name + " is rendered")
                     for name in ("dynamic", "static")}
            await_renewal(ours)
            for name, login in first.items():
                wait_until(lambda name=name, login=login: working(name, login), 120,
                           name + " is replaced")
        finally:
            agent.kill()
    wait_until(lambda: not dynamic_accounts(db), 120, "the accounts are dropped")


@pytest.mark.skipif(not shutil.which("mvn"), reason="Maven is not installed")
def test_spring_cloud_vault(db, ours):
    folder = str(HERE / "spring")
    spring_apps.build(folder)
    mount(ours, db)
    settings = ["uri=" + ours.url, "token=" + ours.token, "kv.enabled=false",
                "database.enabled=true", "database.role=app", "config.lifecycle.min-renewal=1s",
                "config.lifecycle.expiry-threshold=3598s"]
    command = spring_apps.java("Credentials", "spring.config.import=vault://",
                               *("spring.cloud.vault." + s for s in settings), folder=folder)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          text=True) as application:
        assert application.stdout
        login = next(line for line in application.stdout if line.startswith("login "))
        assert db.logs_in(*login.split()[1:])
        await_renewal(ours)
        application.communicate()
    assert not dynamic_accounts(db), "Spring revokes its lease when it shuts down"


@pytest.mark.skipif(not TOFU.exists(), reason="OpenTofu is not installed")
def test_terraform(db, ours):
    project = Project(ours, HERE / "vault_database.tf",
                      dict(url=db.vault_url, user=ADMIN, password=ADMIN_PASSWORD),
                      VAULT_ADDR=ours.url, VAULT_TOKEN=ours.token)
    for number in (1, 2):
        project.run("apply", "-auto-approve", f"-var=round={number}")
        project.run("plan", "-detailed-exitcode", f"-var=round={number}")
    lease, *login = issue(ours)
    assert db.logs_in(*login)
    assert db.logs_in("static", ours.read("database/static-creds/s")["password"])
    ours.write("sys/leases/revoke", lease_id=lease)
    project.run("destroy", "-auto-approve", "-var=round=2")


@pytest.mark.skipif(not shutil.which("mariadb"), reason="MariaDB is not installed")
def test_mariadb(ours):
    with MariaDB() as db:
        mount(ours, db,
              creation_statements="CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}';")
        lease, user, password = issue(ours)
        ours.write("sys/leases/renew", lease_id=lease)
        assert db.logs_in(user, password)
        ours.write("sys/leases/revoke", lease_id=lease)
        assert user not in db.accounts()

        local = "'{{name}}'@'127.0.0.1'"
        ours.write("database/roles/app", creation_statements="CREATE USER " + local)
        assert "revocation_statements" in ours.ask("GET", "database/creds/app")[1]["errors"][0]
        ours.write("database/roles/app", revocation_statements="DROP USER " + local)
        ours.write("sys/leases/revoke", lease_id=issue(ours)[0])
        ours.write("database/roles/app", creation_statements=f"CREATE USER {local}; misspelled")
        assert ours.status("database/creds/app") == 500
        wait_until(lambda: not leases(ours), 60, "the half-made account is dropped")
        assert not [name for name in db.accounts() if name.startswith("v-")]
