"""Turns the samples of lib.verbs into commands about the objects of one project, and runs them."""
import functools
import json
import os
import pathlib
import re
import shlex
import subprocess
from typing import Sequence

from generated import coverage
from generated.company import Project, flag
from generated.templates import Response, fill
from lib import verbs
from lib.http_client import SECONDS
from lib.node import confman_bin

# What the names in the samples stand for: in the verbs that begin with these words, or else in all.
NAMES = {
    "environment history": dict(child="{project}.{environment}"),
    "environment": dict(child="{environment}"), "secret": dict(s="{secret}"),
    "rollout": {"1": "{rollout_id}"}, "undo": {"2": "{revision}"},
    "project key": dict(web="public-prod", ci="{key}"),
    "project share": dict(b="{config}"), "project unshare": dict(a="{config}"),
    "project notify": dict(none="{target}"), "project create": dict(other="new-{n}"),
    "certificate issue": {"a.team.test": "www.{domain}.test"},
    "": dict(k="{config}", old="{config}", typed="{config}", guarded="{guard}", f="{flag}",
             s="{segment}", team="{project}", friend="{friend}", child="prod", pr="{environment}",
             ann="{guest}", robot="{project}--{key}", r="{guest}", web="{service}",
             internal="{ca}", spare="{ca}", failed="{metric}",
             raw="confman/config/prod/{project}/{config}")}
PLACEHOLDERS = dict(flag=verbs.FLAG % "on", draft="{draft_id}", instance="{instance_id}", lease="1",
                    key="0" * 8, member="1", peer="{port}", serial="{serial}",
                    receiver="{receiver}/hook")
# The verbs that lib.verbs has no sample for, and samples that show more of a project.
MORE_SAMPLES = """
run -- env
lease keep-alive 1 --once
lock --list
lock {lock} --release
rotation get {rotated}
rotation set {rotated} --every 30d
rotation run {rotated}
rotation confirm {rotated}
rotation stop {rotated}
database get main
database set main --allow {project}/dev={account}
database rotate main
database resume main
database delete main
database lease get none
database lease renew none
database lease revoke none
certificate acme
export --dir exported-{n}
flag list --all-environments
service list
diff {config} --to-environment dev
flag diff {flag} --to-environment dev
"""
CHANGES = [dict(key="{project}/{sharedconfig}", value="new")]
FILES = {"changes.json": CHANGES, "draft.json": dict(title="t", changes=CHANGES),
         "flags.json": dict(flags={"{project}.{flag}": flag(state="ENABLED")}),
         "tree/confman.yaml": dict(environment="prod", configs={"{project}/{sharedconfig}": "new"})}
# These verbs run until they are stopped.
STREAMS = {"cli watch": ["watch", "confman/config/prod/{project}/", "--prefix", "--revision", "1"],
           "cli service watch": ["service", "watch", "{service}"], "cli elect": ["elect", "{lock}"]}
# The verbs that no sample runs.
NOT_RUN = {
    "it works on local files or starts servers, and sends the cluster no request of a project":
        coverage.named(cli="""context add, context set, context use, context unset, context list,
            context show, context delete, init, join, reset-root, cluster up, cluster restart,
            member confirm-move, snapshot status, snapshot list, snapshot verify,
            snapshot restore"""),
    "it needs another product's server or Envoy, and reaches confman only by the routes that are "
    "checked": coverage.named(cli="""import postgres, import redis, import consul, import apollo,
            import nacos, import etcd, secret import, mirror, sink run, sink verify, agent,
            sync kubernetes, sync consul, sync remove, service sidecar, service certificate""")}


@functools.cache
def samples() -> list[tuple[verbs.Verb, list[str]]]:
    """The words are templates. No address is left but that of the test's own receiver."""
    table = verbs.verbs()
    not_run = {name for names in NOT_RUN.values() for name in names}
    found = []
    for line in (verbs.SAMPLES + MORE_SAMPLES.lstrip()).strip().splitlines():
        verb = table[max((name for name in table if (line + " ").startswith(name + " ")), key=len)]
        words = shlex.split(line[len(verb.name):])
        if line in verbs.SAMPLES.splitlines():
            names = {name: word for start in reversed(NAMES) if verb.name.startswith(start)
                     for name, word in NAMES[start].items()}
            words = [names.get(word) or re.sub(r"127.0.0.1:\S+", "{endpoint}",
                                               word.format(**PLACEHOLDERS)) for word in words]
        if "cli " + verb.name not in not_run:
            found.append((verb, [*verb.name.split(), *["--yes"] * verb.yes, *words]))
    return found


class CommandLine:
    """Runs commands in a folder that has the samples' files, with the names of one project."""

    def __init__(self, project: Project) -> None:
        self.company = project.company
        self.folder = verbs.Fixture(self.company.node).folder
        for name, content in fill(FILES, project.words).items():
            pathlib.Path(self.folder, name).write_text(json.dumps(content))

    def start(self, token: str, words: Sequence[str], **variables: str) -> "subprocess.Popen[str]":
        """`variables` are those of confman, such as project="shop"."""
        env = dict(PATH=os.environ["PATH"], HOME=self.folder, CONFMAN_TOKEN=token,
                   CONFMAN_ENDPOINT=self.company.node.endpoint,
                   **{"CONFMAN_" + name.upper(): value for name, value in variables.items()})
        env.update((name, value) for name, value in os.environ.items() if "SAN_OPTIONS" in name)
        return subprocess.Popen([confman_bin(), *map(str, words)], cwd=self.folder, env=env,
                                text=True, errors="replace", stdin=subprocess.DEVNULL,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def run(self, token: str, words: Sequence[str], **variables: str) -> Response:
        with self.start(token, words, **variables) as process:
            try:
                text = process.communicate(timeout=SECONDS)[0]
            finally:
                process.kill()
        assert process.returncode >= 0, (words, process.returncode, text)
        return Response(process.returncode, text)
