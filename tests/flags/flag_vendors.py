"""Imports of other systems' flags, held against those systems' own test data: each evaluation that
the data describe is equal here, differs, or is of a flag that the import left out; FLAG_WHY=1 tells
why it was. Called by flag_suite.py with copies of their repositories, growthbook-python and
sdk-test-harness (launchdarkly), and by vendor_sdks.py. They are no part of this project."""
import base64
import glob
import itertools
import json
import os
import re
import shutil
import subprocess
import urllib.error
import urllib.request

import yaml

from lib.node import ROOT, confman_bin

LEFT_OUT = re.compile(r"^confman: flag import: (.+?) is left out: (.*)$", re.M)
NOTHING = object()
# GrowthBook's Python SDK 4.1 gives the opposite of what older copies of cases.json expect.
REVERSED_CASES = "missing attribute with comparison operators", "comparing numbers and strings"
UNLEASH_IMPORTED_MIN = 153  # of the 159 flags in version 6.2.1 of the specification


class Counted:
    """What came of one vendor's data."""

    def __init__(self, name, node):
        self.name, self.node = name, node
        self.equal, self.differs, self.left_out, self.why = 0, [], 0, {}

    def bring(self, form, file):
        """Replaces the last import: (environment, names that were left out)."""
        where = self.name[:20]
        self.node.add_environments(where)
        for first, end in (("confman/flag/%s/", "confman/flag/%s0"),
                           ("confman/flagset/%s", "confman/flagset/%s\0")):
            self.node.rest.post("/v3/kv/deleterange", {
                name: base64.b64encode((key % where).encode()).decode()
                for name, key in (("key", first), ("range_end", end))})
        done = subprocess.run([confman_bin(), "flag", "import", "-", "--format", form, "--endpoint",
                               self.node.endpoint, "--environment", where], timeout=60,
                              input=json.dumps(file), capture_output=True, text=True)
        out = dict(LEFT_OUT.findall(done.stderr))
        if done.returncode == 2:  # the file as a whole
            return where, None
        if done.returncode not in (0, 1) or (done.returncode == 1 and not out):
            raise AssertionError("%s: %s" % (where, done.stderr))
        return where, out

    def ask(self, where, flag, context):
        """The value, or NOTHING: the caller's own default holds."""
        path = "/ofrep/v1/evaluate/flags/%s?environment=%s" % (
            urllib.request.quote(flag, safe=""), where)
        request = urllib.request.Request(self.node.url + path,
                                         json.dumps({"context": context}).encode())
        try:
            with urllib.request.urlopen(request, timeout=20) as answer:
                return json.load(answer).get("value", NOTHING)
        except urllib.error.HTTPError:
            return NOTHING

    def check(self, case, place, flag, context, want, default=None):
        where, out = place
        if out is None or flag in out:
            why = "the file" if out is None else out[flag]
            self.left_out += 1
            self.why[why] = self.why.get(why, 0) + 1
            return
        got = self.ask(where, flag, context)
        got = default if got is NOTHING else got
        if got == want and isinstance(got, bool) == isinstance(want, bool):
            self.equal += 1
        else:
            self.differs.append("%s: %s: %r, not %r" % (case, flag, got, want))

    def done(self):
        for line in self.differs:
            print("  %s, %s" % (self.name, line))
        if os.environ.get("FLAG_WHY"):
            for why, n in sorted(self.why.items(), key=lambda w: -w[1]):
                print("  %s, %d left out: %s" % (self.name, n, why))
        print("%s: %d equal, %d differ, %d left out by the import" % (
            self.name, self.equal, len(self.differs), self.left_out))
        return self.equal > 0 and not self.differs


# ---- Unleash: client-specification ----

def unleash_context(given):
    context = dict(given, **given.get("properties", {}))
    context.pop("properties", None)
    if "userId" in context:
        context["targetingKey"] = context.pop("userId")
    return context


def unleash_variant(c, place, case, flag, context, want):
    """Checks getVariant. A feature without variants has no second flag."""
    c.check(case, place, flag, context, want["feature_enabled"], False)
    if place[1] is not None and flag not in place[1]:
        none = {"name": "disabled", "enabled": False, "feature_enabled": want["feature_enabled"]}
        c.check(case, place, flag + ".variant", context, want, none)


def unleash(node, folder):
    c, total, imported = Counted("client-specification", node), 0, 0
    for path in sorted(glob.glob(os.path.join(folder, "specifications", "[0-9]*.json"))):
        with open(path, encoding="utf-8") as f:
            suite = json.load(f)
        place = c.bring("unleash", suite["state"])
        for feature in suite["state"].get("features", []):
            total += 1
            imported += not {feature["name"], feature["name"] + ".variant"} & set(place[1])
        for t in suite.get("tests", []):
            c.check(t["description"], place, t["toggleName"], unleash_context(t["context"]),
                    t["expectedResult"], False)
        for t in suite.get("variantTests", []):
            unleash_variant(c, place, t["description"], t["toggleName"],
                            unleash_context(t["context"]), t["expectedResult"])
    print("client-specification: %d of %d flags are imported" % (imported, total))
    return c.done() and imported >= UNLEASH_IMPORTED_MIN


