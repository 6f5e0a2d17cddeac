"""A server that accepts logins from a mock OpenID Connect issuer."""
import json
import os
import unittest

from lib.issuer import Issuer
from lib.node import Node
from lib.web import curl

JSON = ("-H", "content-type: application/json")


def start(issuer, *more):
    os.environ["no_proxy"] = "127.0.0.1"
    node = Node(args=["--bcrypt-cost", "4", "--oidc-issuer", issuer.url, "--oidc-client-id",
                      "confman", "--oidc-audience", "api://confman", "--oidc-map",
                      "groups=g-dev:dev,groups=g-ops:ops,roles=Admin:root",
                      "--oidc-fetch-gap", "1000", *more])
    node.start()
    for role, prefix in (("dev", "app/"), ("ops", "")):
        ask(node, "PUT", "roles/" + role, {"grants": [
            {"environment": "default", "prefix": prefix, "verbs": ["read", "write"]}]})
    ask(node, "PUT", "users/root", {"roles": ["root"]})
    ask(node, "POST", "users/root?action=password", {"password": "root"})
    curl(node.url + "/v3/auth/enable", body=b"{}")
    return node


def ask(node, method, path, body=None, token=None, status=None, args=()):
    more = ("-H", "authorization: Bearer " + token) if token else ()
    a = curl(node.url + "/v1/" + path, *JSON, "-X", method, *more, *args,
             body=None if body is None else json.dumps(body).encode())
    if status:
        assert a.status == status, (method, path, a)
    return a


class Shared(unittest.TestCase):
    issuer: Issuer
    node: Node

    @classmethod
    def setUpClass(cls):
        cls.issuer = Issuer()
        cls.node = start(cls.issuer)

    @classmethod
    def tearDownClass(cls):
        try:
            cls.node.close()
        finally:
            cls.issuer.close()

    def ask(self, method, path, body=None, token=None, status=200, args=()):
        return ask(self.node, method, path, body, token, status, args)

    def roles(self, token):
        return [r["name"] for r in self.ask("GET", "me", token=token).json["roles"]]

    def metric(self, name):
        return int(self.node.rest.metric(name))
