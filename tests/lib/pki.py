"""Signing requests, and the verdicts of the openssl command and of Python's ssl on certificates."""
import os
import pathlib
import ssl
import subprocess
import tempfile
from typing import Any

P256 = ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")


class Openssl:
    """It keeps its files in a folder."""

    def __init__(self, folder: str) -> None:
        self.folder = folder

    def file(self, text: str) -> str:
        handle, path = tempfile.mkstemp(".pem", dir=self.folder)
        with os.fdopen(handle, "w") as f:
            f.write(text)
        return path

    @staticmethod
    def run(*words: str, text: str = "", check: bool = True) -> str:
        done = subprocess.run(["openssl", *words], input=text, capture_output=True, text=True,
                              timeout=60, check=False)
        assert done.returncode == 0 or not check, done
        return done.stdout + ("" if check else done.stderr)

    def request(self, name: str, *others: str, key: tuple[str, ...] = P256) -> tuple[str, str]:
        """Returns a CSR and its key. The others are, for example, "IP:10.0.0.1"."""
        path = self.file("")
        more = ("-addext", "subjectAltName=" + ",".join(others)) if others else ()
        csr = self.run("req", "-new", "-newkey", *key, "-nodes", "-keyout", path, "-subj",
                       "/CN=" + name, *more)
        return csr, pathlib.Path(path).read_text()

    def root(self, name: str, days: int = 30) -> tuple[str, str]:
        """Returns the certificate and key of a new CA."""
        path = self.file("")
        certificate = self.run("req", "-x509", "-newkey", *P256, "-nodes", "-keyout", path, "-subj",
                               "/CN=" + name, "-days", str(days), "-addext",
                               "keyUsage=keyCertSign,cRLSign")
        return certificate, pathlib.Path(path).read_text()

    def sign(self, csr: str, ca: tuple[str, str], is_ca: bool = False) -> str:
        extensions = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign,cRLSign\n"
        return self.run("x509", "-req", "-CA", self.file(ca[0]), "-CAkey", self.file(ca[1]),
                        "-days", "20", "-copy_extensions", "copy",
                        *(("-extfile", self.file(extensions)) if is_ca else ()), text=csr)

    def verify(self, issued: dict[str, Any], trust: str, crl: str = "") -> str:
        """Returns "OK", or the reason for the refusal."""
        chain = ("-untrusted", self.file(issued["chain"])) if issued["chain"] else ()
        checks = ("-crl_check", "-CRLfile", self.file(crl)) if crl else ()
        said = self.run("verify", "-x509_strict", "-no-CApath", "-no-CAstore", "-CAfile",
                        self.file(trust), *chain, *checks, text=issued["certificate"], check=False)
        return "OK" if said.strip().endswith(": OK") else said

    def crl_number(self, crl: str) -> int:
        return int(self.run("crl", "-noout", "-crlnumber", text=crl).split("=")[1], 16)

    def handshake(self, issued: dict[str, Any], trust: str) -> None:
        """Connects in memory to a server with issued["key"]. Raises ssl.SSLError on a refusal."""
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.load_cert_chain(self.file(issued["certificate"] + issued["chain"] + issued["key"]))
        client = ssl.create_default_context(cadata=trust)
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        ends = [client.wrap_bio(down, up, server_hostname=issued["names"][0]),
                server.wrap_bio(up, down, server_side=True)]
        for end in ends * 3:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                pass
        assert ends[0].getpeercert()
