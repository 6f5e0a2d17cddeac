"""Drafts after their proposal, and rollouts."""
import datetime
import json
import time
from typing import Any

from model import drafts, rules
from model.excuses import Excuse
from model.operations.configs import propose_one
from model.operations.emergencies import review
from model.state import APPS, Rollout, area_of, as_text, existing, is_flag, same
from model.step import OPERATIONS, Step
from model.world import Abandon, Caller, Violation

ROLLOUT_CHANGES_MAX = 120
OPEN = ("open", "scheduled", "failed")
# These may have passed by the time for which a draft is scheduled.
PASSING = ("quota", "reference in a rollout", "being rolled out")
FORCIBLE = {"reference", "switches a flag on", "the same variable"}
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
    draft = existing(m.drafts, name)
    m.refuse(draft.state not in states, draft.state)
    return draft


def publication(m, who, name):
    """Returns what the draft writes, if it is published or rolled out now."""
    draft = find(m, name)
    writes = drafts.check_publication(m, who, draft)
    drafts.check_turn(m, draft)
    m.refuse(not writes and draft.state == "open", "it would change nothing")
    return writes


class OnDraft(Step):
    of: str

    def rest(self, c):
        return c.rest("POST", f"drafts/{c.world.drafts[self.of]}:{type(self).__name__.lower()}", {})

    def cli(self, c):
        return c.cli("draft", type(self).__name__.lower(), c.world.drafts[self.of])


class Approve(OnDraft):
    weight = 3
    sequels = ("EndUser", "EndUser", "EndUser", "Member", "Edit", "Publish", "Schedule",
               "StartRollout")

    @staticmethod
    def is_urgent(m):
        return any(not draft.approvals for draft in m.awaiting_review().values())

    @staticmethod
    def pick(d, api):
        return dict(of=pick_draft(d))

    def model(self, m):
        if existing(m.drafts, self.of).unreviewed:
            review(m, self.who, self.of)
            return
        draft = find(m, self.of)
        drafts.check_reviewer(m, self.who, draft)
        drafts.check_author(m, draft, draft.writes)
        if self.who in draft.authors:
            guarded, near = drafts.reviewed(m, draft.writes)
            m.refuse(guarded, "its author" if self.who == draft.author else "its key's holder")
            m.doubt(near, Excuse.GUARD_REACH)
        if not m.refusals:
            m.drafts[self.of] = draft._replace(
                approvals=draft.approvals | {(self.who, m.users[self.who].life)})


class Reject(OnDraft):
    @staticmethod
    def pick(d, api):
        return dict(of=pick_draft(d))

    def model(self, m):
        draft = find(m, self.of)
        if self.who != draft.author or not drafts.may_propose(m, draft):
            drafts.check_reviewer(m, self.who, draft)
        m.drafts[self.of] = draft._replace(state="rejected", scheduler=None)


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
        old, order = find(m, self.of, (*OPEN, "rejected")), list(m.drafts)
        if self.who == old.author:
            m.refuse(not drafts.may_propose(m, old), "permission")
        else:
            drafts.check_reviewer(m, self.who, old)
        value = rules.keep_type(m, self.who, self.env, self.key, self.value)
        del m.drafts[self.of]
        propose_one(m, self.who, (self.env, self.key), value, self.of, is_explicit=True)
        new = m.drafts.get(self.of, old)
        m.drafts[self.of] = new._replace(authors=old.authors | new.authors)
        m.drafts = {name: m.drafts[name] for name in order}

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
        drafts.publish(m, self.of, publication(m, self.who, self.of))


