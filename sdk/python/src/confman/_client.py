"""The clients for threads and for asyncio."""
import asyncio
import inspect
import itertools
import os
import secrets
import socket
import sys
import threading
import weakref
from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar

from . import _options
from ._binding import Schema, make_binder, normalize_prefix
from ._cache import CacheFile
from ._config import Config
from ._errors import ConfmanError
from ._options import Path, variable
from ._services import Instance, Registration, Service
from ._subscription import ErrorListener, Subscription, logger
from ._transport import Credentials, Transport

T = TypeVar("T")
Part = TypeVar("Part", bound=Subscription | Registration)

_client_numbers = itertools.count(1)
_clients: "weakref.WeakSet[BaseClient]" = weakref.WeakSet()


def _after_fork() -> None:
    for client in list(_clients):
        client._after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


class BaseClient:
    def __init__(self, endpoints: str | Sequence[str] | None = None, *,
                 environment: str | None = None, token: str | Callable[[], str] | None = None,
                 user: str | None = None, password: str | None = None,
                 password_file: Path | None = None, cacert: Path | None = None,
                 cert: Path | None = None, key: Path | None = None,
                 insecure_skip_tls_verify: bool | None = None, timeout: float | None = None,
                 name: str | None = None, instance: str | None = None,
                 labels: Mapping[str, str] | None = None) -> None:
        """Does not connect yet. Each option defaults to the CONFMAN_ variable of its name, but
        `endpoints` to CONFMAN_ENDPOINT and `name` to CONFMAN_CLIENT.

        `token` can be a function that returns the current one. `timeout`, in seconds, limits the
        first load and each request. `name`, `instance` and `labels` identify this client in
        deliveries and rollouts.
        """
        cacert, cert, key = (cacert or variable("CACERT"), cert or variable("CERT"),
                             key or variable("KEY"))
        if (insecure := insecure_skip_tls_verify) is None:
            insecure = _options.boolean_variable("INSECURE_SKIP_TLS_VERIFY")
        if timeout is None:
            timeout = _options.parse_seconds(variable("TIMEOUT") or "5s")
        if timeout <= 0:
            raise ValueError("the timeout must be greater than 0")
        parsed = _options.parse_endpoints(endpoints or variable("ENDPOINT") or "127.0.0.1:2379",
                                          bool(cacert or cert or key or insecure))
        tls = any(endpoint.tls for endpoint in parsed)
        token = token or (None if user else variable("TOKEN"))
        credentials = Credentials(token, user or variable("USER"), password,
                                  password_file or variable("PASSWORD_FILE"))
        self._transport = Transport(
            parsed, _options.tls_context(cacert, cert, key, insecure) if tls else None,
            credentials, timeout)
        named = environment or variable("ENVIRONMENT")
        self.environment = named or _options.unnamed_environment(token)
        self._unnamed = None if named else self.environment
        self._name = name or variable("CLIENT") or os.path.basename(sys.argv[0]) or "python"
        self._given_instance = instance or variable("INSTANCE")
        self._given_labels = {**_options.parse_labels(variable("LABELS") or ""), **(labels or {})}
        self._closed = False
        self._saw_secret = threading.Event()
        self._inherited: list[Subscription] = []
        self._begin_process(self._given_instance)
        _clients.add(self)

    def _names_environment(self) -> bool:
        """If false, the server chooses: the environment of a project's key, or else default."""
        return self.environment != self._unnamed

    def _begin_process(self, instance: str | None) -> None:
        self._instance = instance or f"{socket.gethostname()}-{os.getpid()}-{next(_client_numbers)}"
        self._labels = {"boot_id": secrets.token_hex(4), **self._given_labels}
        self._identity = _options.client_header(self._name, self._instance, self._labels)
        self._lock = threading.Lock()
        self._parts: list[Subscription | Registration] = []

    def _after_fork(self) -> None:
        """Runs in the child. The connections, subscriptions and registrations are the parent's:
        the child must not read its responses, announce its shutdown or deregister it."""
        self._transport.after_fork()
        parts = self._parts
        if any(isinstance(p, Subscription) and not p._closed.is_set() for p in parts):
            logger.warning("configs and services that were loaded before fork() do not change in "
                           "process %d; load them again there to follow changes", os.getpid())
        for part in parts:
            part._after_fork()
        self._begin_process(self._given_instance and f"{self._given_instance}-{os.getpid()}")
        # They are closed, but the parent waits for them until the child closes them too.
        self._inherited += [part for part in parts if isinstance(part, Config)]

    def _config(self, prefix: str, schema: Schema[T], cache_file: Path | None,
                on_change: Callable[[T], object] | None,
                on_error: ErrorListener | None) -> Config[T]:
        prefix = normalize_prefix(prefix)
        bind = make_binder(prefix, schema)
        path = variable("CACHE_FILE") if cache_file is None else cache_file
        cache = CacheFile(path, self.environment, prefix) if path else None
        with self._lock:
            others = [p for p in self._parts if isinstance(p, Config) and not p._closed.is_set()]
            if cache and any(o._cache and o._cache.path == cache.path for o in others):
                raise ValueError(f"another config uses the cache file {cache.path}; "
                                 'pass another cache_file, or "" for none')
            # The server tracks one connection for an instance, so each further one gets a number.
            used = {other._headers["X-Confman-Client"] for other in others}
            numbered = (_options.client_header(self._name, f"{self._instance}.{n}", self._labels)
                        for n in itertools.count(2))
            identity = next(i for i in itertools.chain([self._identity], numbered) if i not in used)
            return self._add(Config(self._transport, identity, self.environment,
                                    self._names_environment(), prefix, bind, cache, on_change,
                                    on_error, self._saw_secret))

    def _service(self, name: str, namespace: str,
                 on_change: Callable[[tuple[Instance, ...]], object] | None,
                 on_error: ErrorListener | None) -> Service:
        if not name:
            raise ValueError("the name of the service is empty")
        with self._lock:
            return self._add(Service(self._transport, name, namespace, on_change, on_error,
                                     self._saw_secret))

    def _register(self, service: str, host: str, port: int, ttl: int, namespace: str,
                  zone: str | None, tags: Sequence[str], metadata: Mapping[str, str] | None,
                  background: bool, on_error: ErrorListener | None) -> Registration:
        if ttl < 1:
            raise ValueError("the TTL must be at least 1 second")
        instance = {"service": service, "host": host, "port": port, "ttl_s": ttl,
                    "zone": zone or self._labels.get("zone", ""), "tags": list(tags),
                    "metadata": dict(metadata or {})}
        if namespace:
            instance["ns"] = namespace
        with self._lock:
            return self._add(Registration(self._transport, self._identity, instance, background,
                                          on_error))

    def _add(self, part: Part) -> Part:
        if self._closed:
            raise ConfmanError("the client is closed")
        self._parts = [p for p in self._parts if not p._closed.is_set()] + [part]
        return part

    def _close(self, exception: BaseException | None) -> None:
        # A failure is not announced as a shutdown, because a rollout may have caused it.
        failed = exception.code if isinstance(exception, SystemExit) else (
            isinstance(exception, Exception))
        with self._lock:
            parts, self._parts, self._closed = [*self._parts, *self._inherited], [], True
        # A rollout must learn of the shutdown before it sees the registration disappear.
        for subscription in (p for p in parts if isinstance(p, Subscription)):
            subscription._close(orderly=not failed)
        for registration in (p for p in parts if isinstance(p, Registration)):
            registration.close()
        self._transport.close()


