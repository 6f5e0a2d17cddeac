"""The Python SDK's driver for the scenarios. tests/lib/sdk.py describes its input and output."""
import collections
import contextlib
import json
import os
import pathlib
import sys
import threading
import time
import timeit
from collections.abc import Callable

import confman
from pydantic import BaseModel, PositiveInt

PREFIX = os.environ.get("DRIVER_PREFIX", "app/").removeprefix("-")
output = threading.Lock()


class Database(BaseModel):
    url: str = ""
    password: str = ""


class Settings(BaseModel):
    timeout: PositiveInt
    name: str = ""
    db: Database = Database()


def emit(event: str, **fields: object) -> None:
    with output:
        print(json.dumps({"event": event, **fields}), flush=True)


def emit_settings(event: str, s: Settings) -> None:
    emit(event, timeout=s.timeout, name=s.name, url=s.db.url, password=s.db.password)


def apply(settings: Settings) -> None:
    if settings.name == "restart":
        raise confman.RestartNeeded
    emit_settings("config", settings)


def emit_error(error: confman.ConfmanError) -> None:
    emit("error", message=str(error))


def open_clients(stack: contextlib.ExitStack, count: int) -> None:
    times: dict[int, list[int]] = collections.defaultdict(list)
    lock = threading.Lock()

    def on_change(settings: Settings) -> None:
        now_us = time.time_ns() // 1000
        with lock:
            times[settings.timeout].append(now_us)
            if len(times[settings.timeout]) == count:
                emit("all", timeout=settings.timeout, at_us=times.pop(settings.timeout))

    for number in range(count):
        client = stack.enter_context(confman.Client(instance=f"{os.getpid()}-more-{number}"))
        client.config(PREFIX, Settings, on_change=on_change, on_error=emit_error, cache_file="")
    emit("opened")


class Evaluator:
    def __init__(self, client: confman.Client) -> None:
        self.flags, self.hooked = client.flags(on_error=emit_error), 0
        self.flags.on_evaluation(self.count)
        self.flags.on_change(lambda names: emit("flags_changed"))

    def count(self, result: confman.Evaluation, context: object) -> None:
        self.hooked += 1

    def evaluate(self, path: str) -> None:
        with open(path, encoding="utf-8") as file:
            results = [self.flags.evaluate(case["flag"], case["context"])
                       for case in map(json.loads, file)]
        emit("evaluated", hooked=self.hooked, results=[
            dict(value=r.value, variant=r.variant, reason=r.reason, error=r.error_code,
                 source=r.source) for r in results])


def transact(client: confman.Client, text: str) -> None:
    try:
        client.transact(confman.Delete(c["key"], c.get("if_version")) if c.get("delete")
                        else confman.Put(c["key"], c["value"], c.get("if_version"))
                        for c in json.loads(text))
        emit("written")
    except confman.ConflictError:
        emit("conflict")


def emit_instances(instances: tuple[confman.Instance, ...]) -> None:
    emit("instances", addresses=sorted(i.address for i in instances))


def emit_leader(leader: confman.Leader | None) -> None:
    emit("leader", value=leader and leader.value, token=leader and leader.token)


def contend(locks: dict[str, confman.Lock], name: str,
            acquire: Callable[[], confman.Lock | None]) -> None:
    try:
        if not (lock := acquire()):
            return emit("busy")
    except confman.ConfmanError as e:
        return emit("error", message=f"cannot acquire {name}: {e}")
    locks[name] = lock
    emit("locked", token=lock.token, fence=lock.fence)
    lock.on_lost(lambda: emit("lost", token=lock.token))


def serve_lock(client: confman.Client, locks: dict[str, confman.Lock], words: list[str]) -> None:
    match words:
        case ["lock", name, ttl]:
            contend(locks, name, lambda: client.lock(name, ttl=int(ttl)))
        case ["try_lock", name, ttl]:
            contend(locks, name, lambda: client.try_lock(name, ttl=int(ttl)))
        case ["campaign", name, ttl, value]:
            contend(locks, name, lambda: client.campaign(name, value, ttl=int(ttl)))
        case ["held", name]:
            emit("held", held=locks[name].held)
        case ["release", name]:
            locks[name].release()
            emit("released")
        case ["leader", name]:
            emit_leader(client.leader(name))
        case ["observe", name]:
            client.observe_leader(name, emit_leader, on_error=emit_error)
        case _:
            sys.exit("unknown command: " + " ".join(words))


def serve(stack: contextlib.ExitStack, client: confman.Client,
          config: confman.Config[Settings]) -> None:
    services: dict[str, confman.Service] = {}
    locks: dict[str, confman.Lock] = {}
    evaluator = None
    for line in sys.stdin:
        try:
            match line.split():
                case ["get"]:
                    emit_settings("current", config.value)
                case ["register", name, host, port, ttl]:
                    client.register(name, host, int(port), ttl=int(ttl), on_error=emit_error)
                    emit("registered")
                case ["background", name, host, port, ttl]:
                    client.register(name, host, int(port), ttl=int(ttl), background=True,
                                    on_error=emit_error)
                    emit("registering")
                case ["watch", name]:
                    services[name] = client.service(name, on_error=emit_error,
                                                    on_change=emit_instances)
                case ["balance", name, zone]:
                    services[name] = client.service(
                        name, weighted=True, zone=None if zone == "-" else zone,
                        on_error=emit_error, on_change=emit_instances)
                case ["picks", name, count]:
                    emit("picks", counts=collections.Counter(
                        services[name].pick().address for _ in range(int(count))))
                case ["failing", name, address]:
                    instance, = (i for i in services[name].instances if i.address == address)
                    services[name].report_failure(instance)
                    emit("reported")
                case ["evaluate", path]:
                    evaluator = evaluator or Evaluator(client)
                    evaluator.evaluate(path)
                case ["track", metric, value]:
                    config.track(metric, float(value))
                case ["track", metric, value, *_]:
                    evaluator = evaluator or Evaluator(client)
                    context = json.loads(line.split(maxsplit=3)[3])
                    evaluator.flags.track(metric, context, float(value))
                case ["read", key]:
                    entry = client.get(key)
                    emit("read", value=entry and entry.value, version=entry and entry.version)
                case ["put", key, *_]:
                    client.put(key, json.loads(line.split(maxsplit=2)[2]))
                    emit("written")
                case ["delete", key]:
                    client.delete(key)
                    emit("written")
                case ["transact", *_]:
                    transact(client, line.split(maxsplit=1)[1])
                case ["pick", name]:
                    emit("picked", address=services[name].pick().address)
                case ["bench"]:
                    # Seconds for a million reads are microseconds for one.
                    emit("bench", ns=1000 * timeit.timeit("config.value.timeout", number=1_000_000,
                                                          globals={"config": config}))
                case ["clients", count]:
                    open_clients(stack, int(count))
                case words:
                    serve_lock(client, locks, words)
        except confman.ConfmanError as e:
            emit_error(e)


def main() -> None:
    with contextlib.ExitStack() as stack:
        try:
            path = os.environ.get("DRIVER_TOKEN_CALLBACK")
            client = stack.enter_context(
                confman.Client(token=pathlib.Path(path).read_text if path else None))
            config = (client.config(PREFIX, Settings, on_error=emit_error, on_change=apply)
                      if PREFIX else client.config(Settings, on_error=emit_error, on_change=apply))
        except (confman.ConfmanError, ValueError) as e:
            emit("fatal", message=str(e))
            sys.exit(1)
        serve(stack, client, config)


if __name__ == "__main__":
    main()
