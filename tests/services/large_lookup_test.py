"""A worker thread writes the unpaged lookup of a service with many instances."""

import pytest

from lib.discovery import DiscoveryTest
from lib.threads import thread_names


@pytest.mark.races
class LargeLookupTest(DiscoveryTest):
    def test_a_worker_thread_writes_the_same_instances_as_the_core_thread(self) -> None:
        self.put_raw({f"confman/service/default/web/127.0.0.{i % 9 + 1}/i{i}":
                      dict(name="web", port=i, tags=[f"t{i % 2}"]) for i in range(4095)})
        registration = dict(service="web", host="127.0.0.9", zone="a", metadata=dict(k="v"))
        self.must("POST", "/v1/register", dict(registration, port=1, ttl_s=3600))
        paths = ["/v1/services/web", "/v1/services/web?tag=t1"]
        inline = [self.must("GET", path) for path in paths]
        self.assertEqual([len(found) for found in inline], [4096, 2047])
        last = self.must("POST", "/v1/register", dict(registration, port=2))["instance_id"]
        self.assertEqual([[i for i in self.must("GET", path) if i["id"] != last] for path in paths],
                         inline)
        self.assertIn("confman-encode", thread_names(self.node))
