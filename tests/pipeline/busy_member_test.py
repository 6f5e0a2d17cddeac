"""Many clients that connect at once are all served, however long they keep the member busy."""
import contextlib
import signal

import pytest

from lib.discovery import DiscoveryTest


@pytest.mark.check
class BusyMemberTest(DiscoveryTest):
    args = ("--head-timeout-ms", "100")

    def send_together(self, count, *request):
        with contextlib.ExitStack() as stack:
            self.node.process.send_signal(signal.SIGSTOP)
            stack.callback(self.node.process.send_signal, signal.SIGCONT)
            return [self.send(*request) for _ in range(count)]

    def test_an_unread_request_does_not_time_out(self):
        costly = dict(schema=dict(pattern="^(x+)+$"), value="x" * 40 + "!")
        requests = self.send_together(150, "POST", "/v1/schemas/x", costly)
        self.assertEqual(len({request.result()[0] for request in requests}), 1)
