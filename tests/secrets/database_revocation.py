"""Every way to end a credential, on real database servers that the manual's recipes have prepared.

`make conformance` runs this."""
import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lib import database_jobs as jobs
from lib.databases import ADMIN, ADMIN_PASSWORD, MariaDB, MySQL, Postgres, Postgres17, Session
from lib.node import ROOT, wait_until
from lib.seal import sealed_node
from lib.vault_databases import CREATE, issue, leases, mount
from lib.vault_servers import Confman

LOGS = ("--log-bin=log-binary", "--general-log", "--general-log-file=log-general")
READ = "SELECT * FROM shop.orders"
GENERATED_PASSWORD = r"A1a-[\w-]{28}"


def recipe(word: str) -> str:
    manual = Path(ROOT, "docs/secrets/databases.md").read_text()
    block, = (text for text in re.findall(r"```sql\n(.*?)```", manual, re.S) if word in text)
    return block.replace("'...'", f"'{ADMIN_PASSWORD}'")


@contextlib.contextmanager
def postgres(kind: type[Postgres]) -> Iterator[tuple[Any, str, str]]:
    with kind("-c", "log_statement=all") as db:
        db.sql(f"DROP ROLE {ADMIN};" + recipe("CREATE ROLE"))
        db.sql("CREATE SCHEMA shop; CREATE TABLE shop.orders (); GRANT USAGE ON SCHEMA shop TO "
               f"PUBLIC; GRANT SELECT ON shop.orders TO shop, {ADMIN} WITH GRANT OPTION")
        yield db, db.url, CREATE + 'GRANT SELECT ON shop.orders TO "{{name}}"'


@contextlib.contextmanager
def mysql(kind: type[MariaDB]) -> Iterator[tuple[Any, str, str]]:
    with kind(*LOGS) as db:
        db.sql(f"DROP USER {ADMIN}; CREATE DATABASE shop; CREATE TABLE shop.orders (id INT);"
               + recipe("CREATE USER").replace("CONNECTION_ADMIN", db.may_kill))
        yield db, db.url + "shop", ("CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; "
                                    "GRANT SELECT ON shop.* TO '{{name}}'@'%'")


@pytest.fixture(name="prepared", scope="module", params=[Postgres, Postgres17, MySQL, MariaDB])
def prepared_database(request: pytest.FixtureRequest) -> Iterator[tuple[Any, str, str]]:
    kind = request.param
    if not os.path.exists({Postgres17: Postgres17.programs, MySQL: MySQL.program}.get(kind, "/")):
        pytest.skip("tools/clients.sh has not installed " + kind.__name__)
    with (postgres if issubclass(kind, Postgres) else mysql)(kind) as prepared:
        yield prepared


def fill_store(root: Confman) -> None:
    rest = root.node.rest.using(token=root.token)
    for size in (500_000, 100):
        for i in range(1000):
            if rest.ask("PUT", f"/v1/keys/fill/{size}/{i}", "x" * size).status == 507:
                break
    rest.expect(507, "PUT", "/v1/keys/fill/last", "x")


@pytest.mark.parametrize("store", ["normal", "full"])
def test_an_ended_credential_neither_logs_in_nor_reads(prepared: tuple[Any, str, str],
                                                       store: str) -> None:
    db, url, creation = prepared
    with contextlib.ExitStack() as stack:
        def connect(user: str, password: str) -> tuple[Session, str, str]:
            session = stack.enter_context(db.session(user, password))
            assert session.runs(READ)
            if db.driver == "postgres":
                assert session.runs("CREATE TEMP TABLE scratch ()")
            return session, user, password

        def published() -> tuple[Session, str, str]:
            login = root.native("GET", "secrets/db")["data"]
            return connect(login["username"], login["password"])

        def assert_ended(session: Session, user: str, password: str) -> None:
            assert not session.runs(READ) and not db.logs_in(user, password)

        root = stack.enter_context(contextlib.closing(Confman(args=["--store-bytes-max", "16MiB"])))
        root.native("PUT", "databases/main", url=url, user=ADMIN, password=ADMIN_PASSWORD)
        root.native("PUT", "rotations/db", database="main", accounts=["shop_a", "shop_b"])
        root.native("POST", "rotations/db?action=confirm")
        retired = published()

        if db.driver == "mysql":
            db.sql(f"GRANT SELECT ON shop.* TO {ADMIN} WITH GRANT OPTION")
        mount(root, db, creation_statements=creation)
        holder = root.login("token/create", policies=["reader"])
        (revoked_id, *revoked), (expiring_id, *expiring) = issue(root), issue(root)
        kept_id, *kept = issue(root)
        of_lease, of_time, untouched = connect(*revoked), connect(*expiring), connect(*kept)
        of_token = connect(*issue(holder)[1:])
        root.write("sys/leases/renew", lease_id=expiring_id, increment=5 if store == "full" else 1)
        if store == "full":
            fill_store(root)

        root.write("sys/leases/revoke", lease_id=revoked_id)
        assert_ended(*of_lease)
        root.write("auth/token/revoke", token=holder.token)
        wait_until(lambda: leases(root) == {kept_id}, 60, "the token's and the expired lease end")
        assert_ended(*of_token)
        assert_ended(*of_time)

        assert root.native("POST", "rotations/db?action=rotate")["state"] == "waiting"
        current = published()
        assert retired[0].runs(READ)
        root.native("POST", "rotations/db?action=confirm")
        assert_ended(*retired)
        assert current[0].runs(READ) and untouched[0].runs(READ)

    assert "shop_a" in db.log() and re.fullmatch(GENERATED_PASSWORD, current[2])
    assert not re.findall(GENERATED_PASSWORD, db.log())


