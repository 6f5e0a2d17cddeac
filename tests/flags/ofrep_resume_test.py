"""An OFREP stream reports changes that are not in the history of its flags."""
import contextlib

from lib.discovery import DiscoveryTest
from lib.events import Events


class ResumeTest(DiscoveryTest):
    def test_a_change_of_the_parent_is_reported(self):
        for method, body in ("PUT", dict(parent="default")), ("DELETE", None):
            seen = {"Last-Event-ID": str(self.must("GET", "/v1/status")["revision"])}
            self.must(method, "/v1/environments/prod", body)
            with contextlib.closing(
                    Events(self.node.port, "/ofrep/v1/events?environment=prod", seen)) as events:
                self.assertIn("refetchEvaluation", events.next()["data"])

    def test_a_client_without_an_event_id_evaluates_again(self):
        """The flag may have changed before the stream was opened, or during a reconnect."""
        revision = self.must("PUT", "/v1/flags/f", dict(enabled=True))["revision"]
        with contextlib.closing(Events(self.node.port, "/ofrep/v1/events")) as events:
            first = events.next()
        self.assertIn("refetchEvaluation", first["data"])
        self.assertEqual(int(first["id"]), revision)
