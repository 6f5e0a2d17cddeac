"""Vault's database engine and sys/leases, with a real PostgreSQL.

vault_database_clients.py compares them with a real Vault."""
import base64
import contextlib
import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2
import pytest

from lib.backups import confman, save
from lib.clock import fake_clock
from lib.cluster import Cluster
from lib.databases import ADMIN, ADMIN_PASSWORD, Postgres
from lib.node import free_port, wait_until
from lib.regions import Federation
from lib.seal import make_key
from lib.vault_databases import CREATE, connection, dynamic_accounts, issue, leases, mount
from lib.vault_servers import Client, Confman

pytestmark = pytest.mark.check
GATE = "SET LOCAL lock_timeout = 0; SELECT pg_advisory_xact_lock(1);"
DROP = 'DROP ROLE "{{name}}";'
FAILURES = "confman_database_job_failures_total"


@pytest.fixture(name="running", scope="module")
def running_database():
    with Postgres() as database:
        yield database


@pytest.fixture(name="db")
def clean_database(running):
    yield running
    if not running.process:
        running.start()
    for name, in running.sql("SELECT rolname FROM pg_roles WHERE rolname ~ '^(v-|static)'"):
        running.sql(f'DROP OWNED BY "{name}"; DROP ROLE "{name}"')
    running.sql(f"ALTER ROLE {ADMIN} PASSWORD %s", ADMIN_PASSWORD)


@pytest.fixture(name="root")
def mounted_server(db, tmp_path):
    with contextlib.closing(Confman(args=["--audit-log", str(tmp_path / "audit"),
                                          "--vault-leases-max", "30"])) as server:
        mount(server, db)
        yield server


def refusal(server, status, method, path, /, **body):
    found, answer = server.ask(method, path, body if method == "PUT" else None)
    assert found == status, answer
    return answer["errors"][0]


def await_no_accounts(server, db):
    wait_until(lambda: not leases(server), 60, "all leases are gone")
    assert not dynamic_accounts(db)


@contextlib.contextmanager
def closed_gate(db):
    """Statements that contain GATE wait during the block. Yields a function that awaits one."""
    with contextlib.closing(psycopg2.connect(db.url, user="postgres")) as holder:
        holder.cursor().execute("SELECT pg_advisory_lock(1)")
        yield lambda: wait_until(lambda: db.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), 60,
                                 "a statement waits at the gate")


def test_an_account_is_created_renewed_and_dropped(root, db):
    lease, user, password = issue(root)
    assert db.logs_in(user, password)
    renewed = root.ask("PUT", "sys/leases/renew", dict(lease_id=lease, increment="5h"))[1]
    assert 3600 < renewed["lease_duration"] <= 7200 and "max_ttl" in renewed["warnings"][0]
    assert db.sql("SELECT rolvaliduntil > now() + '90 min' FROM pg_roles WHERE rolname = %s",
                  user) == [(True,)]
    assert root.write("sys/leases/lookup", lease_id=lease)["last_renewal"]
    assert "still used by the lease" in refusal(root, 400, "DELETE", "database/config/db")
    root.write("sys/revoke/" + lease)
    assert not dynamic_accounts(db)
    assert refusal(root, 400, "PUT", "sys/leases/renew", lease_id=lease) == "lease not found"
    root.must("DELETE", "database/config/db")


def test_a_lease_ends_with_its_time_its_token_and_its_login(root, db):
    kept = issue(root)
    parent = root.login("token/create")
    issue(parent.login("token/create", policies=["reader"]))
    root.write("auth/token/revoke", token=parent.token)

    root.native("PUT", "roles/reader")
    root.native("PUT", "users/kim", roles=["reader"])
    root.native("POST", "users/kim?action=password", password="pw")
    issue(Client(root.port, root.native("POST", "/v3/auth/authenticate", name="kim",
                                        password="pw")["token"]))
    root.native("POST", "users/kim?action=password", password="other")

    short = root.login("token/create", policies=["reader"])
    issue(short)
    root.write("auth/token/renew", token=short.token, increment=1)

    root.write("database/roles/app", default_ttl=1)
    issue(root)
    wait_until(lambda: leases(root) == {kept[0]}, 60, "four leases have ended")
    assert dynamic_accounts(db) == {kept[1]}
    single = root.login("token/create", policies=["reader"], num_uses=1)
    assert "used up its token" in refusal(single, 400, "GET", "database/creds/app")


