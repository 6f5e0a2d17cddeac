"""The ways to make one change of a config, flag, segment or secret: every API and verb that can.

Some doors need preparation, such as a draft or an earlier version to return to. That happens
before the other change of a clash, so the door acts on something that was right when it was made.
"""
import json
import shlex
from typing import Any, Iterable, Iterator, NamedTuple, Sequence
from urllib.parse import quote

from generated.writes import lines
from generated.writes.subjects import Write

PREVIEW = "pr"      # below dev
Door = tuple[str, ...]      # a variant's name or "", the lines that prepare, and the write


class Change(NamedTuple):
    kind: str
    environment: str
    name: str           # without the project's prefix
    value: Any          # None deletes
    project: str = "{p}"
    by_root: bool = False

    @property
    def actor(self) -> str:
        return "root" if self.by_root else "developer" if self.project == "{p}" else "partner"

    @property
    def key(self) -> str:
        if self.kind == "secret":
            return f"{self.environment}/{self.name}"
        return self.project + ("/" if self.kind == "config" else ".") + self.name

    @property
    def place(self) -> str:
        """The full name of the environment."""
        return f"{self.project}.{PREVIEW}" if self.environment == PREVIEW else self.environment

    @property
    def reading(self) -> str:
        """The line that reads the object."""
        if self.kind == "secret":
            return f"{self.actor} GET /v1/secrets/{self.key}?namespace={self.project}"
        route = self.kind + "s" * (self.kind != "config")
        return f"{self.actor} GET /v1/{route}/{self.key}?environment={self.place}"

    @property
    def item(self) -> dict[str, Any]:
        """Its form in a transaction."""
        if self.kind == "secret":
            item, field = dict(kind="secret", namespace=self.project, path=self.key), "data"
        else:
            item, field = dict(kind=self.kind, environment=self.place, key=self.key), "value"
        return {**item, **({"op": "delete"} if self.value is None else {field: self.value})}


def _changes(*changes: Change) -> str:
    return json.dumps(dict(changes=[change.item for change in changes]))


def transaction(*changes: Change, query: str = "") -> str:
    return f"{changes[0].actor} POST /v1/txn{query} {_changes(*changes)}"


def _earlier(c: Change, given: Sequence[Change]) -> Change:
    return next((one for one in given if one._replace(value=c.value) == c), c._replace(value=None))


def _command(c: Change, *words: str) -> str:
    return f"{c.actor} confman {shlex.join(words)} -e {c.environment}"


def _rest(c: Change, route: str, body: Any) -> str:
    path = f"/v1/{route}/{quote(c.key, safe='/{}')}?environment={c.place}"
    return f"{c.actor} DELETE {path}" if c.value is None else (
        f"{c.actor} PUT {path} {json.dumps(body)}")


def _raw(c: Change) -> Iterator[Door]:
    name = f"confman/{c.kind}/{c.project if c.kind == 'secret' else c.place}/{c.key}"
    actor = "root" if c.kind == "secret" else c.actor
    fields = dict(key=f"b64({name})")
    if c.value is None:
        route, request, words = "deleterange", "request_delete_range", ["del", name]
    else:
        text = c.value if c.kind == "config" else json.dumps(c.value)
        fields["value"] = f"b64({text})"
        route, request, words = "put", "request_put", ["put", name, text]
    yield "", f"{actor} POST /v3/kv/{route} {json.dumps(fields)}"
    yield "", f"{actor} POST /v3/kv/txn {json.dumps(dict(success=[{request: fields}]))}"
    if "\0" not in words[-1]:
        yield "", f"{actor} confman {shlex.join(words)}"


def _config(c: Change) -> Iterator[Door]:
    yield "", _rest(c, "config", dict(value=c.value))
    fields = dict(key=c.key, environment=c.place)
    if c.value is None:
        yield "", f"{c.actor} grpc Configs/Delete {json.dumps(fields)}"
        yield "", _command(c, "config", "delete", c.name)
        yield from _raw(c)
        return
    file = json.dumps({c.name: c.value})
    yield "", (f"{c.actor} POST /v1/import?format=json&prefix={c.project}/&"
               f"environment={c.place} {file}")
    yield "", "file configs.json " + file, _command(c, "import", "configs.json")
    if not isinstance(c.value, str):
        return
    yield "", f"{c.actor} grpc Configs/Set {json.dumps(dict(fields, value=f'b64({c.value})'))}"
    if "\0" not in c.value:
        yield "", _command(c, "config", "set", c.name, c.value)
    yield from _raw(c)


