"""Applications that start without a server, from files that a cache key encrypts."""
import contextlib
from collections.abc import Callable, Iterator

from lib.sdk import Relay
from lib.sdk_scenarios import TOKEN_WORDS, Application, sdk_scenario
from lib.seal import make_key
from sdk.scenarios.flags import evaluate
from sdk.scenarios.team import ADDRESS, Team


@sdk_scenario
def restart_during_outage(app: Application) -> Iterator[Callable[[], None]]:
    team = Team(app)
    team.fill_cache()
    for file in team.files():
        assert file.stat().st_mode & 0o777 == 0o600
        assert b"hunter2" not in file.read_bytes() and b"127.0.0.1" not in file.read_bytes()
    urls = app.cluster.urls
    yield app.cluster.kill_all
    assert not app.cluster.running()
    team.expect_everything(team.start(CONFMAN_ENDPOINT=urls, CONFMAN_TIMEOUT="1"))


@sdk_scenario
def lookup_during_outage_fills_later(app: Application) -> None:
    team = Team(app)
    team.fill_cache(CONFMAN_CACHE_KEY_FILE=None)
    relay = app.cleanup.enter_context(contextlib.closing(Relay(app.cluster.running()[0])))
    driver = team.start(CONFMAN_ENDPOINT=relay.url, CONFMAN_TIMEOUT="2",
                        CONFMAN_CACHE_KEY_FILE=None)
    driver.expect("config", timeout=2, password="")
    driver.expect_message("error", "confman_cache_key_file", start=0)
    assert driver.ask("instances", "watch", team.name)["addresses"] == []
    driver.send("pick", team.name)
    driver.expect_message("error", "no server has answered yet")
    relay.open()
    driver.expect("instances", addresses=[ADDRESS])


@sdk_scenario
def outage_with_unusable_encrypted_files(app: Application) -> None:
    """The plain files still serve, and a server's answer replaces the others."""
    def expect_only_plain_files(**more: str) -> None:
        driver = team.start(**team.offline(**more))
        driver.expect("config", timeout=2, password="")
        driver.expect_message("error", "damaged, or was written with another key", start=0)
        assert evaluate(app, driver, "fast")["value"] is True
        assert driver.ask("instances", "watch", team.name)["addresses"] == []
        driver.kill()
    team = Team(app)
    team.fill_cache()
    expect_only_plain_files(CONFMAN_CACHE_KEY_FILE=make_key(team.folder, "other"))
    for file in team.folder.glob("cache.se*"):
        file.write_bytes(file.read_bytes()[:-1 if file.suffix == ".secrets" else 5])
    expect_only_plain_files()
    team.fill_cache()
    team.expect_everything(team.start(**team.offline()))


@sdk_scenario
def outage_cache_belongs_to_one_application(app: Application) -> None:
    team = Team(app)
    team.fill_cache()
    for other in dict(CONFMAN_TOKEN=team.add_key("dev")), dict(CONFMAN_PROJECT="another"):
        app.fails_to_start("is for", "another", **team.offline(**other))
    token = team.variables["CONFMAN_TOKEN"]
    app.fails_to_start(*TOKEN_WORDS, **{**team.variables, "CONFMAN_TOKEN": token[:-8] + "0" * 8})
    team.start(**team.offline()).expect("config", password="hunter2")


@sdk_scenario
def outage_after_a_secret_has_changed(app: Application) -> None:
    team = Team(app)
    driver = team.start()
    driver.expect("config", password="hunter2")
    team.put_password("hunter3")
    driver.expect("config", password="hunter3")
    assert driver.finish() == 0, driver.output()
    team.start(**team.offline()).expect("config", password="hunter3")
    app.call("DELETE", team.secret_path + "&force=true")
    team.await_members()
    team.start().expect("config", timeout=2, password="")
    team.start(**team.offline()).expect("config", timeout=2, password="")


@sdk_scenario
def outage_cache_key_is_checked_at_the_start(app: Application) -> None:
    key = app.folder / "short-key"
    key.touch(0o600)
    key.write_text("hunter2")
    variables = dict(CONFMAN_CACHE_KEY_FILE=str(key), CONFMAN_CACHE_FILE=str(app.folder / "unused"))
    assert "hunter2" not in app.fails_to_start("must have 32 bytes", **variables).output()
    app.fails_to_start("needs confman_cache_file",
                       CONFMAN_CACHE_KEY_FILE=make_key(app.folder, "lonely-key"))
