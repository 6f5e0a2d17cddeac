"""The clients for threads and for asyncio."""
import asyncio
import contextvars
import hashlib
import itertools
import os
import re
import secrets
import socket
import sys
import threading
import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from typing import TypeVar, cast

from . import _login, _options
from ._binding import Schema, make_binder, normalize_prefix
from ._cache import CacheFile, ConfigCache
from ._changes import Delete, Entry, Put, Store
from ._cipher import Cipher
from ._config import Config
from ._credentials import Certificates, Credentials
from ._errors import ConfmanError, LockBusyError
from ._flag_subscription import FlagSubscription
from ._flags import AsyncFlags, BaseFlags, Flags
from ._listeners import ErrorListener, LoopListener, on_loop, refuse_coroutines
from ._locks import AsyncLock, BaseLock, Leader, Lock, Observer, Requests, leader_in
from ._options import Path, variable
from ._outcomes import Reporter
from ._services import Balancer, Instance, Registration, Service
from ._subscription import Session, Subscription
from ._transport import Transport

T = TypeVar("T")
AnyPart = Subscription | Registration | BaseLock | Observer
Part = TypeVar("Part", bound=AnyPart)
L = TypeVar("L", bound=BaseLock)

_client_numbers = itertools.count(1)
_clients: "weakref.WeakSet[BaseClient]" = weakref.WeakSet()


def _after_fork() -> None:
    for client in list(_clients):
        client._after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


