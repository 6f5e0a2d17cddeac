"""Locks and elections, with a project's key."""
import signal

from lib.sdk import poll
from lib.sdk_scenarios import sdk_scenario

LONG_TTL_S = 600    # No scenario waits for such a lock to expire.
SHORT_TTL_S = 5


class Holders:
    """A project of its own, and drivers with its keys."""

    def __init__(self, app, name):
        self.app, self.project = app, "%s-%s" % (name, app.language)
        path = "/v1/projects/" + self.project
        app.call("PUT", path, {})
        app.write({("default", self.project + "/timeout"): 1})
        self.keys = {environment: app.call("POST", path + "/keys", dict(environment=environment))
                     for environment in ("dev", "prod")}
        for member in app.cluster.running():
            app.call("GET", "/v1/config?limit=1&consistency=linearizable", member=member)
        self.path = "/v1/locks/job?environment=prod&project=" + self.project

    def start(self, environment="prod", **more):
        driver = self.app.start(CONFMAN_TOKEN=self.keys[environment]["key"], DRIVER_PREFIX="-",
                                CONFMAN_ENVIRONMENT=None, **more)
        driver.expect("config")
        return driver

    def read(self):
        return self.app.call("GET", self.path)

    def await_waiting(self, count):
        poll(self.read, lambda lock: lock["waiting"] == count, "%d wait for the lock" % count)


@sdk_scenario
def lock_is_handed_on(app):
    holders = Holders(app, "turns")
    first, second, in_dev = holders.start(), holders.start(), holders.start("dev")
    held = first.ask("locked", "lock", "job", LONG_TTL_S)
    assert held["fence"] == "%s/prod/job:%d" % (holders.project, held["token"])
    second.ask("busy", "try_lock", "job", LONG_TTL_S)
    assert holders.read()["waiting"] == 0
    in_dev.ask("locked", "try_lock", "job", LONG_TTL_S)
    assert "name" in second.ask("error", "lock", "a/b", LONG_TTL_S)["message"]

    second.send("lock", "job", LONG_TTL_S)
    holders.await_waiting(1)
    first.ask("released", "release", "job")
    assert second.expect("locked")["token"] > held["token"]
    assert not first.ask("held", "held", "job")["held"]
    assert second.ask("held", "held", "job")["held"]
    assert second.finish() == 0, second.output()
    assert holders.read()["holder"] is None


@sdk_scenario
def lock_is_taken_by_force(app):
    holders = Holders(app, "forced")
    driver = holders.start()
    token = driver.ask("locked", "lock", "job", LONG_TTL_S)["token"]
    app.call("DELETE", holders.path)
    driver.expect("lost", token=token)
    assert not driver.ask("held", "held", "job")["held"]
    assert holders.read()["holder"] is None


@sdk_scenario
def lock_is_lost_during_a_pause(app):
    holders = Holders(app, "paused")
    paused, other = holders.start(), holders.start()
    token = paused.ask("locked", "lock", "job", SHORT_TTL_S)["token"]
    paused.process.send_signal(signal.SIGSTOP)
    assert other.ask("locked", "lock", "job", LONG_TTL_S)["token"] > token
    start = paused.position
    paused.send("held", "job")
    paused.process.send_signal(signal.SIGCONT)
    assert not paused.expect("held", start)["held"]
    paused.expect("lost", start, token=token)


@sdk_scenario
def lock_is_lost_without_a_server(app):
    holders = Holders(app, "alone")
    for relay in app.relays:
        relay.open()
        app.cleanup.callback(relay.open)
    driver = holders.start(CONFMAN_ENDPOINT=",".join(relay.url for relay in app.relays))
    token = driver.ask("locked", "lock", "job", SHORT_TTL_S)["token"]
    for relay in app.relays:
        relay.close()
    driver.expect("lost", token=token)
    start = driver.position
    driver.send("try_lock", "job", LONG_TTL_S)
    driver.expect_message("error", "cannot acquire", start=start)
    driver.send("lock", "job", LONG_TTL_S)
    app.relays[0].open()
    assert driver.expect("locked")["token"] > token


@sdk_scenario
def election_outlasts_the_cluster_leader(app):
    holders = Holders(app, "voters")
    first, second, observer = holders.start(), holders.start(), holders.start()
    observer.send("observe", "job")
    observer.expect("leader", value=None)
    token = first.ask("locked", "campaign", "job", 30, "one")["token"]
    observer.expect("leader", value="one", token=token)
    assert second.ask("leader", "leader", "job")["value"] == "one"
    second.send("campaign", "job", 30, "two")
    holders.await_waiting(1)
    yield app.cluster.kill_leader
    assert first.ask("held", "held", "job")["held"]
    assert holders.read()["holder"]["token"] == token
    first.ask("released", "release", "job")
    observer.expect("leader", value="two", token=second.expect("locked")["token"])
    assert second.finish() == 0, second.output()
    observer.expect("leader", value=None)
    assert observer.finish() == 0, observer.output()
