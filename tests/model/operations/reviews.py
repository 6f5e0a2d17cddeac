"""Drafts after their proposal, and rollouts."""
import datetime
import json
import time
from typing import Any

from model import rules
from model.promises import read_keys
from model.state import APPS, Rollout, Skip, area_of, as_text, is_flag
from model.step import OPERATIONS, Step
from model.world import Abandon, Violation

ROLLOUT_CHANGES_MAX = 120
OPEN = ("open", "scheduled")
# These may have passed by the time for which a draft is scheduled.
PASSING = ("quota", "schema", "size", "reference", "reference in a rollout", "being rolled out")
# The first wave takes the canaries, and lasts until the step Next.
PLAN = dict(waves=[dict(where=dict(tier="canary")), {}], bake_s=3600)


def pick_draft(d):
    """Prefers the newest, so that a draft gets through its stages."""
    names = list(d.m.drafts)
    recent = [name for name in names if d.m.drafts[name].state in OPEN][-2:]
    recent = d.chance(0.7) and list(d.m.awaiting_review()) or recent
    name = d.one(recent if d.chance(0.85) else names[-3:])
    d.area = area_of(next(iter(d.m.drafts[name].writes))[1])
    return name


def find(m, name, states=OPEN):
    if name not in m.drafts or m.drafts[name].unreviewed:
        raise Skip
    draft = m.drafts[name]
    (m.doubt if draft.state == "failed" else m.refuse)(draft.state not in states, draft.state)
    return draft


def check_publication(m, who, name):
    draft = find(m, name)
    rules.check_permission(m, who, "publish", draft.writes)
    rules.check_no_rollout(m, draft.writes)
    rules.check_review(m, draft)
    return draft


def neighbors(m, name: str) -> dict:
    """The other scheduled drafts that change one of the draft's keys."""
    return {other: draft for other, draft in m.drafts.items() if other != name and
            draft.state == "scheduled" and draft.writes.keys() & m.drafts[name].writes.keys()}


def check_turn(m, name: str) -> None:
    """A scheduled draft waits for the earlier ones, except for changes that have a conflict."""
    own = m.drafts[name]
    for other in neighbors(m, name).values():
        if own.state == "scheduled" and other.turn < own.turn:
            is_intact = all(m.history.get(key, ()) == past for key, past in other.history.items())
            (m.refuse if is_intact else m.doubt)(True, "an earlier schedule")


def move_may_harm(m, name: str) -> bool:
    """In another order, a draft can find the value that it writes, or fail on a flag."""
    own = m.drafts[name]
    others = [x for other, x in m.drafts.items() if other != name and x.state == "scheduled"]
    for key, value in own.writes.items() if own.state == "scheduled" and others else ():
        values = [x.writes[key] for x in others if key in x.writes]
        if is_flag(key[1]) or any([*values, value, m.values.get(key)].count(x) > 1 for x in values):
            return True
    return False


def publish(m, name: str) -> None:
    """The writes of a scheduled draft are no conflicts for those that are scheduled after it."""
    own, before = m.drafts[name], dict(m.history)
    m.write(own.writes)
    for other, draft in neighbors(m, name).items() if own.state == "scheduled" else ():
        followed = {key: m.history[key] for key in own.writes.keys() & draft.writes.keys()
                    if draft.history[key] == before.get(key, ())}
        if any(is_flag(key) for _, key in followed):
            raise Skip      # Whether it may follow a switch depends on what its author knew.
        m.drafts[other] = draft._replace(history=draft.history | followed)
    m.drafts[name] = own._replace(state="published")


class OnDraft(Step):
    of: str

    def rest(self, c):
        return c.rest("POST", f"drafts/{c.world.drafts[self.of]}:{type(self).__name__.lower()}", {})

    def cli(self, c):
        return c.cli("draft", type(self).__name__.lower(), c.world.drafts[self.of])


class Approve(OnDraft):
    weight, outdates = 3, False

    @staticmethod
    def is_urgent(m):
        return any(not draft.approvals for draft in m.awaiting_review().values())

    @staticmethod
    def pick(d, api):
        name = pick_draft(d)
        if any(who == d.who() for who, _ in d.m.drafts[name].approvals):
            raise Skip
        return dict(of=name)

    def model(self, m):
        draft = find(m, self.of)
        if self.who not in m.users or draft.state == "failed":
            raise Skip
        is_author = self.who in draft.authors
        may = all(m.may(self.who, "approve", *key) for key in draft.writes)
        m.refuse(not may and not is_author, "permission")
        _, changed, near = rules.affected(m, rules.written(m, draft.writes))
        m.doubt(is_author or draft.epoch != m.epoch or not all(
            m.may(self.who, "approve", *key) for key in changed | near if m.approvals_for(*key)),
            "the approval may not count")
        m.drafts[self.of] = draft._replace(
            approvals=draft.approvals | {(self.who, m.users[self.who].life)})


