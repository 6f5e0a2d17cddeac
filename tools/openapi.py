#!/usr/bin/env python3
"""Generates the OpenAPI document and the REST reference as C strings: openapi.py SRC OUT.h

Paths and methods come from api/rest/route.def, paging from list.def and error codes from
base/err.def. The files in api/rest/spec add the rest. A block there starts in the first column, its
lines are indented by two spaces, and a line that is indented further continues the previous one.
"= JSON" gives an example, and "-- TEXT" a description.

    section TITLE              The heading of the blocks that follow.
    type NAME -- TEXT          An object. Its lines are fields: "a: int, b?: string, ...Other".
                               "?" marks an optional field, and "..." copies another type's fields.
    input NAME -- TEXT         The same, if the server refuses unknown fields.
    type NAME = TYPE -- TEXT   Another name for a type.
    param ?NAME: TYPE -- TEXT  A query parameter that operations share; ^NAME is a header.

    METHOD ROUTE id -- TEXT    An operation of a row of route.def. Its lines are:
      path: /v1/x/{id}:verb    Only if it is more specific than the row's path.
      public                   It needs no login.
      {name}: TYPE = JSON      A parameter in the path.
      ?a ?b ^C                 Shared parameters.
      ?name: TYPE -- TEXT      A parameter of its own; "?name!" is required.
      body: TYPE = JSON        "body?" is optional. "body text/plain" is not JSON.
      200: TYPE                A response; "200 text/plain" is not JSON, and the type none is empty.
      list: TYPE, {FIELDS}     The response of a row of list.def: its items and other fields.
      errors: CODE CODE        Its typical errors.
      failure: TYPE            The body of its errors, if that is not a problem document.

The ROUTE "-" stands for one that is served outside route.def. It needs a path.

A TYPE is string, int, number, bool, time, binary, null, object, any, a NAME, 'word', int(1..9),
string(..256), an array [TYPE], a map {TYPE}, an object {FIELDS}, or a choice TYPE|TYPE.
"""
import http
import json
import os
import re
import sys
from dataclasses import dataclass, field
from typing import Any, Iterator

Schema = dict[str, Any]

FILES = "common config flag change push secret pki access service admin".split()
JSON, PROBLEM = "application/json", "application/problem+json"
SCALARS: dict[str, Schema] = {
    "string": {"type": "string"}, "number": {"type": "number"}, "bool": {"type": "boolean"},
    "int": {"type": "integer", "format": "int64"}, "null": {"type": "null"}, "any": {},
    "time": {"type": "string", "format": "date-time"},
    "binary": {"type": "string", "format": "binary"},
    "object": {"type": "object", "additionalProperties": True},
}
TOKEN = r"'[^']*'|\.\.\.|\(\d*\.\.\d*\)|[\w$]+|\S"
REQUEST_ID = {"X-Request-Id": {"$ref": "#/components/headers/RequestId"}}


class SpecError(Exception):
    pass


def require(good: Any, message: str) -> None:
    if not good:
        raise SpecError(message)


def read(*path: str) -> str:
    with open(os.path.join(*path), encoding="utf-8") as f:
        return f.read()


def ref(kind: str, name: str) -> Schema:
    return {"$ref": "#/components/%s/%s" % (kind, name)}


def name_of(reference: Schema) -> str:
    return reference["$ref"].rsplit("/", 1)[1]


def split(line: str) -> tuple[str, str, str]:
    """Splits "TEXT = EXAMPLE -- DESCRIPTION"."""
    rest, _, description = line.partition(" -- ")
    text, _, example = rest.partition(" = ")
    return text.strip(), example.strip(), description.strip()


def described(item: Schema, description: str) -> Schema:
    return dict(item, description=description) if description else item


@dataclass
class Block:
    place: str
    section: str
    head: str
    lines: list[str] = field(default_factory=list)


def read_blocks(folder: str) -> Iterator[Block]:
    for name in FILES:
        section, text = "", read(folder, name + ".api")
        for found in re.finditer(r"^[^#\s].*(\n  .*)*", text, re.M):
            head, *lines = re.sub(r"\n {3,}", " ", found[0]).split("\n  ")
            if head.startswith("section "):
                section = head.split(" ", 1)[1]
            else:
                place = "%s/%s.api:%d" % (folder, name, text.count("\n", 0, found.start()) + 1)
                yield Block(place, section, head, lines)


