"""Public keys, which browsers and phones hold, and the refusal of other keys from web pages."""
import contextlib
import http.client
import json
import pathlib
import time
import unittest
from typing import Any

import pytest

from lib import routes
from lib.events import Events
from lib.http_client import Answer
from lib.node import Node, confman_only, wait_until
from lib.projects import ProjectTest, Team, enable_auth
from lib.protocols import add_listeners
from lib.route_client import DENIED, SERVED, UNKNOWN, Client, substitute
from lib.route_setup import OWN, RowSender, create_resources, create_users
from lib.seal import sealed_node
from lib.upgrade import started_old

SITE = "https://shop.example"
ALL, UNLEASH = "/ofrep/v1/evaluate/flags", "/api/frontend"
PUBLIC = dict(public=True)
REFETCH = dict(event="message", data='{"type":"refetchEvaluation"}')


def add_key(team: Team, **fields: Any) -> str:
    body = dict(role="public", environment="dev", origins=[SITE]) | fields
    return team.rest["owner"].post(team.path + "/keys", body)["key"]


@confman_only
class PublicKey(ProjectTest):
    """Each test has a project of its own."""
    args = ("--public-rate", "10000")
    count = 0

    def setUp(self) -> None:
        PublicKey.count += 1
        self.name = f"p{self.count}"
        self.team = Team(self.root, self.name)
        self.key = add_key(self.team)
        self.page = self.node.rest.using(token=self.key, headers=dict(origin=SITE))

    def put(self, name: str, environment: str = "dev", **definition: Any) -> dict:
        return self.team.rest["developer"].put(
            f"flags/{self.name}.{name}?environment={environment}", definition)

    def cli(self, who: str, *words: str, status: int = 0) -> Any:
        env = dict(CONFMAN_TOKEN=self.team.tokens[who], CONFMAN_PROJECT=self.name)
        return self.node.cli.expect(status, *words, env=env)

    def values(self, **context: Any) -> dict:
        found = self.page.post(ALL, dict(context=context))["flags"]
        return {x["key"].removeprefix(self.name + "."): x.get("value") for x in found}

    def stream(self) -> Events:
        path = self.page.post(ALL)["eventStreams"][0]["endpoint"]["requestUri"]
        events = Events(self.node.port, path, dict(origin=SITE))
        self.addCleanup(events.close)
        self.assertEqual(events.next(), REFETCH)
        return events

    def test_shows_only_the_values_of_its_projects_public_flags(self) -> None:
        self.put("hidden-name", percentage=100)
        self.put("nearly", percentage=100, metadata=dict(public="true"))
        self.put("cart", target_users=["ann", "hidden-user"],
                 prerequisites=[dict(flag=self.name + ".hidden-name", variant="on")],
                 metadata=dict(PUBLIC, description="hidden-text", owner="hidden-owner"))
        self.put("broken", variants=dict(on=True), targeting=dict(var="hidden-field"),
                 defaultVariant="on", metadata=PUBLIC)
        self.put("later", "staging", percentage=100, metadata=PUBLIC)
        self.root.put("flags/shop.theirs?environment=dev", dict(percentage=100, metadata=PUBLIC))
        self.assertEqual(self.values(targetingKey="ann"), dict(cart=True, broken=True))
        context = dict(context={"targetingKey": "bob", "hidden-field": "x"})
        one = self.page.post(f"{ALL}/{self.name}.cart", context)
        self.assertEqual((one["value"], sorted(one)),
                         (False, ["key", "reason", "value", "variant"]))
        for answer in (self.page.expect(200, "POST", ALL, context),
                       self.page.expect(400, "POST", f"{ALL}/{self.name}.broken", context),
                       self.page.expect(200, "GET", UNLEASH + "?userId=ann")):
            self.assertNotIn("hidden", answer.text)
        missing = {self.page.expect(404, "POST", f"{ALL}/{name}").text.replace(name, "")
                   for name in (self.name + ".hidden-name", self.name + ".none", "shop.theirs")}
        self.assertEqual(len(missing), 1)
        self.page.expect(403, "POST", ALL + "?environment=staging")
        self.page.expect(200, "POST", ALL + "?environment=dev")

    def test_marking_is_reviewed_and_a_definition_says_what_it_does_to_the_mark(self) -> None:
        self.page = self.page.using(token=add_key(self.team, environment="prod"))
        self.cli("developer", "flag", "set", "cart", "--percentage", "100", "-e", "dev")
        self.cli("developer", "flag", "set", "typo", "--public", "-e", "dev", status=1)
        self.team.publish(dict(kind="flag", key=self.name + ".cart", environment="prod",
                               value=dict(percentage=100)))
        self.cli("approver", "flag", "set", "cart", "--public", "-e", "prod", status=1)
        self.assertEqual(self.values(targetingKey="ann"), {})
        draft = self.team.rest["developer"].post("txn?as=draft&environment=prod", dict(changes=[
            dict(op="update", kind="flag", key=self.name + ".cart", public=True)]))["id"]
        for step in ("approve", "publish"):
            self.team.rest["approver"].post(f"drafts/{draft}:{step}", {})
        self.assertEqual(self.values(targetingKey="ann"), dict(cart=True))
        self.cli("approver", "flag", "disable", "cart", "-e", "prod")
        self.assertEqual(self.values(targetingKey="ann"), dict(cart=False))

        self.page = self.page.using(token=self.key)
        self.cli("developer", "flag", "set", "cart", "--public", "-e", "dev")
        self.cli("developer", "flag", "set", "cart", "--users", "ann", "-e", "dev")
        self.assertEqual(self.values(targetingKey="ann"), dict(cart=True))
        done = self.cli("developer", "promote", "--flag", "cart", "--from", "dev",
                        "--to", "staging")
        self.assertIn("makes the flag public", done.stderr)
        self.cli("developer", "flag", "set", "cart", '{"percentage": 0}', "--rollout", "-e", "dev",
                 status=1)
        self.assertIn("no longer public", self.put("cart", percentage=100)["warning"])
        self.assertEqual(self.values(), {})
        self.assertIn("makes the flag public",
                      self.put("cart", percentage=100, metadata=PUBLIC)["warning"])
        self.cli("developer", "flag", "set", "cart", "--no-public", "-e", "dev")
        self.assertEqual(self.values(), {})

    def test_owners_set_origins(self) -> None:
        def allowed(*origins: str | None) -> list:
            return [self.page.ask("POST", ALL, headers=dict(origin=x)).status == 200
                    for x in origins]
        self.assertEqual(allowed(SITE, None, "null", SITE + ".evil.example", "http://shop.example"),
                         [True, True, False, False, False])
        events = self.stream()
        self.cli("developer", "project", "key", "set", "public-dev", "--origin", "*", status=1)
        self.cli("owner", "project", "key", "set", "dev", "--origin", SITE, status=1)
        for wrong in ("shop.example", SITE + "/cart", "https://a*.example", "https://a:0", "null"):
            self.cli("owner", "project", "key", "set", "public-dev", "--origin", wrong, status=1)
        self.cli("owner", "project", "key", "set", "public-dev", "--origin",
                 "HTTPS://*.Shop.example:443/", "--origin", "capacitor://localhost")
        self.assertIsNone(events.next())
        self.assertEqual(allowed(SITE, "https://a.shop.example", "https://ashop.example",
                                 "capacitor://localhost"), [False, True, False, True])
        self.assertIn("https://*.shop.example", self.cli("viewer", "project", "key", "list").stdout)
        preflight = self.node.rest.expect(200, "OPTIONS", UNLEASH, headers={
            "origin": SITE, "access-control-request-headers": "authorization,unleash-sdk"})
        self.assertEqual(preflight.headers["access-control-allow-headers"],
                         "authorization,unleash-sdk")
        self.page.expect(403, "POST", ALL, token=self.team.tokens["dev"])

    def test_is_added_rotated_and_removed_like_other_keys(self) -> None:
        add = ("project", "key", "add", "-e", "staging", "--origin", SITE)
        self.cli("owner", *add, status=1)
        self.cli("developer", *add, "--public", status=1)
        self.cli("owner", *add, "--public", "--dry-run")
        self.page.expect(200, "POST", ALL, token=self.cli("owner", *add, "--public").stdout.strip())
        self.node.rest.expect(200, "POST", ALL, headers={"x-api-key": self.key})
        self.node.rest.expect(200, "POST", ALL, headers={"x-api-key": self.team.tokens["dev"]})
        self.page.expect(401, "POST", ALL, token=self.key[:-2] + "..")
        self.page.expect(401, "POST", ALL, token="cmp" + self.team.tokens["dev"][3:])
        events = self.stream()
        new = self.cli("owner", "project", "key", "rotate", "public-dev", "--yes").stdout.strip()
        self.assertIsNone(events.next())
        self.page.expect(401, "POST", ALL)
        self.page.expect(200, "POST", ALL, token=new)
        self.cli("owner", "project", "key", "remove", "public-dev", "--yes")
        self.page.expect(401, "POST", ALL, token=new)

    def test_stream_tells_only_of_what_public_flags_depend_on(self) -> None:
        self.put("base", percentage=100)
        self.put("cart", percentage=100, metadata=PUBLIC,
                 prerequisites=[dict(flag=self.name + ".base", variant="on")])
        events = self.stream()
        tag = self.page.expect(200, "POST", ALL).headers["etag"]
        self.put("private", percentage=100)
        self.page.expect(304, "POST", ALL, headers={"if-none-match": "W/" + tag})
        # Another stream's event shows that this one has been checked since that write.
        self.put("cart", "staging", percentage=100, metadata=PUBLIC)
        self.page = self.page.using(token=add_key(self.team, environment="staging"))
        other = self.stream()
        for share in (0, 100):
            self.put("cart", "staging", percentage=share, metadata=PUBLIC)
            self.assertEqual(other.next(), REFETCH)
        self.assertTrue(events.queue.empty())
        for change in (lambda: self.put("base", percentage=0),
                       lambda: self.cli("developer", "flag", "disable", "cart", "-e", "dev"),
                       lambda: self.put("private", percentage=100, metadata=PUBLIC)):
            change()
            self.assertEqual(events.next(), REFETCH)

    def test_a_flag_is_written_after_a_rotated_key_was_refused(self) -> None:
        """The refusal frees the key's list of flags, so ASan notices if the write reads it."""
        self.put("base", percentage=100)
        self.put("cart", percentage=100, metadata=PUBLIC,
                 prerequisites=[dict(flag=self.name + ".base", variant="on")])
        self.assertEqual(self.values(targetingKey="ann"), dict(cart=True))
        new = self.cli("owner", "project", "key", "rotate", "public-dev", "--yes").stdout.strip()
        self.page.expect(401, "POST", ALL)
        self.shop.rest["developer"].put("flags/shop.other?environment=dev", dict(percentage=1))
        self.page = self.page.using(token=new)
        self.assertEqual(self.values(targetingKey="ann"), dict(cart=True))

    def test_stream_follows_segments_and_schedules(self) -> None:
        self.cli("developer", "segment", "set", "staff", "--users", "ann", "-e", "dev")
        self.cli("developer", "flag", "set", "cart", "--rule", "segment staff", "--public",
                 "-e", "dev")
        events = self.stream()
        self.assertEqual(self.values(targetingKey="ann"), dict(cart=True))
        self.cli("developer", "segment", "set", "staff", "--users", "bob", "-e", "dev")
        self.assertEqual(events.next(), REFETCH)
        self.assertEqual(self.values(targetingKey="ann"), dict(cart=False))
        until = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 1.5))
        self.put("sale", enabled=True, schedule=dict(until=until), metadata=PUBLIC)
        self.assertEqual(events.next(), REFETCH)
        while self.values()["sale"]:
            self.assertEqual(events.next(), REFETCH)

    def test_unleash_gets_toggles(self) -> None:
        variant = dict(name="blue", enabled=True, payload=dict(type="csv", value="a,b"))
        self.put("staff", target_users=["ann"], metadata=PUBLIC)
        self.put("most", percentage=99.99, metadata=PUBLIC)
        self.put("color", variants=dict(on=True, off=False), defaultVariant="off", metadata=PUBLIC,
                 targeting={"if": [{"==": [dict(var="plan"), "pro ü"]}, "on", None]})
        self.put("color.variant", variants=dict(blue=variant), defaultVariant="blue",
                 metadata=PUBLIC)
        self.put("size", variants=dict(big=12, off=0), defaultVariant="big", metadata=PUBLIC)
        phone = self.node.rest.using(headers=dict(authorization=self.key))

        def toggles(answer: Answer) -> dict:
            found = {x["name"]: x["variant"] for x in answer.json["toggles"] if x["enabled"]}
            short = {name: v for name, v in found.items() if "." not in name}
            self.assertEqual(found, short | {f"{self.name}.{name}": v for name, v in short.items()})
            return short
        none = dict(name="disabled", enabled=False, feature_enabled=True)
        size = dict(name="big", enabled=True, feature_enabled=True,
                    payload=dict(type="number", value="12"))
        expected = dict(staff=none, most=none, color=variant, size=size)
        query = "?userId=ann&environment=x&properties%5Bplan%5D=pro+%C3%BC"
        self.assertEqual(toggles(phone.ask("GET", UNLEASH + query)), expected)
        self.assertEqual(toggles(phone.ask("POST", UNLEASH, dict(
            context=dict(userId="ann", properties=dict(plan="pro ü"))))), expected)
        self.assertEqual(toggles(phone.ask("GET", UNLEASH + "?sessionId=ann")),
                         dict(most=none, size=size))
        self.cli("developer", "flag", "disable", "size", "-e", "dev")
        self.assertEqual(toggles(phone.ask("GET", UNLEASH)), {})
        phone.expect(200, "POST", UNLEASH + "/client/metrics", dict(bucket={}))
        phone.expect(400, "GET", UNLEASH + "?userId=%ff")
        phone.expect(405, "DELETE", UNLEASH)
        phone.expect(401, "GET", UNLEASH, token=self.team.tokens["dev"])

    def test_limits_on_sizes(self) -> None:
        self.page.expect(400, "POST", ALL, dict(context=dict(a="x" * 17000)))
        self.page.expect(400, "POST", ALL, dict(context=[]))
        self.team.rest["owner"].expect(400, "POST", self.team.path + "/keys", dict(
            role="public", environment="prod", origins=[f"https://a{i}" for i in range(51)]))
        for i in range(5):
            self.put(f"big{i}", variants=dict(on="x" * 250000), defaultVariant="on",
                     metadata=PUBLIC)
        self.assertEqual(self.page.ask("POST", ALL).json["code"], "answer_too_large")


