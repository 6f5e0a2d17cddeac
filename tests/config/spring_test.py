"""Spring Cloud Config's endpoint: property sources, labels and merged files; and `import spring`.
Spring's own client runs in `make conformance` (tests/services/spring.py)."""
import json
import re
import subprocess
import tempfile

import pytest
import yaml

from lib.node import ServerTest, confman_bin, confman_only, wait_until
from lib.sink_targets import SECONDS, ask, cli
from lib.spring_repository import PROPERTIES_FILE, YAML_FILE, properties, write_repository
from lib.web import curl

ONLY = "---\nspring.config.activate.on-profile: %s\n"


@confman_only
class SpringTest(ServerTest):
    """Spring Cloud Config's endpoint. Its client runs in `make conformance` (spring.py)."""

    def ask(self, path, status=200):
        return self.node.rest.expect(status, "GET", "/spring/" + path).json

    def test_properties(self):
        self.node.rest.set_config("application/level", "INFO")
        self.node.rest.set_config("shop/db/host", "h1")
        self.node.rest.set_config("shop/db/url", "jdbc:${shop/db/host}")
        self.node.rest.set_config("shop/server",
                                  {"port": 8081, "tags": ["a", {"b": True}], "none": []})
        curl(self.node.url + "/v1/environments/spring", "-X", "PUT", "-H",
             "Content-Type: application/json", body=b'{"parent": "default"}')
        self.node.rest.set_config("shop/db/host", "h2", "spring")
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
        self.node.rest.put("environments/large", {})
        self.node.rest.put("environments/larger", {"parent": "large"})
        self.node.rest.post("import?format=json&prefix=many/&environment=large",
                            {"k%d" % i: i for i in range(10000)})
        self.assertEqual(len(self.ask("many/larger")["propertySources"][2]["source"]), 10000)
        self.node.rest.set_config("many/extra", 1, "large")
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


# The order and names of Spring's property sources, labels, merged files, and how `import spring`
# reads files. spring_differ.py checks the same rules against Spring's own server.


class SpringCase(ServerTest):
    def put(self, environment, values):
        ask(self.node, "/v1/import?format=json&retype=true&environment=" + environment, values)

    def put_missing_secret(self, environment, key):
        self.node.rest.put(f"config/{key}?force=true&environment={environment}",
                           dict(value="${secret:secret/none#value}", type="string"))

    def add_profiles(self, *names):
        """Raw writes create environments that have no record. Spring gives those `default`."""
        for name in names:
            self.node.etcd.put(f"confman/config/{name}/unrelated", "1")

    def declare(self, environment, **record):
        ask(self.node, "/v1/environments/" + environment, record, "PUT")

    def get(self, path, *options, status=200):
        answer = curl(self.node.url + "/spring/" + path, *options)
        self.assertEqual(answer.status, status, answer.body)
        return answer.body.decode()

    def sources(self, path, *options):
        return {s["name"]: s["source"]
                for s in json.loads(self.get(path, *options))["propertySources"] if s["source"]}

    def seen(self, path):
        return properties(self.node.url + "/spring/" + path)


