"""Config delivery over TLS with a token, beside nginx serving the same bytes as static files.

    tests/py tests/perf/delivery.py [--seconds S] [--runs N]

Needs Debian's wrk and nginx. The load is wrk -t1 -c32, on one server after the other. nginx has one
worker, its file cache on and its access log off. The 200 configs are inherited, and each tenth has
a reference. Server CPU for a request depends less on other work on the machine than the rate.
"""
import argparse
import glob
import json
import os
import re
import shutil
import ssl
import statistics
import subprocess
import urllib.request
from email.message import Message
from typing import Any, Optional

from lib.node import Node, free_port, wait_until

CONFIGS = 200
ONE = "/v1/config/shop/key007?environment=prod"
LIST = "/v1/config?prefix=shop/&environment=prod&resolve=true&limit=%d" % CONFIGS
NGINX = """
daemon off; worker_processes 1; pid nginx.pid; error_log stderr;
events {}
http {
    access_log off; open_file_cache max=10; keepalive_requests 100000000;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .;
    scgi_temp_path .; default_type application/json;
    server {
        listen 127.0.0.1:%d ssl; ssl_protocols TLSv1.3; ssl_certificate %s; ssl_certificate_key %s;
        root .;
    }
}
"""


def ask(node: Node, method: str, url: str, body: Any = None,
        headers: Optional[dict[str, str]] = None) -> tuple[bytes, Message]:
    request = urllib.request.Request(
        url, None if body is None else json.dumps(body).encode(), method=method,
        headers={"content-type": "application/json", **(headers or {})})
    with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=node.cert),
                                timeout=60) as answer:
        return answer.read(), answer.headers


def fill(node: Node) -> dict[str, str]:
    """Returns the header with the token of a user who may only read."""
    changes = [dict(key="shop/key%03d" % i, environment="base",
                    value="value %d of %s" % (i, "the shop" if i % 10 else "${shop/key001}"))
               for i in range(CONFIGS)]
    user = dict(name="shop", password="secret")
    for method, path, body in (
            ("PUT", "/v1/environments/base", {}),
            ("PUT", "/v1/environments/prod", dict(parent="base")),
            *(("POST", "/v1/txn", dict(changes=changes[i:i + 20])) for i in range(0, CONFIGS, 20)),
            ("PUT", "/v1/roles/shop", {}),
            *(("POST", "/v1/roles/shop?action=grant",
               dict(environment=name, prefix="shop/", verbs=["read"]))
              for name in ("base", "prod")),
            ("POST", "/v3/auth/user/add", user),
            ("PUT", "/v1/users/shop", dict(roles=["shop"])),
            ("POST", "/v3/auth/user/add", dict(user, name="root")),
            ("POST", "/v3/auth/role/add", dict(name="root")),
            ("POST", "/v3/auth/user/grant", dict(user="root", role="root")),
            ("POST", "/v3/auth/enable", {})):
        ask(node, method, node.url + path, body)
    answer, _ = ask(node, "POST", node.url + "/v3/auth/authenticate", user)
    return {"authorization": "Bearer " + json.loads(answer)["token"]}


def cpu_us(pid: int) -> float:
    total = 0
    for path in glob.glob("/proc/%d/task/*/schedstat" % pid):
        try:
            with open(path, encoding="ascii") as f:
                total += int(f.read().split()[0])
        except OSError:  # the thread has ended
            pass
    return total / 1000


def load(pid: int, url: str, headers: dict[str, str], seconds: int) -> tuple[float, float]:
    """Returns requests a second, and the server's microseconds of CPU for each."""
    before = cpu_us(pid)
    out = subprocess.check_output(
        ["wrk", "-t1", "-c32", "-d%ds" % seconds, url,
         *(word for item in headers.items() for word in ("-H", "%s: %s" % item))], text=True)
    assert "Non-2xx" not in out, out
    count, = re.findall(r"(\d+) requests in", out)
    return int(count) / seconds, (cpu_us(pid) - before) / int(count)


def worker_of(nginx: int) -> str:
    with open("/proc/%d/task/%d/children" % (nginx, nginx), encoding="ascii") as f:
        return f.read()


def compare(node: Node, nginx: int, folder: str, port: int, options: argparse.Namespace) -> None:
    token = fill(node)
    print("%-22s %7s %10s %10s %6s %11s %9s" % (
        "", "bytes", "confman/s", "nginx/s", "ratio", "confman us", "nginx us"))
    for name, path, polls in (("one inherited config", ONE, False),
                              ("200 resolved configs", LIST, False),
                              ("the same, unchanged", LIST, True)):
        body, _ = ask(node, "GET", node.url + path, headers=token)
        with open("%s/%d" % (folder, len(body)), "wb") as f:
            os.fchmod(f.fileno(), 0o644)
            f.write(body)
        sides = []
        for pid, url in ((node.process.pid, node.url + path),
                         (nginx, "https://127.0.0.1:%d/%d" % (port, len(body)))):
            tag = ask(node, "GET", url, headers=token)[1]["etag"]
            sides.append((pid, url, {**token, "if-none-match": tag} if polls and tag else token))
        runs = [[x for side in sides for x in load(*side, options.seconds)]
                for _ in range(options.runs)]
        rate, cpu, their_rate, their_cpu = (statistics.median(column) for column in zip(*runs))
        print("%-22s %7d %10.0f %10.0f %6.2f %11.1f %9.1f" % (
            name, len(body), rate, their_rate, rate / their_rate, cpu, their_cpu), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    program = shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin")
    if not program or not shutil.which("wrk"):
        print("delivery: without nginx or wrk there is nothing to measure beside")
        return
    with Node(kind="confman", tls=True) as node:
        folder, port = os.path.join(node.folder, "nginx"), free_port()
        os.mkdir(folder)
        for path in (node.folder, folder):  # started by root, the worker runs as nobody
            os.chmod(path, 0o755)
        with open(folder + "/nginx.conf", "w", encoding="utf-8") as f:
            f.write(NGINX % (port, node.cert, node.key))
        with subprocess.Popen([program, "-e", "stderr", "-p", folder, "-c", "nginx.conf"]) as nginx:
            try:
                worker = int(wait_until(lambda: worker_of(nginx.pid), 20, "nginx has a worker"))
                compare(node, worker, folder, port, options)
            finally:
                nginx.terminate()


if __name__ == "__main__":
    main()
