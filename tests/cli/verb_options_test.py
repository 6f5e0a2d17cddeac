"""Every option that a verb declares changes what the verb sends or prints.

The verbs and options come from the tables of the command line, so one without an expectation fails
here. src/cli/cmd/commands_test.c shows that a verb refuses all other options."""
import glob
import os
import re
import unittest

import pytest

from lib.node import ROOT, confman_only
from lib.recorder import Recorder
from lib.seal import sealed_node
from lib.verbs import NEED_A_DATABASE, VALUES, Fixture, verbs

# Where the sample or the value above does not fit: (verb, option): (both runs, the second only).
CASES = {
    ("config document", "format"): (None, "--format yaml"),
    ("deliveries", "prefix"): ("deliveries k", None),
    ("diff", "inherited"): ("diff k --from 1 --json", None),
    ("flag diff", "inherited"): ("flag diff f --from 1 --json", None),
    ("promote", "flag"): (None, "--flag f"),
    ("promote", "all"): ("promote --from default --to child", None),
    ("rollback", "everything"): ("rollback 2", None),
    **{("apply", option): ("apply tree", None) for option in ("commit", "draft", "rollout")},
    ("import", "format"): (None, "--format yaml"),
    ("import", "numbers-as-text"): ("import configs.json --format yaml", None),
    ("import", "select"): ("import configs.json --format yaml", None),
    ("import spring", "source-profiles"): (None, "--source-profiles prod"),
    ("join-token create", "this-region"): ("join-token create --region us", "--this-region eu"),
    ("flag list", "unused"): (None, "--unused 30d"),
    ("flag import", "format"): ("flag import unleash.json", "--format unleash"),
    **{("flag set", option): ("flag set h --percentage 1", None)
       for option in ("percentage", "users", "rule", "no-users", "no-rules", "variant",
                      "default-variant", "off-variant", "gets", "description")},
    ("flag set", "weights"): ("flag set h --users ann", None),
    ("timeline", "minutes"): ("timeline --around 03:12", None),
    ("rollout start", "draft"): ("rollout start", None),
    ("rollout status", "limit"): ("rollout status", None),
    ("rollout start", "query"): ("rollout start k 4 --max 1", None),
    ("rollout start", "min"): ("rollout start k 4 --query up --max 9", None),
    ("rollout start", "max"): ("rollout start k 4 --query up --min 1", None),
    ("context add", "overwrite"): ("context add old --endpoint 127.0.0.1:1", None),
    **{("seal migrate", option): ("seal migrate shamir --shares 5 --threshold 3", None)
       for option in ("shares", "threshold")},
    ("secret rotate", "force"): ("secret rotate --namespace unused", None),
    ("del", "force"): ("del --prefix c", None),
    **{("project key add", kind): ("project key add team", None) for kind in ("ci", "environment")},
    **{("project " + verb, option): (f"project {verb} {name} --git-review child --{other} x",
                                     f"--{option} x")
       for verb, name in (("create", "other"), ("set", "team"))
       for option, other in (("issuer", "subject"), ("subject", "issuer"))},
    **{("project " + verb, "with"): (f"project {verb} team config a", "--with friend")
       for verb in ("share", "unshare")},
    **{("project metric set", kind): (f"project metric set team m --margin {margin}", None)
       for kind, margin in dict(rate="1%", mean="1", above="1%").items()},
    ("project metric set", "margin"): ("project metric set team m --rate", "--margin 1%"),
    ("project key add", "public"): ("project key add team --environment child", None),
    ("project key add", "origin"): ("project key add team --environment child --public",
                                    "--origin https://a.example"),
    **{("project key add", option): (None, "--%s k8s" % option)
       for option in ("issuer", "subject")},
    **{("issuer add", option): ("issuer add other other", "--%s password" % option)
       for option in ("audience", "ca-file", "keys-url", "keys-token-file", "keys-file")},
    **{(whose + " notify add", "kind"): (None, "--kind slack") for whose in ("project", "cluster")},
    **{("pki " + verb, "kind"): (None, "--kind intermediate") for verb in ("create", "replace")},
    **{("pki " + verb, "environment"): (f"pki {verb} spare --project team", None)
       for verb in ("allow", "disallow")},
    ("pki import", "key-file"): ("pki import fresh ca.pem", "--key-file ca.key"),
    ("pki import", "replace"): ("pki import fresh ca.pem", None),
    ("project key set", "origin"): (None, "--origin https://c.example"),
    ("project key set", "no-origins"): ("project key set team web", None),
    **{("flag set", mark): ("flag set h --percentage 1", None) for mark in ("public", "no-public")},
    **{("role " + verb, "kind"): ("role %s r --verbs write --namespace n" % verb, "--kind service")
       for verb in ("grant", "revoke")},
    **{(verb, "issuer"): (verb + rest + " --group", "--issuer ci")
       for verb, rest in (("project member add", " team ann --as viewer"),
                          ("project member remove", " team ann"), ("user grant-role", " ann r"),
                          ("user revoke-role", " ann r"))},
    ("environment add", "parent"): ("environment add qa --project team", None),
    **{("environment remove", option): ("environment remove child", None)
       for option in ("confirm", "now")},
    ("environment add", "personal"): ("environment add --parent child --project team", None),
    ("auth can-i", "namespace"): ("auth can-i ann write k", None),
    **{("role " + verb, option): ("role %s r --verbs write" % verb, None)
       for verb in ("grant", "revoke") for option in ("namespace", "services")},
}
# These run until they are stopped, or need another system or a server's files. Their options must
# appear in another test.
ELSEWHERE = {"run", "agent", "watch", "lock", "elect", "lease keep-alive", "service watch",
             "service sidecar", "service certificate", "sink run", "mirror", "cluster up",
             "cluster restart",
             "init", "join", "reset-root", "member confirm-move", "sink verify", *NEED_A_DATABASE,
             "sync remove", "sync kubernetes", "sync consul",
             "snapshot status", "snapshot verify", "snapshot restore", "snapshot list",
             "secret import", "certificate acme",
             *("import " + kind for kind in "etcd postgres redis consul apollo nacos".split())}