def test_leases_are_limited_and_end_with_their_mount(root, db):
    for _ in range(30):
        issue(root)
    assert "--vault-leases-max" in refusal(root, 503, "GET", "database/creds/app")
    root.write("sys/leases/revoke-prefix/database/cre")
    assert len(dynamic_accounts(db)) == 30
    root.write("sys/remount", **{"from": "database", "to": "moved"})
    assert not dynamic_accounts(db)

    db.add_account("static", "old")
    root.write("moved/static-roles/s", db_name="db", username="static", rotation_period="1h")
    root.read("moved/creds/app")
    root.must("DELETE", "sys/mounts/moved")
    assert not dynamic_accounts(db)
    root.write("sys/mounts/database", type="database")
    for kind in ("config", "roles", "static-roles"):
        assert root.ask("LIST", "database/" + kind)[0] == 404


def test_only_root_names_a_host_and_the_password_stays_with_it(root, db):
    root.write("sys/policies/acl/all", policy="""path "*" {
        capabilities = ["create", "read", "update", "delete", "sudo"] }""")
    operator = root.login("token/create", policies=["all"])
    other = db.vault_url + "&application_name=other"
    for name in ("db", "new"):
        assert "role root" in refusal(operator, 403, "PUT", "database/config/" + name,
                                      **connection(db, connection_url=other))
    operator.write("database/config/db", connection_url=db.vault_url, allowed_roles="b*")
    assert "not an allowed role" in refusal(root, 500, "GET", "database/creds/app")
    assert "send the password too" in refusal(root, 400, "PUT", "database/config/db",
                                              connection_url=other)
    assert "verifying" in refusal(root, 400, "PUT", "database/config/db", password="wrong")
    assert "username_template" in refusal(root, 400, "PUT", "database/config/db",
                                          username_template="x")
    assert ADMIN_PASSWORD not in json.dumps(root.read("database/config/db"))


def test_a_user_without_a_policy_revokes_no_other_lease(root, db):
    lease, user, _ = issue(root)
    root.native("PUT", "users/kim", roles=[])
    root.native("POST", "users/kim?action=password", password="pw")
    kim = root.login("userpass/login/kim", password="pw")
    refusal(kim, 403, "PUT", "sys/leases/revoke", lease_id=lease)
    refusal(kim, 403, "PUT", "sys/leases/revoke-prefix/database")
    refusal(kim, 403, "GET", "database/creds/app")
    assert dynamic_accounts(db) == {user}


def test_a_policy_for_the_leases_of_one_role_covers_no_others(root, db):
    lease, user, _ = issue(root)
    root.write("sys/policies/acl/own", policy="""path "sys/leases/revoke/database/creds/own/*" {
        capabilities = ["update"] }""")
    assert "different leases" in refusal(root.login("token/create", policies=["own"]), 400, "PUT",
                                         "sys/leases/revoke/database/creds/own/x", lease_id=lease)
    assert dynamic_accounts(db) == {user}
    root.write("sys/leases/revoke-prefix/database/", prefix="database/")    # as hvac sends it
    assert not dynamic_accounts(db)


def test_statements_in_all_of_vaults_forms(root, db):
    listed = json.dumps([CREATE, "SELECT 1"])
    for form in (listed, base64.b64encode(listed.encode()).decode(),
                 [base64.b64encode(CREATE.encode()).decode()], "\ufeff" + CREATE + "\r\n"):
        root.write("database/roles/app", creation_statements=form)
        assert db.logs_in(*issue(root)[1:])
    assert "UTF-8" in refusal(root, 400, "PUT", "database/roles/app",
                              creation_statements="\0".join(CREATE))
    root.write("database/roles/app", creation_statements="SELECT '{{password}}'::int")
    assert '"[password]"' in refusal(root, 500, "GET", "database/creds/app")


