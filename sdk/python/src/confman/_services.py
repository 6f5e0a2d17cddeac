"""Service discovery: the live list of a service's instances, and this process's registration."""
import dataclasses
import itertools
import json
import random
import threading
from collections.abc import Callable, Mapping

from ._binding import describe
from ._errors import ConfmanError, UnavailableError
from ._subscription import ErrorListener, Message, Subscription, report
from ._transport import BACKOFF_MAX_S, BACKOFF_MIN_S, Response, Transport


@dataclasses.dataclass(frozen=True)
class Instance:
    id: str
    host: str
    port: int
    zone: str
    tags: tuple[str, ...]
    metadata: Mapping[str, str] = dataclasses.field(hash=False)

    @property
    def address(self) -> str:
        """HOST:PORT, as in a URL."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Service(Subscription):
    """Made by `Client.service`. It keeps the last known instances while no server answers."""

    instances: tuple[Instance, ...]
    """The instances that can be called, in the order of their IDs."""

    def __init__(self, transport: Transport, name: str, namespace: str,
                 on_change: Callable[[tuple[Instance, ...]], object] | None,
                 on_error: ErrorListener | None, saw_secret: threading.Event) -> None:
        where = f" in namespace {namespace}" if namespace else ""
        super().__init__(transport, f"service {name}{where}", {}, on_error)
        self._saw_secret = saw_secret
        self.instances = ()
        self._name, self._namespace, self._on_change = name, namespace, on_change
        # A random start keeps new processes from all calling the same instance first.
        self._picks = itertools.count(random.getrandbits(30))

    def pick(self) -> Instance:
        """The next instance, round robin. Raises UnavailableError if there is none."""
        if not (instances := self.instances):
            raise UnavailableError(f"service {self._name} has no healthy instance")
        return instances[next(self._picks) % len(instances)]

    def _query(self) -> dict[str, str]:
        return {"topic": "services", "service": self._name, "ns": self._namespace}

    def _handle(self, message: Message) -> None:
        if message.get("type") != "services":
            return
        by_id = {} if message["full"] else {i.id: i for i in self.instances}
        for gone in message["down"]:
            by_id.pop(gone, None)
        for i in message["up"] + message["changed"]:
            by_id[i["id"]] = Instance(i["id"], i["host"], i["port"], i.get("zone", ""),
                                      tuple(i.get("tags", ())), i.get("metadata", {}))
        instances = tuple(by_id[key] for key in sorted(by_id))
        with self._lock:
            changed = not self._loaded or instances != self.instances
            self.instances, self._loaded = instances, True
            self._errors.clear()
            try:
                if changed and self._on_change:
                    self._on_change(instances)
            except BaseException as e:
                cause = describe(e, "", {}, True) if self._saw_secret.is_set() else repr(e)
                report(self._on_error, ConfmanError(
                    f"the listener of service {self._name} failed: {cause}"))
        self._answered.set()


class Registration:
    """Made by `Client.register`. A thread sends its heartbeats."""

    id: str
    """The ID under which the instance is listed; "" until a background registration succeeds."""

    def __init__(self, transport: Transport, identity: str, instance: Message, background: bool,
                 on_error: ErrorListener | None) -> None:
        self._transport, self._instance, self._on_error = transport, instance, on_error
        self._headers = {"X-Confman-Client": identity}
        self._closed = threading.Event()
        self._lock = threading.Lock()   # keeps a heartbeat from registering again after close()
        self.id, self._registered, self._background = "", False, background

    def _start(self) -> None:
        if not self._background:
            with self._lock:
                self._register()
        threading.Thread(target=self._run, name="confman-heartbeat", daemon=True).start()

    def _register(self) -> None:
        if not self._closed.is_set():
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
                    if not self._registered and not self._closed.is_set():
                        self._record(self._transport.post("/v1/register", self._instance,
                                                          self._headers))
                return
            except Exception as e:
                if type(e) is not reported:
                    self._report("register an instance of", e)
                reported = type(e)
            self._closed.wait(random.uniform(0, backoff))
            backoff = min(2 * backoff, BACKOFF_MAX_S)

    def _run(self) -> None:
        self._keep_trying()
        interval = self._instance["ttl_s"] / 3
        while not self._closed.wait(interval):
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
        self._lock, self._closed, self._registered = threading.Lock(), threading.Event(), False
        self._closed.set()

    def close(self) -> None:
        """Deregisters the instance. If no server answers, it drops out when its TTL ends."""
        self._closed.set()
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
