"""Installs the npm packages that a test needs."""
import fcntl
import hashlib
import pathlib
import subprocess
import sys


def install(folder, what):
    """By the folder's lock file, when that is new."""
    mark = pathlib.Path(folder, "node_modules", ".installed")
    with pathlib.Path(folder, "package-lock.json").open("rb") as f:
        fcntl.flock(f, fcntl.LOCK_EX)   # several steps may need the same packages
        want = hashlib.sha256(f.read()).hexdigest()
        if mark.exists() and mark.read_text() == want:
            return
        done = subprocess.run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"],
                              cwd=folder, capture_output=True, text=True)
        if done.returncode:
            sys.exit("npm could not install %s:\n%s" % (what, done.stdout + done.stderr))
        mark.write_text(want)