class Types:
    """Parses types into JSON Schemas, and collects the named ones that are referred to."""

    def __init__(self, blocks: list[Block]):
        self.blocks = {b.head.split()[1]: b for b in blocks if re.match("type |input ", b.head)}
        self.used: dict[str, Schema] = {}

    def define(self, name: str) -> Schema:
        require(name in self.blocks, "unknown type " + name)
        block = self.blocks[name]
        _, alias, description = split(block.head)
        if alias:
            return described(self.parse(alias), description)
        schema: Schema = {"type": "object", "properties": {}}
        for line in block.lines:
            text, _, about = split(line)
            part = self.parse("{%s}" % text)
            part["properties"] = {k: described(v, about) for k, v in part["properties"].items()}
            self.merge(schema, part)
        if block.head.startswith("input "):
            schema["additionalProperties"] = False
        return described(schema, description)

    @staticmethod
    def merge(schema: Schema, part: Schema) -> None:
        twice = set(schema["properties"]) & set(part["properties"])
        require(not twice, "repeated fields: %s" % sorted(twice))
        schema["properties"].update(part["properties"])
        if "required" in part:
            schema["required"] = schema.get("required", []) + part["required"]

    def parse(self, text: str) -> Schema:
        tokens = re.findall(TOKEN, text) + ["", ""]
        schema = self.choice(tokens)
        require(not tokens[0], "unexpected %s in %s" % (tokens[0], text))
        return schema

    @staticmethod
    def take(tokens: list[str], token: str) -> bool:
        return tokens[0] == token and bool(tokens.pop(0))

    def expect(self, tokens: list[str], token: str) -> None:
        require(self.take(tokens, token), "expected %s before %s" % (token, " ".join(tokens[:5])))

    def choice(self, tokens: list[str]) -> Schema:
        choices = [self.single(tokens)]
        while self.take(tokens, "|"):
            choices.append(self.single(tokens))
        if all("enum" in one for one in choices):
            return {"type": "string", "enum": [one["enum"][0] for one in choices]}
        return choices[0] if len(choices) == 1 else {"anyOf": choices}

    def single(self, tokens: list[str]) -> Schema:
        token = tokens.pop(0)
        schema: Schema
        if token.startswith("'"):
            return {"enum": [token.strip("'")]}
        if token in ("[", "{"):
            if token == "[":
                schema = {"type": "array", "items": self.choice(tokens)}
            elif tokens[0] == "..." or tokens[1] in (":", "?"):
                schema = self.fields(tokens)
            else:
                schema = {"type": "object", "additionalProperties": self.choice(tokens)}
            self.expect(tokens, "]" if token == "[" else "}")
            return schema
        if token not in SCALARS:
            if token not in self.used:
                self.used[token] = self.define(token)
            return ref("schemas", token)
        schema = dict(SCALARS[token])
        if tokens[0].startswith("("):
            names = ("minLength", "maxLength") if token == "string" else ("minimum", "maximum")
            schema.update((k, int(v)) for k, v in zip(names, tokens.pop(0)[1:-1].split("..")) if v)
        return schema

    def fields(self, tokens: list[str]) -> Schema:
        schema: Schema = {"type": "object", "properties": {}}
        while True:
            if self.take(tokens, "..."):
                part = self.define(tokens.pop(0))
            else:
                name = tokens.pop(0)
                part = {} if self.take(tokens, "?") else {"required": [name]}
                self.expect(tokens, ":")
                part["properties"] = {name: self.choice(tokens)}
            self.merge(schema, part)
            if not self.take(tokens, ","):
                return schema


