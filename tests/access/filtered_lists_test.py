"""Lists for a caller that may read only a part of them, and the rates and permissions that apply to
requests for many keys."""
import json
import os
import subprocess
import tempfile
import unittest

import grpc
import pytest

from lib.discovery import DiscoveryTest
from lib.http_client import Http, b64
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.protocols import add_listeners
from lib.seal import make_key
from lib.vault import vault_node
from lib.web import curl

FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")
NAMES = ["a-hidden", "cart.1", "cart.2", "m-hidden", "shop.1", "shop.2", "z-hidden"]
VISIBLE = [name for name in NAMES if "hidden" not in name]


# Lists for a caller that may read only a part of them, and rate limits of multi-key changes.


@confman_only
class FilteredLists(unittest.TestCase):
    @classmethod
    def ask(cls, user, method, path, body=None, client=None):
        return cls.node.rest.ask(method, path, body, token=cls.keys.get(user),
                                 headers={"X-Confman-Client": client})

    @classmethod
    def root(cls, *request):
        answer = cls.ask("root", *request)
        assert answer.status < 300, (request, answer.body)
        return answer.json

    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.node = cls.enterClassContext(
            Node(args=["--seal-key-file", make_key(folder), "--bcrypt-cost", "4"]))
        cls.keys, keys = {}, {}
        for name, parent in dict(prod=None, child="prod").items():
            cls.root("PUT", "/v1/environments/" + name, dict(parent=parent))
        for name in NAMES:
            cls.root("PUT", "/v1/config/%s?environment=prod" % name, dict(value=name))
            cls.root("PUT", "/v1/flags/%s?environment=prod" % name, FLAG)
            cls.root("PUT", "/v1/secrets/%s/s?namespace=team" % name, dict(data=dict(a="b")))
            cls.root("PUT", "/v1/keys/" + name, b"v")
            cls.root("PUT", "/v1/schemas/" + name, {})
        cls.root("PUT", "/v1/config/cart.2?environment=child", dict(value="hidden"))
        cls.root("PUT", "/v1/flags/cart.2?environment=child", FLAG)
        cls.root("PUT", "/v1/roles/part", dict(grants=[
            grant for prefix in ("cart.", "shop.") for grant in (
                dict(environment="prod", prefix=prefix, verbs=["write"]),
                dict(namespace="team", prefix=prefix, verbs=["reveal"]))]))
        cls.root("PUT", "/v1/roles/single", {})
        for key in (*VISIBLE, "confman/env/prod", "confman/schema/shop.1"):
            cls.root("POST", "/v3/auth/role/grant", dict(name="single", perm=dict(key=b64(key))))
        cls.root("PUT", "/v1/users/root", dict(roles=["root"]))
        for name in ("root", "part", "single"):
            cls.root("PUT", "/v1/service-accounts/" + name, dict(roles=[name]))
            keys[name] = cls.root("POST", "/v1/service-accounts/%s?action=key" % name, {})["key"]
        cls.root("POST", "/v3/auth/enable", {})
        cls.keys = keys

    def filtered(self, user, path, method="GET", body=None):
        answer = self.ask(user, method, path, body)
        self.assertEqual(answer.status, 200, answer.body)
        self.assertNotIn(b"hidden", answer.body)
        self.assertIs(answer.json.get("metadata", answer.json).get("filtered"), True)
        return answer.json

    def pages(self, user, path):
        pages, token = [], ""
        while token is not None:
            page = self.filtered(user, path + "&page_token=" + token)
            pages.append([item["key"] for item in page["items"]])
            token = page.get("next_page_token")
        return pages

    def test_pages_are_full_and_end_with_the_last_readable_item(self):
        for user, path in (("part", "/v1/config?environment=prod&"), ("single", "/v1/keys?")):
            for limit in range(1, 6):
                self.assertEqual(self.pages(user, path + "limit=%d" % limit),
                                 [VISIBLE[i:i + limit] for i in range(0, len(VISIBLE), limit)])

    def test_other_lists(self):
        flags = self.filtered("part", "/v1/flags?environment=prod")["flags"]
        self.assertEqual([flag["name"] for flag in flags], VISIBLE)
        bulk = self.filtered("part", "/ofrep/v1/evaluate/flags?environment=prod", "POST", {})
        self.assertEqual([flag["key"] for flag in bulk["flags"]], VISIBLE)
        self.assertEqual(self.filtered("part", "/v1/secrets?namespace=team")["names"],
                         [name + "/" for name in VISIBLE])
        for path, field, name in (("environments", "name", "prod"), ("schemas", "key", "shop.1")):
            items = self.filtered("single", "/v1/" + path)["items"]
            self.assertEqual([item[field] for item in items], [name])

    def command(self, *words):
        return subprocess.run([confman_bin(), words[0], "--endpoint", self.node.endpoint,
                               *words[1:]], env=dict(os.environ, CONFMAN_TOKEN=self.keys["part"]),
                              capture_output=True, text=True, timeout=60)

    def test_list_commands_print_the_items_and_a_note(self):
        for words in (("config", "list", "--environment", "prod"),
                      ("flag", "list", "--environment", "prod"),
                      ("secret", "list", "--namespace", "team")):
            done = self.command(*words)
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual([name for name in NAMES if name in done.stdout], VISIBLE)
            self.assertEqual(done.stderr.count("permitted to read"), 1)

    def test_commands_that_need_the_whole_list_are_refused(self):
        for words in (("run", "--prefix", "", "--environment", "prod", "--", "echo", "started"),
                      ("export", "--environment", "prod"),
                      ("diff", "--prefix", "--environment=prod", "--to-environment=child")):
            done = self.command(*words)
            self.assertNotEqual(done.returncode, 0, words)
            self.assertEqual(done.stdout, "")
            self.assertIn("permission denied", done.stderr)

    def test_grpc(self):
        token = ("token", self.keys["part"])
        prod, filtered = b"\x12\x04prod", b"\x20\x01"     # fields 2 and 4, encoded
        with grpc.insecure_channel(self.node.endpoint) as channel:
            call = channel.unary_unary("/confman.v1.Configs/List")
            page = call(prod, metadata=[token], timeout=60)
            self.assertEqual([name for name in NAMES if name.encode() in page], VISIBLE)
            self.assertTrue(page.endswith(filtered), page)
            with self.assertRaises(grpc.RpcError) as refused:
                call(prod, metadata=[token, ("x-confman-client", "billing")], timeout=60)
            self.assertEqual(refused.exception.code(), grpc.StatusCode.PERMISSION_DENIED)

    def test_mcp(self):
        answer = self.ask("part", "POST", "/mcp", dict(
            jsonrpc="2.0", id=1, method="tools/call",
            params=dict(name="find_configs", arguments=dict(environment="prod"))))
        page = json.loads(answer.json["result"]["content"][0]["text"])
        self.assertEqual([item["key"] for item in page["items"]], VISIBLE)

    def test_a_value_with_an_unreadable_override_is_left_out(self):
        inherited = ["cart.1", "shop.1", "shop.2"]
        self.assertEqual(sum(self.pages("part", "/v1/config?environment=child&limit=1"), []),
                         inherited)
        flags = self.filtered("part", "/v1/flags?environment=child")["flags"]
        self.assertEqual([flag["name"] for flag in flags], inherited)
        bulk = self.filtered("part", "/ofrep/v1/evaluate/flags?environment=child", "POST", {})
        self.assertEqual([flag["key"] for flag in bulk["flags"]], inherited)

    def test_complete_lists_are_not_marked(self):
        page = self.ask("part", "GET", "/v1/config?environment=prod&prefix=shop.").json
        self.assertEqual((len(page["items"]), page.get("filtered")), (2, None))

    def test_nothing_readable_is_refused(self):
        for path in ("config?environment=prod&prefix=m", "config?environment=other", "keys",
                     "flags?environment=prod&prefix=z", "secrets?namespace=other", "guards"):
            self.assertEqual(self.ask("part", "GET", "/v1/" + path).status, 403, path)

    def test_loading_and_changing_need_the_whole_prefix(self):
        for request in (
                ("GET", "/v1/config?environment=prod&resolve=true"),
                ("GET", "/v1/config?environment=prod&limit=1000&prefix=", None, "billing"),
                ("GET", "/v1/flags?environment=prod", None, "billing"),
                ("GET", "/v1/export?environment=prod&format=json"),
                ("GET", "/v1/diff?environment=prod&prefix=&from=2"),
                ("GET", "/spring/shop./prod"),
                ("POST", "/v1/flags/hidden:explain?environment=prod", dict(definition=FLAG)),
                ("POST", "/v1/flags/shop.1:explain?environment=prod",
                 dict(definition=dict(FLAG, prerequisites=[dict(flag="hidden", variant="on")]))),
                ("POST", "/v1/import?environment=prod&format=json", {"shop.1": 1}),
                ("POST", "/v1/rollback", dict(environment="prod", prefix="", revision=2))):
            self.assertEqual(self.ask("part", *request).status, 403, request)

    def test_an_import_or_rollback_takes_one_request_of_a_prefix_rate(self):
        def imported(prefix):
            return "POST", "/v1/import?format=json&environment=rates&prefix=" + prefix, dict(a=1)

        def limit(prefix):
            self.root("PUT", "/v1/quotas/prefix/confman/config/rates/" + prefix,
                      dict(rate=1, burst=1))

        self.root("PUT", "/v1/environments/rates", {})
        limit("i.")
        self.assertEqual(self.root(*imported("i."))["changed"], 1)
        revision = self.root(*imported("r."))["revision"] - 1
        limit("r.")
        self.assertEqual(self.root("POST", "/v1/rollback", dict(
            environment="rates", prefix="r.", revision=revision))["changed"], 1)


