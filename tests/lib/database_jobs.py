"""Runs jobs in `confman __sql` as the server does, and has the tests that each driver passes."""
import concurrent.futures
import subprocess
import time
import unittest
from typing import Any

from lib.databases import ADMIN, ADMIN_PASSWORD
from lib.node import confman_bin, free_port, wait_until

LOGIN, SET_PASSWORD, CREATE, RENEW, DROP, LIST, END_SESSIONS = range(7)
OUTCOMES = ("ok", "refused", "login refused", "unreachable")
ODD = "a'b\"c\\d`e; --$$ü"


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def encode(driver, url, action=LOGIN, account="", password="", *statements,
           login=(ADMIN, ADMIN_PASSWORD), expiration_ms=0, seconds=300):
    deadline_ms = int((time.clock_gettime(time.CLOCK_BOOTTIME) + seconds) * 1000)
    texts = [t.encode() for t in (driver, url, *login, account, password, *statements)]
    return (varint(deadline_ms) + varint(expiration_ms) + varint(action)
            + b"".join(varint(len(t)) + t for t in texts))


def run(job, env=None):
    """Returns the outcome, the message and the accounts."""
    out = subprocess.run([confman_bin(), "__sql"], input=job, env=env, check=True,
                         stdout=subprocess.PIPE).stdout.decode()
    why, *accounts = out[1:].splitlines()
    return OUTCOMES[int(out[0])], why, accounts


class DriverCase(unittest.TestCase):
    __test__ = False
    database: Any
    CREATION: str  # a template that creates an account and grants it something

    def expect(self, outcome, *words, url=None, **options):
        got = run(encode(self.database.driver, url or self.database.url, *words, **options))
        self.assertEqual(got[0], outcome, got)
        return got[2] if outcome == "ok" else got[1]

    def rotate_through(self, node):
        """Has the server rotate two accounts, until the first one's password is retired."""
        for account in ("blue", "green"):
            self.database.add_account(account, "initial")
        node.rest.put("secrets/db", dict(data=dict(username="blue", password="initial")))
        node.rest.put("databases/main",
                      dict(url=self.database.url, user=ADMIN, password=ADMIN_PASSWORD))
        node.rest.put("rotations/db", dict(database="main", accounts=["blue", "green"], grace="0s"))
        wait_until(lambda: not self.database.logs_in("blue", "initial"), 120, "it is retired")
        login = node.rest.get("secrets/db")["data"]
        self.assertTrue(self.database.logs_in("green", login["password"]))

    def test_login(self):
        self.expect("ok")
        self.expect("ok", url=self.database.vault_url)
        self.assertIn(ADMIN, self.expect("login refused", login=(ADMIN, "wrong-one")))
        self.expect("login refused", login=(ADMIN, ""))
        self.assertIn("user is empty", self.expect("refused", login=("", "x")))
        self.expect("unreachable",
                    url=self.database.url.replace(str(self.database.port), str(free_port())))

    def test_life_of_an_account_whose_name_and_password_need_quoting(self):
        name = "odd" + ODD
        self.expect("refused", SET_PASSWORD, name, "first" + ODD)
        self.expect("ok", CREATE, name, "first" + ODD)
        self.assertTrue(self.database.logs_in(name, "first" + ODD))
        self.expect("refused", CREATE, name, "first" + ODD)
        self.expect("ok", SET_PASSWORD, name, "second" + ODD)
        self.expect("ok", RENEW, name)
        self.expect("ok", login=(name, "second" + ODD))
        self.assertFalse(self.database.logs_in(name, "first" + ODD))
        self.assertEqual(self.expect("ok", LIST, "odd"), [name])
        self.assertIn(ADMIN, self.expect("ok", LIST))
        for _ in range(2):
            self.expect("ok", DROP, name)
            self.assertNotIn(name, self.database.accounts())
        self.expect("ok", DROP, name, "", "this does not run")

    def test_accounts_are_created_from_a_template_at_the_same_time(self):
        names = ["v-many-%d" % i for i in range(8)]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda n: self.expect("ok", CREATE, n, "A1-b+" + n, self.CREATION, " ;"),
                          names))
            self.assertTrue(all(self.database.logs_in(n, "A1-b+" + n) for n in names))
            list(pool.map(lambda n: self.expect("ok", DROP, n), names))
        self.assertEqual(self.expect("ok", LIST, "v-many"), [])

    def test_only_the_sessions_of_the_account_end(self):
        for name in ("pool", "POOL"):
            self.database.add_account(name, "secret")
        with self.database.session("pool", "secret") as own, \
                self.database.session("POOL", "secret") as other:
            self.expect("ok", SET_PASSWORD, "pool", "changed")
            self.assertTrue(own.runs("SELECT 1"))
            self.expect("ok", END_SESSIONS, "pool")
            self.assertEqual((own.runs("SELECT 1"), other.runs("SELECT 1")), (False, True))
        self.assertTrue(self.database.logs_in("pool", "changed"))

    def test_an_account_ends_even_if_its_revocation_statements_fail(self):
        self.expect("ok", CREATE, "typo", "secret", self.CREATION)
        with self.database.session("typo", "secret") as session:
            self.assertIn("still exists", self.expect("refused", DROP, "typo", "", "misspelled"))
            self.assertFalse(session.runs("SELECT 1") or self.database.logs_in("typo", "secret"))

    def test_a_template_refuses_values_that_need_quoting(self):
        before = self.database.accounts()
        for symbol in "'\"`\\$%; \n":
            self.assertIn("a name of only",
                          self.expect("refused", CREATE, "a" + symbol, "secret", self.CREATION))
            self.assertIn("a password of only",
                          self.expect("refused", CREATE, "plain", "secret" + symbol, self.CREATION,
                                      "SELECT '{{password}}'"))
        self.assertIn("NUL", self.expect("refused", CREATE, "a\0b", "secret"))
        self.assertEqual(self.database.accounts(), before)

    def test_a_message_has_no_part_of_a_password(self):
        why = self.expect("refused", CREATE, "a", "Kx7" * 40, "SELECT 1 1 '{{password}}'")
        self.assertIn("syntax", why)
        why += self.expect("refused", CREATE, "a", "Kx7" * 40, "SELECT * FROM '{{password}}'")
        self.assertIn("[password]", why)
        self.assertNotIn("Kx7", why)

    def test_a_url_with_a_login_is_refused(self):
        url = self.database.vault_url.replace("{{password}}", "hunter2")
        why = self.expect("refused", url=url)
        self.assertEqual(why, "the URL contains a user or a password; give them separately")
