"""Concurrent changes conflict, and the loser is planned again with nothing of its first plan."""
import signal

from lib.protocols import Exchange
from lib.rest import Rest

SECONDS = 60


class ReplanTest(Rest):
    def send_together(self, *requests):
        """The server is paused, so that it plans all requests from the same state."""
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            sent = [Exchange(self.node.port, "POST", *request, {}, SECONDS) for request in requests]
        finally:
            self.node.process.send_signal(signal.SIGCONT)
        return [exchange.read() for exchange in sent]

    def post_together(self, path, *bodies):
        for answer in self.send_together(*((path, body) for body in bodies)):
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

    def crossed_changes(self, **fields):
        """Two requests that set both keys. Each changes the key that the other leaves as it is."""
        self.put("a", 1)
        self.put("b", 1)
        return [dict(changes=[dict(key=self.name(key), value=1 + (key == own), **fields)
                              for key in "ab"]) for own in "ab"]

    def assert_not_mixed(self):
        stored = self.call("GET", "/v1/export?format=json&prefix=" + self.name()).json
        self.assertEqual(sorted(stored.values()), [1, 2])

    def test_transactions_do_not_mix(self):
        self.post_together("/v1/txn", *self.crossed_changes())
        self.assert_not_mixed()

    def test_if_version_holds_for_an_unchanged_value(self):
        bodies = self.crossed_changes(if_version=1)
        answers = self.send_together(*(("/v1/txn", body) for body in bodies))
        self.assertEqual(sorted(answer.status for answer in answers), [200, 412])

    def test_drafts_do_not_mix(self):
        ids = [self.call("POST", "/v1/drafts", body=dict(body, title="t")).json["id"]
               for body in self.crossed_changes()]
        answers = self.send_together(*((f"/v1/drafts/{id}:publish", {}) for id in ids))
        self.assertEqual(sorted(answer.status for answer in answers), [200, 409])
        self.assert_not_mixed()
