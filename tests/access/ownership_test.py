"""Names, sessions and shared limits belong to users: one user cannot take what is another's."""
import base64
import http.client
import json
import select
import signal
import socket
import threading
import unittest

import pytest

from lib.cluster import Cluster
from lib.consul import consul_node
from lib.fleet import QUICK, SECONDS, Gates, Program, ask, vector
from lib.http_client import Http, b64
from lib.node import confman_only, wait_until
from lib.release import RELEASES

FAST_LOGIN = ("--bcrypt-cost", "4")


def configs(environment, *verbs, prefix=""):
    return dict(environment=environment, prefix=prefix, verbs=verbs)


def services(name):
    return dict(services="default", prefix=name + "/", verbs=["read", "write"])


@confman_only
class Base(unittest.TestCase):
    """The tests of a class share a server with authentication, and each has its own environment."""

    @classmethod
    def setUpClass(cls):
        cls.gates = Gates()
        cls.node = consul_node(args=[*QUICK, *FAST_LOGIN, "--rollout-metrics", cls.gates.url,
                                     "--rollout-hooks", "a={0}/a,b={0}/b".format(cls.gates.url)])
        cls.addClassCleanup(cls.node.close)
        cls.node.start()
        cls.enable_auth(cls.node.endpoint)

    @classmethod
    def enable_auth(cls, endpoint):
        cls.endpoint = endpoint
        for path, body in (("user/add", dict(name="root", password="pw")),
                           ("role/add", dict(name="root")),
                           ("user/grant", dict(user="root", role="root")), ("enable", {})):
            assert ask(endpoint, "POST", "/v3/auth/" + path, body)[0] == 200

    def setUp(self):
        self.env = self._testMethodName[5:40]
        self.call("root", "PUT", "/v1/environments/" + self.env, {})

    def call(self, user, method, path, body=None, status=None, **more):
        path = path.replace("$E", "environment=" + self.env)
        got, answer, _ = ask(self.endpoint, method, path, body, user=user, **more)
        self.assertIn(got, [status] if status else [200, 201, 204], answer)
        return answer

    def user(self, name, *grants, **keys):
        """keys: the prefixes of the store for the rights "read" and "readwrite"."""
        self.call("root", "PUT", "/v1/roles/" + name, dict(grants=grants, permissions=[
            dict(right=right, prefix=p) for right, prefixes in keys.items() for p in prefixes]))
        self.call("root", "PUT", "/v1/users/" + name, dict(roles=[name]))
        self.call("root", "POST", "/v1/users/%s?action=password" % name, dict(password="pw"))

    def program(self, user, who, endpoint=None):
        one = Program([endpoint or self.endpoint], self.env, who, user=user)
        self.addCleanup(one.close)
        return one

    def start(self, user="root", key="k", query="", status=None, **plan):
        plan = dict(changes=[dict(key=key, value="new")], **plan)
        answer = self.call(user, "POST", "/v1/rollouts?$E" + query, plan, status)
        if not query and not status:
            self.addCleanup(ask, self.endpoint, "POST", "/v1/rollouts/%d:abort" % answer["id"], {},
                            user="root")
        return answer

    def until(self, rollout, condition):
        def look():
            now = self.call("root", "GET", "/v1/rollouts/%d" % rollout["id"])
            return condition(now) and now
        return wait_until(look, SECONDS, "the rollout's status")

    def check_same_names(self, endpoints):
        """Connects three users under one client name, each to its endpoint."""
        self.call("root", "PUT", "/v1/config/k?$E", dict(value="old"))
        users = ["ann", "bob", "eve"]
        for user in users:
            self.user(user, configs(self.env, "read"))
        for user, endpoint in zip(users, endpoints):
            self.program(user, "shop; instance=1", endpoint)
        seen, token = [], ""
        for _ in users:
            page = self.call("root", "GET", "/v1/deliveries?$E&key=k&limit=1" + token)
            seen += [(c["user"], c["connected"]) for c in page["clients"]]
            token = "&page_token=" + page.get("next_page_token", "")
        self.assertEqual(sorted(seen), [(user, True) for user in users])
        self.assertNotIn("next_page_token", page)
        self.start(waves=[{}], bake_s=600, reporters=["ann"])
        (rollout,) = self.call("root", "GET", "/v1/rollouts?state=active")["items"]
        self.until(rollout, lambda r: r["clients"]["running"] == 1)


