"""A failover leaves its trace in the timeline of each region, and in the audit log."""
import pathlib

import pytest

from lib.fleet import QUICK
from lib.regions import Federation, Region, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def told(region: Region) -> list[str]:
    return [c["sentence"] for item in reversed(region.get("timeline?kind=region")["items"])
            for c in item["changes"]]


def test_moves_a_removal_and_a_return(tmp_path: pathlib.Path) -> None:
    log = tmp_path / "audit.log"
    with Federation(args=QUICK, eu=1, us=1) as federation:
        eu, us = federation.regions
        us.door.stop()
        us.door.args += ["--audit-log", str(log)]
        us.door.start()
        us.door.wait_ready()
        federation.join()
        eventually(lambda: all(r.get("regions")["upgraded"] for r in (eu, us)))
        moved = "The home was moved to {}: confman/ from {}".format
        us.cli("region", "home", "confman/", "us", "--force")
        eventually(lambda: told(us) == [moved("us", "eu") + ", by force"])
        eventually(lambda: told(eu) == [moved("us", "eu")])
        eventually(lambda: "moved the home of confman/ from eu to us, by force" in log.read_text())
        us.cli("region", "home", "confman/", "eu")
        eventually(lambda: told(us)[1:] == [moved("eu", "us") + ", handed over"])
        eventually(lambda: told(eu)[1:] == [moved("eu", "us")])
        us.door.kill()
        eu.cli("region", "remove", "us", "--force")
        eventually(lambda: told(eu)[2:] == ["Region us was removed: by force"])
        us.door.start()
        us.door.wait_ready()
        eventually(lambda: told(us)[2:] == ["Region us was removed: by force"])
        us.cli("region", "rejoin")
        for region in eu, us:
            eventually(lambda: told(region)[3:] == ["Region us has returned"])
