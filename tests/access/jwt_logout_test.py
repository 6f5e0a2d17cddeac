"""A logout revokes one signed token, not the user's other tokens."""
import json

from lib.node import Node, confman_only
from lib.sink_targets import cli
from lib.web import curl


@confman_only
def test_logins_within_one_second_are_independent(tmp_path):
    key = tmp_path / "key"
    key.write_text("k" * 32)
    with Node(args=["--bcrypt-cost", "4",
                    "--auth-token", "jwt,sign-method=HS256,priv-key=%s" % key]) as node:
        cli(node, "user", "add", "root:pw")
        cli(node, "user", "grant-role", "root", "root")
        cli(node, "auth", "enable")

        def login():
            answer = curl(node.url + "/v1/login", "--json", '{"user":"root","password":"pw"}')
            return "-H", "Authorization: Bearer " + json.loads(answer.body)["token"]
        for _ in range(3):
            ended, other = login(), login()
            assert curl(node.url + "/v1/logout", "-X", "POST", *ended).status < 300
            assert [curl(node.url + "/v1/config", *header).status
                    for header in (ended, other, login())] == [401, 200, 200]
