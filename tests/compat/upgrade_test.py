"""A release's server writes data, and today's server takes it over. What the release answered is
the expectation, so a test fits each release that has the feature. COMPAT_RELEASE names it."""
import contextlib
import functools
import json
import os
import shutil
import subprocess
import threading
from unittest import mock

import pytest

from lib.cluster import Cluster
from lib.http_client import b64
from lib.node import Node, confman_bin, wait_until
from lib.projects import add_user, enable_auth
from lib.release import LAST, RELEASES
from lib.seal import make_key, sealed_node
from lib.web import curl

RELEASE = RELEASES[os.environ.get("COMPAT_RELEASE", LAST.name)]
since_0_2 = pytest.mark.skipif(RELEASE.name == "0.1", reason="release 0.1 lacks the feature")

WRITES = [
    "environment set staging --parent default",
    "config set shop/debug true --type boolean",
    "config set shop/workers 4 --type number",
    "config set shop/workers 8 --type number",
    'config set shop/limits {"cart":20} --type json',
    "config set shop/db/host staging.db --environment staging",
    "config set shop/db/host prod.db --environment prod",
    'flag set checkout {"percentage":30}',
    'flag set banner {"variants":{"on":true,"off":false},"defaultVariant":"on"}',
    "flag disable banner",
    "secret put db user=shop password=one",
    "secret put db user=shop password=two",
    "put plain/key value",
]
PUTS = {"schemas/shop/workers": {"type": "integer", "minimum": 1},
        "guards/shop/": {"max_deleted_percent": 50}}
OBJECTS = ["config/shop/workers", "config/shop/limits", "environments/staging", "flags/checkout",
           "flags/banner", "secrets/db", *PUTS]
PATHS = [*OBJECTS, "history/shop/workers", "secrets/db?version=1", "flags", "schemas", "guards",
         "config?prefix=shop/&environment=staging", "config?prefix=shop/&environment=prod"]
COMMANDS = ["config get shop/workers", "config get shop/debug --environment staging",
            "export --environment staging", "export --environment prod", "get plain/ --prefix",
            "secret get db", "secret list", "run --prefix shop/ -- printenv WORKERS DEBUG LIMITS",
            *(f"flag eval checkout targetingKey=user-{i}" for i in range(10))]


def as_release():
    return mock.patch.dict(os.environ, CONFMAN_BIN=RELEASE.binary())


@functools.cache
def todays_level():
    """Asks the binary, because CONFMAN_BIN may name one that was not built from this tree."""
    with Node() as node:
        return curl(node.url + "/v1/cluster").json["level"]


class Site:
    """One server, which starts as the release's, and the release's command line."""

    def __init__(self, node):
        self.node = node
        self.login = []     # curl's arguments, once authentication is on

    def attempt(self, line, binary=None):
        return subprocess.run([binary or RELEASE.binary(), *line.split()], cwd=self.node.folder,
                              env=dict(os.environ, CONFMAN_ENDPOINT=self.node.endpoint),
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)

    def cli(self, line, binary=None):
        done = self.attempt(line, binary)
        assert done.returncode == 0, done
        return done.stdout

    def get(self, path):
        answer = curl(f"{self.node.url}/v1/{path}", *self.login)
        assert answer.status == 200, (path, answer)
        return answer.json

    def put(self, path, body):
        return curl(f"{self.node.url}/v1/{path}", "-X", "PUT", "-H",
                    "Content-Type: application/json", body=json.dumps(body).encode())

    def fill(self):
        for line in WRITES:
            self.cli(line)
        for path, body in PUTS.items():
            assert self.put(path, body).status < 300, path

    def upgrade(self, how="restart"):
        if how == "restore":
            self.cli("snapshot save backup.snap")
        if how == "kill":
            self.node.kill()
        else:
            assert self.node.stop() == 0
        if how == "restore":
            shutil.rmtree(self.node.data)
            self.cli("snapshot restore backup.snap --data-dir data", confman_bin())
        self.node.start()
        self.wait_for_version(todays_level())

    def wait_for_version(self, level):
        wait_until(lambda: self.get("cluster")["level"] == level, 10, f"cluster version {level}")


@pytest.fixture
def site():
    with contextlib.ExitStack() as stack:
        with as_release():
            node = stack.enter_context(sealed_node())
        filled = Site(node)
        filled.wait_for_version(RELEASE.level)
        filled.fill()
        yield filled


def cut_like(old, new):
    """Removes the fields that `old` lacks, since a release may add fields. The store's revision
    moves on by itself."""
    if isinstance(old, dict) and isinstance(new, dict):
        return {k: old[k] if k == "revision" else cut_like(old[k], new[k]) for k in old if k in new}
    if isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        return list(map(cut_like, old, new))
    return new