# ---- GrowthBook: cases.json, which its SDKs share ----

def growthbook_context(attributes):
    key = attributes.get("id")
    return dict(attributes, **({} if key is None else {"targetingKey": str(key)}))


def growthbook(node, folder):
    c = Counted("growthbook", node)
    with open(os.path.join(folder, "tests", "cases.json"), encoding="utf-8") as f:
        cases = json.load(f)

    conditions = {"c%d" % i: {"defaultValue": False, "rules": [
        {"condition": case[1], "force": True}]}
                  for i, case in enumerate(cases["evalCondition"]) if len(case) == 4}
    place = c.bring("growthbook", {"features": conditions})
    for i, case in enumerate(cases["evalCondition"]):
        if case[0].startswith(REVERSED_CASES):
            continue
        if len(case) == 4:  # a fifth member: saved groups, which stand beside the features
            c.check(case[0], place, "c%d" % i, growthbook_context(case[2]), case[3])
    for name, given, feature, want in cases["feature"]:
        if feature in given.get("features", {}) and "forcedVariations" not in given:
            c.check(name, c.bring("growthbook", {"features": given["features"]}), feature,
                    growthbook_context(given.get("attributes", {})), want["value"])
    for name, given, experiment, value, _, _ in cases["run"]:
        if set(given) == {"attributes"} and not {"active", "force"} & set(experiment):
            rule = {k: v for k, v in experiment.items() if k != "key"}
            file = {"features": {experiment["key"]: {"defaultValue": experiment["variations"][0],
                                                     "rules": [rule]}}}
            c.check(name, c.bring("growthbook", file), experiment["key"],
                    growthbook_context(given["attributes"]), value)
    return c.done()


# ---- LaunchDarkly: sdk-test-harness, the data files of its server-side SDKs ----

def filled(v, names):
    """With the constants in it, as docs/data_files.md of the harness has them."""
    if isinstance(v, dict):
        return {"on" if k is True else filled(k, names): filled(x, names)  # YAML 1.1 reads on: so
                for k, x in v.items()}
    if isinstance(v, list):
        return [filled(x, names) for x in v]
    if not isinstance(v, str):
        return v
    whole = re.fullmatch(r"<([\w-]+)>", v)
    if whole and whole.group(1) in names:
        return filled(names[whole.group(1)], names)
    return re.sub(r"<([\w-]+)>", lambda m: written(names.get(m.group(1), m.group(0))), v)


def written(v):
    return v if isinstance(v, str) else json.dumps(v)


def suites(path):
    with open(path, encoding="utf-8") as f:
        file = yaml.safe_load(f)
    sets = file.get("parameters") or [{}]
    if isinstance(sets[0], list):
        sets = [dict(itertools.chain.from_iterable(p.items() for p in chosen))
                for chosen in itertools.product(*sets)]
    for names in sets:
        yield filled({k: v for k, v in file.items() if k not in ("constants", "parameters")},
                     dict(file.get("constants", {}), **names))


def launchdarkly_context(given):
    """Contexts are passed as they are, except for the old form of a user."""
    if "kind" in given:
        return given
    context = dict(given.get("custom", {}), **given)
    context.pop("custom", None)
    context["targetingKey"] = context.pop("key", "")
    return context


def launchdarkly(node, folder):
    c = Counted("sdk-test-harness", node)
    kinds = {"bool": bool, "int": (int, float), "double": (int, float), "string": str}
    for path in sorted(glob.glob(os.path.join(folder, "data/data-files/server-side-eval/*.yml"))):
        for suite in suites(path):
            data = suite["sdkData"]
            for kind in ("flags", "segments"):
                for key, one in data.get(kind, {}).items():
                    one.setdefault("key", key)
            place = c.bring("launchdarkly", data)
            for t in suite["evaluations"]:
                context = launchdarkly_context(t.get("context") or suite["context"])
                want = t["expect"].get("value")
                default = t.get("default", False if want is False else None)
                kind = kinds.get(t.get("valueType"))
                if kind and t["expect"].get("reason", {}).get("errorKind") == "WRONG_TYPE":
                    continue  # the caller's side looks at types
                c.check("%s, %s" % (os.path.basename(path), t.get("name", suite["name"])), place,
                        t["flagKey"], context, want, default)
    return c.done()


# ---- GO Feature Flag has no data: its own library answers for flags made by chance ----

def goff(node):
    c = Counted("goff", node)
    if not shutil.which("go"):
        print("goff: skipped, there is no go")
        return None
    done = subprocess.run(["go", "run", "."], cwd=os.path.join(ROOT, "tests", "flags", "goff"),
                          stdout=subprocess.PIPE, check=True, timeout=600)
    suite = json.loads(done.stdout)
    place = c.bring("goff", suite["flags"])
    for flag, context, want in suite["answers"]:
        c.check(context["targetingKey"], place, flag, context, want)
    return c.done()


VENDORS = (("growthbook-python", growthbook), ("sdk-test-harness", launchdarkly))
