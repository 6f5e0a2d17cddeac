"""Today's binary opens the data of an upgrade to 0.5 that was never finished.

The binary of 0.5 opens each earlier release's data, and ends at a held cluster version or in the
middle of its migrations."""
import pathlib

import pytest

from compat import stored
from compat.opened import await_upgrade, changed_answers, unpacked, write_everywhere
from compat.stored import ALONE, REGIONS, Site
from lib.http_client import b64
from lib.node import confman_bin, target, wait_until
from lib.release import RELEASES, TABLE
from lib.upgrade import binary_of_0_5

pytestmark = [pytest.mark.skipif(target() != "confman", reason="only for confman"),
              pytest.mark.check]

# The migration of the mesh writes here, after that of environments and before that of projects.
QUOTA = "quotas/prefix/confman/config/mesh/"


def cases(*rows: tuple[str, tuple[str, ...], str]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("name, names, end", rows, ids=[
        f"{name}-{'+'.join(names)}-{end}" for name, names, end in rows])


def has_key(site: Site, key: str) -> bool:
    return "kvs" in site.root.post("/v3/kv/range", {"key": b64(key)})


def await_level(site: Site, level: int) -> None:
    wait_until(lambda: site.root.get("cluster")["level"] == level, 60, f"the version is {level}")


def hold_with_0_5(sites: list[Site]) -> None:
    for site in sites:
        site.binary = binary_of_0_5()
        site.args += ["--hold-level", "32"]
        await_level(site.start(), 32)


def restart_with_todays_binary(sites: list[Site], end: str) -> None:
    """A killed server leaves a log, and a stopped one a checkpoint."""
    for site in sites:
        getattr(site, end)()
    for site in sites:
        site.binary = confman_bin()
        del site.args[-2:]
        site.start()


def check_whole(name: str, sites: list[Site]) -> None:
    release = RELEASES[name]
    for site in sites:
        await_upgrade(site)
        expected = stored.read_hashes(release)[site.name]
        assert site.hash_at(expected["revision"]) == expected["hash"]
        assert has_key(site, "confman/migrated") and has_key(site, "confman/migrated/0.6")
        assert has_key(site, "confman/env/implicit")
        if stored.has(release, "0.4"):
            site.root.get("roles/auditor@store")
    changes = [line for site in sites for line in changed_answers(release, site)]
    assert not changes, "\n".join(changes)
    write_everywhere(sites)


@cases(("0.1", ALONE, "stop"), ("0.2", ALONE, "kill"), ("0.3", ALONE, "stop"),
       ("0.4", ALONE, "kill"), ("0.4", ALONE, "stop"), ("0.4", REGIONS, "kill"))
def test_data_that_0_5_held_at_version_32(name: str, names: tuple[str, ...], end: str,
                                          tmp_path: pathlib.Path) -> None:
    with unpacked(RELEASES[name], names, "killed", tmp_path) as sites:
        hold_with_0_5(sites)
        for site in sites:
            site.root.post("/v3/kv/put", {"key": b64("confman/transit-count/cluster-version"),
                                          "value": b64("hold 32")})
        sites[0].root.put("config/held?environment=unknown", {"value": 1})
        restart_with_todays_binary(sites, end)
        check_whole(name, sites)
        assert sites[0].root.get("config/held?environment=unknown")["value"] == 1
        assert has_key(sites[0], "confman/env/unknown")


@cases(("0.2", ALONE, "stop"), ("0.4", ALONE, "kill"), ("0.4", ALONE, "stop"),
       ("0.4", REGIONS, "kill"))
def test_data_that_0_5_left_half_migrated(name: str, names: tuple[str, ...], end: str,
                                          tmp_path: pathlib.Path) -> None:
    with unpacked(RELEASES[name], names, "killed", tmp_path) as sites:
        home = sites[0]
        hold_with_0_5(sites)
        home.root.put(QUOTA, {"max_keys": 1})
        for site in reversed(sites):
            wait_until(lambda: site.root.ask("POST", "cluster/finalize").status == 200, 60,
                       site.name + " is finalized")
        wait_until(lambda: has_key(home, "confman/env/implicit"), 60, "the migration has begun")
        log = pathlib.Path(home.log_path)
        wait_until(lambda: "step=mesh" in log.read_text(), 60, "the quota has stopped it")

        restart_with_todays_binary(sites, end)
        await_level(home, TABLE[-1].level)
        delays = log.read_text().count("step=mesh")
        wait_until(lambda: log.read_text().count("step=mesh") > delays, 60, "it is tried again")
        for site in sites:
            assert not site.root.get("cluster")["migrated"]
            assert not has_key(site, "confman/migrated")
            assert not has_key(site, "confman/migrated/0.6")
        home.root.delete(QUOTA)
        check_whole(name, sites)
