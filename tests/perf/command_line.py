"""What commands cost: connections, round trips, completion, diff and `confman run`.

    tests/py tests/perf/command_line.py

CONFMAN_BIN names the program. The server has TLS and authentication. Times are CPU times.
"""
import contextlib
import json
import os
import pathlib
import statistics
import subprocess
import time
import types

from lib.node import confman_bin, wait_until
from lib.projects import FLAG, Team, enable_auth
from lib.round_trips import counted
from lib.seal import sealed_node
from projects import cpu_ms  # type: ignore[attr-defined]

CHANGES = 7


def row(work, figure, goal):
    print("| %s | %s | %s |" % (work, figure, goal), flush=True)


class Site:
    def __init__(self, stack):
        self.stack = stack
        self.node = stack.enter_context(
            sealed_node(tls=True, args=("--bcrypt-cost", "4", "--auth-token-ttl", "3600")))
        self.root = enable_auth(self.node)
        self.teams = {size: self.fill(size) for size in (50, 300, 10_000, 30_000)}

    def fill(self, size):
        team = Team(self.root, "p%d" % size, environments=["prod"], review=[])
        self.write(team, [dict(key="%s/part%d/key%d" % (team.name, i // 50, i),
                               value="host-%d.example" % i) for i in range(size)])
        return team

    @staticmethod
    def write(team, changes):
        for i in range(0, len(changes), 5000):
            done = team.rest["developer"].post("txn?environment=prod",
                                               dict(changes=changes[i:i + 5000]))
        return done["revision"]

    def command(self, team, line, quiet_s=0.0, endpoints=1):
        """Returns the traffic and the logins of a developer's command."""
        before = self.root.metric("confman_logins_total")
        with counted(self.node.port, quiet_s) as traffic:
            self.node.cli.must(
                *line.split(), "--project", team.name, *("-e", "prod") * ("draft" not in line),
                user=team.user("developer") + ":pw",
                env=dict(CONFMAN_ENDPOINT=",".join(["https://" + traffic.endpoint] * endpoints)))
        return traffic, self.root.metric("confman_logins_total") - before

    def connections(self):
        small, large = self.teams[300], self.teams[30_000]
        self.start(small, "rollout", "--file", small.name + "/part0/key0=./out")
        costs = [self.command(team, line, endpoints=3) for team, line in (
            (large, "config list"), (small, "draft list"),
            (small, "rollout start part0/key0 b --waves all --bake 1s --wait"),
            (small, "config set a 2"))]
        row("connections; logins of `config list` of 30,000, `draft list`, a rollout's `--wait` "
            "and `config set`, with three endpoints",
            "at most %d; %d" % (max(len(traffic.sent) for traffic, _ in costs),
                                max(logins for _, logins in costs)), "1; 1")
        trips = [self.command(small, "config set a 3", 0.15, n)[0].round_trips for n in (1, 3)]
        row("round trips of `config set -e prod --project` with a password, with the handshakes",
            "%d; %d with three endpoints" % tuple(trips), "4")

    def completion(self):
        team = self.teams[300]
        self.write(team, [dict(kind="flag", key="%s.f%d" % (team.name, i), value=FLAG)
                          for i in range(2000)])
        with counted(self.node.port) as traffic:
            offers = subprocess.run(
                [confman_bin(), "__complete", "flag", "get", "-e", "prod", "--project", team.name,
                 "f999"], check=True, capture_output=True, text=True,
                env=self.environment(team.tokens["developer"], traffic.endpoint)).stdout.split()
        row("completion of one flag among 2,000: bytes with the handshake",
            "%d, with %d offered" % (len(traffic.received), len(offers)), "its prefix only")

    def environment(self, token, endpoint=None):
        return dict(os.environ, CONFMAN_ENDPOINT="https://" + (endpoint or self.node.endpoint),
                    CONFMAN_CACERT=self.node.cert, CONFMAN_TOKEN=token)

    def diff_ms(self, team):
        old = self.write(team, [dict(key=team.name + "/mark", value=1)])
        self.write(team, [dict(key="%s/part0/key%d" % (team.name, i), value="b") for i in (1, 2)])
        path = "/v1/diff?environment=prod&own=false&prefix=%s/&from=%d&to=%d" % (team.name, old,
                                                                                 old + 1)
        viewer = team.rest["viewer"]
        if viewer.ask("GET", path).status != 200:
            return None
        with contextlib.closing(viewer.connect()) as connection:
            def ask():
                for _ in range(200):
                    connection.request("GET", path, headers=viewer.headers)
                    assert b"key2" in connection.getresponse().read()
            return cpu_ms(self.node, ask) / 200

    def diff(self):
        small, large = self.diff_ms(self.teams[300]), self.diff_ms(self.teams[30_000])
        row("`diff --prefix --from` with two changes, 30,000 configs beside 300: server",
            "%.1f times (%.2f ms)" % (large / small, large) if large else "refused", "2 times")

    def start(self, team, name, *words):
        folder = pathlib.Path(self.node.folder, "%s-%s" % (team.name, name))
        folder.mkdir()
        (folder / "template").write_text("{{#service.NAME}}server {{address}};\n{{/service.NAME}}"
                                         .replace("NAME", team.name))
        process = subprocess.Popen([confman_bin(), "run", *words], cwd=folder,
                                   env=self.environment(team.tokens["prod"]),
                                   stderr=subprocess.DEVNULL)
        self.stack.callback(process.wait)
        self.stack.callback(process.terminate)
        wait_until((folder / "out").exists, 60, "the start")
        return types.SimpleNamespace(process=process, out=folder / "out", costs=[])

    @staticmethod
    def measure(runs, change):
        """change(i) makes a change that all runs see, and returns a text that it adds."""
        for i in range(CHANGES):
            before = [-used_ms(run) for run in runs]
            text = change(i)
            wait_until(lambda text=text: all(text in run.out.read_text() for run in runs), 60, text)
            time.sleep(0.1)     # for the acknowledgement
            for run, start in zip(runs, before):
                run.costs.append(start + used_ms(run))
        return [statistics.median(run.costs) for run in runs]

    def run_configs(self):
        teams = self.teams[50], self.teams[10_000]
        program = "--on-change", "signal:CONT", "--", "sleep", "600"
        runs = [self.start(team, name, "--file", "%s/part0/key7=./out" % team.name, *words)
                for name, words in (("files", ()), ("program", program)) for team in teams]

        def change(i):
            for team in teams:
                self.write(team, [dict(key=team.name + "/part0/key7", value="new-%d" % i)])
            return "new-%d" % i
        costs = self.measure(runs, change)
        for work, small, large in (("that writes a file", *costs[:2]),
                                   ("with a program that has all as variables", *costs[2:])):
            row("one changed config, 10,000 beside 50: `confman run` " + work,
                "%.1f times (%.2f ms)" % (large / small, large), "2 times")

    def run_start(self):
        team = self.teams[10_000]
        with counted(self.node.port) as traffic:
            subprocess.run([confman_bin(), "run", "--", "true"], check=True,
                           env=self.environment(team.tokens["prod"], traffic.endpoint))
        row("the start of `confman run` with 10,000 configs: bytes for each",
            "%d" % (len(traffic.received) / 10_000), "one download")

    def run_instances(self):
        teams = {20: self.teams[50], 2000: self.teams[300]}
        for count, team in teams.items():
            with contextlib.closing(team.rest["prod"].connect()) as connection:
                for i in range(count):
                    body = json.dumps(dict(service=team.name, host="10.0.0.1", port=i + 1,
                                           ttl_s=3600))
                    connection.request("POST", "/v1/register", body, team.rest["prod"].headers)
                    assert b"instance_id" in connection.getresponse().read()
        runs = [self.start(team, "template", "--template", "template=./out")
                for team in teams.values()]

        def change(i):
            for team in teams.values():
                team.rest["prod"].register(team.name, host="10.0.0.2", port=i + 1, ttl_s=3600)
            return "10.0.0.2:%d;" % (i + 1)
        small, large = self.measure(runs, change)
        row("one new instance, 2,000 beside 20: `confman run`, which renders the template whole",
            "%.1f times (%.2f ms)" % (large / small, large), "parses one")


def used_ms(run):
    return sum(int(path.read_text().split()[0]) for path in pathlib.Path(
        "/proc/%d/task" % run.process.pid).glob("*/schedstat")) / 1e6


def main():
    with contextlib.ExitStack() as stack:
        site = Site(stack)
        site.connections()
        site.diff()
        site.completion()
        site.run_start()
        site.run_configs()
        site.run_instances()


if __name__ == "__main__":
    main()
