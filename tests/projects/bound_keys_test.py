"""An issuer's token acts as the project's key to which an owner has bound its subject."""
import http.client
import itertools
import json
import shlex
import subprocess
import time
from pathlib import Path
from typing import Any

import hvac
import pytest

from lib.cluster import Cluster
from lib.http_client import b64
from lib.issuer import Issuer, jwk_of
from lib.node import Node, confman_bin, confman_only, free_port
from lib.projects import ProjectTest, Team, enable_auth

NUMBERS = itertools.count()


class BoundTest(ProjectTest):
    issuer: Issuer

    @classmethod
    def setUpClass(cls) -> None:
        cls.args = ("--vault-listen", "127.0.0.1:%d" % free_port(),
                    "--listen-consul", "127.0.0.1:%d" % free_port())
        super().setUpClass()
        cls.issuer = Issuer()
        cls.addClassCleanup(cls.issuer.close)
        cls.root.put("issuers/k8s", dict(url=cls.issuer.url))
        for environment in "dev", "staging":
            cls.shop.rest["developer"].put("config/shop/where?environment=" + environment,
                                           dict(value=environment))

    def bind(self, team: Team | None = None, **fields: Any) -> tuple[str, str]:
        """Returns the key's name, which is its subject too by default, and a token."""
        team = team or self.shop
        name = "k%d" % next(NUMBERS)
        fields = dict(dict(name=name, issuer="k8s", subject=name), **fields)
        if "role" not in fields:
            fields.setdefault("environment", "dev")
        made = team.rest["owner"].post(team.path + "/keys", fields)
        self.assertNotIn("key", made)
        return name, self.issuer.token(sub=fields["subject"], aud=made["audience"])

    def why(self, token: str, status: int = 401) -> str:
        return str(self.root.expect(status, "GET", "config", token=token).json["detail"])

    def cli(self, line: str, token: str = "", status: int = 0) -> str:
        done = self.node.cli.expect(status, *shlex.split(line), env=dict(CONFMAN_TOKEN=token))
        return str(done.stderr if status else done.stdout)

    def stream(self, token: str) -> http.client.HTTPResponse:
        connection = http.client.HTTPConnection(self.node.endpoint, timeout=20)
        self.addCleanup(connection.close)
        connection.request("GET", "/v1/watch", headers={"authorization": "Bearer " + token})
        response = connection.getresponse()
        self.assertEqual(response.status, 200)
        return response

    def file(self, text: str) -> Path:
        path = Path(self.node.folder, "file%d" % next(NUMBERS))
        path.write_text(text)
        return path


