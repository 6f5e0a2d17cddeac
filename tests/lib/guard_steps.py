"""The random setup and operations of the guard property test."""
import contextlib
import itertools
import json

from google.protobuf import json_format

from lib import grpc_client
from lib.etcd_api import pb
from lib.guard_model import (ENVIRONMENTS, INVALID, Draft, Intent, Item, User, covers, item_of,
                             key_of)
from lib.guard_world import FORGED
from lib.http_client import b64
from lib.node import wait_until

CONFIGS = ("pay/url", "pay/fee", "pay/db/host", "pay/db/port", "app/name", "app/size", "shared")
FLAGS = ("pay-new", "pay-old", "app-dark")
NAMES = dict(config=CONFIGS, flag=FLAGS, secret=("pay/key", "app/key"), service=("pay", "app"),
             kv=("pay/lock", "app/lock"), flagset=("",), env=("",))
PREFIXES = ("", "pay/", "pay/db/", "app/")
GUARDS = (*PREFIXES, "pay/", "pay/url", "pay-", "pay-new")
VERBS = ("read", "propose", "approve", "put", "delete", "publish", "write", "write", "admin",
         "override")
RECORDS = ("draft/", "draft/", "draft-due/", "service/", "session/", "rollout", "batch/", "guard/",
           "token/", "fence")
# The bake time never passes, so a rollout ends only when the test ends it.
PLAN = dict(waves=[{}], bake_s=3600)
DRAFTS = ("confman/draft/", "confman/draft-due/")
DRAFTS_MAX = 5
LARGE_CHANGES = 61      # With a change log, this is planned as a large change.
WEIGHTS = {}


def operation(weight):
    def register(method):
        WEIGHTS[method.__name__] = weight
        return method
    return register


def query(**parameters):
    return "?" + "&".join(f"{name}={'true' if value is True else value}"
                          for name, value in parameters.items() if value is not False)


def prefix_range(prefix):
    return dict(key=b64(prefix), range_end=b64(prefix[:-1] + chr(ord(prefix[-1]) + 1)))


