"""A write changes only what it names, once, and only if its conditions hold.

Omitted:    An update without a field keeps it, and an update with it sets it.
Stale:      A write with an old version, in a header, the query or the body, is refused.
Repeated:   A write that is sent again with its Idempotency-Key has no second effect.
Unknown:    A request that names an environment that does not exist is refused.

The fields, parameters and options come from the API's description and the table of verbs. A new
one fails the last class here until it has a sample, or an excuse in generated.omitted_excuses.

The tests of the verbs' options and of databases are marked `soak`. To run all, give pytest -m "".
"""
import collections
import contextlib
import functools
import pathlib
import re
import unittest

import pytest

from generated import (coverage, described, omitted_excuses, single_writes, stored_objects,
                       wrong_values)
from generated.one_project import OneProject
from generated.single_writes import Write
from generated.templates import Request, Response
from lib import known_faults, routes
from lib.databases import ADMIN, ADMIN_PASSWORD, Postgres
from lib.issuer import Issuer
from lib.node import confman_only
from lib.pki import Openssl
from lib.verbs import verbs

pytestmark = pytest.mark.check

NO_ENVIRONMENT = re.compile("pord|nvironment|no such (flag|segment|secret|grant)|no config")


@confman_only
class Fields(OneProject):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        issuer = Issuer()
        cls.addClassCleanup(issuer.close)
        openssl = Openssl(cls.company.node.folder)
        authority = openssl.root("issuer")[0]
        cls.project.words.update(
            issuer=issuer.url, keys_url=issuer.url + "/keys", jwks=routes.ISSUER[2]["keys"],
            ca_pem=authority, ca_file=openssl.file(authority))

    def test_rest(self) -> None:
        self.check_fields(stored_objects.REST)

    @pytest.mark.soak
    def test_command_line(self) -> None:
        self.check_fields(stored_objects.COMMANDS)

    def test_what_a_new_value_keeps(self) -> None:
        self.check_fields(stored_objects.VALUES)


@confman_only
class Conditions(OneProject):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.project.populate()
        cls.project.change_everything()

    def test_1_stale_by_grpc_and_the_command_line(self) -> None:
        for name, place, request in wrong_values.stale_elsewhere():
            response = self.expect_refusal(f"{name} accepts a stale {place}",
                                           Write("approver", request), request, self.project.words)
            assert response.is_success or re.search("version|revision", response.text), \
                f"{name} is refused for another reason: {response}"
        self.judge()

    def test_2_stale_and_repeated_by_rest(self) -> None:
        self.check_writes(single_writes.WRITES)


@confman_only
class UnknownEnvironments(OneProject):
    def is_refused(self, who: str, name: str, request: Request) -> tuple[bool, Response]:
        """A subscription and a tool report an error in a successful response."""
        words = dict(self.project.words, n=next(self.numbers))
        if name in described.rest() and described.rest()[name].is_stream:
            with contextlib.closing(self.company.connect()) as stream:
                stream.send(self.project.tokens[who], request.filled(words))
                status, pieces = stream.read_head(), stream.pieces()
                text = next(pieces)
                while name == "rest subscribe" and status == 200 and text.count("event: ") < 2:
                    text += next(pieces)
            response = Response(status, text)
        else:
            response = self.send(who, request, words)
        is_error = re.search('event: (error|denied)|"isError":true', response.text)
        return bool(is_error) or not response.is_success, response

    def test_all(self) -> None:
        """A project's roles have no permission in such an environment, so root asks too."""
        self.project.populate()
        self.project.register_services()
        self.project.must("root", "POST", "mesh/init", {})
        self.project.words["friend"] = self.project.name
        excused = set().union(*omitted_excuses.NEW_ENVIRONMENTS.values())
        for name, place, request in wrong_values.unknown(self.project.words):
            if (name, place) in excused:
                excused.remove((name, place))
                continue
            for who in ("owner", "root"):
                is_refused, response = self.is_refused(who, name, request)
                self.expect(f"{name} accepts an unknown environment in {place}", is_refused,
                            f"{who} sent {request} and got {response}")
                says_why = NO_ENVIRONMENT.search(response.text)
                if not is_refused or (says_why and request.listener == "cli"):
                    break
            assert says_why or not is_refused, f"{name} is refused for another reason: {response}"
        self.assertEqual(excused, set(), "these excuses are for places that do not exist")
        self.judge()