@pytest.mark.parametrize("how", ["restart", "kill", "restore"])
def test_data_reads_the_same(site, how):
    responses = {path: site.get(path) for path in PATHS}
    outputs = {line: site.cli(line) for line in COMMANDS}
    site.upgrade(how)
    assert cut_like(responses, {path: site.get(path) for path in PATHS}) == responses
    assert {line: site.cli(line) for line in COMMANDS} == outputs
    assert {line: site.cli(line, confman_bin()) for line in COMMANDS} == outputs
    assert site.attempt("config set shop/workers 0 --type number").returncode == 1


def test_what_was_read_can_be_written_back(site):
    accepted = [path for path in OBJECTS if site.put(path, site.get(path)).status < 300]
    assert accepted
    site.upgrade()
    answers = {path: site.put(path, site.get(path)) for path in accepted}
    assert {path: answer for path, answer in answers.items() if answer.status >= 300} == {}


def test_a_secret_is_read_changed_and_written_back(site):
    site.upgrade()
    secret = site.get("secrets/db")
    secret["data"]["password"] = "three"
    answer = site.put("secrets/db", secret)
    assert answer.status < 300, answer
    assert site.get("secrets/db")["data"] == {"user": "shop", "password": "three"}


def test_passwords_keys_and_permissions_hold(site):
    for line in ("role add dev", "role grant dev shop/ --environment default --verbs read",
                 "user add ann:ann-password", "user grant-role ann dev",
                 "service-account set ci --roles dev", "role add root",
                 "user add root:root-password", "user grant-role root root"):
        site.cli(line)
    key = json.loads(site.cli("service-account key add ci --output json"))["key"]
    site.cli("auth enable")
    site.login = ["-u", "root:root-password"]
    site.upgrade()
    for who in ("--user ann:ann-password", "--token " + key):
        assert site.cli("config get shop/workers " + who) == "8\n"
        assert site.attempt("config set shop/workers 2 " + who).returncode == 1
        assert site.attempt("secret get db " + who).returncode == 1
    assert site.attempt("config get shop/workers").returncode == 1


class Load(threading.Thread):
    """Repeats a client's requests through one member, and keeps the answers that are no success."""

    def __init__(self, client, requests):
        super().__init__()
        self.client, self.requests, self.done = client, requests, threading.Event()
        self.rounds, self.failures = 0, []

    def run(self):
        while not self.done.is_set():
            for method, path, body in self.requests:
                answer = self.client.ask(method, path, body)
                if answer.status >= 300:
                    self.failures.append((method, path, answer))
            self.rounds += 1

    def await_rounds(self):
        goal = self.rounds + 10
        wait_until(lambda: self.rounds >= goal, 60, "the client gets on")


HAND_MADE = {
    "app": ([dict(environment=e, prefix=p, verbs=["read"])
             for e in ("default", "prod") for p in ("shop/", "shop.")]
            + [dict(namespace="shop", verbs=["reveal"]),
               dict(services="default", prefix="shop", verbs=["write"])],
            [("GET", "config/shop/url?environment=prod&resolve=true", None),
             ("GET", "secrets/db?namespace=shop", None),
             ("POST", "/ofrep/v1/evaluate/flags/shop.new", dict(context=dict(targetingKey="u"))),
             ("POST", "register", dict(service="shop", id="one", port=80, ttl_s=600))]),
    # This client makes each mistake that a strict project refuses.
    "deploy": ([dict(environment=e, prefix=p, verbs=["write"])
                for e in ("default", "prod") for p in ("shop/", "shop.")]
               + [dict(namespace="shop", verbs=["write"])],
               [("PUT", "config/shop/type", dict(value=1)),
                ("PUT", "config/shop/type", dict(value="one")),
                ("PUT", "config/shop/later?environment=prod", dict(value="${secret:shop/missing}")),
                ("PUT", "secrets/db?namespace=shop", dict(data=dict(password="p"))),
                ("POST", "/v3/kv/put", dict(key=b64("confman/config/prod/shop/raw")))])}


