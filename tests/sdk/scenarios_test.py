"""The same scenarios for every client library. Each scenario and language is reported as one test.

    tests/sdk/run.sh                            builds the libraries, then runs this suite
    tests/py -m pytest tests/sdk -k 'rollout and java'      after sdk/java/build.sh

SDK_LANGUAGES=c,go selects languages too. tests/lib/sdk_scenarios.py says how a scenario runs.
"""
import contextlib
import importlib
import itertools
import os
import subprocess

import pytest

from lib.issuer import Issuer
from lib.node import free_port
from lib.sdk import BUILD, LANGUAGES, PASSWORD, Relay, SecureCluster, poll
from lib.sdk_scenarios import DEFAULTS, DELETE, SCENARIOS, TOKEN_WORDS, Runner, scenario
from sdk.scenarios.team import Team

for subject in ("flags", "providers", "writes", "balancing", "tokens", "large", "outage",
                "projects", "locks", "outcomes", "reconnects"):
    importlib.import_module("sdk.scenarios." + subject)


@scenario
def inheritance(app):
    driver = app.reset()
    app.write({(app.parent, "app/name"): "inherited", "app/name": DELETE})
    driver.expect("config", name="inherited")
    app.write({(app.parent, "app/name"): "grüße \u2028 \U0001f600"})
    driver.expect("config", name="grüße \u2028 \U0001f600")
    app.write({(app.other, "app/name"): "of another parent"})
    app.cleanup.callback(app.set_parent, app.parent)
    app.set_parent(app.other)
    driver.expect("config", name="of another parent")
    app.write({(app.other, "app/name"): DELETE})
    driver.expect("config", name="")
    app.write({"app/name": "own"})
    driver.expect("config", name="own")


@scenario
def references(app):
    driver = app.reset()
    app.write({(app.other, "shared/host"): "db1", "shared/port": 5432})
    app.write({"app/db/url": "pg://${%s:shared/host}:${shared/port}" % app.other})
    driver.expect("config", url="pg://db1:5432")
    app.write({(app.other, "shared/host"): "db2"})
    driver.expect("config", url="pg://db2:5432")
    app.write({"shared/port": 6432})
    driver.expect("config", url="pg://db2:6432")


@scenario
def unresolved_reference(app):
    driver = app.reset()
    app.write({"shared/url": "pg://db"})
    app.write({"app/db/url": "${shared/url}"})
    driver.expect("config", url="pg://db")
    app.call("DELETE", "/v1/config/shared/url?force=true&environment=" + app.language)
    driver.expect_message("error", "app/db/url")
    assert driver.current()["url"] == "pg://db"


@scenario
def transaction_seen_whole(app):
    driver = app.reset()
    start = driver.position
    for timeout in itertools.islice(app.numbers, 8):
        app.write({"app/timeout": timeout, "app/name": str(timeout), "app/db/url": str(timeout)})
    driver.expect("config", timeout=timeout)
    seen = [e for e in driver.events("config", start) if e["timeout"] != app.timeout]
    assert all(e["name"] == e["url"] == str(e["timeout"]) for e in seen), seen
    assert seen == sorted(seen, key=lambda e: e["timeout"])


@scenario
def refused_change_keeps_old_values(app):
    driver = app.reset()
    for bad in (-1, "soon", DELETE):
        app.write({"app/timeout": bad, "app/name": "refused"})
        driver.expect_message("error", "timeout")
        assert "timeout" in app.await_deliveries("failed")[0]["error"].lower()
        current = driver.current()
        assert (current["timeout"], current["name"]) == (app.timeout, "")
        # The server does not send the name again, so the library must have remembered it.
        driver.expect("config", timeout=app.write_timeout(), name="refused")
        app.await_deliveries("running")
        app.reset()


@scenario
def change_that_needs_a_restart(app):
    if app.language == "c":
        pytest.skip("the C driver applies every change")
    driver = app.reset()
    app.write({"app/name": "restart", "app/db/password": app.secret_reference})
    text = "a restart is needed to apply app/db/password, app/name"
    driver.expect("error", message=text)
    assert text in repr(app.await_deliveries("needs_restart"))
    assert driver.current()["name"] == ""
    for relay in app.relays:
        relay.close()
    app.await_deliveries()
    for relay in app.relays:
        relay.open()
    assert text in repr(app.await_deliveries("needs_restart"))
    app.write(DEFAULTS)
    app.await_deliveries("running")


