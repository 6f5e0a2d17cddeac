"""Flags that are evaluated in the application's process.

SDK_RANDOM_FLAGS is the number of random flags, which share 10,000 contexts; SEED repeats them.
"""
import functools
import json
import os
import random
import tempfile
import threading

from lib import rule_table
from lib.random_flags import RandomFlags
from lib.sdk import PASSWORD, poll
from lib.sdk_scenarios import sdk_scenario

CASES = 10000
ANN = dict(targetingKey="ann", email="ann@example.com")
BOB = dict(targetingKey="bob", email="bob@example.org")
# The SDKs have no operation like substr, so they ask the server.
REMOTE_RULE = {"if": [{"==": [{"substr": [{"var": "email"}, 0, 3]}, "ann"]}, "on", "off"]}
preparing = threading.Lock()


def evaluate_all(app, driver, cases):
    with tempfile.NamedTemporaryFile("w", dir=app.folder) as file:
        file.writelines(json.dumps(dict(flag=flag, context=context)) + "\n"
                        for flag, context in cases)
        file.flush()
        return driver.ask("evaluated", "evaluate", file.name)


def evaluate(app, driver, flag, context=ANN):
    return evaluate_all(app, driver, [(flag, context)])["results"][0]


def await_result(app, driver, flag, context=ANN, **wanted):
    return poll(lambda: evaluate(app, driver, flag, context),
                lambda result: wanted.items() <= result.items(), f"{flag} gives {wanted}")


def put_flag(app, name, environment=None, **definition):
    if "targeting" in definition:
        definition.update(variants=dict(on=True, off=False), defaultVariant="off")
    app.call("PUT", f"/v1/flags/{name}?environment={environment or app.language}&force=true",
             definition)


@sdk_scenario
def flags_follow_changes(app):
    driver = app.reset()
    result = evaluate(app, driver, "followed")
    assert (result["value"], result["error"]) == (None, "FLAG_NOT_FOUND")
    start = len(driver.lines)
    put_flag(app, "followed", app.parent, target_users=["ann"])
    driver.expect("flags_changed", start)
    await_result(app, driver, "followed", value=True, variant="on", source="local")
    put_flag(app, "followed", target_users=["ann"], prerequisites=[dict(flag="base", variant="on")])
    await_result(app, driver, "followed", value=False)
    put_flag(app, "base", enabled=True)
    await_result(app, driver, "followed", value=True, source="local")
    put_flag(app, "followed", enabled=True, state="DISABLED")
    await_result(app, driver, "followed", value=None, reason="DISABLED", error=None)
    for environment in app.parent, app.language:
        app.call("DELETE", "/v1/flags/followed?environment=" + environment)
    await_result(app, driver, "followed", error="FLAG_NOT_FOUND")
    app.await_deliveries("running")     # Only the subscription of the configs is listed.


@sdk_scenario
def flags_during_an_outage(app):
    driver = app.reset()
    put_flag(app, "remote", targeting=REMOTE_RULE)
    put_flag(app, "local", target_users=["ann"])
    await_result(app, driver, "local", value=True, source="local")
    await_result(app, driver, "remote", value=True, source="server")
    for relay in app.relays:
        relay.close()
    await_result(app, driver, "remote", value=True, source="cache", error=None)
    assert evaluate(app, driver, "local", BOB)["value"] is False
    result = evaluate(app, driver, "remote", BOB)
    assert result["value"] is None and result["error"], result
    put_flag(app, "local", target_users=["bob"])
    for relay in app.relays:
        relay.open()
    await_result(app, driver, "local", BOB, value=True)
    await_result(app, driver, "remote", BOB, value=False, source="server")


@sdk_scenario
def flags_without_server_or_cache(app):
    app.reset()
    driver = app.start(**app.unreachable(CONFMAN_CACHE_FILE=str(app.copy_cache()[1])))
    result = evaluate(app, driver, "new-checkout")
    assert (result["value"], result["error"]) == (None, "PROVIDER_NOT_READY")


@sdk_scenario
def evaluations_are_counted(app):
    app.reset()
    put_flag(app, "counted", percentage=50)
    driver = app.start()
    await_result(app, driver, "counted", source="local")
    before = evaluate_all(app, driver, [])["hooked"]
    assert evaluate_all(app, driver, [("counted", BOB)] * 100)["hooked"] == before + 100
    assert driver.finish() == 0, driver.output()

    def count():
        flag, = app.call("GET", "/v1/flags?usage=true&prefix=counted&environment="
                         + app.language)["flags"]
        return sum(flag["usage"].get("hours", ()))
    assert poll(count, lambda n: n > 100, "the counts arrive") <= before + 100


