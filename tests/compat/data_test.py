"""Today's binary opens what each release has stored. stored.py describes that data."""
import contextlib
import fnmatch
import json
import pathlib
import shutil
from collections.abc import Iterator
from typing import Any

import pytest

from compat import differences, stored
from compat.stored import Site
from lib.http_client import b64
from lib.node import target, wait_until
from lib.release import RELEASES, TABLE, Release

pytestmark = pytest.mark.skipif(target() != "confman", reason="only for confman")

EXCUSED = [pattern for d in differences.read() if d.file == differences.ANSWERS
           for pattern in d.old]
MISSING = "(missing)"


def cases(*forms: str) -> Any:
    return pytest.mark.parametrize("release, names, form", [
        pytest.param(release, names, form, id=f"{release.name}-{'+'.join(names)}-{form}",
                     marks=[pytest.mark.check] if len(names) > 1 else [])
        for release in RELEASES.values() for names in stored.deployments(release)
        for form in forms])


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


def state_after_last_entry(site: Site) -> dict[str, Any]:
    """A started server adds entries of its own, which change the digest. One that is given a new
    address first replays its log, and saves exactly that state as its oldest checkpoint."""
    site.args += ["--force-new-cluster", "--advertise-peer", site.peer.replace("1:", "2:")]
    site.start()
    status = site.status_of(min(pathlib.Path(site.data).glob("checkpoint-*")))
    site.kill()
    return status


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
    for request in json.loads((site.home / "answers.json").read_text(encoding="utf-8")):
        answer = site.ask(request)
        changes = (changed_fields(request["answer"], answer.parsed)
                   if answer.status == request["status"] else
                   [("status", request["status"], answer.outcome)])
        for field, old, new in changes:
            name = f"{release.name} {request['path']} {field}"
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


@cases(*stored.FORMS)
def test_the_state_machine_ends_as_in_the_release(release, names, form, tmp_path):
    with unpacked(release, names, form, tmp_path, "--bump-revision", "0") as sites:
        for site in sites:
            expected = stored.read_hashes(release)[site.name]
            if form == "backup":
                assert site.status_of(site.home / form) == expected[form]
                assert site.start().hash_at(expected["revision"]) == expected["hash"]
            else:
                assert state_after_last_entry(site) == expected[form]


@cases(*stored.FORMS)
def test_everything_is_readable_and_writable_after_the_migration(release, names, form, tmp_path):
    with unpacked(release, names, form, tmp_path) as sites:
        for site in sites:
            site.start()
        for site in sites:
            await_upgrade(site)
            if form != "backup":    # A restore compacts.
                expected = stored.read_hashes(release)[site.name]
                assert site.hash_at(expected["revision"]) == expected["hash"]
        changes = [line for site in sites for line in changed_answers(release, site)]
        assert not changes, "\n".join(changes)
        write_everywhere(sites)


@pytest.mark.parametrize("release", RELEASES.values(), ids=list(RELEASES))
def test_only_environments_of_0_1_and_0_2_get_the_old_precedence(release, tmp_path):
    with unpacked(release, stored.ALONE, "killed", tmp_path) as [site]:
        await_upgrade(site.start())
        staging = site.root.get("environments/staging")
        assert staging["parent"] == "default"
        assert staging.get("spring_old_precedence", False) != stored.has(release, "0.3")
