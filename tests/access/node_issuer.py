"""Logins by oidc-provider, an issuer that nobody here wrote, as `make conformance` runs them: of
the page, of a device, and signing out."""
import html
import os
import re
import subprocess
import sys
import time
import urllib.parse

from lib.node import Node, confman_bin, free_port, wait_until
from lib.npm import install
from lib.oidc import ask
from lib.web import curl

HERE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "node_issuer")
SECRET = "a secret: & more"


class Browser:
    """Follows redirections and fills in the forms that it is shown."""

    def __init__(self, jar, fields):
        self.jar, self.fields = jar, fields

    def fill_in(self, text):
        found = {}
        for tag in re.findall(r"<(?:input|button)[^>]*>", text):
            one = dict(re.findall(r"(\w+)=\"([^\"]*)\"", tag))
            name = one.get("name")
            if name and name != "abort":
                found[name] = self.fields.get(name, html.unescape(one.get("value", "")))
        return found

    def open(self, url, *args, body=None):
        at = url
        for _ in range(20):
            more = () if body is None else (
                "-H", "content-type: application/x-www-form-urlencoded")
            a = curl(at, "-b", self.jar, "-c", self.jar, "-H", "accept: text/html", *more, *args,
                     body=body)
            args = ()
            if a.status in (301, 302, 303, 307, 308):
                at, body = urllib.parse.urljoin(at, a.headers["location"]), None
                continue
            text = a.body.decode()
            form = re.search(r"<form[^>]*action=\"([^\"]*)\"", text)
            if not form:
                return at, text
            found = self.fill_in(text)
            at = urllib.parse.urljoin(at, html.unescape(form[1]))
            body = urllib.parse.urlencode(found).encode()
        raise AssertionError("it goes on for ever, last at " + at)


def start(node, port):
    env = dict(os.environ, no_proxy="127.0.0.1")
    issuer = subprocess.Popen(["node", "issuer.js", str(port), node.url + "/v1/login/callback"],
                              cwd=HERE, env=env, stdout=subprocess.PIPE,
                              stderr=subprocess.DEVNULL, text=True)
    assert issuer.stdout.readline() == "ready\n"
    return issuer


def log_in_and_out(node, folder):
    browser = Browser(os.path.join(folder, "jar"), {"login": "ann", "password": "x"})
    at, text = browser.open(node.url + "/v1/login/oidc")
    assert at.endswith("/ui/"), (at, text)

    def me():
        return curl(node.url + "/v1/me", "-b", browser.jar)
    who = me().json
    assert who["user"] == "oidc:ann-name" and who["roles"][0]["name"] == "dev", who
    # Signed out here, she is still known there; signed out there, too, she is asked again.
    curl(node.url + "/v1/logout", "-b", browser.jar, "-c", browser.jar, "-X", "POST")
    assert me().status == 401
    browser.fields = {}
    at, text = browser.open(node.url + "/v1/login/oidc")
    assert at.endswith("/ui/") and me().status == 200, (at, text)
    at, text = browser.open(node.url + "/v1/logout/oidc")
    assert "Sign-out Success" in text, (at, text)
    there = curl(node.url + "/v1/login/oidc", "-b", browser.jar, "-c", browser.jar, "-L")
    assert b'name="password"' in there.body, there


def log_in_a_device(node, folder):
    env = dict(os.environ, CONFMAN_SESSIONS=os.path.join(folder, "sessions"),
               CONFMAN_ENDPOINT=node.endpoint, no_proxy="127.0.0.1")
    login = subprocess.Popen([confman_bin(), "login", "--device"], env=env, text=True,
                             stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    code = re.search(r"code (\S+):", login.stderr.readline())[1]
    url = login.stderr.readline().strip()
    Browser(os.path.join(folder, "other"), {"login": "bob", "password": "x", "user_code": code}
            ).open(url)
    out, err = login.communicate(timeout=60)
    assert out == "user:  oidc:bob-name\nrole:  dev\n", (out, err)


def main():
    install(HERE, "oidc-provider")
    port, begun = free_port(), time.monotonic()
    node = Node(args=["--bcrypt-cost", "4", "--oidc-issuer", "http://127.0.0.1:%d" % port,
                      "--oidc-client-id", "confman", "--oidc-user-claim", "preferred_username",
                      "--oidc-map", "groups=staff:dev", "--oidc-fetch-gap", "100"])
    secret = os.path.join(node.folder, "client-secret")
    with open(secret, "w", encoding="ascii") as f:
        f.write(SECRET)
    node.args += ["--oidc-client-secret-file", secret]
    with node:
        ask(node, "PUT", "roles/dev", {"permissions": []})
        ask(node, "PUT", "users/root", {"roles": ["root"]})
        ask(node, "POST", "users/root?action=password", {"password": "root"})
        curl(node.url + "/v3/auth/enable", body=b"{}")
        issuer = start(node, port)
        try:
            wait_until(lambda: ask(node, "GET", "login/oidc").status == 302, 20, "it is known")
            log_in_and_out(node, node.folder)
            log_in_a_device(node, node.folder)
        finally:
            issuer.kill()
            issuer.wait()
    print("oidc-provider: logins of the page and of a device, signing out: %.1f s" %
          (time.monotonic() - begun))


if __name__ == "__main__":
    sys.exit(main())
