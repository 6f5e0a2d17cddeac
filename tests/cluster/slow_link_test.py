"""The age of a follower's state includes the delay on the link from its leader."""
import http.client
import json
import re
import select
import time
from collections.abc import Iterator
from contextlib import closing

import grpc
import pytest

from lib.cluster import Cluster, Member
from lib.etcd_api import pb
from lib.mesh_kit import ENDPOINTS, Stream, values
from lib.node import free_port, wait_until
from lib.sink_targets import cli
from lib.web import Answer, curl

pytestmark = pytest.mark.cluster


@pytest.fixture(name="cluster")
def proxied_cluster() -> Iterator[Cluster]:
    cluster = Cluster(3, proxied=True, args=("--consul-config-prefix", "configs"))
    for member in cluster.members.values():
        member.consul_port = free_port()
        member.args = [*member.args, "--listen-consul", "127.0.0.1:%d" % member.consul_port]
        member.vault_address = "127.0.0.1:%d" % free_port()
        member.args += ["--vault-listen", member.vault_address]
    with cluster:
        yield cluster


def get(port: int, path: str) -> tuple[int, http.client.HTTPMessage, bytes]:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.headers, response.read()


def write(cluster: Cluster, value: int) -> None:
    leader = cluster.leader()
    assert leader.rest.ask("PUT", "config/a", {"value": value}).status < 300
    assert leader.consul_api.ask("PUT", "kv/a", value).status == 200


def slow_down(cluster: Cluster, follower: Member, delay_ms: int) -> None:
    """Raises the delay in steps, so that the follower never misses its leader's heartbeats."""
    leader = cluster.leader()
    for step_ms in range(250, delay_ms + 1, 250):
        cluster.proxy.tell("delay", leader.number, follower.number, step_ms)
        time.sleep(0.3)     # Paces the fault: the link gets slower while heartbeats flow.
    leader.rest.ask("PUT", "config/marker", {"value": 1})
    wait_until(lambda: get(follower.port, "/v1/config/marker")[0] != 404, 30,
               "a write has crossed the slow link, or the follower is stalled")


def test_a_read_with_a_staleness_limit_waits_for_a_delayed_write(cluster: Cluster) -> None:
    follower = cluster.followers()[0]
    write(cluster, 1)
    assert get(follower.port, "/v1/config/a?max_staleness_ms=1")[0] == 200
    slow_down(cluster, follower, 1500)

    headers = get(follower.port, "/v1/config/a")[1]
    assert int(headers["x-confman-age-ms"]) >= 1250
    write(cluster, 2)
    status, _, body = get(follower.port, "/v1/config/a?max_staleness_ms=500")
    assert (status, json.loads(body)["value"]) == (200, 2)
    write(cluster, 3)
    assert get(follower.consul_port, "/v1/kv/a?raw&max_stale=500ms")[2] == b"3"
    write(cluster, 4)
    assert get(follower.consul_port, "/v1/kv/configs/default/a?raw&max_stale=500ms")[2] == b"4"


@pytest.mark.check
@pytest.mark.parametrize("kind", ["password", "key"])
def test_a_credential_works_before_the_follower_has_enabled_auth(cluster: Cluster,
                                                                 kind: str) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.etcdctl("user", "add", "root:secret")
    cluster.etcdctl("user", "grant-role", "root", "root")
    account = "/v1/service-accounts/a"
    assert leader.rest.ask("PUT", account, {"roles": ["root"]}).status < 300
    key = curl(f"{leader.url}{account}?action=key", "--json", "{}").json["key"]
    login = ("-u", "root:secret") if kind == "password" else ("--oauth2-bearer", key)

    def put() -> Answer:
        return curl(follower.url + "/v3/kv/put", *login, body=b'{"key": "YQ=="}')

    assert put().status == 200  # Without authentication, the credential is ignored.
    cluster.proxy.tell("delay", leader.number, follower.number, 100)
    assert leader.rest.ask("POST", "/v3/auth/enable", {}).status == 200
    assert put().status == 200


