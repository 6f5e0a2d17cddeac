"""Ansible's modules for Vault and Consul, on confman and on the real servers.

`make conformance` calls it, and tools/clients.sh installs Ansible. Each playbook applies, changes
and destroys on both servers. The test compares what each task returned, including whether it
reported a change, and what the servers hold after each step.
"""
import json
import os
import pathlib
import socket
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

from lib import consul_servers, vault_servers
from lib.node import ROOT, wait_until

HERE = pathlib.Path(__file__).resolve().parent
ANSIBLE = pathlib.Path(ROOT, "build/clients/ansible")
VAULT_PATHS = """secret/data/mail/smtp secret/metadata/mail/smtp legacy/licence
    auth/machines/role/mailer auth/staff/users/kim""".split()
CONSUL_PATHS = "kv/?recurse agent/services agent/checks session/list".split()


def play(server, playbook, step, number, **env):
    """Returns {name of a task: its result}."""
    variables = dict(round=number, consul_port=server.port,
                     ansible_python_interpreter=sys.executable)
    done = subprocess.run(
        [sys.executable, "-m", "ansible", "playbook", HERE / playbook, "--connection=local",
         "--inventory=localhost,", "--tags", step, "--extra-vars", json.dumps(variables)],
        env=dict(env, HOME=server.folder, PATH=os.environ["PATH"], LC_ALL="C.UTF-8",
                 PYTHONPATH=ANSIBLE, ANSIBLE_PIPELINING="1",
                 ANSIBLE_REMOTE_TMP=server.folder + "/remote",
                 ANSIBLE_STDOUT_CALLBACK="ansible.posix.json"),
        stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert done.returncode == 0, f"{type(server).__name__}\n{done.stdout[-4000:]}{done.stderr}"
    return {task["task"]["name"]: outcome(task["hosts"]["localhost"])
            for task in json.loads(done.stdout)["plays"][0]["tasks"]}


def outcome(result):
    """A task's result without its arguments and traceback, which name the server."""
    kept = {name: v for name, v in result.items() if name not in ("invocation", "exception")}
    if kept.get("check"):
        kept["check"].pop("Status", None)     # depends on whether the check has run yet
    if "results" in kept:
        kept["results"] = [outcome(item) for item in kept["results"]]
    return kept


@unittest.skipUnless((ANSIBLE / "ansible_collections").exists(), "Ansible is not installed")
class AnsibleTest(unittest.TestCase):
    def compare(self, kinds, run, differences):
        servers, found = [], []
        for kind in kinds:
            servers.append(kind())
            self.addCleanup(servers[-1].close)
        for step, number in (("apply", 1), ("apply", 2), ("destroy", 2)):
            with ThreadPoolExecutor() as pool:
                results = pool.map(run, servers, [step] * 2, [number] * 2)
            found += differences(*results, f"{step} {number}:")
        self.assertFalse(found, "\n".join(found))

    @unittest.skipUnless(os.path.exists(vault_servers.VAULT), "vault is not installed")
    def test_vault(self):
        def run(server, step, number):
            found = play(server, "ansible_vault.yml", step, number, VAULT_ADDR=server.url,
                         VAULT_TOKEN=server.token)
            return found | {path: server.ask("GET", path)[1].get("data") for path in VAULT_PATHS}

        self.compare((vault_servers.Vault, vault_servers.Confman), run,
                     vault_servers.vault_differences)

    @unittest.skipUnless(os.path.exists(consul_servers.CONSUL), "consul is not installed")
    def test_consul(self):
        target = socket.create_server(("127.0.0.1", 0), backlog=4096)
        self.addCleanup(target.close)

        def run(server, step, number):
            found = play(server, "ansible_consul.yml", step, number,
                         TARGET="127.0.0.1:%d" % target.getsockname()[1])
            if step == "apply":
                wait_until(lambda: server.read("agent/checks")["port"]["Status"] == "passing", 120,
                           "the TCP check passes")
            return found | {path: server.read(path) for path in CONSUL_PATHS}

        self.compare((consul_servers.Consul, consul_servers.Confman), run,
                     consul_servers.consul_differences)
