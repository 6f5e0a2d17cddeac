"""Non-interference: one project's members and keys learn nothing about other projects.

Every name and text of two other projects has a marker. Our project's callers send every operation,
about their own objects and about the others'. No response, event or message may have the marker,
except for what generated.marker lists as shared. Root sends the same reads, and must get it.

The command line's tests are marked `soak`. To run all tests, give pytest -m "".
"""
import contextlib
import email
import email.policy
import os
import re
import threading
import unittest
import zlib
from typing import Any, Iterable, Iterator

import grpc
import pytest

from generated import aimed_rest, aimed_rows, aimed_verbs, coverage, described, marker, sight
from generated.company import Company, Project
from generated.templates import Request, Response, fill
from lib import known_faults, routes
from lib.databases import Postgres
from lib.http_client import b64
from lib.node import ROOT, confman_only, wait_until
from lib.route_client import SECONDS, GrpcCall

pytestmark = pytest.mark.check

# An owner may do all that other members may, and an application's key has rules of its own. Both
# send each example. Of the others, all send a REST operation's first one, and then they take turns.
WIDEST = ("prod", "owner")
NARROWER = ("public", "preview", "viewer", "auditor", "ci", "developer", "approver")
CALLERS = (*NARROWER, *WIDEST)
TARGETS = described.resolve(described.type_fields("TargetFields")["kind"])["enum"]
# These kinds of the timeline come from the audit log, and no target can get them.
NOT_SENT = {"authentication", "user", "role", "alarm", "quota", "member", "cluster"}
ENDS_A_LOGIN = re.compile("logOut|REVOKE_SELF|cli logout")


class ThreeProjects(unittest.TestCase):
    company: Company
    ours: Project
    partner: Project
    stranger: Project

    @classmethod
    def setUpClass(cls) -> None:
        cls.company = cls.enterClassContext(Company())
        cls.ours = Project(cls.company, "our")
        cls.ours.populate()
        cls.ours.register_services()
        cls.ours.subscribe()
        cls.before_the_others()
        cls.partner = Project(cls.company, marker.STEMS["partner"])
        cls.stranger = Project(cls.company, marker.STEMS["stranger"])
        for other in (cls.partner, cls.stranger):
            other.populate()
        cls.stranger.register_services()
        cls.stranger.words["friend"] = cls.ours.name
        cls.partner.share_with(cls.ours)
        cls.ours.share_with(cls.partner)
        for other in (cls.partner, cls.stranger):
            other.subscribe()

    @classmethod
    def before_the_others(cls) -> None:
        pass

    def setUp(self) -> None:
        self.seen = marker.Observations()
        self.channel = self.enterContext(grpc.insecure_channel(self.company.node.endpoint))

    def aims(self) -> list[dict[str, Any]]:
        """The words of the stranger, of the partner's private and its shared objects, and of our
        shared objects."""
        def shared(words: dict[str, Any]) -> dict[str, Any]:
            return {**words, **{kind: words["shared" + kind]
                                for kind in ("config", "secret", "segment", "draft_id")}}

        return [{**self.stranger.words, **words, "our_project": self.ours.name} for words in (
            self.stranger.words, self.partner.words, shared(self.partner.words),
            shared(self.ours.words))]

    def rest_calls(self, one: described.Described, varied: slice = slice(None),
                   **more: str) -> Iterator[tuple[str, Request]]:
        """The owner also sends the variants, for those of three aims that `varied` selects."""
        stranger, _, *sharing = aims = self.aims()
        for i, request in enumerate(distinct(
                request for aim in aims for request in aimed_rest.examples(one, aim, **more))):
            yield from ((who, request) for who in (turn(one.name, i) if i else CALLERS))
        for request in distinct(request for aim in [stranger, *sharing][varied]
                                for request in aimed_rest.variants(one, aim, **more)):
            yield "owner", request

    def row_calls(self, name: str, row: routes.Row) -> Iterator[tuple[str, Request]]:
        for i, request in enumerate(distinct(
                request for aim in self.aims() for request in aimed_rows.requests(name, row, aim))):
            yield from ((who, request) for who in turn(name, i))

    def judge(self) -> None:
        """Also fails unless root has got the marker from exactly the reads that should show it."""
        known_faults.judge("interference", self.seen.cases(), self.seen.leaks)
        wrong = [name for name, words in self.seen.seen_by_root.items()
                 if bool(words) != sight.shows_projects(name)]
        self.assertEqual(wrong, [], "root's view of these is not what generated.sight says")


