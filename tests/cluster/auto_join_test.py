"""A cluster that starts from a manifest: --auto-join and --initial-root-password-file."""
import os
import shutil
import subprocess
import unittest

import pytest

from lib.isolated import isolated
from lib.node import Node, confman_bin, confman_only, free_port, wait_until
from lib.web import curl

pytestmark = pytest.mark.cluster


def confman(*words):
    subprocess.run([confman_bin(), *words], capture_output=True, check=True)


def initial_cluster(pods):
    return ",".join(p.name + "=" + p.peer for p in pods)


class Pod(Node):
    """A member that is always started with the same command line."""

    def __init__(self, name, host="127.0.0.1"):
        super().__init__(kind="confman")
        self.name, self.peer = name, "%s:%d" % (host, self.peer_port)
        self.password_file = self.folder + "/password"
        with open(os.open(self.password_file, os.O_WRONLY | os.O_CREAT, 0o440), "w") as f:
            f.write("first\n")

    def launch(self, pods, *more):
        self.args = ["--name", self.name, "--auto-join", "--log-level", "info",
                     "--initial-cluster", initial_cluster(pods),
                     "--initial-root-password-file", self.password_file, "--bcrypt-cost", "4",
                     *more]
        self.give_spare()
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen(self.command(), stdout=log, stderr=log)

    def lose_volume(self):
        self.kill()
        shutil.rmtree(self.data)

    def wait(self, condition, what):
        try:
            wait_until(condition, 60, "%s: %s" % (self.name, what))
        except AssertionError as e:
            raise AssertionError("%s\n%s" % (e, self.log_tail())) from None

    def wait_for_log(self, text):
        def logged():
            with open(self.log_path, encoding="utf-8") as f:
                return text in f.read()
        self.wait(logged, text)

    def call(self, method, path, password="first", body=None):
        return curl(self.url + path, "-X", method, "-u", "root:" + password, body=body)

    def anonymous_status(self):
        try:
            return curl(self.url + "/v1/config/a", "-X", "PUT", body=b'{"value": 0}').status
        except subprocess.CalledProcessError:
            return None


