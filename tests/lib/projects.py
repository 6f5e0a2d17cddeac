"""Projects with a member of each role and their keys, on a server with authentication."""
import os
import unittest

from lib.http_client import RestClient
from lib.node import Node
from lib.seal import sealed_node

MEMBERS = ("viewer", "developer", "approver", "owner")
ENVIRONMENTS = ("dev", "staging", "prod")
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")


def add_user(root, name):
    """Adds a user with the password "pw" and no role."""
    root.put("users/" + name, dict(roles=[]))
    root.post("users/%s?action=password" % name, dict(password="pw"))


def enable_auth(node):
    """Returns root's REST client. Its password is "pw"."""
    add_user(node.rest, "root")
    node.rest.put("users/root", dict(roles=["root"]))
    node.rest.post("/v3/auth/enable", {})
    return node.rest.using(token=node.rest.login("root"))


class Team:
    """A project whose prod is reviewed. `tokens` and `rest` have an entry for each word of MEMBERS,
    for "ci", and for the application key of each environment. The users are "NAME-ROLE"."""

    def __init__(self, root, name, **fields):
        self.name, self.root, self.path = name, root, "projects/" + name
        fields = dict(dict(environments=ENVIRONMENTS, review=["prod"]), **fields)
        self.record = root.put(self.path, fields)
        self.tokens = {}
        for role in MEMBERS:
            add_user(root, self.user(role))
            root.post(self.path + "/members", dict(user=self.user(role), role=role))
            self.tokens[role] = root.login(self.user(role))
        self.tokens["ci"] = root.post(self.path + "/keys", dict(role="ci"))["key"]
        for environment in fields["environments"]:
            key = root.post(self.path + "/keys", dict(environment=environment))
            self.tokens[environment] = key["key"]
        self.rest = {who: root.using(token=token) for who, token in self.tokens.items()}

    def user(self, role):
        return "%s-%s" % (self.name, role)

    def publish(self, *changes):
        """Makes changes through a draft that the developer proposes and the approver publishes."""
        draft = "drafts/%d" % self.rest["developer"].post("drafts", dict(changes=changes))["id"]
        self.rest["approver"].post(draft + ":approve", {})
        return self.rest["approver"].post(draft + ":publish", {})


class ProjectTest(unittest.TestCase):
    """The tests of a class share a server with a seal key, `root`, and the team `shop`."""
    args: tuple[str, ...] = ()
    is_audited = False
    node: Node
    root: RestClient
    shop: Team

    @classmethod
    def setUpClass(cls):
        cls.node = sealed_node(args=("--bcrypt-cost", "4", "--auth-token-ttl", "3600", *cls.args))
        if cls.is_audited:
            cls.node.args += ["--audit-log", os.path.join(cls.node.folder, "audit.log")]
        cls.node.__enter__()
        cls.addClassCleanup(cls.node.close)
        cls.root = enable_auth(cls.node)
        cls.shop = Team(cls.root, "shop")

    def refused(self, status, code, client, method, path, body=None, **options):
        """Returns the message."""
        problem = client.expect(status, method, path, body, **options).json
        self.assertEqual(problem["code"], code, problem)
        return problem.get("detail") or problem["title"]