def turn(name: str, number: int) -> tuple[str, ...]:
    return (NARROWER[(zlib.crc32(name.encode()) + number) % len(NARROWER)], *WIDEST)


def distinct(requests: Iterable[Request]) -> Iterator[Request]:
    return iter({repr(one): one for one in requests}.values())


class WithRotations(ThreeProjects):
    """The tests run in the order of their names, because the writes change our project."""

    @classmethod
    def setUpClass(cls) -> None:
        database = cls.enterClassContext(Postgres())
        super().setUpClass()
        cls.company.start_rotations(database, cls.ours, cls.stranger)
        cls.stranger.roll_out_to_the_client()

    def record(self, name: str, who: str, sent: object, response: Response) -> None:
        self.seen.add(name, who, sent, response)
        if ENDS_A_LOGIN.search(name) and not self.ours.tokens[who].startswith("cm"):
            self.ours.log_in(who)

    def tearDown(self) -> None:
        for who in CALLERS[1:]:     # A public key cannot ask.
            self.ours.must(who, "GET", "me")


@confman_only
class Requests(WithRotations):
    def send(self, name: str, who: str, request: Request) -> None:
        if request.listener == "grpc":
            with contextlib.closing(GrpcCall(self.channel, request.path, request.body,
                                             self.ours.tokens[who])) as call:
                response = Response(*call.read()[:2])
        else:
            response = self.ours.ask(who, request)
        self.record(name, who, request, response)

    def show_root(self, name: str, requests: Iterable[Request]) -> None:
        for request in requests:
            if not self.seen.seen_by_root[name]:
                self.send(name, "root", request)

    def rest(self, writes: bool) -> list[described.Described]:
        return sorted((one for name, one in described.rest().items()
                       if coverage.operations()[name].writes == writes and not one.is_stream),
                      key=lambda one: one.method == "DELETE")

    def test_1_rest_reads(self) -> None:
        for one in self.rest(writes=False):
            for who, request in self.rest_calls(one):
                self.send(one.name, who, request)
            self.show_root(one.name, (request for aim in self.aims()[:2]
                                      for make in (aimed_rest.examples, aimed_rest.variants)
                                      for request in make(one, aim)))
        self.judge()

    def send_rows(self, writes: bool) -> None:
        for (name, is_write, *_), row in aimed_rows.rows():
            if is_write == writes and row not in routes.STREAMS:
                for who, request in self.row_calls(name, row):
                    self.send(name, who, request)
                if not writes:
                    self.show_root(name, aimed_rows.requests(name, row, self.aims()[0]))

    def test_2_reads_of_other_protocols(self) -> None:
        self.send_rows(writes=False)
        self.judge()

    def test_3_rest_writes(self) -> None:
        """The variants are dry runs, or else leave our objects alone, so that these stay."""
        for one in self.rest(writes=True):
            if "dry_run" in one.query:
                for who, request in self.rest_calls(one, dry_run="true"):
                    self.send(one.name, who, request)
                if one.name in sight.PREVIEWS:
                    self.show_root(one.name,
                                   aimed_rest.examples(one, self.aims()[0], dry_run="true"))
        for one in self.rest(writes=True):
            for who, request in self.rest_calls(one, slice(0 if "dry_run" in one.query else 1)):
                self.send(one.name, who, request)
        self.judge()

    def test_4_writes_of_other_protocols(self) -> None:
        self.send_rows(writes=True)
        self.judge()


