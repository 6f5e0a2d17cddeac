"""An issuer with fixed keys, whose tokens act as keys of shop."""
import json
import time
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ed25519

from lib.issuer import jwk_of

ISSUER = "cluster"
KEY: Any = ed25519.Ed25519PrivateKey.generate()
SETTINGS = dict(url=ISSUER, keys=json.dumps(dict(keys=[jwk_of("one", KEY)])))


def token_for(subject: str) -> str:
    claims = dict(iss=ISSUER, sub=subject, aud="confman/shop", exp=int(time.time()) + 86400)
    return str(jwt.encode(claims, KEY, "EdDSA", headers=dict(kid="one")))
