"""A server in memory, for an application's unit tests. It opens no socket.

    server = FakeServer(configs={"app/timeout": 5}, flags={"new-checkout": True})
    app = App(server.client())
    server.set_config("app/timeout", 6)     # The application's listener has run when this returns.
"""
import asyncio
import itertools
import json
import threading
import weakref
from collections.abc import Iterable, Mapping
from typing import Any, TypeVar
from urllib.parse import parse_qsl, unquote

from ._changes import value_fields
from ._client import AsyncClient, BaseClient, Client
from ._credentials import Credentials
from ._evaluation import Context
from ._locks import BaseLock
from ._options import Endpoint
from ._outcomes import Reporter
from ._services import Instance
from ._stream import Message, Stream, Subscriber
from ._subscription import Session
from ._transport import Response, Transport

__all__ = ["AsyncFakeServer", "FakeServer"]

C = TypeVar("C", bound=BaseClient)

_ENDPOINT = Endpoint("fake", 0, False)
_MISSING = 404, {"code": "config_not_found", "detail": "there is no config with this key"}


def _copy(value: Any) -> Any:
    """Refuses what a real server could not store."""
    return json.loads(json.dumps(value, allow_nan=False))


def _instance(given: Instance | str) -> Message:
    if isinstance(given, Instance):
        return {**vars(given), "metadata": dict(given.metadata)}
    host, _, port = given.rpartition(":")
    if not host or not port.isdecimal():
        raise ValueError(f"the instance {given!r} is not HOST:PORT")
    return {"id": given, "host": host.strip("[]"), "port": int(port)}


class _State:
    """Answers the requests of the clients, and sends them the changes."""

    def __init__(self) -> None:
        self.lock = threading.RLock()       # for the data; not held while listeners run
        self.delivering = threading.RLock()
        self._is_delivering = False
        self.revision = 1
        self.configs: dict[str, Message] = {}
        self.flags: dict[str, Message] = {}
        self.instances: dict[tuple[str, str], list[Message]] = {}   # by namespace and service
        self.registrations: dict[str, Message] = {}
        self.streams: list[_Stream] = []
        self.locks = _Locks()

    def deliver(self, wait: bool) -> None:
        """A change that a listener makes is delivered after that listener has returned."""
        while (wait or self._next_stream()) and self.delivering.acquire(blocking=wait):
            wait = False
            try:
                if self._is_delivering:
                    return
                self._is_delivering = True
                try:
                    while stream := self._next_stream():
                        stream.catch_up()
                finally:
                    self._is_delivering = False
            finally:
                self.delivering.release()

    def _next_stream(self) -> "_Stream | None":
        with self.lock:
            return next((s for s in self.streams if s.revision < self.revision), None)

    def message(self, query: Mapping[str, str]) -> Message:
        if query.get("topic") == "flags":
            return {"type": "flags", "flags": list(self.flags.values())}
        if query.get("topic") == "services":
            up = self.instances_of(query["ns"], query["service"])
            return {"type": "services", "up": up, "down": [], "changed": []}
        return {"type": "view", "configs": [item for key, item in self.configs.items()
                                            if key.startswith(query["prefix"])]}

    def instances_of(self, namespace: str, service: str) -> list[Message]:
        key = namespace or "default", service
        return self.instances.get(key, []) + [
            r for r in self.registrations.values() if (r.get("ns", "default"), r["service"]) == key]

    def answer(self, method: str, target: str, body: Any) -> tuple[int, Message]:
        path, _, query = target.partition("?")
        if path.startswith("/v1/config/"):
            version = dict(parse_qsl(query)).get("version")
            return self._config(method, unquote(path.removeprefix("/v1/config/")), body,
                                {} if version is None else {"if_version": int(version)})
        if path == "/v1/txn":
            return self.transact(body["changes"])
        if path == "/v1/register":
            name = f"{body.get('ns', 'default')}/{body['service']}/{body['host']}:{body['port']}"
            self.registrations[name] = {**body, "id": name,
                                        "weight": body.get("weights", {}).get("passing", 1)}
            self.revision += 1
            return 200, {"instance_id": name}
        if path == "/v1/deregister":
            self.registrations.pop(body["instance_id"], None)
            self.revision += 1
        elif path not in ("/v1/heartbeat", "/v1/flag-usage"):
            return 404, {"detail": f"the fake server has no route {path}"}
        return 200, {}

    def _config(self, method: str, key: str, body: Any, condition: Message) -> tuple[int, Message]:
        if method != "PUT" and key not in self.configs and not condition.get("if_version"):
            return _MISSING
        if method != "GET":
            answer = self.transact([{"key": key, **condition, **(body or {"op": "delete"})}])
            if answer[0] != 200:
                return answer
        return 200, self.configs.get(key, {})

    def transact(self, changes: list[Message]) -> tuple[int, Message]:
        if len({change["key"] for change in changes}) < len(changes):
            return 422, {"detail": "a transaction cannot change one key twice"}
        for change in changes:
            version = self.configs.get(change["key"], {}).get("version", 0)
            if change.get("if_version", version) != version:
                return 412, {"detail": f"{change['key']} has another version than if_version"}
            if change.get("op") == "delete" and not version:
                return 412, {"detail": f"{change['key']} does not exist"}
        for change in changes:
            old = self.configs.pop(change["key"], {})
            if change.get("op") != "delete":
                self.configs[change["key"]] = {**change, "environment": "default",
                                               "version": old.get("version", 0) + 1}
        self.revision += 1
        return 200, {}