class Reject(OnDraft):
    outdates = False

    @staticmethod
    def pick(d, api):
        return dict(of=pick_draft(d))

    def model(self, m):
        draft = find(m, self.of)
        may = all(m.may(self.who, "approve", *key) for key in draft.writes)
        # Whoever reviews a guarded value that the draft affects may reject it too.
        (m.doubt if m.guards else m.refuse)(not may and self.who != draft.author, "permission")
        m.doubt(draft.epoch != m.epoch or m.guards, "it may affect more than its keys")
        m.drafts[self.of] = draft._replace(state="rejected")


class Edit(OnDraft):
    """Replaces the changes of a draft by one."""
    key: str
    env: str
    value: Any

    @staticmethod
    def is_urgent(m):
        return any(draft.approvals for draft in m.awaiting_review().values())

    @staticmethod
    def pick(d, api):
        name = pick_draft(d)
        (env, old), *_ = d.m.drafts[name].writes
        key = d.key() if is_flag(old) or d.chance(0.3) else old
        return dict(of=name, key=key, env=env, value=d.value(key))

    def model(self, m):
        old = find(m, self.of, (*OPEN, "rejected"))
        if self.who not in m.users or old.writes == {(self.env, self.key): self.value}:
            raise Skip
        may = all(m.may(self.who, "approve", *key) for key in old.writes)
        (m.doubt if m.guards else m.refuse)(not may and self.who != old.author, "permission")
        m.doubt(m.guards or old.epoch != m.epoch, "it may affect more than its keys")
        value = rules.keep_type(m, self.who, self.env, self.key, self.value)
        del m.drafts[self.of]
        rules.change(m, self.who, {(self.env, self.key): value}, self.of)
        m.drafts[self.of] = m.drafts[self.of]._replace(
            authors=old.authors | m.drafts[self.of].authors)

    def body(self):
        return dict(changes=[dict(key=self.key, environment=self.env, value=self.value)])

    def rest(self, c):
        return c.rest("PUT", f"drafts/{c.world.drafts[self.of]}", self.body())

    def cli(self, c):
        return c.cli("draft", "edit", c.world.drafts[self.of], json.dumps(self.body()))


class Publish(OnDraft):
    weight, previews = 6, True

    @staticmethod
    def pick(d, api):
        return dict(of=pick_draft(d))

    def model(self, m):
        check_publication(m, self.who, self.of)
        check_turn(m, self.of)
        publish(m, self.of)


class Schedule(OnDraft):
    """Schedules a draft for the far future, or else awaits its time. The step `meanwhile` comes
    in between, and is one after which the draft must fail."""
    soon: bool = False
    meanwhile: Step | None = None

    @staticmethod
    def pick(d, api):
        fields = dict(of=pick_draft(d), soon=d.chance(0.5))
        if d.chance(0.7) and fields["soon"]:
            area = d.area
            fields["meanwhile"] = d.draw(OPERATIONS[d.choice(
                ("Set", "Member", "EndUser", "Switch"))])[0]
            d.area = area
        return fields

    def model(self, m):
        draft = check_publication(m, self.who, self.of)
        draft = draft._replace(scheduler=self.who,
                               turn=1 + max(other.turn for other in m.drafts.values()))
        m.doubt(not self.soon and any(is_flag(key) for _, key in draft.writes) and
                any(other.state == "scheduled" for other in m.drafts.values()),
                "it may undo an earlier draft's switch")
        m.doubt(any(is_flag(key) and (at, key) in other.writes for at, key in draft.writes
                    for other in neighbors(m, self.of).values()), "a flag's edit may be lost")
        m.doubt(move_may_harm(m, self.of), "it may harm another scheduled draft")
        m.drafts[self.of] = draft._replace(state="scheduled")
        if m.refusals and set(m.refusals) <= set(PASSING) and not self.meanwhile:
            m.doubts, m.refusals = m.refusals, []
            m.drafts[self.of] = draft._replace(state="failed" if self.soon else "scheduled")
        elif self.meanwhile:
            later = self.meanwhile.predict(m)
            at_its_time = later.copy()
            check_publication(at_its_time, self.who, self.of)
            if (later.refusals or later.doubts or not at_its_time.refusals or m.rollout or
                    set(m.refusals) & set(PASSING)):
                raise Skip
            vars(m).update(vars(later), refusals=m.refusals, doubts=m.doubts)
            m.drafts[self.of] = draft._replace(state="failed")
        elif self.soon:
            if set(m.doubts) - {rules.OUTDATED}:
                raise Skip      # It could be accepted now, and then be published or fail.
            publish(m, self.of)

    def time(self):
        self.due = time.time() + (1 if self.soon else 86400)
        return datetime.datetime.fromtimestamp(self.due, datetime.UTC).isoformat(
            timespec="milliseconds").replace("+00:00", "Z")

    def rest(self, c):
        return c.rest("POST", f"drafts/{c.world.drafts[self.of]}:schedule", dict(at=self.time()))

    def cli(self, c):
        return c.cli("draft", "schedule", c.world.drafts[self.of], self.time())

    def send(self, world):
        reply = super().send(world)
        if reply.ok and self.meanwhile:
            other = self.meanwhile.send(world)
            if other.ok:
                self.meanwhile.accepted(world, other)
        if time.time() > self.due and (self.meanwhile or not reply.ok):
            raise Abandon("the machine was too slow to act before a scheduled time")
        if reply.ok and self.meanwhile and not other.ok:
            raise Violation("allowed_is_accepted", other.text)
        return reply

    def accepted(self, world, reply):
        # A draft whose scheduler has ended shows as failed at once, but is written only when due.
        def is_due():
            return any(key.startswith("confman/draft-due/") and
                       int(key.rsplit("/", 1)[1]) == world.drafts[self.of]
                       for key in read_keys(world)[1])
        world.until("the draft's time", lambda: not self.soon or not is_due(), extra_seconds=3)