@confman_only
@pytest.mark.soak
class Verbs(WithRotations):
    def run_verbs(self, writes: bool) -> None:
        """A command can print only what the routes give it, so only the owner runs it."""
        command_line = aimed_verbs.CommandLine(self.ours)
        stranger, _, partner, ours = self.aims()
        for verb, template in aimed_verbs.samples():
            name = "cli " + verb.name
            if coverage.operations()[name].writes != writes:
                continue
            shown = partner if name == "cli project shares" else stranger
            has_an_aim = "environment" in verb.options or "{" in "".join(template)
            for who, aim in (*[("owner", stranger)] * has_an_aim, ("owner", ours),
                             *[("root", shown)] * (not writes and sight.shows_projects(name))):
                words = fill(template, aim)
                self.record(name, who, (aim["project"], words), command_line.run(
                    self.ours.tokens[who], words, project=aim["project"], environment="prod"))

    def test_1_reads(self) -> None:
        self.run_verbs(writes=False)
        self.judge()

    def test_2_writes(self) -> None:
        self.run_verbs(writes=True)
        self.judge()


class Stream:
    """What a caller has received so far. A thread reads until the source ends."""

    def __init__(self, name: str, who: str, sent: object, first: Response,
                 pieces: Iterable[str]) -> None:
        self.name, self.who, self.sent, self.response = name, who, sent, first
        self.reader = threading.Thread(target=self.read, args=(pieces,), daemon=True)
        self.reader.start()

    def read(self, pieces: Iterable[str]) -> None:
        for text in pieces:
            self.response = self.response._replace(text=self.response.text + text)


