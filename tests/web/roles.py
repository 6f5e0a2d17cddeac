"""Three members with authentication, single sign-on, an audit log, a seal key and DNS."""
import contextlib
import os
import pathlib
import tempfile

from lib.cluster import Cluster
from lib.fleet import Gates, vector
from lib.issuer import Issuer
from lib.node import confman_bin, free_port
from lib.projects import add_user, enable_auth
from lib.seal import make_key

ARGS = ("--bcrypt-cost", "4", "--auth-token-ttl", "86400", "--dns-user", "dns",
        "--rollout-step-ms", "100", "--rollout-gate-interval-ms", "200")


def watching_gates(apps):
    """Prometheus and a webhook, which judge the values that programs append to files in `apps`."""
    def running(value):
        return sum(x.read_text().endswith(value + "\n") for x in apps.iterdir())
    apps.mkdir()
    gates = Gates()
    gates.query = lambda text: vector(running("slow"))
    gates.hook = lambda body: (200, dict(go=not running("wrong"), why="the smoke test ran"))
    return ("--rollout-metrics", gates.url, "--rollout-hooks", "smoke=" + gates.url)


@contextlib.contextmanager
def three_members():
    """Yields what roles.js needs to know."""
    with tempfile.TemporaryDirectory() as folder, contextlib.closing(Issuer()) as issuer:
        apps = pathlib.Path(folder, "apps")
        args = (*ARGS, *watching_gates(apps))
        cluster = Cluster(3, args=(*args, "--seal-key-file", make_key(folder)))
        members, ports = list(cluster.members.values()), [free_port() for _ in range(3)]
        issuer.claims = {"sub": "ann", "groups": ["sso-team"]}
        for member, port in zip(members, ports):
            member.args += ["--audit-log", os.path.join(member.folder, "audit"),
                            "--listen-dns", "127.0.0.1:%d" % port,
                            "--oidc-issuer", issuer.url, "--oidc-client-id", "confman"]
        with cluster:
            root = enable_auth(members[0])
            root.put("roles/dns", dict(permissions=[
                dict(prefix="confman/%s/" % x, right="read")
                for x in ("service", "health", "maintenance")]))
            add_user(root, "dns")
            root.put("users/dns", dict(roles=["dns"]))
            yield dict(binary=confman_bin(), token=root.login("root"), apps=str(apps), members=[
                dict(url=m.url, pid=m.process.pid, dns=port) for m, port in zip(members, ports)])
