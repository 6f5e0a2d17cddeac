"""Turns each REST operation's example into requests about the objects of one project.

The templates use the words of generated.company. An operation gets its example, and a variant for
each value of each parameter. A new parameter fails here until it has values or is listed as inert.
"""
import json
import re
import urllib.parse
from typing import Any, Iterator, Mapping

from generated.company import change, flag
from generated.described import Described, fields, resolve
from generated.templates import Request, fill

CONFIG, FLAG, SEGMENT = "{project}/{config}", "{project}.{flag}", "{project}.{segment}"
SECRET = "prod/{secret}"
# What the first parameter of a path stands for, by what precedes it.
OBJECTS = {
    "config": [CONFIG, "{project}/uses"], "history": [CONFIG], "schemas": [CONFIG],
    "guards": ["{project}/{guard}"], "flags": [FLAG, "{project}.uses"], "segments": [SEGMENT],
    "keys": ["confman/config/prod/" + CONFIG], "environments": ["{project}.{environment}", "prod"],
    "drafts": ["{draft_id}"], "rollouts": ["{rollout_id}"], "directories": ["{directory}"],
    "secrets": [SECRET], "rotations": ["prod/{rotated}"], "import": ["{project}"],
    "pki": ["{ca}"], "certificates": ["{serial}"], "locks": ["{lock}"], "services": ["{service}"],
    "notifications": ["{target}"], "projects": ["{project}"], "users": ["{guest}"],
    "user": ["{guest}"], "prefix": ["confman/config/prod/{project}/"],
    "roles": ["{guest}", "owner@{project}"], "service-accounts": ["{project}--{key}"]}
# The names in the examples of bodies, of Spring's paths and of required parameters. No address is
# left that leads anywhere but to the test's own receiver.
EXAMPLE_NAMES = {
    r"shop/(timeout|retries|pool|limit)|currency": CONFIG, "new-checkout": FLAG,
    r"default/web/127.0.0.1/web-\d": "{instance_id}", "shop|store": "{project}",
    "ledger": "{friend}", "ann": "{guest}", "web": "{service}", "checkout-failed": "{metric}",
    "qa": "{environment}", "ci": "{key}", r"https://\w+\.example": "{receiver}",
    r"\w+\.example:2380": "{endpoint}", r"b\.example": "127.0.0.1",
    r"-----BEGIN CERTIFICATE REQUEST[^\"]*": "{csr}"}
_EXAMPLE_NAME = re.compile(r"(?<![\w.])(?:%s)(?!\w)" % "|".join(
    f"(?P<n{i}>{one})" for i, one in enumerate(EXAMPLE_NAMES)))
# These parameters are in every variant, unless it leaves them out.
USUAL = dict(environment="prod", namespace="{project}", project="{project}", prefix="{project}/")
ENVIRONMENTS = ["default", "dev", "audited", "{project}.{preview}", "{project}.{environment}"]
NAMES = [CONFIG, FLAG]
VALUES: dict[str, list[Any]] = dict(
    environment=ENVIRONMENTS, to_environment=ENVIRONMENTS, namespace=[], project=[],
    prefix=["", "{project}.", "prod/", "confman/"], name_prefix=["{project}"], keep=["{project}/"],
    key=NAMES, name=NAMES, flags=["", "{project}."], q=["{project}", "a"], text=["{project}"],
    resource=[FLAG, SECRET, "{service}", "{project}"], verb=["write", "reveal"],
    ns=["dev", "{project}.{preview}"], services=["default"], service=["{service}"], tag=["{tag}"],
    user=["{user}-owner"], by=["{user}-developer"], client=["{client}"], instance=["{client}-1"],
    revision=[1, "{revision}"], version=[1], versions=[1], to=[1], offset=[0], region=["*"],
    add_to=["{draft_id}"], watch=["{metric}"], account=["{account}"],
    kinds=["configs,flags,segments,schemas,guards,environments"], kind=["draft,rollout,project"],
    page_size=[1, 1000], limit=[1], unused_for=["1s"], **{"from": [1]})
# These move within a result, bound it or describe the request, and select no other objects.
INERT = set("""access address after around at before change_log code confirm_deletions consistency
    emergency if_plan lease max_staleness_ms method metric minutes page_token path preview reason
    runs scan_bytes seconds select since state title token unchanged_since until wait_ms
    with""".split())
# Parameters that have an effect only together.
WAYS = dict(watch="rollout", add_to="draft")
COMBINATIONS: dict[str, list[dict[str, Any]]] = {
    "rest subscribe": [dict(topic="services", service="{service}"),
                       dict(USUAL, resolve="true", secrets="true")],
    "rest getDiff": [dict(USUAL, prefix="{project}.", kind="flag", to_environment="dev"),
                     {"environment": "prod", "key": CONFIG, "from": 1}],
    "rest listTimeline": [dict(page_size=1000)], "rest listAuditRecords": [dict(page_size=1000)],
    "rest listAccess": [dict(verb="reveal", kind="secret", resource=SECRET, namespace="{project}"),
                        dict(verb="read", kind="service", resource="{service}")]}
