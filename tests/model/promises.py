"""What must hold after every step. Each promise compares the server with `world.m`."""
import base64
import re
from typing import Any, Callable, NamedTuple

from lib.pki import Openssl
from model.state import APPS, SCHEMAS, Flag, State, is_flag
from model.world import FIRST_SECRETS, Violation, World, difference, expect_equal, user_name


class Outcome(NamedTuple):
    accepted: bool
    before: State
    passing: State      # after the step, before the server has reacted to the applications
    keys: dict          # the revision of each stored key, before the step and after it
    new_keys: dict


class Promise(NamedTuple):
    check: Callable[[World, Outcome], None]
    reads: Callable[[State, dict], Any] | None


PROMISES: list[Promise] = []
# In the background, the server notes what a rollout's clients do, and deletes dead tokens.
BACKGROUND_KEYS = ("confman/rollout-state/", "confman/token/")
WHO_CAN = (("read", "prod", "shop/cache/ttl"), ("approve", "prod", "shop/cache/ttl"),
           ("put", "dev", "shop/cache/ttl"), ("read", "default", "misc/cache/ttl"),
           ("read", "prod", "misc/cache/ttl"), ("put", "prod", "misc/cache/ttl"),
           ("read", "dev", "misc/cache/ttl"), ("read", "qa", "misc/cache/ttl"),
           ("reveal", "secret", "shop/dev/db"), ("reveal", "secret", "shop/prod/db"),
           ("reveal", "secret", "secret/misc/db"))


def promise(reads=None):
    """Adds a check. If it has `reads`, a function of the state and the stored keys, it runs only
    when the result of that has changed."""
    def add(check):
        PROMISES.append(Promise(check, reads))
        return check
    return add


def stored(*parts, prefixes):
    """For a promise about these attributes of the state, which the server keeps in these keys."""
    prefixes = tuple("confman/" + prefix for prefix in prefixes)
    return lambda m, keys: ([repr(getattr(m, part)) for part in parts],
                            {key: keys[key] for key in keys if key.startswith(prefixes)})


def read_keys(world):
    """Returns the store's revision, and that of each key."""
    found = world.rest.post("/v3/kv/range", dict(key="AA==", range_end="AA==", keys_only=True),
                            headers=dict(authorization=world.tokens["root"]))
    return int(found["header"]["revision"]), {
        base64.b64decode(kv["key"]).decode("latin-1"): kv["mod_revision"] for kv in found["kvs"]}


def list_configs(world, query):
    items, token = [], ""
    while token is not None:
        page = world.root.get(f"config?{query}&page_size=1000&page_token={token}")
        items, token = items + page["items"], page.get("next_page_token") or None
    return items


# ---- A change is whole or absent, and changes only what it names. ----

@promise()
def a_refusal_writes_nothing(world, step):
    changed = {key for key, _ in step.keys.items() ^ step.new_keys.items()
               if not key.startswith(BACKGROUND_KEYS)}
    expect_equal("a refusal has written keys", changed if not step.accepted else set(), set())


@promise(stored("rollout", prefixes=["rollout"]))
def a_rollout_stays_in_its_first_wave(world, step):
    world.converge("the waves of the active rollouts", lambda: [
        rollout["wave"] for rollout in world.root.get("rollouts?state=active")["items"]],
        [1] if world.m.rollout else [])


@promise(stored("values", prefixes=["config/", "flag/"]))
def configs_and_flags_are_as_written(world, step):
    found = {}
    for env in {key.split("/")[2] for key in step.new_keys
                if key.startswith(("confman/config/", "confman/flag/"))}:
        for item in list_configs(world, f"own=true&environment={env}"):
            found[env, item["key"]] = item["value"]
        for item in world.root.get(f"flags?own=true&environment={env}")["flags"]:
            flag = item["definition"]
            found[env, item["name"]] = Flag(flag.get("percentage", 0), flag.get("target_users", ()),
                                            flag.get("kill", False),
                                            flag.get("metadata", {}).get("public", False),
                                            not (flag.get("kill") or flag.get("enabled", True)))
    expect_equal("the stored values", found, world.m.values)


