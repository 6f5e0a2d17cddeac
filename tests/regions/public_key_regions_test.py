"""A public key works, and ends, in every region."""
import pytest

from lib.node import confman_only
from lib.projects import Team, enable_auth
from lib.regions import Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


@confman_only
def test_an_owner_manages_a_public_key_away_from_the_home() -> None:
    with Federation(eu=1, us=1) as federation:
        home, other = (region.door for region in federation.join())
        team = Team(enable_auth(home), "shop")
        team.root.put("flags/shop.cart?environment=dev",
                      dict(enabled=True, metadata=dict(public=True)))
        eventually(lambda: other.rest.ask("GET", "flags/shop.cart?environment=dev").status == 200)
        other.rest.post("/v3/auth/enable", {})
        owner = other.rest.using(user="shop-owner:pw")
        key = owner.post(team.path + "/keys", dict(role="public", environment="dev"))["key"]

        def statuses(path: str, method: str = "POST", token: str = key) -> set:
            return {node.rest.ask(method, path, token=token).status for node in (home, other)}
        eventually(lambda: statuses("/ofrep/v1/evaluate/flags/shop.cart") == {200})
        for token in (key, "cmk" + key[3:]):
            assert statuses("flags/shop.cart?environment=dev", "GET", token) == {401}
        owner.delete(team.path + "/keys?key=public-dev")
        eventually(lambda: statuses("/ofrep/v1/evaluate/flags/shop.cart") == {401})
