"""The Helm chart and the compose file. `make conformance` calls it, as root.

Helm installs the chart on a real kube-apiserver, and the StatefulSet controller creates the pods.
There is no kubelet or container runtime: each container's command line runs as its user in its own
network and mount namespaces, with a read-only root, the same files and modes, and a new address at
every start. Nothing is reachable from outside this program's network namespace.
"""
import base64
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import unittest
import urllib.request

import dns.message
import dns.query
import yaml

from lib import wan
from lib.control_plane import ControlPlane, program
from lib.dns_client import addresses
from lib.node import ROOT, Node, confman_bin, wait_until
from lib.s3 import S3
from lib.sync import endpoint_slice

CHART = os.path.join(ROOT, "contrib/helm/confman")
DOMAIN = "confman-members.confman.svc.cluster.local"
PODS = "/api/v1/namespaces/confman/pods"
SECONDS = 120
USER = 65532
GATEWAY = "10.88.0.1"
SERVICE = "confman.confman.svc"
EXTERNAL_SECRETS = os.path.join(ROOT, "build/external-secrets")
VAULT = os.environ.get("CONFMAN_PEERS", os.path.join(ROOT, "build/peers")) + "/vault/bin"


def run(*command, **options):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True,
                          check=False, **options)
    assert done.returncode == 0, "%s\n%s%s" % (command, done.stdout, done.stderr)
    return done.stdout


def give_to_group(path, mode, group=USER):
    os.chown(path, 0, group)
    os.chmod(path, mode)


def manual_block(text):
    """The block of the manual's page that contains this text."""
    page = pathlib.Path(ROOT, "docs/operate/containers.md").read_text(encoding="utf-8")
    block, = (b for b in re.findall(r"^```\w[^\n]*\n(.*?)^```$", page, re.M | re.S) if text in b)
    return block


class Container:
    """One start of a container. `mounts` maps paths inside it to (source, writable)."""

    def __init__(self, host, name, args, env, mounts):
        self.host, self.name, self.mounts = host, name, mounts
        self.env = dict(env, PATH="/image:/usr/sbin:/usr/bin")
        self.log = host.folder / (name + ".log")
        self.network = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec cat"],
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.network.stdout.readline()
        self.address = host.connect(self.network.pid)
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command(["confman", *args]), env=self.env,
                                            stdout=log, stderr=log)

    def command(self, words):
        root = self.host.root
        mounts = {"/usr": ("/usr", False), **self.mounts}
        lines = ["set -e", "mount --bind -o ro %s %s" % (root, root),
                 "mount -t proc proc %s/proc" % root, "mount --rbind /dev %s/dev" % root]
        for inside, (source, writable) in mounts.items():
            target = root / inside[1:]
            (target if os.path.isdir(source) else target.parent).mkdir(parents=True, exist_ok=True)
            if not target.exists():
                target.touch()
            lines.append("mount --bind -o %s %s %s" % ("rw" if writable else "ro", source, target))
        lines.append("exec chroot --userspec %d:%d --groups %d %s %s" % (
            *[self.host.user] * 3, root, shlex.join(words)))
        return ["nsenter", "-t", str(self.network.pid), "--net", "unshare", "--mount", "sh", "-c",
                "\n".join(lines)]

    def execute(self, *words, stdin=""):
        return subprocess.run(self.command(words), env=self.env, capture_output=True, text=True,
                              input=stdin, check=False)

    def probe(self, port, path):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open("http://%s:%d%s" % (self.address, port, path), timeout=5):
                return True
        except OSError:
            return False

    def wait(self, condition, what):
        def running():
            assert self.process.poll() is None, "%s has exited" % self.name
            return condition()
        try:
            wait_until(running, SECONDS, "%s: %s" % (self.name, what))
        except AssertionError as e:
            raise AssertionError("%s\n%s" % (e, self.log.read_text()[-4000:])) from None

    def kill(self):
        for process in (self.process, self.network):
            with process:
                process.kill()


