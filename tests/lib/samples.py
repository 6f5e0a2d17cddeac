"""A server with objects of every kind. Their names are those of the examples in the OpenAPI
document."""
import os

from lib.routes import CSR
from lib.seal import sealed_node

FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="off")
NAMES = ("old", "a", "b", "c")


def requests():
    yield "PUT", "environments/prod", dict(parent="default")
    for name in ("developer", *NAMES):
        yield "PUT", "roles/" + name, dict(grants=[dict(environment="prod", verbs=["read"])])
    for name in ("ann", 'quote%22,%5B"', *NAMES):
        yield "PUT", "users/" + name, dict(roles=["developer"])
    for query in ("", "?environment=prod"):
        for value in (10, 20, 25):
            yield "PUT", "config/shop/timeout" + query, dict(value=value)
        for name in NAMES:
            yield "PUT", "config/shop/" + name + query, dict(value=[{"a": '"],\\'}])
        for name in ("new-checkout", *NAMES):
            yield "PUT", "flags/" + name + query, FLAG
        for name in ("testers", *NAMES):
            yield "POST", "txn" + query, [dict(op="update", kind="segment", key=name, users=["a"])]
    yield "PUT", "schemas/shop/timeout", dict(type="integer")
    yield "PUT", "guards/billing/", dict(approvals=1)
    yield "PUT", "keys/jobs/leader", "worker-1"
    yield "PUT", "service-accounts/ci", dict(roles=[])
    yield "POST", "service-accounts/ci?action=key", {}
    yield "PUT", "secrets/db/password", dict(data=dict(password="x"))
    yield "PUT", "secrets/db/old", dict(data=dict(password="x"))
    yield "PUT", "projects/store", dict(environments=["prod"])
    yield "POST", "projects/store/members", dict(user="ann", role="viewer")
    yield "POST", "projects/store/keys", dict(role="ci")
    yield "PUT", "projects/ledger", dict(environments=["prod"])
    yield "PUT", "config/store/currency?environment=prod", dict(value="EUR")
    yield "PUT", "pki/internal", {}
    yield "POST", "pki/internal/grants", dict(project="store", environment="prod",
                                              names=["*.shop.svc"])
    yield "POST", "mesh/init", {}
    for i, name in enumerate(NAMES, 1):
        yield "PUT", "environments/" + name, {}
        yield "PUT", "projects/" + name, dict(environments=["prod"])
        yield "PUT", "pki/ca-" + name, {}
        yield "POST", "certificates?project=store&environment=prod", dict(csr=CSR)
        yield "PUT", "schemas/shop/" + name, {}
        yield "PUT", "guards/%s/" % name, {}
        yield "PUT", "keys/jobs/" + name, name
        yield "PUT", "secrets/" + name, dict(data=dict(password="x"))
        yield "PUT", "service-accounts/" + name, dict(roles=[])
        yield "PUT", "quotas/prefix/" + name, dict(max_keys=100000)
        yield "PUT", "quotas/user/" + name, dict(rate=100000)
        yield "POST", "drafts", dict(changes=[dict(key="drafted/" + name, value=1)])
        yield "POST", "register", dict(service="web", id="web-%d" % i, port=i, ttl_s=86400)
        yield "POST", "register", dict(service=name, port=80, ttl_s=0)
        yield "POST", "import?format=json&prefix=bulk/%s/" % name, dict.fromkeys(range(130), 1)
        yield "PUT", "flags/rolled-" + name, FLAG
        change = dict(kind="flag", key="rolled-" + name, value=dict(FLAG, defaultVariant="on"))
        yield "POST", "rollouts", dict(changes=[change], gates=[dict(person=2)], bake_s=86400)


def sample_node():
    node = sealed_node()
    node.args += ["--audit-log", os.path.join(node.folder, "audit.log")]
    return node


def add_samples(node):
    for method, path, body in requests():
        node.rest.must(method, path, body)
