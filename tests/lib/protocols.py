"""Opens every listener of a server, and sends HTTP and DNS requests to them."""
import http.client
import json
import socket

import dns.message

from lib.dns_client import HOST, free_both
from lib.http_client import b64  # noqa: F401
from lib.node import free_port

LISTEN_FLAGS = dict(consul="--listen-consul", vault="--vault-listen", dns="--listen-dns")


def add_listeners(node, ports=None, omit=()):
    """Gives a node that has not started yet the Consul, Vault and DNS listeners, in node.ports."""
    node.ports = ports or dict(rest=node.port, consul=free_port(), vault=free_port(),
                               dns=free_both())
    for api, flag in LISTEN_FLAGS.items():
        if api not in omit:
            node.args += [flag, f"{HOST}:{node.ports[api]}"]


class Exchange:
    """One HTTP request on a connection of its own. It is sent at once; read() awaits the answer."""

    def __init__(self, port, method, path, body, headers, seconds):
        if body is not None and not isinstance(body, bytes):
            body = json.dumps(body, ensure_ascii=False).encode()
        self.connection = http.client.HTTPConnection(HOST, port, timeout=seconds)
        self.connection.request(method, path, body, {
            "Content-Type": "application/json", "Accept": "application/json", **headers})

    def read(self):
        try:
            response = self.connection.getresponse()
            self.status, self.headers = response.status, response.headers
            self.body = response.read()
        finally:
            self.close()
        return self

    @property
    def json(self):
        return json.loads(self.body)

    def close(self):
        self.connection.close()


def resolve(port, name, kind, keep_waiting):
    """Sends one DNS question over UDP. Returns None if keep_waiting() turns false first."""
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(0.2)
        udp.sendto(dns.message.make_query(name, kind, payload=8192).to_wire(), (HOST, port))
        while True:
            try:
                return dns.message.from_wire(udp.recv(8192), one_rr_per_rrset=True)
            except socket.timeout:
                if not keep_waiting():
                    return None
