"""Web applications under `confman run`, each under a supervisor with a liveness probe."""
import http.client
import os
import subprocess
import sys
import threading

from lib.node import confman_bin, free_port

# It logs each value that it gets, and misbehaves as the value says. SIGALRM stands for the kernel,
# which kills a whole container when it runs out of memory.
APPLICATION = r"""
import os, signal, socket, sys, time
mode, parent = os.environ["MODE"], os.getppid()
with open(sys.argv[2], "a") as log:
    log.write("%s %s %f\n" % (sys.argv[3], mode, time.time()))
if mode == "crashes-at-once":
    sys.exit(1)
if mode == "crashes-after-3s":
    signal.signal(signal.SIGALRM, lambda *_: (os.kill(parent, 9), os._exit(1)))
    signal.alarm(3)
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
server.settimeout(1)
while os.getppid() == parent:
    if mode == "hangs":
        time.sleep(1)
        continue
    try:
        with server.accept()[0] as peer:
            peer.recv(4096)
            peer.sendall(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n"
                         % (500 if mode == "answers-500" else 200))
    except OSError:
        pass
"""
RELOAD = 'exec:echo "%s $MODE $(date +%%s.%%N)" >>%s; test "$MODE" != fails-its-reload'
FAILURES_MAX = 5    # probes in a row, one a second
STARTUP_PROBES = 10     # further failures that a new process is allowed


class Supervised(threading.Thread):
    """Starts `confman run` again whenever it ends, and stops it when the probe keeps failing."""

    def __init__(self, endpoints, environment, host, log, reloads=False):
        super().__init__(daemon=True)
        self.port, self.stopping = free_port(), threading.Event()
        self.command = [
            confman_bin(), "run", "--endpoint", endpoints, "--environment", environment,
            "--prefix", "web/", "--client", "web", "--label", "host=" + host, "--service", "web",
            "--host", "127.0.0.1", "--port", str(self.port), "--check", "/health", "--drain", "0",
            "--on-change", RELOAD % (host, log) if reloads else "restart", "--",
            os.path.realpath(sys.executable), "-SI", "-c", APPLICATION, str(self.port), log, host]
        self.start()

    def probe(self):
        link = http.client.HTTPConnection("127.0.0.1", self.port, timeout=1)
        try:
            link.request("GET", "/health")
            return link.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False
        finally:
            link.close()

    def run(self):
        while not self.stopping.is_set():
            with subprocess.Popen(self.command) as process:
                failures = -STARTUP_PROBES
                while (failures < FAILURES_MAX and not self.stopping.wait(1)
                       and process.poll() is None):
                    failures = 0 if self.probe() else failures + 1
                process.terminate()

    def stop(self):
        self.stopping.set()
        self.join()
