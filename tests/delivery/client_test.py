"""libconfman: installed, compiled against by its pkg-config file, and driven: tests/client/driver.c
and the examples, against one node."""
import collections
import json
import os
import re
import resource
import socket
import subprocess
import threading
import unittest

import pytest

from lib.libconfman import NO, OK, WARNINGS, Built, Driver
from lib.mesh_kit import Api, seal_options
from lib.node import ROOT, Node, ServerTest, confman_only, free_port, target, wait_until
from lib.regions import Federation
from lib.web import curl


def read(path):
    if not os.path.exists(path):
        return ""
    with open(path) as f:
        return f.read()


class Swallow:
    """A way to the server that loses the answer to a request and breaks: once."""

    def __init__(self, port):
        self.port, self.listener, self.lose = port, socket.create_server(("127.0.0.1", 0)), b""
        self.open = []
        self.endpoint = "127.0.0.1:%d" % self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                here, _ = self.listener.accept()
            except OSError:
                return
            there = socket.create_connection(("127.0.0.1", self.port))
            pair = {"lost": False}
            self.open += [here, there]
            for args in ((here, there, True, pair), (there, here, False, pair)):
                threading.Thread(target=self.carry, args=args, daemon=True).start()

    def carry(self, source, sink, asks, pair):
        try:
            while True:
                data = source.recv(65536)
                if asks and self.lose and self.lose in data:
                    self.lose, pair["lost"] = b"", True
                if not data or (not asks and pair["lost"]):
                    break
                sink.sendall(data)
        except OSError:
            pass
        for s in (source, sink):
            try:
                s.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def close(self):
        self.listener.close()
        for s in self.open:
            s.close()