def test_reads_are_audited_and_names_are_plain(root, db, tmp_path):
    root.write("database/roles/a.b", db_name="db", creation_statements=[CREATE])
    _, user, password = issue(root.login("token/create", policies=["reader"],
                                         display_name="\"'é"), "a.b")
    assert user.isascii() and user.replace("-", "_").isidentifier() and db.logs_in(user, password)
    refusal(root.login("token/create", policies=["default"]), 403, "GET", "database/creds/app")

    def reads():
        return [line for line in (tmp_path / "audit").read_text().splitlines(keepends=True)
                if '"database_read"' in line and line[-1] == "\n"]
    wait_until(lambda: len(reads()) == 2, 60, "both reads are logged")
    assert json.loads(reads()[0])["account"] == user and "permission_denied" in reads()[1]
    assert password not in (tmp_path / "audit").read_text()


def test_static_roles_and_the_root_password_rotate(root, db):
    def current(role):
        found = root.read("database/static-creds/" + role)
        return found["username"], found["password"]
    for name in ("static", "static-a", "static-b"):
        db.add_account(name, "old")
    role = dict(db_name="db", rotation_period="1h")
    assert "does not exist" in refusal(root, 500, "PUT", "database/static-roles/one", **role,
                                       username="absent")
    root.write("database/static-roles/one", **role, username="static")
    first = current("one")
    root.write("database/rotate-root/db")
    assert db.logs_in(*first) and not db.logs_in(ADMIN, ADMIN_PASSWORD)
    root.write("database/rotate-role/one")
    assert db.logs_in(*current("one")) and not db.logs_in(*first)

    root.write("database/static-roles/two", **role, username="static-a", second_username="static-b")
    for _ in range(3):
        before = current("two")
        root.write("database/rotate-role/two")
        assert current("two")[0] != before[0]
        assert db.logs_in(*current("two")) and db.logs_in(*before)


def test_a_revocation_that_keeps_failing_is_named_and_can_be_corrected_or_forced(root, db):
    root.write("database/roles/app", revocation_statements="SELECT misspelled")
    (first, user, _), (second, kept, _) = issue(root), issue(root)
    assert "misspelled" in refusal(root, 400, "PUT", "sys/leases/revoke", lease_id=first)
    wait_until(lambda: first in json.dumps(root.native("GET", "doctor")), 60, "doctor names it")
    root.write("sys/leases/revoke-force/" + second)
    assert leases(root) == {first} and dynamic_accounts(db) == {user, kept}
    root.write("database/roles/app", revocation_statements=DROP)
    root.write("sys/leases/revoke", lease_id=first)
    assert not leases(root) and dynamic_accounts(db) == {kept}


def test_a_database_that_hangs_delays_no_revocation_in_another(root, db):
    def waiting():
        return set(db.sql("SELECT pid FROM pg_locks WHERE NOT granted"))
    root.write("database/config/slow", **connection(db))
    root.write("database/roles/a", db_name="slow", creation_statements=CREATE,
               revocation_statements=GATE + DROP)
    slow = {issue(root, "a")[1] for _ in range(5)}
    lease, _, _ = issue(root)
    with closed_gate(db) as await_statement:
        root.write("sys/leases/revoke-prefix/database/creds/a", sync=False)
        await_statement()
        first = waiting()
        root.write("sys/leases/revoke", lease_id=lease)
        assert dynamic_accounts(db) == slow and first <= waiting()
    wait_until(lambda: not dynamic_accounts(db), 60, "the other accounts are dropped")


