"""The parts of compare.py that run the verbs of lib.verbs."""
import os
import pty
import re
import select
import shlex
import signal
import subprocess
import tty
import warnings

from lib.node import confman_bin, free_port, wait_until
from lib.recorder import Recorder
from lib.recording import masked
from lib.response_fields import decode_protobuf, flatten
from lib.seal import sealed_node
from lib.verbs import FAILURES, VALUES, Fixture, verbs

SECONDS = 60
# The verbs without a sample in lib.verbs. Those that would serve for ever, or need another system,
# end with an error here. {closed} is an address of this process at which nothing listens.
MORE_SAMPLES = """
run -- printenv K
watch q/1 --revision 2
lock l -- true
elect e v
lease keep-alive 1
service watch web
snapshot status backup
snapshot verify backup
snapshot restore backup --data-dir restored
mirror {server} --until-caught-up
import etcd --from-snapshot password --data-dir imported
import postgres postgres://{closed}/d
import redis redis://{closed}
import consul http://{closed}
import apollo http://{closed}
import nacos http://{closed}
secret import --from-vault http://{closed}
sink run s --to none://
sink verify s --to none://
agent --servers {closed} --listen {server} --data-dir agent --node-name n --advertise 127.0.0.1
service sidecar --port none
service certificate --service web --dir mesh --join-file none --once
cluster up --nodes none
init --uses none
join --token-file none --dir joined
reset-root --dir none
snapshot list none
sync remove none
sync kubernetes none --kubeconfig none
sync consul http://{closed} --token-file none
member confirm-move
database get none
database set none
database rotate none
database resume none
database delete none
rotation get none
rotation set none
rotation run none
rotation confirm none
rotation stop none
"""
ENDLESS = ("watch", "elect", "service watch")   # They are stopped after their first output.
CONCURRENT = ("run", "lock", "elect")   # The order of their later requests varies.
# Without arguments, these would use the default ports and folders of the machine.
NEVER_BARE = ("agent", "cluster up", "init", "join", "reset-root", "import etcd", "secret import",
              "service sidecar", "service certificate")
# After these, the server writes by itself. They get a server of their own, so that the other verbs
# print the same revisions in every run.
BUSY = ("service ", "mesh ", "rollout ", "seal ", "elect")
VARYING = re.compile("|".join((
    r"(?<=port )\d{5}|(?<=127\.0\.0\.1-)\d{5}|(?<=after )\d+(?= ms)|\d{4}-\d\d-\d\d \d\d:\d\d:\d\d",
    r"\b[0-9a-f]{13,16}\b *|^ID +",   # An ID without leading zeros shifts the next column.
    r"^[A-Za-z]{16}\.\d+$|[\d.]+ [KMGT]iB *|(?<=lives for )\d+",   # a token, sizes, a lease
    r"(?<=Bearer )\S+|[\w-]{16}(?=\.(ann|none))|(?<=instance=)[^;&]+|(?<=boot_id=)\w+",
    r"(?:(?<=_bytes)|(?<=index)|(?<=hash_kv))[ =]+\d+|\d+(?= bytes)")))


def decode_message(data):
    if data[:1] == b"\0" and int.from_bytes(data[1:5]) == len(data) - 5:    # gRPC
        with warnings.catch_warnings(action="ignore"):  # Some bytes only resemble a message.
            return decode_protobuf(data[5:])
    return data.decode("latin-1")


