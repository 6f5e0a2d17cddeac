"""`confman settings`: values that are stored in the cluster, and members that differ."""
import json
import os
import pathlib
import re
import socket
from typing import Any, Iterator
from unittest import mock

import pytest

from lib.backups import confman, raw_put, save
from lib.cluster import Cluster
from lib.machines import Site
from lib.node import Node, target, wait_until
from lib.projects import add_user, enable_auth
from lib.s3 import BUCKET, S3
from lib.seal import write_private

pytestmark = [pytest.mark.skipif(target() != "confman", reason="only for confman"),
              pytest.mark.cluster]
SECONDS = 60
KEY = "confman/setting/"


def effective(node: Node, name: str) -> dict[str, tuple[str, str]]:
    """The value and its source, by member."""
    (setting,) = node.rest.get("settings?name=" + name)["settings"]
    return {member: (v["value"], v["source"]) for v in setting["values"] for member in v["members"]}


def own(node: Node, name: str) -> tuple[str, str]:
    return effective(node, name)[getattr(node, "name", "confman")]


def change(node: Node, *words: str) -> None:
    """Repeats the command while a member is too slow to confirm it."""
    def is_confirmed() -> bool:
        done = node.cli.run("settings", *words)
        assert done.returncode in (0, 3, 4), done
        return done.returncode == 0
    wait_until(is_confirmed, SECONDS, "all members confirm")


def refusal(node: Node, *words: str) -> str:
    return str(node.cli.expect(1, "settings", *words).stderr)


def findings(node: Node) -> list[dict[str, Any]]:
    def read() -> Any:
        report = node.rest.get("doctor")
        return not any("settings" in gap["checks"] for gap in report["not_checked"]) and report
    report = wait_until(read, SECONDS, "all members report")
    return [f for f in report["findings"] if f["check"] == "settings"]


def log_of(node: Node) -> str:
    return pathlib.Path(node.log_path).read_text()


@pytest.fixture(name="node")
def one_node() -> Iterator[Node]:
    with Node() as node:
        yield node


@pytest.fixture(name="hosts")
def two_closed_ports() -> Iterator[list[str]]:
    """Addresses that belong to the test, and refuse connections."""
    with socket.socket() as a, socket.socket() as b:
        for one in (a, b):
            one.bind(("127.0.0.1", 0))
        yield ["%s:%d" % one.getsockname() for one in (a, b)]


def test_members_that_differ_are_named_and_made_equal(hosts: list[str]) -> None:
    cluster = Cluster(3)
    a, b, odd = cluster.members.values()
    for m in (a, b):
        m.args += ["--audit-log", m.folder + "/audit.log"]
    odd.args += ["--store-bytes-max", "64MiB", "--history-keep", "2", "--datacenter", "west",
                 "--rollout-metrics", "https://user:hunter2@" + hosts[0]]
    with cluster:
        found = findings(a)
        assert [f["title"] for f in found] == [
            "n3 has no audit-log, unlike another member",
            "n3 differs from other members in rollout-metrics, history-keep, store-bytes-max",
            "n3 differs from other members in datacenter, which cannot be stored"]
        assert found[1]["action"].endswith(
            "confman settings set rollout-metrics=VALUE history-keep=100 store-bytes-max=0")
        listed = b.cli.run("settings").stdout
        assert "history-keep\t2\toption\tn3\tdiffers\n" in listed
        assert "hunter2" not in listed and "drafts-keep" not in listed

        said = refusal(a, "set", "history-keep=7", "audit-required=true")
        assert "n3" in said and "audit-log" in said
        assert a.rest.get("settings/history")["changes"] == []

        change(a, "set", "rollout-metrics=", "history-keep=100", "store-bytes-max=1GiB")
        assert set(effective(odd, "store-bytes-max").values()) == {(str(1 << 30), "cluster")}
        assert "history-keep\t100\tcluster\tn3\toverrides 2 of the option\n" in a.cli.run(
            "settings", "get", "history-keep").stdout
        rows = [line.split() for line in a.cli.on_terminal("settings").splitlines()[1:]]
        assert list(dict.fromkeys(row[0] for row in rows))[:2] == ["audit-log", "datacenter"]
        assert [row[2] for row in rows[5:9]] == ["cluster"] * 4
        assert "store-bytes-max 1GiB cluster n3 overrides 64MiB of the option".split() in rows
        assert "overrides this member's own" in log_of(odd)
        assert len(findings(b)) == 2

        # A member that is away cannot object. It starts all the same, and is named.
        odd.stop()
        cluster.leader()
        done = a.cli.expect(4, "settings", "set", "audit-required=true", "drafts-keep=9")
        assert "n3 has not confirmed" in done.stderr and "every member" not in done.stdout
        assert "n3" in a.cli.expect(4, "settings").stderr
        odd.start().wait_ready()
        wait_until(lambda: own(odd, "drafts-keep") == ("9", "cluster"), SECONDS, "it catches up")
        assert own(odd, "audit-required") == ("false", "default")
        assert "n3 cannot use a stored setting" in [f["title"] for f in findings(a)]
        assert "n3 ignores the stored audit-required" in refusal(odd)
        assert odd.rest.metric("confman_settings_ignored") == 1

        change(b, "unset", "audit-required", "history-keep")
        assert effective(a, "history-keep") == dict(
            n1=("100", "default"), n2=("100", "default"), n3=("2", "option"))


