"""Applications that name no prefix, with a project's key or with a developer's login."""
import json

from lib.sdk import PASSWORD, poll
from lib.sdk_scenarios import Application, sdk_scenario
from sdk.scenarios.flags import REMOTE_RULE, await_result, evaluate, put_flag
from sdk.scenarios.team import Team


@sdk_scenario
def project_flags_have_short_names(app: Application) -> None:
    team = Team(app)
    driver = team.start()
    put_flag(app, team.name + ".by.server", "prod", targeting=REMOTE_RULE)
    await_result(app, driver, "by.server", value=True, source="server")
    for name in "fast", team.name + ".fast":
        assert evaluate(app, driver, name)["value"] is True
    assert evaluate(app, driver, "slow")["error"] == "FLAG_NOT_FOUND"
    assert driver.finish() == 0, driver.output()

    def count() -> int:
        flag, = app.call("GET", f"/v1/flags?usage=true&prefix={team.name}.fast&environment=prod")[
            "flags"]
        return sum(flag["usage"].get("hours", ()))
    assert poll(count, bool, "the counts arrive") == 2


@sdk_scenario
def project_on_a_laptop(app: Application) -> None:
    team = Team(app)
    app.call("POST", "/v3/auth/user/add", dict(name=team.name, password=PASSWORD))
    app.call("POST", f"/v1/projects/{team.name}/members", dict(user=team.name, role="developer"))
    app.write({("dev", team.name + "/timeout"): 7})
    put_flag(app, team.name + ".fast", "dev", enabled=True)
    team.await_members()
    laptop = dict(CONFMAN_TOKEN=None, CONFMAN_PROJECT=team.name, CONFMAN_ENVIRONMENT="dev",
                  XDG_CONFIG_HOME=str(team.folder))
    app.fails_to_start("run `confman login`", **{**team.variables, **laptop})
    member = app.cluster.running()[0]
    token = app.call("POST", "/v1/login", dict(user=team.name, password=PASSWORD))["token"]
    (team.folder / "confman").mkdir()
    (team.folder / "confman" / "logins.json").write_text(json.dumps(dict(logins=[dict(
        context="", addresses=[member.endpoint], endpoint=member.url, token=token,
        cacert=app.cluster.cert, cert="", key="", insecure_skip_tls_verify=False)])))
    driver = team.start(**laptop, CONFMAN_ENDPOINT=None, CONFMAN_CACERT=None)
    driver.expect("config", timeout=7)
    assert evaluate(app, driver, "fast")["value"] is True