class ClientsTest(Base):
    def test_users_with_the_same_client_name(self):
        self.check_same_names([self.endpoint] * 3)

    def test_whose_registration_counts(self):
        self.call("root", "PUT", "/v1/config/k?$E", dict(value="old"))
        self.user("app", configs(self.env, "read"), services("app"))
        self.user("other", services("other"))
        who = "app; instance=1"

        def register(user):
            body = dict(service=user, port=1, ttl_s=600, zone=user)
            return self.call(user, "POST", "/v1/register", body, who=who)["instance_id"]

        def health(**plan):
            rollout = self.start(waves=[{}], bake_s=600, **plan)
            now = self.until(rollout, lambda r: "bake_left_ms" in r)
            self.call("root", "POST", "/v1/rollouts/%d:abort" % rollout["id"], {})
            return now["gates"][1]["why"]

        register("other")
        first = self.program("app", who)
        self.assertNotIn("other", json.dumps(first.welcome))
        self.assertIn("no client with the new values is registered", health())
        self.assertIn("none of 1 instances", health(reporters=["app", "other"]))

        own = register("app")
        self.call("other", "POST", "/v1/register", dict(service="other", port=2), who=who)
        rollout = self.start(waves=[{}], bake_s=600, unhealthy_s=1)
        self.until(rollout, lambda r: "bake_left_ms" in r)
        self.call("app", "POST", "/v1/heartbeat", dict(instance_id=own, status="critical"))
        ended = self.until(rollout, lambda r: r["state"] == "undone")
        self.assertIn("turned critical", ended["why"])

    def test_a_reference_to_an_unreadable_key(self):
        self.call("root", "PUT", "/v1/config/k?$E", dict(value="old"))
        self.call("root", "PUT", "/v1/config/own/a?$E", dict(value="${k}"))
        for user, prefix, status in ("narrow", "own/", 422), ("wide", "", 200):
            self.user(user, configs(self.env, "read", prefix=prefix))
            self.subscribe(user, dict(environment=self.env, prefix="own/", reads="own/"))
            self.start(waves=[{}], query="&dry_run=true", status=status)

    def subscribe(self, user, message):
        token = self.call(None, "POST", "/v1/login", dict(user=user, password="pw"))["token"]
        link = http.client.HTTPConnection(self.endpoint, timeout=SECONDS)
        self.addCleanup(link.close)
        link.request("GET", "/v1/subscribe", headers={
            "authorization": "Bearer " + token, "x-confman-client": user + "; instance=1"})
        stream = link.getresponse()
        self.addCleanup(stream.close)
        messages = (json.loads(line[6:]) for line in stream if line.startswith(b"data: "))
        self.call(user, "POST", "/v1/subscribe/" + next(messages)["stream"],
                  dict(type="subscribe", id=1, **message))
        self.assertEqual(next(messages)["type"], "subscribed")


@pytest.mark.check
class ClusterTest(Base):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(3, args=[*QUICK, *FAST_LOGIN])
        cls.addClassCleanup(cls.cluster.close)
        cls.cluster.start()
        cls.enable_auth(cls.cluster.members[1].endpoint)

    def test_users_with_the_same_client_name(self):
        self.check_same_names([m.endpoint for m in self.cluster.members.values()])

    def test_checks_of_members_ports(self):
        ports = [m.port for m in self.cluster.members.values()]
        checks = [dict(id=str(p), type="tcp", target="localhost:%d" % p, interval_ms=100)
                  for p in ports]
        self.call("root", "POST", "/v3/kv/put", dict(
            key=b64("confman/service/default/web/127.0.0.1/web"),
            value=b64(json.dumps(dict(name="web", checks=checks)))))

        def refused():
            found = self.call("root", "POST", "/v3/kv/range",
                              dict(key=b64("confman/health/default/web/127.0.0.1/web")))
            return any(base64.b64decode(kv["value"]).count(b"port of a member") >= len(ports)
                       for kv in found.get("kvs", []))
        wait_until(refused, SECONDS, "the refusal of every check")


