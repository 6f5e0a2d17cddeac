"""Flags of other systems, imported into a project."""
import json

from lib.flag_hashes import launchdarkly
from lib.projects import ProjectTest


def in_segment(name):
    return dict(clauses=[dict(attribute="", op="segmentMatch", values=[name])], variation=1)


def launchdarkly_file(segment):
    common = dict(on=True, salt="salt", offVariation=0, variations=[False, True])
    halves = [dict(variation=i, weight=50000) for i in (0, 1)]
    return json.dumps(dict(segments={segment: dict(key=segment, included=["ann"])}, flags={
        "half": dict(common, key="half", fallthrough=dict(rollout=dict(variations=halves))),
        segment: dict(common, key=segment, rules=[in_segment(segment)],
                      fallthrough=dict(variation=0)),
        "after": dict(common, key="after", prerequisites=[dict(key=segment, variation=1)],
                      fallthrough=dict(variation=1))}))


class FlagImportTest(ProjectTest):
    def bring(self, segment, token, *words, status=0):
        done = self.node.cli.run("flag", "import", "-", "--format", "launchdarkly", *words,
                                 stdin=launchdarkly_file(segment), token=token)
        self.assertEqual(done.returncode, status, done)
        return done

    def test_flags_get_the_prefix_and_keep_their_users(self):
        def value(name, user):
            return self.shop.rest["dev"].post("flags/shop.%s:evaluate?environment=dev" % name,
                                              dict(context=dict(targetingKey=user)))["value"]
        self.bring("staff", self.shop.tokens["developer"], "--project", "shop", "-e", "dev")
        for user in map(str, range(40)):
            self.assertEqual(value("half", user), launchdarkly("half.salt", user) >= 0.5)
        self.assertEqual([value("after", user) for user in ("ann", "bob")], [True, False])
        self.assertEqual([x["name"] for x in self.root.get("segments?environment=dev")["segments"]],
                         ["shop.staff"])

    def test_an_import_keeps_the_segments_of_earlier_ones(self):
        token = self.root.login("root")
        self.bring("first", token)
        self.bring("second", token)
        self.assertEqual(list(self.root.get("flags")["$evaluators"]), ["first", "second"])
