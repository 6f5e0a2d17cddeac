"""A deletion is not allowed merely because its references are too many to check."""
from lib.discovery import DiscoveryTest


class ManyReferrersTest(DiscoveryTest):
    def delete_with_referrers(self, n_targets):
        """Deletes the targets with their 50 referrers, and then z, which is still in use."""
        targets = [f"a{i}" for i in range(n_targets)]
        referrers = [f"r{i}" for i in range(50)]
        self.must("POST", "/v1/txn", [dict(key=k, value=1) for k in [*targets, "z"]])
        self.must("PUT", "/v1/config/user", dict(value="${z}"))
        for key in referrers:
            self.must("PUT", "/v1/config/" + key, dict(value=["${%s}" % t for t in targets]))
        for i in range(190):
            self.must("PUT", f"/v1/environments/e{i}", dict(parent="default"))
        _, answer = self.call("POST", "/v1/txn",
                              [dict(op="delete", key=k) for k in [*targets, *referrers, "z"]])
        self.must("GET", "/v1/config/z")
        return answer["errors"][0]

    def test_the_last_reference_is_found(self):
        self.assertEqual(self.delete_with_referrers(2)["referred_by"], "config default:user")

    def test_a_deletion_beyond_the_limit_is_refused(self):
        self.assertIn("too many references", str(self.delete_with_referrers(30)))