class _Locks:
    """The queues of the locks, in which nothing expires."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._queues: dict[str, dict[str, Message]] = {}    # by name and ID, the holder first
        self._tokens = itertools.count(1)

    def answer(self, target: str, body: Message | None) -> Message:
        path, _, query = target.removeprefix("/v1/locks/").partition("?")
        name, _, action = path.partition(":")
        asked: Message = body or dict(parse_qsl(query))
        wait = int(asked.get("wait_ms", 0)) / 1000
        with self._changed:
            queue = self._queues.setdefault(unquote(name), {})

            def holder() -> Message:
                return next(iter(queue.values()), {})
            if not action:
                self._changed.wait_for(
                    lambda: holder().get("token", 0) != int(asked.get("token", -1)), wait)
                return {"holder": holder() or None}
            key = asked["id"]
            if action == "release":
                queue.pop(key, None)
            elif action == "acquire" and key not in queue:
                queue[key] = {"value": asked["value"], "token": next(self._tokens)}
            self._changed.notify_all()
            self._changed.wait_for(
                lambda: key not in queue or (action == "acquire" and holder() is queue[key]), wait)
            if holder() is not queue.get(key):
                return {"held": False}
            token = holder()["token"]
            return {"held": True, "token": token, "fence": f"test/default/{name}:{token}"}


class _Transport(Transport):
    def __init__(self, state: _State) -> None:
        super().__init__([_ENDPOINT], None, Credentials(), 5)
        self._state = state

    def _exchange(self, endpoint: Endpoint, method: str, path: str, data: bytes | None,
                  *unused: Any) -> Response:
        if path.startswith("/v1/locks/"):
            outcome = self._state.locks.answer(path, json.loads(data or "null"))
            return Response(endpoint, 200, "", json.dumps(outcome).encode())
        with self._state.lock:
            status, answer = self._state.answer(method, path, json.loads(data or "null"))
            response = Response(endpoint, status, "", json.dumps(answer).encode())
        self._state.deliver(wait=False)
        return response


class _Stream(Stream):
    """Has no thread: the thread that makes a change delivers it."""

    def __init__(self, transport: Transport, subscriber: Subscriber, state: _State) -> None:
        super().__init__(transport, subscriber)
        self._state, self.revision = state, 0

    def start(self) -> None:
        self._subscriber._receive({"type": "welcome"})
        self.catch_up()
        with self._state.lock:
            self._state.streams.append(self)
        self._state.deliver(wait=False)

    def catch_up(self) -> None:
        with self._state.lock:
            self.revision = self._state.revision
            data = json.dumps(self._state.message(self._subscriber._query())).encode()
        message = self._subscriber._parse(data)
        self._subscriber._receive({**message, "revision": self.revision, "full": True})

    def send(self, message: Message) -> Response:
        return Response(_ENDPOINT, 204, "", b"")

    def stop(self) -> None:
        with self._state.lock:
            if self in self._state.streams:
                self._state.streams.remove(self)


class _Recorder(Reporter):
    def __init__(self, transport: Transport, tracked: list[tuple[str, Context | None, float]]):
        super().__init__(transport, {}, dict)
        self._tracked = tracked

    def _keep(self, metric: str, context: Context | None, value: float, on_error: object) -> bool:
        self._tracked.append((metric, None if context is None else {**context}, value))
        return True


class _BaseFakeServer:
    tracked: list[tuple[str, Context | None, float]]
    """The metric, context and value of each outcome. A config's outcome has no context."""

    def __init__(self, configs: Mapping[str, object] | None = None,
                 flags: Mapping[str, object] | None = None,
                 instances: Mapping[str, Iterable[Instance | str]] | None = None,
                 project: str = "") -> None:
        """The arguments are the first configs, flags and instances, as for the setters. With a
        project, the clients belong to it, and the setters also take short names."""
        self._state, self._project, self.tracked = _State(), project, []
        self._clients = weakref.WeakSet[BaseClient]()
        self._set_configs(configs or {})
        for name, value in (flags or {}).items():
            self._set_flag(name, value)
        for name, given in (instances or {}).items():
            self._set_instances(name, given, "")

    def registrations(self, service: str, namespace: str = "") -> tuple[Instance, ...]:
        """The instances of a service that the clients have registered, and not closed."""
        with self._state.lock:
            return tuple(Instance._parse(fields) for fields in _copy(
                self._state.instances_of(namespace, service)) if "service" in fields)

    def _client(self, kind: type[C]) -> C:
        session = Session(_Transport(self._state), {}, given_project=self._project, new_stream=(
            lambda transport, subscriber: _Stream(transport, subscriber, self._state)))
        client = kind.__new__(kind)     # The constructor would read the CONFMAN_ variables.
        client._open(session, "test", None, {}, reads_variables=False)
        session.reporter = _Recorder(session.transport, self.tracked)
        self._clients.add(client)
        return client

    def _full_key(self, key: str) -> str:
        is_full = not self._project or key.startswith((self._project + "/", "application/"))
        return key if is_full else f"{self._project}/{key}"

    def _lose_lock(self, name: str) -> None:
        holders = [part for client in self._clients for part in client._parts
                   if isinstance(part, BaseLock) and part.name == name and part.held]
        if not holders:
            raise ValueError(f"nobody holds the lock {name}")
        holders[0]._lose()

    def _set_configs(self, values: Mapping[str, object]) -> None:
        changes = _copy([{"key": self._full_key(key), **value_fields(value)}
                         for key, value in values.items()])
        with self._state.lock:
            self._state.transact(changes)
        self._state.deliver(wait=True)

    def _delete_config(self, key: str) -> None:
        with self._state.lock:
            self._state.transact([{"key": self._full_key(key), "op": "delete"}])
        self._state.deliver(wait=True)

    def _set_flag(self, name: str, value: object) -> None:
        if self._project and not name.startswith(self._project + "."):
            name = f"{self._project}.{name}"
        variant = ("on" if value else "off") if isinstance(value, bool) else "fixed"
        result = {"reason": "DISABLED"} if value is None else {
            "value": _copy(value), "variant": variant, "reason": "STATIC"}
        with self._state.lock:
            self._state.flags[name] = {"name": name, "results": [result], "rule": 0}
            self._state.revision += 1
        self._state.deliver(wait=True)

    def _set_instances(self, service: str, instances: Iterable[Instance | str],
                       namespace: str) -> None:
        with self._state.lock:
            self._state.instances[namespace or "default", service] = list(map(_instance, instances))
            self._state.revision += 1
        self._state.deliver(wait=True)


