"""An update keeps the fields that it does not name, and one that is refused changes nothing."""
from lib.command import CommandTest


class PartialUpdates(CommandTest):
    def account(self):
        account = self.http("GET", "/v1/service-accounts/ci").json
        return account["roles"], account["disabled"]

    def test_service_account_set_changes_only_what_it_names(self):
        self.cli("role", "add", "a")
        self.cli("role", "add", "b")
        for options, expected in (((), ([], False)),
                                  (("--roles", "a,b"), (["a", "b"], False)),
                                  (("--disabled",), (["a", "b"], True)),
                                  (("--roles", "b"), (["b"], True)),
                                  ((), (["b"], True)),
                                  (("--disabled=false",), (["b"], False)),
                                  (("--roles", ""), ([], False))):
            self.cli("service-account", "set", "ci", *options)
            self.assertEqual(self.account(), expected, options)

    def test_disabling_a_missing_account_is_refused(self):
        before = self.state()
        done = self.attempt("service-account", "set", "ci", "--disabled", status=1)
        self.assertIn("ci does not exist", done.stderr)
        done = self.attempt("service-account", "set", "ci", "--disabled=false", status=1)
        self.assertIn("nothing was enabled", done.stderr)
        self.assertEqual(self.state(), before)
        done = self.attempt("service-account", "set", "ci", "--disabled", "--roles", "", status=0)
        self.assertIn("ci does not exist; creating it disabled", done.stderr)
        self.assertEqual(self.account(), ([], True))

    def test_a_user_with_an_unsupported_field_is_refused(self):
        before = self.state()
        for field in ({"password": "pw"}, {"disabled": True}):
            answer = self.http("PUT", "/v1/users/bo", {"roles": [], **field})
            self.assertEqual(answer.status, 400)
            self.assertIn("action=password", answer.json["detail"])
        self.assertEqual(self.state(), before)
        self.assertLess(self.http("PUT", "/v1/users/bo", {"name": "bo", "roles": []}).status, 300)

    def test_a_missing_role_changes_nothing(self):
        self.cli("role", "add", "a")
        self.cli("service-account", "set", "ci", "--roles", "a")
        self.http("PUT", "/v1/users/ann", {"roles": ["a"]})
        before = self.state()
        for name in ("ci", "new"):
            done = self.attempt("service-account", "set", name, "--roles", "missing", "--disabled",
                                status=1)
            self.assertIn("role missing not found", done.stderr)
        for name in ("ann", "new"):
            self.assertEqual(self.http("PUT", "/v1/users/" + name, {"roles": ["missing"]}).status,
                             404)
        self.assertEqual(self.state(), before)

    def test_a_mistyped_request_changes_no_account(self):
        self.cli("service-account", "set", "ci")
        self.cli("service-account", "key", "add", "ci")
        before = self.state()
        for method, path, body in (("DELETE", "service-accounts/ci?key=", None),
                                   ("DELETE", "users/service:ci?key=1", None),
                                   ("POST", "service-accounts/ci?action=key", {"ttl": 60}),
                                   ("POST", "service-accounts/ci?action=rotate", {"grace": 60}),
                                   ("PUT", "service-accounts/ci", {"roles": [], "disable": True})):
            self.assertEqual(self.http(method, "/v1/" + path, body).status, 400, path)
        self.assertEqual(self.state(), before)
        shown = self.http("GET", "/v1/service-accounts/ci").json
        self.http("PUT", "/v1/service-accounts/ci", dict(shown, disabled=True))
        self.assertEqual(self.account(), ([], True))

    def test_an_invalid_permission_changes_nothing(self):
        self.http("PUT", "/v1/roles/a", {"permissions": [{"right": "read", "key": "k"}]})
        before = self.state()
        for name in ("a", "new"):
            for wrong in ({"key": "z", "range_end": "a"}, {"key": ""}, {"key": "k" * 70000}):
                answer = self.http("PUT", "/v1/roles/" + name,
                                   {"permissions": [dict(wrong, right="read")]})
                self.assertGreaterEqual(answer.status, 400)
        for body in ({"permission": []}, {"grants": {"environment": "e", "verbs": ["read"]}}):
            self.assertEqual(self.http("PUT", "/v1/roles/a", body).status, 400)
        self.assertEqual(self.state(), before)

    def test_quota_set_names_the_limits_that_it_removes(self):
        self.cli("quota", "set", "prefix", "a/", "--max-keys", "5", "--rate", "100")
        done = self.attempt("quota", "set", "prefix", "a/", "--rate", "200", status=0)
        self.assertEqual(done.stderr.count("is removed"), 1, done)
        self.assertIn("--max-keys 5 is removed", done.stderr)

    def test_secret_settings_and_approles_keep_other_fields(self):
        self.cli("secret", "put", "s", "a=b")
        self.cli("secret", "configure", "s", "max_versions=3")
        self.cli("secret", "configure", "s", "delete_after_s=600")
        self.assertEqual(self.http("GET", "/v1/secrets/s?metadata=true").json["max_versions"], 3)
        self.cli("user", "add", "app", "--no-password")
        self.http("POST", "/v1/auth/approle/role/app", {"secret_id_num_uses": 2})
        self.cli("approle", "put", "app", "--ttl", "60")
        self.assertIn("secret_id_num_uses  2\n", self.cli("approle", "get", "app"))
