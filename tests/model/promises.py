"""What must hold after every step. Each promise compares the server with `world.m`. It reads as
a user whose role allows that, and as root only what no other role may read."""
import re
import urllib.parse
from typing import Any, Callable, NamedTuple

from lib.pki import Openssl
from model.state import APPS, AREAS, PROJECT_ENVIRONMENTS, PROJECTS, SCHEMAS, Flag, State, area_of
from model.world import (FIRST_SECRETS, Violation, World, expect_equal, is_equal, store_key,
                         user_name)


class Outcome(NamedTuple):
    accepted: bool
    passing: State      # after the step, before the server has reacted to the applications
    keys: dict          # the revision of each stored key, before the step and after it
    new_keys: dict


class Promise(NamedTuple):
    check: Callable[..., None]
    reads: Callable[..., Any] | None
    prefixes: tuple[str, ...]
    areas: tuple[str, ...]


PROMISES: list[Promise] = []
WHO_CAN = (("read", "prod", "shop/cache/ttl"), ("approve", "prod", "shop/cache/ttl"),
           ("put", "dev", "shop/cache/ttl"), ("read", "default", "misc/cache/ttl"),
           ("read", "prod", "misc/cache/ttl"), ("put", "prod", "misc/cache/ttl"),
           ("read", "dev", "misc/cache/ttl"), ("read", "qa", "misc/cache/ttl"),
           ("reveal", "secret", "shop/dev/db"), ("reveal", "secret", "shop/prod/db"),
           ("reveal", "secret", "secret/misc/db"))


def promise(reads=None, keys=(), areas=()):
    """Adds a check. If it has `reads`, a function of the state, it runs only when the result of
    that has changed, or a stored key below one of `keys`. With `areas`, both also take an area."""
    def add(check):
        PROMISES.append(Promise(check, reads, tuple("confman/" + key for key in keys), areas))
        return check
    return add


def check_promises(world: World, step: Outcome, checked: dict) -> None:
    """`checked` remembers what each promise has read."""
    touched = {key for key, _ in step.keys.items() ^ step.new_keys.items()}
    for one in PROMISES:
        keys = " ".join(key for key in touched if key.startswith(one.prefixes))
        every: list[tuple[str, ...]] = [(area,) for area in one.areas] or [()]
        due = []
        for area in every:
            reads = one.reads and [one.reads(world.m, *area)]
            if not reads or reads != checked.get((one, area)) or area and (
                    f"/{area[0]}/" in keys or f"/{area[0]}." in keys):
                due.append(area)
            checked[one, area] = reads
        for area in due or every * bool(keys):
            one.check(world, step, *area)


def configs_of(m, area):
    return {key: value for key, value in m.values.items() if key[1].startswith(area + "/")}


def flags_of(m, area):
    return {key: value for key, value in m.values.items() if key[1].startswith(area + ".")}


def secrets_of(m, area):
    prefix = area + "/" if area in PROJECTS else "secret/"
    return {name: m.secrets.get(name, (None,)) for name in FIRST_SECRETS if name.startswith(prefix)}


def drafts_of(m, area):
    return {name: (draft.state, draft.unreviewed) for name, draft in m.drafts.items()
            if area_of(next(iter(draft.writes))[1]) == area}


def rollout_of(m, area):
    return m.rollout if m.rollout and area_of(next(iter(m.rollout.writes))[1]) == area else None


def list_configs(client, query):
    items, token = [], ""
    while token is not None:
        page = client.get(f"config?{query}&page_size=1000&page_token={token}")
        items, token = items + page["items"], page.get("next_page_token") or None
    return items


def stored_environments(step, kind, prefix):
    return sorted({key.split("/")[2] for key in step.new_keys if key.startswith(f"confman/{kind}/")
                   and key.split("/", 3)[3].startswith(prefix)})


# ---- A change is whole or absent, and changes only what it names. ----

@promise()
def a_refusal_writes_nothing(world, step):
    if not step.accepted:
        expect_equal("a refusal has written keys", world.written_since(step.keys, step.new_keys),
                     set())


@promise(rollout_of, keys=["rollout"], areas=AREAS)
def a_rollout_stays_in_its_first_wave(world, step, area):
    other = world.m.rollout and not rollout_of(world.m, area) and world.rollout
    world.converge("the waves of the active rollouts", lambda: [
        rollout["wave"] for rollout in world.reader(area).get("rollouts?state=active")["items"]
        if rollout["id"] != other], [1] if rollout_of(world.m, area) else [])


