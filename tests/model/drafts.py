"""The rules for reviewing, scheduling and publishing a draft, and for the end of a rollout."""
from typing import Any

from model import rules
from model.excuses import Excuse
from model.state import APPS, Draft, Flag, State, is_flag, same


def is_switch(base: Flag | None, value: Flag | None) -> bool:
    return bool(base and value and value != base and value == base.switched(not value.off))


def base_of(draft: Draft, key: tuple[str, str]) -> Any:
    return draft.proposed.effective(*key)


def due_writes(m: State, draft: Draft) -> dict:
    """What the draft writes now. After other scheduled drafts, a switch is still only a switch."""
    writes = dict(draft.writes)
    for key, value in draft.writes.items():
        base, now = base_of(draft, key), m.values.get(key)
        if is_flag(key[1]) and value and now and now != base:
            is_enable = draft.enables and value == base
            m.skip(is_enable and key not in rules.conflicts(m, draft) and
                   now.switched(on=True) != base, Excuse.SCHEDULED_ENABLE)
            if is_enable or is_switch(base, value):
                writes[key] = now.switched(on=not value.off)
    return writes


def reviewed(m: State, writes: dict) -> tuple[set, set]:
    """The keys that need approvals for certain, and those that may need them."""
    if rules.only_switches_off(m, writes):
        return set(), set()
    after = rules.written(m, writes)
    guarded, near = rules.needing_review(m, after, *rules.affected(m, after)[1:])
    return guarded, near


def may_approve(m: State, who: str, keys: Any) -> set[bool]:
    return {m.may(who, "approve", *key) for key in rules.places(keys)}


def check_reviewer(m: State, who: str, draft: Draft) -> None:
    answers = may_approve(m, who, (*draft.writes, *reviewed(m, draft.writes)[1]))
    m.refuse(True not in answers, "permission")
    m.doubt(False in answers, Excuse.PARTIAL_REVIEWER)


def may_propose(m: State, draft: Draft) -> bool:
    return all(m.may(draft.author, "propose", *key) for key in rules.places(draft.writes))


def why_not_approved(draft: Draft, needed: int) -> str:
    """The generator prefers rare reasons, so the interesting ones have their own names."""
    users = {who for who, _ in draft.approvals}
    return ("too few approvals" if len(users) < needed else
            "approved by its author" if draft.author in users else
            "approved by its key's holder" if users & draft.authors else "approval has ended")


def context(m: State, names: set) -> Any:
    """All that the effect of a change of these names, and its reviewers, can depend on."""
    return ({key: m.history[key] for key in m.history if key[1] in names}, m.guards, m.parents)


def has_new_context(m: State, draft: Draft) -> bool:
    names = m.related(draft.writes) | draft.proposed.related(draft.writes)
    return bool(context(m, names) != context(draft.proposed, names))


def check_approvals(m: State, draft: Draft, writes: dict) -> None:
    guarded, near = reviewed(m, writes)
    needed, at_most = (max((m.approvals_for(*key) for key in keys), default=0)
                       for keys in (guarded, near))
    answers = [may_approve(m, who, (*writes, *near)) for who, life in draft.approvals
               if m.roles(who) and m.users[who].life == life and who not in draft.authors]
    given = sum(True in one for one in answers)
    m.refuse(given < needed, why_not_approved(draft, needed))
    m.doubt(given < at_most, Excuse.GUARD_REACH)
    m.doubt(given >= at_most > sum(False not in one for one in answers), Excuse.PARTIAL_REVIEWER)


def check_author(m: State, draft: Draft, writes: dict) -> None:
    if not may_propose(m, draft):
        guarded, near = reviewed(m, writes)
        m.refuse(guarded, "its author has lost the permission")
        m.doubt(near, Excuse.GUARD_REACH)


def may_follow_switch(draft: Draft, key: tuple[str, str], switcher: Draft) -> bool:
    """To switch on what a scheduled draft switches off, the author must have meant that."""
    value, base = draft.writes[key], draft.proposed.values.get(key)
    if value and value.is_off():
        return True
    return switcher.proposed.clock < draft.proposed.clock and (
        value == base or bool(base and base.is_off()))


def check_publication(m: State, who: str, draft: Draft) -> dict:
    """Checks that the draft's changes can be stored now, and returns them."""
    m.refuse(rules.conflicts(m, draft), "conflict")
    for key, value in draft.writes.items():
        for inherited in rules.overridden(m, key) if value else ():
            m.refuse(rules.is_overridden_since(m, draft, inherited), "the inherited flag changed")
            if inherited in m.values:
                break
    rules.check_permission(m, who, "publish", draft.writes)
    writes = due_writes(m, draft)
    rules.check_no_rollout(m, writes)
    after = rules.written(m, writes)
    m.refuse(rules.switches_on(m, after) and not draft.enables, "switches a flag on")
    check_author(m, draft, writes)
    check_approvals(m, draft, writes)
    trial = m.copy()
    rules.check_references(trial, who, writes)
    m.adopt(trial, without=trial.refusals)
    m.doubt(trial.refusals, Excuse.TARGET_PERMISSION)
    rules.check_content(m, m.copy(), after, has_quota=not rules.only_switches_off(m, writes))
    m.doubt(has_new_context(m, draft), Excuse.CHANGED_EFFECT)
    return {key: value for key, value in writes.items() if not same(value, m.values.get(key))}


