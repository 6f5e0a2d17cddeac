"""A server with the data of a small shop, to try the page on. Ctrl+C stops it and deletes the data.

    tests/py tests/web/demo.py [PORT]

It listens on 127.0.0.1. The users root, owner, reviewer, developer and viewer have the password
"demo". All but root are members of the project checkout. With libfaketime installed, its history
reaches three days back.
"""
import asyncio
import base64
import glob
import json
import os
import random
import signal
import sys
import threading
import urllib.error
import urllib.request
from contextlib import contextmanager
from unittest import mock

import websockets

from lib.node import Node

PASSWORD = "demo"
PROJECTS = {"checkout": ["checkout", "basket"], "payment": ["payment"], "search": ["search"]}
MEMBERS = {"owner": "owner", "reviewer": "approver", "developer": "developer", "viewer": "viewer"}
RETRY: dict = {"attempts": 5, "backoff": "double", "timeout_ms": 2500}
CONFIGS: dict[str, dict] = {
    "default": {
        "checkout/currency": "EUR", "checkout/retry": RETRY, "checkout/express/enabled": False,
        "checkout/express/countries": ["DE", "AT"], "checkout/limits/daily": 10000,
        "checkout/limits/per_order": 1500, "mail/sender": "orders@shop.example",
        "mail/batch_size": 50, "payment/db/pool": 10, "payment/timeout_ms": 3000,
        "search/fuzzy": True, "search/page_size": 20, "search/synonyms": {"shoe": ["sneaker"]},
        "stock/warn_below": 12, "stock/warehouses": ["Bremen", "Lyon"]},
    "dev": {"checkout/express/enabled": True, "checkout/limits/daily": 100, "payment/db/pool": 2},
    "staging": {"checkout/express/enabled": True, "mail/sender": "test@shop.example"},
    "prod": {"checkout/limits/daily": 40000, "checkout/retry": {**RETRY, "attempts": 3},
             "payment/db/pool": 20, "search/page_size": 24, "mail/batch_size": 200},
}
OFF: dict = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "off"}
ON: dict = {**OFF, "targeting": {"if": [True, "on"]}}
SERVICES = ("account basket catalog checkout gateway images invoices mail orders payment prices "
            "refunds reports returns reviews search shipping stock tax web").split()


def new_checkout(percent):
    return {**OFF, "prerequisites": [{"flag": "payment-v2", "variant": "on"}], "targeting": {"if": [
        {"in": [{"var": "targetingKey"}, ["customer-1042", "load-test"]]}, "on",
        {"and": [{"in": [{"var": "country"}, ["DE", "AT"]]},
                 {"or": [{"sem_ver": [{"var": "app_version"}, ">=", "4.2.0"]},
                         {"$ref": "staff"}]}]}, "on",
        {"fractional": [["on", percent], ["off", 100 - percent]]}]}}


FLAGS: dict[str, dict] = {
    "default": {"payment-v2": ON, "gift-cards": OFF, "new-checkout": OFF, "free-returns": OFF,
                "checkout.one-click": OFF, "checkout.vouchers": ON,
                "winter-sale": OFF, "old-invoice-layout": {**ON, "kill": True},
                "ranking": {"variants": {"classic": "v1", "learned": "v2", "popular": "v3"},
                            "defaultVariant": "classic"}},
    "dev": {"gift-cards": ON, "new-checkout": ON, "free-returns": ON, "checkout.one-click": ON},
    "staging": {"new-checkout": ON, "free-returns": {"percentage": 50},
                "checkout.one-click": {"percentage": 50}},
    "prod": {"new-checkout": new_checkout(5), "free-returns": {"percentage": 25},
             "winter-sale": {**ON, "schedule": {"until": "2040-01-06T00:00:00Z"}}},
}