@pytest.mark.skipif(RELEASE != LAST, reason="only the last release runs beside today's members")
def test_a_project_adopts_data_under_load(tmp_path):
    with contextlib.ExitStack() as stack:
        with as_release():
            cluster = stack.enter_context(Cluster(3, args=["--seal-key-file", make_key(tmp_path)]))
        members = list(cluster.members.values())
        root = members[0].rest
        root.put("environments/prod", dict(parent="default"))
        root.put("secrets/db?namespace=shop", dict(data=dict(password="p")))
        root.set_config("shop/url", "db:${secret:shop/db#password}")
        root.put("flags/shop.new", dict(percentage=10))
        keys = {}
        for name, (grants, _) in HAND_MADE.items():
            root.put("roles/" + name, dict(grants=grants))
            root.put("service-accounts/" + name, dict(roles=[name]))
            keys[name] = root.post("service-accounts/%s?action=key" % name, {})["key"]
        add_user(root, "ann")
        enable_auth(members[0])
        root = root.using(user="root:pw")
        for member in members:
            member.stop()
            member.start().wait_ready()
        wait_until(lambda: root.get("cluster")["level"] == todays_level(), 60, "the upgrade ends")
        loads = [Load(member.rest.using(token=keys[name]), requests)
                 for member in members for name, (_, requests) in HAND_MADE.items()]
        for load in loads:
            load.start()
            stack.callback(load.join)
            stack.callback(load.done.set)
        for method, path, body in [
                ("PUT", "projects/shop", dict(owner="ann")),
                ("POST", "projects/shop/keys", dict(environment="prod")),
                ("PUT", "environments/staging", dict(parent="dev")),
                ("GET", "projects/shop", None)]:
            for load in loads:
                load.await_rounds()
            project = root.must(method, path, body)
        assert [load.failures for load in loads] == [[]] * len(loads)
        assert project["strict"] is False
        root.using(user="ann:pw").get("config/shop/url?environment=prod&resolve=true")


@since_0_2
@pytest.mark.parametrize("profile", ["prod", "staging"], ids=["undeclared", "declared"])
def test_spring_gets_the_same_properties(site, profile):
    def properties():
        sources = curl(f"{site.node.url}/spring/shop/{profile}").json["propertySources"]
        return {k: v for source in reversed(sources) for k, v in source["source"].items()}
    before = properties()
    assert before["db.host"] == profile + ".db"
    site.upgrade()
    assert properties() == before


def test_a_guard_reaches_the_same_environments(site):
    assert site.put("guards/shop/", {"approvals": 1, "environments": ["prod"]}).status < 300

    def statuses(value):
        return [site.attempt(f"config set shop/workers {value} --type number --environment {name}")
                .returncode for name in ("default", "staging", "prod")]
    before = statuses(5)
    assert before[1:] == [0, 1]
    site.upgrade()
    assert statuses(6) == before


@since_0_2
def test_a_rollout_goes_on_when_one_old_client_is_stopped(site):
    site.node.args += ["--rollout-step-ms", "100"]
    site.upgrade()

    def wait_for_clients(count):
        wait_until(lambda: site.get("deliveries?prefix=shop/")["counts"]["running"] == count, 30,
                   f"{count} clients run the newest values")
    with contextlib.ExitStack() as stack:
        clients = []
        for i in range(12):     # one of twelve is below the 10% that release 0.2 tolerates
            clients.append(stack.enter_context(subprocess.Popen(
                [RELEASE.binary(), "run", "--endpoint", site.node.endpoint, "--prefix", "shop/",
                 "--label", f"host=h{i}", "--on-change", "exec:true", "--", "sleep", "600"])))
            stack.callback(clients[-1].terminate)
        wait_for_clients(12)
        site.cli("rollout start shop/workers 9 --waves all --bake 8s --away 1s")
        [rollout] = site.get("rollouts")["items"]
        path = f"rollouts/{rollout['id']}"
        wait_until(lambda: site.get(path)["state"] == "going", 30, "the wave begins")
        wait_for_clients(12)
        clients[0].terminate()
        wait_until(lambda: site.get(path)["state"] in ("done", "undone"), 60, "the rollout ends")
        assert site.get(path)["state"] == "done", site.get(path)


def test_the_old_command_line_saves_a_backup(site):
    site.upgrade()
    site.cli("snapshot save backup.snap")
    site.cli("snapshot status backup.snap", confman_bin())


def test_the_old_command_line_checks_a_backup(site):
    site.upgrade()
    site.cli("snapshot save backup.snap")
    site.cli("snapshot status backup.snap")


def test_members_are_upgraded_one_at_a_time():
    with contextlib.ExitStack() as stack:
        with as_release():
            cluster = stack.enter_context(Cluster(3, "confman"))
        sites = [Site(member) for member in cluster.members.values()]
        for step, upgraded in enumerate(sites):
            assert upgraded.node.stop() == 0
            upgraded.node.start().wait_ready()
            for i, writer in enumerate(sites):
                line = f"config set shop/step step-{step}-{i}"
                wait_until(lambda: writer.attempt(line).returncode == 0, 30, line)
                path = "config/shop/step?consistency=linearizable"
                assert [s.get(path)["value"] for s in sites] == [line.split()[-1]] * 3
        sites[0].wait_for_version(todays_level())