class StartRollout(Step):
    """Rolls out a value, or a draft."""
    key: str = ""
    env: str = ""
    value: Any = None
    of: str | None = None
    weight = 4

    @staticmethod
    def pick(d, api):
        if d.chance(0.4):
            return dict(of=pick_draft(d))
        key = d.choice((d.key(), d.area + "/url"))
        return dict(key=key, env=d.env(), value=d.value(key))

    def model(self, m):
        if m.rollout:
            raise Skip      # It would only wait for the running one.
        if self.of:
            writes = check_publication(m, self.who, self.of).writes
            if m.drafts[self.of].state == "scheduled":
                raise Skip      # Later schedules would wait for the rollout, and follow it.
            m.refuse(len(writes) > ROLLOUT_CHANGES_MAX, "too many changes")
            m.drafts[self.of] = m.drafts[self.of]._replace(state="rolling")
        else:
            value = self.value if self.api == "rest" else as_text(self.value)
            writes = {(self.env, self.key): rules.keep_type(m, self.who, self.env, self.key, value)}
            trial = m.copy()
            rules.change(trial, self.who, writes)
            m.refusals += trial.refusals
            m.doubts += trial.doubts
        before = m.copy()
        m.rollout = Rollout(self.who, writes, self.of, m.epoch + 1)
        if any(is_flag(name) for _, name in writes) or m.refusals == ["quota"]:
            raise Skip      # A flag's waves select users, and quotas count at the last wave.
        if not m.refusals and all(m.view(app) == before.view(app) for app in APPS if app.canary):
            raise Skip

    def rest(self, c):
        if self.of:
            return c.rest("POST", "rollouts", dict(PLAN, draft=c.world.drafts[self.of]))
        changes = [dict(key=self.key, value=self.value)]
        return c.rest("POST", "rollouts", dict(PLAN, changes=changes), environment=self.env)

    def cli(self, c):
        what = (("--draft", c.world.drafts[self.of]) if self.of else
                (self.key, as_text(self.value), "--environment", self.env))
        return c.cli("rollout", "start", *what, waves="tier=canary,all", bake="1h")

    def accepted(self, world, reply):
        world.rollout = world.root.get("rollouts")["items"][0]["id"]


class OnRollout(Step):
    outdates = False

    def running(self, m, verb):
        if not m.rollout:
            raise Skip
        may = all(m.may(self.who, verb, *key) for key in m.rollout.writes)
        (m.doubt if self.who == m.rollout.starter else m.refuse)(not may, "permission")
        return m.rollout

    def rest(self, c):
        return c.rest("POST", f"rollouts/{c.world.rollout}:{type(self).__name__.lower()}", {})

    def cli(self, c):
        return c.cli("rollout", type(self).__name__.lower(), c.world.rollout)


def pick_steerer(d, api):
    if not d.m.rollout:
        raise Skip
    d.area = area_of(next(iter(d.m.rollout.writes))[1])
    return {}


class Next(OnRollout):
    """Starts the last wave, and ends it. If the values cannot be stored, root aborts."""
    weight, outdates, pick = 4, True, staticmethod(pick_steerer)

    def model(self, m):
        rollout = self.running(m, "approve")
        m.doubt(rollout.epoch != m.epoch or m.guards, "it may rely on something that has changed")
        m.rollout = rollout._replace(reaches_all=True)
        verdict = rules.judge_last_wave(m)
        if verdict.doubts and not verdict.refusals:
            raise Skip

    def accepted(self, world, reply):
        path = f"rollouts/{world.rollout}"

        def has_ended():
            rollout = world.root.get(path)
            verb = "abort" if rollout.get("gate") == "write" else "next"
            world.root.ask("POST", f"{path}:{verb}", {})
            return rollout["state"] in ("done", "undone")
        world.until("the end of the last wave", has_ended)


class Abort(OnRollout):
    weight, pick = 2, staticmethod(pick_steerer)

    def model(self, m):
        self.running(m, "steer")
        m.end_rollout(done=False)