@confman_only
class Limits(unittest.TestCase):
    def test_visitors_leave_room_for_each_other_and_for_applications(self) -> None:
        node = Node(args=("--bcrypt-cost", "4", "--public-rate", "1", "--connections-max", "20",
                          "--trusted-proxies", "127.0.0.1"))
        audit = pathlib.Path(node.folder, "audit")
        node.args += ["--audit-log", str(audit)]
        self.enterContext(node)
        team = Team(enable_auth(node), "shop")
        key = add_key(team)

        def ask(address: str, token: str = key) -> Answer:
            return node.rest.ask("POST", ALL, token=token, headers={"x-forwarded-for": address})

        def stream(address: str) -> Events:
            events = Events(node.port, "/ofrep/v1/events?access=" + key,
                            {"x-forwarded-for": address})
            self.addCleanup(events.close)
            return events
        events = stream("2001:db8::1")
        self.assertEqual(events.next(), REFETCH)
        answers = (ask(f"2001:db8::{i}", key + "x" * (i % 2)) for i in range(200))
        self.assertIn("retry-after", next(a for a in answers if a.status == 429).headers)
        self.assertEqual(ask("192.0.2.1").status, 200)
        team.rest["developer"].put("flags/shop.a?environment=dev",
                                   dict(enabled=True, metadata=PUBLIC))
        self.assertEqual(events.next(), REFETCH)
        self.assertEqual(ask("2001:db8::1").status, 200)
        refusal = next(s for s in (stream(f"192.0.2.{i}") for i in range(15))
                       if s.answer.status != 200)
        self.assertEqual((refusal.answer.status, refusal.answer.headers["connection"]),
                         (503, "close"))
        team.rest["dev"].post(ALL)
        self.assertGreater(team.root.metric("confman_public_limited_total"), 1)
        team.root.put("environments/final", {})
        wait_until(lambda: "final" in audit.read_text(), 30, "the audit log is written")
        self.assertNotIn('"public"', audit.read_text())


