"""The child process that runs SQL, against a real MariaDB. `make conformance` runs this."""
import subprocess

from lib import database_jobs as jobs
from lib.database_jobs import CREATE, DROP, SET_PASSWORD
from lib.databases import ADMIN, ADMIN_PASSWORD, MariaDB
from lib.seal import sealed_node

# As long as the server's passwords.
FIRST, SECOND = "Unlogged-1".ljust(32, "x"), "Unlogged-2".ljust(32, "y")


class MariaDBTest(jobs.DriverCase):
    __test__ = True
    CREATION = ("CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}';"
                "GRANT SELECT ON *.* TO '{{name}}'@'%';\n")

    @classmethod
    def setUpClass(cls):
        cls.database = cls.enterClassContext(MariaDB(
            MariaDB.PLUGINS, "--plugin-load-add=auth_ed25519", "--log-bin=log-binary",
            "--general-log", "--general-log-file=log-general"))

    def test_rotation(self):
        self.rotate_through(self.enterContext(sealed_node()))

    def test_resume_lists_no_account_of_the_system(self):
        self.database.add_account("stranger", "x")
        rest = self.enterContext(sealed_node()).rest
        rest.put("databases/main", dict(url=self.database.url, user=ADMIN, password=ADMIN_PASSWORD))
        listed = rest.post("databases/main?action=resume", {})["unknown_accounts"]
        self.assertEqual({"stranger", "root", "mariadb.sys", ADMIN} & {*listed}, {"stranger"})

    def test_forms_of_the_url(self):
        url = self.database.url
        self.expect("ok", url="unix(%s/socket)/mysql" % self.database.folder)
        self.assertIn("Unknown database", self.expect("refused", url=url + "none"))
        self.assertIn("tls and ssl-ca", self.expect("refused", url=url + "?colour=red"))
        self.assertIn("skip-verify", self.expect("refused", url=url + "?tls=some"))
        self.assertIn("must look like", self.expect("refused", url="tcp(127.0.0.1:x)/"))

    def test_each_host_of_a_name_is_changed(self):
        self.database.sql("CREATE USER two@'127.0.0.%', two@'192.0.2.%'")
        self.expect("ok", SET_PASSWORD, "two", "secret")
        self.assertEqual(self.database.sql("SELECT count(*) FROM mysql.user WHERE User = 'two' "
                                           "AND Password = PASSWORD('secret')"), [("2",)])
        self.expect("ok", DROP, "two")
        self.assertNotIn("two", self.database.accounts())

    def test_a_manager_without_grants_is_told_which_it_needs(self):
        login = ("blind", "secret")
        for name in ("blind", "app"):
            self.database.add_account(name, "secret")
        self.database.sql("GRANT CREATE USER ON *.* TO blind")
        self.assertIn("GRANT SELECT ON mysql.user TO blind",
                      self.expect("refused", SET_PASSWORD, "app", "other", login=login))
        with self.database.session("app", "secret") as session:
            self.assertIn("GRANT SELECT ON mysql.user TO blind",
                          self.expect("refused", DROP, "app", login=login))
            self.assertFalse(self.database.logs_in("app", "secret"))
            self.database.sql("GRANT SELECT ON mysql.user TO blind")
            for grant in ("PROCESS", "CONNECTION ADMIN"):
                self.assertIn("GRANT PROCESS, CONNECTION ADMIN ON *.* TO blind",
                              self.expect("refused", DROP, "app", login=login))
                self.assertFalse(self.database.logs_in("app", "secret"))
                self.database.sql(f"GRANT {grant} ON *.* TO blind")
            self.expect("ok", DROP, "app", login=login)
            self.assertFalse(session.runs("SELECT 1"))

    def test_statements_that_miss_the_account_do_not_end_it(self) -> None:
        login, miss = ("guesser", "secret"), "DROP USER IF EXISTS '{{name}}'"
        self.database.sql("CREATE USER guesser IDENTIFIED BY 'secret', near@'127.%' IDENTIFIED BY "
                          "'secret'; GRANT CREATE USER, PROCESS, CONNECTION ADMIN ON *.* "
                          "TO guesser")
        self.assertIn("GRANT SELECT ON mysql.user TO guesser",
                      self.expect("refused", DROP, "near", "", miss, login=login))
        self.database.sql("GRANT SELECT ON mysql.user TO guesser; "
                          "REVOKE CREATE USER ON *.* FROM guesser")
        self.assertIn("may still log in",
                      self.expect("refused", DROP, "near", "", "DO 1", login=login))
        self.database.sql("GRANT CREATE USER ON *.* TO guesser")
        self.expect("ok", DROP, "near", "", miss, login=login)
        self.assertFalse(self.database.logs_in("near", "secret"))

    def test_no_host_is_changed_if_one_is_refused(self) -> None:
        self.database.sql("CREATE USER mixed IDENTIFIED BY 'old', "
                          "mixed@localhost IDENTIFIED VIA unix_socket")
        self.assertIn("unix_socket", self.expect("refused", SET_PASSWORD, "mixed", FIRST))
        self.assertTrue(self.database.logs_in("mixed", "old"))

    def test_an_account_keeps_its_plugin_and_no_log_has_its_password(self):
        self.database.sql(f"GRANT UPDATE ON mysql.* TO {ADMIN}")  # for SET PASSWORD
        for name, plugin, clause in (
                ("by", "mysql_native_password", "BY\n'{{password}}'"),
                ("via", "mysql_native_password",
                 'WITH mysql_native_password AS PASSWORD("{{password}}")'),
                ("curve", "ed25519", "VIA ed25519 USING PASSWORD( '{{password}}' )")):
            self.expect("ok", CREATE, name, FIRST, "CREATE USER {{name}}_ IDENTIFIED " + clause,
                        "RENAME USER {{name}}_ TO `{{name}}`")
            self.assertTrue(self.database.logs_in(name, FIRST))
            self.expect("ok", SET_PASSWORD, name, SECOND)
            self.assertTrue(self.database.logs_in(name, SECOND))
            self.expect("ok", SET_PASSWORD, name, FIRST,
                        "SET PASSWORD FOR '{{name}}' = PASSWORD('{{password}}')")
            self.expect("ok", login=(name, FIRST))
            self.assertEqual(
                self.database.sql(f"SELECT plugin FROM mysql.user WHERE User = '{name}'"),
                [(plugin,)])
        self.assertIn("IDENTIFIED VIA ed25519", self.database.log())
        self.assertNotIn("Unlogged", self.database.log())

    def test_an_account_that_would_lose_a_method_is_refused(self):
        self.database.sql("CREATE USER local IDENTIFIED VIA unix_socket; CREATE USER either "
                          "IDENTIFIED VIA unix_socket OR ed25519 USING PASSWORD('x')")
        self.assertIn("unix_socket", self.expect("refused", SET_PASSWORD, "local", FIRST))
        self.assertIn("several", self.expect("refused", SET_PASSWORD, "either", FIRST))

    def test_a_server_that_validates_passwords_logs_none(self):
        with MariaDB(MariaDB.PLUGINS, "--plugin-load-add=simple_password_check",
                     "--log-bin=log-binary", "--general-log-file=log-general") as strict:
            strict.add_account("app", ADMIN_PASSWORD)
            self.assertIn("GRANT UPDATE ON mysql.* TO manager",
                          self.expect("refused", SET_PASSWORD, "app", FIRST, url=strict.url))
            strict.sql("GRANT UPDATE ON mysql.* TO manager")
            self.expect("ok", SET_PASSWORD, "app", FIRST, url=strict.url)
            self.expect("ok", CREATE, "new", SECOND, self.CREATION, url=strict.url)
            self.assertTrue(strict.logs_in("app", FIRST) and strict.logs_in("new", SECOND))
            strict.sql("SET GLOBAL general_log = 1")
            self.assertIn("general_log",
                          self.expect("refused", SET_PASSWORD, "app", SECOND, url=strict.url))
            self.assertIn("SET PASSWORD", strict.log())
            self.assertNotIn("Unlogged", strict.log())

    def test_tls(self):
        for mode in ("true", "skip-verify"):
            self.expect("unreachable", url=self.database.url + "?tls=" + mode)
        key, certificate = (self.database.folder + name for name in ("/key", "/certificate"))
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key,
                        "-out", certificate, "-subj", "/CN=127.0.0.1", "-addext",
                        "subjectAltName=IP:127.0.0.1"], check=True, capture_output=True)
        with MariaDB("--ssl-key=" + key, "--ssl-cert=" + certificate) as secure:
            secure.sql("ALTER USER manager REQUIRE SSL")
            for query in ("", "?tls=skip-verify", "?tls=true&ssl-ca=" + certificate):
                self.expect("ok", url=secure.url + query)
            self.assertIn("certificate", self.expect("unreachable", url=secure.url + "?tls=true"))
            self.expect("login refused", url=secure.url + "?tls=false")