# Further bodies, where the example is only one of the things that an operation does.
CHANGES = [[dict(change("config", CONFIG, "x"), environment=environment)]
           for environment in ("prod", "default")] + [
    [dict(op="delete", kind=kind, key=key, environment="prod")]
    for kind, key in (("config", CONFIG), ("flag", FLAG), ("segment", SEGMENT))] + [
    [change("config", "{our_project}/new", "${" + CONFIG + "}")],
    [change("flag", "{our_project}.new", flag(targeting={"if": [{"$ref": SEGMENT}, "on", None]}))],
    [change("flag", "{our_project}.new", flag(prerequisites=[dict(flag=FLAG, variant="none")]))]]
BODIES: dict[str, list[Any]] = {
    **{name: [dict(changes=changes) for changes in CHANGES]
       for name in ("rest applyChanges", "rest createDraft", "rest checkDirectory")},
    "rest startRollout": [dict(draft="{draft_id}"), dict(changes=[change("flag", FLAG, flag())])],
    "rest rollBack": [dict(undo="{revision}"), dict(everything=True, revision=1),
                      dict(project="{project}", secrets=True, revision="{revision}")],
    "rest promote": [{"from": "dev", "to": "prod", "project": "{project}"},
                     {"from": "prod", "to": "dev", "configs": [""], "flags": [FLAG]}],
    "rest explainFlag": [dict(definition=flag(targeting={"if": [{"$ref": SEGMENT}, "on", None]}))],
    "rest applyDirectory": [dict(name="{directory}", project="{project}", objects={})],
    "rest importFile": [{"{config}": "x"}],
    "rest getCertificate": [dict(csr="{csr}", ca="{ca}")],
    "rest putRotation": [dict(database="main", accounts=["{account}"])],
    "rest addProjectKey": [dict(environment="prod", name="n", issuer="k8s", subject="{subject}")],
    "rest addProjectEnvironment": [dict(name="n", parent="{project}.{environment}")]}


def translate(example: Any) -> Any:
    words = list(EXAMPLE_NAMES.values())
    return json.loads(_EXAMPLE_NAME.sub(lambda found: words[int(str(found.lastgroup)[1:])],
                                        json.dumps(example)))


def _paths(operation: Described) -> list[str]:
    place = re.search(r"([\w-]+)/{(\w+)}", operation.path)
    others = {name: translate(value) for name, value in operation.examples.items()}
    if not place or place[1] not in OBJECTS:
        return [fill(operation.path, others)]
    return [fill(operation.path, {**others, place[2]: one}) for one in OBJECTS[place[1]]]


def _values(operation: Described, name: str) -> list[Any]:
    schema = resolve(operation.query[name]["schema"])
    if schema.get("type") == "boolean":
        return ["true", "false"] if name in ("own", "flags") else ["true"]
    if name != "consistency" and "enum" in schema:
        return schema["enum"]
    assert name in VALUES or name in INERT, f"{operation.name} has no values for ?{name}"
    return VALUES.get(name, [])


def usual_query(operation: Described) -> dict[str, Any]:
    return {name: USUAL.get(name) or translate(one["example"])
            for name, one in operation.query.items() if name in USUAL or one.get("required")}


def _queries(operation: Described) -> Iterator[dict[str, Any]]:
    """Each differs from the usual query in one parameter. `key` replaces `prefix`."""
    usual = usual_query(operation)
    for query in COMBINATIONS.get(operation.name, ()):
        yield {name: value for name, value in query.items() if name in operation.query}
    for name in operation.query:
        rest = {other: value for other, value in usual.items() if other != name and
                not (other == "prefix" and name in ("key", "flags", "topic", "service"))}
        if name in USUAL:
            yield rest
        if name in WAYS and "as" in operation.query:
            rest["as"] = WAYS[name]
        yield from ({**rest, name: value} for value in _values(operation, name))


def request(operation: Described, words: Mapping[str, Any], path: str = "",
            query: Mapping[str, Any] | None = None, body: Any = None) -> Request:
    """What is omitted comes from the example."""
    search = urllib.parse.urlencode(fill(usual_query(operation) if query is None else query, words))
    if body is None and operation.body:
        body = translate(operation.body["example"])
        if "wait_ms" in fields(operation.body["schema"]):
            body["wait_ms"] = 0
    return Request(operation.method, str(fill(path or _paths(operation)[0], words)) +
                   "?" * bool(search) + search, fill(body, words))


def examples(operation: Described, words: Mapping[str, Any],
             **more: str) -> Iterator[Request]:
    """A request for each object and each body, and one without the usual parameters. All have the
    further parameters."""
    query = {**usual_query(operation), **more}
    for path in _paths(operation):
        for body in (None, *BODIES.get(operation.name, ())):
            yield request(operation, words, path, query, body)
    yield request(operation, words, query={name: value for name, value in query.items()
                                           if name not in USUAL or
                                           operation.query[name].get("required")})


def variants(operation: Described, words: Mapping[str, Any], **more: str) -> Iterator[Request]:
    """The example with other parameters, and with the headers that select a project or client."""
    path = _paths(operation)[0]
    for query in _queries(operation):
        yield request(operation, words, path, {**query, **more})
    usual = request(operation, words, query={**usual_query(operation), **more})
    yield usual._replace(headers={"X-Confman-Project": words["project"]})
    if "X-Confman-Client" in operation.headers:
        yield usual._replace(headers={"X-Confman-Client": "reader; instance=1"})
