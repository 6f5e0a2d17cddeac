"""A pytest plugin that appends each outcome to the file COMPAT_OUTCOMES, as a line of JSON."""
import json
import os

# The tests' own servers and workers must not inherit it.
PATH = os.environ.pop("COMPAT_OUTCOMES", None)


def pytest_runtest_logreport(report):
    if PATH and (report.failed or report.skipped or getattr(report, "when", "") == "call"):
        with open(PATH, "a", encoding="utf-8") as f:
            print(json.dumps({"test": report.nodeid, "outcome": report.outcome,
                              "seconds": round(getattr(report, "duration", 0), 2),
                              "text": report.longreprtext if report.failed else ""}), file=f)


def pytest_collectreport(report):
    if report.failed:
        pytest_runtest_logreport(report)
