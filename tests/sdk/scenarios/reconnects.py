"""What a client receives when it connects again."""
import contextlib

import pytest

from lib.sdk import poll
from lib.sdk_followers import Follower, Project
from lib.sdk_scenarios import Application, scenario

SIZE = 300      # The configs alone have more than BYTES_MAX, and so have the flags.
BYTES_MAX = 20_000
SENDS_DIGEST = {"python", "node"}
RESUMES_SESSIONS = {"python", "node"}


@scenario
def reconnect_transfers_only_changes(app: Application) -> None:
    if app.language not in SENDS_DIGEST:
        pytest.skip("this library sends no digest")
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
    assert app.language not in RESUMES_SESSIONS or (handshakes and all(handshakes)), handshakes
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
