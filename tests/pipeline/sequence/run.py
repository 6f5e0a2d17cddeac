"""Runs the steps of all families against one server, in an order that the seed decides."""
import itertools
import random
import re

from lib.mesh_kit import seal_options
from lib.node import Node
from lib.protocols import add_listeners
from .client import Client, shorten

RESTART_EVERY = 400     # steps, on average
BURST_MAX = 12          # steps of one family in a row
IDLE_STREAMS = 6
REPORT = re.compile(r"^.*(Sanitizer|runtime error|: bug: )", re.M)
ARGS = ("--bcrypt-cost", "4", "--dns-user", "dns", "--trusted-proxies", "127.0.0.1",
        "--auth-token-ttl", "86400", "--history-keep", "1000000",
        "--checkpoint-log-bytes", "1048576")


def step(weight):
    """Marks a method of a family as a step, which is chosen in proportion to its weight."""
    def mark(method):
        method.weight = weight
        return method
    return mark


def view(method):
    """Marks a method of a family that compares one protocol's answer with the model."""
    method.is_view = True
    return method


def same(got, expected):
    assert got == expected, f"the server shows {got!r}\nthe model has    {expected!r}"


class Family:
    """One kind of data. All views of a family take the same arguments: one of its subjects()."""
    share = 1

    def __init__(self, run):
        self.run, self.client, self.random = run, run.client, run.random
        self.pick = run.random.choice
        methods = [getattr(self, name) for name in dir(type(self))]
        self.steps = [m for m in methods if hasattr(m, "weight")]
        self.views = [m for m in methods if hasattr(m, "is_view")]

    def subjects(self):
        return [()]

    def started(self):
        """Called after each start of the server."""

    def chance(self, probability):
        return self.random.random() < probability

    def take_step(self):
        self.random.choices(self.steps, [s.weight for s in self.steps])[0]()

    def check(self, *subject):
        """Looks at a subject through two of the protocols."""
        for chosen in self.random.sample(self.views, min(2, len(self.views))):
            chosen(*subject)

    @step(2)
    def look(self):
        self.check(*self.pick(self.subjects()))

    def check_all(self):
        for subject in self.subjects():
            self.check(*subject)


class Run:
    def __init__(self, seed, families):
        self.seed, self.random, self.done = seed, random.Random(seed), 0
        self.node = Node(args=[*ARGS, "--network-threads", "2" if seed % 2 else "0"])
        self.node.args += [*seal_options(self.node.folder),
                           "--audit-log", self.node.folder + "/audit"]
        add_listeners(self.node)
        self.client = Client(self.node, self.random)
        self.numbers = itertools.count(1)
        self.idle = []
        self.families = {family.__name__: family(self) for family in families}

    def fresh(self):
        """Returns a number that no earlier write has used."""
        return next(self.numbers)

    def leave_open(self, stream):
        """Keeps a stream or blocking query open and unread while other steps run."""
        self.idle.append(stream)
        if len(self.idle) > IDLE_STREAMS:
            self.idle.pop(self.random.randrange(IDLE_STREAMS)).close()

    def start(self):
        self.node.start()
        self.client.connect()
        for family in self.families.values():
            family.started()

    def hang_up(self):
        while self.idle:
            self.idle.pop().close()
        if self.client.channel:
            self.client.channel.close()

    def check_all(self):
        for family in self.families.values():
            family.check_all()

    def stop(self, kill=False):
        self.client.note("SIGKILL" if kill else "SIGTERM")
        assert self.node.alive(), "the server has died"
        if kill:
            self.node.kill()
        else:
            status = self.node.stop()
            assert status == 0, f"exit status {status} after SIGTERM"
        self.hang_up()
        assert not self.report(), "the log has a report"

    def report(self):
        with open(self.node.log_path, errors="replace") as file:
            log = file.read()
        found = REPORT.search(log)
        return log[found.start():][:6000] if found else ""

    def burst(self):
        families = list(self.families.values())
        family = self.random.choices(families, [f.share for f in families])[0]
        for _ in range(self.random.randint(1, BURST_MAX)):
            self.done += 1
            family.take_step()
            if self.random.randrange(RESTART_EVERY) == 0:
                self.stop(kill=self.random.random() < 0.5)
                self.start()
                self.check_all()

    def play(self, steps):
        try:
            self.start()
            while self.done < steps:
                self.burst()
            self.check_all()
            self.stop()
        except Exception as error:
            raise AssertionError(self.describe(error)) from error
        finally:
            self.hang_up()
            if self.node.process:
                self.node.kill()
            self.node.close()

    def describe(self, error):
        self.hang_up()
        status = self.node.stop()   # a dying server needs time to finish its report
        return "\n".join([
            f"SEQUENCE_SEEDS={self.seed} SEQUENCE_STEPS={self.done} fails:",
            shorten(str(error), 4000), "The last requests:", *self.client.last_requests(),
            f"The server's exit status: {status}", self.report() or self.node.log_tail()])
