"""Spring Cloud Config's endpoint. Its client runs in `make conformance` (spring.py)."""
import json

from lib.node import ServerTest, confman_only
from lib.web import curl


@confman_only
class SpringTest(ServerTest):
    def put(self, key, value, environment="default", **more):
        answer = curl(self.node.url + "/v1/config/%s?environment=%s" % (key, environment), "-X",
                      "PUT", "-H", "Content-Type: application/json",
                      body=json.dumps({"value": value, **more}).encode())
        self.assertIn(answer.status, (200, 201), answer.body)

    def ask(self, path, status=200):
        answer = curl(self.node.url + "/spring/" + path)
        self.assertEqual(answer.status, status, answer.body)
        return json.loads(answer.body)

    def test_properties(self):
        self.put("application/level", "INFO")
        self.put("shop/db/host", "h1")
        self.put("shop/db/url", "jdbc:${shop/db/host}")
        self.put("shop/server", {"port": 8081, "tags": ["a", {"b": True}], "none": []})
        curl(self.node.url + "/v1/environments/spring", "-X", "PUT", "-H",
             "Content-Type: application/json", body=b'{"parent": "default"}')
        self.put("shop/db/host", "h2", "spring")
        found = self.ask("shop/spring")
        self.assertEqual((found["name"], found["profiles"], found["label"]),
                         ("shop", ["spring"], None))
        self.assertEqual([s["source"] for s in found["propertySources"]], [
            {"db.host": "h2"}, {},
            {"db.host": "h1", "db.url": "jdbc:h2", "server.port": 8081, "server.tags[0]": "a",
             "server.tags[1].b": True, "server.none": ""}, {"level": "INFO"}])
        before = self.ask("shop/spring/%d" % (int(found["version"]) - 1))
        self.assertEqual(before["propertySources"][0]["source"], {})
        # The last profile wins, and the last application in it.
        names = [s["name"] for s in self.ask("shop,web/default,spring/main")["propertySources"]]
        self.assertEqual(names[:3], ["confman:web-spring", "confman:shop-spring",
                                     "confman:application-spring"])
        self.assertEqual(self.ask("none/nowhere")["propertySources"][0]["source"], {})

    def test_a_source_over_the_limit_fails_the_request(self):
        def send(method, path, body):
            answer = curl(self.node.url + path, "-X", method, "-H",
                          "Content-Type: application/json", body=json.dumps(body).encode())
            self.assertIn(answer.status, (200, 201), answer.body)

        send("PUT", "/v1/environments/large", {})
        send("PUT", "/v1/environments/larger", {"parent": "large"})
        send("POST", "/v1/import?format=json&prefix=many/&environment=large",
             {"k%d" % i: i for i in range(10000)})
        self.assertEqual(len(self.ask("many/larger")["propertySources"][2]["source"]), 10000)
        self.put("many/extra", 1, "large")
        self.assertEqual(self.ask("many/larger", 413)["code"], "answer_too_large")
        self.ask("many/large", 413)

    def test_bad_requests(self):
        self.assertIn("/spring/APPLICATION/PROFILE", self.ask("shop", 404)["detail"])
        self.assertIn("revision", self.ask("shop/prod/feature-x", 404)["detail"])
        self.ask("shop/a%20b", 400)
        for path in (",".join("abcdefghijklmnopq") + "/prod",
                     "shop/" + ",".join("p%d" % i for i in range(33))):
            self.assertIn("too many names", self.ask(path, 400)["detail"])
        self.ask("shop/prod?x=1", 400)
