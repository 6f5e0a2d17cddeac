#!/usr/bin/env python3
"""Prints a page of docs/reference from the source: reference.py limits|keys

keys.md comes from src/core/keys/keys.def. limits.md comes from src/limits.txt, which is Markdown
with these additions:

    // TEXT             A comment.
      TEXT              An indented line continues the previous one.
    ITEM | LIMIT        A row. Consecutive rows make a table.
    {NAME}              The value of an enum constant or a macro in src. It must be defined once.
    {NAME@dir/file.c}   The same, from the file whose path ends so.
    {NAME@file.js}      A whole number that a file of web defines.
    {A * B}             A calculation. The only literals are 1 and 2, as in {NAME - 1}.
    {--name}            A parameter of param.def, followed by its default.
    {NAME UNIT}         The value is in bytes, KiB, us, ms or s, and is printed in a fitting unit.

Any other number is refused, unless it is in backquotes, because it could drift from the code.
The constants are read from the source text, since many of them are private to a .c file.
"""
import ast
import functools
import operator
import re
import sys
import textwrap
from collections import defaultdict
from pathlib import Path
from typing import Callable, NamedTuple

SRC = Path(__file__).resolve().parents[1] / "src"
STRING = r'"(?:\\.|[^"\\\n])*"'
NAME = r"\b[A-Z][A-Z0-9_]*\b"
OPERATORS: dict[type, Callable[[int, int], int]] = {
    ast.Add: operator.add, ast.Sub: operator.sub, ast.Mult: operator.mul,
    ast.Div: operator.floordiv, ast.LShift: operator.lshift}