class Steps:
    def __init__(self, world):
        self.world, self.random, self.pick = world, world.random, world.random.choice
        self.http, self.root = world.http, world.root
        self.users, self.drafts, self.sessions, self.revisions = [], [], [], []
        self.limits = itertools.cycle(("approvals", "rollout", "max_deleted_percent", "rollout"))

    def step(self, without=()):
        names = [name for name in WEIGHTS if name not in without]
        name = self.random.choices(names, [WEIGHTS[name] for name in names])[0]
        self.revisions.append(self.world.revision)
        outer, self.world.operation = self.world.operation, name
        getattr(self, name)()
        self.world.operation = outer

    # Random choices

    def chance(self, probability):
        return self.random.random() < probability

    def item(self, *kinds, environment=None):
        kind = self.pick(kinds or ("config", "config", "flag"))
        scoped = kind in ("config", "flag", "flagset", "env")
        return Item(kind, environment or self.pick(ENVIRONMENTS) if scoped else "",
                    self.pick(NAMES[kind]))

    def items(self, *kinds):
        environment = self.chance(0.8) and self.pick(ENVIRONMENTS)
        return sorted({self.item(*kinds, environment=environment)
                       for _ in range(self.pick((1, 1, 2, 4)))})

    def guarded(self, field, *kinds):
        """Mostly the items that one guard with this field covers, in its environment or in an
        ancestor. Otherwise random items. All have the same environment."""
        state, environment = self.world.state, self.pick(("stage", "prod", "prod"))
        covered = [[item for item in sorted(state.view(environment))
                    if item.kind in kinds and item.name in NAMES[item.kind] and
                    covers(name, guard, item)]
                   for name, guard in state.guards().items() if field in guard]
        if not any(covered) or self.chance(0.2):
            return sorted({self.item(*kinds, environment=environment) for _ in range(2)})
        scope = self.pick(state.chain(environment)[-1:] + state.chain(environment))
        return [item._replace(scope=scope) for item in self.pick([c for c in covered if c])]

    def few(self, items):
        return sorted({self.pick(items) for _ in range(self.pick((1, 1, 2)))})

    def user(self, verb="read", items=()):
        """Mostly a user who has the verb, so that requests get as far as the guards."""
        able = [user for user in self.users if user.may_all(verb, items)]
        return self.pick(able if able and self.chance(0.7) else self.users)

    def intent(self, verb, items):
        return Intent(self.user(verb, items), now=self.chance(0.25), confirm=self.chance(0.1),
                      dry_run=self.chance(0.08))

    @staticmethod
    def options(intent, **more):
        return query(now=intent.now, confirm=intent.confirm, dry_run=intent.dry_run, **more)

    def value(self, user, item):
        if item.kind == "env":
            earlier = ENVIRONMENTS[:ENVIRONMENTS.index(item.scope)]
            return dict(parent=self.pick(earlier) if earlier and self.chance(0.85) else None)
        marker = self.world.marker(user, item)
        if item.kind == "flagset":
            return {"$evaluators": {"staff": {"==": [{"var": "team"}, marker]}}}
        if item.kind == "flag":
            return self.flag(item, marker)
        if item.kind == "config" and self.chance(0.1):
            return "same"   # Equal values let a write change the source of a value, not its text.
        if item.kind == "config" and self.chance(0.3):
            other = self.pick(ENVIRONMENTS) + ":" if self.chance(0.3) else ""
            later = CONFIGS[CONFIGS.index(item.name) + 1:]
            if later:
                return "%s ${%s%s}" % (marker, other, self.pick(later))
        return marker + " " + INVALID if self.chance(0.08) else marker

    def flag(self, item, marker):
        present = self.world.state.view(item.scope).get(item)
        if present and self.chance(0.6):
            edit = self.pick((dict(state="DISABLED"), dict(state="ENABLED"),
                              dict(defaultVariant=self.pick(("on", "off"))),
                              dict(state="DISABLED", defaultVariant="off")))
            # The copy gets its own marker, except for a kill switch, which changes nothing else.
            if edit == dict(state="DISABLED") and key_of(item) in self.world.state.values:
                return present.definition | edit
            return present.definition | edit | dict(metadata=dict(note=marker))
        flag = dict(state=self.pick(("ENABLED", "ENABLED", "DISABLED")), defaultVariant="on",
                    variants=dict(on=True, off=False), metadata=dict(note=marker))
        later = FLAGS[FLAGS.index(item.name) + 1:]
        if later and self.chance(0.4):
            flag["prerequisites"] = [dict(flag=self.pick(later), variant="on")]
        if self.chance(0.3):
            flag["targeting"] = {"if": [{"$ref": "staff"}, "on", "off"]}
        return flag

    def changes(self, user, items, deletions=0.2):
        """The `changes` of a transaction, draft or rollout."""
        changes = []
        for item in items:
            change = dict(kind=item.kind, environment=item.scope, key=item.name)
            if item.kind == "env":
                change = dict(kind="environment", key=item.scope)
            elif item.kind == "flagset":
                del change["key"]
            changes.append(change | (dict(op="delete") if self.chance(deletions) else
                                     dict(value=self.value(user, item))))
        return changes

    def linking_changes(self, user, items):
        """Changes that mostly give the configs new dependencies: by a reference or a deletion."""
        changes = self.changes(user, items, 0)
        for item, change in zip(items, changes):
            later = CONFIGS[CONFIGS.index(item.name) + 1:] if item.kind == "config" else ()
            if later and self.chance(0.7):  # The last configs are the least likely to be guarded.
                change["value"] = "%s ${%s}" % (self.world.marker(user, item),
                                                self.pick(later[-2:]))
            elif item.kind == "config" and self.chance(0.3):
                del change["value"]
                change["op"] = "delete"
        return changes

    def pending(self, items, changes):
        """Maps the keys of the configs and flags that would change to their new text or None."""
        texts = {key_of(item): change.get("value") if item.kind == "config" or "op" in change
                 else json.dumps(change["value"])
                 for item, change in zip(items, changes) if item.kind in ("config", "flag")}
        return {key: text for key, text in texts.items()
                if text != self.world.state.values.get(key)}

    def write_dependency(self, items, changes):
        """Writes a key that an environment comes to read through the pending changes."""
        state = self.world.state
        after = state.staged(self.pending(items, changes))
        readers = [item._replace(scope=e) for item in items for e in ("stage", "prod")
                   if item.kind in ("config", "flag")]
        new = {key for item in readers for key in after.sources(item) - state.sources(item)}
        keys = sorted(new - set(map(key_of, items)))
        if not keys:
            return
        item = item_of(self.pick(keys))
        user = self.pick([user for user in self.users if user.may("put", item)])
        if item.kind == "config" and self.chance(0.25):
            self.etcd(user, "Put", dict(key=b64(key_of(item)), value=b64(self.value(user, item))))
        else:
            self.put(Intent(user), item)

    def guard(self):
        person = dict(PLAN, gates=[dict(person=self.pick((1, 1, 2)))])
        main = next(self.limits)
        fields = (("approvals", self.pick((1, 1, 2)), 0.1), ("author_may_approve", True, 0.2),
                  ("rollout", self.pick((True, PLAN, person, person)), 0.15), ("flags", False, 0.3),
                  ("max_deleted_percent", self.pick((10, 50)), 0.2),
                  ("refuse_raw", self.chance(0.5), 0.7),
                  ("environments", self.pick((["prod"], ["prod"], ["stage", "prod"])), 0.85))
        return {name: value for name, value, share in fields if self.chance(share) or name == main}

    def grants(self):
        grants = [(self.pick(ENVIRONMENTS), self.pick(("", "", "pay", "app", "pay/db/")),
                   self.pick(VERBS)) for _ in range(self.random.randint(2, 6))]
        if self.chance(0.4):
            grants += [(environment, "", "read") for environment in ENVIRONMENTS]
        return grants + [(scope, self.pick(("pay", "app")), self.pick(("read", "write", "write")))
                         for scope in ("secret", "service", "kv") if self.chance(0.7)]

    # Setup

    def add_user(self, user):
        grants, permissions = [], []
        for scope, prefix, verb in user.grants:
            if scope == "kv":
                permissions.append(dict(right="readwrite" if verb == "write" else "read",
                                        prefix="confman/kv/" + prefix))
            elif scope == "secret":
                grants.append(dict(namespace="team", prefix=prefix,
                                   verbs=["write" if verb == "write" else "reveal"]))
            elif scope == "service":
                grants.append(dict(services="default", prefix=prefix, verbs=["read", verb]))
            else:
                grants.append(dict(environment=scope, prefix=prefix, verbs=[verb]))
        if user.sessions:
            permissions.append(dict(right="readwrite", prefix="confman/session/"))
        if user is not self.root:
            self.world.as_root("PUT", "/v1/roles/" + user.name,
                               dict(grants=grants, permissions=permissions))
        self.world.as_root("PUT", "/v1/users/" + user.name, dict(roles=[user.name]))
        self.world.as_root("POST", f"/v1/users/{user.name}?action=password",
                           dict(password="long enough"))
        self.users.append(user)

    def set_up(self):
        """Besides the random users, there are a developer, a reviewer and an operator."""
        world, everywhere = self.world, [(e, "", "read") for e in ENVIRONMENTS]
        self.add_user(self.root)
        fixed = dict(developer=[(e, "", v) for e in ENVIRONMENTS[:2] for v in ("write", "admin")],
                     reviewer=[(e, "", "approve") for e in ENVIRONMENTS],
                     operator=[(e, "", "write") for e in ENVIRONMENTS])
        for name, grants in fixed.items():
            self.add_user(User(name, grants + everywhere))
        for number in range(6):
            self.add_user(User(f"user{number}", self.grants(), sessions=self.chance(0.6)))
        world.as_root("POST", "/v3/auth/enable", {})
        for user in self.users:
            world.tokens[user.name] = world.as_root("POST", "/v3/auth/authenticate", dict(
                name=user.name, password="long enough"))["token"]
        world.as_root("PUT", "/v1/secrets/first?namespace=team", dict(data=dict(a="b")))
        world.observe()
        items = [Item("env", e, "") for e in ENVIRONMENTS] + [Item("flagset", "default", "")]
        items += [Item(kind, "default", name) for kind in ("config", "flag")
                  for name in reversed(NAMES[kind])]
        for item in items + [self.item() for _ in range(6)]:
            self.put(Intent(self.root), item)
        for _ in range(3):
            self.change_guard()

    # Configs, flags and environments

    def put(self, intent, item):
        value = self.value(intent.user, item)
        if item.kind == "flagset":
            return self.http(intent, "POST", "/v1/txn" + self.options(intent), dict(changes=[
                dict(kind="flagset", environment=item.scope, value=value)]))
        body = dict(value=value, change_log=value) if item.kind == "config" else value
        return self.http(intent, "PUT", self.path(intent, item), body)

    def path(self, intent, item, **more):
        if item.kind == "env":
            return f"/v1/environments/{item.scope}" + self.options(intent, **more)
        return "/v1/%s/%s%s" % ("flags" if item.kind == "flag" else "config", item.name,
                                self.options(intent, environment=item.scope, **more))

    @operation(3)
    def change_guard(self):
        present = sorted(self.world.state.guards())
        if len(present) > 3:
            self.http(Intent(self.root), "DELETE", "/v1/guards/" + self.pick(present))
        user = self.root if self.chance(0.85) else self.user()
        name, guard = self.pick(GUARDS), self.guard()
        if "/" in name:
            guard.pop("flags", None)
        self.http(Intent(user), "PUT", "/v1/guards/" + name, guard)

    @operation(1)
    def change_schema(self):
        name = self.pick(PREFIXES[1:])
        intent = Intent(self.user("admin", [Item("schema", "", name)]))
        method, body = self.pick((("PUT", {"not": {"pattern": INVALID}}),) * 2 +
                                 (("DELETE", None),))
        if self.http(intent, method, "/v1/schemas/" + name, body).ok and body:
            item = Item("config", "default", self.pick([c for c in CONFIGS if c.startswith(name)]))
            intent = Intent(self.root)
            self.http(intent, "PUT", self.path(intent, item),
                      dict(value=self.world.marker(self.root, item) + " " + INVALID))

    @operation(14)
    def write(self):
        item = self.item("config", "config", "config", "flag", "flag", "env", "flagset")
        if self.chance(0.2):
            item = self.pick(self.guarded("rollout", "config"))
        self.put(self.intent("put", [item]), item)

    @operation(3)
    def delete(self):
        item = self.item("config", "config", "flag", "env")
        intent = self.intent("delete", [item])
        self.http(intent, "DELETE", self.path(intent, item, force=self.chance(0.3)))

    @operation(2)
    def switch_off(self):
        item = self.pick(self.guarded(self.pick(("approvals", "rollout")), "flag"))
        present = self.world.state.values.get(key_of(item))
        if present:
            intent = Intent(self.user("put", [item]))
            self.http(intent, "PUT", self.path(intent, item),
                      dict(json.loads(present), state="DISABLED"))

    @operation(2)
    def delete_many(self):
        items = self.guarded("max_deleted_percent", "config")
        items = [item for item in items if key_of(item) in self.world.state.values] or items
        intent = self.intent("delete", items)
        self.http(intent, "POST", "/v1/txn" + self.options(intent, force=True),
                  dict(changes=self.changes(intent.user, items, 1)))

    @operation(5)
    def transaction(self):
        items = self.items("config", "config", "config", "flag", "flagset")
        intent = self.intent("put", items)
        self.http(intent, "POST", "/v1/txn" + self.options(intent, force=self.chance(0.2)),
                  dict(changes=self.changes(intent.user, items, self.pick((0.1, 0.1, 1)))))

    @operation(3)
    def import_file(self):
        kind, environment = self.pick(("config", "config", "flag")), self.pick(ENVIRONMENTS)
        prefix = self.pick(PREFIXES) if kind == "config" else ""
        items = [Item(kind, environment, name) for name in NAMES[kind]
                 if name.startswith(prefix) and self.chance(0.5)]
        intent = self.intent("put", items)
        values = {i.name[len(prefix):]: self.value(intent.user, i) for i in items}
        self.http(intent, "POST", "/v1/import" + self.options(
            intent, environment=environment, replace=self.chance(0.4), prefix=prefix or False,
            format="json" if kind == "config" else "flags"),
            values if kind == "config" else dict(flags=values))

    @operation(0.4)
    def large_import(self):
        item = self.item("config")
        intent = Intent(self.user("put", [item]))
        filler = item.name + "-"
        values = {f"{filler}{n}": "x" for n in range(LARGE_CHANGES)}
        answer = self.http(intent, "POST", "/v1/import" + query(
            format="json", environment=item.scope, change_log="many"),
            values | {item.name: self.value(intent.user, item)})
        if answer.ok:
            intent.user = self.user("delete", [item])
            self.http(intent, "POST", "/v1/rollback", dict(undo=answer.json["revision"]))
            self.etcd(self.root, "DeleteRange", prefix_range(key_of(item) + "-"))

    @operation(3)
    def rollback(self):
        item = self.item()
        intent = self.intent("put", [item])
        scope = self.pick((dict(key=item.name), dict(prefix=""), dict(prefix=item.name[:4])))
        scope = dict(scope, kind=item.kind, environment=item.scope)
        self.http(intent, "POST", "/v1/rollback" + self.options(intent), dict(
            dict(everything=True) if self.chance(0.2) else scope, revision=self.past_revision()))

    def past_revision(self):
        return self.pick(self.revisions[-60:])

    @operation(3)
    def native_grpc(self):
        item, method = self.item("config"), self.pick(("Set", "Set", "Delete", "Get", "List"))
        user = self.user("put" if method in ("Set", "Delete") else "read", [item])
        fields = dict(environment=item.scope, key=item.name)
        if method == "Set":
            fields["value"] = self.value(user, item).encode()
        elif method == "List":
            fields = dict(environment=item.scope, prefix=self.pick(PREFIXES))
        if method in ("Get", "List"):
            fields["resolve"] = self.chance(0.5)
        request = getattr(grpc_client.pb, method + "Config" + "s" * (method == "List") + "Request")
        self.world.grpc(Intent(user), "/confman.v1.Configs/" + method, request(**fields))

    # Drafts and rollouts

    def mcp(self, intent, tool, **arguments):
        return self.http(intent, "POST", "/mcp", dict(
            jsonrpc="2.0", id=1, method="tools/call", params=dict(name=tool, arguments=arguments)))

    def propose(self, items):
        if len(self.drafts) >= DRAFTS_MAX:
            self.http(Intent(self.root), "DELETE", f"/v1/drafts/{self.drafts.pop(0).id}")
        user = self.user("propose", items)
        intent = Intent(user, records=DRAFTS if user.may_all("propose", items) else ())
        changes = (self.linking_changes(user, items) if self.chance(0.4) else
                   self.changes(user, items, 0.1))
        if self.chance(0.2):
            answer = self.mcp(intent, "propose_change", title="t", changes=changes)
        else:
            answer = self.http(intent, "POST", "/v1/drafts", dict(changes=changes))
        if not answer.ok:
            return None
        number = max(int(name[:16]) for name in self.world.state.below("confman/draft/"))
        self.drafts.append(Draft(number, user, items, changes))
        for _ in range(self.pick((0, 1, 2, 3, 4))):
            self.review(self.drafts[-1], "approve")
        return self.drafts[-1]

    @staticmethod
    def on_draft(user, draft, entitled):
        records = (f"confman/draft/{draft.id:016}", "confman/draft-due/")
        return Intent(user, records=records if entitled else ())

    def review(self, draft, action):
        verb = "propose" if action == "comment" else "approve"
        user = self.user(verb, draft.items)
        intent = self.on_draft(user, draft,
                               user.may_all(verb, draft.items) or user.may_review(draft.items) or
                               action == "reject" and user is draft.author)
        if self.http(intent, "POST", f"/v1/drafts/{draft.id}:{action}", dict(text="seen")).ok:
            draft.rejected |= action == "reject"
            if action == "approve":
                draft.approvers.setdefault(user, []).append(self.world.state)

    def publish(self, draft):
        user = self.user("publish", draft.items)
        intent = self.on_draft(user, draft, all(
            user.may("publish", i) or user.may("put", i) or user.may("delete", i)
            for i in draft.items))
        intent.draft = draft
        if self.chance(0.2):
            answer = self.mcp(intent, "publish_draft", id=draft.id)
        else:
            intent.now = self.chance(0.3)
            answer = self.http(intent, "POST",
                               f"/v1/drafts/{draft.id}:publish" + query(now=intent.now), {})
        assert not (answer.ok and draft.rejected), "a rejected draft was published"

    @operation(6)
    def draft(self):
        draft = self.propose(self.pick((
            *[self.few(self.guarded("approvals", "config", "flag"))] * 3, self.items(),
            [self.item("env", "flagset")])))
        if draft and self.chance(0.5):
            self.write_dependency(draft.items, draft.changes)
        if draft and self.chance(0.7):
            self.publish(draft)

    @operation(5)
    def older_draft(self):
        if not self.drafts:
            return
        draft = self.pick(self.drafts)
        action = self.pick(("approve", "reject", "comment", "publish", "publish", "edit", "delete"))
        if action == "publish":
            return self.publish(draft)
        if action not in ("edit", "delete"):
            return self.review(draft, action)
        user = self.pick((draft.author, self.user()))
        intent = self.on_draft(user, draft,
                               user is draft.author or user.may_review(draft.items))
        if action == "delete":
            if self.http(intent, "DELETE", f"/v1/drafts/{draft.id}").ok:
                self.drafts.remove(draft)
            return
        changes = self.changes(user, draft.items, 0.1)
        if self.http(intent, "PUT", f"/v1/drafts/{draft.id}", dict(changes=changes)).ok:
            draft.author, draft.changes, draft.approvers, draft.rejected = user, changes, {}, False

    @operation(6)
    def rollout(self):
        items = self.few(self.guarded("rollout", "config", "flag"))
        draft = self.propose(items) if self.chance(0.3) else None
        intent = Intent(self.user("put", items), draft=draft, records=(
            (f"confman/draft/{draft.id:016}",) if draft else ()))
        self.roll_out(intent, items,
                      draft.changes if draft else self.changes(intent.user, items, 0))

    @operation(3)
    def linking_rollout(self):
        items = [self.pick(self.guarded("rollout", "config"))]
        self.roll_out(Intent(self.root), items, self.linking_changes(self.root, items))

    @operation(1)
    def nested_rollout(self):
        """Rolls out below two guards with plans, of which only one has a gate."""
        plans = self.random.sample((PLAN, dict(PLAN, gates=[dict(person=1)])), 2)
        for name, plan in zip(("pay/", "pay/db/"), plans):
            self.http(Intent(self.root), "PUT", "/v1/guards/" + name,
                      dict(rollout=plan, environments=["prod"]))
        items = [Item("config", "prod", "pay/db/host")]
        self.roll_out(Intent(self.root), items, self.changes(self.root, items, 0))
        self.http(Intent(self.root), "DELETE", "/v1/guards/" + self.pick(("pay/", "pay/db/")))

    def roll_out(self, intent, items, changes):
        draft = intent.draft
        body = dict(draft=draft.id) if draft else dict(changes=changes)
        with contextlib.ExitStack() as stack:
            for environment in sorted({items[0].scope, "prod"}):
                stack.enter_context(contextlib.closing(self.world.subscribe(environment)))
            self.world.rolling_out = True
            answer = self.http(intent, "POST", "/v1/rollouts", body | PLAN)
            if not answer.ok and "in stages" in answer.text:
                answer = self.http(intent, "POST", "/v1/rollouts", dict(body, bake_s=3600))
            if not answer.ok and "plan" in answer.text:
                answer = self.http(intent, "POST", "/v1/rollouts", body)
            if answer.ok:
                self.world.rollout_records = tuple(key + "/state" for key in intent.records)
                self.world.staged = self.pending(items, changes)
                self.write_dependency(items, changes)
                self.steer(intent, items, f"/v1/rollouts/{answer.json['id']}")
            self.world.rolling_out, self.world.rollout_records = False, ()

    def steer(self, start, items, path):
        """Lets other requests and approvals happen, then completes or aborts the rollout."""
        for _ in range(self.pick((0, 0, 3))):
            self.step(without=("rollout", "linking_rollout", "nested_rollout", "change_guard",
                               "older_draft", "draft", "large_import"))
        self.world.staged, approvers = {}, set()
        for _ in range(self.pick((0, 1, 3, 4, 5))):
            user = self.user("approve", items)
            if self.http(Intent(user), "POST", path + ":approve", {}).ok:
                assert user.may_review(items), f"{user} has approved a wave"
                approvers.add(user)
        start.wave_approvers = approvers - {start.user}
        self.world.log.append(f"root: completes or aborts {path}")
        wait_until(lambda: self.advance(path), 20, "the rollout ends")
        self.world.check_writes(start)

    def advance(self, path):
        """Returns whether the rollout has ended."""
        status = self.world.as_root("GET", path)
        if status["state"] in ("done", "undone"):
            return True
        self.world.log[-1] = f"root: completes or aborts {path}\n      -> {status}"
        given = sum((entry["what"], entry["wave"]) == ("approved", status["wave"])
                    for entry in status["log"])
        stuck = status["wave"] < status["wave_count"] and any(
            gate.get("person", 0) > given for gate in status["gates"])
        stuck |= status["state"] == "held" and status.get("gate") not in ("person", "clients")
        if not stuck:   # `next` is refused if the rollout now violates a guard or is invalid
            answer = self.world.send(self.root, "POST", path + ":next", {})
            self.world.log[-1] += f"\n      next -> {answer.status} {answer.text[:300]}"
            stuck = not answer.ok and ("guard" in answer.text or "cannot be written" in answer.text)
        if stuck:
            self.world.send(self.root, "POST", path + ":abort", {})
        return False

    # etcd's API

    def etcd(self, user, method, fields):
        intent = Intent(user, raw=True)
        if self.chance(0.5):
            return self.http(intent, "POST", "/v3/kv/" + method.lower(), fields)
        return self.world.grpc(intent, "/etcdserverpb.KV/" + method,
                               json_format.ParseDict(fields, getattr(pb, method + "Request")()))

    def raw_request(self, user, key, value, prefix):
        """A put, a deletion or a range deletion, alone or in a branch of a transaction."""
        method, name, fields = self.pick((
            *[("Put", "request_put", dict(key=b64(key), value=b64(value)))] * 4,
            *[("DeleteRange", "request_delete_range", dict(key=b64(key)))] * 2,
            ("DeleteRange", "request_delete_range", prefix_range(prefix))))
        fields = dict(fields, prev_kv=self.chance(0.3))
        if self.chance(0.3):
            method, fields = "Txn", dict(success=[{name: fields}])
            if self.chance(0.5):
                never = dict(key=b64(key), target="VERSION", result="LESS", version=0)
                fields = dict(compare=[never], failure=[dict(request_txn=fields)])
        self.etcd(user, method, fields)

    @operation(6)
    def raw_write(self):
        item = self.item("config", "config", "config", "flag", "env", "flagset")
        if self.chance(0.3):
            item = self.pick(self.guarded("refuse_raw", "config", "flag"))
        user = self.user(self.pick(("put", "put", "override")), [item])
        value, key = self.value(user, item), key_of(item)
        self.raw_request(user, key, value if item.kind == "config" else json.dumps(value), key[:-2])

    @operation(4)
    def raw_write_of_record(self):
        prefix = "confman/" + self.pick(RECORDS)
        present = [key for key in self.world.state.values if key.startswith(prefix)]
        # The number of draws does not depend on the records, some of which have random names.
        key = [*present, prefix + "1"][int(self.random.random() * (len(present) + 0.2))]
        self.raw_request(self.pick(self.users[1:]), key, json.dumps({FORGED: True}), prefix)

    @operation(3)
    def raw_read(self):
        item = self.item("config", "flag", "kv", "service")
        prefix = self.pick((key_of(item), key_of(item), "confman/" + self.pick(RECORDS),
                            "confman/log/config/" + item.scope, "confman/"))
        fields = prefix_range(prefix)
        self.etcd(self.user("read", [item]), *self.pick((
            ("Range", fields), ("Txn", dict(success=[dict(request_range=fields)])))))

    @operation(0.5)
    def plain_key(self):
        item = self.item("config", "kv")
        user, method = self.user("put", [item]), self.pick(("GET", "PUT", "DELETE"))
        self.http(Intent(user), method, "/v1/keys/" + key_of(item),
                  self.world.marker(user, item) if method == "PUT" else None)

    # Secrets, services and Consul's keys

    @operation(2)
    def secret(self):
        item = self.item("secret")
        user = self.user("put", [item])
        api, path = self.pick((("rest", f"/v1/secrets/{item.name}?namespace=team"),
                               ("vault", "/v1/team/data/" + item.name)))
        method = self.pick(("PUT", "PUT", "GET", "GET", "DELETE"))
        body = dict(data=dict(a=self.world.marker(user, item))) if method == "PUT" else None
        self.http(Intent(user), method, path, body, api)

    @operation(4)
    def service(self):
        item = self.item("service")
        user, name, number = self.user("put", [item]), item.name, self.pick(("i1", "i2"))
        meta = dict(note=self.world.marker(user, item))
        eureka = dict(instanceId=number, hostName="localhost", app=name, ipAddr="127.0.0.1",
                      metadata=meta, dataCenterInfo=dict(name="MyOwn"),
                      leaseInfo=dict(durationInSecs=86400))
        self.http(Intent(user), *self.pick((
            ("POST", "/v1/register",
             dict(service=name, id=number, port=80, ttl_s=86400, metadata=meta)),
            ("POST", "/v1/deregister", dict(instance_id=f"default/{name}/127.0.0.1/{number}")),
            ("PUT", "/v1/agent/service/register", dict(Name=name, ID=number, Meta=meta), "consul"),
            ("PUT", "/v1/agent/service/deregister/" + number, None, "consul"),
            ("PUT", "/v1/catalog/register", dict(Node="far", Address="127.0.0.2", Service=dict(
                Service=name, ID=number, Meta=meta)), "consul"),
            ("PUT", "/v1/catalog/deregister", dict(Node="far"), "consul"),
            ("POST", "/eureka/apps/" + name, dict(instance=eureka)),
            ("DELETE", f"/eureka/apps/{name}/{number}"))))

    @operation(3)
    def consul_key(self):
        item = self.item("kv")
        user, path = self.user("put", [item]), "/v1/kv/" + item.name
        value = self.world.marker(user, item)
        session = self.pick(self.sessions or [(None, "none")])[1]
        self.http(Intent(user, records=("confman/kv-lock/",)), *self.pick((
            ("PUT", path, value), ("PUT", f"{path}?acquire={session}", value),
            ("DELETE", path, None), ("DELETE", "/v1/kv/?recurse", None),
            ("PUT", "/v1/txn", [dict(KV=dict(Verb="set", Key=item.name, Value=b64(value))),
                                dict(KV=dict(Verb="get-tree", Key=""))]))), api="consul")

    @operation(2)
    def consul_session(self):
        user = self.user()
        if len(self.sessions) < 3:
            intent = Intent(user, records=("confman/session/",) if user.sessions else ())
            answer = self.http(intent, "PUT", "/v1/session/create", dict(LockDelay="0s"), "consul")
            if answer.ok:
                self.sessions.append((user, answer.json["ID"]))
            return
        owner, session = self.pick(self.sessions)
        user = self.pick((user, owner))
        intent = Intent(user, records=("confman/session/" + session, "confman/kv")
                        if user is owner else ())
        self.http(intent, "PUT", "/v1/session/destroy/" + session, api="consul")
        if "confman/session/" + session not in self.world.state.values:
            self.sessions.remove((owner, session))
            wait_until(lambda: self.released(intent, session), 20, "the locks are released")

    def released(self, intent, session):
        """The server releases the locks of a session after it has destroyed the session."""
        self.world.check_writes(intent)
        return not any(session in text
                       for text in self.world.state.below("confman/kv-about/").values())

    # Reads

    @operation(16)
    def read(self):
        config, other = self.item("config"), self.pick(ENVIRONMENTS)
        key, flag, prefix = config.name, self.pick(FLAGS), self.pick(PREFIXES)
        where, past = "environment=" + config.scope, self.past_revision()
        draft = self.pick(self.drafts).id if self.drafts else 1
        service = self.pick(NAMES["service"])
        gets = (f"/v1/config/{key}?{where}", f"/v1/config/{key}?resolve=true&{where}",
                f"/v1/config/{key}?revision={past}&resolve=true&{where}",
                f"/v1/config?prefix={prefix}&{where}", f"/v1/history/{key}?{where}",
                f"/v1/config?prefix={prefix}&resolve=true&{where}",
                f"/v1/diff?prefix={prefix}&own=false&{where}&to_environment={other}",
                f"/v1/diff?key={key}&from={past}&own=false&{where}",
                f"/v1/export?format=json&own=false&prefix={prefix}&{where}",
                f"/v1/export?format=env&prefix={prefix}&{where}",
                f"/spring/{key[:3]}/{config.scope}", "/v1/timeline?limit=10", "/v1/drafts",
                f"/v1/drafts/{draft}", "/v1/rollouts?limit=3", f"/v1/flags?{where}",
                f"/v1/flags/{flag}?{where}", f"/v1/flags/{flag}?history=true&{where}",
                "/v1/services/" + service, "/sd/prometheus", "/eureka/apps")
        posts = (f"/ofrep/v1/evaluate/flags?{where}", f"/ofrep/v1/evaluate/flags/{flag}?{where}",
                 f"/v1/flags/{flag}:explain?{where}")
        consul = ("kv/?recurse", "kv/" + self.pick(NAMES["kv"]), "agent/services",
                  "health/service/" + service, "catalog/node/far")
        self.http(Intent(self.pick(self.users[4:]), dry_run=True), *self.pick((
            *(("GET", path) for path in gets), *(("POST", path, {}) for path in posts),
            *(("GET", "/v1/" + path, None, "consul") for path in consul))))

    @operation(2)
    def mcp_read(self):
        item = self.item("config")
        where = dict(environment=item.scope)
        tool, arguments = self.pick((
            ("find_configs", where), ("read_config", dict(where, key=item.name)),
            ("config_history", dict(where, key=item.name)), ("find_flags", where),
            ("explain_flag", dict(where, name=self.pick(FLAGS))), ("list_drafts", {})))
        self.mcp(Intent(self.user("read", [item]), dry_run=True), tool, **arguments)