class SharesTest(Base):
    def test_rollout_slots(self):
        self.program("root", "shop; instance=1")
        for user, share in ("ann", 25), ("bob", 13):
            self.user(user, configs(self.env, "write"))
            for i in range(share):
                self.start(user, "%s/%d" % (user, i), gates=[dict(person=1)])
            self.assertIn("other users", self.start(user, status=429)["detail"])
        self.start()

    def test_comments_leave_room_for_reviews(self):
        self.user("ann", configs(self.env, "write"))
        self.user("bob", configs(self.env, "approve"))
        draft = self.call("ann", "POST", "/v1/drafts?$E", dict(changes=[dict(key="k", value=1)]))
        path = "/v1/drafts/%d" % draft["id"]
        for _ in range(100):
            self.call("ann", "POST", path + ":comment", dict(text="more"))
        self.call("ann", "POST", path + ":comment", dict(text="more"), 409)
        self.call("bob", "POST", path + ":approve", {})

    def test_gates_need_a_permission_or_a_guard(self):
        asked = []
        self.gates.query = lambda text: asked.append(text) or vector(424242)
        self.gates.hook = lambda body: asked.append("hook") or (200, dict(go=True))
        self.program("root", "shop; instance=1")
        self.user("dev", configs(self.env, "write"), read=["confman/outside/gate/hook/a"])
        self.user("ops", configs(self.env, "write"), read=["confman/outside/gate/"])
        query, dry = dict(query="revenue", max=0), "&dry_run=true"
        for gate in query, dict(hook="b"):
            for how in dry, "":
                refusal = self.start("dev", query=how, status=403, gates=[gate])
                self.assertIn("confman/outside/gate/", refusal["detail"])
        self.assertEqual(asked, [])
        self.start("dev", query=dry, gates=[dict(hook="a")])
        self.assertIn("424242", self.start("ops", query=dry, status=422, gates=[query])["detail"])

        self.call("root", "PUT", "/v1/guards/low/", dict(rollout=dict(gates=[query])))
        self.assertNotIn("424242", self.start("dev", "low/k", dry, 422)["detail"])
        self.call("root", "PUT", "/v1/guards/ok/", dict(rollout=dict(gates=[
            dict(query="revenue", min=1), dict(hook="b")])))
        self.start("dev", "ok/k", status=403, gates=[query])
        self.start("dev", "ok/k")


class CallsTest(Base):
    def test_concurrent_calls(self):
        release = threading.Event()
        self.addCleanup(release.set)
        self.gates.hook = lambda body: release.wait() and (200, dict(go=True))
        self.program("root", "shop; instance=1")
        self.user("ann", configs(self.env, "write"), read=["confman/outside/gate/"])
        self.user("bob", configs(self.env, "read"))
        token = self.call(None, "POST", "/v1/login", dict(user="ann", password="pw"))["token"]
        plan = json.dumps(dict(changes=[dict(key="k", value=1)], gates=[dict(hook="a")]))
        links = {}
        for _ in range(90):
            link = http.client.HTTPConnection(self.endpoint, timeout=SECONDS)
            self.addCleanup(link.close)
            link.request("POST", "/v1/rollouts?dry_run=true&environment=" + self.env, plan,
                         {"authorization": "Bearer " + token, "content-type": "application/json"})
            links[link.sock] = link
        while True:
            ready = select.select(list(links), [], [], SECONDS)[0]
            if b"overloaded" in links.pop(ready[0]).getresponse().read():
                break
        self.call("bob", "GET", "/v1/rollouts")


