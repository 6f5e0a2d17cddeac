"""A project's own environment works, and ends, in every region."""
import pytest

from lib.node import confman_only
from lib.projects import Team, enable_auth
from lib.regions import Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


@confman_only
def test_a_preview_is_removed_and_expires_in_every_region() -> None:
    with Federation(eu=1, us=1) as federation:
        home, other = (region.door for region in federation.join())
        team = Team(enable_auth(home), "shop")
        team.root.set_config("shop/workers", 4, "staging")
        eventually(lambda: other.rest.ask("GET", "config/shop/workers?environment=staging").status
                   == 200)
        other.rest.post("/v3/auth/enable", {})
        developer = other.rest.using(user="shop-developer:pw",
                                     headers={"x-confman-project": "shop"})
        path, preview = team.path + "/environments", dict(name="pr-1", parent="staging")

        def statuses(key: str) -> set:
            return {node.rest.ask("GET", "document", token=key).status for node in (home, other)}
        for end in (lambda: developer.delete(path + "?name=pr-1"),
                    lambda: developer.post(path, dict(preview, ttl_s=1))):
            developer.post(path, dict(preview, ttl_s=3600))
            developer.set_config("shop/url", "preview", "pr-1")
            key = developer.post(team.path + "/keys", dict(environment="pr-1"))["key"]
            eventually(lambda: statuses(key) == {200})
            for node in home, other:
                app = node.rest.using(token=key)
                assert app.get("document") == dict(url="preview", workers=4)
                app.register("shop", port=1)
            end()
            eventually(lambda: statuses(key) == {401})
            eventually(lambda: "pr-1" not in developer.expect(200, "GET", path).text)
