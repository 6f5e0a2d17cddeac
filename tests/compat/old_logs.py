"""Today's binary replays the logs that each release's binary writes in clusters of three members.

The checked-in data has one member for each site, and only the cluster versions of the releases."""
import contextlib
import pathlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from compat import stored, write_data
from compat.opened import await_upgrade, changed_answers, write_everywhere
from compat.stored import ALONE, REGIONS, Site
from lib.node import confman_bin, wait_until
from lib.release import RELEASES, TABLE, Release
from lib.seal import make_key

FLOOR = 33
# The release that writes, the version at which --hold-level keeps it, and the sites.
CASES = [(release.name, release.level, names) for release in RELEASES.values()
         for names in stored.deployments(release)]
CASES += [("0.2", level, ALONE) for level in (5, 7, 8)]
CASES += [("0.3", level, ALONE) for level in (10, 11, 13, 17, 22, 27, 30)]
CASES += [("0.3", level, REGIONS) for level in (12, 24)]
CASES += [("0.5", 32, names) for names in (ALONE, REGIONS)]


def make_cluster(release: Release, name: str, top: pathlib.Path) -> list[Site]:
    """The first member stands for the site, so its `peer` has the addresses of all."""
    members = [Site(release, name, top, release.binary()) for _ in range(3)]
    peers = {f"{name}{i}": f"127.0.0.1:{member.peer_port}" for i, member in enumerate(members)}
    for member, (own, peer) in zip(members, peers.items()):
        member.args += ["--name", own, "--listen-peers", peer,
                        "--initial-cluster", ",".join(map("=".join, peers.items()))]
    members[0].peer = ",".join(peers.values())
    members[0].home.mkdir()
    return members


def start(members: list[Site], level: int, *options: str) -> None:
    for member in members:
        member.args += options
    with ThreadPoolExecutor(len(members)) as pool:  # None is ready without a majority.
        list(pool.map(Site.start, members))
    for member in members:
        wait_until(lambda: get_level(member) >= level, 60, f"the cluster version is {level}")
        assert get_level(member) == level


def get_level(member: Site) -> int:
    answer = member.rest.ask("GET", "cluster")
    return (answer.json if answer.status == 200 else member.root.get("cluster"))["level"]


def revision_and_hash(member: Site) -> tuple[int, int]:
    revision = int(member.root.post("/v3/kv/range", {"key": "eA=="})["header"]["revision"])
    return revision, member.hash_at(revision)


@pytest.mark.parametrize("name, level, names", CASES, ids=[
    f"{name}-at-{level}-{'+'.join(names)}" for name, level, names in CASES])
def test_replay(name: str, level: int, names: tuple[str, ...], tmp_path: pathlib.Path) -> None:
    release = RELEASES[name]._replace(level=level)  # sample_data leaves out what the version lacks
    make_key(tmp_path)
    with contextlib.ExitStack() as stack:
        members = [stack.enter_context(contextlib.closing(member))
                   for site in names for member in make_cluster(release, site, tmp_path)]
        sites = members[::3]
        start(members, level, *["--hold-level", str(level)] * (release != RELEASES[name]))
        write_data.fill(release, sites)
        before = list(map(revision_and_hash, members))
        for member in members:
            member.kill()
            assert not list(pathlib.Path(member.data).glob("checkpoint*"))
            member.binary = confman_bin()

        start(members, FLOOR, "--hold-level", str(FLOOR))
        for member, (revision, expected) in zip(members, before):
            assert member.hash_at(revision) == expected
        for member in members:
            member.kill()

        start(members, TABLE[-1].level, "--hold-level", "0")
        for member, (revision, expected) in zip(members, before):
            await_upgrade(member)
            assert member.hash_at(revision) == expected
        changes = [line for site in sites for line in changed_answers(release, site)]
        assert not changes, "\n".join(changes)
        write_everywhere(sites)
    print(f"\n| {name} | version {level} | {'+'.join(names)} | {sorted(set(before))} |")
