"""The binary of the last release: CONFMAN_RELEASED_BIN, or else one built from the history."""
import os
import subprocess

from lib.node import ROOT

RELEASE = "48ab6058"


def released_binary():
    if "CONFMAN_RELEASED_BIN" in os.environ:
        return os.environ["CONFMAN_RELEASED_BIN"]
    folder = os.path.join(ROOT, "build", RELEASE)
    os.makedirs(folder, exist_ok=True)
    source = subprocess.run(["git", "archive", RELEASE], cwd=ROOT, check=True, capture_output=True)
    subprocess.run(["tar", "-x"], cwd=folder, input=source.stdout, check=True)
    subprocess.run(["make", "-s", "-j2", "O=build/old", "build/old/confman"], cwd=folder,
                   check=True, stdout=subprocess.DEVNULL)
    return os.path.join(folder, "build/old/confman")
