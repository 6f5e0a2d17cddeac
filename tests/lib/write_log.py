"""Records acknowledged writes and checks them against a store."""
import itertools
import threading


class History:
    """What the watch told, over all its lives: revision -> events. Revisions come in order."""

    def __init__(self):
        self.changed = threading.Condition()
        self.events = {}
        self.last = 1
        self.faults = []

    def take(self, response):
        with self.changed:
            for revision, group in itertools.groupby(response.events,
                                                     lambda e: e.kv.mod_revision):
                if revision != self.last + 1:
                    self.faults.append("heard revision %d after %d" % (revision, self.last))
                self.last = max(self.last, revision)
                self.events[revision] = [(e.type, e.kv) for e in group]
            self.changed.notify_all()

    def wait(self, revision):
        with self.changed:
            return self.changed.wait_for(lambda: self.last >= revision, 60)
