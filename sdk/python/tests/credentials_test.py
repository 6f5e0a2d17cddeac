"""When tokens and certificates are read again."""
import base64
import json
import os
import subprocess
from unittest import mock

import confman
from confman._credentials import Certificates, TokenCache

from scripted import SECONDS, WELCOME, Case, view


def jwt(expires_at):
    claims = base64.urlsafe_b64encode(json.dumps({"exp": expires_at}).encode())
    return f"e30.{claims.decode().rstrip('=')}.x"


class LoginTest(Case):
    def test_a_login_does_not_switch_tls_off(self):
        folder = self.folder()
        (folder / "confman").mkdir()
        (folder / "confman/logins.json").write_text(json.dumps({"logins": [dict(
            context="", addresses=[self.endpoint], endpoint=self.endpoint, token="mine", cacert="",
            cert="", key="", insecure_skip_tls_verify=False)]}))
        with mock.patch.dict(os.environ, XDG_CONFIG_HOME=str(folder)), confman.Client(
                project="shop", insecure_skip_tls_verify=True) as client:
            self.assertEqual(client._transport.credentials.authorization(), "Bearer mine")
            self.assertTrue(client._transport.preferred.tls)

    def test_messages_do_not_guess_the_environment_of_a_token(self):
        claims = base64.urlsafe_b64encode(b'{"iss":"a","sub":"b"}').decode()
        with confman.Client(token=f"e30.{claims}.x") as client:
            self.assertEqual(client._session.environment, "of the token")


class TokenTest(Case):
    def schedule(self, *steps):
        """A step is a time, the source's answer or None if it is not asked, and the result."""
        source = mock.Mock()
        tokens = TokenCache(source)
        clock = self.enterContext(mock.patch("confman._credentials.time")).time
        for clock.return_value, answer, wanted in steps:
            source.reset_mock()
            source.side_effect = [answer]
            self.assertEqual((tokens.get(), source.called), (wanted, answer is not None))
        return tokens, clock, source

    def test_jwt_is_renewed_at_half_of_its_life(self):
        old, new = jwt(1000), jwt(2000)
        tokens, clock, source = self.schedule(
            (0, old, old), (499, None, old), (500, old, old), (501, None, old),
            (510, OSError(), old), (520, new, new), (1259, None, new))
        clock.return_value, source.side_effect = 2000, OSError("hunter2")
        with self.assertRaisesRegex(confman.UnavailableError, "failed with OSError$"):
            tokens.get()

    def test_other_token_is_renewed_after_a_minute(self):
        self.schedule((0, "a\n", "a"), (59, None, "a"), (60, "a", "a"), (119, None, "a"),
                      (120, "", "a"), (130, "b", "b"))

    def test_request_is_repeated_after_a_401_if_the_token_differs(self):
        def check(handler):
            seen.append(handler.headers["Authorization"][7:])
            self.server.post_status = 200 if seen[-1] == "b" else 401
        seen, self.server.on_post = [], check
        client = self.enterContext(confman.Client(token=mock.Mock(side_effect="aab")))
        with self.assertRaises(confman.AuthError):
            client.delete("k")
        client.delete("k")
        self.assertEqual(seen, ["a", "a", "b"])

    def test_subscription_moves_to_a_new_token_unnoticed(self):
        self.enterContext(mock.patch("confman._credentials._OPAQUE_TOKEN_S", 0))
        source, seen = mock.Mock(return_value="a"), []
        client = self.enterContext(confman.Client(token=source))
        self.serve([WELCOME, view(1, n=1)])
        client.config("app/", dict, on_change=seen.append, on_error=self.errors.put)
        source.return_value = "b"
        self.assertEqual([headers["Authorization"] for _, headers in self.requests(2)],
                         ["Bearer a", "Bearer b"])
        self.assertTrue(self.server.ended.empty())
        self.serve([WELCOME, view(2, n=1)])
        self.assertEqual(self.server.ended.get(timeout=SECONDS)["Authorization"], "Bearer a")
        self.assertEqual(self.posts(2), [{"type": "ack", "revision": r} for r in (1, 2)])
        self.assertEqual((seen, self.errors.qsize()), ([{"n": 1}], 0))

    def test_token_file_as_editors_save_it(self):
        path = self.folder() / "token"
        for encoding in "utf-8", "utf-8-sig":
            path.write_text("cmk_shop--prod_1_x\r\n", encoding)
            client = confman.Client(token_file=path)
            self.assertEqual((client._transport.credentials.authorization(), client.environment),
                             ("Bearer cmk_shop--prod_1_x", "key:shop--prod"))
        path.write_text("cmk_shop--prod_1_x", "utf-16")
        with self.assertRaisesRegex(confman.AuthError, "token file .* is not UTF-8"):
            confman.Client(token_file=path)._transport.credentials.authorization()

    def test_conflicting_credentials(self):
        os.environ.update(CONFMAN_TOKEN="a", CONFMAN_TOKEN_FILE="b")
        for options in {}, dict(token="a", token_file="b"), dict(user="a:b", token_file="b"):
            with self.assertRaisesRegex(ValueError, "set only one"):
                confman.Client(**options)
        self.assertEqual(confman.Client(token="c")._transport.credentials.authorization(),
                         "Bearer c")

    def test_mismatched_certificate_keeps_the_previous_pair(self):
        folder = self.folder()
        for name in "old", "new":
            subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj",
                            "/CN=test", "-keyout", name + ".key", "-out", name + ".crt"],
                           cwd=folder, check=True, capture_output=True)
        certificates = Certificates(None, folder / "old.crt", folder / "old.key", True)
        first = certificates.context()
        (folder / "new.crt").replace(folder / "old.crt")
        self.assertIs(certificates.context(), first)
        (folder / "new.key").replace(folder / "old.key")
        self.assertIsNot(renewed := certificates.context(), first)
        self.assertIs(certificates.context(), renewed)
