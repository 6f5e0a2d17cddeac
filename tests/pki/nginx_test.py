"""nginx under `confman run`, with certificates that last a minute. CONFMAN_NGINX_SECONDS is the
duration, and CONFMAN_NGINX_CLIENTS the number of clients that connect without a pause."""
import collections
import concurrent.futures
import http.client
import os
import shutil
import ssl
import time

import pytest

from lib.certificate_runs import SECONDS, RunCase, handshake

NGINX = shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin")
DURATION_S = int(os.environ.get("CONFMAN_NGINX_SECONDS", "1200"))
CLIENTS = int(os.environ.get("CONFMAN_NGINX_CLIENTS", "8"))
CONF = """daemon off; pid nginx.pid; error_log stderr; worker_processes 2; events {}
http {
    access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp;
    uwsgi_temp_path tmp; scgi_temp_path tmp;
    server {
        listen 127.0.0.1:%d ssl; ssl_certificate tls/cert.pem; ssl_certificate_key tls/key.pem;
        return 200;
    }
}"""


@pytest.mark.soak
@pytest.mark.timeout(DURATION_S + 600)
class NginxTest(RunCase):
    def load(self, trust: ssl.SSLContext, end: float) -> collections.Counter[str]:
        serials: collections.Counter[str] = collections.Counter()
        while time.monotonic() < end:
            link = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=SECONDS,
                                               context=trust)
            link.connect()
            serials[str((link.sock.getpeercert() or {})["serialNumber"])] += 1
            link.request("GET", "/")
            self.assertEqual(link.getresponse().status, 200)
            link.close()
        return serials

    def test_no_handshake_fails_and_a_broken_reload_is_named(self) -> None:
        self.allow("--ips", "127.0.0.1")
        self.host, trust, conf = "127.0.0.1", self.trust(), self.folder / "nginx.conf"
        conf.write_text(CONF % self.port)
        self.start("--certificate-ttl", "1m", "--certificate-port", self.port, "--on-change",
                   "signal:HUP", "--", NGINX, "-p", self.folder, "-c", conf, "-e", "stderr")
        self.served(trust)
        end = time.monotonic() + DURATION_S
        with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
            serials = sum(pool.map(lambda _: self.load(trust, end), range(CLIENTS)),
                          collections.Counter[str]())
        print("%d handshakes with %d certificates" % (serials.total(), len(serials)))
        self.assertGreater(len(serials), DURATION_S // 60)
        self.assertNotRegex(self.log.read_text(), "emerg|still serves|no new certificate")
        self.delivery("running")

        conf.write_text(CONF % self.port + " typo;")
        said = self.delivery("needs_restart", "still serves")["restart"]
        old = handshake(self.port, self.host, trust)    # The client still accepts it.
        self.assertIn("still serves certificate " + old, said)
        self.until(lambda: self.records()[old]["outdated"], "the list names it")
        conf.write_text(CONF % self.port)
        self.served(trust, old)
        self.delivery("running")
