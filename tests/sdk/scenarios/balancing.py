"""Choosing instances by weight and zone, and avoiding those that fail."""
from lib.sdk_scenarios import sdk_scenario


def balance(app, name, zone):
    """Returns the driver, a service and its addresses: two in zone a, and one in zone b."""
    service = app.language + name
    for port, weight, its_zone in (1001, 1, "a"), (1002, 3, "a"), (1003, 4, "b"):
        app.call("POST", "/v1/register", dict(service=service, host="127.0.0.1", port=port, ttl_s=0,
                                              zone=its_zone, weights=dict(passing=weight)))
    addresses = ["127.0.0.1:%d" % port for port in (1001, 1002, 1003)]
    driver = app.reset()
    driver.send("balance", service, zone)
    driver.expect("instances", addresses=addresses)
    return driver, service, addresses


@sdk_scenario
def instances_by_weight(app):
    driver, service, addresses = balance(app, "-weighted", "-")
    assert driver.ask("picks", "picks", service, 80)["counts"] == dict(zip(addresses, (10, 30, 40)))


@sdk_scenario
def instances_by_zone_and_failures(app):
    driver, service, (light, heavy, far) = balance(app, "-zoned", "a")

    def picks():
        return driver.ask("picks", "picks", service, 40)["counts"]
    assert picks() == {light: 10, heavy: 30}
    for failing, left in (heavy, light), (light, far):
        driver.ask("reported", "failing", service, failing)
        assert picks() == {left: 40}
    driver.ask("reported", "failing", service, far)
    assert sum(picks().values()) == 40
