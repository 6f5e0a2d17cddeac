"""What writes have answered and stored, without what differs between two equal runs."""
import base64
import json
import re
from typing import Any, Iterable, Iterator

from generated.writes.cell import Cell
from generated.writes.wire import Answer
from lib.http_client import b64

# Times, revisions, the IDs that are made from revisions, and random values.
VARYING_FIELD = re.compile(
    r"(?i).*(revision|index|_ms|_time|token|accessor|sha256|digest|hash|serial\w*)|id|base|rev|"
    r"draft|rollout|header|plan|fence|crc|.*_id|.*ttl|lease_duration|(cipher|plain)text|config|"
    r"created_environments|renew_after_s|root_keys|rewrap.*|follows|followed_by|after_draft")
# The writes of the checks have no digits in their names and texts, so all digits can go.
# "Y2VsbD" begins the name of a cell in base64.
VARYING_TEXT = re.compile(r"(?s)-----BEGIN.*-----|\b(cm[a-z]+_|hvs\.|vault:v)\S+|Y2VsbD\S*|"
                          r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{8,}|\d+")
BASE64 = re.compile(r"[\w+/=-]{24,}")
LARGE = 10 ** 6     # A number from here on is a time or a hash.
# The leader writes these when its timers say so, and the fence only orders writes.
BACKGROUND = re.compile("confman/(services/|probes|fence|transit-count/|timeline/|notified/|"
                        "login/|rollout-state/|seal)")
# All cells share these, and the first one creates them.
SHARED = re.compile("confman/(env/(dev|staging|prod)|vault/mounts|mesh/ring/authority)")
# Users see the versions of these keys. The leader may rewrite others at any time.
VERSIONED = re.compile("confman/(config|flag|secret|env|schema|guard)/|(?!confman/)")
SECRET = re.compile("confman/secret/([^/]+)/(.+)")


def masked(value: Any) -> Any:
    if isinstance(value, dict):
        return {masked(name): "*" if VARYING_FIELD.fullmatch(name) else masked(field)
                for name, field in value.items()}
    if isinstance(value, list):
        return sorted(map(masked, value), key=repr)
    if isinstance(value, str):
        return VARYING_TEXT.sub("*", BASE64.sub(
            lambda run: "*" if sum(map(str.isupper, run[0])) > 1 else run[0], value))
    return "*" if isinstance(value, int) and abs(value) >= LARGE else value


def masked_text(text: str) -> Any:
    try:
        return masked(json.loads(text))
    except ValueError:
        return masked(text)


def response(answer: Answer) -> Any:
    """All refusals are alike, because a check may be made before or during the commit."""
    return dict(status=answer.status, body=masked_text(answer.text)) if answer.accepted else None


def revision(cell: Cell) -> int:
    return int(json.loads(cell.must("root POST /v3/auth/status {}").text)["header"]["revision"])


def stored(cell: Cell, **filters: int) -> Iterator[tuple[str, int, bytes]]:
    """The name, version and value of each key that passes the filters of etcd's Range."""
    request = json.dumps(dict(key=b64("\0"), range_end=b64("\0"), **filters))
    answer = cell.server.http(cell.words["root"], "POST", "/v3/kv/range", request).answer()
    assert answer.accepted, answer
    for pair in json.loads(answer.text).get("kvs", ()):
        key = base64.b64decode(pair["key"]).decode()
        if not BACKGROUND.match(key) and not SHARED.fullmatch(key):
            yield key, int(pair["version"]), base64.b64decode(pair.get("value", ""))


def state(cell: Cell, since: int, reads: Iterable[str]) -> dict[str, list[Any]]:
    """The keys that were created after a revision, and the responses to further reads. The content
    of a binary record does not count, but a secret is also read."""
    found: dict[str, list[Any]] = {}
    reads = list(reads)
    for key, version, value in stored(cell, min_create_revision=since + 1):
        is_text = value.isascii() and value[:1] >= b" "
        found.setdefault(masked(key), []).append([version if VERSIONED.match(key) else 0,
                                                  masked_text(value.decode()) if is_text else None])
        if secret := SECRET.fullmatch(key):
            reads += [f"root GET /v1/secrets/{secret[2]}?namespace={secret[1]}&metadata={metadata}"
                      for metadata in ("false", "true")]
    for read in reads:
        found[masked(read)] = [response(cell.run(read))]
    return {name: sorted(values, key=repr) for name, values in found.items()}


def differences(one: Any, other: Any, path: str = "") -> Iterator[str]:
    if isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        one, other = dict(enumerate(one)), dict(enumerate(other))
    if isinstance(one, dict) and isinstance(other, dict):
        for name in {**one, **other}:
            yield from differences(one.get(name), other.get(name), f"{path} {name}")
    elif one != other:
        yield f"{path.strip()} is {one!r:.200}, not {other!r:.200}"
