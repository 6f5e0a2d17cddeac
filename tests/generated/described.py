"""The parameters and body fields of the REST operations, as the API's description gives them."""
import functools
from typing import Any, Iterator, NamedTuple

from generated import coverage

Schema = dict[str, Any]


class Described(NamedTuple):
    name: str
    method: str
    path: str
    query: dict[str, Schema]    # Each has a "schema", and may have "required" and "example".
    headers: set[str]
    examples: dict[str, Any]    # of the parameters in the path
    body: Schema                # Its "schema" and "example"; empty if it takes no body.
    is_stream: bool


def resolve(item: Schema) -> Schema:
    while "$ref" in item:
        kind, name = item["$ref"].split("/")[2:]
        item = coverage.description()["components"][kind][name]
    return item


def choices(schema: Schema) -> Iterator[Schema]:
    schema = resolve(schema)
    if "anyOf" in schema or "oneOf" in schema:
        for one in schema.get("anyOf") or schema["oneOf"]:
            yield from choices(one)
    else:
        yield schema


def fields(schema: Schema) -> dict[str, Schema]:
    """The fields of an object, or of all objects of a choice."""
    return {name: field for one in choices(schema)
            for name, field in one.get("properties", {}).items()}


def type_fields(name: str) -> dict[str, Schema]:
    return fields({"$ref": "#/components/schemas/" + name})


def field_paths(schema: Schema, above: str = "") -> Iterator[str]:
    """The fields at every depth, such as "changes.environment"."""
    for one in choices(schema):
        if "items" in one:
            yield from field_paths(one["items"], above)
        for name, field in one.get("properties", {}).items():
            yield above + name
            yield from field_paths(field, above + name + ".")


def _describe(method: str, path: str, operation: Schema) -> Described:
    places: dict[str, dict[str, Schema]] = dict(query={}, header={}, path={})
    for parameter in map(resolve, operation["parameters"]):
        places[parameter["in"]][parameter["name"]] = parameter
    bodies = operation.get("requestBody", {}).get("content", {})
    success = operation["responses"].get("200", {})
    return Described("rest " + operation["operationId"], method.upper(), path, places["query"],
                     set(places["header"]),
                     {name: one["example"] for name, one in places["path"].items()},
                     next(iter(bodies.values()), {}),
                     "text/event-stream" in success.get("content", ()))


@functools.cache
def rest() -> dict[str, Described]:
    """By the names of generated.coverage."""
    return {one.name: one for path, methods in coverage.description()["paths"].items()
            for one in (_describe(method, path, methods[method]) for method in methods)}
