"""The developer's login, which `confman login` stores."""
import json
import os
import re
from collections.abc import Sequence
from typing import NamedTuple

from ._options import variable

ADVICE = ("you are not logged in, or your login has ended; run `confman login`, or set "
          "CONFMAN_TOKEN to a key of the project")


class Login(NamedTuple):
    endpoint: str
    token: str
    cacert: str
    cert: str
    key: str
    insecure_skip_tls_verify: bool


def find_login(endpoints: str | Sequence[str] | None) -> Login | None:
    """The login for the first of the endpoints, or for any if there is none."""
    listed = endpoints.split(",") if isinstance(endpoints, str) else endpoints
    address = re.sub("^https?://", "", listed[0].strip()) if listed else None
    folder = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    try:
        with open(os.path.join(folder, "confman", "logins.json"), "rb") as file:
            entry = next(entry for entry in json.load(file)["logins"]
                         if entry["context"] == (variable("CONTEXT") or "")
                         and (address is None or address in entry["addresses"]))
        login = Login(*(entry[name] for name in Login._fields))
    except (OSError, ValueError, LookupError, TypeError, StopIteration):
        return None
    return login if login.endpoint and all(isinstance(text, str) for text in login[:-1]) else None


class LoginTokens:
    """Gives the newest token, but never one that is meant for other endpoints."""

    def __init__(self, login: Login, endpoints: str | Sequence[str] | None) -> None:
        self._login, self._endpoints = login, endpoints

    def __call__(self) -> str:
        newest = find_login(self._endpoints)
        if newest and newest.token and newest.endpoint == self._login.endpoint:
            self._login = newest
        return self._login.token
