"""A small read overtakes another user's burst of costly requests, although it arrives last."""
import contextlib
import re
import signal
import socket

import pytest

from lib.node import Node, confman_only
from lib.pipelined import encode
from lib.projects import FLAG, enable_auth

BURST, FLAGS, HOSTS = 400, 1000, 200


@confman_only
@pytest.mark.parametrize("threads", (0, 1))
def test_a_read_overtakes_a_burst_from_many_hosts(threads):
    """The read shares its route and its host with the burst. The metrics follow it on its
    connection, and tell how many of the burst's requests still wait."""
    with Node(args=("--network-threads", threads, "--bcrypt-cost", 4)) as node:
        root, headers = enable_auth(node), {}
        for name in "busy", "other":
            root.put("projects/" + name, {})
            key = root.post("projects/%s/keys" % name, dict(environment="prod"))["key"]
            headers[name] = {"Authorization": "Bearer " + key}
        root.post("import?format=flags&environment=prod",
                  dict(flags={"other.f": FLAG, **{"busy.f%d" % i: FLAG for i in range(FLAGS)}}))
        requests = [encode("GET", "/v1/flags?environment=prod&prefix=busy.", None, headers["busy"])
                    ] * BURST
        requests.append(
            encode("GET", "/v1/flags/other.f?environment=prod", None, headers["other"]) +
            encode("GET", "/metrics", None, {"Connection": "close"}))
        with contextlib.ExitStack() as stack:
            node.process.send_signal(signal.SIGSTOP)
            try:
                for i, request in enumerate(requests):
                    link = stack.enter_context(socket.create_connection(
                        ("127.0.0.1", node.port), 120, ("127.0.0.%d" % (1 + i % HOSTS), 0)))
                    link.sendall(request)
            finally:
                node.process.send_signal(signal.SIGCONT)
            answers = stack.enter_context(link.makefile("rb")).read()
            node.kill()     # The rest of the burst would only take time.
    assert answers.startswith(b"HTTP/1.1 200"), answers[:300]
    assert int(re.findall(rb"^confman_calls (\d+)", answers, re.M)[0]) > BURST // 2