@confman_only
class Keys(BoundTest):
    def test_a_token_has_the_project_and_environment_of_its_key(self) -> None:
        said = self.cli("project key add shop -e staging --name web --issuer k8s --subject a:b",
                        self.shop.tokens["owner"])
        self.assertIn("audience confman/shop", said)
        token = self.issuer.token(sub="a:b", aud=["other", "confman/shop"])
        self.assertEqual(self.root.get("me", token=token)["user"], "service:shop--web")
        self.assertEqual(self.root.get("config/shop/where", token=token)["value"], "staging")
        self.assertEqual(self.cli("config get where", token), "staging\n")
        self.root.expect(403, "GET", "config/shop/where?environment=dev", token=token)
        self.assertIn("\tk8s\ta:b", self.cli("project key list shop", self.shop.tokens["viewer"]))

    def test_the_other_apis_take_it(self) -> None:
        _, token = self.bind()
        self.shop.rest["developer"].put("secrets/dev/db?namespace=shop", dict(data=dict(a="b")))
        vault = hvac.Client("http://" + self.args[1], token=token)
        secret = vault.secrets.kv.v2.read_secret_version("dev/db", mount_point="shop")
        self.assertEqual(secret["data"]["data"], dict(a="b"))
        self.root.post("/ofrep/v1/evaluate/flags", dict(context=dict(targetingKey="a")),
                       token=token)
        self.root.post("/v3/maintenance/status", {}, token=token)
        self.node.consul_api.get("catalog/services", token=token)
        self.node.consul_api.expect(403, "GET", "catalog/services", token=token[:-9])
        anonymous = self.node.rest
        self.assertEqual(anonymous.get("/spring/shop/default", token=token)["name"], "shop")
        anonymous.get("/eureka/apps", headers={
            "accept": "application/json",
            "authorization": "Basic " + b64("any:" + token)})

    def test_another_project_can_neither_capture_nor_block_a_workload(self) -> None:
        rival = Team(self.root, "rival")
        ours = self.issuer.token(sub="shared", aud="confman/shop")
        _, theirs = self.bind(rival, subject="shared")
        self.assertIn("the project shop has no key for the subject shared", self.why(ours))
        name, _ = self.bind(subject="shared")
        self.assertEqual(self.root.get("me", token=ours)["user"], "service:shop--" + name)
        self.root.expect(403, "GET", "config/shop/where?environment=dev", token=theirs)

    def test_a_refusal_gives_the_reason(self) -> None:
        name, _ = self.bind()
        good = dict(sub=name, aud="confman/shop")
        stranger = Issuer()
        self.addCleanup(stranger.close)
        for token, reason in (
                (self.issuer.token(sub=name), "not for confman/PROJECT"),
                (self.issuer.token(**good, exp=int(time.time()) - 600), "expired"),
                (self.issuer.token(**good, key=stranger.keys["one"]), "signature is wrong"),
                (stranger.token(**good), "issuer is not registered")):
            self.assertIn(reason, self.why(token))
        self.assertEqual(stranger.asked, [])

    def test_removing_the_key_or_the_issuer_ends_all_access(self) -> None:
        self.root.put("issuers/twin", dict(url=self.issuer.url, audience="twin"))
        (name, first), (_, second), (_, kept) = self.bind(), self.bind(issuer="twin"), self.bind()
        for token, client, path in (
                (first, self.shop.rest["owner"], "projects/shop/keys?key=" + name),
                (second, self.root, "issuers/twin")):
            stream = self.stream(token)
            child = self.node.vault_api.post("auth/token/create", {},
                                             token=token)["auth"]["client_token"]
            self.root.get("config/shop/where", token=child)
            client.delete(path)
            self.assertIn(b"event: denied\n", stream.read())
            for ended in token, child:
                self.root.expect(401, "GET", "config/shop/where", token=ended)
            self.root.get("config/shop/where", token=kept)

    def test_a_stream_ends_with_its_token_or_its_key(self) -> None:
        name, _ = self.bind()
        streams = [self.stream(self.issuer.token(sub=name, aud="confman/shop",
                                                 exp=int(time.time()) - 57)),
                   self.stream(self.bind(ttl_s=2)[1])]
        for stream in streams:
            self.assertIn(b"event: denied\n", stream.read())

    def test_who_binds_a_subject_cannot_approve_what_it_proposes(self) -> None:
        name, token = self.bind(role="ci")
        change = dict(key="shop/a", environment="prod", value="1")
        draft = "drafts/%d" % self.root.post("drafts", dict(changes=[change]), token=token)["id"]
        owner = self.shop.rest["owner"]
        self.assertIn("no secret to rotate", self.refused(
            400, "project_invalid", owner, "POST", "projects/shop/keys?action=rotate&key=" + name,
            {}))
        owner.ask("POST", draft + ":approve", {})
        owner.expect(409, "POST", draft + ":publish", {})
        self.shop.rest["approver"].post(draft + ":approve", {})
        owner.post(draft + ":publish", {})

    def test_who_may_add_a_previews_key_cannot_bind_it(self) -> None:
        for who in "developer", "ci":
            client, key = self.shop.rest[who], dict(name="of-" + who, environment="of-" + who)
            client.post("projects/shop/environments",
                        dict(name=key["environment"], parent="dev", ttl_s=3600))
            client.expect(403, "POST", "projects/shop/keys", dict(key, issuer="k8s", subject=who))
            client.post("projects/shop/keys", key)

    def test_a_bad_binding_changes_nothing(self) -> None:
        name, _ = self.bind()
        before = self.root.get("projects/shop")
        for who, options, said in (
                ("owner", "--issuer k9s --subject a", "there is no issuer k9s"),
                ("owner", "--issuer k8s", "both an issuer and a subject"),
                ("owner", "--issuer '' --subject ''", "issuer"),
                ("owner", "--issuer k8s --subject 'repo:*'", "no wildcards"),
                ("owner", "--issuer k8s --subject a --public", "public key"),
                ("owner", "--issuer k8s --subject " + name, "bound to the key " + name),
                ("approver", "--issuer k8s --subject a", "owner"),
                ("ci", "--issuer k8s --subject a", "owner")):
            self.assertIn(said, self.cli("project key add shop -e dev --name x " + options,
                                         self.shop.tokens[who], 1))
        self.assertEqual(self.root.get("projects/shop"), before)


