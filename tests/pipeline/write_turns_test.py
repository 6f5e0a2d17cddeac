"""Unconditional writes at a delayed follower commit although faster members keep conflicting."""
import contextlib
import itertools
import json
import os
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import Cluster, Member
from lib.discovery import SECONDS
from lib.http_client import ConsulClient, Http, Pending, b64
from lib.node import free_port, wait_until
from lib.pipelined import encode, read_answer

pytestmark = [pytest.mark.cluster, pytest.mark.check]
Write = Callable[[Member], None]
PROVISIONAL = "confman_service_provisional_writes_total"
ROUNDS = 8
serial = itertools.count()
consul_ports: dict[int, int] = {}


def config(member: Member) -> None:
    member.rest.put("config/plain/%d" % next(serial), {"value": 1})


def reference(member: Member) -> None:
    member.rest.put("config/url", {"value": "${host}/%d" % next(serial)})


def flag(member: Member) -> None:
    member.rest.put("flags/f", {"variants": {"a": next(serial)}, "defaultVariant": "a"})


def environment(member: Member) -> None:
    member.rest.put("environments/e%d" % next(serial), {"parent": "default"})


def secret(member: Member) -> None:
    member.rest.put("secrets/s", {"data": {"a": str(next(serial))}})


def consul_txn(member: Member) -> None:
    ConsulClient(consul_ports[member.number]).put(
        "txn", [{"KV": {"Verb": "set", "Key": "t/a", "Value": b64(str(next(serial)))}},
                {"KV": {"Verb": "get-tree", "Key": "t/"}}])


@pytest.fixture(name="cluster", scope="module")
def start_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    key = tmp_path_factory.mktemp("seal") / "key"
    key.touch(0o600)
    key.write_text(os.urandom(32).hex())
    cluster = Cluster(3, proxied=True,
                      args=["--seal-key-file", str(key), "--election-timeout-ms", "2000"])
    for member in cluster.members.values():
        port = consul_ports[member.number] = free_port()
        member.args = [*member.args, "--listen-consul", "127.0.0.1:%d" % port]
    with cluster:
        cluster.leader().rest.put("schemas/port", {"type": "integer"})
        cluster.leader().rest.put("config/host", {"value": "db"})
        yield cluster


@contextlib.contextmanager
def writing(write: Write, *members: Member) -> Iterator[None]:
    """Repeats the write at each member during the block. Every write must succeed."""
    stop = threading.Event()

    def repeat(member: Member) -> None:
        while not stop.is_set():
            write(member)
    with ThreadPoolExecutor(len(members)) as pool:
        writers = [pool.submit(repeat, member) for member in members]
        try:
            yield
        finally:
            stop.set()
        for writer in writers:
            writer.result()


def test_uncontended_writes_take_no_turn(cluster: Cluster) -> None:
    before = cluster.leader().metrics()["confman_write_turns_total"]
    for member in cluster.members.values():
        reference(member)
    assert cluster.leader().metrics()["confman_write_turns_total"] == before


@pytest.mark.parametrize("path, body", [
    ("config/url", {"value": "${host}"}), ("config/url/{}", {"value": "${host}"}),
    ("environments/same", {"parent": "default"})])
def test_many_writers_at_one_member_all_commit(cluster: Cluster, path: str, body: object) -> None:
    """There are more writers than a write has attempts."""
    port = cluster.followers()[0].port
    sent = [Http(port).send("PUT", "/v1/" + path.format(i), body) for i in range(300)]
    assert {exchange.read().status for exchange in sent} <= {200, 201}


@pytest.mark.soak
def test_a_slowly_advancing_queue_has_no_time_limit(cluster: Cluster) -> None:
    """The last writes wait for about a minute, and lose an attempt every 7 s."""
    slow = cluster.followers()[0]
    cluster.delay([slow.number], 100)
    try:
        sent = [
            slow.rest.send("PUT", "config/queued/%d" % i, {"value": "${host}"}) for i in range(300)]
        assert {exchange.read().status for exchange in sent} == {201}
    finally:
        cluster.delay([slow.number], 15)


def test_of_many_conditional_writers_one_commits(cluster: Cluster) -> None:
    port = cluster.followers()[0].port
    with writing(reference, cluster.leader()):
        sent = [
            Http(port).send("PUT", "config/once", {"value": "${host}"},
                            headers={"If-None-Match": "*"}) for _ in range(30)]
        assert sorted(exchange.read().status for exchange in sent) == [201] + [412] * 29