class User:
    def __init__(self, node, name=None):
        self.url, self.headers = node.url, {"content-type": "application/json"}
        if name:
            token = self.ask("POST", "login", user=name, password=PASSWORD)["token"]
            self.headers["authorization"] = "Bearer " + token

    def ask(self, method, path, **body):
        request = urllib.request.Request(
            self.url + (path if path[0] == "/" else "/v1/" + path),
            None if method == "GET" else json.dumps(body).encode(), self.headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60) as answer:
                return json.loads(answer.read() or "null")
        except urllib.error.HTTPError as e:
            text = e.read().decode()
        # A role has changed meanwhile, and nothing was written. etcd's clients send again too.
        if "revision of auth store is old" in text:
            return self.ask(method, path, **body)
        raise OSError("%s %s: %s" % (method, path, text))

    def publish(self, environment, values, why, kind="config"):
        changes = [{"kind": kind, "environment": environment, "key": key, "value": value}
                   for key, value in values.items()]
        return self.ask("POST", "txn", changes=changes, change_log=why)["revision"]


def set_up_access(anyone):
    def grants(verb, environments):
        return [{"environment": x, "prefix": "", "verbs": [verb]} for x in environments]

    anyone.ask("POST", "/v3/auth/role/add", name="root")
    anyone.ask("PUT", "roles/developers", grants=grants("write", ["dev", "staging"]) +
               grants("propose", ["default", "prod"]))
    anyone.ask("PUT", "roles/release", grants=grants("write", CONFIGS))
    for name, roles in {"root": ["root"], "developer": ["developers"], "reviewer": ["release"],
                        "owner": [], "viewer": []}.items():
        anyone.ask("PUT", "users/" + name, roles=roles)
        anyone.ask("POST", "users/%s?action=password" % name, password=PASSWORD)
    anyone.ask("PUT", "service-accounts/ci", roles=["release"])
    anyone.ask("POST", "service-accounts/ci?action=key", ttl_s=90 * 86400)
    anyone.ask("POST", "/v3/auth/enable")


def set_up_projects(root):
    for name, services in PROJECTS.items():
        root.ask("PUT", "projects/" + name, services=services)
    for user, role in MEMBERS.items():
        root.ask("POST", "projects/checkout/members", user=user, role=role)
    root.ask("POST", "projects/checkout/keys", environment="prod")
    root.ask("POST", "projects/checkout/keys", role="ci", ttl_s=90 * 86400)
    for path in ("dev/db", "staging/db", "prod/db", "prod/tax-api"):
        root.ask("PUT", "secrets/%s?namespace=checkout" % path, data={"password": "not a real one"})


def three_days_ago(node):
    set_up_access(User(node))
    root = User(node, "root")
    set_up_projects(root)
    root.ask("POST", "txn", changes=[{"kind": "flagset", "value": {"$evaluators": {
        "staff": {"ends_with": [{"var": "email"}, "@shop.example"]}}}}])
    for name in CONFIGS:
        root.publish(name, CONFIGS[name], "First import")
        root.publish(name, FLAGS[name], "First import", "flag")
    root.ask("PUT", "schemas/checkout/retry", type="object", required=["attempts"],
             properties={"timeout_ms": {"type": "integer", "maximum": 10000}})
    root.ask("PUT", "projects/checkout", review=["prod"])
    root.ask("PUT", "quotas/prefix/confman/config/", max_keys=200, max_bytes=4 << 20)
    root.ask("PUT", "quotas/user/service:ci", rate=20, burst=40)
    for path in ("db/main", "mail/smtp", "payment/provider", "db/main"):
        root.ask("PUT", "secrets/" + path, data={"user": "shop", "password": "not a real one"})
    root.ask("PUT", "vault/sys/policies/acl/shop-read",
             policy='path "secret/data/db/*" { capabilities = ["read"] }')
    for name in ("leader", "members/db-1", "members/db-2"):
        root.ask("PUT", "keys/postgres/" + name, state="running")


def three_hours_ago(node):
    reviewer = User(node, "reviewer")
    reviewer.publish("prod", {"search/page_size": 48}, "Longer result pages")
    reviewer.publish("prod", {"new-checkout": new_checkout(10)}, "No errors at 5%", "flag")
    reviewer.publish("prod", {"mail/batch_size": 500}, "The newsletter is slow")
    User(node, "developer").ask(
        "POST", "drafts", title="Raise the daily limit for the sale",
        changes=[{"key": "checkout/limits/daily", "environment": "prod", "value": 60000}])


