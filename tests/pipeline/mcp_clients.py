"""The official MCP clients, of Python (installed into build/clients) and of npm (node_mcp/), with a
key of a service account: each finds why somebody gets a variant of a flag and proposes a change,
which a person approves and publishes. `make conformance` calls it."""
import json
import os
import subprocess
import sys
import tempfile

from lib.node import ROOT, Node, confman_bin
from lib.npm import install

HERE = os.path.dirname(os.path.abspath(__file__))
VENV = os.path.join(ROOT, "build", "clients", "mcp")
VERSION = "2.4.1"
PROGRAM = """
import asyncio, json, os, httpx2
from mcp.client.client import Client
from mcp.client.streamable_http import streamable_http_client

async def main():
    http = httpx2.AsyncClient(headers={"authorization": "Bearer " + os.environ["TOKEN"]})
    async with http, Client(streamable_http_client(os.environ["MCP"], http_client=http)) as c:
        why = await c.call_tool("explain_flag",
                                {"name": "checkout", "context": {"targetingKey": "ann"}})
        change = {"key": "shop/limit", "value": 60, "type": "number"}
        draft = await c.call_tool("propose_change", {"title": "more for ann", "changes": [change],
                                                     "change_log": "she asked"})
        print(json.dumps({"tools": len((await c.list_tools()).tools),
                          "why": why.structured_content, "draft": draft.structured_content["id"]}))

asyncio.run(main())
"""


def python_client():
    python = os.path.join(VENV, "bin", "python")
    if not os.path.exists(os.path.join(VENV, "done")):
        subprocess.run([sys.executable, "-m", "venv", VENV], check=True)
        subprocess.run([python, "-m", "pip", "install", "-q", "mcp==" + VERSION], check=True)
        open(os.path.join(VENV, "done"), "w", encoding="ascii").close()
    return [python, "-c", PROGRAM], HERE


def npm_client():
    folder = os.path.join(HERE, "node_mcp")
    install(folder, "the MCP client")
    return ["node", "client_test.js"], folder


def check(node, audit, client):
    def cli(*args, user="root:pw"):
        done = subprocess.run([confman_bin(), *args, "--endpoint", node.endpoint, "--user", user],
                              check=True, text=True, capture_output=True)
        return done.stdout.strip()

    cli("config", "set", "shop/limit", "30", "--type", "number", "--force")
    command, folder = client
    env = dict(os.environ, MCP=node.url + "/mcp", TOKEN=check.key)
    said = json.loads(subprocess.run(command, cwd=folder, env=env, check=True, text=True,
                                     capture_output=True, timeout=60).stdout)
    assert said["tools"] > 10 and said["why"]["variant"] == "on", said
    draft = str(said["draft"])
    cli("draft", "approve", draft, user="ann:pw")
    cli("draft", "publish", draft, user="ann:pw")
    assert cli("config", "get", "shop/limit") == "60"
    with open(audit, encoding="utf-8") as f:
        lines = [json.loads(line) for line in f]
    tools = [x["tool"] for x in lines if x["user"] == "service:robot" and x["request"] == "tool"]
    assert {"explain_flag", "propose_change"} <= set(tools), tools
    assert any(x["user"] == "ann" and "confman/config/default/shop/limit" in x.get("put", [])
               for x in lines), lines[-3:]


def main():
    passed = 0
    with tempfile.TemporaryDirectory() as folder:
        audit = os.path.join(folder, "audit.log")
        with Node(args=["--audit-log", audit]) as node:
            def cli(*args):
                return subprocess.run([confman_bin(), *args, "--endpoint", node.endpoint],
                                      check=True, text=True, capture_output=True).stdout.strip()

            cli("flag", "set", "checkout", '{"percentage": 0, "target_users": ["ann"]}')
            cli("user", "add", "root:pw")
            cli("user", "grant-role", "root", "root")
            cli("user", "add", "ann:pw")
            cli("user", "grant-role", "ann", "root")
            cli("role", "add", "assistant")
            cli("role", "grant", "assistant", "--environment", "default", "--verbs",
                "read,propose")
            cli("service-account", "set", "robot", "--roles", "assistant")
            check.key = cli("service-account", "key", "add", "robot")
            cli("auth", "enable")
            for client in (python_client(), npm_client()):
                check(node, audit, client)
                passed += 1
    print("%d passed, 0 failed" % passed)


if __name__ == "__main__":
    main()