class Verbs(Fixture):
    def __init__(self, node, recorder, busy):
        super().__init__(node)
        self.seen, self.recorder, self.busy, self.table = {}, recorder, busy, verbs()
        self.names.update(closed="127.0.0.1:%d" % free_port(), server=node.endpoint)

    def run(self, words, *args, **more):
        return super().run(self.own_addresses(words), *args, **more)

    def own_addresses(self, words):
        return [self.names["closed"] if option in ("--peer", "--endpoint")
                and word in ("127.0.0.1:1", "127.0.0.1:7") else word
                for option, word in zip(["", *words], words)]

    def all_samples(self):
        samples = list(self.samples(self.table).items())
        more = [(max((name for name in self.table if (line + " ").startswith(name + " ")), key=len),
                 self.words(line)) for line in MORE_SAMPLES.strip().splitlines()]
        at = 1 + list(dict(samples)).index("snapshot save")
        samples = dict(samples[:at] + more + samples[at:])
        assert set(samples) == set(self.table), "no sample: %s" % (set(self.table) - set(samples))
        return [(name, words) for name, words in samples.items()
                if name.startswith(BUSY) == self.busy]

    def start(self, words, **files):
        env = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")}
        env.update(HOME=self.folder, CONFMAN_ENDPOINT=self.recorder.endpoint, CONFMAN_TIMEOUT="60s")
        return subprocess.Popen(["confman", *self.own_addresses(words)], executable=confman_bin(),
                                cwd=self.folder, env=env, start_new_session=True, **files)

    def on_pipes(self, words, endless):
        with self.start(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                        stderr=subprocess.PIPE) as process:
            try:
                if endless and select.select([process.stdout], [], [], SECONDS)[0]:
                    process.terminate()
                stdout, stderr = process.communicate(timeout=SECONDS)
            finally:
                process.kill()
        # The signal can arrive before or after the process has installed its handler.
        status = 0 if endless and process.returncode == -signal.SIGTERM else process.returncode
        return dict(status=status, stdout=stdout, stderr=stderr)

    def on_terminal(self, words):
        """Answers yes to a question."""
        master, slave = pty.openpty()
        tty.setraw(slave)
        os.write(master, b"y\n")
        with open(master, "rb", buffering=0) as screen, \
                self.start(words, stdin=slave, stdout=slave, stderr=slave) as process:
            os.close(slave)
            shown = b""
            try:
                while select.select([screen], [], [], SECONDS)[0]:
                    shown += screen.read(65536)
                process.kill()
            except OSError:     # The process has closed the terminal.
                pass
        return dict(status=process.returncode, terminal=shown)

    def record(self, name, words, terminal=False):
        endless = name in ENDLESS and "--help" not in words
        done = (self.on_terminal(words) if terminal and not endless
                else self.on_pipes(words, endless))
        fields = dict(status=done.pop("status"))
        for stream, data in done.items():
            fields.update(flatten(stream, data.decode("utf-8", "replace").splitlines(True)))
        sent = [dict(headers, body=decode_message(body))
                for headers, body in self.recorder.requests()]
        fields.update(flatten("sent", sent[:1] if name in CONCURRENT else sent))
        if name in ("seal rotate", "seal rewrap", "seal migrate") and fields["status"] == 0:
            wait_until(lambda: "not done" not in self.output("seal status"), SECONDS, "rewrapped")
        subject = "confman " + masked(self.masked(shlex.join(words)))
        self.seen[subject, 1 + sum(known == subject for known, _ in self.seen)] = {
            field: self.masked(value) if isinstance(value, str) else value
            for field, value in fields.items()}

    def masked(self, text):
        return VARYING.sub("*", text.replace(self.node.folder, "FOLDER"))

    def record_samples(self, *options):
        for name, words in self.all_samples():
            words = with_options(words, *options)
            if self.table[name].effect != "reads":
                self.record(name, with_options(words, "--dry-run"))
            self.record(name, words)

    def plain(self):
        self.record_samples()

    def json(self):
        self.record_samples("--json")

    def terminal(self):
        for name, words in self.all_samples():
            self.record(name, words, terminal=True)

    def options(self):
        """Writes are dry runs, so that each option meets the same state."""
        for name, words in self.samples(self.table).items():
            verb = self.table[name]
            for option, has_value in verb.options.items():
                if name.startswith(BUSY) == self.busy and option not in ("dry-run", "wait") \
                        and (option in VALUES or not has_value):
                    more = self.words("--%s %s" % (option, VALUES[option] if has_value else ""))
                    self.record(name, [*words, *more, *["--dry-run"] * verb.dry_run])

    def usage(self):
        self.record("", ["--help"])
        for name, words in self.all_samples():
            self.record(name, [*name.split(), "--help"])
            self.record(name, with_options(words, "--no-such-option"))
            if words != name.split() and name not in NEVER_BARE:
                self.record(name, name.split())

    def missing(self):
        for line in FAILURES.strip().splitlines() * (not self.busy):
            self.record("", self.words(line))
        for name, words in self.all_samples():
            at = len(name.split())
            if words[at:] and not words[at].startswith("-") and name not in ENDLESS \
                    and self.names["closed"] not in words[at] and name != "mirror":
                words[at] = "99999" if words[at].isdigit() else "none"
                self.record(name, words)

    def denied(self):
        self.output("auth enable")
        for name, words in self.all_samples():
            if "--user" not in words and not name.startswith(("context", "user passwd")):
                self.record(name, with_options(words, "--user", "ann:p"))


def with_options(words, *options):
    """Options go before a command that follows "--"."""
    at = words.index("--") if "--" in words else len(words)
    return [*words[:at], *options, *words[at:]]


def record_verbs(scenario):
    seen = {}
    for busy in False, True:
        with sealed_node() as node, Recorder(node.port) as recorder:
            fixture = Verbs(node, recorder, busy).populate(service=busy)
            scenario(fixture)
            seen.update(fixture.seen)
    return seen


PARTS = {"verbs/" + scenario.__name__: (record_verbs, scenario) for scenario in (
    Verbs.plain, Verbs.json, Verbs.terminal, Verbs.options, Verbs.usage, Verbs.missing,
    Verbs.denied)}