@pytest.mark.check
def test_a_member_gets_them_with_a_checkpoint() -> None:
    with Cluster(3, args=("--raft-keep-bytes", str(1 << 20))) as cluster:
        change(cluster.leader(), "set", "drafts-keep=8")
        late = cluster.followers()[0]
        late.stop()
        leader = cluster.leader()
        leader.rest.post("settings", dict(settings={"drafts-keep": None, "history-keep": 6}))
        for _ in range(12):
            raw_put(leader, "filler", b"x" * (1 << 20))
        late.start()
        wait_until(lambda: late.ready() and late.metrics()["confman_snapshots_received_total"]
                   and own(late, "history-keep") == ("6", "cluster"), SECONDS, "it has them")
        assert own(late, "drafts-keep") == ("1000", "default")


def test_only_root_reads_and_changes_them_and_the_history_says_why(node: Node) -> None:
    root = enable_auth(node)
    add_user(root, "ann")
    ann = node.rest.using(token=node.rest.login("ann"))
    for method, path in (("GET", "settings"), ("GET", "settings/history"), ("POST", "settings")):
        body = dict(settings={"history-keep": 1}) if method == "POST" else None
        assert "only root" in ann.expect(403, method, path, body).text
    cli = node.cli.using(user="root:pw")
    assert "would set history-keep" in cli.must("settings", "set", "history-keep=4", "--dry-run")
    cli.expect(1, "settings", "set", "history-keep=0", "--dry-run")
    cli.must("settings", "set", "history-keep=5", "sink-hold-s=2h", "--reason", "less")
    assert "already stored" in cli.must("settings", "set", "history-keep=5")
    cli.must("settings", "unset", "history-keep", "--reason", "too few")
    changes = root.get("settings/history")["changes"]
    assert [(c["name"], c.get("value"), c["author"], c["reason"]) for c in changes] == [
        ("history-keep", None, "root", "too few"), ("history-keep", "5", "root", "less"),
        ("sink-hold-s", "2h", "root", "less")]
    assert changes[1]["revision"] == changes[2]["revision"]
    assert "too few" in root.ask("GET", "timeline").text
    assert "history-keep" not in ann.ask("GET", "timeline").text
    cli.must("compact", changes[0]["revision"], "--yes")
    assert cli.must("settings", "history", "history-keep").count("\n") == 2
    assert cli.must("settings", "get", "sink-hold-s") == "sink-hold-s\t7200\tcluster\tall\n"
    assert " 2h " in cli.on_terminal("settings", "get", "sink-hold-s")


def test_a_wrong_change_is_refused_whole(node: Node) -> None:
    raw_put(node, "large", b"x" * 100000)
    for word, words in (("histroy-keep=1", "did you mean history-keep?"),
                        ("history-keep=some", "must be a number from 1"),
                        ("backup-command=/bin/true", "run a program"),
                        ("reference-env=*", "each member's file"),
                        ("name=other", "belongs to one member"),
                        ("connections-max=1", "cannot be stored"),
                        ("oidc-client-id=x", "has no effect without oidc-issuer"),
                        ("oidc-scopes=a\nb", "control character"),
                        ("store-bytes-max=1kB", "would stop all writes"),
                        ("quota-backend-bytes=1kB", "would stop all writes")):
        assert words in refusal(node, "set", "drafts-keep=5", word)
    for line in ("set history-keep", "unset history-keep=1", "set a=1 a=2"):
        node.cli.expect(2, "settings", *line.split())
    bodies: list[Any] = [{}, dict(settings={}), dict(settings={"history-keep": [1]}),
                         dict(settings={"history-keep": 1}, force=True),
                         dict(settings={"history-keep": 1}, reason="x" * 1001),
                         dict(settings={"n%d" % i: 1 for i in range(31)})]
    for body in bodies:
        node.rest.expect(400, "POST", "settings", body)
    assert node.rest.get("settings/history")["changes"] == []


