"""confman's own API refuses mistyped new names and values, and keeps those that exist writable."""
import json
import os
import random
import re
import tempfile
from urllib.parse import quote

from lib.node import confman_only, free_port
from lib.projects import ProjectTest

SPACE, SLASH, TWIN = "space", "remove that slash", "same environment variable"


def config(name, environment="dev"):
    return "config/%s?environment=%s" % (quote(name, safe=""), environment)


@confman_only
class NewNamesTest(ProjectTest):
    args = ("--listen-consul", "127.0.0.1:%d" % free_port())

    def setUp(self):
        token = self.root.login("root")
        self.etcd, self.cli = self.node.etcd.using(token=token), self.node.cli.using(token=token)

    def refuses(self, words, method, path, body=None, client=None):
        self.assertIn(words, (client or self.root).expect(400, method, path, body).text, path)

    def put_raw(self, name, environment="dev"):
        self.etcd.put(("confman/config/%s/%s" % (environment, name)).encode(), b"old")

    def test_every_way_to_create_a_config(self):
        developer = self.shop.rest["developer"]
        self.shop.publish(dict(key="shop/db/host", environment="prod", value="a"))
        developer.put(config("shop/other"), dict(value="a"))
        for name, words in (("shop/a ", SPACE), ("shop/ a", SPACE), ("shop/a\u00a0", SPACE),
                            ("shop/a//b", SLASH), ("shop/a/", SLASH), ("shop/DB_HOST", TWIN)):
            changes = dict(changes=[dict(key=name, value="b", environment="dev")])
            self.refuses(words, "PUT", config(name), dict(value="b"), developer)
            for path in "txn", "txn?dry_run=true", "drafts":
                self.refuses(words, "POST", path, changes, developer)
            self.refuses(words, "POST", "import?format=json&environment=dev", {name: "b"})
            refused = self.root.expect(400, "POST", "import?format=yaml&environment=dev",
                                       ('shop/fine: a\n"%s": b\n' % name).encode())
            self.assertIn('key "%s": ' % name, json.loads(refused.text)["errors"][0]["detail"])
            self.refuses(words, "POST", "rename", {"from": "shop/other", "to": name})
        self.refuses(SLASH, "PUT", config("/a"), dict(value=1))
        for name in ("shop/a b", "shop/db/hosts", "shop/名前", "shop/住所", "shop-db/host",
                     "shop.other"):
            self.root.put(config(name), dict(value=1))

    def test_apply_and_the_command_line(self):
        self.root.put(config("cli/a-b"), dict(value=1))
        done = self.cli.run("config", "set", "cli/a_b", "1", "-e", "dev")
        self.assertIn(TWIN + " as cli/a-b in dev", done.stderr)
        with tempfile.TemporaryDirectory() as folder:
            for name, content in (("confman.yaml", dict(owns=dict(configs=["dev/cli/c*"]))),
                                  ("a.json", dict(environment="dev", configs={"cli/c ": 1}))):
                with open(os.path.join(folder, name), "w") as f:
                    json.dump(content, f)
            self.assertIn("remove the space", self.cli.run("apply", folder).stderr)
        for words in ("user", "add", "bob ", "--no-password"), ("role", "add", " ops"):
            self.assertIn("remove the space", self.cli.run(*words).stderr)

    def test_an_exported_env_file_is_not_imported_beside_its_configs(self):
        where = "?format=env&environment=dev&prefix=env/"
        for count in 2, 300:
            self.root.post("import?format=json&environment=dev&prefix=env/",
                           {"opt%02d" % i: "a" for i in range(count)})
            text = self.root.expect(200, "GET", "export" + where).body
            self.refuses(TWIN + " as env/opt00", "POST", "import" + where, text)
            self.refuses(TWIN, "POST", "import?format=json&environment=dev&prefix=env/",
                         {"new-1": 1, **{"new%d" % i: 1 for i in range(count)}, "new_1": 1})
        self.cli.must("run", "--prefix", "env/", "-e", "dev", "--", "true")

    def test_exactly_the_same_variables_are_refused(self):
        draw, variables = random.Random(103), {}
        for _ in range(300):
            name = "".join(draw.choices("aAzZ0-_~", k=draw.randint(1, 3)))
            first = variables.setdefault(re.sub(r"\W", "_", name).upper(), name)
            self.root.expect((200, 201) if first == name else 400, "PUT",
                             config("drawn/" + name, draw.choice(("default", "dev", "prod"))),
                             dict(value=1))

    def test_a_name_can_change_its_spelling_and_force_allows_both(self):
        self.root.put(config("spelled/a-b"), dict(value=1))
        self.root.post("rename", {"from": "spelled/a-b", "to": "spelled/a_b"})
        self.root.put(config("spelled/A.B") + "&force=true", dict(value=1))

    def test_existing_names_stay_writable(self):
        self.root.put(config("shop/x-y"), dict(value="a"))
        for name in "shop/old ", "shop/old//", "shop/x_y":
            self.put_raw(name)
            self.root.put(config(name), dict(value="new"))
            self.root.post("promote", {"from": "dev", "to": "staging", "configs": [name]})
            self.shop.publish(dict(key=name, environment="prod", value="new"))
            self.root.put("schemas/" + quote(name, safe=""), dict(type="string"))
            gone = self.shop.publish(*(dict(key=name, environment=x, op="delete")
                                       for x in ("dev", "staging", "prod")))
            draft = self.shop.rest["developer"].post(
                "rollback?as=draft", dict(undo=gone["published_revision"]))
            for verb in "approve", "publish":
                self.shop.rest["approver"].post("drafts/%d:%s" % (draft["id"], verb), {})
            self.assertEqual(self.root.get(config(name, "prod"))["value"], "new")

    def test_numbers_that_no_client_can_read(self):
        headers = {"content-type": "application/json"}
        root = self.root.using(headers=headers)
        for text in "1e999", "-1.8E+308", '{"a":["\\\\",2e308]}', "1" + "0" * 400:
            self.refuses("too large", "PUT", config("n/a"), b'{"value":%s}' % text.encode(), root)
        for i, text in enumerate(("1.7976931348623157e308", "1e-999", '["\\"1e999"]', "0e999")):
            root.put(config("n/%d" % i), b'{"value":%s}' % text.encode())
        self.refuses("too large", "PUT", config("n/0"), dict(value="1e999"))
        root.put(config("n/old") + "&force=true", b'{"value":1e999}')
        self.root.post("promote", {"from": "dev", "to": "staging", "configs": ["n/old"]})

    def test_other_named_objects(self):
        for path, body in (("users/bob%20", dict(roles=[])), ("roles/%20ops", dict(grants=[])),
                           ("schemas/a%20/", dict(type="string")),
                           ("guards/a%20", dict(approvals=1)),
                           ("secrets/a%20/b", dict(data=dict(a="b")))):
            self.refuses(SPACE, "PUT", path, body)
        self.refuses(SPACE, "POST", "txn", dict(changes=[
            dict(kind="secret", path="a ", data=dict(a="b"))]))
        self.put_raw("/legacy/a")
        self.root.put("guards/%2Flegacy%2F", dict(approvals=1))
        self.root.put("keys/plain//a%20", b"x")
        self.root.post("/v3/auth/user/add", dict(name="bob ", password="pw"))
        self.root.post("/v3/auth/role/add", dict(name=" ops"))
        self.root.put("roles/%20ops", dict(grants=[]))
        self.root.put("users/bob%20", dict(roles=[" ops"]))

    def test_instances(self):
        for fields, words in ((dict(host="127.0.0.999"), "neither"),
                              (dict(host="10.0.1"), "neither"),
                              (dict(host="a..b"), "neither"), (dict(service="web "), SPACE),
                              (dict(ns=" a"), SPACE)):
            instance = {"service": "web", "port": 1, "ttl_s": 0, **fields}
            self.refuses(words, "POST", "register", instance)
            self.refuses(words, "POST", "txn", dict(changes=[dict(instance, kind="register")]))
        for host in "db1.example.", "1.db", "123456789012", "::1":
            self.root.register("web", host=host, port=1, ttl_s=0)
        self.node.consul_api.using(token=self.root.login("root")).register(
            "old ", ID="one", Address="127.0.0.999")
        self.root.register("old ", id="one", host="127.0.0.999", port=1, ttl_s=0)