# These matter only in a state that the fixture does not have.
NEED_STATE = {("import spring", "overwrite"), ("rollout start", "wait"), ("rollout status", "wait"),
              ("region restore-all", "force"), ("ca rotate", "ca-cert"), ("ca rotate", "ca-key"),
              ("apply", "plan"), ("plan", "out"), ("export", "dir"), ("export", "kinds"),
              ("region restore-all", "reason"), ("region discard-all", "reason"),
              ("apply", "prune"), ("plan", "prune"), ("flag export", "bucketing"),
              *(("flag fix", option) for option in ("as-number", "as-version", "change-log", "now",
                                                    "draft", "rollout")),
              *(("project rollback", option) for option in (
                  "from", "seal-key", "share-file", "config-file", "backup-unencrypted")),
              *(("project member " + verb, option) for verb in ("add", "remove")
                for option in ("rotate-keys", "grace")),
              *((verb, "add-to") for verb in ("config set", "config delete", "secret put")),
              ("seal unseal", "share-file"), ("seal unseal", "seal-key"), ("login", "device"),
              ("status", "all"),
              # Each of its requests has another key.
              *(("certificate issue", option) for option in ("environment", "dir", "ttl", "ca")),
              # This names the default.
              ("timeline", "prefix")}
# One function reads these for all imports of other systems, and `import spring` shows their effect.
LIKE_SPRING = {"replace", "parts", "change-log", "confirm", "force", "now"}


@confman_only
@pytest.mark.check
class Options(unittest.TestCase):
    def observe(self, verb, words, statuses=(0, 1, 2)):
        done = self.fixture.run([*words, *["--dry-run"] * verb.dry_run], self.recorder.endpoint)
        self.assertIn(done.returncode, (4,) if verb.name == "plan" else statuses, done)
        # The report of a dry run repeats the options, which is no effect.
        printed = re.sub(r"^dry run: would .*", "", done.stdout) + done.stderr
        return self.recorder.take(), printed

    def assert_effect(self, verb, sample, option, baselines):
        both, second = CASES.get((verb.name, option), (None, None))
        base = self.fixture.words(both) if both else sample
        if option == "environment" and verb.name.split()[0] in ("secret", "service"):
            base = [*base, "--project", "team"]
        self.assertTrue(second or option in VALUES or not verb.options[option], "add a value")
        value = VALUES[option] if verb.options[option] and not second else ""
        words = [*base, *self.fixture.words(second or "--%s %s" % (option, value))]
        if "--" + option in base and not second:
            at = base.index("--" + option)
            words = base[:at] + words[at + 2:]
        if option == "no-password":  # It excludes the sample's way of giving a password.
            at = words.index("--new-password-file")
            del words[at:at + 2]
        if both not in baselines:
            baselines[both] = self.observe(verb, base)
        sent, printed = self.observe(verb, words, (0, 1))
        if sent == baselines[both][0]:
            self.assertNotEqual(printed, baselines[both][1], f"{words} has no effect")
            self.assertEqual(self.observe(verb, base), baselines[both], "the output varies anyway")

    def assert_watch_is_sent(self, verb, sample):
        both = CASES.get((verb.name, "rollout"), (None, None))[0]
        words = [*(self.fixture.words(both) if both else sample), "--watch", "failed"]
        self.assertIn("add --rollout", self.observe(verb, words, (2,))[1])
        if (verb.name, "rollout") not in NEED_STATE:
            self.assertIn("watch=failed", repr(self.observe(verb, [*words, "--rollout"])[0]))

    def test_every_option_has_an_effect(self):
        self.fixture = Fixture(self.enterContext(sealed_node())).populate()
        self.recorder = self.enterContext(Recorder(self.fixture.node.port))
        table = verbs()
        samples = self.fixture.samples(table)
        self.assertEqual(set(table), {*samples, *ELSEWHERE})
        for name, sample in samples.items():
            baselines = {}
            for option in table[name].options:
                # verb_names_test.py checks --file, which replaces an argument.
                # A dry run starts no rollout to wait for; ways_test.py checks --wait.
                waits = option == "wait" and "rollout" in table[name].options
                if option == "watch" and "rollout" in table[name].options:
                    with self.subTest(name, option=option):
                        self.assert_watch_is_sent(table[name], sample)
                elif not (waits or option in ("dry-run", "file") or (name, option) in NEED_STATE):
                    with self.subTest(name, option=option):
                        self.assert_effect(table[name], sample, option, baselines)

    def test_the_other_options_appear_in_a_test(self):
        texts = []
        for path in glob.glob(os.path.join(ROOT, "tests", "*", "*.py")):
            if os.path.basename(path) not in ("verb_options_test.py", "verbs.py"):
                with open(path, encoding="utf-8") as f:
                    texts.append(f.read())
        table = verbs()
        missing = set()
        for name, option in NEED_STATE | {(name, option) for name in ELSEWHERE
                                          for option in table[name].options}:
            shared = name.startswith("import ") and option in LIKE_SPRING
            if not shared and not any("--" + option in text and name.split()[-1] in text
                                      for text in texts):
                missing.add((name, option))
        self.assertEqual(missing, set())
        self.assertEqual({pair for pair in (*NEED_STATE, *CASES)
                          if pair[1] not in table[pair[0]].options}, set())
