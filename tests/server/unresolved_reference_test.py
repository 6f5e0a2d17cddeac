"""A reference that cannot be resolved never reaches a client as a usable value."""
import json
import subprocess

import grpc

from lib.grpc_client import Service
from lib.node import confman_bin
from lib.rest import Rest
from lib.seal import sealed_node

# Name of the application: its broken value.
BROKEN = {
    "no-secret": "${secret:team/absent#value}",
    "no-field": "${secret:team/db#absent}",
    "no-config": "${absent}",
    "not-allowed": "${env:HOME}",
    "cycle": "${cycle/broken}",
}


class UnresolvedReferenceTest(Rest):
    flags = ()

    @classmethod
    def setUpClass(cls):
        cls.node = sealed_node().__enter__()

    def setUp(self):
        self.call("PUT", "/v1/secrets/team/db", body={"data": {"password": "hunter2"}})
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
                    self.check_run(application)
                    with self.assertRaises(grpc.RpcError) as refused:
                        configs.List(prefix=application + "/", resolve=True)
                    self.assertIn(application + "/broken", refused.exception.details())
        for application in ("no-config", "cycle"):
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
        self.assertNotIn("value", broken)
        self.assertTrue(broken["unresolved"])
        self.assertEqual((broken["written"]["value"], port["value"]), (value, "80"))

    def check_run(self, application):
        done = subprocess.run(
            [confman_bin(), "run", "--endpoint", self.node.url, "--prefix", application + "/",
             "--", "echo", "started"], capture_output=True, text=True, timeout=20, check=False)
        self.assertEqual((done.returncode != 0, done.stdout), (True, ""), done.stderr)
        self.assertIn(application + "/broken", done.stderr)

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
