"""The OpenAPI document: it covers every route, is valid and true, and yields a working client."""
import fcntl
import filecmp
import os
import shutil
import subprocess
import sys
import tempfile
import unittest

import pytest

from lib import routes
from lib.node import ROOT, ServerTest, confman_bin, confman_only
from lib.samples import add_samples, sample_node
from lib.web import curl

HERE = os.path.join(ROOT, "tests", "pipeline", "openapi")
VENV = os.path.join(ROOT, "build", "openapi-tools")
# OPENAPI_EXAMPLES=100 OPENAPI_SEED=7 searches further.
EXAMPLES, SEED = os.environ.get("OPENAPI_EXAMPLES", "3"), os.environ.get("OPENAPI_SEED", "1")


def install_tools():
    pins, installed = os.path.join(HERE, "requirements.txt"), os.path.join(VENV, "installed.txt")
    os.makedirs(VENV, exist_ok=True)
    with open(VENV + ".lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not os.path.exists(installed) or not filecmp.cmp(pins, installed, shallow=False):
            subprocess.run([sys.executable, "-m", "venv", "--clear", VENV], check=True)
            subprocess.run([VENV + "/bin/pip", "install", "-q", "--no-deps", "--no-compile",
                            "-r", pins], check=True)
            shutil.copy(pins, installed)


@confman_only
class DocumentTest(ServerTest):
    def test_the_command_prints_what_the_server_serves(self):
        served = curl(self.node.url + "/v1/openapi.json")
        self.assertEqual(served.headers["content-type"], "application/json")
        self.assertEqual(served.json["openapi"], "3.1.0")
        self.assertEqual(served.body, subprocess.check_output([confman_bin(), "docs", "openapi"]))

    def test_the_routes_outside_the_table_are_described(self):
        paths = curl(self.node.url + "/v1/openapi.json").json["paths"]
        for path in routes.table("src/node/call/status/pages.c", r'{ "(/[a-z/]+)", \w+ }'):
            answer = curl(self.node.url + path)
            self.assertIn(answer.headers["content-type"].split(";")[0],
                          paths[path]["get"]["responses"][str(answer.status)]["content"])
        self.assertIn("/v1/vault/sys/import/{mount}", paths)

    def generator_error(self, table, row):
        """The generator's complaint if a table has one more row."""
        src = self.enterContext(tempfile.TemporaryDirectory())
        for folder in ("base", "api/rest"):
            shutil.copytree(os.path.join(ROOT, "src", folder), os.path.join(src, folder),
                            ignore=shutil.ignore_patterns("*.c"))
        with open(os.path.join(src, "api/rest", table), "a", encoding="ascii") as f:
            f.write(row + "\n")
        done = subprocess.run([sys.executable, os.path.join(ROOT, "tools/openapi.py"), src,
                               src + "/out.h"], capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 1, done)
        return done.stderr

    def test_a_route_without_a_description_fails_the_build(self):
        self.assertIn("no description of GET UNDESCRIBED", self.generator_error(
            "route.def", 'ROUTE(UNDESCRIBED, "GET, HEAD", "/v1/x", 0, store, x, x, x)'))

    def test_a_description_without_a_route_fails_the_build(self):
        self.assertRegex(self.generator_error("spec/admin.api", "PUT STATUS x -- X.\n  204: none"),
                         r"admin.api:\d+: route.def has no PUT STATUS")


@confman_only
@pytest.mark.check
class ToolsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        install_tools()

    def setUp(self):
        self.node = self.enterContext(sample_node())
        with open(os.path.join(self.node.folder, "openapi.json"), "wb") as f:
            f.write(curl(self.node.url + "/v1/openapi.json").body)

    def tool(self, name, *args):
        env = dict(os.environ, PATH=VENV + "/bin:" + os.environ["PATH"], PYTHONHASHSEED="0",
                   PYTHONPATH="", NO_PROXY="127.0.0.1")
        done = subprocess.run([name, *args], cwd=self.node.folder, env=env, text=True,
                              capture_output=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_the_document_is_valid(self):
        self.tool("openapi-spec-validator", "openapi.json")

    def test_the_examples_work(self):
        add_samples(self.node)
        self.tool("python", HERE + "/fuzz.py", self.node.url, "examples")

    @pytest.mark.soak
    def test_schemathesis_finds_no_mismatch_or_server_error(self):
        add_samples(self.node)
        self.tool("python", HERE + "/fuzz.py", self.node.url, EXAMPLES, SEED)

    @pytest.mark.soak
    def test_a_generated_client_writes_and_reads_a_config(self):
        with open(os.path.join(self.node.folder, "client.yaml"), "w", encoding="ascii") as f:
            f.write("post_hooks: []\n")     # Formatting the code would only take time.
        self.tool("openapi-python-client", "generate", "--path", "openapi.json", "--meta", "none",
                  "--config", "client.yaml", "--output-path", "confman_client",
                  "--fail-on-warning")
        self.node.add_environments("prod")
        self.tool("python", HERE + "/generated_client.py", self.node.folder, self.node.url)
