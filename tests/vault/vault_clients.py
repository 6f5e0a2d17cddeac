"""confman beside a real Vault, and under Vault's own programs; `make conformance` calls it.

tools/clients.sh installs the vault program.
"""
import base64
import itertools
import json
import os
import random
import string
import subprocess
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

from lib.issuer import Issuer
from lib.node import confman_bin, free_port, wait_until
from lib.vault_servers import VAULT, Client, Confman, Vault
from lib.web import curl

HERE = os.path.dirname(os.path.abspath(__file__))
SECONDS = 120
POLICY = """
path "secret/data/app/*" { capabilities = ["create", "read", "update", "patch"] }
path "secret/metadata/app/*" { capabilities = ["list"] }
"""
AUTO_AUTH = """
vault { address = "%s" }
auto_auth {
  method "approle" {
    max_backoff = "2s"
    config = {
      role_id_file_path = "role_id"
      secret_id_file_path = "secret_id"
      remove_secret_id_file_after_reading = false
    }
  }
  sink "file" { config = { path = "token" } }
}
"""
TEMPLATE = """
template_config { static_secret_render_interval = "1s" }
template {
  contents = "{{ with secret \\"secret/app/db\\" }}{{ .Data.data.password }}{{ end }}"
  destination = "rendered"
}
"""
PROXY = """
api_proxy { use_auto_auth_token = "force" }
listener "tcp" {
  address = "127.0.0.1:%d"
  tls_disable = true
}
"""


def save(server, name, text):
    with open(os.path.join(server.folder, name), "w", encoding="utf-8") as f:
        f.write(text)


def load(server, name):
    try:
        with open(os.path.join(server.folder, name), encoding="utf-8") as f:
            return f.read()
    except FileNotFoundError:
        return ""


def vault(server, *words, token=None, url=None):
    return subprocess.run([VAULT, *words], cwd=server.folder, capture_output=True, text=True,
                          check=False, env=dict(HOME=server.folder, VAULT_ADDR=url or server.url,
                                                VAULT_TOKEN=token or server.token))


def b64(text):
    return base64.b64encode(text.encode()).decode()


@unittest.skipUnless(os.path.exists(VAULT), "vault is not installed")
class Case(unittest.TestCase):
    def start(self, kind):
        server = kind()
        self.addCleanup(server.close)
        return server


class CommandTest(Case):
    @staticmethod
    def outcomes(server, lines):
        kept = {}
        save(server, "p.hcl", POLICY)
        for line in lines:
            words = string.Template(line).substitute(kept).split()
            mark = words.pop(0) if words[0][0] == "@" or words[0][-1] == "=" else " "
            done = vault(server, *words, token=kept[mark[1:]] if mark[0] == "@" else None)
            kept[mark[:-1]] = done.stdout.strip()
            yield (done.returncode, done.stdout if mark == "=" else ""), done.stderr

    def test_commands_end_alike(self):
        with open(os.path.join(HERE, "vault_commands.txt"), encoding="utf-8") as f:
            lines = [line.strip() for line in f if line[0] != "#"]
        both = zip(lines, *(self.outcomes(self.start(kind), lines) for kind in (Vault, Confman)))
        differ = {line: (theirs, ours) for line, theirs, ours in both if theirs[0] != ours[0]}
        print("%d of %d commands end alike" % (len(lines) - len(differ), len(lines)))
        self.assertEqual(list(differ), ["secrets enable -path=ssh ssh"], differ)


