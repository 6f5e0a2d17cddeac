"""Ten applications in three languages log in to PostgreSQL all the time, while their password is
rotated, leaders are killed and the database restarts. No login may fail because of a password.

There is no grace period, so only the applications' acknowledgements keep the old password valid.
For comparison, the same applications then run on a static role of a real Vault, without faults."""
import argparse
import collections
import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing

from lib.cluster import Cluster
from lib.databases import ADMIN, ADMIN_PASSWORD, Postgres
from lib.node import ROOT, wait_until
from lib.npm import install
from lib.projects import Team, enable_auth
from lib.seal import make_key
from lib.vault_servers import VAULT, Vault

HERE = os.path.join(ROOT, "tests/secrets/applications")
GO_PROGRAM = os.path.join(ROOT, "build/rotation_application")
COMMANDS = dict(python=[sys.executable, HERE + "/app.py"], go=[GO_PROGRAM],
                node=["node", HERE + "/app.js"])
LANGUAGES = ["python", "go", "node"] * 3 + ["go"]
ROTATION, SECRET = "rotations/prod/db?namespace=shop", "secrets/prod/db?namespace=shop"
SECONDS = 300


class Applications:
    def __init__(self, database, **variables):
        self.folder = tempfile.TemporaryDirectory(prefix="confman-test-")
        environment = dict(PATH=os.environ["PATH"], PYTHONPATH=ROOT + "/sdk/python/src",
                           PGHOST="127.0.0.1", PGPORT=str(database.port), PGDATABASE="postgres",
                           PGSSLMODE="disable", CONFMAN_TIMEOUT="60s", **variables)
        self.processes = {}
        for i, language in enumerate(LANGUAGES):
            name = "%s-%d" % (language, i)
            with open(os.path.join(self.folder.name, name), "w") as log:
                self.processes[name] = subprocess.Popen(
                    COMMANDS[language], stdout=log, env=dict(environment, CONFMAN_INSTANCE=name))

    def lines(self, name):
        assert self.processes[name].poll() is None, name + " has ended"
        with open(os.path.join(self.folder.name, name)) as log:
            return log.read().split("\n")[:-1]

    def wait_for_logins(self):
        for name, seen in [(name, len(self.lines(name))) for name in self.processes]:
            wait_until(lambda: any(x.startswith("ok ") for x in self.lines(name)[seen:]), SECONDS,
                       name + " logs in")

    def report(self, title):
        """Returns the number of logins that failed because of the password."""
        kinds = collections.Counter(
            "ok" if x.startswith("ok ") else "password" if "password" in x else "other"
            for name in self.processes for x in self.lines(name))
        print("%s: %d logins succeeded, %d failed because of the password, and %d while the "
              "database was down" % (title, kinds["ok"], kinds["password"], kinds["other"]),
              flush=True)
        return kinds["password"]

    def close(self):
        for process in self.processes.values():
            process.kill()
            process.wait()
        self.folder.cleanup()


class Shop:
    """The project shop, whose configs refer to a rotated secret."""

    def __init__(self, cluster, database):
        self.cluster, self.database = cluster, database
        root = enable_auth(self.leader())
        self.key = Team(root, "shop", review=[]).tokens["prod"]
        self.token = root.login("root")
        root.put("databases/main", dict(url=database.url, user=ADMIN, password=ADMIN_PASSWORD,
                                        allow={"shop/prod": ["blue", "green"]}))
        root.put(ROTATION, dict(database="main", accounts=["blue", "green"], every="30d",
                                grace="0s"))
        self.wait("idle", 1)
        for field in ("username", "password"):
            root.set_config("shop/db/" + field, "${secret:shop/prod/db#%s}" % field, "prod")

    def leader(self):
        def find():
            return [m for m in self.cluster.running() if m.metrics()["etcd_server_is_leader"]]
        return wait_until(find, SECONDS, "there is a leader")[0]

    @property
    def root(self):
        return self.leader().rest.using(token=self.token)

    def wait(self, state, count):
        def is_there():
            r = root.ask("GET", ROTATION).json
            return (r.get("state"), r.get("rotations")) == (state, count)
        root = self.root
        try:
            wait_until(is_there, SECONDS, "rotation %d is %s" % (count, state))
        except AssertionError as e:
            raise AssertionError("%s: %s" % (e, root.get(ROTATION))) from None

    def rotate(self):
        """Returns the login that is being replaced, and the number of the rotation."""
        root = self.root
        old, count = root.get(SECRET)["data"], root.get(ROTATION)["rotations"]
        root.post(ROTATION + "&action=rotate", {})
        return (old["username"], old["password"]), count + 1

    def kill_leader(self):
        leader = self.leader()
        leader.kill()
        self.leader()
        leader.start().wait_ready()

    def restart_database(self):
        self.database.kill()
        self.database.start()