@promise(lambda m: set(m.values), keys=["config/", "flag/"])
def nothing_else_is_stored(world, step):
    found = {key for key in step.new_keys if key.startswith(("confman/config/", "confman/flag/"))}
    expect_equal("the keys that only one side has",
                 found ^ {store_key(*key) for key in world.m.values}, set())


@promise(configs_of, keys=["config/"], areas=AREAS)
def configs_are_as_written(world, step, area):
    found = {(env, item["key"]): item["value"]
             for env in stored_environments(step, "config", area + "/") for item in list_configs(
                 world.reader(area, env), f"own=true&environment={env}&prefix={area}/")}
    expect_equal("the stored configs", found, configs_of(world.m, area))


@promise(flags_of, keys=["flag/"], areas=AREAS)
def flags_are_as_written(world, step, area):
    found = {}
    for env in stored_environments(step, "flag", area + "."):
        for item in world.reader(area, env).get(
                f"flags?own=true&environment={env}&prefix={area}.")["flags"]:
            flag = item["definition"]
            found[env, item["name"]] = Flag(
                flag.get("percentage", 0), flag.get("target_users", ()), flag.get("kill", False),
                flag.get("metadata", {}).get("public", False),
                not (flag.get("kill") or flag.get("enabled", True)), flag.get("description", ""))
    expect_equal("the stored flags", found, {key: flag._replace(has_enabled=False)
                                             for key, flag in flags_of(world.m, area).items()})


@promise(secrets_of, keys=["secret/"], areas=AREAS)
def secrets_are_as_written(world, step, area):
    for name, versions in secrets_of(world.m, area).items():
        client = world.one_who(lambda who: world.m.may(who, "read", "secret", name))
        answer = client.expect((200, 404), "GET",
                               "secrets/{1}?namespace={0}".format(*name.split("/", 1)))
        found = (answer.json["version"], answer.json["data"]) if answer.status == 200 else None
        expect_equal("the stored secret", found, versions[-1] and (len(versions), versions[-1]))


@promise(lambda m, area: {name: m.schemas[name] for name in m.schemas if area_of(name) == area},
         keys=["schema/"], areas=AREAS)
def schemas_are_as_written(world, step, area):
    names = {key.removeprefix("confman/schema/") for key in step.new_keys
             if key.startswith(f"confman/schema/{area}/")}
    expect_equal("the schemas",
                 {name: world.reader(area).get("schemas/" + urllib.parse.quote(name))["schema"]
                  for name in sorted(names)},
                 {name: SCHEMAS[schema][0] for name, schema in world.m.schemas.items()
                  if area_of(name) == area})


@promise(lambda m: (m.guards, m.approvals, m.parents), keys=["guard/", "project/", "env/"])
def settings_are_as_written(world, step):
    m = world.m
    expect_equal("the guards", {item["key"]: item["guard"]
                                for item in world.root.get("guards")["items"]
                                if not item["key"].startswith("project:")}, m.guards)
    project = world.reader("shop").get("projects/shop")
    expect_equal("the review", (project["review"], project["approvals"]), (["prod"], m.approvals))
    expect_equal("the parents", {e["name"]: e["parent"] for e in world.one_who(
        lambda who: who == "tool").get("environments")["items"]}, m.parents)


@promise(lambda m: m.stored_settings, keys=["setting/"])
def stored_settings_are_in_use(world, step):
    expect_equal("the stored settings",
                 {item["name"]: value["value"] for item in world.root.get("settings")["settings"]
                  for value in item["values"] if value["source"] == "cluster"},
                 world.m.stored_settings)


@promise(lambda m: m.users, keys=["account/", "disabled/"])
def users_are_as_written(world, step):
    expect_equal("the users", {user["name"]: (set(user["roles"]), user.get("disabled", False))
                               for user in world.root.get("users")["users"]},
                 {user_name(who): (user.roles, user.disabled)
                  for who, user in world.m.users.items()})


@promise()
def a_user_has_its_roles(world, step):
    """Roles are not among the stored keys, so each step asks one user."""
    users = [who for who in world.m.users if who != "root" and not world.m.users[who].disabled]
    who = users[world.n_steps % len(users)]
    roles = world.rest.get("me", token=world.tokens[who])["roles"]
    expect_equal("the roles", {who: {role["name"] for role in roles}},
                 {who: world.m.users[who].roles})