@promise(stored("secrets", prefixes=["secret/"]))
def secrets_are_as_written(world, step):
    for name in FIRST_SECRETS:
        versions = world.m.secrets.get(name, (None,))
        answer = world.root.ask("GET", "secrets/{1}?namespace={0}".format(*name.split("/", 1)))
        found = (answer.json["version"], answer.json["data"]) if answer.status == 200 else None
        expect_equal("the stored secret", found, versions[-1] and (len(versions), versions[-1]))


@promise(stored("schemas", "guards", "approvals", "parents",
                prefixes=["schema/", "guard/", "project/", "env/"]))
def settings_are_as_written(world, step):
    m, get = world.m, world.root.get
    expect_equal("the schemas", {item["key"]: get("schemas/" + item["key"])["schema"]
                                 for item in get("schemas")["items"]},
                 {name: SCHEMAS[schema][0] for name, schema in m.schemas.items()})
    expect_equal("the guards", {item["key"]: item["guard"] for item in get("guards")["items"]
                                if not item["key"].startswith("project:")}, m.guards)
    project = get("projects/shop")
    expect_equal("the review", (project["review"], project["approvals"]), (["prod"], m.approvals))
    expect_equal("the parents", {e["name"]: e["parent"] for e in get("environments")["items"]},
                 m.parents)


@promise(stored("stored_settings", prefixes=["setting/"]))
def stored_settings_are_in_use(world, step):
    expect_equal("the stored settings",
                 {item["name"]: value["value"] for item in world.root.get("settings")["settings"]
                  for value in item["values"] if value["source"] == "cluster"},
                 world.m.stored_settings)


@promise()
def users_and_quotas_are_as_written(world, step):
    m, get = world.m, world.root.get
    expect_equal("the users", {user["name"]: (set(user["roles"]), user.get("disabled", False))
                               for user in get("users")["users"]},
                 {user_name(who): (user.roles, user.disabled) for who, user in m.users.items()})
    expect_equal("the quotas", {q["prefix"]: (q["max_keys"], q["max_bytes"], q["keys"])
                                for q in get("quotas")["quotas"]},
                 {prefix: (q.get("max_keys", 0), q.get("max_bytes", 0), m.usage(prefix))
                  for prefix, q in m.quotas.items()})


@promise(stored("drafts", prefixes=["draft"]))
def drafts_have_their_states(world, step):
    world.converge("the drafts' states", lambda: {
        draft["id"]: draft["state"] for draft in world.root.get("drafts?page_size=1000")["items"]},
        {world.drafts[name]: draft.state for name, draft in world.m.drafts.items()})
    world.converge("the unreviewed emergencies", lambda: {
        draft["id"] for draft in world.root.get("drafts?state=unreviewed")["items"]},
        {world.drafts[name] for name, draft in world.m.drafts.items() if draft.unreviewed})


# ---- Revoked stays revoked. ----

@promise(stored("users", prefixes=["account/", "disabled/", "revoked/", "token/"]))
def revoked_credentials_fail(world, step):
    for who, api, token in world.revoked[-12:]:
        answers = [world.vault.ask("GET", "auth/token/lookup-self", token=token)]
        if api == "rest":
            answers += [world.rest.ask("GET", "me", token=token),
                        world.rest.ask("POST", "/v3/lease/leases", {},
                                       headers=dict(authorization=token))]
        if any(answer.status == 200 for answer in answers):
            raise Violation("a revoked credential works", (who, api, [a.status for a in answers]))
    expect_equal("which keys expire", {
        key["user"]: "expires_at_ms" in key for key in world.root.get("projects/shop")["keys"]
        if key["role"] != "public"},
        {user_name(who): user.expires for who, user in world.m.users.items() if "shop--" in who})