class BaseClient:
    _flags_class: type[BaseFlags]

    def __init__(self, endpoints: str | Sequence[str] | None = None, *,
                 environment: str | None = None, token: str | Callable[[], str] | None = None,
                 user: str | None = None, password: str | None = None,
                 password_file: Path | None = None, cacert: Path | None = None,
                 cert: Path | None = None, key: Path | None = None,
                 insecure_skip_tls_verify: bool | None = None, timeout: float | None = None,
                 name: str | None = None, instance: str | None = None,
                 labels: Mapping[str, str] | None = None, token_file: Path | None = None,
                 strict_reads: bool | None = None, project: str | None = None,
                 cache_key_file: Path | None = None) -> None:
        """Does not connect yet. Each option defaults to the CONFMAN_ variable of its name, but
        `endpoints` to CONFMAN_ENDPOINT and `name` to CONFMAN_CLIENT.

        `token` can be a function. That function or `token_file` is asked again before the token
        expires. `timeout`, in seconds, limits the first load and each request. `name`, `instance`
        and `labels` identify this client in deliveries and rollouts. With `strict_reads`, reading
        a config fails where it would otherwise give a value that may be outdated.

        A project's key needs no `project`. With a project and no credential, the client uses the
        login of `confman login`. With `cache_key_file`, secrets and service instances are cached
        too, encrypted.
        """
        project = project or variable("PROJECT") or ""
        if project and not re.fullmatch("[a-z0-9-]{1,32}", project):
            raise ValueError(f"the project is {project!r}; a project's name has 1 to 32 lower-case "
                             "letters, digits and hyphens")
        cacert, cert, key = (cacert or variable("CACERT"), cert or variable("CERT"),
                             key or variable("KEY"))
        if (insecure := insecure_skip_tls_verify) is None:
            insecure = _options.boolean_variable("INSECURE_SKIP_TLS_VERIFY")
        if timeout is None:
            timeout = _options.parse_seconds(variable("TIMEOUT") or "5s")
        if timeout <= 0:
            raise ValueError("the timeout must be greater than 0")
        endpoints = endpoints or variable("ENDPOINT")
        credentials = Credentials.from_options(token, token_file, user, password, password_file)
        needs_login = bool(project) and not (credentials.is_given or cert)
        if needs_login and (login := _login.find_login(endpoints)):
            credentials = Credentials(_login.LoginTokens(login, endpoints) if login.token else None)
            endpoints, cert, key = login.endpoint, login.cert, login.key
            # A login without TLS settings may rely on the variables, so it leaves TLS on.
            if login.cacert or login.insecure_skip_tls_verify:
                cacert, insecure = login.cacert, login.insecure_skip_tls_verify
        parsed = _options.parse_endpoints(endpoints or "127.0.0.1:2379",
                                          bool(cacert or cert or key or insecure))
        tls = any(endpoint.tls for endpoint in parsed)
        if strict_reads is None:
            strict_reads = _options.boolean_variable("STRICT_READS")
        transport = Transport(parsed, Certificates(cacert, cert, key, insecure) if tls else None,
                              credentials, timeout)
        named = environment or variable("ENVIRONMENT")
        if project:
            transport.headers = {"X-Confman-Project": project,
                                 **({"X-Confman-Environment": named} if named else {})}
            transport.login_advice = _login.ADVICE if needs_login else ""
        cache_key_file = cache_key_file or variable("CACHE_KEY_FILE")
        # Without a name, the server chooses: the environment of a project's key, or else default.
        session = Session(transport, {"environment": named} if named else {}, strict_reads,
                          given_project=project,
                          cipher=Cipher(cache_key_file) if cache_key_file else None)
        self._open(session, name or variable("CLIENT") or os.path.basename(sys.argv[0]) or "python",
                   instance or variable("INSTANCE"),
                   {**_options.parse_labels(variable("LABELS") or ""), **(labels or {})})

    def _open(self, session: Session, name: str, instance: str | None, labels: dict[str, str],
              reads_variables: bool = True) -> None:
        self._session, self._transport, self._store = session, session.transport, Store(session)
        self._name, self._given_instance, self._given_labels = name, instance, labels
        self._reads_variables, self._closed = reads_variables, False
        self._parts: list[AnyPart] = []
        self._shared_flags: BaseFlags | None = None
        self._begin_process(instance)
        session.reporter = Reporter(session.transport, session.selection, self._rollout_headers)
        _clients.add(self)

    @property
    def environment(self) -> str:
        return self._session.owner().environment

    def track(self, metric: str, value: float) -> None:
        """Like `Config.track`, for a program that gets its configs from `confman run`. Bad input
        is logged, once."""
        self._session.reporter.track(metric, None, value, None)

    def _begin_process(self, instance: str | None) -> None:
        self._instance = instance or f"{socket.gethostname()}-{os.getpid()}-{next(_client_numbers)}"
        self._labels = {"boot_id": secrets.token_hex(4), **self._given_labels}
        self._identity = _options.client_header(self._name, self._instance, self._labels)
        self._lock = threading.Lock()

    def _after_fork(self) -> None:
        """Runs in the child. The connections and registrations are the parent's: the child must not
        read its responses, announce its shutdown or deregister it."""
        self._transport.after_fork()
        self._session.reporter.begin_process()
        self._begin_process(self._given_instance and f"{self._given_instance}-{os.getpid()}")
        # The parent validates the same configs, and answers for them in rollouts. A child may end
        # at any time and without notice, which must not count as a crash.
        for number, config in enumerate(self._configs(), 1):
            config._is_inherited = True
            config._headers = {"X-Confman-Client": _options.client_header(
                self._name, f"{self._instance}.fork{number}", {**self._labels, "passive": "true"})}
        for part in self._parts:
            part._after_fork()

    def _configs(self) -> list[Config[object]]:
        return [part for part in self._parts if isinstance(part, Config) and not part._closed]

    def _rollout_headers(self) -> dict[str, str]:
        """Outcomes have the labels by which a rollout chooses this client's configs."""
        return next((c._headers for c in self._configs()), {"X-Confman-Client": self._identity})

    def _cache_path(self, given: Path | None, suffix: str = "") -> Path | None:
        if given is not None or not self._reads_variables:
            return given
        return (path := variable("CACHE_FILE")) and path + suffix

    def _expects_server(self) -> bool:
        """False if a part has already waited for a server in vain, so that the next need not."""
        return not any(isinstance(part, Subscription) and part._awaits_server and not part._closed
                       for part in self._parts)

    def _config(self, prefix: str | Schema[T], schema: Schema[T] | None, cache_file: Path | None,
                on_change: Callable[[T], object] | None,
                on_error: ErrorListener | None) -> Config[T]:
        if not isinstance(prefix, str) and schema is None:
            prefix, schema = "", cast(Schema[T], prefix)
        if not isinstance(prefix, str) or schema is None:
            raise TypeError("config() takes a schema, or a prefix and a schema")
        prefix = normalize_prefix(prefix)
        bind = make_binder(prefix, schema)
        path = self._cache_path(cache_file)
        session = self._session
        if session.cipher and path is None:
            raise ConfmanError("CONFMAN_CACHE_KEY_FILE needs CONFMAN_CACHE_FILE")
        cache = ConfigCache(path, session.owner, prefix, session.cipher) if path else None
        with self._lock:
            # The child of a fork may load the configs of its parent again.
            others = [config for config in self._configs() if not config._is_inherited]
            if cache and any(o._cache and o._cache.path == cache.path for o in others):
                raise ValueError(f"another config uses the cache file {cache.path}; "
                                 'pass another cache_file, or "" for none')
            # The server tracks one connection for an instance, so each further one gets a number.
            used = {other._headers["X-Confman-Client"] for other in others}
            numbered = (_options.client_header(self._name, f"{self._instance}.{n}", self._labels)
                        for n in itertools.count(2))
            identity = next(i for i in itertools.chain([self._identity], numbered) if i not in used)
            return self._add(Config(self._session, identity, prefix, bind, cache, on_change,
                                    on_error))

    def _flags(self, on_error: ErrorListener | None, cache_file: Path | None) -> BaseFlags:
        # Applications call this for each evaluation, so it takes no lock then.
        if (flags := self._shared_flags) and not flags._subscription._closed and (
                on_error is None and cache_file is None):
            return flags
        path = self._cache_path(cache_file, ".flags")
        cache = CacheFile(path, self._session.owner, "flags") if path else None
        with self._lock:
            # The flags are closed in a child that was forked while they were being loaded.
            if not self._shared_flags or (self._shared_flags._subscription._closed
                                          and not self._closed):
                self._shared_flags = self._flags_class(self._add(
                    FlagSubscription(self._session, cache, on_error, self._expects_server())))
            subscription = self._shared_flags._subscription
            in_use = subscription.cache and subscription.cache.path
            if cache_file is not None and in_use != (cache and cache.path):
                raise ValueError("the flags are already loaded with another cache file; "
                                 "pass cache_file to the first call")
            subscription._on_error = on_error or subscription._on_error
            return self._shared_flags

    def _get(self, key: str) -> Entry | None:
        # During a rollout, the value must be the one that this client's snapshot has.
        headers = next((c._headers for c in self._configs() if key.startswith(c._prefix)), {})
        return self._open_store().get(key, headers)

    def _open_store(self) -> Store:
        if self._closed:
            raise ConfmanError("the client is closed")
        return self._store

    def _service(self, name: str, namespace: str, balancer: Balancer, cache_file: Path | None,
                 on_change: Callable[[tuple[Instance, ...]], object] | None,
                 on_error: ErrorListener | None) -> Service:
        if not name:
            raise ValueError("the name of the service is empty")
        session, digest = self._session, hashlib.sha256(f"{namespace}/{name}".encode()).hexdigest()
        if cache_file and not session.cipher:
            raise ValueError("the cache file of a service is encrypted, so it needs cache_key_file")
        path = session.cipher and self._cache_path(cache_file, ".service." + digest[:16])
        cache = CacheFile(path, session.owner, "instances", session.cipher) if path else None
        with self._lock:
            return self._add(Service(session, name, namespace, balancer, cache,
                                     self._expects_server(), on_change, on_error))

    def _contend(self, kind: type[L], name: str, ttl: float, timeout: float | None,
                 value: str | None) -> L:
        with self._lock:
            return self._add(kind(self._session, name, ttl, timeout, value))

    def _leader(self, name: str) -> Leader | None:
        self._open_store()
        return leader_in(Requests(self._session, name).ask_any("", None))

    def _observe(self, name: str, on_change: Callable[[Leader | None], object],
                 on_error: ErrorListener | None) -> Observer:
        with self._lock:
            return _start(self._add(Observer(self._session, name, on_change, on_error)))

    def _register(self, service: str, host: str, port: int, ttl: int, namespace: str,
                  zone: str | None, tags: Sequence[str], metadata: Mapping[str, str] | None,
                  weight: int, background: bool, on_error: ErrorListener | None) -> Registration:
        if ttl < 1:
            raise ValueError("the TTL must be at least 1 second")
        instance = {"service": service, "host": host, "port": port, "ttl_s": ttl,
                    "zone": zone or self._labels.get("zone", ""), "tags": list(tags),
                    "metadata": dict(metadata or {})}
        if namespace:
            instance["ns"] = namespace
        if weight != 1:
            instance["weights"] = {"passing": weight}
        with self._lock:
            return self._add(Registration(self._transport, self._identity, instance, background,
                                          on_error))

    def _add(self, part: Part) -> Part:
        if self._closed:
            raise ConfmanError("the client is closed")
        self._parts = [p for p in self._parts if not p._closed] + [part]
        return part

    def _close(self, exception: BaseException | None) -> None:
        # A failure is not announced as a shutdown, because a rollout may have caused it.
        failed = exception.code if isinstance(exception, SystemExit) else (
            isinstance(exception, Exception))
        with self._lock:
            parts, self._parts, self._closed = self._parts, [], True
        self._session.reporter.close()
        # A rollout must learn of the shutdown before it sees the registration disappear.
        for subscription in (p for p in parts if isinstance(p, Subscription)):
            subscription._close(orderly=not failed)
        for part in (p for p in parts if not isinstance(p, Subscription)):
            part.close()
        self._transport.close()


