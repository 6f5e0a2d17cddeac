"""History and timeline name a change's draft and people, and show a large change as one event."""
from lib.node import confman_only
from lib.projects import ProjectTest


@confman_only
class OriginTest(ProjectTest):
    def timeline(self, query):
        return self.root.get("timeline?" + query)["items"]

    def test_author_approvers_and_publisher(self):
        rest = self.shop.rest
        changes = [dict(key="shop/workers", value=8),
                   dict(kind="flag", key="shop.new", value=dict(percentage=10))]
        body = dict(changes=changes, change_log="more load")
        draft = rest["developer"].post("drafts?environment=prod", body)["id"]
        rest["owner"].post("drafts/%d:approve" % draft, {})
        rest["developer"].put("drafts/%d?environment=prod" % draft, dict(body, title="again"))
        for _ in range(2):
            rest["approver"].post("drafts/%d:approve" % draft, {})
        rest["owner"].post("drafts/%d:publish" % draft, {})

        event, = self.timeline("prefix=shop&environment=prod&by=shop-developer&kind=config,flag")
        version, = rest["viewer"].get("history/shop/workers?environment=prod")["items"]
        flag, = rest["viewer"].get("flags/shop.new?environment=prod&history=true")["items"]
        for item, by in (event, "by"), (version, "updated_by"), (flag, "updated_by"):
            self.assertEqual([item[x] for x in ("draft", "author", "approvers", by)],
                             [draft, "shop-developer", ["shop-approver"], "shop-owner"])

        cli = self.node.cli.using(token=self.shop.tokens["viewer"])
        for shown in cli.on_terminal("timeline"), cli.must("timeline"):
            self.assertIn("draft %d, proposed by shop-developer, approved by shop-approver, "
                          "published by shop-owner" % draft, shown)
        for noun, name in ("config", "shop/workers"), ("flag", "shop.new"):
            self.assertRegex(cli.on_terminal(noun, "history", name, "-e", "prod"),
                             r"%d +shop-developer +shop-approver" % draft)

    def test_an_approval_of_the_author_is_listed_only_if_it_counts(self):
        for key, counts in ("shop/own", False), ("solo/own", True):
            self.root.put("guards/solo/", dict(approvals=1, author_may_approve=True))
            path = "drafts/%d" % self.root.post("drafts?environment=prod", dict(
                changes=[dict(key=key, value=1)]))["id"]
            self.root.expect(200 if counts else 403, "POST", path + ":approve", {})
            if not counts:
                self.shop.rest["approver"].post(path + ":approve", {})
            self.root.post(path + ":publish", {})
            self.assertEqual(self.timeline("prefix=" + key)[0]["approvers"],
                             ["root" if counts else "shop-approver"])

    def test_a_direct_write_has_no_draft(self):
        self.root.set_config("plain", 1)
        self.assertNotIn("draft", self.timeline("prefix=plain")[0])
        self.assertNotIn("draft", self.root.get("history/plain")["items"][0])

    def test_a_large_import_is_one_event(self):
        self.root.set_config("big/before", 1)
        values = {"k%04d" % i: i for i in range(6000)}     # more than the timeline keeps
        revision = self.root.post("import?format=json&prefix=big/", values)["revision"]
        self.root.set_config("big/after", 1)

        after, event, before = self.timeline("prefix=big/")
        self.assertEqual(event["revision"], revision)
        self.assertEqual(len(event["changes"]) + event["more"], 6000)
        pages, cursor = [], ""
        for _ in range(3):
            page = self.root.get("timeline?prefix=big/&limit=1" + cursor)
            pages += page["items"]
            cursor = "&before=%s" % page.get("next_before")
        self.assertEqual(pages, [after, event, before])

        part, = self.timeline("prefix=big/k5999")
        self.assertEqual((len(part["changes"]), part.get("more")), (1, None))
        screen = self.node.cli.on_terminal("timeline", "big/k", user="root:pw").splitlines()
        self.assertRegex(screen[1], "6000 changes, such as: Config big/k0000 was")
        self.assertEqual([x.strip() for x in screen[2:]], [f"undo: confman undo {revision} big/k"])
        self.assertEqual(self.root.post("rollback", event["undo"])["changed"], 6000)
