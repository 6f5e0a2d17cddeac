"""A command that changes part of an object keeps concurrent changes, and does not conflict."""
import select
import socket
import socketserver
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import Cluster
from lib.command import run

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def http(member, method, path, body=None, status=None):
    got, answer = member.rest.ask(method, "/v1/" + path, body).outcome
    assert got == status if status else got < 300, answer
    return answer


def race(cluster, *lines):
    with ThreadPoolExecutor(2) as pool:
        ended = pool.map(lambda m, line: m.cli.run(*line.split()), cluster.followers(), lines)
        return [(done.returncode, done.stderr) for done in ended]


@pytest.fixture(name="cluster", scope="module")
def start_cluster():
    with Cluster(3, proxied=True, args=["--election-timeout-ms", "2000"]) as cluster:
        for role in "ab":
            http(cluster.leader(), "PUT", "roles/" + role, {})
        cluster.delay([member.number for member in cluster.followers()], 30)
        yield cluster


def test_both_changes_of_an_account_are_kept(cluster):
    for _ in range(2):
        http(cluster.leader(), "PUT", "service-accounts/x", {"roles": ["a"]})
        done = race(cluster, "service-account set x --disabled", "service-account set x --roles b")
        assert done[0] == (0, "") and done[1][0] == 0 and "removes the role a" in done[1][1]
        account = http(cluster.leader(), "GET", "service-accounts/x")
        assert (account["disabled"], account["roles"]) == (True, ["b"])


def test_enabling_does_not_recreate_a_deleted_account(cluster):
    for _ in range(2):
        http(cluster.leader(), "PUT", "service-accounts/y", {"roles": ["a"]})
        race(cluster, "service-account delete y -y", "service-account set y --disabled=false")
        http(cluster.leader(), "GET", "service-accounts/y", status=404)
        http(cluster.leader(), "GET", "users/service:y", status=404)


@pytest.mark.parametrize("path", ["users/u", "service-accounts/u"])
def test_update_changes_only_the_named_roles(cluster, path):
    def update(status=200, **body):
        return http(cluster.leader(), "POST", path + "?action=update", body, status).get("roles")
    update(404, add_roles=["a"])
    assert update(create=True, add_roles=["a"]) == ["a"]
    assert update(create=True, add_roles=["b"]) == ["a", "b"]
    assert update(remove_roles=["a"]) == ["b"]
    update(404, add_roles=["missing"])
    update(400, add_roles=["a"], remove_roles=["a"])
    update(400, roles=[], remove_roles=["a"])
    update(400, remove_roles="b")
    update(400, remove_role=["b"])


def test_update_changes_only_the_named_permissions(cluster):
    def update(status=200, **body):
        answer = http(cluster.leader(), "POST", "roles/p?action=update", body, status)
        return answer.get("permissions")
    read, write, both = ({"right": right, "key": "k"} for right in ("read", "write", "readwrite"))
    other = {"right": "read", "prefix": "z"}
    update(404)
    update(create=True, add_permissions=[other])
    assert update(add_permissions=[both]) == [both, other]
    assert update(remove_permissions=[write]) == [read, other]
    assert update(remove_permissions=[read]) == [other]
    update(400, add_permissions=[], remove_permissions=[])


def test_update_refuses_to_remove_part_of_a_wider_permission(cluster):
    def remove(status, *permissions):
        return http(cluster.leader(), "POST", "roles/w?action=update",
                    {"remove_permissions": permissions}, status)
    wide, narrow = ({"right": "read", "prefix": prefix} for prefix in ("a/", "a/b/"))
    http(cluster.leader(), "PUT", "roles/w", {"permissions": [wide, narrow]})
    remove(200, narrow)
    for part in narrow, {"right": "readwrite", "key": "a/b"}:
        assert "wider permission" in remove(400, part)["detail"]
    remove(409, {"right": "write", "prefix": "a/b/"}, {"right": "read", "key": "a0"})
    assert remove(200, narrow, wide)["permissions"] == []
    http(cluster.leader(), "PUT", "roles/w",
         {"permissions": [dict(wide, right="readwrite"), dict(narrow, right="write")]})
    remove(400, narrow)
    remove(400, narrow, dict(wide, right="write"))


