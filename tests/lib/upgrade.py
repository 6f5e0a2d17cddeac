"""Data that today's rules would not accept, or that a migration has yet to see.

Release 0.5 at cluster version 32 stores what 0.4 did: for example, it does not validate writes
through etcd's API. Its binary is built from the history, so these tests have the marker `check`.

    with started_old(Node()) as node:
        node.etcd.put("confman/flag/default/broken", "{")
        upgrade(node)
"""
import contextlib
import os
import unittest
from collections.abc import Iterator
from typing import TypeVar
from unittest import mock

from lib.node import Node, wait_until
from lib.release import RELEASES, NoHistory

Server = TypeVar("Server", bound=Node)


def binary_of_0_5() -> str:
    try:
        return str(RELEASES["0.5"].binary())
    except NoHistory as error:
        raise unittest.SkipTest(str(error)) from None


@contextlib.contextmanager
def at_version_32() -> Iterator[None]:
    """Servers that start in this context run release 0.5, and hold cluster version 32."""
    with mock.patch.dict(os.environ, CONFMAN_BIN=binary_of_0_5(), CONFMAN_HOLD_LEVEL="32"):
        yield


@contextlib.contextmanager
def started_old(node: Server) -> Iterator[Server]:
    with contextlib.ExitStack() as stack:
        with at_version_32():
            stack.enter_context(node)
        yield node


def upgrade(node: Node) -> None:
    """Restarts a server with today's binary, and waits for the migrations."""
    node.stop()
    node.start()
    wait_until(lambda: node.rest.get("cluster")["migrated"], 60, "the data is migrated")