@promise(lambda m: (m.quotas, [m.usage(prefix) for prefix in m.quotas]), keys=["quota", "limit"])
def quotas_are_as_written(world, step):
    m = world.m
    expect_equal("the quotas", {q["prefix"]: (q["max_keys"], q["max_bytes"], q["keys"])
                                for q in world.root.get("quotas")["quotas"]},
                 {prefix: (q.get("max_keys", 0), q.get("max_bytes", 0), m.usage(prefix))
                  for prefix, q in m.quotas.items()})


@promise(drafts_of, keys=["draft"], areas=AREAS)
def drafts_have_their_states(world, step, area):
    own = {world.drafts[name]: state for name, state in drafts_of(world.m, area).items()}
    others = set(world.drafts.values()) - own.keys()
    world.converge("the drafts' states", lambda: {
        draft["id"]: (draft["state"], draft.get("emergency") == "unreviewed")
        for draft in world.reader(area).get("drafts?page_size=1000")["items"]
        if draft["id"] not in others}, own)
    if area in PROJECTS:
        expect_equal("the unreviewed emergencies", {
            draft["id"] for draft in world.reader(area).get("drafts?state=unreviewed")["items"]
        } - others, {number for number, (_, unreviewed) in own.items() if unreviewed})


# ---- Revoked stays revoked. ----

@promise(lambda m: m.users, keys=["account/", "disabled/", "revoked/", "token/"])
def revoked_credentials_fail(world, step):
    for who, api, token in world.revoked[-12:]:
        answers = [world.vault.ask("GET", "auth/token/lookup-self", token=token)]
        if api == "rest":
            answers += [world.rest.ask("GET", "me", token=token),
                        world.rest.ask("POST", "/v3/lease/leases", {},
                                       headers=dict(authorization=token))]
        if any(answer.status == 200 for answer in answers):
            raise Violation("a revoked credential works", (who, api, [a.status for a in answers]))
    owner = world.one_who(lambda who: "owner@shop" in world.m.roles(who))
    expect_equal("which keys expire", {
        key["user"]: "expires_at_ms" in key for key in owner.get("projects/shop")["keys"]
        if key["role"] != "public"},
        {user_name(who): user.expires for who, user in world.m.users.items() if "shop--" in who})


@promise(lambda m: (m.ca_grants, m.certificates), keys=["pki/"])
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

def access_to(m, area):
    users = m.users if area in PROJECTS else {
        who: m.roles(who) & {"ops", "oncall"} for who in ("oscar", "rita")}
    return (users, m.grants, m.denies, m.guards, area in PROJECTS and m.previews,
            [m.source(env, name) for _, env, name in WHO_CAN if area in name])


@promise(access_to, areas=("shop", "misc"))
def who_can_is_true(world, step, area):
    m = world.m
    asker = world.one_who(lambda who: m.roles(who) & {"auditor@" + area, "owner@" + area})
    for verb, env, name in (question for question in WHO_CAN if area in question[2]):
        where = (f"kind=config&environment={env}&resource={name}" if env != "secret" else
                 "kind=secret&namespace={}&resource={}".format(*name.split("/", 1)))
        subjects = asker.get(f"who-can?verb={verb}&{where}")["subjects"]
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


def reported_states(world, area):
    return {item["client"]: subscription["state"]
            for item in world.reader(area).get("deliveries")["clients"] if item["connected"]
            for subscription in item["subscriptions"] if "prefix" in subscription}


def delivered(m, area):
    return (configs_of(m, area), secrets_of(m, area), rollout_of(m, area),
            [m.users.get(app.user) for app in APPS if app.area == area])


@promise(delivered, keys=["config/", "secret/", "rollout"], areas=AREAS)
def deliveries_are_true(world, step, area):
    """An SDK must have its values at the moment that it is listed as running. A program under
    `confman run` may be behind, and prints its values a little after its start."""
    states, apps = {}, [app for app in world.apps if app.area == area]

    def states_of_sdks():
        states.clear()
        states.update(reported_states(world, area))
        return {app.name: states.get(app.name) for app in apps if app.kind == "sdk"}
    world.converge("the deliveries", states_of_sdks, {
        app.name: expected_state(world, app) for app in apps if app.kind == "sdk"})
    for app in apps:
        running = world.apps[app]
        if states.get(app.name) == "running":
            what, view = "what is listed as running", {app.name: running.form_of(world.m.view(app))}
            if app.kind == "restart":
                world.converge(what, lambda: {app.name: running.seen[-1]}, view)
            else:
                configs = running.seen[-1] if app.kind == "sdk" else running.first
                expect_equal(what, {app.name: configs}, view)


