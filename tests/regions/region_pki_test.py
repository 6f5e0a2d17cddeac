"""Every region issues and revokes by itself, and a revocation outlasts a failover."""
from typing import Any

import pytest

from lib.pki import Openssl
from lib.projects import Team, enable_auth
from lib.regions import Federation, Region, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def test_a_region_that_is_cut_off_and_then_becomes_the_home() -> None:
    with Federation(eu=1, us=1) as regions:
        eu, us = regions.join()
        openssl, root = Openssl(regions.folder), enable_auth(eu.door)
        app = "Bearer " + Team(root, "shop").tokens["prod"]
        eu.headers["authorization"] = "Bearer " + root.login("root")
        regions.settle()
        us.headers["authorization"] = "Bearer " + enable_auth_in(us)
        us.do("PUT", "pki/internal", {})
        us.do("POST", "pki/internal/grants",
              dict(project="shop", environment="prod", names=["*.shop.svc"]))

        def issue(region: Region) -> Any:
            body = dict(csr=openssl.request("api.shop.svc")[0])
            return region.do("POST", "certificates", body, authorization=app).json

        def revoke(region: Region, issued: Any) -> None:
            region.do("POST", "certificates/%s/revoke" % issued["serial"], authorization=app)

        def is_revoked(region: Region, issued: Any) -> bool:
            trust, crl = (region.do("GET", "pki/internal/" + x).text for x in ("trust", "crl"))
            verdict = openssl.verify(issued, trust, crl)
            assert verdict == "OK" or "certificate revoked" in verdict
            return verdict != "OK"

        early, by_eu, by_both, kept = (issue(eu) for _ in range(4))
        revoke(eu, early)
        regions.settle()
        us.cli("region", "drain", "us", "--user", "root:pw")
        drained = issue(us)     # The services of a drained region keep running.
        revoke(us, drained)
        eventually(lambda: is_revoked(eu, drained))
        us.cli("region", "recover", "--user", "root:pw")
        regions.settle()
        with regions.without(eu):
            cut_off = issue(us)
            assert not is_revoked(us, cut_off)
            for region, issued in ((us, cut_off), (eu, by_eu), (eu, by_both), (us, by_both)):
                revoke(region, issued)
            us.cli("region", "home", "confman/", "us", "--force", "--user", "root:pw")
            us.do("PUT", "pki/internal", dict(replace=True))
            late, new = issue(eu), issue(us)
            assert is_revoked(us, early) and is_revoked(us, cut_off)
        for region in (eu, us):
            eventually(lambda r=region: len(r.get("certificates")["certificates"]) == 8)
            assert [is_revoked(region, c) for c in (early, by_eu, by_both, cut_off)] == [True] * 4
            assert [is_revoked(region, c) for c in (kept, late, new)] == [False] * 3
        assert openssl.verify(issue(eu), kept["trust"]) == "OK"
        eu.do("DELETE", "pki/internal?force=true")
        us.do("PUT", "pki/unused", {})
        eu.do("DELETE", "pki/unused")
        eventually(lambda: eu.get("pki")["cas"] == us.get("pki")["cas"] == [])


def enable_auth_in(region: Region) -> str:
    """Each region turns authentication on by itself. Returns a token of root."""
    region.door.rest.post("/v3/auth/enable", {})
    return region.door.rest.login("root")
