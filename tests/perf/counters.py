"""What an addition to a counter costs beside a put to a replicated key, in server CPU time.
Two regions on loopback, 1,000 keys, REST. CONFMAN_BIN names the server."""
import os
import statistics
import subprocess

from region_speed import ROOT, do, pair


def cpu_us(member, policy):
    line = subprocess.check_output([
        os.path.join(ROOT, "build/release/perf"), "http", "--port", str(member.port), "-d", "2",
        "--method", "PUT", "--path", "/v1/keys/%s/#" % policy, "--body", '{"add":1}', "-c", "4",
        "-s", "64", "--keys", "1000", "--server-pid", str(member.process.pid)], text=True)
    fields = dict(word.split("=") for word in line.split())
    assert fields["errors"] == "0", line
    return float(fields["server_cpu_us"])


def main():
    with pair("replicated/") as (eu, _):
        do(eu, "POST", "regions:share", prefix="counter/", policy="counter")
        for i in range(2000):    # the load takes 201 for an error
            do(eu, "PUT", "keys/%s/%d" % ("counter" if i % 2 else "replicated", i // 2), add=1)
        rounds = [(cpu_us(eu, "replicated"), cpu_us(eu, "counter")) for _ in range(3)]
    put, addition = map(statistics.median, zip(*rounds))
    print("put %.2f us, addition %.2f us: %.2f times" % (put, addition, addition / put))


if __name__ == "__main__":
    main()
