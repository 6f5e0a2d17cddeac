"""Runs OpenTofu against one server, and compares what a real server and confman then hold.

tools/clients.sh installs the programs; TOFU_PREFIX names another installation.
"""
import json
import os
import pathlib
import shutil
import subprocess

from lib.node import ROOT

TOFU = pathlib.Path(os.environ.get("TOFU_PREFIX", ROOT + "/build/clients/opentofu"), "bin/tofu")
ABSENT = object()


class Project:
    """A working directory of OpenTofu for one server."""

    def __init__(self, server, source, variables, **env):
        self.server, self.folder = server, pathlib.Path(server.folder, "project")
        self.folder.mkdir()
        shutil.copy(source, self.folder)
        settings = self.folder / "settings.tfrc"
        settings.write_text('provider_installation {\nfilesystem_mirror { path = "%s" }\n}\n'
                            % (TOFU.parents[1] / "plugins"))
        self.env = dict(env, HOME=server.folder, TF_CLI_CONFIG_FILE=settings,
                        **{"TF_VAR_" + name: value for name, value in variables.items()})
        self.run("init", "-input=false")

    def run(self, *words):
        done = subprocess.run([TOFU, *words, "-no-color"], cwd=self.folder, env=self.env,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True)
        assert done.returncode == 0, (
            f"{type(self.server).__name__}: {words}\n{done.stdout[-3000:]}{done.stderr}")
        return done.stdout


def differences(theirs, ours, where, varying, documented):
    """Yields each field of the real server's answer that confman's lacks or has with another value.

    Only the type of the fields in `varying` is compared. `documented` has, for a field that is
    known to differ, a function from the real server's value to confman's.
    """
    if isinstance(theirs, dict) and isinstance(ours, dict) and theirs:
        for name, value in theirs.items():
            if name in documented and documented[name](value) == ours.get(name, ABSENT):
                continue
            if name not in ours:
                yield f"{where} {name}: expected {value!r}, confman has no such field"
            elif not isinstance(ours[name], type(value)) or not (
                    name in varying or name.isdigit() and isinstance(value, int)):
                yield from differences(value, ours[name], f"{where} {name}", varying, documented)
    elif isinstance(theirs, list) and isinstance(ours, list) and len(theirs) == len(ours):
        for at, pair in enumerate(zip(theirs, ours)):
            yield from differences(*pair, f"{where}[{at}]", varying, documented)
    elif json.dumps(theirs) != json.dumps(ours):
        yield f"{where}: expected {theirs!r}, confman has {ours!r}"
