"""`confman lock`: once in each period, a limited wait, and the end of a command without a lock."""
import datetime
import os
import pathlib
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest

from lib.http_client import b64
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.projects import add_user, enable_auth
from lib.sdk import Relay

SECONDS = 60
Start = Callable[..., subprocess.Popen[str]]
# The shell exits at SIGTERM. Its child ignores the signal, and keeps the output open.
STUBBORN = ("sh", "-c", "(trap '' TERM; echo held; exec sleep 600) & wait")
# After SIGTERM, this program runs until it can read a line from the named pipe.
CLEANS_UP = """
import signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
pipe = open(sys.argv[1])
print("held")
signal.sigwait([signal.SIGTERM])
print("cleaning up")
pipe.readline()
print("clean")
"""


@pytest.fixture(name="node")
def own_node() -> Iterator[Node]:
    with Node() as started:
        yield started


@pytest.fixture(name="start")
def starter(node: Node, request: pytest.FixtureRequest) -> Start:
    def start(*words: str) -> subprocess.Popen[str]:
        process = subprocess.Popen([confman_bin(), "lock", *words], text=True,
                                   env=dict(os.environ, CONFMAN_ENDPOINT=node.endpoint),
                                   stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        request.addfinalizer(process.kill)
        return process
    return start


def hold(start: Start, *options: str,
         command: tuple[str, ...] = STUBBORN) -> subprocess.Popen[str]:
    holder = start("job", *options, "--", *command)
    assert holder.stdout and holder.stdout.readline() == "held\n"
    return holder


def queue(node: Node) -> list[dict[str, str]]:
    found = node.rest.post("/v3/kv/range", dict(key=b64("job/\0"), range_end=b64("job0"),
                                                sort_target="CREATE", sort_order="ASCEND"))
    return list(found.get("kvs", []))


@confman_only
def test_hosts_run_a_job_once_with_the_permission_of_the_lock(node: Node, start: Start) -> None:
    root = enable_auth(node)
    root.put("roles/locks", dict(permissions=[dict(right="readwrite", prefix="job/")]))
    add_user(root, "cron")
    root.put("users/cron", dict(roles=["locks"]))
    words = ("job", "--user", "cron:pw", "--once-per", "1d", "--", "echo", "ran")
    hosts = [start(*words) for _ in range(5)]
    results = [(*host.communicate(timeout=SECONDS), host.returncode) for host in hosts]
    late = start(*words)
    results.append((*late.communicate(timeout=SECONDS), late.returncode))
    assert sorted(out for out, _, _ in results) == [""] * 5 + ["ran\n"]
    assert all(status == 0 and (out or "skipped" in err) for out, err, status in results)
    # The record of the run does not hold the lock.
    assert node.cli.must("lock", "job", "--", "echo", "free", user="cron:pw") == "free\n"


@pytest.mark.parametrize("minutes_ago, runs, due_in_minutes", [
    (-10, False, 10),   # the clock of the last host is ahead
    (44, False, -44),
    (46, True, 14),     # an early run counts as on time
    (59, True, 1),
    (61, True, 0),
    (1000, True, 0),    # missed periods are not made up for
])
@confman_only
def test_a_period_tolerates_an_early_start(node: Node, minutes_ago: int, runs: bool,
                                           due_in_minutes: int) -> None:
    now = datetime.datetime.now(datetime.UTC)
    node.cli.must("put", "job/", (now - datetime.timedelta(minutes=minutes_ago)).isoformat())
    words = ("lock", "job", "--once-per", "1h", "--", "echo", "ran")
    assert node.cli.must(*words) == ("ran\n" if runs else "")
    assert node.cli.must(*words) == ""
    due = datetime.datetime.fromisoformat(node.cli.must("get", "job/").split()[-1])
    assert round((due - now).total_seconds() / 60) == due_in_minutes


@confman_only
def test_a_failed_job_has_used_its_period(node: Node) -> None:
    words = ("lock", "job", "--once-per", "1h", "--", "sh", "-c", "exit 7")
    assert [node.cli.run(*words).returncode for _ in range(2)] == [7, 0]
    node.cli.must("del", "job/")
    assert node.cli.run(*words).returncode == 7


@confman_only
def test_invalid_periods_are_refused(node: Node) -> None:
    for words in ("--once-per", "1h"), ("--once-per", "0", "--", "true"):
        assert "--once-per" in node.cli.expect(2, "lock", "job", *words).stderr
    node.cli.must("put", "job/", "somebody's")
    assert "another name" in node.cli.expect(
        1, "lock", "job", "--once-per", "1h", "--", "true").stderr


@confman_only
def test_timeout_limits_the_wait(node: Node, start: Start) -> None:
    holder = hold(start, command=("sh", "-c", "echo held; exec sleep 600"))
    for options in (), ("--once-per", "1h"):
        done = node.cli.expect(1, "lock", "job", "--timeout", "1s", *options, "--", "echo", "ran")
        assert (done.stdout, "not free within --timeout" in done.stderr) == ("", True)
    assert len(queue(node)) == 1
    holder.terminate()
    assert node.cli.must("lock", "job", "--once-per", "1h", "--", "echo", "ran") == "ran\n"


@pytest.mark.parametrize("loss", ["revoked", "deleted"])
def test_a_command_that_ignores_sigterm_is_killed(node: Node, start: Start, loss: str) -> None:
    holder = hold(start, "--ttl", "6")
    held = queue(node)[0]
    if loss == "revoked":
        node.rest.post("/v3/lease/revoke", dict(ID=held["lease"]))
    else:
        node.rest.post("/v3/kv/deleterange", dict(key=held["key"]))
    messages = holder.communicate(timeout=SECONDS)[1]
    assert (holder.returncode, "job is lost" in messages, "killed" in messages) == (1, True, True)


def test_an_interrupted_command_keeps_the_lock_until_its_children_end(start: Start) -> None:
    holder = hold(start, "--ttl", "6",
                  command=("sh", "-c", "trap '' TERM; sleep 600 & trap - TERM; echo held; echo $!; "
                                       "wait"))
    assert holder.stdout
    waiter = start("job", "--", "test", "!", "-d", "/proc/" + holder.stdout.readline().strip())
    holder.terminate()
    assert (waiter.wait(SECONDS), holder.wait(SECONDS)) == (0, 128 + signal.SIGTERM)


def descendants(process_id: int) -> list[int]:
    children = pathlib.Path(f"/proc/{process_id}/task/{process_id}/children").read_text("ascii")
    return [one for child in map(int, children.split()) for one in (child, *descendants(child))]


@pytest.mark.check
def test_a_command_keeps_the_lock_when_all_processes_get_sigterm(
        node: Node, start: Start, tmp_path: pathlib.Path) -> None:
    """systemd stops a service in this way."""
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    with open(os.open(pipe, os.O_RDWR), "w", encoding="ascii") as finish:
        holder = hold(start, "--ttl", "6", command=(sys.executable, "-uc", CLEANS_UP, str(pipe)))
        held = queue(node)
        waiter = start("job", "--", "echo", "ran")
        wait_until(lambda: len(queue(node)) == 2, SECONDS, "the second command waits")
        for process_id in (holder.pid, *descendants(holder.pid)):
            os.kill(process_id, signal.SIGTERM)
        assert holder.stdout and holder.stdout.readline() == "cleaning up\n"
        # This lease lasts longer than the lock's, and than the grace period before SIGKILL.
        witness = node.rest.post("/v3/lease/grant", dict(TTL=7))["ID"]
        wait_until(lambda: dict(ID=witness) not in node.rest.post("/v3/lease/leases", {})["leases"],
                   SECONDS, "the witness expires")
        assert (queue(node)[:1], waiter.poll()) == (held, None)
        print(file=finish, flush=True)
        assert (*holder.communicate(timeout=SECONDS), holder.returncode) == ("clean\n", "", 0)
    assert waiter.communicate(timeout=SECONDS)[0] == "ran\n"


@pytest.mark.check
def test_a_command_ends_before_its_lease_can_expire(node: Node, start: Start) -> None:
    relay = Relay(node)
    relay.open()
    holder = hold(start, "--ttl", "8", "--endpoint", f"127.0.0.1:{relay.port}", command=(
        "sh", "-c", "trap '' TERM; echo held; echo $$; exec sleep 600"))
    assert holder.stdout
    waiter = start("job", "--", "test", "!", "-d", "/proc/" + holder.stdout.readline().strip())
    relay.close()
    assert (waiter.wait(SECONDS), holder.wait(SECONDS)) == (0, 1)


@pytest.mark.check
def test_a_waiting_command_outlasts_a_restart(node: Node, start: Start) -> None:
    node.cli.must("put", "job/holder", "")
    waiter = start("job", "--", "echo", "ran")
    wait_until(lambda: len(queue(node)) == 2, SECONDS, "the command waits")
    node.kill()
    assert waiter.stderr and waiter.stderr.readline()
    with pytest.raises(subprocess.TimeoutExpired):
        waiter.wait(3)
    node.start()
    node.cli.must("del", "job/holder")
    assert (waiter.communicate(timeout=SECONDS)[0], waiter.returncode) == ("ran\n", 0)
