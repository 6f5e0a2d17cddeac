"""Exports 200 random flags, some of them off, and has flagd's own library evaluate the file. Each
flag gives the server's variant, or is left out and named. `make conformance` calls it."""
import json
import os
import re
import subprocess
import sys
from typing import Any

from lib.node import Node
from lib.npm import install
from lib.random_flags import VALUES, RandomFlags

FOLDER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "openfeature")
FLAGS, CONTEXTS = 200, 50
# Node's flagd fails where a rule compares a number with text that is none. The server gives false.
FAILED = False


class UsualFlags(RandomFlags):
    """Rules as people write them. Node's flagd hashes text beyond ASCII unlike flagd itself, and
    splits by other values than strings in its own way, so the contexts have none of those."""

    def wild(self, depth: int) -> Any:
        return self.condition(depth)

    def user(self) -> str:
        return super().user().replace("ü", "u")

    def context(self) -> dict[str, Any]:
        return dict({name: self.pick(values) for name, values in VALUES.items()},
                    email=self.pick(["ann@example.com", "Bob@Example.com", "qa-1@example.org"]),
                    org=dict(id=self.pick(["acme", "42", "globex"])), targetingKey=self.user())


def store(node: Node, cases: UsualFlags) -> list[str]:
    """Returns the names of the flags that are off."""
    node.rest.post("txn", [dict(kind="flagset", value={"$evaluators": cases.shared})])
    names: list[str] = []
    off = []
    while len(names) < FLAGS:
        name, flag = f"flag-{len(names)}", cases.flag(names)
        if cases.chance(0.7):
            flag.pop("bucketing", None)
        if node.rest.ask("PUT", "flags/" + name, flag).status != 201:
            continue
        names.append(name)
        if cases.chance(0.25):
            node.rest.post("txn", [dict(op="switch_off", kind="flag", key=name)])
            off.append(name)
    return off


def compare(seed: int) -> int:
    """Returns the number of faults."""
    cases = UsualFlags(seed)
    contexts = [cases.context() for _ in range(CONTEXTS)]
    with Node() as node:
        off = store(node, cases)
        export = node.cli.expect(0, "flag", "export")
        ours = [{flag["key"]: flag.get("variant") for flag in node.rest.post(
            "/ofrep/v1/evaluate/flags", dict(context=context))["flags"]} for context in contexts]
        node.add_environments("copy")
        node.cli.must("flag", "import", "-e", "copy", stdin=export.stdout)
        stored, copied = ({flag["name"]: flag["definition"] for flag in
                           node.rest.get("flags?environment=" + environment)["flags"]}
                          for environment in ("default", "copy"))
    theirs = json.loads(subprocess.run(
        ["node", "export.js"], cwd=FOLDER, check=True, stdout=subprocess.PIPE, text=True,
        input=json.dumps(dict(file=export.stdout, contexts=contexts))).stdout)
    named = set(re.findall(r"flag export: (\S+) is left out", export.stderr))
    faults = [f"{name} is neither exported nor named" for name in stored.keys() - named - {*theirs}]
    faults += [f"{name} differs after an import" for name in stored if stored[name] != copied[name]]
    faults += [f"{name} is off, but left out" for name in off if name in named]
    for name, variants in theirs.items():
        faults += [f"{name}: flagd gives {variant}, and the server {result[name]}, for {context}: "
                   f"{json.dumps(stored[name])}"
                   for context, variant, result in zip(contexts, variants, ours, strict=True)
                   if variant not in (result[name], FAILED)][:1]
    results = [variant for variants in theirs.values() for variant in variants]
    if results.count(FAILED) > len(results) / 10:
        faults.append("flagd fails too often")
    print(*faults, f"seed {seed}: {len(theirs)} flags for flagd, {len(off)} of them switched off; "
          f"{len(named)} left out and named; flagd failed in {results.count(FAILED)} of "
          f"{len(results)} evaluations; {len(faults)} faults", sep="\n")
    return len(faults)


def main() -> None:
    install(FOLDER, "flagd's library")
    seeds = [int(word) for word in sys.argv[1:]] or [1, 2, 3]
    failed = sum(compare(seed) > 0 for seed in seeds)
    print(f"{len(seeds) - failed} passed, {failed} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
