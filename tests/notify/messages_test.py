"""What each kind of target receives, how mail is sent, and the commands that manage targets.
judged_messages.py shows the messages to third-party libraries."""
import html
import json
import os
import pathlib
import random
import re
import tempfile
import unittest
from typing import Any

from lib import messages
from lib.messages import CHATS, MAIL_HOST, SECONDS, UI_URL, Project, awkward, read_mail
from lib.node import ROOT, confman_only, make_certificate, wait_until
from lib.projects import ProjectTest
from lib.receivers import HttpReceiver, MailReceiver
from lib.seal import sealed_node
from lib.targets import Hook


def read_markdown(source: str) -> tuple[str, list[str]]:
    link = r"\[(%s)\]\(([^()\s]+)\)" % messages.LINK_LABEL
    text = re.sub(link, r"\1", source)
    assert not re.search(r"[][*_~`<>|#]|(?<![^\W_])@\w", re.sub(r"\\.", ".", text)), text
    return (re.sub(r"\\(.)|&lt;", lambda x: x[1] or "<", text),
            [url for _, url in re.findall(link, source)])


def read_chat(kind: str, body: bytes) -> messages.Paragraphs:
    sent = json.loads(body)
    if kind == "slack":
        assert "<" not in sent["text"] and html.unescape(sent["text"]).startswith("[")
        parts = [x for block in sent["blocks"] for x in block["elements"][0]["elements"]]
        return messages.split("".join(x["text"] for x in parts),
                              [x["url"] for x in parts if x["type"] != "text"])
    if kind == "teams":
        parts = [block["inlines"][0] for block in sent["attachments"][0]["content"]["body"]]
        assert not re.search(r"<at>|\{\{", body.decode())
        return messages.split("\n".join(x["text"] for x in parts),
                              [x["selectAction"]["url"] for x in parts if "selectAction" in x])
    if kind == "google-chat":
        page = messages.Html("".join(section["widgets"][0]["textParagraph"]["text"]
                                     for section in sent["cardsV2"][0]["card"]["sections"]))
        return messages.split(page.text, page.links)
    if kind == "discord":
        assert len(sent["content"]) <= 2000 and sent["allowed_mentions"] == {"parse": []}
    return messages.split(*read_markdown(sent.get("text") or sent["content"]))


def manual_check() -> Any:
    page = pathlib.Path(ROOT, "docs/operate/notifications.md").read_text(encoding="utf-8")
    names: dict[str, Any] = {}
    exec(re.findall(r"^```python\n(.*?)^```$", page, re.M | re.S)[0], names)
    return names["is_authentic"]


