"""A project with many configs and flags, and a driver that follows them through a relay."""
import itertools
import json
import pathlib
import time
from typing import Any

from lib.sdk import SDKS, SECONDS, Driver, Relay, SecureCluster, poll

CHANGES_PER_TXN = 100


def flag(country: str) -> dict[str, Any]:
    return dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="off",
                targeting={"if": [{"in": [{"var": "country"}, ["DE", country]]}, "on", "off"]})


class Project:
    """It has `size` configs, in folders of 50, and as many flags. Each has its own environment,
    because an environment's flags are limited."""

    def __init__(self, cluster: SecureCluster, name: str, size: int) -> None:
        self.cluster, self.name, self.numbers = cluster, name, itertools.count(2)
        cluster.call("PUT", "/v1/projects/" + name, dict(environments=[name]))
        changes: list[dict[str, Any]] = [dict(key=name + "/timeout", value=1)]
        changes += [dict(key=f"{name}/part{i // 50}/key{i}", value=f"host-{i}.example")
                    for i in range(1, size)]
        changes += [dict(kind="flag", key=f"{name}.f{i}", value=flag(f"X{i}")) for i in range(size)]
        for i in range(0, len(changes), CHANGES_PER_TXN):
            self.write(*changes[i:i + CHANGES_PER_TXN])
        self.key = cluster.call("POST", f"/v1/projects/{name}/keys", dict(environment=name))["key"]

    def write(self, *changes: dict[str, Any]) -> None:
        self.cluster.call("POST", "/v1/txn?environment=" + self.name, dict(changes=changes))

    def write_config(self) -> int:
        self.write(dict(key=self.name + "/timeout", value=(timeout := next(self.numbers))))
        return timeout

    def write_flag(self) -> str:
        """Returns the country for which f0 is on."""
        country = "C%d" % next(self.numbers)
        self.write(dict(kind="flag", key=self.name + ".f0", value=flag(country)))
        return country


class Follower:
    def __init__(self, project: Project, language: str, folder: pathlib.Path, **more: str) -> None:
        self.project, self.folder, self.has_flags = project, folder, language in SDKS
        self.client = "%s-%d" % (project.name, next(project.numbers))
        self.relay = Relay(project.cluster.running()[0])
        self.relay.open()
        # On Linux, .NET resumes TLS sessions only with a server that has a name.
        url = self.relay.url
        url = url.replace("127.0.0.1", "localhost") if language == "dotnet" else url
        self.driver = Driver(language, folder, dict(
            CONFMAN_ENDPOINT=url, CONFMAN_CACERT=project.cluster.cert,
            CONFMAN_TOKEN=project.key, CONFMAN_TIMEOUT=str(SECONDS // 2),
            CONFMAN_CLIENT=self.client, DRIVER_PREFIX=project.name + "/") | more)

    def close(self) -> None:
        self.driver.kill()
        self.relay.close()

    def evaluate(self, name: str, country: str = "DE") -> Any:
        """The first call loads the flags."""
        path = self.folder / (self.client + ".cases")
        path.write_text(json.dumps(dict(flag=f"{self.project.name}.{name}", context=dict(
            targetingKey="ann", country=country))) + "\n")
        result, = self.driver.ask("evaluated", "evaluate", path)["results"]
        assert result["source"] == "local", result
        return result["value"]

    def change_config(self) -> None:
        start = len(self.driver.lines)
        self.driver.expect("config", start, timeout=self.project.write_config())

    def change_flag(self) -> str:
        start, country = len(self.driver.lines), self.project.write_flag()
        self.driver.expect("flags_changed", start)
        return country

    def await_deliveries(self, *states: str) -> None:
        def read() -> tuple[str, ...]:
            found = self.project.cluster.call("GET", "/v1/deliveries?client=" + self.client)
            return tuple(s["state"] for c in found["clients"] if c["connected"]
                         for s in c["subscriptions"])
        poll(read, states.__eq__, "the deliveries show %r" % (states,))

    def disconnect(self) -> None:
        self.await_deliveries("running")
        self.relay.close()
        self.relay.received, self.relay.beginnings = 0, {}
        self.await_deliveries()

    def reconnect(self, pause_s: float) -> tuple[int, list[bool]]:
        """Breaks the connections. Returns the bytes that the driver receives until it follows
        changes again, and which of its handshakes have resumed a session.

        Only a change shows that the flags are subscribed again. If that takes longer than the
        pause, the change precedes the subscription, and all flags are rightly sent."""
        self.disconnect()
        self.relay.open()
        self.await_deliveries("running")
        if self.has_flags:
            time.sleep(pause_s)
            country = self.change_flag()
            poll(lambda: self.evaluate("f0", country), bool, "the flag has changed")
        return self.relay.received, self.relay.handshakes()
