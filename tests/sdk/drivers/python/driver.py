"""The Python SDK's driver for the scenarios. tests/lib/sdk.py describes its input and output."""
import collections
import contextlib
import json
import os
import sys
import threading
import time
import timeit

import confman
from pydantic import BaseModel, PositiveInt

PREFIX = os.environ.get("DRIVER_PREFIX", "app/")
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


def serve(stack: contextlib.ExitStack, client: confman.Client,
          config: confman.Config[Settings]) -> None:
    services: dict[str, confman.Service] = {}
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
                    services[name] = client.service(
                        name, on_error=emit_error, on_change=lambda instances: emit(
                            "instances", addresses=sorted(i.address for i in instances)))
                case ["pick", name]:
                    emit("picked", address=services[name].pick().address)
                case ["bench"]:
                    # Seconds for a million reads are microseconds for one.
                    emit("bench", ns=1000 * timeit.timeit("config.value.timeout", number=1_000_000,
                                                          globals={"config": config}))
                case ["clients", count]:
                    open_clients(stack, int(count))
                case _:
                    sys.exit("unknown command: " + line)
        except confman.ConfmanError as e:
            emit_error(e)


def main() -> None:
    with contextlib.ExitStack() as stack:
        try:
            client = stack.enter_context(confman.Client())
            config = client.config(PREFIX, Settings, on_error=emit_error, on_change=apply)
        except confman.ConfmanError as e:
            emit("fatal", message=str(e))
            sys.exit(1)
        serve(stack, client, config)


if __name__ == "__main__":
    main()