def _start(part: Part) -> Part:
    part._start()
    return part


async def _start_async(part: Part, executor: Executor | None = None) -> Part:
    try:
        return await asyncio.get_running_loop().run_in_executor(
            executor, contextvars.copy_context().run, _start, part)
    except asyncio.CancelledError:
        # The caller never gets the part, so it cannot close it.
        threading.Thread(target=part.close, name="confman-cancel", daemon=True).start()
        raise


async def _start_in_thread(lock: AsyncLock) -> AsyncLock:
    """Waiters would fill the loop's own pool of threads, which the holder needs to release."""
    executor = ThreadPoolExecutor(1, "confman-lock")
    try:
        return await _start_async(lock, executor)
    finally:
        executor.shutdown(wait=False)


class Client(BaseClient):
    """A client that any thread may use. Listeners run on its threads, one call at a time for each
    config or service. Without `on_error`, errors go to the logger "confman".

    After fork(), the child can use the client, and its configs, flags and services follow changes
    there too. Registrations, locks and observers stay with the parent.
    """

    _flags_class = Flags

    def config(self, prefix: str | Schema[T] = "", schema: Schema[T] | None = None, *,
               on_change: Callable[[T], object] | None = None,
               on_error: ErrorListener | None = None, cache_file: Path | None = None) -> Config[T]:
        """Loads configs, and follows their changes: `config(schema)` those of the project, and
        `config(prefix, schema)` those below a prefix.

        `schema` is a class that pydantic can validate, such as a model or a dataclass, a settings
        class with a ConfmanSource, `dict`, or a function that takes the nested dictionary.
        `on_change` gets the first value and each later one. If it or `schema` raises an exception,
        the old value stays, and the server is told, which rolls a rollout back. If the exception is
        RestartNeeded, the rollout waits for a restart instead.
        `cache_file` defaults to CONFMAN_CACHE_FILE; "" turns it off.

        Raises ConfigError, AuthError, UnavailableError or CacheError if there is no first value.
        """
        refuse_coroutines(on_change, on_error)
        return _start(self._config(prefix, schema, cache_file, on_change, on_error))

    def get(self, key: str) -> Entry | None:
        """Asks a server for one resolved config. It sees this client's earlier writes."""
        return self._get(key)

    def put(self, key: str, value: object, *, if_version: int | None = None) -> int:
        """Sets a config to a JSON value or bytes, and returns its version.

        Raises ConflictError unless it has `if_version`, where 0 means that it does not exist.
        Raises OutcomeUnknownError if the write may have been applied, and does not repeat it.
        """
        return self._open_store().put(key, value, if_version)

    def delete(self, key: str, *, if_version: int | None = None) -> bool:
        """Returns False if the environment has no value of its own for the key."""
        return self._open_store().delete(key, if_version)

    def transact(self, changes: Iterable[Put | Delete], *, change_log: str | None = None) -> None:
        """Makes all changes or none. Raises ConflictError if a condition does not hold."""
        self._open_store().transact(changes, change_log)

    def flags(self, *, on_error: ErrorListener | None = None,
              cache_file: Path | None = None) -> Flags:
        """The client's flags. The first call waits for them until the timeout, and then uses the
        cache file. Without either, evaluations give their defaults until a server answers.

        `cache_file` defaults to CONFMAN_CACHE_FILE with ".flags" appended; "" turns it off.
        `on_error` replaces the listener of an earlier call.
        """
        refuse_coroutines(on_error)
        flags = self._flags(on_error, cache_file)
        flags._subscription._start()
        return cast(Flags, flags)

    def service(self, name: str, *, namespace: str = "", weighted: bool = False,
                zone: str | None = None, avoid_for: float = 30,
                on_change: Callable[[tuple[Instance, ...]], object] | None = None,
                on_error: ErrorListener | None = None, cache_file: Path | None = None) -> Service:
        """Loads the healthy instances of a service, and follows their changes.

        `pick` takes them in turn, and with `weighted` in proportion to their weights. It stays in
        `zone` while that has a usable instance. `report_failure` lasts for `avoid_for` seconds.

        If no server answers, it starts with the cached instances, or with none. The cache needs a
        cache key; `cache_file` defaults to a file beside CONFMAN_CACHE_FILE.
        """
        refuse_coroutines(on_change, on_error)
        return _start(self._service(name, namespace, Balancer(weighted, zone, avoid_for),
                                    cache_file, on_change, on_error))

    def register(self, service: str, host: str, port: int, *, ttl: int = 30,
                 namespace: str = "", zone: str | None = None, tags: Sequence[str] = (),
                 metadata: Mapping[str, str] | None = None, weight: int = 1,
                 background: bool = False, on_error: ErrorListener | None = None) -> Registration:
        """Registers an instance until it or the client is closed. `ttl` is in seconds, and `zone`
        defaults to the label of that name. With `background`, it returns at once, keeps trying
        until a server accepts the instance, and passes errors to `on_error`."""
        refuse_coroutines(on_error)
        return _start(self._register(service, host, port, ttl, namespace, zone, tags, metadata,
                                     weight, background, on_error))

    def lock(self, name: str, *, ttl: float = 15, timeout: float | None = None) -> Lock:
        """Waits for a lock of the project and environment, and renews it until it is released.
        If this process dies, the lock passes on after `ttl` seconds. It is not reentrant.

        After `timeout` seconds, raises LockBusyError, or UnavailableError if no server answers.
        """
        return _start(self._contend(Lock, name, ttl, timeout, None))

    def try_lock(self, name: str, *, ttl: float = 15) -> Lock | None:
        """Returns None if somebody else holds the lock."""
        try:
            return self.lock(name, ttl=ttl, timeout=0)
        except LockBusyError:
            return None

    def campaign(self, name: str, value: str, *, ttl: float = 15,
                 timeout: float | None = None) -> Lock:
        """Like `lock`, with a value that observers see. Release the lock to resign."""
        return _start(self._contend(Lock, name, ttl, timeout, value))

    def leader(self, name: str) -> Leader | None:
        return self._leader(name)

    def observe_leader(self, name: str, on_change: Callable[[Leader | None], object], *,
                       on_error: ErrorListener | None = None) -> Observer:
        """Calls `on_change` with the present leader, or None, and then at each change."""
        refuse_coroutines(on_change, on_error)
        return self._observe(name, on_change, on_error)

    def close(self) -> None:
        """Announces an orderly shutdown, ends all subscriptions, deregisters, and releases all
        locks. A `with` block that ends with an error announces nothing, so that a rollout sees
        the failure."""
        self._close(None)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, kind: object, exception: BaseException | None, traceback: object) -> None:
        self._close(exception)