class Schedule(OnDraft):
    """Schedules a draft for the far future, or else awaits its time. The step `meanwhile` is
    sent in between, if it is certain to succeed and to make the draft fail."""
    soon: bool = False
    meanwhile: Step | None = None
    weight, sequels = 1.5, ("Set", "FlagSet", "Switch", "Schedule")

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
        self.interferes = False
        draft, trial = find(m, self.of), m.copy()
        writes = drafts.check_publication(trial, self.who, draft)
        earlier = {key for other, key, _ in rules.scheduled(m)
                   if other is not draft and not self.soon}
        m.adopt(trial, without=PASSING)
        restores = any(same(new, draft.proposed.values.get(key))
                       for key, new in draft.writes.items())
        m.refuse(restores and not writes and not earlier & draft.writes.keys(),
                 "it would change nothing")
        drafts.check_flag_schedules(m, draft, self.soon)
        names = m.related(draft.writes)
        is_beside = any(name in names for other, (_, name), _ in rules.scheduled(m)
                        if other is not draft)
        m.doubt(draft.scheduler and is_beside, Excuse.SCHEDULE_ORDER)
        if m.refusals and set(m.refusals) <= FORCIBLE and not self.soon and any(
                other.scheduler for other in m.drafts.values() if other is not draft):
            m.skip(True, Excuse.SCHEDULE_ORDER if is_beside else Excuse.UNCHECKED_SCHEDULE)
        m.drafts[self.of] = draft._replace(state="scheduled", scheduler=self.who,
                                           turn=0 if self.soon else m.clock + 1)
        if self.soon and not m.refusals:
            self.await_time(m, writes, fails=bool(trial.refusals))

    def await_time(self, m, writes, fails):
        draft = m.drafts[self.of]
        m.skip(rules.is_near_rollout(m, draft.writes) and (
            not fails or m.rollout.draft and m.drafts[m.rollout.draft].scheduler),
            Excuse.SCHEDULE_ORDER if fails else Excuse.ROLLED_OUT_NEIGHBOR)
        if self.meanwhile and not m.rollout:
            later = self.meanwhile.predict(m)
            at_its_time = later.copy()
            drafts.check_publication(at_its_time, self.who, draft)
            self.interferes = bool(at_its_time.refusals and not later.refusals + later.doubts)
        if self.interferes:
            vars(m).update(vars(later), refusals=m.refusals, doubts=m.doubts)
        if fails or self.interferes:
            m.drafts[self.of] = draft._replace(state="failed", scheduler=None)
        else:
            drafts.publish(m, self.of, writes)

    def time(self):
        self.due = time.time() + (1 if self.soon else 86400)
        return datetime.datetime.fromtimestamp(self.due, datetime.UTC).isoformat(
            timespec="milliseconds").replace("+00:00", "Z")

    def rest(self, c):
        return c.rest("POST", f"drafts/{c.world.drafts[self.of]}:schedule", dict(at=self.time()))

    def cli(self, c):
        return c.cli("draft", "schedule", c.world.drafts[self.of], self.time())

    def send(self, world, fault=None):
        """It is spared the fault, which would use up the time."""
        reply = (self.rest if self.api == "rest" else self.cli)(Caller(world, self.who))
        if reply.ok and self.interferes:
            other = getattr(self.meanwhile, self.meanwhile.api)(Caller(world, self.meanwhile.who))
            if other.ok:
                self.meanwhile.accepted(world, other)
        if time.time() > self.due and (self.interferes or not reply.ok):
            raise Abandon("the machine was too slow to act before a scheduled time")
        if reply.ok and self.interferes and not other.ok:
            raise Violation("refused without a reason", other.text)
        return reply

    def accepted(self, world, reply):
        # A draft whose scheduler has ended shows as failed at once, but is written only when due.
        def is_due():
            return any(key.startswith("confman/draft-due/") and
                       int(key.rsplit("/", 1)[1]) == world.drafts[self.of]
                       for key in world.read_keys())
        world.until("the draft's time", lambda: not self.soon or not is_due(), extra_seconds=3)