class Host:
    """The image's root directory, a bridge, and the names of the containers."""

    def __init__(self, *certificate_names):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="confman-containers-"))
        self.root, self.secrets = self.folder / "root", self.folder / "secrets"
        self.containers, self.connected, self.user = {}, 1, USER
        for name in ("etc", "proc", "dev", "image"):
            (self.root / name).mkdir(parents=True)
        for name in ("bin", "lib", "lib64"):
            (self.root / name).symlink_to("usr/" + name)
        shutil.copy(confman_bin(), self.root / "image/confman")
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        (self.root / "etc/hosts").touch()
        run(os.path.join(ROOT, "contrib/make-secrets"), self.secrets, *certificate_names)
        self.password = (self.secrets / "root-password").read_text().strip()
        run("ip", "-batch", "-", input="link add pods type bridge\nlink set pods up\n"
            "address add 10.88.0.1/24 dev pods\n")

    def connect(self, pid):
        self.connected += 1
        device, address = "veth%d" % pid, "10.88.0.%d" % self.connected
        run("ip", "-batch", "-", input="link add %s type veth peer name eth0 netns %d\n"
            "link set %s master pods up\n" % (device, pid, device))
        run("nsenter", "-t", pid, "--net", "ip", "-batch", "-",
            input="link set lo up\nlink set eth0 up\naddress add %s/24 dev eth0\n" % address)
        return address

    def start(self, name, args, env, mounts):
        """The name resolves only after the container has started."""
        container = self.containers[name] = Container(self, name, args, env, mounts)
        container.wait(container.log.read_text, "it starts")
        names = [("127.0.0.1", "localhost"), (GATEWAY, "kubernetes.default.svc"),
                 (next(iter(self.containers.values())).address, SERVICE),
                 *((c.address, n) for n, c in self.containers.items())]
        (self.root / "etc/hosts").write_text("".join("%s %s\n" % pair for pair in names))
        return container

    def volume(self, name):
        path = self.folder / "volumes" / name
        if not path.exists():
            (path / "lost+found").mkdir(0o700, parents=True)
            give_to_group(path, 0o2775, self.user)
        return path

    def secret_volume(self, name, files, mode):
        path = self.folder / name
        if not path.exists():
            (path / "..2026").mkdir(parents=True)
            (path / "..data").symlink_to("..2026")
            for file in files:
                give_to_group(shutil.copy(self.secrets / file, path / "..2026"), mode, self.user)
                (path / file).symlink_to("..data/" + file)
        return path

    def close(self):
        for container in self.containers.values():
            container.kill()
        run("ip", "link", "delete", "pods")
        shutil.rmtree(self.folder)


class Deployment(unittest.TestCase):
    """What both kinds of deployment have to survive."""
    client_options = ()

    def confman(self, container, *words):
        done = container.execute("confman", *words, "--user", "root:" + self.host.password,
                                 "--timeout", "30s", *self.client_options)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def members(self, container):
        listed = json.loads(self.confman(container, "member", "list", "--output", "json"))
        return {m["name"]: m.get("id") or m["ID"] for m in listed["members"]}

    def survive(self, names, start, wait_ready):
        first, second, third = (start(name) for name in names)
        wait_ready(first, second, third)
        anonymous = first.execute("confman", "config", "get", "a", *self.client_options)
        self.assertRegex(anonymous.stderr, "log in|authenticat")
        self.confman(first, "secret", "put", "db", "password=kept")
        before = self.members(first)
        for container in (first, second, third):
            self.assertNotRegex(container.log.read_text(), "check the settings|level=error")

        second.kill()  # It comes back with its volume, at another address.
        second = start(names[1])
        wait_ready(second)
        self.assertEqual(self.members(second), before)

        first.kill()
        shutil.rmtree(self.host.volume(names[0]))
        first = start(names[0])
        wait_ready(first)
        after = self.members(first)
        self.assertEqual(sorted(after), names)
        self.assertEqual([n for n in names if before[n] != after[n]], names[:1])
        self.assertIn("kept", self.confman(first, "secret", "get", "db"))
        first.wait(lambda: any(self.host.folder.glob("volumes/*/backups/*.snap")), "a backup")
        return first