@confman_only
class StreamsAndMessages(ThreeProjects):
    @classmethod
    def before_the_others(cls) -> None:
        """Our project gets a target of each kind and root gets one, for all events."""
        events = ["default", *(kind for kind in cls.ours.must("root", "GET", "timeline")["kinds"]
                               if kind not in NOT_SENT)]
        mail = "smtp://127.0.0.1:%d?from=a@example.test&to=b@example.test" % cls.company.mail.port
        for kind in TARGETS:
            cls.ours.must("owner", "POST", "notifications?project={project}", dict(
                kind=kind, events=events, url=mail if kind == "email" else "{receiver}/" + kind))
        cls.ours.must("root", "POST", "notifications", dict(events=events, url="{receiver}/root"))

    def open(self, name: str, who: str, request: Request) -> Stream:
        token = self.ours.tokens[who]
        if request.listener == "grpc":
            call = GrpcCall(self.channel, request.path, request.body, token)
            self.addCleanup(call.close)
            # An election without a leader sends nothing.
            first = Response(200, "") if "Observe" in name else Response(*call.read()[:2])

            def messages() -> Iterator[str]:
                while answer := call.more():
                    yield answer.text
                    if answer.status != 200:
                        return
            return Stream(name, who, request, first, messages())
        connection = self.company.connect()
        connection.send(token, request)
        status = 200 if "observe" in name else connection.read_head()

        def pieces() -> Iterator[str]:
            with contextlib.suppress(ConnectionError):
                if not connection.head:
                    connection.read_head()
                yield from connection.pieces()
        return Stream(name, who, request, Response(status, ""), pieces())

    def open_streams(self) -> Iterator[Stream]:
        stranger = self.aims()[0]
        for name, one in described.rest().items():
            if one.is_stream:
                yield from (self.open(name, *call) for call in self.rest_calls(one))
                yield self.open(name, "root", aimed_rest.request(one, stranger))
        for (name, *_), row in aimed_rows.rows():
            if row in routes.STREAMS:
                yield from (self.open(name, *call) for call in self.row_calls(name, row))
                yield self.open(name, "root", next(aimed_rows.requests(name, row, stranger)))

    def start_verbs(self) -> Iterator[Stream]:
        command_line = aimed_verbs.CommandLine(self.ours)
        aim = self.aims()[0]
        for name, template in aimed_verbs.STREAMS.items():
            for who in (*WIDEST, "root"):
                words = fill(template, aim)
                process = command_line.start(self.ours.tokens[who], words, project=aim["project"],
                                             environment="prod")
                self.commands.enter_context(process)
                self.commands.callback(process.terminate)
                assert process.stdout
                yield Stream(name, who, (aim["project"], words), Response(0, ""), process.stdout)

    def messages(self) -> dict[str, str]:
        texts = {kind: " ".join(one.body.decode() for one in self.company.receiver.at("/" + kind))
                 for kind in (*TARGETS, "root")}
        mails: Any = (email.message_from_bytes(one.data, policy=email.policy.default)
                      for one in list(self.company.mail.mails))
        texts["email"] = " ".join("%s %s" % (mail.values(), mail.get_content()) for mail in mails)
        return texts

    def await_message(self, project: Project, key: str) -> bool:
        """Writes a config, and waits for a message at each target. Returns whether all name it."""
        before = self.messages()
        project.must("developer", "PUT", "config/{project}/%s?environment=prod" % key,
                     dict(value=str(len(str(before))), change_log="{reason}"))
        wait_until(lambda: all(text != before[kind] for kind, text in self.messages().items()),
                   SECONDS, "each target has got a message")
        return all(fill(key, project.words) in text[len(before[kind]):]
                   for kind, text in self.messages().items())

    def await_all_messages(self) -> None:
        """A target gets its events in order, so one about our last change follows all others. The
        message about a burst names only some events, so the partner then makes a single change."""
        next(n for n in range(100) if self.await_message(self.ours, "last-%d-" % n))
        next(n for n in range(100) if self.await_message(self.partner, "{sharedconfig}"))

    def test_streams_and_messages(self) -> None:
        self.commands = self.enterContext(contextlib.ExitStack())
        streams = [*self.open_streams(), *self.start_verbs()]
        for project in (self.stranger, self.partner, self.ours):
            project.change_everything()
        self.stranger.register_services()
        self.await_all_messages()
        for one in streams:
            if one.who == "root" and sight.shows_projects(one.name):
                wait_until(lambda: marker.words_in(one.response.text), SECONDS,
                           "root has got the marker from " + one.name)
        self.commands.close()
        self.company.node.stop()    # This ends the streams, after all that was sent.
        for one in streams:
            one.reader.join()
            self.seen.add(one.name, one.who, one.sent, one.response)
        texts = self.messages()
        self.assertTrue(marker.words_in(texts.pop("root")))
        for kind, text in texts.items():
            # A heading is cut off anywhere, and the lines below it repeat it whole.
            self.seen.add("a message by " + kind, "a target", "",
                          Response(200, re.sub(r"\w+(…|\\u2026|\.\.\.)", "", text)))
        self.judge()


@confman_only
class Coverage(unittest.TestCase):
    def test_each_operation_is_sent(self) -> None:
        covered = {*described.rest(), *(one.name for one, _ in aimed_rows.rows()),
                   *("cli " + verb.name for verb, _ in aimed_verbs.samples()), *aimed_verbs.STREAMS}
        coverage.require("non-interference", coverage.operations(), covered, aimed_verbs.NOT_RUN)

    def test_the_lists_name_operations(self) -> None:
        faults = {case.split(" shows ")[0] for case in known_faults.load("interference")}
        names = {*sight.WITHOUT_PROJECTS, *sight.OTHERS_WITH_PROJECTS, *faults}
        self.assertEqual(names - coverage.operations().keys() -
                         {"a message by " + kind for kind in TARGETS}, set())

    def test_the_manual_says_what_is_shared(self) -> None:
        for one in marker.SHARED:
            with open(os.path.join(ROOT, "docs", one.page), encoding="utf-8") as f:
                self.assertIn(one.quote, " ".join(f.read().split()))

    def test_the_marker_is_found_in_each_encoding(self) -> None:
        word = marker.STEMS["stranger"] + "config"
        for shift in range(3):
            encoded = b64("." * shift + word + "/a")
            for text in (word.upper(), encoded, encoded[:9] + "\\n" + encoded[9:]):
                self.assertEqual(marker.words_in('{"a": "%s"}' % text), {"stranger's config"})
