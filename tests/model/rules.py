"""The rules that every change of configs and flags obeys, whichever operation or API makes it.

`writes` maps (environment, name) to the new value, or to None for a deletion.
"""
import json

from model.excuses import Excuse
from model.state import (PROJECTS, REFERENCE, SCHEMAS, Draft, Flag, area_of, as_text, covers,
                         is_bulk, is_flag, same, variable_of)

BROKEN_REFERENCES = ("reference", "reference in a rollout")


def places(keys):
    """Permissions cover whole areas, so one key stands for all of its area and environment."""
    return sorted({(env, area_of(name) + "/") for env, name in keys})


def completed(m, writes, says_on=False):
    """Returns the writes as they are stored: a flag that is off stays off. A definition that says
    that it is on undoes only a definition that said the opposite."""
    def complete(key, new):
        old = m.effective(*key) if is_flag(key[1]) and new else None
        if not old or new.off:
            return new
        if old.off:
            return new.switched(on=False)
        if old.declared_off and not says_on:
            return new._replace(declared_off=True, has_enabled=True)
        return new
    return {key: complete(key, value) for key, value in writes.items()}


def switches_on(before, after):
    flags = {name for (_, name), flag in before.values.items() if is_flag(name) and flag.is_off()}
    return any(was and now and was.is_off() and not now.is_off()
               for env in before.parents for name in flags
               for was, now in [(before.effective(env, name), after.effective(env, name))])


def stays_off(m, key):
    """Whether a rollback that would delete the flag leaves it."""
    flag = m.values.get(key) if is_flag(key[1]) else None
    return bool(flag) and (flag.off or switches_on(m, written(m, {key: None})))


def is_stop(was, now):
    """Whether a value is a flag that has at most been turned off."""
    return bool(isinstance(now, Flag) and was and now.is_off() and
                now.switched(on=True) == was.switched(on=True))


def only_switches_off(m, writes):
    """Neither a review nor a quota holds such a change up."""
    return all(is_stop(m.effective(*key), value) for key, value in writes.items())


def needing_review(before, after, changed, near):
    """The keys that need approvals for certain, and those that may need them."""
    near = {key for key in changed | near if after.approvals_for(*key)}
    return {key for key in changed & near
            if not is_stop(before.effective(*key), after.effective(*key))}, near


def converted(text, like):
    """Returns the text as a value of the type of `like`, or None if it does not fit."""
    try:
        value = json.loads(text)
    except (TypeError, ValueError):
        return None
    return value if type(value) is type(like) else None


def keep_type(m, who, env, name, value):
    """Returns what a write stores that names no type."""
    old = m.effective(env, name)
    if old is None or type(old) is type(value):
        return value
    m.skip(not m.may(who, "read", m.source(env, name), name) and m.may(who, "propose", env, name),
           Excuse.UNREADABLE_TYPE)
    m.refuse(converted(value, old) is None, "type")
    return value if converted(value, old) is None else converted(value, old)


def conflicts(m, draft):
    """The draft's own keys that others have written since its proposal."""
    return {key for key, then in draft.history.items() if m.history.get(key, ()) != then and
            (key in m.values or (None, *then)[-1] is not None)}


def scheduled(m):
    """Yields each draft, key and value that is still to be published, in the order of the times."""
    for draft in sorted(m.drafts.values(), key=lambda draft: draft.turn):
        if draft.state == "scheduled":
            lost = conflicts(m, draft)
            yield from ((draft, *item) for item in draft.writes.items() if item[0] not in lost)


def overridden(m, key):
    """The keys from which a flag without a definition of its own may be inherited."""
    chain = m.chain(key[0])[1:] if is_flag(key[1]) and key not in m.values else ()
    return [(env, key[1]) for env in chain]


def is_overridden_since(m, draft, key):
    return m.history.get(key) != draft.proposed.history.get(key)


def cancels_schedule(m, key, value):
    """Switching a flag off again is a write, if a scheduled draft would switch it on."""
    return is_flag(key[1]) and value and value.is_off() and any(
        is_flag(other[1]) and not (new and new.is_off()) and (
            other == key or key in overridden(m, other) and not is_overridden_since(m, draft, key))
        for draft, other, new in scheduled(m))


def restores(m, key):
    """Whether a draft may propose the stored value, as the end of a scheduled change."""
    return any(other == key and not same(value, m.values.get(key))
               for _, other, value in scheduled(m))