class FakeServer(_BaseFakeServer):
    """Its clients are real ones, which ignore the CONFMAN_ variables. When a setter returns, they
    have validated the change and called their listeners. References are not resolved."""

    def client(self) -> Client:
        return self._client(Client)

    def set_config(self, key: str, value: object) -> None:
        self._set_configs({key: value})

    def set_configs(self, values: Mapping[str, object]) -> None:
        """Changes several configs in one transaction."""
        self._set_configs(values)

    def delete_config(self, key: str) -> None:
        self._delete_config(key)

    def set_flag(self, name: str, value: object) -> None:
        """Gives the flag one value for all contexts. None disables the flag."""
        self._set_flag(name, value)

    def set_instances(self, service: str, instances: Iterable[Instance | str],
                      namespace: str = "") -> None:
        """An instance can be given as "HOST:PORT"."""
        self._set_instances(service, instances, namespace)

    def lose_lock(self, name: str) -> None:
        """Takes the lock from its holder, whose listeners have run when this returns."""
        self._lose_lock(name)


class AsyncFakeServer(_BaseFakeServer):
    """Like `FakeServer`, for asyncio. The setters are awaited, so that listeners can run."""

    def client(self) -> AsyncClient:
        return self._client(AsyncClient)

    async def set_config(self, key: str, value: object) -> None:
        await self.set_configs({key: value})

    async def set_configs(self, values: Mapping[str, object]) -> None:
        await asyncio.to_thread(self._set_configs, values)

    async def delete_config(self, key: str) -> None:
        await asyncio.to_thread(self._delete_config, key)

    async def set_flag(self, name: str, value: object) -> None:
        await asyncio.to_thread(self._set_flag, name, value)

    async def set_instances(self, service: str, instances: Iterable[Instance | str],
                            namespace: str = "") -> None:
        await asyncio.to_thread(self._set_instances, service, instances, namespace)

    async def lose_lock(self, name: str) -> None:
        await asyncio.to_thread(self._lose_lock, name)
