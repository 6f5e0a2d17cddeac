"""A member that cannot serve says so at every health check, and makes waiting clients move."""
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import grpc
import pytest

from lib import mesh_kit
from lib.cluster import Cluster, Member
from lib.dns_client import connects
from lib.etcd_api import pb
from lib.http_client import Http
from lib.node import Node, confman_bin, free_port, wait_until
from lib.seal import make_key

pytestmark = [pytest.mark.cluster, pytest.mark.check]
SECONDS = 60
HEALTHY = {"/health/ready": 200, "/health": 200, "/readyz": 200, "sys/health": 200}
UNHEALTHY = {"/health/ready": 503, "/health": 503, "/readyz": 503, "sys/health": 474}


def port_of(member: Member, flag: str) -> int:
    return int(member.args[member.args.index(flag) + 1].split(":")[1])


def health(member: Member) -> dict[str, int]:
    vault = port_of(member, "--vault-listen")
    return {path: (member.rest if path.startswith("/") else Http(vault)).ask("GET", path).status
            for path in HEALTHY}


@pytest.fixture(name="cluster")
def proxied_cluster(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(3, proxied=True, args=(
        "--seal-key-file", make_key(str(tmp_path)), "--raft-keep-bytes", "1048576",
        "--checkpoint-log-bytes", "1048576", "--snapshot-bytes-per-second", "1000000",
        "--consul-config-prefix", "configs"))
    for member in cluster.members.values():
        member.args = [*member.args, "--listen-consul", "127.0.0.1:%d" % free_port(),
                       "--vault-listen", "127.0.0.1:%d" % free_port()]
    with cluster:
        for member in cluster.members.values():
            wait_until(lambda m=member: health(m) == HEALTHY, SECONDS, "the member is healthy")
        yield cluster


def test_a_member_that_receives_a_checkpoint_is_unhealthy(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    follower.kill()
    with closing(leader.api()) as api:
        for i in range(60):
            done = api.Put(pb.PutRequest(key=b"%d" % (i % 30), value=bytes(1_000_000)), timeout=60)
        api.Compact(pb.CompactionRequest(revision=done.header.revision), timeout=60)
    follower.start()
    wait_until(lambda: follower.status() and follower.status().leader, SECONDS, "it has a leader")
    assert health(follower) == UNHEALTHY
    assert follower.metrics()["confman_snapshots_received_total"] == 0


def test_commands_exit_with_3_at_a_member_without_data(tmp_path: Path) -> None:
    cluster = Cluster(3)
    with closing(cluster):
        member = cluster.members[1].start()
        wait_until(lambda: connects(member.port), SECONDS, "the member listens")
        for args in ("service", "list"), ("snapshot", "save", str(tmp_path / "backup"),
                                          "--consistency", "serializable"):
            done = subprocess.run([confman_bin(), *args, "--endpoint", member.endpoint],
                                  capture_output=True, timeout=SECONDS, check=False)
            assert done.returncode == 3, done.stderr


def test_a_member_is_unhealthy_until_it_catches_up_after_a_partition(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.separate([follower.number], cluster.members)
    with closing(leader.api()) as api:
        for i in range(60):
            api.Put(pb.PutRequest(key=b"%d" % i, value=bytes(1_000_000)), timeout=60)
    wait_until(lambda: health(follower) == UNHEALTHY, SECONDS, "the follower has no leader")
    cluster.proxy.tell("heal")
    wait_until(lambda: follower.metrics()["etcd_server_has_leader"], SECONDS, "it has a leader")
    assert health(follower) == UNHEALTHY
    assert follower.metrics()["confman_snapshots_received_total"] == 0


def test_a_transaction_with_only_compares_needs_a_quorum(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    still_mine = pb.TxnRequest(compare=[pb.Compare(key=b"owner", target="VALUE", value=b"me")])
    with closing(leader.api()) as others, closing(follower.api()) as api:
        api.Put(pb.PutRequest(key=b"owner", value=b"me"), timeout=SECONDS)
        assert api.Txn(still_mine, timeout=SECONDS).succeeded
        cluster.separate([follower.number], cluster.members)
        others.Put(pb.PutRequest(key=b"owner", value=b"other"), timeout=SECONDS)
        with pytest.raises(grpc.RpcError) as refused:
            api.Txn(still_mine, timeout=SECONDS)
        assert refused.value.code() == grpc.StatusCode.UNAVAILABLE


def test_strict_consistency_levels_need_a_quorum(cluster: Cluster) -> None:
    member = cluster.followers()[0]
    assert member.rest.ask("PUT", "config/a", {"value": 1}).status == 201
    cluster.separate([member.number], cluster.members)
    reads = [
        member.rest.send("POST", "/v3/kv/range?max_staleness_ms=60000&consistency=" + level,
                         {"key": "YQ=="}) for level in ("bounded", "linearizable", "session")]
    reads += [
        member.rest.send("GET", "/v1/%s?consistency=session" % path)
        for path in ("rollouts", "timeline")]
    assert [read.result()[0] for read in reads] == [200, 503, 503, 503, 503]


def test_a_session_on_a_provisional_check_is_refused_or_lasts(cluster: Cluster) -> None:
    def lock_at(member: Member) -> tuple[int, object]:
        def put(path, body=None):
            return Http(port_of(member, "--listen-consul")).ask("PUT", "/v1/" + path, body).outcome

        def create():
            status, answer = put("session/create", {"Checks": ["service:" + name]})
            return status == 200 and answer["ID"]

        name = "web%d" % member.number
        put("agent/service/register", {"Name": name, "Check": {"TTL": "1h", "Status": "passing"}})
        return put("kv/%s?acquire=%s" % (name, wait_until(create, SECONDS, "a session")))

    leader, followers = cluster.leader(), cluster.followers()
    leader.pause()
    try:
        with ThreadPoolExecutor(2) as pool:
            assert list(pool.map(lock_at, followers)) == [(200, True)] * 2
    finally:
        leader.resume()


def test_a_member_is_healthy_again_after_a_partition(cluster: Cluster) -> None:
    member = cluster.leader()
    cluster.separate([member.number], cluster.members)
    wait_until(lambda: health(member) == UNHEALTHY, SECONDS, "the member has no leader")
    cluster.proxy.tell("heal")
    wait_until(lambda: all(health(m) == HEALTHY for m in cluster.running()), SECONDS, "recovery")


def follow(request: pytest.FixtureRequest, member: Member, *args: str,
           endpoints: str = "") -> Callable[[], str]:
    """Runs a command until the test ends. The result returns what it has printed so far."""
    path = Path(member.folder, args[0] + ".out")
    with path.open("w") as out:
        process = subprocess.Popen(
            [confman_bin(), *args, "--endpoint", endpoints or member.endpoint],
            stdout=out, stderr=out)
    request.addfinalizer(process.wait)
    request.addfinalizer(process.kill)
    return path.read_text


@pytest.mark.parametrize("fault", ["cut off", "paused"])
def test_commands_that_watch_leave_a_failed_member(
        cluster: Cluster, request: pytest.FixtureRequest, fault: str) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    both = follower.endpoint + "," + leader.endpoint
    with closing(leader.api()) as api, Node() as target:
        def write_and_await(value: bytes) -> None:
            api.Put(pb.PutRequest(key=b"a", value=value), timeout=SECONDS)
            wait_until(lambda: value.decode() in printed(), SECONDS, "the watch prints it")
            wait_until(
                lambda: Http(target.port).ask("GET", "keys/a").outcome == (200, value.decode()),
                SECONDS, "the mirror copies it")

        printed = follow(request, follower, "watch", "a", "--revision", "1", endpoints=both)
        follow(request, follower, "mirror", both, "--source-prefix", "a", endpoints=target.endpoint)
        services = follow(request, follower, "service", "watch", "web", endpoints=both)
        wait_until(lambda: "none" in services(), SECONDS, "the service is watched")
        write_and_await(b"value-1")
        if fault == "paused":
            follower.pause()
            request.addfinalizer(follower.resume)
            wait_until(lambda: services().count("none") > 1, SECONDS, "service watch reconnects")
        else:
            cluster.separate([follower.number], cluster.members)
        write_and_await(b"value-2")


@pytest.mark.parametrize("fault", ["cut off", "paused", "killed"])
def test_streams_with_a_password_leave_a_failed_member(
        cluster: Cluster, request: pytest.FixtureRequest, fault: str) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]

    def run(*lines: str) -> None:
        for line in lines:
            subprocess.run([confman_bin(), *line.split(), "--endpoint", leader.endpoint,
                            "--timeout", str(SECONDS)], check=True)

    run("put e/1 first", "service register web 1111", "user add root:pw",
        "user grant-role root root", "auth enable")
    both = follower.endpoint + "," + leader.endpoint
    services, leaders = (
        follow(request, follower, *line.split(), "--user", "root:pw", endpoints=both)
        for line in ("service watch web", "elect e"))
    wait_until(lambda: "1111" in services() and "first" in leaders(), SECONDS, "both streams run")
    if fault == "paused":
        follower.pause()
        request.addfinalizer(follower.resume)
    elif fault == "killed":
        follower.kill()
    else:
        cluster.separate([follower.number], cluster.members)
    run("service register web 2222 --user root:pw")
    wait_until(lambda: ":2222" in services(), SECONDS, "service watch resumes")
    run("put e/1 next-leader --user root:pw")
    wait_until(lambda: "next-leader" in leaders(), SECONDS, "the observer resumes")
    assert leaders().count("first") == 1


@pytest.mark.parametrize("fault", ["cut off", "killed"])
def test_a_waiting_lock_leaves_a_failed_member(
        cluster: Cluster, request: pytest.FixtureRequest, fault: str) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    with closing(leader.api()) as api:
        def queue() -> list[bytes]:
            found = api.Range(pb.RangeRequest(key=b"a/", range_end=b"a0"), timeout=SECONDS)
            return [kv.key for kv in found.kvs]

        api.Put(pb.PutRequest(key=b"a/holder"), timeout=SECONDS)
        lock = subprocess.Popen([confman_bin(), "lock", "a", "--endpoint",
                                 follower.endpoint + "," + leader.endpoint, "--", "echo", "held"],
                                stdout=subprocess.PIPE)
        request.addfinalizer(lock.kill)
        wait_until(lambda: len(queue()) == 2, SECONDS, "the command waits")
        if fault == "killed":
            follower.kill()
            request.addfinalizer(lambda: follower.start().wait_ready())
        else:
            cluster.separate([follower.number], cluster.members)
        api.DeleteRange(pb.DeleteRangeRequest(key=b"a/holder"), timeout=SECONDS)
        assert lock.communicate(timeout=SECONDS)[0] == b"held\n"
        assert (lock.returncode, queue()) == (0, [])


def test_a_stalled_member_is_unhealthy_and_ends_its_streams(
        cluster: Cluster, request: pytest.FixtureRequest) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    consul = port_of(follower, "--listen-consul")
    assert Http(consul).ask("PUT", "kv/a", 1).status == 200
    assert follower.rest.ask("PUT", "config/a", {"value": 1}).status == 201
    keys = follow(request, follower, "watch", "confman/kv/a", "--revision", "1")
    services = follow(request, follower, "service", "watch", "web")
    wait_until(lambda: "PUT" in keys() and "none" in services(), SECONDS, "both commands watch")
    first = Http(consul).ask("GET", "kv/a")
    query = Http(consul).send("GET", "kv/a?index=" + first.headers["x-consul-index"])
    with closing(follower.api()) as api, grpc.insecure_channel(follower.endpoint) as channel:
        api.Put(pb.PutRequest(key=b"election/1", value=b"ann"), timeout=SECONDS)
        observer = api.Observe(pb.LeaderRequest(name=b"election"), timeout=SECONDS)
        assert next(observer).kv.value == b"ann"
        with closing(mesh_kit.Stream(channel)) as xds:
            xds.fetch(mesh_kit.CLUSTERS)

            # Raise the delay in steps, so that the follower never misses its leader's heartbeats.
            for delay_ms in range(250, 7001, 250):
                cluster.proxy.tell("delay", leader.number, follower.number, delay_ms)
                time.sleep(0.3)
            wait_until(lambda: follower.metrics()["confman_stalled"], SECONDS, "it is stalled")

            assert health(follower) == UNHEALTHY
            assert query.result() == (500, "No cluster leader")
            for key in ("a", "configs/default/a", "configs/default:json/"):
                for options in ("stale", "max_stale=2m", "max_stale=2m&index=1&wait=5m"):
                    assert Http(consul).ask("GET", f"kv/{key}?{options}").status == 200
            assert Http(consul).ask("GET", "kv/configs/default/a").status == 500
            with closing(mesh_kit.Stream(channel)) as late:
                late.send(mesh_kit.CLUSTERS)
                for stream in (observer, xds.call, late.call):
                    with pytest.raises(grpc.RpcError) as ended:
                        next(stream)
                    assert ended.value.code() == grpc.StatusCode.UNAVAILABLE
    wait_until(lambda: "request ID" in services(), SECONDS, "service watch is refused")
    cluster.proxy.tell("delay", leader.number, follower.number, 0)
    wait_until(lambda: health(follower) == HEALTHY, SECONDS, "the follower recovers")
    assert Http(consul).ask("PUT", "kv/a", 2).status == 200
    wait_until(lambda: keys().count("PUT") == 2, SECONDS, "watch resumes")
    assert 0 < keys().count("unhealthy") < 200  # Without a backoff, there are thousands.
    wait_until(lambda: services().count("none") > 1, SECONDS, "service watch resumes")


def test_an_empty_member_that_requires_authentication_is_unavailable(tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.touch(0o600)
    password.write_text("secret\n")
    with closing(Cluster(2, args=("--initial-root-password-file", str(password)))) as cluster:
        member = next(iter(cluster.members.values()))
        member.start()
        wait_until(lambda: connects(member.port), SECONDS, "the member listens")
        status, problem = member.rest.ask("GET", "status").outcome
        assert (status, problem["code"]) == (503, "unhealthy")
