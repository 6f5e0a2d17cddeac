"""Changes that are harmless one by one, but can stop an application when they meet.

A clash has two sides, and is tried in both directions: one side by its most direct door, and then
the other by each of its doors. A clash with one side is a change that hurts by itself.
"""
import functools
import json
from typing import Any, Iterator, NamedTuple, Sequence

from generated.writes import doors, lines
from generated.writes.cell import Cell
from generated.writes.doors import PREVIEW, Change
from generated.writes.subjects import Write

config, flag, segment, secret = (
    functools.partial(Change, kind) for kind in ("config", "flag", "segment", "secret"))
Side = Change | tuple[str, ...]     # or the lines of its doors
NEW_PREVIEW = (f'developer POST /v1/projects/{{p}}/environments '
               f'{{"name": "{PREVIEW}", "parent": "dev", "ttl_s": 864000}}')


class Clash(NamedTuple):
    subject: str
    sides: dict[str, Side]
    given: Sequence[Change] = ()
    then: Sequence[str] = ()        # further preparation
    applications: Sequence[str] = ("dev",)  # the actors whose keys load
    only_at_once: bool = False      # In either order, it concerns no application.
    only_direct: bool = False       # It is too expensive for all doors.

    def prepare(self, cell: Cell) -> None:
        text = repr(self)
        cell.prepare(["root PUT /v1/projects/{p} {}"] +
                     ["root PUT /v1/projects/{q} {}"] * ("{q}" in text) +
                     [NEW_PREVIEW] * (repr(PREVIEW) in text))
        if self.given:
            cell.must(doors.transaction(*self.given))
        cell.prepare(self.then)


class Course(NamedTuple):
    """One direction of a clash. Its name has the side that comes second."""
    name: str
    clash: Clash
    first: Write | None
    second: Side

    @property
    def writes(self) -> list[Write]:
        found = writes(self.second, self.clash.given)
        if not self.first:      # The preparation of a door would already do the harm.
            found = [write for write in found
                     if all(line.startswith("file ") for line in write.before)]
        return found[:1] if self.clash.only_direct else found


def writes(side: Side, given: Sequence[Change]) -> list[Write]:
    if isinstance(side, Change):
        return doors.doors(side, given)
    return [Write(lines.label(line), line) for text in side for line in lines.with_twin(text)]


def ref(name: str) -> str:
    return "${{p}/%s}" % name


def variants(on: Any = True, off: Any = False, **more: Any) -> dict[str, Any]:
    return dict(state="ENABLED", variants=dict(on=on, off=off), defaultVariant="on", **more)


def needs(name: str) -> dict[str, Any]:
    return variants(prerequisites=[dict(flag="{p}." + name, variant="on")])


USER = "${secret:{p}/@env/db#user}"
DB = dict(user="ann", password="old")
TESTERS = dict(condition={"in": [{"var": "targetingKey"}, ["ann"]]})
FOR_TESTERS = variants(targeting={"if": [{"$ref": "{p}.testers"}, "on", "off"]})
WITH_PREVIEW = ("dev", PREVIEW)
PARTNER = ('partner POST /v1/projects/{q}/keys {"environment": "dev"} -> their_dev=key',)


def shared(kind: str, name: str) -> tuple[str, ...]:
    return (f'owner POST /v1/projects/{{p}}/shares {{"kind": "{kind}", "name": "{name}", '
            '"with": "{q}"}', *PARTNER)


def unshare(kind: str, name: str) -> tuple[str, ...]:
    full = "{p}." + name if kind == "segment" else name
    return (f"owner DELETE /v1/projects/{{p}}/shares?kind={kind}&name={full}&with={{q}}",
            f"owner confman project unshare {kind} {name} --with {{q}}")


def _names() -> Iterator[Clash]:
    for where, above, below, applications in (
            ("", "dev", "dev", ("dev",)), ("inherited ", "default", "dev", ("dev", "prod")),
            ("preview's ", "dev", PREVIEW, WITH_PREVIEW)):
        yield Clash(where + "nesting", dict(text=config(above, "db", "a"),
                                            folder=config(below, "db/host", "b")),
                    applications=applications)
    yield Clash("uncovered nesting", dict(deletion=config("dev", "db", None),
                                          folder=config("dev", "db/host", "b")),
                [config("default", "db", "a"), config("dev", "db", dict(port="a"))])
    yield Clash("variable", dict(slash=config("dev", "db/host", "a"),
                                 capitals=config("dev", "DB_HOST", "b")))
    yield Clash("preview's variable", dict(dash=config("default", "db-host", "a"),
                                           dot=config(PREVIEW, "db.host", "b")),
                applications=WITH_PREVIEW)
    for subject, name, value in (
            ("empty folder", "a//b", "a"), ("final slash", "a/", "a"), ("equals sign", "a=b", "a"),
            ("accent", "é b", "a"), ("digit", "1st", "a"), ("zero byte", "a", "a\0b"),
            ("open reference", "a", "${a"), ("own reference", "a", ref("a")),
            ("deep object", "a", json.loads('{"a": ' * 70 + "{}" + "}" * 70))):
        yield Clash(subject, dict(write=config("dev", name, value)))


