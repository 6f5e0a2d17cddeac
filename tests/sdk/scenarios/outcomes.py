"""The outcomes that applications track, as the server counts them."""
import contextlib
import http.client
import json
import re
import select
import socket
import socketserver
import ssl
import threading
from collections.abc import Iterable, Sequence
from typing import Any

import pytest

from lib.flag_hashes import murmur3
from lib.sdk import SECONDS, Driver, poll
from lib.sdk_scenarios import Application, scenario
from sdk.scenarios import providers
from sdk.scenarios.team import Team

ON = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")
METRICS: dict[str, dict] = dict(failed=dict(kind="rate"), slow=dict(kind="share", limit=300),
                                mixed=dict(kind="mean"), server=dict(kind="mean"))
Outcome = tuple[str, Any, Any]    # the metric, value and context


def users(count: int) -> list[dict[str, Any]]:
    """Every 20th is of the staff, who have a wave of their own."""
    keys = [[f"user-{i}", f"üser-\U0001f600-{i}", 7_000_000 + i][i % 3] for i in range(count)]
    return [dict(targetingKey=key, plan="free" if i % 20 else "staff")
            for i, key in enumerate(keys)]


class Tap(socketserver.ThreadingTCPServer):
    """Forwards plain connections to a member's TLS port, and keeps what passes."""

    daemon_threads = True

    def __init__(self, app: Application) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.cluster, self.sent, self.received = app.cluster, bytearray(), bytearray()
        self.loses_a_response = False
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        app.cleanup.callback(self.server_close)
        app.cleanup.callback(self.shutdown)
        self.variables = dict(CONFMAN_ENDPOINT="127.0.0.1:%d" % self.server_address[1],
                              CONFMAN_CACERT=None)

    def finish_request(self, near: Any, address: Any) -> None:
        context = ssl.create_default_context(cafile=self.cluster.cert)
        is_http2 = near.recv(3, socket.MSG_PEEK) == b"PRI"
        context.set_alpn_protocols(["h2" if is_http2 else "http/1.1"])
        with contextlib.suppress(OSError), context.wrap_socket(
                socket.create_connection(("127.0.0.1", self.cluster.running()[0].port)),
                server_hostname="127.0.0.1") as far:
            far.settimeout(0.05)    # A session ticket makes it readable, but has no data.
            while True:
                with contextlib.suppress(TimeoutError):
                    if not self.forward(select.select([near, far], [], [])[0][0], near, far):
                        return

    def forward(self, source: socket.socket, near: socket.socket, far: socket.socket) -> bool:
        data = source.recv(1 << 16)
        if source is far and self.loses_a_response and re.search(rb'"accepted": ?[1-9]', data):
            self.loses_a_response = False
            return False
        (self.sent if source is near else self.received).extend(data)
        (far if source is near else near).sendall(data)
        return bool(data)

    def accepted(self) -> int:
        return sum(map(int, re.findall(rb'"accepted": ?(\d+)', bytes(self.received))))


class Watched(Team):
    """A project with metrics, whose rollouts stay in the wave that the test needs."""

    def __init__(self, app: Application) -> None:
        super().__init__(app)
        self.variables.update(DRIVER_PREFIX=self.name + "/", CONFMAN_CACHE_FILE=None,
                              CONFMAN_CACHE_KEY_FILE=None)
        for name, fields in METRICS.items():
            app.call("POST", f"/v1/projects/{self.name}/metrics",
                     dict(name=name, margin=0.001, **fields))

    def start_rollout(self, change: dict[str, Any], **plan: Any) -> None:
        self.path = "/v1/rollouts/%d" % self.app.call("POST", "/v1/rollouts", dict(
            changes=[dict(change, environment="prod")], bake_s=3600,
            gates=[dict(metric=name) for name in METRICS], **plan))["id"]
        self.app.cleanup.callback(self.app.call, "POST", self.path + ":abort", {})
        self.await_members()

    def roll_out_flag(self) -> None:
        """The staff and 40% of the others get it."""
        name = self.name + ".checkout"
        self.app.call("PUT", f"/v1/flags/{name}?environment=prod", dict(ON, defaultVariant="off"))
        self.start_rollout(dict(kind="flag", key=name, value=ON),
                           waves=[dict(where=dict(plan="staff")), dict(percent=40)])
        poll(lambda: self.app.call("GET", self.path)["wave"], (1).__eq__, "wave 1 begins")
        self.app.call("POST", self.path + ":next", {})
        poll(lambda: self.app.call("GET", self.path)["wave"], (2).__eq__, "wave 2 begins")
        self.await_members()

    def post(self, path: str, bodies: Iterable[object]) -> list[Any]:
        """Acts with the project's key."""
        link = http.client.HTTPSConnection(self.app.cluster.running()[0].endpoint, timeout=SECONDS,
                                           context=self.app.cluster.context)
        answers = []
        with contextlib.closing(link):
            for body in bodies:
                link.request("POST", path, json.dumps(body), {
                    "Content-Type": "application/json",
                    "Authorization": "Bearer " + self.variables["CONFMAN_TOKEN"]})
                response = link.getresponse()
                answers.append(json.load(response))
                assert response.status == 200, answers[-1]
        return answers

    def post_events(self, outcomes: Sequence[Outcome]) -> int:
        """Has the server sort them into groups, and returns how many are in one."""
        events = [dict(metric=m, value=value, context=context) for m, value, context in outcomes]
        return sum(answer["accepted"] for answer in self.post("/v1/outcomes", (
            dict(events=events[i:i + 1000]) for i in range(0, len(events), 1000))))

    def await_counts(self, **wanted: int) -> dict[str, Any]:
        """Waits until the metrics have so many outcomes in both groups, and returns all figures."""
        def read() -> dict[str, Any]:
            return {o["metric"]: o for o in self.app.call("GET", self.path)["outcomes"]}

        def total(outcome: Any) -> int:
            return sum(outcome.get(group, {}).get("count", 0) for group in ("new", "control"))
        return poll(read, lambda found: all(total(found[m]) == n for m, n in wanted.items()),
                    f"the rollout has the outcomes {wanted}")


