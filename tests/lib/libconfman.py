"""Builds programs against libconfman and controls tests/client/driver.c."""
import atexit
import os
import shutil
import subprocess
import tempfile

from lib.node import ROOT, wait_until

OK, NO = "CONFMAN_OK", "CONFMAN_UNAVAILABLE"
WARNINGS = ["-Wall", "-Wextra", "-Werror", "-pedantic"]


class Built:
    """The library as a user finds it, and programs made with it; once for all tests."""
    folder = None

    @classmethod
    def programs(cls):
        if cls.folder:
            return cls.folder
        if "CONFMAN_DRIVER" in os.environ:  # one that has the library in it
            cls.folder = os.path.dirname(os.path.join(ROOT, os.environ["CONFMAN_DRIVER"]))
            return cls.folder
        cls.folder = tempfile.mkdtemp(prefix="confman-lib-")
        atexit.register(shutil.rmtree, cls.folder, ignore_errors=True)
        env = {k: v for k, v in os.environ.items() if not k.startswith("MAKE")}
        # Each test worker installs its own copy, and two runs of make must not share a build.
        subprocess.run(["flock", "Makefile", "make", "-s", "install", "DESTDIR=" + cls.folder,
                        "PREFIX=/usr"], cwd=ROOT, env=env, check=True, stdout=subprocess.DEVNULL)
        lib = os.path.join(cls.folder, "usr/lib")
        env.update(PKG_CONFIG_PATH=lib + "/pkgconfig", PKG_CONFIG_SYSROOT_DIR=cls.folder)

        def flags(*which):
            text = subprocess.run(["pkg-config", *which, "libconfman"], env=env, check=True,
                                  stdout=subprocess.PIPE).stdout.decode()
            return text.split()

        shared = flags("--cflags", "--libs") + ["-Wl,-rpath," + lib]
        static = flags("--cflags", "--static", "--libs")
        static[static.index("-lconfman")] = "-l:libconfman.a"
        posix = ["-D_POSIX_C_SOURCE=200809L"]
        for name, source, how in (("get", "examples/get.c", ["-std=c99", *shared]),
                                  ("follow", "examples/follow.c", ["-std=c99", *posix, *static]),
                                  ("loop", "examples/loop.c", ["-std=c99", *posix, *shared]),
                                  ("driver", "tests/client/driver.c", ["-std=c11", "-D_GNU_SOURCE",
                                                                       "-pthread", *shared])):
            subprocess.run(["gcc", "-O1", "-g", *WARNINGS, source, "-o",
                            os.path.join(cls.folder, name), *how], cwd=ROOT, check=True)
        return cls.folder


class Driver:
    def __init__(self, endpoint, **env):
        self.process = subprocess.Popen(
            [os.path.join(Built.programs(), "driver")], stdin=subprocess.PIPE,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0,
            env=dict(os.environ, CONFMAN_ENDPOINT=endpoint, **env))

    def ask(self, *words):
        self.process.stdin.write((" ".join(str(w) for w in words) + "\n")
                                 .encode("utf-8", "surrogateescape"))
        return self.process.stdout.readline().decode("utf-8", "surrogateescape").rstrip("\n")

    def until(self, wanted, *words):
        return wait_until(lambda: self.ask(*words) == wanted, 15, "%s: %s, not %s" % (
            words, wanted, self.ask(*words)))

    def close(self):
        _, errors = self.process.communicate(timeout=30)
        assert (self.process.returncode, errors) == (0, b""), (self.process.returncode, errors)