@confman_only
@pytest.mark.soak
class Databases(OneProject):
    @classmethod
    def setUpClass(cls) -> None:
        database = cls.enterClassContext(Postgres())
        super().setUpClass()
        for suffix in "23":
            database.sql(f"CREATE ROLE {ADMIN}{suffix} LOGIN CREATEROLE PASSWORD %s",
                         ADMIN_PASSWORD)
        cls.company.start_rotations(database, cls.project)
        cls.company.root.put("databases/own", dict(url=database.url, user=ADMIN + "3",
                                                   password=ADMIN_PASSWORD))
        password_file = pathlib.Path(cls.company.node.folder, "admin-password")
        password_file.write_text(ADMIN_PASSWORD)
        cls.project.words.update(database=database.url, password_file=str(password_file))

    def test_fields(self) -> None:
        self.check_fields(stored_objects.WITH_A_DATABASE)

    def test_stale_and_repeated(self) -> None:
        self.check_writes(single_writes.WITH_A_DATABASE)


VERBS = functools.cache(verbs)


def optional_fields(name: str) -> set[str]:
    """Those of an operation's body and of its list of changes, or the options of a verb."""
    if name.startswith("cli "):
        return set(VERBS()[name[4:]].options)
    if name not in described.rest():
        return {"any"}
    objects = list(described.choices(described.rest()[name].body.get("schema", {})))
    objects += [one for body in objects if "changes" in body.get("properties", ())
                for one in described.choices(body["properties"]["changes"]["items"])]
    return {field for one in objects for field in one.get("properties", ())
            if field not in one.get("required", ())}


@confman_only
class Coverage(unittest.TestCase):
    samples = (*stored_objects.REST, *stored_objects.COMMANDS, *stored_objects.VALUES,
               *stored_objects.WITH_A_DATABASE)

    def test_each_update_has_samples(self) -> None:
        due = [name for name in coverage.writes()
               if optional_fields(name) - omitted_excuses.OF_THE_REQUEST]
        coverage.require("omitted fields", due, (one.operation for one in self.samples),
                         omitted_excuses.NO_UPDATE)

    def test_each_field_has_a_sample(self) -> None:
        sampled: dict[str, set[str]] = collections.defaultdict(set)
        for one in self.samples:
            sampled[one.operation] |= {*one.samples, *re.findall(r"--([\w-]+)", str(one.samples))}
        lacking = {(name, field) for name, fields in sampled.items() if not name.startswith("grpc")
                   for field in optional_fields(name) - fields - omitted_excuses.OF_THE_REQUEST}
        excused = {(name, field) for group in omitted_excuses.FIELDS.values()
                   for name, fields in group.items() for field in fields.split()}
        print(f"{sum(map(len, sampled.values()))} fields have samples, {len(excused)} are excused")
        self.assertEqual(sorted(lacking - excused), [], "these fields have no sample")
        self.assertEqual(sorted(excused - lacking), [], "these excuses are not needed")

    def test_each_write_is_tried_stale_and_repeated(self) -> None:
        covered = {"rest " + name.split()[0]
                   for name in (*single_writes.WRITES, *single_writes.WITH_A_DATABASE)}
        covered |= {name for name, *_ in wrong_values.stale_elsewhere()}
        due = {name for name in coverage.writes()
               if not name.startswith("cli ") or {"version", "revision"} & optional_fields(name)}
        coverage.require("stale and repeated", due, covered, omitted_excuses.UNCONDITIONAL)

    def test_each_known_fault_names_an_operation(self) -> None:
        for case in known_faults.load("omitted"):
            self.assertIn(re.split(r" (?:\(|loses|does not|accepts|has a)", case)[0],
                          coverage.operations())

    def test_each_environment_is_mistyped(self) -> None:
        """REST's and gRPC's come from their descriptions, and so cannot be missed."""
        words = collections.defaultdict(lambda: "a", serial="01", draft_id=1, n=1, project="a")
        covered = {name for name, *_ in wrong_values.unknown(words)}
        due = covered | {"cli " + name for name, verb in verbs().items()
                         if any(map(wrong_values.ENVIRONMENT.search, verb.options))}
        coverage.require("unknown environments", due, covered, {
            reason: due.intersection(names) for reason, names in omitted_excuses.NO_TYPO.items()})
