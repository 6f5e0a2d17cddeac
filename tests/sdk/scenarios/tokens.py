"""Tokens that expire, from a file and from a callback.

SDK_TOKEN_RUN_SECONDS makes the scenario last at least that long.
"""
import os
import threading
import time

from lib.sdk import poll
from lib.sdk_scenarios import TOKEN_WORDS, sdk_scenario

TOKEN_SECONDS = 20


@sdk_scenario
def tokens_are_renewed(app):
    """The scenario lasts until a third driver, which has only the first token, is refused."""
    app.reset()
    path, ended = app.folder / "token", threading.Event()

    def issue():
        token = app.cluster.issuer.token(sub=app.language, roles=[app.language],
                                         exp=int(time.time()) + TOKEN_SECONDS)
        path.with_suffix(".new").write_text(token + "\r\n")
        path.with_suffix(".new").replace(path)
        return token

    def keep_issuing():
        while not ended.wait(1):
            issue()
    fixed = app.start(CONFMAN_TOKEN=issue())
    app.cleanup.callback(ended.set)
    threading.Thread(target=keep_issuing, daemon=True).start()
    drivers = [app.start(CONFMAN_TOKEN=None, **{name: str(path)})
               for name in ("CONFMAN_TOKEN_FILE", "DRIVER_TOKEN_CALLBACK")]
    for driver in drivers:
        driver.expect("config", timeout=app.timeout)
    end = time.monotonic() + int(os.environ.get("SDK_TOKEN_RUN_SECONDS", "0"))
    changes, is_last = 1, False
    while not is_last:
        refused = fixed.events("error") + fixed.events("fatal")
        is_last = bool(refused) and time.monotonic() > end
        timeout = app.write_timeout()
        changes += 1
        for driver in drivers:
            driver.expect("config", timeout=timeout)
            assert driver.ask("read", "read", "app/name")["value"] == ""
        ended.wait(0.5)
    assert any(word in refused[0]["message"].lower() for word in TOKEN_WORDS), refused
    for driver in drivers:
        assert (driver.events("error"), len(driver.events("config"))) == ([], changes)
        assert driver.finish() == 0, driver.output()


@sdk_scenario
def revoked_key_is_replaced_from_its_file(app):
    app.reset()
    path = app.folder / "key"
    key = app.call("POST", "/v1/service-accounts/%s?action=key" % app.language, {})["key"]
    path.write_text("\ufeff" + key + "\n")
    driver = app.start(CONFMAN_TOKEN=None, CONFMAN_TOKEN_FILE=str(path))
    driver.expect("config", timeout=app.timeout)
    path.write_text(app.token)
    app.call("DELETE", "/v1/service-accounts/%s?key=%s" % (app.language, key.split("_")[2]))
    driver.expect("config", timeout=app.write_timeout())
    driver.expect("config", timeout=app.write_timeout())
    app.fails_to_start("missing-token", CONFMAN_TOKEN=None,
                       CONFMAN_TOKEN_FILE=str(app.folder / "missing-token"))


@sdk_scenario
def project_key_is_replaced_by_one_of_another_name(app):
    project = "renamed-" + app.language
    app.call("PUT", "/v1/projects/" + project, {})
    keys = "/v1/projects/%s/keys" % project
    old, new = [app.call("POST", keys, dict(environment="prod", name=name))["key"]
                for name in ("first", "second")]
    app.write({("prod", project + "/timeout"): 1})
    app.call("PUT", "/v1/flags/%s.on?environment=prod" % project, dict(enabled=True))
    path, cache, cases = (app.folder / ("renamed" + end) for end in (".key", "", ".cases"))
    path.write_text(old)
    cases.write_text("".join('{"flag": "%s.%s", "context": {}}\n' % (project, name)
                             for name in ("on", "missing")))
    variables = dict(CONFMAN_TOKEN=None, CONFMAN_TOKEN_FILE=str(path), CONFMAN_ENVIRONMENT=None,
                     DRIVER_PREFIX=project + "/", CONFMAN_CACHE_FILE=str(cache))

    def start(**more):
        driver = app.start(**more)
        driver.expect("config", timeout=1)
        assert driver.ask("evaluated", "evaluate", cases)["results"][0]["value"] is True
        driver.expect_message("error", "does not exist in prod,", start=0)
        return driver
    driver = start(**variables)
    driver.send("put", project + "/timeout", 2)
    driver.expect_message("error", "403")
    path.write_text(new)
    app.call("DELETE", keys + "?key=first")
    for file in cache, cache.with_suffix(".flags"):
        poll(file.read_text, lambda text: "--second" in text, file.name + " names the new key")
    assert driver.finish() == 0, driver.output()
    # The flags do not wait for the timeout again.
    start(**app.unreachable(**variables)).expect_message(
        "error", "the configs have found no server", start=0)
