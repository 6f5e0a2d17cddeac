"""A command keeps its connection and its login between requests."""
import unittest

from lib.node import confman_only
from lib.projects import enable_auth
from lib.seal import sealed_node


@confman_only
class KeptConnection(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(sealed_node())
        self.root = enable_auth(self.node)
        self.root.put("projects/shop", dict(environments=["prod"]))

    def cost(self, *words):
        """Returns the command's connections and logins."""
        def connections():
            return self.root.metric("confman_connections_accepted_total")
        logins = self.root.metric("confman_logins_total")
        first, second = connections(), connections()
        self.node.cli.must(*words, "-e", "prod", "--project", "shop", user="root:pw")
        own = second - first    # Reading the metric may take a connection too.
        return connections() - second - own, self.root.metric("confman_logins_total") - logins

    def test_commands_with_several_requests(self):
        for words in ("config set a 1", "config list", "config document", "flag list", "export"):
            self.assertEqual(self.cost(*words.split()), (1, 1), words)
