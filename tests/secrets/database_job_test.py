"""The child process that runs SQL, against a real PostgreSQL."""
import os
import signal
import socket
import subprocess
import sys
from unittest import mock

import psycopg2
import pytest

from lib import database_jobs as jobs
from lib.database_jobs import CREATE, DROP, RENEW, SET_PASSWORD
from lib.databases import ADMIN, Postgres, Postgres17
from lib.node import confman_bin, confman_only
from lib.seal import sealed_node

pytestmark = pytest.mark.check


@confman_only
class PostgresTest(jobs.DriverCase):
    __test__ = True
    KIND = Postgres
    CREATION = ("CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' "
                "VALID UNTIL '{{expiration}}'; GRANT SELECT ON orders TO \"{{username}}\";")

    @classmethod
    def setUpClass(cls):
        cls.database = cls.enterClassContext(cls.KIND("-c", "log_statement=all"))
        cls.database.sql(f"CREATE TABLE orders (); ALTER TABLE orders OWNER TO {ADMIN}")

    def test_forms_of_the_url(self):
        start = "host=127.0.0.1 port=%d " % self.database.port
        self.expect("ok", url=start + "dbname=postgres user={{username}} password={{password}}")
        self.assertIn("contains a user", self.expect("refused", url=start + "password = 'x'"))
        self.assertIn('"none" does not exist', self.expect("refused", url=start + "dbname=none"))
        self.assertIn("colour", self.expect("refused", url=self.database.url + "&colour=red"))
        self.assertIn("sslmode", self.expect("refused", url=start + "sslmode=some"))

    def test_the_server_passes_on_no_variables_and_loads_no_library(self):
        with mock.patch.dict(os.environ, PGOPTIONS="-c no_such=1"):
            node = self.enterContext(sealed_node())
        self.rotate_through(node)
        with open("/proc/%d/maps" % node.process.pid) as f:
            self.assertNotIn("libpq", f.read())

    def test_passwords_stay_out_of_the_log(self):
        self.expect("ok", CREATE, "quiet", "unlogged-1", self.CREATION)
        self.expect("ok", SET_PASSWORD, "quiet", "unlogged-2")
        for clause in ("PASSWORD\n  '%s'", "password E'%s'", "PASSWORD $$%s$$"):
            self.expect("ok", SET_PASSWORD, "quiet", "unlogged-%d" % len(clause),
                        'ALTER ROLE "{{name}}" ' + clause % "{{password}}")
            self.assertTrue(self.database.logs_in("quiet", "unlogged-%d" % len(clause)))
        self.assertIn("ALTER ROLE \"quiet\" PASSWORD 'SCRAM-SHA-256", self.database.log())
        self.assertNotIn("unlogged-", self.database.log())

    def test_expiration(self):
        self.expect("ok", CREATE, "brief", "secret", self.CREATION, expiration_ms=1000)
        self.assertFalse(self.database.logs_in("brief", "secret"))
        self.expect("ok", RENEW, "brief", expiration_ms=4_000_000_000_001)
        self.assertEqual(self.database.sql("SELECT extract(epoch FROM rolvaliduntil) FROM pg_roles "
                                           "WHERE rolname = 'brief'"), [(4_000_000_001,)])

    def test_a_read_only_account_logs_in(self):
        self.database.add_account("reader", "secret")
        self.database.sql("ALTER ROLE reader SET default_transaction_read_only = on")
        self.expect("ok", login=("reader", "secret"))

    def test_a_failed_statement_undoes_the_others(self):
        self.expect("refused", CREATE, "half", "secret", self.CREATION, "SELECT 1 / 0")
        self.assertNotIn("half", self.database.accounts())

    def test_a_long_name_is_not_cut(self):
        self.database.add_account("n" * 63, "secret")
        self.assertIn("63 bytes", self.expect("refused", SET_PASSWORD, "n" * 64, "other"))

    def test_the_owner_of_a_table_is_locked_out_and_the_table_stays(self):
        self.expect("ok", CREATE, "owner", "secret", self.CREATION)
        self.database.sql("CREATE TABLE kept (); ALTER TABLE kept OWNER TO owner")
        with self.database.session("owner", "secret") as session:
            self.assertIn("owner of table public.kept", self.expect("refused", DROP, "owner"))
            self.assertFalse(session.runs("SELECT 1"))
        self.assertEqual(self.database.sql("SELECT has_table_privilege('owner', 'orders', "
                                           "'SELECT')"), [(False,)])
        self.assertFalse(self.database.logs_in("owner", "secret"))
        self.database.sql("DROP TABLE kept")
        self.expect("ok", DROP, "owner")

    def test_a_session_with_a_temporary_table_and_a_lock_on_its_role_ends(self):
        self.expect("ok", CREATE, "busy", "secret", self.CREATION)
        with self.database.session("busy", "secret") as session:
            self.assertTrue(session.runs("CREATE TEMP TABLE scratch (); BEGIN; "
                                         "ALTER ROLE busy PASSWORD 'own'"))
            self.expect("ok", DROP, "busy")
            self.assertFalse(session.runs("SELECT 1"))

    def test_a_manager_that_does_not_inherit(self):
        login = ("aloof", "secret")
        self.database.sql("CREATE ROLE aloof LOGIN CREATEROLE NOINHERIT PASSWORD 'secret'; "
                          "GRANT SELECT ON orders TO aloof WITH GRANT OPTION")
        self.expect("ok", CREATE, "heir", "secret", self.CREATION, login=login)
        with self.database.session("heir", "secret") as session:
            self.assertTrue(session.runs("ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO PUBLIC"))
            self.expect("ok", DROP, "heir", login=login)
            self.assertFalse(session.runs("SELECT 1"))
        self.assertEqual(self.database.sql("SELECT 1 FROM pg_roles WHERE rolname = 'heir'"), [])

    def test_a_manager_that_may_not_end_sessions_blocks_the_account_and_names_the_grant(self):
        """The account is a member of the manager, so the manager cannot become a member of it."""
        login = ("weak", "secret")
        self.database.sql("CREATE ROLE weak LOGIN CREATEROLE PASSWORD 'secret'; "
                          "GRANT SELECT ON orders TO weak WITH GRANT OPTION; "
                          "CREATE ROLE stays LOGIN PASSWORD 'secret' IN ROLE weak")
        with self.database.session("stays", "secret") as session:
            self.assertTrue(session.runs("SELECT FROM orders"))
            self.assertIn("GRANT pg_signal_backend TO weak",
                          self.expect("refused", DROP, "stays", login=login))
            self.assertFalse(self.database.logs_in("stays", "secret"))
            self.assertFalse(session.runs("SELECT FROM orders"))

    def test_revocation_through_a_function_of_the_superuser(self) -> None:
        login, call = ("caller", "secret"), "SELECT drop_account('{{name}}')"
        self.database.sql("CREATE ROLE caller LOGIN PASSWORD 'secret'; "
                          "CREATE ROLE orphan LOGIN PASSWORD 'secret'; "
                          "CREATE FUNCTION drop_account(name) RETURNS void SECURITY DEFINER "
                          "LANGUAGE plpgsql AS $$BEGIN EXECUTE 'DROP ROLE ' || $1; END$$")
        self.assertIn("may still log in",
                      self.expect("refused", DROP, "orphan", "", "SELECT 1", login=login))
        with self.database.session("orphan", "secret") as session:
            (pid,), = self.database.sql("SELECT pid FROM pg_stat_activity WHERE usename = 'orphan'")
            self.assertIn("GRANT pg_signal_backend",
                          self.expect("refused", DROP, "orphan", "", call, login=login))
            self.assertFalse(self.database.logs_in("orphan", "secret"))
            self.assertIn(f"pg_terminate_backend: {pid}",
                          self.expect("refused", DROP, "orphan", "", call, login=login))
            self.expect("ok", CREATE, "bystander", "secret")
            self.expect("ok", DROP, "bystander")
            self.assertTrue(session.runs("SELECT 1"))
            self.database.sql("SELECT pg_terminate_backend(%s, 60000)", pid)
            self.expect("ok", DROP, "orphan", "", call, login=login)

    def test_the_database_gives_up_on_a_lock(self):
        self.database.add_account("locked", "secret")
        holder = psycopg2.connect(self.database.url, user="postgres")
        self.addCleanup(holder.close)
        holder.cursor().execute("ALTER ROLE locked CONNECTION LIMIT 5")
        self.assertIn("timeout", self.expect("unreachable", SET_PASSWORD, "locked", "other"))
        holder.commit()
        self.assertTrue(self.database.logs_in("locked", "secret"))


