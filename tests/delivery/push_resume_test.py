"""What a live or resumed subscription gets after changes of ancestors, and after a compaction."""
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

    def set_parent(self, environment, parent):
        self.must("PUT", "/v1/environments/" + environment, dict(parent=parent))

    def test_history_is_replayed_only_if_the_ancestors_never_changed(self):
        self.set_parent("staging", "default")
        self.set_parent("other", "default")
        self.set_parent("prod", "staging")
        for environment, parent in ("prod", "staging"), ("staging", "default"):
            for meanwhile, expected in (parent, "changes"), ("other", "environment"):
                before = self.must("GET", "/v1/status")["revision"]
                self.set_parent(environment, meanwhile)
                self.must("PUT", "/v1/config/a", dict(value=before))
                self.set_parent(environment, parent)
                events = self.subscribe(f"&revision={before}")
                self.assertEqual(next(e["event"] for e in iter(events.next, None)
                                      if e["event"] in ("changes", "environment")), expected)

    def test_following_secrets_needs_the_state_at_the_resume_revision(self):
        revision = self.must("PUT", "/v1/config/a?environment=prod", dict(value=1))["revision"]
        self.must("POST", "/v3/kv/compaction", dict(revision=revision))
        for query, expected in ("", "changes"), ("&secrets=true", "compacted"):
            events = self.subscribe(f"&revision={revision - 1}{query}")
            self.assertEqual([events.next()["event"] for _ in range(3)],
                             ["welcome", "subscribed", expected])
