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


@confman_only
def test_outcomes_count_once_when_a_cluster_becomes_a_region() -> None:
    with Federation(("--rollout-step-ms", "20", "--outcome-interval-ms", "50"),
                    eu=1, us=1) as federation:
        eu, _ = federation.ready()
        home = eu.door.rest.using(headers={"x-confman-project": "shop"})
        eu.do("PUT", "projects/shop", dict(environments=["prod"]))
        home.post("projects/shop/metrics", METRIC)
        rollout = start_flag_rollout(home, "shop.cart", "prod")
        app = Reporter(home, "?environment=prod")
        eventually(app.watches)
        app.send(*app.watches(), new=cells(10), control=cells(10))
        eventually(lambda: counted(home, rollout) == (640, 640))
        federation.join()
        app.send(*app.watches(), new=cells(1), control=cells(1))
        eventually(lambda: counted(home, rollout) != (640, 640))
        assert counted(home, rollout) == (704, 704)


@confman_only
def test_harm_is_stored_at_once_but_not_again_and_again_while_the_home_is_lost() -> None:
    with Federation(("--rollout-step-ms", "20", "--outcome-interval-ms", "60000"),
                    eu=1, us=1) as federation:
        eu, us = federation.join()
        home, away = (r.door.rest.using(headers={"x-confman-project": "shop"}) for r in (eu, us))
        eu.do("PUT", "projects/shop", dict(environments=["prod", "dev"]))
        home.post("projects/shop/metrics", METRIC)
        prod, dev = (start_flag_rollout(home, "shop.cart", name) for name in ("prod", "dev"))
        in_prod, in_dev = (Reporter(away, "?environment=" + name) for name in ("prod", "dev"))
        eventually(lambda: in_prod.watches() and in_dev.watches())
        eu.door.kill()

        def await_stored(app: Reporter, rollout: str, failed: int, total: int) -> None:
            app.send(*app.watches(), new=cells(100, failed), control=cells(100))
            eventually(lambda: counted(away, rollout) == (total, total))
        await_stored(in_prod, prod, 0, 6400)
        await_stored(in_prod, prod, 50, 12800)
        in_prod.send(*in_prod.watches(), new=cells(1), control=cells(1))
        await_stored(in_dev, dev, 0, 6400)      # Both rollouts take steps meanwhile.
        await_stored(in_dev, dev, 50, 12800)
        assert counted(away, prod) == (12800, 12800)
