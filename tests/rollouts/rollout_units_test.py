"""When a unit of a rollout counts as working: restarts, shutdowns, reloads, polling clients, and
the answers of the metrics server."""
import http.client
import os
import subprocess
import tempfile
import unittest

import pytest

from lib.fleet import QUICK, SECONDS, Gates, Program, ask, vector
from lib.http_client import b64
from lib.libconfman import Driver
from lib.node import Node, confman_bin, confman_only, free_port, wait_until
from lib.sink_targets import private_file

QUERY = [dict(query="errors", max=1)]


@confman_only
class UnitsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.gates = Gates()
        cls.folder = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.write_headers("X-Scope-OrgID: shop\r\n\nAuthorization: Bearer one\n")
        cls.node = Node(args=[*QUICK, "--rollout-metrics", cls.gates.url,
                              "--rollout-metrics-headers-file", cls.folder + "/headers",
                              "--reference-vault-address", "http://127.0.0.1:%d" % free_port(),
                              "--reference-vault-token-file",
                              private_file(cls.folder, "token", "unused")])
        cls.node.start()
        cls.addClassCleanup(cls.node.close)

    @classmethod
    def write_headers(cls, text):
        with open(cls.folder + "/new", "w") as f:
            f.write(text)
        os.rename(cls.folder + "/new", cls.folder + "/headers")

    def setUp(self):
        self.env = self._testMethodName[5:50]
        self.node.add_environments(self.env)
        self.gates.reset()
        self.call("PUT", "/v1/config/app/a?$E", dict(value="old"))

    def call(self, method, path, body=None, who=None):
        status, answer, _ = ask(self.node.endpoint, method,
                                path.replace("$E", "environment=" + self.env), body, who)
        self.assertLess(status, 400, answer)
        return answer

    def start(self, query="", **plan):
        plan = dict(dict(changes=[dict(key="app/a", value="new")], bake_s=0), **plan)
        self.id = self.call("POST", "/v1/rollouts?$E" + query, plan)["id"]
        self.addCleanup(ask, self.node.endpoint, "POST", "/v1/rollouts/%d:abort" % self.id, {})

    def until(self, state, condition=lambda r: True):
        def look():
            r = self.call("GET", "/v1/rollouts/%d" % self.id)
            if r["state"] in ("done", "undone"):
                self.assertEqual(r["state"], state, r)
            return r["state"] == state and condition(r) and r
        return wait_until(look, SECONDS, state)

    def program(self, who):
        one = Program([self.node.endpoint], self.env, who)
        self.addCleanup(one.close)
        return one

    def confman_run(self, *options):
        run = subprocess.Popen(
            [confman_bin(), "run", "--endpoint", self.node.endpoint, "--environment", self.env,
             "--prefix", "app/", *options, "--", "sleep", "600"], stderr=subprocess.PIPE, text=True)
        self.addCleanup(run.communicate)
        self.addCleanup(run.terminate)
        return run

    def deliveries(self, state, count=1):
        wait_until(lambda: self.call("GET", "/v1/deliveries?$E")["counts"][state] == count, SECONDS,
                   state)

    def test_a_crash_loop_is_shown_and_rolls_back(self):
        before = self.restarts_metric()
        process = self.program("shop; host=h; instance=0")
        self.start(bake_s=600)
        for i in range(3):
            self.until("going", lambda r: r["restarts"] == i and r["clients"]["in"])
            process.close()
            process = self.program("shop; host=h; instance=%d" % (i + 1))
        r = self.until("undone")
        self.assertIn("shop (h) is in a crash loop", r["why"])
        self.assertEqual([(p["name"], p["restarts"], p["crash_loop"]) for p in r["unstable"]],
                         [("shop (h)", 3, True)])
        self.assertEqual(self.restarts_metric(), before + 3)
        self.assertIn("shop (h): restarts 3", subprocess.check_output(
            [confman_bin(), "rollout", "status", str(self.id), "--endpoint", self.node.endpoint],
            text=True))

    def restarts_metric(self):
        text = subprocess.check_output(["curl", "-s", self.node.url + "/metrics"], text=True)
        return int(text.split("\nconfman_rollout_restarts_total ")[1].split()[0])

    def test_another_unit_replaces_a_canary_that_shuts_down(self):
        runs = {host: self.confman_run("--label", "host=" + host) for host in "ab"}
        self.deliveries("running", 2)
        self.start(bake_s=600, away_s=0, waves=[dict(count=1)])
        self.until("going", lambda r: r["clients"]["running"])
        clients = self.call("GET", "/v1/rollouts/%d/clients" % self.id)["items"]
        (canary,) = [runs[c["host"]] for c in clients if c["has"] == "new"]
        canary.terminate()
        canary.wait()
        r = self.until("going", lambda r: r["clients"]["running"] == r["clients"]["units"] == 1)
        self.assertEqual((r["wave"], r["restarts"], r["clients"]["away"]), (1, 0, 0))

    def tell(self, program, **message):
        self.call("POST", "/v1/subscribe/" + program.welcome["stream"], message)

    def test_crashes_that_announce_a_shutdown_reach_two_units(self):
        programs = [self.program("shop; boot_id=1; host=h%d" % i) for i in range(6)]
        for p in programs:
            p.acks = False
            p.on_change = lambda p=p: self.tell(p, type="leave") or p.closed.set()
        self.start(bake_s=600, away_s=1)
        r = self.until("undone")
        self.assertIn("2 of 2 units ended soon after they got the new values", r["why"])
        self.assertEqual(sum(len(p.history) > 1 for p in programs), 2)
        self.assertEqual([p["ended"] for p in r["unstable"]], [True, True])
        self.assertIn(", ended soon after the change", subprocess.check_output(
            [confman_bin(), "rollout", "status", str(self.id), "--endpoint", self.node.endpoint],
            text=True))

    def test_a_client_that_needs_a_restart_holds_until_it_has_one(self):
        old = self.program("shop; boot_id=1; host=h")
        old.acks = False
        old.on_change = lambda: self.tell(old, type="ack", revision=old.revision, restart="a pool")
        self.start(bake_s=600)
        self.assertIn("needs a restart", self.until("held")["why"])
        (client,) = self.call("GET", "/v1/rollouts/%d/clients" % self.id)["items"]
        self.assertEqual(client["state"], "needs_restart")
        with old.handling:
            self.tell(old, type="leave")
            old.closed.set()
        self.program("shop; boot_id=2; host=h")
        r = self.until("going", lambda r: r["clients"]["running"] == 1)
        self.assertEqual((r["restarts"], r["unstable"]), (0, []))

    def test_one_of_twelve_clients_without_a_boot_id_may_stop_without_a_word(self):
        programs = [self.program("shop; host=h%d" % i) for i in range(12)]
        self.start(bake_s=2, away_s=0, waves=[{}])
        self.until("going", lambda r: r["clients"]["running"] == 12)
        programs[0].close()
        self.until("done")

    def test_a_subscriber_that_says_what_it_runs_is_awaited(self):
        link = http.client.HTTPConnection(self.node.endpoint)
        self.addCleanup(link.close)
        link.request("GET", "/v1/subscribe?prefix=app/&runs=0&environment=" + self.env,
                     headers={"X-Confman-Client": "viewer; instance=i"})
        self.addCleanup(link.getresponse().close)
        self.deliveries("silent")
        self.start(waves=[{}])
        self.until("going", lambda r: (r["clients"]["units"], r["clients"]["running"]) == (1, 0))

    @pytest.mark.check
    def test_the_library_says_goodbye(self):
        driver = Driver(self.node.endpoint)
        self.addCleanup(driver.close)
        driver.ask("copy", self.env, "app/", 0)
        self.deliveries("running")
        self.start(bake_s=600, away_s=0)
        self.until("going", lambda r: r["clients"]["running"])
        self.assertEqual(driver.ask("goodbye", SECONDS * 1000), "CONFMAN_OK")
        self.assertIn("no unit of this wave is left", self.until("held")["why"])

    def test_a_client_that_is_reading_is_not_lost(self):
        self.confman_run()
        self.deliveries("running")
        self.start(away_s=0, changes=[dict(key="app/a", value="${vault:secret/data/away#a}")])
        self.until("going", lambda r: "have not acknowledged" in r["gates"][0].get("why", ""))
        revision = self.call("PUT", "/v1/config/app/b?$E", dict(value=1))["revision"]
        (client,) = self.call("GET", "/v1/deliveries?$E")["clients"]
        self.assertEqual([(s["state"], s["wanted_revision"]) for s in client["subscriptions"]],
                         [("behind", revision)])

    def test_a_failed_reload_rolls_back(self):
        self.confman_run("--on-change", 'exec:test "$A" = old')
        self.deliveries("running")
        self.start()
        self.assertIn("--on-change command has ended with status 1", self.until("undone")["why"])
        self.deliveries("running")

    @pytest.mark.check
    def test_a_reload_that_hangs_rolls_back(self):
        self.confman_run("--on-change", 'exec:test "$A" = old || sleep 600',
                         "--reload-timeout", "1")
        self.deliveries("running")
        self.start()
        self.assertIn("has not ended within --reload-timeout", self.until("undone")["why"])
        self.deliveries("running")

    def test_a_first_start_waits_for_its_check(self):
        mark = os.path.join(self.folder, "healthy")
        # The rollout comes first: a program that started with the old value would need a restart.
        self.program("shop; host=h")
        self.start(bake_s=600, waves=[{}])
        self.until("going", lambda r: r["clients"]["running"] == 1)
        self.confman_run("--service", "web", "--port", str(free_port()), "--drain", "0",
                         "--on-change", "exec:true",
                         "--check", "exec:test -e " + mark)
        self.until("going", lambda r: "have not acknowledged" in r["gates"][0].get("why", "") and
                   (r["clients"]["in"], r["clients"]["running"]) == (2, 1))
        open(mark, "w").close()
        self.until("going", lambda r: r["clients"]["running"] == 2)

    @pytest.mark.check
    def test_a_start_with_new_values_waits_for_the_reload_command(self):
        tries, mark = (os.path.join(self.folder, name) for name in ("tries", "reloads"))
        self.program("shop; host=h")
        self.start(bake_s=600, waves=[{}])
        self.until("going", lambda r: r["clients"]["running"] == 1)
        self.confman_run("--on-change", "exec:echo >>%s; test -e %s" % (tries, mark))
        wait_until(lambda: os.path.exists(tries) and os.path.getsize(tries) > 1, SECONDS, "a retry")
        self.until("going", lambda r: (r["clients"]["in"], r["clients"]["running"]) == (2, 1))
        open(mark, "w").close()
        self.until("going", lambda r: r["clients"]["running"] == 2)

    def test_a_finished_job_is_an_orderly_shutdown(self):
        job = subprocess.Popen(
            [confman_bin(), "run", "--endpoint", self.node.endpoint, "--environment", self.env,
             "--prefix", "app/", "--on-change", "none", "--", "cat"], stdin=subprocess.PIPE)
        with job:
            self.program("shop; host=h")
            self.deliveries("running", 2)
            self.start(bake_s=600, away_s=0, waves=[{}])
            self.until("going", lambda r: r["clients"]["in"] == 2)
        r = self.until("going", lambda r: r["clients"]["in"] == 1)
        self.assertEqual(r["clients"]["away"], 0)

    def test_a_polling_client_needs_something_that_judges_it(self):
        def read():
            return self.call("GET", "/v1/config/app/a?$E", who="web; instance=i")["value"]
        read()
        self.start(bake_s=600, unhealthy_s=0)
        wait_until(lambda: read() == "new", SECONDS, "the new value")
        r = self.until("held", lambda r: "needs a health check" in r["why"])
        self.assertEqual((r["clients"]["units"], r["clients"]["polling"]), (1, 1))
        instance = self.call("POST", "/v1/register", dict(service="web", port=80, ttl_s=600),
                             "web; instance=i")["instance_id"]
        self.until("going", lambda r: r["clients"]["running"] == 1)
        self.call("POST", "/v1/heartbeat", dict(instance_id=instance, status="critical"))
        self.assertIn("turned critical", self.until("undone")["why"])

    def test_a_read_that_fails_does_not_count(self):
        def read():
            return ask(self.node.endpoint, "GET", "/spring/app/" + self.env, None, "app; host=h")[0]
        self.assertEqual(read(), 200)
        self.start("&force=true", gates=QUERY,
                   changes=[dict(key="app/a", value="${secret:secret/absent#a}")])
        self.until("held", lambda r: r["wave"] == 1)
        self.assertGreaterEqual(read(), 400)
        self.assertEqual(self.until("held")["clients"]["running"], 0)

    def test_a_departed_poller_does_not_hold_a_wave(self):
        self.call("GET", "/v1/config/app/a?$E", who="web; host=h")
        self.start(bake_s=600, waves=[dict(count=1)], gates=QUERY)
        self.until("held", lambda r: r["wave"] == 1)
        for i in range(3):
            self.program("shop; host=h%d" % i)
        self.assertEqual(self.until("going", lambda r: r["clients"]["running"])["wave"], 1)

    def test_departed_pollers_do_not_count_as_restarting(self):
        for i in range(8):
            self.call("GET", "/v1/config/app/a?$E", who="shop; restarts=true; host=gone%d" % i)
        self.program("shop; restarts=true; host=h")
        self.start(waves=[dict(count=1), {}])
        self.until("done")

    def test_spring_is_judged_by_metrics(self):
        def read(application):
            return self.call("GET", "/spring/%s/%s" % (application, self.env),
                             who=application + "; instance=i")["propertySources"]
        read("app")
        read("unaffected")
        self.start(gates=QUERY)
        self.assertEqual(self.until("held", lambda r: r["wave"] == 1)["clients"]["units"], 1)
        self.assertEqual(read("app")[0]["source"]["a"], "new")
        self.until("done")

    def test_a_spring_client_with_many_profiles_counts(self):
        self.call("GET", "/spring/app/%s,a,b,c,d,e,f,g,h" % self.env, who="app; instance=i")
        self.start(gates=QUERY)
        self.assertEqual(self.until("held", lambda r: r["wave"] == 1)["clients"]["units"], 1)

    def test_a_client_with_more_configs_than_are_searched_counts(self):
        # Such a client counts in every rollout, so it needs a server of its own.
        self.node = self.enterContext(Node(args=self.node.args))
        self.node.add_environments(self.env)
        self.call("PUT", "/v1/config/app/a?$E", dict(value="old"))
        for start in range(0, 10000, 125):
            self.call("POST", "/v3/kv/txn", dict(success=[dict(request_put=dict(
                key=b64("confman/config/%s/many/%d" % (self.env, i)), value=b64("1")))
                for i in range(start, start + 125)]))
        self.call("PUT", "/v1/config/many/last?$E", dict(value="${app/a}"))
        self.call("GET", "/v1/config?prefix=many/&resolve=true&$E", who="app; instance=many")
        self.start(gates=QUERY)
        self.assertEqual(self.until("held", lambda r: r["wave"] == 1)["clients"]["units"], 1)

    def test_headers_and_partial_answers(self):
        self.program("shop; host=h")
        self.start(gates=QUERY, bake_s=600)
        self.assertEqual(self.gates.query_headers["x-scope-orgid"], "shop")
        self.gates.query = lambda text: (200, dict(vector(0)[1], warnings=["a store is away"]))
        self.assertIn("partial: a store is away", self.until("held")["why"])
        self.gates.reset()
        self.write_headers("s3cret\n")
        r = self.until("held", lambda r: "headers-file" in r["gates"][2].get("why", ""))
        self.assertNotIn("s3cret", str(r))
        self.write_headers("Authorization: Bearer two")
        self.until("going")
        self.assertEqual(self.gates.query_headers["authorization"], "Bearer two")

    def test_a_query_that_is_never_evaluated_holds(self):
        self.program("shop; host=h")
        self.start(gates=[dict(query='errors{host=~"$out"}', max=1)])
        self.assertIn("cannot be evaluated", self.until("held", lambda r: r["wave"])["why"])
