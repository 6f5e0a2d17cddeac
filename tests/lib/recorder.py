"""Records the HTTP/2 requests that the command line sends."""
import ctypes
import select
import socket
import threading

from lib import http2

EMITTED, FINAL = 2, 1   # nghttp2_hd_inflate_flag


class Field(ctypes.Structure):
    _fields_ = [("name", ctypes.c_void_p), ("value", ctypes.c_void_p),
                ("name_bytes", ctypes.c_size_t), ("value_bytes", ctypes.c_size_t),
                ("flags", ctypes.c_uint8)]


def decode_headers(blocks):
    """Decodes the header blocks of one connection with nghttp2, which the server needs anyway."""
    library, inflater = ctypes.CDLL("libnghttp2.so.14"), ctypes.c_void_p()
    assert library.nghttp2_hd_inflate_new(ctypes.byref(inflater)) == 0
    for block in blocks:
        headers, field, flags = {}, Field(), ctypes.c_int()
        while not flags.value & FINAL:
            used = library.nghttp2_hd_inflate_hd2(
                inflater, ctypes.byref(field), ctypes.byref(flags), block,
                ctypes.c_size_t(len(block)), 1)
            assert used >= 0, block
            if flags.value & EMITTED:
                headers[ctypes.string_at(field.name, field.name_bytes).decode()] = \
                    ctypes.string_at(field.value, field.value_bytes).decode()
            block = block[used:]
        library.nghttp2_hd_inflate_end_headers(inflater)
        yield headers
    library.nghttp2_hd_inflate_del(inflater)


def frames_of(stream):
    """The type, stream ID and payload of each frame."""
    at = len(http2.PREFACE)
    while at + 9 <= len(stream):
        end = at + 9 + int.from_bytes(stream[at:at + 3])
        yield stream[at + 3], int.from_bytes(stream[at + 5:at + 9]), bytes(stream[at + 9:end])
        at = end


class Recorder:
    """Relays connections to a server, and keeps the HEADERS and DATA frames that clients send."""

    def __init__(self, port):
        self.port = port
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.streams = []
        self.stop, self.stopped = socket.socketpair()
        self.thread = threading.Thread(target=self.relay)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *unused):
        self.stop.close()
        self.thread.join()
        self.stopped.close()
        self.listener.close()

    def relay(self):
        peers = {}
        while (ready := select.select([self.stopped, self.listener, *peers], [], [])[0][0]) \
                is not self.stopped:
            if ready is self.listener:
                client = self.listener.accept()[0]
                server = socket.create_connection(("127.0.0.1", self.port))
                for end in (client, server):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self.streams.append(bytearray())
                peers.update({client: (server, self.streams[-1]), server: (client, bytearray())})
                continue
            other, kept = peers[ready]
            try:
                data = ready.recv(65536)
                kept += data
                other.sendall(data)
            except ConnectionError:
                data = b""
            if not data:
                for end in (ready, other):
                    del peers[end]
                    end.close()
        for end in peers:
            end.close()

    def connections(self):
        """The frames of each connection since the last call."""
        streams, self.streams = self.streams, []
        return [list(frames_of(stream)) for stream in streams]

    def take(self):
        return [payload for frames in self.connections() for kind, _, payload in frames
                if kind in (http2.DATA, http2.HEADERS)]

    def requests(self):
        """The headers and the body of each request since the last call."""
        for frames in self.connections():
            blocks = {stream: payload for kind, stream, payload in frames if kind == http2.HEADERS}
            for number, headers in zip(blocks, list(decode_headers(blocks.values()))):
                yield headers, b"".join(payload for kind, stream, payload in frames
                                        if (kind, stream) == (http2.DATA, number))
