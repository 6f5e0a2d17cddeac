"""Opens every listener of a server, and sends DNS questions that may get no answer."""
import socket

import dns.message

from lib.dns_client import HOST, free_both
from lib.node import free_port

LISTEN_FLAGS = dict(consul="--listen-consul", vault="--vault-listen", dns="--listen-dns")


def add_listeners(node, ports=None, omit=()):
    """Gives a node that has not started yet the Consul, Vault and DNS listeners, in node.ports."""
    node.ports = ports or dict(rest=node.port, consul=free_port(), vault=free_port(),
                               dns=free_both())
    for api, flag in LISTEN_FLAGS.items():
        if api not in omit:
            node.args += [flag, f"{HOST}:{node.ports[api]}"]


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
