"""A draft that reaches the reviewed values of several projects needs the approval of each."""
from lib.projects import ProjectTest, Team


class SeveralReviewsTest(ProjectTest):
    billing: Team
    other: Team

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.billing = Team(cls.root, "billing")
        cls.other = Team(cls.root, "other")

    def setUp(self):
        self.key = "application/" + self._testMethodName
        self.root.set_config(self.key, "EUR", "default")
        for team in (self.shop, self.billing):
            team.publish(dict(key="%s/%s" % (team.name, self._testMethodName), environment="prod",
                              value="${%s}" % self.key))
        change = dict(key=self.key, environment="default", value="USD")
        self.id = self.root.post("drafts", dict(changes=[change]))["id"]
        self.draft = "drafts/%d" % self.id

    def missing(self):
        approvals = self.billing.rest["viewer"].get(self.draft)["approvals"]
        return sorted(one["project"] for one in approvals.get("missing", ()))

    def test_each_project_approves_once(self):
        self.assertEqual(self.missing(), ["billing", "shop"])
        for role in ("approver", "owner"):
            self.shop.rest[role].post(self.draft + ":approve", {})
        self.assertEqual(self.missing(), ["billing"])
        for client in (self.billing.rest["developer"], self.other.rest["approver"]):
            client.expect(403, "POST", self.draft + ":approve", {})
        refusal = self.root.expect(409, "POST", self.draft + ":publish", {}).text
        self.assertIn("2 of 3 approvals, and lacks 1 from an approver or owner of project billing",
                      refusal)
        shown = self.node.cli.using(self.shop.tokens["viewer"]).must("draft", "show", str(self.id))
        self.assertIn("missing: 1 from an approver or owner of project billing", shown)
        self.billing.rest["approver"].post(self.draft + ":approve", {})
        self.assertEqual(self.missing(), [])
        self.root.post(self.draft + ":publish", {})
        read = "config/billing/%s?resolve=true" % self._testMethodName
        self.assertEqual(self.billing.rest["prod"].get(read)["value"], "USD")

    def test_the_concerned_projects_list_it(self):
        for team, listed in ((self.shop, True), (self.billing, True), (self.other, False)):
            items = team.rest["approver"].get("drafts?project=" + team.name)["items"]
            self.assertEqual(self.id in [one["id"] for one in items], listed, team.name)

    def test_an_approval_ends_with_the_role(self):
        for team in (self.shop, self.billing):
            team.rest["approver"].post(self.draft + ":approve", {})
        members, user = self.billing.path + "/members", self.billing.user("approver")
        self.root.post(members, dict(user=user, role="viewer"))
        self.addCleanup(self.root.post, members, dict(user=user, role="approver"))
        self.assertEqual(self.missing(), ["billing"])
        self.root.expect(409, "POST", self.draft + ":publish", {})
