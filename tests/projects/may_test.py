"""The field `may` of drafts and rollouts lists exactly the actions that then succeed."""
import itertools

from lib.node import confman_only
from lib.projects import FLAG, MEMBERS, ProjectTest

NUMBERS = itertools.count()


@confman_only
class May(ProjectTest):
    def propose(self, change):
        draft = self.shop.rest["developer"].post("drafts", dict(changes=[change]))
        return "drafts/%d" % draft["id"]

    def check(self, role, path, verb, method, suffix, body=None):
        rest = self.shop.rest[role]
        offered = verb in rest.get(path)["may"]
        status = rest.ask(method, path + suffix, body).status
        self.assertEqual(offered, status == 200, (role, verb, status))

    def test_drafts(self) -> None:
        verbs = ("edit", "delete", "comment", "approve", "reject", "publish", "cancel")
        for role, verb in itertools.product(MEMBERS, verbs):
            change = dict(key="shop/k%d" % next(NUMBERS), environment="prod", value=1)
            path = self.propose(change)
            if verb in ("publish", "cancel"):
                self.root.post(path + ":approve", {})
            if verb == "cancel":
                self.root.post(path + ":schedule", dict(at=4 * 10**12))
            how = dict(edit=("PUT", "", dict(changes=[change])), delete=("DELETE", ""),
                       comment=("POST", ":comment", dict(text="why?")))
            self.check(role, path, verb, *how.get(verb, ("POST", ":" + verb, {})))

    def test_an_author_cannot_delete_what_another_has_commented(self) -> None:
        path = self.propose(dict(key="shop/commented", environment="prod", value=1))
        self.shop.rest["approver"].post(path + ":comment", dict(text="why?"))
        draft = self.shop.rest["developer"].get(path)
        self.assertEqual(draft["may"], ["edit", "comment", "reject"])

    def test_rollouts(self) -> None:
        for role in MEMBERS:
            flag = dict(kind="flag", key="shop." + role, environment="prod", value=FLAG)
            self.shop.publish(flag)
            draft = self.propose(dict(flag, value=dict(FLAG, defaultVariant="off")))
            self.root.post(draft + ":approve", {})
            path = "rollouts/%d" % self.root.post("rollouts", dict(
                draft=int(draft.split("/")[1]), bake_s=3600,
                waves=[dict(percent=x) for x in (10, 50, 100)]))["id"]
            for verb in ("pause", "resume", "abort"):
                self.check(role, path, verb, "POST", ":" + verb, {})