class DraftTest(Base):
    def propose(self, user):
        draft = self.call(user, "POST", "/v1/drafts?$E", dict(changes=[dict(key=user, value=1)]))
        return "/v1/drafts/%d" % draft["id"]

    def test_reviews_survive_the_author(self):
        self.user("reviewer", configs(self.env, "approve"))
        for verb in "propose", "write":
            self.user(verb, configs(self.env, verb))
            for action in "reject", "approve", "comment":
                path = self.propose(verb)
                self.call("root", "POST", path + ":" + action, dict(text="seen"))
                self.call(verb, "DELETE", path, status=409)
                self.call(verb, "PUT", path + "?$E", dict(changes=[dict(key=verb, value=2)]))
                self.call(verb, "DELETE", path, status=409)
                self.assertEqual(self.call("root", "GET", path)["reviews"][0]["text"], "seen")
                if action == "reject":
                    self.call("reviewer", "DELETE", path, status=409)
                self.call("root" if action == "reject" else "reviewer", "DELETE", path)
            path = self.propose(verb)
            self.call("root", "POST", path + ":publish", {})
            self.call(verb, "DELETE", path, status=409)
            self.call("root", "DELETE", path)

    def test_an_author_withdraws_a_draft(self):
        for user in "ann", "bob":
            self.user(user, configs(self.env, "propose"))
        path = self.propose("ann")
        self.call("ann", "POST", path + ":comment", dict(text="a typo"))
        self.call("ann", "DELETE", path)
        path = self.propose("ann")
        self.call("root", "POST", path + ":approve", {})
        self.call("ann", "POST", path + ":approve", {}, 403)
        self.call("bob", "POST", path + ":reject", {}, 403)
        self.assertEqual(self.call("ann", "POST", path + ":reject", {})["state"], "rejected")

    def test_withdrawals_neither_replace_nor_crowd_out_reviews(self):
        self.user("eve", configs(self.env, "propose"))
        token = self.call(None, "POST", "/v1/login", dict(user="eve", password="pw"))["token"]
        eve = dict(authorization="Bearer " + token)
        path = self.propose("eve")
        self.call("root", "POST", path + ":reject", dict(text="no"))
        self.call("eve", "POST", path + ":reject", {}, 409)
        edit = dict(changes=[dict(key="eve", value=2)])
        for _ in range(99):
            self.call(None, "PUT", path + "?$E", edit, **eve)
            self.call(None, "POST", path + ":reject", {}, **eve)
        self.call(None, "PUT", path + "?$E", edit, 409, **eve)
        self.call("root", "PUT", path + "?$E", edit)
        reviews = self.call("root", "POST", path + ":reject", dict(text="still no"))["reviews"]
        self.assertEqual([r["text"] for r in reviews if r.get("text")], ["no", "still no"])


