"""A search of the audit log covers all kept files, or says what it could not search."""
import datetime
import json
import os
import pathlib
from collections.abc import Iterator

import pytest

from lib.live_settings import store
from lib.node import Node, target, wait_until

pytestmark = pytest.mark.skipif(target() != "confman", reason="only confman has an audit log")
PER_FILE = 1500
START = datetime.datetime(2020, 1, 1)


def record(n: int) -> str:
    time = (START + datetime.timedelta(seconds=n)).isoformat(timespec="milliseconds") + "Z"
    return json.dumps({"time": time, "object": f"old/{n}", "summary": "x" * 500}) + "\n"


@pytest.fixture
def node(tmp_path: pathlib.Path) -> Iterator[Node]:
    """It keeps three rotated files, and has them."""
    for i in range(3):
        (tmp_path / f"audit.{3 - i}").write_text(
            "".join(map(record, range(i * PER_FILE, (i + 1) * PER_FILE))))
    with Node(args=["--audit-log", str(tmp_path / "audit"), "--audit-log-files", "3"]) as server:
        yield server


def found(node: Node, status: int, *words: str) -> tuple[list[int], str]:
    done = node.cli.expect(status, "audit", *words)
    return [int(json.loads(line)["object"][4:]) for line in done.stdout.splitlines()], done.stderr


def test_the_command_reads_all_pages(node: Node) -> None:
    newest_first = list(range(3 * PER_FILE))[::-1]
    assert found(node, 0, "old/") == (newest_first, "")
    assert found(node, 0, "old/0") == ([0], "")
    numbers, warning = found(node, 0, "old/", "--limit", "1001")
    assert numbers == newest_first[:1001] and "stopped early" in warning
    assert "x-confman-next-until" in node.rest.ask("GET", "audit?format=lines").headers


def test_a_time_before_the_kept_files_is_named(node: Node, tmp_path: pathlib.Path) -> None:
    before = "2019-01-01T00:00:00Z"
    for option, numbers in ("--since", [0]), ("--until", []):
        result = found(node, 3, "old/0", option, before)
        assert result[0] == numbers and "kept files begin at 2020-01-01T00:00:00" in result[1]
    assert "begin at" in node.rest.expect(503, "GET", "audit?prefix=no&since=" + before).text
    assert found(node, 0, "old/0", "--since", "2020-01-01T00:00:01Z") == ([], "")
    (tmp_path / "audit.3").unlink()     # No rotation has deleted a file yet.
    assert found(node, 0, "old/0", "--since", before) == ([], "")


def test_a_file_that_cannot_be_searched_is_named(node: Node, tmp_path: pathlib.Path) -> None:
    def gap() -> str:
        numbers, error = found(node, 3, "old/0")
        assert numbers == [0]
        return error
    middle = tmp_path / "audit.2"
    for size in 1000000, 100:
        middle.write_text("x" * size)
        assert "audit.2 is damaged" in gap()
    middle.rename(tmp_path / "audit.2.gz")
    assert "audit.2.gz is compressed" in gap()
    (tmp_path / "audit.2.gz").unlink()
    assert "followed audit.3 is missing" in gap()
    middle.mkdir()
    assert "audit.2 cannot be read" in gap()
    middle.rmdir()
    middle.touch()
    (tmp_path / "audit.4").write_text(record(-1))     # More files were kept in the past.
    assert found(node, 0, "old/-") == ([-1], "")


def test_a_lowered_number_of_files_leaves_no_hole(node: Node, tmp_path: pathlib.Path) -> None:
    def has_shrunk() -> bool:
        node.rest.put("keys/" + "k" * 100, b"")
        node.rest.get("audit?limit=1")      # A search waits for the log's writes.
        return not (tmp_path / "audit.3").exists()
    store(node.rest, audit_log_files=1, audit_log_bytes=4096)
    wait_until(has_shrunk, 60, "a rotation deletes the oldest files")
    numbers, error = found(node, 3, "old/", "--since", "2020-01-01T00:00:01Z")
    assert numbers in ([], list(range(2 * PER_FILE, 3 * PER_FILE))[::-1])
    assert "kept files begin at" in error


def test_files_with_a_date_are_searched_in_order(node: Node, tmp_path: pathlib.Path) -> None:
    (tmp_path / "audit.2").rename(tmp_path / "audit-20200102")
    (tmp_path / "audit.3").rename(tmp_path / "audit.2")
    (tmp_path / "audit.2019-12-31").write_text("cut off\n" + record(-1))
    (tmp_path / "audit-2").write_text(record(-2))       # It is another member's.
    assert found(node, 0, "old/") == (list(range(-1, 3 * PER_FILE))[::-1], "")
    assert "kept files begin at 2019-12-31" in found(
        node, 3, "old/0", "--since", "2019-01-01T00:00:00Z")[1]
    packed = tmp_path / "audit-20191230.lz4"
    packed.write_bytes(b"\x04")
    os.utime(packed, (0, 0))
    assert "audit-20191230.lz4 is compressed" in found(node, 3, "old/0")[1]
    assert found(node, 0, "old/0", "--since", "2020-01-01T00:00:00Z") == ([0], "")