def _types() -> Iterator[Clash]:
    yield Clash("config's type", dict(number=config("default", "limit", 30),
                                      text=config("dev", "limit", "3O")))
    yield Clash("flag's type", dict(boolean=flag("default", "f", variants()),
                                    text=flag("dev", "f", variants("yes", "no"))))


def _references() -> Iterator[Clash]:
    for where, target, user in (("", "dev", "dev"), ("preview's ", "default", PREVIEW)):
        yield Clash(where + "reference", dict(deletion=config(target, "host", None),
                                              use=config(user, "url", ref("host"))),
                    [config(target, "host", "a")], applications=(user,))
    yield Clash("inherited circle", dict(parent=config("default", "a", ref("b")),
                                         child=config("dev", "b", ref("a"))),
                [config("default", "a", "a"), config("default", "b", "b")])
    yield Clash("long chain", dict(head=config("dev", "head", ref("c1")),
                                   tail=config("dev", "c15", ref("tail"))),
                [config("dev", "tail", ref("end")), config("dev", "end", "a"),
                 *(config("dev", f"c{n}", ref(f"c{n + 1}")) for n in range(2, 15)),
                 config("dev", "c1", ref("c2")), config("dev", "c15", "a")], only_direct=True)
    yield Clash("large value", dict(part=config("dev", "part", "a" * 9000),
                                    whole=config("dev", "whole", ref("part") * 500)),
                [config("dev", "part", "a")], only_direct=True)
    yield Clash("large view", dict(part=config("dev", "part", dict(a="a" * 100000))),
                [config("dev", "part", dict(a="a")),
                 *(config("dev", f"whole{n}", [ref("part")] * 10) for n in range(18))],
                only_direct=True)


def _secrets() -> Iterator[Clash]:
    use, given = config("dev", "user", USER), [secret("dev", "db", DB)]
    yield Clash("secret", dict(deletion=secret("dev", "db", None), use=use), given)
    yield Clash("field", dict(loss=secret("dev", "db", dict(password="new")), use=use), given)
    yield Clash("preview's field", dict(loss=secret(PREVIEW, "db", dict(password="new")), use=use),
                given, applications=WITH_PREVIEW)
    yield Clash("parent's secret", dict(deletion=secret("dev", "db", None),
                                        use=config(PREVIEW, "user", USER)),
                given, applications=(PREVIEW,))
    yield Clash("secret that prod lacks", dict(use=config("default", "user", USER)), given,
                applications=("dev", "prod"))
    yield Clash("all secrets", dict(use=use, deletion=(
        "root confman del confman/secret/{p}/ --prefix",
        'root POST /v3/kv/deleterange {"key": "b64(confman/secret/{p}/)", '
        '"range_end": "b64(confman/secret/{p}0)"}',
        "root vault DELETE sys/mounts/{p}",
        'root vault POST sys/remount {"from": "{p}", "to": "moved-{p}"}')), given)
    yield Clash("reason", dict(demand=(
        'root POST /v1/secrets?namespace={p}&action=configure {"reason_required": true}',)),
        [*given, use])


def _flags() -> Iterator[Clash]:
    for where, target, user in (("", "dev", "dev"), ("preview's ", "default", PREVIEW)):
        yield Clash(where + "segment", dict(deletion=segment(target, "testers", None),
                                            use=flag(user, "f", FOR_TESTERS)),
                    [segment(target, "testers", TESTERS)], applications=(user,))
    yield Clash("prerequisite", dict(deletion=flag("dev", "a", None),
                                     use=flag("dev", "b", needs("a"))),
                [flag("dev", "a", variants())])
    yield Clash("circle of flags", dict(parent=flag("default", "a", needs("b")),
                                        child=flag("dev", "b", needs("a"))),
                [flag("default", "a", variants()), flag("default", "b", variants())])


