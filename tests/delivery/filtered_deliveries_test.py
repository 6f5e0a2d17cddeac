"""/v1/deliveries for a caller that may read only some keys, with clients on several members."""
import unittest

import pytest

from lib.cluster import Cluster
from lib.events import Events
from lib.node import confman_only, wait_until
from lib.protocols import Exchange

pytestmark = pytest.mark.cluster

SECONDS = 60
CLIENTS = {
    "a-hidden": "environment=prod&prefix=mail/",
    "all": "environment=prod&prefix=",
    "b-hidden": "environment=other&prefix=shop.",
    "c-hidden": "environment=prod&key=shop",
    "child": "environment=child&prefix=shop.",
    "flags": "environment=prod&flags=",
    "key": "environment=prod&key=shop.a",
    "z-hidden": "environment=prod&flags=mail",
}
VISIBLE = [name for name in CLIENTS if "hidden" not in name]


@confman_only
class FilteredDeliveries(unittest.TestCase):
    def ask(self, user, method, path, body=None):
        return Exchange(self.ports[0], method, path, body, self.headers.get(user, {}),
                        SECONDS).read()

    def root(self, *request):
        def attempt():
            answer = self.ask("root", *request)
            return answer.status < 500 and answer
        answer = wait_until(attempt, SECONDS, str(request))
        self.assertLess(answer.status, 300, answer.body)
        return answer.json

    def page(self, user, query):
        def attempt():
            page = self.ask(user, "GET", "/v1/deliveries?" + query).json
            return page.get("complete") and page
        return wait_until(attempt, SECONDS, "all members answer")

    def setUp(self):
        cluster = self.enterContext(Cluster(2, args=["--election-timeout-ms", "3000"]))
        self.ports = [member.port for member in cluster.members.values()]
        self.headers, headers = {}, {}
        self.root("PUT", "/v1/environments/prod", dict(parent=None))
        self.root("PUT", "/v1/environments/child", dict(parent="prod"))
        self.root("PUT", "/v1/roles/shop",
                  dict(grants=[dict(environment="prod", prefix="shop.", verbs=["read"])]))
        self.root("PUT", "/v1/roles/none", {})
        self.root("PUT", "/v1/users/root", dict(roles=["root"]))
        for name in ("root", "shop", "none"):
            self.root("PUT", "/v1/service-accounts/" + name, dict(roles=[name]))
            key = self.root("POST", "/v1/service-accounts/%s?action=key" % name, {})["key"]
            headers[name] = {"Authorization": "Bearer " + key}
        self.headers = headers
        self.root("POST", "/v3/auth/enable", {})
        self.page("shop", "")  # Both members have enabled authentication.
        for name, query in CLIENTS.items():
            for port in self.ports:
                path = f"/v1/subscribe?{query}&client={name}&instance={port}"
                self.addCleanup(Events(port, path, headers["root"]).close)
        wait_until(lambda: len(self.page("root", "")["clients"]) == 2 * len(CLIENTS), SECONDS,
                   "all clients have subscribed")

    def test_pages_and_counts_have_only_the_clients_of_readable_keys(self):
        self.assertNotIn("filtered", self.page("root", ""))
        self.assertNotIn("filtered", self.page("shop", "environment=prod&prefix=shop."))
        for query, wanted in (("limit=1", VISIBLE), ("client=a-hidden", []),
                              ("environment=prod&prefix=sh", ["all", "child", "key"]),
                              ("environment=prod&flags=", ["flags"]), ("environment=child", [])):
            pages = [self.page("shop", query)]
            while token := pages[-1].get("next_page_token"):
                pages.append(self.page("shop", f"{query}&page_token={token}"))
            self.assertEqual([c["client"] for p in pages for c in p["clients"]], sorted(2 * wanted))
            self.assertEqual({(p["filtered"], sum(p["counts"].values())) for p in pages},
                             {(True, 2 * len(wanted))})
        for user, query, status in (("shop", "environment=prod&prefix=mail/", 403),
                                    ("shop", "environment=prod&key=shop", 403),
                                    ("none", "", 403), (None, "", 401)):
            self.assertEqual(self.ask(user, "GET", "/v1/deliveries?" + query).status, status, query)
        call = dict(jsonrpc="2.0", id=1, method="tools/call",
                    params=dict(name="who_runs", arguments={}))
        text = self.ask("shop", "POST", "/mcp", call).json["result"]["content"][0]["text"]
        self.assertIn('"child"', text)
        self.assertNotIn("hidden", text)
