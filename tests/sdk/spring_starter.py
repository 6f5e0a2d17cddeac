"""The Spring Boot starter in a real application (drivers/java/SpringDriver.java), with one server.
It starts Spring several times, so only `make conformance` runs it."""
import contextlib
import json
import os
import shutil
import subprocess

import pytest

from lib.node import ROOT, Node, free_port
from lib.projects import Team, enable_auth
from lib.sdk import SECONDS, Driver, Program, poll, typed
from lib.seal import make_key
from lib.web import curl

pytestmark = pytest.mark.skipif(not shutil.which("mvn"), reason="the starter needs Maven and Java")
TEXT = "${user.home} \\${a${b}} ${"


class Application(Driver):
    def __init__(self, folder, endpoint, **variables):
        Program.__init__(self, "java", "spring_driver", folder, {
            "SPRING_CONFIG_IMPORT": "confman:app/", "SPRING_APPLICATION_NAME": "shop",
            "SPRING_MAIN_BANNERMODE": "off", "LOGGING_LEVEL_ROOT": "off",
            "CONFMAN_ENDPOINT": endpoint, "CONFMAN_CACHE_FILE": str(folder / "cache"),
            "CONFMAN_TIMEOUT": str(SECONDS // 2), **variables})

    def await_health(self, **wanted):
        return poll(lambda: self.ask("health", "health"),
                    lambda health: wanted.items() <= health.items(), f"the health has {wanted}")

    close = Program.kill


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    subprocess.run([os.path.join(ROOT, "sdk", "java", "build.sh")], check=True)
    with Node(args=["--seal-key-file", make_key(tmp_path_factory.mktemp("seal"))]) as server:
        yield server


def write(node, **values):
    """One transaction; None deletes. db__url stands for app/db/url."""
    changes = [dict(key="app/" + key.replace("__", "/"),
                    **(dict(op="delete") if value is None else typed(value)))
               for key, value in values.items()]
    answer = curl(node.url + "/v1/txn", "-H", "Content-Type: application/json",
                  "-d", json.dumps(dict(changes=changes)))
    assert answer.status == 200, answer.body


def await_delivery(node, state, error=""):
    def read():
        clients = curl(node.url + "/v1/deliveries?client=shop").json["clients"]
        return [s for c in clients if c["connected"] for s in c["subscriptions"]]
    poll(read, lambda found: [(s["state"], error in repr(s)) for s in found]
         == [(state, True)], "the application is %s %s" % (state, error))


def test_refresh_refusal_and_cache_file(node, tmp_path):
    write(node, timeout=5, name=TEXT.replace("${", "$${"), db__url="a", db__pools={"read": 1},
          region="eu")
    with contextlib.closing(Application(tmp_path, node.endpoint)) as app:
        app.expect("config", timeout=5, name=TEXT, first_name=TEXT, environment_name=TEXT, url="a",
                   pools={"read": 1})
        await_delivery(node, "running")

        write(node, timeout=6, name="new", zone="b", db__url=None, db__pools={"write": 2})
        good = dict(timeout=6, name="new", environment_name="new", zone="b", url="unset",
                    pools={"write": 2})
        app.expect("config", **good)
        await_delivery(node, "running")

        for error, timeout, name in (("timeout must be greater than 0", -1, "bad"),
                                     ("timeout has the wrong type", "soon", "bad"),
                                     ("timeout must not be null", None, "bad"),
                                     ("the listener refuses", 7, "veto")):
            write(node, timeout=timeout, name=name, db__url="refused")
            await_delivery(node, "failed", error)
            assert good.items() <= app.current().items()
            assert error in app.await_health(status="UP")["rejected"]
        assert app.finish() == 0, app.output()

    # The server's configs are invalid at the start, so the cache file is used until they are fixed.
    write(node, timeout=-1, name="bad")
    with contextlib.closing(Application(tmp_path, node.endpoint)) as app:
        app.expect("config", first_name="new", **good)
        await_delivery(node, "failed", "timeout must be greater than 0")
        write(node, timeout=8, name="fixed")
        app.expect("config", timeout=8, name="fixed", url="refused")
        await_delivery(node, "running")

    with contextlib.closing(Application(tmp_path, "127.0.0.1:%d" % free_port())) as app:
        app.expect("config", timeout=8, first_name="fixed")
        app.await_health(status="UP", connected=False, fromCache=True)


def test_flags_token_file_and_strict_reads(node, tmp_path):
    (tmp_path / "token").write_text("unchecked\n")
    with Node() as own:
        write(own, timeout=5, region="eu")
        assert curl(own.url + "/v1/flags/new-checkout", "-X", "PUT", "-H",
                    "Content-Type: application/json", "-d", '{"enabled": true}').status == 201
        with contextlib.closing(Application(
                tmp_path, own.endpoint, CONFMAN_STRICT_READS="true", CONFMAN_TIMEOUT="10",
                CONFMAN_TOKEN_FILE=str(tmp_path / "token"))) as app:
            app.expect("config", timeout=5)
            health = app.await_health(status="UP", connected=True, fromCache=False)
            assert (health["endpoint"], health["revision"] > 0) == (own.url, True)
            poll(lambda: app.ask("flag", "flag")["on"], bool, "the flag is on")
            own.stop()
            app.await_health(status="DOWN", connected=False)
            assert "strict reads" in app.ask("error", "get")["message"]
            assert app.ask("flag", "flag")["on"]
            own.start()
            app.await_health(status="UP", connected=True)
            assert app.current()["timeout"] == 5


def test_a_project_restarts_during_an_outage(node, tmp_path):
    (tmp_path / "seal").mkdir()
    with Node(args=["--seal-key-file", make_key(tmp_path / "seal")]) as own:
        team = Team(enable_auth(own), "shop")
        developer = team.rest["developer"]
        developer.put("secrets/dev/db?namespace=shop", dict(data=dict(password="hunter2")))
        developer.put("flags/shop.new-checkout?environment=dev", dict(enabled=True))
        for key, value in dict(timeout=5, region="eu",
                               name="${secret:shop/dev/db#password}").items():
            developer.put("config/shop/%s?environment=dev" % key, dict(value=value))
        variables = dict(SPRING_CONFIG_IMPORT="confman:", CONFMAN_TOKEN=team.tokens["dev"],
                         CONFMAN_CACHE_KEY_FILE=make_key(tmp_path))

        def run(**more):
            with contextlib.closing(
                    Application(tmp_path, own.endpoint, **variables, **more)) as app:
                app.expect("config", timeout=5, name="hunter2")
                assert app.ask("flag", "flag")["on"]
                assert app.finish() == 0, app.output()
        run()
        own.stop()
        run(CONFMAN_TIMEOUT="1")


def test_what_running_beans_do_not_get(node, tmp_path):
    def rotate(password):
        answer = curl(node.url + "/v1/secrets/db", "-X", "PUT", "-H",
                      "Content-Type: application/json",
                      "-d", json.dumps(dict(data=dict(password=password))))
        assert answer.status < 300, answer.body

    rotate("hunter2")
    write(node, timeout=5, name="a", region="eu", retries=2, db__url="a",
          login__password="${secret:secret/db#password}")
    with contextlib.closing(Application(tmp_path, node.endpoint)) as app:
        app.expect("config", timeout=5)
        await_delivery(node, "running")

        for key, bad, good, error in (
                ("retries", "abc", 2, "${retries} of the bean copies cannot be converted to int"),
                ("pause", "long", None, "${pause} of the bean copies cannot be converted"),
                ("region", None, "eu", "${region} of the bean copies has no value")):
            write(node, **{key: bad})
            await_delivery(node, "failed", error)
            write(node, **{key: good})
            await_delivery(node, "running")

        for key, new, old in (("retries", 3, 2), ("pause", "2s", None), ("cache__size", 1, None),
                              ("mail__maxSize", 1, None), ("reports__password", "new", None),
                              ("extra", True, None), ("logging__level__shop", "warn", None),
                              ("spring__datasource__password", "new", None)):
            write(node, **{key: new})
            await_delivery(node, "needs_restart", "apply " + key.replace("__", ".").lower())
            write(node, **{key: old})
            await_delivery(node, "running")

        write(node, unused=0, login__unused=0, cache__unused=0, reports__unused=0, timeout=7)
        app.expect("config", timeout=7)
        await_delivery(node, "running")

        # Other properties are still refreshed while a restart is needed.
        rotate("hunter3")
        await_delivery(node, "needs_restart", "apply login.password")
        app.await_health(status="UP", needsRestart="a restart is needed to apply login.password")
        write(node, timeout=6, db__url="b", unused=1, login__unused=1)
        app.expect("config", timeout=6, url="b")
        await_delivery(node, "needs_restart", "apply login.password")
        rotate("hunter2")
        await_delivery(node, "running")

    write(node, retries="abc")
    with contextlib.closing(Application(tmp_path, node.endpoint)) as app:
        app.expect("config", timeout=6)     # from the cache file
        await_delivery(node, "failed", "cannot be converted to int")
    write(node, retries=None, login__password=None)
