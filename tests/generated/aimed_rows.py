"""Turns the rows of lib.routes into requests about the objects of one project, for the protocols
that have no description."""
import re
from typing import Any, Iterator, Mapping

from generated import coverage
from generated.templates import Request, fill
from lib import routes
from lib.http_client import b64
from lib.route_client import GRPC_PROTOCOLS, Client, etcd_message, substitute
from lib.route_tables import routes_of

Words = Mapping[str, Any]
# What a row's resource is, by the name of its operation.
RESOURCES = {r"flagd|flag$|flags$": "{project}.{flag}", r"^vault|[sS]ecrets": "prod/{secret}",
             r"^eureka|^consul (?!KV|TXN)|service": "{service}", "": "{project}/{config}"}
# The rows name these objects instead of {t}.
ROW_NAMES = {r"\bh:(hid\.k|{t}):1": "{instance}-eureka", r"\bhid\.k\b": "{service}",
             r"(?<=service/id/){service}|(?<=deregister/){t}|(?<=maintenance/){t}|"
             r"(?<=agent/service/){t}|(?<=service:){t}": "{instance}-checked",
             r"\bteam\b": "{project}", r"(?<=^/v1/)pki\b": "{ca}", r"(?<=/cert/)01": "{colons}",
             r"(?<=/roles/)r$": "{project}--prod"}
# Keys of etcd's API, each with the end of its range.
RANGES = [("confman/config/prod/{project}/", "confman/config/prod/{project}0"),
          ("confman/", "confman0"), ("\0", "\0"), ("confman/project/", "confman/project0"),
          ("confman/env/", "confman/env0"), ("confman/health/", "confman/health0"),
          ("confman/maintenance/", "confman/maintenance0"), ("confman/share/", "confman/share0")]


def rows() -> list[tuple[coverage.Operation, routes.Row]]:
    by_route = {one.route: one for one in coverage.operations().values()}
    return [(by_route[routes_of([row]).pop()], row) for row in routes.ROWS
            if row.protocol != "rest" and row.method != "HEAD"]


def _translate(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _translate(item) for name, item in value.items()}
    if isinstance(value, str):
        for pattern, word in ROW_NAMES.items():
            value = re.sub(pattern, word, value)
    return value


def _bodies(row: routes.Row, words: Words) -> Iterator[Any]:
    """An etcd request for a key is also made for ranges, and a watch also starts in the past."""
    # With a lease that does not exist, a caller who is admitted does not wait for its turn.
    yield dict(row.body, lease="1") if row in routes.LOCKS else row.body
    if row.route in ("/kv/range", "/kv/rangestream", "/watch"):
        for start, end in fill(RANGES, words):
            keys = dict(key=b64(start), range_end=b64(end))
            watch = dict(create_request=dict(keys, start_revision=1))
            yield watch if row.route == "/watch" else keys


def requests(name: str, row: routes.Row, words: Words) -> Iterator[Request]:
    """A gRPC request has the listener "grpc", and bytes as its body."""
    resource = fill(next(one for pattern, one in RESOURCES.items() if re.search(pattern, name)),
                    words)
    prefix = re.sub(r"[^/.]*$", "", resource)
    key = b64("confman/config/prod/" + resource)
    words = dict(words, t=resource, p=prefix, k=key, lock=key, held=key, lease="1", token="none",
                 n=1, leader=dict(key=key), colons=":".join(re.findall("..", words["serial"])),
                 id=words["draft_id"] if row.protocol == "mcp" else "0" * 8)
    for body in _bodies(row, words):
        if row.protocol not in GRPC_PROTOCOLS:
            path, body = substitute([_translate(row.path), _translate(body)], words)
            yield Request(row.method, path, body, {"Accept": "application/json"},
                          row.protocol if row.protocol in ("consul", "vault") else "rest")
        elif row.protocol == "etcd":
            yield Request("POST", row.path, etcd_message(row.path, substitute(body, words)), {},
                          "grpc")
        else:
            yield Request("POST", row.path, _message(row, words), {}, "grpc")


def _message(row: routes.Row, words: Words) -> bytes:
    """The rows cut a prefix after four characters, and know only the namespace "team"."""
    message = Client.message(row, words)
    if row.path.endswith("List"):
        message = message.replace(routes.field(1, words["t"][:4]), routes.field(1, words["p"]))
    return message.replace(routes.field(2, "team"), routes.field(2, words["project"]))
