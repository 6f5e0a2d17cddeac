"""The rules that every change of configs and flags obeys, whichever operation or API makes it.

`writes` maps (environment, name) to the new value, or to None for a deletion.
"""
import json
import re

from model.state import (APPS, PROJECTS, REFERENCE, SCHEMAS, Draft, Skip, area_of, as_text,
                         covers, is_flag, same)

OUTDATED = "its effect or its reviewers may have changed"


def completed(m, writes, says_on=False):
    """Returns the writes as they are stored: a flag that is off stays off. A definition that says
    that it is on undoes only a definition that said the opposite."""
    def complete(key, new):
        old = m.effective(*key) if is_flag(key[1]) and new else None
        if not old or new.off:
            return new
        if old.off:
            new = new._replace(off=True, declared_off=False)
        elif old.declared_off and not says_on:
            new = new._replace(declared_off=True)
        if new.is_off() and (new.percentage, new.users, new.public) == (
                old.percentage, old.users, old.public):
            raise Skip      # Whether it needs a review depends on the text of the definitions.
        return new
    return {key: complete(key, value) for key, value in writes.items()}


def switches_on(before, after):
    return any(is_flag(name) and before.effective(env, name).is_off() and
               after.effective(env, name) and not after.effective(env, name).is_off()
               for env in before.parents for name in before.names(env))


def only_switches_off(m, writes):
    """Neither a review nor a quota holds such a change up."""
    return all(is_flag(name) and m.effective(env, name) and
               value == m.effective(env, name)._replace(off=True, declared_off=False)
               for (env, name), value in writes.items())


def converted(text, like):
    """Returns the text as a value of the type of `like`, or None if it does not fit."""
    try:
        value = json.loads(text)
    except (TypeError, ValueError):
        return None
    return value if type(value) is type(like) else None


def has_no_type(m, who, env, name):
    """Whether the writer can see no config whose type a write would keep."""
    source = m.source(env, name)
    return not is_flag(name) and not (source and m.may(who, "read", source, name))


def keep_type(m, who, env, name, value):
    """Returns what a write stores that names no type."""
    old = m.effective(env, name)
    if has_no_type(m, who, env, name) or type(old) is type(value):
        return value
    m.refuse(converted(value, old) is None, "type")
    return value if converted(value, old) is None else converted(value, old)


def differing(m, who, writes, enables=False, says_on=False):
    """For operations that skip equal values. They may still ask for the permission."""
    writes = writes if enables else completed(m, writes, says_on)
    m.refuse(not all(m.may(who, "read", *key) for key in writes if key[0] in m.parents),
             "permission")
    if any(is_flag(key[1]) and m.values.get(key) == value for key, value in writes.items()):
        raise Skip      # Flags that are equal here can differ in their hash function.
    m.doubt(not all(m.may(who, "write", *key) for key in writes), "permission on equal values")
    return {key: value for key, value in writes.items() if not same(m.values.get(key), value)}


def written(m, writes):
    after = m.copy()
    after.write(writes)
    return after


def affected(before, after):
    """Returns the new readings, the keys among them that change, and those that may count as
    changed because they are made of a key that is written."""
    old, new, nothing = before.readings(), after.readings(), (None, set())
    touched = {key for key in after.history if after.history[key] is not before.history.get(key)}
    moved = {env for env in after.parents if before.chain(env) != after.chain(env)}
    changed, near = set(), set()
    for key in old.keys() | new.keys():
        (was, used), (now, uses) = old.get(key, nothing), new.get(key, nothing)
        if not same(was, now):
            changed.add(key)
        if touched & (used | uses) or key[0] in moved:
            near.add(key)
    return {key: value for key, (value, _) in new.items()}, changed, near