class HelmTest(Deployment):
    def setUp(self):
        store = Node(kind="confman")
        self.addCleanup(store.close)
        self.host = Host("*." + DOMAIN, SERVICE)
        self.addCleanup(self.host.close)
        self.plane = ControlPlane([store.start().endpoint],
                                  "statefulset,deployment,replicaset,serviceaccount,disruption",
                                  GATEWAY, 443)
        self.addCleanup(self.plane.close)
        self.plane.ask("/api/v1/namespaces", {"metadata": {
            "name": "confman", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})

    def helm(self, *settings, values=None):
        command = [program("helm"), "upgrade", "--install", "confman", CHART, "-n", "confman",
                   "--kubeconfig", self.plane.path("config"), "--set", "image.repository=confman",
                   *(("--values", "-") if values else ("--set", "tls.clientCertificates=true"))]
        return subprocess.run(command + ["--set=" + s for s in settings], capture_output=True,
                              text=True, check=False, input=json.dumps(values),
                              env=dict(os.environ, HOME=str(self.host.folder)))

    def secret(self, name):
        data = self.plane.ask("/api/v1/namespaces/confman/secrets/" + name)["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def put_secret(self, name, **data):
        self.plane.ask("/api/v1/namespaces/confman/secrets",
                       {"metadata": {"name": name}, "stringData": data})

    def volumes(self, name, spec):
        files = {"confman-tls": ("tls.crt", "tls.key", "ca.crt"),
                 "confman-credentials": ("seal.key", "root-password")}
        sources = {"data": self.host.volume(name)}
        for volume in spec["volumes"]:
            folder = "%s-%s" % (name, volume["name"])
            if secret := volume.get("secret"):
                chosen = [item["key"] for item in secret.get("items", [])]
                sources[volume["name"]] = self.host.secret_volume(
                    folder, chosen or files[secret["secretName"]], secret["defaultMode"])
            elif "projected" in volume:  # The API server has added the account's token.
                path = sources[volume["name"]] = self.host.folder / folder
                path.mkdir(exist_ok=True)
                (path / "token").write_text(self.plane.token("confman", spec["serviceAccountName"]))
                shutil.copyfile(self.plane.path("apiserver.crt"), path / "ca.crt")
        return sources

    def start(self, name):
        self.plane.wait("pod " + name, lambda: self.plane.ask("%s/%s" % (PODS, name)))
        spec = self.plane.ask("%s/%s" % (PODS, name))["spec"]
        self.container, = spec["containers"]
        self.assertEqual({spec["securityContext"].get(k) for k in
                          ("runAsUser", "runAsGroup", "fsGroup")},
                         {USER if self.host.user == USER else None})
        sources = self.volumes(name, spec)
        env = {"KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": "443"}

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda m: env[m[1]], text)
        for source in self.container.get("envFrom", []):
            env.update(self.secret(source["secretRef"]["name"]))
        for variable in self.container["env"]:
            ref = variable.get("valueFrom", {}).get("secretKeyRef")
            env[variable["name"]] = (self.secret(ref["name"])[ref["key"]] if ref else
                                     expand(variable.get("value", name)))
        return self.host.start(
            "%s.%s.confman.svc.cluster.local" % (spec["hostname"], spec["subdomain"])
            if "subdomain" in spec else name,
            [expand(word) for word in self.container["args"]], env,
            {m["mountPath"]: (sources[m["name"]], not m.get("readOnly"))
             for m in self.container["volumeMounts"]})

    def wait_ready(self, *containers):
        ports = {p["name"]: p["containerPort"] for p in self.container["ports"]}
        for c in containers:
            for kind in ("startupProbe", "readinessProbe", "livenessProbe"):
                get = self.container[kind]["httpGet"]
                c.wait(lambda c=c, get=get: c.probe(ports[get["port"]], get["path"]), kind)

    def test_workload_identity(self):
        installed = self.helm("serviceAccountName=kms", "podLabels.team=shop",
                              r"podLabels.app\.kubernetes\.io/name=other")
        self.assertEqual(installed.returncode, 0, installed.stderr)
        members = self.plane.ask("/apis/apps/v1/namespaces/confman/statefulsets/confman")
        pod = members["spec"]["template"]
        labels = pod["metadata"]["labels"]
        self.assertEqual(pod["spec"]["serviceAccountName"], "kms")
        self.assertEqual((labels["team"], labels["app.kubernetes.io/name"]), ("shop", "confman"))

    def test_the_values_of_an_earlier_chart(self):
        """After --reuse-values, the later values are missing."""
        later = "vault consul dns service sync serviceAccount env envFrom podSecurityContext " \
            "securityContext".split()
        old = ["settings.vault-listen=0.0.0.0:8201", "settings.listen-consul=0.0.0.0:8500"]
        installed = self.helm(*old, *(name + "=null" for name in later))
        self.assertEqual(installed.returncode, 0, installed.stderr)
        self.assertIn("Backups stay on", installed.stdout)
        self.assertEqual(self.service_ports(), {("TCP", 2379): "client"})
        self.plane.wait("the pod", lambda: self.plane.ask(PODS + "/confman-0"))
        pod = self.plane.ask(PODS + "/confman-0")["spec"]
        self.assertEqual((pod["serviceAccountName"], pod["automountServiceAccountToken"],
                          pod["securityContext"]["runAsUser"]), ("default", False, USER))

        path = "/api/v1/namespaces/confman/services/confman"
        service = self.plane.ask(path)
        service["spec"]["type"] = "NodePort"  # The earlier chart had no value for it.
        self.plane.ask(path, service, "PUT")
        upgraded = self.helm(*old, "vault.enabled=true")
        self.assertEqual(upgraded.returncode, 0, upgraded.stderr)
        self.assertEqual(self.plane.ask(path)["spec"]["type"], "NodePort")
        self.assertEqual(self.service_ports(), {("TCP", 2379): "client", ("TCP", 8201): 8201})

    def service_ports(self):
        service = self.plane.ask("/api/v1/namespaces/confman/services/confman")
        return {(p["protocol"], p["port"]): p["targetPort"] for p in service["spec"]["ports"]}

    def check_external_secrets(self, member):
        self.plane.ask("/api/v1/namespaces/shop/serviceaccounts", {"metadata": {"name": "web"}})
        ca = self.host.secrets / "ca.crt"
        self.plane.ask("/api/v1/namespaces/shop/configmaps", {
            "metadata": {"name": "confman-ca"}, "data": {"ca.crt": ca.read_text()}})
        env = {"PATH": VAULT + ":" + os.environ["PATH"], "HOME": str(self.host.folder),
               "VAULT_ADDR": "https://%s:8200" % member.address, "VAULT_CACERT": str(ca),
               "VAULT_TLS_SERVER_NAME": SERVICE}
        run("vault", "login", "-method=userpass", "username=root",
            "password=" + self.host.password, env=env)
        run("sh", "-ec", manual_block("vault auth enable"), env=env)
        shutil.copy(EXTERNAL_SECRETS, self.host.root / "image")
        shutil.copyfile(self.plane.path("config"), self.host.root / "etc/kubeconfig")

        def provide(objects):
            return member.execute("env", "HOME=/", "KUBECONFIG=/etc/kubeconfig", "external-secrets",
                                  stdin=objects)
        objects = manual_block("kind: SecretStore")
        done = provide(objects)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(json.loads(done.stdout), {"user": "shop", "password": "hunter2"})
        self.assertIn("403", provide(objects.replace("{name: web}", "{name: default}")).stderr)
        run("vault", "policy", "write", "shop", "-", env=env,
            input='path "secret/data/shop/*" { capabilities = ["read"] }\n'
                  'path "secret/metadata/shop/*" { capabilities = ["list"] }')
        done = provide(objects.replace("extract: {key: shop/db}",
                                       "find: {path: shop, name: {regexp: db}}"))
        self.assertIn("hunter2", done.stdout, done.stderr)

    def check_sync(self, member):
        for name, verbs in (("sync", "read,write"), ("dns", "read")):
            self.confman(member, "role", "grant", name, "--services", "default", "--verbs", verbs)
            self.confman(member, "service-account", "set", name, "--roles", name)
        key = self.confman(member, "service-account", "key", "add", "sync").strip()
        self.put_secret("confman-sync", token=key)

        def pods():
            return [name for name in self.plane.list(PODS)[0] if name.startswith("confman-sync-")]
        self.plane.wait("the sync's pod", pods)
        sync = self.start(pods()[0])
        self.assertEqual(sync.execute("ls", "/etc/confman/tls").stdout, "ca.crt\n")
        sync.wait(lambda: "following 0" in sync.log.read_text(), "it lists")
        self.plane.ask("/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices",
                       endpoint_slice("web", "web-1", ["10.1.0.7"]))
        question = dns.message.make_query("web-shop.service.consul", "A")
        sync.wait(lambda: addresses(dns.query.udp(question, member.address, 10, 8600)) ==
                  ["10.1.0.7"], "DNS has the endpoint")
        self.assertNotIn("Kubernetes:", sync.log.read_text())

    def test_integrations(self):
        self.host.user = 1000680000  # OpenShift assigns a user and a group like this.
        values = {
            "vault": {"enabled": True, "kubernetesLogin": True}, "consul": {"enabled": True},
            "dns": {"enabled": True}, "sync": {"enabled": True, "name": "east"},
            "serviceAccount": {"annotations": {"eks.amazonaws.com/role-arn": "arn"}},
            "service": {"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"]},
            "podSecurityContext": {"runAsNonRoot": True,
                                   "seccompProfile": {"type": "RuntimeDefault"}},
            "env": [{"name": "CONFMAN_DATACENTER", "value": "east"}]}
        self.plane.ask("/api/v1/namespaces", {"metadata": {"name": "shop"}})
        installed = self.helm(values=values)
        self.assertEqual(installed.returncode, 0, installed.stderr)
        self.assertEqual(self.service_ports(), {
            ("TCP", 2379): "client", ("TCP", 8200): 8200, ("TCP", 8500): 8500, ("TCP", 53): 8600,
            ("UDP", 53): 8600})
        account = self.plane.ask("/api/v1/namespaces/confman/serviceaccounts/confman")
        self.assertEqual(account["metadata"]["annotations"]["eks.amazonaws.com/role-arn"], "arn")
        members = [self.start("confman-%d" % i) for i in range(3)]
        self.wait_ready(*members)
        first = members[0]
        listed = first.execute("curl", "-sS", "--cacert", "/etc/confman/tls/ca.crt",
                               "https://%s:8500/v1/catalog/datacenters" % SERVICE)
        self.assertEqual(json.loads(listed.stdout), ["east"])
        self.check_external_secrets(first)
        first.wait(lambda: re.search(r"^\{.*shop/db", first.log.read_text(), re.M), "audit records")
        self.check_sync(first)

        narrowed = self.helm("sync.fromNamespace=shop", values=values)
        self.assertEqual(narrowed.returncode, 0, narrowed.stderr)

        def may_watch(namespace):
            return self.plane.ask("/apis/authorization.k8s.io/v1/subjectaccessreviews", {"spec": {
                "user": "system:serviceaccount:confman:confman-sync", "resourceAttributes": {
                    "namespace": namespace, "verb": "watch", "group": "discovery.k8s.io",
                    "resource": "endpointslices"}}})["status"]["allowed"]
        self.plane.wait("the role", lambda: may_watch("shop") and not may_watch("default"))

    def test_backups(self):
        s3 = self.enterContext(S3(GATEWAY))
        self.put_secret("confman-bucket", **{name: value for name, value in s3.environment().items()
                                             if name.startswith("AWS_")})
        values = yaml.safe_load(manual_block("backup-url").replace("example-backups", "backups"))
        installed = self.helm("settings.backup-interval-s=1", values=values)
        self.assertEqual(installed.returncode, 0, installed.stderr)
        self.assertNotIn("Backups stay on", installed.stdout)
        members = [self.start("confman-%d" % i) for i in range(3)]
        self.wait_ready(*members)
        members[0].wait(lambda: any(key.startswith("confman/") for key in list(s3.objects)),
                        "an upload")

    def test_a_sealed_member_stops_a_rolling_update(self) -> None:
        """The controller goes on only while the updated pods pass their readiness probe."""
        installed = self.helm("settings.listen=0.0.0.0:2379\\,127.0.0.1:2390",
                              values={"replicas": 3})
        self.assertEqual(installed.returncode, 0, installed.stderr)
        members = [self.start("confman-%d" % i) for i in range(3)]
        self.wait_ready(*members)
        last, path = members[-1], self.container["readinessProbe"]["httpGet"]["path"]
        self.confman(last, "secret", "put", "db", "password=kept")
        self.confman(last, "seal", "seal", "--yes")
        last.wait(lambda: not last.probe(2381, path), "it fails the probe")
        self.assertTrue(last.probe(2381, "/health/ready") and members[0].probe(2381, path))

    def test_chart(self):
        self.client_options = ("--cert", "/etc/confman/tls/tls.crt",
                               "--key", "/etc/confman/tls/tls.key")
        run(program("helm"), "lint", "--strict", CHART, "--set", "image.repository=confman")
        self.assertIn("replicas", self.helm("replicas=2").stderr)
        installed = self.helm()
        self.assertEqual(installed.returncode, 0, installed.stderr)
        names = ["confman-%d" % i for i in range(5)]
        first = self.survive(names[:3], self.start, self.wait_ready)

        self.assertEqual(self.helm("replicas=5").returncode, 0)
        self.wait_ready(*(self.start(name) for name in names[3:]))
        self.assertEqual(sorted(self.members(first)), names)
        self.assertIn("confman member remove", self.helm("replicas=3").stderr)
        self.assertEqual(self.helm("replicas=5", "membersRemoved=true").returncode, 0)
        self.assertIn("earlier upgrade", self.helm("replicas=3", "membersRemoved=true").stderr)
        self.assertEqual(self.helm("replicas=5").returncode, 0)
        for name in names[3:]:
            self.confman(first, "member", "remove", name)
        self.assertEqual(self.helm("replicas=3", "membersRemoved=true").returncode, 0)
        self.assertEqual(sorted(self.members(first)), names[:3])


