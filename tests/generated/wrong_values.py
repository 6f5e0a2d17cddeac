"""Gives a request a stale version, or an environment that does not exist, in each place where the
API's description or the table of verbs has one."""
import re
from typing import Any, Iterator, Mapping

from generated import aimed_rest, aimed_rows, aimed_verbs, coverage, described
from generated.company import change
from generated.templates import Request, fill
from lib.grpc_client import pb
from lib.http_client import b64

Words = Mapping[str, Any]
Placed = Iterator[tuple[str, str, Request]]     # the operation, the place, and the request

CONDITION = re.compile(r"(^|\.)(version|if_version|updated_at_ms|draft_edit|wave)$")
# The body is the user's own document, or its `version` is the one to restore.
NO_CONDITION_IN_BODY = coverage.named(rest="putKey, putSchema, importFile, rollBack")
# {n} is new for each request, in case one of them creates the environment.
TYPO = "pord{n}"
ENVIRONMENT = re.compile(r"(^|[._-])(environments?|parent|review|always(-in)?)$")
# These name environments too, although their names do not say so.
ALSO_ENVIRONMENTS = {"rest promote": ("from", "to"), "cli promote": ("from", "to")}
SECRET = "secrets/%s/new?namespace={project}" % TYPO
OTHER_PLACES = [
    ("rest getEnvironment", "the path", Request("GET", "environments/" + TYPO)),
    ("rest deleteEnvironment", "the path", Request("DELETE", "environments/" + TYPO)),
    ("rest putSecret", "the path", Request("PUT", SECRET, dict(data=dict(a="1")))),
    ("rest getSecret", "the path", Request("GET", SECRET)),
    ("rest applyDirectory", "a name", Request("POST", "apply", dict(
        name="new", project="{project}", objects=dict(configs={TYPO + "/{project}/new": 1})))),
    *((name, "X-Confman-Environment", Request("POST", path, {}, {"X-Confman-Environment": TYPO}))
      for name, path in (("rest ofrepEvaluateFlags", "/ofrep/v1/evaluate/flags"),
                         ("rest ofrepEvaluateFlag", "/ofrep/v1/evaluate/flags/{project}.{flag}"))),
    ("vault DATA:POST", "the path", Request("POST", "{project}/data/%s/new" % TYPO,
                                            dict(data=dict(a="1")), listener="vault"))]


def with_field(body: Any, path: str, value: Any) -> Any:
    """Sets a field such as "changes.environment", in each item of a list."""
    if isinstance(body, list):
        return [with_field(item, path, value) for item in body]
    name, _, rest = path.partition(".")
    body = body or {}
    inner = body.get(name) or [change("config", "{project}/{config}", 1)] if rest else None
    return {**body, name: with_field(inner, rest, value) if rest else value}


def _with_parameter(request: Request, name: str, value: str) -> Request:
    joint = "&" if "?" in request.path else "?"
    return request._replace(path=f"{request.path}{joint}{name}={value}")


def stale(name: str, request: Request) -> Iterator[tuple[str, Request]]:
    """An operation that does not know one of the usual three conditions must refuse it too."""
    operation = described.rest()[name]
    yield "If-Match", request._replace(headers={"If-Match": '"1"'})
    for parameter in ["version", *sorted({"revision", "if_plan", "token"} & set(operation.query))]:
        yield "?" + parameter, _with_parameter(request, parameter, "1")
    if name not in NO_CONDITION_IN_BODY:
        fields = described.field_paths(operation.body["schema"]) if operation.body else ()
        for field in sorted({"version", *filter(CONDITION.search, fields)}):
            yield field, request._replace(
                body=with_field(request.body, field, 99 if field == "wave" else 1))


def _own_methods(field: str) -> Iterator[tuple[str, Request]]:
    """The methods of confman's gRPC API whose request has this field."""
    for service in pb.DESCRIPTOR.services_by_name.values():
        for method in service.methods:
            if field in method.input_type.fields_by_name:
                path = f"/confman.v1.{service.name}/{method.name}"
                yield "grpc " + path, Request("POST", path, dict(
                    key="{project}/{config}", environment="prod", value="new", path="prod/{secret}",
                    namespace="{project}", data='{"a": "1"}'), listener="grpc")


def _command(words: list[str], option: str, value: str) -> Request:
    for form in {"--" + option, "-e" if option == "environment" else ""} & set(words):
        words = words[:words.index(form)] + words[words.index(form) + 2:]
    return Request("", "", [*words, "--" + option, value], listener="cli")


def stale_elsewhere() -> Placed:
    """By gRPC and the command line, for the objects of a populated project."""
    for name, request in _own_methods("if_version"):
        yield name, "if_version", request._replace(body=dict(request.body, if_version=1))
    for verb, words in aimed_verbs.samples():
        for option in sorted({"version", "revision"} & set(verb.options)):
            if verb.effect != "reads":
                yield "cli " + verb.name, "--" + option, _command(words, option, "1")


def _unknown_in_rest(words: Words) -> Placed:
    for name, one in described.rest().items():
        usual = aimed_rest.usual_query(one)
        for parameter in filter(ENVIRONMENT.search, one.query):
            yield name, "?" + parameter, _with_parameter(aimed_rest.request(one, words, query={
                other: value for other, value in usual.items() if other != parameter}),
                parameter, TYPO)
        schema = one.body.get("schema", {})
        for field in sorted({*filter(ENVIRONMENT.search, described.field_paths(schema)),
                             *ALSO_ENVIRONMENTS.get(name, ())}):
            request = aimed_rest.request(one, words, query={
                other: value for other, value in usual.items() if other != "environment"})
            is_list = any(choice.get("type") == "array" for choice in described.choices(
                described.fields(schema).get(field, {})))
            yield name, field, request._replace(
                body=with_field(request.body, field, [TYPO] if is_list else TYPO))


def _unknown_in_rows(words: Words) -> Placed:
    """MCP's tools, flagd's services, and etcd's puts of a config outside projects."""
    for n, ((name, *_), row) in enumerate(aimed_rows.rows()):
        request = next(aimed_rows.requests(name, row, words))
        if row.protocol == "mcp" and "environment" in repr(row.body["params"]["arguments"]):
            arguments = request.body["params"]["arguments"]
            yield name, "environment", request._replace(body=dict(request.body, params=dict(
                name=row.route, arguments=with_field(
                    arguments, "changes." * ("changes" in arguments) + "environment", TYPO))))
        elif row.protocol == "flagd":
            yield name, "environment", request._replace(headers=dict(environment=TYPO))
        elif row.route in ("/kv/put", "/kv/txn"):
            put = dict(key=b64(fill("confman/config/%s/a" % TYPO, dict(n=n))), value="dg==")
            body = put if row.route == "/kv/put" else dict(success=[dict(request_put=put)])
            yield name, "the key", next(aimed_rows.requests(name, row._replace(body=body), words))


def unknown(words: Words) -> Placed:
    """For the objects of a populated project."""
    yield from _unknown_in_rest(words)
    yield from OTHER_PLACES
    for name, request in _own_methods("environment"):
        yield name, "environment", request._replace(body=dict(request.body, environment=TYPO))
    for verb, template in {verb.name: (verb, words)
                           for verb, words in reversed(aimed_verbs.samples())}.values():
        name = "cli " + verb.name
        for option in (*filter(ENVIRONMENT.search, verb.options), *ALSO_ENVIRONMENTS.get(name, ())):
            if verb.options[option]:
                yield name, "--" + option, _command(template, option, TYPO)
    yield from _unknown_in_rows(words)
