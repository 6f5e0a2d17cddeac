"""Queries, logins and access checks avoid or refuse work that multiplies two parts of the input."""
import contextlib
import http.client
import json
import unittest

from lib.discovery import b64
from lib.node import confman_only, peak_memory_kib
from lib.vault_servers import Confman


def names(n, form="n%d"):
    return [form % i for i in range(n)]


@confman_only
class NestedAccessWorkTest(unittest.TestCase):
    def setUp(self):
        self.root = self.enterContext(contextlib.closing(Confman()))

    def test_a_query_is_not_copied_for_each_repeated_parameter(self):
        before = peak_memory_kib(self.root)
        for repeated in "region=*&" * 3500, "consistency=serializable&" * 1250:
            self.root.native("GET", "conflicts?" + "&" * 32_000 + repeated)
        self.assertLess(peak_memory_kib(self.root) - before, 30 << 10)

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
        before = peak_memory_kib(self.root)
        self.assertCountEqual(self.root.read(path + "?list=true")["keys"],
                              [one["secret_id_accessor"] for one in created])
        self.assertLess(peak_memory_kib(self.root) - before, 20 << 10)

    def test_policies_are_parsed_once_for_all_ancestors(self):
        if not self.reuses_memory():
            self.skipTest("the peak memory of a sanitized build includes freed memory")
        for name in names(22):
            self.root.write("sys/policies/acl/" + name, policy="".join(
                'path "%s" { capabilities = ["update"] }\n' % path
                for path in ["auth/token/create", *names(240, name + "x" * 1000 + "%d")]))
        user = self.root.login("token/create", policies=names(22) + names(12, "x%d"))
        before = peak_memory_kib(self.root)
        for n in range(11, 0, -1):
            user = user.login("token/create", policies=names(22) + names(n, "x%d"))
        self.assertLess(peak_memory_kib(self.root) - before, 40 << 10)

    def reuses_memory(self):
        """AddressSanitizer holds freed memory back."""
        with open(f"/proc/{self.root.process.pid}/exe", "rb") as program:
            return b"__asan_init" not in program.read()

    def test_metadata_is_parsed_once_for_all_templates(self):
        self.root.write("sys/auth/a", type="approle")
        accessor = self.root.read("sys/auth")["a/"]["accessor"]
        self.root.write("sys/policies/acl/p", policy="".join(
            'path "%s/{{identity.entity.aliases.%s.metadata.team}}" { capabilities = ["read"] }\n'
            % (name, accessor) for name in names(1500)))
        self.root.write("auth/a/role/r", token_policies="p", role_id="r")
        secret = self.root.write("auth/a/role/r/secret-id",
                                 metadata=dict.fromkeys(names(60), "x" * 512) | {"team": "t"})
        user = self.root.login("a/login", role_id="r", secret_id=secret["secret_id"])
        before = peak_memory_kib(self.root)
        self.assertEqual(user.write("sys/capabilities-self", paths=["n7/t", "n7/u"]),
                         {"n7/t": ["read"], "n7/u": ["deny"]})
        self.assertLess(peak_memory_kib(self.root) - before, 40 << 10)

    def test_policy_names_times_globs(self):
        self.root.write("auth/token/roles/r",
                        disallowed_policies_glob=names(1000, "b*" * 60 + "%d"))
        self.root.write("auth/token/create/r", policies=names(100))
        status, answer = self.root.ask("PUT", "auth/token/create/r", {"policies": names(1000)})
        self.assertEqual(status, 400)
        self.assertIn("too many claims or policies", answer["errors"][0])

    def watch(self, key, end, **options):
        connection = http.client.HTTPConnection("127.0.0.1", self.root.node.port, timeout=60)
        self.addCleanup(connection.close)
        connection.request("POST", "/v3/watch", json.dumps({"create_request": {
            "key": b64(key), "range_end": b64(end), **options}}),
            {"Authorization": "Bearer " + self.root.token})
        stream = self.enterContext(connection.getresponse())
        self.assertTrue(json.loads(stream.readline())["result"]["created"])
        return stream

    def test_overlapping_watches_share_the_changes_of_a_deletion(self):
        keys = names(6000, "k%04d")
        for at in range(0, len(keys), 100):
            self.root.native("POST", "/v3/kv/txn", success=[
                {"request_put": {"key": b64(key)}} for key in keys[at:at + 100]])
        for end in names(400):
            self.watch("k", end, filters=["NODELETE"])
        streams = {at: self.watch(keys[at], keys[at + 200]) for at in (0, 10, 150, 5700)}
        before = peak_memory_kib(self.root)
        self.root.native("POST", "/v3/kv/deleterange", key=b64("k"), range_end=b64("l"))
        for at, stream in streams.items():
            events = json.loads(stream.readline())["result"]["events"]
            self.assertEqual([e["kv"]["key"] for e in events], list(map(b64, keys[at:at + 200])))
        self.assertLess(peak_memory_kib(self.root) - before, 30 << 10)