def _start(part: Part) -> Part:
    part._start()
    return part


async def _start_async(part: Part) -> Part:
    try:
        return await asyncio.to_thread(_start, part)
    except asyncio.CancelledError:
        # The caller never gets the part, so it cannot close it.
        threading.Thread(target=part.close, name="confman-cancel", daemon=True).start()
        raise


def _refuse_coroutines(*listeners: object) -> None:
    if any(inspect.iscoroutinefunction(listener) for listener in listeners):
        raise TypeError("a Client cannot await a listener; use AsyncClient, or a plain function")


class Client(BaseClient):
    """A client that any thread may use. Listeners run on its threads, one call at a time for each
    config or service. Without `on_error`, errors go to the logger "confman".

    After fork(), the child can use the client, but has to load its configs and services again.
    """

    def config(self, prefix: str, schema: Schema[T], *,
               on_change: Callable[[T], object] | None = None,
               on_error: ErrorListener | None = None, cache_file: Path | None = None) -> Config[T]:
        """Loads the configs below `prefix`, and follows their changes.

        `schema` is a class that pydantic can validate, such as a model or a dataclass, a settings
        class with a ConfmanSource, `dict`, or a function that takes the nested dictionary.
        `on_change` gets the first value and each later one. If it or `schema` raises an exception,
        the old value stays, and the server is told, which rolls a rollout back. If the exception is
        RestartNeeded, the rollout waits for a restart instead.
        `cache_file` defaults to CONFMAN_CACHE_FILE; "" turns it off.

        Raises ConfigError, AuthError, UnavailableError or CacheError if there is no first value.
        """
        _refuse_coroutines(on_change, on_error)
        return _start(self._config(prefix, schema, cache_file, on_change, on_error))

    def service(self, name: str, *, namespace: str = "",
                on_change: Callable[[tuple[Instance, ...]], object] | None = None,
                on_error: ErrorListener | None = None) -> Service:
        """Loads the healthy instances of a service, and follows their changes."""
        _refuse_coroutines(on_change, on_error)
        return _start(self._service(name, namespace, on_change, on_error))

    def register(self, service: str, host: str, port: int, *, ttl: int = 30,
                 namespace: str = "", zone: str | None = None, tags: Sequence[str] = (),
                 metadata: Mapping[str, str] | None = None, background: bool = False,
                 on_error: ErrorListener | None = None) -> Registration:
        """Registers an instance until it or the client is closed. `ttl` is in seconds, and `zone`
        defaults to the label of that name. With `background`, it returns at once, keeps trying
        until a server accepts the instance, and passes errors to `on_error`."""
        _refuse_coroutines(on_error)
        return _start(self._register(service, host, port, ttl, namespace, zone, tags, metadata,
                                     background, on_error))

    def close(self) -> None:
        """Announces an orderly shutdown, ends all subscriptions, and deregisters. A `with` block
        that ends with an error announces nothing, so that a rollout sees the failure."""
        self._close(None)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, kind: object, exception: BaseException | None, traceback: object) -> None:
        self._close(exception)