class DiscoveryTest(Base):
    def consul(self, user, path, body=None, status=200, method="PUT"):
        token = self.node.rest.login(user)
        return self.node.consul_api.expect(status, method, path, body, token=token).parsed

    def test_one_user_cannot_displace_the_recent_events_of_another(self):
        for user in "quiet", "loud":
            self.user(user, readwrite=["confman/event/"])
        self.consul("quiet", "event/fire/deploy")
        token = self.call(None, "POST", "/v1/login", dict(user="loud", password="pw"))["token"]
        statuses = [
            Http(self.node.consul_port).ask("PUT", "event/fire/noise%d" % (i % 2),
                                            token=token).status for i in range(257)]
        self.assertEqual(statuses, [200] * 255 + [429] * 2)
        self.assertEqual(self.consul("quiet", "event/list", method="GET")[0]["Name"], "deploy")
        self.consul("quiet", "event/fire/deploy")
        self.consul("loud", "event/fire/noise0")

    def test_sessions(self):
        for user in "ann", "eve":
            self.user(user, readwrite=["confman/session/", "confman/kv/%s/" % user])
        self.user("operator", readwrite=["confman/"])
        for destroyer in "ann", "operator", "root":
            session = self.consul("ann", "session/create", dict(TTL="1h"))["ID"]
            self.consul("eve", "session/destroy/" + session, status=403)
            self.consul("eve", "session/renew/" + session, status=403)
            self.consul("eve", "kv/eve/%s?acquire=%s" % (destroyer, session), b"1")
            self.consul("ann", "session/renew/" + session)
            self.consul(destroyer, "session/destroy/" + session)
            self.consul("ann", "session/renew/" + session, status=404)

    def test_locks_are_advisory(self):
        for user in "ann", "eve":
            self.user(user, readwrite=["confman/session/", "confman/kv/shared/"])
        self.user("outsider", readwrite=["confman/session/"])
        session = self.consul("ann", "session/create", dict(TTL="1h"))["ID"]
        for action in "acquire", "release":
            path = "kv/shared/lock?%s=%s" % (action, session)
            self.consul("outsider", path, b"1", status=403)
            self.assertIs(self.consul("eve", path, b"1"), True)

    def test_the_lease_of_a_session(self):
        for user in "ann", "eve":
            self.user(user, readwrite=["confman/session/"])
        session = self.consul("ann", "session/create", dict(TTL="1h"))["ID"]
        key = dict(key=b64("confman/session/" + session))
        lease = self.call("root", "POST", "/v3/kv/range", key)["kvs"][0]["lease"]
        self.call("eve", "POST", "/v3/lease/revoke", dict(ID=lease), 403)
        self.call("eve", "POST", "/v3/kv/deleterange", key, 403)
        self.consul("ann", "session/renew/" + session)

    @pytest.mark.soak
    @pytest.mark.old_release
    def test_a_session_from_before_version_11(self):
        self.node = node = consul_node(args=FAST_LOGIN)
        self.addCleanup(node.close)
        with RELEASES["0.2"].running():
            node.start()
        self.addCleanup(setattr, type(self), "endpoint", self.endpoint)
        self.enable_auth(node.endpoint)
        for user in "ann", "eve":
            self.user(user, readwrite=["confman/session/"])
        session = self.consul("ann", "session/create", dict(TTL="1h"))["ID"]
        node.stop()
        node.start()
        for verb in "renew", "destroy":
            self.consul("eve", "session/%s/%s" % (verb, session), status=403)
            self.consul("ann", "session/%s/%s" % (verb, session))

    def test_a_session_without_an_owner(self):
        self.user("eve", readwrite=["confman/session/"])
        self.call("root", "POST", "/v3/auth/disable", {})
        session = self.node.consul_api.ask("PUT", "session/create").parsed["ID"]
        self.call(None, "POST", "/v3/auth/enable", {})
        self.consul("eve", "session/renew/" + session)
        self.consul("eve", "session/destroy/" + session)
        self.consul("eve", "session/renew/" + session, status=404)

    def test_a_node_name_that_is_an_address(self):
        self.user("web", services("web"))
        for node, status in ("127.0.0.7", 400), ("ip-127-0-0-7", 400), ("127.0.0.1", 200):
            self.consul("web", "catalog/register", dict(
                Node=node, Address=node.replace("ip-", "").replace("-", "."), SkipNodeUpdate=True,
                Service=dict(Service="web", Port=1)), status)

    def test_a_stored_node_at_a_special_address(self):
        listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(listener.close)
        check = dict(id="c", type="tcp", target="localhost:%d" % listener.getsockname()[1],
                     interval_ms=100)
        self.call("root", "POST", "/v3/kv/put", dict(
            key=b64("confman/service/default/stored/0.0.0.0/stored"),
            value=b64(json.dumps(dict(name="stored", checks=[check])))))
        output = wait_until(
            lambda: self.consul("root", "health/checks/stored", method="GET")[0]["Output"],
            SECONDS, "the check's result")
        self.assertIn("probe-allow", output)

    def test_a_node_with_services_of_others(self):
        self.user("db", services("db"), readwrite=["confman/service/default//"])
        node = dict(Node="shared", Address="127.0.0.8")
        self.consul("root", "catalog/register", dict(node, Service=dict(Service="ledger")))
        self.consul("db", "catalog/register", dict(node, Service=dict(Service="db")))
        before = self.consul("root", "catalog/node/shared", method="GET")
        self.consul("db", "catalog/register", dict(node, Address="127.0.0.9"), 403)
        self.consul("db", "catalog/deregister", dict(Node="shared"), 403)
        self.user("nodeless", services("db"))
        for user, status in (("nodeless", 403), ("db", 200)):
            self.consul(user, "catalog/deregister", dict(Node="shared", CheckID="serfHealth"),
                        status)
        self.assertEqual(self.consul("root", "catalog/node/shared", method="GET"), before)
        self.consul("db", "catalog/deregister", dict(Node="shared", ServiceID="db"))

    def test_a_guessed_node_address_is_not_confirmed(self):
        self.user("guesser", services("own"))
        self.consul("root", "catalog/register", dict(
            Node="hidden", Address="127.0.0.21", Service=dict(Service="hidden"),
            Checks=[dict(Name="c%d" % i) for i in range(32)]))
        token = self.call(None, "POST", "/v1/login", dict(user="guesser", password="pw"))["token"]
        for more in ({}, dict(SkipNodeUpdate=True), dict(Check=dict(Name="one too many")),
                     dict(Check=dict(Name="c0")), dict(Service=dict(Service="hidden")),
                     dict(Check=dict(Name="c", ServiceID="absent")),
                     dict(Check=dict(Name="c", ServiceID="hidden"))):
            with self.subTest(more):
                right, wrong = (
                    Http(self.node.consul_port).ask("PUT", "catalog/register",
                                                    dict(more, Node="hidden", Address=address),
                                                    token=token).outcome
                    for address in ("127.0.0.21", "127.0.0.22"))
                self.assertEqual(right, wrong)

    def test_anonymous_catalog_writes_reveal_nothing(self):
        member = self.consul("root", "agent/members", method="GET")[0]
        for verb, body in (("register", dict(Node=member["Name"], Address="127.0.0.22")),
                           ("register", dict(Node=member["Name"], Address=member["Addr"])),
                           ("deregister", dict(Node="absent"))):
            answer = self.node.consul_api.ask("PUT", "catalog/" + verb, body).outcome
            self.assertEqual(answer, (403, "Permission denied"))

    def test_an_instance_id_of_another_service(self):
        self.user("second", services("second"))
        body = dict(service="first", id="taken", port=1, ttl_s=3600)
        self.call("root", "POST", "/v1/register", body)
        refusal = self.call("second", "POST", "/v1/register", dict(body, service="second"), 403)
        self.assertIn("choose another ID", refusal["detail"])

    def test_concurrent_claims_of_a_node_name(self):
        addresses, tokens = {"east": "127.0.0.11", "west": "127.0.0.12"}, {}
        for app in addresses:
            self.user(app, services(app),
                      readwrite=["confman/service/default//", "confman/health/default//"])
            tokens[app] = self.call(None, "POST", "/v1/login", dict(user=app, password="pw"))
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            sent = {
                app: Http(self.node.consul_port).send(
                    "PUT", "catalog/register",
                    dict(Node="raced", Address=address, Service=dict(Service=app)),
                    token=tokens[app]["token"]) for app, address in addresses.items()}
        finally:
            self.node.process.send_signal(signal.SIGCONT)
        statuses = {app: request.result()[0] for app, request in sent.items()}
        self.assertIn(200, statuses.values())
        for app, status in statuses.items():
            found = self.consul("root", "catalog/service/" + app, method="GET")
            self.assertIn((status, [i["ServiceAddress"] for i in found]),
                          [(200, [addresses[app]]), (403, [])])

    def test_concurrent_claims_of_a_vip_address(self):
        tokens, sent = {}, {}
        for app in "left", "right":
            self.user(app, services(app))
            tokens[app] = self.call(None, "POST", "/v1/login", dict(user=app, password="pw"))
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            for app, login in tokens.items():
                sent[app] = http.client.HTTPConnection(self.endpoint, timeout=SECONDS)
                self.addCleanup(sent[app].close)
                instance = dict(instanceId=app, hostName="h", app=app, ipAddr="127.0.0.1",
                                status="UP", dataCenterInfo=dict(name="MyOwn"), vipAddress="free")
                sent[app].request("POST", "/eureka/apps/" + app, json.dumps({"instance": instance}),
                                  {"Authorization": "Bearer " + login["token"],
                                   "Content-Type": "application/json"})
        finally:
            self.node.process.send_signal(signal.SIGCONT)
        apps = {connection.getresponse().status: app for app, connection in sent.items()}
        self.assertEqual(sorted(apps), [204, 403])
        listed = self.call("root", "GET", "/eureka/vips/free", accept="application/json")
        self.assertEqual([app["name"] for app in listed["applications"]["application"]],
                         [apps[204].upper()])

    def test_vip_addresses(self):
        def register(app, status=204, **vips):
            return self.call(app, "POST", "/eureka/apps/" + app, dict(instance=dict(
                instanceId=app, hostName="h", app=app, ipAddr="127.0.0.1", status="UP",
                dataCenterInfo=dict(name="MyOwn"), **vips)), status)

        def listed(path):
            apps = self.call("root", "GET", "/eureka/" + path, accept="application/json")
            return {i["instanceId"]: i.get("vipAddress")
                    for app in apps["applications"]["application"] for i in app["instance"]}

        for app in "shop", "pay":
            self.user(app, services(app))
        register("shop", vipAddress="shop.internal,pay")
        self.assertEqual(list(listed("vips/pay")), ["shop"])
        register("pay", vipAddress="pay,pay.internal")
        self.assertEqual(list(listed("vips/pay")), ["pay"])
        self.assertEqual(listed("apps")["shop"], "shop.internal")
        for vips in (dict(vipAddress="PAY"), dict(vipAddress="shop, pay.internal"),
                     dict(vipAddress="Pay.Internal"), dict(secureVipAddress="pay")):
            self.assertIn("VIP address", str(register("shop", 403, **vips)))
        register("shop", 400, vipAddress=",".join(map(str, range(33))))
        register("shop", vipAddress="shop.internal", secureVipAddress="shop")

        # The first registrant loses an address to a user whose grant covers that name.
        self.user("stock", dict(services("stock"), prefix="stock"))
        taken = dict(vipAddress="Stock-API,neutral", secureVipAddress="stock-api")
        register("shop", **taken)
        register("stock", 403, vipAddress="neutral")
        register("stock", vipAddress="stock-api")
        self.assertEqual(list(listed("vips/stock-api")), ["stock"])
        self.assertEqual((listed("apps")["shop"], listed("svips/stock-api")), ("neutral", {}))
        register("shop", 403, **taken)
        register("shop", vipAddress="neutral")

        # A secure address is checked even if the plain one is only the service's own name.
        register("shop", vipAddress="shop")
        register("shop", vipAddress="SHOP", secureVipAddress="late")
        self.assertEqual(list(listed("svips/late")), ["shop"])
        self.user("late", services("late"))
        register("late")
        self.assertEqual(listed("svips/late"), {})


