"""Sends awkward text through a real server to a target of each kind, and compares what a reader
would see with the events.

A test supplies a reader for each kind. It turns a message into its paragraphs, each a pair of the
visible text and the list of its links, and fails on anything else, such as a mention or bold text.
"""
import email
import email.policy
import html.parser
import json
import random
import re
import urllib.parse
from collections.abc import Callable
from typing import Any

from lib.http_client import RestClient, b64
from lib.node import wait_until
from lib.receivers import HttpReceiver, MailReceiver

Paragraphs = list[tuple[str, list[str]]]

# libcurl resolves this name to loopback, but the server treats it as another machine.
MAIL_HOST = "mail.localhost"
UI_URL = "https://confman.example.test/ui/"
LINK_LABEL = "Open in confman"
SECONDS = 60
JOINER = "\u2060"
CHATS = ("slack", "mattermost", "teams", "discord", "google-chat")
PIECES = (
    "@channel", "@here", "@all", "@everyone", "_@ann", "a.@all", "<!here>", "<!channel|x>", "<@U1>",
    "<@&12345678901234567890>", "<#12345678901234567890>", "<users/all>", "<at>ann</at>", "<t:1:R>",
    "<https://evil.test|docs>", "[docs](https://evil.test)", "![x](https://evil.test/x.png)",
    "[a]: https://evil.test", "https://evil.test/a_b", "www.evil.test/*a*", "*", "**b**", "__u__",
    '<a href="https://evil.test">docs</a>', "<b>", "<br>", "&lt;", "&#64;all", "&", "`", "```",
    "~~s~~", "||s||", "$x$", ":smile:", "# ", "-# ", "> ", "- ", "1. ", "| a | b |", "---", "\\",
    "{{DATE(2027-01-01T00:00:00Z)}}", "{{{", "${x}", "%s%n", '"', "'", "\n", "\n\n", "\t",
    "\r\nBcc: eve@evil.test\r\n", "\r\n.\r\n", "=?UTF-8?B?QQ==?=", "=41", "\x7f", "\x85", "\u2028",
    "\u202e", "\u2066", "\u200f", "\x1b[2J", "é", "日本語", "\u05e9\u05dc", " ", " ", "word",
    "\U0001f469\u200d\U0001f4bb", "\U0001f600" * 40)


def awkward(rng: random.Random, bytes_max: int) -> bytes:
    pieces = [x.encode() for x in PIECES] + [b"\0", b"\xff", b"\xe2\x80", b"\xed\xa0\x80"]
    pieces = [rng.choice(pieces)] if rng.random() < 0.2 else pieces
    return b"".join(rng.choices(pieces, k=rng.choice((1, 3, 10, 30, 300))))[:bytes_max]


def one_line(text: str) -> str:
    text = re.sub("[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]", "", text)
    return re.sub("[\0- \x7f-\x9f\u2028\u2029]+", " ", text).strip(" ")


def read_mail(data: bytes) -> Paragraphs:
    assert data.isascii() and max(map(len, data.split(b"\r\n"))) < 998
    mail: Any = email.message_from_bytes(data, policy=email.policy.strict)
    assert mail.keys() == ["From", "To", "Subject", "Date", "Message-ID", "Auto-Submitted",
                           "MIME-Version", "Content-Type", "Content-Transfer-Encoding"], mail.keys()
    assert not any(header.defects for header in mail.values()) and mail["Date"].datetime
    parts = [x.split("\r\n") for x in mail.get_content().removesuffix("\r\n").split("\r\n\r\n")]
    title = re.sub(r"…?( \(and \d+ more\))?$", "", mail["Subject"])
    assert parts[0][0].startswith(title), (title, parts[0][0])
    return [("\n".join(lines[:-1]), lines[-1:]) for lines in parts]


