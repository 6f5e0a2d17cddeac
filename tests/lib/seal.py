"""Servers with a seal, and their key files."""
import base64
import os
import subprocess

from lib.node import Node


def make_key(folder, name="seal.key"):
    path = os.path.join(folder, name)
    with open(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as f:
        f.write(os.urandom(32))
    return path


def sealed_node(**more):
    node = Node(**more)
    node.key_file = make_key(node.folder)
    node.args += ["--seal-key-file", node.key_file]
    return node


KEY = "unseal"


def write_private(path, text):
    with open(os.open(path + ".new", os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600), "w",
              encoding="ascii") as f:
        f.write(text + "\n")
    os.rename(path + ".new", path)


def opened_by(client, endpoint):
    """The seal's key, as only the transit can open it."""
    value = subprocess.run(["/usr/bin/etcdctl", "--endpoints", endpoint, "get",
                            "confman/seal-config", "--print-value-only"], check=True,
                           capture_output=True, timeout=60).stdout
    sealed = value[value.index(b"vault:v"):].rstrip(b"\n").decode()
    plain = client.secrets.transit.decrypt_data(name=KEY, ciphertext=sealed)
    return base64.b64decode(plain["data"]["plaintext"])


def seal_args(url, *more):
    return ["--seal-transit-address", url, "--seal-transit-key", KEY, *more]
