"""What regions do without any option: fencing, the shared failover mode, and doctor's findings."""
import contextlib
import json

import pytest

from lib.etcd_api import pb
from lib.regions import PATIENCE, Federation, Region, eventually, request
from lib.upgrade import at_version_32

pytestmark = pytest.mark.cluster
LAST_SPARE = "Writes stop if one more region is lost"


def home(region: Region) -> str:
    return next(p["home"] for p in region.get("regions")["prefixes"] if p["prefix"] == "confman/")


def writes(region: Region) -> bool:
    return region.ask("PUT", "config/pool", dict(value=region.name)).status < 300


def failover(region: Region) -> dict:
    return region.get("regions")["failover"]


def alarms(region: Region) -> dict:
    return {a["kind"]: a["text"] for a in region.get("regions")["alarms"]}


def findings(region: Region) -> dict:
    return {f["title"]: f for f in region.get("doctor")["findings"]}


@pytest.mark.check
def test_a_home_that_is_cut_off_stops_and_doctor_says_so() -> None:
    with Federation(eu=1, us=1, ap=1) as f:
        eu, us, _ = f.join(fenced=True)
        eu.cli("region", "share", "orders/", "home")
        assert "manual; a home that is cut off stops writing" in us.cli("region", "status")
        with f.without(eu):
            eventually(lambda: "fenced" in alarms(eu) and "home_away" in alarms(us))
            assert eu.ask("PUT", "config/pool", dict(value=1)).json["code"] == "region_fenced"
            assert "home of confman/, orders/, so" in alarms(us)["home_away"]
            report = us.cli("doctor", status=1)
            assert "Writes work" not in report and "confman region failover TO" in report
            assert home(us) == "eu"
            us.cli("region", "failover", "us", "--yes")
            eventually(lambda: writes(us))
            assert LAST_SPARE in findings(us)
        eu.cli("region", "recover")
        eventually(lambda: writes(eu))
        assert eu.get("conflicts?region=*")["items"] == []
        assert LAST_SPARE not in findings(us)


@pytest.mark.check
def test_the_last_region_is_told_how_to_write_again() -> None:
    with Federation(eu=1, us=1, ap=1) as f:
        eu, us, ap = f.join(fenced=True)
        eu.door.kill()
        ap.door.kill()
        refusal = us.cli("region", "failover", "us", "--dry-run", status=1)
        first, second = refusal.split("run there: ")[1].splitlines()[0].split("; ")
        assert second in us.cli(*first.split()[1:], "--yes", status=1)
        us.cli(*second.split()[1:], "--yes")
        assert writes(us)


@pytest.mark.check
def test_automatic_failover_works_more_than_once() -> None:
    with Federation(eu=1, us=1, ap=1) as f:
        eu, us, ap = f.join(fenced=True)
        ap.cli("region", "failover-mode", "automatic", "3")
        assert failover(us) == dict(mode="automatic", seconds=3, fencing=True, shards=[])
        for lost, heir in (eu, us), (us, eu):
            with f.without(lost):
                eventually(lambda: home(ap) == heir.name and writes(ap))
                assert not writes(lost)
                moved = f"The home was moved to {heir.name}: confman/ from {lost.name}"
                for region, sentence in (heir, moved + ", automatically"), (ap, moved):
                    eventually(lambda: sentence in [
                        item["changes"][0]["sentence"]
                        for item in region.get("timeline?kind=region")["items"]])
        gauges = us.door.metrics()
        assert gauges["confman_region_fencing"] == 1
        assert gauges["confman_region_failover_seconds"] == 3
        ap.door.kill()   # its last heartbeat said that it takes over
        eu.cli("region", "failover-mode", "manual")
        eventually(lambda: failover(eu) == dict(mode="manual", fencing=True, shards=[]))


@pytest.mark.check
def test_shards_do_not_count() -> None:
    with Federation(eu=1, us=1, extra=1) as f:
        eu, us, extra = f.join(fenced=True)
        us.cli("region", "mark", "extra", "shard")
        assert "three regions" in us.cli("region", "failover-mode", "automatic", "3")
        assert failover(extra) == dict(mode="automatic", seconds=3, fencing=False, shards=["extra"])
        assert "Automatic failover cannot work" in findings(eu)
        with f.without(eu):
            eventually(lambda: any(r["silent_ms"] > 6000 for r in us.get("regions")["regions"]))
            assert writes(eu) and home(us) == "eu"
        us.cli("region", "mark", "extra", "region")
        assert failover(eu)["fencing"]


@pytest.mark.check
def test_a_shard_gives_no_majority() -> None:
    with Federation(eu=1, extra=1, us=1, ap=1) as f:
        eu, extra, us, ap = f.join(fenced=True)
        eu.cli("region", "mark", "extra", "shard")
        eu.cli("region", "failover-mode", "automatic", "3")
        eu.door.kill()
        eventually(lambda: home(ap) == "us" and writes(ap))
        extra.door.kill()   # two of four clusters are left, but two of three regions
        eventually(lambda: any(r["silent_ms"] > 6000 and r["name"] == "extra"
                               for r in us.get("regions")["regions"]))
        assert writes(us)


