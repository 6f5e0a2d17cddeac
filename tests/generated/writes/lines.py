"""Requests of all protocols and commands, each written as one line.

    ACTOR METHOD /PATH BODY         REST, etcd's JSON API or Eureka
    ACTOR vault METHOD PATH BODY    also consul; the path is below /v1/
    ACTOR grpc SERVICE/METHOD JSON
    ACTOR mcp TOOL JSON
    ACTOR confman WORDS < FILE      the file is optional
    file NAME TEXT                  writes a file for later commands

`{word}` stands for a word of the cell, and `b64(TEXT)` for the text in base64. A line that ends
with `-> word=field.field` takes a word from its JSON response. A line's operation is found in the
server's own tables, so a line cannot claim to cover another one.
"""
import functools
import re
from typing import Iterator, NamedTuple

from generated import coverage
from lib import routes

# A mount of Vault's API is named after its engine, with a suffix. Any other one is of KV2.
ENGINES = ("sys", "cubbyhole", "kv1", "transit", "pki", "token", "approle", "userpass", "jwt",
           "kubernetes")
WILDCARDS = {"/{}": "/[^/]+", "/{?}": "(/[^/]+)?", "/{+}": "/.+", "/{*}": "(/.*)?"}


class Line(NamedTuple):
    actor: str
    protocol: str
    method: str
    target: str     # a path, a tool, the words of a command, or the name of a file
    body: str
    takes: tuple[str, ...]


@functools.lru_cache(maxsize=4096)
def parse(text: str) -> Line:
    text, _, taken = text.partition(" -> ")
    actor, word, rest = (*text.split(" ", 2), "")[:3]
    if actor == "file":
        return Line("nobody", "file", "", word, rest, ())
    if word == "confman":
        words, _, stdin = rest.partition(" < ")
        return Line(actor, "cli", "", words, stdin, tuple(taken.split()))
    protocol, method = ("rest", word) if word.isupper() else (word, "POST")
    if word in ("vault", "consul"):
        method, rest = rest.split(" ", 1)
        rest = "/v1/" + rest
    target, _, body = rest.partition(" ")
    if protocol == "rest":
        protocol = {"v3": "gateway", "eureka": "eureka"}.get(target.split("/")[1], "rest")
    return Line(actor, protocol, method, target, body, tuple(taken.split()))


def with_twin(text: str) -> list[str]:
    """The line, and for one of etcd's JSON API also the same call in gRPC."""
    line = parse(text)
    if line.protocol != "gateway" or line.target.startswith("/v3/kv/lease/"):
        return [text]
    method = routes.GRPC_OF_PATH[line.target.removeprefix("/v3")].split(".")[-1]
    return [text, f"{line.actor} grpc {method} {line.body}"]


def _pattern(path: str) -> str:
    return "".join(WILDCARDS.get("/" + part, f"/({part})") for part in path.split("/"))


@functools.cache
def _routes(protocol: str) -> list[tuple[str, list[str], str]]:
    """The name, methods and pattern of each route, in the order in which they are tried."""
    def rows() -> Iterator[tuple[str, str, str]]:
        if protocol == "rest":
            for one in sorted(coverage.operations().values(), key=lambda one: -len(
                    re.sub(r"{\w+}", "", one.path))):
                if one.path and one.route:
                    yield one.name[5:], one.route[2], re.sub(r"{\w+}", ".+", one.path)
        elif protocol == "vault":
            for name, methods, engine, path in routes.table(
                    "src/api/vault/path.def", r'^VAULT\((\w+), "(.*?)", (\w+),\s+((?:".*?"\s*)+),'):
                yield name, methods, engine.lower() + _pattern(re.sub(r'["\s]', "", path))
        else:
            for name, methods, path in routes.table(
                    f"src/api/{protocol}/route.def", r'^[A-Z]+\((\w+), "(.*?)", "(.*?)"'):
                yield name, methods, "/[^/]+/" + path.replace("{*}", ".*").replace("{}", "[^/]+")
    return [(name, methods.split(), pattern) for name, methods, pattern in rows()]


def _below_engine(path: str) -> str:
    mount, rest = re.sub("^/v1/(auth/)?", "", path).split("/", 1)
    engine = mount.split("-")[0]
    return (engine if engine in ENGINES else "kv2") + "/" + rest


@functools.cache
def _operation(protocol: str, method: str, target: str) -> str:
    if protocol == "cli":
        return max((name for name in coverage.operations()
                    if f"cli {target} ".startswith(name + " ")), key=len)
    if protocol == "grpc":
        name, = (name for name in coverage.operations() if name.endswith("." + target))
        return name
    if protocol in ("mcp", "gateway"):
        return protocol + " " + target.removeprefix("/v3")
    path = _below_engine(target) if protocol == "vault" else target
    name = next(name for name, methods, pattern in _routes(protocol)
                if method in methods and re.fullmatch(pattern, path))
    return f"rest {name}" if protocol == "rest" else f"{protocol} {name}:{method}"


def operation(text: str) -> str:
    """The name that generated.coverage has for the line's operation."""
    line = parse(text)
    target = " ".join(line.target.split(" ", 3)[:3]) if line.protocol == "cli" else line.target
    return _operation(line.protocol, line.method, target.partition("?")[0])


def label(text: str) -> str:
    """That name, as short as it can be without becoming ambiguous."""
    return re.sub(r"^rest |(?<=^grpc )/.*\.", "", operation(text))
