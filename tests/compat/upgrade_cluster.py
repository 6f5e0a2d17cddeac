"""A production cluster of the last release, in use, for rolling_upgrade.py."""
import contextlib
import itertools
import os
import pathlib
import shlex
import sys
from typing import Any
from unittest import mock

import grpc

from compat.upgrade_load import Application
from lib.etcd_api import pb
from lib.http_client import ConsulClient, RestClient, VaultClient
from lib.machines import Machine, Site
from lib.node import free_port, wait_until
from lib.release import LAST
from lib.sink_targets import Receiver

# The project `old` adopts data. No allow list covers the service `web`.
SETUP = """
user add ann:pw
user add bob:pw
project create shop --environments dev,prod --review prod --owner ann
project member add shop bob --as approver
config set old/level 0 --environment dev
project create old --environments dev --owner ann
secret put dev/db password=hunter2 --namespace shop
config set shop/app/password '${secret:shop/@env/db#password}' --environment dev
config set shop/app/level 0 --environment dev
flag set shop.beta '{"percentage": 100}' --environment dev
environment set lab
config set tools/level 0 --environment lab
guard set tools/ - < {"max_value_bytes": 100}
schema set tools/ - < {"type": "string"}
role add tools
role grant tools tools/ --environment lab --verbs read,write
role grant tools tools/ --namespace secret --verbs reveal,write
role grant-permission tools readwrite tools/ --prefix
role grant-permission tools readwrite confman/kv/tools/ --prefix
service-account set tools --roles tools
user add robot --no-password
user grant-role robot tools
approle put robot --ttl 3600
service-account set admin --roles root
mesh init
mesh admit web
mesh admit payment
mesh admit ledger
service register payment 192.0.2.2:8080 --ttl 0
config set mesh/callers/default/payment '{"allow": [{"from": ["*"]}]}' -e mesh --type json
config set mesh/callers/default/ledger '{"allow": [{"from": ["payment"]}]}' -e mesh --type json
"""
SDK_PROGRAM = """
import signal, confman
client = confman.Client()
flags = client.flags()
client.config("shop/app/", dict, on_change=lambda c: print(
    c["level"], c["password"], flags.enabled("shop.beta", {"targetingKey": "u"}), flush=True))
signal.pause()
"""


def as_release() -> Any:
    return mock.patch.dict(os.environ, CONFMAN_BIN=LAST.binary())


class Member:
    """A machine, with a client for each API."""

    def __init__(self, machine: Machine, sinks: pathlib.Path) -> None:
        self.machine, self.name = machine, machine.name
        self.vault_port, self.consul_port = free_port(), free_port()
        self.settings = ["--set", f"vault-listen=127.0.0.1:{self.vault_port}",
                         "--set", f"listen-consul=127.0.0.1:{self.consul_port}",
                         "--set", f"sinks={sinks}"]
        self.ca = machine.path("tls/ca.pem")
        self.rest = RestClient(machine.port, self.ca)
        self.vault = VaultClient(self.vault_port, self.ca)
        self.consul = ConsulClient(self.consul_port, self.ca)

    def restart(self, *options: str) -> None:
        self.machine.stop()
        self.machine.start(*options)

    def etcd(self, method: str, request: Any, token: str) -> Any:
        trust = grpc.ssl_channel_credentials(self.machine.read("tls/ca.pem"))
        with grpc.secure_channel(f"127.0.0.1:{self.machine.port}", trust,
                                 [("grpc.use_local_subchannel_pool", 1)]) as channel:
            call = channel.unary_unary("/etcdserverpb.KV/" + method,
                                       type(request).SerializeToString,
                                       getattr(pb, method + "Response").FromString)
            return call(request, timeout=60, metadata=[("token", token)])


class Production(contextlib.ExitStack):
    """Three members from `init` and `join`, so with TLS and authentication."""

    def __init__(self) -> None:
        super().__init__()
        self.site = self.enter_context(Site())
        self.site.variables = {"CONFMAN_TIMEOUT": "60s"}
        self.receiver = self.enter_context(Receiver())
        self.applications: list[tuple[Application, str]] = []
        self.levels = itertools.count(1)

    def set_up(self) -> None:
        sinks = pathlib.Path(self.site.folder, "sinks")
        sinks.mkdir()
        (sinks / "copy.yaml").write_text("to: %s\n%s\n" % (
            self.receiver.url, self.receiver.options[1].replace("=", ": ", 1)))
        self.members = [Member(self.site.machine(name), sinks) for name in ("one", "two", "three")]
        first = self.members[0].machine
        with as_release():
            first.init(*self.members[0].settings)
            first.start()
            for member in self.members[1:]:
                member.machine.join(first.token(), *member.settings)
                member.machine.start()
            wait_until(lambda: len(first.voters()) == 3, 60, "all members vote")
            for line in SETUP.strip().splitlines():
                command, _, text = line.partition(" < ")
                first.root(*shlex.split(command), text=text)
            self.keys = {name: first.json("service-account", "key", "add", name)["key"]
                         for name in ("admin", "tools")}
        self.root = self.members[0].rest.using(token=self.keys["admin"])
        for name, project, body in (("app", "shop", {"environment": "dev"}),
                                    ("ci", "shop", {"role": "ci"}), ("old", "old", {"role": "ci"})):
            self.keys[name] = self.root.post(f"projects/{project}/keys", body)["key"]
        self.log_in_to_vault()
        self.start_applications()

    def log_in_to_vault(self) -> None:
        vault, role = self.members[0].vault, "auth/approle/role/robot/"
        admin = vault.using(token=self.keys["admin"])
        self.keys["vault"] = vault.post("auth/approle/login", {
            "role_id": admin.get(role + "role-id")["data"]["role_id"],
            "secret_id": admin.post(role + "secret-id", {})["data"]["secret_id"]}
        )["auth"]["client_token"]

    def start_applications(self) -> None:
        def start(name: str, key: str, line: str, *command: str) -> None:
            env = {"PATH": os.environ["PATH"], "HOME": self.site.folder, "CONFMAN_CLIENT": name,
                   "CONFMAN_ENDPOINT": ",".join(m.machine.endpoint for m in self.members),
                   "CONFMAN_CACERT": self.members[0].ca, "CONFMAN_TOKEN": self.keys[key],
                   "CONFMAN_TIMEOUT": "60s",
                   "PYTHONPATH": os.path.join(LAST.tree(), "sdk", "python", "src")}
            application = Application(name, list(command), env, self.site.folder)
            self.callback(application.close)
            self.applications.append((application, line))
        run = [LAST.binary(), "run"]
        program = ["--", "sh", "-c", "echo $LEVEL $PASSWORD; exec sleep 3600"]
        start("run", "app", "{} hunter2", *run, "--prefix", "shop/app/", "-e", "dev", *program)
        start("run-in-lab", "tools", "{}", *run, "--prefix", "tools/level", "-e", "lab",
              "--map", "tools/level=LEVEL", *program)
        start("sdk", "app", "{} hunter2 True", sys.executable, "-c", SDK_PROGRAM)

    def change_the_applications(self) -> int:
        """Returns the new value, once all of them have it."""
        level = next(self.levels)
        self.root.post("txn", {"changes": [
            {"key": key, "environment": environment, "value": str(level)}
            for key, environment in (("shop/app/level", "dev"), ("tools/level", "lab"))]})
        for application, line in self.applications:
            application.await_line(line.format(level))
        return level

    def read(self, member: Member, path: str) -> Any:
        return member.rest.ask("GET", path, token=self.keys["admin"]).parsed
