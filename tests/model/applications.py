"""Real subscribed applications. `seen` has the configs that one has run with, and `allowed` those
that the model has given it, both in order, and from the last check on."""
import os
import subprocess
import sys
import threading

from lib.node import ROOT, confman_bin
from model.state import REFUSED_SIZE, as_text, same, variable_of

sys.path.insert(0, os.path.join(ROOT, "sdk/python/src"))
import confman

# One write prints all variables, so a restart cannot leave half of them.
PRINT = """printf '%s\\n' "$(env | grep -E '^(BULK|CACHE|MODE|ODD|SIZE|URL)' | tr '\\n' '|')\""""


def flatten(document, prefix=""):
    flat = {}
    for name, value in document.items():
        flat.update(flatten(value, f"{prefix}{name}/") if isinstance(value, dict) else
                    {prefix + name: value})
    return flat


def labels(app):
    return dict(host=app.name, tier="canary" if app.canary else "rest")


class SdkApplication:
    def __init__(self, app, variables):
        self.app, self.seen, self.allowed, self.errors = app, [], [], []
        self.client = confman.Client(variables["CONFMAN_ENDPOINT"], environment=app.env,
                                     token=variables["CONFMAN_TOKEN"], name=app.name,
                                     labels=labels(app), timeout=60)
        self.client.config(app.area + "/", flatten, on_change=self.apply, cache_file="",
                           on_error=self.errors.append)
        self.flags = self.client.flags(on_error=lambda error: None, cache_file="")

    def apply(self, configs):
        if self.app.picky and same(configs.get("size"), REFUSED_SIZE):
            raise ValueError("an unlucky size")
        self.seen.append(configs)

    @staticmethod
    def form_of(view):
        return view

    def was_cut_off(self):
        return self.errors

    def stop(self):
        self.client.close()


class RunApplication:
    """A program under `confman run`. A reload shows the new variables only to its command, so
    the program itself keeps those in `first`."""

    def __init__(self, app, variables):
        self.seen, self.allowed, self.first = [], [], None
        self.process = subprocess.Popen(
            [confman_bin(), "run", "--client", app.name, "--spread", "0s",
             *(f"--label={name}={value}" for name, value in labels(app).items()),
             "--on-change", "restart" if app.kind == "restart" else "exec:" + PRINT,
             "--", "/bin/sh", "-c", PRINT + "; exec sleep 86400"],
            env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL, text=True)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            found = dict(entry.split("=", 1) for entry in line.split("|")[:-1])
            self.first = found if self.first is None else self.first
            self.seen.append(found)

    @staticmethod
    def form_of(view):
        return {variable_of(name): as_text(value) for name, value in view.items()}

    def stop(self):
        with self.process:
            self.process.terminate()
            self.reader.join()


def start_application(app, variables):
    return (SdkApplication if app.kind == "sdk" else RunApplication)(app, variables)