def test_update_does_not_recreate_a_deleted_role(cluster):
    leader, body = cluster.leader(), {"add_permissions": [{"right": "read", "key": "k"}]}
    for _ in range(2):
        http(leader, "PUT", "roles/gone", {})
        update = leader.rest.send("POST", "roles/gone?action=update", body)
        http(leader, "DELETE", "roles/gone")
        assert update.result()[0] in (200, 404)
        http(leader, "GET", "roles/gone", status=404)


def test_revocation_keeps_what_a_concurrent_grant_implies(cluster):
    leader = cluster.leader()
    a, b = ({"environment": "default", "prefix": p, "verbs": ["write"]} for p in ("a/", "b/"))
    expected = http(leader, "PUT", "roles/r", {"grants": [b]})
    for _ in range(3):
        http(leader, "PUT", "roles/r", {"grants": [a]})
        sent = [
            leader.rest.send("POST", "roles/r?action=" + action, grant)
            for action, grant in (("grant", b), ("revoke", a))]
        assert [request.result()[0] for request in sent] == [200, 200]
        assert http(leader, "GET", "roles/r") == expected


def test_grants_refuse_the_prefix_option(cluster):
    for verb in "grant", "revoke":
        done = cluster.leader().cli.run(
            *f"role {verb} a --prefix b -e default --verbs read".split())
        assert done.returncode == 2 and "does not support --prefix" in done.stderr


def test_disabling_a_busy_flag_keeps_the_latest_edit(cluster):
    leader, stop = cluster.leader(), threading.Event()

    def edit(n):
        while not stop.is_set():
            http(leader, "PUT", "flags/busy", {"percentage": 1, "metadata": {"n": n}})
            n += 2
    http(leader, "PUT", "flags/busy", {"percentage": 1})
    slow = cluster.followers()[0]
    http(slow, "GET", "flags/busy?consistency=linearizable")
    with ThreadPoolExecutor(2) as pool:
        editors = pool.map(edit, range(2))
        try:
            done = slow.cli.run("flag", "disable", "busy")
        finally:
            stop.set()
        list(editors)
    assert (done.returncode, done.stderr) == (0, "")
    history = [x["definition"] for x in http(leader, "GET", "flags/busy?history=true")["items"]]
    at = max(i for i, definition in enumerate(history) if "kill" in definition)
    assert history[at] == {**history[at + 1], "kill": True, "enabled": False}


def test_a_transaction_switches_a_flag(cluster):
    leader = cluster.leader()

    def switch(op, status=200, **more):
        return http(leader, "POST", "txn", [{"op": op, "kind": "flag", "key": "t", **more}], status)
    switch("disable", 404)
    http(leader, "PUT", "flags/t", {"percentage": 5})
    switch("disable", 412, if_version=7)
    for bad in {"value": {}}, {"kind": "config"}, {"other": 1}, {"key": ""}:
        switch("disable", 400, **bad)
    assert [switch("disable")["changed"] for _ in range(2)] == [1, 0]
    assert http(leader, "GET", "flags/t")["definition"] == dict(percentage=5, state="DISABLED",
                                                                kill=True, enabled=False)


def test_disabling_a_flag_that_becomes_inherited(cluster):
    leader, own = cluster.leader(), "flags/i?environment=child"
    http(leader, "PUT", "environments/child", {"parent": "default"})
    http(leader, "PUT", "flags/i", {"percentage": 100})
    http(leader, "PUT", own, {"percentage": 50})
    pending = [own]

    def delete_before_the_first_write(client, *_):
        with socket.create_connection(("127.0.0.1", leader.port)) as server:
            while True:
                source = select.select([client, server], [], [])[0][0]
                data = source.recv(65536)
                if not data:
                    return
                if b"switch_off" in data and pending:
                    http(leader, "DELETE", pending.pop())
                (server if source is client else client).sendall(data)
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), delete_before_the_first_write) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        done = run("%s:%d" % proxy.server_address, leader.folder,
                   "flag", "disable", "i", "-e", "child")
        proxy.shutdown()
    assert (done.returncode, done.stderr) == (0, "")
    assert http(leader, "GET", own)["definition"] == dict(percentage=100, kill=True, enabled=False)


def test_export_without_a_quorum_exits_like_other_reads():
    with Cluster(3) as cluster:
        leader, (survivor, other) = cluster.leader(), cluster.followers()
        leader.kill()
        other.kill()
        done = survivor.cli.run("export", "--consistency", "linearizable")
        assert done.returncode == 3, done.stderr
