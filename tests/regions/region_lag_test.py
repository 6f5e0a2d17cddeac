"""The region that writes notices that another one has fallen behind."""
import unittest

import pytest

from lib.regions import Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.soak]


class Lag(unittest.TestCase):
    def test_doctor_names_a_region_that_answers_but_does_not_apply(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        eu.cli("region", "share", "big/", "replicated")
        both.settle()

        def reported():
            return b"Region us is more than 10 seconds behind" in eu.ask("GET", "doctor").body

        def restart(args):
            us.door.stop()
            us.door.args = args
            us.door.start().wait_ready()

        usual = us.door.args
        restart(usual + ["--store-bytes-max", "1MB"])
        both.settle()
        self.assertFalse(reported())
        for i in range(40):
            eu.do("PUT", "keys/big/%d" % i, "x" * 100000)
        eventually(lambda: any(
            r["unconfirmed"] for r in eu.get("regions")["regions"] if not r["self"]))
        eu.do("PUT", "keys/big/last", "x")
        eventually(reported, "doctor reports it")
        restart(usual)
        eventually(lambda: not reported(), "the finding ends")