@confman_only
class Issuers(BoundTest):
    def test_a_token_for_the_keys_is_sent_and_never_shown(self) -> None:
        closed, root = Issuer(), self.root.login("root")
        self.addCleanup(closed.close)
        closed.reader = "s3cret"
        add = "issuer add closed %s " % closed.url
        self.assertIn("refuses anonymous requests for its keys", self.cli(add, root, 1))
        self.assertIn("refuses the token", self.cli(
            add + "--keys-token-file %s" % self.file("wrong"), root, 1))
        self.assertNotIn("closed", self.cli("issuer list", root))
        shown = self.cli(add + "--json --keys-token-file %s" % self.file("s3cret\n"), root)
        name, _ = self.bind(issuer="closed")
        token = closed.token(sub=name, aud="confman/shop")
        self.root.get("config/shop/where", token=token)
        shown += self.cli("issuer list --json", self.shop.tokens["owner"])
        self.assertNotIn("s3cret", shown + self.cli("timeline --json", root) + self.node.log_tail())

        closed.reader = "changed"
        self.node.stop()
        self.node.start()
        self.assertIn("refuses the token", self.why(token, 503))
        self.assertIn("refuses the token", self.cli("issuer list", self.shop.tokens["dev"]))


@confman_only
class FixedKeys(BoundTest):
    def test_fixed_keys_are_not_fetched_and_can_be_replaced(self) -> None:
        other, root = Issuer(), self.root.login("root")
        self.addCleanup(other.close)

        def register() -> None:
            keys = self.file(json.dumps(dict(keys=[jwk_of(*x) for x in other.keys.items()])))
            self.cli("issuer add fixed %s --audience ours --keys-file %s" % (other.url, keys), root)
        register()
        name, _ = self.bind(issuer="fixed")
        stream = self.stream(other.token(sub=name, aud="ours/shop"))
        other.rotate("two")
        register()
        self.assertIn(b"event: denied\n", stream.read())
        self.root.get("config/shop/where", token=other.token(sub=name, aud="ours/shop"))
        self.assertEqual(other.asked, [])

    def test_bad_settings_change_nothing(self) -> None:
        before, url = self.root.get("issuers"), self.issuer.url
        for status, body, said in (
                (400, {}, "url is missing"),
                (400, dict(url=url, color="red"), "unknown field color"),
                (400, dict(url=url, token="a\nb"), "token must be"),
                (400, dict(url=url, keys="{}", token="a"), "fixed keys"),
                (400, dict(url=url.replace("//", "//a:b@")), "password"),
                (422, dict(url=url), "same URL and audience"),
                (422, dict(url=url, audience="a", keys="{}"), "malformed"),
                (422, dict(url=url, audience="a", keys_url=url + "/none"), "404"),
                (422, dict(url=url + "/", audience="a"), "identifies itself")):
            self.assertIn(said, self.root.expect(status, "PUT", "issuers/new", body).json["detail"])
        for method, body in ("PUT", dict(url=url)), ("DELETE", None):
            self.assertIn("only root", self.refused(403, "permission_denied",
                                                    self.shop.rest["owner"], method, "issuers/k8s",
                                                    body))
        self.assertEqual(self.root.get("issuers"), before)


