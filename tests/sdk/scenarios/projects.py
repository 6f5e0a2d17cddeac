"""Applications that name no prefix, with a project's key or with a developer's login."""
import contextlib
import subprocess

from lib.issuer import Issuer
from lib.node import confman_bin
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
    subprocess.run([confman_bin(), "login", "--user", f"{team.name}:{PASSWORD}"], check=True,
                   env=dict(CONFMAN_ENDPOINT=app.cluster.urls, CONFMAN_CACERT=app.cluster.cert,
                            HOME=str(team.folder), XDG_CONFIG_HOME=str(team.folder)))
    driver = team.start(**laptop, CONFMAN_ENDPOINT=None, CONFMAN_CACERT=None)
    driver.expect("config", timeout=7)
    assert evaluate(app, driver, "fast")["value"] is True


@sdk_scenario
def project_of_a_bound_token(app: Application) -> None:
    """The token's text shows neither the project nor the environment."""
    team = Team(app)
    issuer = app.cleanup.enter_context(contextlib.closing(Issuer()))
    app.call("PUT", "/v1/issuers/" + team.name, dict(url=issuer.url))
    team.add_key("prod", name="pod", issuer=team.name, subject="web")
    token, other = [issuer.token(sub=sub, aud="confman/" + team.name) for sub in ("web", "job")]
    team.fill_cache(CONFMAN_TOKEN=token)
    team.expect_everything(team.start(**team.offline(CONFMAN_TOKEN=token)))
    app.fails_to_start("is for the subject", **team.offline(CONFMAN_TOKEN=other))
