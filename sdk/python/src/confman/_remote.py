"""Asks the server to evaluate a flag, and keeps its results for an outage."""
import collections
import contextlib
import hashlib
import json
import threading
import time
from collections.abc import Callable, Collection
from typing import Any
from urllib.parse import quote

from ._errors import AuthError, ConfmanError, UnavailableError
from ._evaluation import Context, Evaluation, failure, from_result
from ._subscription import Session
from ._transport import Response
from ._values import to_json

_KEPT_MAX = 10_000
_PAUSE_MAX_S = 300


class Remote:
    def __init__(self, session: Session, on_error: Callable[[ConfmanError], None]) -> None:
        self._session, self._on_error = session, on_error
        # By flag and digest of the context. The least recently used result comes first.
        self._kept = collections.OrderedDict[tuple[str, str], dict[str, Any]]()
        self._generation = 0    # increases when results are dropped
        self._denied: set[str] = set()
        self._paused_until = 0.0
        self._unanswered: tuple[str, bytes] | None = None   # a request that has timed out
        self.lock = threading.Lock()
        self.unsaved = False

    def evaluate(self, name: str, context: Context, offline: bool) -> Evaluation:
        try:
            body = json.dumps({"context": context}, sort_keys=True, allow_nan=False,
                              default=to_json).encode()
        except (TypeError, ValueError, OverflowError, RecursionError) as e:
            return failure(name, "INVALID_CONTEXT", f"the context is not valid JSON: {e}")
        key, generation = (name, hashlib.sha256(body).hexdigest()), self._generation
        try:
            response = self._ask(name, body, offline)
        except AuthError as e:
            return self._refuse(name, e)
        except ConfmanError as e:
            return self._recall(key) or failure(
                name, "GENERAL", f"only a server can evaluate flag {name} for this context: {e}")
        self._denied.discard(name)
        if (code := response.field("errorCode")) is not None:
            # The server's message may quote the context, which must not reach the cache file.
            kept = {"errorCode": code, "errorDetails": "the last evaluation by a server failed"}
            self._keep(key, kept, generation)
        elif response.status == 200 and response.field("reason") is not None:
            self._keep(key, json.loads(response.body), generation)
        else:
            return failure(name, "GENERAL", str(response.error()), "server")
        return from_result(name, json.loads(response.body), "server")

    def _ask(self, name: str, body: bytes, offline: bool) -> Response:
        if offline or self._unanswered:
            raise UnavailableError("no server answers")
        if time.monotonic() < self._paused_until:
            raise UnavailableError("the server's rate limit is exceeded")
        response = self._post(name, body)
        if response.status == 429 and response.retry_after.isdecimal():
            self._paused_until = time.monotonic() + min(int(response.retry_after), _PAUSE_MAX_S)
        if response.status in (401, 403, 429):
            raise response.error()
        return response

    def _post(self, name: str, body: bytes) -> Response:
        transport, named = self._session.transport, self._session.selection.get("environment")
        began = time.monotonic()
        try:
            return transport.post(
                "/ofrep/v1/evaluate/flags/" + quote(name, safe="", errors="replace"), body,
                {"X-Confman-Environment": named} if named else {})
        except UnavailableError:
            if time.monotonic() - began >= transport.attempt_timeout:
                self._unanswered = name, body
            raise

    def probe(self) -> None:
        """After a timeout, only this method waits for a server, until one answers again."""
        if request := self._unanswered:
            with contextlib.suppress(ConfmanError):
                self._post(*request)
            if self._unanswered is request:     # Another timeout has not replaced it.
                self._unanswered = None

    def _refuse(self, name: str, cause: AuthError) -> Evaluation:
        """Reports it too, because most callers see only their default."""
        error = AuthError(f"cannot evaluate flag {name} in environment "
                          f"{self._session.environment}: {cause}")
        if name not in self._denied and len(self._denied) < _KEPT_MAX:
            self._denied.add(name)
            self._on_error(error)
        return failure(name, "GENERAL", str(error), "server")

    def _recall(self, key: tuple[str, str]) -> Evaluation | None:
        with self.lock:
            if key not in self._kept:
                return None
            self._kept.move_to_end(key)
            return from_result(key[0], self._kept[key], "cache")

    def _keep(self, key: tuple[str, str], result: dict[str, Any], generation: int) -> None:
        with self.lock:
            if generation != self._generation:      # The flag may have changed during the request.
                return
            if repr(self._kept.pop(key, None)) != repr(result):     # For ==, True is 1.
                self.unsaved = True
            self._kept[key] = result
            if len(self._kept) > _KEPT_MAX:
                self._kept.popitem(last=False)

    def drop(self, names: Collection[str] | None) -> None:
        """Forgets the results of these flags, or of all."""
        with self.lock:
            self._generation += 1
            for key in [key for key in self._kept if names is None or key[0] in names]:
                del self._kept[key]

    def dump(self) -> list[dict[str, Any]]:
        with self.lock:
            self.unsaved = False
            return [{"flag": name, "context": digest, "result": result}
                    for (name, digest), result in self._kept.items()]

    def load(self, rows: list[dict[str, Any]]) -> None:
        kept = [((row["flag"], row["context"]), dict(row["result"])) for row in rows[-_KEPT_MAX:]]
        with self.lock:
            self._kept.update(kept)