@unittest.skipIf(target() != "confman", "a library for confman servers")
class ClientTest(ServerTest):
    def driver(self, endpoint=None, **env):
        d = Driver(endpoint or self.node.endpoint, **env)
        self.addCleanup(d.close)
        return d

    @unittest.skipIf("CONFMAN_DRIVER" in os.environ, "not of the library as installed")
    @pytest.mark.check
    def test_header(self):
        """The header is C99 and C++, and nothing but its names leaves the library."""
        lib = Built.programs()
        include = "-I" + os.path.join(lib, "usr/include")
        for compiler, standard in (("gcc", "c99"), ("gcc", "c17"), ("g++", "c++11"),
                                   ("g++", "c++20")):
            subprocess.run([compiler, "-std=" + standard, *WARNINGS, include, "-fsyntax-only", "-x",
                            "c" if compiler == "gcc" else "c++", "-"], check=True,
                           input=b"#include <confman.h>\nint main(void) { return 0; }\n")
        for name, how in (("libconfman.so.0", "-gD"), ("libconfman.a", "-g")):
            names = subprocess.run(["nm", how, "--defined-only", "-f", "posix",
                                    os.path.join(lib, "usr/lib", name)], check=True,
                                   stdout=subprocess.PIPE).stdout.decode().split("\n")
            found = {n.split()[0] for n in names if n and not n.endswith(":")}
            self.assertFalse([n for n in found if not n.startswith("confman_")], name)
            self.assertGreater(len(found), 20)

    @unittest.skipIf("CONFMAN_DRIVER" in os.environ, "not of the library as installed")
    @pytest.mark.check
    def test_docs(self):
        """What docs/reference/client.md shows compiles, each piece behind those before it."""
        with open(os.path.join(ROOT, "docs/reference/client.md"), encoding="utf-8") as f:
            pieces = re.findall("```c\n(.*?)```", f.read(), re.DOTALL)
        self.assertGreater(len(pieces), 4)
        known = ["struct confman *client;", "struct confman_copy *copy;",
                 "struct confman_error error;", "const char *password;",
                 "int call(const char *address, int port);", "int work(void);"]
        code = ["#include <%s.h>" % name for name in ("confman", "err", "poll", "stdio")] + known
        for i, piece in enumerate(pieces):
            code.append("void piece_%d(void);\nvoid piece_%d(void)\n{\n%s}" % (i, i, piece))
        subprocess.run(["gcc", "-std=c11", "-D_GNU_SOURCE", *WARNINGS, "-fsyntax-only", "-x", "c",
                        "-I" + os.path.join(Built.programs(), "usr/include"), "-"], check=True,
                       input="\n".join(code).encode())

    @unittest.skipIf("CONFMAN_DRIVER" in os.environ, "not of the library as installed")
    @pytest.mark.check
    def test_examples(self):
        lib, key = Built.programs(), self.name("visits")
        env = dict(os.environ, CONFMAN_ENDPOINT=self.node.endpoint)
        for n in (1, 2):
            out = subprocess.run([os.path.join(lib, "get"), key], env=env, check=True, timeout=60,
                                 stdout=subprocess.PIPE).stdout.decode()
            self.assertEqual(out, "%s = %d (version %d, by anonymous)\n" % (key, n, n))
        environment = self.name("e").replace("/", "-")
        self.node.add_environments(environment)
        cache = os.path.join(self.node.folder, "cache")
        follow = subprocess.Popen([os.path.join(lib, "follow"), environment, "app/", cache],
                                  env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.assertIn(b"live at revision", follow.stdout.readline())
        self.node.rest.put("config/app/a?environment=" + environment, b'{"value":{"b":[1,2.50]}}')
        lines = iter(follow.stdout.readline, b"")
        self.assertTrue(any(b' app/a={"b":[1,2.5' in line for line in lines))
        self.node.rest.put("flags/new-checkout?environment=" + environment, b'{"percentage":100}')
        self.assertTrue(any(b"new-checkout=true(SPLIT)" in line for line in lines))
        follow.stdin.close()
        follow.stdout.close()
        self.assertEqual(follow.wait(20), 0)
        loop = subprocess.Popen([os.path.join(lib, "loop"), environment, "app/"], env=env,
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.assertIn(b'1: app/a={"b":[1,2.5', loop.stdout.readline())
        self.node.rest.put("config/app/limit?environment=" + environment, b'{"value":0}')
        self.assertIn(b"2: ", loop.stdout.readline())
        self.runs("example", state="failed", error="a limit is a number above 0")
        loop.stdin.close()
        loop.stdout.close()
        self.assertEqual(loop.wait(20), 0)
        self.assertEqual(os.stat(cache).st_mode & 0o777, 0o600)

    def test_configs(self):
        d, key = self.driver(), self.name("k")
        self.assertEqual(d.ask("get", "default", key),
                         "CONFMAN_NOT_FOUND there is no config with this key")
        self.assertEqual(d.ask("put", "default", key, 0, 0, "one"), OK + " 1")
        self.assertEqual(d.ask("get", "default", key), "%s %s 0 1 default one" % (OK, key))
        self.assertTrue(d.ask("put", "default", key, 0, 0, "x").startswith("CONFMAN_CONFLICT 1 "))
        self.assertTrue(d.ask("put", "default", key, 0, 7, "x").startswith("CONFMAN_CONFLICT 1 "))
        self.assertEqual(d.ask("put", "default", key, 1, 1, "12.50"), OK + " 2")
        self.assertEqual(d.ask("put", "default", key, 4, -2, "A\udcff"), OK + " 3")
        self.assertEqual(d.ask("get", "default", key), "%s %s 4 3 default A\udcff" % (OK, key))
        self.assertTrue(d.ask("put", "default", key + "no", 0, -2, "x")
                        .startswith("CONFMAN_CONFLICT 0 "))
        self.assertTrue(d.ask("delete", "default", key, 2).startswith("CONFMAN_CONFLICT "))
        self.assertEqual(d.ask("delete", "default", key, 3), OK)
        self.assertEqual(d.ask("delete", "default", key, -1).split()[0], "CONFMAN_NOT_FOUND")
        self.assertEqual(d.ask("put", "a/b", key, 0, -1, "x").split()[0], "CONFMAN_INVALID")
        self.assertEqual(d.ask("request", "GET", "/v1/nothing", 1).split()[:3],
                         ["CONFMAN_NOT_FOUND", "404", "not_found"])
        self.assertIn('"has_leader":true', d.ask("request", "GET", "/v1/status", 1))
        self.assertEqual(d.ask("misuse"), OK + " 10")
        self.assertEqual(d.ask("fork"), "CONFMAN_MISUSE")

    def test_list_in_pages(self):
        d, prefix = self.driver(), self.name("many/")
        for i in range(12):
            d.ask("put", "default", "%s%02d" % (prefix, i), 1, 0, i)
        self.assertTrue(d.ask("list", "default", prefix).startswith(
            "%s 12 %s00=0 %s01=1 " % (OK, prefix, prefix)))

    def test_lost_answers(self):
        """A write with a guard is done once; one without is not repeated, and says so."""
        way = Swallow(self.node.port)
        self.addCleanup(way.close)
        d, key = self.driver(way.endpoint, DRIVER_STAY="1"), self.name("lost")
        self.assertEqual(d.ask("put", "default", key, 0, 0, "plain"), OK + " 1")
        for mark, if_version, wanted in (("first-mark", -1, "CONFMAN_UNKNOWN"),
                                         ("second-mark", 2, OK + " 3"),):
            way.lose = mark.encode()
            self.assertTrue(d.ask("put", "default", key, 0, if_version, mark).startswith(wanted))
            self.assertEqual(way.lose, b"")
            d.until("%s %s 0 %d default %s" % (OK, key, 2 if if_version < 0 else 3, mark),
                    "get", "default", key)

    def test_away(self):
        d = self.driver("127.0.0.1:%d" % free_port(), DRIVER_TIMEOUT_MS="600")
        self.assertTrue(d.ask("get", "default", "k").startswith(NO + " no server answered"))
        self.assertTrue(d.ask("put", "default", "k", 0, -1, "v").startswith(NO))
        other = self.driver("127.0.0.1:%d,%s" % (free_port(), self.node.endpoint))
        self.assertEqual(other.ask("put", "default", self.name("k"), 0, 0, "v"), OK + " 1")

    def test_threads(self):
        d = self.driver()
        d.ask("copy", "default", "stress/", 0)
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        self.assertEqual(d.ask("stress", 16, 20), OK + " 0")
        d.until(OK + " 1 stress/7=7-19", "clist", "stress/7")

    def test_copy(self):
        environment = self.name("e").replace("/", "-")
        cache = os.path.join(self.node.folder, self.name("cache").replace("/", "-"))
        self.node.rest.put("environments/" + environment, b'{"parent":"default"}')
        base, own = self.name("k/base"), self.name("k/own")
        self.node.rest.put("config/" + base, b'{"value":"from above"}')
        d = self.driver()
        self.assertEqual(d.ask("copy", environment, self.name("k/"), 1, cache), OK + " " + OK)
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        self.assertEqual(d.ask("cget", base), "%s %s 0 1 default from above" % (OK, base))
        self.node.rest.put("config/%s?environment=%s" % (own, environment), b'{"value":true}')
        d.until("%s %s 2 1 %s true" % (OK, own, environment), "cget", own)
        self.node.rest.put("config/%s?environment=%s" % (base, environment), b'{"value":"here"}')
        d.until("%s %s 0 1 %s here" % (OK, base, environment), "cget", base)
        curl("%s/v1/config/%s?environment=%s" % (self.node.url, base, environment), "-X", "DELETE")
        d.until("%s %s 0 1 default from above" % (OK, base), "cget", base)
        self.node.rest.put("environments/" + environment, {"parent": None})
        d.until("CONFMAN_NOT_FOUND", "cget", base)
        self.assertTrue(d.ask("state").endswith(" CONFMAN_MISUSE"))  # called in on_change
        wait_until(lambda: own in read(cache) and base not in read(cache), 10, "it is written")

        # With nobody to ask: from the file; never from one that is torn, changed or another's.
        nobody = "127.0.0.1:%d" % free_port()
        away = self.driver(nobody)
        self.assertEqual(away.ask("copy", environment, self.name("k/"), 1, cache), OK + " " + OK)
        self.assertTrue(away.ask("state").startswith(OK + " 1 "))
        self.assertEqual(away.ask("cget", own), "%s %s 2 1 %s true" % (OK, own, environment))
        self.assertTrue(away.ask("wait", 2, 100).startswith(NO))
        with open(cache, "rb") as f:
            whole = f.read()
        for bad in (whole[:-20], whole[:40], b"", whole.replace(b"true", b"fals"), whole + b"x"):
            with open(cache, "wb") as f:
                f.write(bad)
            refused = self.driver(nobody)
            self.assertIn(OK + " CONFMAN_FILE ",
                          refused.ask("copy", environment, self.name("k/"), 1, cache))
            self.assertEqual(refused.ask("cget", own), NO)
        with open(cache, "wb") as f:
            f.write(whole)
        other = self.driver(nobody)
        self.assertIn("of another environment", other.ask("copy", "other", "-", 1, cache))

    def deliveries(self, client):
        return curl("%s/v1/deliveries?client=%s" % (self.node.url, client)).json["clients"]

    def runs(self, client, **wanted):
        """Waits until all subscriptions of its one instance are so."""
        def so():
            told = self.deliveries(client)
            return len(told) == 1 and told[0]["connected"] and all(
                s.get(k) == v for s in told[0]["subscriptions"] for k, v in wanted.items()) and told
        return wait_until(so, 15, "%s: %s" % (client, wanted))[0]

    def test_a_broken_reference_does_not_stop_the_copy(self):
        def put(key, value):
            self.assertLess(curl(self.node.url + "/v1/config/" + key, "-X", "PUT", "-H",
                                 "Content-Type: application/json",
                                 body=b'{"value":%s}' % value.encode()).status, 300)

        target, link, other = (self.name("app/" + key) for key in ("target", "link", "other"))
        put(target, "1")
        put(link, '"${%s}"' % target)
        curl(self.node.url + "/v1/config/%s?force=true" % target, "-X", "DELETE")
        d = self.driver(DRIVER_RESOLVE="1")
        d.ask("copy", "default", self.name("app/"), 0)
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        self.assertEqual(d.ask("cget", link).split()[0], "CONFMAN_INVALID")
        put(other, "1")
        d.until("%s %s 1 1 default 1" % (OK, other), "cget", other)

    def test_who_runs_what(self):
        key, name = self.name("app/k"), self._testMethodName
        d = self.driver(DRIVER_CLIENT=name, DRIVER_INSTANCE="one")
        d.ask("copy", "default", self.name("app/"), 1)
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        one = self.runs(name, state="running")
        self.assertEqual((one["instance"], len(one["subscriptions"])), ("one", 2))
        refuses = self.driver(DRIVER_CLIENT=name + "2", DRIVER_PROBLEM="no port is free")
        refuses.ask("copy", "default", self.name("app/"), 0)
        self.assertEqual(refuses.ask("wait", 2, 10000), OK)
        self.runs(name + "2", state="failed")       # it refuses the first load, too
        asks = self.driver(DRIVER_CLIENT=name + "3", DRIVER_REPORTS="1")
        asks.ask("copy", "default", self.name("app/"), 0)
        self.assertEqual(asks.ask("wait", 2, 10000), OK)
        self.runs(name + "3", state="silent")
        revision = curl(self.node.url + "/v1/config/" + key, "-X", "PUT", "-H",
                        "Content-Type: application/json", body=b'{"value":1}').json["revision"]
        self.runs(name, state="running")
        self.runs(name + "2", state="failed", error="no port is free", failed_revision=revision)
        self.assertEqual(refuses.ask("report", "now"), OK)
        self.runs(name + "2", state="running")
        asks.until("%s %s 1 1 default 1" % (OK, key), "cget", key)
        self.runs(name + "3", state="silent")
        self.assertEqual(asks.ask("report", "now", "bad"), OK)
        self.runs(name + "3", state="failed", error="bad")
        self.assertEqual(asks.ask("restart", "k"), OK)
        self.runs(name + "3", state="needs_restart", restart="k")
        self.assertEqual(asks.ask("report", "now", "\udcff"), "CONFMAN_INVALID")
        self.assertEqual(asks.ask("report", "now"), OK)
        self.runs(name + "3", state="running")
        asks.ask("uncopy")
        wait_until(lambda: not self.deliveries(name + "3"), 10, "it has left")
        unnamed = self.driver()
        unnamed.ask("copy", "default", self.name("app/"), 0)
        self.assertEqual(unnamed.ask("wait", 2, 10000), OK)
        self.assertIn("/%d/" % unnamed.process.pid,
                      self.runs("driver", state="running")["instance"])

    def test_an_instance(self):
        """Registered, alive beyond its time, ill, well, deregistered by others, gone."""
        for env in {}, dict(DRIVER_OWN_LOOP="1"):
            d = self.driver(**env)

            def seen():
                told = curl(self.node.url + "/v1/services/lib?health=any").json
                return [(i["host"], i["port"], i["health"], i["tags"], i["metadata"]) for i in told]
            one = ("10.0.0.5", 80, "passing", ["a", "b"], dict(version="7"))

            def silent_one_has_expired():
                self.assertEqual(seen(), [one])
                return not curl(self.node.url + "/v1/services/silent").json
            self.assertEqual(d.ask("serve", "lib", 80, 3000, "10.0.0.5"), OK)
            silent = dict(service="silent", host="10.0.0.6", port=80, ttl_s=3)
            self.assertEqual(curl(self.node.url + "/v1/register", "-H",
                                  "content-type: application/json",
                                  body=json.dumps(silent).encode()).status, 200)
            wait_until(silent_one_has_expired, 30, "a later instance with that TTL expires")
            d.ask("health", 2, "full")
            wait_until(lambda: seen()[0][2] == "critical", 5, "it is ill")
            d.ask("health", 0)
            wait_until(lambda: seen() == [one], 5, "it is well")
            ident = curl(self.node.url + "/v1/services/lib").json[0]["id"]
            gone = curl(self.node.url + "/v1/deregister", "-H", "content-type: application/json",
                        body=json.dumps(dict(instance_id=ident)).encode())
            self.assertEqual(gone.status, 204)
            wait_until(lambda: seen() == [one], 5, "it is registered again")
            self.assertEqual(d.ask("unserve"), OK)
            self.assertEqual(seen(), [])
        self.assertIn("CONFMAN_INVALID", d.ask("serve", "lib", 65536, 1000))
        self.assertIn("CONFMAN_INVALID", d.ask("serve", "lib", 80, 1000, "http://a"))

    def test_own_loop(self):
        """The same without a thread: the program's loop does the work."""
        key, name = self.name("own/k"), self._testMethodName
        d = self.driver(DRIVER_OWN_LOOP="1", DRIVER_CLIENT=name)
        self.assertEqual(len(os.listdir("/proc/%d/task" % d.process.pid)), 1)
        self.assertEqual(d.ask("put", "default", key, 1, 0, 1), OK + " 1")
        d.ask("copy", "default", self.name("own/"), 1)
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        self.assertEqual(d.ask("cget", key), "%s %s 1 1 default 1" % (OK, key))
        self.assertTrue(d.ask("state").endswith(" CONFMAN_MISUSE"))
        self.node.rest.put("config/" + key, b'{"value":2}')
        self.runs(name, state="running")           # with no call at all
        self.assertEqual(d.ask("cget", key), "%s %s 1 2 default 2" % (OK, key))
        self.assertEqual(d.ask("fork"), "CONFMAN_MISUSE")
        d.ask("uncopy")

    def test_flags(self):
        environment = self.name("e").replace("/", "-")
        self.node.add_environments(environment)
        d = self.driver()
        d.ask("copy", environment, "-", 1)
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        self.assertEqual(d.ask("flag", "boolean", "f"),
                         "CONFMAN_NOT_FOUND -1 - ERROR FLAG_NOT_FOUND")
        self.node.rest.put("flags/f?environment=" + environment, (
            '{"variants":{"a":"one","b":"two"},"defaultVariant":"a",'
            '"targeting":{"if":[{"==":[{"var":"plan.name"},"gold"]},"b",null]}}').encode())
        d.until(OK + " one a DEFAULT ", "flag", "string", "f")
        self.assertEqual(d.ask("flag", "string", "f", 'plan={"name":"gold"}'),
                         OK + " two b TARGETING_MATCH ")
        self.assertEqual(d.ask("flag", "json", "f"), OK + ' "one" a DEFAULT ')
        self.assertEqual(d.ask("flag", "boolean", "f"), "CONFMAN_TYPE -1 a ERROR TYPE_MISMATCH")
        self.assertEqual(d.ask("flag", "string", "f", "plan={"),
                         "CONFMAN_INVALID own - ERROR INVALID_CONTEXT")
        self.node.rest.put("flags/f?environment=" + environment,
                           b'{"state":"DISABLED","percentage":1}')
        d.until(OK + " -1 - DISABLED ", "flag", "boolean", "f")
        self.node.rest.put("flags/f?environment=" + environment,
                           b'{"variants":{"on":true,"off":false},"defaultVariant":"on"}')
        curl(self.node.url + "/v1/txn?environment=" + environment, "-H",
             "Content-Type: application/json",
             body=b'[{"op":"switch_off","kind":"flag","key":"f"}]')
        d.until(OK + " 0 off DISABLED ", "flag", "boolean", "f")
        users = ["user-%d" % i for i in range(40)]
        self.node.rest.put("flags/half?environment=" + environment, b'{"percentage":50}')
        wait_until(lambda: d.ask("flag", "boolean", "half", "targetingKey=u").endswith(" SPLIT "),
                   10, "the flag is here")
        for user in users:
            on = self.remote(environment, "half", user)
            self.assertEqual(d.ask("flag", "boolean", "half", "targetingKey=" + user),
                             OK + (" 1 on SPLIT " if on else " 0 off SPLIT "))
        curl("%s/v1/flags/f?environment=%s" % (self.node.url, environment), "-X", "DELETE")
        d.until("CONFMAN_NOT_FOUND -1 - ERROR FLAG_NOT_FOUND", "flag", "boolean", "f")

    def rules(self, environment, rules):
        answer = curl(self.node.url + "/v1/txn", "-X", "POST", body=json.dumps({"changes": [
            {"kind": "flagset", "environment": environment,
             "value": {"$evaluators": rules}}]}).encode())
        self.assertEqual(answer.status, 200, answer)

    def test_inherited_flags(self):
        base = self.name("b").replace("/", "-")
        own, d = base + "-heir", self.driver()
        at, there = "?environment=" + own, "?environment=" + base
        self.node.add_environments(base)
        self.node.rest.put("environments/" + own, {"parent": base})
        self.rules(base, {"staff": {"==": [{"var": "role"}, "staff"]}})
        self.node.rest.put("flags/f" + there,
                           ('{"variants":{"a":"one","b":"two"},"defaultVariant":"a",'
                            '"targeting":{"if":[{"$ref":"staff"},"b",null]}}').encode())
        d.ask("copy", own, "-", 1)
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        self.assertEqual(d.ask("flag", "string", "f"), OK + " one a DEFAULT ")
        self.assertEqual(d.ask("flag", "string", "f", "role=staff"), OK + " two b TARGETING_MATCH ")
        self.rules(own, {"staff": {"==": [{"var": "role"}, "boss"]}})   # the nearest counts
        d.until(OK + " one a DEFAULT ", "flag", "string", "f", "role=staff")
        d.until(OK + " two b TARGETING_MATCH ", "flag", "string", "f", "role=boss")
        self.node.rest.put("flags/f" + at, b'{"variants":{"c":"three"},"defaultVariant":"c"}')
        d.until(OK + " three c STATIC ", "flag", "string", "f")
        curl(self.node.url + "/v1/flags/f" + at, "-X", "DELETE")
        d.until(OK + " one a DEFAULT ", "flag", "string", "f")
        self.node.rest.put("environments/" + own, {"parent": None})
        d.until("CONFMAN_NOT_FOUND own - ERROR FLAG_NOT_FOUND", "flag", "string", "f")

    def remote(self, environment, flag, user):
        answer = curl("%s/v1/flags/%s:evaluate?environment=%s" % (self.node.url, flag, environment),
                      "-X", "POST", "-H", "Content-Type: application/json",
                      body=b'{"context":{"targetingKey":"%s"}}' % user.encode())
        return answer.json["value"]


@unittest.skipIf(target() != "confman", "a library for confman servers")
class CallTest(ServerTest):
    """Which instance of a service a call goes to."""

    def setUp(self):
        super().setUp()
        self.service = self.name("s").replace("/", "-")

    def post(self, path, **body):
        answer = curl(self.node.url + "/v1/" + path, "-H", "content-type: application/json",
                      body=json.dumps(body).encode())
        self.assertIn(answer.status, (200, 204), answer)
        return answer

    def register(self, *hosts, **more):
        return [self.post("register", service=self.service, host=host, port=80, ttl_s=0,
                          **more).json["instance_id"] for host in hosts]

    def driver(self, way=0, *more, endpoint=None, **env):
        d = Driver(endpoint or self.node.endpoint, **env)
        self.addCleanup(d.close)
        self.assertEqual(d.ask("service", self.service, way, *more), OK + " " + OK)
        return d

    def live(self, *words, **env):
        d = self.driver(*words, **env)
        self.assertEqual(d.ask("swait", 10000), OK)
        return d

    def picks(self, d, n=60, **how):
        """Whom n calls go to that come one after the other."""
        found = collections.Counter()
        for i in range(n):
            told = d.ask("pick", how.get("hash", i * 7919 << 32)).split()
            found[told[-1].split(":")[0]] += 1
            if told[0] == OK:
                d.ask("done", how.get("outcome", 0), 100)
        return found

    def test_coordination(self):
        """Transactions, and what hangs on leases."""
        one, two = Driver(self.node.endpoint), Driver(self.node.endpoint)
        self.addCleanup(one.close)
        self.addCleanup(two.close)
        key = self.name("key")

        def revoke():
            """All leases, as if they had ended."""
            for lease in curl(self.node.url + "/v3/lease/leases", body=b"{}").json["leases"]:
                curl(self.node.url + "/v3/lease/revoke", body=json.dumps(lease).encode())
        self.assertEqual(one.ask("txn", key, 0, "a"), OK + " 1 1")
        self.assertEqual(one.ask("txn", key, 0, "b"), "%s 0 1 %s=a" % (OK, key))
        self.assertEqual(one.ask("lease", 60000), OK)
        self.assertEqual(one.ask("txn", key + "/leased", 0, "a"), OK + " 1 1")
        self.assertEqual(one.ask("unlease"), OK)
        self.assertEqual(two.ask("txn", key + "/leased", 1, "b"), OK + " 0 0")
        self.assertEqual(one.ask("lock", key, 6000, 30000), OK)
        self.assertIn("CONFMAN_BUSY", two.ask("lock", key, 6000, 500))
        self.assertEqual(one.ask("fenced", key, "c"), OK + " 1 1")
        revoke()
        self.assertEqual(one.ask("fenced", key, "d"), "%s 0 1 %s=c" % (OK, key))
        one.until(OK + " 0 0 0", "left")
        self.assertEqual(two.ask("lock", key, 6000, 30000), OK)
        self.assertEqual(two.ask("unlock"), OK)
        self.assertIn("CONFMAN_NOT_FOUND", two.ask("leader", key))
        one.ask("elect", key, "one", 6000)
        self.assertEqual(one.ask("ewait", 30000), OK)
        two.ask("elect", key, "two", 6000)
        self.assertIn("CONFMAN_BUSY", two.ask("ewait", 500))
        self.assertTrue(two.ask("leader", key).endswith("=one"))
        self.assertEqual(one.ask("unelect"), OK)
        self.assertEqual(two.ask("ewait", 30000), OK)
        before = one.ask("leader", key)
        revoke()        # it stands again by itself, with another lease
        wait_until(lambda: one.ask("leader", key).endswith("=two") and
                   one.ask("leader", key) != before, 10, "it leads again")
        self.assertEqual(two.ask("ewait", 30000), OK)

    def test_who_comes_and_goes(self):
        d = self.live()
        self.assertEqual(d.ask("pick"), "CONFMAN_NOT_FOUND")
        one, _ = self.register("10.0.0.1", "10.0.0.2")
        wait_until(lambda: set(self.picks(d, 20)) == {"10.0.0.1", "10.0.0.2"}, 5, "both are called")
        self.post("deregister", instance_id=one)
        wait_until(lambda: set(self.picks(d, 20)) == {"10.0.0.2"}, 5, "one is left")
        self.register("localhost")
        wait_until(lambda: set(self.picks(d, 20)) == {"10.0.0.2", "127.0.0.1"}, 5, "by its name")
        self.assertEqual(d.ask("unservice"), OK)
        d.ask("service", self.service, 9)
        self.assertEqual(d.ask("pick"), "CONFMAN_MISUSE")

    def test_ways(self):
        self.register("10.0.0.1", "10.0.0.2", tags=["V1"])
        self.register("10.0.0.3", tags=["v2"])
        self.assertEqual(sorted(self.picks(self.live(1)).values()), [20, 20, 20])
        self.assertEqual(set(self.picks(self.live(0, DRIVER_TAG="v1"))), {"10.0.0.1", "10.0.0.2"})
        ring = self.live(3)
        self.assertEqual(len(self.picks(ring, hash=42)), 1)
        self.assertEqual(self.picks(ring, hash=42), self.picks(self.live(3), hash=42))
        self.assertEqual(len(self.picks(ring)), 3)
        self.assertEqual(len(self.picks(self.live(1, DRIVER_OWN_LOOP="1"))), 3)

    def test_failures(self):
        self.register("10.0.0.1", "10.0.0.2", "10.0.0.3")
        d = self.live(1, DRIVER_CALLS_MAX="9")
        for _ in range(5):
            while not d.ask("pick").endswith("10.0.0.1:80"):
                d.ask("done", 0, 100)
            d.ask("done", 1, 100)
        wait_until(lambda: set(self.picks(d, 20)) == {"10.0.0.2", "10.0.0.3"}, 5, "it is out")
        for _ in range(3):
            first = d.ask("pick")
            self.assertNotEqual(d.ask("again"), first)
        d.ask("pick")
        self.assertEqual(d.ask("again"), "CONFMAN_BUSY")
        self.assertEqual([d.ask("pick").split()[0] for _ in range(7)], [OK] * 6 + ["CONFMAN_BUSY"])
        for _ in range(9):
            d.ask("done", 2, 100)
        self.assertEqual(d.ask("pick").split()[0], OK)

    def test_zones(self):
        """Half of the home zone is out: three of ten calls go next door."""
        one, _ = self.register("10.0.0.1", "10.0.0.2", zone="a")
        self.register("10.0.1.1", "10.0.1.2", zone="b")
        d = self.live(1, "a")
        self.assertEqual(self.picks(d), {"10.0.0.1": 30, "10.0.0.2": 30})
        curl(self.node.url + "/v1/maintenance", "-X", "PUT", "-H", "content-type: application/json",
             body=json.dumps(dict(instance_id=one, on=True)).encode())
        wait_until(lambda: "10.0.0.1" not in self.picks(d, 20), 5, "it is out")
        self.assertAlmostEqual(self.picks(d, 200)["10.0.0.2"], 140, delta=2)
        self.post("deregister", instance_id=one)       # the zone is smaller now, and well
        wait_until(lambda: set(self.picks(d, 20)) == {"10.0.0.2"}, 5, "all are at home")

    def test_kept(self):
        """With a file a program calls others though no server answers."""
        kept = os.path.join(self.node.folder, self.service)
        self.register("10.0.0.1")
        d = self.live(0, "-", kept)
        wait_until(lambda: os.path.exists(kept), 5, "the file")
        away = "127.0.0.1:%d" % free_port()
        d = self.driver(0, "-", kept, endpoint=away)
        self.assertEqual(d.ask("pick"), OK + " 10.0.0.1:80")
        d.ask("done", 0, 1)
        self.assertIn("CONFMAN_UNAVAILABLE", d.ask("swait", 10))
        self.assertEqual(self.driver(endpoint=away).ask("pick"), "CONFMAN_UNAVAILABLE")
        with open(kept, "a", encoding="ascii") as f:
            f.write("x")
        other = Driver(away)
        self.addCleanup(other.close)
        self.assertIn("CONFMAN_FILE", other.ask("service", self.service, 0, "-", kept))

    def test_threads(self):
        """Instances come and go while four threads call."""
        d = self.live(*self.register("10.0.0.1") and [2])
        done = threading.Event()

        def change():
            while not done.is_set():
                self.post("deregister", instance_id=self.register("10.0.0.2")[0])
        other = threading.Thread(target=change)
        other.start()
        self.assertIn(" 0 failed", d.ask("calls", 4, 500))
        done.set()
        other.join()


@unittest.skipIf(target() != "confman", "a library for confman servers")
class MeshTest(unittest.TestCase):
    """Picks and callers follow the configs of the mesh."""

    def setUp(self):
        self.node = Node()
        self.node.args = seal_options(self.node.folder)
        self.api = Api(self.node.start())
        self.addCleanup(self.node.close)
        self.api.register("pay", 1, tags=["v1"])
        self.api.register("pay", 2, tags=["v2"], metadata=dict(mesh_port="22"))

    def open(self, **env):
        d = Driver(self.node.endpoint, **env)
        self.addCleanup(d.close)
        d.ask("service", "pay", 0, "-", self.node.folder + "/kept")
        return d

    def picks(self, d, n=50):
        got = []
        for _ in range(n):
            got.append(d.ask("pick").partition(":")[2])
            if got[-1]:
                d.ask("done", 0, 1)
        return got

    def reach(self, d, *wanted):
        wait_until(lambda: set(self.picks(d)) == set(wanted), 30, "picks are %s" % (wanted,))

    def split(self, percent, **more):
        self.api.configure("traffic", "pay", subsets=dict(a=dict(tag="v1"), b=dict(tag="v2")),
                           routes=[dict(to=dict(a=100 - percent, b=percent))], **more)

    def test_traffic(self):
        d = self.open()
        self.split(100)
        self.reach(d, "2")
        self.split(10, breaker=dict(requests=1), retries=dict(max=1))
        self.reach(d, "1", "2")
        self.assertAlmostEqual(self.picks(d, 2000).count("2"), 200, delta=80)
        self.assertEqual([d.ask(word).split()[0] for word in ("pick", "pick", "again", "again")],
                         ["CONFMAN_OK", "CONFMAN_BUSY"] * 2)
        self.split(100, eject=dict(failures=2, for_ms=3600000))
        self.reach(d, "2")
        for _ in range(2):
            d.ask("pick")
            d.ask("done", 1, 1)
        self.reach(d, "1")

    def test_with_authentication_a_caller_needs_a_list(self):
        self.api.post("/v1/mesh/init", domain="a.test")
        self.api.enable_auth()
        d = self.open(DRIVER_MESH="1", CONFMAN_TOKEN=self.api.token)
        web = "spiffe://a.test/ns/default/svc/web"
        d.until("CONFMAN_DENIED", "may", web, "GET", "/")
        self.api.configure("callers", "pay", allow=[{"from": ["web"]}])
        d.until("CONFMAN_OK", "may", web, "GET", "/")

    def test_identity_and_callers(self):
        d, web = self.open(DRIVER_MESH="1"), "spiffe://a.test/ns/default/svc/web"
        self.reach(d, "1", "2")
        self.assertEqual(d.ask("may", web, "GET", "/"), "CONFMAN_UNAVAILABLE")
        self.api.post("/v1/mesh/init", domain="a.test")
        self.reach(d, "1", "22,spiffe://a.test/ns/default/svc/pay")
        self.assertEqual(d.ask("may", web, "GET", "/"), "CONFMAN_OK")
        self.api.configure("traffic", "pay", tls="only")
        self.reach(d, "22,spiffe://a.test/ns/default/svc/pay")
        self.api.configure("callers", "*", allow=[{"from": ["web"], "paths": ["/v1/*"]}])
        d.until("CONFMAN_DENIED", "may", web, "GET", "/")
        d.ask("unservice")
        self.node.stop()
        d = self.open()         # from its file
        self.assertEqual(d.ask("may", web, "GET", "/v1/a?b"), "CONFMAN_OK")
        for peer, path in ((web + "2", "/v1/a"), (web.replace("a.", "b."), "/v1/a"),
                           (web, "/v1/../admin")):
            self.assertEqual(d.ask("may", peer, "GET", path), "CONFMAN_DENIED")


@confman_only
class OwnNodeTest(unittest.TestCase):
    def start(self, **how):
        node = Node(**how).start()
        self.addCleanup(node.close)
        return node

    def driver(self, endpoint, **env):
        d = Driver(endpoint, **env)
        self.addCleanup(d.close)
        return d

    def test_restart(self):
        """A copy goes on behind what it has seen, and misses nothing."""
        node = self.start()
        d = self.driver(node.endpoint)
        self.assertEqual(d.ask("put", "default", "a", 1, 0, 1), OK + " 1")
        d.ask("copy", "default", "-", 1)
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        node.kill()
        wait_until(lambda: d.ask("state").startswith(OK + " 1 "), 10, "it is stale")
        self.assertEqual(d.ask("cget", "a"), OK + " a 1 1 default 1")
        node.start()
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        self.assertEqual(d.ask("put", "default", "a", 1, 1, 2), OK + " 2")
        d.until(OK + " a 1 2 default 2", "cget", "a")
        # What it runs it has told anew.
        told = curl(node.url + "/v1/deliveries?client=driver").json
        self.assertEqual([c["connected"] for c in told["clients"]], [True])

    def test_login_and_tls(self):
        node = self.start(tls=True)
        env = dict(os.environ, CONFMAN_ENDPOINT=node.url)
        cli = [os.path.join(ROOT, os.environ.get("CONFMAN_BIN", "confman"))]

        def confman(*words):
            subprocess.run([*cli, *words, "--cacert", node.cert], env=env, check=True, timeout=30,
                           stdout=subprocess.DEVNULL, input=b"secret\n")

        def user(name):
            confman("user", "add", name, "--new-password-file", "-")

        for name in ("root", "app"):
            user(name)
        confman("role", "add", "root")
        confman("user", "grant-role", "root", "root")
        confman("role", "add", "app")
        confman("role", "grant-permission", "app", "readwrite", "confman/config/default/app/",
                "--prefix")
        confman("user", "grant-role", "app", "app")
        confman("auth", "enable")
        nobody = self.driver(node.url, DRIVER_CA=node.cert)
        self.assertEqual(nobody.ask("get", "default", "app/a").split()[0], "CONFMAN_LOGIN")
        login = curl(node.url + "/v1/login", "-X", "POST", "--cacert", node.cert, "-H",
                     "Content-Type: application/json", body=b'{"user":"root","password":"secret"}')
        self.assertEqual(nobody.ask("token", "a\x7fb").split()[0], "CONFMAN_INVALID")
        self.assertEqual(nobody.ask("token", login.json["token"]), OK)
        nobody.until("CONFMAN_NOT_FOUND there is no config with this key", "get", "default", "none")
        wrong = self.driver(node.url, DRIVER_CA=node.cert, DRIVER_USER="app", DRIVER_PASSWORD="x")
        for _ in range(30):     # more than --login-failures-max, but the user is not locked out
            self.assertEqual(wrong.ask("get", "default", "app/a").split()[0], "CONFMAN_LOGIN")
        wrong.ask("copy", "default", "app/", 0)
        self.assertEqual(wrong.ask("wait", 2, 10000).split()[0], "CONFMAN_LOGIN")
        d = self.driver(node.url, DRIVER_CA=node.cert, DRIVER_USER="app", DRIVER_PASSWORD="secret")
        self.assertEqual(d.ask("put", "default", "app/a", 0, 0, "v"), OK + " 1")
        self.assertEqual(d.ask("get", "default", "other").split()[0], "CONFMAN_DENIED")
        d.ask("service", "web", 0)
        self.assertEqual(d.ask("swait", 10000).split()[0], "CONFMAN_DENIED")
        self.assertEqual(d.ask("pick"), "CONFMAN_UNAVAILABLE")
        # No right to the tree of environments: the copy follows the environment alone.
        d.ask("copy", "default", "app/", 0)
        self.assertEqual(d.ask("wait", 2, 10000), OK)
        self.assertEqual(d.ask("put", "default", "app/a", 0, 1, "w"), OK + " 2")
        d.until(OK + " app/a 0 2 default w", "cget", "app/a")
        strangers = self.driver(node.url)
        self.assertIn("certificate", strangers.ask("get", "default", "app/a"))

    def test_no_descriptors(self):
        """What the server's code takes for granted is an error here."""
        driver = os.path.join(Built.programs(), "driver")
        env = dict(os.environ, CONFMAN_ENDPOINT="127.0.0.1:%d" % free_port(),
                   DRIVER_TIMEOUT_MS="300",
                   ASAN_OPTIONS="detect_leaks=0")   # looking for them takes a descriptor
        for most in (4, 5, 6):
            done = subprocess.run(
                [driver], input=b"get default k\n", stdout=subprocess.PIPE, timeout=30,
                stderr=subprocess.PIPE, env=env,
                preexec_fn=lambda n=most: resource.setrlimit(resource.RLIMIT_NOFILE, (n, n)))
            self.assertIn(done.stdout.split()[0], (b"CONFMAN_BUG", b"CONFMAN_UNAVAILABLE"))
            self.assertGreaterEqual(done.returncode, 0)

    def test_no_server_of_ours(self):
        """Whatever answers: an error, not an end."""
        for reply in (b"HTTP/1.1 400 Bad Request\r\n\r\n", b"\0" * 5000, b"", os.urandom(3000),
                      bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]) * 3 + b"\xff" * 100):
            listener = socket.create_server(("127.0.0.1", 0))

            def serve(listener=listener, reply=reply):
                while True:
                    try:
                        s, _ = listener.accept()
                        s.recv(4096)
                        s.sendall(reply)
                        s.close()
                    except OSError:
                        return
            threading.Thread(target=serve, daemon=True).start()
            d = self.driver("127.0.0.1:%d" % listener.getsockname()[1], DRIVER_TIMEOUT_MS="300")
            d.ask("copy", "default", "-", 1)
            self.assertIn(d.ask("get", "default", "k").split()[0], (NO, "CONFMAN_PROTOCOL"))
            d.ask("uncopy")
            listener.close()