class Api:
    """Builds the OpenAPI document."""

    def __init__(self, src: str):
        rest = os.path.join(src, "api", "rest")
        self.routes = {name: (methods.split(", "), path, options) for name, methods, path, options
                       in re.findall(r'^ROUTE\((\w+),\s*"(.*?)",\s*"(.*?)",\s*([^,]*)',
                                     read(rest, "route.def"), re.M)}
        self.lists = {name: json.loads("[%s]" % columns) for name, columns
                      in re.findall(r"^LIST\((\w+), (.*)\)", read(rest, "list.def"), re.M)}
        self.errors = {name.lower(): status for name, status
                       in re.findall(r"^ERR\((\w+), (\d+)", read(src, "base", "err.def"), re.M)}
        self.version = re.findall(r'CONFMAN_VERSION "(.*)"', read(src, "base", "version.h"))[0]
        self.intro = read(rest, "spec", "intro.md")
        blocks = list(read_blocks(os.path.join(rest, "spec")))
        self.types = Types(blocks)
        self.shared: dict[str, Schema] = {}
        self.operations: list[tuple[str, str, Schema]] = []
        self.missing = {(route, method) for route, (methods, _, _) in self.routes.items()
                        for method in methods if method != "HEAD"}
        for block in sorted(blocks, key=lambda b: not b.head.startswith("param ")):
            try:
                if block.head.startswith("param "):
                    one = self.parameter(block.head.split(" ", 1)[1])
                    self.shared[one["name"]] = one
                elif not re.match("type |input ", block.head):
                    self.add_operation(block)
            except (SpecError, ValueError, IndexError) as e:
                raise SpecError("%s: %s" % (block.place, e)) from e
        require(not self.missing, "no description of %s: add one to %s/spec" % (
            ", ".join("%s %s" % (m, r) for r, m in sorted(self.missing)), rest))

    def parameter(self, line: str) -> Schema:
        text, example, description = split(line)
        name, kind = text.split(": ", 1)
        out: Schema = {"name": name.strip("?^{}!"), "schema": self.types.parse(kind),
                       "in": {"?": "query", "^": "header", "{": "path"}[name[0]]}
        if name[-1] in "!}":
            out["required"] = True
        if example:
            out["example"] = json.loads(example)
        return described(out, description)

    def content(self, text: str, example: str) -> Schema:
        out = {"schema": self.types.parse(text)}
        return dict(out, example=json.loads(example)) if example else out

    def list_schema(self, route: str, name: str, text: str) -> Schema:
        require(route in self.lists, route + " has no row in list.def")
        items, _, others = text.partition(", ")
        array, own = self.types.parse("[%s]" % items), self.lists[route][0]
        page: Schema = {"type": "object", "properties": {"items": array, "next_page_token": {
            "type": "string", "description": "Absent on the last page."}}}
        if own in ("", "items"):
            page["required"] = ["items"]
        else:
            page["properties"][own] = described(array, "Replaces items without page_size.")
        if others:
            self.types.merge(page, self.types.parse(others))
        name = re.sub("^list", "", name)
        name = name[0].upper() + name[1:] + "Page"
        self.types.used[name] = page
        return ref("schemas", name) if own else {"anyOf": [ref("schemas", name), array]}

    @staticmethod
    def response(op: Schema, status: str, description: str = "") -> Schema:
        return op["responses"].setdefault(status, {
            "description": description or http.HTTPStatus(int(status)).phrase + ".",
            "headers": REQUEST_ID})

    def add_content(self, op: Schema, status: str, media: str, content: Schema) -> None:
        known = self.response(op, status).setdefault("content", {})
        if media in known:
            content["schema"] = {"anyOf": [known[media]["schema"], content["schema"]]}
        known[media] = content
        if status >= "400":
            known.setdefault(PROBLEM, {"schema": self.types.parse("Problem")})

    def add_errors(self, op: Schema, codes: list[str]) -> None:
        require(set(codes) <= set(self.errors), "err.def lacks one of %s" % codes)
        for status in sorted({self.errors[code] for code in codes}):
            typical = " or ".join("`%s`" % code for code in codes if self.errors[code] == status)
            self.response(op, status, "An error, such as %s." % typical)
            self.add_content(op, status, PROBLEM, self.content("Problem", ""))

    def add_line(self, op: Schema, route: str, line: str) -> None:
        text, example, description = split(line)
        label, _, value = text.partition(": ")
        word, _, media = label.partition(" ")
        if line == "public":
            op["security"] = []
        elif line[0] in "?^" and not value:
            for name in line.split():
                require(name[1:] in self.shared, "unknown parameter " + name)
                op["parameters"].append(ref("parameters", name[1:]))
        elif line[0] in "?^{":
            op["parameters"].append(self.parameter(line))
        elif word in ("body", "body?"):
            require(example, "a body needs an example")
            body = op.setdefault("requestBody", {"required": word == "body", "content": {}})
            body["content"][media or JSON] = self.content(value, example)
        elif word == "list":
            self.add_content(op, "200", JSON,
                             {"schema": self.list_schema(route, op["operationId"], value)})
        elif word == "errors":
            self.add_errors(op, value.split())
        elif word == "failure":
            op["responses"].update({status: {
                "description": "An error.", "headers": REQUEST_ID,
                "content": {JSON: self.content(value, "")}} for status in ("4XX", "5XX")})
        elif word != "path":
            require(word.isdigit(), "not understood: " + line)
            self.response(op, word, description)
            if value != "none":
                self.add_content(op, word, media or JSON, self.content(value, example))

    def add_operation(self, block: Block) -> None:
        text, _, summary = split(block.head)
        method, route, name = text.split()
        methods, pattern, options = (([method], "{path}", "") if route == "-"
                                     else self.routes.get(route, ([], "", "")))
        require(method in methods, "route.def has no %s %s" % (method, route))
        path = next((line[6:] for line in block.lines if line.startswith("path: ")), pattern)
        require(re.fullmatch(".+".join(map(re.escape, re.split(r"{\w+}", pattern))), path),
                "%s does not match %s" % (path, pattern))
        op: Schema = {"operationId": name, "summary": summary, "tags": [block.section],
                      "parameters": [], "responses": {}}
        for line in block.lines:
            self.add_line(op, route, line)
        implied = ["max_staleness_ms"] if method == "GET" and "STALE" in options else []
        if method == "GET" and route in self.lists:
            require(any(line.startswith("list: ") for line in block.lines), "list: is missing")
            implied = ["page_size", "page_token", self.lists[route][2], *implied]
            if self.lists[route][1].split(" ")[0] in ("name", "key", "."):
                implied.append("name_prefix")
        own = {one.get("name") for one in op["parameters"]}
        op["parameters"] += [ref("parameters", one) for one in implied if one and one not in own]
        require(summary and op["responses"], "an operation needs a description and a response")
        require(re.findall(r"{(\w+)}", path) ==
                [one["name"] for one in op["parameters"] if one.get("in") == "path"],
                "each parameter of %s needs a line" % path)
        require(not any(other["operationId"] == name or (m, p) == (method, path)
                        for m, p, other in self.operations), "the operation is there already")
        for status in ("4XX", "5XX"):
            op["responses"].setdefault(status, ref("responses", "Error"))
        self.operations.append((method, path, op))
        self.missing.discard((route, method))

    def document(self) -> Schema:
        paths: dict[str, Schema] = {}
        for method, path, op in self.operations:
            paths.setdefault(path, {})[method.lower()] = op
        error = self.content("Problem", """{"type": "urn:confman:error:config_not_found",
            "title": "Not Found", "status": 404, "code": "config_not_found",
            "detail": "there is no such config"}""")
        return {
            "openapi": "3.1.0",
            "info": {"title": "confman", "version": self.version, "description": self.intro},
            "security": [{"bearer": []}, {"basic": []}, {}],
            "tags": [{"name": name} for name in
                     dict.fromkeys(op["tags"][0] for _, _, op in self.operations)],
            "paths": paths,
            "components": {
                "schemas": dict(sorted(self.types.used.items())),
                "parameters": self.shared,
                "responses": {"Error": {"description": "An error.", "headers": REQUEST_ID,
                                        "content": {PROBLEM: error}}},
                "headers": {"RequestId": {"description": "The request's ID in the server's logs.",
                                          "required": True, "schema": {"type": "string"}}},
                "securitySchemes": {name: {"type": "http", "scheme": name}
                                    for name in ("bearer", "basic")}}}