def check_references(m, who, writes):
    for (env, name), value in writes.items():
        for where, target, _ in REFERENCE.findall(value) if isinstance(value, str) else ():
            m.doubt(where not in ("", "secret", env) or where and env == "default" or
                    area_of(target) != area_of(name) and not where,
                    "a reference that an application may be unable to read later")
            if where == "secret":
                m.doubt(not m.may(who, "read", where, target.replace("@env", env)), "unrevealed")
            else:
                source = written(m, writes).source(where or env, target)
                m.refuse(source and not m.may(who, "read", source, target), "unreadable reference")
                if who == "root" and area_of(name) not in (*PROJECTS, area_of(target)):
                    raise Skip      # Outside projects, the server does not know who will read it.


def check_loads(m, before, after):
    """Nothing may break, neither in the stored configs nor for the clients of a rollout."""
    m.refuse(after.unloadable() - before.unloadable(), "reference")
    if after.rollout:
        m.refuse(after.with_rollout().unloadable() - before.with_rollout().unloadable(),
                 "reference in a rollout")


def check_content(m, before, after, overrides=False):
    """Checks references, schemas, sizes and quotas. Returns the keys that need approvals for
    certain, and those that may need them."""
    check_loads(m, before, after)
    new, changed, near = affected(before, after)
    for env, name in sorted(changed | near):
        value, stored = new.get((env, name)), after.effective(env, name)
        verdict = m.refuse if (env, name) in changed else m.doubt
        if value is None:
            continue
        for rule, schema in after.schemas.items():
            if covers(rule, name) and not is_flag(name) and not SCHEMAS[schema][1](value):
                (m.doubt if "${" in as_text(value) else verdict)(True, "schema")
        for guard in () if overrides else after.guards_of(env, name):
            if is_flag(name):
                m.doubt("max_value_bytes" in guard, "the size of a flag")
            elif len(as_text(stored)) > guard.get("max_value_bytes", 1 << 20):
                (m.doubt if same(stored, before.effective(env, name)) else m.refuse)(True, "size")
    for prefix, quota in after.quotas.items():
        m.refuse(after.usage(prefix) > max(before.usage(prefix), quota.get("max_keys") or 1 << 20),
                 "quota")
    return ({key for key in keys if after.approvals_for(*key)} for keys in (changed, near))


def check_permission(m, who, verb, writes):
    for env, name in writes:
        m.refuse(env not in m.parents, "unknown environment")
        m.refuse(env == "qa" and area_of(name) in PROJECTS, "not the project's environment")
        m.refuse(env in m.parents and not m.may(who, verb, env, name), "permission")
        m.doubt(not all(m.may(who, "read", e, name) for e in m.chain(env)), "unreadable ancestor")


def check_no_rollout(m, writes):
    if m.rollout:
        m.refuse(writes.keys() & m.rollout.writes.keys(), "being rolled out")
        m.doubt(True, "a rollout may depend on it")


def change(m, who, writes, draft=None, raw=False, enables=False, says_on=False):
    """Judges and makes a change, or proposes it as the draft of that name."""
    if raw and who == "root" and any(env not in m.parents for env, _ in writes):
        raise Skip      # As in etcd, the put is accepted, and so creates its environment.
    given, writes = writes, writes if enables else completed(m, writes, says_on)
    before, after = m.copy(), written(m, writes)
    enables = enables or says_on
    m.refuse(raw and given != writes or switches_on(before, after) and not enables,
             "switches a flag on")
    check_permission(m, who, "propose" if draft else "write", writes)
    check_references(m, who, writes)
    if "${secret:secret/" in repr(writes) and not m.may(who, "read", "secret", "secret/misc/db"):
        if after.unloadable():
            raise Skip      # Outside projects, a refusal would tell which secrets exist.
    m.doubt(not writes, "nothing changes")
    m.doubt(raw and re.search(r"\$\{(dev:|prod:|default:|secret:shop[-\w]*/dev)", repr(writes)),
            "a member's raw reference may not name an environment")
    if draft:
        propose(m, who, writes, draft, enables)
        return
    check_no_rollout(m, writes)
    overrides, switches_off = raw and who == "root", not raw and only_switches_off(m, writes)
    guarded, near = check_content(m, before, after, overrides)
    if switches_off and "quota" in m.refusals:
        m.refusals.remove("quota")
    if not overrides and not switches_off:
        m.refuse(guarded, "review")
        m.doubt(near, "review")
    if raw and not m.refusals and any(has_no_type(m, who, *key) for key in writes):
        raise Skip      # It would be stored as bytes, which look like a string but are not equal.
    if writes:
        m.write(writes)