class SingleSignOnTest(Case):
    def test_login(self):
        issuer = Issuer()
        self.addCleanup(issuer.close)
        issuer.claims = {"groups": ["dev"]}
        ours = self.start(lambda: Confman(args=[
            "--oidc-issuer", issuer.url, "--oidc-client-id", "confman",
            "--oidc-map", "groups=dev:app"]))
        ours.native("PUT", "roles/app", permissions=[])
        ours.write("sys/policy/app", policy=POLICY)
        ours.write("secret/data/app/db", data={"password": "hunter2"})
        env = dict(HOME=ours.folder, VAULT_ADDR=ours.url)
        port = free_port()
        with subprocess.Popen([VAULT, "login", "-method=oidc", "skip_browser=true",
                               "listenaddress=127.0.0.1", "callbackhost=127.0.0.1",
                               "port=%d" % port], env=env, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as login:
            url = next(line.strip() for line in login.stdout if issuer.url in line)
            self.assertEqual(curl(url, "-L").status, 200)
            self.assertRegex(login.stdout.read(), r"token_meta_username +oidc:ann")
        self.assertEqual(login.returncode, 0)
        self.assertEqual(subprocess.check_output(
            [VAULT, "kv", "get", "-field=password", "secret/app/db"], env=env), b"hunter2")


class AgentTest(Case):
    def follow(self, command, config, seen):
        """Through a change, the loss of its token, and a restart of the member."""
        ours = self.start(Confman)
        ours.write("sys/policy/app", policy=POLICY)
        ours.write("secret/data/app/db", data=dict(password="none"))
        for name, text in ours.approle("app", token_policies="app", token_ttl="1h").items():
            save(ours, name, text)
        save(ours, "config.hcl", AUTO_AUTH % ours.url + config)
        with open(os.path.join(ours.folder, "said"), "wb") as log:
            process = subprocess.Popen([VAULT, command, "-config=config.hcl"], cwd=ours.folder,
                                       env=dict(HOME=ours.folder), stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)

        def change(password):
            ours.write("secret/data/app/db", data=dict(password=password))
            wait_until(lambda: seen(ours) == password, SECONDS, "it has: " + password)
        change("first")
        change("changed")
        self.assertNotIn("failed to check", load(ours, "said"))
        token = wait_until(lambda: load(ours, "token"), SECONDS, "the sink has the token")
        ours.write("auth/token/revoke", token=token)
        change("after the revocation")
        wait_until(lambda: load(ours, "token") != token, SECONDS, "the sink has a new token")
        ours.node.kill()
        ours.node.start()
        change("after the restart")

    def test_agent(self):
        self.follow("agent", TEMPLATE, lambda ours: load(ours, "rendered"))

    def test_proxy(self):
        port = free_port()
        self.follow("proxy", PROXY % port, lambda ours: vault(
            ours, "kv", "get", "-field=password", "secret/app/db", token="none",
            url="http://127.0.0.1:%d" % port).stdout)


class AgreementTest(Case):
    def setUp(self):
        self.servers = self.start(Vault), self.start(Confman)

    def verdicts(self, policies, requests):
        """Both servers must refuse the same requests of a token with these policies."""
        refused = []
        for server in self.servers:
            for i, text in enumerate(policies):
                server.write("sys/policy/p%d" % i, policy=text)
            client = server.login("token/create",
                                  policies=["p%d" % i for i in range(len(policies))])
            refused.append([client.ask(*request)[0] == 403 for request in requests])
        self.assertEqual([(r, theirs) for r, theirs, ours in zip(requests, *refused)
                          if theirs != ours], [], policies)

    def test_random_policies(self):
        draw = random.Random(1)

        def path(*more):
            return "kv/" + "/".join(draw.choices(("a", "b", "ab", *more), k=draw.randint(1, 3)))

        def rule():
            pattern = path("+", "+") + draw.choice(("", "", "*", "/*", "/"))
            return 'path "%s" { capabilities = %s }\n' % (pattern.replace("+*", "*"), json.dumps(
                draw.sample(("read", "list", "create", "update", "delete") * 2 + ("deny",), 3)))
        for server in self.servers:
            server.write("sys/mounts/kv", type="kv")
        for _ in range(150):
            self.verdicts(["".join(rule() for _ in range(6)) for _ in range(2)],
                          [(method, path(), dict(k="v") if method == "PUT" else None)
                           for method in ("GET", "LIST", "PUT", "DELETE") * 8])

    def test_constraints(self):
        bodies = [dict(a="x"), dict(a="xy"), dict(a="y", b="1"), dict(b="1"), dict(A="x"),
                  dict(a=["x"]), dict(a=["x", "y"]), dict(a="axb")]
        for server in self.servers:
            server.write("sys/mounts/kv", type="kv")
        for more in ('required_parameters = ["a"]', 'allowed_parameters = { a = [] }',
                     'allowed_parameters = { "a" = ["x"], "*" = [] }',
                     'allowed_parameters = { "a" = ["x*", "a*b"] }',
                     'denied_parameters = { "a" = ["*y"] }', 'denied_parameters = { "*" = [] }',
                     'min_wrapping_ttl = "1m"', 'max_wrapping_ttl = "1m"'):
            with self.subTest(more):
                self.verdicts(['path "kv/*" {\ncapabilities = ["create", "update"]\n%s\n}' % more],
                              [("PUT", "kv/k", body, {"X-Vault-Wrap-TTL": ttl})
                               for body in bodies for ttl in ("", "30", "90")])

    def test_create_or_update(self):
        for server in self.servers:
            server.write("sys/mounts/transit", type="transit")
            for kind in ("approle", "userpass"):
                server.write("sys/auth/" + kind, type=kind)
        for name in ("create", "update"):
            with self.subTest(name):
                self.verdicts(['path "*" { capabilities = ["%s"] }' % name], [
                    ("PUT", path % name, body) for path, body in (
                        ("secret/data/%s", dict(data={})), ("transit/keys/%s", {}),
                        ("secret/metadata/m%s", dict(max_versions=1)), ("auth/token/roles/%s", {}),
                        ("transit/encrypt/e%s", dict(plaintext="")), ("auth/approle/role/%s", {}),
                        ("sys/policies/acl/%s", dict(policy="#")), ("sys/auth/%s", {}),
                        ("sys/policy/o%s", dict(policy="#")), ("sys/mounts/%s", dict(type="kv")),
                        ("auth/userpass/users/%s", dict(password="p"))) * 2])

    def test_versions_and_lifetimes(self) -> None:
        def outcome(server: Client, name: str, mount: int, own: int) -> tuple[list[str], int]:
            server.write("secret/config", max_versions=mount, delete_version_after=f"{mount}h")
            server.write("secret/metadata/" + name, max_versions=own,
                         delete_version_after=f"{own}h")
            for _ in range(12):
                if isinstance(server, Confman):
                    server.native("PUT", "secrets/" + name, data={"a": "b"})
                else:
                    server.write("secret/data/" + name, data={"a": "b"})
            versions = server.read("secret/metadata/" + name)["versions"]
            created, ends = (versions["12"][x + "_time"][:19] for x in ("created", "deletion"))
            lifetime = datetime.fromisoformat(ends or created) - datetime.fromisoformat(created)
            return sorted(versions), int(lifetime.total_seconds())

        for mount, own in itertools.product((0, 3, 11), (0, 2, 5, 12)):
            self.assertEqual(*(outcome(s, f"s{mount}-{own}", mount, own) for s in self.servers))

    def test_tokens_after_a_move(self) -> None:
        def outcome(server: Client) -> list[object]:
            server.write("sys/auth/apps", type="approle")
            server.write("sys/policy/p", policy='path "auth/token/*" { capabilities = ["update"] }')
            login = server.approle("ci", "apps", token_policies="p")
            parent = Client(server.port).login("apps/login", **login)
            tokens = [parent, parent.login("token/create"), parent.login("token/create-orphan")]
            accessor = server.read("sys/auth/apps")["accessor"]
            move = server.write("sys/remount", **{"from": "auth/apps", "to": "auth/moved"})
            wait_until(lambda: "success" in str(server.read(
                "sys/remount/status/" + move["migration_id"])), SECONDS, "the move ends")
            wait_until(lambda: parent.status("auth/token/lookup-self") == 403, 20, "the token ends")
            tokens.append(Client(server.port).login("moved/login", **login))
            return [*(t.status("auth/token/lookup-self") for t in tokens),
                    server.read("sys/auth/moved")["accessor"] == accessor]

        self.assertEqual(*map(outcome, self.servers))

    def share_key(self, maker, taker, name, settings):
        more = dict(context=b64("c")) if settings.get("derived") else {}
        key = maker.write("transit/keys/" + name, exportable=True, allow_plaintext_backup=True,
                          **settings)
        maker.write("transit/keys/%s/rotate" % name)
        taker.write("transit/restore", **maker.read("transit/backup/" + name))
        self.assertEqual(*(s.write("transit/hmac/" + name, input=b64("m")) for s in self.servers))
        if key["supports_encryption"]:
            made = [s.write("transit/encrypt/" + name, plaintext=b64("m"), key_version=1,
                            **more)["ciphertext"] for s in (maker, taker)]
            self.assertEqual(made[0] == made[1], "convergent_encryption" in settings)
            self.assertEqual(taker.write("transit/decrypt/" + name, ciphertext=made[0], **more),
                             dict(plaintext=b64("m")))
        for how in ({}, dict(marshaling_algorithm="jws", salt_length="hash"), dict(
                signature_algorithm="pkcs1v15", hash_algorithm="sha2-384"
        )) if key["supports_signing"] else ():
            signed = maker.write("transit/sign/" + name, input=b64("m"), **more, **how)
            for text in "mx":
                self.assertEqual(taker.write(
                    "transit/verify/" + name, input=b64(text), signature=signed["signature"],
                    **more, **how)["valid"], text == "m", how)

    def test_transit_keys_move_both_ways(self):
        ciphers = ("aes128-gcm96", "aes256-gcm96", "chacha20-poly1305")
        kinds = [dict(type=t) for t in (*ciphers, "ed25519", "ecdsa-p256", "ecdsa-p384",
                                        "ecdsa-p521", "rsa-2048", "rsa-3072")]
        kinds += [dict(type=t, derived=True) for t in (*ciphers, "ed25519")]
        kinds += [dict(type=t, derived=True, convergent_encryption=True) for t in ciphers]
        for server in self.servers:
            server.write("sys/mounts/transit", type="transit")
        for i, settings in enumerate(kinds + [dict(type="hmac", key_size=48)]):
            for way in (1, -1):
                with self.subTest(way=way, **settings):
                    self.share_key(*self.servers[::way], "k%d_%d" % (i, way + 1), settings)


class ImportTest(Case):
    COUNT = int(os.environ.get("SECRETS", "10000"))

    @staticmethod
    def path(i):
        return "secret/data/app/%d/%d" % (i % 100, i)

    def put(self, server, i):
        for version in range(3 if i % 100 == 0 else 1):
            server.write(self.path(i), data=dict(i=i, version=version + 1))

    def fill(self, theirs):
        self.put(theirs, 0)
        theirs.write("secret/delete/app/0/0", versions=[2])
        theirs.write("secret/metadata/app/0/0", custom_metadata=dict(team="red"), max_versions=5)
        for path, kind in (("mounts/team/old", "kv"), ("mounts/ssh", "ssh"),
                           ("mounts/transit", "transit"), ("auth/approle", "approle")):
            theirs.write("sys/" + path, type=kind)
        theirs.write("team/old/a%20b", k="v")
        theirs.write("sys/policy/app", policy=POLICY)
        theirs.write("auth/token/roles/ci", allowed_policies="app", period="1h")
        theirs.write("transit/keys/stays")
        theirs.write("transit/keys/moves", exportable=True, allow_plaintext_backup=True)

    def run_import(self, theirs, ours, *more):
        done = subprocess.run(
            [confman_bin(), "secret", "import", "--from-vault", theirs.url, "--output", "json",
             "--endpoint", ours.node.endpoint, "--user", "root:pw", *more],
            env=dict(VAULT_TOKEN=theirs.token), capture_output=True, text=True, check=False)
        self.assertEqual((done.returncode, done.stderr), (1, ""))
        return json.loads(done.stdout)

    def read_on(self, server, stop, reads):
        """A secret is absent until it has come, and then whole."""
        draw, come = random.Random(1), set()
        while not stop.wait(0.02):
            i, start = draw.randrange(self.COUNT), time.monotonic()
            status, answer = server.ask("GET", self.path(i))
            if status == 200:
                come.add(i)
                good = answer["data"]["data"] == dict(i=i, version=3 if i % 100 == 0 else 1)
            else:
                good = status == 404 and i not in come and isinstance(server, Confman)
            reads.append((good, time.monotonic() - start))

    def test_a_repeated_import_follows_vault(self) -> None:
        theirs, ours = self.start(Vault), self.start(Confman)
        self.fill(theirs)
        theirs.approle("app", policies="app")
        left = set(self.run_import(theirs, ours)["left_behind"])
        theirs.write("transit/keys/moves/rotate")
        theirs.write("sys/policy/app", policy=POLICY.replace(', "patch"', ""))
        theirs.write("auth/approle/role/app", token_ttl=77)
        theirs.write("secret/config", max_versions=7)
        sealed = theirs.write("transit/encrypt/moves", plaintext=b64("m"))["ciphertext"]
        for updated in 4, 0:
            done = self.run_import(theirs, ours)
            self.assertEqual(set(done["left_behind"]), left)
            self.assertEqual(sum(n["updated"] for n in done["imported"].values()), updated, done)
        self.assertEqual(ours.write("transit/decrypt/moves", ciphertext=sealed)["plaintext"],
                         b64("m"))
        ours.write("transit/keys/moves/config", min_decryption_version=2, deletion_allowed=True)
        self.assertIn("transit/keys/moves", self.run_import(theirs, ours)["left_behind"])
        ours.must("DELETE", "transit/keys/moves")
        self.assertIn("transit/keys/moves", self.run_import(theirs, ours)["left_behind"])
        self.assertEqual(ours.status("transit/keys/moves"), 404)

    def test_import_under_readers(self):
        theirs, ours = self.start(Vault), self.start(Confman)
        self.fill(theirs)
        role = theirs.approle("app", policies="app")
        sealed = theirs.write("transit/encrypt/moves", plaintext=b64("m"))["ciphertext"]
        revision = ours.native("POST", "/v3/auth/status")["header"]["revision"]
        planned = self.run_import(theirs, ours, "--dry-run")
        self.assertEqual(ours.native("POST", "/v3/auth/status")["header"]["revision"], revision)
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda i: self.put(theirs, i), range(1, self.COUNT)))
        planned["imported"]["secrets"]["created"] += self.COUNT - 1
        stop, reads, start = threading.Event(), [], time.monotonic()
        readers = [threading.Thread(target=self.read_on, args=(s, stop, reads))
                   for s in (theirs, ours)]
        self.addCleanup(stop.set)
        for reader in readers:
            reader.start()
        done = self.run_import(theirs, ours)
        self.assertTrue(all(reader.is_alive() for reader in readers))
        stop.set()
        print("%d secrets in %.1f s; %d reads meanwhile, the slowest %.0f ms" % (
            self.COUNT, time.monotonic() - start, len(reads), max(t for _, t in reads) * 1000))
        self.assertTrue(all(good for good, _ in reads))
        self.assertEqual(done, dict(planned, dry_run=False))
        self.assertEqual(done["imported"]["secrets"]["created"], self.COUNT + 1)
        self.assertEqual(sorted(done["left_behind"]), [
            "auth/approle/role/app/secret-id", "secret/app/0/0, version 2", "ssh/",
            "transit/keys/stays"], done)
        ours.write("auth/approle/role/app/custom-secret-id", secret_id=role["secret_id"])
        app = Client(ours.port).login("approle/login", **role)
        with ThreadPoolExecutor(8) as pool:
            self.assertTrue(all(pool.map(lambda i: app.read(self.path(i))["data"]["i"] == i,
                                         range(self.COUNT))))
        first = [s.read(self.path(0) + "?version=1") for s in (theirs, ours)]
        for one in first:
            one["metadata"]["created_time"] = one["metadata"]["created_time"][:19]
        self.assertEqual(*first)
        self.assertEqual(ours.read("team/old/a%20b"), dict(k="v"))
        self.assertEqual(ours.write("transit/decrypt/moves", ciphertext=sealed),
                         dict(plaintext=b64("m")))
