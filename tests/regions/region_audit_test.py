"""A search of the audit log covers all regions, or says which one is missing."""
import json

import pytest

from lib.regions import Federation, eventually

pytestmark = pytest.mark.cluster


def test_a_search_covers_all_regions_with_the_callers_permissions() -> None:
    with Federation(["--audit-log", "/dev/stdout"], eu=1, us=1) as federation:
        eu, us = federation.join()
        for line in ("user add root:pw", "user grant-role root root", "user add eve:pw",
                     "project create shop --environments prod",
                     "project member add shop eve --as auditor", "secret put other a=b",
                     "secret put db a=b -e prod --project shop"):
            eu.cli(*line.split())
        for region in eu, us:
            for words in ("other",), ("db", "-e", "prod", "--project", "shop"):
                eventually(lambda: not region.door.cli.run("secret", "get", *words).returncode)
        items, until = [], ""
        while until is not None:
            page = eu.get("audit?text=read+secret&limit=1" + (until and "&until=" + until))
            items += page["items"]
            until = page.get("next_until")
        assert {item["region"] for item in items} == {"eu", "us"}
        assert items == sorted(items, key=lambda item: item["time"], reverse=True)
        assert len(items) == len(us.get("audit?text=read+secret")["items"])
        for query, regions in ("region=us", {"us"}), ("local=true", {"eu"}):
            assert {item["region"] for item in eu.get("audit?" + query)["items"]} == regions
        assert eu.ask("GET", "audit?region=mars").status == 404

        for region in eu, us:   # Each has the users, because it has the later secrets.
            region.cli("auth", "enable")
        search = ("audit", "--project", "shop", "--user", "eve:pw")
        done = eu.door.cli.run(*search)
        assert (done.returncode, done.stderr) == (0, "")
        records = [json.loads(line) for line in done.stdout.splitlines()]
        assert {r["region"] for r in records if r["request"] == "secret_read"} == {"eu", "us"}
        assert {r["project"] for r in records} == {"shop"}
        assert eu.door.cli.expect(1, "audit", "--user", "eve:pw").stdout == ""

        us.door.kill()
        done = eu.door.cli.expect(3, *search)
        assert "region us was not searched" in done.stderr and "secret_read" in done.stdout
