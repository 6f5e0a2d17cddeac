"""Imports random flags, and compares the results with those of LaunchDarkly's and GrowthBook's
Python SDKs and of Unleash's engine. It also runs Unleash's specification. `make conformance` calls
it; SEED repeats a run. The packages come from PyPI and npm, and connect nowhere."""
import dataclasses
import json
import os
import random
import subprocess
import sys

from lib.compiled_flags import REMOTE, FlagSubscriber
from lib.node import ROOT, Node
from lib.npm import install

import flag_vendors

HERE = os.path.dirname(os.path.realpath(__file__))
VENV = os.path.join(ROOT, "build", "flag-vendors")
PACKAGES = ["launchdarkly-server-sdk==9.21.1", "launchdarkly-openfeature-server==0.8.3",
            "yggdrasil-engine==2.0.0", "growthbook==4.1.3"]
FLAGS, CONTEXTS = 120, 60
KEYS = [f"k{i}" for i in range(12)]
TEXTS = ["ann@example.com", "ANN@Example.org", "qa-17", "a.b", "x y", "Bob", "a-b]"]
PATTERNS = [r"^qa-\d+$", r"(?i)^ann@", r"\.(com|org)$", r"[^a-z]", r"^\S+\s\w$", r"^.{3}$",
            r"^(?i:[a-c])o", r"[]-]", r"\bb", r"a\.b|Bob"]
TIMES = ["2020-01-01T00:00:00Z", "2020-01-01T01:00:00.001+01:00", "2019-12-31T23:00:00-02:00",
         "2200-06-01T12:00:00Z"]
VERSIONS = ["1.2.3", "1.10.0", "1.2.3-rc.1", "2.0.0+b", "1.2", "x"]
KINDS = ["user", "user", "org", "a.b"]


def shares(rng, n, total):
    cuts = [0, *sorted(rng.sample(range(1, total), n - 1)), total]
    return [b - a for a, b in zip(cuts, cuts[1:])]


def several(rng, make, most, least=0):
    return [make() for _ in range(rng.randint(least, most))]


# ---- LaunchDarkly ----

CLAUSES = [("key", ["in", "startsWith"], KEYS), ("kind", ["in"], KINDS),
           ("anonymous", ["in"], [True, False]), ("text", ["matches"], PATTERNS),
           ("text", ["in", "contains", "endsWith"], TEXTS + ["a", 7]),
           ("/address/zip", ["in", "lessThan", "greaterThanOrEqual"], [5, 7.5, "7"]),
           ("since", ["before", "after"], TIMES + [1577836800000]),
           ("version", ["semVerEqual", "semVerLessThan", "semVerGreaterThan"], VERSIONS)]


def launchdarkly_clause(rng, segments):
    attribute, ops, values = rng.choice(CLAUSES + [("", ["segmentMatch"], segments)] * 2
                                        if segments else CLAUSES)
    return {"contextKind": rng.choice(KINDS), "attribute": attribute, "op": rng.choice(ops),
            "values": several(rng, lambda: rng.choice(values), 2, 1), "negate": rng.random() < 0.3}


def launchdarkly_served(rng):
    if rng.random() < 0.5:
        return {"variation": rng.randrange(3)}
    more = rng.choice([{}, {"seed": rng.randrange(9)}, {"bucketBy": "/address/zip"},
                       {"bucketBy": "text", "kind": "experiment"}])
    return {"rollout": {"contextKind": rng.choice(KINDS), **more, "variations": [
        {"variation": i, "weight": w} for i, w in enumerate(shares(rng, 3, 100000))]}}


def launchdarkly_segment(rng, key, others):
    def listed():
        return {"contextKind": "org", "values": rng.sample(KEYS, 2)}
    kind = rng.choice(KINDS)
    # Python's SDK alone puts a context that lacks the kind into a percentage.
    share = {"clauses": [{"attribute": "kind", "op": "in", "values": [kind]}],
             "weight": rng.randrange(100001), "rolloutContextKind": kind,
             **rng.choice([{}, {"bucketBy": "version"}])}
    return {"key": key, "version": 1, "salt": rng.choice(["", "s"]),
            "included": rng.sample(KEYS, 1), "excluded": rng.sample(KEYS, 2),
            "includedContexts": several(rng, listed, 1), "excludedContexts": [listed()],
            "rules": [share,
                      {"clauses": several(rng, lambda: launchdarkly_clause(rng, others), 2, 1)}]}