def _flag(c: Change) -> Iterator[Door]:
    yield "", _rest(c, "flags", c.value)
    if c.value is None:
        yield "", _command(c, "flag", "delete", c.name)
    else:
        file = json.dumps(dict(flags={c.key: c.value}))
        yield "", f"{c.actor} POST /v1/import?format=flags&environment={c.place} {file}"
        yield "", "file flags.json " + file, _command(c, "flag", "import", "flags.json")
        yield "", _command(c, "flag", "set", c.name, json.dumps(c.value))
    yield from _raw(c)


def _segment(c: Change) -> Iterator[Door]:
    if c.value is None:
        yield "", _command(c, "segment", "delete", c.name)
    else:
        yield "", _command(c, "segment", "set", c.name, "--users", *c.value["condition"]["in"][1])


def _secret_removal(c: Change) -> Iterator[Door]:
    path, vault = f"/v1/secrets/{c.key}?namespace={c.project}", f"{c.actor} vault"
    yield "", f"{c.actor} DELETE {path}"
    yield "all", f"{c.actor} DELETE {path}&all=true"
    yield "destroy", f"{c.actor} POST {path}&action=destroy&versions=1"
    yield "", f'{c.actor} grpc Secrets/Delete {{"namespace": "{c.project}", "path": "{c.key}"}}'
    for route in ("data", "metadata"):
        yield "", f"{vault} DELETE {c.project}/{route}/{c.key}"
    for route in ("delete", "destroy"):
        yield "", f'{vault} POST {c.project}/{route}/{c.key} {{"versions": [1]}}'
    for verb in ("delete", "remove", "destroy --versions 1"):
        yield "", _command(c, "secret", *verb.split(), c.name)
    yield from _raw(c)


def _secret(c: Change, old: Change) -> Iterator[Door]:
    path, vault = f"/v1/secrets/{c.key}?namespace={c.project}", f"{c.actor} vault"
    body = json.dumps(dict(data=c.value))
    put = f"{c.actor} PUT {path} {body}"
    yield "", put
    yield "", f"{vault} POST {c.project}/data/{c.key} {body}"
    yield "", f"{c.actor} grpc Secrets/Set " + json.dumps(
        dict(namespace=c.project, path=c.key, data=json.dumps(c.value)))
    yield "", _command(c, "secret", "put", c.name, *map("=".join, c.value.items()))
    copy = json.dumps(dict(overwrite=True, secrets={
        c.key: dict(current_version=9, versions={"9": dict(data=c.value)})}))
    yield "", f"root vault POST sys/import/{c.project} {copy}"
    yield "", f"root POST /v1/vault/sys/import/{c.project} {copy}"
    if old.value:
        patch = json.dumps(dict(data={**dict.fromkeys(old.value), **c.value}))
        yield "patch", f"{c.actor} POST {path}&action=patch {patch}"
        yield "", f"{vault} PATCH {c.project}/data/{c.key} {patch}"
        yield "", "file patch.json " + json.dumps(json.loads(patch)["data"]), _command(
            c, "secret", "patch", c.name, "--file", "patch.json")
        yield "rollback", put, transaction(old), f"{c.actor} POST {path}&action=rollback&to=2"
        yield "", put, transaction(old), _command(c, "secret", "rollback", c.name, "2")
    else:
        deleted = put, transaction(old)
        yield "undelete", *deleted, f"{c.actor} POST {path}&action=undelete&versions=1"
        yield "", *deleted, f'{vault} POST {c.project}/undelete/{c.key} {{"versions": [1]}}'
        yield "", *deleted, _command(c, "secret", "undelete", c.name, "--versions", "1")


def _lists(c: Change) -> Iterator[Door]:
    yield "", transaction(c)
    yield "", "file changes.json " + json.dumps([c.item]), _command(c, "apply", "changes.json")
    if c.kind != "secret":
        kinds, name = c.kind + "s", f"{c.place}/{c.key}"
        yield "", f"{c.actor} POST /v1/apply?prune=true " + json.dumps(dict(
            name=c.project, project=c.project, owns={kinds: [name]},
            objects={kinds: {} if c.value is None else {name: c.value}}))


def proposal(c: Change) -> str:
    return f"{c.actor} POST /v1/drafts {_changes(c)} -> draft=id"


