"""A stream or lock wait gets nothing once its credential has ended, however that happens."""
import contextlib
import http.client
import pathlib
import ssl
import tempfile
import unittest
import urllib.request

import hvac
import pytest

from lib.clock import fake_clock
from lib.discovery import SECONDS, DiscoveryTest, b64
from lib.mesh_kit import Api, seal_options
from lib.node import Node, confman_only, free_port, wait_until
from lib.protocols import LISTEN_FLAGS

LATE = "too-late"
FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


class StreamExpiry(DiscoveryTest):
    def setUp(self):
        port, folder = free_port(), self.enterContext(tempfile.TemporaryDirectory())
        self.args = (LISTEN_FLAGS["vault"], "127.0.0.1:%d" % port, *seal_options(folder))
        super().setUp()
        self.enable_auth()
        self.must("PUT", "/v1/service-accounts/app", {"roles": ["root"]})
        self.key = self.must("POST", "/v1/service-accounts/app?action=key", {})["key"]
        self.vault = hvac.Client("http://127.0.0.1:%d" % port, token=self.key)
        self.addCleanup(self.vault.adapter.close)

    def open(self, path, token=None):
        headers = {"authorization": "Bearer " + token} if token else {}
        request = urllib.request.Request(self.node.url + path, headers=headers)
        return self.enterContext(urllib.request.urlopen(request, timeout=SECONDS))

    def check(self, token, end_credential):
        streams = [self.open(path, token) for path in (
            "/v1/watch?prefix=a", "/v1/subscribe?prefix=a", "/v1/subscribe?prefix=a&resolve=true")]
        flags = self.must("POST", "/ofrep/v1/evaluate/flags", {"context": {}}, token)
        ticket = self.open(flags["eventStreams"][0]["endpoint"]["requestUri"])
        self.assertTrue(any(b"refetchEvaluation" in line for line in ticket))  # the initial event
        lock = {"name": b64("lock")}
        holder = self.must("POST", "/v3/lock/lock", lock)
        waiter = self.send("POST", "/v3/lock/lock", lock, token)
        keys = {"key": b64("lock/"), "range_end": b64("lock0")}
        wait_until(lambda: len(self.must("POST", "/v3/kv/range", keys)["kvs"]) == 2, SECONDS,
                   "the second contender waits")
        self.must("PUT", "/v1/config/a", {"value": "in-time"})
        for stream in streams:
            self.assertTrue(any(b"in-time" in line for line in stream))
        self.must("PUT", "/v1/flags/early", FLAG)
        self.assertTrue(any(b"refetchEvaluation" in line for line in ticket))

        end_credential()
        wait_until(lambda: self.call("GET", "/v1/config/a", token=token)[0] == 401, SECONDS,
                   "new requests are refused")
        self.must("POST", "/v3/lock/unlock", {"key": holder["key"]})
        self.must("PUT", "/v1/config/a", {"value": LATE})
        self.must("PUT", "/v1/flags/f", FLAG)
        self.assertEqual(waiter.result()[0], 401)
        for stream in streams:
            events = stream.read().decode()
            self.assertIn("event: denied\n", events)
            self.assertNotIn(LATE, events)
        self.assertNotIn(b"refetchEvaluation", ticket.read())

    def rotate_key(self):
        self.must("POST", "/v1/service-accounts/app?action=rotate", {"grace_s": 1})

    def create_token(self):
        return self.vault.auth.token.create(ttl="1h")["auth"]["client_token"]

    def test_an_account_key_expires(self):
        self.check(self.key, self.rotate_key)

    def test_the_key_behind_a_vault_token_expires(self):
        self.check(self.create_token(), self.rotate_key)

    def test_the_parent_of_a_vault_token_is_renewed_for_less_time(self):
        self.vault.token = self.create_token()
        self.check(self.create_token(), lambda: self.vault.auth.token.renew_self(increment="1s"))

    @pytest.mark.check
    def test_a_renewed_token_outlasts_its_first_expiry_and_an_idle_stream_ends(self):
        renewed, expiring = tokens = self.create_token(), self.create_token()
        kept, idle = [self.open("/v1/watch?prefix=a", token) for token in tokens]
        for token, increment in (renewed, "5s"), (renewed, "30m"), (expiring, "6s"):
            self.vault.auth.token.renew(token, increment=increment)
        self.assertIn(b"event: denied\n", idle.read())
        self.must("PUT", "/v1/config/a", {"value": "in-time"})
        self.assertTrue(any(b"in-time" in line for line in kept))

    def test_the_auth_method_of_a_vault_token_is_disabled(self):
        self.must("PUT", "/v1/users/app", {"roles": ["root"]})
        self.vault.write("auth/approle/role/app")
        approle = self.vault.auth.approle
        login = approle.login(approle.read_role_id("app")["data"]["role_id"],
                              approle.generate_secret_id("app")["data"]["secret_id"],
                              use_token=False)
        self.check(login["auth"]["client_token"],
                   lambda: self.vault.sys.disable_auth_method("approle"))


@pytest.mark.check
@confman_only
class MeshCertificateExpiry(unittest.TestCase):
    def test_an_open_connection_gets_nothing_after_its_certificate_has_expired(self):
        node = Node(tls=True)
        self.addCleanup(node.close)
        folder = pathlib.Path(node.folder)
        node.args = seal_options(folder)
        with fake_clock(folder) as set_clock:
            root = Api(node.start())
        root.enable_auth()
        root.post("/v1/mesh/init", domain="test.confman")
        (folder / "token").write_text(root.post("/v1/mesh/admit", service="web")["token"])
        root.post("/v3/auth/user/grant", user="mesh:default/web", role="root")
        Api(node).cli("service", "certificate", "--service", "web", "--once", "--dir",
                      folder / "web", "--join-file", folder / "token", check=True)
        context = ssl.create_default_context(cafile=node.cert)
        context.load_cert_chain(folder / "web/now/identity.pem", folder / "web/now/identity.key")

        def connect(path):
            link = http.client.HTTPSConnection(node.endpoint, context=context, timeout=SECONDS)
            self.addCleanup(link.close)
            link.request("GET", path)
            response = link.getresponse()
            self.assertEqual(response.status, 200)
            return link, response

        _, watch = connect("/v1/watch?prefix=a")
        link, response = connect("/v1/config")
        response.read()
        set_clock(30)
        root.must("PUT", "/v1/config/a", {"value": LATE})
        # The server closes both connections on its next tick.
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            link.request("GET", "/v1/config/a")
            self.assertEqual(link.getresponse().status, 401)
        with contextlib.suppress(ConnectionError, ssl.SSLError, http.client.IncompleteRead):
            for line in watch:
                self.assertNotIn(LATE, line.decode())
