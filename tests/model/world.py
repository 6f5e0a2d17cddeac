"""The real side: a server in the model's first state, its users, and the applications."""
import base64
import contextlib
import functools
import json
import os
import pathlib
import shlex
import subprocess
import time
import urllib.parse
from typing import NamedTuple

from lib.node import WAIT_MIN_SECONDS, confman_bin
from lib.projects import add_user
from lib.targets import Hook
from model.applications import start_application
from model.issuer import ISSUER, SETTINGS
from model.servers import Servers
from model.state import APPS, PROJECT_ENVIRONMENTS, PROJECTS, Flag, State, User, is_flag, same

# In the background, the server notes what a rollout's clients do, and deletes dead tokens.
BACKGROUND_KEYS = ("confman/rollout-state/", "confman/token/")
FIRST_USERS = {
    "vera": ["viewer@shop"], "dan": ["developer@shop", "developer@shop-eu"],
    "amy": ["approver@shop"], "olga": ["owner@shop"], "eve": ["owner@shop-eu"],
    "oscar": ["ops"], "rita": ["oncall"],
    "ida": ["auditor@shop", "auditor@shop-eu"]}     # No step changes her roles.
FIRST_KEYS = {      # with the owner who creates each
    "shop--ci": ("olga", "ci"), "shop--prod": ("olga", "prod"), "shop--dev": ("olga", "dev"),
    "shop--job": ("olga", "dev"), "shop-eu--dev": ("eve", "dev"), "shop-eu--prod": ("eve", "prod")}
FIRST_SECRETS = ("shop/dev/db", "shop/prod/db", "shop-eu/dev/db", "shop-eu/prod/db",
                 "secret/misc/db")
FIRST_VALUES = {
    ("default", "shop/size"): 10, ("default", "shop/mode"): "calm", ("dev", "shop/size"): 5,
    ("dev", "shop/url"): "x${secret:shop/@env/db#password}", ("prod", "shop/url"): "x${shop/mode}",
    ("default", "shop.cart"): Flag(100, note="first"), ("default", "shop-eu/size"): 20,
    ("default", "misc/size"): 10, ("prod", "misc/mode"): "calm",
    ("default", "misc.cart"): Flag(100, note="first")}


class Violation(AssertionError):
    def __init__(self, promise, detail):
        super().__init__(f"{promise}: {detail}")
        self.promise = promise


class Abandon(Exception):
    """The run cannot go on, which is no fault of the server."""


class Reply(NamedTuple):
    ok: bool
    text: str
    output: str     # without what a command writes to standard error

    @property
    def json(self):
        return json.loads(self.output)


def is_equal(found, expected):
    return found == expected and (not isinstance(found, dict) or all(
        same(value, expected[key]) for key, value in found.items()))


def difference(found, expected):
    """Returns a text, which is empty if the two are equal in values and types."""
    def show(value):
        return json.dumps(value, sort_keys=True, default=sorted)
    if is_equal(found, expected):
        return ""
    if not (isinstance(found, dict) and isinstance(expected, dict)):
        return "" if show(found) == show(expected) else f"{show(found)} instead of {show(expected)}"
    parts = ((key, difference(found.get(key), expected.get(key)))
             for key in sorted({*found, *expected}))
    return "; ".join(f"{key}: {text}" for key, text in parts if text)


def expect_equal(what, found, expected):
    if text := difference(found, expected):
        raise Violation(what, text)


@functools.lru_cache(20000)
def decode_key(text):
    return base64.b64decode(text).decode(errors="replace")


def store_key(env, name):
    return f"confman/{'flag' if is_flag(name) else 'config'}/{env}/{name}"


def user_name(who):
    return "service:" + who if "--" in who or who == "tool" else who


