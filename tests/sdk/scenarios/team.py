"""A project for one scenario and language, with a config, a secret, a flag and a service."""
import itertools
import pathlib
from typing import Any

from lib.sdk import Driver
from lib.sdk_scenarios import Application
from lib.seal import make_key
from sdk.scenarios.flags import evaluate

ADDRESS = "127.0.0.1:9"


class Team:
    """Its programs have a key of `prod`, a cache file and a cache key, and name no prefix."""

    numbers = itertools.count()

    def __init__(self, app: Application) -> None:
        self.app, self.name = app, f"{app.language}{next(self.numbers)}"
        self.folder = app.folder / self.name
        self.folder.mkdir()
        self.cache = self.folder / "cache"
        app.call("PUT", "/v1/projects/" + self.name, {})
        self.put_password("hunter2")
        app.write({("default", self.name + "/timeout"): 1, ("prod", self.name + "/timeout"): 2,
                   ("prod", self.name + "/db/password"):
                   "${secret:%s/prod/db#password}" % self.name})
        app.call("PUT", f"/v1/flags/{self.name}.fast?environment=prod", dict(enabled=True))
        self.register(9)
        self.variables = dict(
            CONFMAN_TOKEN=self.add_key("prod"), CONFMAN_ENVIRONMENT=None, DRIVER_PREFIX="-",
            CONFMAN_CACHE_FILE=str(self.cache), CONFMAN_CACHE_KEY_FILE=make_key(self.folder, "key"))

    def add_key(self, environment: str, **more: str) -> Any:
        answer = self.app.call("POST", f"/v1/projects/{self.name}/keys",
                               dict(environment=environment, **more))
        self.await_members()
        return answer.get("key")

    def await_members(self) -> None:
        for member in self.app.cluster.running():
            self.app.call("GET", "/v1/config?limit=1&consistency=linearizable", member=member)

    @property
    def secret_path(self) -> str:
        return "/v1/secrets/prod/db?namespace=" + self.name

    def put_password(self, password: str) -> None:
        self.app.call("PUT", self.secret_path, dict(data=dict(password=password)))

    def register(self, port: int) -> None:
        self.app.call("POST", "/v1/register",
                      dict(service=self.name, host="127.0.0.1", port=port, ttl_s=0))

    def start(self, **more: str | None) -> Driver:
        return self.app.start(**{**self.variables, **more})

    def offline(self, **more: str | None) -> dict[str, str | None]:
        return {**self.app.unreachable(**self.variables), **more}

    def expect_everything(self, driver: Driver, password: str = "hunter2") -> None:
        driver.expect("config", timeout=2, password=password)
        assert evaluate(self.app, driver, "fast")["value"] is True
        assert driver.ask("instances", "watch", self.name)["addresses"] == [ADDRESS]
        assert driver.ask("picked", "pick", self.name)["address"] == ADDRESS

    def fill_cache(self, **more: str | None) -> None:
        driver = self.start(**more)
        self.expect_everything(driver)
        assert driver.finish() == 0, driver.output()

    def files(self) -> list[pathlib.Path]:
        return sorted(self.folder.glob("cache*"))
