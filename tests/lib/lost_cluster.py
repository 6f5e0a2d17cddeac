"""The runbook for a lost cluster, with backups in the bucket `backups`."""
import json
import os
import shlex
import shutil
from unittest import mock

from lib import manual
from lib.machines import Site
from lib.node import wait_until

SECONDS = 120
URL = "s3://backups/prod"
RUNBOOK = ("runbooks/lost-cluster.md", "From a bucket")
NO_COPY = "The seal key may exist only on the members"


def advice(machine):
    """The titles of doctor's findings about backups and the seal, or None during an election."""
    report = json.loads(machine.root("doctor", "--json", status=None).stdout or "{}")
    if not report or report["not_checked"]:
        return None
    return [f["title"] for f in report["findings"] if f["check"] in ("backups", "seal")]


def asks_for_copy(machine):
    printed = machine.root("doctor", status=None).stdout
    return NO_COPY in printed if printed else None


def follow(machine, command):
    """Runs a line of the runbook, and returns its output."""
    if command == "systemctl enable --now confman":
        machine.start()
        return ""
    words = shlex.split(command.replace("s3://BUCKET/PREFIX", URL))[1:]
    if words[0] in ("init", "join"):
        at = words.index("--advertise")
        return machine.run(words[0], *machine.options(*words[1:at], *words[at + 2:])).stdout
    return (machine.run if words[0] == "snapshot" else machine.root)(*words).stdout


def lose_and_restore_cluster(test, environment):
    test.enterContext(mock.patch.dict(os.environ, environment, clear=True))
    site = test.enterContext(Site())
    site.variables = dict(CONFMAN_TIMEOUT="60s")
    old = [site.machine(name) for name in "abc"]
    token = old[0].init("--backup-url", URL, "--uses", "2", "--set", "backup-interval-s=1")
    old[0].start()
    for machine in old[1:]:
        machine.join(token, "--backup-url", URL, "--set", "backup-interval-s=1")
        machine.start()
    wait_until(lambda: asks_for_copy(old[1]), SECONDS, "doctor asks for a copy")
    with test.assertRaisesRegex(AssertionError, "a member's own key file"):
        old[1].root("seal", "confirm-copy", old[1].path("seal.key"))
    safe = shutil.copy(old[2].path("seal.key"), site.folder)
    old[1].root("seal", "confirm-copy", safe)
    wait_until(lambda: asks_for_copy(old[2]) is False, SECONDS, "doctor accepts the copy")
    old[0].root("secret", "put", "db", "password=kept")

    def uploads():
        return sum(machine.metric("confman_backup_uploads_total") for machine in old)
    enough = uploads() + 2  # The next one may have begun before the write.
    wait_until(lambda: uploads() >= enough, SECONDS, "a backup with the secret")
    for machine in old:
        machine.process.kill()
        machine.process.wait()
        machine.process = None
        shutil.rmtree(machine.home)

    new = [site.machine(name) for name in "xyz"]
    shutil.copy(safe, new[0].home)
    printed = [follow(new[0], line) for word in ("snapshot list", "--restore")
               for line in manual.commands(*RUNBOOK, word)]
    test.assertIn(URL + "/confman-", printed[0])
    test.assertIn("can be decrypted", printed[1])
    for machine in new[1:]:
        for line in manual.commands(*RUNBOOK, "join TOKEN"):
            follow(machine, line.replace("TOKEN", printed[-1].strip()))
    wait_until(lambda: advice(new[2]) == [] and new[2].voters() == list("xyz"), SECONDS,
               "the new cluster is complete, and uploads again")
    for machine in new:
        test.assertEqual(machine.root("secret", "get", "db").stdout, "password=kept\n")
    listed = json.loads(new[0].run("snapshot", "list", URL, "--json").stdout)["backups"]
    test.assertEqual(len({backup["series"] for backup in listed}), 2)
    test.assertFalse(os.path.exists(new[0].path("fetched.snap")))
