"""Drafts: proposed, reviewed, published at once or at a time; with users, and through a change of
leader."""
import datetime
import json
import os
import subprocess
import unittest
import urllib.error
import urllib.request

from lib.config_history import History
from lib.node import Node, ServerTest, confman_only, wait_until


def soon(ms):
    at = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(milliseconds=ms)
    return at.strftime("%Y-%m-%dT%H:%M:%S.") + "%03dZ" % (at.microsecond // 1000)


class Drafts(History):
    def propose(self, *changes, **more):
        answer = self.call("POST", "/v1/drafts", body=dict(more, changes=changes))
        self.assertEqual(answer.status, 201, answer)
        return answer.json

    def act(self, draft, verb, **body):
        return self.call("POST", "/v1/drafts/%d:%s" % (draft["id"], verb), body=body)

    def get(self, draft):
        return self.done(self.call("GET", "/v1/drafts/%d" % draft["id"]))


class DraftTest(Drafts):
    def test_life(self):
        self.put("a", dict(n=1))
        draft = self.propose(self.change("a", dict(n=2)), self.change("b", 1), title="two",
                             change_log="why not")
        self.assertEqual((draft["state"], draft["edit"], draft["author"], draft["conflicts"]),
                         ("open", 1, "anonymous", []))
        self.assertEqual(draft["items"][0]["diff"],
                         [dict(op="replace", path="/n", **{"from": 1, "to": 2})])
        self.assertEqual(self.value("a"), dict(n=1))
        told = self.done(self.act(draft, "comment", text="looks good"))
        told = self.done(self.act(draft, "approve", text="yes"))
        self.assertEqual([(r["type"], r["text"], r["edit"]) for r in told["reviews"]],
                         [("comment", "looks good", 1), ("approve", "yes", 1)])
        self.assertEqual(told["approvals"],
                         dict(needed=0, author_may_approve=True, given=["anonymous"]))
        done = self.done(self.act(draft, "publish"))
        self.assertEqual(done["state"], "published")
        self.assertEqual((self.value("a"), self.value("b")), (dict(n=2), 1))
        # One revision, the reason beside it, and not a second time.
        newest = self.call("GET", "/v1/history/" + self.name("a")).json["items"][0]
        self.assertEqual((newest["revision"], newest["change_log"]),
                         (done["published_revision"], "why not"))
        self.problem(self.act(draft, "publish"), 409, "draft_state")
        self.problem(self.act(draft, "reject"), 409, "draft_state")
        self.assertEqual(self.call("DELETE", "/v1/drafts/%d" % draft["id"]).status, 200)
        self.problem(self.call("GET", "/v1/drafts/%d" % draft["id"]), 404, "draft_not_found")

    def test_conflict(self):
        self.put("k", 1)
        draft = self.propose(self.change("k", 2), self.change("n", 1))
        self.put("k", 3)
        self.assertEqual([c["pointer"] for c in self.get(draft)["conflicts"]], ["/changes/0"])
        told = self.problem(self.act(draft, "publish"), 409, "conflict")
        self.assertEqual([e["pointer"] for e in told["errors"]], ["/changes/0"])
        again = self.call("PUT", "/v1/drafts/%d" % draft["id"],
                          body=dict(changes=[self.change("k", 4)]))
        self.assertEqual((self.done(again)["edit"], again.json["conflicts"]), (2, []))
        self.done(self.act(draft, "publish"))
        self.assertEqual((self.value("k"), self.value("n")), (4, None))

    def test_approval_is_of_an_edit(self):
        draft = self.propose(self.change("k", 1))
        self.done(self.act(draft, "approve"))
        edited = self.done(self.call("PUT", "/v1/drafts/%d" % draft["id"],
                                     body=dict(changes=[self.change("k", 2)])))
        self.assertEqual(edited["approvals"]["given"], [])
        rejected = self.done(self.act(draft, "reject", text="no"))
        self.assertEqual(rejected["state"], "rejected")
        self.problem(self.act(draft, "publish"), 409, "draft_state")

    def test_what_was_seen(self):
        """Who says which text he means agrees to no other."""
        draft = self.propose(self.change("k", 1))
        path = "/v1/drafts/%d" % draft["id"]
        edited = self.done(self.call("PUT", path, body=dict(changes=[self.change("k", 2)])))
        for seen in (("?revision=%d" % draft["revision"],), ("", "-H", 'If-Match: "1"')):
            for verb in ("approve", "reject", "publish"):
                told = self.problem(self.call("POST", path + ":" + verb + seen[0], *seen[1:],
                                              body={}), 412, "precondition")
                self.assertEqual(told["version"], 2)
        for seen in (("?revision=%d" % edited["revision"],), ("", "-H", 'If-Match: "2"'),
                     ("", "-H", "If-Match: *")):
            self.done(self.call("POST", path + ":approve" + seen[0], *seen[1:], body={}))
        for seen in (("?revision=x",), ("", "-H", "If-Match: x"), ("", "-H", "If-None-Match: *")):
            self.problem(self.call("POST", path + ":approve" + seen[0], *seen[1:], body={}), 400)
        self.assertIsNone(self.value("k"))

    def test_refused(self):
        self.put("same", 1)
        for changes, status in (([], 400), ([self.change("same", 1)], 400), ([dict(key="")], 400),
                                ([self.change("same", 2, if_version=7)], 412),
                                ([self.change("none", op="delete")], 412)):
            self.problem(self.call("POST", "/v1/drafts", body=dict(changes=changes)), status)
        draft = self.propose(self.change("k", 1))
        self.problem(self.act(draft, "comment"), 400)
        self.problem(self.act(draft, "comment", text="x" * 4001), 400)
        self.problem(self.act(draft, "nod"), 400)
        self.problem(self.act(draft, "cancel"), 409, "draft_state")
        for at in ("tomorrow", "2026-13-01T00:00:00Z", "2026-01-01T00:00:00", -1, soon(-10000)):
            self.problem(self.act(draft, "schedule", at=at), 400)
        for path in ("/v1/drafts/x", "/v1/drafts/", "/v1/drafts/1:approve:x", "/v1/drafts/99999",
                     "/v1/drafts?state=open&limit=0", "/v1/drafts?unknown=1"):
            self.assertIn(self.call("GET", path).status, (400, 404))

    def test_an_unknown_state_filter_is_refused(self):
        for state in ("bad", "Open", "open,failed"):
            self.problem(self.call("GET", "/v1/drafts?state=" + state), 400)
        for state in ("", "open", "scheduled", "rolling", "published", "rejected", "failed"):
            self.done(self.call("GET", "/v1/drafts?state=" + state))

    def test_schema(self):
        self.call("PUT", "/v1/schemas/" + self.name("s"), body=dict(type="integer"))
        bad = self.call("POST", "/v1/drafts", body=dict(changes=[self.change("s", "x")]))
        self.problem(bad, 422, "schema_violated")

    def test_list(self):
        ids = [self.propose(self.change("k", i), title="number %d" % i)["id"] for i in range(5)]
        page = self.done(self.call("GET", "/v1/drafts?limit=3"))
        self.assertEqual([d["id"] for d in page["items"]], ids[:1:-1])
        rest = self.done(self.call("GET", "/v1/drafts?before=%d" % page["next_before"]))
        self.assertEqual([d["id"] for d in rest["items"]][:2], ids[1::-1])
        self.done(self.act(dict(id=ids[0]), "reject"))
        rejected = self.done(self.call("GET", "/v1/drafts?state=rejected"))
        self.assertIn(ids[0], [d["id"] for d in rejected["items"]])
        self.assertNotIn(ids[1], [d["id"] for d in rejected["items"]])

    def test_scheduled(self):
        """At its time and not before; once; conflicts fail it; it can be taken back."""
        due = self.propose(self.change("due", 1), change_log="as planned")
        late = self.propose(self.change("late", 1))
        moved = self.propose(self.change("moved", 1))

        def schedule(at, *drafts):
            for draft in drafts:
                told = self.done(self.act(draft, "schedule", at=at))
                self.assertEqual((told["state"], told["publish_at"]), ("scheduled", at))
        schedule(soon(3600000), late, late)    # A repeated request gets the same response.
        self.assertIsNone(self.value("late"))
        at = soon(8000)    # Only the next three requests must be done by then.
        schedule(at, due, moved)
        self.put("moved", 7)
        wait_until(lambda: self.value("due") == 1, 60, "it is published at its time")
        self.assertGreaterEqual(soon(0), at)
        published = self.get(due)
        self.assertEqual(published["state"], "published")
        failed = wait_until(lambda: self.get(moved)["state"] == "failed" and self.get(moved), 10,
                            "what has moved is not published")
        self.assertIn("changed since", failed["why"])
        self.assertEqual(self.value("moved"), 7)
        self.assertEqual(self.get(late)["state"], "scheduled")
        self.assertEqual(self.done(self.act(late, "cancel"))["state"], "open")
        self.assertEqual(self.etcdctl("get", "--prefix", "confman/draft-due/"), "")
        metrics = self.call("GET", "/metrics").body.decode()
        self.assertRegex(metrics, r"confman_drafts_due_total(\{\})? 1\b")
        self.assertRegex(metrics, r"confman_drafts_failed_total(\{\})? 1\b")


@confman_only
class RetentionTest(Drafts):
    """Of those that are done the newest are kept; what is not done stays."""
    node_args = ("--drafts-keep", "2")

    @classmethod
    def setUpClass(cls):
        cls.node = Node(args=cls.node_args).start()

    def test_the_newest_stay(self):
        drafts = [self.propose(self.change("k%d" % i, i)) for i in range(5)]
        self.done(self.act(drafts[1], "comment", text="no"))
        for i, verb in ((0, "publish"), (1, "reject"), (3, "publish"), (4, "publish")):
            self.done(self.act(drafts[i], verb))

        def stay():
            return [d["id"] for d in self.call("GET", "/v1/drafts").json["items"]]
        left = [drafts[i]["id"] for i in (4, 3, 2)]
        wait_until(lambda: stay() == left, 10, "the older ones are put away")
        self.assertNotIn("%016d" % drafts[1]["id"],
                         self.etcdctl("get", "--prefix", "confman/draft/"))
        self.assertRegex(self.call("GET", "/metrics").body.decode(),
                         r"confman_drafts_removed_total(\{\})? 2\b")
        self.assertEqual(self.value("k0"), 0)


@confman_only
class ReviewTest(ServerTest):
    """Who may do what: ann proposes, bob reviews, eve has no rights to the configs."""
    args = ("--auth-token", "simple")

    def ask(self, user, method, path, body=None):
        answer = self.node.rest.ask(method, path, body, user=user and user + ":" + user)
        return answer.status, answer.json

    def by_etcd(self, user, *args):
        """Raw access to drafts needs a broad role, which the user has only for this command."""
        self.ask("root", "PUT", "/v1/users/" + user, dict(roles=["root"]))
        done = subprocess.run(["etcdctl", "--endpoints", self.node.endpoint, "--user",
                               user + ":" + user, *args], check=True, capture_output=True,
                              text=True, timeout=30, env=dict(os.environ, ETCDCTL_API="3"))
        self.ask("root", "PUT", "/v1/users/" + user, dict(roles=["out"]))
        return done.stdout

    def forged(self):
        """Records that eve wrote raw do not count once she has no permission on the configs."""
        change = dict(key="app/f", value="meant")
        draft = self.ask("ann", "POST", "/v1/drafts", dict(changes=[change]))[1]
        path, key = "/v1/drafts/%d" % draft["id"], "confman/draft/%016d" % draft["id"]
        self.by_etcd("eve", "put", key + "/0000000000000999", '{"type":"approve","edit":1}')
        told = self.ask("ann", "GET", path)[1]
        self.assertEqual(([r["by"] for r in told["reviews"]], told["approvals"]["given"]),
                         (["eve"], []))
        self.assertEqual(self.ask("ann", "POST", path + ":publish")[0], 409)
        for method, ask, body in (("GET", "", None), ("DELETE", "", None), ("POST", ":cancel", {}),
                                  ("PUT", "", dict(changes=[change])),
                                  ("POST", ":comment", dict(text="x"))):
            self.assertEqual(self.ask("eve", method, path + ask, body)[0], 403, method + ask)
        self.assertEqual(self.ask("eve", "GET", "/v1/drafts")[1]["items"], [])
        # What somebody scheduled is published as it was then, or not at all.
        change = dict(key="free", value="meant")
        draft = self.ask("root", "POST", "/v1/drafts", dict(changes=[change]))[1]
        path, key = "/v1/drafts/%d" % draft["id"], "confman/draft/%016d" % draft["id"]
        self.assertEqual(self.ask("root", "POST", path + ":schedule", dict(at=soon(6000)))[0], 200)
        record = self.by_etcd("eve", "get", "--print-value-only", key).strip()
        self.by_etcd("eve", "put", key, record.replace("meant", "slipped in"))
        failed = wait_until(lambda: self.ask("root", "GET", path)[1]["state"] == "failed" and
                            self.ask("root", "GET", path)[1], 15, "it is not published")
        self.assertIn("edited after", failed["why"])
        self.assertEqual(self.ask("root", "GET", "/v1/config/free")[0], 404)

    def replaced(self):
        """A text put by etcd's door in the place of the approved one is approved by nobody. Nor can
        somebody without a right to it pass it off as his own, for its author to approve."""
        def propose(value):
            status, draft = self.ask("ann", "POST", "/v1/drafts",
                                     dict(changes=[dict(key="app/r", value=value)]))
            self.assertEqual(status, 201)
            return "/v1/drafts/%d" % draft["id"], "confman/draft/%016d" % draft["id"]

        def replace(key, *words):
            record = self.by_etcd("eve", "get", "--print-value-only", key).strip()
            self.by_etcd("eve", "del", key)
            self.by_etcd("eve", "put", key, record.replace(*words))
        path, key = propose("agreed")
        self.assertEqual(self.ask("bob", "POST", path + ":approve", {})[0], 200)
        replace(key, "agreed", "other")
        told = self.ask("ann", "GET", path)[1]
        self.assertEqual((told["edit"], told["approvals"]["given"]), (1, []))
        self.assertEqual(self.ask("ann", "POST", path + ":publish", {})[0], 409)
        path, key = propose("mine")
        replace(key, "mine", "mine")
        status, told = self.ask("ann", "POST", path + ":approve", {})
        self.assertEqual(status, 409)
        self.assertIn("may not propose", told["detail"])
        self.assertEqual(self.ask("ann", "POST", path + ":publish", {})[0], 409)
        self.assertEqual(self.ask("ann", "GET", "/v1/config/app/r")[0], 404)

    def edited_in_its_environment(self):
        """An edit without ?environment= needs permissions in the draft's environment only."""
        root = ("--user", "root:root")
        self.node.cli.must("environment", "set", "qa", *root)
        self.node.cli.must("user", "add", "tom:tom", *root)
        self.node.cli.must("role", "grant", "qa", "app/", "-e", "qa", "--verbs", "read,propose",
                           *root)
        self.node.cli.must("role", "grant-permission", "qa", "write", "confman/config/qa/hidden",
                           *root)
        self.node.cli.must("user", "grant-role", "tom", "qa", *root)
        body = dict(changes=[dict(key="app/q", value=1)])
        path = "/v1/drafts/%d" % self.ask("tom", "POST", "/v1/drafts?environment=qa", body)[1]["id"]
        self.assertEqual(self.ask("tom", "PUT", path, body)[0], 200)
        self.assertEqual(self.ask("ann", "PUT", path, body)[0], 403)
        hidden = dict(changes=[dict(key="hidden", value=1)])
        self.assertEqual(self.ask("tom", "PUT", path, hidden)[0], 403)

    def test_review(self):
        for user in ("root", "ann", "bob", "eve"):
            self.node.cli.must("user", "add", "%s:%s" % (user, user))
        for role, prefixes in (("dev", ("confman/draft", "confman/config/default/app/")),
                               ("out", ("confman/draft",))):
            self.node.cli.must("role", "add", role)
            for prefix in prefixes:
                self.node.cli.must("role", "grant-permission", role, "readwrite", prefix,
                                   "--prefix")
        self.node.cli.must("role", "add", "root")
        for user, role in (("root", "root"), ("ann", "dev"), ("bob", "dev"), ("eve", "out")):
            self.node.cli.must("user", "grant-role", user, role)
        status, _ = self.ask(None, "PUT", "/v1/guards/app/", dict(approvals=1))
        self.assertIn(status, (200, 201))
        self.node.cli.must("auth", "enable")
        body = dict(changes=[dict(key="app/a", value=1)])
        self.assertEqual(self.ask(None, "POST", "/v1/drafts", body)[0], 401)
        self.assertEqual(self.ask("eve", "POST", "/v1/drafts", body)[0], 403)
        status, draft = self.ask("ann", "POST", "/v1/drafts", body)
        self.assertEqual((status, draft["author"]), (201, "ann"))
        path = "/v1/drafts/%d" % draft["id"]
        # A guarded config is not written past its draft, and not by its author's word alone.
        self.assertEqual(self.ask("ann", "PUT", "/v1/config/app/a", dict(value=1))[0], 409)
        self.assertEqual(self.ask("ann", "POST", path + ":approve")[0], 403)
        self.assertEqual(self.ask("ann", "POST", path + ":publish")[0], 409)
        self.assertEqual(self.ask("eve", "POST", path + ":approve")[0], 403)
        self.assertNotIn("items", self.ask("eve", "GET", path)[1])
        status, told = self.ask("bob", "POST", path + ":approve", dict(text="fine"))
        self.assertEqual((status, told["approvals"]["given"]), (200, ["bob"]))
        self.assertEqual(self.ask("eve", "POST", path + ":publish")[0], 403)
        self.assertEqual(self.ask("ann", "POST", path + ":publish")[0], 200)
        self.assertEqual(self.ask("ann", "GET", "/v1/config/app/a")[1]["updated_by"], "ann")
        self.forged()
        self.replaced()
        self.edited_in_its_environment()
        # Who lost the right meanwhile does not publish at the time either.
        status, draft = self.ask("ann", "POST", "/v1/drafts",
                                 dict(changes=[dict(key="app/b", value=1)]))
        path = "/v1/drafts/%d" % draft["id"]
        self.ask("bob", "POST", path + ":approve")
        self.assertEqual(self.ask("ann", "POST", path + ":schedule", dict(at=soon(8000)))[0], 200)
        self.node.cli.must("user", "revoke-role", "ann", "dev", "--user", "root:root")
        failed = wait_until(lambda: self.ask("bob", "GET", path)[1]["state"] == "failed" and
                            self.ask("bob", "GET", path)[1], 15, "it is not published")
        self.assertIn("permission denied", failed["why"])
        self.assertEqual(self.ask("bob", "GET", "/v1/config/app/b")[0], 404)


@confman_only
class LeaderTest(unittest.TestCase):
    def test_survives_the_leader(self):
        """Scheduled, then the leader is killed: published by the next, once."""
        from lib.cluster import Cluster
        with Cluster(3) as cluster:
            first = cluster.leader()
            others = [m for m in cluster.running() if m is not first]

            def ask(method, path, body=None):
                r = urllib.request.Request("http://%s%s" % (others[0].endpoint, path),
                                           method=method,
                                           data=body and json.dumps(body).encode())
                with urllib.request.urlopen(r, timeout=60) as answer:
                    return json.loads(answer.read())
            draft = ask("POST", "/v1/drafts", dict(changes=[dict(key="k", value=1)]))
            path = "/v1/drafts/%d" % draft["id"]
            ask("POST", path + ":schedule", dict(at=soon(5000)))
            first.kill()

            def published():
                try:
                    told = ask("GET", path)
                except (OSError, urllib.error.HTTPError):
                    return None
                return told["state"] == "published" and told
            wait_until(published, 20, "it is published by the next leader")
            self.assertEqual(ask("GET", "/v1/config/k")["version"], 1)


del History