def test_of_concurrent_replacing_imports_one_remains(cluster: Cluster) -> None:
    slow = cluster.followers()[0]
    cluster.delay([slow.number], 15)
    sent = [
        slow.rest.send("POST", "import?format=json&prefix=file/&replace=true", {f"k{i}": i})
        for i in range(8)]
    assert {exchange.read().status for exchange in sent} == {200}
    assert len(slow.rest.ask("GET", "export?format=json&prefix=file/").parsed) == 1


def import_at(member: Member, query: str, file: dict[str, str], padding: int = 0) -> Pending:
    """Padding of more than 64 KiB makes the member compare the file in steps."""
    body = json.dumps(file).encode() + b" " * padding
    return member.rest.send("POST", "import?format=json&" + query, body)


def exported(cluster: Cluster, prefix: str) -> object:
    path = "/v1/export?format=json&consistency=linearizable&prefix=" + prefix
    return cluster.leader().rest.ask("GET", path).parsed


@pytest.mark.parametrize("sizes, padding", [
    ((5, 5, 5), 70000), ((200, 20, 10), 0), ((200, 0, 30), 0), ((10, 300, 200), 70000)])
def test_replacing_imports_of_any_size_do_not_mix(cluster: Cluster, sizes: tuple[int, ...],
                                                  padding: int) -> None:
    members = list(cluster.members.values())
    cluster.delay([cluster.followers()[0].number], 15)
    for turn in range(6):
        prefix = "mix%d/" % next(serial)
        files = [{f"{word}{i}": word for i in range(size)}
                 for word, size in zip("xyz", sizes, strict=True)]
        sent = [import_at(members[(turn + i) % 3], "replace=true&prefix=" + prefix, file, padding)
                for i, file in enumerate(files)]
        assert [exchange.read().status for exchange in sent] == [200] * 3
        assert exported(cluster, prefix) in files


def test_an_import_notices_another_that_only_deletes(cluster: Cluster) -> None:
    """The files have too many unchanged keys for a compare of each."""
    slow, old = cluster.followers()[0], {f"k{i}": "v" for i in range(150)}
    assert import_at(slow, "prefix=cut/", old).read().status == 200
    cluster.delay([slow.number], 50)
    files = [{**old, "new": "v"}, dict(list(old.items())[1:])]
    first = import_at(slow, "replace=true&prefix=cut/", files[0])
    slow.rest.ask("GET", "config/host?consistency=linearizable")
    second = import_at(cluster.leader(), "replace=true&prefix=cut/", files[1])
    assert [first.read().status, second.read().status] == [200, 200]
    assert exported(cluster, "cut/") in files


def test_a_large_import_commits_despite_steady_writers(cluster: Cluster) -> None:
    def other_import(member: Member) -> None:
        assert import_at(member, "prefix=other/", {"k": str(next(serial))}).read().status == 200

    slow, fast = cluster.followers()
    cluster.delay([slow.number], 15)
    with writing(other_import, cluster.leader(), fast), writing(config, fast):
        for count in 5, 200:
            file = {f"file{i}": str(count) for i in range(count)}
            assert import_at(slow, "prefix=plain/", file, 70000).read().status == 200


def test_ordinary_writes_below_the_prefix_do_not_outdate_an_import(cluster: Cluster) -> None:
    """A write of a reference puts the fence key, as an import does."""
    def write(member: Member) -> None:
        member.rest.put("config/busy/url", {"value": "${host}/%d" % next(serial)})

    slow = cluster.followers()[0]
    cluster.delay([slow.number], 15)
    with writing(write, cluster.leader()):
        for count in 5, 200:
            file = {f"file{i}": str(count) for i in range(count)}
            assert import_at(slow, "prefix=busy/", file, 70000).read().status == 200


def register_at_once(member: Member, count: int) -> list[Pending]:
    """Sends concurrent registrations of one new instance."""
    instance = "i%d" % next(serial)
    return [
        member.rest.send("POST", "register", dict(service="s", id=instance, port=1 + i))
        for i in range(count)]


def test_many_registrations_of_one_instance_commit(cluster: Cluster) -> None:
    """With the delay, they always take longer together than a member waits for a quorum.

    A stall of 1 s rightly makes a registration provisional, so one good round is enough."""
    def all_commit() -> bool:
        slow = cluster.followers()[0]
        before = slow.metrics()[PROVISIONAL]
        cluster.delay([slow.number], 5)
        statuses = {exchange.read().status for exchange in register_at_once(slow, 250)}
        assert statuses <= {200, 503, 504}
        return statuses == {200} and slow.metrics()[PROVISIONAL] == before

    assert any(all_commit() for _ in range(ROUNDS))


