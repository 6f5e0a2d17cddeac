"""The base class of omitted_test.py, which applies its rules to the samples in one project."""
import base64
import contextlib
import itertools
import json
import re
import unittest
from typing import Any, Iterable, Iterator, Mapping

import grpc

from generated import aimed_verbs, wrong_values
from generated.company import Company, Project
from generated.single_writes import Write
from generated.stored_objects import Stored
from generated.templates import Request, Response
from lib import known_faults
from lib.grpc_client import pb
from lib.node import wait_until
from lib.route_client import SECONDS, GrpcCall

# These fields of a response differ between two objects that were given the same fields.
VOLATILE = re.compile(r"id|edit|revision|version|(created|updated|expires)_.*|reviews")
# The server writes these by itself, at a time of its choice.
BACKGROUND = re.compile(r"confman/(rollout|notified|problem|timeline|health|database|pki/seen|"
                        r"fence|outcome|services/|probes|secret/.*rotated)")
Words = dict[str, Any]


def stable(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: stable(item) for name, item in value.items() if not VOLATILE.fullmatch(name)}
    return [stable(item) for item in value] if isinstance(value, list) else value


class OneProject(unittest.TestCase):
    company: Company
    project: Project
    numbers = itertools.count(1000)

    @classmethod
    def setUpClass(cls) -> None:
        cls.company = cls.enterClassContext(Company())
        cls.project = Project(cls.company, "our")

    def setUp(self) -> None:
        self.command_line = aimed_verbs.CommandLine(self.project)
        self.channel = self.enterContext(grpc.insecure_channel(self.company.node.endpoint))
        self.tried: set[str] = set()
        self.failures: dict[str, str] = {}

    def expect(self, case: str, holds: bool, seen: str) -> None:
        self.tried.add(case)
        if not holds:
            self.failures.setdefault(case, seen)

    def judge(self) -> None:
        known_faults.judge("omitted", self.tried, self.failures)

    def send(self, who: str, template: Request, words: Words) -> Response:
        """The body of a request for the listener "cli" is a command. For "grpc", it is a message or
        its fields, and the headers are further arguments of GrpcCall."""
        request, token = template.filled(words), self.project.tokens[who]
        if request.listener == "cli":
            return self.command_line.run(token, request.body, project=self.project.name,
                                         environment="prod")
        if request.listener != "grpc":
            return self.project.ask(who, request)
        body = request.body if isinstance(request.body, bytes) else message(request)
        with contextlib.closing(GrpcCall(self.channel, request.path, body, token,
                                         **request.headers)) as call:
            return Response(*call.read()[:2])

    def must(self, who: str, template: Request, words: Words) -> None:
        """An ID in the response becomes the word {id}."""
        response = self.send(who, template, words)
        assert response.is_success, f"{template.filled(words)} got {response}"
        if response.text.startswith("{"):
            words.update(("id", response.json[name]) for name in ("id", "serial")
                         if name in response.json)

    def new_words(self, first: Iterable[Request]) -> Words:
        number = next(self.numbers)
        words = dict(self.project.words, x="x%dx" % number, n=number)
        for request in first:
            self.must("root", request, words)
        return words

    # Omitted fields

    def create(self, stored: Stored, fields: Mapping[str, Any]) -> Words:
        words = self.new_words(stored.first)
        self.must(stored.who, (stored.create or stored.update)(dict(fields)), words)
        return words

    def read(self, stored: Stored, words: Words) -> Any:
        response = self.send("root", Request("GET", stored.read), words)
        assert response.is_success, (stored.read, response)
        return stable(stored.pick(json.loads(response.text.replace(words["x"], "{x}"))))

    def check_field(self, stored: Stored, field: str, usual: Any) -> bool:
        """`usual` is what the first samples create. Returns whether an update was accepted."""
        firsts = {name: samples[0] for name, samples in stored.samples.items()}
        without = {name: value for name, value in firsts.items() if name != field}
        second = {field: value for value in stored.samples[field][1:]}
        words = self.create(stored, {**without, **second})
        state = self.read(stored, words)
        assert state != usual or second == {field: firsts[field]}, \
            f"{stored.read} does not show {field}: {state}"
        case = stored.operation + f" ({stored.title})" * bool(stored.title)
        is_accepted = False

        def update(fields: dict[str, Any], expected: Any, fault: str) -> Any:
            """A refusal must leave the object as it is."""
            nonlocal is_accepted
            for request in stored.before:
                self.must("root", request, words)
            response = self.send(stored.who, stored.update(fields), words)
            is_accepted |= response.is_success
            after = self.read(stored, words)
            expected = expected if response.is_success else state
            self.expect(f"{case} {fault} {field}", after == expected,
                        f"{stored.update(fields)} gave {after}, and not {expected}")
            return after

        if second:
            state = update(without, state, "loses")
        if stored.carries:
            state = update(firsts, usual, "does not set")
        else:
            words, state = self.create(stored, firsts), usual
        update(without, state, "loses")
        return is_accepted

    def check_fields(self, samples: Iterable[Stored]) -> None:
        for stored in samples:
            usual = self.read(stored, self.create(
                stored, {name: values[0] for name, values in stored.samples.items()}))
            accepted = [self.check_field(stored, field, usual) for field in stored.samples]
            assert any(accepted), f"every update by {stored.operation} {stored.title} was refused"
        self.judge()

    # Stale versions and repeated requests

    def show(self, write: Write, words: Words) -> Any:
        assert write.shown
        response = self.send("root", Request("GET", write.shown[0]), words)
        return response.json if response.is_success else None

    def revisions(self) -> tuple[int, str]:
        status = self.project.must("root", "POST", "/v3/auth/status", {})
        return int(status["header"]["revision"]), status["authRevision"]

    def changed_keys(self, after: int, until: int) -> Iterator[str]:
        if after == until:
            return
        with contextlib.closing(self.company.connect()) as watch:
            watch.send(self.company.token, Request("POST", "/v3/watch", dict(
                create_request=dict(key="AA==", range_end="AA==", start_revision=after + 1))))
            watch.read_head()
            for line in (line for piece in watch.pieces() for line in piece.splitlines()):
                for event in json.loads(line)["result"].get("events", []):
                    yield base64.b64decode(event["kv"]["key"]).decode("latin-1")
                    after = int(event["kv"]["mod_revision"])
                if after >= until:
                    return

    def effect(self, write: Write, request: Request, words: Words) -> tuple[Response, Any]:
        """The response, and what has changed."""
        if write.shown:
            old, response, new = (self.show(write, words), self.send(write.who, request, words),
                                  self.show(write, words))
            old, new = (found and write.shown[1](found) for found in (old, new))
            return response, old != new and (old, new)
        before, response, after = (self.revisions(), self.send(write.who, request, words),
                                   self.revisions())
        keys = [key for key in self.changed_keys(before[0], after[0]) if not BACKGROUND.match(key)]
        return response, keys + ["users or roles"] * (before[1] != after[1])

    def expect_refusal(self, case: str, write: Write, request: Request, words: Words) -> Response:
        response, changes = self.effect(write, request, words)
        self.expect(case, not response.is_success and not changes,
                    f"{write.who} sent {request}, got {response}, and changed {changes}")
        return response

    def reset(self, write: Write, words: Words) -> None:
        """A step may fail, for example if it removes what is not there. The callers make sure that
        the request has an effect."""
        for request in write.reset:
            self.send("root", request, dict(words, n=next(self.numbers)))

    def prepare(self, write: Write) -> Words:
        """Writes the object twice, so that its version 1 is stale."""
        words = self.new_words(write.first)
        if write.shown:
            wait_until(lambda: write.is_ready(self.show(write, words)), SECONDS, write.shown[0])
        self.reset(write, words)
        self.reset(write, words)
        return words

    def check_stale(self, name: str, write: Write) -> None:
        words = self.prepare(write)
        for place, request in wrong_values.stale(name, write.request):
            if place != write.moot and self.expect_refusal(f"{name} accepts a stale {place}", write,
                                                           request, words).is_success:
                words = self.prepare(write)
        old = self.send("root", write.request._replace(method="GET", body=None), words) \
            if write.request.method == "PUT" else None
        response, changes = self.effect(write, write.request, words)
        assert response.is_success and changes, f"{name} has no effect: {response}"
        if old and old.is_success and old.text.startswith("{") and "version" in old.json:
            response = self.project.ask(write.who, write.request.filled(words)._replace(
                body=old.json))
            self.expect(f"{name} accepts a stale response written back", not response.is_success,
                        f"{old} got {response}")

    def check_repeated(self, name: str, write: Write) -> None:
        """Somebody else resets the object before the request arrives again."""
        words = self.prepare(write)
        request = write.request._replace(headers={"Idempotency-Key": "key-{x}"})
        response, changes = self.effect(write, request, words)
        assert response.is_success and changes, f"{name} has no effect: {response}"
        self.reset(write, words)
        response, changes = self.effect(write, request, words)
        self.expect(f"{name} has a second effect", not changes,
                    f"{request} got {response}, and changed {changes}")

    def check_writes(self, writes: Mapping[str, Write]) -> None:
        for name, write in writes.items():
            self.check_stale("rest " + name.split()[0], write)
            self.check_repeated("rest " + name.split()[0], write)
        self.judge()


def message(request: Request) -> bytes:
    """Fills the request of confman's gRPC method with those of the fields that it has."""
    service, method = request.path.split(".")[-1].split("/")
    kind = pb.DESCRIPTOR.services_by_name[service].methods_by_name[method].input_type
    return getattr(pb, kind.name)(**{
        name: value.encode() if name == "value" else value for name, value in request.body.items()
        if name in kind.fields_by_name}).SerializeToString()
