"""gRPC for the tests of the mesh.

    rpc.py plain NAME PORT     a server that answers with its name
    rpc.py xds NAME PORT       the same with mutual TLS and rules by xDS
    rpc.py call SERVICE        calls for ever; prints each answer, or "!" and the error
    rpc.py collect FILE PORT   appends the traces that it gets by OTLP
"""
import concurrent.futures
import sys
import time

import grpc


def serve(port, service, method, answer, xds=False):
    handlers = {method: grpc.unary_unary_rpc_method_handler(answer)}
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(), xds=xds,
                         handlers=[grpc.method_handlers_generic_handler(service, handlers)])
    plain = grpc.insecure_server_credentials()
    server.add_secure_port("127.0.0.1:" + port,
                           grpc.xds_server_credentials(plain) if xds else plain)
    server.start()
    server.wait_for_termination()


def call(service):
    from grpc.experimental import insecure_channel_credentials
    login = grpc.xds_channel_credentials(insecure_channel_credentials())
    name = grpc.secure_channel("xds:///" + service, login).unary_unary("/test.Instance/Name")
    while not time.sleep(0.01):
        try:
            print(name(b"", timeout=30).decode(), flush=True)
        except grpc.RpcError as e:
            print("!", e.code(), repr(e.details()), flush=True)


def collect(request, _):
    with open(sys.argv[2], "ab") as f:
        f.write(request)
    return b""


if sys.argv[1] == "call":
    call(sys.argv[2])
elif sys.argv[1] == "collect":
    serve(sys.argv[3], "opentelemetry.proto.collector.trace.v1.TraceService", "Export", collect)
else:
    serve(sys.argv[3], "test.Instance", "Name", lambda *_: sys.argv[2].encode(),
          sys.argv[1] == "xds")
