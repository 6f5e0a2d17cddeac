"""Compiles and runs the programs of the web UI's First steps. The browser tests run the others."""
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import zipfile
from collections.abc import Iterator
from typing import Any

import pytest

from lib.node import ROOT
from lib.sdk import BUILD, LANGUAGES, SecureCluster, poll

NAMES = {"go": "Go", "java": "Java", "dotnet": ".NET", "c": "C"}
CONFIG = "cafe/menu/dish.of-the-day"
PRINT = """
const target = JSON.parse(process.argv[1]);
console.log(JSON.stringify({ setup: setup(target), ...snippets(target) }));
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureCluster]:
    with SecureCluster(tmp_path_factory.mktemp("first-steps")) as started:
        yield started


@pytest.fixture(scope="module")
def screen(cluster: SecureCluster) -> Any:
    """The texts that the web UI shows for a new project."""
    cluster.call("PUT", "/v1/projects/cafe", {})
    for key, value in (CONFIG, "pea soup"), ("cafe/menu/prices/soup", 4):
        cluster.call("PUT", f"/v1/config/{key}?environment=dev", dict(value=value))
    cluster.call("PUT", "/v1/flags/cafe.tips?environment=dev", dict(enabled=True))
    token = cluster.call("POST", "/v1/projects/cafe/keys", dict(environment="dev"))["key"]
    for member in cluster.running():
        cluster.call("GET", "/v1/config?limit=1&consistency=linearizable", member=member)
    target = dict(endpoints=cluster.urls.split(","), ca=pathlib.Path(cluster.cert).read_text(),
                  token=token, project="cafe", environment="dev", config=CONFIG, flag="cafe.tips")
    module = pathlib.Path(ROOT, "web/snippets.js").read_text(encoding="utf-8")
    return json.loads(subprocess.check_output(
        ["node", "--input-type=module", "-e", module + PRINT, json.dumps(target)]))


def prepare(language: str, install: str, clone: pathlib.Path, folder: pathlib.Path) -> str:
    """Returns the commands that install the SDK. Those of Java and C would repeat a long build."""
    if language == "dotnet":
        shutil.copytree(pathlib.Path(ROOT, "sdk/dotnet"), clone / "sdk/dotnet")
    else:
        clone.symlink_to(ROOT)
    if language == "go":
        return ". ../confman/sdk/go/env.sh\n" + install
    if language == "dotnet":
        readme = (clone / "sdk/dotnet/README.md").read_text(encoding="utf-8")
        assert install.endswith(re.findall(r"^```sh\n(.*?)\n```", readme, re.M | re.S)[0])
        # NuGet may use no network. The analyzers have already run in check.sh.
        (folder.parent / "nuget.config").write_text(
            "<configuration><packageSources><clear /></packageSources></configuration>")
        return (". ../confman/sdk/dotnet/env.sh\nexport NUGET_PACKAGES=$PWD/../packages "
                "RunAnalyzers=false UseSharedCompilation=false\n" + install)
    if language == "java":
        (folder / "lib").mkdir()
        for jar in java_libraries():
            (folder / "lib" / jar.name).symlink_to(jar)
    return ""


def java_libraries() -> list[pathlib.Path]:
    """The client's jar and Jackson's, which the manifest of the drivers' jar locates."""
    client, = pathlib.Path(BUILD, "java/confman-client").glob("*.jar")
    drivers, = pathlib.Path(BUILD, "java/confman-drivers").glob("*.jar")
    with zipfile.ZipFile(drivers) as jar:
        manifest = jar.read("META-INF/MANIFEST.MF").decode().replace("\r\n ", "")
    return [client, *map(pathlib.Path, re.findall(r"\S+/com/fasterxml/\S+\.jar", manifest))]


@pytest.mark.parametrize("language", [name for name in NAMES if name in LANGUAGES])
def test_snippet(language: str, cluster: SecureCluster, screen: Any,
                 tmp_path: pathlib.Path) -> None:
    snippet, folder, log = screen[NAMES[language]], tmp_path / "app", tmp_path / "log"
    folder.mkdir()
    (tmp_path / "code").write_text(snippet["code"])
    install = prepare(language, snippet["install"], tmp_path / "confman", folder)
    script = [screen["setup"], install, "cp ../code " + snippet["file"], snippet["run"]]
    with log.open("w") as output:
        shell = subprocess.Popen(
            ["sh", "-ec", "\n".join(script)], cwd=folder, stdout=output, stderr=output,
            env=dict(os.environ, CONFMAN_CLIENT=language, CONFMAN_TIMEOUT="30"),
            start_new_session=True)

    def states() -> list[str]:
        path = f"/v1/deliveries?client={language}&environment=dev&key={CONFIG}"
        return [s["state"] for client in cluster.call("GET", path)["clients"]
                for s in client["subscriptions"] if s.get("values", [{}])[0].get("current")]
    try:
        # A compiler has no deadline but the test's, because its time depends on the load.
        while not re.search(r"^flag: .*\n", log.read_text(), re.M):
            with contextlib.suppress(subprocess.TimeoutExpired):
                pytest.fail(f"it ended with status {shell.wait(0.1)}:\n{log.read_text()}")
        assert "config: pea soup\nflag: true\n" in log.read_text().lower()
        poll(states, ["running"].__eq__, "the server knows that the program has the value")
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