def launchdarkly_file(rng):
    names = [f"s{i}" for i in range(6)]
    segments = {key: launchdarkly_segment(rng, key, names[i + 1:]) for i, key in enumerate(names)}

    def rule():
        return {"clauses": several(rng, lambda: launchdarkly_clause(rng, names), 2, 1),
                **launchdarkly_served(rng)}

    def flag(key):
        ordered = [{"contextKind": "user", "variation": 1, "values": []},
                   {"contextKind": "org", "variation": 2, "values": rng.sample(KEYS, 3)}]
        return {"key": key, "version": 1, "on": rng.random() < 0.95, "salt": rng.choice(["", "s"]),
                "variations": ["a", "b", "c"], "offVariation": 0, "rules": several(rng, rule, 3),
                "targets": [{"variation": 1, "values": rng.sample(KEYS, 2)}],
                "contextTargets": rng.choice([[], ordered, ordered[::-1]]),
                "fallthrough": launchdarkly_served(rng), "migration": {"checkRatio": 2},
                "prerequisites": [{"key": f"f{rng.randrange(10)}", "variation": rng.choice([1, 2])}
                                  for _ in range(len(key) > 2 and rng.random() < 0.3)]}
    return {"flags": {f"f{i}": flag(f"f{i}") for i in range(FLAGS)}, "segments": segments}


def launchdarkly_context(rng):
    def single():
        attributes = {"text": rng.choice(TEXTS + [TEXTS[:3], [], 7]),
                      "anonymous": rng.random() < 0.5, "version": rng.choice(VERSIONS),
                      "address": {"zip": rng.choice([5, 7, 7.5, "7", None])},
                      "since": rng.choice(TIMES + [1577836800001, "soon"])}
        return {rng.choice(["targetingKey", "key"]): rng.choice(KEYS),
                **{k: v for k, v in attributes.items() if rng.random() < 0.8}}
    if rng.random() < 0.5:
        return {"kind": "multi", **{kind: single() for kind in rng.sample(KINDS, 2)}}
    return {**single(), **rng.choice([{}, {"kind": rng.choice(KINDS)}])}


def launchdarkly_answers(file, contexts):
    from ld_openfeature.impl.context_converter import EvaluationContextConverter
    from ldclient import Config, LDClient
    from ldclient.feature_store import InMemoryFeatureStore
    from ldclient.versioned_data_kind import FEATURES, SEGMENTS
    from openfeature.evaluation_context import EvaluationContext
    store = InMemoryFeatureStore()
    store.init({FEATURES: file["flags"], SEGMENTS: file["segments"]})
    client = LDClient(Config("none", feature_store=store, use_ldd=True, send_events=False))
    for given in contexts:
        context = EvaluationContextConverter().to_ld_context(
            EvaluationContext(given.get("targetingKey"), given))
        for flag in file["flags"]:
            yield flag, given, client.variation(flag, context, "error")


# ---- Unleash ----

ADDRESSES = ["10.0.0.1", "10.0.200.7", "10.1.0.0", "192.168.1.255", "none"]
CONSTRAINTS = [("userId", ["IN", "NOT_IN"], "values", KEYS),
               ("text", ["STR_STARTS_WITH", "STR_ENDS_WITH", "STR_CONTAINS"], "values",
                ["ann", "B", "example.org", "a"]),
               ("text", ["REGEX"], "value", PATTERNS + ["^[[:alpha:]]+$"]),
               ("age", ["NUM_EQ", "NUM_GT", "NUM_LTE"], "value", ["0", "7.5", "18"]),
               ("version", ["SEMVER_EQ", "SEMVER_GT", "SEMVER_LTE"], "value", VERSIONS[:4]),
               ("currentTime", ["DATE_AFTER", "DATE_BEFORE"], "value", TIMES),
               ("remoteAddress", ["IN_CIDR"], "values", ["10.0.0.0/16", "0.0.0.0/0", "10.1.0.0"])]


def unleash_constraint(rng):
    name, ops, member, values = rng.choice(CONSTRAINTS)
    return {"contextName": name, "operator": rng.choice(ops), "inverted": rng.random() < 0.3,
            "caseInsensitive": rng.random() < 0.3,
            member: rng.choice(values) if member == "value" else rng.sample(values, 2)}


def unleash_variants(rng, stickiness, overrides, counts=(0, 0, 2, 3)):
    names = rng.sample(["red", "blue", "off", "on"], rng.choice(counts))
    return [{"name": name, "weight": weight, "stickiness": stickiness,
             **rng.choice([{}, {"payload": {"type": "string", "value": rng.choice("xy")}}]),
             **({"overrides": [{"contextName": "userId", "values": rng.sample(KEYS, 1)}]}
                if overrides else {})}
            for name, weight in zip(names, shares(rng, len(names) or 1, 1000))]


