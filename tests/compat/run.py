"""Checks that programs written for each release work with today's build. `make compat` calls it.

A test is named RELEASE/PART/FILE::CLASS::TEST. These are the parts:

    suite        the release's black-box suite, with today's server, command line and libconfman
    clients      its tests of clients, with its command line and libconfman, and today's server
    server       the same tests, with today's clients and the last release's server
    sdks         its scenarios for SDKs, with its SDKs and today's server
    sdks-server  the same scenarios, with today's SDKs and the last release's server
    upgrade      upgrade_test.py: its server writes the data, and today's server takes over

A failure must be listed in differences.txt. CONFMAN_BIN names today's binary, CONFMAN_DRIVER its
tests/client/driver.c, and CONFMAN_RELEASES a folder with the releases' binaries. What they do not
name is built."""
import argparse
import fnmatch
import glob
import json
import os
import signal
import subprocess
import sys
import tempfile
import time

from lib.node import ROOT
from lib.release import LAST, RELEASES, make

HERE = os.path.dirname(os.path.abspath(__file__))
LOGS = os.path.join(ROOT, "build", "compat")
PARTS = ("upgrade", "suite", "clients", "server", "sdks", "sdks-server")

# The files of a release's tests/server that mostly test the command line or libconfman.
CLIENT_FILES = """access agent audit batch cli client client_subscribe discovery draft flag
    flag_commands history import login rollout run schema secret snapshot timeline""".split()

# What `make check` has time for: one file for each protocol and feature.
QUICK_FILES = {
    "suite": """auth consul discovery dns draft etcdctl eureka flag flagd gateway import rest
        push_resume rollout schema secret spring vault""".split(),
    "clients": "cli client_subscribe flag_commands run".split(),
    "server": "cli client_subscribe flag_commands run".split(),
}


def todays(variable, target):
    if variable in os.environ:
        return os.path.join(ROOT, os.environ[variable])
    make(ROOT, "MODE=quick", "build/quick/" + target)
    return os.path.join(ROOT, "build", "quick", target)


def todays_driver(release):
    """The release's test program, compiled with its own header and linked with today's library."""
    release.build("tests/client/driver.o")
    return todays("CONFMAN_DRIVER", f"releases/{release.name}/driver")


def combine(work, server, client):
    """Returns a program with the name confman, which some tests look for on the PATH."""
    path = os.path.join(work, "confman")
    os.chmod(work, 0o755)   # some tests run it as another user
    if server == client:
        os.symlink(server, path)
    else:
        subprocess.run(["gcc", "-DSERVER=" + json.dumps(server), "-DCLIENT=" + json.dumps(client),
                        os.path.join(HERE, "dispatch.c"), "-o", path], check=True)
    return path


def build_sdks(tree, folder):
    """Returns the variables for the scenarios. The parts clients and server test libconfman."""
    env = {"SDK_BUILD": folder,
           "SDK_LANGUAGES": os.environ.get("SDK_LANGUAGES", "python,go,java,node")}
    for language in env["SDK_LANGUAGES"].split(","):
        done = subprocess.run([os.path.join(tree, "sdk", language, "build.sh")], text=True,
                              env={**os.environ, **env}, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT)
        if done.returncode:
            raise RuntimeError(f"sdk/{language} of {tree} does not build:\n{done.stdout}")
    return env


def programs(release, part, work):
    """The variables that give a part its server and its clients."""
    today = todays("CONFMAN_BIN", "confman")
    if part == "upgrade":
        release.binary()
        return {"CONFMAN_BIN": today, "COMPAT_RELEASE": release.name}
    if part == "suite":
        return {"CONFMAN_BIN": combine(work, today, today),
                "CONFMAN_DRIVER": todays_driver(release)}
    if part == "clients":
        return {"CONFMAN_BIN": combine(work, today, release.binary()),
                "CONFMAN_DRIVER": release.build("driver")}
    if part == "server":
        return {"CONFMAN_BIN": combine(work, release.binary(), today),
                "CONFMAN_DRIVER": todays_driver(release)}
    if part == "sdks":
        return {"CONFMAN_BIN": today, **build_sdks(release.tree(), work)}
    return {"CONFMAN_BIN": release.binary(), **build_sdks(ROOT, work)}


def test_files(release, part, quick):
    """A part's files. There are none if the part does not apply to the release."""
    if part.endswith("server") and release != LAST:
        return []
    if part == "upgrade":
        return [os.path.join(HERE, "upgrade_test.py")]
    if part.startswith("sdks"):
        folder, names = "sdk", [] if quick else ["scenarios"]
    elif quick:
        folder, names = "server", QUICK_FILES[part]
    else:
        folder, names = "server", ["*"] if part == "suite" else CLIENT_FILES
    pattern = os.path.join(glob.escape(release.tree()), "tests", folder, "%s_test.py")
    return sorted(path for name in names for path in glob.glob(pattern % name))


def pytest_options(tree):
    if os.path.exists(os.path.join(tree, "pytest.ini")):
        return ["-m", "not check and not soak"]
    # Before 0.3, each file was a unittest program. Today's pytest.ini must not apply to it.
    return ["-c", os.devnull, "--rootdir", tree, "--confcutdir", tree, "--dist", "loadfile",
            "--tb=short", "--timeout", "400", "-p", "no:cacheprovider", "-p", "no:nose"]