@pytest.mark.check
@pytest.mark.parametrize("api", ["etcd", "vault", "vault-bearer"])
def test_a_vault_token_works_before_the_follower_has_enabled_auth(cluster: Cluster,
                                                                  api: str) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.etcdctl("user", "add", "root:secret")
    cluster.etcdctl("user", "grant-role", "root", "root")
    cluster.proxy.tell("delay", leader.number, follower.number, 400)
    assert leader.rest.ask("POST", "/v3/auth/enable", {}).status == 200
    token = curl(f"http://{leader.vault_address}/v1/auth/userpass/login/root",
                 body=b'{"password": "secret"}').json["auth"]["client_token"]
    header = ("X-Vault-Token: " if api == "vault" else "Authorization: Bearer ") + token
    if api == "etcd":
        answer = curl(follower.url + "/v3/kv/put", "-H", header, body=b'{"key": "YQ=="}')
    else:
        answer = curl(f"http://{follower.vault_address}/v1/auth/token/lookup-self", "-H", header)
    assert answer.status == 200, answer


@pytest.mark.check
def test_a_region_change_at_a_follower_sees_the_previous_change(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    write(cluster, 1)
    assert get(follower.port, "/v1/config/a?max_staleness_ms=1")[0] == 200
    cluster.proxy.tell("delay", leader.number, follower.number, 250)
    assert leader.rest.ask("PUT", "regions/eu", {}).status == 200
    answer = curl(follower.url + "/v1/regions:share", "--json",
                  '{"prefix": "shared/", "policy": "replicated"}')
    assert answer.status == 200, answer


@pytest.mark.check
def test_an_xds_stream_waits_for_the_consistency_that_it_demands(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.proxy.tell("delay", leader.number, follower.number, 250)
    with grpc.insecure_channel(follower.endpoint) as channel:
        for n, demand in enumerate([("consistency", "linearizable"), ("max_staleness_ms", "0")]):
            instance = {"service": f"web{n}", "host": "127.0.0.1", "port": 80, "ttl_s": 0}
            assert leader.rest.ask("POST", "register", instance).status < 300
            with closing(Stream(channel, metadata=[demand])) as stream:
                [assignment] = stream.fetch(ENDPOINTS, f"default/web{n}").values()
                assert values(assignment, 2, 2, 1, 1, 1, 3) == [80]


@pytest.mark.check
def test_a_watch_with_a_staleness_limit_starts_after_a_delayed_write(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.proxy.tell("delay", leader.number, follower.number, 250)
    written = curl(leader.url + "/v3/kv/put", body=b'{"key": "YQ=="}').json["header"]["revision"]
    create = pb.WatchRequest(create_request={"key": b"a"})
    with grpc.insecure_channel(follower.endpoint) as channel:
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")(
            iter([create.SerializeToString()]), timeout=60, metadata=[("max_staleness_ms", "0")])
        assert pb.WatchResponse.FromString(next(watch)).header.revision >= int(written)


@pytest.mark.check
def test_a_follower_behind_a_slow_link_is_stalled(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    create = pb.WatchRequest(create_request={"key": b"unused"})
    with grpc.insecure_channel(follower.endpoint) as channel:
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")(
            iter([create.SerializeToString()]), timeout=90)
        next(watch)
        slow_down(cluster, follower, 6000)
        with pytest.raises(grpc.RpcError, match="unhealthy cluster"):
            next(watch)
    wait_until(lambda: follower.metrics()["confman_stalled"] == 1, 30, "the follower is stalled")
    assert get(follower.port, "/health/ready")[0] == 503
    # A lookup with a credential does not wait to catch up, so later lookups do not overtake it.
    first = follower.rest.send("GET", "services", token="cmk_unused")
    assert [get(follower.port, "/v1/services")[0] for _ in range(2)] == [200, 200]
    assert select.select([first.connection.sock], [], [], 0)[0]
    assert first.result()[0] == 200
    cluster.proxy.tell("delay", leader.number, follower.number, 0)
    wait_until(lambda: get(follower.port, "/health/ready")[0] == 200, 30, "the follower recovers")


@pytest.mark.check
def test_a_new_credential_is_not_called_wrong_behind_a_slow_link(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    for words in ("user add root:pw", "user grant-role root root", "auth enable"):
        cli(leader, *words.split())
    wait_until(lambda: get(follower.port, "/v1/services")[0] == 401, 30, "auth is enabled")
    for step_ms in range(250, 2501, 250):
        cluster.proxy.tell("delay", leader.number, follower.number, step_ms)
        time.sleep(0.3)     # Paces the fault, as in slow_down.
    as_root = ("--user", "root:pw")
    cli(leader, "service-account", "set", "ci", "--roles", "root", *as_root)
    key = re.findall(r"cmk_\S+", cli(leader, "service-account", "key", "add", "ci", *as_root))[0]
    assert follower.rest.ask("GET", "services", token=key).status in (200, 503)
    cli(leader, "user", "add", "ann:new", *as_root)
    assert curl(follower.url + "/v1/services", "-u", "ann:new").status in (200, 503)


@pytest.mark.check
def test_a_provisional_write_wins_against_the_write_just_before_it(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]

    def register(member, number, port):
        return member.consul_api.send("PUT", "agent/service/register",
                                      dict(Name="web", ID=str(number), Port=port))

    slow_down(cluster, follower, 3250)
    pending, start = [], time.monotonic()
    for number in range(300):   # So many that the merge is a long event loop iteration.
        assert register(leader, number, 1).result()[0] == 200
        pending.append(register(follower, number, 2))
        # Spreads the writes over more than the delay, so that some arrive during the merge.
        time.sleep(max(0, start + number * 0.016 - time.monotonic()))
    accepted = {str(i) for i, request in enumerate(pending) if request.result()[0] == 200}
    assert accepted
    lookup = "/v1/catalog/service/web"
    assert get(follower.consul_port, lookup)[1]["x-consul-effective-consistency"] == "stale"
    assert get(leader.consul_port, lookup)[1]["x-consul-effective-consistency"] == "leader"

    def lost() -> set[str]:
        instances = json.loads(get(leader.consul_port, lookup)[2])
        return accepted - {i["ServiceID"] for i in instances if i["ServicePort"] == 2}

    wait_until(lambda: not lost() or not follower.metrics()["confman_service_provisional_entries"],
               90, "the follower has merged its writes")
    assert not lost()


def test_only_the_reads_of_clients_count_as_slow_reads(cluster: Cluster) -> None:
    """The followers' own requests for a read index are slow too, but no client waits for them."""
    leader, followers = cluster.leader(), cluster.followers()
    name = "etcd_server_slow_read_indexes_total"
    before = {member.number: member.metrics()[name] for member in cluster.running()}
    cluster.delay([leader.number], 300)
    assert get(followers[0].port, "/v1/config/a?consistency=linearizable")[0] == 404
    assert followers[0].metrics()[name] > before[followers[0].number]
    assert leader.metrics()[name] == before[leader.number]


def last_index(member: Member) -> float:
    return member.metrics()["confman_raft_last_index"]


@pytest.mark.check
def test_members_recover_from_a_read_index_that_is_never_committed(cluster: Cluster) -> None:
    """A leader is elected with a long uncommitted log, and confirms the end of that log as a read
    index. It fails before it has replicated all of it, so the next leader's log is shorter."""
    leader, followers = cluster.leader(), cluster.followers()
    write(cluster, 1)
    numbers = [follower.number for follower in followers]
    cluster.separate(numbers, numbers)      # Only the same leader can win the next election.
    cluster.separate([leader.number], numbers)
    committed = last_index(leader)
    with closing(leader.api()) as api:
        puts = [api.Put.future(pb.PutRequest(key=b"large", value=bytes(500_000)), timeout=3)
                for _ in range(80)]
        assert all(put.exception() for put in puts)
    wait_until(lambda: not any(m.metrics()["etcd_server_has_leader"] for m in cluster.running()),
               30, "no member has a leader")
    for number in numbers:
        cluster.proxy.tell("reset", leader.number, number)
        cluster.proxy.tell("delay", leader.number, number, 300)
        cluster.proxy.tell("mend", leader.number, number)
        cluster.proxy.tell("mend", number, leader.number)
    wait_until(lambda: followers[0].metrics()["etcd_server_has_leader"], 30, "there is a leader")
    read = followers[0].rest.send("GET", "config/a?consistency=linearizable")
    wait_until(lambda: last_index(followers[0]) >= min(committed + 30, last_index(leader)), 30,
               "the follower has the read index and a part of the log")
    leader.kill()
    cluster.proxy.tell("heal")

    assert read.result()[0] in (200, 503, 504)  # It may time out, but must not wait forever.
    for follower in followers:
        wait_until(lambda m=follower: int(get(m.port, "/v1/config/a")[1].get(
            "x-confman-age-ms", 1000)) < 1000, 30, "the member's age is low again")


def test_a_large_entry_that_holds_up_the_heartbeats_causes_no_election(cluster: Cluster) -> None:
    """The proxy passes at most 4 MiB in each delay, so the entry takes over an election timeout."""
    leader = cluster.leader()
    term = leader.status().raftTerm
    for follower in cluster.followers():
        cluster.proxy.tell("delay", leader.number, follower.number, 400)
    leader.rest.post("import?format=json", {"k%d" % i: "x" * 15000 for i in range(1000)})
    assert [m.status(30).raftTerm for m in cluster.running()] == [term] * 3
