"""An unconditional Vault write commits although the home region keeps writing the same secret."""
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.regions import Federation, Region, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def write(region: Region) -> int:
    """Returns the new version, or 0 if a region is briefly unavailable."""
    answer = request(region.vault, "POST", "/v1/secret/data/hot", {"data": {"by": region.name}})
    assert answer.status in (200, 503, 504), answer
    return answer.json["data"]["version"] if answer.status == 200 else 0


@pytest.mark.parametrize("size", [1, 2], ids=["received by the leader", "received by a follower"])
def test_a_delegated_write_gets_a_turn(size: int) -> None:
    with Federation(["--election-timeout-ms", "2000"], eu=size, us=1) as federation:
        eu, us = federation.ready()
        if size > 1:
            eu.peers = [eventually(lambda: next(
                (m.peer for m in eu.members if not m.metrics()["etcd_server_is_leader"]), None))]
        federation.join()
        for member in eu.members:
            federation.proxy.tell("delay", us.door.number, member.number, 40)
        versions = [eventually(lambda: write(eu))]
        stop = threading.Event()

        def compete() -> None:
            while not stop.wait(0.005):
                versions.append(write(eu))
        with ThreadPoolExecutor(1) as pool:
            rival = pool.submit(compete)
            try:
                for _ in range(4):
                    versions.append(eventually(lambda: write(us)))
            finally:
                stop.set()
            rival.result()
        written = [v for v in versions if v]
        assert len(set(written)) == len(written)
