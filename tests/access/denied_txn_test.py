"""A denied request reveals nothing about the data that it would have read or changed."""
import base64
import concurrent.futures
import json

import grpc
import pytest

from lib.cluster import Cluster
from lib.etcd_api import Api, pb
from lib.node import confman_only
from lib.pipelined import pipelined
from lib.web import curl

PASSWORD = "a long password"
LONG_READS = "confman_long_reads_total"
PADDING = bytes(200000)  # A long range end makes each scanned key count as 400.


def enable_auth(node):
    """Returns the metadata of root's calls, and of those of a user without roles."""
    root, nobody = (dict(name=name, password=PASSWORD) for name in ("root", "nobody"))
    steps = (("user/add", root), ("user/add", nobody), ("role/add", dict(name="root")),
             ("user/grant", dict(user="root", role="root")), ("enable", {}),
             ("authenticate", root), ("authenticate", nobody))
    answers = pipelined(node, *(("POST", "/v3/auth/" + path, body) for path, body in steps))
    return [[("token", answer["token"])] for _, answer in answers[-2:]]


def txn(guess, prefix, padding, *writes):
    scan = pb.RequestOp(request_range=pb.RangeRequest(key=prefix, range_end=prefix + b"~" + padding,
                                                      keys_only=True))
    compare = pb.Compare(key=b"private", target=pb.Compare.VALUE, value=guess)
    return pb.TxnRequest(compare=[compare], success=[scan] * 3 + list(writes))


def error(method, request, metadata):
    with pytest.raises(grpc.RpcError) as caught:
        method(request, metadata=metadata)
    return caught.value.details()


@confman_only
@pytest.mark.parametrize("size", [1, 3])
def test_errors_and_metrics_do_not_depend_on_unreadable_data(size):
    write = pb.RequestOp(request_put=pb.PutRequest(key=b"w"))
    with Cluster(size) as cluster:
        node = (cluster.followers() or [cluster.leader()])[0]
        api = Api(node.endpoint)
        api.Put(pb.PutRequest(key=b"private", value=b"right"))
        for i in range(20):
            api.Txn(pb.TxnRequest(success=[
                pb.RequestOp(request_put=pb.PutRequest(key=b"full/%d/%d" % (i, j)))
                for j in range(100)]))
        root, nobody = enable_auth(node)
        before = node.metrics()[LONG_READS]
        errors = {error(api.Txn, txn(guess, prefix, padding, *writes), nobody)
                  for guess in (b"right", b"wrong") for prefix in (b"full/", b"empty/")
                  for padding in (b"", PADDING) for writes in ([], [write])}
        errors.add(error(api.Range, pb.RangeRequest(key=b"full/", range_end=b"full0"), nobody))
        assert errors == {"etcdserver: permission denied"}
        assert node.metrics()[LONG_READS] == before

        assert "scan too many keys" in error(api.Txn, txn(b"wrong", b"full/", PADDING), root)
        assert api.Txn(txn(b"right", b"full/", b""), metadata=root).succeeded
        assert node.metrics()[LONG_READS] == before + 1


@confman_only
def test_a_denied_write_never_reaches_the_log():
    """Validation depends on stored data, so the Raft index would otherwise reveal that data."""
    with Cluster(3) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        pipelined(leader, ("PUT", "/v1/config/base", dict(value=7)),
                  ("PUT", "/v1/config/user", dict(value="${base}")))
        root, nobody = enable_auth(leader)
        bearer = "Authorization: Bearer " + nobody[0][1]
        put = pb.RequestOp(request_put=pb.PutRequest(key=b"w"))
        before = Api(leader.endpoint).Status(pb.StatusRequest(), metadata=root).raftIndex
        for node in (leader, follower):
            api = Api(node.endpoint)
            for method, request in ((api.Put, put.request_put),
                                    (api.DeleteRange, pb.DeleteRangeRequest(key=b"w")),
                                    (api.Txn, txn(b"guess", b"empty/", b"", put))):
                assert error(method, request, nobody) == "etcdserver: permission denied"
            for method, path in (("PUT", "config/base"), ("DELETE", "config/base"),
                                 ("DELETE", "config/user"), ("PUT", "keys/w")):
                answer = curl(node.url + "/v1/" + path, "-X", method, "-H", bearer,
                              body=b'{"value": "7"}' if method == "PUT" else None)
                assert answer.status == 403, (method, path)
        assert Api(leader.endpoint).Status(pb.StatusRequest(), metadata=root).raftIndex == before


@confman_only
def test_a_lagging_follower_does_not_deny_a_write_that_was_just_permitted():
    with Cluster(3, proxied=True) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        root, nobody = enable_auth(leader)
        api = Api(follower.endpoint)

        def administer(path, **body):
            assert curl(leader.url + "/v3/auth/" + path, "-H", "Authorization: " + root[0][1],
                        body=json.dumps(body).encode()).status == 200

        administer("role/add", name="writer")
        administer("user/grant", user="nobody", role="writer")
        assert error(api.Put, pb.PutRequest(key=b"a"), nobody) == "etcdserver: permission denied"
        cluster.delay([follower.number], 200)

        def grant(key):
            administer("role/grant", name="writer",
                       perm=dict(permType="READWRITE", key=base64.b64encode(key).decode()))

        grant(b"a")
        api.Put(pb.PutRequest(key=b"a"), metadata=nobody)
        grant(b"b")
        assert curl(follower.url + "/v1/keys/b", "-X", "PUT", "-H",
                    "Authorization: Bearer " + nobody[0][1], body=b'{"value": "7"}').status < 300

        cluster.separate([follower.number], [n for n in cluster.members if n != follower.number])
        grant(b"c")
        assert "permission" not in error(api.Put, pb.PutRequest(key=b"c"), nobody)


@confman_only
def test_a_leader_that_is_cut_off_does_not_deny_a_write():
    """Its successor may have granted the permission."""
    with Cluster(3, proxied=True) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        leader, others = cluster.leader(), cluster.followers()
        _, nobody = enable_auth(leader)
        cluster.separate([leader.number], [m.number for m in others])
        rest = pool.submit(curl, leader.url + "/v1/config/a", "-X", "PUT", "-H",
                           "Authorization: Bearer " + nobody[0][1], body=b'{"value": 1}')
        assert "permission" not in error(Api(leader.endpoint).Put, pb.PutRequest(key=b"a"), nobody)
        assert rest.result().status in (503, 504)
