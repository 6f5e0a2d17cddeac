"""Secrets over REST, gRPC and Vault's API; Vault's transit engine and tokens."""
import collections
import dataclasses
import json

from lib.http_client import b64

from .client import FOUND_OR_NOT, quote
from .run import Family, same, step, view

NAMESPACES = ("secret", "team")
PATHS = ("db", "db/user", "é \"%?&+\\<", "p" * 1024)


@dataclasses.dataclass
class Secret:
    """The newest version."""
    version: int
    data: dict
    state: str = "live"


class Secrets(Family):
    share = 2

    def __init__(self, run):
        super().__init__(run)
        self.secrets = {}       # (namespace, path): Secret
        self.ciphertexts = collections.deque(maxlen=5)
        self.tokens = []

    def subjects(self):
        return [(namespace, path) for namespace in NAMESPACES for path in PATHS]

    def expected(self, namespace, path):
        secret = self.secrets.get((namespace, path))
        return (secret.version, secret.data) if secret and secret.state == "live" else None

    def rest(self, method, namespace, path, body=None, **more):
        return self.client.rest(method, "/v1/secrets/" + quote(path), body, namespace=namespace,
                                **more)

    def vault(self, method, namespace, verb, path, body=None, **more):
        return self.client.vault(method, f"{namespace}/{verb}/{quote(path)}", body, **more)

    @step(8)
    def put(self):
        namespace, path = place = self.pick(self.subjects())
        data = {self.pick("ab"): self.pick(("%d", "é\"\\\n%d", "x" * 9000 + "%d"))
                % self.run.fresh()}
        version = self.secrets[place].version if place in self.secrets else 0
        if self.expected(*place) and self.chance(0.3):
            self.rest("POST", *place, {"data": data}, action="patch")
            data = {**self.secrets[place].data, **data}
        else:
            self.pick((
                lambda: self.rest("PUT", *place, {"data": data}),
                lambda: self.vault("POST", namespace, "data", path,
                                   {"data": data, "options": {"cas": version}}),
                lambda: self.client.own("Secrets", "Set", namespace=namespace, path=path,
                                        data=json.dumps(data), if_version=version),
            ))()
        self.secrets[place] = Secret(version + 1, data)
        self.check(*place)

    @step(4)
    def change_state(self):
        places = [place for place, secret in self.secrets.items() if secret.state != "destroyed"]
        if not places:
            return
        namespace, path = place = self.pick(places)
        secret = self.secrets[place]
        verb = self.pick(("destroy", *["delete" if secret.state == "live" else "undelete"] * 3))
        if self.chance(0.5):
            self.vault("POST", namespace, verb, path, {"versions": [secret.version]})
        elif verb == "delete":
            self.client.own("Secrets", "Delete", namespace=namespace, path=path)
        else:
            self.rest("POST", *place, action=verb, versions=secret.version)
        secret.state = dict(destroy="destroyed", delete="deleted", undelete="live")[verb]
        self.check(*place)

    @step(2)
    def remove(self):
        if not self.secrets:
            return
        namespace, path = place = self.pick(list(self.secrets))
        self.pick((
            lambda: self.rest("DELETE", *place, all="true"),
            lambda: self.vault("DELETE", namespace, "metadata", path),
            lambda: self.client.own("Secrets", "Delete", namespace=namespace, path=path, all=True),
        ))()
        del self.secrets[place]
        self.check(*place)

    @step(1)
    def rotate(self):
        if self.secrets:
            place = self.pick(list(self.secrets))
            self.client.rest("POST", "/v1/secrets", action="rotate", namespace=place[0])
            self.check(*place)

    @step(1)
    def refer(self):
        places = [place for place in self.secrets if self.expected(*place)]
        if places:
            place = self.pick(places)
            field, value = self.pick(list(self.secrets[place].data.items()))
            self.client.rest("PUT", "/v1/config/vault/password",
                             {"value": "${secret:%s/%s#%s}" % (*place, field)})
            sources = self.client.rest("GET", "/spring/vault/default").json["propertySources"]
            same(sources[0]["source"], {"password": value})
            self.client.rest("DELETE", "/v1/config/vault/password")

    @step(2)
    def transit(self):
        self.client.vault("POST", "transit/keys/k" + ("/rotate" if self.ciphertexts else ""), {})
        plaintext = b64(self.random.randbytes(self.pick((1, 16, 5000))))
        answer = self.client.vault("POST", "transit/encrypt/k", {"plaintext": plaintext})
        self.ciphertexts.append((answer.json["data"]["ciphertext"], plaintext))
        ciphertext, plaintext = self.pick(self.ciphertexts)
        answer = self.client.vault("POST", "transit/decrypt/k", {"ciphertext": ciphertext})
        same(answer.json["data"]["plaintext"], plaintext)

    @step(2)
    def token(self):
        if not self.tokens or self.chance(0.5):
            answer = self.client.vault("POST", "auth/token/create", {"policies": ["default"]})
            self.tokens.append(answer.json["auth"]["client_token"])
            return
        token = self.tokens.pop(self.random.randrange(len(self.tokens)))
        self.client.vault("GET", "auth/token/lookup-self", token=token)
        self.client.vault("GET", "secret/data/db", token=token, expect=(403,))
        self.client.vault("POST", "auth/token/revoke", {"token": token})
        self.client.vault("GET", "auth/token/lookup-self", token=token, expect=(403,))

    @view
    def by_rest(self, namespace, path):
        answer = self.rest("GET", namespace, path, expect=FOUND_OR_NOT)
        same((answer.json["version"], answer.json["data"]) if answer.status == 200 else None,
             self.expected(namespace, path))

    @view
    def by_grpc(self, namespace, path):
        answer = self.client.own("Secrets", "Get", "NOT_FOUND", namespace=namespace, path=path)
        same(answer and (answer.version, json.loads(answer.data)), self.expected(namespace, path))

    @view
    def by_vault(self, namespace, path):
        answer = self.vault("GET", namespace, "data", path, expect=FOUND_OR_NOT)
        data = answer.json["data"] if answer.status == 200 else None
        same(data and (data["metadata"]["version"], data["data"]), self.expected(namespace, path))

    @view
    def listed(self, namespace, _):
        if self.chance(0.5):
            names = self.client.own("Secrets", "List", namespace=namespace).names
        else:
            answer = self.vault("LIST", namespace, "metadata", "", expect=FOUND_OR_NOT)
            names = answer.json["data"]["keys"] if answer.status == 200 else []
        same(sorted(names), sorted({"".join(path.partition("/")[:2])
                                    for n, path in self.secrets if n == namespace}))
