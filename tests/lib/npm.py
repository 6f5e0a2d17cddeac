"""Installs the npm packages that a test needs."""
import hashlib
import os
import subprocess
import sys


def install(folder, what):
    """By the folder's lock file, when that is new."""
    mark = os.path.join(folder, "node_modules", ".installed")
    with open(os.path.join(folder, "package-lock.json"), "rb") as f:
        want = hashlib.sha256(f.read()).hexdigest()
    if os.path.exists(mark):
        with open(mark, encoding="ascii") as f:
            if f.read() == want:
                return
    done = subprocess.run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], cwd=folder,
                          capture_output=True, text=True)
    if done.returncode:
        sys.exit("npm could not install %s:\n%s" % (what, done.stdout + done.stderr))
    with open(mark, "w", encoding="ascii") as f:
        f.write(want)
