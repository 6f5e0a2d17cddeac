"""A refusal inside a project uses the project's words, and names who can help."""
import re
import shlex

from lib.node import confman_only
from lib.projects import FLAG, ProjectTest, Team

JARGON = re.compile(r"guard|\bverbs?\b|confman/|service:|role grant|malformed|see errors|=true")
HELPERS = "approvers: shop-approver; owners: shop-owner"
ROLES = dict(viewer="a viewer", developer="a developer", approver="an approver", owner="an owner",
             ci="a CI key", prod="the application's key")

# Who types what, and what the refusal must say. DRAFT is an open draft of the approver.
EVERYDAY = (
    ("viewer", "config set w 1 -e dev", "cannot change shop/w in dev; this needs a developer"),
    ("viewer", "config set w 1 -e prod", "this needs a developer's draft"),
    ("viewer", "config set w 5 -e prod --draft", "propose this change; this needs a developer"),
    ("viewer", "secret get db -e dev", "reveal the secret dev/db; this needs a developer"),
    ("viewer", "draft approve DRAFT", "ask an approver"),
    ("developer", "config set w 3 -e prod", "this needs a draft (--draft)"),
    ("developer", "config delete w -e prod", "this needs a draft (--draft)"),
    ("developer", "flag disable f -e prod", "an approver can switch it off"),
    ("developer", "rollback w -e prod", "--draft"),
    ("developer", "secret get db -e prod", "this needs an approver"),
    ("developer", "schema set w {}", "the schema of shop/w; this needs an owner"),
    ("developer", "service register other 127.0.0.1:1 -e dev", "cannot register other"),
    ("developer", "draft publish DRAFT", "ask an approver"),
    ("developer", "project member add root --as viewer", "owner"),
    ("developer", "project key add -e prod", "owner"),
    ("developer", "config set r '${secret:billing/dev/db#a}' -e dev", "may not reveal"),
    ("approver", "config set w 3 -e prod", "--draft"),
    ("approver", "flag delete f -e prod", "needs a review"),
    ("approver", "draft approve DRAFT", "cannot approve their own draft"),
    ("approver", "draft publish DRAFT", "0 of 1 approvals"),
    ("owner", "config set w 3 -e default", "review of project shop"),
    ("owner", "secret configure max_versions=3", "ask root"),
    ("ci", "config set w 3 -e prod", "this needs a draft (--draft)"),
    ("ci", "secret get db -e prod", "this needs an approver"),
    ("ci", "draft approve DRAFT", "ask an approver"),
    ("prod", "config set w 3 -e prod", "this needs a developer's draft"),
    ("prod", "config get w -e dev", "a key works only in its own environment"),
)


@confman_only
class Words(ProjectTest):
    billing: Team
    draft: int

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.billing = Team(cls.root, "billing", environments=["dev"], review=[])
        cls.shop.publish(dict(key="shop/w", environment="prod", value=1),
                         dict(key="shop.f", kind="flag", environment="prod", value=FLAG))
        cls.shop.publish(dict(key="shop/w", environment="prod", value=2))
        for environment in "dev", "prod":
            cls.root.put("secrets/%s/db?namespace=shop" % environment, dict(data=dict(a="b")))
        cls.draft = cls.shop.rest["approver"].post("drafts", dict(
            changes=[dict(key="shop/y", environment="prod", value=1)]))["id"]

    def refusal(self, who: str, command: str) -> str:
        words = shlex.split(command.replace("DRAFT", str(self.draft)))
        return self.node.cli.expect(1, *words, token=self.shop.tokens[who],
                                    env=dict(CONFMAN_PROJECT="shop")).stderr

    def test_everyday_refusals(self) -> None:
        for who, command, advice in EVERYDAY:
            with self.subTest(who=who, command=command):
                text = self.refusal(who, command)
                for part in advice, ROLES[who] + " of project shop", HELPERS:
                    self.assertIn(part, text)
                self.assertNotRegex(text, JARGON)

    def test_a_program_with_the_key_of_another_environment(self) -> None:
        text = self.refusal("prod", "run -e dev -- true")
        self.assertIn("a key works only in its own environment", text)
        self.assertNotRegex(text, JARGON)

    def test_a_reference_that_the_application_cannot_read_is_not_called_malformed(self) -> None:
        text = self.refusal("developer", "config set r '${secret:shop/prod/db#a}' -e dev")
        self.assertIn("would give environment dev a secret of prod", text)
        self.assertNotRegex(text, JARGON)

    def test_an_outsider_learns_nothing(self) -> None:
        for who in "owner", "dev":
            for request in (("GET", "config/shop/w?environment=prod"),
                            ("PUT", "config/shop/w?environment=prod", dict(value=1)),
                            ("GET", "secrets/prod/db?namespace=shop"),
                            ("POST", "drafts/%d:approve" % self.draft, {})):
                text = self.billing.rest[who].expect(403, *request).text
                self.assertNotRegex(text, "shop-|project shop|service:")