class Caller:
    """Sends a user's requests. Parameters and options that are None or False are left out."""

    def __init__(self, world, who, dry_run=False, fault=None):
        self.world, self.who, self.token = world, who, world.tokens[who]
        self.dry_run, self.fault = dry_run, fault

    def http(self, client, method, path, body, headers=None):
        client = client.using(token=self.token, headers=headers)
        if self.fault and method != "GET":
            fault, self.fault = self.fault, None
            answer = fault.ask(client, method, path, body)
        else:
            answer = client.ask(method, path, body)
        sent = "" if body is None else repr(body) if isinstance(body, bytes) else json.dumps(body)
        self.world.trace.append(f"{method} {path} {sent} -> {answer.status}")
        if answer.status >= 500 and answer.status != 507:
            raise Violation("the server failed", answer)
        return Reply(answer.status < 300, answer.text, answer.text)

    def rest(self, method, path, body=None, **query):
        query["dry_run"] = self.dry_run
        query = {name: "true" if value is True else value for name, value in query.items()
                 if value is not None and value is not False}
        path = urllib.parse.quote(path, safe="/:@*")
        path += "?" * bool(query) + urllib.parse.urlencode(query, safe="/")
        return self.http(self.world.rest, method, "/v1/" + path, body)

    def etcd(self, method, **fields):
        return self.http(self.world.rest, "POST", "/v3/kv/" + method, fields,
                         dict(authorization=self.token))

    def vault(self, method, path, body=None):
        """A Vault token follows its user's roles, but keeps the deny rules of those it lost."""
        headers = {"content-type": "application/merge-patch+json"} if method == "PATCH" else {}
        if not self.world.m.denies and self.who != "root":
            headers["x-vault-token"] = self.world.vault_tokens[self.who]
        return self.http(self.world.vault, method, "/v1/" + path, body, headers)

    def cli(self, *words, **options):
        words = [str(word) for word in words]
        if self.token.startswith(("cmk_", "eyJ")):
            # Steps have full names, but a key selects its project.
            options.setdefault("project", "")
        for name, value in dict(options, dry_run=self.dry_run).items():
            if value is not None and value is not False:
                words += ["--" + name.replace("_", "-"), *[str(value)] * (value is not True)]
        variables = self.world.variables(self.token, self.world.servers.node.endpoint)
        done = subprocess.run([confman_bin(), *words], cwd=self.world.folder, text=True,
                              env=variables, stdin=subprocess.DEVNULL,
                              capture_output=True, timeout=120, check=False)
        self.world.trace.append(f"confman {shlex.join(words)} -> {done.returncode}")
        if done.returncode not in (0, 1, 2, 4):
            raise Violation("the command failed", done)
        return Reply(done.returncode == 0, done.stdout + done.stderr, done.stdout)

    def file(self, name, text):
        path = self.world.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        self.world.trace.append(f"{name} has {text!r}")
        return name