def test_the_lists_name_real_settings_and_store_no_path(node: Node) -> None:
    source = pathlib.Path(__file__).parents[2] / "src/node/params/param_scope.c"
    lists = re.findall(r"^static const char \w+\[\] =(.*?);", source.read_text(), re.M | re.S)
    named = set(re.findall(r"[\w-]+", "".join(lists)))
    every = node.rest.get("settings?all=true")["settings"]
    assert "history-keep" in named and named <= {s["name"] for s in every}
    assert not [s for s in every if s["storable"] and re.search("file|directory", s["unit"], re.I)
                and s["unit"] != "files"]


def test_credentials_stay_where_they_are(tmp_path: pathlib.Path, hosts: list[str]) -> None:
    secret, (issuer, other) = str(tmp_path / "secret"), ("https://" + host for host in hosts)
    write_private(secret, "x-key: one\n")
    with Node(args=["--rollout-metrics", issuer, "--rollout-metrics-headers-file", secret,
                    "--oidc-issuer", issuer, "--oidc-client-id", "c", "--oidc-client-secret-file",
                    secret, "--audit-log", str(tmp_path / "audit.log")]) as node:
        for name in ("rollout-metrics", "oidc-issuer"):
            assert "to a new address" in refusal(node, "set", name + "=" + other)
            raw_put(node, KEY + name, json.dumps(dict(value=other)).encode())
            assert own(node, name) == (issuer, "option")
            change(node, "set", name + "=" + issuer)
        for word in ("rollout-hooks=a=https://u:hunter2@%s", "rollout-metrics=https://hunter2@%s",
                     "rollout-hooks=a=https://ci,b=https://%s/?token=hunter2",
                     "backup-url=s3://b/c?endpoint=https://u:hunter2@%s"):
            said = refusal(node, "set", word % hosts[0])
            assert "not encrypted; set it in each member's file" in said and "hunter2" not in said
        change(node, "set", "rollout-hooks=a=https://%s/hunter2?job=1" % hosts[0])
        shown = own(node, "rollout-hooks")[0]
        assert shown == "a=https://%s/*" % hosts[0]
        assert "give the whole URL" in refusal(node, "set", "rollout-hooks=" + shown)
        answers = [node.rest.ask("GET", path).text
                   for path in ("settings?all=true", "settings/history", "timeline", "audit")]
        assert "hunter2" not in "".join(answers) + log_of(node)


def test_a_malformed_record_stops_nothing_and_can_be_repaired(node: Node) -> None:
    change(node, "set", "drafts-keep=5")
    records = {"history-keep": b"\xff", "rollouts-keep": b'{"value": "many"}', "": b"[]",
               "from-the-future": b'{"value": "1"}', "backup-command": b'{"value": "/bin/false"}'}
    for name, record in records.items():
        raw_put(node, KEY + name, record)
    node.stop()
    node.start()
    (member,) = node.rest.get("settings")["members"]
    assert {x["name"] for x in member["ignored"]} == set(records)
    assert (own(node, "drafts-keep"), own(node, "backup-command")) == (
        ("5", "cluster"), ("", "default"))
    change(node, "set", "history-keep=3")
    change(node, "unset", *set(records) - {"history-keep"})
    assert "history-keep\t3\tcluster" in node.cli.must("settings")


@pytest.mark.parametrize("record", [b"{", json.dumps(dict(value="a=" + "b" * 5000)).encode()],
                         ids=["malformed", "invalid"])
def test_an_issuer_is_not_used_without_its_rule(node: Node, hosts: list[str],
                                                record: bytes) -> None:
    change(node, "set", "oidc-issuer=https://" + hosts[0], "oidc-client-id=c", "oidc-require=a=b")
    raw_put(node, KEY + "oidc-require", record)
    assert own(node, "oidc-issuer") == ("", "default")
    change(node, "set", "oidc-require=a=c")
    assert own(node, "oidc-issuer")[1] == "cluster"


def test_unsetting_a_limit_does_not_stop_all_writes() -> None:
    with Node(args=["--quota-backend-bytes", "1MiB"]) as node:
        change(node, "set", "quota-backend-bytes=1GiB")
        raw_put(node, "large", b"x" * 1200000)
        assert "would stop all writes" in refusal(node, "unset", "quota-backend-bytes")