class AsyncClient(BaseClient):
    """Like `Client`, for asyncio. Listeners run on the event loop, and may be coroutine functions:
    a change is acknowledged when its listener has finished."""

    _flags_class = AsyncFlags

    async def config(self, prefix: str | Schema[T] = "", schema: Schema[T] | None = None, *,
                     on_change: Callable[[T], object] | None = None,
                     on_error: ErrorListener | None = None,
                     cache_file: Path | None = None) -> Config[T]:
        listeners = on_loop(on_change), on_loop(on_error)
        return await _start_async(self._config(prefix, schema, cache_file, *listeners))

    async def get(self, key: str) -> Entry | None:
        return await asyncio.to_thread(self._get, key)

    async def put(self, key: str, value: object, *, if_version: int | None = None) -> int:
        return await asyncio.to_thread(self._open_store().put, key, value, if_version)

    async def delete(self, key: str, *, if_version: int | None = None) -> bool:
        return await asyncio.to_thread(self._open_store().delete, key, if_version)

    async def transact(self, changes: Iterable[Put | Delete], *,
                       change_log: str | None = None) -> None:
        await asyncio.to_thread(self._open_store().transact, list(changes), change_log)

    async def flags(self, *, on_error: ErrorListener | None = None,
                    cache_file: Path | None = None) -> AsyncFlags:
        flags = self._flags(on_loop(on_error), cache_file)
        if not flags._subscription._loaded:
            await asyncio.to_thread(flags._subscription._start)
        return cast(AsyncFlags, flags)

    async def service(self, name: str, *, namespace: str = "", weighted: bool = False,
                      zone: str | None = None, avoid_for: float = 30,
                      on_change: Callable[[tuple[Instance, ...]], object] | None = None,
                      on_error: ErrorListener | None = None,
                      cache_file: Path | None = None) -> Service:
        balancer = Balancer(weighted, zone, avoid_for)
        return await _start_async(self._service(name, namespace, balancer, cache_file,
                                                on_loop(on_change), on_loop(on_error)))

    async def register(self, service: str, host: str, port: int, *, ttl: int = 30,
                       namespace: str = "", zone: str | None = None,
                       tags: Sequence[str] = (), metadata: Mapping[str, str] | None = None,
                       weight: int = 1, background: bool = False,
                       on_error: ErrorListener | None = None) -> Registration:
        return await _start_async(self._register(service, host, port, ttl, namespace, zone, tags,
                                                 metadata, weight, background, on_loop(on_error)))

    async def lock(self, name: str, *, ttl: float = 15, timeout: float | None = None) -> AsyncLock:
        return await _start_in_thread(self._contend(AsyncLock, name, ttl, timeout, None))

    async def try_lock(self, name: str, *, ttl: float = 15) -> AsyncLock | None:
        try:
            return await self.lock(name, ttl=ttl, timeout=0)
        except LockBusyError:
            return None

    async def campaign(self, name: str, value: str, *, ttl: float = 15,
                       timeout: float | None = None) -> AsyncLock:
        return await _start_in_thread(self._contend(AsyncLock, name, ttl, timeout, value))

    async def leader(self, name: str) -> Leader | None:
        return await asyncio.to_thread(self._leader, name)

    async def observe_leader(self, name: str, on_change: Callable[[Leader | None], object], *,
                             on_error: ErrorListener | None = None) -> Observer:
        return self._observe(name, LoopListener(on_change), on_loop(on_error))

    async def close(self) -> None:
        await asyncio.to_thread(self._close, None)

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, kind: object, exception: BaseException | None,
                        traceback: object) -> None:
        await asyncio.to_thread(self._close, exception)
