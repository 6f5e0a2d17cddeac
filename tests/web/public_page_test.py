"""A public key in Chromium, with OpenFeature's and Unleash's own clients."""
import json
import os
import subprocess

from lib.node import Node
from lib.npm import install
from lib.projects import Team, enable_auth

HERE = os.path.dirname(os.path.abspath(__file__))


def test_pages_follow_a_flag() -> None:
    install(HERE, "Playwright and the flag clients")
    with Node(args=("--bcrypt-cost", "4")) as node:
        team = Team(enable_auth(node), "shop")
        server = json.dumps(dict(url=node.url, tokens=team.tokens))
        subprocess.run(["node", "public_key_page.js"], cwd=HERE, timeout=300, check=True,
                       env=dict(os.environ, SERVER=server))