def test_registrations_on_a_slow_cluster_wait_for_room_in_the_journal(cluster: Cluster) -> None:
    """A commit takes more than 1 s, and the journal holds only 80 writes of one instance.

    A stall rightly makes a waiting registration time out, so one good round is enough."""
    def all_succeed() -> bool:
        slow = cluster.followers()[0]
        before = slow.metrics()[PROVISIONAL]
        cluster.delay([slow.number], 600)
        sent = register_at_once(slow, 100)
        wait_until(lambda: slow.metrics()[PROVISIONAL] >= before + 80, SECONDS,
                   "the journal is full")
        cluster.delay([slow.number], 0)
        statuses = {exchange.read().status for exchange in sent}
        assert statuses <= {200, 503, 504}
        return statuses == {200}

    assert any(all_succeed() for _ in range(ROUNDS))


def test_many_raw_writes_under_a_guard_commit(cluster: Cluster) -> None:
    """A raw write of a reference conflicts with every other, whatever its key."""
    slow = cluster.followers()[0]
    cluster.delay([slow.number], 0)
    slow.rest.put("guards/guarded/", {"refuse_raw": True})
    sent = [
        slow.rest.send("POST", "/v3/kv/put",
                       dict(key=b64(f"confman/config/default/raw/{i}"), value=b64("${host}")))
        for i in range(300)]
    statuses = {exchange.read().status for exchange in sent}
    assert slow.rest.ask("DELETE", "guards/guarded/").status < 300
    assert statuses == {200}


def test_a_waiting_write_survives_a_half_close_but_not_a_reset(cluster: Cluster) -> None:
    leader, slow = cluster.leader(), cluster.followers()[0]
    cluster.cut([slow.number], [leader.number])  # Holds the write's request for a read index.
    with socket.create_connection(("127.0.0.1", slow.port), SECONDS) as link:
        link.sendall(encode("PUT", "/v1/config/reset", {"value": 1}))
        slow.metrics()  # Once it has answered, the member has also read the write.
        link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    slow.metrics()  # The member has now seen the reset.
    cluster.proxy.tell("mend", slow.number, leader.number)
    with socket.create_connection(("127.0.0.1", slow.port), SECONDS) as link:
        link.sendall(encode("PUT", "/v1/config/half-closed", {"value": 1}))
        link.shutdown(socket.SHUT_WR)
        with link.makefile("rb") as stream:
            assert read_answer(stream)[0] == 201
    assert slow.rest.ask("GET", "config/reset").status == 404


@pytest.mark.parametrize("rival, write", [
    (reference, config), (reference, flag), (config, environment), (secret, secret),
    (consul_txn, consul_txn)])
def test_a_delayed_follower_commits(cluster: Cluster, rival: Write, write: Write) -> None:
    slow, fast = cluster.followers()
    cluster.delay([slow.number], 15)
    with writing(rival, cluster.leader(), fast), ThreadPoolExecutor(3) as pool:
        list(pool.map(write, [slow] * 3))


def test_a_turn_ends_if_its_member_is_too_slow(cluster: Cluster) -> None:
    leader, slow = cluster.leader(), cluster.followers()[0]
    before = leader.metrics()["confman_write_turns_expired_total"]
    cluster.delay([slow.number], 280)
    with writing(reference, leader), writing(config, slow):
        wait_until(lambda: leader.metrics()["confman_write_turns_expired_total"] > before, SECONDS,
                   "a turn times out")
        cluster.delay([slow.number], 15)


def test_a_member_that_misses_its_turns_gives_up_before_its_last_attempt(cluster: Cluster) -> None:
    """All 200 attempts would take minutes, and the write could then overwrite a newer value."""
    leader, slow = cluster.leader(), cluster.followers()[0]
    before = leader.metrics()["confman_write_turns_expired_total"]
    cluster.delay([slow.number], 400)
    try:
        with writing(secret, leader):
            status, _ = slow.rest.ask("PUT", "secrets/s", {"data": {"a": "late"}}).outcome
    finally:
        cluster.delay([slow.number], 15)
    assert status in (200, 429)  # It can win if a busy machine pauses the other writer.
    assert leader.metrics()["confman_write_turns_expired_total"] - before < 20


@pytest.mark.soak
def test_a_follower_that_delays_nobody_needs_no_pause_between_turns(cluster: Cluster) -> None:
    slow, count, round_trips = cluster.followers()[0], 8, 0
    cluster.delay([slow.number], 280)
    with ThreadPoolExecutor(count) as pool:
        writes = [pool.submit(reference, slow) for _ in range(count)]
        while not all(write.done() for write in writes):
            slow.rest.ask("GET", "config/host?consistency=linearizable")
            round_trips += 1
    cluster.delay([slow.number], 15)
    for write in writes:
        write.result()
    assert round_trips <= 2 * count
