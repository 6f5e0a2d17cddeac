"""The child process that runs SQL, against a real MariaDB. `make conformance` runs this."""
import subprocess

from lib import database_jobs as jobs
from lib.database_jobs import DROP, SET_PASSWORD
from lib.databases import ADMIN, ADMIN_PASSWORD, MariaDB
from lib.seal import sealed_node


class MariaDBTest(jobs.DriverCase):
    __test__ = True
    CREATION = ("CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}';"
                "GRANT SELECT ON *.* TO '{{name}}'@'%';\n")

    @classmethod
    def setUpClass(cls):
        cls.database = cls.enterClassContext(MariaDB())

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

    def test_a_user_who_cannot_read_the_accounts(self):
        for name in ("blind", "app"):
            self.database.add_account(name, "secret")
        self.database.sql("GRANT CREATE USER ON *.* TO blind")
        self.expect("ok", SET_PASSWORD, "app", "other", login=("blind", "secret"))
        self.assertTrue(self.database.logs_in("app", "other"))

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
