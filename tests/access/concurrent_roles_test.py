"""One role that is replaced at several members at once."""
import unittest

import pytest

from lib.cluster import Cluster
from lib.discovery import Request

pytestmark = pytest.mark.cluster


@pytest.mark.soak
class ConcurrentRolesTest(unittest.TestCase):
    def test_one_of_the_requests_wins(self):
        with Cluster(3) as cluster:
            ports = [member.port for member in cluster.members.values()]
            wanted = [[{"right": "read", "prefix": "%s%02d/" % (p, i)} for i in range(30)]
                      for p in "abc"]
            sent = [Request(port, "PUT", "/v1/roles/r", {"permissions": permissions})
                    for port, permissions in zip(ports, wanted)]
            self.assertEqual([request.result()[0] for request in sent], [200] * 3)
            role = Request(ports[0], "GET", "/v1/roles/r").result()[1]
            self.assertIn(role["permissions"], wanted)