@confman_only
class CommandLine(BoundTest):
    def test_a_file_or_a_command_supplies_the_token(self) -> None:
        path = self.file(self.bind()[1])
        for option in "--token-file %s" % path, "--token-command 'cat %s'" % path:
            self.assertEqual(self.cli("config get where " + option), "dev\n")
        for options, said in (("--token-command 'echo no >&2; exit 3'", "token command has failed"),
                              ("--token-command 'echo a b'", "one token"),
                              ("--token-file %s-none" % path, "--token-file"),
                              ("--token a --token-file b", "only one")):
            self.assertIn(said, self.cli("config get where " + options, status=2))

    def test_run_renews_an_expiring_token(self) -> None:
        for option, source in ("--token-file", "%s"), ("--token-command", "cat %s"):
            name, fresh = self.bind()
            short = self.issuer.token(sub=name, aud="confman/shop", exp=int(time.time()) - 57)
            path, key = self.file(short), "config/shop/%s?environment=dev" % name
            self.root.put(key, dict(value="old"))
            run = self.enterContext(subprocess.Popen(
                [confman_bin(), "run", "--endpoint", self.node.endpoint, option, source % path,
                 "--", "sh", "-c", "echo $%s; exec sleep 60" % name.upper()],
                stdout=subprocess.PIPE, text=True))
            self.addCleanup(run.terminate)
            assert run.stdout
            self.assertEqual(run.stdout.readline(), "old\n")
            self.file(fresh).rename(path)
            self.stream(short).read()   # It ends when the first token expires.
            self.root.put(key, dict(value="new"))
            self.assertEqual(run.stdout.readline(), "new\n")


@confman_only
def test_a_persons_token_is_no_key() -> None:
    issuer = Issuer()
    with Node(args=["--bcrypt-cost", "4", "--oidc-issuer", issuer.url, "--oidc-audience",
                    "confman"]) as node:
        root = enable_auth(node)
        shop = Team(root, "shop")
        root.put("issuers/same", dict(url=issuer.url))
        shop.rest["owner"].post("projects/shop/keys", dict(role="ci", name="job", issuer="same",
                                                           subject="ann"))
        person, job = issuer.token(sub="ann"), issuer.token(sub="ann", aud="confman/shop")
        assert [root.get("me", token=t)["user"] for t in (job, person)] == [
            "service:shop--job", "oidc:ann"]
        root.delete("issuers/same")
        root.expect(401, "GET", "config", token=job)
        assert root.get("me", token=person)["user"] == "oidc:ann"
    issuer.close()


@confman_only
@pytest.mark.cluster
def test_every_member_follows_at_once() -> None:
    issuer = Issuer()
    with Cluster(3, args=["--bcrypt-cost", "4"]) as cluster:
        root = enable_auth(cluster.leader())
        shop = Team(root, "shop")
        root.put("issuers/k8s", dict(url=issuer.url))
        shop.rest["owner"].post("projects/shop/keys", dict(environment="dev", name="web",
                                                           issuer="k8s", subject="web"))
        token = issuer.token(sub="web", aud="confman/shop")
        read = "config?consistency=linearizable"    # Other reads may lag behind a revocation.
        for node in cluster.running():
            node.rest.get(read, token=token)
        root.delete("issuers/k8s")
        for node in cluster.running():
            node.rest.expect(401, "GET", read, token=token)
    issuer.close()
