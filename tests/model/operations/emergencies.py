"""Rollbacks in an emergency, and their reviews."""
from typing import Any

from model import rules
from model.excuses import Excuse
from model.state import PROJECTS, Draft, area_of, covers, existing, is_bulk, is_flag, same
from model.step import Step


def is_entitled(m: Any, who: str, project: str) -> bool:
    return who in m.users and m.may(who, "approve", "prod", project + "/")


def review(m: Any, who: str, name: str) -> None:
    draft = m.drafts[name]
    m.refuse(not is_entitled(m, who, area_of(next(iter(draft.writes))[1])), "permission")
    m.refuse(who == draft.author, "its author")
    m.refuse(not draft.unreviewed, "published")
    m.drafts[name] = draft._replace(unreviewed=False)


class Emergency(Step):
    """Restores a project's config as it was some changes ago. `record` names the draft."""
    name: str
    env: str
    changes_ago: int
    record: str
    weight, previews = 3, True

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        ago, (env, name) = d.one([
            (ago, key) for ago, old in enumerate(reversed(d.m.past[-5:]), 1)
            for key, value in d.m.values.items()
            if area_of(key[1]) in PROJECTS and not is_flag(key[1]) and not is_bulk(key[1])
            and not same(old.values.get(key), value)])
        d.area = area_of(name)
        return dict(name=name, env=env, changes_ago=ago, record=f"emergency{d.number}")

    def model(self, m: Any) -> None:
        key = self.env, self.name
        then = m.copy()
        then.values = existing(m.past, -self.changes_ago).values
        writes = rules.differing(m, self.who, {key: then.values.get(key)})
        if not writes:
            return
        before, after = m.copy(), rules.written(m, writes)
        m.refuse(not is_entitled(m, self.who, area_of(self.name)), "permission")
        rules.check_references(m, self.who, writes)
        rules.check_no_rollout(m, writes)
        guarded, near = rules.check_content(m, before, after)
        by_root = {(env, name) for env, name in near | guarded for rule, guard in m.guards.items()
                   if covers(rule, name) and env in guard.get("environments", [env]) and
                   guard.get("approvals")}
        m.refuse(by_root & guarded, "root's guard")
        m.doubt(by_root, Excuse.GUARD_REACH)
        if not same(after.effective("prod", self.name), before.effective("prod", self.name)):
            texts, values = zip(*((state.effective("prod", self.name), state.readings(
                [self.name]).get(("prod", self.name), [None])[0]) for state in (then, after)))
            m.refuse(not same(*texts), "never live")
            m.skip(not m.refusals and not same(*values), Excuse.EMERGENCY_REFERENCE)
            m.refuse(not same(*values), "never live")
        m.write(writes)
        m.drafts[self.record] = Draft(self.who, frozenset([self.who]), writes, {}, False, before,
                                      state="published", unreviewed=True)

    def rest(self, c: Any) -> Any:
        body = dict(key=self.name, revision=c.world.revisions[-self.changes_ago])
        return c.rest("POST", "rollback", body, environment=self.env, emergency="down")

    def cli(self, c: Any) -> Any:
        return c.cli("rollback", c.world.revisions[-self.changes_ago], self.name,
                     environment=self.env, emergency="down")


class ReviewEmergency(Step):
    of: str
    weight = 2

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        name = d.one([name for name, draft in d.m.drafts.items() if draft.unreviewed])
        d.area = area_of(next(iter(d.m.drafts[name].writes))[1])
        return dict(of=name)

    def model(self, m: Any) -> None:
        existing(m.drafts, self.of)
        review(m, self.who, self.of)

    def rest(self, c: Any) -> Any:
        return c.rest("POST", f"drafts/{c.world.drafts[self.of]}:approve", {})

    def cli(self, c: Any) -> Any:
        return c.cli("draft", "approve", c.world.drafts[self.of])
