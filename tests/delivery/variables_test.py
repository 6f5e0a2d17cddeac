"""The command line, `confman run` and libconfman read the same variables as the SDKs."""
import os
import pathlib
import subprocess
from collections.abc import Iterator

import pytest

from lib.libconfman import NO, OK, Driver
from lib.node import Node, confman_bin, free_port, target, wait_until
from lib.projects import Team, enable_auth
from lib.seal import make_key

pytestmark = pytest.mark.skipif(target() != "confman", reason="only for confman")

SECONDS = 60
PRINTS = ("--", "sh", "-c", 'echo "$LIMIT"; exec sleep 600')


@pytest.fixture(name="node")
def own_node() -> Iterator[Node]:
    with Node() as started:
        yield started


@pytest.fixture(name="shop")
def project(node: Node) -> Team:
    shop = Team(enable_auth(node), "shop", review=[])
    for environment, limit in ("dev", 1), ("prod", 7):
        shop.root.put("config/shop/limit?environment=" + environment, dict(value=limit))
    return shop


def add_key(shop: Team) -> str:
    return str(shop.root.post("service-accounts/shop--prod?action=key", {})["key"])


def revoke(shop: Team, key: str) -> None:
    shop.root.delete("service-accounts/shop--prod?key=" + key.split("_")[2])


def start(node: Node, request: pytest.FixtureRequest, *words: str,
          **variables: str) -> subprocess.Popen[str]:
    process = subprocess.Popen([confman_bin(), *words], stdout=subprocess.PIPE, text=True,
                               env=dict(os.environ, CONFMAN_ENDPOINT=node.endpoint, **variables))
    request.addfinalizer(process.terminate)
    return process


def test_every_command_reads_the_token_file(node: Node, shop: Team, tmp_path: pathlib.Path) -> None:
    path = tmp_path / "token"
    cli = node.cli.using(env=dict(CONFMAN_TOKEN_FILE=str(path)))
    assert str(path) in cli.expect(2, "config", "list").stderr
    for encoding in "ascii", "utf-8-sig":
        path.write_text(shop.tokens["prod"] + "\r\n", encoding=encoding)
        assert cli.must("config", "get", "limit") == "7\n"
    assert cli.must("run", "--", "printenv", "LIMIT") == "7\n"
    assert cli.must("run", "--", "printenv", "LIMIT", token=shop.tokens["dev"]) == "1\n"
    for other in dict(CONFMAN_TOKEN="a"), dict(CONFMAN_USER="root:pw"):
        assert "conflict" in cli.expect(2, "config", "list", env=other).stderr
    path.write_text(shop.tokens["prod"], encoding="utf-16")
    assert "UTF-8" in cli.expect(2, "config", "list").stderr
    for text in "\n", "two\nlines":
        path.write_text(text, encoding="ascii")
        cli.expect(2, "config", "list")


def test_run_follows_the_token_file(node: Node, shop: Team, tmp_path: pathlib.Path,
                                    request: pytest.FixtureRequest) -> None:
    path, old = tmp_path / "token", add_key(shop)
    path.write_text(old, encoding="ascii")
    process = start(node, request, "run", *PRINTS, CONFMAN_TOKEN_FILE=str(path))
    assert process.stdout and process.stdout.readline() == "7\n"
    path.write_text(shop.tokens["prod"], encoding="ascii")
    revoke(shop, old)
    shop.root.put("config/shop/limit?environment=prod", dict(value=8))
    assert process.stdout.readline() == "8\n"


@pytest.mark.check
def test_a_lock_is_released_with_the_renewed_token(node: Node, shop: Team,
                                                   tmp_path: pathlib.Path) -> None:
    shop.root.put("service-accounts/cron", dict(roles=["root"]))
    old, new = (shop.root.post("service-accounts/cron?action=key", {})["key"] for _ in range(2))
    path = tmp_path / "token"
    path.write_text(old, encoding="ascii")
    node.cli.must("lock", "job", "--", "sh", "-c",
                  f"echo {new} >{path}; {confman_bin()} service-account key revoke cron "
                  + old.split("_")[2], env=dict(CONFMAN_TOKEN_FILE=str(path)))
    node.cli.expect(1, "get", "job/", "--prefix", token=new)