def test_databases_that_hang_delay_no_rotation_or_account_of_another(root, db):
    """Each has more rotations than it gets jobs, and together they take all shared jobs."""
    sick = [(d, f"static-{d}-{i}") for d in range(9) for i in range(4)]
    for name in ("static-well", *(name for _, name in sick)):
        db.add_account(name, "old")
    for d in range(9):
        root.write(f"database/config/sick{d}",
                   **connection(db, connection_url=f"{db.vault_url}&application_name=sick{d}"))
    for d, name in sick:
        root.write("database/static-roles/" + name, db_name=f"sick{d}", username=name,
                   rotation_period="1h", rotation_statements="SET LOCAL statement_timeout = 0;"
                   + GATE + """ALTER ROLE "{{name}}" PASSWORD '{{password}}'""")
    root.write("database/static-roles/well", db_name="db", username="static-well",
               rotation_period="1h")

    def waiting():
        return set(db.sql("SELECT pid FROM pg_locks WHERE NOT granted"))
    with ThreadPoolExecutor(len(sick)) as pool, closed_gate(db):
        for _, name in sick:
            pool.submit(root.ask, "PUT", "database/rotate-role/" + name)
        wait_until(lambda: len(waiting()) >= 24, 60, "the jobs hang")
        failures = root.node.rest.using(token=root.token).metric(FAILURES)
        root.write("database/rotate-role/well")
        root.write("sys/leases/revoke", lease_id=issue(root)[0])
        assert root.node.rest.using(token=root.token).metric(FAILURES) == failures == 0


@pytest.mark.soak
@pytest.mark.cluster
def test_a_full_disk_ends_leases_and_publishes_a_password_that_is_set(db, tmp_path: Path):
    port = free_port()
    with Cluster(1, small_disks=True, args=["--seal-key-file", make_key(str(tmp_path)),
                                            "--vault-listen", "127.0.0.1:%d" % port]) as cluster:
        server, member = Client(port), cluster.leader()
        mount(server, db)
        lease, user, password = issue(server)
        db.add_account("static", "old")
        server.write("database/static-roles/one", db_name="db", username="static",
                     rotation_period="1h")
        member.fill_disk()
        wait_until(lambda: member.rest.ask("PUT", "/v1/keys/k", "x").status == 507, 60, "no space")
        with db.session(user, password) as session:
            server.write("sys/leases/revoke", lease_id=lease)
            assert not session.runs("SELECT 1") and not dynamic_accounts(db)
        before = server.read("database/static-creds/one")["password"]
        server.write("database/rotate-role/one")
        assert db.logs_in("static", server.read("database/static-creds/one")["password"])
        assert not db.logs_in("static", before)


def test_a_restored_cluster_waits_until_it_is_resumed(root, db):
    lease, user, _ = issue(root)
    node = root.node
    backup = save(node, "backup", "--user", "root:pw")
    _, unknown, _ = issue(root)
    node.stop()
    shutil.rmtree(node.data)
    confman("snapshot", "restore", backup, "--data-dir", node.data)
    node.start()
    assert "paused" in refusal(root, 503, "GET", "database/creds/app")
    assert "paused" in refusal(root, 503, "PUT", "sys/leases/revoke", lease_id=lease)
    assert dynamic_accounts(db) == {user, unknown}
    said = confman("database", "resume", "vault/database/db", "--endpoint", node.endpoint,
                   "--user", "root:pw")
    assert unknown in said and user not in said
    wait_until(lambda: dynamic_accounts(db) == {unknown}, 60, "the revocation is carried out")


@pytest.mark.soak
def test_a_database_outage_at_each_step(root, db, tmp_path):
    lease, _, _ = issue(root)
    db.stop()
    refusal(root, 400, "PUT", "sys/leases/renew", lease_id=lease)
    assert root.write("sys/leases/lookup", lease_id=lease)["last_renewal"] is None
    assert "keeps trying" in refusal(root, 400, "PUT", "sys/leases/revoke", lease_id=lease)
    for _ in range(20):
        refusal(root, 500, "GET", "database/creds/app")
    assert len(leases(root)) < 20, "retries during an outage do not pile up records"
    db.start()
    root.node.stop()
    with fake_clock(tmp_path) as set_clock:
        set_clock(1)    # past the time for which an unconfirmed creation is kept
        root.node.start()
    await_no_accounts(root, db)


def test_a_creation_that_its_revocation_overtakes_leaves_no_account(root, db):
    root.write("database/roles/app", creation_statements=GATE + CREATE)
    with ThreadPoolExecutor() as pool:
        with closed_gate(db) as await_statement:
            reading = pool.submit(root.ask, "GET", "database/creds/app")
            await_statement()
            assert len(leases(root)) == 1
            root.write("sys/leases/revoke-prefix/database", sync=False)
        assert reading.result()[0] >= 500
    await_no_accounts(root, db)


