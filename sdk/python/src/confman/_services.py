"""Service discovery: the live list of a service's instances, and this process's registration."""
import dataclasses
import itertools
import json
import random
import threading
import time
from collections.abc import Callable, Mapping, Sequence

from ._binding import describe
from ._cache import CacheFile
from ._errors import CacheError, ConfmanError, UnavailableError
from ._listeners import ErrorListener, report
from ._stream import Message
from ._subscription import Session, Subscription
from ._transport import BACKOFF_MAX_S, BACKOFF_MIN_S, Response, Transport


@dataclasses.dataclass(frozen=True)
class Instance:
    id: str
    host: str
    port: int
    zone: str = ""
    tags: tuple[str, ...] = ()
    metadata: Mapping[str, str] = dataclasses.field(hash=False, default_factory=dict)
    weight: int = 1

    @classmethod
    def _parse(cls, fields: Message) -> "Instance":
        return cls(fields["id"], fields["host"], fields["port"], fields.get("zone", ""),
                   tuple(fields.get("tags", ())), fields.get("metadata", {}),
                   fields.get("weight", 1))

    @property
    def address(self) -> str:
        """HOST:PORT, as in a URL."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Balancer:
    """Chooses among instances. Safe for use by several threads."""

    def __init__(self, weighted: bool, zone: str | None, avoid_for: float) -> None:
        if not avoid_for >= 0:
            raise ValueError("avoid_for must be 0 or more seconds")
        self._weighted, self._zone, self._avoid_for = weighted, zone, avoid_for
        self._avoided: dict[str, float] = {}    # until when, by ID
        self._credits: dict[str, int] = {}      # by ID
        # A random start keeps new processes from all calling the same instance first.
        self._picks = itertools.count(random.getrandbits(30))
        self._lock = threading.Lock()

    def after_fork(self) -> None:
        self._lock, self._picks = threading.Lock(), itertools.count(random.getrandbits(30))
        self._credits = {}

    def avoid(self, instance: Instance) -> None:
        with self._lock:
            self._forget_expired()
            self._avoided[instance.id] = time.monotonic() + self._avoid_for

    def _forget_expired(self) -> None:
        now = time.monotonic()
        self._avoided = {key: until for key, until in self._avoided.items() if until > now}

    def pick(self, pool: Sequence[Instance]) -> Instance:
        """Each preference applies only if it leaves an instance."""
        with self._lock:
            if self._weighted:
                pool = [i for i in pool if i.weight > 0] or pool
            if self._avoided:
                self._forget_expired()
                pool = [i for i in pool if i.id not in self._avoided] or pool
            if self._zone:
                pool = [i for i in pool if i.zone == self._zone] or pool
            if self._weighted and pool[0].weight > 0:
                return self._pick_by_weight(pool)
            return pool[next(self._picks) % len(pool)]

    def _pick_by_weight(self, pool: Sequence[Instance]) -> Instance:
        """Smooth weighted round robin: the turns of a heavy instance are spread out."""
        if self._credits.keys() != {i.id for i in pool}:
            start = next(self._picks) % len(pool)       # The order breaks ties.
            self._credits = {i.id: self._credits.get(i.id, 0)
                             for i in (*pool[start:], *pool[:start])}
        for instance in pool:
            self._credits[instance.id] += instance.weight
        chosen = max(self._credits, key=self._credits.__getitem__)
        self._credits[chosen] -= sum(i.weight for i in pool)
        return next(i for i in pool if i.id == chosen)


class Service(Subscription):
    """Made by `Client.service`. It keeps the last known instances while no server answers."""

    def __init__(self, session: Session, name: str, namespace: str, balancer: Balancer,
                 cache: CacheFile | None, waits: bool,
                 on_change: Callable[[tuple[Instance, ...]], object] | None,
                 on_error: ErrorListener | None) -> None:
        where = f" in namespace {namespace}" if namespace else ""
        super().__init__(session, f"service {name}{where}", {}, on_error)
        self._instances: tuple[Instance, ...] = ()
        self._name, self._namespace, self._on_change = name, namespace, on_change
        self._balancer, self._cache, self._waits = balancer, cache, waits

    @property
    def instances(self) -> tuple[Instance, ...]:
        """The instances that can be called, in the order of their IDs."""
        if self._dormant:
            self._resume()
        return self._instances

    @instances.setter
    def instances(self, instances: tuple[Instance, ...]) -> None:
        self._instances = instances

    def pick(self) -> Instance:
        """The next instance to call. Raises UnavailableError if there is none."""
        if not (instances := self.instances):
            raise UnavailableError(f"service {self._name} has no healthy instance"
                                   + ": no server has answered yet" * self._awaits_server)
        return self._balancer.pick(instances)

    def report_failure(self, instance: Instance) -> None:
        """Makes `pick` avoid the instance for a while, unless all others are avoided too."""
        self._balancer.avoid(instance)

    def _change_listeners(self) -> Sequence[object]:
        return [self._on_change] if self._on_change else []

    def _after_fork(self) -> None:
        self._balancer.after_fork()
        super()._after_fork()

    def _query(self) -> dict[str, str]:
        return {"topic": "services", "service": self._name, "ns": self._namespace}

    def _handle(self, message: Message) -> None:
        if message.get("type") != "services":
            return
        by_id = {} if message["full"] else {i.id: i for i in self._instances}
        for gone in message["down"]:
            by_id.pop(gone, None)
        for i in message["up"] + message["changed"]:
            by_id[i["id"]] = Instance._parse(i)
        instances = tuple(by_id[key] for key in sorted(by_id))
        with self._lock:
            self._errors.clear()
            if self._cache and (message["full"] or instances != self._instances):
                self._save(self._cache, instances)
            self._awaits_server = False
            self._publish(instances)
        self._answered.set()

    def _save(self, cache: CacheFile, instances: tuple[Instance, ...]) -> None:
        try:
            cache.write({"service": self._name, "namespace": self._namespace,
                         "instances": [vars(instance) for instance in instances]})
        except CacheError as e:
            report(self._on_error, e)

    def _publish(self, instances: tuple[Instance, ...]) -> None:
        changed = not self._loaded or instances != self._instances
        self._instances, self._loaded = instances, True
        try:
            if changed and self._on_change:
                self._on_change(instances)
        except BaseException as e:
            cause = describe(e, "", {}, True) if self._session.saw_secret else repr(e)
            report(self._on_error, ConfmanError(
                f"the listener of service {self._name} failed: {cause}"))

    def _parse_cache(self, content: Message) -> tuple[Instance, ...]:
        if (content["service"], content["namespace"]) != (self._name, self._namespace):
            raise ValueError("the file is of another service")
        return tuple(map(Instance._parse, content["instances"]))

    def _start_without_server(self, cause: ConfmanError) -> None:
        cached, outcome = None, "has no instances yet"
        try:
            if self._cache and (cached := self._cache.read(self._parse_cache)) is not None:
                outcome = f"started from cache file {self._cache.path}"
        except CacheError as e:
            outcome += f"; {e}"
        self._awaits_server = True
        report(self._on_error, type(cause)(f"{cause}; service {self._name} {outcome}"))
        self._publish(cached or ())


class Registration:
    """Made by `Client.register`. A thread sends its heartbeats, and registers the instance again
    if the server has lost it."""

    id: str
    """The ID under which the instance is listed; "" until a background registration succeeds."""

    def __init__(self, transport: Transport, identity: str, instance: Message, background: bool,
                 on_error: ErrorListener | None) -> None:
        self._transport, self._instance, self._on_error = transport, instance, on_error
        self._headers = {"X-Confman-Client": identity}
        self._ended = threading.Event()
        self._lock = threading.Lock()   # keeps a heartbeat from registering again after close()
        self.id, self._registered, self._background = "", False, background

    @property
    def _closed(self) -> bool:
        return self._ended.is_set()

    def _start(self) -> None:
        if not self._background:
            with self._lock:
                self._register()
        threading.Thread(target=self._run, name="confman-heartbeat", daemon=True).start()

    def _register(self) -> None:
        if not self._ended.is_set():
            self._record(self._transport.post_with_retries("/v1/register", self._instance,
                                                           self._headers))

    def _record(self, response: Response) -> None:
        self.id, self._registered = json.loads(response.check().body)["instance_id"], True

    def _keep_trying(self) -> None:
        """Waits between the attempts without the lock, so that close() is not delayed."""
        backoff, reported = BACKOFF_MIN_S, None
        while True:
            try:
                with self._lock:
                    if not self._registered and not self._ended.is_set():
                        self._record(self._transport.post("/v1/register", self._instance,
                                                          self._headers))
                return
            except Exception as e:
                if type(e) is not reported:
                    self._report("register an instance of", e)
                reported = type(e)
            self._ended.wait(random.uniform(0, backoff))
            backoff = min(2 * backoff, BACKOFF_MAX_S)

    def _run(self) -> None:
        self._keep_trying()
        interval = self._instance["ttl_s"] / 3
        while not self._ended.wait(interval):
            try:
                with self._lock:
                    # A member that hangs must not use up the TTL.
                    response = self._transport.post("/v1/heartbeat", {"instance_id": self.id},
                                                    limit=interval)
                    if response.status == 404:
                        self._register()
                    else:
                        response.check()
            except Exception as e:
                self._report("send a heartbeat for", e)

    def _report(self, action: str, error: Exception) -> None:
        text = f"cannot {action} {self.id or self._instance['service']}: "
        report(self._on_error, type(error)(text + str(error)) if isinstance(error, ConfmanError)
               else ConfmanError(text + type(error).__name__))

    def _after_fork(self) -> None:
        """The instance is the parent's, so closing it in the child does nothing."""
        self._lock, self._ended, self._registered = threading.Lock(), threading.Event(), False
        self._ended.set()

    def close(self) -> None:
        """Deregisters the instance. If no server answers, it drops out when its TTL ends."""
        self._ended.set()
        with self._lock:
            registered, self._registered = self._registered, False
        try:
            if registered:
                response = self._transport.post_with_retries("/v1/deregister",
                                                             {"instance_id": self.id})
                if response.status != 404:
                    response.check()
        except ConfmanError as e:
            self._report("deregister", e)
