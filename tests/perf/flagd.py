"""Flag evaluation by OFREP and by flagd's gRPC protocol, beside flagd with the same flags.

    tests/py tests/perf/flagd.py [--flagd PROGRAM] [--seconds S] [--runs N]

The load is h2load: 32 HTTP/1.1 connections for OFREP, and 8 x 32 for gRPC. Without flagd, confman
is measured alone. flagd listens on all addresses while the benchmark runs.
"""
import argparse
import collections
import contextlib
import json
import pathlib
import re
import statistics
import struct
import subprocess
import urllib.request

import grpc
from google.protobuf import struct_pb2

from lib.node import Node, free_port, wait_until
from perf.delivery import cpu_us

RULES = {"static": {}, "split": {"fractional": [["on", 25], ["off", 75]]},
         "rule": {"if": [{"ends_with": [{"var": "email"}, "@example.com"]}, "on", "off"]}}
FLAGS = {"%s%d" % (name, i): dict(state="ENABLED", variants=dict(on=True, off=False),
                                  defaultVariant="off", targeting=rule)
         for name, rule in RULES.items() for i in range(20)}
CONTEXT = dict(targetingKey="user-1", email="ann@example.com")
OFREP, RESOLVE = "/ofrep/v1/evaluate/flags", "/flagd.evaluation.v1.Service/ResolveBoolean"

Server = collections.namedtuple("Server", "name pid ofrep grpc")


def ask(method, url, body):
    request = urllib.request.Request(url, json.dumps(body).encode(), method=method,
                                     headers={"content-type": "application/json"})
    with urllib.request.urlopen(request, timeout=60) as answer:
        return json.load(answer)


def variants(server):
    """The variant of each flag; empty while the server starts."""
    try:
        answer = ask("POST", "http://" + server.ofrep + OFREP, dict(context=CONTEXT))
    except OSError:
        return {}
    return {flag["key"]: flag["variant"] for flag in answer["flags"]}


@contextlib.contextmanager
def run_flagd(program, folder):
    (folder / "flags.json").write_text(json.dumps(dict(flags=FLAGS)))
    ports = {name: free_port() for name in ("ofrep-port", "port", "sync-port", "management-port")}
    command = [program, "start", "--uri", "file:%s/flags.json" % folder,
               *("--%s=%d" % item for item in ports.items())]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            server = Server("flagd", process.pid, "127.0.0.1:%d" % ports["ofrep-port"],
                            "127.0.0.1:%d" % ports["port"])
            wait_until(lambda: variants(server), 60, "flagd has the flags")
            yield server
        finally:
            process.kill()


def ofrep_request(server, flag):
    return json.dumps(dict(context=CONTEXT)).encode(), [
        "--h1", "-c32", "-H", "content-type: application/json",
        "http://" + server.ofrep + OFREP + ("" if flag == "all" else "/" + flag)]


def grpc_request(server, flag):
    context = struct_pb2.Struct()
    context.update(CONTEXT)
    fields = enumerate((flag.encode(), context.SerializeToString()), 1)
    message = b"".join(bytes([number << 3 | 2, len(data)]) + data for number, data in fields)
    with grpc.insecure_channel(server.grpc) as channel:     # h2load does not see gRPC errors
        channel.unary_unary(RESOLVE)(message, timeout=60)
    return struct.pack(">BI", 0, len(message)) + message, [
        "-c8", "-m32", "-H", "content-type: application/grpc", "-H", "te: trailers",
        "http://" + server.grpc + RESOLVE]


def load(server, request, folder, seconds):
    """Returns requests a second, and the server's microseconds of CPU for each."""
    body, args = request
    (folder / "body").write_bytes(body)
    before = cpu_us(server.pid)
    out = subprocess.check_output(
        ["h2load", "-D%dms" % (seconds * 1000), "-d", folder / "body", *args], text=True)
    done = re.search(r"status codes: ([1-9]\d*) 2xx, 0 3xx, 0 4xx, 0 5xx", out)
    assert done, out
    return int(done[1]) / seconds, (cpu_us(server.pid) - before) / int(done[1])


def compare(servers, folder, options):
    print(" " * 14 + "".join("%10s/s%9s" % (server.name, "CPU us") for server in servers))
    singles = [name + "0" for name in RULES]
    for protocol, request, flags in (("OFREP", ofrep_request, singles + ["all"]),
                                     ("gRPC", grpc_request, singles)):
        for flag in flags:
            runs = [[x for s in servers for x in load(s, request(s, flag), folder, options.seconds)]
                    for _ in range(options.runs)]
            print(("%-6s%-8s" + "%12.0f%9.1f" * len(servers))
                  % (protocol, flag, *map(statistics.median, zip(*runs))), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("--flagd", metavar="PROGRAM")
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    with Node(kind="confman") as node, contextlib.ExitStack() as stack:
        folder = pathlib.Path(node.folder)
        for name, flag in FLAGS.items():
            ask("PUT", node.url + "/v1/flags/" + name, flag)
        servers = [Server("confman", node.process.pid, node.endpoint, node.endpoint)]
        if options.flagd:
            servers.append(stack.enter_context(run_flagd(options.flagd, folder)))
            ours, theirs = map(variants, servers)
            print("%d of %d flags have the same variant on both servers"
                  % (len(ours.items() & theirs.items()), len(FLAGS)))
        compare(servers, folder, options)


if __name__ == "__main__":
    main()
