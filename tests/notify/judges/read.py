"""read.py slack|google-chat|webhook: reads a request from standard input with the service's
library, and prints its visible text and its links as JSON. These libraries need their own versions
of protobuf and others, so they run in a process of their own."""
import json
import sys
from typing import Any

from lib.messages import Html


def slack(body: str) -> tuple[str, list[str]]:
    import blockkit
    sent, text, links, blocks = json.loads(body), "", [], []
    for block in sent["blocks"]:
        [section] = block["elements"]
        words, link = section["elements"]
        blocks.append(blockkit.RichText([blockkit.RichTextSection(
            [blockkit.RichTextEl(words["text"]), blockkit.RichLinkEl(link["url"], link["text"])])]))
        text += words["text"] + link["text"]
        links.append(link["url"])
    built = blockkit.Message(sent["text"], blocks, mrkdwn=False).build()
    assert sent == dict(built, unfurl_links=False, unfurl_media=False), (sent, built)
    assert "<" not in sent["text"]
    return text, links


def google_chat(body: str) -> tuple[str, list[str]]:
    from google.apps import chat_v1
    message = chat_v1.Message.from_json(body)
    assert not message.text and "<users/" not in message.fallback_text
    assert len(body.encode()) <= 32000
    paragraphs = Html("".join(widget.text_paragraph.text for card in message.cards_v2
                              for section in card.card.sections for widget in section.widgets))
    return paragraphs.text, paragraphs.links


def webhook(body: str) -> Any:
    import standardwebhooks
    secret, headers, body = json.loads(body)
    return standardwebhooks.Webhook(secret).verify(body, headers)


if __name__ == "__main__":
    readers: Any = {"slack": slack, "google-chat": google_chat, "webhook": webhook}
    print(json.dumps(readers[sys.argv[1]](sys.stdin.read())))