@confman_only
class OtherRoutes(RowSender, unittest.TestCase):
    """Sends every route of every API."""
    node: Node

    @classmethod
    def setUpClass(cls) -> None:
        cls.node = sealed_node(args=("--bcrypt-cost", "4", "--cors", SITE))
        add_listeners(cls.node, omit=["dns"])
        cls.enterClassContext(cls.node)
        cls.client = cls.enterClassContext(contextlib.closing(Client(cls.node, {})))
        create_resources(cls.client)
        create_users(cls.client)
        cls.client.root("POST", "/v3/auth/enable", {})
        cls.client.root("PUT", "/v1/projects/app", dict(environments=["prod"]))

    maxDiff = None

    def add(self, **fields: Any) -> str:
        return self.client.root("POST", "/v1/projects/app/keys",
                                dict(fields, environment="prod"))["key"]

    def fake_words(self) -> dict:
        return dict(self.words(OWN, 1), r=1, id=1, lease=1, held="YQ==", leader={}, token="x")

    def test_a_public_key_is_no_credential_in_any_spelling(self) -> None:
        key, words = self.add(role="public"), self.fake_words()
        self.client.keys.update(public=key, respelled="cmk" + key[3:])
        before, wrong, refused = self.revisions(), [], 0
        for one in routes.ROWS:
            for user in ("public", "respelled"):
                answer = self.client.request(one, user, words)
                if user == "public" and one.route.startswith("OFREP"):
                    self.assertEqual(answer.verdict, SERVED)
                elif answer.verdict in (UNKNOWN, DENIED):
                    refused += 1
                elif self.client.request(one, "nobody", words).verdict != answer.verdict:
                    wrong.append((routes.label(one), user, str(answer)))
                elif "nobody" not in one.may and answer.status < 300:
                    wrong.append((routes.label(one), user, str(answer)))
        self.assertEqual(wrong, [])
        after = self.revisions()
        # Vault's logins have their own credentials in the body.
        written = [k for k in self.changed_keys(before[0], after[0]) if "/token/" not in k]
        self.assertEqual((written, after[1]), ([], before[1]))
        print(len(routes.ROWS), "rows,", refused, "refusals")

    def test_an_applications_key_is_refused_from_a_page(self) -> None:
        key, words, wrong = self.add(), self.fake_words(), []
        for one in routes.ROWS:
            if one.protocol not in ("rest", "gateway", "vault", "consul", "eureka", "mcp"):
                continue
            port = self.node.ports.get(one.protocol, self.node.port)
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, 60)) as page:
                body = substitute(one.body, words)
                page.request(one.method, substitute(one.path, words),
                             None if body is None else json.dumps(body),
                             {"origin": SITE, "authorization": "Bearer " + key,
                              "content-type": "application/json"})
                answer = page.getresponse()
                text = answer.read1(4096).decode(errors="replace")
                refused = answer.status >= 400 or "web page" in text or "permission denied" in text
                if not refused and "nobody" not in one.may:
                    wrong.append((routes.label(one), answer.status, text))
        self.assertEqual(wrong, [])
        app = self.node.rest.using(token=key)
        refusal = app.expect(403, "POST", ALL, headers=dict(origin=SITE))
        self.assertEqual(refusal.json["code"], "key_in_page")
        app.post(ALL)
        app.post(ALL, headers=dict(origin=self.node.url))
        app.post(ALL, token=self.client.keys["root"], headers=dict(origin=SITE))