def test_a_scheduled_retirement_keeps_sessions_until_it_is_confirmed(
        prepared: tuple[Any, str, str]) -> None:
    db, url, _ = prepared
    with contextlib.closing(Confman()) as root:
        def await_idle() -> None:
            wait_until(lambda: root.native("GET", "rotations/db")["state"] == "idle", 60, "idle")
        root.native("PUT", "databases/main", url=url, user=ADMIN, password=ADMIN_PASSWORD)
        root.native("PUT", "rotations/db", database="main", accounts=["shop_a", "shop_b"],
                    grace="0s")
        login = root.native("GET", "secrets/db")["data"]
        with db.session(login["username"], login["password"]) as pool:
            await_idle()
            root.native("POST", "rotations/db?action=rotate")
            await_idle()
            assert pool.runs(READ) and not db.logs_in(login["username"], login["password"])
            root.native("POST", "rotations/db?action=confirm")
            assert not pool.runs(READ)


@pytest.mark.parametrize("changed", [False, True])
@pytest.mark.parametrize("state", ["idle", "waiting", "requested"])
def test_the_runbook_ends_a_leaked_password(prepared: tuple[Any, str, str], state: str,
                                            changed: bool) -> None:
    db, url, _ = prepared
    steps = re.findall(r"^confman (rotation .*)", Path(ROOT, "docs/runbooks/leak.md").read_text(),
                       re.M)
    with sealed_node() as node, contextlib.ExitStack() as stack:
        def run(command: str) -> str:
            done = node.cli.run(*command.split())
            assert done.returncode == 0, (command, done.stdout, done.stderr)
            return str(done.stdout)

        def published() -> tuple[str, str]:
            login = node.rest.must("GET", "/v1/secrets/db")["data"]
            return login["username"], login["password"]

        node.rest.put("databases/main", dict(url=url, user=ADMIN, password=ADMIN_PASSWORD))
        run("rotation set db --database main --accounts shop_a,shop_b")
        run("rotation confirm db")
        leaked = [published()]
        sessions = [stack.enter_context(db.session(*leaked[0]))]
        run("rotation run db")
        leaked.append(published())
        sessions.append(stack.enter_context(db.session(*leaked[1])))
        if state == "idle":
            run("rotation set db --grace 0s")
            wait_until(lambda: ": idle" in run("rotation get db"), 60, "idle")
            run("rotation set db --grace 1h")
        assert all(session.runs(READ) for session in sessions)
        if changed:
            clause = "PASSWORD" if db.driver == "postgres" else "IDENTIFIED BY"
            db.sql(f"ALTER USER shop_b {clause} 'by hand'")
        if state == "requested":
            assert "is requested" in run("rotation run db")

        said = [run(step) for step in steps]
        assert "account shop_b" in said[0] and "sessions of shop_a have ended" in said[1]
        assert "sessions of shop_b have ended" in said[3]
        assert state == "requested" or "shop_a is published" in said[3]
        assert not any(session.runs(READ) for session in sessions)
        assert not any(db.logs_in(*login) for login in [*leaked, ("shop_b", "by hand")])
        assert db.logs_in(*published())


def test_resume_lists_a_blocked_account(prepared: tuple[Any, str, str]) -> None:
    db, url, _ = prepared
    db.sql("CREATE USER v_lost " + ("NOLOGIN" if db.driver == "postgres" else "ACCOUNT LOCK"))
    with contextlib.closing(Confman()) as root:
        root.native("PUT", "databases/main", url=url, user=ADMIN, password=ADMIN_PASSWORD)
        listed = root.native("POST", "databases/main?action=resume")["unknown_accounts"]
        assert "v_lost" in listed and "pg_monitor" not in listed


def test_a_barred_account_is_not_taken_for_a_changed_password(
        prepared: tuple[Any, str, str]) -> None:
    def outcome(password: str = "secret") -> str:
        return str(jobs.run(jobs.encode(db.driver, db.url, login=("barred", password)))[0])
    db = prepared[0]
    limit, lock = (("CONNECTION LIMIT 1", "NOLOGIN") if db.driver == "postgres"
                   else ("WITH MAX_USER_CONNECTIONS 1", "ACCOUNT LOCK"))
    db.add_account("barred", "secret")
    db.sql("ALTER USER barred " + limit)
    with db.session("barred", "secret"):
        assert (outcome(), outcome("wrong")) == ("unreachable", "login refused")
    db.sql("ALTER USER barred " + lock)
    assert outcome() in ("refused", "unreachable")


@pytest.mark.skipif(not os.path.exists(MySQL.program), reason="MySQL is not installed")
def test_mysql_keeps_plugins_and_ends_the_definer_of_a_view() -> None:
    def job(*words: Any) -> tuple[str, str]:
        return jobs.run(jobs.encode("mysql", db.url, *words))[:2]
    with MySQL() as db:
        db.sql("CREATE USER app IDENTIFIED WITH sha256_password BY 'old'; CREATE DATABASE shop; "
               "CREATE DEFINER = app VIEW shop.v AS SELECT 1")
        assert job(jobs.SET_PASSWORD, "app", "new") == ("ok", "")
        assert db.sql("SELECT plugin FROM mysql.user WHERE User = 'app'") == [("sha256_password",)]
        db.sql(f"REVOKE PROCESS ON *.* FROM {ADMIN}")
        with db.session("app", "new") as session:
            assert "GRANT PROCESS, CONNECTION_ADMIN" in job(jobs.DROP, "app")[1]
            assert not db.logs_in("app", "new")
            db.sql(f"GRANT PROCESS ON *.* TO {ADMIN}")
            assert "definer" in job(jobs.DROP, "app")[1] and not session.runs("SELECT 1")