def propose(m, who, writes, draft, enables):
    if draft in m.drafts or who not in m.users or not writes:
        raise Skip
    trial = m.copy()
    check_content(trial, m, written(m, writes))
    for why in trial.refusals:  # These two may have passed by the time that it is published.
        (m.doubt if why in ("quota", "reference in a rollout") else m.refuse)(True, why)
    m.doubt(trial.doubts or m.rollout, "as for a direct write")
    if any(same(m.values.get(key), value) for key, value in writes.items()):
        raise Skip      # Some APIs leave an equal value out of the draft.
    m.drafts[draft] = Draft(who, m.users[who].holders | {who}, writes,
                            {key: m.history.get(key, ()) for key in writes}, enables, m.epoch + 1)


def approvers(m, draft, guarded):
    """The users whose approvals count now."""
    return {who for who, life in draft.approvals
            if who in m.users and m.users[who].life == life and who not in draft.authors and
            all(m.may(who, "approve", *key) for key in (*draft.writes, *guarded))}


def check_review(m, draft):
    """Checks that the draft's changes can be stored now."""
    after = written(m, draft.writes)
    m.refuse(switches_on(m, after) and not draft.enables, "switches a flag on")
    for key, history in draft.history.items():
        since = m.history.get(key, ())[len(history):]
        m.refuse(since and not same(since[-1], (None, *history)[-1]), "conflict")
    guarded, near = check_content(m, m.copy(), after)
    only_stops = only_switches_off(m, draft.writes)
    for keys, verdict in ((guarded, m.doubt if only_stops else m.refuse), (near, m.doubt)):
        needed = max((m.approvals_for(*key) for key in keys), default=0)
        verdict(needed and not all(m.may(draft.author, "propose", *key) for key in draft.writes),
                "its author has lost the permission")
        verdict(len(approvers(m, draft, keys)) < needed, why_not_approved(m, draft, needed))
    m.doubt(draft.epoch != m.epoch, OUTDATED)


def why_not_approved(m, draft, needed):
    """The generator prefers rare reasons, so the interesting ones have their own names."""
    users = {who for who, _ in draft.approvals}
    return ("too few approvals" if len(users) < needed else
            "approved by its author" if draft.author in users else
            "approved by its key's holder" if users & draft.authors else "approval has ended")


def judge_last_wave(m):
    """Returns a state with the reasons against storing the values of the rollout."""
    rollout, stored = m.rollout, m.copy()
    stored.rollout = None
    verb = "publish" if rollout.draft else "write"
    stored.refuse(not all(m.may(rollout.starter, verb, *key) for key in rollout.writes), "starter")
    stored.doubt(rollout.starter in m.users and m.users[rollout.starter].life > rollout.epoch,
                 "another user of that name")
    guarded, near = check_content(stored, stored.copy(), written(stored, rollout.writes))
    for keys, verdict in ((guarded, stored.refuse), (near, stored.doubt)):
        given = approvers(m, m.drafts[rollout.draft], keys) if rollout.draft else ()
        verdict(any(m.approvals_for(*key) > len(given) for key in keys), "review")
    return stored


def settle(m):
    """Returns the state after rollouts have reacted to clients, and schedules to users."""
    m = m.copy()
    for name, draft in m.drafts.items():
        user = m.users.get(draft.scheduler)
        if draft.state == "scheduled" and (not user or user.disabled):
            m.drafts[name] = draft._replace(state="failed")
    if any(m.is_in_rollout(app) and m.is_refused_by(app) for app in APPS):
        m.end_rollout(done=False)
    elif m.rollout and m.rollout.reaches_all:
        done = not judge_last_wave(m).refusals
        if done:
            m.write(m.rollout.writes)
        m.end_rollout(done)
    return m