def test_the_server_stops_while_jobs_run(root, db):
    root.write("database/roles/app", revocation_statements=GATE + DROP)
    lease, _, _ = issue(root)
    root.write("database/roles/app", creation_statements=GATE + CREATE)
    with ThreadPoolExecutor() as pool, closed_gate(db):
        pool.submit(root.ask, "PUT", "sys/leases/revoke/" + lease)
        pool.submit(root.ask, "GET", "database/creds/app")
        wait_until(lambda: len(db.sql("SELECT 1 FROM pg_locks WHERE NOT granted")) == 2, 60,
                   "both statements wait at the gate")
        assert root.node.stop() == 0, root.node.log_tail()


@pytest.mark.cluster
def test_the_leader_dies_at_each_step(db, tmp_path: Path):
    """Each step stops at the gate, once before and once after its SQL is committed."""
    cluster = Cluster(3, args=["--seal-key-file", make_key(str(tmp_path))])
    ports = {number: free_port() for number in cluster.members}
    for number, member in cluster.members.items():
        member.args = [*member.args, "--vault-listen", "127.0.0.1:%d" % ports[number]]

    def leader():
        server = Client(ports[cluster.leader().number])
        wait_until(lambda: server.status("sys/key-status") == 200, 60, "the leader serves")
        return server

    def kill_during(*request):
        with ThreadPoolExecutor() as pool, closed_gate(db) as await_statement:
            victim = cluster.leader()
            pool.submit(Client(ports[victim.number]).ask, *request)
            await_statement()
            victim.kill()
        victim.start().wait_ready()

    with fake_clock(tmp_path) as set_clock, cluster:
        mount(Client(ports[1]), db, default_ttl="1h", max_ttl="1h")
        renew = """ALTER ROLE "{{name}}" VALID UNTIL '{{expiration}}';"""
        for form in (GATE + "%s", "%s COMMIT; BEGIN; " + GATE):
            leader().write("database/roles/app", creation_statements=CREATE,
                           renew_statements=form % renew, revocation_statements=form % DROP)
            lease, user, password = issue(leader())
            kill_during("PUT", "sys/leases/renew/" + lease)
            assert db.logs_in(user, password) and lease in leases(leader())
            kill_during("PUT", "sys/leases/revoke/" + lease)
            wait_until(lambda: lease not in leases(leader()), 60, "the next leader revokes it")
            assert user not in dynamic_accounts(db)
            leader().write("database/roles/app", creation_statements=form % CREATE)
            kill_during("GET", "database/creds/app")
            assert len(dynamic_accounts(db)) <= len(leases(leader()))
        set_clock(1)
        await_no_accounts(leader(), db)


@pytest.mark.cluster
def test_a_lease_survives_a_move_of_the_home_region(db):
    with Federation(eu=1, us=1) as both:
        eu, us = both.join()
        old, new = Client(eu.vault), Client(us.vault)
        mount(old, db)
        lease, user, password = issue(old.login("token/create", policies=["reader"]))
        both.settle()
        assert "home region" in refusal(new, 503, "GET", "database/creds/app")
        us.cli("region", "home", "confman/", "us")
        wait_until(lambda: new.status("database/creds/app") == 200, 60, "us creates accounts")
        assert not new.write("sys/leases/lookup", lease_id=lease)["renewable"]
        assert db.logs_in(user, password)
        old.write("sys/leases/revoke", lease_id=lease)
        assert user not in dynamic_accounts(db)


@pytest.mark.cluster
def test_an_account_whose_record_a_failover_has_lost_is_listed(db):
    with Federation(eu=1, us=1) as both:
        eu, us = both.join()
        old, new = Client(eu.vault), Client(us.vault)
        mount(old, db)
        lease, known, _ = issue(old)
        both.settle()
        with both.without(eu):
            _, unknown, _ = issue(old)
            us.cli("region", "home", "confman/", "us", "--force")
            wait_until(lambda: new.status("database/creds/app") == 200, 60, "us creates accounts")
            said = us.cli("database", "resume", "vault/database/db")
            assert unknown in said and known not in said
            new.write("sys/leases/revoke", lease_id=lease)
            assert known not in dynamic_accounts(db)
