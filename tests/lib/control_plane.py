"""A real kube-apiserver and kube-controller-manager on loopback, without any node.

The programs are those in the folder KUBERNETES, else those of tests/sink/peers.sh, else in PATH.
"""
import http.client
import json
import os
import shutil
import ssl
import subprocess
import tempfile
import urllib.request

from lib.node import ROOT, free_port, wait_until

BROKEN = (OSError, ValueError, http.client.HTTPException)  # an incomplete response
SECONDS = 120
PAGE = 100


def program(name):
    peers = os.environ.get("CONFMAN_PEERS", os.path.join(ROOT, "build/peers"))
    path = os.path.join(peers, "kubernetes/bin") + os.pathsep + os.environ["PATH"]
    return shutil.which(name, path=os.environ.get("KUBERNETES") or path)


class ControlPlane:
    def __init__(self, endpoints, controllers, host="127.0.0.1", port=None, issuer=None):
        self.folder = tempfile.mkdtemp(prefix="confman-kubernetes-")
        self.host, self.port, self.processes = host, port or free_port(), []
        self.context = ssl._create_unverified_context()  # its own throw-away certificate
        key, public = self.path("key"), self.path("public")
        subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True,
                       capture_output=True)
        subprocess.run(["openssl", "rsa", "-in", key, "-pubout", "-out", public], check=True,
                       capture_output=True)
        with open(self.path("tokens"), "w", encoding="ascii") as f:
            f.write('root,root,1,"system:masters"\n')
        with open(self.path("config"), "w", encoding="ascii") as f:
            json.dump({"apiVersion": "v1", "kind": "Config", "current-context": "c",
                       "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
                       "users": [{"name": "u", "user": {"token": "root"}}],
                       "clusters": [{"name": "c", "cluster": {
                           "server": self.url, "insecure-skip-tls-verify": True}}]}, f)
        self.run("kube-apiserver", "--bind-address=" + host, "--secure-port=%d" % self.port,
                 "--etcd-servers=" + ",".join("http://" + e for e in endpoints),
                 "--etcd-compaction-interval=1m", "--advertise-address=192.0.2.1",
                 "--cert-dir=" + self.folder, "--token-auth-file=" + self.path("tokens"),
                 "--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/16",
                 "--service-account-issuer=" + (issuer or "https://kubernetes.example"),
                 *["--service-account-jwks-uri=%s/openid/v1/jwks" % issuer] * bool(issuer),
                 "--service-account-key-file=" + public,
                 "--service-account-signing-key-file=" + key)
        self.wait("the API server", lambda: self.ask("/readyz", raw=True) == b"ok")
        self.wait("the namespace", lambda: self.ask("/api/v1/namespaces/default"))
        self.run("kube-controller-manager", "--kubeconfig=" + self.path("config"),
                 "--bind-address=127.0.0.1", "--secure-port=%d" % free_port(),
                 "--leader-elect=false", "--controllers=" + controllers,
                 "--cert-dir=" + self.folder)

    @property
    def url(self):
        return "https://%s:%d" % (self.host, self.port)

    def path(self, name):
        return os.path.join(self.folder, name)

    def run(self, name, *words):
        with open(self.path(name), "wb") as log:
            self.processes.append(subprocess.Popen([program(name), *words], stdout=log, stderr=log,
                                                   stdin=subprocess.DEVNULL))

    def kill_api_server(self):
        self.processes[0].kill()
        self.processes[0].wait()

    def restart_api_server(self):
        self.run("kube-apiserver", *self.processes[0].args[1:])
        self.processes[0] = self.processes.pop()
        self.wait("the API server", lambda: self.ask("/readyz", raw=True) == b"ok")

    def token(self, namespace, account):
        """A token like the one that the kubelet gives to a pod."""
        path = "/api/v1/namespaces/%s/serviceaccounts/%s/token" % (namespace, account)
        return self.ask(path, {"spec": {}})["status"]["token"]

    def open(self, path, body=None, method=None, timeout=60):
        request = urllib.request.Request(
            self.url + path, None if body is None else json.dumps(body).encode(), method=method,
            headers={"Authorization": "Bearer root", "Content-Type": "application/json"})
        return urllib.request.urlopen(request, timeout=timeout, context=self.context)

    def ask(self, path, body=None, method=None, raw=False):
        with self.open(path, body, method) as answer:
            return answer.read() if raw else json.load(answer)

    def wait(self, what, holds):
        def quiet():
            try:
                return holds()
            except BROKEN:
                return False
        try:
            wait_until(quiet, SECONDS, what)
        except AssertionError:
            print("\n".join(self.log().splitlines()[-15:]))
            raise

    def list(self, path):
        """All pages, as of one revision: ({name: object}, its version)."""
        found, more = {}, ""
        while True:
            page = self.ask("%s?limit=%d&continue=%s" % (path, PAGE, more))
            found.update((o["metadata"]["name"], o) for o in page["items"])
            more = urllib.request.quote(page["metadata"].get("continue", ""))
            if not more:
                return found, page["metadata"]["resourceVersion"]

    def log(self):
        with open(self.path("kube-apiserver"), encoding="utf-8", errors="replace") as f:
            return f.read()

    def close(self):
        for p in self.processes:
            p.kill()
            p.wait()
        shutil.rmtree(self.folder, ignore_errors=True)
