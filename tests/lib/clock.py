"""Moves a server's wall clock with libfaketime."""
import contextlib
import glob
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock


@contextlib.contextmanager
def fake_clock(folder: Path) -> Iterator[Callable[[int], None]]:
    """Yields a function that moves the clock by a number of days, for all processes that
    start inside the `with` block. The clock's file is kept in `folder`."""
    library, = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")

    def set_clock(days: int) -> None:
        (folder / "new").write_text("%+dd" % days)
        (folder / "new").rename(folder / "clock")

    set_clock(0)
    with mock.patch.dict(
            os.environ, LD_PRELOAD=library, FAKETIME_DONT_FAKE_MONOTONIC="1",
            FAKETIME_NO_CACHE="1", FAKETIME_TIMESTAMP_FILE=str(folder / "clock"),
            ASAN_OPTIONS="verify_asan_link_order=0:" + os.getenv("ASAN_OPTIONS", "")):
        yield set_clock
