"""Changes the requests of lib.routes at random: their fields, parameters, headers and paths.

Names come from the server's source and from its answers, so a new option is tried without a change
here. A request that gets a new kind of answer is kept, and changed further.
"""
import collections
import copy
import functools
import json
import pathlib
import re
import urllib.parse

from lib.node import ROOT

Request = collections.namedtuple("Request", "method path query headers body")

NUMBERS = [0, 1, 2, 3, -1, 100, 255, 65536, 2**31 - 1, 2**31, 2**32, 2**53, 2**63 - 1, -2**63,
           2**64 - 1, 9223372036, 9223372036854775]
TEXTS = ["", " ", "true", "false", "a", "*", "/", "..", "a/b", "a,b", "a=b", "\0", "%s%n", 'a"\\\n',
         "\u00e9\U0001f600", "x" * 64, "x" * 255, "\u00e9" * 300, "x" * 5000, "{}", "[]", "AA==",
         "1s", "1ms", "0s", "-1s", "1h", "2562047h", "2099-01-01T00:00:00Z", "0001-01-01T00:00:00Z",
         "127.0.0.1", "::1", "http://127.0.0.1:1/", "app.", "app.k", "hid.", "hid.k", "${hid.k}",
         "${app.k}", "prod", "default", "team", "many", "eu", "us", "confman/"]
OTHERS: list = [True, True, False, None, 0.5, 1e308, [], {}]
FRESHNESS = [("max_staleness_ms", "0"), ("max_staleness_ms", "1"), ("max_staleness_ms", "60000"),
             *(("consistency", c) for c in ("local", "linearizable", "home", "global_quorum"))]
HEADERS = ["accept", "accept-encoding", "content-type", "content-encoding", "if-match", "prefer",
           "if-none-match", "last-event-id", "cache-control", "flagd-selector", "idempotency-key"]


@functools.cache
def source_words():
    """Returns the string literals that are near each literal in the source, and the headers."""
    near, headers = collections.defaultdict(set), set(HEADERS)
    for path in pathlib.Path(ROOT, "src").rglob("*.c"):
        if re.search(r"src/(api|node|core)/.*(?<!_test)\.c$", str(path)):
            words = re.findall(r'"([A-Za-z][\w-]{1,40})"', path.read_text())
            headers.update(word.lower() for word in words if word.lower().startswith("x-"))
            for i, word in enumerate(words):
                near[word.lower()].update(words[max(i - 12, 0):i + 12])
    return {word: sorted(others) for word, others in near.items()}, sorted(headers)


def varint(number):
    number &= 2**64 - 1
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def containers(value):
    if isinstance(value, (dict, list)):
        yield value
        for child in value.values() if isinstance(value, dict) else value:
            yield from containers(child)


class Mutator:
    """Makes the requests of one row."""

    def __init__(self, random):
        self.random, self.words, self.kept = random, ["name"], {}
        self.near, self.headers = source_words()

    def learn(self, request, status, text):
        kind = status, re.sub(r'(?<=: )"[^" ]*"|(?<=":)"[^" ]*"|\S*\d\S*', "", text[:400])
        if kind in self.kept or len(self.kept) >= 200:
            return
        self.kept[kind] = request
        found = re.findall(r"[A-Za-z][\w-]+", text[:2000] + repr(request[1:]) * (status < 300))
        self.words += sorted({w for w in found if w.lower() in self.near} - set(self.words))

    def name(self):
        word = self.random.choice(self.words)
        return self.random.choice([word, self.random.choice(self.near[word.lower()])])

    def value(self):
        kind = self.random.randrange(11)
        if kind == 0:
            return [self.value()] * self.random.choice([1, 1, 2, 70])
        if kind == 1:
            return {self.name(): self.value()}
        if kind == 2:
            return self.name()
        return copy.copy(self.random.choice([NUMBERS, OTHERS, TEXTS, TEXTS][kind % 4]))

    def text(self):
        value = self.value()
        return (value if isinstance(value, str) else json.dumps(value))[:5000]

    def protobuf_field(self):
        number, kind = self.random.randint(1, self.random.choice([4, 13])), self.random.randrange(5)
        if kind < 2:
            return varint(number << 3) + varint(self.random.choice(NUMBERS))
        data = self.protobuf_field() if kind == 2 else self.text().encode()
        return varint(number << 3 | 2) + varint(len(data)) + data

    def change_body(self, body):
        if isinstance(body, bytes):
            return body + self.protobuf_field()
        body = json.loads(json.dumps(body))
        if not isinstance(body, (dict, list)):
            return self.value()
        place = self.random.choice(list(containers(body)))
        keys = list(place) if isinstance(place, dict) else range(len(place))
        kind = self.random.randrange(8) if keys else 7
        if kind == 0:
            del place[self.random.choice(keys)]
        elif kind < 4:
            place[self.random.choice(keys)] = self.value()
        elif isinstance(place, dict):
            place[self.name()] = self.value()
        else:
            place.append(self.random.choice([*place, self.value()]))
        return body

    def change_path(self, path):
        if self.random.randrange(3) == 0:
            return "/dry-run" + path
        parent = self.random.choice([path + "/", path, path.rpartition("/")[0] + "/"])
        return parent + urllib.parse.quote(self.random.choice(TEXTS))

    def change(self, request):
        kind = self.random.randrange(20 if request.body is not None else 10)
        if kind >= 10:
            return request._replace(body=self.change_body(request.body))
        if kind == 0:
            return request._replace(path=self.change_path(request.path))
        if kind < 3:
            header = {self.random.choice(self.headers): urllib.parse.quote(self.text(), '*/,="')}
            return request._replace(headers=request.headers | header)
        if kind == 3:
            name, value = self.random.choice(FRESHNESS)
        else:
            name = self.random.choice([*request.query, self.name(), self.name(), self.name()])
            value = self.random.choice(["true", self.text(), self.text(), self.text()])
        return request._replace(query=request.query | {name: value})

    def next(self, original):
        accepted = [request for (status, _), request in self.kept.items() if status < 300]
        choices = self.random.choice([[], accepted, accepted, list(self.kept.values())])
        return self.change(self.random.choice(choices or [original]))
