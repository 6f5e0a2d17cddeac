"""A base class for tests of client connections."""
import socket
import struct

from lib.node import wait_until
from lib.raw_client import Raw

SECONDS = 10


class ConnTest(Raw):
    def metric(self, name):
        return self.node.rest.metric(name)

    def wait_for_connections(self, count):
        """Until so many are open, without the one that asks."""
        wait_until(lambda: self.metric("confman_connections") <= count + 1, SECONDS,
                   "%d connections are open" % count)

    @staticmethod
    def reset(s):
        s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        s.close()


def frames_of(s):
    """(type, payload) of each frame that comes, until the end."""
    data = b""
    while True:
        while len(data) >= 9 and len(data) - 9 >= int.from_bytes(data[:3], "big"):
            size = 9 + int.from_bytes(data[:3], "big")
            yield data[3], data[9:size]
            data = data[size:]
        more = s.recv(65536)
        if not more:
            return
        data += more
