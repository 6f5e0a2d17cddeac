"""A resumed OFREP stream reports changes that are not in the history of its flags."""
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
