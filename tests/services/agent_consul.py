"""Consul's own command against `confman agent`. `make conformance` runs it."""
import os
import signal
import subprocess

from lib.agent_case import WEB, AgentTest, https_options
from lib.consul_servers import CONSUL
from lib.discovery import SECONDS
from lib.node import wait_until


def consul(command, address, *args):
    done = subprocess.run([CONSUL, command, "-http-addr", address, *args], capture_output=True,
                          text=True, timeout=SECONDS)
    return done.returncode, done.stdout + done.stderr


class CommandTest(AgentTest):
    def test_force_leave_over_tls(self):
        self.agent("dead", ["--heartbeat-ttl", "1s"], WEB).stop(signal.SIGKILL)
        agent = self.agent(start=False)
        port, cert = https_options(agent)
        agent.start()
        wait_until(lambda: self.checks("dead")["serfHealth"]["Status"] == "critical", SECONDS,
                   "the host is dead")
        for args, status, wanted in ((["dead"], 1, "need a token"),
                                     (["-token=t", "host-a"], 1, "is not dead"),
                                     (["-token=t", "-prune", "dead"], 0, ""),
                                     (["-token=t", "dead"], 1, "No node found with name 'dead'")):
            code, text = consul("force-leave", "https://127.0.0.1:%d" % port, "-ca-file", cert,
                                *args)
            self.assertEqual((code, wanted in text), (status, True), text)
        self.assertEqual(self.must("GET", "catalog/service/web"), [])

    def test_a_lock_holder_stops_when_no_member_answers(self):
        agent = self.agent(args=["--heartbeat-ttl", "10s"])
        held, stopped = agent.folder + "/held", agent.folder + "/stopped"
        job = "trap 'touch %s; exit' TERM; touch %s; sleep 100 & wait" % (stopped, held)
        holder = subprocess.Popen([CONSUL, "lock", "-http-addr", "127.0.0.1:%d" % agent.port,
                                   "job", job])
        self.addCleanup(holder.wait)
        self.addCleanup(holder.kill)
        wait_until(lambda: os.path.exists(held), SECONDS, "the lock is held")
        self.node.process.send_signal(signal.SIGSTOP)
        self.addCleanup(self.node.process.send_signal, signal.SIGCONT)
        wait_until(lambda: os.path.exists(stopped), SECONDS, "the job is stopped")
