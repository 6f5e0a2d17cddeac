"""Guards and schemas apply to what an environment reads, whichever key is written."""
import base64
import json
import tempfile
import unittest

from lib.command import CommandTest
from lib.web import curl

FLAG = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}
NO_PARENT = {"parent": None}


def raw(key, **more):
    return dict(more, key=base64.b64encode(key.encode()).decode())


class ReachTest(CommandTest):
    token = None

    def setUp(self):
        super().setUp()
        self.expect(200, "PUT", "/v1/environments/prod", {"parent": "default"})

    def expect(self, status, method, path, body=None):
        login = ("-H", "Authorization: Bearer " + self.token) if self.token else ()
        answer = curl(self.node.url + path, "-X", method, "-H", "Content-Type: application/json",
                      *login, body=None if body is None else json.dumps(body).encode())
        self.assertIn(answer.status, (200, 201) if status == 200 else (status,), answer)
        return answer.json

    def put(self, status, key, value, environment="default", **more):
        answer = self.expect(status, "PUT", f"/v1/config/{key}?environment={environment}",
                             dict(more, value=value))
        self.assertNotEqual(answer.get("code"), "type_change")
        return answer

    def guard(self, name, **fields):
        self.expect(200, "PUT", "/v1/guards/" + name, dict(fields, environments=["prod"]))

    def refusal_to_detach_prod(self):
        return self.attempt("environment", "set", "prod", "--parent", "", status=1).stderr

    def undeclare_prod(self):
        """Without its record, an environment exists only while it holds a config."""
        self.put(200, "placeholder", 1, "prod")
        self.expect(200, "DELETE", "/v1/environments/prod")

    def test_inheritance_references_and_parents(self):
        for key in ("pay/a", "pay/own", "n", "masked"):
            self.put(200, key, 1)
        self.put(200, "pay/own", 5, "prod")
        self.put(200, "masked", 5, "prod")
        self.node.add_environments("other")
        self.put(200, "far", 1, "other")
        self.put(200, "middle", "${other:far}")
        self.put(200, "pay/url", "${n}/${middle}/${masked}")
        self.guard("pay/", approvals=1, author_may_approve=True)
        self.put(409, "pay/a", 2)
        self.put(200, "pay/a", 1)
        self.put(200, "pay/own", 2)
        self.put(200, "masked", 2)
        self.put(409, "far", 2, "other")
        self.assertIn({"environment": "prod", "dependents": [{"kind": "config", "key": "pay/url"}],
                       "guards": [{"name": "pay/", "approvals": 1, "rollout": False}]},
                      self.put(409, "n", 2)["reaches"])
        self.assertIn('guard "pay/"', self.refusal_to_detach_prod())
        self.expect(200, "PUT", "/v1/environments/base", {"parent": "default"})
        before = self.state()
        for name, text in (("prod", "reaches no environment"), ("dev", "reaches environment dev")):
            self.assertIn(text, self.cli("environment", "set", name, "--parent=base", "--dry-run"))
        self.cli("environment", "delete", "base", "--dry-run")
        self.assertEqual(self.state(), before)
        self.cli("environment", "set", "prod", "--parent", "base")
        self.expect(409, "DELETE", "/v1/environments/base?force=true")
        change = {"kind": "environment", "key": "prod", "value": {"parent": "prod"}}
        self.expect(409, "POST", "/v1/drafts", {"changes": [change]})
        draft = self.expect(200, "POST", "/v1/drafts", {"changes": [dict(change, value={})]})
        self.expect(409, "POST", f"/v1/drafts/{draft['id']}:publish", {})
        self.expect(200, "POST", f"/v1/drafts/{draft['id']}:approve", {})
        self.expect(200, "POST", f"/v1/drafts/{draft['id']}:publish", {})
        self.expect(404, "GET", "/v1/config/pay/a?environment=prod")

    def test_a_draft_shows_the_values_that_will_be_inherited(self):
        self.put(200, "pay/a", 1)
        self.put(200, "pay/a", 5, "prod")
        self.put(200, "pay/b", "old")
        self.node.add_environments("base")
        self.put(200, "pay/c", "new", "base")
        self.guard("pay/", approvals=1)
        for change, expected in (
                ({"key": "pay/a", "environment": "prod", "op": "delete"},
                 ["config pay/a\n    - 5 (from prod)\n    + 1 (from default)"]),
                ({"kind": "environment", "key": "prod", "value": {"parent": "base"}},
                 ['pay/b\n    - "old" (from default)\n    + (no value)',
                  'pay/c\n    - (no value)\n    + "new" (from base)'])):
            draft = self.expect(200, "POST", "/v1/drafts", {"changes": [change]})
            shown = self.cli("draft", "show", str(draft["id"]))
            self.assertEqual([x for x in expected if x in shown], expected, shown)
            self.assertEqual(shown.count("  guarded "), len(expected))

    def test_a_guard_for_spring(self):
        self.expect(200, "PUT", "/v1/environments/prod", NO_PARENT)
        self.guard("", approvals=1)
        self.assertIn("Spring", str(self.put(409, "application/timeout", 1)))

    def test_spring_reads_default_in_an_undeclared_environment(self):
        self.undeclare_prod()
        self.put(200, "host", "a")
        self.put(200, "shop/url", "${host}")
        self.put(200, "shop/own", 1, "prod")
        self.guard("shop/", approvals=1, author_may_approve=True, refuse_raw=True)
        for key in ("shop/new", "application/new", "host"):
            refusal = self.put(409, key, "b")
            self.assertIn("Spring", str(refusal))
            self.assertEqual([r["environment"] for r in refusal["reaches"] if r["guards"]],
                             ["prod"])
        self.put(409, "host", "b", "prod")
        self.expect(409, "DELETE", "/v1/config/shop/url")
        self.expect(409, "PUT", "/v1/environments/prod", {})
        refusal = self.expect(400, "POST", "/v3/kv/put", raw("confman/config/default/shop/new"))
        self.assertIn("a guard refuses", refusal["error"])
        self.put(200, "shop/own", 2)
        self.put(200, "cart/new", 2)
        draft = self.expect(200, "POST", "/v1/drafts", {"changes": [{"key": "host", "value": "c"}]})
        for action in ("approve", "publish"):
            self.expect(200, "POST", f"/v1/drafts/{draft['id']}:{action}", {})
        self.assertEqual(self.expect(200, "GET", "/spring/shop-prod.json"), {"own": 1, "url": "c"})

    def test_spring_keeps_the_fields_that_an_override_lacks(self):
        self.put(200, "shop/db", {"pool": {"max": 1}, "tags": [1]})
        self.put(200, "shop/db", {"pool": {"max": 5}}, "prod")
        self.guard("shop/", approvals=1)
        self.put(200, "shop/db", {"pool": {"max": 2}, "tags": [1]})
        self.put(409, "shop/db", {"pool": {"max": 2, "min": 1}, "tags": [1]})
        self.put(409, "shop/db", {"pool": {"max": 2}, "tags": [2]})
        self.expect(409, "DELETE", "/v1/config/shop/db")

    def test_spring_keeps_a_value_of_another_shape(self):
        self.expect(200, "PUT", "/v1/environments/base", {"parent": "default"})
        self.expect(200, "PUT", "/v1/environments/prod", {"parent": "base"})
        self.put(200, "shop/db", {"pool": {"max": 5}}, "prod")
        self.put(200, "shop/db", "old")
        self.put(200, "shop/tags", [1], "prod")
        self.guard("shop/", approvals=1)
        self.expect(409, "DELETE", "/v1/config/shop/db")
        for environment in "default", "base":
            self.put(409, "shop/db", "new", environment)
            self.put(409, "shop/tags", 2, environment, type="number")
            self.put(200, "shop/tags", [2], environment)
        self.put(200, "shop/db", {"other": 1}, "base", type="json")

    def test_spring_keeps_a_shadowed_scalar(self):
        self.put(200, "shop/db", {"host": "p"}, "prod")
        self.put(200, "shop/db", "1")
        self.guard("shop/", approvals=1)
        self.expect(409, "PUT", "/v1/environments/prod", NO_PARENT)
        self.expect(409, "DELETE", "/v1/environments/prod")
        self.put(409, "shop/db", 1, type="number")

    def test_spring_depends_on_the_order_of_ancestors(self):
        def inherit(status, near, far):
            self.expect(status, "POST", "/v1/txn", {"changes": [
                dict(kind="environment", key=name, value={"parent": parent})
                for name, parent in (("prod", near), (near, far), (far, "default"))]})

        inherit(200, "a", "b")
        for name in "a", "b":
            self.put(200, "shop/", {"port": name}, name)
        self.put(200, "shop/", {"host": "p"}, "prod")
        self.guard("shop/", approvals=1)
        inherit(409, "b", "a")

    def test_a_new_parent_is_refused_only_for_a_new_violation(self):
        def inherit(status, name, parent):
            self.expect(status, "PUT", "/v1/environments/" + name, {"parent": parent})

        self.node.add_environments("legacy", "base", "middle", "own")
        self.put(200, "app/port", "old", "legacy")
        self.put(200, "n", 1, "base")
        self.put(200, "app/port", "${n}", "base")
        for name in "middle", "own":
            self.put(200, "n", "text", name)
        for name in "middle", "valid":
            inherit(200, name, "base")
        self.expect(200, "PUT", "/v1/schemas/app/", {"maxLength": 1})
        inherit(200, "child", "legacy")
        inherit(200, "grandchild", "middle")
        inherit(200, "child", "middle")
        inherit(422, "own", "base")
        inherit(422, "valid", "legacy")

    def test_an_error_in_a_plan_has_its_pointer_once(self):
        refusal = self.expect(422, "PUT", "/v1/guards/app/", {"rollout": {"bake": 4}})
        self.assertEqual(str(refusal["errors"]).count("/rollout/bake"), 1)

    def test_spring_merges_the_root_objects_of_all_ancestors(self):
        self.expect(200, "PUT", "/v1/environments/base", {"parent": "default"})
        for key in "host", "port":
            self.put(200, key, "a")
        self.put(200, "shop/", {"host": "${host}", "port": "${port}"})
        self.put(200, "shop/", {"debug": True}, "base")
        self.put(200, "shop/", {"host": "p"}, "prod")
        self.guard("shop/", approvals=1)
        self.put(409, "port", "b", "prod")
        self.put(200, "host", "b", "prod")
        self.expect(409, "PUT", "/v1/environments/prod", {"parent": "base"})
        self.put(200, "shop/", {"host": "b"}, "base")
        self.expect(200, "PUT", "/v1/environments/prod", {"parent": "base"})

    def test_spring_fields_depend_on_the_environment_record(self):
        self.put(200, "port", "dev")
        self.put(200, "port", "live", "prod")
        self.put(200, "shop/db", {"host": "a", "port": "${port}"})
        self.put(200, "shop/db", {"host": "p"}, "prod")
        self.guard("shop/", approvals=1)
        self.expect(409, "DELETE", "/v1/environments/prod")
        self.expect(409, "PUT", "/v1/environments/prod", NO_PARENT)
        self.expect(200, "DELETE", "/v1/guards/shop/")
        self.expect(200, "DELETE", "/v1/environments/prod")
        self.guard("shop/", approvals=1)
        self.expect(409, "PUT", "/v1/environments/prod", {})
        self.expect(409, "PUT", "/v1/environments/prod", {"parent": "default"})

    def test_a_large_object_that_many_environments_inherit(self):
        for i in range(50):
            self.expect(200, "PUT", f"/v1/environments/tenant{i}", {"parent": "prod"})
        value = {"text": "x" * 700_000, "n": 1}
        self.put(200, "shop/catalog", value, "prod")
        self.expect(200, "PUT", "/v1/guards/shop/", {"refuse_raw": True})
        self.put(200, "shop/catalog", dict(value, n=2), "prod")

    def test_refusals_are_brief(self):
        for i in range(7):
            self.put(200, f"pay/{i}", 1)
        self.guard("pay/", approvals=1)
        refusal = self.refusal_to_detach_prod()
        self.assertEqual(refusal.count("  guarded config"), 5, refusal)
        self.assertIn("and 2 more", refusal)
        refusal = self.attempt("guard", "set", "x/", "-", text='{"rollout":{"bake":1}}', status=1)
        self.assertEqual(refusal.stderr.count("/rollout/bake"), 1, refusal)

    def test_spring_references_do_not_lead_to_a_lease(self):
        self.undeclare_prod()
        lease = self.expect(200, "POST", "/v3/lease/grant", {"TTL": 3600})["ID"]
        self.put(200, "port", "a")
        self.expect(200, "POST", "/v3/kv/put", raw("confman/config/prod/port", lease=lease))
        self.guard("shop/", refuse_raw=True)
        self.assertIn("lease", self.put(409, "shop/url", "${port}")["detail"])
        self.put(200, "port", "b", "prod")
        self.put(200, "shop/url", "${port}")

    def test_spring_resolves_inherited_fields_in_an_undeclared_environment(self):
        self.undeclare_prod()
        for key in ("host", "port", "size"):
            self.put(200, key, "a")
        inherited = {"host": "${host}", "port": "${port}", "size": "a"}
        self.put(200, "shop/db", inherited)
        self.put(200, "shop/db", {"host": "p"}, "prod")
        self.guard("shop/", approvals=1, author_may_approve=True, refuse_raw=True)
        self.put(409, "port", "b", "prod")
        self.expect(400, "POST", "/v3/kv/put", raw("confman/config/prod/port"))
        self.put(200, "host", "b", "prod")
        self.put(200, "size", "b", "prod")
        self.put(409, "shop/db", {**inherited, "size": "${size}"})
        draft = self.expect(200, "POST", "/v1/drafts?environment=prod",
                            {"changes": [{"key": "port", "value": "c"}]})
        for status, action in (409, "publish"), (200, "approve"), (200, "publish"):
            self.expect(status, "POST", f"/v1/drafts/{draft['id']}:{action}", {})
        self.assertEqual(self.expect(200, "GET", "/spring/shop-prod.json"),
                         {"db": {"host": "p", "port": "c", "size": "a"}})
        draft = self.expect(200, "POST", "/v1/drafts", {
            "changes": [{"key": "shop/db", "value": {**inherited, "size": "${size}"}}]})
        self.expect(200, "POST", f"/v1/drafts/{draft['id']}:approve", {})
        self.put(200, "size", "unreviewed", "prod")
        self.expect(409, "POST", f"/v1/drafts/{draft['id']}:publish", {})

    def test_configs_that_are_merged_into_guarded_ones(self):
        self.put(200, "both", {})
        self.guard("app/db", approvals=1, max_value_bytes=1)
        self.guard("shop/db/", rollout=True)
        self.guard("size", max_value_bytes=1)
        for name in ("pay", "both"):
            self.guard(name, approvals=1, flags=True)
        for key in ("app/db/host", "app", "shop/db", "shop", "both/a", "application/db/a/b",
                    "application/db"):
            self.put(409, key, {"db": {}})
        for key in ("app/dbx", "app/x/db", "size/a", "pay/a", "application/x", "application/dbx"):
            self.put(200, key, {"db": {}})
        for key in "shop", "shop/db":
            self.put(409, key, "no object")
        self.node.add_environments("dev")
        self.put(200, "application/db/a", 1, "dev")
        self.guard("cart/", refuse_raw=True)
        self.assertIn("guard", str(curl(self.node.url + "/v3/kv/put", body=json.dumps(
            raw("confman/config/prod/application/x")).encode()).json))

    def test_plans_of_applications_that_share_a_config(self):
        def start():
            return self.attempt("rollout", "start", "application/x", "1", "-e", "prod",
                                status=1).stderr

        self.guard("shop/", rollout={"by": ["zone"]})
        self.guard("shop/x", rollout={"bake_s": 900})
        self.assertIn("no connected client", start())  # the plan is accepted
        self.guard("cart/", rollout={"waves": [{}], "bake_s": 0})
        self.assertIn('guard "shop/" in prod and guard "cart/" in prod require different', start())
        self.guard("application/", rollout={})
        self.assertIn("no connected client", start())
        self.assertIn('merge this config with those under guard "cart/"',
                      str(self.put(409, "application/x", 1)))

    def test_note_on_waves_of_flags(self):
        each = json.dumps({"flags": True, "rollout": {"waves": [{"each": "zone"}]}})
        self.assertIn("flags alone",
                      self.attempt("guard", "set", "app", "-", status=0, text=each).stderr)

    def test_schemas_hold_for_resolved_values(self):
        self.put(200, "n", "ok")
        self.put(200, "m", "too long")
        self.put(200, "app/good", "${n}")
        self.put(200, "app/bad", "${m}")
        self.expect(200, "PUT", "/v1/schemas/app/", {"maxLength": 3})
        self.put(422, "n", "too long")
        self.put(422, "n", "too long", "prod")
        self.put(200, "m", "still too long")
        self.expect(200, "PUT", "/v1/environments/dev", {"parent": "default"})
        self.put(200, "m", "ok")

    def test_flags(self):
        self.expect(200, "PUT", "/v1/flags/base", FLAG)
        self.expect(200, "PUT", "/v1/flags/pay-new",
                    dict(FLAG, prerequisites=[{"flag": "base", "variant": "on"}]))
        self.guard("", approvals=1, flags=False)
        self.expect(200, "PUT", "/v1/flags/pay-old", FLAG)
        useless = self.expect(422, "PUT", "/v1/guards/pay/", {"approvals": 1, "flags": True})
        self.assertIn("would cover no flag", json.dumps(useless))
        self.guard("pay-", approvals=1, flags=True)
        self.expect(409, "DELETE", "/v1/flags/pay-old")
        refusal = self.expect(409, "PUT", "/v1/flags/base", dict(FLAG, defaultVariant="off"))
        self.assertIn({"kind": "flag", "key": "pay-new"}, refusal["reaches"][0]["dependents"])
        self.expect(409, "PUT", "/v1/flags/base",
                    dict(FLAG, state="DISABLED", defaultVariant="off"))
        self.assertIn('guard "pay-", which does not delay',
                      self.cli("flag", "disable", "base", "--dry-run"))
        self.cli("flag", "disable", "base")
        self.cli("flag", "disable", "pay-old", "--environment", "prod")
        self.expect(409, "POST", "/v1/txn", [dict(op="switch_on", kind="flag", key="base")])

    def test_a_guard_covers_flags_unless_it_excludes_them(self):
        self.guard("", approvals=1)
        self.expect(409, "PUT", "/v1/flags/f", FLAG)
        self.guard("", flags=False)
        self.guard("", approvals=2)     # The omitted field stays.
        for environment in "default", "prod":
            self.expect(200, "PUT", "/v1/flags/f?environment=" + environment, FLAG)
            self.put(409, "f", 1, environment)
        self.expect(200, "POST", "/v3/kv/deleterange", raw("confman/flag/prod/f"))
        self.expect(200, "DELETE", "/v1/flags/f")

    def test_a_referenced_config_cannot_get_a_lease(self):
        lease = self.expect(200, "POST", "/v3/lease/grant", {"TTL": 3600})["ID"]
        put = raw("confman/config/default/host", value=base64.b64encode(b"b").decode())
        self.put(200, "host", "a")
        self.put(200, "url", "${host}", "prod")
        before = self.state()
        for path, body in (("put", dict(put, lease=lease)),
                           ("txn", {"success": [{"request_put": dict(put, lease=lease)}]})):
            self.assertIn("refer", self.expect(400, "POST", "/v3/kv/" + path, body)["error"])
        self.assertEqual(self.state(), before)
        self.expect(200, "POST", "/v3/kv/put", put)
        self.expect(200, "DELETE", "/v1/config/url?environment=prod")
        self.expect(200, "POST", "/v3/kv/put", dict(put, lease=lease))

    def test_a_quota_does_not_block_the_kill_switch_of_an_inherited_flag(self):
        self.expect(200, "PUT", "/v1/environments/eu", {"parent": "prod"})
        self.expect(200, "PUT", "/v1/flags/f", FLAG)
        self.cli("quota", "set", "prefix", "confman/flag/eu/", "--max-bytes", "1")
        for name, more in (("new", {}), ("f", {"metadata": {"padding": "x"}})):
            flag = json.dumps(dict(FLAG, state="DISABLED", **more))
            self.assertIn("quota", self.attempt("flag", "set", name, flag, "-e", "eu",
                                                status=1).stderr)
        self.cli("flag", "disable", "f", "-e", "eu", "--change-log", "incident")

    def test_advice_for_a_flag_under_a_rollout_guard(self):
        self.expect(200, "PUT", "/v1/flags/old", FLAG)
        self.guard("", rollout=True, flags=True)
        flag = json.dumps(dict(FLAG, defaultVariant="off"))
        advice = ["DISABLED", "unchanged copy", "--rollout"]
        for (name, environment), expected in zip(
                (("new", "prod"), ("old", "prod"), ("old", "default")), advice):
            text = self.attempt("flag", "set", name, flag, "-e", environment, status=1).stderr
            self.assertEqual([x for x in advice if x in text], [expected], text)

    def test_shared_rules(self):
        def share(status, answer, unused):
            rules = {"inner": {"==": [1, answer]}, "outer": {"!": {"$ref": "inner"}},
                     "unused": {"==": [1, unused]}}
            self.expect(status, "POST", "/v1/txn",
                        {"changes": [{"kind": "flagset", "value": {"$evaluators": rules}}]})
        share(200, 1, 1)
        self.expect(200, "PUT", "/v1/flags/f",
                    dict(FLAG, targeting={"if": [{"$ref": "outer"}, "on", "off"]}))
        self.guard("", approvals=1, flags=True)
        share(200, 1, 2)
        share(409, 2, 2)

    def test_rollouts_get_the_gates_of_all_reached_guards(self):
        self.expect(200, "PUT", "/v1/flags/db-pay", FLAG)
        self.guard("db-", flags=True,
                   rollout={"waves": [{}], "bake_s": 7, "gates": [{"person": 2}]})
        self.guard("db-pay", flags=True, rollout={"waves": [{}], "bake_s": 0})
        off = dict(FLAG, defaultVariant="off")
        self.expect(409, "PUT", "/v1/flags/db-pay", off)
        plan = self.expect(200, "POST", "/v1/rollouts?dry_run=true",
                           {"changes": [{"kind": "flag", "key": "db-pay", "value": off}]})
        self.assertEqual((plan["bake_s"], plan["guarded"]), (7, True))
        self.assertIn('"person"', json.dumps(plan["gates"]))
        self.assertIn("now=true", str(self.expect(409, "PUT", "/v1/environments/prod", NO_PARENT)))
        self.cli("environment", "set", "prod", "--parent", "", "--now")

    def test_large_changes_count_what_the_environment_loses(self):
        path = "/v1/import?format=json&prefix=db/&replace=true"
        self.guard("db/", max_deleted_percent=20)
        self.expect(200, "POST", path, {f"k{i}": i for i in range(300)})
        self.put(200, "db/k0", 1, "prod")
        self.assertIn("299 of 300", str(self.expect(409, "POST", path, {})))
        self.expect(200, "POST", path + "&confirm=true", {})
        self.expect(404, "GET", "/v1/config/db/k299?environment=prod")

    def test_a_draft_can_confirm_deletions(self):
        for key in "ab":
            self.put(200, "db/" + key, 1)
        self.guard("db/", approvals=1, max_deleted_percent=30)
        changes = [{"op": "delete", "key": "db/" + key} for key in "ab"]
        with tempfile.NamedTemporaryFile("w") as draft:
            json.dump({"changes": changes}, draft)
            draft.flush()
            refusal = self.attempt("draft", "propose", draft.name, status=1)
            self.assertIn("--confirm", refusal.stderr)
            self.cli("draft", "propose", draft.name, "--confirm")
        self.assertEqual(len(self.expect(200, "GET", "/v1/drafts")["items"]), 1)

    def test_raw_writes(self):
        self.put(200, "n", 1)
        self.put(200, "pay/a", "${n}")
        put = raw("confman/config/default/n", value="Mg==")
        self.guard("pay/", approvals=1)
        self.assertIn("a guard refuses", self.expect(400, "POST", "/v3/kv/put", put)["error"])
        self.guard("pay/", refuse_raw=False)
        self.expect(200, "POST", "/v3/kv/put", put)
        self.guard("pay/", refuse_raw=True)
        before = self.state()
        for path, body in (("put", put), ("deleterange", raw("confman/env/prod")),
                           ("deleterange", raw("confman/c", range_end="AA==")),
                           ("txn", {"failure": [{"request_txn": {"success": [
                               {"request_put": put}]}}]})):
            self.assertIn("a guard refuses", str(self.http("POST", "/v3/kv/" + path, body).json))
        self.assertEqual(self.state(), before)
        self.expect(200, "POST", "/v3/kv/put", raw("confman/config/default/x", value="Mg=="))

    def test_permissions_are_those_of_the_guarded_environment(self):
        self.put(200, "n", 1)
        self.put(200, "hidden/a", "${n}", "prod")
        self.guard("hidden/", approvals=1, refuse_raw=True)
        grants = {"ann": {"default": ["write"]}, "bob": {"default": ["write"]},
                  "eve": {"default": ["write"], "prod": ["override"]},
                  "pat": {"default": ["read"], "prod": ["approve"]}}
        for name, places in grants.items():
            self.expect(200, "PUT", "/v1/roles/" + name, {"grants": [
                {"environment": e, "prefix": "", "verbs": v} for e, v in places.items()]})
        for name in ("root", *grants):
            self.expect(200, "PUT", "/v1/users/" + name, {"roles": [name]})
            self.expect(200, "POST", f"/v1/users/{name}?action=password", {"password": "pw" * 6})
        self.expect(200, "POST", "/v3/auth/enable", {})
        tokens = {name: self.expect(200, "POST", "/v3/auth/authenticate",
                                    {"name": name, "password": "pw" * 6})["token"]
                  for name in grants}
        self.token = tokens["ann"]
        self.assertNotIn("hidden", json.dumps(self.put(409, "n", 2)))
        draft = self.expect(200, "POST", "/v1/drafts", {"changes": [{"key": "n", "value": 2}]})
        for reviewer, status in (("bob", 409), ("pat", 200)):
            self.token = tokens[reviewer]
            self.expect(200 if status == 200 else 403, "POST", f"/v1/drafts/{draft['id']}:approve",
                        {})
            self.token = tokens["ann"]
            self.expect(status, "POST", f"/v1/drafts/{draft['id']}:publish", {})
        put = raw("confman/config/default/n", value="Mw==")
        self.expect(400, "POST", "/v3/kv/put", put)
        self.token = tokens["eve"]
        self.expect(200, "POST", "/v3/kv/put", put)


if __name__ == "__main__":
    unittest.main()