def just_now(node, root):
    """Returns the revision of the change that one instance of payment does not take."""
    ids = {name: [root.ask("POST", "register", service=name, host="127.0.%d.%d" % (i + 1, k + 1),
                           port=0, ttl_s=86400, zone="zone-" + "abc"[k])["instance_id"]
                  for k in range(3)]
           for i, name in enumerate(SERVICES)}
    root.ask("PUT", "maintenance", instance_id=ids["reports"][0], on=True, reason="New disks")
    revision = User(node, "reviewer").publish("prod", {"payment/db/pool": 5}, "Fewer connections")
    root.ask("POST", "heartbeat", instance_id=ids["payment"][2], status="critical",
             output="No free database connection")
    return revision


def put_sink_key(root, name, value):
    # No sink runs here: these are the keys that its runner would write.
    key, value = (base64.b64encode(x.encode()).decode()
                  for x in ("confman/sink/cache/" + name, value))
    root.ask("POST", "/v3/kv/put", key=key, value=value)


def report_sink(root, revision):
    put_sink_key(root, "status", json.dumps({"state": "running", "revision": revision,
                                             "changes": 42,
                                             "target": "redis://cache.shop.example"}))


async def program(root, name, number, revision):
    stuck = (name, number) == ("payment", 2)
    async with websockets.connect("ws%s/v1/subscribe" % root.url[4:],
                                  extra_headers=root.headers) as line:
        await line.send(json.dumps({"type": "hello", "client": name,
                                    "instance": "%s-%d" % (name, number)}))
        await line.send(json.dumps({"type": "subscribe", "id": 1, "prefix": name + "/",
                                    "environment": "prod", "revision": revision - stuck}))
        async for text in line:
            message = json.loads(text)
            if message["type"] == "changes" and not stuck:
                await line.send(json.dumps({"type": "ack", "revision": message["revision"]}))


async def traffic(root, revision, stop):
    programs = [asyncio.create_task(program(root, name, i, revision))
                for name in ("checkout", "payment", "search") for i in (1, 2, 3)]
    put_sink_key(root, "runner", "node-a")
    while not stop.is_set():
        for flag in random.sample(["new-checkout", "free-returns", "ranking", "winter-sale"], 2):
            root.ask("POST", "flags/%s:evaluate?environment=prod" % flag,
                     context={"targetingKey": "customer-%d" % random.randrange(999)})
        written = root.ask("PUT", "keys/jobs/last-run", orders=random.randrange(99))
        report_sink(root, written["revision"])
        await asyncio.sleep(random.uniform(0.2, 2))
    for task in programs:
        task.cancel()


@contextmanager
def shop(port=None):
    node = Node()
    node.port = port or node.port
    key = os.path.join(node.folder, "seal.key")
    with open(os.open(key, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as f:
        f.write(os.urandom(32))
    node.args += ["--name", "node-a", "--seal-key-file", key,
                  "--audit-log", os.path.join(node.folder, "audit")]
    faketime = "".join(glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[:1])
    stop, thread = threading.Event(), None
    try:
        for offset, fill in (("-3d", three_days_ago), ("-3h", three_hours_ago)):
            with mock.patch.dict(os.environ, LD_PRELOAD=faketime, FAKETIME=offset,
                                 FAKETIME_DONT_FAKE_MONOTONIC="1"):
                node.start()
            fill(node)
            node.stop()
        root = User(node.start(), "root")
        thread = threading.Thread(target=asyncio.run,
                                  args=(traffic(root, just_now(node, root), stop),))
        thread.start()
        yield node
    finally:
        stop.set()
        if thread:
            thread.join()
        node.close()


if __name__ == "__main__":
    ended = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: ended.set())
    with shop(int(sys.argv[1]) if sys.argv[1:] else None) as running:
        print("%s/ui/  Sign in as root, %s with the password %s."
              % (running.url, ", ".join(MEMBERS), PASSWORD), flush=True)
        ended.wait()
