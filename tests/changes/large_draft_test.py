"""Drafts that exceed one transaction, and the batches that publish them."""
import json
import unittest

from lib.cluster import Cluster
from lib.node import Node, confman_only, wait_until
from lib.pipelined import pipelined
from lib.projects import ProjectTest, Team, enable_auth

VALUES = {"k%04d" % i: i for i in range(5000)}
IMPORT = "import?format=json&environment=prod&as=draft&prefix="
EXPORT = "export?format=json&environment=prod&prefix="


def changes(prefix, count, *more):
    return dict(changes=[dict(key="%sk%04d" % (prefix, i), environment="prod", value=i)
                         for i in reversed(range(count))] + list(more))


def ended(rest, path):
    wait_until(lambda: rest.get(path)["state"] != "running", 120, "the batch ends")
    return rest.get(path)


class LargeDraftTest(ProjectTest):
    def setUp(self):
        self.prefix = "shop/%s/" % self._testMethodName
        self.dev, self.approver, self.ci = map(self.shop.rest.get, ("developer", "approver", "ci"))

    def approved(self, path, body):
        draft = "drafts/%d" % self.dev.post(path, body)["id"]
        self.refused(409, "draft_state", self.ci, "POST", draft + ":publish")
        self.approver.post(draft + ":approve", {})
        return draft

    def at_once(self, *requests):
        """Sends root's requests before a batch can get far."""
        login = {"Authorization": "Bearer " + self.root.login("root")}
        return pipelined(self.node, *((m, "/v1/" + path, b, login) for m, path, b in requests))

    def interrupted(self, *more):
        draft = self.approved("drafts", changes(self.prefix, 5000, *more))
        quota = "quotas/prefix/confman/config/prod/" + self.prefix
        batch = "batches/%d" % self.at_once(("POST", draft + ":publish?wait=false", {}),
                                            ("PUT", quota, dict(max_keys=100)))[0][1]["id"]
        ended(self.root, batch)
        self.assertEqual([self.ci.get(draft)[f] for f in ("state", "conflicts")], ["failed", []])
        self.root.delete(quota)
        return draft, batch

    def test_an_import_is_reviewed_published_and_rolled_back(self):
        draft, cli = self.approved(IMPORT + self.prefix, VALUES), self.node.cli
        self.refused(403, "permission_denied", self.dev, "POST", draft + ":publish")
        cli.must("draft", "publish", draft[7:], "--dry-run", user="root:pw")
        batch = self.ci.post(draft + ":publish", {})["batch"]
        self.assertEqual(self.root.get(EXPORT + self.prefix), VALUES)
        back = {"from": "prod", "to": "dev", "configs": [self.prefix]}
        self.assertIn("warnings", self.dev.post("promote?as=draft", back))
        undo = self.approved("rollback?as=draft", dict(batch=batch))[7:]
        for verb, text in (("show", "is ready"), ("publish", "is published")):
            self.assertIn(text, cli.on_terminal("draft", verb, undo, user="root:pw"))
        self.assertEqual(self.root.get(EXPORT + self.prefix), {})

    def test_refusals(self):
        draft = self.approved("drafts", changes(self.prefix, 200))
        self.root.put("schemas/" + self.prefix, dict(type="number"))
        text = dict(key=self.prefix + "z", environment="prod", value="x")
        self.shop.publish(dict(text, key=self.prefix + "k0007", value=1))
        other = self.approved("drafts", changes(self.prefix, 200))
        for status, path, body in ((413, IMPORT + self.prefix, dict.fromkeys(range(10001), 1)),
                                   (422, "drafts", changes(self.prefix, 200, text)),
                                   (413, other + ":schedule", dict(at="2200-01-01T00:00:00Z")),
                                   (413, "rollouts", dict(draft=int(other[7:]))),
                                   (409, draft + ":publish", {})):
            self.approver.expect(status, "POST", path, body)
        self.assertIn("needs read", self.dev.expect(
            403, "POST", "drafts", changes("shop/", 200, dict(text, key="z"))).json["detail"])

    def test_stopped_and_resumed(self):
        draft, batch = self.interrupted()
        answers = self.at_once(("POST", batch + ":resume", {}), ("DELETE", draft, {}),
                               ("POST", draft + ":publish", {}), ("PUT", draft, changes("a", 1)))
        self.assertEqual([status for status, _ in answers], [200, 409, 409, 409])
        ended(self.root, batch)
        self.assertEqual(self.ci.get(draft)["state"], "published")

    def test_later_changes_stop_the_batch(self):
        self.root.put("config/application/x?environment=prod", dict(value="reviewed"))
        draft, batch = self.interrupted(
            dict(key=self.prefix + "z", environment="prod", value="${application/x}"))
        for key, why in (("application/x", "refers to"), (self.prefix + "z", "z in prod was")):
            change = dict(key=key, environment="prod", value="later")
            self.shop.publish(change) if "/z" in key else self.root.post("txn", [change])
            self.root.post(batch + ":resume", {})
            self.assertIn(why, ended(self.root, batch)["why"])
        self.approver.post(draft + ":reject", {})
        self.refused(409, "conflict", self.root, "POST", batch + ":resume")

    def test_a_draft_says_that_its_author_has_left(self):
        draft = Team(self.root, "left").rest["developer"].post("drafts", changes("left/", 1))
        self.root.delete("users/left-developer")
        self.assertIn("blocked", self.root.get("drafts/%d" % draft["id"])["approvals"])


