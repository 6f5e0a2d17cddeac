"""Opens connections to PostgreSQL for ever, and prints each outcome. See ../rotation_load.py."""
import json
import os
import threading
import time
import urllib.request

import confman
import psycopg2

lock = threading.Lock()
login: dict[str, str] = {}


def use(settings):
    with lock:
        login.update(settings)


def read_vault():
    request = urllib.request.Request(os.environ["VAULT_URL"], headers={"X-Vault-Token": "root"})
    with urllib.request.urlopen(request) as answer:
        use(json.load(answer)["data"])


def connect():
    with lock:
        try:
            psycopg2.connect(user=login["username"], password=login["password"]).close()
            print("ok", login["username"], flush=True)
        except psycopg2.OperationalError as e:
            print("failed", " ".join(str(e).split()), flush=True)


if "VAULT_URL" not in os.environ:
    confman.Client().config("shop/db/", dict, on_change=use)
read_at = 0.0
while True:
    if "VAULT_URL" in os.environ and time.monotonic() >= read_at:
        read_vault()
        read_at = time.monotonic() + int(os.environ["VAULT_POLL_MS"]) / 1000
    connect()
    time.sleep(0.1)