@promise(lambda m: delivered(m, "shop"))
def deliveries_name_the_value_that_runs(world, step):
    """web-1 is a canary and may refuse a size, so it can differ from web-2 in both ways."""
    clients = world.reader("shop").get("deliveries?environment=prod&key=shop/size")["clients"]
    apps = [app for app in APPS if (app.area, app.env) == ("shop", "prod")]
    found = {client["client"]: value["runs"].get("value") for client in clients
             if client["connected"]
             for one in client["subscriptions"] for value in one.get("values", ())}
    expect_equal("the size that deliveries names", found,
                 {app.name: world.apps[app].seen[-1].get("size") for app in apps})


# ---- What is accepted works. ----

@promise(delivered, keys=["rollout"], areas=AREAS)
def applications_may_see_each_state(world, step, area):
    states = (step.passing,) * (step.accepted and step.passing.rollout != world.m.rollout)
    for app, running in world.apps.items():
        if app.area == area:
            running.allowed += [running.form_of(m.view(app)) for m in (*states, world.m)]


@promise()
def applications_see_only_whole_changes(world, step):
    for app, running in world.apps.items():
        while len(running.seen) > 1:
            configs = running.seen[1]
            while running.allowed and not is_equal(configs, running.allowed[0]):
                del running.allowed[0]
            if not running.allowed:
                raise Violation("an application ran a state that it must not", (app.name, configs))
            del running.seen[0]


@promise(flags_of, keys=["flag/"], areas=AREAS)
def applications_evaluate_their_flags(world, step, area):
    names = sorted({name for _, name in world.m.history if name.startswith(area + ".")})
    cases = [(name, user) for name in names for user in ("ann", "bob")]
    for app, running in world.apps.items():
        if app.kind == "sdk" and app.area == area:
            world.converge(
                "the flags of an application",
                lambda: {(app.name, *case): running.flags.enabled(case[0], dict(
                    targetingKey=case[1])) for case in cases},
                {(app.name, name, user): (world.m.effective(app.env, name) or Flag()).serves(user)
                 for name, user in cases})


def resolved(client, env, area):
    return {item["key"]: item.get("unresolved", item["value"])
            for item in list_configs(client, f"resolve=true&environment={env}&prefix={area}/")}


def resolves_to(m, env, area):
    return {name: m.resolve(env, name) for name in m.names(env) if name.startswith(area + "/")}


@promise(lambda m, area: (configs_of(m, area), secrets_of(m, area), m.parents),
         keys=["config/", "secret/"], areas=AREAS)
def every_environment_loads(world, step, area):
    """An application's key resolves all configs as the model does, also where none runs."""
    for env in PROJECT_ENVIRONMENTS[1:] if area in PROJECTS else world.m.parents:
        app = world.rest.using(token=world.tokens[f"{area}--{env}" if area in PROJECTS else "tool"])
        expect_equal("the resolved configs", {env: resolved(app, env, area)},
                     {env: resolves_to(world.m, env, area)})


@promise(lambda m: (m.previews, m.previews and (configs_of(m, "shop"), secrets_of(m, "shop"),
                                                m.users)), keys=["env-own/"])
def previews_load_what_their_parent_does(world, step):
    m = world.m
    member = world.one_who(lambda who: "--" not in who and
                           m.may(who, "read", "secret", "shop/dev/db"))
    listed = member.get("projects/shop/environments")["environments"]
    expect_equal("the previews", {e["name"]: (e["parent"], e["personal"], e["created_by"])
                                  for e in listed if e["own"]},
                 {name: ("dev", one.personal, user_name(one.creator))
                  for name, one in m.previews.items()})
    for name in m.previews:
        expect_equal("the configs of a preview", resolved(member, "shop." + name, "shop"),
                     resolves_to(m, "dev", "shop"))


@promise(lambda m: (m.users, m.grants, m.values, list(m.drafts)))
def the_timeline_shows_only_what_may_be_read(world, step):
    """It asks for one user at a time, because most steps give it a reason to run."""
    m = world.m
    users = sorted(who for who in m.users if who in world.tokens and who != "root")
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
