"""All operations of the product, and the rule that a check covers or excuses each of them.

An operation's name is its protocol and what that protocol's table calls it:

    rest putConfig          an operation of api/rest/spec
    vault DATA:POST         a route and a method; also for consul and eureka
    gateway /kv/put         etcd's JSON API
    grpc /etcdserverpb.KV/Put
    mcp propose_change
    cli config set
"""
import functools
import importlib.util
import os
from typing import Any, Iterable, Iterator, Mapping, NamedTuple

from lib import routes
from lib.node import ROOT
from lib.route_tables import declared_routes, routes_of
from lib.verbs import verbs

Route = tuple[str, str, str]    # as in lib.route_tables


class Operation(NamedTuple):
    name: str
    writes: bool
    route: Route | None = None  # None for a verb
    path: str = ""              # for REST, with its {parameters}


@functools.cache
def _generator() -> Any:
    spec = importlib.util.spec_from_file_location("openapi", os.path.join(ROOT, "tools/openapi.py"))
    assert spec and spec.loader
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@functools.cache
def description() -> dict[str, Any]:
    """The OpenAPI document, as the server has it at /v1/openapi.json."""
    return _generator().Api(os.path.join(ROOT, "src")).document()


@functools.cache
def _reading_routes() -> set[Route]:
    """The routes whose rows all only read. The rows of a dry run and of etcd's transaction read,
    but their routes can write."""
    writing = routes_of(one for one in routes.ROWS
                        if routes.writes(one) or "dry_run=true" in one.path or
                        one.route == "/kv/txn")
    return routes_of(routes.ROWS) - writing


def _writes(route: Route) -> bool:
    return route not in _reading_routes() and route[1:] != ("-", "GET")


def _rest_operations() -> Iterator[Operation]:
    paths = {one["operationId"]: path for path, methods in description()["paths"].items()
             for one in methods.values()}
    for block in _generator().read_blocks(os.path.join(ROOT, "src/api/rest/spec")):
        if block.head.split()[0].isupper():
            method, row, name = block.head.split()[:3]
            route = ("rest", row, method)
            yield Operation("rest " + name, _writes(route), route, paths[name])


def _other_operations() -> Iterator[Operation]:
    for route in sorted(declared_routes()):
        protocol, name, method = route
        if protocol != "rest" and method != "HEAD":
            by_method = protocol in ("vault", "consul", "eureka")
            yield Operation(f"{protocol} {name}" + f":{method}" * by_method, _writes(route), route)


@functools.cache
def operations() -> dict[str, Operation]:
    """All operations by name. HEAD counts as GET."""
    commands = (Operation("cli " + verb.name, verb.effect != "reads") for verb in verbs().values())
    return {one.name: one for one in (*_rest_operations(), *_other_operations(), *commands)}


def writes() -> set[str]:
    return {name for name, one in operations().items() if one.writes}


def reads() -> set[str]:
    return operations().keys() - writes()


def named(**protocols: str) -> list[str]:
    """named(rest="putConfig, putFlag", cli="config set") returns these three names. There are no
    wildcards, so that an excuse cannot apply to an operation that is added later."""
    return [f"{protocol} {' '.join(name.split())}"
            for protocol, names in protocols.items() for name in names.split(",")]


def require(check: str, due: Iterable[str], covered: Iterable[str],
            excuses: Mapping[str, Iterable[str]]) -> None:
    """Fails unless each operation that is due is either covered or excused, and prints the counts.
    `excuses` maps a reason to the operations for which it holds."""
    due, covered = set(due), set(covered)
    excused = [name for names in excuses.values() for name in names]
    print(f"{check}: of {len(due)} operations, {len(due & covered)} are covered and "
          f"{len(excused)} are excused")
    for reason, names in excuses.items():
        print(f"  {len(list(names)):3} {reason}")
    faults = {
        "is neither covered nor excused": due - covered - set(excused),
        "is covered, but does not exist": covered - operations().keys(),
        "is excused, but does not exist or is not due": set(excused) - due,
        "is excused, but covered": set(excused) & covered,
        "is excused twice": {name for name in excused if excused.count(name) > 1}}
    lines = [f"{check}: {name} {fault}" for fault, names in faults.items()
             for name in sorted(names)]
    assert not lines, "\n".join(lines)