@confman_only
@pytest.mark.check
class AutoJoinTest(unittest.TestCase):
    def pods(self, *names, **options):
        pods = [Pod(name, **options) for name in names]
        for pod in pods:
            self.addCleanup(pod.close)
        return pods

    def wait_ready(self, pods):
        def ready(pod):
            self.assertIn(pod.anonymous_status(), (None, 401, 503))
            return pod.ready()
        for pod in pods:
            pod.wait(lambda pod=pod: ready(pod), "ready")

    def members(self, pod, password="first"):
        answer = pod.call("GET", "/v1/cluster", password)
        self.assertEqual(answer.status, 200, answer)
        return {m["name"]: m["id"] for m in answer.json["members"]}

    def test_first_start_lost_volume_and_growth(self):
        a, b, c = pods = self.pods("a", "b", "c")
        a.launch(pods)
        b.launch(pods)
        for pod in (a, b):  # A majority is not enough, because c could hold the cluster's data.
            pod.wait_for_log("it is new too")
            self.assertIsNone(pod.anonymous_status())
        c.launch(pods)
        self.wait_ready(pods)
        self.assertEqual(a.call("PUT", "/v1/config/a", body=b'{"value": 1}').status, 201)
        etcdctl = ["etcdctl", "--endpoints", a.endpoint, "--user", "root:first"]
        refused = subprocess.run(etcdctl + ["auth", "disable"], capture_output=True, text=True,
                                 check=False)
        self.assertIn("--initial-root-password-file", refused.stderr)
        subprocess.run(etcdctl + ["user", "passwd", "root", "--interactive=false"], text=True,
                       input="second\n", capture_output=True, check=True)
        before = self.members(a, "second")

        b.lose_volume()
        pods += self.pods("d")
        b.launch(pods)
        pods[3].launch(pods)
        self.wait_ready(pods)
        after = self.members(b, "second")
        self.assertEqual(sorted(after), ["a", "b", "c", "d"])
        self.assertEqual([n for n in before if before[n] != after[n]], ["b"])

        self.assertEqual(b.stop(), 0)
        b.launch(pods)
        self.wait_ready([b])
        self.assertEqual(self.members(b, "second"), after)
        self.assertEqual(b.call("GET", "/v1/config/a", "second").json["value"], 1)
        self.assertEqual(b.call("GET", "/v1/config/a", "first").status, 401)

    def test_an_empty_majority_creates_no_second_cluster(self):
        a, b, c = pods = self.pods("a", "b", "c")
        for pod in pods:
            pod.launch(pods)
        self.wait_ready(pods)
        self.assertEqual(a.call("PUT", "/v1/config/a", body=b'{"value": 1}').status, 201)
        backup = a.folder + "/backup"
        confman("snapshot", "save", backup, "--endpoint", a.endpoint, "--user", "root:first")
        b.lose_volume()
        c.lose_volume()
        b.launch(pods)
        c.launch(pods)
        for pod in (b, c):
            pod.wait_for_log("the cluster exists but has no leader")
            pod.wait_for_log("it is new too")
            self.assertIsNone(pod.anonymous_status())

        # A restored member does not count as new either, and a restored majority adds the rest.
        for pod in (a, b):
            pod.lose_volume()
            confman("snapshot", "restore", backup, "--data-dir", pod.data, "--name", pod.name,
                    "--initial-cluster", initial_cluster(pods))
        c.kill()
        for pod in (a, c):
            pod.launch(pods)
        c.wait_for_log("the cluster exists but has no leader")
        b.launch(pods)
        self.wait_ready(pods)
        self.assertEqual(c.call("GET", "/v1/config/a").json["value"], 1)

    def test_a_running_member_is_not_replaced(self):
        pods = self.pods("a", "b", "c")
        for pod in pods:
            pod.launch(pods)
        self.wait_ready(pods)
        before = self.members(pods[0])
        twin, = self.pods("c")
        pods[2].name = "other"  # The twin has to ask this one too, since it may be the leader.
        twin.launch([*pods, twin])
        twin.wait_for_log("is still running")
        twin.kill()
        self.assertEqual(self.members(pods[0]), before)

        # A member of another cluster is not added.
        twin.name = "stranger"
        twin.launch([*pods, twin], "--initial-cluster-token", "staging")
        twin.wait(lambda: twin.log_tail().count("another --initial-cluster-token") == 3, "refused")
        twin.kill()
        self.assertRegex(pods[0].call("GET", "/metrics").body,
                         rb'confman_peer_refused_total\{reason="cluster"\} [1-9]')
        self.assertEqual(self.members(pods[0]), before)

    def test_serves_nothing_until_authentication_is_enabled(self):
        """The flag is added to a cluster that has data, and the member starts without a quorum."""
        a, b = pods = self.pods("a", "b")
        consul, vault = ("http://127.0.0.1:%d" % free_port() for _ in range(2))
        for pod in pods:
            pod.launch(pods, "--initial-root-password-file=")
        for pod in pods:
            pod.wait(pod.ready, "ready")
        self.assertEqual(a.anonymous_status(), 201)
        b.kill()
        a.kill()
        a.launch(pods, "--listen-consul", consul, "--vault-listen", vault)
        a.wait(a.anonymous_status, "it answers")
        for url, body in ((a.url + "/v1/config/a", None), (a.url + "/v1/cluster", None),
                          (a.url + "/v1/register", b'{"service": "s", "host": "h", "port": 1}'),
                          (a.url + "/v3/kv/range", b'{"key": "YQ==", "serializable": true}'),
                          (a.url + "/v3/cluster/member/list", b"{}"),
                          (a.url + "/v3/maintenance/snapshot", b"{}"),
                          (a.url + "/v3/auth/user/add", b'{"name": "root", "password": "x"}'),
                          (a.url + "/eureka/apps", None), (consul + "/v1/kv/?keys&stale", None),
                          (vault + "/v1/secret/data/a", None)):
            answer = curl(url, "-H", "Content-Type: application/json", body=body)
            self.assertIn(answer.status, (403, 500, 503), (url, answer))
        b.launch(pods)
        self.wait_ready(pods)
        self.assertEqual(b.call("GET", "/v1/config/a").json["value"], 0)

    @isolated
    def test_waits_for_its_own_name(self):
        pods = self.pods("a", "b", host="pods.test")
        hosts, resolver = pods[0].folder + "/hosts", pods[0].folder + "/nsswitch.conf"
        for path, text in ((hosts, ""), (resolver, "hosts: files\n")):
            with open(path, "w", encoding="ascii") as f:
                f.write(text)
            subprocess.run(["mount", "--bind", path, "/etc/" + os.path.basename(path)], check=True)
        for pod in pods:
            pod.launch(pods, "--allow-insecure-listen")
            pod.wait_for_log("waiting until this member's host name resolves")
        with open(hosts, "w", encoding="ascii") as f:
            f.write("127.0.0.7 pods.test\n")
        self.wait_ready(pods)

    def test_a_root_password_that_is_not_text_is_refused(self):
        pod, = self.pods("a")
        os.chmod(pod.password_file, 0o600)
        server = pod.command() + ["--initial-root-password-file"]
        reset = [confman_bin(), "reset-root", "--dir", pod.folder, "--root-password-file"]
        for password in (b"\0secret", "secret".encode("utf-16-le"), b"p\xe4ssword"):
            with open(pod.password_file, "wb") as f:
                f.write(password)
            for command, status in ((server, 1), (reset, 2)):
                done = subprocess.run(command + [pod.password_file], capture_output=True,
                                      text=True, check=False, timeout=60)
                self.assertIn("UTF-8 text", done.stderr)
                self.assertEqual(done.returncode, status)

    def test_bad_settings(self):
        pod, = self.pods("a")
        for args, message in ((["--auto-join"], "it needs initial-cluster"),
                              (["--initial-root-password-file", "/nowhere"],
                               'cannot use initial-root-password-file" error="cannot open')):
            done = subprocess.run(pod.command() + args, capture_output=True, text=True, check=False)
            self.assertEqual(done.returncode, 1)
            self.assertIn(message, done.stderr)
