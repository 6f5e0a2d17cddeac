"""A change of as many configs as one revision can hold."""
from lib.sdk_scenarios import scenario


@scenario
def largest_change(app):
    driver = app.reset()
    path = "/v1/import?format=json&prefix=app/&environment=" + app.language
    app.cleanup.callback(app.call, "POST", path + "&replace=true&confirm_deletions=25000",
                         dict(timeout=app.timeout))
    start, timeout = len(driver.lines), next(app.numbers)
    padding = {"padding/k%05d" % i: "x" * 100 for i in range(24_900)}
    app.call("POST", path, dict(padding, name="large", timeout=timeout))
    driver.expect("config", timeout=timeout)
    assert [(e["name"], e["timeout"]) for e in driver.events("config", start)] == [
        ("large", timeout)]
    assert not driver.events("error", start)
    app.await_deliveries("running")
