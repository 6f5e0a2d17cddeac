"""`confman run --check` with an IPv6 address."""
import socket
import subprocess
import unittest

from lib.node import ServerTest, confman_bin, free_port, target


@unittest.skipIf(target() != "confman", "a command of confman's")
class RunCheckIpv6Test(ServerTest):
    def command(self, check, *program):
        return [confman_bin(), "run", "--endpoint", self.node.endpoint, "--service", "a", "--port",
                str(free_port()), "--check", check, "--", *program]

    def test_the_port_is_optional(self):
        # The length of the path is checked after the address, and ends the command before a probe.
        done = subprocess.run(self.command("http://[::1]/" + "a" * 5000, "true"),
                              capture_output=True, check=False)
        self.assertIn(b"this path is too long", done.stderr)

    def test_the_host_header_has_brackets(self):
        try:
            listener = socket.create_server(("::1", 0), family=socket.AF_INET6)
        except OSError:
            self.skipTest("the machine has no IPv6 loopback address")
        self.addCleanup(listener.close)
        listener.settimeout(60)
        address = "[::1]:%d" % listener.getsockname()[1]
        with subprocess.Popen(self.command("http://%s/" % address, "sleep", "600")) as process:
            try:
                connection, _ = listener.accept()
                with connection, connection.makefile() as request:
                    self.assertEqual([request.readline(), request.readline()],
                                     ["GET / HTTP/1.1\n", "Host: %s\n" % address])
            finally:
                process.terminate()
