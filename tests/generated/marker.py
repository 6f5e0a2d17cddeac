"""Finds the words of other projects in what a caller has received, and judges them."""
import base64
import collections
import re
from typing import NamedTuple

from generated.company import KINDS
from generated.templates import Response

MARKER = "aardvark"
# The partner shares objects with our project and uses ours. The stranger has nothing to do with it.
STEMS = dict(partner=MARKER + "pal", stranger=MARKER + "far")
WORDS = {stem + kind: f"{side}'s {kind}" for side, stem in STEMS.items() for kind in KINDS}
_WORD = re.compile("|".join([*sorted(WORDS, key=len, reverse=True), MARKER]))
# The marker in base64, at each of the three positions in a group.
_ENCODED = [base64.b64encode(b" " * shift + MARKER.encode()).decode()[shift + bool(shift):10]
            for shift in range(3)]


def words_in(text: str) -> set[str]:
    """Also in capitals, in hexadecimal and in base64, as in certificates and page tokens."""
    joined = text.replace("\\n", "").replace("\n", "")
    if any(form in joined for form in _ENCODED):
        for run in re.findall(r"[\w+/-]{10,}", joined, re.ASCII):
            for start in range(4):
                digits = run[start:].replace("-", "+").replace("_", "/")
                text += " " + base64.b64decode(
                    digits + "A" * (-len(digits) % 4)).decode("latin-1")
    if MARKER.encode().hex() in joined:
        text += " " + MARKER
    text = text.lower()
    return {WORDS.get(word, "marker") for word in _WORD.findall(text)} if MARKER in text else set()


class Shared(NamedTuple):
    """What a project sees of others on purpose. The page of the manual has the quoted words."""
    words: str          # a pattern for values of WORDS
    operations: str     # a pattern
    page: str
    quote: str


SHARED = [
    Shared("partner's (project|shared.*)", ".*", "start/projects.md",
           "An owner lets another project read one config, secret or segment"),
    Shared("stranger's (service|instance|tag|metadata)", ".*", "start/projects.md",
           "registers its services, and looks up any service"),
    Shared(".* domain", "vault PKI_(RAW_)?CERT:GET", "operate/security.md",
           "the certificates and CRLs of [projects' CAs]")]


class Observations:
    """A word that the caller has sent does not count in the response, unless it shows root that
    the request has found its object."""

    def __init__(self) -> None:
        self.tried: set[str] = set()
        self.leaks: dict[str, str] = {}
        self.seen_by_root: dict[str, set[str]] = collections.defaultdict(set)

    def add(self, operation: str, who: str, sent: object, response: Response) -> None:
        received = response.text + response.headers
        words = words_in(received)
        if words and not (who == "root" and response.is_success):
            words -= words_in(str(sent))
        if who == "root":
            self.seen_by_root[operation] |= words
            return
        self.tried.add(operation)
        for word in words:
            if not any(re.fullmatch(one.words, word) and re.fullmatch(one.operations, operation)
                       for one in SHARED):
                at = max(received.lower().find(next(
                    (key for key, value in WORDS.items() if value == word), MARKER)), 0)
                self.leaks.setdefault(f"{operation} shows the {word}", "%s sent %s and got %r" % (
                    who, str(sent)[:300], received[max(at - 200, 0):at + 100]))

    def cases(self) -> list[str]:
        return [f"{operation} shows the {word}" for operation in self.tried
                for word in (*WORDS.values(), "marker")]
