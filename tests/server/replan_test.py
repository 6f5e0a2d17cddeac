"""A change that is planned again after a conflict keeps nothing of its first plan."""
import signal

from lib.protocols import Exchange
from lib.rest import Rest

SECONDS = 60


class ReplanTest(Rest):
    def post_together(self, path, *bodies):
        """The server is paused, so that it plans all requests from the same state."""
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            sent = [Exchange(self.node.port, "POST", path, body, {}, SECONDS) for body in bodies]
        finally:
            self.node.process.send_signal(signal.SIGCONT)
        for answer in [exchange.read() for exchange in sent]:
            self.assertEqual(answer.status, 200, answer.body)

    def test_an_import_deletes_only_what_its_file_lacks(self):
        query = "?format=json&prefix=" + self.name()
        self.put("a", 1)
        self.post_together(f"/v1/import{query}&replace=true", dict(b=2), dict(b=2))
        self.assertEqual(self.call("GET", "/v1/export" + query).json, dict(b=2))

    def test_if_version_stays_with_its_key(self):
        self.post_together("/v1/txn", *(
            dict(changes=[dict(key=self.name(own), value=1, if_version=0),
                          dict(key=self.name("a"), value=own)]) for own in "xy"))
