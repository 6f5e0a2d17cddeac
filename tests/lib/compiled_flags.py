"""A subscriber of the topic `flags`, which evaluates with the Python SDK's evaluator."""
import contextlib
import importlib
import json
import os
import socket
import sys

from lib.events import Events
from lib.node import ROOT

sys.path.append(os.path.join(ROOT, "sdk/python/src"))
rules = importlib.import_module("confman._rules")
REMOTE = "remote"


class FlagSubscriber:
    """Server-sent events, and the flags that they add up to."""

    def __init__(self, node, environment=None, token=None, query="", **headers):
        if token:
            headers["Authorization"] = "Bearer " + token
        if environment:
            query += "&environment=" + environment
        self.events = Events(node.port, "/v1/subscribe?topic=flags" + query, headers)
        self.welcome = self.next("welcome")
        self.flags, self.shared, self.messages = {}, {}, []
        self.evaluator = rules.FlagSet([])

    def __enter__(self):
        return self

    def __exit__(self, *failure):
        with contextlib.suppress(OSError):  # The server may have closed it.
            self.events.socket.shutdown(socket.SHUT_RDWR)
        self.events.close()

    def next(self, kind):
        event = self.events.next()
        while event.get("event") in (None, "progress", "subscribed"):
            event = self.events.next()
        assert event["event"] == kind, event
        return json.loads(event["data"])

    def update(self):
        """Applies the next series of messages, and returns the names of its flags."""
        self.messages = [self.next("flags")]
        while self.messages[-1]["more"]:
            self.messages.append(self.next("flags"))
        if self.messages[0]["full"]:
            self.flags, self.shared = {}, self.messages[0]["shared"]
        sent = [flag for message in self.messages for flag in message["flags"]]
        self.flags.update((flag["name"], flag) for flag in sent)
        self.flags = {name: flag for name, flag in self.flags.items() if not flag.get("deleted")}
        self.digest = self.messages[-1]["digest"]
        self.evaluator = rules.FlagSet(self.flags.values(), self.shared)
        return [flag["name"] for flag in sent]

    def evaluate(self, name, context):
        """Returns the result, or REMOTE if an SDK would ask the server."""
        try:
            return self.evaluator.evaluate(name, context)
        except rules.GiveUp:
            return REMOTE

    def value(self, name, **context):
        result = self.evaluate(name, context)
        return result if result is REMOTE else result.get("value")


def served(rest, environment, name, context):
    """Returns OFREP's result in the form of a compiled flag's."""
    result = rest.expect((200, 400), "POST",
                         f"/ofrep/v1/evaluate/flags/{name}?environment={environment}",
                         dict(context=context)).json
    del result["key"]
    return result
