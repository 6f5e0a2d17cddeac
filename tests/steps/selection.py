"""A plugin of pytest: which tests stay with one worker, which are in a share, and a deadline."""
import os
import time
import unittest
import zlib

import pytest

from steps.table import SHARES


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--share", type=int, choices=SHARES, help="run this quarter of the tests")


def shares_a_fixture(item: pytest.Function) -> bool:
    if item.cls and issubclass(item.cls, unittest.TestCase) and any(
            "setUpClass" in vars(cls) for cls in item.cls.__mro__ if cls is not unittest.TestCase):
        return True
    # pytest gives every TestCase a fixture that calls setUpClass, and conftest.py gives it another.
    return any(definitions[-1].scope in ("class", "module") and name != "restore_environment"
               and not name.startswith("_unittest_setUpClass")
               for name, definitions in item._fixtureinfo.name2fixturedefs.items())


def group_of(item: pytest.Item) -> str:
    """Tests of one group run in their order, in one process."""
    if isinstance(item, pytest.Function) and shares_a_fixture(item):
        return item.nodeid.partition("[")[0].rpartition("::")[0]
    return item.nodeid


def share_of(item: pytest.Item) -> int:
    return SHARES[zlib.crc32(group_of(item).encode()) % len(SHARES)]


@pytest.hookimpl(tryfirst=True)     # before xdist reads the marks
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if share := config.getoption("share"):
        items[:] = [item for item in items if share_of(item) == share]
    if "CONFMAN_DEADLINE" in os.environ:    # Each commit leaves other tests for the end.
        items.sort(key=lambda item: zlib.crc32(
            (os.environ.get("seed", "") + group_of(item)).encode()))
    for item in items:
        if (group := group_of(item)) != item.nodeid:
            item.add_marker(pytest.mark.xdist_group("%08x" % zlib.crc32(group.encode())))


@pytest.hookimpl(tryfirst=True)     # before any fixture starts a server
def pytest_runtest_setup() -> None:
    if time.time() > float(os.environ.get("CONFMAN_DEADLINE", "inf")):
        pytest.skip("the rotation's time is over")
