"""Grants of the CA `internal`, and its certificates."""
import functools
import tempfile
from typing import Any

from lib.pki import Openssl
from model.excuses import Excuse
from model.state import Certificate, State, existing, own_secret
from model.step import Step
from model.world import Caller, Reply, World, expect_equal

GRANTS = ((), ("*.shop.svc",), ("api.shop.svc",), ("shop.svc", "*.shop-eu.svc"))
NAMES = ("api.shop.svc", "api.shop.svc", "a.b.shop.svc", "shop.svc", "*.shop.svc", "myshop.svc",
         "api.shop-eu.svc")


@functools.cache
def signing_request(names: tuple[str, ...]) -> str:
    with tempfile.TemporaryDirectory() as folder:
        return Openssl(folder).request(names[0], *("DNS:" + name for name in names))[0]


def is_granted(name: str, grant: tuple[str, ...]) -> bool:
    return "*" not in name and any(
        name.endswith(one[1:]) if one.startswith("*.") else name == one for one in grant)


def pick_place(d: Any) -> dict[str, str]:
    return dict(project=d.project(), env=d.choice(("dev", "prod")))


def pick_user(d: Any) -> str:
    return d.one([who for who in d.m.users if "--" in who]) if d.chance(0.7) else d.who()


def check_permission(m: State, who: str, project: str, env: str) -> None:
    m.refuse(not any(m.allows(role, "read", "secret", own_secret(project, env))
                     for role in m.roles(who)), "permission")
    m.doubt(m.is_denied(who, own_secret(project, env)), Excuse.DENIED_SECRET)


class AllowNames(Step):
    """Without names, it withdraws the grant."""
    project: str
    env: str
    names: tuple[str, ...]
    weight = 0.3

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return dict(pick_place(d), who=d.choice(("root", d.who())), names=d.choice(GRANTS))

    def model(self, m: State) -> None:
        m.refuse("root" not in m.roles(self.who), "not root")
        m.refuse(not self.names and not m.ca_grants.get((self.project, self.env)), "no grant")
        m.ca_grants[self.project, self.env] = self.names

    def rest(self, c: Caller) -> Reply:
        place = dict(project=self.project, environment=self.env)
        if self.names:
            return c.rest("POST", "pki/internal/grants", dict(place, names=self.names))
        return c.rest("DELETE", "pki/internal/grants", **place)


class IssueCertificate(Step):
    label: str
    project: str
    env: str
    names: tuple[str, ...]
    weight = 0.7

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return dict(pick_place(d), who=pick_user(d), label=f"c{d.number}",
                    names=tuple(sorted({d.choice(NAMES) for _ in range(d.choice((1, 1, 2)))})))

    def model(self, m: State) -> None:
        check_permission(m, self.who, self.project, self.env)
        grant = m.ca_grants.get((self.project, self.env), ())
        m.refuse(not all(is_granted(name, grant) for name in self.names), "outside the grant")
        m.certificates[self.label] = Certificate(self.project, self.env, self.names)

    def rest(self, c: Caller) -> Reply:
        return c.rest("POST", "certificates", dict(csr=signing_request(self.names)),
                      project=self.project, environment=self.env)

    def accepted(self, world: World, reply: Reply) -> None:
        world.serials[self.label] = reply.json["serial"]
        shown = Openssl.run("x509", "-noout", "-ext", "subjectAltName",
                            text=reply.json["certificate"])
        expect_equal("the names in the certificate", shown.splitlines()[1].strip().split(", "),
                     ["DNS:" + name for name in self.names])


class RevokeCertificate(Step):
    label: str
    weight = 0.4

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return dict(who=pick_user(d), label=d.one(d.m.certificates))

    def model(self, m: State) -> None:
        one = existing(m.certificates, self.label)
        check_permission(m, self.who, one.project, one.env)
        m.certificates[self.label] = one._replace(revoked=True)

    def rest(self, c: Caller) -> Reply:
        return c.rest("POST", f"certificates/{c.world.serials[self.label]}/revoke", {})