@pytest.mark.check
def test_the_migration_records_that_old_regions_are_unfenced() -> None:
    advice, key = "A home region that is cut off keeps writing", b"confman/region-failover"
    with at_version_32():
        f = Federation(eu=1, us=1, ap=1)
    with f:
        eu, us, ap = f.join()
        assert advice not in findings(us)   # it was chosen
        eu.cli("region", "share", "p/", "replicated", "eu", "us")
        eu.door.etcd.delete(key)    # as in regions that release 0.3 set up
        for region in us, ap, eu:
            assert failover(region) == dict(mode="unfenced", fencing=False, shards=[])
            region.door.stop()
            region.door.start().wait_ready()
            if region is ap:    # The home may run 0.4, which would share with all regions.
                assert "name the prefix's regions" in ap.cli("region", "share", "p/", "home",
                                                             "--force", status=1)
        eventually(lambda: us.get("cluster")["migrated"])
        f.settle()
        assert us.door.etcd.get(key) == b"unfenced 0" and not failover(us)["fencing"]
        assert findings(us)[advice]["severity"] == "advice"
        us.cli(*findings(us)[advice]["action"].split("run: confman ")[1].split())
        assert failover(us)["fencing"] and advice not in findings(us)

        for words, cause in ((["failover-mode", "sometimes"], "manual, automatic or unfenced"),
                             (["failover-mode", "manual", "5"], "only for the mode automatic"),
                             (["failover-mode", "automatic", "1"], "3 to 31536000"),
                             (["mark", "us", "shard!"], "shard or region"),
                             (["mark", "mars", "shard"], "region")):
            assert cause in us.cli("region", *words, status=1)
        us.cli("region", "failover-mode", "unfenced", "--dry-run")
        eu.door.etcd.delete(key)
        assert failover(eu) == dict(mode="manual", fencing=True, shards=[])


def test_doctor_reports_conflicts_single_copies_and_a_drained_home() -> None:
    with Federation(eu=1, us=1) as f:
        eu, us = f.join()
        eu.cli("region", "share", "own/", "home", "eu")
        eu.cli("region", "share", "both/", "replicated")
        assert findings(us)["Only region eu holds own/"]["severity"] == "advice"
        eventually(lambda: us.ask("PUT", "keys/both/ready", "v").status < 300)
        with f.without(us):
            eu.do("PUT", "keys/both/k", "a")
            us.do("PUT", "keys/both/k", "b")
        eventually(lambda: "1 conflict between regions" in findings(eu))
        assert "is healthy" not in eu.cli("doctor", status=1)
        eu.cli("region", "drain", "eu", "--force")
        eventually(lambda: not us.get("doctor")["writable"] and not eu.get("doctor")["writable"])


def test_doctor_reports_the_conflicts_of_another_region() -> None:
    title = "1 conflict between regions"
    with Federation(eu=1, us=1) as f:
        eu, us = f.join()
        eu.cli("region", "share", "both/", "replicated")
        eventually(lambda: us.ask("PUT", "keys/both/ready", "v").status < 300)
        eu.sees("both/ready", "v")
        with f.without(us):
            us.do("PUT", "keys/both/k", "lost")
            eu.cli("region", "remove", "us", "--force", "--yes")
            f.proxy.tell("heal")
            eventually(lambda: "removed" in alarms(us))
            us.cli("region", "recover", "--yes")
        assert eu.get("regions")["conflicts"] == 0
        eventually(lambda: title in findings(eu))
        us.cli("region", "discard-all", "us", "--yes")
        eventually(lambda: title not in findings(eu))


def test_refusals_name_the_token_s_region_and_the_leased_key() -> None:
    def vault(region: Region, action: str, **body: str):
        return request(region.vault, "POST", "/v1/auth/token/" + action, json.dumps(body))

    with Federation(eu=1, us=1) as f:
        eu, us = f.join()
        token = vault(eu, "create-orphan").json["auth"]["client_token"]
        for action in "revoke", "revoke-orphan":
            refusal = vault(us, action, token=token)
            assert refusal.status == 400 and "the region eu" in refusal.json["errors"][0]
        assert vault(eu, "lookup", token=token).status == 200
        assert [vault(eu, "revoke", token=token).status for _ in range(2)] == [204, 204]
        assert vault(eu, "lookup", token=token).status == 403

        with contextlib.closing(eu.door.api()) as api:
            lease = api.LeaseGrant(pb.LeaseGrantRequest(TTL=600), timeout=PATIENCE).ID
            api.Put(pb.PutRequest(key=b"jobs/a", value=b"v"), timeout=PATIENCE)
            api.Put(pb.PutRequest(key=b"jobs/b", value=b"v", lease=lease), timeout=PATIENCE)
        assert "jobs/b has one" in eu.cli("region", "share", "jobs/", "home", status=1)
