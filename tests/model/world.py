"""The real side: a server in the model's first state, its users, and the applications."""
import contextlib
import json
import os
import pathlib
import shlex
import subprocess
import time
import urllib.parse
from typing import NamedTuple

from lib.node import WAIT_MIN_SECONDS, confman_bin, free_port
from lib.projects import add_user, enable_auth
from lib.seal import sealed_node
from lib.targets import Hook
from model.applications import start_application
from model.issuer import ISSUER, SETTINGS
from model.state import APPS, PROJECTS, Flag, State, User, is_flag

FIRST_USERS = {
    "vera": ["viewer@shop"], "dan": ["developer@shop", "developer@shop-eu"],
    "amy": ["approver@shop"], "olga": ["owner@shop"], "eve": ["owner@shop-eu"],
    "oscar": ["ops"], "rita": ["oncall"]}
FIRST_KEYS = {      # with the owner who creates each
    "shop--ci": ("olga", "ci"), "shop--prod": ("olga", "prod"), "shop--dev": ("olga", "dev"),
    "shop--job": ("olga", "dev"), "shop-eu--dev": ("eve", "dev"), "shop-eu--prod": ("eve", "prod")}
FIRST_SECRETS = ("shop/dev/db", "shop/prod/db", "shop-eu/dev/db", "shop-eu/prod/db",
                 "secret/misc/db")
FIRST_VALUES = {
    ("default", "shop/size"): 10, ("default", "shop/mode"): "calm", ("dev", "shop/size"): 5,
    ("dev", "shop/url"): "x${secret:shop/@env/db#password}", ("prod", "shop/url"): "x${shop/mode}",
    ("default", "shop.cart"): Flag(100), ("default", "shop-eu/size"): 20,
    ("default", "misc/size"): 10, ("prod", "misc/mode"): "calm",
    ("default", "misc.cart"): Flag(100)}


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


def difference(found, expected):
    """Returns a text, which is empty if the two are equal in values and types."""
    def show(value):
        return json.dumps(value, sort_keys=True, default=sorted)
    if not (isinstance(found, dict) and isinstance(expected, dict)):
        return "" if show(found) == show(expected) else f"{show(found)} instead of {show(expected)}"
    parts = ((key, difference(found.get(key), expected.get(key)))
             for key in sorted({*found, *expected}))
    return "; ".join(f"{key}: {text}" for key, text in parts if text)


def expect_equal(what, found, expected):
    if text := difference(found, expected):
        raise Violation(what, text)


def store_key(env, name):
    return f"confman/{'flag' if is_flag(name) else 'config'}/{env}/{name}"


def user_name(who):
    return "service:" + who if "--" in who or who == "tool" else who


class Caller:
    """Sends a user's requests. Parameters and options that are None or False are left out."""

    def __init__(self, world, who, dry_run):
        self.world, self.who, self.token, self.dry_run = world, who, world.tokens[who], dry_run

    def http(self, client, method, path, body, headers=None):
        answer = client.ask(method, path, body, token=self.token, headers=headers)
        sent = "" if body is None else repr(body) if isinstance(body, bytes) else json.dumps(body)
        self.world.trace.append(f"{method} {path} {sent} -> {answer.status}")
        if answer.status >= 500 and answer.status != 507:
            raise Violation("the server failed", answer)
        return Reply(answer.status < 300, answer.text, answer.text)

    def rest(self, method, path, body=None, **query):
        query["dry_run"] = self.dry_run
        query = {name: "true" if value is True else value for name, value in query.items()
                 if value is not None and value is not False}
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
        done = subprocess.run([confman_bin(), *words], cwd=self.world.folder, text=True,
                              env=self.world.variables(self.token), stdin=subprocess.DEVNULL,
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

    def __init__(self, patience=WAIT_MIN_SECONDS):
        super().__init__()
        self.patience, self.m = patience, State()
        self.trace = []         # what the current step has sent
        self.tokens = {}        # also of ended users, who go on trying
        self.vault_tokens = {}  # which each user has made from its own token
        self.revoked = []       # (user, API, token)
        self.revisions = []     # for each entry of m.past
        self.drafts, self.rollout = {}, None    # the server's IDs
        self.serials = {}       # for each entry of m.certificates
        self.apps, self.public_keys = {}, {}

    def start(self):
        self.hook = self.enter_context(Hook())
        self.node = self.enter_context(sealed_node(args=(
            "--bcrypt-cost", "4", "--auth-token-ttl", "3600", "--rollout-step-ms", "20",
            "--public-rate", "10000", "--notify-allow", self.hook.host,
            "--vault-listen", f"127.0.0.1:{free_port()}")))
        self.folder = pathlib.Path(self.node.folder)
        self.rest, self.vault = self.node.rest, self.node.vault_api
        self.callback(lambda: [app.stop() for app in self.apps.values()])
        enable_auth(self.node)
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
            dict(key=name, environment=env, kind="flag", value=dict(percentage=value.percentage))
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

    def variables(self, token):
        """The environment of a command, which must not depend on the developer's own."""
        kept = {name: value for name, value in os.environ.items()
                if name == "PATH" or name.endswith("SAN_OPTIONS")}
        return dict(kept, HOME=str(self.folder), CONFMAN_ENDPOINT=self.node.endpoint,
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
        for app in APPS:
            if app not in self.apps and app.user in self.m.users:
                self.apps[app] = start_application(app, self.variables(self.tokens[app.user]))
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
