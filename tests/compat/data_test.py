"""Today's binary opens what each release has stored. stored.py describes that data."""
import pathlib
from typing import Any

import pytest

from compat import stored
from compat.opened import await_upgrade, changed_answers, unpacked, write_everywhere
from compat.stored import Site
from lib.node import target
from lib.release import RELEASES

pytestmark = pytest.mark.skipif(target() != "confman", reason="only for confman")


def cases(*forms: str) -> Any:
    return pytest.mark.parametrize("release, names, form", [
        pytest.param(release, names, form, id=f"{release.name}-{'+'.join(names)}-{form}",
                     marks=[pytest.mark.check] if len(names) > 1 else [])
        for release in RELEASES.values() for names in stored.deployments(release)
        for form in forms])


def state_after_last_entry(site: Site) -> dict[str, Any]:
    """A started server adds entries of its own, which change the digest. One that is given a new
    address first replays its log, and saves exactly that state as its oldest checkpoint."""
    site.args += ["--force-new-cluster", "--advertise-peer", site.peer.replace("1:", "2:")]
    site.start()
    status = site.status_of(min(pathlib.Path(site.data).glob("checkpoint-*")))
    site.kill()
    return status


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
