"""A project in backups, in other regions, and in the rules of single sign-on."""
import contextlib
import shutil

import pytest

from lib import oidc
from lib.backups import confman, save
from lib.events import Events
from lib.issuer import Issuer
from lib.projects import Team, enable_auth
from lib.regions import Federation, eventually
from lib.seal import sealed_node

LIST = "config?prefix=shop/&environment="
WRITE = "PUT", "config/shop/a?environment=prod", dict(value=1)


def test_a_backup_has_the_project_with_its_members_keys_and_guard():
    with sealed_node(args=("--bcrypt-cost", "4")) as node:
        shop = Team(enable_auth(node), "shop")
        before = shop.root.get(shop.path)
        backup = save(node, "backup.snap", "--user", "root:pw")
        node.stop()
        shutil.rmtree(node.data)
        confman("snapshot", "restore", backup, "--data-dir", node.data)
        node.start()
        assert node.rest.get(shop.path, user="root:pw") == before
        shop.rest["prod"].get(LIST + "prod")
        node.rest.expect(403, *WRITE, user="shop-developer:pw")
        node.rest.expect(409, *WRITE, user="shop-approver:pw")


@pytest.mark.check
def test_a_group_of_single_sign_on_can_have_a_projects_role():
    with contextlib.closing(Issuer()) as issuer:
        node = oidc.start(issuer, "--oidc-map", "groups=shoppers:developer@shop")
        with contextlib.closing(node):
            root = node.rest.using(user="root:root")
            made = root.put("projects/shop", dict(review=["prod"]))
            assert made["gains_access"] == [dict(rule="groups=shoppers", role="developer")]
            member = node.rest.using(token=issuer.token(groups=["shoppers"]))
            assert member.get("projects/shop")["role"] == "developer"
            member.set_config("shop/a", 1, "dev")
            member.expect(403, *WRITE)
            user = root.get("projects/shop")["members"][0]["user"]
            assert "issuer" in root.expect(409, "DELETE", "projects/shop/members?user=" + user).text


def join(federation):
    """Returns the regions' REST clients, as root."""
    regions = federation.join()
    enable_auth(regions[0].door)
    regions[0].headers["authorization"] = regions[0].door.rest.using(
        user="root:pw").headers["authorization"]
    for region in regions[1:]:
        region.headers.update(regions[0].headers)
    federation.settle()
    for region in regions[1:]:
        region.cli("auth", "enable")
    return [region.door.rest.using(user="root:pw") for region in regions]


@pytest.mark.check
@pytest.mark.cluster
def test_every_region_derives_the_same_access():
    with Federation(eu=1, us=1) as f:
        eu, us = join(f)
        shop = Team(eu, "shop")
        f.settle()
        owner = us.using(user="shop-owner:pw")
        key = owner.post(shop.path + "/keys", dict(environment="prod", name="us"))["key"]
        owner.delete(shop.path + "/members?user=shop-viewer")
        eu.put("environments/base", dict(parent="default"))
        eu.put("environments/prod", dict(parent="base"))
        us.put("projects/pay", dict(environments=["prod"], owner="shop-viewer"))
        f.settle()
        assert us.get("roles") == eu.get("roles")
        us.get(LIST + "base", token=key)
        us.expect(403, "GET", LIST + "prod", user="shop-viewer:pw")
        us.get("projects/pay", user="shop-viewer:pw")
        us.expect(409, *WRITE, user="shop-approver:pw")
        stream = Events(us.connect().port, "/v1/watch?prefix=pay/&environment=prod",
                        us.using(user="shop-viewer:pw").headers)
        us.delete("projects/pay")
        f.settle()
        assert stream.next()["event"] == "denied"
        stream.close()
        assert us.get("users/shop-viewer")["roles"] == []
        assert us.get("roles") == eu.get("roles")


@pytest.mark.check
@pytest.mark.cluster
def test_a_removed_member_stays_removed_after_a_failover():
    with Federation(eu=1, us=1) as f:
        eu, us = join(f)
        shop = Team(eu, "shop")
        f.settle()
        with f.without(f.regions[0]):
            shop.rest["owner"].delete(shop.path + "/members?user=shop-developer")
            f.regions[1].cli("region", "home", "confman/", "us", "--force", "--user", "root:pw")
            us.post("users/shop-developer?action=password", dict(password="new"))
            us.post(shop.path + "/members", dict(user="shop-viewer", role="approver"),
                    user="shop-owner:pw")
            us.expect(409, *WRITE, user="shop-viewer:pw")
        for region in eu, us:
            eventually(lambda r=region: r.get("users/shop-developer")["roles"] == [])
            assert region.get("users/shop-viewer")["roles"] == ["approver@shop"]