def test_run_reads_the_variables(node: Node, shop: Team, tmp_path: pathlib.Path) -> None:
    cache = tmp_path / "cache"
    cli = node.cli.using(user="root:pw", env=dict(
        CONFMAN_PROJECT="shop", CONFMAN_ENVIRONMENT="prod", CONFMAN_CACHE_FILE=str(cache),
        CONFMAN_CLIENT="web", CONFMAN_INSTANCE="pod-7"))
    done = cli.expect(0, "run", "--", "printenv", "LIMIT", "CONFMAN_CACHE_FILE")
    assert (done.stdout, done.stderr) == (f"7\n{cache}.sdk\n", "")
    assert [(c["client"], c["instance"]) for c in shop.root.get("deliveries")["clients"]] == [
        ("web", "pod-7")]
    assert cli.must("run", "-e", "dev", "--cache-file", "", "--", "printenv", "LIMIT") == "1\n"
    down = cli.using(env=dict(CONFMAN_ENDPOINT=f"127.0.0.1:{free_port()}", CONFMAN_TIMEOUT="200ms"))
    assert down.must("run", "--", "printenv", "LIMIT") == "7\n"
    down.expect(3, "run", "--", "true", env=dict(CONFMAN_STRICT_READS="true"))
    down.expect(2, "run", "--", "true", env=dict(CONFMAN_STRICT_READS="perhaps"))


def test_run_reads_the_cache_key_variable(node: Node, shop: Team, tmp_path: pathlib.Path) -> None:
    key, cache = make_key(tmp_path), str(tmp_path / "cache")
    cli = node.cli.using(token=shop.tokens["prod"], env=dict(CONFMAN_CACHE_KEY_FILE=key))
    show = ("--", "sh", "-c", 'echo "$CONFMAN_CACHE_KEY_FILE"')
    assert "needs --cache-file" in cli.expect(2, "run", *show).stderr
    assert cli.must("run", *show, env=dict(CONFMAN_CACHE_FILE=cache)) == key + "\n"
    for path in cache, "":
        assert cli.must("run", "--cache-file", path, *show) == "\n"


def test_the_cache_does_not_overrule_a_refusal(node: Node, shop: Team,
                                               tmp_path: pathlib.Path) -> None:
    key = add_key(shop)
    words = ("run", "--cache-file", tmp_path / "cache", "--", "printenv", "LIMIT")
    assert node.cli.must(*words, token=key) == "7\n"
    revoke(shop, key)
    for command in words, ("run", "--", "true"):
        done = node.cli.expect(1, *command, token=key)
        assert (done.stdout, "token" in done.stderr) == ("", True)


@pytest.mark.check
def test_libconfman_reads_the_variables(node: Node, shop: Team, tmp_path: pathlib.Path) -> None:
    (tmp_path / "password").write_text("pw\n", encoding="ascii")
    driver = Driver(node.endpoint, CONFMAN_USER="root", CONFMAN_ENVIRONMENT="prod",
                    CONFMAN_PASSWORD_FILE=str(tmp_path / "password"), CONFMAN_CLIENT="web",
                    CONFMAN_INSTANCE="pod-7", CONFMAN_CACHE_FILE=str(tmp_path / "cache"),
                    CONFMAN_STRICT_READS="true", CONFMAN_TIMEOUT="2s")
    assert driver.ask("get", "-", "shop/limit").split()[-1] == "7"
    assert driver.ask("copy", "-", "shop/", 0).startswith(OK)
    assert driver.ask("wait", 2, 30000) == OK
    assert [(c["client"], c["instance"]) for c in shop.root.get("deliveries")["clients"]] == [
        ("web", "pod-7")]
    wait_until((tmp_path / "cache").exists, SECONDS, "the cache file is written")
    node.kill()
    wait_until(lambda: driver.ask("cget", "shop/limit").startswith(NO), SECONDS, "reads fail")
    driver.close()


def test_a_program_with_a_revoked_key_stays_listed(node: Node, shop: Team,
                                                   request: pytest.FixtureRequest) -> None:
    def states() -> list[str]:
        listed = node.cli.must("deliveries", "shop/limit", "-e", "prod", token=shop.tokens["prod"])
        return [word for word in listed.split() if word in ("running", "gone")]
    key = add_key(shop)
    start(node, request, "run", *PRINTS, CONFMAN_TOKEN=key)
    wait_until(lambda: states() == ["running"], SECONDS, "the program runs")
    revoke(shop, key)
    wait_until(lambda: states() == ["gone"], SECONDS, "it is listed as gone")