def rotate_under_faults(shop, applications, rotations):
    faults = {2: shop.kill_leader, 4: shop.restart_database}
    for i in range(rotations):
        old, count = shop.rotate()
        if i % 5 in faults:
            time.sleep(i // 5 * 0.15)  # so that the faults meet different steps
            faults[i % 5]()
        shop.wait("idle", count)
        assert not shop.database.logs_in(*old), "the old password was not retired"
        applications.wait_for_logins()


def rotate_with_one_paused(shop, applications, seconds):
    """The pause outlasts the application's connection, and each member that could remember it."""
    def hold(why):
        for _ in range(seconds):
            assert shop.database.logs_in(*old), "the paused one lost its password " + why
            time.sleep(1)
        waiting_for = shop.root.get(ROTATION)["waiting_for"]
        assert any("go-1" in x for x in waiting_for), waiting_for

    for member in shop.cluster.members.values():
        member.stop()
        member.args[member.args.index("--deliveries-keep-ms") + 1] = str((2 * seconds + 60) * 1000)
        member.start().wait_ready()
    applications.wait_for_logins()
    paused = applications.processes["go-1"]
    paused.send_signal(signal.SIGSTOP)
    old, count = shop.rotate()
    shop.wait("waiting", count)
    hold("without a fault")
    for member in shop.cluster.members.values():
        member.kill()
        member.start().wait_ready()
    hold("after the members were killed")
    paused.send_signal(signal.SIGCONT)
    shop.wait("idle", count)
    assert not shop.database.logs_in(*old), "the old password was not retired"
    applications.wait_for_logins()


def on_confman(database, options):
    with ExitStack() as stack:
        key = make_key(stack.enter_context(tempfile.TemporaryDirectory()))
        # Each restart of a member holds the retirement for --deliveries-keep-ms.
        cluster = stack.enter_context(Cluster(3, args=["--seal-key-file", key, "--bcrypt-cost", "4",
                                                       "--deliveries-keep-ms", "15000",
                                                       "--auth-token-ttl", "7200"]))
        shop = Shop(cluster, database)
        applications = stack.enter_context(closing(
            Applications(database, CONFMAN_ENDPOINT=cluster.endpoints, CONFMAN_TOKEN=shop.key)))
        applications.wait_for_logins()
        rotate_under_faults(shop, applications, options.rotations)
        applications.report("confman, %d rotations" % options.rotations)
        rotate_with_one_paused(shop, applications, options.pause // 2)
        return applications.report("and one with an application paused for %d s" % options.pause)


def on_vault(database, rotations, poll_ms):
    if not os.path.exists(VAULT):
        print("Vault is left out: tools/clients.sh has not installed it")
        return
    with closing(Vault()) as vault:
        vault.write("sys/mounts/database", type="database")
        vault.write("database/config/main", plugin_name=database.plugin, allowed_roles="*",
                    connection_url=database.vault_url, username=ADMIN, password=ADMIN_PASSWORD)
        vault.write("database/static-roles/shop", db_name="main", username="blue",
                    rotation_period="720h")
        with closing(Applications(database, VAULT_URL=vault.url + "/v1/database/static-creds/shop",
                                  VAULT_POLL_MS=str(poll_ms))) as applications:
            applications.wait_for_logins()
            for _ in range(rotations):
                vault.write("database/rotate-role/shop")
                applications.wait_for_logins()
            applications.report("Vault, %d rotations, read %s" % (
                rotations, "every %d ms" % poll_ms if poll_ms else "before each login"))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rotations", type=int, default=50)
    parser.add_argument("--pause", type=int, default=240, metavar="SECONDS")
    parser.add_argument("--only", choices=("confman", "vault"))
    options = parser.parse_args()
    install(HERE, "pg")
    subprocess.run(["go", "build", "-buildvcs=false", "-o", GO_PROGRAM], cwd=HERE, check=True,
                   env=dict(os.environ, CGO_ENABLED="0"))
    with Postgres() as database:
        for account in ("blue", "green"):
            database.add_account(account, "initial")
        failed = options.only != "vault" and on_confman(database, options)
        for poll_ms in (1000, 0) if options.only != "confman" else ():
            on_vault(database, options.rotations, poll_ms)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
