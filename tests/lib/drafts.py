"""Proposes, approves and schedules drafts as the members of a project."""
import time
from typing import Any

from lib.http_client import RestClient
from lib.node import wait_until
from lib.projects import Team

FAR_MS = 4_000_000_000_000


def approved(team: Team, path: str, body: Any) -> str:
    """Returns the path of a draft that the developer has proposed and the approver approved."""
    draft = "drafts/%d" % team.rest["developer"].post(path, body)["id"]
    team.rest["approver"].post(draft + ":approve", {})
    return draft


def outcome(rest: RestClient, draft: str) -> dict:
    """Waits until the draft is no longer scheduled."""
    wait_until(lambda: rest.get(draft + "?offset=25000")["state"] != "scheduled", 60, "its time")
    return rest.get(draft)


def make_due(rest: RestClient, draft: str, **fields: Any) -> None:
    """Schedules the draft for a moment from now."""
    for delay_ms in (200, 1000, 5000):
        at = int(time.time() * 1000) + delay_ms
        response = rest.ask("POST", draft + ":schedule", dict(fields, at=at))
        if "later than now" not in response.text:
            break
    assert response.status == 200, response