class World(contextlib.ExitStack):
    """`m` is the model's state. While a step is sent, it is the state before that step."""

    def __init__(self, patience=WAIT_MIN_SECONDS, members=1):
        super().__init__()
        self.patience, self.members, self.m = patience, members, State()
        self.n_steps = self.turn = self.revision = 0
        self.trace = []         # what the current step has sent
        self.tokens = {}        # also of ended users, who go on trying
        self.vault_tokens = {}  # which each user has made from its own token
        self.revoked = []       # (user, API, token)
        self.revisions = []     # for each entry of m.past
        self.drafts, self.rollout = {}, 0       # the server's IDs
        self.serials = {}       # for each entry of m.certificates
        self.apps, self.public_keys = {}, {}

    def start(self):
        self.hook = self.enter_context(Hook())
        self.servers = self.enter_context(Servers(self.members, (
            "--bcrypt-cost", "4", "--auth-token-ttl", "3600", "--rollout-step-ms", "20",
            "--public-rate", "10000", "--notify-allow", self.hook.host)))
        self.servers.start()
        self.folder = pathlib.Path(self.servers.node.folder)
        self.rest, self.vault = self.servers.rest, self.servers.vault
        self.callback(lambda: [app.stop() for app in self.apps.values()])
        add_user(self.rest, "root")
        self.rest.put("users/root", dict(roles=["root"]))
        self.rest.post("/v3/auth/enable", {})
        self.tokens["root"] = self.rest.login("root")
        self.root = self.rest.using(token=self.tokens["root"])
        self.m.users["root"] = User(frozenset(["root"]))
        self.add_data()
        self.add_users()
        self.start_applications()

    def add_data(self):
        m, root = self.m, self.root
        root.put("environments/qa", dict(parent="default"))
        for project in PROJECTS:
            root.put("projects/" + project, dict(environments=["dev", "prod"]))
            root.post(f"projects/{project}/metrics", dict(name="errors", kind="rate", margin=0.01))
        for secret in FIRST_SECRETS:
            m.secrets[secret] = (dict(password="password0", user="user0"),)
            root.put("secrets/{1}?namespace={0}".format(*secret.split("/", 1)),
                     dict(data=m.secrets[secret][0]))
        root.post("txn", dict(changes=[
            dict(key=name, environment=env, kind="flag",
                 value=dict(percentage=value.percentage, description=value.note))
            if is_flag(name) else dict(key=name, environment=env, value=value)
            for (env, name), value in FIRST_VALUES.items()]))
        m.write(FIRST_VALUES)
        m.past = ()
        for project in PROJECTS:
            root.put("projects/" + project, dict(review=["prod"]))
        root.put("pki/internal", {})
        for env in ("dev", "prod"):
            m.ca_grants["shop", env] = ("*.shop.svc",)
            root.post("pki/internal/grants",
                      dict(project="shop", environment=env, names=m.ca_grants["shop", env]))

    def add_users(self):
        m, root = self.m, self.root
        for role, level in dict(ops="write", oncall="write", reader="read").items():
            grants = [dict(environment=env, prefix="misc", verbs=[level]) for env in m.parents]
            grants.append(dict(namespace="secret", prefix="misc",
                               verbs=[level.replace("read", "reveal")]))
            root.put("roles/" + role, dict(grants=grants))
            m.grants.update(((role, place), level) for place in (*m.parents, "secret"))
        for who, roles in FIRST_USERS.items():
            add_user(root, who)
            root.put("users/" + who, dict(roles=roles))
            m.users[who] = User(frozenset(roles))
            self.log_in(who)
        for who, (owner, kind) in FIRST_KEYS.items():
            project, name = who.split("--")
            body = dict(role="ci") if kind == "ci" else dict(environment=kind)
            self.keep_token(who, self.rest.post(f"projects/{project}/keys", dict(body, name=name),
                                                token=self.tokens[owner])["key"])
            role = f"{'ci' if kind == 'ci' else 'app-' + kind}@{project}"
            m.users[who] = User(frozenset([role]), holders=frozenset([owner]))
        for env in ("dev", "prod"):
            self.public_keys[env] = root.post("projects/shop/keys",
                                              dict(role="public", environment=env))["key"]
        root.put("issuers/" + ISSUER, SETTINGS)
        root.put("service-accounts/tool", dict(roles=["reader"]))
        self.keep_token("tool", root.post("service-accounts/tool?action=key", {})["key"])
        m.users["tool"] = User(frozenset(["reader"]))

    def one_who(self, may):
        """The client of a user for whom may(who) holds. Users take turns, and root is the last
        resort."""
        users = [who for who in self.m.users
                 if who != "root" and who in self.tokens and self.m.roles(who) and may(who)]
        self.turn += 1
        who = users[self.turn % len(users)] if users else "root"
        return self.rest.using(token=self.tokens[who])

    def reader(self, area, env=None):
        """Somebody who may read the area in this environment, or else in all."""
        envs = self.m.chain(env) or (PROJECT_ENVIRONMENTS if area in PROJECTS else self.m.parents)
        return self.one_who(lambda who: all(self.m.may(who, "read", e, area + "/") for e in envs))

    def read_keys(self):
        """Returns the revision of each stored key, and notes that of the store."""
        found = self.rest.post("/v3/kv/range", dict(key="AA==", range_end="AA==", keys_only=True),
                               headers=dict(authorization=self.tokens["root"]))
        self.revision = int(found["header"]["revision"])
        return {decode_key(kv["key"]): kv["mod_revision"] for kv in found["kvs"]}

    def written_since(self, keys, new_keys=None):
        return {key for key, _ in keys.items() ^ (new_keys or self.read_keys()).items()
                if not key.startswith(BACKGROUND_KEYS)}

    def check_repetition(self, first, repeat):
        """A request that is repeated with its idempotency key has no second effect."""
        keys = self.read_keys()
        second = repeat()
        if second.status >= 500 and second.status != 507 or first.status >= 300 > second.status:
            raise Violation("the repetition had another answer", (first, second))
        if second.status < 300:
            expect_equal("a repetition has written keys", self.written_since(keys), set())

    def new_draft(self, area, reply):
        """Returns the ID of the draft that the step has made."""
        ids = {draft["id"] for draft in self.reader(area).get("drafts?page_size=1000")["items"]}
        if not ids - set(self.drafts.values()):
            raise Violation("accepted without making a draft", reply.text)
        return max(ids)

    def variables(self, token, endpoints):
        """The environment of a command, which must not depend on the developer's own."""
        kept = {name: value for name, value in os.environ.items()
                if name == "PATH" or name.endswith("SAN_OPTIONS")}
        return dict(kept, HOME=str(self.folder), CONFMAN_ENDPOINT=endpoints,
                    CONFMAN_TOKEN=token, CONFMAN_TIMEOUT="60s")

    def keep_token(self, who, token):
        self.tokens[who] = token
        self.vault_tokens[who] = self.vault.post("auth/token/create", {},
                                                 token=token)["auth"]["client_token"]

    def log_in(self, who):
        self.keep_token(who, self.rest.login(who))

    def revoke(self, who):
        """Notes that the user's credentials must never work again."""
        self.revoked += [(who, "rest", self.tokens[who]), (who, "vault", self.vault_tokens[who])]
        for app in [app for app in APPS if app.user == who and app in self.apps]:
            self.until(f"the subscription of {app.name} ends", self.apps[app].was_cut_off)
            self.apps.pop(app).stop()

    def start_applications(self):
        self.servers.catch_up(self.tokens["root"])
        for number, app in enumerate(APPS):
            if app not in self.apps and app.user in self.m.users:
                self.apps[app] = start_application(
                    app, self.variables(self.tokens[app.user], self.servers.endpoints(number)))
        self.until("the programs have started", lambda: all(app.seen for app in self.apps.values()))

    def until(self, what, condition, extra_seconds=0):
        self.converge(what, lambda: bool(condition()), True, extra_seconds)

    def converge(self, what, read, expected, extra_seconds=0):
        """Polls until read() is as expected. Most events take a millisecond or two, which is less
        than the first pause of wait_until. The deadline only ends a run that has failed."""
        start = time.monotonic()
        while text := difference(read(), expected):
            waited = time.monotonic() - start
            if waited > self.patience + extra_seconds:
                raise Violation(what, text)
            time.sleep(min(0.002 + waited / 4, 0.1))