class DraftVerbsTest(Base):
    def test_a_verb_in_another_environment_does_not_count(self):
        self.user("ann", configs(self.env, "propose"))
        draft = dict(changes=[dict(key="k", value=1)])
        path = "/v1/drafts/%d" % self.call("ann", "POST", "/v1/drafts?$E", draft)["id"]
        self.call("ann", "POST", path + ":comment", dict(text="mine"))
        self.call("root", "POST", path + ":schedule", dict(at="2200-01-01T00:00:00Z"))
        for user, verb in ("ann", "propose"), ("ann", "put"), ("eve", "write"):
            self.user(user, configs(self.env, "read"), configs("elsewhere", verb))
            self.call(user, "GET", path)
            for action, body in (("comment", dict(text="x")), ("approve", {}), ("reject", {}),
                                 ("publish", {}), ("cancel", {})):
                self.call(user, "POST", path + ":" + action, body, 403)
            self.call(user, "PUT", path + "?environment=elsewhere", draft, 403)
            self.call(user, "DELETE", path, None, 403)

    def test_the_reviewer_of_a_guarded_environment_can_comment(self):
        self.call("root", "PUT", "/v1/environments/heir", dict(parent=self.env))
        self.call("root", "PUT", "/v1/guards/k", dict(approvals=1, environments=["heir"]))
        self.user("bob", configs(self.env, "read"), configs("heir", "approve"))
        draft = self.call("root", "POST", "/v1/drafts?$E", dict(changes=[dict(key="k", value=1)]))
        self.call("bob", "POST", "/v1/drafts/%d:comment" % draft["id"], dict(text="why?"))