@confman_only
class SourcesTest(SpringCase):
    def test_order_and_names(self):
        self.declare("live", parent="default")
        self.declare("eu", parent="live")
        self.declare("metrics", parent="default")
        for environment in ("default", "live", "eu", "metrics"):
            self.put(environment, {"@o/shop/x": environment, "@o/application/x": environment})
        self.assertEqual(list(self.sources("shop/eu,metrics/o")), [
            "confman:shop-metrics", "confman:application-metrics", "confman:shop-eu",
            "confman:application-eu", "confman:shop-eu (inherited from live)",
            "confman:application-eu (inherited from live)", "confman:shop (inherited)",
            "confman:application (inherited)"])
        self.assertEqual(list(self.sources("shop/default/o")),
                         ["confman:shop", "confman:application"])
        self.assertEqual(self.seen("shop/eu,live,default/o"), {"x": "eu"})

    def test_references_see_all_profiles(self):
        self.put("default", {"refs/host": "dev", "refs/url": "db://${refs/host}"})
        self.add_profiles("a", "b")
        self.put("a", {"refs/host": "a"})
        self.put("b", {"refs/other": "b"})
        self.assertEqual(self.seen("refs/b,c,d,e,a,f")["url"], "db://a")
        self.assertEqual(self.seen("refs/unknown")["url"], "db://dev")
        self.declare("alone")
        self.assertEqual(self.seen("refs/alone"), {})

    def test_overridden_secrets_and_objects_are_left_out(self):
        self.declare("child", parent="default")
        self.put("default", {"keys/o": {"a": 1}})
        self.put_missing_secret("default", "keys/jwt")
        self.put("child", {"keys/jwt": "k", "keys/o": {"b": 2}})
        self.assertEqual(self.sources("keys/child"), {"confman:keys-child": {"jwt": "k", "o.b": 2}})
        for path in ("keys/other", "keys-other.yml", "keys-other.json", "keys-other.properties"):
            answer = curl(self.node.url + "/spring/" + path)
            self.assertNotIn(answer.status, (200, 404))
            self.assertIn("keys/jwt", answer.json["detail"])

    def test_labels(self):
        self.declare("only", parent="default")
        self.put("only", {"@feature/x/app/a": 1})
        self.assertEqual(self.seen("app/only/feature(_)x"), {"a": 1})
        self.assertEqual(self.seen("other/default/feature(_)x"), {})
        self.assertEqual(self.get("feature(_)x/app-only.properties"), "a: 1")
        self.declare("apart")
        self.put("default", {"@base/app/a": 1})
        self.assertEqual(self.seen("app/apart/base"), {})
        self.get("app/only/develop", status=404)
        self.get("app/only/main/nginx.conf", status=404)

    def test_merged_files(self):
        text = "no: \"a\"\n\\ \x85\u2028ü"
        self.put("default", {"my-app/list": [1, 2, 3], "my-app/log/org/x": "on", "my-app/t": text,
                             "my-app/url": "$${log.org}/$${none:$${list[0].a}}/$${none}"})
        self.add_profiles("files")
        self.put("files", {"my-app/list": [{"a": 1.5}], "my-app/log/org": "INFO"})
        expected = {"list": [{"a": 1.5}], "log": {"org": "INFO", "org.x": "on"}, "t": text,
                    "url": "INFO/1.5/${none}"}
        self.assertEqual(json.loads(self.get("my-app-files.json")), expected)
        self.assertEqual(yaml.safe_load(self.get("main/my-app-files.yaml")), expected)
        lines = self.get("my-app-files.properties?resolvePlaceholders=false").split("\n")
        self.assertEqual(len(lines), 5)
        self.assertIn("url: ${log.org}/${none:${list[0].a}}/${none}", lines)
        self.assertEqual(self.get("nobody-files.yml"), "{}")

    def test_a_final_backslash_does_not_join_lines(self):
        self.put("default", {"slash/a": "C:\\", "slash/b": "D:\\\\"})
        self.assertEqual(self.get("slash-default.properties"), "a: C:\\\\\nb: D:\\\\")

    def test_a_name_does_not_become_another_property(self):
        self.put("default", {"odd/m": {"admin=true #": 1, "a:b\tc": 2, "\\u0061\\": "\\\n"},
                             "odd/!x": " a\\b"})
        self.assertCountEqual(self.get("odd-default.properties").split("\n"), [
            r"m.admin\=true\ #: 1", "m.a\\:b\\\tc: 2", r"m.\\u0061\\: \\\n", r"\!x:  a\b"])

    def test_a_map_key_in_brackets_and_a_scalar_are_both_kept(self):
        self.put("default", {"maps/x": {"m[a.b]": 1, "n": 2}})
        self.add_profiles("brackets")
        self.put("brackets", {"maps/x/m": 3, "maps/x/n[a]": 4})
        self.assertCountEqual(self.get("maps-brackets.properties").split("\n"),
                              ["x.m[a.b]: 1", "x.n: 2", "x.m: 3", "x.n[a]: 4"])

    @pytest.mark.check
    def test_merged_files_are_limited(self):
        doubling = {"k%d" % i: "$${k%d}" % (i + 1) * 2 for i in range(50)}
        for i, (values, status) in enumerate((
                ({"a": "$${b}", "b": "$${a}"}, 400), ({"a" + ".a" * 70: 1}, 400),
                ({"a[0]": 1, "a.b": 2}, 400), ({"a[99999999999]": 1}, 413), (doubling, 413))):
            self.put("default", {"bad%d/%s" % (i, name): value for name, value in values.items()})
            self.get("bad%d-default.yml" % i, status=status)

    @pytest.mark.check
    def test_names_and_long_chains_count_as_work(self):
        self.put("default", {"wide/a": {"n" * 100000: [1] * 200}})
        self.get("wide-default.properties", status=413)
        for i in range(4):
            self.put("default", {"chain/x": 1, "chain/%d" % i: "${chain/x}" * 900})
        self.get("chain/default")
        self.get("chain/" + ",".join("p%d" % i for i in range(32)), status=413)


