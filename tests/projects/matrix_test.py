"""Tries each role of one project against every route of every protocol, on its own data and on
another project's, in an open and in a reviewed environment.

lib/routes.py has the requests, and lib/project_model.py says who may make them. The server must do
as the model says, change nothing when it refuses, and never show what the caller may not read.
can-i and who-can must agree with what happened. `pytest -s` prints the number of rows.
"""
import collections
import contextlib
import json
import os
import re
import unittest
import urllib.parse
from typing import Optional

import pytest

from lib import routes
from lib.node import confman_only
from lib.project_model import (A, ACTIONS, B, CONFIG_PLACES, FILTERED, REVIEWED, Action, Place,
                               callers_of, may, places_of)
from lib.project_world import World, marks_in, name_of
from lib.protocols import add_listeners
from lib.route_client import DENIED, SERVED, Answer, Client
from lib.route_setup import HIDDEN, RowSender
from lib.route_tables import declared_routes, routes_of
from lib.routes import Selection, label
from lib.seal import sealed_node

RULE_REFUSES = re.compile(
    "needs a review|a guard refuses|guard_|has 0 of 1 approvals|has no environment")
ENDS_THE_LOGIN = Selection(rest="LOGOUT.*", vault="TOKEN_REVOKE_SELF")
# Allowed callers get an error too: the rollout has ended, there is no database, an instance is
# down, or the flag is a boolean.
ENDS_IN_AN_ERROR = Selection(rest="ROLLOUT:POST ROTATION", consul="AGENT_HEALTH_.*",
                             flagd=".*/Resolve(String|Float|Int|Object)")
# Only sinks read this feed, and a sink has its own list of environments.
IGNORES_THE_KEY = Selection(rest="SINK_FEED")
LISTS_DRAFTS = Selection(rest="DRAFTS:GET", mcp="list_drafts")

# can-i's verb for each kind and verb of the model that it can be asked about.
CAN_I_VERBS = {
    **{(kind, verb): verb for kind in ("config", "flag")
       for verb in ("read", "propose", "approve", "publish", "write")},
    **{(kind, verb): verb for kind in ("raw", "key", "consul", "secret", "service", "lock")
       for verb in ("read", "write")},
    ("secret", "read"): "reveal", ("schema", "write"): "admin",
    ("project", "read"): "read", ("project", "manage"): "manage"}


def question(action: Action, place: Place) -> Optional[str]:
    """The query by which can-i and who-can ask about the action, if they can."""
    kind, verb = action.kind, CAN_I_VERBS.get((action.kind, action.verb))
    if not verb:
        return None
    query = dict(kind=kind, verb=verb, resource=name_of(kind, place))
    if kind == "raw":
        query.update(kind="key", resource=f"confman/config/{place.environment}/{query['resource']}")
    elif kind in ("config", "flag", "schema"):
        query.update(kind="flag" if kind == "flag" else "config", environment=place.environment)
    elif kind == "lock":
        query.update(environment=place.environment)
    elif kind == "secret":
        query.update(namespace=place.project)
    elif kind == "service":
        query.update(services=place.service_namespace)
    return urllib.parse.urlencode(query)


def is_error(answer: Answer) -> bool:
    return answer.status >= 400 or '"isError":true' in answer.text      # MCP answers with 200


def was_allowed(action: Action, place: Place, answer: Answer) -> bool:
    if action.row in FILTERED:
        return (action.kind, place) in marks_in(answer.text).values()
    return answer.verdict == SERVED and not (is_error(answer) and RULE_REFUSES.search(answer.text))


def may_know_name(one: routes.Row, caller: str, kind: str, place: Place) -> bool:
    """The audit log has all names of the project, and its history and drafts those of secrets."""
    if one.route == "AUDIT" or (one.route, kind) == ("TIMELINE", "secret"):
        return may(caller, "audit", "project", place)
    return kind == "secret" and one in LISTS_DRAFTS and may(caller, "read", "review", place)


def leaks(action: Action, caller: str, words: dict, answer: Answer) -> list[str]:
    """What the answer has that the caller may not read, and did not name in its request."""
    one = action.row
    named = words["t"] if callable(one.body) or re.search("{(t|k|plain)}", repr(one[:5])) else ""
    found = [mark for mark, (kind, place) in marks_in(answer.text).items()
             if mark not in named and not may(caller, "read", kind, place) and not (
                 mark.startswith("name-") and may_know_name(one, caller, kind, place)) and not (
                 # A project's record lists the names of its services.
                 re.fullmatch("name-.*-service", mark) and may(caller, "read", "project", place))]
    # The services outside the projects are in the namespace of the reviewed environment.
    if HIDDEN in answer.text and not (
            action.kind == "service" and may(caller, "read", "service", Place(B, REVIEWED))):
        found.append(HIDDEN)
    return found


