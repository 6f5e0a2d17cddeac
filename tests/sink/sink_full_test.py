"""A member's sink can take over in a full store, so that a kill switch reaches the target."""
from pathlib import Path

import pytest

from lib.node import Node, confman_only, wait_until
from lib.protocols import Exchange
from lib.sink_case import values
from lib.sink_targets import SECONDS, Redis, ask, cli


@confman_only
@pytest.mark.check
@pytest.mark.parametrize("limit", ["--store-bytes-max", "--quota-backend-bytes", None])
def test_takeover(limit: str | None, tmp_path: Path) -> None:
    args = ["--sinks", str(tmp_path), *((limit, "8000000") if limit else ())]
    with Redis() as target, Node(args=args) as node:
        def switch(enabled: bool) -> None:
            ask(node, "/v1/flags/f", dict(enabled=enabled), "PUT")
            wait_until(lambda: values(target).get("f") == dict(enabled=enabled), SECONDS,
                       "the flag arrives")

        def is_full() -> bool:
            return Exchange(node.port, "PUT", "/v1/keys/fill", bytes(500000), {},
                            SECONDS).read().status == 507

        (tmp_path / "one.yaml").write_text(f"to: {target.url}\nlease_s: 2\n")
        switch(True)
        if limit:
            wait_until(is_full, SECONDS, "the store is full")
        else:
            cli(node, "quota", "set", "prefix", "confman/", "--max-bytes", "1")
        node.stop()
        node.start()
        switch(False)
        assert "differences: 0" in cli(node, "sink", "verify", "one", "--to", target.url,
                                       "--set", "timeout_s=1")
        if limit:
            cli(node, "lease", "grant", "10", status=1)
        if limit == "--quota-backend-bytes":
            def refusals() -> int:
                page = Exchange(node.port, "GET", "/metrics", None, {}, SECONDS).read().body
                return int(page.split(b"\nconfman_quota_refused_total ")[1].split()[0])

            node.stop()
            node.args[-1] = "4000000"  # Now even a small write exceeds the quota, and is counted.
            node.start()
            wait_until(lambda: refusals() > 3, SECONDS, "several status reports are refused")
            assert node.log_tail().count("space exceeded") <= 2  # once after each restart