def _on_loop(listener: Callable[[T], object] | None) -> Callable[[T], object] | None:
    """Makes a client's thread run the listener on the current event loop, and wait for it."""
    if listener is None:
        return None
    loop, function = asyncio.get_running_loop(), listener

    async def call(value: T) -> None:
        if inspect.isawaitable(result := function(value)):
            await result
    return lambda value: asyncio.run_coroutine_threadsafe(call(value), loop).result()


class AsyncClient(BaseClient):
    """Like `Client`, for asyncio. Listeners run on the event loop, and may be coroutine functions:
    a change is acknowledged when its listener has finished."""

    async def config(self, prefix: str, schema: Schema[T], *,
                     on_change: Callable[[T], object] | None = None,
                     on_error: ErrorListener | None = None,
                     cache_file: Path | None = None) -> Config[T]:
        listeners = _on_loop(on_change), _on_loop(on_error)
        return await _start_async(self._config(prefix, schema, cache_file, *listeners))

    async def service(self, name: str, *, namespace: str = "",
                      on_change: Callable[[tuple[Instance, ...]], object] | None = None,
                      on_error: ErrorListener | None = None) -> Service:
        return await _start_async(self._service(name, namespace, _on_loop(on_change),
                                                _on_loop(on_error)))

    async def register(self, service: str, host: str, port: int, *, ttl: int = 30,
                       namespace: str = "", zone: str | None = None,
                       tags: Sequence[str] = (), metadata: Mapping[str, str] | None = None,
                       background: bool = False,
                       on_error: ErrorListener | None = None) -> Registration:
        return await _start_async(self._register(service, host, port, ttl, namespace, zone, tags,
                                                 metadata, background, _on_loop(on_error)))

    async def close(self) -> None:
        await asyncio.to_thread(self._close, None)

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, kind: object, exception: BaseException | None,
                        traceback: object) -> None:
        await asyncio.to_thread(self._close, exception)
