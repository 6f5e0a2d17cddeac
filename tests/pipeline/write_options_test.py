"""An option of a write takes effect or is refused, even if it is empty, zero or repeated."""
import json
import os
import shlex
import unittest

from lib.node import confman_only, free_port
from lib.regions import request
from lib.seal import sealed_node
from lib.verbs import Fixture
from lib.web import curl


@confman_only
class WriteOptions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.consul_port = free_port()
        cls.node = cls.enterClassContext(
            sealed_node(args=["--listen-consul", "127.0.0.1:%d" % cls.consul_port]))
        cls.fixture = Fixture(cls.node)

    def cli(self, line, status=0, text=""):
        done = self.fixture.run(shlex.split(line), stdin=None, input=text)
        self.assertEqual(done.returncode, status, done)
        return done

    def rest(self, status, method, path, body=None, *more):
        answer = curl(self.node.url + "/v1/" + path, "-X", method, "-H",
                      "Content-Type: application/json", *more,
                      body=None if body is None else json.dumps(body).encode())
        self.assertEqual(answer.status, status, (method, path, answer))
        return answer.json

    def test_parameters_of_another_secret_action(self):
        self.cli("secret put db user=u password=p")
        for request_ in (("PUT", "secrets/db?action=patch", dict(data=dict(user="v"))),
                         ("PUT", "secrets/db?metadata=true", dict(data={})),
                         ("DELETE", "secrets/db?action=destroy&versions=1"),
                         ("DELETE", "secrets/db?all=1"),
                         ("POST", "secrets/db?action=destroy&versions=1&all=true"),
                         ("POST", "secrets?action=configure&prefix=a/", dict(max_versions=1)),
                         ("POST", "seal/seal?namespace=test")):
            self.rest(400, *request_)
        self.assertEqual(self.rest(200, "GET", "secrets/db")["data"], dict(user="u", password="p"))
        self.rest(200, "DELETE", "secrets/db?all=false&versions=1&versions=2")

    def test_redundant_parameters_of_a_secret(self):
        self.rest(200, "PUT", "secrets/plain?action=put", dict(data=dict(k="v")))
        self.rest(200, "POST", "seal/seal")
        self.rest(200, "POST", "seal/unseal?namespace=test")
        self.rest(200, "DELETE", "secrets/plain?action=delete")
        self.rest(200, "DELETE", "secrets/plain?all=true&metadata=true")
        self.rest(404, "GET", "secrets/plain?metadata=true")

    def test_a_null_field_is_not_printed_as_text(self):
        self.rest(200, "PUT", "secrets/unset", dict(data=dict(k=None)))
        self.assertEqual(self.cli("secret get unset --field k", 1).stdout, "")

    def test_repeated_parameters(self):
        self.cli("config set twice/a 1")
        self.rest(400, "POST", "import?format=json&prefix=twice/&replace=true&keep=a&keep=b", {})
        self.rest(400, "DELETE", "config/twice/a?dry_run=true&dry_run=false")
        self.rest(400, "DELETE", "config/twice/a?environment=test&environment=default")
        self.rest(400, "POST", "rollback?environment=test",
                  dict(revision=1, key="twice/a", environment="default"))
        self.rest(200, "DELETE", "config/twice/a?environment=default&environment=default")

    def test_version_beside_if_match(self):
        self.cli("config set both 1")
        self.rest(400, "DELETE", "config/both?version=7", None, "-H", 'If-Match: "1"')
        self.rest(200, "DELETE", "config/both?version=1", None, "-H", 'If-Match: "1"')

    def test_empty_lease(self):
        self.rest(400, "PUT", "keys/temporary?lease=", 1)

    def test_flag_limit_is_named(self):
        large = dict(context=dict(a="x" * 300000))
        for method, path in ("POST", "flags/f:evaluate"), ("PUT", "flags/f"):
            self.assertIn("256 KiB", self.rest(413, method, path, large)["detail"])

    def test_consul_acquire_with_release(self):
        session = request(self.consul_port, "PUT", "/v1/session/create").json["ID"]
        path = f"/v1/kv/lock?acquire={session}&release={session}"
        self.assertEqual(request(self.consul_port, "PUT", path).status, 400)

    def draft(self, line):
        text = json.dumps(dict(changes=[dict(key="drafted", value=1)]))
        return json.loads(self.cli(f"draft {line} - --json", text=text).stdout)

    def test_draft_edit_keeps_the_environment(self):
        number = self.draft("propose -e test")["id"]
        self.assertEqual(self.draft(f"edit {number}")["environment"], "test")
        self.assertEqual(self.draft(f"edit {number} -e default")["environment"], "default")

    def test_put_of_a_draft_keeps_the_environment(self):
        path = "drafts/%d" % self.draft("propose -e test")["id"]
        body = dict(changes=[dict(key="edited", value=2)])
        self.rest(400, "PUT", path, body, "-H", "X-Confman-Environment: other")
        self.rest(200, "PUT", path + "?dry_run=true", body)
        self.assertEqual(self.rest(200, "PUT", path, body)["environment"], "test")
        self.rest(200, "POST", path + ":publish", {})
        self.rest(200, "GET", "config/edited?environment=test")
        self.rest(404, "GET", "config/edited")

    def test_undo_of_a_batch_in_another_environment(self):
        self.rest(200, "POST", "import?format=json&environment=bulk",
                  {f"k{i}": i for i in range(200)})
        body = dict(batch=self.rest(200, "GET", "batches")["items"][0]["id"])
        for other in "default", "bul":
            self.rest(400, "POST", "rollback?force=true&environment=" + other, body)
        for query in "dry_run=true", "environment=bulk":
            self.assertEqual(self.rest(200, "POST", "rollback?" + query, body)["changed"], 200)

    def test_keys_of_a_lease_as_json(self):
        lease = json.loads(self.cli("lease grant 1h --json").stdout)["id"]
        self.cli(f"put leased 1 --lease {lease}")
        answer = json.loads(self.cli(f"lease timetolive {lease} --keys --json").stdout)
        self.assertEqual((answer["id"], answer["keys"]), (lease, ["leased"]))

    def test_draft_revision_zero(self):
        self.cli("draft publish %d --revision 0" % self.draft("propose -e zero")["id"], 1)

    def test_draft_list_has_all_pages(self):
        body = dict(changes=[dict(key="listed", value=1)])
        numbers = {self.rest(201, "POST", "drafts", body)["id"] for _ in range(101)}
        lines = self.cli("draft list").stdout.splitlines()
        self.assertLessEqual(numbers, {int(line.split()[0]) for line in lines})

    def test_rollout_restarts_percent_zero(self):
        done = self.cli("rollout start k 1 --restarts-percent 0 --dry-run", 1)
        self.assertIn("restarts_percent", done.stderr)

    def test_approle_ttl_zero(self):
        self.cli("user add app --no-password")
        self.cli("approle put app --ttl 77777")
        self.cli("approle put app --ttl 0")
        self.assertNotIn("77777", self.cli("approle get app").stdout)

    def test_dry_run_of_a_quota_names_removed_limits(self):
        self.cli("quota set prefix q/ --max-keys 5")
        self.assertIn("--max-keys 5", self.cli("quota set prefix q/ --rate 9 --dry-run").stderr)

    def test_dry_run_of_a_cut_over_needs_overwrite_too(self):
        os.mkdir(self.fixture.folder + "/checkout")
        with open(self.fixture.folder + "/checkout/shop.properties", "w", encoding="utf-8") as f:
            f.write("a=1\n")
        self.cli("config set cut/other 1")
        line = "import spring checkout --below cut/ --until-caught-up "
        for more in "", "--dry-run":
            self.assertIn("--overwrite deletes", self.cli(line + more, 1).stderr)
        self.cli(line + "--dry-run --overwrite")
        self.cli("config get cut/other")

    def test_txn_prints_what_its_options_ask_for(self):
        def run(more):
            self.cli("put t/a first")
            self.cli("put t/b second")
            text = "\nget t/ --prefix --count-only\nput t/a x --prev-kv\ndel t/b --prev-kv\n"
            return self.cli("txn " + more, text=text).stdout
        self.assertEqual(run("").split(), "SUCCESS 2 OK t/a first 1 t/b second".split())
        _, put, delete = json.loads(run("--json"))["responses"]
        self.assertEqual((put["prev_kv"]["value"], delete["prev_kvs"][0]["value"]),
                         ("first", "second"))

    def test_txn_does_not_cut_a_line(self):
        for byte in "\r\0":
            self.cli("txn", 2, f"\nput cut a{byte}b\n")
        self.cli("txn", 0, "\r\nput cut a\r\n")

    def mirror(self, words, status):
        return self.cli(f"mirror {self.node.endpoint} --until-caught-up {words}", status).stderr

    def test_mirror_of_a_key_that_has_the_name_of_the_mark(self):
        self.cli("put from/state precious")
        with sealed_node() as target:
            self.assertIn("except", self.cli(
                f"mirror {self.node.endpoint} --endpoint {target.endpoint} --until-caught-up "
                "--source-prefix from/ --mark from/state").stdout)

    def test_mirror_of_its_own_mark(self):
        self.assertIn("--mark", self.mirror("--source-prefix s/ --target-prefix d/ --mark s/m", 1))

    def test_mirror_to_an_empty_key(self):
        self.cli("put folder/ 1")
        with sealed_node() as target:
            self.assertIn("source's key folder/", self.mirror(
                f"--endpoint {target.endpoint} --source-prefix folder/ --target-prefix ''", 1))
