"""Which versions of a secret are kept when it and its mount both have max_versions."""
import unittest

from lib.node import confman_only
from lib.vault_servers import Confman


@confman_only
class RetentionTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.root = Confman()
        cls.addClassCleanup(cls.root.close)
        cls.root.write("secret/config", max_versions=20)

    def kept(self, path):
        return sorted(map(int, self.root.read("secret/metadata/" + path)["versions"]))

    def write(self, path, own_max, times, value="x"):
        self.root.write("secret/metadata/" + path, max_versions=own_max)
        for _ in range(times):
            self.root.write("secret/data/" + path, data=dict(a=value))

    def test_the_larger_maximum_applies(self):
        self.write("smaller", 2, 22)
        self.assertEqual(self.kept("smaller"), list(range(3, 23)))
        self.write("larger", 21, 22)
        self.assertEqual(self.kept("larger"), list(range(2, 23)))

    def test_metadata_removes_no_version(self):
        self.write("meta", 0, 3)
        self.root.write("secret/metadata/meta", max_versions=1)
        self.root.native("POST", "secrets/meta?action=configure", custom=dict(owner="red"))
        self.assertEqual(self.kept("meta"), [1, 2, 3])

    def test_further_versions_give_way_to_a_write(self):
        self.write("large", 2, 19, "x" * 60000)
        self.assertEqual(self.kept("large"), list(range(3, 20)))

    def test_the_native_api_follows_vault_for_imported_secrets_only(self):
        versions = {str(i): dict(data=dict(a=i)) for i in (1, 2, 3)}
        self.root.write("sys/import/secret", secrets=dict(
            imported=dict(max_versions=2, current_version=3, versions=versions)))
        self.write("native", 2, 3)
        for path, kept in (("imported", [1, 2, 3, 4]), ("native", [3, 4])):
            self.root.native("PUT", "secrets/" + path, data=dict(a=4))
            self.assertEqual(self.kept(path), kept)