@confman_only
class PermissionTest(SpringCase):
    def test_a_role_for_one_environment(self):
        self.put("default", {"shop/a": "dev", "shop/b": "dev"})
        self.add_profiles("prod")
        self.put("prod", {"shop/a": "prod"})
        for words in (("user", "add", "root:r"), ("user", "grant-role", "root", "root"),
                      ("user", "add", "app:p"), ("role", "add", "app"),
                      ("user", "grant-role", "app", "app"),
                      ("role", "grant-permission", "app", "read", "confman/config/prod/",
                       "--prefix"), ("auth", "enable")):
            cli(self.node, *words)
        self.assertEqual(self.get("shop-prod.json", "-u", "root:r"), '{"a":"prod","b":"dev"}')
        self.assertEqual(self.sources("shop/prod", "-u", "app:p"),
                         {"confman:shop-prod": {"a": "prod"}})
        for path in ("shop/prod,default", "shop-default.yml", "shop-prod,other.properties"):
            self.get(path, "-u", "app:p", status=403)

        def as_root(*words):
            cli(self.node, *words, "--user", "root:r")
        as_root("config", "set", "application/hidden", "x")
        as_root("config", "set", "cart/b", "hidden")
        as_root("config", "set", "shop/@on-profile", '{"b": 1}', "--type", "json")
        as_root("role", "grant-permission", "app", "read", "confman/config/default/shop/",
                "--prefix")
        for names, expected in (("shop", '{"a":"prod","b":"dev"}'),
                                ("cart,shop", '{"a":"prod","b":"dev"}'),
                                ("shop,cart", '{"a":"prod"}')):  # cart/b would override shop/b
            self.assertEqual(self.get(names + "-prod.json", "-u", "app:p"), expected)


@confman_only
class ReferencePermissionTest(SpringCase):
    def test_defaults_with_unreadable_references(self):
        self.put("default", {"shared/host": "db", "shop/b": "dev", "shop/url": "x${shared/host}",
                             "application/url": "overridden", "application/db/host": "overridden"})
        ask(self.node, "/v1/config/shop/db", {"value": {"host": "${shared/host}"}}, "PUT")
        self.add_profiles("prod")
        self.put("prod", {"shop/a": "prod"})
        grants = [("role", "grant-permission", "app", "read", "confman/config/" + prefix,
                   "--prefix") for prefix in ("prod/", "default/shop/", "default/application/")]
        for words in (("user", "add", "root:r"), ("user", "grant-role", "root", "root"),
                      ("user", "add", "app:p"), ("role", "add", "app"),
                      ("user", "grant-role", "app", "app"), *grants, ("auth", "enable")):
            cli(self.node, *words)
        readable = {"a": "prod", "b": "dev"}
        self.assertEqual(json.loads(self.get("shop-prod.json", "-u", "root:r")),
                         {**readable, "url": "xdb", "db": {"host": "db"}})
        self.assertEqual(json.loads(self.get("shop-prod.json", "-u", "app:p")), readable)
        self.get("shop/prod,default", "-u", "app:p", status=403)
        cli(self.node, "environment", "set", "prod", "--parent", "default", "--user", "root:r")
        self.get("shop/prod", "-u", "app:p", status=403)