def track(driver: Driver, outcomes: Iterable[Outcome]) -> None:
    for metric, value, context in outcomes:
        driver.send("track", metric, value,
                    *([] if context is None else [json.dumps(context, ensure_ascii=False)]))


def errors(driver: Driver) -> list[str]:
    return [event["message"] for event in driver.events("error")]


def await_watches(driver: Driver) -> None:
    """Only the server's first response tells the client that a metric is unknown."""
    def provoke() -> list[str]:
        track(driver, [("unheard-of", 1, None)])
        return errors(driver)
    poll(provoke, lambda found: any("unheard-of" in m and "does not exist" in m for m in found),
         "an unknown metric is reported")


@scenario
def outcomes_are_counted_as_by_the_server(app: Application) -> None:
    team, tap, contexts = Watched(app), Tap(app), users(900)
    team.roll_out_flag()
    driver = team.start(**tap.variables)
    await_watches(driver)
    ann = dict(targetingKey="ann")
    track(driver, 2 * [("mixed", "NaN", ann), ("server", 1e16, ann), ("failed", 0.5, ann),
                       ("slow", 1, dict(plan="free"))])
    # With the bucket as the value, the interval shrinks if the client has other buckets.
    values = [(murmur3(str(c["targetingKey"])) % 64, c) for c in contexts]
    tap.loses_a_response = True
    track(driver, [("mixed", value, context) for value, context in values])
    track(driver, [("slow", value, context) for value in (300, 300.5) for context in contexts])
    count = team.post_events([("mixed", value, context) for value, context in values])
    team.post_events(2 * [("server", value, context) for value, context in values])
    poll(lambda: tap.loses_a_response, False.__eq__, "a response is lost")
    assert driver.finish() == 0, driver.output()

    found = team.await_counts(mixed=2 * count, server=2 * count, slow=2 * count, failed=0)
    for field in "new", "control", "low", "high":
        assert found["mixed"][field] == pytest.approx(found["server"][field]), found
    assert found["slow"]["new"]["mean"] == found["slow"]["control"]["mean"] == 0.5
    answers = team.post(f"/ofrep/v1/evaluate/flags/{team.name}.checkout",
                        [dict(context=c) for c in contexts if c["plan"] == "free"])
    assert found["slow"]["new"]["count"] == 2 * sum(answer["value"] for answer in answers)
    sequences = re.findall(rb'"sequence": ?(\d+)', bytes(tap.sent))
    assert len(set(sequences)) < len(sequences), "no report was repeated"
    assert not re.search(rb"ser-[\d\xf0\\]|\b7000\d{3}\b|targetingKey|staff", tap.sent)
    for metric, cause in dict(mixed="finite", server="finite", failed="0 or 1",
                              slow="targetingKey").items():
        assert sum(bool(re.search(rf"\b{metric}\b", m)) and cause in m
                   for m in errors(driver)) == 1, errors(driver)


@scenario
def outcomes_of_a_short_job(app: Application) -> None:
    """It has ended before it knows what is watched. Its config counts only for the hosts."""
    team, tap, contexts = Watched(app), Tap(app), users(100)
    team.roll_out_flag()
    count = team.post_events([("server", 1, context) for context in contexts])
    driver = team.start(**tap.variables)
    driver.expect("config", timeout=2)
    team.start_rollout(dict(key=team.name + "/timeout", value=3))
    track(driver, [*(("failed", 0, context) for context in contexts), *7 * [("failed", 1, None)]])
    assert driver.finish() == 0 and not errors(driver), driver.output()
    assert tap.accepted() == count + len(contexts) + 7


@scenario
def outcomes_do_not_hold_up_an_exit_without_a_server(app: Application) -> None:
    app.reset()
    driver = app.start(**app.unreachable(CONFMAN_CACHE_FILE=str(app.copy_cache()[1])))
    track(driver, 1100 * [("failed", 1, None)])
    assert driver.finish() == 0, driver.output()
    assert sum("1,000" in message for message in errors(driver)) == 1, driver.output()


@providers.provider_scenario
def provider_tracks_outcomes(app: Application) -> None:
    team = Watched(app)
    contexts = [c for c in users(150) if isinstance(c["targetingKey"], str)]
    team.roll_out_flag()
    count = team.post_events([("server", 2.5, context) for context in contexts])
    driver = providers.start(app, **team.variables)
    track(driver, [("mixed", 2.5, context) for context in contexts])
    if app.language != "go":    # There, a missing value looks like 0.
        track(driver, [("mixed", "-", context) for context in contexts])
        poll(driver.output, lambda text: "finite" in text, "the missing value is reported")
    assert driver.finish() == 0, driver.output()
    found = team.await_counts(mixed=count, server=count)
    assert all(found["mixed"][group] == found["server"][group] for group in ("new", "control"))
