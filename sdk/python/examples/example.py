import signal

import confman
from pydantic import BaseModel


class Settings(BaseModel):
    timeout: int


with confman.Client() as client:
    client.config(Settings, on_change=lambda s: print("timeout", s.timeout, flush=True))
    signal.signal(signal.SIGTERM, lambda *_: None)  # ends the pause, which closes the client
    signal.pause()
