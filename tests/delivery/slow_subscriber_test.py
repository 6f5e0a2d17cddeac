"""A subscriber whose send queue was full still gets the latest delivery summary."""
import asyncio
import json
import unittest

import pytest
import websockets

from lib.node import ServerTest, target
from lib.web import curl


async def receive(socket, kind, **counts):
    """Skips messages until one has this type and these counts."""
    while True:
        message = json.loads(await socket.recv())
        if message["type"] == kind and all(message["counts"][k] == counts[k] for k in counts):
            return


async def subscribe(socket, **fields):
    await socket.send(json.dumps(dict(fields, type="subscribe")))
    await receive(socket, "subscribed")


@pytest.mark.check
@unittest.skipIf(target() != "confman", "an API that only confman has")
class SlowSubscriberTest(ServerTest):
    args = ("--watch-queue-bytes", "4096")

    async def scene(self):
        def connect():
            return websockets.connect("ws://%s/v1/subscribe" % self.node.endpoint, max_size=None,
                                      ping_interval=None, compression=None)
        async with connect() as slow, connect() as observer, connect() as client:
            for socket in slow, observer:
                await subscribe(socket, id=1, topic="deliveries", client="new")
                await receive(socket, "deliveries", silent=0)
            await subscribe(slow, id=2, prefix="large/")
            slow.transport.pause_reading()
            for i in range(24):     # more than the sockets' buffers hold
                answer = curl("%s/v1/config/large/%d" % (self.node.url, i), "-X", "PUT", "-H",
                              "Content-Type: application/json",
                              body=b'{"value":"%s"}' % (b"x" * 500000))
                self.assertEqual(answer.status, 201)
            await client.send(json.dumps({"type": "hello", "client": "new", "instance": "1"}))
            await subscribe(client, id=1, prefix="other/")
            await receive(observer, "deliveries", silent=1)
            slow.transport.resume_reading()
            await receive(slow, "deliveries", silent=1)

    def test_a_skipped_summary_is_sent_later(self):
        asyncio.run(asyncio.wait_for(self.scene(), 120))
