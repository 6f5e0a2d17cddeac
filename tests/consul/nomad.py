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
from lib.node import ROOT, wait_until
from lib.web import curl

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
      config {
        command = "/usr/bin/python3"
        args = ["-m", "http.server", "--bind", "127.0.0.1", "${NOMAD_PORT_http}"]
      }
    }
  }
}
"""


def story(node, folder):
    def job(count):
        with open(os.path.join(folder, "web.nomad"), "w", encoding="ascii") as f:
            f.write(JOB % count)
        done = subprocess.run([NOMAD, "job", "run", "-detach", f.name], capture_output=True,
                              text=True, check=False)
        return done.returncode == 0

    def passing(name="web"):
        return len(curl(node.consul + "health/service/%s?passing" % name).json)

    wait_until(lambda: passing("nomad-client") == 1, SECONDS, "Nomad registers itself")
    wait_until(lambda: job(1), SECONDS, "Nomad takes a job")
    wait_until(lambda: passing() == 1, SECONDS, "the job's service passes")
    wait_until(lambda: job(2), SECONDS, "Nomad takes another one")
    wait_until(lambda: passing() == 2, SECONDS, "two pass")
    node.stop()
    node.start()
    wait_until(lambda: passing() == 2, SECONDS, "two pass after a restart")
    wait_until(lambda: job(1), SECONDS, "Nomad takes the first one again")
    wait_until(lambda: passing() == 1, SECONDS, "Nomad goes on after a restart")
    subprocess.run([NOMAD, "job", "stop", "-detach", "web"], check=True, capture_output=True)
    wait_until(lambda: curl(node.consul + "health/service/web").json == [], SECONDS, "it is gone")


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
        log_path = os.path.join(folder, "log")
        with open(log_path, "w", encoding="utf-8") as log, \
                subprocess.Popen([NOMAD, "agent", "-config", f.name], stdout=log,
                                 stderr=log) as agent:
            try:
                story(node, folder)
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
