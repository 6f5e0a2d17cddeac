"""Runs the blocks of the manual that are marked `sh recipe`, on machines in network namespaces.

Clients use the three members of the production tutorial, with TLS and authentication. Servers that
a block starts run on a spare machine.
"""
import contextlib
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import time
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519

from lib import manual
from lib.hosts import Host, Network
from lib.isolated import isolated
from lib.issuer import jwk_of
from lib.node import ROOT, confman_only, wait_until

pytestmark = pytest.mark.cluster

SECONDS = 60
POLL_SECONDS = 0.1  # Each poll starts a process.
SETTINGS = ("bcrypt-cost=4", "listen-consul=0.0.0.0:8500", "vault-listen=0.0.0.0:8200",
            "listen-dns=0.0.0.0:8600", "managed-tls-hosts=vault.example")
SECURE = {r"(http://)?(localhost|127\.0\.0\.1)(?=:(2379|8500)/)": "https://host1"}
PROGRAM = """#!/bin/sh
env > started
[ "$2" != 8080 ] || exec python3 -m http.server 8080
"""
LONG_POLL = """: > etag
while sleep 1; do
    status=$(curl -m 70 --etag-compare etag --etag-save etag.new -o new -w '%{http_code}' "$url") &&
        [ "$status" = 200 ] && mv new loaded && mv etag.new etag
done
"""


def write(host: Host, name: str, text: str, mode: int = 0o600) -> None:
    path = host.home / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def bash(host: Host, script: str, **variables: str) -> str:
    return host.run("bash -e -o pipefail -c " + shlex.quote(script), **variables).stdout


def until(host: Host, line: str) -> None:
    def succeeds() -> bool:
        time.sleep(POLL_SECONDS)
        return host.run(line, None).returncode == 0
    wait_until(succeeds, SECONDS, line)


@contextlib.contextmanager
def background(host: Host, script: str) -> Iterator[None]:
    """The output goes to the file `output`. Leaving kills the script's processes."""
    with open(host.home / "output", "wb") as output:
        process = subprocess.Popen(
            host.inside("exec unshare --pid --kill-child bash -c " + shlex.quote(script + "\n:")),
            env=host.env, stdin=subprocess.DEVNULL, stdout=output, stderr=output,
            start_new_session=True)
    try:
        yield
    except Exception as e:
        e.add_note((host.home / "output").read_text()[-2000:])
        raise
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextlib.contextmanager
def server(host: Host, line: str) -> Iterator[None]:
    """Leaving stops the server and deletes its data."""
    try:
        host.start("env " + line)
        yield
    finally:
        host.stop(signal.SIGKILL)
        host.run("rm -rf data /var/lib/confman")


