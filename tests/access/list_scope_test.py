"""The rates and permissions that apply to requests for many keys."""
import unittest

from lib.discovery import DiscoveryTest, Request
from lib.node import confman_only, wait_until
from lib.vault import vault_node
from lib.web import curl

SLOW = {"rate": 1, "burst": 1}


class ListScopeTest(DiscoveryTest):
    def test_spring_counts_for_prefixes_inside_an_application(self):
        self.must("PUT", "/v1/quotas/prefix/confman/config/default/shop/db/", SLOW)
        wait_until(lambda: self.call("GET", "/spring/shop/default")[0] == 429, 60, "a refusal")
        self.must("GET", "/spring/other/default")
        self.must("GET", "/v1/config")

    def test_spring_takes_four_applications_and_four_profiles(self):
        self.assertEqual(len(self.must("GET", "/spring/a,b,c,d/p,q,r,s")["propertySources"]), 25)

    def test_a_blocking_query_ends_when_its_user_may_see_other_services(self):
        for name in ("db", "web"):
            self.must("PUT", "agent/service/register", {"Name": name})
        self.enable_auth()
        prefix = "confman/service/default/"
        reader, other = (self.add_reader(name, prefix + "db/") for name in ("reader", "other"))
        changed, = self.block(["catalog/services"], reader)
        unchanged, = self.block(["catalog/services"], other)
        self.must("PUT", "/v1/roles/reader",
                  {"permissions": [{"right": "read", "prefix": prefix + "web/"}]})
        self.assertEqual(changed.result(), (200, {"web": []}))
        self.must("PUT", "agent/service/register", {"Name": "db", "Tags": ["new"]})
        self.assertEqual(unchanged.result(), (200, {"db": ["new"]}))


@confman_only
class VaultListTest(unittest.TestCase):
    def test_a_list_counts_for_its_folder(self):
        with vault_node() as node:
            quota = "/v1/quotas/prefix/confman/secret/secret/team/"
            self.assertEqual(Request(node.port, "PUT", quota, SLOW).result()[0], 200)
            folder = node.vault + "/v1/secret/metadata/team?list=true"
            wait_until(lambda: curl(folder).status == 429, 60, "a refusal")
