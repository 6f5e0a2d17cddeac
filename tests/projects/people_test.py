"""Keys that have expired, members who leave, and auditors."""
from lib.node import wait_until
from lib.projects import ProjectTest, Team


class ExpiredKeys(ProjectTest):
    def names(self, team):
        return {key["name"] for key in team.rest["owner"].get(team.path)["keys"]}

    def wait_for_expiry(self, key):
        wait_until(lambda: self.root.ask("GET", "projects", token=key["key"]).status == 401,
                   30, "the key expires")

    def test_they_make_room_in_a_full_project(self):
        team = Team(self.root, "full")
        owner, keys = team.rest["owner"], team.path + "/keys"
        short = owner.post(keys, dict(environment="dev", name="short", ttl_s=1))
        for i in range(100 - len(self.names(team))):
            owner.post(keys, dict(environment="dev", name="k%d" % i, ttl_s=3600))
        self.wait_for_expiry(short)
        before = self.names(team)
        owner.post(keys, dict(environment="dev", name="next"))
        self.assertEqual(self.names(team), before - {"short"} | {"next"})
        self.root.expect(404, "GET", "users/" + short["user"])
        self.assertIn("at most 100 keys", self.refused(
            409, "project_conflict", owner, "POST", keys, dict(environment="dev", name="more")))

    def test_the_name_can_be_used_again_for_the_same_job(self):
        owner, keys = self.shop.rest["owner"], "projects/shop/keys"
        self.wait_for_expiry(owner.post(keys, dict(environment="dev", name="job", ttl_s=1)))
        owner.expect(409, "POST", keys, dict(environment="prod", name="job"))
        again = owner.post(keys, dict(environment="dev", name="job"))
        self.root.get("projects", token=again["key"])
