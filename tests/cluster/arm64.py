"""The arm64 build under qemu, together with the native build. `make arm64` runs this."""
import os
from pathlib import Path
from typing import Any

import pytest

from lib.cluster import Cluster
from lib.node import ROOT, Node, confman_bin, wait_until

BINARIES = {"native": confman_bin(), "arm64": os.path.join(ROOT, "tests/qemu_confman.sh")}
# Bytes above 127 show a comparison of chars whose sign differs between the processors.
NAMES = ["a", "z", "é", "日本"]
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="off",
            targeting=dict(fractional=[["on", 50], ["off", 50]]))


def write(node: Node, tag: str) -> None:
    for name in NAMES:
        node.cli.expect(0, "put", f"{tag}/{name}", name * 2000)
    node.cli.expect(0, "config", "set", tag + "/ratio", "0.1")
    node.cli.expect(0, "secret", "put", tag, "password=" + NAMES[-1])
    assert node.rest.ask("PUT", "flags/" + tag, FLAG).status < 300


def read(node: Node, tag: str) -> list[Any]:
    assert node.rest.get("secrets/" + tag)["data"] == dict(password=NAMES[-1])
    keys = node.cli.expect(0, "get", "--prefix", tag + "/").stdout
    assert all(name * 2000 in keys for name in NAMES)
    values = [node.rest.ask("POST", "/ofrep/v1/evaluate/flags/" + tag,
                            dict(context=dict(targetingKey=f"{name}{i}"))).json["value"]
              for name in NAMES for i in range(10)]
    assert set(values) == {True, False}
    return [keys, values, node.cli.expect(0, "config", "get", tag + "/ratio").stdout]


@pytest.fixture(name="seal")
def make_seal(tmp_path: Path) -> list[str]:
    key = tmp_path / "seal.key"
    key.write_bytes(os.urandom(32))
    key.chmod(0o600)
    return ["--seal-key-file", str(key)]


@pytest.mark.parametrize("writer, reader", [("native", "arm64"), ("arm64", "native")])
def test_data_opens_on_the_other_architecture(
        monkeypatch: pytest.MonkeyPatch, seal: list[str], writer: str, reader: str) -> None:
    monkeypatch.setenv("CONFMAN_BIN", BINARIES[writer])
    with Node(args=seal) as node, Node(args=seal) as restored:
        write(node, "checkpoint")
        assert node.stop() == 0
        write(node.start(), "log")
        written = read(node, "checkpoint"), read(node, "log")
        backup = os.path.join(node.folder, "backup.snap")
        node.cli.expect(0, "snapshot", "save", backup)
        node.kill()

        monkeypatch.setenv("CONFMAN_BIN", BINARIES[reader])
        node.start()
        assert (read(node, "checkpoint"), read(node, "log")) == written
        assert restored.stop() == 0
        restored.data += ".restored"
        node.cli.expect(0, "snapshot", "restore", backup, "--data-dir", restored.data)
        restored.start()
        assert (read(restored, "checkpoint"), read(restored, "log")) == written


def test_both_architectures_form_a_cluster(monkeypatch: pytest.MonkeyPatch,
                                           seal: list[str]) -> None:
    with Cluster(3, args=[*seal, "--network-threads", "2"]) as cluster:
        arm, native = cluster.members[1], cluster.members[2]
        assert arm.stop() == 0
        with monkeypatch.context() as patch:
            patch.setenv("CONFMAN_BIN", BINARIES["arm64"])
            arm.start()
        wait_until(arm.ready, 60, "the arm64 member is ready")
        assert "qemu" in os.readlink(f"/proc/{arm.process.pid}/exe")
        write(arm, "arm")
        write(native, "native")
        for tag in "arm", "native":
            assert read(arm, tag) == read(native, tag)
        revision = native.rest.get("status")["revision"]
        hashes = {member.rest.ask("POST", "/v3/maintenance/hashkv",
                                  dict(revision=revision)).json["hash"]
                  for member in (arm, native)}
        assert len(hashes) == 1
