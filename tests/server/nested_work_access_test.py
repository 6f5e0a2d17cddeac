"""Queries, logins and access checks avoid or refuse work that multiplies two parts of the input."""
import contextlib
import unittest

from lib.node import confman_only
from lib.vault_servers import Confman


def names(n, form="n%d"):
    return [form % i for i in range(n)]


@confman_only
class NestedAccessWorkTest(unittest.TestCase):
    def setUp(self):
        self.root = self.enterContext(contextlib.closing(Confman()))

    def peak_mib(self):
        with open(f"/proc/{self.root.process.pid}/status") as status:
            return next(int(line.split()[1]) for line in status if "VmHWM" in line) >> 10

    def test_a_query_is_not_copied_for_each_repeated_parameter(self):
        before = self.peak_mib()
        for repeated in "region=*&" * 3500, "consistency=serializable&" * 1250:
            self.root.native("GET", "conflicts?" + "&" * 32_000 + repeated)
        self.assertLess(self.peak_mib() - before, 30)

    def test_many_policy_names_get_the_case_of_their_roles(self):
        for role in "Ops", "Dev", "DEV", "Qa", "qa":
            self.root.native("PUT", "roles/" + role)
        token = self.root.write("auth/token/create", policies=["ops", "dev", "qa", *names(990)])
        self.assertCountEqual(token["policies"], ["Ops", "dev", "qa", "default", *names(990)])

    def test_a_list_of_secret_ids_does_not_parse_their_settings(self):
        path = "auth/approle/role/r/secret-id"
        self.root.write("auth/approle/role/r", token_policies="p")
        settings = {"cidr_list": ["::1"] * 1000, "token_bound_cidrs": ["::1"] * 1000}
        created = [self.root.write(path, **settings) for _ in range(200)]
        created.append(self.root.write(path, metadata={"a": "b", "secret_id_accessor": "c"}))
        before = self.peak_mib()
        self.assertCountEqual(self.root.read(path + "?list=true")["keys"],
                              [one["secret_id_accessor"] for one in created])
        self.assertLess(self.peak_mib() - before, 20)
