"""The routes that the server's own tables declare, to compare with the rows of lib.routes."""
import os
import re
import subprocess
import sys
import tempfile
from typing import Iterable

from lib import routes
from lib.node import ROOT
from lib.route_client import GRPC_PROTOCOLS

HTTP_TABLES = dict(rest="rest/route.def", vault="vault/path.def", consul="consul/route.def",
                   eureka="eureka/route.def")


def grpc_methods() -> set[str]:
    methods = {routes.ADS + name for name in
               routes.table("src/api/grpc/method.c", r'ADS_METHOD\("(\w+)"')}
    with tempfile.TemporaryDirectory() as made:
        for name in ("etcd", "confman", "flagd"):
            subprocess.run([sys.executable, os.path.join(ROOT, "tools", "protogen.py"),
                            os.path.join(ROOT, "proto", name + ".proto"), made], check=True)
            methods |= set(routes.table(os.path.join(made, name + "_methods.def"),
                                        r'^PB_METHOD\("([^"]*)"'))
    return methods


def declared_routes() -> set[tuple[str, str, str]]:
    """The protocol, name and method of each route. All gRPC services count as one protocol."""
    return {
        *((protocol, name, method) for protocol, path in HTTP_TABLES.items()
          for name, methods in routes.table("src/api/" + path, r'^[A-Z]+\((\w+), "([^"]+)"')
          for method in re.split(",? ", methods)),
        *(("mcp", tool, "POST") for tool in routes.table("src/api/mcp/tool.def", r"^TOOL\((\w+)")),
        *(("gateway", path, "POST") for path in routes.GRPC_OF_PATH),
        *(("grpc", path, "POST") for path in grpc_methods())}


def routes_of(rows: Iterable[routes.Row]) -> set[tuple[str, str, str]]:
    """The routes that the rows call, in the form of declared_routes()."""
    return {("grpc", one.path, one.method) if one.protocol in GRPC_PROTOCOLS else
            (one.protocol, one.route, one.method) for one in rows}