@confman_only
@pytest.mark.check
class Matrix(RowSender, unittest.TestCase):
    def setUp(self) -> None:
        node = sealed_node(args=("--auth-token-ttl", "3600"))
        node.args += ["--audit-log", os.path.join(node.folder, "audit.log")]
        add_listeners(node)
        self.enterContext(node)
        self.client = self.enterContext(contextlib.closing(Client(node, {})))
        self.world = World(node, self.client)
        self.failures: dict[str, list[str]] = collections.defaultdict(list)
        self.counts: collections.Counter = collections.Counter()

    def expect(self, holds: object, action: Action, place: Place, text: str) -> None:
        if not holds:
            self.failures[label(action.row)].append("in %s/%s, %s" % (*place, text))

    def explain(self, query: str, caller: str) -> tuple[bool, bool]:
        """Whether the caller's can-i says yes, and whether root's who-can does."""
        answer = self.client.http(caller, "GET", "/v1/can-i?" + query).read()
        self.assertEqual(answer.status, 200, (query, answer.text))
        subjects = self.client.root("GET", "/v1/who-can?" + query)["subjects"]
        return json.loads(answer.text)["allowed"], any(
            subject["allowed"] for subject in subjects
            if subject["name"] == self.world.users[caller])

    def attempt(self, action: Action, place: Place, caller: str, words: dict, wanted: bool) -> None:
        one, query = action.row, question(action, place)
        said = query and self.explain(query, caller)
        answer = self.world.request(one, caller, words)
        # The headers alone do not tell what a list has left out.
        allowed = (wanted if one in FILTERED and one.method == "HEAD" else
                   was_allowed(action, place, answer))
        self.counts.update(rows=1, allowed=allowed, explained=bool(query))

        def expect(holds: object, text: str) -> None:
            who = caller + "-by-default" * words["omits"]
            self.expect(holds, action, place, "%s %s: %s" % (who, text, answer))
        expect(allowed == wanted, "is allowed" if allowed else "is refused")
        expect(answer.verdict in (SERVED, DENIED), "gets no verdict")
        if allowed and action.verb and action.kind != "review" and one not in ENDS_IN_AN_ERROR:
            expect(not is_error(answer), "gets an error")
        for found in leaks(action, caller, words, answer):
            expect(False, "sees " + found)
        expect(not said or said == (allowed, allowed), f"is told {said} by can-i and who-can")

    def try_action(self, action: Action, place: Place) -> None:
        one, app, callers = action.row, "app-" + place.environment, callers_of(action, place)
        allowed = [caller for caller in callers if (
            may(caller, action.verb, action.kind, place) if action.verb else "none" in one.may)]
        if one.route == "CERTIFICATE_ACME":     # No CA permits names to these keys.
            allowed = [caller for caller in allowed if not caller.startswith("app-")]
        words = self.world.prepare(action, place)
        before = self.revisions()
        for caller in callers:
            if caller not in allowed:
                if one in routes.LOCKS:     # If it is granted by mistake, the next must not wait.
                    words = self.world.prepare(action, place)
                self.attempt(action, place, caller, words, False)
        after = self.revisions()
        changed = self.changed_keys(before[0], after[0])
        self.expect(not changed and before[1] == after[1], action, place,
                    "a refusal changes %s" % (changed or "roles"))
        for caller in allowed:
            if caller != allowed[0] and routes.writes(one):
                words = self.world.prepare(action, place)
            self.attempt(action, place, caller, words, True)
        if app in allowed and action.kind in ("config", "flag", "service") and (
                one not in IGNORES_THE_KEY):
            words = dict(self.world.prepare(action, place), omits=True)
            self.attempt(action, place, app, words, True)
        if place.project == A and routes.writes(one):
            foreign = [key for key in self.changed_keys(after[0], self.revisions()[0]) if B in key]
            self.expect(not foreign, action, place, "a write changes %s" % foreign)
        if one in ENDS_THE_LOGIN:
            self.world.log_in()

    def test_every_role_against_every_route(self) -> None:
        self.assertEqual(routes_of(action.row for action in ACTIONS), declared_routes())
        # The writes come first, so that lists and histories have their traces to hide.
        for writes in (True, False):
            for place in CONFIG_PLACES:
                self.world.plant(place)
            for action in ACTIONS:
                for place in places_of(action) if routes.writes(action.row) == writes else ():
                    self.try_action(action, place)
        print("%(rows)d rows, %(allowed)d allowed, %(explained)d compared with can-i and who-can"
              % self.counts)
        if self.failures:
            self.fail("".join("\n%s: %d times, as %s" % (name, len(texts), "\n  ".join(texts[:30]))
                              for name, texts in self.failures.items()))
