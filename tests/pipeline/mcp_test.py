"""The door for assistants: the two newest revisions of the Model Context Protocol. Its official
clients run in `make conformance` (mcp_clients.py)."""
import json
import tempfile

from lib.node import Node, ServerTest, confman_only
from lib.web import curl

NEWEST = "2026-07-28"


@confman_only
class McpTest(ServerTest):
    def post(self, body, *headers):
        args = [a for h in headers for a in ("-H", h)]
        return curl(self.node.url + "/mcp", "-H", "Content-Type: application/json", *args,
                    body=body if isinstance(body, bytes) else json.dumps(body).encode())

    def ask(self, method, status=200, **params):
        answer = self.post({"jsonrpc": "2.0", "id": 7, "method": method, "params": params})
        self.assertEqual((answer.status, answer.json["id"]), (status, 7), answer.body)
        return answer.json.get("result", answer.json.get("error"))

    def modern(self, method, *headers, version=NEWEST, **params):
        meta = {"io.modelcontextprotocol/protocolVersion": version,
                "io.modelcontextprotocol/clientCapabilities": {}}
        return self.post({"jsonrpc": "2.0", "id": "a", "method": method,
                          "params": dict(params, _meta=meta)},
                         *(headers or ("MCP-Protocol-Version: " + version,
                                       "Mcp-Method: " + method)))

    def test_a_session(self):
        begun = self.ask("initialize", protocolVersion="2025-11-25", capabilities={})
        self.assertEqual(begun["protocolVersion"], "2025-11-25")
        self.assertEqual(self.ask("initialize", protocolVersion="1999")["protocolVersion"],
                         "2025-11-25")
        note = self.post({"jsonrpc": "2.0", "method": "notifications/initialized"})
        self.assertEqual((note.status, note.body), (202, b""))
        self.assertEqual(self.ask("ping"), {})
        for tool in self.ask("tools/list")["tools"]:
            self.assertEqual(tool["inputSchema"]["type"], "object")
            self.assertTrue(tool["description"])
        self.assertEqual(self.ask("resources/list")["code"], -32601)

    def test_a_tool_call_without_an_id_is_refused(self):
        call = {"jsonrpc": "2.0", "method": "tools/call", "params": {"name": "find_configs"}}
        self.assertEqual(self.post(call).status, 400)
        for message in (call, [call]):
            self.assertIn(b"the tool was not run", self.post(message).body)

    def test_long_lists_can_be_read_in_pages(self):
        flag = dict(state="ENABLED", variants=dict(on=True), defaultVariant="on")
        for port, name in enumerate(("paged-a", "paged-b"), 1):
            for method, path, body in (("PUT", "flags/" + name, flag),
                                       ("POST", "register", dict(service=name, port=80)),
                                       ("POST", "register", dict(service="paged-a", port=port))):
                curl(self.node.url + "/v1/" + path, "-X", method, "-H",
                     "Content-Type: application/json", body=json.dumps(body).encode())

        def page(tool, **arguments):
            result = self.ask("tools/call", name=tool, arguments=dict(arguments, page_size=1))
            self.assertEqual(len(result["structuredContent"]["items"]), 1)
            return result["structuredContent"]

        for tool, arguments in (("find_flags", dict(prefix="paged")), ("list_services", {}),
                                ("explain_service", dict(name="paged-a"))):
            first = page(tool, **arguments)
            second = page(tool, page_token=first["next_page_token"], **arguments)
            self.assertNotEqual(first["items"], second["items"])

    def test_tools(self):
        curl(self.node.url + "/v1/config/mcp/a%20b?force=true", "-X", "PUT", "-H",
             "Content-Type: application/json", body=b'{"value": "${secret:secret/x#y}"}')
        got = self.ask("tools/call", name="read_config", arguments={"key": "mcp/a b"})
        self.assertEqual(got["structuredContent"]["value"], "${secret:secret/x#y}")
        self.assertEqual(json.loads(got["content"][0]["text"]), got["structuredContent"])
        self.assertFalse(got["isError"])
        found = self.ask("tools/call", name="find_configs",
                         arguments={"prefix": "mcp/", "limit": 1})
        self.assertEqual(len(found["structuredContent"]["items"]), 1)
        missing = self.ask("tools/call", name="read_config", arguments={"key": "mcp/none"})
        self.assertTrue(missing["isError"])
        self.assertIn("config_not_found", missing["content"][0]["text"])
        change = {"key": "mcp/new", "value": {"a": 1.50}}
        draft = self.ask("tools/call", name="propose_change",
                         arguments={"title": "t", "changes": [change]})["structuredContent"]
        self.assertEqual((draft["state"], draft["change_count"]), ("open", 1))
        self.assertTrue(self.ask("tools/call", name="read_config",
                                 arguments={"key": "mcp/new"})["isError"])
        for arguments, why in (({}, '"key" is missing'), ({"key": "a", "x": 1}, 'argument "x"'),
                               ({"key": ["a"]}, "a text or a number"),
                               ({"key": None}, "a text or a number")):
            result = self.ask("tools/call", name="read_config", arguments=arguments)
            self.assertTrue(result["isError"])
            self.assertIn(why, result["content"][0]["text"])
        self.assertIn('no tool "rm"', self.ask("tools/call", name="rm")["message"])

    def call(self, tool, **arguments):
        return self.ask("tools/call", name=tool, arguments=arguments)

    def publish(self, key, value):
        draft = self.call("propose_change", title="t", changes=[dict(key=key, value=value)])
        self.assertFalse(self.call("publish_draft", id=draft["structuredContent"]["id"])["isError"])

    def test_returned_cursors_are_accepted(self):
        for value in (1, 2):
            self.publish("cursor", value)
        for tool, cursor, arguments in (("list_drafts", "before", {}),
                                        ("config_history", "revision", dict(key="cursor"))):
            both, first = (self.call(tool, limit=n, **arguments)["structuredContent"]
                           for n in (2, 1))
            second = self.call(tool, limit=1, **arguments, **{cursor: first["next_" + cursor]})
            self.assertFalse(second["isError"], second)
            self.assertEqual(second["structuredContent"]["items"], both["items"][1:])

    def test_the_advice_for_a_large_result_fits_the_tool(self):
        self.publish("huge", "x" * 300000)
        for tool, argument, advice in (("read_config", "key", []),
                                       ("config_history", "key", ["limit"]),
                                       ("find_configs", "prefix", ["prefix", "limit"])):
            text = self.call(tool, **{argument: "huge"})["content"][0]["text"]
            self.assertEqual([a for a in ("prefix", "limit", "page_size") if a in text], advice)
            self.assertIn("REST API", text)

    def test_a_large_write_reports_success(self):
        for key, value in (("large/text", "x" * 300000), ("large/list", [1] * 150000)):
            draft = self.ask("tools/call", name="propose_change",
                             arguments=dict(title="t", changes=[dict(key=key, value=value)]))
            self.assertFalse(draft["isError"], draft)
            self.assertTrue(draft["structuredContent"]["truncated"])
            done = self.ask("tools/call", name="publish_draft",
                            arguments=dict(id=draft["structuredContent"]["id"]))
            self.assertEqual((done["isError"], done["structuredContent"]["state"]),
                             (False, "published"))

    def test_empty_results_do_not_mislead(self):
        for arguments, fails in ((dict(name=""), True), (dict(name="default/web"), True),
                                 (dict(name="default/web", page_size=1), True),
                                 (dict(name="web", ns="default"), False)):
            result = self.ask("tools/call", name="explain_service", arguments=arguments)
            self.assertEqual(result["isError"], fails, result)
        with tempfile.TemporaryDirectory() as folder, \
                Node(args=("--audit-log", folder + "/audit")) as self.node:
            result = self.ask("tools/call", name="who_changed")
            self.assertIn("other members", result["content"][1]["text"])

    def test_the_newest_revision(self):
        found = self.modern("server/discover").json["result"]
        self.assertEqual((found["supportedVersions"], found["resultType"]), ([NEWEST], "complete"))
        heads = ("MCP-Protocol-Version: " + NEWEST, "Mcp-Method: tools/call")
        good = self.modern("tools/call", *heads, "Mcp-Name: =?base64?bGlzdF9kcmFmdHM=?=",
                           name="list_drafts")
        self.assertEqual((good.status, good.json["result"]["isError"]), (200, False))
        other = self.modern("tools/call", *heads, "Mcp-Name: other", name="list_drafts")
        for answer, status, code in (
                (other, 400, -32020),
                (self.modern("tools/list", "Mcp-Method: tools/list"), 400, -32020),
                (self.modern("tools/list", version="2099-01-01"), 400, -32022),
                (self.modern("initialize"), 404, -32601)):
            self.assertEqual((answer.status, answer.json["error"]["code"]), (status, code))

    def test_unknown_revisions(self):
        error = self.modern("tools/list", version="2099-01-01").json["error"]
        self.assertEqual(error["data"], dict(supported=[NEWEST], requested="2099-01-01"))
        for message, version, status in ((dict(id=1, method="ping"), "1999-01-01", 400),
                                         (dict(method="notifications/initialized"), "x", 400),
                                         (dict(id=1, method="initialize"), "2099-01-01", 200),
                                         (dict(id=1, method="ping"), "2025-06-18", 200)):
            answer = self.post(dict(message, jsonrpc="2.0"), "MCP-Protocol-Version: " + version)
            self.assertEqual(answer.status, status, (message, version))

    def test_batches(self):
        ping = dict(jsonrpc="2.0", id=1, method="ping")
        note = dict(jsonrpc="2.0", method="notifications/initialized")
        call = dict(jsonrpc="2.0", id=2, method="tools/call", params=dict(name="list_drafts"))
        self.assertEqual(self.post([ping, note]).json, [dict(jsonrpc="2.0", id=1, result={})])
        self.assertEqual(self.post([note, note]).status, 202)
        answers = {a.get("id"): a for a in self.post([call, ping, dict(call, id=3), 5]).json}
        self.assertEqual((answers[1]["result"], answers[2]["result"]["isError"]), ({}, False))
        self.assertEqual([answers[x]["error"]["code"] for x in (3, None)], [-32600, -32600])
        self.assertEqual(self.post([ping], "MCP-Protocol-Version: 2025-11-25").status, 400)
        self.assertEqual([self.post([ping] * n).status for n in (64, 65)], [200, 400])

    def test_bad_messages(self):
        for body, code in ((b"{", -32700), (b"[]", -32600), (b'{"jsonrpc": "2.0"}', -32600),
                           (b'{"jsonrpc": "2.0", "id": null, "method": "ping"}', -32600)):
            answer = self.post(body)
            self.assertEqual((answer.status, answer.json["error"]["code"]), (400, code), body)
        self.assertEqual(curl(self.node.url + "/mcp").status, 405)
        self.assertEqual(self.post({}, "Origin: http://evil.example").status, 403)