@confman_only
class ImportTest(SpringCase):
    def bring(self, label, files, status=0):
        with tempfile.TemporaryDirectory() as folder:
            return cli(self.node, "import", "spring", "--below", "@%s/" % label,
                       write_repository(folder, files, encoding="latin-1"), status=status)

    def test_yaml(self):
        self.bring("yaml", {"shop.yml": YAML_FILE})
        found = self.seen("shop/default/yaml")
        for name, expected in (
                ("numbers", [8, -8, "08", 1000, 750, 31, 3, "0o17", 5, 0,
                             123456789012345678901234567890]),
                ("reals", [1000.0, 1.1, 0.5, 1.0, -10.5, 90.5, 1e10, 0.0001, 0.001, 100.0,
                           "Infinity", "NaN", "1.2.3"]),
                ("words", [True, False, True, False, "y", "", "", "2024-01-02", "010", "010",
                           "café"])):
            self.assertEqual(repr([found["t.%s[%d]" % (name, i)] for i in range(len(expected))]),
                             repr(expected))
        self.assertEqual({name: found[name] for name in found if re.match("t.(key|mer|sec)", name)},
                         {"t.keys[1]": "a", "t.keys[8]": "b", "t.keys[true]": "c",
                          "t.keys[1.5]": "d", "t.keys.2": "e", "t.keys[a.b]": "f",
                          "t.keys.a/b": "g", "t.merged.host": "h", "t.merged.port": 2,
                          "t.second": 2})
        self.assertEqual(found["t.inner[0].meta[a.b]"], "x")

    def test_values_that_lose_their_spelling(self):
        text = self.bring("spelling", {"shop.yml": "a: 010\nb: +49123\nc: NO\nd: [8, True, '010']"})
        self.assertEqual(re.findall(r"shop.yml: warning: line (.*), as in", text),
                         ["1: 010 is read as 8", "2: +49123 is read as 49123",
                          "3: NO is read as false"])

    def test_properties(self):
        said = self.bring("text", {"shop.yml": "a: 1", "shop-prod.properties": PROPERTIES_FILE,
                                   "shop-dev.properties": "a=\xc3\xbc"})
        self.assertIn("shop-dev.properties: looks like UTF-8", said)
        self.assertEqual(self.seen("shop/prod/text"), {
            "a": 1, "t.latin": "grüß", "t.utf8": "Ã¼", "t.escapes": "é\t\\ continued ",
            "t.array[0]": "z", "t.array[1]": "b ", "t.array[2]": "c",
            "t.blank name": "x", "t.bare": "", "t.continued": "a#---",
            "t.conditional": "yes"})

    def seen_after_default(self, application, profiles, label):
        """What a client sees that first requests "default": those sources replace later ones."""
        first, second = (json.loads(self.get("%s/%s/%s" % (application, active, label)))
                         ["propertySources"] for active in ("default", profiles))
        sources = [s for s in second if s["name"] not in [f["name"] for f in first]] + first
        return {name: value for s in reversed(sources) for name, value in s["source"].items()}

    def test_precedence(self):
        self.bring("order", {
            "application.yml": ONLY % "prod" + "a: shared-document",
            "shop.yml": "a: own\nlist: [1, 2]\nd: own\n" + ONLY % "prod"
                        + "b: document\nc: document\n---\nc: later",
            "shop.properties": "list[0]=3",
            "application-prod.yml": "b: shared-file\nd: shared-file", "shop-dev.yml": "b: dev"})
        expected = {"a": "own", "b": "shared-file", "c": "later", "d": "shared-file",
                    "list[0]": "3"}
        self.assertEqual(self.seen("shop/prod/order"), expected)
        self.assertEqual(json.loads(self.get("order/shop-prod.json"))["c"], "later")
        self.assertEqual(self.seen_after_default("shop", "prod", "order"),
                         expected | {"a": "shared-document", "c": "document"})

    def test_conditional_documents_rank_by_position(self):
        self.bring("position", {
            "shop.yml": "a: 0\n" + ONLY % "prod" + "a: 1\nx/y: 1\nx/z: 1\n"
                        + ONLY % "dev | eu-west" + "a: 2\nb: 2\nx/y: 2\n",
            "shop-prod.yml": "b: file\nx/w: file", "cart.yml": ONLY % "prod" + "a: cart"})
        for profiles in ("prod,dev", "dev,prod", "eu-west,dev,prod"):
            self.assertEqual(self.seen("shop/%s/position" % profiles),
                             {"a": 2, "b": "file", "x/w": "file", "x/y": 2, "x/z": 1})
        self.assertEqual([self.seen(names + "/prod,dev/position")["a"]
                          for names in ("shop,cart", "cart,shop")], ["cart", 2])
        # The client ranks a source above the jar's profile files if its name has "-PROFILE".
        self.assertEqual(list(self.sources("shop/prod,eu-west/position")), [
            "confman:shop-prod", "confman:shop (document 3 for eu west)",
            "confman:shop (document 2 for prod)", "confman:shop (document 1 for default)",
            "confman:shop (inherited)"])
        self.assertEqual(self.seen("shop/default/position"), {"a": 0})

    def test_conditional_values_are_configs_of_their_profile(self):
        self.bring("edit", {"shop.yml": ONLY % "prod" + "a: 1\n" + ONLY % "dev" + "a: 2"})
        self.assertEqual(ask(self.node, "/v1/config/@edit/shop/a?environment=prod")["value"], 1)
        self.put("prod", {"@edit/shop/a": 3})
        self.assertEqual([self.seen("shop/%s/edit" % p) for p in ("prod", "dev,prod")],
                         [{"a": 3}, {"a": 2}])
        self.put_missing_secret("prod", "@edit/shop/a")
        self.assertEqual(self.seen("shop/dev,prod/edit"), {"a": 2})
        self.put("prod", {"@edit/shop/a": "${@edit/shop/b}", "@edit/shop/b": "b",
                          "@edit/shop/@on-profile": {}})
        self.assertEqual(self.seen("shop/prod,dev/edit"), {"a": "b", "b": "b"})
        for malformed in ({"a": "1"}, {"a": 1.5}, {"a": 2 ** 64}, [1], 1, "text"):
            self.put("prod", {"@edit/shop/@on-profile": malformed})
            self.assertIn("shop/@on-profile in the environment prod",
                          self.get("shop/prod/edit", status=400))

    def test_the_number_of_documents_is_limited(self):
        numbers = {"p%d" % i: 2 ** 63 - 1 - i for i in range(1000)}
        self.declare("prod", parent="default")
        self.put("prod", {"@limit/shop/p0": 1, "@limit/shop/@on-profile": numbers})
        self.assertEqual(self.sources("shop/prod/limit"),
                         {"confman:shop (document %d for prod)" % numbers["p0"]: {"p0": 1}})
        self.put("prod", {"@limit/application/@on-profile": {"a": 1}})
        for path in ("shop/prod/limit", "limit/shop-prod.yml"):
            self.assertIn("more than 1,000 documents", self.get(path, status=400))

    def test_an_edited_value_can_leave_its_document(self):
        self.bring("leave", {"shop.yml": ONLY % "prod" + "a: 1\n---\na: 2"})
        self.put("prod", {"@leave/shop/a": 3})
        self.assertEqual(self.seen("shop/prod/leave"), {"a": 2})
        self.put("prod", {"@leave/shop/@on-profile": {}})
        self.assertEqual(self.seen("shop/prod/leave"), {"a": 3})

    def test_a_parent_does_not_override_a_conditional_document(self):
        self.declare("live", parent="default")
        self.declare("west", parent="live")
        self.put("live", {"@parent/shop/a": "live"})
        self.bring("parent", {"shop.yml": ONLY % "west" + "a: west"})
        self.assertEqual(self.seen("shop/west/parent"), {"a": "west"})

    def test_the_profile_default_does_not_override_a_conditional_document(self):
        self.bring("local", {"application.yml": ONLY % "prod" + "a: prod",
                             "shop-default.yml": "a: local"})
        self.assertEqual(self.seen("shop/prod/local"), {"a": "prod"})

    @pytest.mark.check
    def test_following_with_overwrite_undoes_an_edit(self):
        folder = write_repository(self.node.folder + "/followed", {"shop.yml": "a: 1"})
        with subprocess.Popen([confman_bin(), "import", "spring", folder, "--follow", "--below",
                               "@follow/", "--overwrite", "--endpoint", self.node.endpoint],
                              text=True, stdout=subprocess.DEVNULL,
                              stderr=subprocess.PIPE) as follower:
            try:
                self.assertIn("following", follower.stderr.readline())
                self.put("default", {"@follow/shop/a": 2})
                wait_until(lambda: self.seen("shop/default/follow") == {"a": 1}, SECONDS, "undone")
            finally:
                follower.terminate()

    def test_labels_that_cannot_be_served(self):
        for label, why in (("master", "leave out --below"), ("2024", "means a revision"),
                           ("", "@LABEL/")):
            self.assertIn(why, self.bring(label, {"shop.yml": "a: 1"}, status=2))

    def test_the_main_branch_leaves_labels_alone(self):
        self.declare("kept")
        self.put("kept", {"@other/shop/a": 1})
        for options in (["--replace", "--below", ""], ["--until-caught-up"]):
            self.put("kept", {"shop/stale": 1})
            with tempfile.TemporaryDirectory() as folder:
                cli(self.node, "import", "spring", "--environment", "kept", "--overwrite", *options,
                    write_repository(folder, {"application-kept.yml": "a: 2"}))
            self.assertEqual(self.seen("shop/kept"), {"a": 2})
            self.assertEqual(self.seen("shop/kept/other"), {"a": 1})

    def test_two_spellings_of_a_property(self):
        said = self.bring("spelled", {"shop.yml": "max-size: 1\nl: [1]",
                                      "shop.properties": "maxSize=2\nl[0]=1\nl[1]=2"})
        self.assertEqual(re.findall(r"(\S+): is also spelled (\S+);", said),
                         [("maxSize", "max-size")])

    def test_refusals(self):
        for text, why in (("a: 1\na: 2", "line 2, column 1: a name comes twice: a"),
                          ("a: !x 1", "tags"),
                          ("a: &a [*a]", "a value around it"), ("- 1", "not a mapping"),
                          ("'@on-profile': 1", "reserved"),
                          ("a: [", "line 2"), ("a: 1\nb: \x1a", "line 2, column 4: control"),
                          ("spring.config.activate.onCloudPlatform: x", "on-cloud-platform")):
            self.assertIn(why, self.bring("bad", {"a.yml": text}, status=1))
        for text, why in (("a=1\r\nb=C:\\users", "line 2, column 5: a \\u is malformed"),
                          ("a=1".encode("utf-16-le").decode(), "byte order mark")):
            self.assertIn(why, self.bring("bad", {"a.properties": text}, status=1))

    def test_anchors(self):
        self.bring("anchors", {"shop.yml": "a: &x 010\nb: &x on\nc: *x\n&k d: *k\n*x : 1\n"
                                           "e: {<<: {f: 1}, <<: {f: 2, g: 2}}\n"
                                           "l: [%s]" % ",".join("&a%d 0" % i for i in range(1001))})
        self.assertEqual(self.seen("shop/default/anchors"), {
            "a": 8, "b": True, "c": True, "d": "d", "[true]": 1, "e.f": 1, "e.g": 2,
            **{"l[%d]" % i: 0 for i in range(1001)}})

    def test_spellings_of_a_condition(self):
        self.bring("relaxed", {"shop.yml": "a: dev\n---\na: prod\n"
                                           "spring.config.activate.ON_PROFILE: prod"})
        self.assertEqual([self.seen("shop/%s/relaxed" % p) for p in ("default", "prod")],
                         [{"a": "dev"}, {"a": "prod"}])

    def test_folders_that_may_be_profiles(self):
        said = self.bring("folders", {"dev/shop.yml": "a: dev", "prod/shop.yml": "a: prod"})
        self.assertIn("prod/shop.yml: is merged with a file in dev/", said)

    @pytest.mark.soak
    def test_expansion_is_limited(self):
        many = "spring.profiles=%s\na=%s" % (",".join("p%d" % i for i in range(300)), "x" * 2**20)
        for text, why in (("a" * 100000 + "[]=" + "," * 700, "64 MiB with"), (many, "exceed 256")):
            self.assertIn(why, self.bring("bad", {"a.properties": text}, status=1))

    @pytest.mark.soak
    def test_aliases_are_limited(self):
        text = "k0: &k0 x\n" + "".join("k%d: &k%d [*k%d, *k%d]\n" % (i + 1, i + 1, i, i)
                                       for i in range(40))
        self.assertIn("64 MiB", self.bring("bad", {"a.yml": text}, status=1))
