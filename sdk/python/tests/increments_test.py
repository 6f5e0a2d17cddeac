"""A change costs what it changes, and gives the same result as a start from scratch."""
import copy
import json
import os
import random
from unittest import mock

import confman
from confman._binding import Tree
from confman._cache import CacheFile, Owner
from confman._rules import Flag, FlagSet, parse_flags

from scripted import SECONDS, WELCOME, Case, flag, flags, view

SEED = int(os.environ.get("SEED", random.randrange(1 << 32)))
MANY = {f"k{i}": i for i in range(200)}


def nest(values):
    """The whole document, or None if a key is below one that is not an object."""
    document = {}
    for key, value in sorted(values.items()):
        *folders, name = key.split("/")
        parent = document
        for depth, folder in enumerate(folders, 1):
            if not isinstance(parent.setdefault(folder, {}), dict):
                if "/".join(folders[:depth]) in values:
                    return None
                parent[folder] = {}
            parent = parent[folder]
        parent[name] = copy.deepcopy(value)
    return document


def spoil(value):
    if isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            spoil(inner)
        value.clear()


class IncrementsTest(Case):
    def test_tree_equals_the_whole_computation(self):
        source, tree, values = random.Random(SEED), Tree(""), {}
        choices = [1, None, "x", [[1]], {}, {"a": 1}, {"a": {"b": [2]}, "c": 3}, {"b": {"a": {}}}]
        for _ in range(3000):
            key = "/".join(source.choices("ab", k=source.randint(1, 3)))
            if source.random() < 0.6:
                values.pop(key, None)
                tree.update([{"key": key, "deleted": True}])
            else:
                values[key] = source.choice(choices)
                tree.update([{"key": key, "value": copy.deepcopy(values[key])}])
            try:
                document = tree.document()
            except confman.ConfigError:
                document = None
            self.assertEqual(document, nest(values), (SEED, values))
            spoil(document)     # An application may change its document.

    def test_flag_sets_equal_the_whole_computation_and_never_change(self):
        source, history = random.Random(SEED), [(FlagSet([]), {})]
        for number in range(500):
            (old, values), name = history[-1], f"f{source.randrange(60)}"
            value = None if source.random() < 0.3 else number
            form = {"name": name, "deleted": True} if value is None else flag(name, value)
            history.append((old.with_changes([Flag(form)]), {**values, name: value}))
            for made, values in history[-1], source.choice(history):
                for name in (f"f{i}" for i in range(60)):
                    self.assertEqual(made.flags[name] and made.evaluate(name, {})["value"],
                                     values.get(name), SEED)

    def test_flags_are_parsed_in_any_layout_and_compiled_at_their_first_use(self):
        message = flags(flag("a", {"flags": ["]", "}"]}), flag("ü", 2), shared={"flags": [1]})
        for options in dict(separators=",:", ensure_ascii=False), dict(indent=1):
            parsed = parse_flags(json.dumps(message, **options).encode())
            self.assertEqual({**parsed, "flags": [json.loads(f.text) for f in parsed["flags"]]},
                             message)
        self.assertEqual(FlagSet(parsed["flags"]).evaluate("ü", {})["value"], 2)
        self.assertEqual([bool(f.rule) for f in parsed["flags"]], [False, True])

    def test_refused_change_stays_out_of_the_combined_write(self):
        self.enterContext(mock.patch.multiple("confman._cache", _PAUSE_STEP_S=SECONDS,
                                              _PAUSE_MAX_S=SECONDS))
        write = self.enterContext(mock.patch.object(CacheFile, "write", autospec=True,
                                                    side_effect=CacheFile.write))
        path = self.folder() / "cache"
        self.serve([WELCOME, view(1, n=1, **MANY), *(view(n, False, n=n) for n in (2, 3, 4)),
                    view(5, False, n=0)])
        config = self.client.config("app/", lambda d: 12 // d["n"], cache_file=path,
                                    on_error=self.errors.put)
        self.posts(5)
        self.assertEqual((config.value, write.call_count), (3, 1))
        config.close()
        stored = json.loads(path.read_text())
        self.assertEqual((stored["revision"], stored["configs"][-1]["value"], write.call_count),
                         (4, 4, 2))

    def load_with_long_pauses(self, path, first):
        self.enterContext(mock.patch.multiple("confman._cache", _PAUSE_STEP_S=SECONDS,
                                              _PAUSE_MAX_S=SECONDS))
        send = self.open_script(WELCOME, first)
        config = self.client.config("app/", dict, cache_file=path)
        self.posts(1)
        return config, send

    def test_rotated_or_deleted_secret_is_written_before_the_acknowledgement(self):
        path = self.folder() / "cache"
        _, send = self.load_with_long_pauses(path, view(1, secret=["s"], s="old", **MANY))
        for message in (view(2, False, secret=["s"], s="new"),
                        {**view(3, False), "configs": [{"key": "app/s", "deleted": True}]}):
            send(message)
            self.posts(1)
            self.assertEqual(json.loads(path.read_text())["revision"], message["revision"])

    def test_combined_write_does_not_name_a_later_key(self):
        path = self.folder() / "cache"
        owner = self.enterContext(mock.patch("confman._subscription.Session.owner",
                                             return_value=Owner("key:app--staging")))
        config, send = self.load_with_long_pauses(path, view(1, **MANY))
        send(view(2, False, n=2))
        self.posts(1)
        owner.return_value = Owner("key:app--prod")
        config.close()
        stored = json.loads(path.read_text())
        self.assertEqual((stored["revision"], stored["environment"]), (2, "key:app--staging"))

    def test_combined_write_follows_without_a_close(self):
        path = self.folder() / "flags"
        send = self.open_script(WELCOME, flags(*(flag(name, 0) for name in MANY)))
        self.client.flags(cache_file=path)
        with mock.patch("os.replace", side_effect=lambda new, _, replace=os.replace: (
                replace(new, path), self.errors.put(path.read_text()))):
            for value in "first", "last":
                send(flags(flag("k0", value), full=False))
            while '"last"' not in self.errors.get(timeout=SECONDS):
                pass

    def test_digest_is_sent_after_a_reconnect(self):
        goodbye = {"type": "goodbye"}
        self.serve([WELCOME, {**view(1, n=1), "digest": "d1"}, goodbye],
                   [WELCOME, {**view(2, False), "digest": "d1"}, goodbye],
                   [WELCOME, view(3, n=1)])
        seen = []
        config = self.client.config("app/", dict, on_change=seen.append, on_error=self.errors.put)
        self.assertEqual([ack["revision"] for ack in self.posts(3)], [1, 2, 3])
        self.assertEqual(["digest=d1" in path for path, _ in self.requests(3)], [False, True, True])
        self.assertEqual((seen, config.revision, self.errors.empty()), ([{"n": 1}], 3, True))
