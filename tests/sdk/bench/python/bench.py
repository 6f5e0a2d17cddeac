"""Prints the evaluations per second of CPU time in confman's SDK and in Unleash's, and the calls of
track."""
import importlib
import os
import tempfile
import time
from collections.abc import Callable
from typing import Any

import confman

ATTRIBUTES = [{"country": ["DE", "US", "FR"][i % 3], "email": f"user-{i}@example.com",
               "version": f"2.{i % 10}.0"} for i in range(1000)]
OURS = [{"targetingKey": f"user-{i}", **fields} for i, fields in enumerate(ATTRIBUTES)]
THEIRS = [{"userId": f"user-{i}", "properties": fields} for i, fields in enumerate(ATTRIBUTES)]


def per_second(enabled: Callable[[str, Any], object], flag: str, contexts: list[Any]) -> int:
    began, count = time.process_time(), 0
    while (seconds := time.process_time() - began) < 1:
        for context in contexts:
            enabled(flag, context)
        count += len(contexts)
    return round(count / seconds)


def start_unleash(folder: str) -> Any:
    """Its engine counts each evaluation. `disable_metrics` only keeps it from sending them."""
    library = importlib.import_module("UnleashClient")      # Only run.sh installs it.
    cache = importlib.import_module("UnleashClient.cache").FileCache("bench", directory=folder)
    cache.bootstrap_from_file(os.environ["BENCH_FLAGS"])
    client = library.UnleashClient(os.environ["CONFMAN_ENDPOINT"], "bench", cache=cache,
                                   disable_metrics=True, disable_registration=True)
    client.initialize_client(fetch_toggles=False)
    return client


def main() -> None:
    with confman.Client() as client, tempfile.TemporaryDirectory() as folder:
        flags, unleash = client.flags(), start_unleash(folder)
        for flag in "static", "rollout", "targeted":
            # This is also the warm-up.
            for ours, theirs in zip(OURS, THEIRS):
                result = flags.evaluate(flag, ours)
                assert (result.value, result.source) == (unleash.is_enabled(flag, theirs), "local")
            print("python", flag, per_second(flags.enabled, flag, OURS),
                  per_second(unleash.is_enabled, flag, THEIRS), flush=True)
        unleash.destroy()
    with confman.Client(project="bench") as client:
        flags = client.flags()

        def track(metric: str, context: Any) -> None:
            flags.track(metric, context, 0)
        per_second(track, "idle", OURS)     # The watches arrive meanwhile.
        for metric in "idle", "watched":
            print("python", "track-" + metric, per_second(track, metric, OURS), "-", flush=True)


if __name__ == "__main__":
    main()