@promise(stored("ca_grants", "certificates", prefixes=["pki/"]))
def only_granted_certificates_exist_and_the_crl_has_the_revoked(world, step):
    """The model has only certificates whose names were in the grant of their time."""
    m, get = world.m, world.root.get
    expect_equal("the CA's grants", {(grant["project"], grant["environment"]): grant["names"]
                                     for grant in get("pki/internal")["grants"]},
                 {place: names for place, names in m.ca_grants.items() if names})
    expect_equal("the certificates",
                 {c["serial"]: (c["project"], c["environment"], c["names"], "revoked_at" in c)
                  for c in get("certificates")["certificates"]},
                 {world.serials[label]: one for label, one in m.certificates.items()})
    crl = Openssl.run("crl", "-noout", "-text",
                      text=world.rest.expect(200, "GET", "pki/internal/crl").text)
    expect_equal("the CRL", set(re.findall(r"serial number: (\w+)", crl.lower())),
                 {world.serials[label] for label, one in m.certificates.items() if one.revoked})


# ---- What confman reports is true. ----

@promise(lambda m, keys: (m.users, m.grants, m.denies, m.guards, m.previews,
                          [m.source(env, name) for _, env, name in WHO_CAN]))
def who_can_is_true(world, step):
    m = world.m
    for verb, env, name in WHO_CAN:
        where = (f"kind=config&environment={env}&resource={name}" if env != "secret" else
                 "kind=secret&namespace={}&resource={}".format(*name.split("/", 1)))
        subjects = world.root.get(f"who-can?verb={verb}&{where}")["subjects"]
        found = {one["name"] for one in subjects if one["allowed"] and one["type"] != "token"}
        place = verb == "read" and m.source(env, name) or env
        expected = {user_name(who) for who in m.users
                    if m.may(who, dict(put="write", reveal="read").get(verb, verb), place, name) and
                    (verb != "put" or who == "root" or not m.approvals_for(env, name))}
        expect_equal("who-can", {f"{verb} {name} in {env}": found},
                     {f"{verb} {name} in {env}": expected})


def expected_state(world, app):
    running = world.apps[app]
    if app.kind == "reload":
        is_current = running.first == running.form_of(world.m.view(app))
        return "running" if is_current else "needs_restart"
    return "failed" if world.m.is_refused_by(app) else "running"


def reported_states(world):
    return {item["client"]: subscription["state"]
            for item in world.root.get("deliveries")["clients"] if item["connected"]
            for subscription in item["subscriptions"] if "prefix" in subscription}


@promise()
def deliveries_are_true(world, step):
    """An SDK must have its values at the moment that it is listed as running. A program under
    `confman run` may be behind, and prints its values a little after its start."""
    states = {}

    def states_of_sdks():
        states.update(reported_states(world))
        return {app.name: states.get(app.name) for app in world.apps if app.kind == "sdk"}
    world.converge("the deliveries", states_of_sdks, {
        app.name: expected_state(world, app) for app in world.apps if app.kind == "sdk"})
    for app, running in world.apps.items():
        if states.get(app.name) == "running":
            what, view = "what is listed as running", {app.name: running.form_of(world.m.view(app))}
            if app.kind == "restart":
                world.converge(what, lambda: {app.name: running.seen[-1]}, view)
            else:
                configs = running.seen[-1] if app.kind == "sdk" else running.first
                expect_equal(what, {app.name: configs}, view)


@promise(lambda m, keys: (repr(m.values), repr(m.rollout)))
def deliveries_name_the_value_that_runs(world, step):
    """web-1 is a canary and may refuse a size, so it can differ from web-2 in both ways."""
    clients = world.root.get("deliveries?environment=prod&key=shop/size")["clients"]
    apps = [app for app in APPS if (app.area, app.env) == ("shop", "prod")]
    found = {client["client"]: value["runs"].get("value") for client in clients
             for one in client["subscriptions"] for value in one.get("values", ())}
    expect_equal("the size that deliveries names", found,
                 {app.name: world.apps[app].seen[-1].get("size") for app in apps})


