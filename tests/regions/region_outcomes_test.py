"""A rollout judges the outcomes of all regions."""
import pytest

from lib.node import confman_only
from lib.outcomes import METRIC, Reporter, cells, counted, start_flag_rollout
from lib.regions import Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


@confman_only
def test_the_evidence_of_all_regions_adds_up_and_survives_a_failover() -> None:
    with Federation(("--rollout-step-ms", "20", "--outcome-interval-ms", "50"),
                    eu=1, us=1) as federation:
        eu, us = federation.join()
        home, away = (r.door.rest.using(headers={"x-confman-project": "shop"}) for r in (eu, us))
        eu.do("PUT", "projects/shop", dict(environments=["prod"]))
        away.post("projects/shop/metrics", METRIC)
        rollout = start_flag_rollout(home, "shop.cart", "prod")
        near, far = Reporter(home, "?environment=prod"), Reporter(away, "?environment=prod")
        eventually(far.watches)
        (watch,) = far.watches()
        assert far.send(watch, new=cells(10), control=cells(10)) == 1280
        eventually(lambda: home.get(rollout)["outcomes"][0].get("history"))
        assert near.send(watch, new=cells(5), control=cells(5)) == 640
        eventually(lambda: counted(home, rollout) == counted(away, rollout) == (960, 960))

        eu.door.kill()
        us.cli("region", "failover", "us", "--yes")
        assert counted(away, rollout) == (960, 960)
        far.send(watch, new=cells(50, failed=10), control=cells(50))
        eventually(lambda: away.get(rollout)["state"] == "undone")
        assert counted(away, rollout) == (4160, 4160)
        outcome = away.get(rollout)["outcomes"][0]
        assert outcome["history"][-1]["low"] == outcome["low"] > 0
