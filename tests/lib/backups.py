"""Takes and restores backups with the command line."""
import os
import shutil
import subprocess

from lib.node import confman_bin

SECONDS = 120
ETCDCTL = "/usr/bin/etcdctl"


def attempt(*words, **more):
    return subprocess.run([confman_bin(), *words], capture_output=True, text=True, timeout=SECONDS,
                          check=False, **more)


def confman(*words):
    done = attempt(*words)
    assert done.returncode == 0, done
    return done.stdout


def ask(node, *words):
    return confman(*words, "--endpoint", node.endpoint)


def etcdctl(*words, **more):
    return subprocess.run([ETCDCTL, *words], check=True, capture_output=True, timeout=SECONDS,
                          **more).stdout


def raw_get(node, key):
    return etcdctl("--endpoints", node.endpoint, "get", key, "--print-value-only")[:-1]


def raw_put(node, key, value):
    etcdctl("--endpoints", node.endpoint, "put", key, input=value)


def save(node, name, *options):
    path = os.path.join(node.folder, name)
    ask(node, "snapshot", "save", path, *options)
    return path


def copy_disk(data: str, image: str) -> str:
    """Copies a data directory like a snapshot of its disk, which is later put back in its place.
    The server cannot tell that from the original."""
    return shutil.copytree(data, image, ignore=shutil.ignore_patterns("location"))
