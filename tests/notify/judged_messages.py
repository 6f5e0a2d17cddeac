"""Each kind of target's messages, with awkward text, as third-party libraries read them.
`make conformance` runs it. No chat service takes part.

MESSAGE_SEED repeats a run, and MESSAGE_PROJECTS sets its size.
"""
import json
import os
import random
import re
import subprocess
import sys
import tempfile
import unittest
from typing import Any

from lib import messages
from lib.messages import CHATS, MAIL_HOST, UI_URL, Project, awkward, read_mail
from lib.node import ROOT, free_port, make_certificate
from lib.npm import install
from lib.projects import enable_auth
from lib.receivers import HttpReceiver, MailReceiver, tls_context
from lib.seal import sealed_node

JUDGES = os.path.join(ROOT, "tests", "notify", "judges")
PACKAGES = os.path.join(ROOT, "build", "clients", "messages")
MATTERMOST = os.path.join(ROOT, "build", "clients", "bin", "read-mattermost")
SEED = int(os.environ.get("MESSAGE_SEED") or random.randrange(10**6))
PROJECTS = int(os.environ.get("MESSAGE_PROJECTS", "20"))
REASON_BYTES_MAX = 1000
AUTHORS = ("ann", "@channel", "<!here>", "*b*_[x](y)", "ann@example.test", "\u202e日本")


def judge(kind: str, body: bytes) -> Any:
    command = ([MATTERMOST] if kind == "mattermost" else
               ["node", "read.js", kind] if kind in ("discord", "teams") else
               [sys.executable, "read.py", kind])
    path = os.pathsep.join((PACKAGES, os.path.join(ROOT, "tests")))
    done = subprocess.run(command, input=body, cwd=JUDGES, env=dict(os.environ, PYTHONPATH=path),
                          capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return json.loads(done.stdout)


def read_chat(kind: str, body: bytes) -> messages.Paragraphs:
    text, links = judge(kind, body)
    # Mattermost looks for mentions in the visible text, with code that its packages lack.
    assert kind != "mattermost" or not re.search(r"(?<![^\W_])@\w", text), text
    return messages.split(text, links)


@unittest.skipUnless(os.path.isdir(PACKAGES), "tools/clients.sh installs the validators")
class Judged(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        install(JUDGES, "the libraries of Discord and Adaptive Cards")
        subprocess.run(["go", "build", "-o", MATTERMOST, "."], check=True,
                       cwd=os.path.join(JUDGES, "mattermost"))
        sys.path.append(PACKAGES)

    def start_mail_server(self, certificate: tuple[str, str]) -> int:
        from aiosmtpd.controller import Controller
        from aiosmtpd.smtp import AuthResult
        self.mails: list[Any] = []

        def log_in(_server: Any, _session: Any, _envelope: Any, _how: str, given: Any) -> Any:
            return AuthResult(success=[x.decode() for x in given] == MailReceiver.login)
        server = Controller(self, "127.0.0.1", free_port(), tls_context=tls_context(certificate),
                            require_starttls=True, auth_required=True, authenticator=log_in,
                            server_hostname=MAIL_HOST, ready_timeout=60)
        server.start()
        self.addCleanup(server.stop)
        return server.port

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Any) -> str:
        self.mails.append((envelope.rcpt_tos, envelope.content))
        return "250 OK"

    def test_awkward_text_stays_text(self) -> None:
        print("MESSAGE_SEED=%d" % SEED)
        rng, http = random.Random(SEED), self.enterContext(HttpReceiver())
        certificate = make_certificate(self.enterContext(tempfile.TemporaryDirectory()), MAIL_HOST)
        port = self.start_mail_server(certificate)
        root = enable_auth(self.enterContext(sealed_node(args=(
            "--bcrypt-cost", "4", "--ui-url", UI_URL, "--notify-ca-file", certificate[0],
            "--notify-allow", "%s,%s:%d" % (http.endpoint, MAIL_HOST, port)))))
        authors = [messages.add_author(root, name) for name in AUTHORS]
        projects = [Project(root, "p%d" % i, http, port) for i in range(PROJECTS)]
        for project in projects:
            for _ in range(rng.choice((1, 2, 5, 9, 14))):
                project.change(awkward(rng, REASON_BYTES_MAX), rng.choice(authors))
        counts = dict.fromkeys((*CHATS, "email", "webhook"), 0)
        for p in projects:
            for kind in CHATS:
                counts[kind] += p.check(lambda: [r.body for r in p.requests(kind)],
                                        lambda body: read_chat(kind, body))
            counts["email"] += p.check(lambda: [data for to, data in list(self.mails)
                                                if to == [p.name + "@example.test"]], read_mail)
            for r in p.requests("webhook"):
                judge("webhook", json.dumps([p.secret, r.headers, r.body.decode()]).encode())
                counts["webhook"] += 1
        print("events:", sum(p.changes for p in projects), "messages:", counts)

    def test_the_judges_refuse_bad_messages(self) -> None:
        link = dict(type="link", url=UI_URL, text="x")
        section = dict(type="rich_text_section", elements=[dict(type="text", text=""), link])
        card = dict(type="AdaptiveCard", version="1.2", body=[dict(type="Nothing")])
        discord = dict(allowed_mentions=dict(parse=[]), flags=4)
        for kind, body in (
                ("slack", dict(text="x", blocks=[dict(type="rich_text", elements=[section])])),
                ("mattermost", dict(text="`code`")), ("mattermost", dict(text="a" * 16384)),
                ("teams", dict(type="message", attachments=[dict(
                    contentType="application/vnd.microsoft.card.adaptive", content=card)])),
                ("discord", dict(discord, content="@everyone")),
                ("discord", dict(discord, content="")), ("google-chat", dict(cardsV2=[dict(x=1)])),
                ("webhook", ["whsec_" + "A" * 44, {}, "{}"])):
            with self.subTest(kind), self.assertRaises(AssertionError):
                judge(kind, json.dumps(body).encode())
