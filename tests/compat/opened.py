"""Opens a release's stored data, and checks that all of it is there and can be changed."""
import contextlib
import fnmatch
import json
import pathlib
import shutil
from collections.abc import Iterator
from typing import Any

from compat import differences, stored
from compat.stored import Site
from lib.http_client import b64
from lib.node import wait_until
from lib.release import TABLE, Release

EXCUSED = [pattern for d in differences.read() if d.file == differences.ANSWERS
           for pattern in d.old]
MISSING = "(missing)"


@contextlib.contextmanager
def unpacked(release: Release, names: tuple[str, ...], form: str, top: pathlib.Path,
             *restore_options: str) -> Iterator[list[Site]]:
    """Yields the sites, which are not started yet."""
    stored.unpack(release, top)
    with stored.reserved(release, names), contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, top)
        sites = [stack.enter_context(contextlib.closing(Site(release, name, top)))
                 for name in names]
        for site in sites:
            if form == "backup":
                site.run("snapshot", "restore", site.home / form, "--data-dir", site.data,
                         *site.identity, *restore_options)
            else:
                (site.home / form).rename(site.data)
        yield sites


def changed_fields(old: Any, new: Any, path: str = "") -> Iterator[tuple[str, Any, Any]]:
    """A later release may add fields."""
    if isinstance(old, dict) and isinstance(new, dict):
        for name in old:
            yield from changed_fields(old[name], new.get(name, MISSING), f"{path}.{name}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for i, pair in enumerate(zip(old, new)):
            yield from changed_fields(*pair, f"{path}.{i}")
    elif json.dumps(old) != json.dumps(new):    # In Python, True equals 1.
        yield path, old, new


def changed_answers(release: Release, site: Site) -> Iterator[str]:
    """Data that was held at an earlier release's version changes as that release's data does."""
    origin = next(r.name for r in TABLE if r.level >= release.level)
    for request in json.loads((site.home / "answers.json").read_text(encoding="utf-8")):
        answer = site.ask(request)
        changes = (changed_fields(request["answer"], answer.parsed)
                   if answer.status == request["status"] else
                   [("status", request["status"], answer.outcome)])
        for field, old, new in changes:
            name = f"{origin} {request['path']} {field}"
            if not any(fnmatch.fnmatchcase(name, pattern) for pattern in EXCUSED):
                yield f"{name} in {site.name}: was {old!r}, is {new!r}"


def await_upgrade(site: Site) -> None:
    def is_upgraded() -> bool:
        cluster = site.root.get("cluster")
        return bool(cluster["level"] == TABLE[-1].level and cluster["migrated"])
    wait_until(is_upgraded, 60, site.name + " is migrated")


def write_everywhere(sites: list[Site]) -> None:
    for writer in sites:
        path = "config/shop/written-in-" + writer.name
        wait_until(lambda: writer.root.ask("PUT", path, {"value": 1}).status < 300, 60, path)
        writer.root.put("secrets/db", {"data": {"user": "shop", "password": writer.name}})
        for site in sites:
            wait_until(lambda: site.root.get("config/private/password?resolve=true")["value"]
                       == writer.name, 60, "the secret has arrived")
            assert site.root.get(path)["value"] == 1
        writer.root.expect(422, "PUT", "config/shop/workers", {"value": 0})    # by its schema
        writer.root.post("/v3/lease/revoke", {"ID": 7})
        assert "kvs" not in writer.root.post("/v3/kv/range", {"key": b64("leased/key")})