def check_raw_copy(m, writes):
    """A flag from etcd's API differs from its own copy."""
    m.skip(any(type(value) is Flag and value.note in m.raw_notes and value is not m.values.get(key)
               for key, value in writes.items()), Excuse.RAW_BYTES)


def differing(m, who, writes, enables=False, says_on=False, listed=False, draft=None):
    """For operations that skip equal values. `listed` says that the request names each key."""
    check_raw_copy(m, writes)
    writes = writes if enables else completed(m, writes, says_on)
    m.refuse(not all(m.may(who, "read", *key) for key in places(writes) if key[0] in m.parents),
             "permission")
    equal = {key for key, value in writes.items() if same(m.values.get(key), value)}
    if listed:
        equal = {key for key in equal if not (
            restores(m, key) if draft else cancels_schedule(m, key, writes[key]))}
    m.doubt(not all(m.may(who, "write", *key) for key in places(equal)), Excuse.EQUAL_VALUE)
    m.doubt(m.rollout and equal & m.rollout.writes.keys(), Excuse.ROLLED_OUT_KEY)
    return {key: value for key, value in writes.items() if key not in equal}


def written(m, writes):
    after = m.copy()
    after.write(writes)
    return after


def affected(before, after):
    """Returns the new readings, the keys among them that change, and those that may count as
    changed because they are made of a key that is written."""
    touched = {key for key in after.history if after.history[key] is not before.history.get(key)}
    moved = {env for env in after.parents if before.chain(env) != after.chain(env)}
    names = before.related({key: after.values.get(key)
                            for key in (after.values if moved else touched)})
    # Of the bulk configs that fare alike, one stands for all.
    names = {tuple((before.values.get((env, name)), after.values.get((env, name)),
                    (env, name) in touched) for env in after.parents) if is_bulk(name) else name:
             name for name in sorted(names)}.values()
    old, new, nothing = before.readings(names), after.readings(names), (None, set())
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
            is_project = area_of(name) in PROJECTS
            if where == "secret":
                m.doubt(is_project and "@env" not in target and env != "dev", Excuse.OTHER_SECRET)
                continue
            is_foreign = area_of(target) != area_of(name)
            m.doubt(is_project and (where not in ("", env) or is_foreign), Excuse.NAMED_ENVIRONMENT)
            source = written(m, writes).source(where or env, target)
            m.refuse(source and not m.may(who, "read", source, target), "unreadable reference")
            m.skip(is_foreign and not is_project and not m.refusals, Excuse.TARGET_PERMISSION)


def check_names(m, before, after):
    """An application reads its configs as one tree, or as variables."""
    added = {key for key in after.values.keys() - before.values.keys()
             if not is_flag(key[1]) and not is_bulk(key[1])}
    if not added:
        return
    names = {name for _, name in after.values if not is_flag(name) and not is_bulk(name)}
    staged = {name for _, name in after.rollout.writes} - names if after.rollout else set()
    known = {name for _, name in before.history}
    for _, name in sorted(added):
        m.refuse(any(part != part.strip() or not part for part in name.split("/")), "stray name")
        for other in sorted((names | staged) - {name}):
            is_twin = variable_of(name) == variable_of(other)
            is_nested = name.startswith(other + "/") or other.startswith(name + "/")
            if is_twin and name not in known and other in names:
                m.refuse(True, "the same variable")
            elif (is_twin or is_nested) and (other in staged or any(
                    after.source(env, name) and after.source(env, other) for env in after.parents)):
                m.skip(True, Excuse.NESTED_NAME if is_nested else Excuse.RETURNING_TWIN)
                m.refuse(True, "names collide")


def check_loads(m, before, after):
    """Nothing may break, neither in the stored configs nor for the clients of a rollout."""
    m.refuse(after.unloadable() - before.unloadable(), "reference")
    if after.rollout:
        m.refuse(after.with_rollout().unloadable() - before.with_rollout().unloadable(),
                 "reference in a rollout")


