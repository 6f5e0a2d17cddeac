"""`confman agent` reads the same variables as the SDKs."""
import os
from unittest import mock

from lib.agent_case import WEB, AgentTest


class AgentVariablesTest(AgentTest):
    def test_the_agent_follows_the_token_file(self) -> None:
        self.enable_auth()
        agent = self.agent(files=WEB, start=False)
        with mock.patch.dict(os.environ, CONFMAN_TOKEN_FILE=agent.write("token", "wrong")):
            agent.start(ready=False)
        agent.write("token", f"\ufeff{self.root}\r\n")
        agent.wait_for_log("the agent is ready")
        self.assertEqual(len(agent.must("GET", "catalog/service/web", token=self.root)), 1)