def test_a_file_whose_credential_would_go_elsewhere_fails_the_check(
        node: Node, tmp_path: pathlib.Path, hosts: list[str]) -> None:
    file, headers = tmp_path / "confman.yaml", str(tmp_path / "headers")
    write_private(headers, "x-key: one\n")
    change(node, "set", "rollout-metrics=https://" + hosts[0])
    text = "rollout-metrics: https://%s\nrollout-metrics-headers-file: %s\n"
    file.write_text(text % (hosts[0], headers))
    node.cli.must("settings", "check", file)
    file.write_text(text % (hosts[1], headers))
    assert "to a new address" in refusal(node, "check", str(file))


@pytest.mark.parametrize("limit", ["store-bytes-max", "quota-backend-bytes"])
def test_a_full_store_lets_root_raise_its_limit(node: Node, limit: str) -> None:
    def is_written() -> bool:
        return bool(node.rest.ask("PUT", "config/k", dict(value="x" * 100000)).status < 300)
    change(node, "set", limit + "=1MiB", "request-bytes-max=1024")
    wait_until(lambda: not is_written(), SECONDS, "the store is full")
    change(node, "set", limit + "=2MiB")
    change(node, "unset", limit, "request-bytes-max")
    node.cli.must("alarm", "disarm")
    wait_until(is_written, SECONDS, "it takes writes")


def test_a_restore_keeps_them_and_a_copy_uploads_nothing(hosts: list[str]) -> None:
    with S3() as s3, mock.patch.dict(os.environ, s3.environment(), clear=True):
        with Node(args=["--backup-unencrypted"]) as live:
            elsewhere = "backup-url=s3://%s/live?endpoint=http://%s" % (BUCKET, hosts[0])
            assert "credentials" in refusal(live, "set", elsewhere)
            change(live, "set", "backup-url=s3://%s/live" % BUCKET, "history-keep=7")
            live.cli.must("snapshot", "upload")
            copy = Node(args=["--backup-unencrypted"])
            confman("snapshot", "restore", save(live, "a.snap"), "--data-dir", copy.data, "--copy")
        uploaded = set(s3.objects)
        with copy:
            assert own(copy, "history-keep") == ("7", "cluster")
            assert "test copy" in copy.cli.expect(1, "snapshot", "upload").stderr
        assert uploaded and set(s3.objects) == uploaded


def test_a_file_is_checked_and_sources_are_told(tmp_path: pathlib.Path) -> None:
    file, log = tmp_path / "confman.yaml", tmp_path / "audit.log"
    file.write_text("history-keep: 5\naudit-log: %s\n" % log)
    with mock.patch.dict(os.environ, CONFMAN_DRAFTS_KEEP="6"):
        node = Node(args=["--config-file", str(file)]).start()
    try:
        assert [own(node, name)[1] for name in ("history-keep", "drafts-keep", "listen")] == [
            "file", "variable", "option"]
        change(node, "set", "history-keep=9", "audit-required=true")
        assert "history-keep is overridden by the stored value 9" in node.cli.must(
            "settings", "check", file)
        for text, words in (("history-keep: 5", "would ignore stored settings"),
                            ("\nhistroy-keep: 5", "confman.yaml:2"),
                            ("nmae: a\nhistory-keep: x", "name?; also line 2: history-keep"),
                            ("".join("a%d: 1\n" % i for i in range(99)), "more mistakes"),
                            ("listen: nowhere", "nowhere"),
                            ("cert-file: none.pem\nkey-file: none.pem", "none.pem"),
                            ("auto-compaction-retention: soon", "auto-compaction-retention")):
            file.write_text(text)
            assert words in refusal(node, "check", str(file))
        node.stop()
        file.write_text("auto-tls: true\ndata-dir: %s/new\n" % tmp_path)
        assert json.loads(node.cli.must("settings", "check", file, "--json"))["compared"] is False
        assert not (tmp_path / "new").exists()
    finally:
        node.close()


@pytest.mark.check
def test_a_joining_member_does_not_copy_them_into_its_file() -> None:
    with Site() as site:
        a, b = map(site.machine, "ab")
        token = a.init("--set", "history-keep=20")
        a.start()
        a.root("settings", "set", "history-keep=30", "drafts-keep=30")
        b.join(token)
        file = b.read("confman.yaml").decode()
        assert 'history-keep: "20"' in file and "drafts-keep" not in file
