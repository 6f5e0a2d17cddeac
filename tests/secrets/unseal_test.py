"""A member that root has sealed is unsealed only by root, or with proof of the key."""
import contextlib
import hashlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from lib.node import target, wait_until
from lib.seal import make_key, write_private
from lib.vault_servers import Client, Confman

pytestmark = pytest.mark.skipif(target() != "confman", reason="only confman has a seal")
ROT13 = "exec tr A-Za-z N-ZA-Mn-za-m\n"
# A key service that fails while the file SCRIPT.down exists.
SERVICE = '#!/bin/sh\nif [ -e "$0.down" ]; then echo "token hunter2" >&2; exit 1; fi\n' + ROT13


def is_sealed(server: Confman) -> bool:
    return bool(server.native("GET", "seal")["sealed"])


def await_unsealed(server: Confman) -> None:
    wait_until(lambda: not is_sealed(server), 30, "the member is unsealed")


@contextlib.contextmanager
def with_service(folder: Path) -> Iterator[Confman]:
    script = folder / "service"
    script.write_text(SERVICE)
    script.chmod(0o700)
    with contextlib.closing(Confman(seal=False, args=["--seal-command", str(script)])) as server:
        await_unsealed(server)
        yield server


@pytest.fixture(params=["static", "kms"], name="sealed")
def sealed_fixture(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[Confman, str]]:
    """A server that root has sealed, and a file with its key."""
    static = request.param == "static"
    with contextlib.closing(Confman()) if static else with_service(tmp_path) as server:
        server.write("secret/data/db", data={"a": "b"})
        key_file = server.node.key_file if static else str(tmp_path / "recovery.key")
        if not static:
            made = server.native("POST", "seal/migrate", type="kms", recovery_key=True)
            write_private(key_file, made["recovery_key"])
        server.native("POST", "seal/seal")
        yield server, key_file


def test_only_root_or_the_key_unseals(sealed: tuple[Confman, str]) -> None:
    server, key_file = sealed
    node = server.node
    server.native("PUT", "users/ann", roles=[])
    server.native("POST", "users/ann?action=password", password="pw")
    wrong = make_key(node.folder, "wrong.key")
    for body in {}, {"reset": True}, {"share": "00" * 33}, {"proof": "00" * 32}:
        node.rest.expect(403, "POST", "seal/unseal", body)
    node.rest.expect(403, "POST", "seal/unseal", {}, user="ann:pw")
    for body in {}, {"key": "00" * 32}:
        assert Client(server.port).ask("PUT", "sys/unseal", body)[0] == 403
    assert "--seal-key FILE" in node.cli.expect(1, "seal", "unseal").stderr
    assert "not the key" in node.cli.expect(1, "seal", "unseal", "--seal-key", wrong).stderr
    assert is_sealed(server)

    for unseal in (lambda: node.cli.must("seal", "unseal", "--seal-key", key_file),
                   lambda: node.cli.must("seal", "unseal", user="root:pw"),
                   lambda: server.write("sys/unseal")):
        unseal()
        await_unsealed(server)
        assert server.read("secret/data/db")["data"] == {"a": "b"}
        server.native("POST", "seal/seal")
        node.rest.expect(403, "POST", "seal/unseal", {})


def test_the_proof_is_as_documented_and_vault_takes_the_key() -> None:
    with contextlib.closing(Confman()) as server:
        key = Path(server.node.key_file).read_bytes()
        server.native("POST", "seal/seal")
        proof = hashlib.sha256(b"confman unseal" + key).hexdigest()
        assert not server.node.rest.post("seal/unseal", {"proof": proof})["sealed"]
        server.native("POST", "seal/seal")
        assert not Client(server.port).write("sys/unseal", key=key.hex())["sealed"]


def test_only_root_sees_the_error_of_a_key_service(tmp_path: Path) -> None:
    with with_service(tmp_path) as server:
        server.write("secret/data/db", data={"a": "b"})
        server.native("POST", "seal/seal")
        (tmp_path / "service.down").touch()
        server.native("POST", "seal/unseal")
        wait_until(lambda: "hunter2" in server.native("GET", "seal")["waits_for"], 30, "it fails")
        anonymous = server.node.rest.post("seal/unseal", {})
        assert anonymous["sealed"] and "hunter2" not in anonymous["waits_for"]