@confman_only
class Targets(ProjectTest):
    http: HttpReceiver
    mail: MailReceiver

    @classmethod
    def setUpClass(cls) -> None:
        folder = cls.enterClassContext(tempfile.TemporaryDirectory())
        certificate = make_certificate(folder, MAIL_HOST)
        cls.http = cls.enterClassContext(HttpReceiver())
        cls.mail = cls.enterClassContext(MailReceiver(certificate))
        cls.args = ("--ui-url", UI_URL, "--notify-ca-file", certificate[0], "--notify-allow",
                    "%s,%s:%d" % (cls.http.endpoint, MAIL_HOST, cls.mail.port),
                    "--audit-log", folder + "/audit.log")
        super().setUpClass()

    def cli(self, role: str) -> Any:
        return self.node.cli.using(token=self.shop.tokens[role], env={"CONFMAN_PROJECT": "shop"})

    def test_awkward_text_stays_text(self) -> None:
        rng, project = random.Random(1), Project(self.root, "odd", self.http, self.mail.port)
        author = messages.add_author(self.root, "*<!here>_@all")
        for _ in range(14):
            project.change(awkward(rng, 1000), author)
        for kind in CHATS:
            project.check(lambda: [r.body for r in project.requests(kind)],
                          lambda body: read_chat(kind, body))
        project.check(lambda: [mail.data for mail in list(self.mail.mails)], read_mail)
        self.assertEqual(self.mail.mails[0][:2], ("confman@example.test", ["odd@example.test"]))

    def test_a_burst_begins_with_what_is_urgent(self) -> None:
        root, hook = self.node.cli.using(token=self.root.login("root")), self.enterContext(Hook())
        root.must("flag", "set", "urgent", "-", stdin=json.dumps(
            dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")))
        self.root.post("notifications", dict(url=hook.url, kind="slack", name="burst",
                                             events=["config", "flag"]))
        self.addCleanup(self.root.delete, "notifications/burst")
        hook.status = 503
        for i in range(14):
            self.root.set_config("burst%d" % i, 1)
        root.must("flag", "disable", "urgent")
        wait_until(lambda: any(b"urgent" in x.body for x in list(hook.posts)), SECONDS, "the flag")
        first, *_, last = read_chat("slack", hook.posts[-1].body)
        self.assertIn("Flag urgent was switched off", first[0])
        self.assertEqual(last[0], "And 5 more events: config created (5).")

    def test_an_owner_manages_a_webhook_that_the_manuals_code_verifies(self) -> None:
        owner, url = self.cli("owner"), self.http.url + "/own?token=HIDDEN"
        secret = owner.must("project", "notify", "add", "-", "-e", "prod", stdin=url + "\n").strip()
        self.assertIn("would send", owner.must("project", "notify", "test", "webhook", "--dry-run"))
        self.assertIn("accepted", owner.must("project", "notify", "test", "webhook"))
        [(path, headers, body)] = self.http.at("/own")
        self.assertEqual(path, "/own?token=HIDDEN")
        is_authentic = manual_check()
        self.assertTrue(is_authentic(secret, headers, body))
        self.assertFalse(is_authentic(secret, headers, body.replace(b"shop", b"shoq")))
        self.assertFalse(is_authentic("whsec_" + "A" * 44, headers, body))

        developer = self.cli("developer")
        listed = developer.must("project", "notify", "list")
        self.assertEqual(listed.split("\t")[:6],
                         ["webhook", "webhook", self.http.endpoint, "prod", "default", "ok"])
        as_json = developer.must("project", "notify", "list", "--output", "json")
        self.assertEqual([x["name"] for x in json.loads(as_json)["targets"]], ["webhook"])
        self.assertNotRegex(listed + as_json, "HIDDEN|whsec_")
        for words in (("add", url), ("test", "webhook"), ("remove", "webhook")):
            self.assertIn("owner", developer.expect(1, "project", "notify", *words).stderr)
        owner.must("project", "notify", "remove", "webhook")
        self.assertEqual(owner.must("project", "notify", "list"), "")

    def test_errors_say_what_to_do_without_the_url(self) -> None:
        owner, url = self.cli("owner"), self.http.url + "/HIDDEN"
        for status, words, said in (
                (1, ("add", url.replace("127.0.0.1", "localhost")), "notify-allow"),
                (1, ("add", url.removeprefix("http://")), "must begin with https://"),
                (1, ("add", "smtp://u:HIDDEN@a?to=a@x"), "from=ADDRESS&to=ADDRESS"),
                (1, ("add", "-"), "https://|url"),
                (1, ("add", url, "--kind", "irc"), "must be slack, mattermost"),
                (1, ("add", url, "--events", "nothing"), "draft"),
                (1, ("add", url, "-e", "nowhere"), "nowhere"),
                (2, ("add", url, "shop"), "project before the URL"),
                (1, ("test", "none"), "project notify list")):
            with self.subTest(words):
                error = owner.expect(status, "project", "notify", *words).stderr
                self.assertRegex(error, said)
                self.assertNotIn("HIDDEN", error)
        self.assertNotIn("HIDDEN", owner.must("project", "notify", "add", url, "--dry-run"))
        self.assertEqual(owner.must("project", "notify", "list"), "")

    def test_the_example_of_a_setting_is_not_masked(self) -> None:
        root = self.node.cli.using(user="root:pw")
        for setting, example in (("ui-url=confman.example", "https://HOST/ui/"),
                                 ("backup-url=ftp://x/y", "s3://BUCKET/PREFIX")):
            self.assertIn(example, root.expect(1, "settings", "set", setting).stderr)

    def test_root_manages_the_clusters_targets_and_sees_failures(self) -> None:
        root, words = self.node.cli.using(user="root:pw"), ("cluster", "notify")
        add = (*words, "add", self.http.url + "/gone", "--kind", "slack", "--name", "ops",
               "--events", "schema")
        self.assertNotIn("/gone", self.cli("owner").expect(1, *add).stderr)
        self.assertIn("confman cluster notify test ops", root.must(*add))
        self.assertIn("404", root.expect(1, *words, "test", "ops").stderr)
        root.must("schema", "set", "s", "-", stdin='{"type": "number"}')
        wait_until(lambda: re.search("\tfailing\t.*404", root.must(*words, "list")), SECONDS,
                   "the failure")
        root.must(*words, "remove", "ops")


@confman_only
class Mail(unittest.TestCase):
    node: Any
    trusted: tuple[str, str]
    untrusted: tuple[str, str]

    @classmethod
    def setUpClass(cls) -> None:
        cls.trusted, cls.untrusted = (
            make_certificate(cls.enterClassContext(tempfile.TemporaryDirectory()), MAIL_HOST)
            for _ in range(2))
        cls.node = cls.enterClassContext(sealed_node(args=("--notify-ca-file", cls.trusted[0])))

    def add(self, server: MailReceiver, start: str, **fields: Any) -> str:
        """Returns the target's path."""
        self.enterContext(server)
        name, query = "t" + os.urandom(4).hex(), "?from=a@example.test&to=b@example.test,c@d.test"
        self.node.rest.post("notifications",
                            dict(url="%s:%d%s" % (start, server.port, query), name=name, **fields))
        self.addCleanup(self.node.rest.delete, "notifications/" + name)
        return "notifications/" + name

    def test_mail_is_sent_by_tls_or_to_this_machine(self) -> None:
        login = MailReceiver.url_login
        for server, start in ((MailReceiver(self.trusted), "smtp://" + login + MAIL_HOST),
                              (MailReceiver(self.trusted, True), "smtps://" + login + MAIL_HOST),
                              (MailReceiver(self.untrusted), "smtp://" + login + "127.0.0.1"),
                              (MailReceiver(), "smtp://127.0.0.1")):
            with self.subTest(start):
                self.node.rest.post(self.add(server, start) + ":test", {})
                self.assertEqual(server.logins, [server.login] * (login in start))
                self.assertEqual(server.mails[0].recipients, ["b@example.test", "c@d.test"])
                self.assertIn("This is a test", read_mail(server.mails[0].data)[0][0])

    def test_no_password_is_sent_without_verified_tls(self) -> None:
        for server, start, said in (
                (MailReceiver(), "smtp://u:p@" + MAIL_HOST, "does not offer STARTTLS"),
                (MailReceiver(self.untrusted), "smtp://u:p@" + MAIL_HOST, "certificate"),
                (MailReceiver(self.untrusted, True), "smtps://u:p@" + MAIL_HOST, "certificate"),
                (MailReceiver(self.trusted), "smtp://u:p@other.localhost", "certificate")):
            with self.subTest(start):
                answer = self.node.rest.expect(502, "POST", self.add(server, start) + ":test", {})
                self.assertIn(said, answer.text)
                self.assertEqual((server.logins, server.mails), ([], []))

    def test_a_refusal_shows_the_servers_words(self) -> None:
        path = self.add(MailReceiver(self.trusted), "smtp://u:HIDDEN@" + MAIL_HOST)
        answer = self.node.rest.expect(502, "POST", path + ":test", {})
        self.assertIn("535 wrong password", answer.text)
        self.assertNotIn("HIDDEN", answer.text)

    def test_a_temporary_refusal_is_retried(self) -> None:
        server = MailReceiver()
        server.refusals = ["451 try again later"]
        self.add(server, "smtp://127.0.0.1", events=["config"])
        self.node.rest.set_config("a", 1)
        wait_until(lambda: server.mails, SECONDS, "the mail")
        self.assertEqual(server.refusals, [])
        self.assertIn("Config a was created", read_mail(server.mails[0].data)[0][0])
