"""A reference that cannot be resolved never reaches a client as an ordinary value."""
import json
import subprocess

import grpc

from lib.grpc_client import Service
from lib.node import confman_bin
from lib.rest import Rest
from lib.seal import sealed_node

# Name of the application: its broken value.
BROKEN = {
    "no-secret": "${secret:secret/team/absent#value}",
    "no-field": "${secret:secret/team/db#absent}",
    "no-config": "${absent}",
    "not-allowed": "${env:HOME}",
    "indirect": "${no-secret/broken}",
    "behind-another": "${absent}:${secret:secret/team/db#password}",
    "cycle": "${cycle/broken}",
    "indirect-behind-another": "${absent}:${password}",
    "indirect-before-another": "${password}:${absent}",
    "indirect-behind-cycle": "${cycle/broken}:${password}",
}
WITHOUT_SECRET = ("no-config", "cycle")


class UnresolvedReferenceTest(Rest):
    flags = ()

    @classmethod
    def setUpClass(cls):
        cls.node = sealed_node().__enter__()

    def setUp(self):
        self.call("PUT", "/v1/secrets/team/db", body={"data": {"password": "hunter2"}})
        self.store("password", "${secret:secret/team/db#password}")
        for application, value in BROKEN.items():
            self.store(application + "/port", "80")
            self.store(application + "/broken", value)

    def store(self, key, value):
        """Writes through etcd's API, which accepts cycles and unknown targets."""
        self.etcdctl("put", "confman/config/default/" + key, value)

    def test_no_reader_gets_the_reference_as_a_value(self):
        with grpc.insecure_channel(self.node.endpoint) as channel:
            configs = Service(channel, "Configs")
            for application, value in BROKEN.items():
                with self.subTest(application):
                    self.check_spring(application)
                    self.check_list(application, value)
                    self.check_run(application, value)
                    with self.assertRaises(grpc.RpcError) as refused:
                        configs.List(prefix=application + "/", resolve=True)
                    self.assertIn(application + "/broken", refused.exception.details())
        for application in WITHOUT_SECRET:
            answer = self.call("GET", "/v1/export?format=env&prefix=%s/" % application)
            self.assertIn(application + "/broken", self.problem(answer, answer.status)["detail"])

    def check_spring(self, application):
        answer = self.call("GET", "/spring/%s/default" % application)
        # Spring's client takes 404 for an application without configs, and starts.
        self.assertNotIn(answer.status, (200, 404), answer)
        self.assertIn(application + "/broken", answer.json["detail"])

    def check_list(self, application, value):
        answer = self.call("GET", "/v1/config?resolve=true&prefix=%s/" % application)
        broken, port = answer.json["items"]
        self.assertTrue(broken["unresolved"])
        self.assertEqual((broken["value"], port["value"]), (value, "80"))

    def run_command(self, application, *words):
        return [confman_bin(), "run", "--endpoint", self.node.url, "--prefix", application + "/",
                *words]

    def run_once(self, application, *words):
        return subprocess.run(self.run_command(application, *words), capture_output=True,
                              text=True, timeout=60, check=False)

    def check_run(self, application, value):
        done = self.run_once(application, "--", "printenv", "BROKEN")
        expected = (0, value + "\n") if application in WITHOUT_SECRET else (1, "")
        self.assertEqual((done.returncode, done.stdout), expected, done.stderr)
        self.assertIn(application + "/broken", done.stderr)

    def test_run_ignores_a_broken_config_that_is_left_out(self):
        done = self.run_once("no-secret", "--map", "no-secret/broken=", "--", "printenv", "PORT")
        self.assertEqual((done.returncode, done.stdout), (0, "80\n"), done.stderr)

    def test_run_reports_a_secret_that_breaks_and_follows_its_repair(self):
        self.store("live/key", "first")
        command = self.run_command("live", "--", "sh", "-c", "printenv KEY; exec sleep 600")
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                              text=True) as run:
            try:
                self.assertEqual(run.stdout.readline(), "first\n")
                self.store("live/key", BROKEN["no-secret"])
                self.assertIn("live/key refers to a secret", run.stderr.readline())
                self.store("live/key", "${secret:secret/team/db#password}")
                self.assertEqual(run.stdout.readline(), "hunter2\n")
            finally:
                run.terminate()

    def test_run_keeps_a_secret_when_the_config_that_leads_to_it_is_deleted(self):
        self.store("link", "${secret:secret/team/db#password}")
        self.store("linked/key", "${link}")
        command = self.run_command("linked", "--", "sh", "-c", "printenv KEY; exec sleep 600")
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                              text=True) as run:
            try:
                self.assertEqual(run.stdout.readline(), "hunter2\n")
                self.etcdctl("del", "confman/config/default/link")
                self.assertIn("linked/key may refer to a secret", run.stderr.readline())
                self.store("link", "repaired")
                self.assertEqual(run.stdout.readline(), "repaired\n")
            finally:
                run.terminate()

    def test_run_refuses_a_reference_to_an_unreadable_config(self):
        with sealed_node() as node:
            def confman(line):
                return subprocess.run([confman_bin(), "--endpoint", node.url, *line.split()],
                                      capture_output=True, text=True, timeout=60, check=False)

            for line in ("config set lib/key ${secret:secret/team/db#password}",
                         "config set app/key ${lib/key}",
                         "put confman/config/default/app/dir ${HOME}/cache",
                         "role grant app app/ --environment default --verbs read",
                         "user add app:app-password", "user grant-role app app",
                         "user add root:root-password", "user grant-role root root",
                         "auth enable"):
                confman(line).check_returncode()
            done = confman("run --user app:app-password --prefix app/ -- printenv KEY")
            self.assertEqual((done.returncode, done.stdout), (1, ""), done.stderr)
            self.assertIn("app/key may refer to a secret", done.stderr)
            done = confman("run --user app:app-password --prefix app/ --map app/key= "
                           "-- printenv DIR")
            self.assertEqual((done.returncode, done.stdout), (0, "${HOME}/cache\n"), done.stderr)

    def test_a_list_resolves_more_references_than_one_config_may_have(self):
        values = {"c%03d" % i: "${many-base}" * 3 for i in range(400)}
        self.store("many-base", "x")
        self.call("POST", "/v1/import?format=json&prefix=many/", body=json.dumps(values).encode())
        found, token = [], ""
        while token is not None:
            page = self.call("GET", "/v1/config?resolve=true&prefix=many/&limit=1000"
                             + (token and "&page_token=" + token)).json
            found += [item["value"] for item in page["items"]]
            token = page.get("next_page_token")
        self.assertEqual(found, ["xxx"] * 400)
        source = self.call("GET", "/spring/many/default").json["propertySources"][0]["source"]
        self.assertEqual(list(source.values()), ["xxx"] * 400)