def check_turn(m: State, own: Draft) -> None:
    """A scheduled draft waits for the earlier ones, except for changes that have a conflict."""
    m.refuse(own.scheduler and any(other.turn < own.turn and key in own.writes
                                   for other, key, _ in rules.scheduled(m)), "an earlier schedule")


def loses_edit(first: Draft, second: Draft, key: tuple[str, str]) -> bool:
    base, one, two = base_of(second, key), first.writes[key], second.writes[key]
    return two.switched(True) != base.switched(True) and any(
        was == later != earlier for was, earlier, later in zip(base.rules(), one.rules(),
                                                               two.rules()))


def check_flag_schedules(m: State, own: Draft, is_first: bool) -> None:
    """`own` is to come before all other scheduled drafts, or after them."""
    def is_edit(draft: Draft, key: tuple[str, str]) -> bool:
        return bool(draft.writes[key] and base_of(draft, key) and
                    not is_switch(base_of(draft, key), draft.writes[key]))
    others = [(draft, key) for draft, key, _ in rules.scheduled(m)
              if draft is not own and is_flag(key[1])]
    for key, value in own.writes.items() if others else ():
        beside = [draft for draft, other in others if other == key]
        edits = [draft for draft in beside if is_edit(draft, key)]
        if edits and is_edit(own, key):
            m.refuse(loses_edit(own, edits[0], key) if is_first else
                     loses_edit(edits[-1], own, key), "a flag's edit would be lost")
            m.doubt(True, Excuse.LATER_EDIT)
        if is_first:
            continue
        m.refuse(value and any(other in rules.overridden(m, key) for _, other in others),
                 "an earlier draft changes the inherited flag")
        switcher = None
        for draft in beside:
            if draft.writes[key] and draft.writes[key].is_off():
                switcher = draft
            elif switcher and may_follow_switch(draft, key, switcher):
                switcher = None
        m.refuse(switcher and not may_follow_switch(own, key, switcher), "it would undo a switch")


def publish(m: State, name: str, writes: dict) -> None:
    """The writes of a scheduled draft are no conflicts for those that are scheduled after it."""
    own, before = m.drafts[name], m.copy()
    if writes:
        m.write(writes)
    for other, draft in m.drafts.items() if own.scheduler else ():
        if draft.scheduler and other != name:
            followed = {key: m.history[key] for key in writes.keys() & draft.writes.keys() -
                        rules.conflicts(before, draft)
                        if not (is_flag(key[1]) and writes[key] and writes[key].is_off()) or
                        may_follow_switch(draft, key, own)}
            m.drafts[other] = draft._replace(history=draft.history | followed)
    m.drafts[name] = own._replace(state="published", scheduler=None)


def judge_last_wave(m: State) -> State:
    """Returns a state with the reasons against storing the values of the rollout."""
    rollout, stored = m.rollout, m.copy()
    assert rollout
    stored.rollout = None
    verb = "publish" if rollout.draft else "write"
    stored.refuse(not all(m.may(rollout.starter, verb, *key) for key in rollout.writes), "starter")
    guarded, near = rules.check_content(stored, stored.copy(),
                                        rules.written(stored, rollout.writes))
    if rollout.draft:
        check_approvals(stored, m.drafts[rollout.draft], rollout.writes)
    else:
        stored.refuse(guarded, "review")
        stored.doubt(near, Excuse.GUARD_REACH)
    return stored


def settle(m: State) -> State:
    """Returns the state after rollouts have reacted to clients, and schedules to users."""
    m = m.copy()
    for name, draft in m.drafts.items():
        user = m.users.get(draft.scheduler or "")
        if draft.state == "scheduled" and (not user or user.disabled):
            m.drafts[name] = draft._replace(state="failed")
    if m.rollout and any(m.is_in_rollout(app) and m.is_refused_by(app) for app in APPS):
        m.end_rollout(done=False)
    elif m.rollout and m.rollout.reaches_all:
        done = not judge_last_wave(m).refusals
        if done and m.rollout.draft:
            publish(m, m.rollout.draft, m.rollout.writes)
        elif done:
            m.write(m.rollout.writes)
        m.end_rollout(done)
    return m
