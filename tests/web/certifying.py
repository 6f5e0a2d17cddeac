"""A server whose service `shop` serves a foreign certificate, for certificates_test.js."""
import contextlib
import socket
import ssl
import threading
from collections.abc import Iterator
from typing import Any

from lib.pki import P256, Openssl
from lib.projects import Team, enable_auth
from lib.seal import sealed_node


def shake_hands(listener: socket.socket, context: ssl.SSLContext) -> None:
    """Answers HTTPS requests until the listener is shut down."""
    while True:
        try:
            plain, _ = listener.accept()
        except OSError:
            return
        with contextlib.suppress(OSError), context.wrap_socket(plain, server_side=True) as client:
            client.recv(4096)
            client.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")


@contextlib.contextmanager
def certifying() -> Iterator[dict[str, Any]]:
    """Yields the server's URL, the key of shop's prod, and a signing request."""
    with (sealed_node(args=("--bcrypt-cost", "4")) as node,
          socket.create_server(("127.0.0.1", 0)) as listener):
        shop, openssl = Team(enable_auth(node), "shop"), Openssl(node.folder)
        key = openssl.file("")
        foreign = openssl.run("req", "-x509", "-newkey", *P256, "-nodes", "-keyout", key, "-subj",
                              "/CN=<img src=x>", "-set_serial", "0xabcdef", "-addext",
                              "subjectAltName=DNS:legacy.example.com")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(openssl.file(foreign), key)
        threading.Thread(target=shake_hands, args=(listener, context), daemon=True).start()
        port = listener.getsockname()[1]
        check = dict(http=f"https://127.0.0.1:{port}/", skip_verify=True, interval_s=1)
        shop.rest["prod"].post("register", dict(service="shop", host="127.0.0.1", port=port,
                                                checks=[check]))
        yield dict(url=node.url, key=shop.tokens["prod"], csr=openssl.request("api.shop.svc")[0])
        listener.shutdown(socket.SHUT_RDWR)
