"""The README's program, with work that fails: at once for timeout 0, and after 20 s for 1."""
import signal
import sys
import time

import confman
from pydantic import BaseModel


class Settings(BaseModel):
    timeout: int


with confman.Client() as client:
    config = client.config(
        "app/", Settings, on_change=lambda s: print("timeout", s.timeout, flush=True))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    while config.value.timeout > 1:
        time.sleep(0.2)
    time.sleep(20 * config.value.timeout)
    raise RuntimeError("the timeout is too short")
