"""Random roles and names beside the real Vault: confman never issues what Vault refuses, what both
issue is the same, and confman refuses more only for the reasons that the manual lists.

`make conformance` runs it. PKI_SEED and PKI_ROLES choose other cases."""
import collections
import ipaddress
import os
import random
import re

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from lib.vault_servers import VAULT, Client, Confman, Vault

SEED, ROLES = int(os.environ.get("PKI_SEED", "1")), int(os.environ.get("PKI_ROLES", "200"))
REQUESTS_PER_ROLE = 15
HOUR = 3600
FLAGS = ("allow_bare_domains", "allow_subdomains", "allow_glob_domains", "allow_localhost",
         "allow_wildcard_certificates", "enforce_hostnames", "allow_ip_sans", "require_cn",
         "server_flag", "client_flag", "code_signing_flag", "email_protection_flag",
         "use_csr_common_name", "use_csr_sans", "basic_constraints_valid_for_non_ca")
DOMAINS = ("example.com", "shop.example.com", "Example.COM", "*.example.com", "a*.example.com",
           "*.*.svc", "svc", "*", "*example.com", ".example.com", "example.com.", "localhost",
           "xn--bcher-kva.example", "*@example.com", "bob@example.com", "Jo Doe", "10.0.0.1",
           "*.SVC")
LISTS = {
    "allowed_domains": DOMAINS,
    "allowed_uri_sans": ("spiffe://shop/*", "spiffe://*", "*", "urn:shop:a", "https://*.com/a"),
    "key_usage": ("DigitalSignature", "keyencipherment", "ContentCommitment", "DataEncipherment"),
    "ext_key_usage": ("ServerAuth", "clientauth", "CodeSigning", "TimeStamping", "IPSECUser"),
    "ou": ("web", "Zoë"), "organization": ("Shop, Inc.",), "country": ("DE", "FR"),
    "locality": ("Bonn",), "province": ("NRW",), "street_address": ("1 Way",),
    "postal_code": ("53111",),
}
USUAL_PREFIXES = ("", "", "a.", "a.", "b.a.", "*.", "*.a.", "A.", "bob@", "bob@a.")
ODD_PREFIXES = ("a", ".", "a..", "a*.", "*a*.", "a.*.", "*.*.", "-a.", "a-.", "a_b.", "a b.", "ü.",
                "xn--a.", "xn--.", "xn--bcher-kva.", "ab--c.", "1.", "bank.com\0.", "@", "a@b@",
                "bob@*.", "*@", "Bob+x@", "x" * 63 + ".", "x" * 64 + ".", "abcdefg." * 31,
                "xn--9.", "xn--99999a.", "xn--bcher-kv.", "xn---a.", "xn--fiqs8s.")
IPS = ("10.0.0.1", "127.0.0.1", "fd00::1", "::ffff:10.0.0.1", "FD00:0::2")
URIS = ("spiffe://shop/a", "spiffe://shop/a/b", "spiffe://shopping/a", "SPIFFE://shop/a",
        "spiffe://shop/../a", "spiffe://shop", "urn:shop:a", "https://a.com/a", "https://a.com:8/a",
        "https://b/.com/a", "https://u@a.com/a", "spiffe://shop/a?", "spiffe://shop/%zz", "a")
# The errors for requests that Vault grants. The manual lists each.
STRICTER = ("is malformed", "is too long", "is not in the CSR", "has no name", "without NUL")


def random_role(rng: random.Random) -> dict:
    role: dict = {flag: rng.random() < 0.75 for flag in FLAGS if rng.random() < 0.9}
    for field, items in LISTS.items():
        if rng.random() < (0.9 if field.startswith("allowed") else 0.2):
            role[field] = rng.sample(items, rng.randint(1, min(4, len(items))))
    role["allow_any_name"] = rng.random() < 0.15
    role["key_type"], role["key_bits"] = rng.choice(
        [("ec", 0)] * 6 + [("any", 0)] * 4 + [("ec", 384)]
        + [("ed25519", 0), ("rsa", 0), ("rsa", 3072)])
    role.update(ttl=rng.choice(["1h", 7200]), max_ttl=rng.choice([0, "2h", "5h"]),
                not_before_duration=rng.choice(["30s", 0, "10s"]))
    return role


def random_name(rng: random.Random, role: dict) -> str:
    """Mostly a name that is close to one of the role's."""
    own = role.get("allowed_domains")
    name = rng.choice(own if own and rng.random() < 0.9 else DOMAINS + ("localdomain",))
    if rng.random() < 0.9:
        name = name.replace("*", rng.choice(["a", "a.b"]))
    name = rng.choice(USUAL_PREFIXES if rng.random() < 0.85 else ODD_PREFIXES) + name
    return rng.choice([name] * 20 + [name.upper(), name.lower(), name + ".", name + ".org"])


def random_names(rng: random.Random, role: dict) -> dict:
    def some(items: tuple) -> list:
        return [rng.choice(items)] if rng.random() < 0.15 else []
    return {"common_name": random_name(rng, role) if rng.random() < 0.9 else "",
            "alt_names": [random_name(rng, role) for _ in range(rng.choice([0, 0, 0, 0, 1, 1, 2]))],
            "ip_sans": some(IPS), "uri_sans": some(URIS)}