@sdk_scenario
def rules_mean_what_they_spell(app):
    driver = app.reset()
    path = "/v1/txn?environment=" + app.language
    app.call("POST", path, dict(changes=rule_table.CHANGES))
    await_result(app, driver, rule_table.CHANGES[-1]["key"], value=True)
    # Some drivers read their cases with JSON parsers that round a long integer.
    cases = [case for case in rule_table.cases()
             if case[1].get("targetingKey") not in (rule_table.LONG, rule_table.LONG - 1)]
    results = evaluate_all(app, driver, [case[:2] for case in cases])["results"]
    for (name, context, wanted), result in zip(cases, results, strict=True):
        assert result["value"] is wanted, (name, context, result)
        # An SDK asks the server only for the text of a fraction or of a long integer.
        assert result["source"] == "local" or any(
            x in (0.125, 0.5, 1.5, rule_table.LONG) for x in context.values()), (name, context)
    app.call("POST", path, dict(changes=[dict(op="delete", kind="flag", key=change["key"])
                                         for change in rule_table.CHANGES]))


def store_accepted(cluster, flags):
    """Writes the flags that the server accepts, and returns their names."""
    def store(names):
        try:
            cluster.call("POST", "/v1/txn?environment=random&force=true", dict(changes=[
                dict(kind="flag", key=name, value=flags[name]) for name in names]))
            return names
        except AssertionError as refusal:
            if refusal.args[0][2] not in (400, 422):
                raise
            half = len(names) // 2
            return store(names[:half]) + store(names[half:]) if half else []
    names = list(flags)
    return [name for i in range(0, len(names), 20) for name in store(names[i:i + 20])]


@functools.cache
def prepare_random_cases(cluster):
    """Returns the seed, the definitions, the cases, and the server's result for each case."""
    seed = int(os.environ.get("SEED", random.randrange(1 << 32)))
    source = RandomFlags(seed)
    cluster.call("PUT", "/v1/environments/random", {})
    cluster.call("POST", "/v1/txn?environment=random", dict(changes=[
        dict(kind="flagset", value={"$evaluators": source.shared}),
        dict(key="app/timeout", value=1)]))
    flags = source.flags(int(os.environ.get("SDK_RANDOM_FLAGS", "1000")))
    names = store_accepted(cluster, flags)
    assert len(names) > 0.8 * len(flags), (seed, len(names))
    revision = cluster.call("GET", "/v1/config?limit=1&consistency=linearizable")["revision"]
    for member in cluster.running():
        poll(lambda: cluster.call("GET", "/v1/config?limit=1", member=member)["revision"],
             lambda seen: seen >= revision, "each member has the flags")
    cases = [(names[i % len(names)], source.context()) for i in range(CASES)]
    return seed, flags, cases, [
        cluster.call("POST", "/ofrep/v1/evaluate/flags/%s?environment=random" % name,
                     dict(context=context), also=400) for name, context in cases]


def is_same(result, expected):
    if "errorCode" in expected:
        return (result["value"], result["error"]) == (None, expected["errorCode"])
    return (all(result[name] == expected.get(name) for name in ("value", "variant", "reason"))
            and isinstance(result["value"], bool) == isinstance(expected.get("value"), bool)
            and result["error"] is None)


@sdk_scenario
def random_flags_equal_the_server(app):
    """The results stay the same in an application that starts while all members are down."""
    with preparing:
        seed, flags, cases, expected = prepare_random_cases(app.cluster)
    variables = dict(CONFMAN_ENVIRONMENT="random", CONFMAN_TOKEN=None,
                     CONFMAN_USER="root:" + PASSWORD,
                     CONFMAN_CACHE_FILE=str(app.folder / "random-cache"))
    driver = app.start(**variables)
    first = [result for i in range(0, CASES, 1000)
             for result in evaluate_all(app, driver, cases[i:i + 1000])["results"]]
    for (name, context), result, wanted in zip(cases, first, expected, strict=True):
        assert is_same(result, wanted), (seed, flags[name], context, result, wanted)
    local = sum(result["source"] == "local" for result in first)
    print(f"{app.language}: {local} of {CASES} results were local")
    assert local > 0.7 * CASES, seed
    assert driver.finish() == 0, driver.output()[-3000:]
    variables.update(CONFMAN_ENDPOINT=app.cluster.urls, CONFMAN_TIMEOUT="1")
    yield app.cluster.kill_all
    again = evaluate_all(app, app.start(**variables), cases)["results"]
    for (name, context), result, wanted in zip(cases, again, expected, strict=True):
        assert is_same(result, wanted), (seed, flags[name], context, result, wanted)
