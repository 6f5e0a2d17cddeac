"""A transaction that changes a key in two inherited environments reports it once."""
import contextlib
import json

from lib.discovery import DiscoveryTest
from lib.events import Events


class OverrideTest(DiscoveryTest):
    def subscribe(self, query=""):
        events = Events(self.node.port, "/v1/subscribe?key=a&environment=prod" + query)
        return self.enterContext(contextlib.closing(events))

    def test_an_override_is_deleted_while_its_parent_changes(self):
        self.must("PUT", "/v1/environments/prod", dict(parent="default"))
        for change in dict(value=2), dict(op="delete"):
            before = self.must("PUT", "/v1/config/a?environment=prod", dict(value=1))["revision"]
            live = self.subscribe(f"&revision={before}")
            self.must("POST", "/v1/txn",
                      [dict(key="a", environment="prod", op="delete"), dict(change, key="a")])
            for events in live, self.subscribe(f"&revision={before}"):
                message = next(e for e in iter(events.next, None) if e["event"] == "changes")
                self.assertEqual([c.get("value") for c in json.loads(message["data"])["changes"]],
                                 [change.get("value")])
