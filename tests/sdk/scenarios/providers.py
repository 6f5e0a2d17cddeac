"""The status of the OpenFeature providers, as each language's OpenFeature SDK reports it.

A provider_driver sets the provider up, and prints `provider {type, message}` for each event of its
status. For each line `evaluate` it evaluates new-checkout for user-7, and prints
`evaluated {status, value, error}`. `track METRIC VALUE JSON` calls OpenFeature's track, without a
value if VALUE is -.
"""
import os

import pytest

from lib.sdk import BUILD, SDKS, Driver, poll
from lib.sdk_scenarios import SCENARIOS

WITHOUT_FLAGS = dict(status="ERROR", value=False, error="PROVIDER_NOT_READY")


def provider_scenario(function):
    SCENARIOS[function.__name__] = function, [name for name in SDKS if name != "dotnet"]
    return function


def start(app, **variables):
    if app.language == "go" and not os.path.exists(os.path.join(BUILD, "go", "flags_example")):
        pytest.skip("OpenFeature needs Go 1.24")
    driver = Driver(app.language, app.folder, app.variables(**variables), "provider_driver")
    app.cleanup.callback(driver.kill)
    return driver


def await_state(driver, status, value=True, error=None):
    wanted = dict(event="evaluated", status=status, value=value, error=error)
    poll(lambda: driver.ask("evaluated", "evaluate"), wanted.__eq__, f"the provider has {wanted}")


def events(driver):
    return [event["type"] for event in driver.events("provider")]


@provider_scenario
def provider_follows_an_outage(app):
    cache = app.folder / "provider-cache"
    variables = dict(CONFMAN_ENDPOINT=",".join(relay.url for relay in app.relays),
                     CONFMAN_TIMEOUT="1", CONFMAN_CACHE_FILE=str(cache))

    def set_relays(is_open):
        for relay in app.relays:
            (relay.open if is_open else relay.close)()
    app.stop_driver()
    set_relays(False)
    driver = start(app, **variables)
    assert driver.expect("provider", type="ERROR")["message"]
    await_state(driver, **WITHOUT_FLAGS)
    assert set(events(driver)) == {"ERROR"}
    set_relays(True)
    driver.expect("provider", type="READY")
    await_state(driver, "READY")
    poll(cache.with_suffix(".flags").exists, bool, "the cache file is written")
    set_relays(False)
    assert driver.expect("provider", type="STALE")["message"]
    await_state(driver, "STALE")
    restarted = start(app, **variables)
    await_state(restarted, "STALE")
    set_relays(True)
    for each in driver, restarted:
        await_state(each, "READY")
    poll(lambda: events(driver)[-3:], ["READY", "STALE", "READY"].__eq__, "one event for each")
    assert driver.finish() == 0, driver.output()


@provider_scenario
def provider_is_not_ready_if_refused(app):
    account = "/v1/service-accounts/%s-without-roles" % app.language
    app.call("PUT", account, dict(roles=[]))
    powerless = app.call("POST", account + "?action=key", {})["key"]
    for token in app.token[:-8] + "0" * 8, None, powerless:
        driver = start(app, CONFMAN_TOKEN=token)
        assert driver.expect("provider", type="ERROR")["message"]
        result = driver.ask("evaluated", "evaluate")
        assert (result["status"], result["value"]) == ("ERROR", False) and result["error"], result
        assert set(events(driver)) == {"ERROR"}


@provider_scenario
def provider_is_stale_after_its_key_is_revoked(app):
    app.stop_driver()
    driver = start(app)
    await_state(driver, "READY")
    app.cleanup.callback(app.add_key)
    app.call("DELETE", "/v1/service-accounts/%s?key=%s" % (app.language, app.token.split("_")[2]))
    await_state(driver, "STALE")
