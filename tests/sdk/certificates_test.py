"""An SDK reads its certificate files again when they have been renewed."""
import contextlib
import subprocess

import pytest

from lib.node import Node, confman_bin, make_certificate
from lib.sdk import SDKS, Driver


@pytest.mark.parametrize("language", SDKS)
def test_renewed_certificates(language, tmp_path):
    """One self-signed certificate is the server's, the client's, and the CA of both."""
    with contextlib.ExitStack() as cleanup:
        node = cleanup.enter_context(contextlib.closing(Node(tls=True)))
        node.args += ["--trusted-ca-file", node.cert]
        node.shows_certificate = True
        variables = dict(CONFMAN_ENDPOINT=node.url, CONFMAN_CACERT=node.cert, CONFMAN_TIMEOUT="30",
                         CONFMAN_CERT=node.cert, CONFMAN_KEY=node.key)

        def start_with(timeout):
            node.start()
            subprocess.run([confman_bin(), "config", "set", "app/timeout", str(timeout), "--type",
                            "number"], env=dict(variables, HOME=str(tmp_path)), check=True)
        start_with(1)
        driver = Driver(language, tmp_path, variables)
        cleanup.callback(driver.kill)
        driver.expect("config", timeout=1)
        node.stop()
        make_certificate(node.folder)
        start_with(2)
        driver.expect("config", timeout=2)