def make_csr(key, names: dict) -> str:
    # The constructors would refuse the malformed names.
    alternatives = [
        *((x509.RFC822Name._init_without_validation(name) if "@" in name
           else x509.DNSName._init_without_validation(name))
          for name in names["alt_names"]),
        *(x509.IPAddress(ipaddress.ip_address(ip)) for ip in names["ip_sans"]),
        *map(x509.UniformResourceIdentifier._init_without_validation, names["uri_sans"])]
    common = names["common_name"]
    builder = x509.CertificateSigningRequestBuilder().subject_name(
        x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common)] if common else []))
    if alternatives:
        builder = builder.add_extension(x509.SubjectAlternativeName(alternatives), False)
    builder = builder.add_extension(x509.BasicConstraints(True, None), True)
    digest = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(key, digest).public_bytes(serialization.Encoding.PEM).decode()


def random_request(rng: random.Random, role: dict, keys: dict) -> tuple[str, dict]:
    names = random_names(rng, role)
    body: dict = {"exclude_cn_from_sans": rng.random() < 0.2,
                  "ttl": rng.choice([0] * 6 + [60] * 6 + [2 * HOUR, 3 * HOUR, 720 * HOUR])}
    if role["key_type"] != "ec" or rng.random() < 0.5:
        fitting = keys.get(role["key_type"], keys["ec"])
        body["csr"] = make_csr(rng.choice([fitting] * 24 + list(keys.values())), names)
        names = rng.choice([names, names, names, {}, random_names(rng, role)])
    body.update({field: value if isinstance(value, str) else ",".join(value)
                 for field, value in names.items() if value})
    return "sign" if "csr" in body else "issue", body


def contents(pem: str) -> dict:
    """What a certificate permits. The case of a DNS name and the order of names mean nothing."""
    cert = x509.load_pem_x509_certificate(pem.encode())
    found: dict = {"subject": sorted((a.oid.dotted_string, a.value) for a in cert.subject),
                   "seconds": round((cert.not_valid_after - cert.not_valid_before).seconds, -1)}
    for extension in cert.extensions:
        value = extension.value
        if isinstance(value, x509.SubjectAlternativeName):
            found["names"] = extension.critical, {
                (type(n), n.value.lower() if isinstance(n, x509.DNSName) else n.value)
                for n in value}
        elif isinstance(value, x509.ExtendedKeyUsage):
            found["purposes"] = set(value)
        elif isinstance(value, (x509.KeyUsage, x509.BasicConstraints)):
            found[type(value)] = extension.critical, value
    return found


@pytest.fixture(name="servers")
def start_servers():
    if not os.path.exists(VAULT):
        pytest.skip("there is no Vault; run tools/clients.sh")
    started: list[Client] = []
    try:
        for kind in (Vault, Confman):
            started.append(kind())
            started[-1].write("sys/mounts/pki", type="pki")
            started[-1].write("pki/root/generate/internal", common_name="root", key_type="ec",
                              ttl="700h")
        yield started
    finally:
        for server in started:
            server.close()


def test_confman_never_issues_what_vault_refuses(servers):
    rng = random.Random(SEED)
    keys = {"ec": ec.generate_private_key(ec.SECP256R1()),
            "p384": ec.generate_private_key(ec.SECP384R1()),
            "rsa": rsa.generate_private_key(65537, 2048),
            "ed25519": ed25519.Ed25519PrivateKey.generate()}
    outcomes: collections.Counter = collections.Counter()
    wrong = []
    for _ in range(ROLES):
        role = random_role(rng)
        for server in servers:
            server.write("pki/roles/r", **role)
        assert servers[1].read("pki/roles/r") == servers[0].read("pki/roles/r"), role
        for _ in range(REQUESTS_PER_ROLE):
            verb, body = random_request(rng, role, keys)
            theirs, ours = (s.ask("PUT", f"pki/{verb}/r", body)[1] for s in servers)
            outcome = judge(theirs, ours)
            outcomes[outcome] += 1
            if outcome not in ("both issue", "both refuse", *STRICTER):
                wrong.append((outcome, role, body))
    print(f"seed {SEED}:", dict(outcomes))
    assert not wrong, f"seed {SEED}: {len(wrong)} differences, first {wrong[0]}"
    assert min(outcomes["both issue"], outcomes["both refuse"]) > ROLES * REQUESTS_PER_ROLE / 10


def judge(theirs: dict, ours: dict) -> str:
    if "errors" in theirs:
        return "both refuse" if "errors" in ours else f"only Vault refuses: {theirs['errors']}"
    if "errors" in ours:
        known = re.search("|".join(STRICTER), ours["errors"][0])
        return known[0] if known else f"only confman refuses: {ours['errors']}"
    a, b = (contents(answer["data"]["certificate"]) for answer in (theirs, ours))
    return "both issue" if a == b else f"Vault issues {a}, confman {b}"