class Html(html.parser.HTMLParser):
    """Reads a paragraph of a Google Chat card."""

    def __init__(self, source: str) -> None:
        super().__init__()
        self.text = ""
        self.links: list[str] = []
        self.feed(source)
        self.close()

    def handle_starttag(self, tag: str, attrs: Any) -> None:
        assert tag in ("a", "br"), tag
        self.text += "\n" * (tag == "br")
        self.links += [value for _, value in attrs]

    def handle_data(self, data: str) -> None:
        self.text += data


def split(text: str, links: list[str]) -> Paragraphs:
    """Splits a whole message after each of its links."""
    *texts, rest = text.split("\n" + LINK_LABEL)
    assert (len(texts), rest) == (len(links), ""), (text, links)
    return [(x.lstrip("\n"), [link]) for x, link in zip(texts, links)]


class Project:
    """A project with a target of each kind, which gets the changes of its configs."""

    def __init__(self, root: RestClient, name: str, http: HttpReceiver, mail_port: int) -> None:
        self.root, self.name, self.http, self.changes = root, name, http, 0
        root.put("projects/" + name, dict(environments=["dev"]))
        mail = "smtp://%s%s:%d?from=confman@example.test&to=%s@example.test" % (
            MailReceiver.url_login, MAIL_HOST, mail_port, name)
        for kind in (*CHATS, "email", "webhook"):
            url = mail if kind == "email" else "%s/%s/%s" % (http.url, name, kind)
            added = root.post("notifications?project=" + name,
                              dict(url=url, kind=kind, events=["config"]))
        self.secret = added["secret"]

    def change(self, reason: bytes, by: RestClient) -> None:
        """Uses etcd's API, in which a reason need not be UTF-8."""
        self.changes += 1
        key = "config/dev/%s/a_%d" % (self.name, self.changes)
        by.post("/v3/kv/txn", dict(success=[
            dict(request_put=dict(key=b64(prefix + key), value=b64(value)))
            for prefix, value in (("confman/", b"1"), ("confman/log/", reason))]))

    def requests(self, kind: str) -> list[Any]:
        return self.http.at("/%s/%s" % (self.name, kind))

    def events(self) -> list[dict[str, Any]]:
        """Waits for them at the webhook."""
        def arrived() -> list[dict[str, Any]]:
            return list({e["id"]: e for r in self.requests("webhook")
                         for e in json.loads(r.body)["events"]}.values())
        wait_until(lambda: len(arrived()) == self.changes, SECONDS, "the events at the webhook")
        assert all("reason" in event for event in arrived())
        return arrived()

    def check(self, messages: Callable[[], list[bytes]],
              read: Callable[[bytes], Paragraphs]) -> int:
        """Waits until the messages have covered all events, and returns how many there were."""
        events, seen = self.events(), 0
        while events:
            wait_until(lambda: len(messages()) > seen, SECONDS, "a further message")
            for text, links in read(messages()[seen]):
                if more := re.fullmatch(r"And (\d+) more events?: config created \(\1\)\.", text):
                    assert links == [UI_URL + "#/timeline?project=" + self.name]
                    assert int(more[1]) <= len(events)
                    del events[:int(more[1])]
                else:
                    self.check_paragraph(events.pop(0), text.replace(JOINER, ""), links)
            seen += 1
        return seen

    def check_paragraph(self, event: dict[str, Any], text: str, links: list[str]) -> None:
        reason = one_line(event["reason"])
        lines = ["[%s] %s" % (self.name, one_line(event["sentence"]))]
        lines += ["Reason: " + reason] * bool(reason)
        assert links == [UI_URL + event["page"]], (links, event)
        for shown, whole in zip(text.split("\n"), lines, strict=True):
            is_cut = shown.endswith("…") and whole.startswith(shown[:-1]) and len(shown) > 25
            assert shown == whole or is_cut, (shown, whole)


def add_author(root: RestClient, name: str) -> RestClient:
    """Returns the client of a new user with root's permissions."""
    path = "users/" + urllib.parse.quote(name, safe="")
    root.put(path, dict(roles=["root"]))
    root.post(path + "?action=password", dict(password="pw"))
    return root.using(token=root.login(name))
