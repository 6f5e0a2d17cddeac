"""Machines that `confman init` and `confman join` set up, each with its own ports on loopback."""
import json
import os
import subprocess
import tempfile
import urllib.request

from lib.node import READY_SECONDS, STOP_SECONDS, confman_bin, free_port, wait_until

PASSWORD = "root-pw"


class Machine:
    """A home directory, a member's directory, and the server that runs from it."""

    def __init__(self, site, name):
        self.site, self.name, self.process = site, name, None
        self.home = tempfile.mkdtemp(prefix=name + "-", dir=site.folder)
        self.dir = os.path.join(self.home, "member")
        self.port, self.peer_port, self.metrics_port = free_port(), free_port(), free_port()
        self.endpoint = "https://127.0.0.1:%d" % self.port
        self.timeout = None     # of commands, such as "60s"

    def path(self, name):
        return os.path.join(self.dir, name)

    def read(self, name):
        with open(self.path(name), "rb") as f:
            return f.read()

    def env(self):
        env = {k: v for k, v in os.environ.items() if not k.startswith(("XDG_", "CONFMAN_"))}
        if self.timeout:
            env["CONFMAN_TIMEOUT"] = self.timeout
        return dict(env, HOME=self.home, **self.site.variables)

    def run(self, *words, status=0, text=""):
        done = subprocess.run([confman_bin(), *map(str, words)], cwd=self.home, env=self.env(),
                              input=text, capture_output=True, text=True, timeout=120, check=False,
                              start_new_session=True)
        assert status is None or done.returncode == status, done
        return done

    def root(self, *words, **more):
        """Runs a command as root, in the context that init or join has stored."""
        return self.run(*words, "--password-file", self.site.password_file, **more)

    def json(self, *words):
        return json.loads(self.root(*words, "--json").stdout)

    def options(self, *words):
        """The words, and this machine's value for each option that they lack."""
        own = {"--advertise": "127.0.0.1", "--name": self.name, "--dir": self.dir,
               "--port": self.port, "--peer-port": self.peer_port,
               "--metrics-port": self.metrics_port}
        return [*(word for pair in own.items() if pair[0] not in words for word in pair), *words]

    def init(self, *words):
        """Returns the join token."""
        done = self.run("init", *self.options(), "--root-password-file", self.site.password_file,
                        "--set", "bcrypt-cost=4", "--json", *words)
        return json.loads(done.stdout).get("token")

    def join(self, token, *words, **more):
        return self.run("join", token, *self.options(*words), **more)

    def token(self, *words):
        return self.root("join-token", "create", *words).stdout.strip()

    def launch(self, *words):
        with open(os.path.join(self.home, "log"), "ab") as log:
            self.process = subprocess.Popen(
                [confman_bin(), "server", "--config", self.path("confman.yaml"), *words],
                env=self.env(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def start(self, *words):
        return self.launch(*words).await_ready()

    def await_ready(self):
        def ready():
            assert self.process.poll() is None, self.log()
            return self.probe("/health/ready") is not None
        wait_until(ready, 2 * READY_SECONDS, self.name + " is ready")
        return self

    def probe(self, path):
        try:
            url = "http://127.0.0.1:%d%s" % (self.metrics_port, path)
            with urllib.request.urlopen(url, timeout=READY_SECONDS) as answer:
                return answer.read().decode()
        except OSError:
            return None

    def metric(self, name):
        lines = self.probe("/metrics").splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(name + " "))

    def log(self):
        with open(os.path.join(self.home, "log"), encoding="utf-8", errors="replace") as f:
            return f.read()

    def stop(self):
        if self.process:
            process, self.process = self.process, None
            process.terminate()
            assert process.wait(STOP_SECONDS) == 0, self.log()

    def voters(self):
        members = self.json("member", "list")["members"]
        return sorted(m["name"] for m in members if m.get("role") in ("leader", "follower", "voter")
                      and m.get("state") == "up")


class Site:
    """The machines of a test. Leaving it stops their servers and removes their files."""

    def __enter__(self):
        self.temporary = tempfile.TemporaryDirectory(prefix="confman-site-")
        self.folder, self.machines = self.temporary.name, []
        self.variables = {}     # for all commands and servers
        self.password_file = os.path.join(self.folder, "password")
        with open(self.password_file, "w", encoding="utf-8") as f:
            f.write(PASSWORD + "\n")
        return self

    def machine(self, name):
        self.machines.append(Machine(self, name))
        return self.machines[-1]

    def __exit__(self, *unused):
        try:
            for machine in self.machines:
                machine.stop()
        finally:
            for machine in self.machines:
                if machine.process:
                    machine.process.kill()
                    machine.process.wait()
            self.temporary.cleanup()