@confman_only
class Upgrade(unittest.TestCase):
    @pytest.mark.check
    def test_old_keys_still_evaluate_from_pages_until_they_are_rotated(self) -> None:
        node = self.enterContext(started_old(Node(args=["--bcrypt-cost", "4", "--cors", SITE])))
        team = Team(enable_auth(node), "shop")
        page = team.rest["dev"].using(headers=dict(origin=SITE))
        page.get("config")
        node.stop()
        node.start()
        root = node.rest.using(token=node.rest.login("root"))
        wait_until(lambda: root.get("cluster").get("migrated"), 60, "the migration is done")

        path = page.post(ALL)["eventStreams"][0]["endpoint"]["requestUri"]
        with contextlib.closing(Events(node.port, path, dict(origin=SITE))) as events:
            self.assertEqual(events.next()["data"], REFETCH["data"])
        for other in ("config", "flags", "secrets?namespace=shop"):
            self.assertEqual(page.expect(403, "GET", other).json["code"], "key_in_page")
        keys = root.get(team.path)["keys"]
        self.assertEqual([(k["origins"], k["holders"]) for k in keys], [([SITE], ["root"])] * 4)
        self.assertIn("project key rotate shop ci", json.dumps(root.get("doctor")))
        for key in keys:
            new = root.post(f"{team.path}/keys?action=rotate&key={key['name']}", {})["key"]
        page.expect(403, "POST", ALL, token=new)
        self.assertNotIn("--cors", json.dumps(root.get("doctor")))
