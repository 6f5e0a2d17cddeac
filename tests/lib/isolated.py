"""Runs a test as root of its own user, network and mount namespaces. It can then listen on any
address without being reachable, own files as root, and replace /etc/hosts."""
import functools
import inspect
import os
import subprocess
import sys

UNSHARE = ["unshare", "--user", "--map-root-user", "--net", "--mount"]


def isolated(test):
    """Decorates a method of a TestCase that has no setUpClass. The test runs in a new process."""
    @functools.wraps(test)
    def run(self):
        if os.environ.get("CONFMAN_ISOLATED"):
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            test(self)
            return
        if subprocess.run(UNSHARE + ["true"], capture_output=True, check=False).returncode:
            self.skipTest("this machine does not allow namespaces")
        folder, file = os.path.split(os.path.abspath(inspect.getfile(type(self))))
        name = "%s.%s.%s" % (file.removesuffix(".py"), type(self).__name__, test.__name__)
        env = dict(os.environ, CONFMAN_ISOLATED="1",
                   PYTHONPATH=os.pathsep.join([folder, os.path.dirname(folder)]),
                   PATH=os.environ["PATH"] + ":/usr/sbin:/sbin")
        done = subprocess.run(UNSHARE + [sys.executable, "-m", "unittest", name], env=env,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              check=False)
        self.assertEqual(done.returncode, 0, done.stdout)
    return run
