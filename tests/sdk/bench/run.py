"""Flag evaluations a second in each SDK, beside Unleash's SDK in the same process.

    tests/py tests/sdk/bench/run.py [LANGUAGE...]       after each language's build.sh

Both SDKs get the flags of flags.json. A language's run.sh prints a line for each flag. It then
tracks two rates of the project bench: nothing watches `idle`, and a flag's rollout at 50% watches
`watched`, so that every user is in a group.
"""
import contextlib
import os
import pathlib
import subprocess
import sys

from lib.node import Node, confman_bin, wait_until
from lib.outcomes import counted, start_flag_rollout
from lib.sdk import BUILD, SDKS

HERE = pathlib.Path(__file__).resolve().parent


def start_rollout(node: Node) -> str:
    """Returns the path of a rollout that stays at 50%."""
    subprocess.run([confman_bin(), "project", "create", "bench"], check=True, stdout=sys.stderr,
                   env=dict(os.environ, CONFMAN_ENDPOINT=node.url))
    for name in "idle", "watched":
        node.rest.post("projects/bench/metrics", dict(name=name, kind="rate", margin=0.005))
    return start_flag_rollout(node.rest, "bench.checkout", "default",
                              dict(percent=50), gates=[dict(metric="watched")])


def main() -> None:
    with contextlib.closing(Node().start()) as node:
        variables = dict(os.environ, CONFMAN_ENDPOINT=node.url, SDK_BUILD=BUILD,
                         BENCH_FLAGS=str(HERE / "flags.json"))
        subprocess.run([confman_bin(), "flag", "import", HERE / "flags.json", "--format",
                        "unleash"], env=variables, check=True, stdout=sys.stderr)
        rollout = start_rollout(node)
        print("language flag confman unleash confman-ns", flush=True)
        for language in sys.argv[1:] or SDKS:
            before = sum(counted(node.rest, rollout))
            lines = subprocess.check_output([HERE / language / "run.sh"], env=variables, text=True)
            for line in lines.splitlines():
                print(line, f"{1e9 / float(line.split()[2]):.0f}", flush=True)
            wait_until(lambda before=before: sum(counted(node.rest, rollout)) > before, 60,
                       f"the rollout has the outcomes of {language}")


if __name__ == "__main__":
    main()