SIZES = (("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("bytes", 1))
TIMES = (("days", 86400 * 10**6), ("hours", 3600 * 10**6), ("minutes", 60 * 10**6), ("s", 10**6),
         ("ms", 1000), ("us", 1))

KEYS_PAGE = """\
# Reserved keys

The server keeps its own records below `confman/`. *Raw* access to these keys through etcd's API \
(gRPC or `/v3/`) bypasses validation and filtering, so it needs stronger permissions than the \
other APIs. For example, a role that may register a service cannot write that service's key with \
`etcdctl`.

With [authentication](../operate/login.md) enabled, raw access needs one of three permissions:

- **key**: the read or write permission on the key. A role without write permission can still \
write a config or flag if it has the verb `put`, and delete one if it has the verb `delete`. The \
reason given for a change is stored below `confman/log/`. To access that reason, you need \
permission only on the item that was changed.
- **all**: the read or write permission on all of `confman/`, or on a wider range. Give this \
permission only to administrators and backup tools.
- **root**: the role `root`.

`make docs` generates this page from `src/core/keys/keys.def` and `tools/reference.py`.

| prefix | contents | raw read | raw write |
|---|---|---|---|
{rows}

Other keys below `confman/` follow etcd's ordinary rules. A refused request gets \
`etcdserver: permission denied`.

- Ranges, watches, compares and `prev_kv` count as reads. A range request needs permission for \
every reserved prefix in the range, even if the prefix has no keys.
- Every operation of a transaction is checked, in both branches and in nested transactions. Lock \
and election calls are checked as reads and writes of the keys below the name of the lock or \
election.
- If a raw write of a key needs the **all** or **root** permission, the key's lease is protected \
too. For example, a Consul session's lease is protected. You need **all** to revoke or renew a \
protected lease, list its keys, or attach a key to it. This rule also applies to \
`/v1/keys/{key}?lease=`.
- A raw write of a config or flag is not validated against schemas. The write also bypasses \
guards, except [guards](../configs/reviews.md) that refuse raw writes. To add a prerequisite or \
shared rule to a flag, you still need `read` on that prerequisite or rule.
- If you write a service record or event directly, the name in the value must match the name in \
the key. Otherwise the server ignores the record. A health check with an invalid HTTP method or \
header fails.
"""


class Mistake(Exception):
    """A fault in a table, with a message for its author."""


class Constant(NamedTuple):
    path: str
    text: str


def code_of(path: Path) -> str:
    """Returns the file without its comments."""
    return re.sub(rf"({STRING}|'(?:\\.|[^'\\])')|/\*.*?\*/", lambda m: m[1] or " ",
                  path.read_text(encoding="utf-8"), flags=re.S).replace("\\\n", "")


@functools.cache
def constants() -> dict[str, list[Constant]]:
    found = defaultdict(list)
    for path in sorted(SRC.rglob("*.[ch]")):
        if path.stem.endswith(("_test", "_fuzz")):
            continue
        code = code_of(path)
        pairs = re.findall(rf"^#define ({NAME}) (.+)", code, re.M)
        for body in re.findall(r"\benum\s*\w*\s*\{(.*?)\}", code, re.S):
            pairs += re.findall(rf"({NAME})\s*=([^,]+)", body)
        for name, text in pairs:
            found[name].append(Constant(f"/{path.relative_to(SRC)}", " ".join(text.split())))
    return found


def value_of(name: str, place: str, user: str) -> int:
    """Evaluates a constant. `user` is the C file whose definition names it, or empty."""
    if name == "INT32_MAX":
        return 2**31 - 1
    found = [c for c in constants()[name] if not place or c.path.endswith("/" + place)]
    script = SRC.parent / "web" / place
    if script.suffix == ".js" and script.exists():
        numbers = re.findall(rf"\b{name} = (\d+)[,;]", script.read_text(encoding="utf-8"))
        found = [Constant(f"/../web/{place}", number) for number in numbers]
    if user:  # A C file sees its own constants and those of headers.
        found = [c for c in found if c.path == user] or [c for c in found if c.path.endswith(".h")]
    if not found:
        raise Mistake(f"{name} is not defined in {place or 'src'}")
    if len(found) > 1:
        raise Mistake(f"{name} is defined in {' and '.join('src' + c.path for c in found)}: "
                      f"rename one, or write {name}@dir/file.c")
    return evaluate(found[0].text, found[0].path)


def evaluate(text: str, user: str = "") -> int:
    def walk(node: ast.expr) -> int:
        if isinstance(node, ast.Constant) and isinstance(node.value, int):
            return node.value
        if isinstance(node, ast.BinOp) and type(node.op) in OPERATORS:
            return OPERATORS[type(node.op)](walk(node.left), walk(node.right))
        raise SyntaxError

    plain = re.sub(r"\((?:u?int\d+_t|size_t)\)|\bU?INT64_C\b", "", text)
    plain = re.sub(r"\b(\d+)[uUlL]+\b", r"\1", plain)
    plain = re.sub(rf"({NAME})(?:@([\w/]+\.(?:c|h|js)))?",
                   lambda m: str(value_of(m[1], m[2] or "", user)), plain)
    try:
        return walk(ast.parse(plain.strip(), mode="eval").body)
    except SyntaxError:
        raise Mistake(f"cannot evaluate `{text}`") from None


def default_of(parameter: str) -> int:
    row = re.search(rf'^PARAM\(\w+,\s*"{re.escape(parameter)}",\s*NUMBER,([^,]+),',
                    code_of(SRC / "node/params/param.def"), re.M)
    if not row:
        raise Mistake(f"param.def has no number --{parameter}")
    return evaluate(row[1], "/node/params/param.def")


def for_people(value: int, unit: str) -> str:
    """Formats the value in the largest unit that needs no rounding."""
    if not unit:
        return f"{value:,}"
    units = SIZES if unit in dict(SIZES) else TIMES
    value *= dict(units)[unit]
    name, size = next((n, s) for n, s in units if value >= s and value * 2 % s == 0)
    if value == size and len(name) > 2:
        name = name.removesuffix("s")
    return f"{value // size:,}{'.5' if value % size else ''} {name}"


def fill(match: re.Match[str]) -> str:
    text, unit = match[1], match[2] or ""
    if text.startswith("--"):
        return f"`{text}` ({for_people(default_of(text[2:]), unit)})"
    if not re.search(NAME, text) or set(re.findall(r"\b\d+", text)) - {"1", "2"}:
        raise Mistake("give the number a name in the code")
    return for_people(evaluate(text), unit)


def limits_line(line: str) -> str:
    if re.search(r"(?<![\w./])\d", re.sub(r"`[^`]*`|\{[^}]*\}", "", line)):
        raise Mistake("write a number as {CONSTANT}")
    return re.sub(r"\{([^}]+?)(?: (bytes|KiB|us|ms|s))?\}", fill, line)


def limits_page(table: str) -> str:
    out = [""]
    for line in re.sub(r"\n +", " ", re.sub(r"(?m)^//.*\n", "", table)).splitlines():
        try:
            line = limits_line(line)
            if line.count("|") > 1:
                raise Mistake("a row has two cells")
        except Mistake as mistake:
            raise Mistake(f"src/limits.txt: {mistake}, in: {line}") from None
        if "|" in line and not out[-1].startswith("|"):
            out += ["| item | limit |", "|---|---|"]
        out.append(f"| {line} |" if "|" in line else line)
    return "\n".join(out).strip()


def keys_page() -> str:
    rows = []
    for row in re.split(r"(?m)^KEYS\(", code_of(SRC / "core/keys/keys.def"))[1:]:
        _, prefix, _, who, raw, _, _, _, text = (field.strip() for field in row.split(",", 8))
        text = "".join(ast.literal_eval(part) for part in re.findall(STRING, text))
        read = "all" if raw == "HIDDEN" else "key"
        write = "root" if who == "IDENTITY" else "key" if raw == "OPEN" else "all"
        rows.append(f"| `{prefix[1:-1]}` | {text} | {read} | {write} |")
    return KEYS_PAGE.replace("{rows}", "\n".join(rows))


def wrapped(line: str) -> str:
    if line.startswith("|"):
        return line
    return textwrap.fill(line, 170, subsequent_indent="  " if line.startswith("- ") else "",
                         break_on_hyphens=False)


def main() -> None:
    if sys.argv[1:] not in (["limits"], ["keys"]):
        sys.exit("usage: reference.py limits|keys")
    try:
        page = keys_page() if sys.argv[1] == "keys" else limits_page(
            (SRC / "limits.txt").read_text(encoding="utf-8"))
    except Mistake as mistake:
        sys.exit(str(mistake))
    sys.stdout.buffer.write("".join(wrapped(line) + "\n" for line in page.splitlines()).encode())


if __name__ == "__main__":
    main()
