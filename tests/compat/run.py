"""Runs one part of `make compat`. Further arguments go to pytest.

    data             today's binary opens each release's data; the changelog has each difference
    old_logs         it replays what each release writes with three members, also at held versions
    upgrade          rolling upgrades from the last release
    manual           the examples of the last release's manual, with today's binary
    manual_old_cli   the same, with that release's command line and today's server
    sdks             its scenarios for SDKs, with its SDKs and today's server

The last three run in a copy of the release's tree, which has the upgrade steps of differences.txt.
CONFMAN_BIN names today's binary, and SDK_LANGUAGES selects SDKs."""
import argparse
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile

from compat import differences
from lib.node import ROOT, confman_bin
from lib.release import LAST, RELEASES, make

HERE = pathlib.Path(ROOT, "tests", "compat")
PARTS = ("data", "old_logs", "upgrade", "manual", "manual_old_cli", "sdks")
PARALLEL = ["-n", str((os.cpu_count() or 1) + 1)]
# Each of the last three runs many blocks of the manual, and ends at the first that fails.
MANUAL_TESTS = ["tests/pages.py", "tests/cluster/recipes_test.py",
                "tests/cluster/production_test.py", "tests/cluster/runbooks_test.py"]


def pytest(tree: pathlib.Path, arguments: list[str], **variables: str) -> int:
    status = subprocess.run([tree / "tests/py", "-m", "pytest", "-q", *arguments], cwd=tree,
                            env={**os.environ, "PYTHONPATH": "", **variables}).returncode
    return 0 if status == 5 and "-k" in arguments else status   # 5: no test is selected


def copy_release(work: pathlib.Path) -> pathlib.Path:
    tree = work / LAST.name
    shutil.copytree(LAST.tree(), tree, symlinks=True, ignore=lambda folder, _: (
        ["build"] if folder == LAST.tree() else []))
    differences.take_upgrade_steps(differences.read(), tree)
    shutil.copy(HERE / "pages.py", tree / "tests")
    return tree


def old_cli_with_todays_server(work: pathlib.Path) -> str:
    subprocess.run(["gcc", "-DSERVER=" + json.dumps(confman_bin()),
                    "-DCLIENT=" + json.dumps(LAST.binary()), HERE / "dispatch.c",
                    "-o", work / "confman"], check=True)
    return str(work / "confman")


def build_sdks(tree: pathlib.Path, folder: pathlib.Path) -> dict[str, str]:
    """Returns the variables for the scenarios."""
    has_dotnet = not subprocess.run(["sh", "-c", ". sdk/dotnet/env.sh"], cwd=tree).returncode
    languages = os.environ.get("SDK_LANGUAGES", "c,python,go,java,node" + ",dotnet" * has_dotnet)
    variables = {"SDK_BUILD": str(folder), "SDK_LANGUAGES": languages,
                 "LIBCONFMAN": os.path.join(LAST.tree(), "build", "lib", "libconfman.a")}
    for language in languages.split(","):
        if language == "c":
            make(LAST.tree(), "libconfman")
        home = "tests/sdk/drivers" if language == "c" else "sdk"
        subprocess.run([tree / home / language / "build.sh"], env=os.environ | variables,
                       check=True)
    return variables


def run_examples(part: str, arguments: list[str], work: pathlib.Path) -> int:
    tree = copy_release(work)
    if part == "sdks":
        return pytest(tree, ["tests/sdk/scenarios_test.py", *arguments], CONFMAN_BIN=confman_bin(),
                      **build_sdks(tree, work / "sdk"))
    binary = confman_bin() if part == "manual" else old_cli_with_todays_server(work)
    return pytest(tree, [*PARALLEL, "--dist", "load", *MANUAL_TESTS, *arguments],
                  CONFMAN_BIN=binary)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=PARTS)
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    # Under nohup, the programs that the tests reload would inherit an ignored SIGHUP.
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    if options.part == "data":
        return pytest(pathlib.Path(ROOT), [*PARALLEL, "--dist", "load", str(HERE),
                                           *options.arguments])
    LAST.binary()   # The build must not count against a test's time limit.
    if options.part == "old_logs":
        for release in RELEASES.values():
            release.binary()
        return pytest(pathlib.Path(ROOT), [*PARALLEL, "--dist", "load", "-raP",
                                           str(HERE / "old_logs.py"), *options.arguments])
    if options.part == "upgrade":
        return pytest(pathlib.Path(ROOT), ["-s", str(HERE / "rolling_upgrade.py"),
                                           *options.arguments])
    with tempfile.TemporaryDirectory(prefix="compat-") as work:
        os.chmod(work, 0o755)   # Some tests run programs as another user.
        return run_examples(options.part, options.arguments, pathlib.Path(work))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (RuntimeError, ValueError, subprocess.CalledProcessError) as error:
        sys.exit(f"compat: {error}")
