"""Set-up that all Python tests share, and the line of totals that ends a run."""
import os
from unittest import mock

import pytest

TESTS = os.path.dirname(os.path.abspath(__file__))

# Scripts that a test starts import tests/lib too.
os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [TESTS, os.environ.get("PYTHONPATH")]))
os.environ.setdefault("CONFMAN_SPARSE_LOG", "1")
os.environ.setdefault("CONFMAN_BCRYPT_COST", "4")
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")


@pytest.fixture(autouse=True, scope="class")
def restore_environment():
    """Keeps variables that one test class sets from reaching the servers of the next."""
    with mock.patch.dict(os.environ):
        yield


def pytest_unconfigure(config):
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if reporter is None or hasattr(config, "workerinput"):
        return

    def count(*outcomes):
        return sum(len(reporter.stats.get(outcome, ())) for outcome in outcomes)

    reporter.write_line("%d passed, %d failed, %d skipped" % (
        count("passed", "xfailed"), count("failed", "error", "xpassed"), count("skipped")))
