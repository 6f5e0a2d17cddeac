"""Nomad keeps its jobs' services in Consul, here in confman; `make conformance` calls it.

It has a network of its own, of loopback alone: Nomad looks for the cloud that it may run in.
"""
import os
import shutil
import signal
import subprocess
import sys
import tempfile

from lib.consul import consul_node
from lib.http_client import Http
from lib.node import ROOT, wait_until

NOMAD = os.path.join(ROOT, "build", "clients", "bin", "nomad")
SECONDS = 60
AGENT = """
bind_addr = "127.0.0.1"
data_dir = "%(folder)s/data"
disable_update_check = true
leave_on_terminate = true
advertise {
  http = "127.0.0.1"
  rpc = "127.0.0.1"
  serf = "127.0.0.1"
}
server {
  enabled = true
  bootstrap_expect = 1
}
client {
  enabled = true
  network_interface = "lo"
  cpu_total_compute = 4000
  options = {
    "fingerprint.allowlist" = "arch,cgroup,consul,cpu,host,memory,network,nomad,signal,storage"
    "driver.allowlist" = "raw_exec"
  }
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
consul { address = "127.0.0.1:%(consul)d" }
"""
JOB = """
job "web" {
  group "web" {
    count = %d
    network {
      port "http" {}
    }
    service {
      name = "web"
      port = "http"
      tags = ["v1"]
      check {
        type = "http"
        path = "/"
        interval = "1s"
        timeout = "1s"
      }
    }
    task "web" {
      driver = "raw_exec"
      template {
        data = "{{ key \\"web/greeting\\" }}"
        destination = "index.html"
      }
      config {
        command = "/bin/sh"
        args = ["-c",
                "env >variables; exec python3 -m http.server --bind 127.0.0.1 $NOMAD_PORT_http"]
      }
    }
  }
}
"""


def give_token(node):
    """Turns authentication on, and returns a token with Nomad's permissions."""
    def confman(*words):
        return node.cli.must(*words, "--user", "root:pw")

    node.rest.post("/v3/auth/user/add", dict(name="root", password="pw"))
    node.rest.post("/v3/auth/user/grant", dict(user="root", role="root"))
    node.consul_api.ask("PUT", "kv/web/greeting", b"hello")
    node.rest.post("/v3/auth/enable", {})
    confman("role", "grant", "nomad", "--services", "default", "--verbs", "read,write")
    confman("role", "grant-permission", "nomad", "read", "confman/kv/web/", "--prefix")
    confman("service-account", "set", "nomad", "--roles", "nomad")
    return confman("service-account", "key", "add", "nomad").strip()


def story(node, folder, token):
    def instances(query):
        return Http(node.consul_port).ask("GET", "health/service/" + query, token=token).parsed

    def job(count):
        with open(os.path.join(folder, "web.nomad"), "w", encoding="ascii") as f:
            f.write(JOB % count)
        done = subprocess.run([NOMAD, "job", "run", "-detach", f.name], capture_output=True,
                              text=True, check=False)
        return done.returncode == 0

    def passing(name="web"):
        return len(instances(name + "?passing"))

    wait_until(lambda: passing("nomad-client") == 1, SECONDS, "Nomad registers itself")
    wait_until(lambda: job(1), SECONDS, "Nomad takes a job")
    wait_until(lambda: passing() == 1, SECONDS, "the job's service passes")
    port = instances("web")[0]["Service"]["Port"]
    assert Http(port).ask("GET", "/").outcome == (200, "hello"), "the template has the key"
    assert Http(node.consul_port).ask("GET", "kv/web/greeting").status == 403
    variables = Http(port).ask("GET", "/variables").outcome[1]
    assert "NOMAD_PORT_http" in variables and token not in variables, "the task lacks the token"
    wait_until(lambda: job(2), SECONDS, "Nomad takes another one")
    wait_until(lambda: passing() == 2, SECONDS, "two pass")
    node.stop()
    node.start()
    wait_until(lambda: passing() == 2, SECONDS, "two pass after a restart")
    wait_until(lambda: job(1), SECONDS, "Nomad takes the first one again")
    wait_until(lambda: passing() == 1, SECONDS, "Nomad goes on after a restart")
    subprocess.run([NOMAD, "job", "stop", "-detach", "web"], check=True, capture_output=True)
    wait_until(lambda: instances("web") == [], SECONDS, "it is gone")


def unmount(folder):
    """What Nomad leaves mounted below."""
    with open("/proc/self/mounts", encoding="utf-8") as f:
        places = [line.split()[1] for line in f]
    for place in places:
        if place.startswith(folder):
            subprocess.run(["umount", place], check=True)


def alone():
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with consul_node() as node, tempfile.TemporaryDirectory() as folder:
        with open(os.path.join(folder, "agent.hcl"), "w", encoding="ascii") as f:
            f.write(AGENT % dict(folder=folder, consul=node.consul_port))
        # Since Nomad 1.10, templates use a token from the environment, but not consul.token.
        token = give_token(node)
        log_path = os.path.join(folder, "log")
        with open(log_path, "w", encoding="utf-8") as log, \
                subprocess.Popen([NOMAD, "agent", "-config", f.name], stdout=log, stderr=log,
                                 env=dict(os.environ, CONSUL_HTTP_TOKEN=token)) as agent:
            try:
                story(node, folder, token)
            except AssertionError:
                with open(log_path, encoding="utf-8") as f:
                    print("".join(f.readlines()[-30:]))
                raise
            finally:
                agent.send_signal(signal.SIGINT)
                agent.wait(SECONDS)
                unmount(folder)
    print("1 passed, 0 failed")


def main():
    if sys.argv[1:] == ["--alone"]:
        alone()
    elif not os.path.exists(NOMAD) or os.getuid() or not shutil.which("unshare"):
        print("nomad: left out; it takes root, unshare and tools/clients.sh")
        print("0 passed, 0 failed, 1 skipped")
    else:
        command = ["unshare", "--net", "--mount", sys.executable, __file__, "--alone"]
        sys.exit(subprocess.run(command, check=False).returncode)


if __name__ == "__main__":
    main()
