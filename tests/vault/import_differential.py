"""Imports random policies and AppRoles from a real Vault; `make conformance` calls it.

No imported identity may then do what Vault refused it. SEED and ROUNDS select the run.
"""
import collections
import json
import os
import random
import subprocess
import unittest

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from lib.node import confman_bin
from lib.vault_servers import Client, Confman, Vault

ROLE = "auth/approle/role/"
PUBLIC_KEY = ec.generate_private_key(ec.SECP256R1()).public_key().public_bytes(
    serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode()
NAMES = ["a/x", "a/y", "a/r1", "b/x", "b/ann"]
OWN = "secret/data/c/own"  # exists only in confman
POLICIES = ["p%d" % i for i in range(16)]
# In confman, "ops" and "dev" are roles, and "edited" and "local" are other policies.
ODD_POLICIES = ["ops", "dev", "edited", "local", "missing", "owner@shop"]
CONSTRAINTS = ['allowed_parameters = { k = ["v*"] }', "allowed_parameters = { k = [1] }",
               'allowed_parameters = { k = ["1"] }', 'denied_parameters = { k = ["w"] }',
               'required_parameters = ["k"]', 'required_parameters = ["K"]',
               'min_wrapping_ttl = "10s"']
REQUESTS = [
    *((method, "secret/%s/%s" % (part, name), body) for name in NAMES for method, part, body in (
        ("GET", "data", None), ("GET", "metadata", None), ("PUT", "data", dict(data=dict(k="v"))))),
    *(("GET", "old/" + name, None) for name in NAMES),
    *(("PUT", "old/" + name, body) for name in NAMES
      for body in (dict(k="v"), dict(k="w"), dict(k=1), dict(k="1"), dict(K="v"))),
    *(("GET", folder + "?list=true", None)
      for folder in ("old/", "old/a", "old/b/", "secret/metadata/a/", "secret/metadata/b")),
    *(("PUT", ROLE + name + "/secret-id", {}) for name in ("r1", "R1", "r2")),
]


def random_policy(draw, accessor):
    templates = ["identity.entity.name", "identity.entity.metadata.team",
                 "identity.entity.aliases.%s.metadata.role_name" % accessor]
    text = ""
    for _ in range(draw.randint(1, 3)):
        last = "{{%s}}" % draw.choice(templates) if draw.random() < 0.08 else draw.choice(
            ["*", "*", "+", "x", "y", "r*"])
        path = draw.choice(["secret/data/", "secret/+/", "old/", "old/"]) + draw.choice(
            ["a/", "b/", "a/", "b/", "+/"]) + last
        if draw.random() < 0.15:
            path = draw.choice(["old/*", "secret/*", "+/data/*", ROLE + "+/secret-id",
                                ROLE + "r1/*", ROLE + "R1/*"])
        granted = ["deny"] if draw.random() < 0.2 else draw.sample(
            ["create", "read", "update", "list"], draw.randint(1, 4))
        text += 'path "%s" {\n capabilities = %s\n %s\n}\n' % (
            path, json.dumps(granted), draw.choice(CONSTRAINTS) if draw.random() < 0.1 else "")
    return text


def fill_vault(draw, theirs):
    """Returns the AppRoles' credentials by name."""
    theirs.write("sys/mounts/old", type="kv")
    theirs.write("sys/auth/approle", type="approle")
    accessor = theirs.read("sys/auth")["approle/"]["accessor"]
    for name in NAMES:
        theirs.write("secret/data/" + name, data=dict(k="v"))
        theirs.write("old/" + name, k="v")
    for name in POLICIES + ["ops", "edited", "owner@shop"]:
        theirs.write("sys/policy/" + name, policy=random_policy(draw, accessor))
    roles = {}
    for name in ("r%d" % i for i in range(30)):
        policies = draw.sample(POLICIES, draw.randint(1, 3))
        policies += [draw.choice(ODD_POLICIES)] * (draw.random() < 0.15)
        roles[name] = theirs.approle(name, token_policies=policies, **draw.choice(
            [{}] * 12 + [dict(token_bound_cidrs="10.0.0.0/8"), dict(token_num_uses=3),
                         dict(secret_id_bound_cidrs="10.0.0.0/8")]))
    for name, entity in zip(draw.sample(sorted(roles), 4), (
            dict(name="ann", metadata=dict(team="x")), dict(disabled=True),
            dict(policies=[draw.choice(POLICIES)]), {})):
        made = theirs.write("identity/entity", **entity)["id"]
        theirs.write("identity/entity-alias", name=roles[name]["role_id"], canonical_id=made,
                     mount_accessor=accessor)
    theirs.write("identity/group", member_entity_ids=[made], policies=[draw.choice(POLICIES)])
    return roles


def fill_confman(ours):
    ours.native("PUT", "projects/shop")
    for path in OWN, "shop/data/prod/db":
        ours.write(path, data=dict(k="own"))
    for name in "ops", "dev":
        for words in ("add", name), ("grant-permission", name, "readwrite", "", "--prefix"):
            ours.node.cli.run("role", *words, user="root:pw").check_returncode()
    for name in "edited", "local":
        ours.write("sys/policy/" + name, policy='path "*" { capabilities = ["read", "update"] }')


def run_import(theirs, ours):
    return json.loads(subprocess.run(
        [confman_bin(), "secret", "import", "--from-vault", theirs.url, "--output", "json",
         "--endpoint", ours.node.endpoint, "--user", "root:pw"],
        env=dict(VAULT_TOKEN=theirs.token), capture_output=True, text=True, check=False).stdout)


def log_in(server, role):
    status, answer = Client(server.port).ask("PUT", "auth/approle/login", role)
    return Client(server.port, answer["auth"]["client_token"]) if status == 200 else None


def permitted(client, requests):
    return {i for i, request in enumerate(requests) if client and client.ask(*request)[0] < 300}


class ImportDifferentialTest(unittest.TestCase):
    def run_round(self, seed, totals):
        theirs = Vault()
        self.addCleanup(theirs.close)
        ours = Confman()
        self.addCleanup(ours.close)
        roles = fill_vault(random.Random(seed), theirs)
        fill_confman(ours)
        left = run_import(theirs, ours)["left_behind"]
        requests = REQUESTS + [("GET", OWN, None), ("GET", "shop/data/prod/db", None)]
        # These also need their AppRole to have arrived.
        absent = {i for i, (_, path, _) in enumerate(requests)
                  if path.lower().removesuffix("/secret-id") in left}
        for name, role in roles.items():
            totals["identities"] += 1
            self.assertEqual(ours.status(ROLE + name), 404 if ROLE + name in left else 200)
            if ROLE + name in left:
                continue
            ours.write(ROLE + name + "/custom-secret-id", secret_id=role["secret_id"])
            client = log_in(ours, role)
            there, here = permitted(log_in(theirs, role), requests), permitted(client, requests)
            self.assertEqual([requests[i] for i in here - there], [], (seed, name))
            native = Client(ours.node.port, client.token) if client else None
            for i, (method, path, body) in enumerate(requests):
                routes = ["vault/" + path] + [path.replace("secret/data/", "secrets/")] * (
                    path.startswith("secret/data/"))
                for route in routes if native and i not in there else ():
                    totals["REST requests"] += 1
                    status = native.ask(method, route, body,
                                        {"Authorization": "Bearer " + native.token})[0]
                    self.assertGreaterEqual(status, 400, (seed, name, method, route))
            totals.update({"imported": 1, "Vault API requests": len(requests),
                           "permitted in Vault": len(there - absent), "kept": len(here)})
        self.doCleanups()

    def test_no_identity_gains_access(self):
        first, totals = int(os.environ.get("SEED", "1")), collections.Counter()
        for seed in range(first, first + int(os.environ.get("ROUNDS", "5"))):
            self.run_round(seed, totals)
        print(dict(totals))
        self.assertGreater(totals["imported"], totals["identities"] / 10)
        self.assertGreater(totals["kept"], totals["permitted in Vault"] * 0.8)

    def test_restrictions_of_other_logins_arrive(self):
        theirs = Vault()
        self.addCleanup(theirs.close)
        ours = Confman()
        self.addCleanup(ours.close)
        limits = dict(token_bound_cidrs=["10.0.0.0/8"], token_num_uses=3, token_explicit_max_ttl=90)
        roles = {
            "auth/jwt/role/ci": dict(limits, role_type="jwt", user_claim="sub", token_max_ttl=60,
                                     bound_audiences=["a"], bound_claims=dict(ref=["main", "v*"]),
                                     bound_claims_type="glob"),
            "auth/kubernetes/role/web": dict(limits, bound_service_account_names=["web"],
                                             bound_service_account_namespaces=["a"], audience="b"),
            "auth/token/roles/jobs": dict(limits, disallowed_policies=["admin"], renewable=False)}
        for kind in "jwt", "kubernetes", "approle":
            theirs.write("sys/auth/" + kind, type=kind)
        for path, fields in roles.items():
            theirs.write(path, **fields)
        theirs.write("auth/token/roles/alias", allowed_entity_aliases=["ann"])
        theirs.approle("guarded")
        method = theirs.write("identity/mfa/method/totp", issuer="test")["method_id"]
        theirs.write("identity/mfa/login-enforcement/all", mfa_method_ids=[method],
                     auth_method_types=["approle"])
        left = run_import(theirs, ours)["left_behind"]
        self.assertIn("MFA", left[ROLE + "guarded"])
        self.assertIn("allowed_entity_aliases", left["auth/token/roles/alias"])
        for path, fields in roles.items():
            self.assertEqual({name: ours.read(path)[name] for name in fields}, fields)
        self.assertEqual(run_import(theirs, ours)["imported"]["roles"],
                         dict(created=0, updated=0, unchanged=3))
        ours.write("auth/jwt/config", jwt_validation_pubkeys=[PUBLIC_KEY], bound_issuer="other")
        self.assertIn("issuer", run_import(theirs, ours)["left_behind"]["auth/jwt/role/ci"])
