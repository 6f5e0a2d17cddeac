"""Runs the black-box suite, its parts side by side, and adds up their sums:

    run.py [--target etcd] [part...]    part X is X_test.py; CONFMAN_BIN names another binary
"""
import concurrent.futures
import os
import re
import subprocess
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
PARTS = sorted(f[:-len("_test.py")] for f in os.listdir(HERE) if f.endswith("_test.py"))
PART_SECONDS = 400
# The longest start first, so that none of them is left to run alone at the end.
LONG = ("door", "oidc", "client", "login", "rights", "etcd_start", "sink", "dns", "seal", "limits",
        "moving", "marker", "consul", "gateway", "draft", "rollout", "run", "snapshot", "tls",
        "hostile", "rest", "vault_access", "threads", "vault")
SUM = re.compile(r"^(\d+) passed, (\d+) failed$", re.M)


def run(part):
    """(part, passed, failed, seconds, output)"""
    started = time.monotonic()
    try:
        done = subprocess.run([sys.executable, os.path.join(HERE, part + "_test.py")],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              timeout=PART_SECONDS)
        output, code = done.stdout.decode("utf-8", "replace"), done.returncode
    except subprocess.TimeoutExpired as e:
        output, code = (e.stdout or b"").decode("utf-8", "replace") + "\nit did not end", 1
    sums = SUM.findall(output)
    passed, failed = (int(n) for n in sums[-1]) if sums else (0, 1)
    if code and not failed:
        failed = 1
    return part, passed, failed, time.monotonic() - started, output


def main():
    arguments = sys.argv[1:]
    if arguments[:1] == ["--target"]:
        os.environ["CONFMAN_TARGET"] = arguments[1]
        arguments = arguments[2:]
    os.environ["CONFMAN_SPARSE_LOG"] = "1"
    os.environ.setdefault("CONFMAN_BCRYPT_COST", "4")
    unknown = [a for a in arguments if a not in PARTS]
    if unknown:
        sys.exit("no part %s; there are: %s" % (", ".join(unknown), " ".join(PARTS)))
    parts = [p for p in PARTS if p in arguments or not arguments]
    parts.sort(key=lambda part: LONG.index(part) if part in LONG else len(LONG))
    all_passed = all_failed = 0
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count() + 2) as pool: # they wait a lot
        for part, passed, failed, seconds, output in pool.map(run, parts):
            if failed:
                print(SUM.sub("", output).rstrip())
            print("%-10s %3d passed, %d failed in %.1f s" % (part, passed, failed, seconds),
                  flush=True)
            all_passed, all_failed = all_passed + passed, all_failed + failed
    print("%d passed, %d failed" % (all_passed, all_failed))
    sys.exit(1 if all_failed else 0)


if __name__ == "__main__":
    main()