@confman_only
class Merging(unittest.TestCase):
    """The driver prints a value as its type, its number, and TEXT|REGION|ID|SHARE of each part."""

    @classmethod
    def setUpClass(cls):
        cls.both = cls.enterClassContext(Federation(eu=1, us=1))
        cls.eu, cls.us = cls.both.join()
        for policy in "counter", "bounded-counter", "set", "siblings", "max", "min", "replicated":
            cls.eu.do("POST", "regions:share", dict(prefix=policy + "/", policy=policy))
        cls.both.settle()

    def driver(self, endpoint):
        d = Driver(endpoint, DRIVER_TIMEOUT_MS="30000", DRIVER_STAY="1")
        self.addCleanup(d.close)
        return d

    def test_each_type_in_two_regions(self):
        eu, us = (self.driver(r.door.endpoint) for r in (self.eu, self.us))
        self.assertEqual(eu.ask("value count bounded-counter/k 5"), OK + " 1 5 |eu||5")
        eu.ask("value give bounded-counter/k 2 us")
        self.assertEqual(eu.ask('value add set/k old ä"b'), OK + ' 2 0 old|||0 ä"b|||0')
        us.until(OK + ' 2 0 old|||0 ä"b|||0', "value get set/k")
        with self.both.without(self.us):
            for d, n in (eu, 3), (us, 2):
                self.assertEqual(d.ask("value count counter/k", -n), OK + " 0 %d" % -n)
                self.assertEqual(d.ask("value max max/k", 10**17 + n), OK + " 4 %d" % (10**17 + n))
                d.ask("value min min/k", n)
                d.ask("value write siblings/k", '{"n":%d.50}' % n)
                self.assertRegex(d.ask("value count bounded-counter/k", -n - 1),
                                 "^CONFMAN_CONFLICT .*share")
                d.ask("value count bounded-counter/k -1")
            self.assertEqual(eu.ask('value remove set/k old ä"b'), OK + " 2 0")
            us.ask("value add set/k old")
        for d in eu, us:
            for key, value in {"counter": "0 -5", "set": "2 0 old|||0", "min": "5 2",
                               "max": "4 %d" % (10**17 + 3)}.items():
                d.until(OK + " " + value, "value get %s/k" % key)
        self.assertEqual(sorted(eu.ask("value get bounded-counter/k").split()[2:]),
                         ["3", "|eu||2", "|us||1"])
        siblings = [part.split("|") for part in eu.ask("value get siblings/k").split()[3:]]
        self.assertEqual(sorted(s[:2] for s in siblings),
                         [['{"n":2.50}', "us"], ['{"n":3.50}', "eu"]])
        self.assertRegex(eu.ask("value write siblings/k 1"), "^CONFMAN_CONFLICT ")
        self.assertRegex(eu.ask("value write siblings/k 1", *(s[2] for s in siblings)),
                         r"^CONFMAN_OK 3 0 1\|eu\|\S+$")

    def test_what_is_refused(self):
        d = self.driver(self.eu.door.endpoint)
        for key in "local/x", "replicated/x", "min/x":
            self.eu.do("PUT", "keys/" + key, "7")
            for words in "count %s 1", "max %s 1", "add %s a", "write %s 1", "give %s 1 us":
                self.assertRegex(d.ask("value", words % key), "^CONFMAN_TYPE ")
            self.assertEqual(self.eu.get("keys/" + key), 7)
        self.assertRegex(d.ask("value get counter/none"), "^CONFMAN_NOT_FOUND ")
        for words in ('write siblings/x 1,"replaces":[]', "add set/x \udcff",
                      "count counter/x 1 ä", "add set/x " + "x" * 257, "give bounded-counter/x 1"):
            self.assertRegex(d.ask("value", words), "^CONFMAN_INVALID ")

    def test_a_prefix_changes_its_type(self):
        def share(policy):
            self.eu.cli("region", "share", "changed/", policy)
            self.both.settle()

        writer, reader, idle = (self.driver(self.eu.door.endpoint) for _ in range(3))
        share("counter")
        for d in writer, reader, idle:
            d.ask("value count changed/k 1")
        self.eu.cli("region", "unshare", "changed/", "--yes")
        self.both.settle()
        answer = writer.ask("value count changed/k 1")
        self.assertEqual(self.eu.get("keys/changed/k"), 3)
        self.assertRegex(answer, "^CONFMAN_TYPE ")
        for r in self.eu, self.us:
            r.do("DELETE", "keys/changed/k")
        share("max")
        self.assertEqual(idle.ask("value max changed/k 7"), OK + " 4 7")
        self.assertEqual(reader.ask("value get changed/k"), OK + " 4 7")

    def test_a_lost_answer_does_not_count_twice(self):
        way = Swallow(self.eu.door.port)
        self.addCleanup(way.close)
        d = self.driver(way.endpoint)
        way.lose = b'{"add":'
        self.assertRegex(d.ask("value count counter/lost 1"), "^CONFMAN_UNKNOWN ")
        way.lose = b'{"add":'
        for _ in range(2):
            self.assertEqual(d.ask("value count counter/lost 10 order-7"), OK + " 0 11")
        self.assertEqual(way.lose, b"")
        far = self.driver(way.endpoint + ";" + self.us.door.endpoint)
        way.lose = b'{"add":'
        self.assertRegex(far.ask("value count counter/lost 100 order-8"), "^CONFMAN_UNKNOWN ")
        self.us.sees("counter/lost", "111")