@confman_only
class HiddenItemsCountAgainstNoLimit(unittest.TestCase):
    def setUp(self):
        self.start()

    def start(self, *args):
        node = Node(args=["--consul-config-prefix", "configs", *args])
        add_listeners(node)
        self.node = self.enterContext(node)

    def ask(self, api, method, path, body=None, key=None, status=None):
        return Http(self.node.ports[api]).expect(status or (200, 201), method, path, body,
                                                 token=key)

    def enable_auth(self, *prefixes):
        """Returns the keys of root, and of an account that may read only below the prefixes."""
        self.ask("rest", "PUT", "/v1/roles/part", {})
        for prefix in prefixes:
            self.ask("rest", "POST", "/v3/auth/role/grant", dict(
                name="part", perm=dict(key=b64(prefix), range_end=b64(prefix + "~"))))
        self.ask("rest", "PUT", "/v1/users/root", dict(roles=["root"]))
        keys = []
        for name in ("root", "part"):
            path = "/v1/service-accounts/" + name
            self.ask("rest", "PUT", path, dict(roles=[name]))
            keys.append(self.ask("rest", "POST", path + "?action=key", {}).json["key"])
        self.ask("rest", "POST", "/v3/auth/enable", {})
        return keys

    def check_consul_folder(self, folder, store_prefix):
        root, part = self.enable_auth(store_prefix + "own")
        path = "/v1/kv/" + folder
        self.assertEqual(self.ask("consul", "GET", path + "?keys", key=part).json, [folder + "own"])
        entries = self.ask("consul", "GET", path + "?recurse", key=part).json
        self.assertEqual([entry["Key"] for entry in entries], [folder + "own"])
        self.ask("consul", "GET", path + "?keys", key=root, status=413)

    def test_get_tree_in_a_consul_transaction(self):
        def txn(key, *ops, **expected):
            body = [dict(KV=dict(Verb=verb, Key=name)) for verb, name in ops]
            answer = self.ask("consul", "PUT", "/v1/txn", body, key=key, **expected)
            return None if expected else [r["KV"]["Key"] for r in answer.json["Results"] or []]

        names = ["t/a", "t/b1", "t/b2", "t/c", "t/d1", "t/e"]
        txn(None, *[("set", name) for name in names])
        root, part = self.enable_auth("confman/kv/t/b", "confman/kv/t/d")
        self.ask("rest", "POST", "/v3/auth/role/grant", dict(name="part", perm=dict(
            permType="WRITE", key=b64("confman/kv/t/"), range_end=b64("confman/kv/t0"))), key=root)
        self.assertEqual(txn(root, ("get-tree", "t/")), names)
        for prefix in "", "t/":
            self.assertEqual(txn(part, ("get", "t/b2"), ("get-tree", prefix)),
                             ["t/b2", "t/b1", "t/b2", "t/d1"])
        self.assertEqual(txn(part, ("get-tree", "t/c")), [])
        txn(None, ("get-tree", "t/"), status=403)
        txn(part, ("get-tree", "t/"), ("delete-tree", "t/"), status=403)
        self.assertEqual(txn(part, ("get-tree", "t/b1"), ("delete-tree", "t/")), ["t/b1"])

    def test_large_configs(self):
        self.ask("rest", "PUT", "/v1/config/own", dict(value=1))
        for i in range(40):
            self.ask("rest", "PUT", f"/v1/config/big/{i}", dict(value="x" * 450000))
        self.check_consul_folder("configs/default/", "confman/config/default/")

    def test_many_configs(self):
        self.ask("rest", "PUT", "/v1/config/own", dict(value=1))
        self.ask("rest", "POST", "/v1/import?format=json&prefix=many/",
                 dict.fromkeys(map(str, range(25000)), 1))
        self.check_consul_folder("configs/default/", "confman/config/default/")

    def test_a_config_that_refers_to_a_hidden_one_fails_its_consul_folder(self):
        """Spring Cloud Consul would start without the config if the list omitted it."""
        for key, value in (("hidden", "x"), ("own/a", "1"), ("own/b", "${hidden}"),
                           ("own/c", "${own/b}"), ("own/d", "${own/a}")):
            self.ask("rest", "PUT", "/v1/config/" + key, dict(value=value))
        _, part = self.enable_auth("confman/config/default/own/")
        self.assertEqual(self.ask("consul", "GET", "/v1/kv/configs/default/own/d?keys",
                                  key=part).json, ["configs/default/own/d"])
        for path in ("default/?keys", "default/?recurse", "default/own/?keys",
                     "default/own/?recurse", "default/own/b", "default:json/own"):
            self.ask("consul", "GET", "/v1/kv/configs/" + path, key=part, status=403)

    def test_a_page_reserves_no_memory_for_items_that_it_omits(self):
        self.start("--answer-bytes-max", "500000")
        self.ask("rest", "PUT", "/v1/environments/default", {})
        self.ask("rest", "PUT", "/v1/environments/child", dict(parent="default"))
        for key in "shared/a", "shared/b":
            self.ask("rest", "PUT", "/v1/config/" + key, dict(value="x" * 300000))
            self.ask("rest", "PUT", f"/v1/config/{key}?environment=child", dict(value="hidden"))
        self.ask("rest", "PUT", "/v1/config/own?environment=child", dict(value=1))
        # One key sorts before the reserved prefix and one after it, so two ranges are read.
        for key in "a1", "a2-hidden", "z1":
            self.ask("rest", "PUT", "/v1/keys/" + key, b"x" * 300000)
        _, part = self.enable_auth("confman/config/default/", "confman/config/child/own", "a1", "z")
        for path, wanted in (("/v1/config?environment=child", "own"), ("/v1/keys?limit=1", "a1")):
            items = self.ask("rest", "GET", path, key=part).json["items"]
            self.assertEqual([item["key"] for item in items], [wanted])
        self.ask("rest", "GET", "/v1/keys", key=part, status=413)

    def evaluate_all(self, key, status=None):
        return self.ask("rest", "POST", "/ofrep/v1/evaluate/flags?environment=child", {}, key,
                        status).json

    def test_many_flags(self):
        self.ask("rest", "PUT", "/v1/environments/default", {})
        self.ask("rest", "PUT", "/v1/environments/child", dict(parent="default"))
        off = dict(FLAG, defaultVariant="off")
        for environment, flags in (("default", {f"many{i}": FLAG for i in range(10000)}),
                                   ("child", {"a": FLAG, "own2": off, "own3": FLAG}),
                                   ("default", {"own1": FLAG, "own2": FLAG, "own3": FLAG})):
            self.ask("rest", "POST", "/v1/import?format=flags&environment=" + environment,
                     dict(flags=flags))
        root, part = self.enable_auth("confman/flag/default/own", "confman/flag/child/a",
                                      "confman/flag/child/own2")
        self.assertEqual([(f["key"], f["value"]) for f in self.evaluate_all(part)["flags"]],
                         [("a", True), ("own1", True), ("own2", False)])
        self.assertIn("evaluate single flags", self.evaluate_all(root, 413)["detail"])
        # Flags beyond the first 10,000 are compiled for each request, which has a limit.
        large = dict(FLAG, variants=dict(on="a", off="x" * 240000))
        for i in range(18):
            self.ask("rest", "PUT", f"/v1/flags/own-large{i}", large, root)
        self.evaluate_all(part, 413)

    @pytest.mark.soak
    def test_many_consul_keys(self):
        self.ask("consul", "PUT", "/v1/kv/teams/own", b"1")
        for i in range(100000 // 64 + 1):
            self.ask("consul", "PUT", "/v1/txn", [
                dict(KV=dict(Verb="set", Key=f"teams/many/{i}/{k}")) for k in range(64)])
        self.check_consul_folder("teams/", "confman/kv/teams/")


@confman_only
class LargeLists(unittest.TestCase):
    def test_a_page_has_more_json_values_than_one_config_may_have(self):
        node = self.enterContext(Node())
        channel = self.enterContext(grpc.insecure_channel(
            node.endpoint, [("grpc.max_receive_message_length", -1)]))
        list_configs = channel.unary_unary("/confman.v1.Configs/List")

        def put_nine(value, kind):
            for i in range(9):
                answer = node.rest.send("PUT", f"config/big{i}", dict(value=value, type=kind))
                self.assertLess(answer.read().status, 300)

        put_nine([0] * 30000, "json")
        self.assertIn(b"big8", list_configs(b"", timeout=60))
        for words in (("config", "list"), ("run", "--prefix", "", "--", "env")):
            output = subprocess.check_output([confman_bin(), *words], timeout=60,
                                             env=dict(os.environ, CONFMAN_ENDPOINT=node.endpoint))
            self.assertIn(b"big8", output.lower())
        put_nine("x" * 1000000, "string")
        self.assertIn(b"big8", list_configs(b"", timeout=60))


# The rates and permissions that apply to requests for many keys.

SLOW = {"rate": 1, "burst": 1}


class ListScopeTest(DiscoveryTest):
    def test_spring_counts_for_prefixes_inside_an_application(self):
        self.must("PUT", "/v1/quotas/prefix/confman/config/default/shop/db/", SLOW)
        wait_until(lambda: self.call("GET", "/spring/shop/default")[0] == 429, 60, "a refusal")
        self.must("GET", "/spring/other/default")
        self.must("GET", "/v1/config")

    def test_spring_takes_four_applications_and_four_profiles(self):
        self.assertEqual(len(self.must("GET", "/spring/a,b,c,d/p,q,r,s")["propertySources"]), 25)

    def test_the_timeline_has_only_readable_keys(self):
        for key in ("shown.a", "hidden.a"):
            self.must("PUT", "/v1/config/" + key, {"value": 1})
        self.enable_auth()
        reader = self.add_reader("reader", "confman/config/default/shown.")
        for token, names in ((self.root, ["hidden.a", "shown.a"]), (reader, ["shown.a"])):
            events = self.must("GET", "/v1/timeline?kind=config", token=token)["items"]
            self.assertEqual(sorted(change["name"] for event in events
                                    for change in event["changes"]), names)

    def test_a_blocking_query_ends_when_its_user_may_see_other_services(self):
        for name in ("db", "web"):
            self.must("PUT", "agent/service/register", {"Name": name})
        self.enable_auth()
        prefix = "confman/service/default/"
        reader, other = (self.add_reader(name, prefix + "db/") for name in ("reader", "other"))
        changed, = self.block(["catalog/services"], reader)
        unchanged, = self.block(["catalog/services"], other)
        self.must("PUT", "/v1/roles/reader",
                  {"permissions": [{"right": "read", "prefix": prefix + "web/"}]})
        self.assertEqual(changed.result(), (200, {"web": []}))
        self.must("PUT", "agent/service/register", {"Name": "db", "Tags": ["new"]})
        self.assertEqual(unchanged.result(), (200, {"db": ["new"]}))


@confman_only
class VaultListTest(unittest.TestCase):
    def test_a_list_counts_for_its_folder(self):
        with vault_node() as node:
            quota = "/v1/quotas/prefix/confman/secret/secret/team/"
            self.assertEqual(node.rest.ask("PUT", quota, SLOW).status, 200)
            folder = node.vault + "/v1/secret/metadata/team?list=true"
            wait_until(lambda: curl(folder).status == 429, 60, "a refusal")
