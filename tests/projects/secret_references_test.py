"""References from a project's configs to secrets: @env, and what a write of either side checks."""
import json
import os
import subprocess

from lib.events import Events
from lib.node import confman_bin, wait_until
from lib.projects import ENVIRONMENTS, ProjectTest, add_user
from lib.secret_kit import APPLICATION, read_lines


def ref(path, field="password", namespace="shop"):
    return "${secret:%s/%s#%s}" % (namespace, path, field)


class Case(ProjectTest):
    """Each test has a config and a secret of its own, named like the test."""

    def setUp(self):
        self.name = self._testMethodName
        self.key, self.ref = "shop/" + self.name, ref("@env/" + self.name)
        self.developer = self.shop.rest["developer"]

    def secret(self, environment, namespace="shop"):
        return "secrets/%s/%s?namespace=%s" % (environment, self.name, namespace)

    def put_secrets(self, *environments, namespace="shop"):
        for environment in environments:
            self.root.put(self.secret(environment, namespace),
                          dict(data=dict(user="app", password="of " + environment)))

    def change(self, environment, value):
        return dict(key=self.key, environment=environment, value=value)

    def share(self):
        """Lets all environments inherit one reference to their own secrets."""
        self.put_secrets(*ENVIRONMENTS)
        self.shop.publish(self.change("default", self.ref))

    def run_application(self, password):
        """Returns the path of its log."""
        self.developer.set_config(self.key + "/password", password, "dev")
        log = os.path.join(self.node.folder, self.name)
        process = subprocess.Popen(
            [confman_bin(), "run", "--endpoint", self.node.endpoint, "--token",
             self.shop.tokens["dev"], "--prefix", self.key + "/", "-e", "dev",
             "--spread", "0", "--", "sh", "-c", APPLICATION],
            env=dict(os.environ, LOG=log, NAME="app", HOST="-"), stdin=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        return log

    def reason(self, status, client, method, path, body=None):
        return client.expect(status, method, path, body).json["errors"][0]["detail"]

    def refusal(self, status, client, value, environment="dev"):
        path = "config/%s?environment=%s" % (self.key, environment)
        return self.reason(status, client, "PUT", path, dict(value=value))

    def refused_draft(self, status, environment, value):
        body = dict(changes=[self.change(environment, value)])
        return self.reason(status, self.developer, "POST", "drafts", body)


class ReadTest(Case):
    def test_every_read_follows_the_environment(self):
        self.share()
        for environment in ENVIRONMENTS:
            app = self.shop.rest[environment]
            for path in ("config/%s?resolve=true&environment=%s" % (self.key, environment),
                         "config?prefix=%s&resolve=true&environment=%s" % (self.key, environment),
                         "document?prefix=shop/&environment=" + environment,
                         "/spring/shop/" + environment):
                self.assertIn('"of %s"' % environment, app.expect(200, "GET", path).text, path)
        self.assertIn('"of prod"', self.root.expect(200, "GET", "/spring/shop/prod,metrics").text)

    def test_no_secret_is_inherited(self):
        self.share()
        self.root.put("environments/canary", dict(parent="prod"))
        path = "config/%s?resolve=true&environment=canary" % self.key
        self.assertIn("(@env is canary)", self.root.expect(404, "GET", path).text)
        self.root.expect(422, "GET", "/spring/shop/canary")

    def test_elsewhere_it_is_an_ordinary_path(self):
        self.put_secrets("@env", "dev", namespace="plain")
        self.root.set_config("plain/x", ref("@env/" + self.name, namespace="plain"), "dev")
        read = self.root.get("config/plain/x?resolve=true&environment=dev")
        self.assertEqual(read["value"], "of @env")
        self.root.delete(self.secret("dev", "plain"))
        self.root.expect(409, "DELETE", self.secret("@env", "plain"))

    def test_subscribers_hear_of_their_own_secret(self):
        self.share()
        streams = []
        for option in ("secrets", "resolve"):
            path = "/v1/subscribe?key=%s&environment=prod&%s=true" % (self.key, option)
            streams.append(Events(self.node.port, path,
                                  {"Authorization": "Bearer " + self.shop.tokens["approver"]}))
            self.addCleanup(streams[-1].close)
            streams[-1].next()
        for environment in ("dev", "prod"):
            self.root.put(self.secret(environment), dict(data=dict(password="new " + environment)))
        notice = next(e for e in iter(streams[0].next, None) if e.get("event") == "secrets")
        self.assertEqual(json.loads(notice["data"])["secrets"],
                         [dict(namespace="shop", path="prod/" + self.name, version=2)])
        self.assertTrue(any("new prod" in e["data"] for e in iter(streams[1].next, None)))

    def test_run_follows_a_rotation(self):
        self.put_secrets("dev")
        log = self.run_application(self.ref)
        wait_until(lambda: "start app - of dev" in read_lines(log), 60, "it starts")
        self.developer.put(self.secret("dev"), dict(data=dict(password="new")))
        wait_until(lambda: "start app - new" in read_lines(log), 60, "it restarts")


class ConfigWriteTest(Case):
    def test_another_environments_folder(self):
        self.put_secrets(*ENVIRONMENTS)
        fixed = ref("prod/" + self.name)
        self.assertIn("environment dev a secret of prod", self.refusal(422, self.root, fixed))
        self.assertIn("@env", self.refused_draft(422, "default", fixed))
        self.shop.publish(self.change("prod", fixed))
        through = "${prod:%s}" % self.key
        self.assertIn("a secret of prod", self.refusal(422, self.developer, through))

    def test_a_secret_outside_needs_reveal(self):
        self.put_secrets("dev", namespace="pay")
        outside = ref("dev/" + self.name, namespace="pay")
        self.root.set_config("application/shared", outside, "dev")
        for value in (outside, ref("missing", namespace="pay"), "${application/shared}",
                      dict(a=[outside])):
            self.assertIn("reveal", self.refusal(403, self.shop.rest["owner"], value))
        self.refused_draft(403, "prod", outside)
        rollout = dict(changes=[self.change("dev", outside)])
        self.reason(403, self.developer, "POST", "rollouts?environment=dev", rollout)
        self.root.post("roles/pay?action=grant", dict(namespace="pay", verbs=["reveal"]))
        for key in "dev", "prod":
            self.root.post("users/service:shop--%s?action=update" % key, dict(add_roles=["pay"]))
        self.root.set_config(self.key, outside, "dev")
        self.developer.set_config(self.key, "edited " + outside, "dev")
        draft = self.root.post("drafts", dict(changes=[self.change("prod", outside)]))["id"]
        self.shop.rest["approver"].post("drafts/%d:approve" % draft, {})
        self.shop.rest["ci"].post("drafts/%d:publish" % draft, {})

    def test_etcd_is_no_way_around(self):
        etcd = self.node.etcd.using(token=self.shop.tokens["developer"])
        key = ("confman/config/dev/" + self.key).encode()
        self.root.put("secrets/db?namespace=pay", dict(data=dict(password="x")))
        self.root.put("secrets/prod/db?namespace=shop", dict(data=dict(password="x")))
        self.root.set_config("pay/url", "x", "dev")
        self.shop.publish(dict(key="shop/a", value="x", environment="prod"))
        for value in (ref("db", namespace="pay"), ref("prod/db"), "${pay/url}", "${prod:shop/a}"):
            put = dict(key=key, value=value.encode())
            self.assertIsNotNone(etcd.refusal("Put", **put), value)
            never = [dict(key=key, version=7)]
            self.assertIsNotNone(etcd.refusal("Txn", compare=never,
                                              failure=[dict(request_put=put)]), value)
        self.put_secrets("dev")
        etcd.put(key, self.ref)

    def test_a_missing_secret_or_field(self):
        self.assertIn("dev/%s in namespace shop is missing;" % self.name,
                      self.refusal(422, self.developer, self.ref))
        self.put_secrets("dev", "staging")
        typo = ref("@env/" + self.name, "pasword")
        self.assertIn('shop has no field "pasword"', self.refusal(422, self.developer, typo))
        without_secret = self.refused_draft(422, "default", self.ref)
        self.assertIn("in environment prod", without_secret)
        self.root.put(self.secret("prod"), dict(data=dict(user="app", password=None)))
        self.assertEqual(self.refused_draft(422, "default", self.ref), without_secret)
        self.shop.publish(self.change("default", self.ref), self.change("prod", "plain"))
        deletion = dict(changes=[dict(key=self.key, environment="prod", op="delete")])
        self.assertEqual(self.reason(422, self.developer, "POST", "drafts", deletion),
                         without_secret)

    def test_an_import_of_any_size_is_checked(self):
        for size in (1, 400):
            values = dict({"k%d" % i: i for i in range(size)}, z=ref("dev/absent%d" % size))
            path = "import?environment=dev&format=json&prefix=%s/" + self.name + "/"
            for name in "shop", "other":
                self.assertIn("is missing",
                              self.reason(422, self.root, "POST", path % name, values))
            forced = self.root.post(path % "other" + "&force=true", values)
            self.assertIn("is missing", forced["warning"])

    def test_reviewers_see_new_references(self):
        self.share()
        user = ref("@env/" + self.name, "user")
        changes = [self.change("prod", user + self.ref), self.change("dev", "a" + self.ref)]
        draft = self.developer.post("drafts", dict(changes=changes))["id"]
        items = self.shop.rest["viewer"].get("drafts/%d" % draft)["items"]
        self.assertEqual([i.get("new_secret_references") for i in items], [None, [user[2:-1]]])
        cli = self.node.cli.using(token=self.shop.tokens["approver"])
        for run in cli.must, cli.on_terminal:
            self.assertIn("! new reference to a secret: " + user, run("draft", "show", draft))


class SecretWriteTest(Case):
    def test_a_referenced_field_stays(self):
        self.share()
        path, cli = self.secret("dev"), self.node.cli.using(token=self.shop.tokens["developer"])
        for method, query, body in (("PUT", "", dict(data=dict(user="b"))),
                                    ("POST", "&action=patch", dict(data=dict(password=None))),
                                    ("DELETE", "", None), ("DELETE", "&all=true", None)):
            self.assertIn("config default:" + self.key,
                          self.reason(409, self.developer, method, path + query, body))
        self.developer.put(path, dict(data=dict(password="without the user")))
        words = ["secret", "put", "dev/" + self.name, "user=b", "--namespace", "shop"]
        self.assertIn('the field "password"', cli.expect(1, *words).stderr)
        cli.must(*words, "--force")
        cli.must(*words)

    def test_an_override_frees_the_secret(self):
        self.share()
        self.developer.set_config(self.key, "plain", "dev")
        self.developer.delete(self.secret("dev"))
        self.developer.expect(409, "DELETE", self.secret("staging"))

    def test_a_rollout_keeps_its_secret(self):
        self.put_secrets("dev", "staging")
        self.run_application("plain")
        start = ("POST", "rollouts?environment=dev",
                 dict(changes=[dict(key=self.key + "/password", value=self.ref)], bake_s=600))
        rollout = wait_until(lambda: self.developer.ask(*start).json.get("id"), 60,
                             "the application has subscribed")
        self.assertIn("rollout %d" % rollout, self.reason(
            409, self.developer, "PUT", self.secret("dev"), dict(data=dict(user="b"))))
        self.developer.delete(self.secret("staging"))

    def test_a_secret_belongs_to_an_environment(self):
        for path in ("db", "prod", "qa/db", "@env/db"):
            write = ("PUT", "secrets/%s?namespace=shop" % path, dict(data=dict(a="b")))
            for status, client in ((400, self.shop.rest["owner"]), (403, self.developer)):
                self.assertIn("dev/, staging/ or prod/", client.expect(status, *write).text)
        add_user(self.root, "stranger")
        self.assertNotIn("staging", self.root.expect(403, *write,
                                                     token=self.root.login("stranger")).text)


class OutsideProjectsTest(Case):
    def setUp(self):
        super().setUp()
        add_user(self.root, self.name)
        self.root.put("roles/" + self.name, {})
        self.root.put("users/" + self.name, dict(roles=[self.name]))
        self.cli = self.node.cli.using(user="root:pw")
        self.cli.must("role", "grant", self.name, "app/", "-e", "dev", "--verbs", "write")
        self.client = self.root.using(token=self.root.login(self.name))

    def test_a_dangling_reference_needs_force(self):
        self.cli.must("secret", "put", "db/password", "password=a")
        for value, text in ((ref("password", namespace="db"), "did you mean ${secret:secret/db/pa"),
                            (ref("db/password", "user", "secret"), 'has no field "user"')):
            self.assertNotIn("warning", self.client.set_config("app/c", value, "dev"))
            for status, more in (1, ()), (0, ("--force",)):
                done = self.cli.expect(status, "config", "set", "app/a", value, *more)
                self.assertIn(text, done.stderr)
            change = dict(changes=[dict(key="app/b", value=value)])
            for path in ("drafts", "txn?dry_run=true", "txn"):
                self.assertIn(text, self.reason(422, self.root, "POST", path, change), path)
            self.assertIn(text, self.root.post("txn?force=true", change)["warning"])
        good = ref("db/password", namespace="secret")
        self.assertNotIn("warning", self.root.set_config("app/a", good))
        done = self.cli.expect(1, "secret", "put", "db/password", "user=a")
        self.assertIn('config default:app/a refers to the field "password"', done.stderr)


class ServerStateTest(Case):
    args = ("--reference-env", "HOME")

    def test_a_variable_needs_permission(self):
        self.assertIn("reveal", self.refusal(403, self.shop.rest["owner"], "${env:HOME}"))
        self.root.set_config(self.key, "${env:HOME}", "dev")

    def test_a_sealed_server_says_so(self):
        self.put_secrets("dev")
        self.developer.set_config(self.key, self.ref, "dev")
        self.root.post("seal/seal", {})
        self.addCleanup(self.root.post, "seal/unseal", {})
        self.assertIn("sealed", self.refusal(503, self.developer, ref("@env/" + self.name, "user")))
        self.developer.set_config(self.key, "edited " + self.ref, "dev")