# ---- What is accepted works. ----

@promise()
def applications_see_only_whole_changes(world, step):
    for app, running in world.apps.items():
        running.allowed += [running.form_of(m.view(app)) for m in (step.passing, world.m)]
        while len(running.seen) > 1:
            configs = running.seen[1]
            while running.allowed and difference(configs, running.allowed[0]):
                del running.allowed[0]
            if not running.allowed:
                raise Violation("an application ran a state that it must not", (app.name, configs))
            del running.seen[0]


@promise(stored("values", prefixes=["flag/"]))
def applications_evaluate_their_flags(world, step):
    for app in APPS:
        if app.kind == "sdk" and app in world.apps:
            cases = [(f"{app.area}.{name}", user) for name in ("cart", "sale")
                     for user in ("ann", "bob")]
            flags = world.apps[app].flags
            world.converge(
                "the flags of an application",
                lambda: {(app.name, *case): flags.enabled(case[0], dict(targetingKey=case[1]))
                         for case in cases},
                {(app.name, name, user): (world.m.effective(app.env, name) or Flag()).serves(user)
                 for name, user in cases})


@promise(stored("values", "secrets", "parents", prefixes=["config/", "secret/"]))
def every_environment_loads(world, step):
    """The server resolves all configs as the model does, also where no application runs."""
    m = world.m
    for env in m.parents:
        prefix = "" if env in ("dev", "prod") else "misc/"
        items = list_configs(world, f"resolve=true&environment={env}&prefix={prefix}")
        expect_equal("the resolved configs",
                     {(env, item["key"]): item.get("unresolved", item["value"]) for item in items},
                     {(env, name): m.resolve(env, name) for name in m.names(env)
                      if name.startswith(prefix) and not is_flag(name)})


@promise(stored("previews", "values", "secrets", "users",
                prefixes=["env-own/", "config/", "secret/"]))
def previews_load_what_their_parent_does(world, step):
    m = world.m
    listed = world.root.get("projects/shop/environments")["environments"]
    expect_equal("the previews", {e["name"]: (e["parent"], e["personal"], e["created_by"])
                                  for e in listed if e["own"]},
                 {name: ("dev", one.personal, user_name(one.creator))
                  for name, one in m.previews.items()})
    for name in m.previews:
        items = list_configs(world, f"resolve=true&environment=shop.{name}&prefix=shop/")
        expect_equal("the configs of a preview",
                     {item["key"]: item.get("unresolved", item["value"]) for item in items},
                     {key: m.resolve("dev", key) for key in m.names("dev")
                      if key.startswith("shop/")})


@promise(lambda m, keys: (m.users, m.grants, repr(m.values), repr(m.drafts)))
def the_timeline_shows_only_what_may_be_read(world, step):
    """It asks for one user at a time, because most steps give it a reason to run."""
    m = world.m
    users = sorted(who for who in m.users if who in world.tokens)
    who = users[len(step.new_keys) % len(users)]
    page = world.rest.ask("GET", "timeline?kind=config,flag,draft,rollout&limit=8",
                          token=world.tokens[who])
    changes = [c for item in page.json.get("items", ()) for c in item["changes"]]
    shown = {(c["environment"], name) for c in changes if c.get("environment") in m.parents
             for name in (c["about"].split(" and ")[0].split(", ") if c["kind"] == "draft" else
                          [c["name"]]) if name.startswith(("shop/", "shop.", "misc/", "misc."))}
    known = {(env, name) for env, name in shown if m.source(env, name)}
    expect_equal(f"what the timeline shows {who} without a permission",
                 {(env, name) for env, name in known if not m.may(who, "read", env, name)}, set())