class ComposeTest(Deployment):
    def setUp(self):
        self.host = Host("n1", "n2", "n3")
        self.addCleanup(self.host.close)
        self.project = json.loads(run(
            program("docker-compose"), "-f", os.path.join(ROOT, "contrib/compose.yaml"), "config",
            "--format", "json", env=dict(os.environ, CONFMAN_SECRETS=str(self.host.secrets))))

    def start(self, name):
        service = self.project["services"][name]
        self.assertEqual(service["user"], "%d:%d" % (USER, USER))
        mounts = {v["target"]: (self.host.volume(v["source"]), True) for v in service["volumes"]}
        for secret in service["secrets"]:
            file = self.project["secrets"][secret["source"]]["file"]
            give_to_group(file, 0o444 if file.endswith(".crt") else 0o440)
            mounts[secret["target"]] = (file, False)
        return self.host.start(name, ["server"], service["environment"], mounts)

    def wait_ready(self, *containers):
        for c in containers:
            check = self.project["services"][c.name]["healthcheck"]["test"][1:]
            c.wait(lambda c=c, check=check: c.execute(*check).returncode == 0, "healthy")

    def test_compose_file(self):
        self.client_options = ("--endpoint", "localhost:2379", "--cacert", "/run/secrets/ca.crt")
        first = self.survive(["n1", "n2", "n3"], self.start, self.wait_ready)
        first.wait(lambda: '"db"' in self.confman(first, "audit", "--json"), "an audit record")


def main():
    needed = ("kube-apiserver", "kube-controller-manager", "helm", "docker-compose", "go")
    if os.getuid() or not all(map(program, needed)):
        print("containers: skipped; it needs root, %s" % ", ".join(needed))
        print("0 passed, 0 failed, 1 skipped")
        return 0
    if wan.OUTSIDE not in os.environ:  # Go may have to download modules.
        run("go", "build", "-o", EXTERNAL_SECRETS, ".",
            cwd=os.path.join(ROOT, "tests/vault/external_secrets"))
    wan.isolate()
    run("ip", "link", "set", "lo", "up")
    result = unittest.main(exit=False).result
    failed = len(result.failures) + len(result.errors)
    print("%d passed, %d failed" % (max(result.testsRun - failed, 0), failed))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
