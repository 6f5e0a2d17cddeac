"""Runs the READMEs' install commands, and the Python README's recipe with the real gunicorn."""
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import urllib.request

import pytest

from lib.node import ROOT, Node
from lib.sdk import BUILD, LANGUAGES, SECONDS, Relay, poll
from lib.web import curl

APPLICATION = """
import json, os, confman
client = confman.Client()
config = client.config("app/", dict)

def app(environ, start_response):
    start_response("200 OK", [])
    return [json.dumps([os.getpid(), config.value["timeout"]]).encode()]
"""


def blocks(language, kind):
    text = pathlib.Path(ROOT, "sdk", language, "README.md").read_text(encoding="utf-8")
    return re.findall(r"^```%s\n(.*?)^```$" % kind, text, re.M | re.S)


@pytest.mark.skipif("go" not in LANGUAGES, reason="Go is not selected")
@pytest.mark.parametrize("source", ["../confman", "COMMIT"], ids=["clone", "git"])
def test_go_install_commands(source, tmp_path):
    clone, module = tmp_path / "confman", tmp_path / "shop"
    shutil.copytree(os.path.join(ROOT, "sdk", "go"), clone / "sdk" / "go")
    # Git takes the clone for the server, and may use no network.
    settings = {"url.%s.insteadOf" % clone: "https://git.invalid/confman",
                "protocol.allow": "never", "protocol.file.allow": "always",
                "user.name": "test", "user.email": "test@git.invalid"}
    env = dict(os.environ, CGO_ENABLED="0", GOWORK="off", GIT_CONFIG_COUNT=str(len(settings)))
    for number, (key, value) in enumerate(settings.items()):
        env.update({"GIT_CONFIG_KEY_%d" % number: key, "GIT_CONFIG_VALUE_%d" % number: value})

    def shell(script, folder):
        done = subprocess.run(["sh", "-ec", script], cwd=folder, env=env, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        assert done.returncode == 0, done.stdout
        return done.stdout.strip()

    commit = shell("git init -q; git add .; git commit -qm SDK; git rev-parse HEAD", clone)
    has_flags = not shell("go env GOVERSION", clone).startswith(("go1.19", "go1.20"))
    shutil.copytree(clone / "sdk/go" / ("flags/example" if has_flags else "example"), module)
    commands, = [block for block in blocks("go", "sh") if source in block]
    for name, value in ("HOST", "git.invalid"), ("REPOSITORY", "confman"), ("COMMIT", commit):
        commands = commands.replace(name, value)
    shell("go mod init shop\n%sgo build -buildvcs=false -ldflags '-s -w' ." % commands, module)
    assert (module / "shop").exists()


@contextlib.contextmanager
def gunicorn(folder, endpoint, timeout, *options):
    """Yields a function that returns a worker's process ID and value, and the master."""
    recipe, = [block for block in blocks("python", "python") if "def when_ready" in block]
    (folder / "gunicorn.conf.py").write_text(recipe.replace("10.0.0.5", "127.0.0.1"))
    (folder / "myapp.py").write_text(APPLICATION)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = "http://127.0.0.1:%d/" % listener.getsockname()[1]
        master = subprocess.Popen(
            [os.path.join(BUILD, "python", "venv", "bin", "python"), "-m", "gunicorn", "-w", "2",
             "-b", "fd://%d" % listener.fileno(), *options, "myapp:app"],
            cwd=folder, pass_fds=[listener.fileno()], start_new_session=True,
            env=dict(HOME=str(folder), CONFMAN_ENDPOINT=endpoint, CONFMAN_CLIENT="shop",
                     CONFMAN_CACHE_FILE=str(folder / "cache"), CONFMAN_TIMEOUT=timeout))

    def ask():
        with urllib.request.urlopen(url, timeout=SECONDS) as response:
            return json.load(response)
    try:
        yield ask, master
        master.terminate()
        assert master.wait(SECONDS) == 0
    finally:
        if master.poll() is None:
            os.killpg(master.pid, signal.SIGKILL)
            master.wait()


def write(node, timeout):
    answer = curl(node.url + "/v1/txn", "-H", "Content-Type: application/json", "-d",
                  json.dumps(dict(changes=[dict(key="app/timeout", value=timeout)])))
    assert answer.status == 200, answer.body


def await_states(node, wanted):
    def states():
        clients = curl(node.url + "/v1/deliveries?client=shop").json["clients"]
        return [s["state"] for c in clients if c["connected"] for s in c["subscriptions"]]
    poll(states, lambda found: found == wanted, "the states are %s" % wanted)


@pytest.mark.skipif("python" not in LANGUAGES, reason="Python is not selected")
def test_gunicorn_workers_follow_changes_with_preload(tmp_path):
    def await_workers(timeout):
        values = {}
        poll(lambda: values.update([ask()]), lambda _: list(values.values()) == [timeout] * 2,
             "both workers have the timeout %d" % timeout)

    with Node() as node:
        write(node, 5)
        with gunicorn(tmp_path, node.endpoint, str(SECONDS), "--preload") as (ask, _):
            await_workers(5)
            write(node, 6)
            await_workers(6)
            await_states(node, ["running"] * 3)


@pytest.mark.skipif("python" not in LANGUAGES, reason="Python is not selected")
def test_gunicorn_recipe(tmp_path):
    def instances():
        return curl(node.url + "/v1/services/web?health=any").json

    def await_running():
        await_states(node, ["running"] * 2)

    with Node() as node, contextlib.closing(Relay(node)) as relay:
        write(node, 5)
        with gunicorn(tmp_path, node.endpoint, str(SECONDS)) as (ask, _):
            await_running()
            write(node, 6)
            await_running()
            values = {}
            poll(lambda: values.setdefault(*ask()), lambda _: len(values) == 2, "both answer")
            assert list(values.values()) == [6, 6]
            poll(instances, bool, "the master registers")
        assert instances() == []

        write(node, 7)
        with gunicorn(tmp_path, "127.0.0.1:%d" % relay.port, "1") as (ask, _):
            assert ask()[1] == 6
            relay.open()
            poll(instances, bool, "the master registers")
            await_running()
            assert ask()[1] == 7
