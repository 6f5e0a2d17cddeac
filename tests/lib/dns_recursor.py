"""A scripted DNS recursor on loopback."""
import socket
import socketserver
import threading

import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.rrset

from lib.dns_client import HOST, free_both


def reply_to(query, *records, flags=0, code=dns.rcode.NOERROR):
    """A response with records such as "a.example. A 192.0.2.1"; "@" is the question's name."""
    reply = dns.message.make_response(query, recursion_available=True)
    reply.flags |= flags
    reply.set_rcode(code)
    for record in records:
        name, kind, data = record.split(None, 2)
        owner = query.question[0].name if name == "@" else name
        reply.answer.append(dns.rrset.from_text(owner, 30, "IN", kind, data))
    return reply


class Recursor:
    """Sends the messages that script(query, tcp) returns. `queries` holds (query, source port)."""

    def __init__(self, script):
        port = free_both()
        self.address = "%s:%d" % (HOST, port)
        self.queries = queries = []

        class Handler(socketserver.BaseRequestHandler):
            def handle(self):
                tcp = isinstance(self.request, socket.socket)
                query = (dns.query.receive_tcp(self.request)[0] if tcp
                         else dns.message.from_wire(self.request[0]))
                queries.append((query, self.client_address[1]))
                for reply in script(query, tcp):
                    wire = reply.to_wire(max_size=65535)
                    if tcp:
                        self.request.sendall(len(wire).to_bytes(2, "big") + wire)
                    else:
                        self.request[1].sendto(wire, self.client_address)

        self.servers = [kind((HOST, port), Handler)
                        for kind in (socketserver.UDPServer, socketserver.TCPServer)]
        for server in self.servers:
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()

    def close(self):
        for server in self.servers:
            server.shutdown()
            server.server_close()