class StartRollout(Step):
    """Rolls out a value, or a draft. The model follows one rollout at a time, of configs that
    change for a canary. Any other is sent as a dry run, which must give the same answer."""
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
        trial = m.copy()
        if self.of:
            writes = publication(trial, self.who, self.of)
            trial.refuse(not writes, "it would change nothing")
        else:
            key = self.env, self.key
            value = self.value if self.api == "rest" else as_text(self.value)
            writes = {key: rules.keep_type(trial, self.who, *key, value)}
            trial.refuse(same(writes[key], m.values.get(key)), "it would change nothing")
            rules.change(trial, self.who, writes)
        m.adopt(trial, without=("quota",))      # It counts at the last wave.
        m.refuse(len(writes) > ROLLOUT_CHANGES_MAX, "too many changes")
        flags = {key: (m.values.get(key), new) for key, new in writes.items() if is_flag(key[1])}
        m.refuse(not all(old and new and old.public == new.public for old, new in flags.values()),
                 "it would create or delete a flag, or change its public mark")
        started = m.copy()
        started.rollout = Rollout(self.who, writes, self.of)
        canaries = [app for app in APPS if not m.refusals and started.is_in_rollout(app)]
        m.refuse(len(flags) < len(writes) and not m.refusals and not canaries, "no canary")
        self.only_tries = bool(m.rollout or flags or canaries and all(
            started.view(app) == m.view(app) for app in canaries))
        if not self.only_tries:
            m.rollout = started.rollout
            if self.of:
                m.drafts[self.of] = m.drafts[self.of]._replace(state="rolling")

    def rest(self, c):
        c.dry_run = self.only_tries
        if self.of:
            return c.rest("POST", "rollouts", dict(PLAN, draft=c.world.drafts[self.of]))
        changes = [dict(key=self.key, value=self.value)]
        return c.rest("POST", "rollouts", dict(PLAN, changes=changes), environment=self.env)

    def cli(self, c):
        c.dry_run = self.only_tries
        what = (("--draft", c.world.drafts[self.of]) if self.of else
                (self.key, as_text(self.value), "--environment", self.env))
        return c.cli("rollout", "start", *what, waves="tier=canary,all", bake="1h")

    def accepted(self, world, reply):
        if not self.only_tries:
            name = self.key or next(iter(world.m.drafts[self.of].writes))[1]
            world.rollout = world.reader(area_of(name)).get("rollouts")["items"][0]["id"]


class OnRollout(Step):
    """Without a running rollout, it names the last one."""

    @staticmethod
    def pick_steerer(d, api):
        d.area = area_of(d.one(d.m.rollout.writes if d.m.rollout else d.m.aborted)[1])
        return {}

    def rest(self, c):
        return c.rest("POST", f"rollouts/{c.world.rollout}:{type(self).__name__.lower()}", {})

    def cli(self, c):
        return c.cli("rollout", type(self).__name__.lower(), c.world.rollout)


class Next(OnRollout):
    """Starts the last wave, and ends it. If the values cannot be stored, root aborts."""
    weight, pick = 4, staticmethod(OnRollout.pick_steerer)

    def model(self, m):
        m.refuse(not m.rollout, "it has ended")
        if m.rollout:
            m.refuse(False in drafts.may_approve(m, self.who, m.rollout.writes), "permission")
            m.rollout = m.rollout._replace(reaches_all=True)
            verdict = drafts.judge_last_wave(m)
            for excuse in () if verdict.refusals or m.refusals else verdict.doubts:
                m.skip(True, excuse)
            m.doubt(verdict.refusals, Excuse.HELD_ROLLOUT)
            m.doubt(m.rollout.draft and drafts.has_new_context(m, m.drafts[m.rollout.draft]),
                    Excuse.CHANGED_EFFECT)

    def accepted(self, world, reply):
        path = f"rollouts/{world.rollout}"
        reader = world.reader(area_of(next(iter(world.m.rollout.writes))[1]))

        def has_ended():
            rollout = reader.get(path)
            verb = "abort" if rollout.get("gate") == "write" else "next"
            world.root.ask("POST", f"{path}:{verb}", {})
            return rollout["state"] in ("done", "undone")
        world.until("the end of the last wave", has_ended)


class Abort(OnRollout):
    weight, pick = 2, staticmethod(OnRollout.pick_steerer)

    def model(self, m):
        m.refuse(not m.rollout, "it has ended")
        if m.rollout:
            verb = "publish" if m.rollout.draft else "write"
            if not any(m.may(self.who, verb, *key) for key in m.rollout.writes):
                near = drafts.reviewed(m, m.rollout.writes)[1]
                m.refuse(True not in drafts.may_approve(m, self.who, near), "permission")
                m.doubt(True, Excuse.PARTIAL_REVIEWER)
            m.end_rollout(done=False)