@scenario
def rotated_secret(app):
    driver = app.reset()
    app.write({"app/db/password": app.secret_reference})
    driver.expect("config", password=app.secrets[-1])
    driver.expect("config", password=app.rotate_secret())
    app.await_deliveries("running")
    cached = app.copy_cache()[1].read_bytes()
    assert not [secret for secret in app.secrets if secret.encode() in cached]
    assert os.stat(app.cache).st_mode & 0o777 == 0o600


@scenario
def secret_stays_out_of_errors(app):
    driver = app.reset()
    start = driver.position
    app.write({"app/timeout": app.secret_reference})
    driver.expect_message("error", "timeout")
    reported = app.await_deliveries("failed"), driver.events("error", start)
    assert app.secrets[-1] not in repr(reported)


@scenario
def good_rollout(app):
    driver = app.reset()
    timeout = next(app.numbers)
    rollout = app.roll_out(timeout)
    assert rollout["state"] == "done", rollout
    driver.expect("config", timeout=timeout)
    assert app.stored_timeout() == timeout


@scenario
def bad_rollout(app):
    driver = app.reset()
    start = driver.position
    rollout = app.roll_out(-1)
    assert rollout["state"] == "undone" and app.client in repr(rollout), rollout
    driver.expect_message("error", "timeout")
    app.await_deliveries("running")
    assert driver.current()["timeout"] == app.stored_timeout() == app.timeout
    assert {e["timeout"] for e in driver.events("config", start)} <= {app.timeout}


@scenario
def leader_killed(app):
    driver = app.reset()
    leader = app.cluster.leader()
    for relay in app.relays:
        if relay.member is not leader:
            relay.close()
    app.change()    # It can only have come from the leader.
    for relay in app.relays:
        relay.open()
    yield app.cluster.kill_leader
    assert driver.current()["timeout"] > app.timeout
    app.change()


@scenario
def compaction_while_disconnected(app):
    driver = app.reset()
    app.change({"app/db/url": "deleted meanwhile"})
    for relay in app.relays:
        relay.close()
    app.write_timeout({"app/name": "missed", "app/db/url": DELETE})
    timeout = app.write_timeout()
    yield app.cluster.compact
    assert driver.current()["url"] == "deleted meanwhile"
    for relay in app.relays:
        relay.open()
    driver.expect("config", timeout=timeout, name="missed", url="")
    app.await_deliveries("running")


@scenario
def start_without_server(app):
    """It also logs in with a password, once a server is there."""
    app.reset()
    timeout, cache = app.copy_cache({"app/db/password": app.secret_reference})
    password_file = app.folder / "password"
    password_file.write_text(PASSWORD + "\n")
    password_file.chmod(0o600)
    relay = app.cleanup.enter_context(contextlib.closing(Relay(app.cluster.running()[0])))
    driver = app.start(CONFMAN_ENDPOINT=relay.url, CONFMAN_CACHE_FILE=str(cache),
                       CONFMAN_TIMEOUT="2", CONFMAN_TOKEN=None, CONFMAN_USER=app.language,
                       CONFMAN_PASSWORD_FILE=str(password_file))
    driver.expect("config", timeout=timeout, name=cache.name, password="")
    timeout = app.write_timeout()
    relay.open()
    driver.expect("config", timeout=timeout, password=app.secrets[-1])


@scenario
def start_from_cache_during_bad_change(app):
    first = app.reset()
    timeout, cache = app.copy_cache()
    app.write({"app/timeout": -1})
    first.expect_message("error", "timeout")
    driver = app.start(CONFMAN_CACHE_FILE=str(cache))
    driver.expect("config", timeout=timeout)
    driver.expect_message("error", "timeout", start=0)
    driver.expect("config", timeout=app.write_timeout())


@scenario
def missing_config(app):
    app.fails_to_start("timeout", DRIVER_PREFIX="shared/empty/")


@scenario
def wrong_type(app):
    app.fails_to_start("timeout", DRIVER_PREFIX="shared/wrong/")


@scenario
def refused_token(app):
    """A usable cache file does not hide it."""
    app.reset()
    token = app.token[:-8] + "0" * 8
    driver = app.fails_to_start(*TOKEN_WORDS, CONFMAN_TOKEN=token,
                                CONFMAN_CACHE_FILE=str(app.copy_cache()[1]))
    assert token not in driver.output()