def unleash_file(rng):
    def strategy():
        stickiness = rng.choice(["default", "sessionId", "tenant"])
        return {"name": "flexibleRollout", "variants": unleash_variants(rng, stickiness, False),
                "constraints": several(rng, lambda: unleash_constraint(rng), 2),
                "segments": [rng.randrange(4)] if rng.random() < 0.15 else [],
                "parameters": {"rollout": rng.choice(["100", "70", "35"]), "stickiness": stickiness,
                               "groupId": rng.choice("gh")}}

    def dependency():
        return {"feature": f"f{rng.randrange(12)}", **rng.choice(
            [{}, {"enabled": False}, {"variants": ["red"]}, {"variants": ["blue", "off"]}])}

    def variants(is_parent):
        # Unleash's SDKs disagree about a parent that is on without a variant.
        return unleash_variants(rng, rng.choice(["default", "tenant"]), True,
                                [3] if is_parent else [0, 2])
    segments = [{"id": i, "constraints": several(rng, lambda: unleash_constraint(rng), 2)}
                for i in range(4)]
    return {"version": 2, "segments": segments, "features": [
        {"name": f"f{i}", "enabled": rng.random() < 0.95, "strategies": several(rng, strategy, 3),
         "variants": variants(i < 12),
         "dependencies": several(rng, dependency, int(i > 10))} for i in range(FLAGS)]}


def unleash_context(rng):
    """Has every attribute that a split sticks to, because results are random otherwise."""
    optional = {"text": TEXTS, "age": ["0", "7.5", "20", "old"], "version": VERSIONS}
    fields = {"userId": KEYS, "currentTime": TIMES, "remoteAddress": ADDRESSES}

    def some_of(choices):
        return {k: rng.choice(v) for k, v in choices.items() if rng.random() < 0.8}
    return {"sessionId": f"s{rng.randrange(99)}", **some_of(fields),
            "properties": {"tenant": f"t{rng.randrange(99)}", **some_of(optional)}}


def unleash_answers(file, contexts):
    from yggdrasil_engine.engine import UnleashEngine
    engine = UnleashEngine()
    assert not engine.take_state(json.dumps(file))
    for given in contexts:
        context = flag_vendors.unleash_context(given)
        for feature in file["features"]:
            name = feature["name"]
            yield name, context, engine.is_enabled(name, given).is_enabled
            if any(owner["variants"] for owner in [feature, *feature["strategies"]]):
                variant = dataclasses.asdict(engine.get_variant(name, given).variant)
                yield name + ".variant", context, {k: v for k, v in variant.items()
                                                   if k != "payload" or v}


def unleash_export(rng, file):
    """Returns the file as Unleash exports it, and the features that the export does not define."""
    features = file["features"]
    strategies = [dict(strategy, featureName=f["name"], sortOrder=i) for f in features
                  for i, strategy in enumerate(f["strategies"])]
    rng.shuffle(strategies)
    undefined = {f["name"] for f in features if any(s["segments"] for s in f["strategies"])
                 or (f["enabled"] and not f["strategies"])}
    # The child of a feature that has a parent is off, whatever their strategies are.
    parents = undefined - {f["name"] for f in features if f["dependencies"]}
    undefined |= {f["name"] for f in features for parent in f["dependencies"]
                  if parent["feature"] in parents}
    return {"features": [{"name": f["name"], "archived": False} for f in features],
            "featureStrategies": strategies,
            "featureEnvironments": [{"featureName": f["name"], "enabled": f["enabled"],
                                     "variants": f["variants"]} for f in features],
            "segments": [{"id": s["id"], "name": "staff"} for s in file["segments"]],
            "dependencies": [{"feature": f["name"], "dependencies": f["dependencies"]}
                             for f in features if f["dependencies"]]}, undefined


# ---- GrowthBook ----

SCALARS = [0, 7.5, 18, "", "7.5", "pro", True, False, None]
ORDERS = ["$lt", "$lte", "$gt", "$gte"]
COMPARISONS = [("x", ["$eq", "$ne"], SCALARS), ("x", ORDERS, [0, 18, "7.5", "pro"]),
               ("x", ["$exists"], [True, False]), ("x", ["$in", "$nin"], [[], [18, "pro"], [None]]),
               ("id", ["$in", "$nin"], [KEYS[:6]]),
               ("app.version", ["$veq", "$vne", "$vlt", "$vgte"], VERSIONS)]


