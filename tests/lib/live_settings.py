"""For tests that a stored setting takes effect on a running server."""
import functools
import unittest
from collections.abc import Callable
from typing import Any

from lib.http_client import RestClient
from lib.node import Node, wait_until

SECONDS = 60
COVERED: set[str] = set()


def store(root: RestClient, **values: Any) -> None:
    """Stores settings, whose names have _ for -. None removes one."""
    body = dict(settings={name.replace("_", "-"): None if value is None else str(value)
                          for name, value in values.items()})

    def is_applied() -> bool:
        answer = root.expect((200, 503, 504), "POST", "settings", body)
        return answer.status == 200 and answer.json["applied"]
    wait_until(is_applied, SECONDS, "all members have the settings")


def follows(*names: str) -> Callable[[Any], Any]:
    """Marks the test that shows the effect of these settings. It must store each of them."""
    COVERED.update(names)

    def decorate(test: Any) -> Any:
        @functools.wraps(test)
        def run(self: "LiveCase") -> None:
            test(self)
            self.assertLessEqual(set(names), {name.replace("_", "-") for name in self.stored})
        return run
    return decorate


class LiveCase(unittest.TestCase):
    """The tests of a class share a server, and leave it without stored settings."""
    node: Node
    root: RestClient

    def setUp(self) -> None:
        self.stored: dict[str, Any] = {}

    def tearDown(self) -> None:
        left = [name for name, value in self.stored.items() if value is not None]
        if left:
            store(self.root, **dict.fromkeys(left))

    def change(self, **values: Any) -> None:
        store(self.root, **values)
        self.stored.update(values)

    def refuses(self, words: str, **values: str) -> None:
        settings = {name.replace("_", "-"): value for name, value in values.items()}
        answer = self.root.ask("POST", "settings", dict(settings=settings))
        self.assertIn(answer.status, (400, 409, 422), answer)
        self.assertIn(words, answer.text)

    def until(self, what: str, condition: Callable[[], Any]) -> Any:
        return wait_until(condition, SECONDS, what)
