"""Counts the evaluations that no server has seen, and reports them."""
import collections
import contextlib
import itertools
import threading
from urllib.parse import quote, urlencode

from ._errors import ConfmanError
from ._subscription import Session

_NAMES_PER_REPORT = 5000


class Usage:
    def __init__(self, session: Session) -> None:
        self._session = session
        # next() of a counter is atomic, so an evaluation needs no lock.
        self.counters = collections.defaultdict[str, "itertools.count[int]"](itertools.count)
        self._settled = collections.Counter[str]()      # what is reported, or was used for reading
        self._lock = threading.Lock()

    def report(self) -> None:
        """What cannot be sent is part of the next report."""
        query = urlencode(self._session.selection, quote_via=quote)
        path = "/v1/flag-usage" + (query and "?" + query)
        with self._lock, contextlib.suppress(ConfmanError):
            counts = []
            for name, counter in self.counters.copy().items():
                if count := next(counter) - self._settled[name]:
                    counts.append((name, count))
                self._settled[name] += 1
            for start in range(0, len(counts), _NAMES_PER_REPORT):
                part = dict(counts[start:start + _NAMES_PER_REPORT])
                self._session.transport.request("POST", path, {"counts": part},
                                                repeatable=False).check()
                self._settled.update(part)