@confman_only
@pytest.mark.soak
class Recipes(unittest.TestCase):
    @isolated
    def test_by_the_manual(self) -> None:
        self.set_up()
        for step in (self.configs, self.documents, self.programs, self.sinks, self.services,
                     self.agent, self.contexts, self.project, self.two_teams, self.servers,
                     self.as_vault, self.shares, self.from_consul, self.from_etcd, self.repairs,
                     self.by_hand):
            step()
        self.assertEqual(self.not_run, set())

    def block(self, page: str, word: str, changes: dict[str, str] | None = None) -> str:
        """The page's first recipe with the word. `changes` maps patterns to their replacements.
        Folders that the machines share are moved to the home directory."""
        script = next(text for name, text in self.recipes if name == page + ".md" and word in text)
        self.not_run.discard((page + ".md", script))
        common = {r" /(etc|mnt|tmp|var/cache)/": r" $HOME/\1/", r" \.\.\.(?=\s)": ""}
        for pattern, replacement in (common | (changes or {})).items():
            script = re.sub(pattern, replacement, script)
        return script

    def follow(self, page: str, word: str, changes: dict[str, str] | None = None,
               **variables: str) -> str:
        return bash(self.one, self.block(page, word, SECURE | (changes or {})), **variables)

    def key_for(self, role: str) -> str:
        return bash(self.one, "confman service-account set for-{0} --roles {0} >&2\n"
                    "confman service-account key add for-{0}".format(role)).strip()

    def set_up(self) -> None:
        self.recipes = list(manual.recipes())
        self.not_run = set(self.recipes)
        network = self.enterContext(Network("host1", "host2", "host3", "host4"))
        *self.members, self.spare = network.hosts
        self.one, self.bin = self.members[0], network.bin
        for host in network.hosts:
            host.env["no_proxy"] = "*"
            host.run("printf '10.0.0.1 vault.example cache\\n10.0.0.4 consul\\n' >> /etc/hosts")
            write(host, "root.password", "root-pw\n")
        command = "init --uses 2 --root-password-file root.password --json"
        for host in self.members:
            printed = bash(host, "confman %s --advertise %s --set %s" % (
                command, host.name, " --set ".join(SETTINGS)))
            if host is self.one:
                command = "join " + json.loads(printed)["token"]
            host.systemctl("start confman")
        bash(self.one, "confman login --password-file root.password; confman ca export ca.pem")
        write(self.spare, "etc/confman/ca.pem", (self.one.home / "ca.pem").read_text())
        self.root_key = self.key_for("root")
        write(self.one, ".curlrc", "silent\nshow-error\nfail\ncacert ca.pem\n"
              "oauth2-bearer %s\n" % self.root_key)

    # ---- the steps ----

    def configs(self) -> None:
        bash(self.one, "confman environment set prod")
        write(self.one, "app.yaml", "timeout: 30\nold/a: 1\n")
        self.assertIn("app/timeout", bash(
            self.one, "confman import app.yaml --below app/ -e prod --dry-run"))
        bash(self.one, "for e in default prod; do confman import app.yaml --below app/ -e $e; done")
        self.assertIn("would delete", bash(self.one, "confman del --prefix app/old/ --dry-run"))
        bash(self.one, "confman timeline --around 03:12 --prefix payments/")
        for scope in "--kinds environments,configs,flags", "app/ -e prod":
            bash(self.one, "rm -rf config; confman export --dir config " + scope)
        self.follow("configs/directory", "role grant", {"shop/": "app/"})
        bash(self.one, "confman config set app/extra 1 -e prod && rm -r config && "
                       "confman export --dir config app/ -e prod && "
                       "confman config set app/extra 2 -e prod")
        self.one.run("confman plan config --markdown", 4, CONFMAN_TOKEN=self.key_for("review"))
        bash(self.one, "confman apply config", CONFMAN_TOKEN=self.key_for("deploy"))
        write(self.one, "config-repo/shop.yml", "limit: 1\n")
        self.assertIn("shop/limit", self.follow("migrate/spring", "git", {"git clone.*": ""}))

    def documents(self) -> None:
        url = "'https://host1:2379/v1/document?prefix=app/&environment=prod&format=yaml%s'"
        self.assertIn("timeout: 30", bash(self.one, "curl " + url % ""))
        bash(self.one, "confman config document app/ -e prod --format yaml > app.yaml")
        with background(self.one, "url=%s\n%s" % (url % "&wait_ms=60000", LONG_POLL)):
            until(self.one, "test -e loaded")
            self.one.stop()
            self.one.systemctl("start confman")
            bash(self.one, "confman login --password-file root.password\n"
                 "confman config set app/timeout 31 -e prod --type number")
            until(self.one, "grep 31 loaded")
        with background(self.one, "curl -N 'https://host2:2379/v1/subscribe?key=a&client=c'"):
            until(self.one, "grep subscribed output")
            events = (self.one.home / "output").read_text()
            self.follow("configs/push", "ack", {
                "42": re.findall(r'"revision":(\d+)', events)[0],
                r"8e9e\w+": re.findall(r'"stream":"(\w+)', events)[0]})

    def programs(self) -> None:
        write(self.one, "server", PROGRAM, 0o700)
        bash(self.one, "mkdir -p var/cache/app mnt/keys; confman secret put app/db password=kept\n"
             "confman config set app/password '${secret:secret/app/db#password}'")
        for word in "--port 80", "--spread", "--cache-key-file":
            self.follow("configs/run", word)
        self.follow("configs/run", "--cache-key-file", {".*urandom.*": "rm started"},
                    CONFMAN_ENDPOINT="127.0.0.1:1", CONFMAN_TIMEOUT="100ms")
        bash(self.one, "grep PASSWORD=kept started")
        with background(self.one, "for e in default prod; do confman run --prefix app/ -e $e "
                        "--client in-$e --token %s -- sleep 600 & done; wait" % self.root_key):
            for environment in "default", "prod":
                until(self.one, "confman deliveries --state running | grep in-" + environment)
            start, status = self.block("configs/rollouts", "rollout status",
                                       {"timeout": "app/timeout"}).splitlines()
            first = bash(self.one, start).split(":")[0]
            bash(self.one, status.replace("4", first))
            second = self.follow("configs/rollouts", "--reporters", {
                "timeout 60 -e prod": "app/timeout 60", "shop--prod": "for-root"}).split(":")[0]
            bash(self.one, "confman rollout abort %s; confman rollout abort %s" % (first, second))

    def sinks(self) -> None:
        self.follow("configs/sinks", "role grant")
        write(self.one, "reports.yaml", "to: redis://127.0.0.1:6379/1\nenvironments: [prod]\n")
        with background(self.one, "redis-server --protected-mode no"):
            until(self.one, "redis-cli set settings:colour red | grep OK")
            self.follow("migrate/import", "import redis")
            self.follow("configs/sinks", "sink run")
            key = self.key_for("reports")
            bash(self.one, "confman sink run reports --file reports.yaml --until-caught-up",
                 CONFMAN_TOKEN=key)
            self.follow("configs/sinks", "verify reports", {"\n": " --file reports.yaml"},
                        CONFMAN_TOKEN=key)

    def services(self) -> None:
        page = "services/discovery"
        self.follow(page, "role grant")
        as_web = "CONFMAN_TOKEN=%s " % self.key_for("web")
        self.assertIn("give --prefix", self.one.run(as_web + "confman run -- true", 2).stderr)
        with background(self.one, as_web + self.block(page, "confman run")):
            until(self.one, "confman service list web | grep passing")
            # The machine's own name resolves to 127.0.1.1, which must not be published.
            self.assertIn("10.0.0.1:8080", self.follow(page, "service list"))
            self.follow(page, "service explain")
        register, heartbeat = self.block(page, "/v1/register", SECURE).splitlines()
        instance = json.loads(bash(self.one, register))["instance_id"]
        bash(self.one, heartbeat.replace("default/web/...", instance))
        with background(self.one, self.block(page, "topic=services", SECURE)):
            until(self.one, "grep 'event: services' output")
        write(self.one, "release.json", json.dumps([
            {"key": "web/pool", "value": 40},
            {"kind": "flag", "key": "new-ui", "value": {"percentage": 10}},
            {"kind": "register", "service": "web", "host": "10.0.0.7", "port": 8080},
            {"kind": "maintenance", "instance_id": instance, "on": True}]))
        bash(self.one, "confman apply release.json --change-log 'release 7'")
        self.follow("services/proxies", "traefik")
        token = bash(self.one, "{ confman mesh init; confman secret put web/db k=v; } >&2\n"
                     "mkdir /var/lib/web; confman mesh admit web").strip()
        self.follow("services/mesh", "--exec", {"'nginx.*": "true --once"},
                    CONFMAN_MESH_JOIN=token)
        self.follow("services/mesh", "secret get", {"DIR": "/var/lib/web/mesh"})
        bash(self.one, "confman audit --by mesh:default/web --json | grep secret_read")

    def agent(self) -> None:
        page = "services/agent"
        self.follow(page, "role grant")
        shutil.copy(self.one.home / "agent.token", self.spare.home / "etc/confman")
        write(self.spare, "etc/consul.d/db.hcl", 'service {\n name = "db"\n}\n')
        bash(self.spare, self.block(page, "--validate"))
        with server(self.spare, self.block(page, "--servers", {"\n": " --node-name web-7"})):
            until(self.one, "confman service list db | grep web-7")
        bash(self.one, """curl -X PUT https://host1:8500/v1/catalog/deregister \\
             -d '{"Node": "web-7"}'""")
        self.assertEqual(json.loads(bash(
            self.one, "curl 'https://host1:2379/v1/services/db?health=any'")), [])
        self.follow("migrate/consul", "grant-role", {"consul-HASH": "for-web"})
        bash(self.spare, "openssl req -x509 -newkey ed25519 -nodes -subj /CN=agent -out agent.pem "
             "-keyout agent-key.pem -addext subjectAltName=IP:10.0.0.4")
        with server(self.spare, self.block(page, "--listen-https", {
                "172.17.0.1": "10.0.0.4", "\n": " --cacert etc/confman/ca.pem "
                "--token-file etc/confman/agent.token"})):
            bash(self.spare, "curl -f --cacert agent.pem --oauth2-bearer $KEY "
                 "https://10.0.0.4:8501/v1/status/leader", KEY=self.root_key)

    def contexts(self) -> None:
        self.follow("secrets/secrets", "role grant")
        bash(self.one, "confman user add ann --new-password-file root.password\n"
             "confman user grant-role ann dev; confman config set app/port 80")
        ann = dict(CONFMAN_CONTEXTS="contexts", CONFMAN_PASSWORD_FILE="root.password")
        bash(self.one, "confman context add staging --endpoint host2:2379 --cacert ca.pem "
             "--user root", **ann)
        self.follow("operate/login", "context add", None, **ann)
        bash(self.one, "confman context list; confman context show prod\n"
             "confman context unset; confman context delete prod\n"
             "confman login --user ann --context staging", **ann)
        self.follow("operate/login", "whoami", {
            "passwd": "passwd --new-password-file agent.token"},
            CONFMAN_CONTEXT="staging", **ann)
        self.follow("migrate/vault", "approle put")

    def project(self) -> None:
        key = bash(self.one, "rm -rf config; confman config set depot/a first -e prod >&2\n"
                   "confman project create depot --review prod >&2\n"
                   "confman project key add depot --ci").strip()
        approve = ("id=$(confman draft list --json | grep -o '\"id\": *[0-9]*' | tr -dc 0-9)\n"
                   "CONFMAN_TOKEN=%s confman draft approve $id\n" % self.root_key)
        bash(self.one, "confman export --dir config --project depot; confman apply config",
             CONFMAN_TOKEN=key)
        self.follow("configs/directory", "--draft", {
            "confman draft publish 12": approve + "confman draft publish $id",
            "(?=confman apply config --draft)": "sed -i s/first/next/ $(grep -rl first config)\n"},
            CONFMAN_TOKEN=key)
        self.assertEqual(bash(self.one, "confman config get depot/a -e prod"), "next\n")
        bash(self.one, "confman project create store --environments prod\n"
             "confman config set store/a saved -e prod; confman snapshot save backup.snap\n"
             "confman config set store/a mistaken -e prod")
        self.assertIn("saved", self.follow("operate/backup", "project rollback", {"shop": "store"}))

    def two_teams(self) -> None:
        """The other steps use the same names, so shop is called mall, and ann is called ann2."""
        page = "start/two-teams"
        names = {r"\bshop\b": "mall", r"\b(ann|bob|cyd|dan|eve|fay)\b": r"\g<1>2"}
        key: Any = ed25519.Ed25519PrivateKey.generate()
        write(self.one, "keys.json", json.dumps(dict(keys=[jwk_of("one", key)])))
        write(self.one, "job.token", jwt.encode(
            dict(iss="https://token.actions.githubusercontent.com", aud="confman/mall",
                 sub="repo:acme/mall:pull_request", exp=int(time.time()) + 600),
            key, "EdDSA", headers=dict(kid="one")))
        bash(self.one, "for user in ann bob cyd dan eve fay; do\n"
             "echo pw | confman user add ${user}2 --new-password-file -; done")

        def person(name: str) -> dict[str, str]:
            return dict(CONFMAN_USER=name + "2:pw",
                        CONFMAN_PROJECT="billing" if name == "dan" else "mall")

        def types(name: str, word: str) -> str:
            return self.follow(page, word, names, **person(name))

        def workers() -> str:
            return bash(self.one, "confman config get workers -e prod", **person("bob")).strip()
        self.follow(page, "issuer add", names | {r"content\.com": r"\g<0> --keys-file keys.json"})
        types("ann", "add bob")
        write(self.one, "chat.url", "https://host1:2379/hook\n")
        bash(self.one, "confman settings set notify-allow=host1:2379")
        types("ann", "notify add")
        bash(self.one, "confman project notify remove webhook", **person("ann"))
        bash(self.one, "confman settings unset notify-allow")
        types("dan", "project share")
        types("bob", "signing-key")
        self.assertRegex(self.follow(page, "pr-412", names, CONFMAN_TOKEN_FILE="job.token",
                                     CONFMAN_PROJECT="mall"), r"\nEUR\n[0-9a-f]{32}\n")
        for host in self.members[1:]:
            write(host, "prod.key", (self.one.home / "prod.key").read_text())
        cron = self.block(page, "nightly")
        with ThreadPoolExecutor(3) as pool:
            printed = "".join(pool.map(lambda host: bash(host, cron), self.members))
        self.assertEqual(printed.count("backing up"), 1)
        for value in (8, 0):
            bash(self.one, "confman config set workers %d -e prod --draft" % value, **person("bob"))
            bash(self.one, "id=$(confman draft list --state open | cut -f1)\n"
                 "confman draft approve $id; confman draft publish $id", **person("fay"))
        self.assertEqual(workers(), "0")
        types("cyd", "--emergency")
        self.assertEqual(workers(), "8")
        self.assertIn("checkout is down", types("fay", "unreviewed"))
        self.assertEqual(bash(self.one, "confman draft list --state unreviewed", **person("fay")),
                         "")
        types("fay", "add eve")
        self.assertIn("checkout is down", types("eve", "who-can"))
        self.assertIn("cmk_mall--prod", types("fay", "remove ann"))
        self.assertNotEqual(self.one.run("confman config get workers", None,
                                         CONFMAN_TOKEN_FILE="prod.key").returncode, 0)

    def servers(self) -> None:
        for page, word in (("operate/operations", "--listen"), ("operate/clusters", "--heartbeat"),
                           ("services/dns", "--listen-dns"), ("services/dns", "--dns-recursors"),
                           ("migrate/consul", "--consul-config-prefix")):
            with server(self.spare, self.block(page, word)):
                pass
        # A single server that advertises localhost keeps it, whatever its peer address is.
        with server(self.spare, "confman etcd --data-dir data --listen-peer-urls {0} "
                    "--initial-advertise-peer-urls {0} --initial-cluster default={0}"
                    .format("http://10.0.0.4:2380")):
            self.assertIn("/127.0.0.1/", bash(
                self.spare, self.block("services/discovery", "/v1/register").splitlines()[0]))
        with background(self.spare, "mkdir tmp; " + self.block("operate/clusters", "cluster up")):
            until(self.spare, "confman put k v --endpoint 127.0.0.1:2383")
        until(self.spare, "! ss -Hltn | grep .")

    def as_vault(self) -> None:
        """The cluster is the Vault of a server on the spare machine."""
        page, ca = "secrets/seal", "etc/confman/ca.pem"
        bash(self.one, "curl -X POST https://host1:8200/v1/transit/keys/confman\n"
             "confman secret put app key=outside")
        self.follow(page, "role add")
        write(self.spare, "etc/confman/transit-token", self.key_for("seals"))
        start, rewrap = self.block(page, "--seal-transit").splitlines()
        with server(self.spare, "%s --seal-transit-ca-file %s" % (start, ca)):
            until(self.spare, "confman secret put own k=v")
            bash(self.spare, rewrap)
            bash(self.spare, self.block("migrate/vault", "--from-vault", {
                r"=\.\.\.": "=" + self.root_key, r"(?m)(confman .*)$": r"\1 || test $? = 1"})
                + "confman secret get app/db | grep kept", VAULT_CACERT=ca)
        write(self.spare, "token", self.root_key)
        start, rest = self.block("configs/values", "vault", {"/run/vault/": ""}).split("\n", 1)
        with server(self.spare, "%s --reference-vault-ca-file %s" % (start, ca)):
            bash(self.spare, "confman role add app\n" + rest
                 + "curl 'localhost:2379/v1/config/app/key?resolve=true' | grep outside")

    def shares(self) -> None:
        page, host = "secrets/seal", self.spare
        text = pathlib.Path(ROOT, "docs", page + ".md").read_text(encoding="utf-8")
        kms = re.findall(r"#!/bin/sh.*?esac\n", text, re.S)[0]
        write(host, "kms", kms.replace("/etc/confman", str(host.home)), 0o700)
        make_key, start = self.block(page, "urandom").splitlines()
        bash(host, make_key + "\nopenssl genrsa -out kms.pem")
        self.assertNotEqual(host.run(make_key, None).returncode, 0)
        host.start(start)
        bash(host, "confman secret put db k=v")
        host.stop()
        with server(host, start + " --seal-command $HOME/kms"):
            bash(host, self.block(page, "migrate kms") + "confman secret get db")
        unseal = {r"(confman seal unseal[^#]*).*":
                  r"for s in $SHARES; do echo $s | \1 --share-file -; done",
                  "(host2|eu1):2379": "127.0.0.1:2379", "us1:2379": "127.0.0.1:3379"}
        with server(host, "confman server"), \
                background(host, "confman server --data-dir us --listen 127.0.0.1:3379"):
            init, rest = self.block(page, "seal init", unseal).split("\n", 1)
            keys = " ".join(json.loads(bash(host, init.split("#")[0] + "--json"))["keys"][:3])
            until(host, "confman put k v --endpoint 127.0.0.1:3379")
            bash(host, self.block(page, "seal export", unseal) + rest, SHARES=keys)

    def from_consul(self) -> None:
        start = self.block("migrate/consul", "--listen-consul", {"127.0.0.1": "0.0.0.0"})
        with server(self.spare, "CONFMAN_ALLOW_INSECURE_LISTEN=true " + start):
            bash(self.spare, "curl -fX PUT 127.0.0.1:8500/v1/kv/app/size -d 1")
            self.assertIn("size", self.follow("migrate/import", "--source-prefix app/"))
            write(self.one, "management.token", "token\n")
            self.follow("migrate/import", "--to", {"\n": " --only keys"})
            page = "migrate/consul"
            self.follow(page, "--only acls", {"acls,": ""})
            self.follow(page, "--replace")
            bash(self.spare, """curl -fX PUT 127.0.0.1:8500/v1/catalog/register \\
                 -d '{"Node": "old", "Address": "10.0.0.9", "Service": {"Service": "legacy"}}'""")
            with background(self.one, self.block(page, "host2:8500")):
                until(self.one, "confman service list legacy | grep 10.0.0.9")
            self.follow(page, "--remove")
            bash(self.one, "confman service list legacy | grep 10.0.0.9")

    def from_etcd(self) -> None:
        page, host, here = "migrate/etcd", self.spare, {r"10\.0\.0\.1:": "10.0.0.4:"}
        running, *stopped = ("confman import etcd --data-dir /var/lib/confman --from-" + source
                             for source in ("endpoint 10.0.0.4:2379", "snapshot backup.db",
                                            "data-dir /var/lib/etcd"))
        with server(host, "etcd --data-dir /var/lib/etcd --heartbeat-interval 10 "
                    "--election-timeout 100 --listen-client-urls http://0.0.0.0:2379 "
                    "--advertise-client-urls http://host4:2379"):
            bash(host, "etcdctl put moved yes; etcdctl snapshot save backup.db; " + running)
            mirror, cut_over = self.block(page, "mirror", here).splitlines()
            with background(self.one, mirror):
                until(self.one, "confman get moved | grep yes")
            bash(self.one, cut_over)
            host.stop(signal.SIGKILL)
        for line in (self.block(page, "import etcd", {"cluster.db": "backup.db"}),
                     self.block(page, "restore", {"backup.snap": "backup.db"}),
                     *stopped):
            bash(host, "rm -rf /var/lib/confman; " + line)
        start, link = self.block(page, "ln -s", {"/usr/local/bin": str(self.bin),
                                                 "/usr/bin": str(self.bin)}).splitlines()
        with server(host, start):
            bash(host, "etcdctl get moved | grep yes; " + link)

    def repairs(self) -> None:
        for page in "operate/clusters", "operate/upgrading":
            self.follow(page, "cluster restart", {" -- ": " --dry-run -- "})
        self.follow("operate/upgrading", "cluster finalize")
        revision = json.loads(bash(self.one, "confman status --json"))["revision"]
        bash(self.one, "confman del confman/seal --force")
        self.follow("runbooks/sealed", "root-key", {"41": str(revision)})
        bash(self.one, "confman secret get app/db")
        self.follow("migrate/spring", "guard set")
        self.one.run("confman config set shop/limit 2", 1)

    def by_hand(self) -> None:
        """Replaces the cluster."""
        for host in self.members:
            host.stop(signal.SIGKILL)
            host.run("rm -rf /var/lib/confman .config")
        bash(self.one, "\n".join(manual.commands("operate/network.md", "Make certificates", "req")))
        with contextlib.ExitStack() as servers:
            for i, host in enumerate(self.members, 1):
                servers.enter_context(background(host, "cd %s; %s" % (self.one.home, self.block(
                    "operate/clusters", "--initial-cluster",
                    {"n1(?!=)": "n%d" % i, "1:2379": "%d:2379" % i}))))
            status = self.block("operate/network", "confman status")
            until(self.one, "test $(%s | grep -c state=up) = 3"
                  % status.strip().replace("status", "member list"))
            bash(self.one, status)
            self.follow("operate/clusters", "member list", CONFMAN_ENDPOINT="10.0.0.1:2379",
                        CONFMAN_CACERT="ca.pem", CONFMAN_CERT="ann.pem", CONFMAN_KEY="ann.key")
        for host in self.members:
            until(host, "! ss -Hltn | grep . && rm -r /var/lib/confman")
        with server(self.one, self.block("migrate/etcd", "$PKI", {
                r"\$PKI/": "", r"(server|peer)\.": "n1.", r"\.crt": ".pem"})):
            pass
        with contextlib.ExitStack() as servers:
            for i, host in enumerate(self.members):
                host.run("ip address add 10.0.1.1%d/24 dev eth0" % i)
                servers.enter_context(background(host, self.block("migrate/etcd", "infra2", {
                    "name infra0": "name infra%d" % i,
                    " http://10.0.1.10": " http://10.0.1.1%d" % i})))
            until(self.one, "confman config set k v")
