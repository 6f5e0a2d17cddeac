"""Builds releases from the history, and has each write its files in tests/compat/data.

    tests/py tests/compat/write_data.py 0.4

Run it for a new release. Keys, salts and times are random, so each run gives other files."""
import argparse
import contextlib
import datetime
import json
import os
import pathlib
import signal
import subprocess
import tempfile
import time
from typing import Any

from compat import sample_data, stored
from compat.stored import ROOT_USER, Site
from lib.clock import fake_clock
from lib.node import ROOT, wait_until
from lib.release import RELEASES, Release
from lib.seal import make_key

QUIET_SECONDS = 3
# Fields that differ between two answers, are text for people, or only frame Vault's answers.
UNSTABLE = {"header", "client_token", "accessor", "TTL", "checked_ms", "detail", "title",
            "request_id", "mount_type", "cluster_id"}
# Beside the first field, these tell the store's revision, which a migration or a restore raises.
STORE_REVISIONS = {"items": {"revision", "compact_revision"}, "propertySources": {"version"},
                   "segments": {"revision"}}
# The servers' clocks are set back to this day, so that no machine gets data from its future.
WRITTEN = datetime.date(2025, 1, 1)


def without_unstable(value: Any) -> Any:
    if isinstance(value, dict):
        left_out = UNSTABLE.union(*(names for k, names in STORE_REVISIONS.items() if k in value))
        return {k: without_unstable(v) for k, v in value.items() if k not in left_out}
    return list(map(without_unstable, value)) if isinstance(value, list) else value


def record(site: Site, request: sample_data.Request) -> dict[str, Any]:
    answer = site.ask(request)
    assert answer.status < 500, (request, answer)
    return {**request, "status": answer.status, "answer": without_unstable(answer.parsed)}


def fill(release: Release, sites: list[Site]) -> None:
    home, has_regions = sites[0], len(sites) > 1
    for site in sites:
        for line in "role add root", "user add " + ROOT_USER, "user grant-role root root":
            site.run(*line.split())
        site.run("auth", "enable")
    for site in sites * has_regions:
        home.run("region", "add", site.name, "--peer", site.peer, user=ROOT_USER)
    requests = sample_data.write_shared(release, home)
    requests += sample_data.write_by_old_rules(release, home)
    if has_regions:
        requests += sample_data.write_in_regions(release, sites)
    local = [sample_data.write_local(release, site) for site in sites]
    for site in sites:
        await_quiet(site)
    for site, own in zip(sites, local):
        answers = [record(site, request) for request in requests + own]
        (site.home / "answers.json").write_text(json.dumps(answers, indent=1), encoding="utf-8")


def await_quiet(site: Site) -> int:
    """Returns the index of the last entry, once the server has done its background writes."""
    last = None
    while (index := int(site.root.post("/v3/maintenance/status", {})["raftIndex"])) != last:
        last = index
        time.sleep(QUIET_SECONDS)
    return index


def copy_directory(site: Site, form: str) -> pathlib.Path:
    subprocess.run(["cp", "--archive", "--sparse=always", site.data, site.home / form], check=True)
    (site.home / form / "location").unlink(missing_ok=True)     # This confirms the move.
    return site.home / form


def save_killed_and_backup(site: Site) -> dict[str, Any]:
    """The files of a halted process are what SIGKILL would leave. Only a backup tells their digest,
    and it comes second, because saving one writes a checkpoint."""
    token = site.rest.login(*ROOT_USER.split(":"))   # A login is an entry of the log.
    index = await_quiet(site)
    site.process.send_signal(signal.SIGSTOP)
    os.waitpid(site.process.pid, os.WUNTRACED)
    killed = copy_directory(site, "killed")
    site.process.send_signal(signal.SIGCONT)
    assert not list(killed.glob("checkpoint*"))
    site.run("snapshot", "save", site.home / "backup", "--token", token)
    status = site.status_of(site.home / "backup")
    assert status["index"] == index, "the server wrote something by itself; run this again"
    return status


def save_forms(sites: list[Site]) -> dict[str, Any]:
    hashes = {}
    for site in sites:
        status = save_killed_and_backup(site)
        hashes[site.name] = {"revision": status["revision"], "killed": status, "backup": status,
                             "hash": site.hash_at(status["revision"])}
    for site in sites:
        assert site.stop() == 0
        stopped = copy_directory(site, "stopped")
        hashes[site.name]["stopped"] = site.status_of(max(stopped.glob("checkpoint-*")))
    return hashes


def write_sites(release: Release, names: tuple[str, ...], top: pathlib.Path) -> dict[str, Any]:
    with stored.reserved(release, names), contextlib.ExitStack() as stack:
        clock = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(fake_clock(clock))((WRITTEN - datetime.date.today()).days)
        sites = [stack.enter_context(Site(release, name, top, release.binary())) for name in names]
        for site in sites:
            site.home.mkdir()
            wait_until(lambda: site.rest.get("cluster")["level"] == release.level, 60,
                       "the cluster version has risen")
        fill(release, sites)
        hashes = save_forms(sites)
    return hashes


def check_has_no_paths(top: pathlib.Path) -> None:
    words = [ROOT, tempfile.gettempdir() + "/"]
    found = subprocess.run(["grep", "-rlaF", *(f"-e{word}" for word in words), top],
                           capture_output=True, text=True).stdout
    assert not found, f"these files have one of {words}:\n{found}"


def write_release(release: Release) -> None:
    with tempfile.TemporaryDirectory(prefix="confman-data-") as folder:
        top, hashes = pathlib.Path(folder), {}
        make_key(top)
        for names in stored.deployments(release):
            hashes.update(write_sites(release, names, top))
        check_has_no_paths(top)
        subprocess.run(["tar", "--create", "--xz", "--format=gnu", "--sparse",
                        "--hole-detection=raw", "--sort=name", "--mtime=@0", "--owner=0",
                        "--group=0", "--numeric-owner", "--file",
                        stored.FOLDER / (release.name + ".tar.xz"), *sorted(os.listdir(top))],
                       cwd=top, check=True)
    (stored.FOLDER / (release.name + ".json")).write_text(json.dumps(hashes, indent=2) + "\n",
                                                          encoding="utf-8")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("release", nargs="+", choices=RELEASES)
    for name in parser.parse_args().release:
        write_release(RELEASES[name])
