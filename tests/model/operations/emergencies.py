"""Rollbacks in an emergency, and their reviews."""
from typing import Any

from model import rules
from model.state import PROJECT_ENVIRONMENTS, PROJECTS, Draft, Skip, area_of, is_bulk, is_flag, same
from model.step import Step


def is_entitled(m: Any, who: str, project: str) -> bool:
    return who in m.users and m.may(who, "approve", "prod", project + "/")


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
            and not same(old.get(key), value)])
        d.area = area_of(name)
        return dict(name=name, env=env, changes_ago=ago, record=f"emergency{d.number}")

    def model(self, m: Any) -> None:
        key = self.env, self.name
        if self.changes_ago > len(m.past) or self.env not in PROJECT_ENVIRONMENTS or any(
                m.parents.get(env) != "default" for env in ("dev", "prod")):
            raise Skip
        then = m.copy()
        then.values = m.past[-self.changes_ago]
        writes = {key: then.values.get(key)}
        if same(writes[key], m.values.get(key)):
            raise Skip
        before, after = m.copy(), rules.written(m, writes)
        m.refuse(not is_entitled(m, self.who, area_of(self.name)), "permission")
        rules.check_references(m, self.who, writes)
        rules.check_no_rollout(m, writes)
        guarded, near = rules.check_content(m, before, after)
        is_own = all(area_of(name) == area_of(self.name) for _, name in (*guarded, *near))
        m.doubt(m.guards or not is_own, "another review")
        live = after.effective("prod", self.name)
        is_new = not same(live, before.effective("prod", self.name))
        # The model keeps no history of parents, and prod may have had another one.
        m.doubt(is_new, "prod read something else")
        m.refuse(is_new and not same(live, then.effective("prod", self.name)) and
                 ("prod", self.name) not in then.values and "default" != self.env,
                 "never live")
        m.write(writes)
        m.drafts[self.record] = Draft(self.who, frozenset([self.who]), writes, {}, False, m.epoch,
                                      state="published", unreviewed=True)

    def rest(self, c: Any) -> Any:
        body = dict(key=self.name, revision=c.world.revisions[-self.changes_ago])
        return c.rest("POST", "rollback", body, environment=self.env, emergency="down")

    def cli(self, c: Any) -> Any:
        return c.cli("rollback", c.world.revisions[-self.changes_ago], self.name,
                     environment=self.env, emergency="down")

    def accepted(self, world: Any, reply: Any) -> None:
        world.drafts[self.record] = world.root.get("drafts?state=unreviewed")["items"][0]["id"]


class ReviewEmergency(Step):
    of: str
    weight, outdates = 2, False

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        name = d.one([name for name, draft in d.m.drafts.items() if draft.unreviewed])
        d.area = area_of(next(iter(d.m.drafts[name].writes))[1])
        return dict(of=name)

    def model(self, m: Any) -> None:
        draft = m.drafts.get(self.of)
        if not draft or not draft.unreviewed:
            raise Skip
        (_, name), = draft.writes
        m.refuse(not is_entitled(m, self.who, area_of(name)), "permission")
        m.refuse(self.who == draft.author, "its author")
        m.drafts[self.of] = draft._replace(unreviewed=False)

    def rest(self, c: Any) -> Any:
        return c.rest("POST", f"drafts/{c.world.drafts[self.of]}:approve", {})

    def cli(self, c: Any) -> Any:
        return c.cli("draft", "approve", c.world.drafts[self.of])
