"""Writes and reads secrets and transit ciphertexts in the regions of lib.regions."""
import base64
import unittest

from lib.regions import eventually, request

TEXT = base64.b64encode(b"text").decode()


def vault(region, path, method="POST", **body):
    return request(region.vault, method, "/v1/" + path, body or None, {"X-Vault-Token": "any"})


def transit(region, path, **body):
    a = vault(region, "transit/" + path, **body)
    assert a.status < 300, (region.name, path, a)
    return a.json["data"] if a.body else None


def encrypt(region, key):
    return key, transit(region, "encrypt/" + key, plaintext=TEXT)["ciphertext"]


def decrypts(region, key, ciphertext):
    a = vault(region, "transit/decrypt/" + key, ciphertext=ciphertext)
    return a.status == 200 and a.json["data"]["plaintext"] == TEXT


def put(region, path):
    region.do("PUT", "secrets/" + path, dict(data=dict(path=path)))
    return path


def reads(region, path):
    return region.ask("GET", "secrets/" + path).json.get("data") == dict(path=path)


def rotate_all(region):
    region.cli("secret", "rotate")
    region.cli("seal", "rotate")

    def done():
        status = region.get("seal")
        return status["root_keys"] == 1 and not status["rewrap_waiting"]
    eventually(done, "the old keys have left their rings")


def take_home(region):
    eventually(lambda: any(a["kind"] == "home_away" for a in region.get("regions")["alarms"]))
    region.cli("region", "home", "confman/", region.name, "--force")


def unseal(region, shares):
    for share in shares:
        status = region.do("POST", "seal/unseal", dict(share=share)).json
    assert not status["sealed"], status


def new_shares(region, **more):
    return region.do("POST", "seal/init", dict(shares=3, threshold=2, **more)).json["keys"][:2]


class Readable(unittest.TestCase):
    def expect_readable(self, regions, secrets, ciphertexts=()):
        for r in regions:
            for path in secrets:
                eventually(lambda: reads(r, path), "%s reads %s" % (r.name, path))
            for key, text in ciphertexts:
                eventually(lambda: decrypts(r, key, text), "%s decrypts %s" % (r.name, text))
