"""DNS queries, and third-party daemons that run beside a server."""
import os
import signal
import socket
import subprocess
import tempfile

import dns.edns
import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.rdatatype

from lib.node import free_port, wait_until
from lib.web import curl

HOST = "127.0.0.1"
SECONDS = 10
SLOW_SECONDS = 60


def free_both():
    """A port that is free for TCP and UDP."""
    while True:
        port = free_port()
        with socket.socket(type=socket.SOCK_DGRAM) as s:
            try:
                s.bind((HOST, port))
                return port
            except OSError:
                continue


def ask(port, name, kind="A", tcp=False, **options):
    """The whole answer; it fails when the server says nothing."""
    question = dns.message.make_query(name, kind, **options)
    send = dns.query.tcp if tcp else dns.query.udp
    return send(question, HOST, SECONDS, port)


def addresses(answer):
    return sorted(str(data) for records in answer.answer for data in records
                  if records.rdtype in (dns.rdatatype.A, dns.rdatatype.AAAA))


class DnsClient:
    """node.resolver"""

    def __init__(self, port):
        self.port = port

    def ask(self, name, kind="A", **options):
        return ask(self.port, name, kind, **options)

    def addresses(self, name, kind="A", **options):
        return addresses(self.ask(name, kind, **options))


class Daemon:
    """Another server, in a folder of its own; {folder} and {port} in its configuration are told."""

    def __init__(self, command, files, ready):
        # pylint: disable=consider-using-with
        self.folder = tempfile.TemporaryDirectory(prefix="confman-dns-")
        self.port = free_both()
        told = dict(folder=self.folder.name, port=self.port)
        for name, text in files.items():
            with open(os.path.join(told["folder"], name), "w", encoding="utf-8") as f:
                f.write(text % told)
        self.log = open(os.path.join(told["folder"], "log"), "w+", encoding="utf-8")
        self.process = subprocess.Popen([part % told for part in command], stdout=self.log,
                                        stderr=self.log, stdin=subprocess.DEVNULL)
        self.ready = ready

    def __enter__(self):
        try:
            wait_until(lambda: self.ready(self.port), SLOW_SECONDS, "it answers")
        except BaseException as e:
            self.__exit__()
            raise AssertionError("%s: %s" % (self.process.args, e)) from e
        return self

    def __exit__(self, *unused):
        self.process.send_signal(signal.SIGTERM)
        self.process.wait()
        self.log.close()
        self.folder.cleanup()


def answers(port):
    try:
        return ask(port, "ready.service.consul").rcode() == dns.rcode.NOERROR
    except (dns.exception.Timeout, OSError):
        return False


def connects(port):
    with socket.socket() as s:
        return s.connect_ex((HOST, port)) == 0


def prometheus_ready(port):
    """Prometheus listens early, and answers 503 until its storage is open."""
    return connects(port) and curl("http://%s:%d/-/ready" % (HOST, port)).status == 200
