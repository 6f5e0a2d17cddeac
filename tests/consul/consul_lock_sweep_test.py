"""A new leader releases the locks of sessions that ended under its predecessor."""
import base64

from lib.discovery import SECONDS, DiscoveryTest, b64
from lib.node import wait_until


class SweepTest(DiscoveryTest):
    def test_a_lost_release_raises_the_index_of_its_key(self):
        session = self.must("PUT", "session/create", {})["ID"]
        self.assertTrue(self.must("PUT", "kv/held?acquire=" + session, b"1"))
        held = self.must("GET", "kv/held")
        stored = self.must("POST", "/v3/kv/range", {"key": b64("confman/kv-about/held")})
        stale = base64.b64decode(stored["kvs"][0]["value"]).replace(session[:8].encode(), 8 * b"0")
        names = [f"lost/{i:03}" for i in range(250)]  # more than one step of the sweep
        self.put_raw({"confman/kv/" + name: b"1" for name in names})
        index = self.must("GET", "kv/" + names[-1])[0]["ModifyIndex"]
        self.put_raw({"confman/kv-about/" + name: stale for name in names})
        self.put_raw({"confman/kv-about/deleted": base64.b64decode(stored["kvs"][0]["value"])})
        self.node.kill()
        self.node.start()
        wait_until(lambda: all(e["ModifyIndex"] > index
                               for e in self.must("GET", "kv/lost?recurse")), SECONDS,
                   "every key is rewritten")
        self.assertEqual(self.must("GET", "kv/held"), held)
        self.put_raw({"confman/kv/deleted": b"1"})
        self.assertNotIn("Session", self.must("GET", "kv/deleted")[0])
