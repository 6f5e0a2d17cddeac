"""Evaluation counts, and the flags that nobody evaluates."""
from lib.node import confman_only
from lib.projects import FLAG, ProjectTest


def totals(client, environment="default"):
    flags = client.get("flags?usage=true&environment=" + environment)["flags"]
    return {flag["name"]: sum(flag["usage"].get("hours", [])) for flag in flags}


@confman_only
class ReportTest(ProjectTest):
    def test_a_key_reports_its_own_flags_in_its_own_environment(self):
        for name in "shop.cart", "shop.idle", "other.cart":
            self.root.put(f"flags/{name}?environment=dev", FLAG)
        counts = {"shop.cart": 17, "shop.idle": 0, "other.cart": 3, "shop.gone": 1, "": 1}
        for _ in range(2):
            self.assertEqual(self.shop.rest["dev"].post("flag-usage", dict(counts=counts)),
                             dict(counted=1))
        self.assertEqual(self.shop.rest["staging"].post(
            "flag-usage?environment=dev", dict(counts=counts)), dict(counted=0))
        self.assertEqual(totals(self.root, "dev"),
                         {"shop.cart": 34, "shop.idle": 0, "other.cart": 0})

    def test_malformed_reports_are_refused(self):
        for body in {}, dict(counts=[]), dict(counts={}, more=1), *(
                dict(counts=dict(a=count)) for count in (-1, 1.5, "1", None)):
            self.refused(400, "bad_request", self.root, "POST", "flag-usage", body)
        for query in "environment=a/b", "environment=", "since=1":
            self.refused(400, "bad_request", self.root, "POST", "flag-usage?" + query,
                         dict(counts={}))
        many = dict(counts={str(i): 1 for i in range(20001)})
        self.root.expect(413, "POST", "flag-usage", many)