def _drafts(c: Change) -> Iterator[Door]:
    yield "", proposal(c), f"{c.actor} POST /v1/drafts/{{draft}}:publish {{}}"
    yield "", proposal(c), f'{c.actor} mcp publish_draft {{"id": {{draft}}}}'
    yield "", proposal(c), f"{c.actor} confman draft publish {{draft}}"


def _history(c: Change, old: Change) -> Iterator[Door]:
    undone = transaction(c) + " -> made=revision", transaction(old) + " -> undone=revision"
    scope = json.dumps(dict(kind=c.kind, key=c.key, environment=c.place))[1:-1]
    yield "", *undone, f'{c.actor} POST /v1/rollback {{"revision": {{made}}, {scope}}}'
    yield "undo", *undone, f'{c.actor} POST /v1/rollback {{"undo": {{undone}}}}'
    yield "", *undone, f"{c.actor} confman undo {{undone}}"
    yield "", *undone, _command(c, *[c.kind] * (c.kind != "config"), "rollback", "{made}", c.name)
    yield "", *undone, _command(c, "project", "rollback", c.project, "{made}")


def _copies(c: Change, given: Sequence[Change]) -> Iterator[Door]:
    """A promotion from staging, which gets dev's objects and the change; and a rename."""
    staged = {one.key: one._replace(environment="staging") for one in (*given, c)
              if one.project == c.project and (one is c or one.environment == "dev")}
    kept = [one for one in staged.values() if one.value is not None]
    before = [transaction(*kept)] if kept else []
    if c.value is not None or c.environment != "default":
        yield "", *before, f"{c.actor} POST /v1/promote " + json.dumps(
            {"from": "staging", "to": c.place, c.kind + "s": [c.key], "prune": True})
        option = "" if c.kind == "config" else f"--{c.kind} "
        yield "", *before, (f"{c.actor} confman promote {option}{shlex.quote(c.name)} --prune "
                            f"--from staging --to {c.environment}")
    is_plain = c.value is not None and "${" not in repr(c.value)
    if c.kind == "config" and is_plain and all(c.key != one.key for one in given):
        other = c._replace(name="elsewhere")
        yield "", transaction(other), f"{c.actor} POST /v1/rename " + json.dumps(
            {"from": other.key, "to": c.key})
        yield "", transaction(other), (
            f"{c.actor} confman config rename elsewhere {shlex.quote(c.name)}")


def _writes(found: Iterable[Door]) -> list[Write]:
    return [Write(f"{lines.label(line)} {variant}".strip(), line, tuple(before))
            for variant, *before, last in found for line in lines.with_twin(last)]


def doors(c: Change, given: Sequence[Change]) -> list[Write]:
    """The first is the most direct one. `given` are the objects that exist already."""
    old = _earlier(c, given)
    if c.kind == "secret":
        return _writes((*_secret_removal(c), *_lists(c)) if c.value is None else
                       (*_secret(c, old), *_lists(c), *_drafts(c)))
    direct = dict(config=_config, flag=_flag, segment=_segment)[c.kind](c)
    first = (*_lists(c), *direct) if c.kind == "segment" else (*direct, *_lists(c))
    return _writes((*first, *_drafts(c), *_history(c, old), *_copies(c, given)))


def rollouts(c: Change) -> list[Write]:
    """The doors whose change arrives when the rollout {rollout} has ended."""
    if c.kind not in ("config", "flag") or c.value is None:
        return []
    start = (f"{c.actor} POST /v1/rollouts " +
             json.dumps(dict(changes=[c.item], waves=[{}])) + " -> rollout=id")
    found: list[Door] = [("", start)]
    if isinstance(c.value, str) and "\0" not in c.value:
        found.append(("", _command(c, "rollout", "start", c.name, c.value, "--json") +
                      " -> rollout=id"))
    return _writes((*found, ("", start, f"{c.actor} POST /v1/rollouts/{{rollout}}:next {{}}"),
                    ("", start, f"{c.actor} confman rollout next {{rollout}}")))


def schedules(c: Change) -> list[Write]:
    """The doors whose change arrives at the time {soon}."""
    if c.kind == "secret":
        return []
    return _writes((
        ("", proposal(c), f'{c.actor} POST /v1/drafts/{{draft}}:schedule {{"at": "{{soon}}"}}'),
        ("", proposal(c), f"{c.actor} confman draft schedule {{draft}} {{soon}}")))