def growthbook_condition(rng, depth=2):
    if depth and rng.random() < 0.4:
        op = rng.choice(["$and", "$or", "$nor", "$not"])
        return {op: growthbook_condition(rng, depth - 1) if op == "$not"
                else several(rng, lambda: growthbook_condition(rng, depth - 1), 2)}
    attribute, ops, values = rng.choice(COMPARISONS)
    test = {rng.choice(ops): rng.choice(values)}
    return {attribute: rng.choice([test, test, test, {"$not": test}, rng.choice(SCALARS), {}])}


def growthbook_file(rng):
    def rule():
        share = {"hashVersion": rng.choice([1, 2]), "coverage": rng.choice([0, 0.25, 0.7, 1]),
                 **rng.choice([{}, {"seed": rng.choice("gh")}, {"hashAttribute": "x"}])}
        experiment = {"variations": ["a", "b", "c"], **share,
                      "weights": rng.choice([[0.1, 0.2, 0.7], [0.33] * 3, [0.335] * 3, [1]]),
                      "meta": [{"passthrough": rng.random() < 0.2} for _ in range(3)]}
        return {**rng.choice([{"force": "d"}, {"force": "e", **share}, experiment]),
                **({"condition": growthbook_condition(rng)} if rng.random() < 0.8 else {})}
    return {"features": {f"f{i}": {"defaultValue": "none", "rules": several(rng, rule, 3)}
                         for i in range(FLAGS)}}


def growthbook_context(rng):
    attributes = {"id": rng.choice(KEYS + [f"u{rng.randrange(9999)}"] * 12),
                  "x": rng.choice(SCALARS + [["pro"], []]),
                  "app": {"version": rng.choice(VERSIONS + [2, None])}}
    return {k: v for k, v in attributes.items() if rng.random() < 0.8}


def growthbook_answers(file, contexts):
    from growthbook import GrowthBook
    for given in contexts:
        client = GrowthBook(attributes=given, features=file["features"])
        for name in file["features"]:
            yield name, flag_vendors.growthbook_context(given), client.eval_feature(name).value


def compare(node, name, file, answers, undefined=frozenset()):
    """The import must leave out the undefined flags, and no others."""
    c = flag_vendors.Counted(name, node)
    place = c.bring(name.removesuffix("-export"), file)
    place[1].update({flag + ".variant": why for flag, why in place[1].items()})
    if (left_out := {flag.split(".")[0] for flag in place[1]}) != undefined:
        c.differs.append("wrongly imported or left out: %s" % (left_out ^ undefined))
    remote = 0
    with FlagSubscriber(node, place[0]) as sdk:
        sdk.update()
        for flag, context, want in answers:
            c.check(json.dumps(context), place, flag, context, want)
            if flag in place[1]:
                continue
            local = sdk.evaluate(flag, context)
            remote += local is REMOTE
            if local is not REMOTE and local.get("value") != want:
                c.differs.append("%s: %s: an SDK gives %r, not %r" % (context, flag, local, want))
    print("%s: an SDK asks the server for %d evaluations" % (name, remote))
    return c.done()


def use_packages():
    """Debian's Python has the shared test code's packages, so the others are added to its path."""
    subprocess.run([sys.executable, "-m", "venv", VENV], check=True)
    subprocess.run([VENV + "/bin/pip", "install", "-q", *PACKAGES], check=True)
    version = f"python{sys.version_info.major}.{sys.version_info.minor}"
    # This replaces the script's folder, whose openfeature.py would hide the package.
    sys.path[:] = [os.path.join(VENV, "lib", version, "site-packages"),
                   *(path for path in sys.path if os.path.realpath(path) != HERE)]


def main():
    folder = os.path.join(HERE, "unleash")
    install(folder, "Unleash's specification")
    use_packages()
    seed = int(os.environ.get("SEED", random.randrange(10**9)))
    rng = random.Random(seed)
    print("SEED=%d" % seed)
    with Node(kind="confman") as node:
        results = [flag_vendors.unleash(
            node, os.path.join(folder, "node_modules", "@unleash", "client-specification"))]
        for form, make, context, answers in (
                ("launchdarkly", launchdarkly_file, launchdarkly_context, launchdarkly_answers),
                ("growthbook", growthbook_file, growthbook_context, growthbook_answers),
                ("unleash", unleash_file, unleash_context, unleash_answers)):
            file = make(rng)
            contexts = [context(rng) for _ in range(CONTEXTS)]
            results.append(compare(node, form, file, answers(file, contexts)))
        export, undefined = unleash_export(rng, file)
        results.append(compare(node, "unleash-export", export, answers(file, contexts), undefined))
    print("%d passed, %d failed" % (results.count(True), results.count(False)))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
