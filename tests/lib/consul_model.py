"""A model of Consul's KV transactions, and a comparison of a server with it on random ones."""
import copy
import random

from lib.http_client import Http, b64

KEYS = ("a", "a/1", "a/2", "a/2/x", "ab", "b/1")
TREES = ("", "a", "a/", "a/2", "b/")
WRITES = ("set", "set", "set", "lock", "delete", "delete-tree")
OTHERS = ("cas", "unlock", "get", "get-tree", "get-tree", "check-index", "check-session",
          "check-not-exists", "delete-cas")
NEW = -1    # stands for the index of the transaction itself


def write(keys, op, session, lock_index):
    old = keys.get(op["Key"])
    entry = {"Key": op["Key"], "Value": op["Value"], "Flags": op["Flags"], "Session": session,
             "LockIndex": lock_index}
    if not old or any(old[field] != value for field, value in entry.items()):
        keys[op["Key"]] = dict(entry, CreateIndex=old["CreateIndex"] if old else NEW,
                               ModifyIndex=NEW)
    return [dict(keys[op["Key"]], Value=None)]


def succeeds(op, old):
    holder = old["Session"] if old else ""
    same_index = old and old["ModifyIndex"] == op["Index"]
    return {"cas": same_index if op["Index"] else not old,
            "lock": holder in ("", op["Session"]),
            "unlock": holder == op["Session"],
            "get": old,
            "check-index": same_index,
            "check-session": holder == op["Session"],
            "check-not-exists": not old,
            "delete-cas": not old or same_index}.get(op["Verb"], True)


def apply(keys, op):
    """Applies one operation. Returns its results, or None if it fails."""
    verb, key, old = op["Verb"], op["Key"], keys.get(op["Key"])
    holder, locks = (old["Session"], old["LockIndex"]) if old else ("", 0)
    if not succeeds(op, old):
        return None
    if verb in ("set", "cas"):
        return write(keys, op, holder, 0)
    if verb == "lock":
        return write(keys, op, op["Session"], locks + (not holder))
    if verb == "unlock":
        return write(keys, op, "", locks)
    if verb in ("get", "check-index", "check-session"):
        return [old if verb == "get" else dict(old, Value=None)]
    found = sorted(k for k in keys if k == key or (verb.endswith("tree") and k.startswith(key)))
    if verb == "get-tree":
        return [keys[k] for k in found]
    for k in found:
        del keys[k]
    return []


def normal(entries, newest):
    """Fills in omitted fields, and replaces indexes beyond `newest` by NEW."""
    return [{**e, "Session": e.get("Session", ""),
             **{f: NEW for f in ("CreateIndex", "ModifyIndex") if e[f] > newest}} for e in entries]


def draw(rng, keys, root, sessions):
    verb = rng.choice(WRITES if rng.random() < 0.6 else OTHERS)
    key = root + rng.choice(TREES if verb.endswith("tree") else KEYS)
    index = keys[key]["ModifyIndex"] if key in keys and rng.random() < 0.7 else 0
    return {"Verb": verb, "Key": key, "Value": b64(rng.choice("xy")), "Index": index,
            "Flags": rng.choice((0, 0, 7)), "Session": rng.choice(sessions)}


def compare(test, port, seed, rounds):
    """Sends random transactions to the Consul API at `port`, and checks answers and state."""
    rng, root, keys, newest = random.Random(seed), "model-%d/" % seed, {}, 0
    sessions = [
        Http(port).ask("PUT", "session/create", {"Behavior": b, "LockDelay": "0s"}).parsed["ID"]
        for b in ("release", "delete")]
    for _ in range(rounds):
        ops = [draw(rng, keys, root, sessions) for _ in range(rng.randint(1, 6))]
        after = copy.deepcopy(keys)
        results = [apply(after, op) for op in ops]
        failed = [i for i, result in enumerate(results) if result is None]
        story = "seed %d: %s on %s" % (seed, ops, keys)
        status, answer = Http(port).ask("PUT", "txn", [{"KV": op} for op in ops]).outcome
        test.assertEqual(status, 409 if failed else 200, (answer, story))
        test.assertEqual([e["OpIndex"] for e in answer["Errors"] or []], failed, story)
        if not failed:
            floor = newest - (after == keys)    # Without a net change there is no new index.
            test.assertEqual(normal([r["KV"] for r in answer["Results"] or []], floor),
                             normal([e for result in results for e in result], floor), story)
        listing = Http(port).ask("GET", "kv/%s?recurse&consistent" % root)
        stored = listing.parsed or []
        expected = keys if failed else after
        test.assertEqual(normal(stored, newest), [expected[k] for k in sorted(expected)], story)
        keys = {e["Key"]: {"Session": "", **e} for e in stored}
        newest = max([newest] + [e["ModifyIndex"] for e in stored])