def check_content(m, before, after, overrides=False, has_quota=True):
    """Checks references, names, schemas, sizes and quotas. Returns needing_review()."""
    check_loads(m, before, after)
    check_names(m, before, after)
    new, changed, near = affected(before, after)
    for key in sorted(changed | near) if after.schemas or after.guards else ():
        name, value = key[1], new.get(key)
        stored, was = after.effective(*key), before.effective(*key)
        if value is None:
            continue
        for rule, schema in after.schemas.items():
            if covers(rule, name) and not is_flag(name) and not SCHEMAS[schema][1](value):
                m.refuse(key in changed, "schema")
                m.doubt(True, Excuse.OLD_VIOLATION)
        for guard in () if overrides else after.guards_of(*key):
            # Every definition of a flag is larger than the limit that steps set.
            if len(as_text(stored)) > guard.get("max_value_bytes", 1 << 20):
                m.refuse(not same(stored, was) and not is_stop(was, stored), "size")
                m.doubt(same(stored, was), Excuse.GUARD_REACH)
    for prefix, quota in after.quotas.items() if has_quota else ():
        m.refuse(after.usage(prefix) > max(before.usage(prefix), quota.get("max_keys") or 1 << 20),
                 "quota")
    return needing_review(before, after, changed, near)


def check_environment(m, env, name):
    m.refuse(env not in m.parents, "unknown environment")
    m.refuse(env == "qa" and area_of(name) in PROJECTS, "not the project's environment")


def check_permission(m, who, verb, writes):
    for env, name in places(writes):
        check_environment(m, env, name)
        m.refuse(env in m.parents and not m.may(who, verb, env, name), "permission")
        m.doubt(not all(m.may(who, "read", e, name) for e in m.chain(env)),
                Excuse.UNREADABLE_ANCESTOR)


def check_schema_permission(m, who, name):
    m.refuse(not m.roles(who) & {"root", "owner@" + area_of(name)}, "permission")
    m.doubt(who != "root" and any(
        guard.get("approvals") and (covers(rule, name) or covers(name, rule))
        for rule, guard in m.guards.items()), Excuse.GUARDED_SCHEMA)


def is_near_rollout(m, writes):
    return bool(m.rollout and m.related(writes) & {name for _, name in m.rollout.writes})


def check_no_rollout(m, writes):
    m.refuse(m.rollout and writes.keys() & m.rollout.writes.keys(), "being rolled out")
    m.doubt(is_near_rollout(m, writes), Excuse.ROLLED_OUT_NEIGHBOR)


def check_raw(m, who, writes):
    """A write through etcd's API must be judged like any other."""
    m.skip(m.refusals and set(m.refusals) <= {"stray name", "the same variable"}, Excuse.RAW_NAME)
    m.raw_notes |= {value.note for value in writes.values() if type(value) is Flag}
    for (env, name), value in writes.items():
        m.skip(who == "root" and env not in m.parents and area_of(name) not in PROJECTS,
               Excuse.RAW_ENVIRONMENT)
        m.skip(not m.refusals and not is_flag(name) and value is not None and
               not m.source(env, name), Excuse.RAW_BYTES)


def change(m, who, writes, draft=None, raw=False, enables=False, says_on=False):
    """Judges and makes a change, or proposes it as the draft of that name."""
    given, writes = writes, writes if enables else completed(m, writes, says_on)
    check_permission(m, who, "propose" if draft else "write", writes)
    check_raw_copy(m, writes)
    before, after = m.copy(), written(m, writes)
    enables = enables or says_on
    m.refuse(raw and given != writes or switches_on(before, after) and not enables,
             "switches a flag on")
    check_references(m, who, writes)
    if not m.may(who, "read", "secret", "secret/misc/db") and "${secret:secret/" in repr(writes):
        m.skip(not m.refusals and after.unloadable(), Excuse.BLIND_REFERENCE)
    if not writes:
        return
    if draft:
        propose(m, who, writes, draft, enables)
        return
    check_no_rollout(m, writes)
    overrides, switches_off = raw and who == "root", not raw and only_switches_off(m, writes)
    guarded, near = check_content(m, before, after, overrides, has_quota=not switches_off)
    if not overrides and not switches_off:
        m.refuse(guarded, "review")
        m.doubt(near, Excuse.GUARD_REACH)
    if raw:
        check_raw(m, who, writes)
    m.write(writes)


def propose(m, who, writes, draft, enables):
    trial = m.copy()
    check_content(trial, m, written(m, writes))
    m.adopt(trial, without=("quota", "reference in a rollout"))     # They may pass until then.
    m.doubt(is_near_rollout(m, writes), Excuse.ROLLED_OUT_NEIGHBOR)
    holders = m.users[who].holders if who in m.users else frozenset()
    m.drafts[draft] = Draft(who, holders | {who}, writes,
                            {key: m.history.get(key, ()) for key in writes}, enables, m.copy())
