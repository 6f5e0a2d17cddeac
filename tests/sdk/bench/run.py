"""Flag evaluations a second in each SDK, beside Unleash's SDK in the same process.

    tests/py tests/sdk/bench/run.py [LANGUAGE...]       after each language's build.sh

Both SDKs get the flags of flags.json. A language's run.sh prints a line for each flag.
"""
import contextlib
import os
import pathlib
import subprocess
import sys

from lib.node import Node, confman_bin
from lib.sdk import BUILD, SDKS

HERE = pathlib.Path(__file__).resolve().parent


def main():
    with contextlib.closing(Node().start()) as node:
        variables = dict(os.environ, CONFMAN_ENDPOINT=node.url, SDK_BUILD=BUILD,
                         BENCH_FLAGS=str(HERE / "flags.json"))
        subprocess.run([confman_bin(), "flag", "import", HERE / "flags.json", "--format",
                        "unleash"], env=variables, check=True, stdout=sys.stderr)
        print("language flag confman unleash", flush=True)
        for language in sys.argv[1:] or SDKS:
            subprocess.run([HERE / language / "run.sh"], env=variables, check=True)


if __name__ == "__main__":
    main()