def _shares() -> Iterator[Clash]:
    theirs = ("their_dev",)
    host, use = [config("dev", "host", "a")], config("dev", "url", ref("host"), "{q}")
    yield Clash("shared config", dict(deletion=config("dev", "host", None), use=use),
                host, shared("config", "host"), theirs)
    yield Clash("unshared part", dict(reference=config("dev", "host", ref("inner"))),
                [*host, config("dev", "inner", "a")],
                [*shared("config", "host"), doors.transaction(use)], theirs)
    yield Clash("config's share", dict(end=unshare("config", "host"), use=use),
                host, shared("config", "host"), theirs)
    yield Clash("segment's share", dict(end=unshare("segment", "testers"),
                                        use=flag("dev", "f", FOR_TESTERS, "{q}")),
                [segment("dev", "testers", TESTERS)], shared("segment", "{p}.testers"), theirs)
    yield Clash("sharing project", dict(use=use, deletion=(
        "root DELETE /v1/projects/{p}", "root confman project delete {p}")),
        host, shared("config", "host"), theirs)
    db, use = [secret("dev", "db", DB)], config("dev", "user", USER, "{q}")
    yield Clash("shared secret", dict(deletion=secret("dev", "db", None), use=use),
                db, shared("secret", "db"), theirs)
    yield Clash("secret's share", dict(end=unshare("secret", "db"), use=use),
                db, shared("secret", "db"), theirs)
    yield Clash("review of a share", dict(use=use, start=(
        'root PUT /v1/projects/{p} {"review": ["dev"]}',
        "root confman project set {p} --review dev")), db, shared("secret", "db"), theirs)


def _environments() -> Iterator[Clash]:
    edge = ('root PUT /v1/projects/{p} {"environments": ["dev", "staging", "prod", "{p}-edge"]}',
            'owner POST /v1/projects/{p}/keys {"environment": "{p}-edge"} -> edge=key')
    yield Clash("parent", dict(use=config("{p}-edge", "url", ref("host")), loss=(
        'root PUT /v1/environments/{p}-edge {"parent": null}',
        "root DELETE /v1/environments/{p}-edge", "root confman environment delete {p}-edge",
        "root confman environment set {p}-edge --parent mesh",
        'root POST /v3/kv/deleterange {"key": "b64(confman/env/{p}-edge)"}')),
        [config("default", "host", "a")], edge, ("edge",))
    removal = (f"developer DELETE /v1/projects/{{p}}/environments?name={PREVIEW}",
               f"developer confman environment remove {PREVIEW}")
    for write in (config(PREVIEW, "a", "a"), flag(PREVIEW, "f", variants()),
                  secret(PREVIEW, "db", DB)):
        yield Clash("preview's " + write.kind, dict(removal=removal, write=write),
                    only_at_once=True)
        # The removal changes a developer's role, which alone makes that write start again.
        yield Clash(f"root's {write.kind} in a preview",
                    dict(removal=removal, write=write._replace(by_root=True)),
                    [secret("dev", "db", DB)], only_at_once=True, only_direct=True)
    for rule, actor, body in (("schema", "owner", '{"maxLength": 1}'),
                              ("guard", "root", '{"approvals": 1}')):
        yield Clash(rule, dict(rule=(f"{actor} PUT /v1/{rule}s/{{p}}/a {body}",),
                               write=config("dev", "a", "long")), only_at_once=True)


def _keys() -> Iterator[Clash]:
    """Root has let one key read another project's secret."""
    granted = ('root PUT /v1/secrets/dev/db?namespace={q} {"data": {"user": "ann"}}',
               'root PUT /v1/roles/{p}-db {"grants": [{"namespace": "{q}", "prefix": "dev/db", '
               '"verbs": ["reveal"]}]}', "dev GET /v1/me",
               'root POST /v3/auth/user/grant {"user": "service:{p}--dev", "role": "{p}-db"}',
               'root PUT /v1/config/{p}/user?environment=dev '
               '{"value": "${secret:{q}/@env/db#user}"}')
    yield Clash("granted secret", dict(key=(
        'owner POST /v1/projects/{p}/keys {"environment": "dev", "name": "b"} -> new=key',
        "owner confman project key add -e dev --name b --json -> new=key")), then=granted)


CLASHES = [*_names(), *_types(), *_references(), *_secrets(), *_flags(), *_shares(),
           *_environments(), *_keys()]

# Each door must let these changes through, or else its refusals would prove nothing.
EXISTING = [config("dev", "old", "a"), flag("dev", "old", variants()), secret("dev", "old", DB),
            segment("dev", "old", dict(condition={"in": [{"var": "targetingKey"}, ["bob"]]}))]
HARMLESS = {
    "new config": config("dev", "new", "b"), "flag": flag("dev", "old", variants(False, True)),
    "segment": segment("dev", "old", TESTERS), "new secret": secret("dev", "new", DB),
    "secret": secret("dev", "old", dict(user="bob")),
    **{"deleted " + one.kind: one._replace(value=None) for one in EXISTING}}


@functools.cache
def courses() -> dict[str, Course]:
    found = []
    for clash in CLASHES:
        for name, side in clash.sides.items():
            others = [writes(one, clash.given)[0] for one in clash.sides.values() if one != side]
            found.append(Course(f"{clash.subject}: {name}", clash, next(iter(others), None), side))
    return {course.name: course for course in found}
