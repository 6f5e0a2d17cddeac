"""What a client receives when it connects again."""
import contextlib

from lib.sdk import poll
from lib.sdk_followers import Follower, Project
from lib.sdk_scenarios import Application, scenario

SIZE = 300      # The configs alone have more than BYTES_MAX, and so have the flags.
BYTES_MAX = 20_000
# These runtimes use a ticket only once, so connections that open together cannot all resume.
HAS_FEW_TICKETS = {"java", "dotnet"}


@scenario
def reconnect_transfers_only_changes(app: Application) -> None:
    project = Project(app.cluster, "many-" + app.language, SIZE)
    follower = app.cleanup.enter_context(contextlib.closing(
        Follower(project, app.language, app.folder)))
    driver = follower.driver
    driver.expect("config", timeout=1)
    follower.change_config()    # The digest must follow a change too.
    if follower.has_flags:
        assert follower.evaluate("f1") is True
        follower.change_flag()

    start = len(driver.lines)
    for pause_s in 0.5, 2, 8, 16:
        received, handshakes = follower.reconnect(pause_s)
        if received < BYTES_MAX:
            break
    assert received < BYTES_MAX
    assert any(handshakes) and (all(handshakes) or app.language in HAS_FEW_TICKETS), handshakes
    assert not driver.events("config", start)
    assert not follower.has_flags or follower.evaluate("f1") is True
    follower.change_config()

    follower.disconnect()
    timeout, country = project.write_config(), project.write_flag()
    project.write(dict(op="delete", kind="flag", key=project.name + ".f1"))
    follower.relay.open()
    driver.expect("config", timeout=timeout)
    if follower.has_flags:
        poll(lambda: follower.evaluate("f0", country), bool, "the flag has changed")
        assert [follower.evaluate(name) for name in ("f1", "f2")] == [None, True]


@scenario
def secret_rotated_while_disconnected(app: Application) -> None:
    """The digest says nothing about a secret's value, but must not hide its change."""
    driver = app.reset()
    app.write({"app/db/password": app.secret_reference})
    driver.expect("config", password=app.secrets[-1])
    app.await_deliveries("running")
    for relay in app.relays:
        relay.close()
    app.await_deliveries()
    password = app.rotate_secret()
    for relay in app.relays:
        relay.open()
    driver.expect("config", password=password)
