"""The reserve also exists if the log cannot grow although the file system reports free space."""
import resource

import pytest

from lib.cluster import Cluster
from lib.node import confman_only, wait_until
from lib.protocols import Exchange

pytestmark = pytest.mark.cluster

SECONDS = 30
SEGMENT_BYTES = 64 << 20


@confman_only
@pytest.mark.check
def test_emergency_writes_when_no_segment_can_be_allocated() -> None:
    with Cluster(2) as cluster:
        def put(path: str, body: object) -> int:
            return Exchange(cluster.leader().port, "PUT", path, body, {}, SECONDS).read().status

        def limit_files(size: int) -> None:
            for member in cluster.running():
                resource.prlimit(member.process.pid, resource.RLIMIT_FSIZE,
                                 (size, resource.RLIM_INFINITY))

        assert put("/v1/flags/f", dict(enabled=True)) == 201
        limit_files(SEGMENT_BYTES - 1)
        for _ in range(70):  # a little more than one segment, so that the spare is in use
            if put("/v1/keys/fill", bytes(1 << 20)) == 507:
                break
        wait_until(lambda: all(m.metrics()["confman_nospace"] for m in cluster.running()),
                   SECONDS, "the disks count as full")
        assert put("/v1/keys/a", b"a") == 507
        assert put("/v1/flags/f", dict(enabled=False)) == 200
        limit_files(resource.RLIM_INFINITY)
        wait_until(lambda: put("/v1/keys/a", b"a") < 300, SECONDS, "writes resume")