class Postgres17Test(PostgresTest):
    """Only `make conformance` installs it."""
    __test__ = os.path.exists(Postgres17.programs)
    KIND = Postgres17

    def test_a_manager_that_may_not_end_sessions_blocks_the_account_and_names_the_grant(self):
        self.skipTest("since PostgreSQL 16, a manager may always join the account's role")


@pytest.fixture(name="silent")
def silent_database():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener, "postgres://127.0.0.1:%d/?connect_timeout=0" % listener.getsockname()[1]


@confman_only
def test_the_child_ends_at_its_deadline(silent):
    done = subprocess.run([confman_bin(), "__sql"], capture_output=True,
                          input=jobs.encode("postgres", silent[1], seconds=0.2))
    assert (done.returncode, done.stdout) == (-signal.SIGALRM, b"")


@confman_only
def test_the_child_ends_with_its_parent(silent):
    start = "import subprocess, sys; subprocess.run(sys.argv[1:])"
    with subprocess.Popen([sys.executable, "-c", start, confman_bin(), "__sql"],
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdin and parent.stdout
        parent.stdin.write(jobs.encode("postgres", silent[1], seconds=3600))
        parent.stdin.close()
        with silent[0].accept()[0]:
            parent.kill()
            assert parent.stdout.read() == b""


@confman_only
@pytest.mark.parametrize("driver, file, package", [("postgres", "libpq.so.5", "libpq5"),
                                                   ("mysql", "libmariadb.so.3", "libmariadb3")])
def test_a_missing_library_is_named(tmp_path, silent, driver, file, package):
    (tmp_path / file).write_text("")
    job = jobs.encode(driver, silent[1].replace("postgres", driver).split("?")[0])
    outcome, why, _ = jobs.run(job, dict(os.environ, LD_LIBRARY_PATH=str(tmp_path)))
    assert outcome == "refused" and "the package " + package in why
