"""Eureka lists above 4 MB, which a worker thread finishes from a copy of the instances."""
import concurrent.futures
import gzip
import http.client
import json
import socket
import struct
import unittest

import pytest

from lib.eureka import info
from lib.node import Node, confman_only, wait_until
from lib.threads import thread_names

INSTANCES = 200
METADATA = {f"k{i}": "v" * 1000 for i in range(40)}


def request(node: Node, method: str, path: str, body: object = None,
            accept: str = "application/json", encoding: str = "identity") -> tuple[int, bytes]:
    link = http.client.HTTPConnection(node.endpoint, timeout=120)
    link.request(method, "/eureka/" + path, None if body is None else json.dumps(body),
                 {"Content-Type": "application/json", "Accept": accept,
                  "Accept-Encoding": encoding})
    response = link.getresponse()
    data = response.read()
    link.close()
    return response.status, data


def register(node: Node, number: int) -> None:
    app = f"app{number % 7}"
    body = dict(instance=info(app, f"h{number}", metadata=METADATA,
                              leaseInfo=dict(durationInSecs=3600)))
    assert request(node, "POST", "apps/" + app, body)[0] == 204


def fill(node: Node) -> None:
    for number in range(INSTANCES):
        register(node, number)


def request_list_and_leave(node: Node) -> None:
    host, port = node.endpoint.split(":")
    with socket.create_connection((host, int(port))) as link:
        # Close with a reset, since a client that has only closed its sending side may still read.
        link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        link.sendall(b"GET /eureka/apps HTTP/1.1\r\nHost: localhost\r\n"
                     b"Accept: application/json\r\n\r\n")
        assert request(node, "GET", "instances/h0:app0:8080")[0] == 200


def count_instances(body: bytes) -> int:
    """Also checks that the hash code describes the listed instances."""
    apps = json.loads(body)["applications"]
    count = sum(len(app["instance"]) for app in apps["application"])
    assert apps["apps__hashcode"] == f"UP_{count}_"
    return count


@confman_only
@pytest.mark.check
@pytest.mark.races
class EurekaLargeListTest(unittest.TestCase):
    def test_a_worker_thread_writes_the_same_instances_as_the_core_thread(self) -> None:
        with Node() as node:
            fill(node)
            apps = [json.loads(request(node, "GET", f"apps/APP{i}")[1])["application"]
                    for i in range(7)]
            for path in "apps", "apps/delta":
                plain = request(node, "GET", path)[1]
                self.assertEqual(json.loads(plain)["applications"]["application"], apps)
                self.assertEqual(count_instances(plain), INSTANCES)
                self.assertEqual(gzip.decompress(request(node, "GET", path, encoding="gzip")[1]),
                                 plain)
            self.assertIn("confman-encode", thread_names(node))

    def test_concurrent_requests_get_consistent_lists_while_instances_register(self) -> None:
        with Node() as node, concurrent.futures.ThreadPoolExecutor(12) as pool:
            fill(node)
            lists = [pool.submit(request, node, "GET", path, encoding="gzip")
                     for path in ("apps", "apps/delta") * 6]
            for number in range(INSTANCES, INSTANCES + 30):
                register(node, number)
            for future in lists:
                status, body = future.result()
                self.assertEqual(status, 200)
                self.assertGreaterEqual(count_instances(gzip.decompress(body)), INSTANCES)
            wait_until(lambda: count_instances(request(node, "GET", "apps")[1]) == INSTANCES + 30,
                       60, "the list has the new instances")

    def test_a_client_that_disconnects_does_not_hold_up_the_others(self) -> None:
        with Node() as node:
            fill(node)
            request_list_and_leave(node)
            self.assertEqual(count_instances(request(node, "GET", "apps")[1]), INSTANCES)

    def test_a_retry_gets_the_list_that_was_written_for_a_client_that_left(self) -> None:
        def retry_gets_the_first_list() -> bool:
            with Node() as node:
                fill(node)
                request_list_and_leave(node)
                register(node, INSTANCES)
                return count_instances(request(node, "GET", "apps")[1]) == INSTANCES

        # On a stalled machine the cached list can expire before the retry.
        self.assertTrue(any(retry_gets_the_first_list() for _ in range(3)))

    def test_a_list_above_the_response_limit_is_refused(self) -> None:
        with Node(args=["--answer-bytes-max", str(12 << 20)]) as node:
            fill(node)
            # XML needs five bytes for "&", so the copies fit into the limit but the list does not.
            for number in range(40):
                body = dict(instance=info("z", f"h{number}", metadata=dict(k="&" * 40000)))
                self.assertEqual(request(node, "POST", "apps/z", body)[0], 204)
            status, text = request(node, "GET", "apps", accept="application/xml")
            self.assertEqual((status, json.loads(text)["code"]), (413, "answer_too_large"))
            self.assertIn("request one application", json.loads(text)["detail"])
            self.assertEqual(count_instances(request(node, "GET", "apps")[1]), INSTANCES + 40)