# ---- the reference page ----

def show_type(schema: Schema) -> str:
    if "$ref" in schema:
        return "[%s](#%s)" % (name_of(schema), name_of(schema).lower())
    if "anyOf" in schema:
        return " or ".join(map(show_type, schema["anyOf"]))
    if "enum" in schema:
        return " or ".join("`%s`" % word for word in schema["enum"])
    if "items" in schema:
        return ("array of (%s)" if {"anyOf", "enum"} & set(schema["items"]) else "array of %s") % (
            show_type(schema["items"]))
    if "properties" in schema:
        return "{%s}" % ", ".join("%s: %s" % (show_field(schema, name), show_type(one))
                                  for name, one in schema["properties"].items())
    if isinstance(schema.get("additionalProperties"), dict):
        return "map of " + show_type(schema["additionalProperties"])
    name = {"date-time": "time", "binary": "bytes"}.get(schema.get("format", ""))
    if "maximum" in schema:
        name = "integer from %d to %d" % (schema["minimum"], schema["maximum"])
    return name or str(schema.get("type", "any"))


def show_field(schema: Schema, name: str, parent: str = "") -> str:
    return "`%s%s%s`" % (parent, name, "" if name in schema.get("required", ()) else "?")


def show_parameter(one: Schema) -> str:
    notes = [show_type(one["schema"]), *(["header"] if one["in"] == "header" else []),
             *(["required"] if one["in"] == "query" and "required" in one else [])]
    return "- `%s` (%s): %s" % (one["name"], ", ".join(notes), one["description"])