@scenario
def damaged_cache_file(app):
    app.reset()
    cache = app.copy_cache()[1]
    os.truncate(cache, cache.stat().st_size // 2)
    app.fails_to_start(cache.name, **app.unreachable(CONFMAN_CACHE_FILE=str(cache)))


@scenario
def edited_cache_file(app):
    """The file is still valid JSON."""
    app.reset()
    cache = app.copy_cache()[1]
    cache.write_bytes(cache.read_bytes().replace(b"cached-", b"edited-"))
    app.fails_to_start(cache.name, **app.unreachable(CONFMAN_CACHE_FILE=str(cache)))


@scenario
def mistyped_environment(app):
    app.fails_to_start("there is no environment mistyped", CONFMAN_ENVIRONMENT="mistyped",
                       CONFMAN_TOKEN=None, CONFMAN_USER="root:" + PASSWORD)


@scenario
def deleted_environment(app):
    """A usable cache file does not hide it."""
    name, cache = app.language + "-deleted", app.folder / "deleted-cache"
    variables = dict(CONFMAN_ENVIRONMENT=name, CONFMAN_CACHE_FILE=str(cache), CONFMAN_TOKEN=None,
                     CONFMAN_USER="root:" + PASSWORD)

    def await_members():
        for member in app.cluster.running():
            app.call("GET", "/v1/config?limit=1&consistency=linearizable", member=member)
    app.call("PUT", "/v1/environments/" + name, {})
    app.write({(name, "app/timeout"): 1})
    await_members()
    driver = app.start(**variables)
    driver.expect("config", timeout=1)
    poll(cache.exists, bool, "the cache file is written")
    assert driver.finish() == 0
    app.write({(name, "app/timeout"): DELETE})
    app.call("DELETE", "/v1/environments/" + name)
    await_members()
    app.fails_to_start("there is no environment " + name, **variables)


@scenario
def readme_example(app):
    """The examples of the SDKs name no prefix, so they need a project."""
    key, variables = "app/timeout", {}
    if app.language != "c":
        team = Team(app)
        key, variables = ("prod", team.name + "/timeout"), team.variables
    app.write({key: 5, **DEFAULTS})
    example = app.start("example", **variables)
    example.await_line("timeout 5".__eq__, "timeout 5")
    app.write({key: 6})
    example.await_line("timeout 6".__eq__, "timeout 6")


@scenario
def flags_example(app):
    if app.language == "go" and not os.path.exists(os.path.join(BUILD, "go", "flags_example")):
        version = subprocess.check_output(["go", "env", "GOVERSION"], text=True)
        if version.startswith(("go1.19", "go1.20")):
            pytest.skip("OpenFeature needs Go 1.24, which this Go cannot download")
    example = app.start("flags_example")
    example.await_line("new-checkout true".__eq__, "new-checkout true")
    assert example.finish() == 0


@scenario
def project_key(app):
    project = "team-" + app.language
    app.call("PUT", "/v1/projects/" + project, {})
    dev, prod = [app.call("POST", "/v1/projects/%s/keys" % project, dict(environment=e))
                 for e in ("dev", "prod")]
    app.write({("default", project + "/timeout"): 1, ("prod", project + "/timeout"): 2})
    cache = app.folder / "project-cache"
    alone = dict(CONFMAN_TOKEN=prod["key"], CONFMAN_ENVIRONMENT=None, DRIVER_PREFIX=project + "/",
                 CONFMAN_CACHE_FILE=str(cache))
    driver = app.start(**alone)
    driver.expect("config", timeout=2)
    app.write({("prod", project + "/timeout"): 3, ("prod", project + "/name"): "changed"})
    driver.expect("config", timeout=3)
    poll(lambda: cache.exists() and cache.read_text(), lambda text: "changed" in str(text),
         "the cache file has the change")
    assert driver.finish() == 0
    offline = app.unreachable(**alone)
    app.start(**offline).expect("config", timeout=3)
    app.fails_to_start("another", "key:%s--prod" % project,
                       **dict(offline, CONFMAN_TOKEN=dev["key"]))
    # Earlier releases wrote "default" for any account, even one with the name of a key.
    cache.unlink()
    driver = app.start(**dict(alone, CONFMAN_ENVIRONMENT="default"))
    driver.expect("config", timeout=1)
    poll(cache.exists, bool, "the cache file is written")
    assert driver.finish() == 0
    app.start(**offline).expect("config", timeout=1)
    # The example's flag is outside the project, so only a provider that asks the server gets it.
    if app.language != "c" and os.path.exists(os.path.join(BUILD, app.language, "flags_example")):
        app.call("PUT", "/v1/flags/new-checkout?environment=prod", dict(enabled=True))
        app.call("PUT", "/v1/roles/" + project, dict(grants=[
            dict(environment="prod", prefix="new-checkout", verbs=["read"])]))
        app.call("POST", "/v3/auth/user/grant", dict(user=prod["user"], role=project))
        app.start("flags_example", **alone).await_line("new-checkout true".__eq__, "true")


@scenario
def live_instances(app):
    driver, service = app.reset(), app.language + "-backend"
    driver.send("watch", service)
    driver.expect("instances", addresses=[])
    driver.send("pick", service)
    driver.expect("error")
    ports = sorted((free_port(), free_port()))
    addresses = ["127.0.0.1:%d" % port for port in ports]
    first, _ = [app.call("POST", "/v1/register",
                         dict(service=service, host="127.0.0.1", port=port, ttl_s=0))
                for port in ports]
    driver.expect("instances", addresses=addresses)

    def pick():
        driver.send("pick", service)
        return driver.expect("picked")["address"]
    assert sorted(pick() for _ in range(4)) == sorted(addresses * 2)
    app.call("POST", "/v1/deregister", dict(instance_id=first["instance_id"]))
    driver.expect("instances", addresses=addresses[1:])
    assert {pick(), pick()} == {addresses[1]}


@scenario
def registration(app):
    driver, service, port = app.reset(), app.language + "-web", free_port()

    def instances():
        return app.call("GET", "/v1/services/%s?health=any&consistency=linearizable" % service)
    driver.send("register", service, "127.0.0.1", port, 3)
    driver.expect("registered")
    instance, = instances()
    assert (instance["host"], instance["port"]) == ("127.0.0.1", port)
    # Only a heartbeat can find out that the registration is gone.
    app.call("POST", "/v1/deregister", dict(instance_id=instance["id"]))
    poll(instances, bool, "the driver registers again")
    assert driver.finish() == 0, driver.output()
    assert instances() == []
    app.await_deliveries()
    app.stop_driver()


@scenario
def registration_in_the_background(app):
    if app.language == "c":
        pytest.skip("the C driver registers only in the foreground")
    driver, service = app.reset(), app.language + "-late"

    def instances():
        return app.call("GET", "/v1/services/%s?health=any&consistency=linearizable" % service)
    for relay in app.relays:
        relay.close()
    start = driver.position
    driver.send("background", service, "127.0.0.1", free_port(), 3)
    driver.expect("registering")
    driver.expect_message("error", service, start=start)
    for relay in app.relays:
        relay.open()
    instance, = poll(instances, bool, "the driver registers")
    # Only a heartbeat can find out that the registration is gone.
    app.call("POST", "/v1/deregister", dict(instance_id=instance["id"]))
    poll(instances, bool, "the driver registers again")
    # One that never succeeds is reported, and does not keep the client from closing.
    driver.send("background", "forbidden", "127.0.0.1", free_port(), 3)
    driver.expect_message("error", "forbidden")
    assert driver.finish() == 0, driver.output()
    assert instances() == []
    app.stop_driver()


@scenario
def revoked_token(app):
    driver = app.reset()
    app.cleanup.callback(app.add_key)
    app.cleanup.callback(app.stop_driver)
    app.call("DELETE", "/v1/service-accounts/%s?key=%s" % (app.language, app.token.split("_")[2]))
    driver.expect_message("error", *TOKEN_WORDS)
    assert "user name is empty" not in driver.output()
    app.await_deliveries()
    app.write_timeout()
    assert driver.current()["timeout"] == app.timeout
    assert app.token not in driver.output()
    assert driver.finish() == 0, driver.output()


@pytest.fixture(scope="module")
def runner(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("sdk")
    selected = [(item.callspec.params["name"], item.callspec.params["language"])
                for item in request.session.items if item.originalname == "test_scenario"]
    os.environ["no_proxy"] = "127.0.0.1"
    with contextlib.closing(Issuer()) as issuer, SecureCluster(folder, [
            "--rollout-step-ms", "50", "--outcome-interval-ms", "100",
            "--oidc-issuer", issuer.url, "--oidc-client-id", "confman",
            "--oidc-map", ",".join(f"roles={name}:{name}" for name in LANGUAGES)]) as cluster:
        cluster.issuer = issuer
        runner = Runner(cluster, folder, selected)
        yield runner
        for app in runner.applications.values():
            app.close()


@pytest.mark.parametrize("name, language", [
    (name, language) for name, (_, languages) in SCENARIOS.items() for language in languages])
def test_scenario(runner, name, language):
    failure = runner.run(name).get(language)
    if failure:
        raise failure
