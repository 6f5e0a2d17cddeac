"""Runs the scenarios of tests/sdk for every client library, against one cluster of three members.

A scenario runs for all languages at the same time, each in environments of its own. It yields an
event that affects the whole cluster, which happens once, when every language has reached that
point.
"""
import contextlib
import inspect
import itertools
from concurrent.futures import ThreadPoolExecutor

from lib.node import free_port
from lib.sdk import LANGUAGES, PASSWORD, SDKS, SECONDS, Driver, Program, Relay, poll, typed

SCENARIOS = {}
TOKEN_WORDS = ("token", "credentials", "401")
DEFAULTS = {"app/name": "", "app/db/url": "", "app/db/password": ""}
DELETE = object()


def scenario(function):
    SCENARIOS[function.__name__] = function, LANGUAGES
    return function


def sdk_scenario(function):
    """A scenario for what the SDKs do, and libconfman does not."""
    SCENARIOS[function.__name__] = function, SDKS
    return function


class Application:
    """The environments, credentials and long-running driver of one language."""

    def __init__(self, cluster, language, folder):
        self.cluster, self.call, self.language = cluster, cluster.call, language
        self.folder = folder / language
        self.folder.mkdir()
        self.parent, self.other = language + "-parent", language + "-other"
        self.numbers = itertools.count(10)
        self.cache = self.folder / "cache"
        self.relays = [Relay(m) for m in cluster.members.values()]
        self.cleanup = contextlib.ExitStack()   # of the current scenario
        self.driver = None
        self.secrets = []
        for environment in self.parent, self.other:
            self.call("PUT", "/v1/environments/" + environment, {})
        self.add_role()
        self.add_key()
        self.set_parent(self.parent)
        self.rotate_secret()
        self.write({"shared/wrong/timeout": "soon"})
        self.call("PUT", "/v1/flags/new-checkout?environment=" + language,
                  dict(percentage=0, target_users=["user-7"]))

    def add_role(self):
        name, environments = self.language, (self.language, self.parent, self.other)
        grants = [dict(environment=e, prefix=p, verbs=["read"])
                  for e in environments for p in ("app/", "shared/")]
        grants += [dict(environment=name, prefix="shared/own/", verbs=["read", "write"]),
                   dict(namespace="secret", prefix=name + "/", verbs=["reveal"]),
                   dict(services="default", prefix=name + "-", verbs=["read", "write"])]
        flags = [dict(right="read", prefix=p % e)
                 for e in environments for p in ("confman/flag/%s/", "confman/flagset/%s")]
        self.call("PUT", "/v1/roles/" + name, dict(grants=grants, permissions=flags))
        self.call("PUT", "/v1/service-accounts/" + name, dict(roles=[name]))
        self.call("POST", "/v3/auth/user/add", dict(name=name, password=PASSWORD))
        self.call("POST", "/v3/auth/user/grant", dict(user=name, role=name))

    def add_key(self):
        path = "/v1/service-accounts/%s?action=key" % self.language
        self.token = self.call("POST", path, {})["key"]

    def set_parent(self, parent):
        self.call("PUT", "/v1/environments/" + self.language, dict(parent=parent))

    def rotate_secret(self):
        self.secrets.append("hunter%d" % next(self.numbers))
        self.call("PUT", "/v1/secrets/%s/db" % self.language,
                  dict(data=dict(password=self.secrets[-1])))
        return self.secrets[-1]

    @property
    def secret_reference(self):
        return "${secret:secret/%s/db#password}" % self.language

    def write(self, values):
        """One transaction. A key is in the language's own environment, or is (environment, key)."""
        changes = []
        for key, value in values.items():
            environment, key = key if isinstance(key, tuple) else (self.language, key)
            changes.append(dict(environment=environment, key=key,
                                **(dict(op="delete") if value is DELETE else typed(value))))
        self.call("POST", "/v1/txn", dict(changes=changes))

    def write_timeout(self, more=()):
        """Writes a timeout that was never used before, and returns it."""
        timeout = next(self.numbers)
        self.write({"app/timeout": timeout, **dict(more)})
        return timeout

    def change(self, more=()):
        """Like write_timeout, but also waits until the driver has it."""
        return self.driver.expect("config", timeout=self.write_timeout(more))["timeout"]

    def variables(self, **more):
        return {"CONFMAN_ENDPOINT": self.cluster.urls, "CONFMAN_CACERT": self.cluster.cert,
                "CONFMAN_TOKEN": self.token, "CONFMAN_ENVIRONMENT": self.language,
                "CONFMAN_TIMEOUT": str(SECONDS // 2), **more}

    def start(self, name="driver", **more):
        """A further program, which ends with the scenario."""
        program = (Driver(self.language, self.folder, self.variables(**more)) if name == "driver"
                   else Program(self.language, name, self.folder, self.variables(**more)))
        self.cleanup.callback(program.kill)
        return program

    def unreachable(self, **more):
        """The variables of a program that finds no server."""
        return dict(CONFMAN_ENDPOINT="https://127.0.0.1:%d" % free_port(), CONFMAN_TIMEOUT="1",
                    **more)

    def fails_to_start(self, *words, **more):
        driver = self.start(**more)
        driver.expect_message("fatal", *words)
        assert driver.finish() == 1
        assert not driver.events("config")
        return driver

    def reset(self):
        """Restores the default configs and returns the driver, once it has them."""
        for relay in self.relays:
            relay.open()
        self.timeout = self.write_timeout(DEFAULTS)
        if not self.driver:
            # Every start also shows that a damaged cache file is replaced when a server answers.
            self.cache.write_text('{"format":1,"envir')
            self.client = "%s-%d" % (self.language, self.timeout)
            self.driver = Driver(self.language, self.folder, self.variables(
                CONFMAN_ENDPOINT=",".join(r.url for r in self.relays), CONFMAN_CLIENT=self.client,
                CONFMAN_CACHE_FILE=str(self.cache), CONFMAN_LABELS="tier=canary"))
        self.driver.expect("config", timeout=self.timeout, name="", url="", password="")
        return self.driver

    def stop_driver(self):
        if self.driver:
            self.driver.kill()
            self.driver = None

    def close(self):
        self.stop_driver()
        for relay in self.relays:
            relay.close()

    def copy_cache(self, more=()):
        """Makes a change, and returns its timeout and a copy of the cache file that has it."""
        name = "cached-%d" % next(self.numbers)
        timeout = self.change({"app/name": name, **dict(more)})
        copy = self.folder / name
        copy.write_bytes(poll(self.cache.read_bytes, lambda data: name.encode() in data,
                              "the cache file has " + name))
        return timeout, copy

    def await_deliveries(self, *states):
        """Waits until the server shows these states for the driver; returns the subscriptions."""
        def read():
            clients = self.call("GET", "/v1/deliveries?client=" + self.client)["clients"]
            return [s for c in clients if c["connected"] for s in c["subscriptions"]]
        return poll(read, lambda found: tuple(s["state"] for s in found) == states,
                    "the deliveries show %r" % (states,))

    def roll_out(self, timeout):
        """Gives the driver a timeout in the first wave, and returns the rollout when it ends."""
        self.await_deliveries("running")
        path = "/v1/rollouts/%d" % self.call("POST", "/v1/rollouts", dict(
            changes=[dict(environment=self.language, key="app/timeout", value=timeout)],
            waves=[dict(where=dict(tier="canary"))], bake_s=0))["id"]
        try:
            return poll(lambda: self.call("GET", path), lambda r: r["state"] in ("done", "undone"),
                        "the rollout ends")
        except AssertionError:
            self.call("POST", path + ":abort", {})
            raise

    def stored_timeout(self):
        return self.call("GET", "/v1/config/app/timeout?stable=true&consistency=linearizable"
                         "&environment=" + self.language)["value"]


class Runner:
    """Runs a scenario for all selected languages when its first result is needed."""

    def __init__(self, cluster, folder, selected):
        self.cluster, self.selected, self.failures = cluster, selected, {}
        self.applications = {language: Application(cluster, language, folder)
                             for language in sorted({language for _, language in selected})}

    def steps(self, name, language):
        app = self.applications[language]
        with app.cleanup:
            try:
                result = SCENARIOS[name][0](app)
                if inspect.isgenerator(result):
                    yield from result
            except Exception:
                app.stop_driver()   # The next scenario starts with a new one.
                raise

    def run(self, name):
        """Returns the exception of each language that failed."""
        if name in self.failures:
            return self.failures[name]
        failures = {}
        running = {language: self.steps(name, language) for n, language in self.selected
                   if n == name}
        with ThreadPoolExecutor(len(running)) as pool:
            while running:
                events = set()
                for language, step in [(k, pool.submit(next, v, None)) for k, v in running.items()]:
                    if step.exception():
                        failures[language] = step.exception()
                    if step.exception() or not step.result():
                        del running[language]
                    else:
                        events.add(step.result())
                for event in events:
                    event()
        self.cluster.start_stopped_members()
        self.failures[name] = failures
        return failures
