"""The settings that `confman join` copies, and the probe that fails at a sealed member."""
import json
import pathlib

import pytest

from lib.cluster import Cluster
from lib.machines import Machine, Site
from lib.node import free_port, target, wait_until
from lib.seal import seal_args, write_private
from lib.transit import Transit

pytestmark = [pytest.mark.skipif(target() != "confman", reason="only for confman"),
              pytest.mark.cluster, pytest.mark.check]
SECONDS = 60


def settings(machine: Machine) -> dict[str, str]:
    lines = machine.read("confman.yaml").decode().splitlines()[1:]
    return {name: json.loads(value) for name, _, value in (x.partition(": ") for x in lines)}


def options(**values: object) -> list[str]:
    return [word for name, value in values.items()
            for word in ("--set", "%s=%s" % (name.replace("_", "-"), value))]


def test_a_member_gets_the_settings_that_it_does_not_override() -> None:
    with Site() as site:
        a, b, c = map(site.machine, "abc")
        consul, header = "127.0.0.1:%d" % free_port(), pathlib.Path(site.folder, "header")
        header.write_text("x: y\n")
        token = a.init("--uses", 2, *options(
            auto_compaction_retention=0, audit_required="true", backup_keep=3, leader_priority=5,
            listen_consul=consul, rollout_metrics_headers_file=header, datacenter="east",
            backup_dir=a.path("kept")))
        a.start()
        header.unlink()

        # Neither failure uses the token up.
        assert "listen-consul" in b.join(token, status=1).stderr.splitlines()[0]
        own = options(listen_consul="127.0.0.1:%d" % free_port(), backup_keep=4)
        assert str(header) in b.join(token, *own, status=1).stderr
        header.write_text("x: y\n")
        assert "audit-required" in b.join(token, *own).stdout
        assert settings(b).items() >= {
            "auto-compaction-retention": "0", "audit-required": "true", "backup-keep": "4",
            "backup-dir": b.path("kept"), "audit-log": b.path("audit.log"), "name": "b",
            "datacenter": "east", "rollout-metrics-headers-file": str(header)}.items()
        assert "leader-priority" not in settings(b)
        b.start()

        c.join(token, "--advertise", "127.0.0.2")
        assert settings(c)["listen-consul"] == consul.replace("0.1:", "0.2:")
        assert "given twice" in site.machine("d").join(token, *own, "--set", "backup-keep=5",
                                                       status=2).stderr

        us = site.machine("us")
        us.join(a.token("--region", "us", "--this-region", "eu"), "--advertise", "127.0.0.3")
        assert (settings(us)["backup-keep"], "datacenter" in settings(us)) == ("3", False)


def test_a_member_gets_the_settings_of_a_transit_seal() -> None:
    transit = Transit()
    try:
        with Site() as site:
            a, b = map(site.machine, "ab")
            write_private(site.folder + "/token", "any")
            words = seal_args(transit.url, "--seal-transit-token-file", site.folder + "/token")
            token = a.init(*options(**{n[2:]: v for n, v in zip(words[::2], words[1::2])}))
            a.start().root("secret", "put", "s", "k=kept")
            b.join(token)
            b.start()
            wait_until(lambda: "kept" in b.root("secret", "get", "s", status=None).stdout, SECONDS,
                       "b unseals itself")
            assert "seal-key-file" not in settings(b)
    finally:
        transit.close()


def test_a_sealed_member_is_not_preferred_unless_all_are_sealed() -> None:
    with Cluster(2) as cluster:
        first, second = cluster.members.values()

        def preferred() -> list[bool]:
            assert first.ready() and second.ready()
            return [m.rest.ask("GET", "/health/ready?prefer=unsealed").status == 200
                    for m in (first, second)]
        wait_until(lambda: preferred() == [True, True], SECONDS, "there is no seal")
        shares = json.loads(first.cli.must("seal", "init", "--shares", 2, "--threshold", 2,
                                           "--json"))["keys"]
        first.rest.set_config("a", 1)
        wait_until(lambda: preferred() == [True, False], SECONDS, "the sealed member defers")
        assert second.rest.get("config/a?consistency=linearizable")["value"] == 1

        second.stop()
        second.start().wait_ready()
        assert second.rest.ask("GET", "/health/ready?prefer=unsealed").status == 503
        first.cli.must("seal", "seal", "--yes")
        wait_until(lambda: preferred() == [True, True], SECONDS, "all are sealed")
        for share in shares:
            second.cli.run("seal", "unseal", "--share-file", "-", stdin=share)
        wait_until(lambda: preferred() == [False, True], SECONDS, "the other one defers")
