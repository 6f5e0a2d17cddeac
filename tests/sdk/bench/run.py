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

from lib.node import Node, confman_bin
from lib.sdk import BUILD, SDKS

HERE = pathlib.Path(__file__).resolve().parent


def start_rollout(variables: dict[str, str]) -> None:
    for command in ["project create bench --environments prod",
                    "project metric set idle --rate --margin 0.5%",
                    "project metric set watched --rate --margin 0.5%",
                    "flag set checkout --percentage 0",
                    "flag set checkout --percentage 100 --rollout --watch watched"]:
        subprocess.run([confman_bin(), *command.split()], check=True, stdout=sys.stderr,
                       env=dict(variables, CONFMAN_PROJECT="bench"))


def main() -> None:
    with contextlib.closing(Node().start()) as node:
        variables = dict(os.environ, CONFMAN_ENDPOINT=node.url, SDK_BUILD=BUILD,
                         BENCH_FLAGS=str(HERE / "flags.json"))
        subprocess.run([confman_bin(), "flag", "import", HERE / "flags.json", "--format",
                        "unleash"], env=variables, check=True, stdout=sys.stderr)
        start_rollout(variables)
        print("language flag confman unleash confman-ns", flush=True)
        for language in sys.argv[1:] or SDKS:
            lines = subprocess.check_output([HERE / language / "run.sh"], env=variables, text=True)
            for line in lines.splitlines():
                print(line, f"{1e9 / float(line.split()[2]):.0f}", flush=True)


if __name__ == "__main__":
    main()