def read_outcomes(path):
    """{FILE::CLASS::TEST: record}. A failure in any phase of a test is its outcome."""
    outcomes = {}
    with open(path, encoding="utf-8") as f:
        for record in map(json.loads, f):
            file, separator, rest = record["test"].partition("::")
            name = os.path.basename(file) + separator + rest
            if outcomes.get(name, {}).get("outcome") != "failed":
                outcomes[name] = record
    return outcomes


def run_part(release, part, files, options):
    """Returns {name: record} of its tests."""
    stem = os.path.join(LOGS, f"{release.name}-{part}")
    tree = ROOT if part == "upgrade" else release.tree()
    if options.failed:
        earlier = read_outcomes(stem + ".json") if os.path.exists(stem + ".json") else {}
        files = [r["test"] for r in earlier.values() if r["outcome"] == "failed"]
    if not files:
        return {}
    with tempfile.TemporaryDirectory(prefix="compat-") as work:
        env = {**os.environ, **programs(release, part, work), "COMPAT_OUTCOMES": stem + ".json",
               "PYTHONPATH": os.pathsep.join([os.path.join(tree, "tests"), HERE]),
               "CONFMAN_SPARSE_LOG": "1", "CONFMAN_BCRYPT_COST": "4",
               "CONFMAN_NETWORK_THREADS": "0", "GRPC_ENABLE_FORK_SUPPORT": "0"}
        with open(stem + ".log", "wb") as log, open(stem + ".json", "wb"):
            status = subprocess.run(
                [sys.executable, "-m", "pytest", "-q", "-p", "outcomes", "-n", str(options.workers),
                 *pytest_options(tree), "-k", options.k, *files],
                cwd=tree, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log).returncode
    outcomes = read_outcomes(stem + ".json")
    has_failure = any(r["outcome"] == "failed" for r in outcomes.values())
    if status != int(has_failure) and not (status == 5 and options.k):     # 5: nothing selected
        raise RuntimeError(f"pytest ended with status {status}; see {stem}.log")
    return {f"{release.name}/{part}/{name}": record for name, record in outcomes.items()}


def read_differences(path=os.path.join(HERE, "differences.txt")):
    """The patterns, which are the indented lines."""
    with open(path, encoding="utf-8") as f:
        return [line.strip() for line in f if line.startswith(" ") and line.strip()]


def judge(outcomes, patterns, is_complete):
    """Returns the failures that are not listed, and the patterns that excused no failure. Unless
    the run is complete, only patterns count whose tests ran."""
    failed = [name for name, record in outcomes.items() if record["outcome"] == "failed"]
    listed = {name for p in patterns for name in fnmatch.filter(failed, p.removeprefix("~"))}
    unlisted = [name for name in failed if name not in listed]
    needless = [p for p in patterns if not p.startswith("~") and not fnmatch.filter(failed, p)
                and (is_complete or fnmatch.filter(outcomes, p))]
    return unlisted, needless


def count(outcomes, outcome):
    return sum(record["outcome"] == outcome for record in outcomes.values())


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--release", choices=RELEASES, help="only this release")
    parser.add_argument("--part", choices=PARTS, action="append", help="only this part")
    parser.add_argument("-k", default="", help="only these tests, as by pytest -k")
    parser.add_argument("--quick", action="store_true", help="only what `make check` runs")
    parser.add_argument("--failed", action="store_true", help="only the last run's failures")
    parser.add_argument("-n", dest="workers", type=int, default=(os.cpu_count() or 1) + 2,
                        help="how many tests run at once")
    return parser.parse_args()


def main():
    options = parse_options()
    # Under nohup, the programs that the tests reload would inherit an ignored SIGHUP.
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    only = options.release or (LAST.name if options.quick else None)
    patterns = read_differences()
    os.makedirs(LOGS, exist_ok=True)
    outcomes = {}
    for release in [RELEASES[only]] if only else RELEASES.values():
        for part in options.part or PARTS:
            started = time.monotonic()
            found = run_part(release, part, test_files(release, part, options.quick), options)
            outcomes.update(found)
            if found:
                failed = len(judge(found, patterns, False)[0])
                print(f"{release.name}/{part:12} {time.monotonic() - started:4.0f} s   "
                      f"{count(found, 'passed')} passed, {failed} failed, "
                      f"{count(found, 'failed') - failed} listed as different.", flush=True)
    if not outcomes:
        raise RuntimeError("no test was selected")
    is_complete = not (only or options.part or options.k or options.failed)
    unlisted, needless = judge(outcomes, patterns, is_complete)
    for name in unlisted:
        lines = outcomes[name]["text"].splitlines()[-12:]
        print("FAIL " + name, *(line[:300] for line in lines), sep="\n    ")
    for pattern in needless:
        print("listed in tests/compat/differences.txt, but did not occur: " + pattern)
    passed = count(outcomes, "passed")
    skipped = len(outcomes) - passed - len(unlisted)
    print(f"{passed} passed, {len(unlisted)} failed, {skipped} skipped")
    return 1 if unlisted else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (RuntimeError, subprocess.CalledProcessError) as error:
        sys.exit(f"compat: {error}")