def show_content(content: Schema) -> str:
    return " or ".join((show_type(one["schema"]) if media == JSON else "`%s`" % media) +
                       (", such as `%s`" % json.dumps(one["example"]) if "example" in one else "")
                       for media, one in content.items() if media != PROBLEM)


def show_operation(method: str, path: str, op: Schema) -> Iterator[str]:
    yield "\n### `%s %s`\n\n%s%s\n" % (method, path, op["summary"],
                                       " Needs no login." if "security" in op else "")
    yield from (show_parameter(one) for one in op["parameters"] if "description" in one)
    shared = ["`%s`" % name_of(one) for one in op["parameters"] if "$ref" in one]
    if shared:
        yield "- [Common parameters](#common-parameters): " + ", ".join(shared)
    if "requestBody" in op:
        yield "- %s: %s" % ("Body" if op["requestBody"]["required"] else "Optional body",
                            show_content(op["requestBody"]["content"]))
    for status, response in sorted(op["responses"].items()):
        if status.isdigit():
            content = show_content(response.get("content", {}))
            plain = response["description"] == http.HTTPStatus(int(status)).phrase + "."
            about = "" if plain and content else response["description"]
            yield ("- %s: %s%s" % (status, content and content + ". ", about)).rstrip()


def show_rows(schema: Schema, parent: str = "") -> Iterator[str]:
    """Yields a table row for each field, including the fields of nested objects."""
    for key, one in schema["properties"].items():
        inner = one.get("items", one)
        nested = "properties" in inner
        kind, separator = ("object", ".") if inner is one else ("array of objects", "[].")
        yield "| %s | %s | %s |" % (show_field(schema, key, parent),
                                    kind if nested else show_type(one), one.get("description", ""))
        if nested:
            yield from show_rows(inner, parent + key + separator)


def show_schema(name: str, schema: Schema) -> Iterator[str]:
    yield "\n### %s\n" % name
    if "description" in schema:
        yield schema["description"] + "\n"
    if "properties" not in schema:
        yield "One of: %s." % show_type(schema)
        return
    yield "| field | type | description |\n|---|---|---|"
    yield from show_rows(schema)


def show_reference(api: Api) -> Iterator[str]:
    yield ("# REST\n\nGenerated from `src/api/rest/route.def` and `src/api/rest/spec` by "
           "`make docs`. [The guide](../configs/values.md) has examples.\n")
    yield api.intro + "\n## Common parameters\n"
    yield from map(show_parameter, api.shared.values())
    section = ""
    for method, path, op in api.operations:
        if op["tags"][0] != section:
            section = op["tags"][0]
            yield "\n## " + section
        yield from show_operation(method, path, op)
    yield ("\n## Types\n\nA field with `?` may be absent. `members[].name` means the field `name` "
           "of each object in the array `members`.")
    for name, schema in sorted(api.types.used.items()):
        yield from show_schema(name, schema)


def c_string(name: str, text: str) -> str:
    require(text.isascii(), "the description must be ASCII")
    lines = [json.dumps(text[i:i + 1000]).replace("?", r"\?") for i in range(0, len(text), 1000)]
    return "__extension__ static const char %s[] =\n%s;\n" % (name, "\n".join(lines))


def main() -> None:
    src, out = sys.argv[1:]
    try:
        api = Api(src)
        text = (c_string("openapi_json", json.dumps(api.document(), separators=(",", ":")) + "\n") +
                c_string("openapi_markdown", "\n".join(show_reference(api)) + "\n"))
    except SpecError as e:
        sys.exit("openapi: %s" % e)
    os.makedirs(os.path.dirname(out), exist_ok=True)
    with open(out + ".new", "w", encoding="ascii") as f:
        f.write("/* openapi_text: made by tools/openapi.py. */\n#pragma once\n" + text)
    os.rename(out + ".new", out)


if __name__ == "__main__":
    main()
