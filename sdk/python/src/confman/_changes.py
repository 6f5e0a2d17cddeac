"""Reads and writes single configs."""
import base64
import dataclasses
import json
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import quote, urlencode

from ._binding import item_value
from ._errors import ConflictError
from ._subscription import Session
from ._transport import Response


@dataclasses.dataclass(frozen=True)
class Entry:
    """A config, as `Client.get` returns it."""
    value: Any = dataclasses.field(repr=False)      # It may contain a secret.
    version: int
    """What `if_version` must be to replace it; 0 if the value is only inherited."""


@dataclasses.dataclass(frozen=True)
class Put:
    """A change for `Client.transact`. With `if_version=0`, the config must not exist."""
    key: str
    value: Any
    if_version: int | None = None


@dataclasses.dataclass(frozen=True)
class Delete:
    """A change for `Client.transact`. The config must exist."""
    key: str
    if_version: int | None = None


def value_fields(value: object) -> dict[str, Any]:
    if isinstance(value, bytes):
        return {"value": base64.b64encode(value).decode(), "type": "bytes"}
    return {"value": value}


def _change_fields(change: Put | Delete) -> dict[str, Any]:
    if not isinstance(change, Put | Delete):
        raise TypeError("a change must be a confman.Put or a confman.Delete")
    return {"key": change.key,
            **(value_fields(change.value) if isinstance(change, Put) else {"op": "delete"}),
            **({} if change.if_version is None else {"if_version": change.if_version})}


def _is_missing(response: Response) -> bool:
    return response.status == 404 and response.field("code") == "config_not_found"


class Store:
    def __init__(self, session: Session) -> None:
        self._session = session
        self._has_written = False

    def get(self, key: str, headers: Mapping[str, str]) -> Entry | None:
        # Any member may answer, so only a linearizable read is sure to see an earlier write.
        is_strict = self._session.strict_reads or self._has_written
        path = self._path(key, resolve="true", consistency="linearizable" if is_strict else None)
        response = self._session.transport.request("GET", path, None, headers)
        if _is_missing(response):
            return None
        item = json.loads(response.check().body)
        is_inherited = item.get("from", item["environment"]) != item["environment"]
        return Entry(item_value(key, item), 0 if is_inherited else item["version"])

    def put(self, key: str, value: object, if_version: int | None) -> int:
        response = self._write_one("PUT", key, value_fields(value), if_version)
        return int(json.loads(response.check().body)["version"])

    def delete(self, key: str, if_version: int | None) -> bool:
        response = self._write_one("DELETE", key, None, if_version)
        if _is_missing(response):
            return False
        response.check()
        return True

    def transact(self, changes: Iterable[Put | Delete], change_log: str | None) -> None:
        body = {"changes": [_change_fields(change) for change in changes],
                **({"change_log": change_log} if change_log else {})}
        self._write("POST", self._with_query("/v1/txn"), body).check()

    def _write_one(self, method: str, key: str, body: object, if_version: int | None) -> Response:
        response = self._write(method, self._path(key, version=if_version), body)
        if response.status == 412 and (version := response.field("version")) is not None:
            raise ConflictError(f"config {key} has version {version}, but if_version is "
                                f"{if_version}; read the config again")
        return response

    def _write(self, method: str, path: str, body: object) -> Response:
        self._has_written = True
        return self._session.transport.request(method, path, body, repeatable=False)

    def _path(self, key: str, **query: object) -> str:
        if not key:
            raise ValueError("the key of the config is empty")
        return self._with_query("/v1/config/" + quote(key, safe=""), **query)

    def _with_query(self, path: str, **query: object) -> str:
        given = {name: value for name, value in query.items() if value is not None}
        text = urlencode({**self._session.selection, **given}, quote_via=quote)
        return f"{path}?{text}" if text else path
