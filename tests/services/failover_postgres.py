"""Two PostgreSQL servers under Debian's Patroni, which keeps its cluster on the door for Consul's
clients: the one that leads is killed and the other takes over, through a restart of confman.
`make conformance` calls it."""
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

from lib.consul import consul_node
from lib.node import free_port

POSTGRES = "/usr/lib/postgresql/15/bin"
SECONDS = 60
TIMES = {"ttl": 20, "loop_wait": 3, "retry_timeout": 5}


class Member:
    """A Patroni with its PostgreSQL; both run as the user postgres, since neither does as root."""

    def __init__(self, name, folder, consul):
        self.name, self.folder = name, os.path.join(folder, name)
        self.rest, self.port = free_port(), free_port()
        os.mkdir(self.folder, 0o700)
        users = {"superuser": {"username": "postgres", "password": "p"},
                 "replication": {"username": "replicator", "password": "r"}}
        access = ["local all all trust", "host all all 127.0.0.1/32 trust",
                  "host replication all 127.0.0.1/32 trust"]
        settings = {
            "scope": "shop", "name": name,
            "restapi": {"listen": "127.0.0.1:%d" % self.rest,
                        "connect_address": "127.0.0.1:%d" % self.rest},
            "consul": {"host": "127.0.0.1:%d" % consul, "register_service": True},
            "bootstrap": {"dcs": dict(TIMES, postgresql={"use_pg_rewind": True}),
                          "initdb": [{"encoding": "UTF8"}], "pg_hba": access},
            "postgresql": {"listen": "127.0.0.1:%d" % self.port, "bin_dir": POSTGRES,
                           "connect_address": "127.0.0.1:%d" % self.port,
                           "data_dir": os.path.join(self.folder, "data"), "pg_hba": access,
                           "pgpass": os.path.join(self.folder, "pgpass"),
                           "parameters": {"unix_socket_directories": self.folder},
                           "authentication": users}}
        with open(os.path.join(self.folder, "patroni.yml"), "w", encoding="ascii") as f:
            json.dump(settings, f)      # which is YAML, too
        self.log = open(os.path.join(self.folder, "log"), "w", encoding="ascii")
        user = pwd.getpwnam("postgres")
        for there, _, files in os.walk(self.folder):
            for one in [there] + [os.path.join(there, f) for f in files]:
                os.chown(one, user.pw_uid, user.pw_gid)
        self.start()

    def start(self):
        self.process = subprocess.Popen(
            ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "patroni",
             os.path.join(self.folder, "patroni.yml")], cwd=self.folder, stdout=self.log,
            stderr=subprocess.STDOUT, start_new_session=True,
            env=dict(os.environ, HOME=self.folder))

    def kill(self):
        """The machine is gone: Patroni, and PostgreSQL by the number in its postmaster.pid."""
        self.process.kill()
        self.process.wait()
        with open(os.path.join(self.folder, "data", "postmaster.pid"), encoding="ascii") as f:
            os.kill(int(f.readline()), signal.SIGQUIT)

    def leads(self):
        try:
            url = "http://127.0.0.1:%d/leader" % self.rest
            return urllib.request.urlopen(url, timeout=2).status == 200
        except (OSError, urllib.error.HTTPError):
            return False

    def sql(self, text):
        done = subprocess.run([os.path.join(POSTGRES, "psql"), "-h", "127.0.0.1", "-p",
                               str(self.port), "-U", "postgres", "-Atc", text],
                              capture_output=True, text=True, check=False)
        return done.stdout.strip() if done.returncode == 0 else None


def wait(what, ask):
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        if found := ask():
            return found
        time.sleep(0.2)
    sys.exit("in vain: " + what)


def leader_of(members):
    return wait("a leader", lambda: next((m for m in members if m.leads()), None))


def main():
    folder = tempfile.mkdtemp(prefix="confman-postgres-")
    os.chmod(folder, 0o755)
    members = []
    with consul_node() as node:
        try:
            members = [Member(name, folder, node.consul_port) for name in ("one", "two")]
            first = leader_of(members)
            second = next(m for m in members if m is not first)
            wait("a table", lambda: first.sql("create table if not exists t (n int)") is not None)
            wait("its copy", lambda: second.sql("select count(*) from t") == "0")
            node.stop()
            node.start()
            assert first.sql("insert into t values (7)") is not None
            wait("the row at the other", lambda: second.sql("select n from t") == "7")
            first.kill()
            killed = time.monotonic()
            assert leader_of([second]) is second
            took = time.monotonic() - killed
            wait("a write there", lambda: second.sql("insert into t values (8)") is not None)
            first.start()
            wait("the first follows", lambda: first.sql("select sum(n) from t") == "15")
            print("the other led %.0f s after the first was killed (ttl %d s)" %
                  (took, TIMES["ttl"]))
        except SystemExit:
            for m in members:
                with open(os.path.join(m.folder, "log"), encoding="utf-8") as f:
                    print(m.name, f.read()[-2000:])
            raise
        finally:
            for m in members:
                m.process.terminate()
            for m in members:
                m.process.wait()
    shutil.rmtree(folder)
    print("1 passed, 0 failed")


if __name__ == "__main__":
    main()
