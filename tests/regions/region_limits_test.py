"""Limits on the requests that a member forwards to another region, and on their responses."""
import contextlib
import resource
import socket

import grpc
import pytest

from lib import http2
from lib.etcd_api import pb
from lib.region_secrets import vault
from lib.regions import Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]

HOME = [("consistency", "home")]
LOGIN_CALLS_MAX = 1000


def test_a_forwarded_grpc_response_reserves_memory() -> None:
    size, read = 800_000, pb.RangeRequest(key=b"h/a")
    with Federation(["--answer-bytes-max", str(size * 2)], eu=1, us=1) as federation:
        eu, us = federation.join()
        eu.cli("region", "share", "h/", "home")
        federation.settle()
        kv = federation.enter_context(contextlib.closing(us.door.api()))
        kv.Put(pb.PutRequest(key=b"h/a", value=bytes(size)), metadata=HOME)
        headers = http2.call_headers() + http2.literal(b"consistency", b"home")
        with socket.create_connection(("127.0.0.1", us.door.port)) as unread:
            unread.sendall(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) +
                           http2.frame(http2.HEADERS, http2.END_HEADERS, 1, headers) +
                           http2.frame(http2.DATA, http2.END_STREAM, 1,
                                       http2.grpc_message(read.SerializeToString())))
            with unread.makefile("rb") as response:
                response.read(10_000)
            with pytest.raises(grpc.RpcError, match="too many"):
                kv.Range(read, metadata=HOME)
            with pytest.raises(grpc.RpcError, match="was executed"):
                kv.Put(pb.PutRequest(key=b"h/a", value=b"x" * size, prev_kv=True), metadata=HOME)
        eventually(lambda: not us.door.metrics()["confman_answer_bytes"])
        assert kv.Range(read, metadata=HOME).kvs[0].value == b"x" * size


def test_logins_do_not_ask_the_home_region_while_many_requests_are_forwarded() -> None:
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        vault(eu, "auth/approle/role/app", role_id="app")
        known = vault(eu, "auth/approle/role/app/secret-id").json["data"]["secret_id"]
        federation.settle()
        index = int(request(us.consul, "GET", "/v1/kv/a?dc=eu").headers["x-consul-index"])

        def forwarded() -> float:
            return float(us.door.metrics()["confman_region_requests_sent_total"])

        def start_blocking_queries(count: int) -> None:
            before = forwarded()
            for _ in range(count):
                s = federation.enter_context(socket.create_connection(("127.0.0.1", us.consul)))
                s.sendall(b"GET /v1/kv/a?dc=eu&index=%d HTTP/1.1\r\nHost: localhost\r\n\r\n"
                          % index)
            eventually(lambda: forwarded() >= before + count)

        def login_asks_home() -> bool:
            before = forwarded()
            assert vault(us, "auth/approle/login", role_id="app", secret_id="new").status == 400
            return forwarded() > before

        start_blocking_queries(LOGIN_CALLS_MAX - 1)
        assert login_asks_home()
        start_blocking_queries(1)
        assert not login_asks_home()
        assert vault(us, "auth/approle/login", role_id="app", secret_id=known).status == 200
