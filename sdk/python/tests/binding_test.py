"""The parts that need no server: nesting, error messages, the cache file and the options."""
import dataclasses
import os
import pathlib
import tempfile
import unittest
from unittest import mock

import confman
from confman import _options
from confman._binding import Tree, describe, make_binder
from confman._cache import ConfigCache, Owner
from confman._cipher import Cipher
from pydantic import BaseModel, field_validator


def items(values, secret=()):
    return {key: {"key": key, "value": value, **({"secret": True} if key in secret else {})}
            for key, value in values.items()}


def nest(prefix, given):
    return Tree(prefix, ({**item, "key": key} for key, item in given.items())).document()


def write(cache, revision, given):
    cache.update(revision, given, given)
    cache.write()


class NestTest(unittest.TestCase):
    def test_longer_key_overrides_a_field_and_leaves_the_item_alone(self):
        given = items({"app/db/host": "b", "app/db": {"host": "a", "port": 1, "tls": False},
                       "app/db/tls/ca": "x", "app/db-name": 2**63 + 1})
        self.assertEqual(nest("app/", given), {"db": {"host": "b", "port": 1, "tls": {"ca": "x"}},
                                               "db-name": 2**63 + 1})
        self.assertEqual(given["app/db"]["value"]["host"], "a")

    def test_value_that_is_also_a_folder(self):
        with self.assertRaisesRegex(confman.ConfigError, "app/db is not.*app/db/a/host"):
            nest("app/", items({"app/db": "text", "app/db/a/host": "b"}))

    def test_bytes_are_decoded(self):
        self.assertEqual(nest("", {"k": {"value": "/wA=", "type": "bytes"}}), {"k": b"\xff\0"})


class DescribeTest(unittest.TestCase):
    def message(self, schema, given):
        try:
            make_binder("app/", schema)(nest("app/", given))
        except Exception as e:
            return describe(e, "app/", given)
        self.fail("the configs were accepted")

    def test_names_each_key(self):
        @dataclasses.dataclass
        class Settings:
            timeout: int
            limits: dict[str, int]
        self.assertRegex(self.message(Settings, items({"app/limits/a": "x"})),
                         "^app/timeout: Field required; app/limits/a: Input should be")

    def test_validator_cannot_quote_a_secret(self):
        class Settings(BaseModel):
            password: str
            user: str

            @field_validator("user")
            @classmethod
            def check(cls, user, info):
                raise ValueError("cannot log in with " + info.data["password"][:4])
        values = {"app/password": "hunter2", "app/user": "ann"}
        self.assertIn("with hunt", self.message(Settings, items(values)))
        self.assertEqual(self.message(Settings, items(values, ["app/password"])),
                         "app/user: value_error")

    def test_function_cannot_quote_a_secret(self):
        message = self.message(lambda d: int(d["pin"]), items({"app/pin": "hunter2"}, ["app/pin"]))
        self.assertRegex(message, r"^ValueError at binding_test.py:\d+")
        self.assertNotIn("hunter2", message)


class CacheTest(unittest.TestCase):
    def setUp(self):
        self.path = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()), "cache")
        self.cache = ConfigCache(self.path, lambda: Owner("prod"), "app/", None)

    def key_file(self, content, mode=0o600):
        path = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()), "key")
        path.write_bytes(content)
        path.chmod(mode)
        return path

    def test_round_trip_without_secrets(self):
        self.assertIsNone(self.cache.read_plain())
        write(self.cache, 7, items({"app/a": 1, "app/b": "hunter2"}, ["app/b"]))
        self.assertEqual(self.cache.read_plain(), ("", 7, items({"app/a": 1}), ["app/b"]))
        self.assertEqual(os.listdir(self.path.parent), ["cache"])
        with self.assertRaisesRegex(confman.CacheError, "another environment"):
            ConfigCache(self.path, lambda: Owner("test"), "app/", None).read_plain()

    def test_secrets_are_encrypted_for_one_owner(self):
        def cache(key, owner=Owner("default", "app", "k8s web")):
            return ConfigCache(self.path, lambda: owner, "", Cipher(self.key_file(key)))
        given, key = items({"app/a": 1, "app/b": "hunter2"}, ["app/b"]), bytes(range(32))
        write(cache(key), 7, given)
        self.assertFalse(any(b"hunter2" in f.read_bytes() for f in self.path.parent.iterdir()))
        self.assertEqual(cache(key.hex().encode() + b"\n", Owner("default")).read_encrypted(),
                         ("app", 7, given, []))
        for other, said in ((cache(bytes(32)), "another key"),
                            (cache(key, Owner("default", "pay")), 'the project "app"'),
                            (cache(key, Owner("default", "", "k8s job")), 'subject "k8s web"')):
            self.assertRaisesRegex(confman.CacheError, said, other.read_encrypted)
        write(self.cache, 8, given)      # without a key, which must not leave the older secrets
        self.assertIsNone(cache(key).read_encrypted())

    def test_bad_key_files(self):
        for path, said in ((self.key_file(b"hunter2"), "32 bytes"), (self.path, "cannot read"),
                           (self.key_file(bytes(32), 0o604), "chmod 600")):
            self.assertRaisesRegex(ValueError, said, confman.Client, cache_key_file=path)

    def test_checksum(self):
        write(self.cache, 7, items({"app/a": "right"}))
        good = self.path.read_text()
        self.path.write_text(good.replace("right", "wrong"))
        with self.assertRaisesRegex(confman.CacheError, "is damaged"):
            self.cache.read_plain()
        self.path.write_text("{" + good.partition(",")[2])     # the form of earlier releases
        self.assertEqual(self.cache.read_plain(), ("", 7, items({"app/a": "right"}), []))

    def test_damaged(self):
        head = '{"format": 1, "environment": "prod", "prefix": "app/", "revision": 1, "configs": '
        for text in ("", "[]", "{}", head + "[1]}", head + '[{"key": "app/a"}]}',
                     head + '[{"key": "other", "value": 1}]}'):
            self.path.write_text(text)
            with self.assertRaisesRegex(confman.CacheError, f"{self.path} is damaged"):
                self.cache.read_plain()


class OptionsTest(unittest.TestCase):
    def test_endpoints(self):
        self.assertEqual([str(e) for e in _options.parse_endpoints("a, https://[::1]:1/", False)],
                         ["http://a:2379", "https://[::1]:1"])
        self.assertEqual(str(_options.parse_endpoints(["a:1"], True)[0]), "https://a:1")

    def test_durations(self):
        self.assertEqual([_options.parse_seconds(t) for t in ("30", "500ms", "1m1.5s")],
                         [30, 0.5, 61.5])

    def test_bad_variables(self):
        for name, text in (("ENDPOINT", "https://ann:hunter2@a"), ("ENDPOINT", "unix:/run/a"),
                           ("TIMEOUT", "soon"), ("TIMEOUT", "0"), ("LABELS", "zone"),
                           ("LABELS", "a b=c"), ("INSECURE_SKIP_TLS_VERIFY", "no"),
                           ("PROJECT", "Shop"), ("USER", "ann"), ("KEY", "key.pem")):
            with mock.patch.dict(os.environ, {"CONFMAN_" + name: text}, clear=True):
                with self.assertRaises(ValueError, msg=name) as caught:
                    confman.Client()
            self.assertNotIn("hunter2", str(caught.exception))
