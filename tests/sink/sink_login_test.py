"""A sink logs in again when the server no longer accepts its token."""
from lib.node import Node
from lib.sink_case import SinkCase, values
from lib.sink_targets import Receiver, cli, private_file, put


class SinkLoginTest(SinkCase):
    def setUp(self):
        self.node = self.enterContext(Node(args=["--bcrypt-cost", "4"]))
        self.target = self.enterContext(Receiver(keeps_position=False))
        put(self.node, "a", 1)
        for words in ("user add root:p", "role add root", "user grant-role root root",
                      "user add ann:p", "user grant-role ann root", "auth enable"):
            cli(self.node, *words.split())
        self.user = ("--user", "ann", "--password-file", private_file(self.target.folder, "p", "p"))

    def revoke_tokens_at_each_delivery(self, password):
        """The next request uses gRPC after snapshot.end, and HTTP after the other messages."""
        def answer(request, body):
            cli(self.node, "user", "passwd", "ann:" + password, "--user", "root:p")
            return Receiver.answer(self.target, request, body)
        self.target.answer = answer

    def test_rejected_token_is_replaced(self):
        self.revoke_tokens_at_each_delivery("p")
        self.assertNotIn("confman:", self.sync(*self.user))
        self.assertEqual(values(self.target), dict(a=1))

    def test_changed_password_ends_the_run(self):
        self.revoke_tokens_at_each_delivery("other")
        self.sync(*self.user, status=1)
        self.assertEqual(values(self.target), {})
