"""Single reads, writes, transactions and strict reads."""
import json

from lib.sdk import poll
from lib.sdk_scenarios import sdk_scenario


def read(driver, key):
    found = driver.ask("read", "read", key)
    return found["value"], found["version"]


@sdk_scenario
def put_and_delete(app):
    driver = app.reset()
    key = "shared/own/größe?#%41"
    assert read(driver, key) == (None, None)
    for version, value in enumerate([dict(a=[1, "two"]), dict(a=None)], 1):
        driver.ask("written", "put", key, json.dumps(value))
        assert read(driver, key) == (value, version)
    driver.ask("written", "delete", key)
    assert read(driver, key) == (None, None)
    driver.ask("written", "put", "shared/own/text", '"5"')
    assert read(driver, "shared/own/text")[0] == "5"
    driver.send("put", "app/timeout", 1)
    driver.expect_message("error", "permission", "needs")
    assert app.stored_timeout() == app.timeout


@sdk_scenario
def compare_and_set(app):
    a, b, inherited = ("shared/own/" + name for name in ("a", "b", "inherited"))
    app.write({(app.parent, inherited): 1})
    driver = app.reset()

    def transact(event, *changes):
        driver.ask(event, "transact", json.dumps(changes))
    transact("written", dict(key=a, value=1, if_version=0), dict(key=b, value=1))
    transact("conflict", dict(key=b, value=2), dict(key=a, value=2, if_version=0))
    assert (read(driver, a), read(driver, b)) == ((1, 1), (1, 1))
    transact("written", dict(key=a, value=2, if_version=1), dict(key=b, delete=True, if_version=1))
    assert (read(driver, a), read(driver, b)) == ((2, 2), (None, None))
    assert read(driver, inherited) == (1, 0)
    transact("written", dict(key=inherited, value=2, if_version=0))


@sdk_scenario
def strict_reads(app):
    app.reset()
    timeout, cache = app.copy_cache()
    strict = dict(CONFMAN_STRICT_READS="true", CONFMAN_CACHE_FILE=str(cache))
    app.fails_to_start("127.0.0.1", **app.unreachable(**strict))
    driver = app.start(CONFMAN_ENDPOINT=",".join(relay.url for relay in app.relays),
                       CONFMAN_TIMEOUT="10", **strict)
    driver.expect("config", timeout=timeout)
    timeout = app.write_timeout()
    assert read(driver, "app/timeout")[0] == timeout

    def has_snapshot():
        start = len(driver.lines)
        driver.send("get")
        driver.ask("picks", "picks", service, 0)    # Commands are answered in order.
        return bool(driver.events("current", start))
    service = app.language + "-none"
    driver.ask("instances", "watch", service)
    assert has_snapshot()
    for relay in app.relays:
        relay.close()
    poll(has_snapshot, lambda found: not found, "reading the snapshot fails")
    for relay in app.relays:
        relay.open()
    poll(has_snapshot, bool, "the snapshot can be read again")