@confman_only
class ServersTest(unittest.TestCase):
    def test_a_forged_batch_writes_only_what_was_approved(self):
        node, real = self.enterContext(Node()), dict(a="1", b="2")
        node.rest.put("guards/app/", dict(approvals=1, author_may_approve=True))
        for n, items in enumerate((real, dict(real, b="3"), dict(a="1"), dict(real, c="3"), real)):
            draft = node.rest.post("txn?as=draft", [dict(key="app/" + k, value=real[k])
                                                    for k in real])["id"]
            node.rest.post("drafts/%d:%s" % (draft, "approve" if n else "comment"), dict(text="x"))
            node.cli.must("put", "confman/batch/open/%010d/000000" % draft, "\1%c" % len(items) +
                          "".join("\1\34confman/config/default/app/%s\1%s" % x
                                  for x in items.items()))
            for key, value in (("draft/%016d/state", dict(state="rolling", batch=draft)),
                               ("batch/head/%010d", dict(state="running", draft=draft, changes=3))):
                node.cli.must("put", "confman/" + key % draft, json.dumps(value))
            ended(node.rest, "batches/%d" % draft)
            self.assertEqual(node.rest.get("export?format=json&prefix=app/"), real if n > 3 else {})

    def test_only_a_later_kill_switch_stops_a_batch(self):
        rest = self.enterContext(Node()).rest
        rest.put("environments/prod", dict(parent="default"))
        rest.put("environments/dev", {})
        flag = dict(kind="flag", key="f", environment="default", value=dict(enabled=False))
        draft = rest.post("drafts", dict(changes=[
            *(dict(flag, key="f%d" % i) for i in range(400)),
            dict(flag, key="f0", environment="prod", value=dict(enabled=True))]))["id"]
        rest.post("drafts/%d:publish" % draft, {})
        for name, where in (("own", "prod"), ("inherited", "default")):
            rest.post("import?format=json&environment=dev&prefix=%s/" % name, VALUES)
            rest.put("flags/" + name, dict(percentage=1))
            rest.put("flags/%s?environment=dev" % name, dict(percentage=50))
            batch = rest.post("promote?wait=false", {"from": "dev", "to": "prod", "flags": [name],
                                                     "configs": [name + "/"]})["id"]
            rest.post("txn", [dict(op="switch_off", kind="flag", key=name, environment=where)])
            in_time = rest.get("batches/%d" % batch)["left"] > 200
            why = ended(rest, "batches/%d" % batch).get("why", "")
            self.assertTrue(name + " was switched off" in why or not in_time, why)

    def test_the_leader_fails_during_the_publication(self):
        cluster = self.enterContext(Cluster(3, args=("--bcrypt-cost", "4")))
        leader, shop = cluster.leader(), Team(enable_auth(cluster.followers()[0]), "shop").rest
        draft = "drafts/%d" % shop["ci"].post(IMPORT + "shop/", VALUES)["id"]
        shop["approver"].post(draft + ":approve", {})
        batch = "batches/%d" % shop["ci"].post(draft + ":publish?wait=false", {})["id"]
        wait_until(lambda: shop["ci"].get(batch)["changed"], 60, "a step")
        leader.kill()
        ended(shop["ci"], batch)
        self.assertEqual(shop["ci"].get(draft)["state"], "published")
        self.assertEqual(shop["ci"].get(EXPORT + "shop/"), VALUES)
