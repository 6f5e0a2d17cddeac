"""Parses the options of a client and the CONFMAN_ variables that are their defaults."""
import os
import re
import socket
import ssl
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import quote

from ._errors import ConfmanError

Path = str | os.PathLike[str]

_ENDPOINT = re.compile(r"(?:(https?)://)?(\[[0-9a-fA-F:.]+\]|[\w.-]+)(?::(\d{1,5}))?/?")
_DURATION_PART = r"(\d+(?:\.\d+)?)(ms|s|m|h|$)"
_UNIT_SECONDS = {"ms": 0.001, "": 1, "s": 1, "m": 60, "h": 3600}
_LABEL_BYTES_MAX = 128


class Endpoint(NamedTuple):
    host: str
    port: int
    tls: bool

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'https' if self.tls else 'http'}://{host}:{self.port}"


def variable(name: str) -> str | None:
    return os.environ.get("CONFMAN_" + name) or None


def parse_endpoints(given: str | Sequence[str], tls: bool) -> list[Endpoint]:
    """As on the command line, a TLS option turns TLS on for all endpoints."""
    endpoints = []
    for number, text in enumerate(given.split(",") if isinstance(given, str) else given, 1):
        if not text.strip():
            continue
        match = _ENDPOINT.fullmatch(text.strip())
        if not match or int(match[3] or 0) > 65535:
            # The text is not quoted, because a URL may contain a password.
            raise ValueError(f"endpoint {number} is not HOST:PORT or https://HOST:PORT")
        port = match[3] or {"http": 80, "https": 443, None: 2379}[match[1]]
        endpoints.append(Endpoint(match[2].strip("[]"), int(port), tls or match[1] == "https"))
    if not endpoints:
        raise ValueError("the list of endpoints is empty")
    return endpoints


def parse_seconds(text: str) -> float:
    if not re.fullmatch(f"(?:{_DURATION_PART})+", text):
        raise ValueError(f"CONFMAN_TIMEOUT is {text!r}; use a duration such as 5s or 500ms")
    return sum(float(n) * _UNIT_SECONDS[unit] for n, unit in re.findall(_DURATION_PART, text))


def boolean_variable(name: str) -> bool:
    text = variable(name) or "false"
    if text not in ("true", "1", "false", "0"):
        raise ValueError(f"CONFMAN_{name} is {text!r}; use true or false")
    return text in ("true", "1")


def parse_labels(text: str) -> dict[str, str]:
    pairs = [part.partition("=") for part in re.split(r"[,\r\n]", text) if part.strip()]
    if not all(equals for _, equals, _ in pairs):
        raise ValueError(f"CONFMAN_LABELS is {text!r}; use NAME=VALUE,NAME=VALUE")
    return {name.strip(): value.strip() for name, _, value in pairs}


def client_header(name: str, instance: str, labels: Mapping[str, str]) -> str:
    """The value of X-Confman-Client, by which rollouts choose their waves."""
    labels = {"host": socket.gethostname(), **labels, "instance": instance}
    for label, value in {**labels, "client": name}.items():
        if not re.fullmatch(r"[A-Za-z0-9._~/-]+", label) or len(value.encode()) > _LABEL_BYTES_MAX:
            raise ValueError(f"label {label!r} is not valid: a name has letters, digits and ._~/-, "
                             f"and a value at most {_LABEL_BYTES_MAX} bytes")
    return "; ".join([quote(name), *(f"{k}={quote(v)}" for k, v in labels.items())])


def tls_context(cacert: Path | None, cert: Path | None, key: Path | None,
                insecure: bool) -> ssl.SSLContext:
    if key and not cert:
        raise ValueError("a TLS key needs its certificate: set cert or CONFMAN_CERT")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if insecure:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        elif cacert:
            context.load_verify_locations(cacert)
        else:
            context.load_default_certs()
        if cert:
            context.load_cert_chain(cert, key)
    except OSError as e:
        files = ", ".join(os.fspath(path) for path in (cacert, cert, key) if path)
        raise ConfmanError(f"cannot load the TLS files {files}: {e}") from None
    return context


def unnamed_environment(token: object) -> str:
    """Returns what stands for the server's choice in messages and cache files. It names a project's
    key, so that no application starts with the file of another key."""
    key = re.match(r"\s*cmk_([^_]+--[^_]+)_", token) if isinstance(token, str) else None
    return f"key:{key[1]}" if key else "default"
