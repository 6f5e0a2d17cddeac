"""Changes that exceed one ordinary transaction: each is one revision, also beside other writes."""
import concurrent.futures
import itertools
import json
import pathlib
import tempfile
import unittest

import pytest

from lib import races
from lib.cluster import Cluster
from lib.node import Node, confman_only, wait_until
from lib.rest import Rest

MANY = 1000
LIMIT = 25000
IMPORT = "/v1/import?format=json&prefix=app/&replace=true"
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")
AT_MOST_10 = dict(properties=dict(p=dict(maximum=10)))
APP = "confman/config/default/app/"
PASSWORD = "long enough"


def many(value="v", count=MANY, name="k"):
    return {"%s%05d" % (name, i): value for i in range(count)}


class Calls(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(Node())

    def call(self, method, path, body=None, status=(200, 201, 204)):
        answer = self.node.rest.ask(method, path, body)
        self.assertIn(answer.status, status, (path, answer.body[:300]))
        return answer.json if answer.body else None

    def stored(self):
        return self.call("GET", "/v1/export?format=json&prefix=app/")

    def resolved(self, key):
        return self.call("GET", "/v1/config/%s?resolve=true" % key)["value"]

    def revision(self):
        return int(self.call("POST", "/v3/kv/range", dict(key="AA=="))["header"]["revision"])

    def refused(self, path, body, status):
        """Asserts that the request and its dry run are refused, and write nothing."""
        before = self.revision()
        self.call("POST", path + "&dry_run=true", body, [status])
        problem = self.call("POST", path, body, [status])
        self.assertEqual(self.revision(), before)
        return problem


@confman_only
class OneRevision(Calls):
    def test_import_promotion_rollback_and_transaction(self):
        self.call("PUT", "/v1/environments/prod", {})
        start = self.revision()
        changes = [dict(key="app/" + key, value="listed") for key in many()]
        for step, (path, body) in enumerate((
                (IMPORT + "&change_log=why", many()),
                ("/v1/promote", {"from": "default", "to": "prod", "configs": ["app/"]}),
                ("/v1/txn", dict(changes=changes)),
                ("/v1/rollback", dict(revision=start, prefix="app/"))), 1):
            told = self.call("POST", path, body)
            self.assertEqual((told["changed"], told["revision"]), (MANY, start + step), path)
        self.assertEqual(self.stored(), {})
        first = self.call("GET", "/v1/history/app/k00004")["items"][-1]
        self.assertEqual(first["change_log"], "why")

    def test_what_is_so_already_is_not_written(self):
        self.call("POST", IMPORT, many())
        again = self.call("POST", IMPORT, dict(many(), k00003="other"))
        self.assertEqual((again["changed"], again["unchanged"]), (1, MANY - 1))

    def test_replace_spares_what_it_is_told_to_keep(self):
        self.call("POST", IMPORT, dict(spared=1, gone=1))
        for file in dict(a=1), many():
            self.call("POST", IMPORT + "&keep=spa", file)
            self.assertEqual(self.stored(), dict(file, spared=1))

    def test_configs_flags_and_a_schema_together(self):
        changes = [dict(key="app/" + key, value=1) for key in many(count=200)]
        changes += [dict(kind="flag", key=key, value=FLAG) for key in many(count=200)]
        strings = dict(kind="schema", key="app/", value=dict(type="string"))
        self.refused("/v1/txn?", dict(changes=[*changes, strings]), 422)
        numbers = dict(strings, value=dict(type="number"))
        before = self.revision()
        told = self.call("POST", "/v1/txn", dict(changes=[*changes, numbers]))
        self.assertEqual((told["changed"], told["revision"]), (401, before + 1))

    def test_schemas_that_come_together_count_towards_their_limit(self):
        def schemas(count):
            return [dict(kind="schema", key=key, value={}) for key in many(count=count)]
        self.assertEqual(self.call("POST", "/v1/txn", schemas(30))["added"], 30)
        self.call("POST", "/v1/txn", schemas(1001), [507])
        self.assertEqual(self.call("POST", "/v1/txn", schemas(1000))["added"], 970)

    def test_a_list_that_names_a_key_twice_is_refused(self):
        self.call("POST", IMPORT, many(count=300))
        changes = [dict(key="app/" + key, value="new") for key in many(count=300)]
        problem = self.refused("/v1/txn?", [*changes, dict(key="app/k00000", value="v")], 400)
        self.assertEqual(problem["errors"][0]["pointer"], "/300")

    def test_the_preview_is_what_is_written(self):
        self.call("POST", IMPORT, many())
        plan = self.call("POST", IMPORT + "&dry_run=true", many("new"))["plan"]
        self.node.rest.set_config("app/k00900", "meanwhile")
        self.call("POST", IMPORT + "&if_plan=" + plan, many("new"), [412])
        self.node.rest.set_config("app/k00900", "v")
        self.call("POST", IMPORT + "&if_plan=" + plan, many("new"))

    def test_replacing_imports_at_once_leave_one_file(self):
        files = [many(name=word) for word in "abcd"]
        sent = [self.node.rest.send("POST", IMPORT, file) for file in files]
        self.assertEqual([exchange.read().status for exchange in sent], [200] * len(files))
        self.assertTrue(self.stored() in files, "the result is a mixture of the files")

    def test_a_killed_server_replays_it(self):
        self.call("POST", IMPORT, many())
        self.call("POST", IMPORT, many("new", 700))
        self.node.kill()
        self.node.start()
        self.assertEqual(self.stored(), many("new", 700))

    def test_long_numbers_keep_their_digits_in_a_preview(self):
        file = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()), "long.json")
        file.write_text('{"long": 1234567890123456789012, "rate": 19.99}')
        told = self.node.cli.run("import", str(file), "--dry-run").stdout
        self.assertIn("+ 1234567890123456789012\n", told)
        self.assertIn("+ 19.99\n", told)


@confman_only
class Validation(Calls):
    def test_it_is_judged_as_a_whole(self):
        self.call("PUT", "/v1/schemas/app/", dict(type="string"))
        for wrong in 7, "${nowhere}":
            problem = self.refused(IMPORT, dict(many(), k00900=wrong), 422)
            self.assertEqual(problem["errors"][0]["key"], "app/k00900")
        self.call("POST", IMPORT, dict(many(), a="${app/k00999}"))
        self.call("PUT", "/v1/guards/app/", dict(max_deleted_percent=20))
        self.assertEqual(self.refused(IMPORT, many(count=790), 409)["code"], "guard_deletes")
        self.call("POST", IMPORT, many(count=810))

    def test_an_imported_config_may_exceed_the_limits_of_a_single_write(self):
        configs = dict(a="x" * (3 << 20), z=[0] * 300000)
        self.call("POST", IMPORT, configs)
        for name, value in configs.items():
            self.assertTrue(self.resolved("app/" + name) == value, name)

    def test_thousands_of_validated_configs_refer_to_a_later_key(self):
        hosts = ["h%d.example" % i for i in range(100)]
        self.call("PUT", "/v1/schemas/app/s/", dict(properties=dict(
            hosts=dict(type="array", items=dict(type="string", pattern="^[a-z0-9.]+$")))))
        services = {"s/%d" % i: dict(hosts="${app/z}") for i in range(2500)}
        self.call("POST", IMPORT, dict(services, z=hosts))
        self.assertEqual(self.resolved("app/s/0"), dict(hosts=hosts))

    def test_references_can_be_reversed(self):
        values = {"z%03d" % i: i for i in range(333)}
        references = {"a%03d" % i: dict(p="${app/z%03d}" % (332 - i)) for i in range(333)}
        revision = self.call("POST", IMPORT, dict(values, **references))["revision"]
        self.call("POST", IMPORT + "&force=true", {
            **dict.fromkeys(references, 1), **{key: "${app/a%s}" % key[1:] for key in values}})
        self.call("POST", "/v1/rollback", dict(revision=revision, prefix="app/"))
        self.assertEqual(self.resolved("app/a000"), dict(p=332))

    def test_a_rollback_restores_a_flag_whose_prerequisite_was_missing(self):
        flags = dict.fromkeys(["a", "z", *many(count=400)], FLAG)
        self.call("PUT", "/v1/flags/a?force=true",
                  dict(FLAG, prerequisites=[dict(flag="z", variant="on")]))
        revision = self.revision()
        self.call("POST", "/v1/import?format=flags", dict(flags=flags))
        done = self.call("POST", "/v1/rollback", dict(everything=True, revision=revision))
        self.assertEqual(done["changed"], len(flags))


@confman_only
class Races(Calls):
    """The other write is in the log first, but is not applied when the large change is planned."""

    def setUp(self):
        self.node = self.enterContext(races.server())

    def race(self, other, file, path=IMPORT):
        return races.race(self.node, other, ("POST", path, file))

    def test_a_target_changes_or_is_deleted(self):
        self.call("PUT", "/v1/schemas/app/y", AT_MOST_10)
        for method, body in ("PUT", dict(value=50)), ("DELETE", None):
            self.node.rest.set_config("other", 5)
            other = (method, "/v1/config/other", body)
            self.assertEqual(self.race(other, dict(many(), y=dict(p="${other}")))[1], 422)
        self.assertEqual(self.stored(), {})

    def test_a_cycle_is_closed(self):
        self.node.rest.set_config("other", "5")
        self.node.rest.set_config("app/y", "1")
        other = ("PUT", "/v1/config/other", dict(value="${app/y}"))
        self.assertEqual(self.race(other, dict(many(), y="${other}")), [200, 409])

    def test_a_schema_or_a_quota_arrives(self):
        schema = ("PUT", "/v1/schemas/app/k00500", dict(type="number"))
        self.assertEqual(self.race(schema, many()), [201, 422])
        quota = ("PUT", "/v1/quotas/prefix/" + APP, dict(max_keys=600))
        self.assertEqual(self.race(quota, many(1)), [200, 507])
        self.assertEqual(self.stored(), {})

    def test_a_new_key_does_not_survive_a_replacement(self):
        other = ("PUT", "/v1/config/app/k00500-new", dict(value=1))
        self.assertEqual(self.race(other, many()), [201, 200])
        self.assertEqual(self.stored(), many())

    def test_an_import_that_no_longer_only_adds_is_not_split(self):
        other = ("PUT", "/v1/config/app/k00003", dict(value="meanwhile"))
        self.assertEqual(self.race(other, many("x" * (1 << 20), 26)), [201, 413])
        self.assertEqual(self.stored(), dict(k00003="meanwhile"))

    def test_a_flag_that_is_switched_off_stays_off(self):
        self.call("PUT", "/v1/flags/k00100", FLAG)
        off = ("POST", "/v1/txn", [dict(kind="flag", key="k00100", op="switch_off")])
        flags = dict(flags=many(dict(FLAG, metadata=dict(by="import")), 200))
        self.assertEqual(self.race(off, flags, "/v1/import?format=flags"), [200, 200])
        told = self.call("POST", "/ofrep/v1/evaluate/flags/k00100", dict(context={}))
        self.assertEqual((told["value"], told["metadata"]["by"]), (False, "import"))


@confman_only
@pytest.mark.cluster
def test_it_commits_beside_a_steady_writer_of_its_keys():
    with Cluster(3) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        leader = cluster.leader()
        for round_, member in enumerate(cluster.running()):
            answer = pool.submit(member.rest.ask, "POST", IMPORT, many("round %d" % round_, 3000))
            for i in itertools.takewhile(lambda _, a=answer: not a.done(), itertools.count()):
                leader.rest.set_config("app/k%05d" % (i * 97 % 3000), "writer")
            assert answer.result().status == 200, answer.result()
            revision = answer.result().json["revision"]
            path = "/v1/export?format=json&prefix=app/&revision=%d" % revision
            assert member.rest.ask("GET", path).json == many("round %d" % round_, 3000)


@confman_only
class Limits(Calls):
    @pytest.mark.check
    def test_a_larger_change_needs_parts_unless_it_only_adds(self):
        before = self.revision()
        told = self.call("POST", IMPORT, many(1, LIMIT + 1))
        self.assertEqual([told[field] for field in ("parts", "added", "unchanged", "revision")],
                         [True, LIMIT + 1, 0, before + 2])
        self.assertIn("parts=true", self.refused(IMPORT, many(2, LIMIT + 1), 413)["detail"])
        whole = self.call("POST", IMPORT, dict(many(2, LIMIT + 1), k00000=1))
        self.assertEqual((whole["changed"], whole["revision"]), (LIMIT, before + 3))
        self.assertEqual(self.call("POST", IMPORT + "&parts=true", {})["removed"], LIMIT + 1)
        self.assertEqual(self.stored(), {})

    def test_parts_by_size_are_validated_and_counted_as_a_whole(self):
        file = many("x" * (1 << 20), 26)
        self.call("PUT", "/v1/quotas/prefix/" + APP, dict(max_keys=25))
        self.refused(IMPORT, file, 507)
        self.call("DELETE", "/v1/quotas/prefix/" + APP)
        self.refused(IMPORT, dict(file, z="${nowhere}"), 422)
        self.assertEqual(self.call("POST", IMPORT, file)["changed"], len(file))
        self.assertIn(b"confman_change_parts_total 1\n", self.node.rest.ask("GET", "/metrics").body)

    def test_a_refused_part_says_what_is_written_and_a_repetition_finishes(self):
        self.node = self.enterContext(Node(args=["--quota-backend-bytes", str(28 << 20)]))
        file = many("x" * (1 << 20), 32)
        problem = self.call("POST", IMPORT, file, [409])
        self.assertIn("23 changes are written, but the next part has failed", problem["detail"])
        self.node.stop()
        self.node.args[self.node.args.index(str(28 << 20))] = str(80 << 20)
        self.node.start()
        self.call("POST", "/v3/maintenance/alarm", dict(action=2, alarm=1, memberID=self.call(
            "POST", "/v3/maintenance/status", {})["header"]["member_id"]))
        told = self.call("POST", IMPORT, file)
        self.assertEqual((told["changed"], told["unchanged"]), (9, 23))

    @pytest.mark.check
    def test_a_later_part_does_not_judge_the_keys_of_earlier_ones(self):
        keys = ["app/" + key for key in many(count=25100)]
        created = [dict(key=key, value="v", if_version=0) for key in keys]
        self.assertEqual(self.call("POST", "/v1/txn?parts=true", created)["added"], 25100)
        deleted = [dict(key=key, op="delete") for key in keys[1:]]
        told = self.call("POST", "/v1/txn?parts=true", [dict(key=keys[0], value="v"), *deleted])
        self.assertEqual((told["removed"], told["unchanged"]), (25099, 1))
        self.assertEqual(self.stored(), many(count=1))

    @pytest.mark.check
    def test_a_rate_limit_does_not_stop_it_between_its_parts(self):
        self.call("PUT", "/v1/quotas/prefix/" + APP + "k", dict(rate=1, burst=1))
        told = self.call("POST", IMPORT, many("x" * (1 << 20), 32))
        self.assertEqual((told["added"], told["parts"]), (32, True))

    def test_a_prefix_quota_judges_the_result(self):
        self.call("PUT", "/v1/quotas/prefix/" + APP, dict(max_keys=300))
        self.refused(IMPORT, many(count=301), 507)
        self.call("POST", IMPORT, many(count=300))
        self.call("POST", IMPORT, many(count=300, name="a"))

    def test_a_write_over_the_backend_quota_is_refused_and_audited(self):
        for method, path, body in (("POST", "/v1/import?format=json", many("x" * 3000)),
                                   ("PUT", "/v1/keys/large", bytes(900000)),
                                   ("POST", "/v3/kv/put", dict(key="AAAA", value="AAAA" * 300000))):
            log = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()), "audit.log")
            with Node(args=["--quota-backend-bytes", "800000", "--audit-log", str(log)]) as node:
                answer = node.rest.ask(method, path, body)
                self.assertIn(b"database space exceeded", answer.body[:500], path)
                wait_until(lambda log=log: '"result":"nospace"' in log.read_text(), 20,
                           "the refusal of %s is audited" % path)

    def test_it_counts_once_against_the_rate_of_the_prefixes_that_it_writes(self):
        numbers, rate = itertools.count(), "/v1/quotas/prefix/confman/config/default/slow."

        def start_import(name, prefix=""):
            return self.node.rest.send("POST", "/v1/import?format=json&prefix=" + prefix,
                                       many(name=name, count=1100))

        def refusals():
            sent = [(name, start_import(name)) for name in ["slow.%d." % next(numbers)
                                                            for _ in range(3)]]
            return [(name, one.read()) for name, one in sent if one.read().status != 200]

        self.call("PUT", rate, dict(rate=1, burst=1))
        self.assertEqual(start_import("first.", prefix="slow.").read().status, 200)
        name, refused = wait_until(refusals, 10, "an import is over the rate")[0]
        self.assertEqual((refused.status, refused.headers["Retry-After"]), (429, "1"))
        self.assertEqual(start_import("free.").read().status, 200)
        self.call("DELETE", rate)
        self.assertEqual(self.call("GET", "/v1/config?prefix=" + name)["items"], [])


class Roles(Rest):
    args = ("--bcrypt-cost", "4")

    def test_it_needs_permissions_on_its_own_keys_and_on_no_others(self):
        self.call("PUT", "/v1/roles/ann", body=dict(grants=[
            dict(environment="default", prefix="app/", verbs=["write"])]))
        self.call("PUT", "/v1/config/x/hidden", body=dict(value=1))
        for name in ("root", "ann"):
            self.call("PUT", "/v1/users/" + name, body=dict(roles=[name]))
            self.call("POST", f"/v1/users/{name}?action=password", body=dict(password=PASSWORD))
        self.assertEqual(self.call("POST", "/v3/auth/enable", body={}).status, 200)
        ann = ("-u", "ann:" + PASSWORD)
        values = dict(many(count=130), a="${app/k00129}")
        self.problem(self.call("POST", "/v1/import?format=json&prefix=x/", *ann, body=values), 403)
        done = self.call("POST", "/v1/import?format=json&prefix=app/", *ann, body=values)
        self.assertEqual((done.status, done.json.get("changed")), (200, 131), done)
        # A value that is unchanged would not be written, but the count would confirm the guess.
        guess = [dict(key="app/" + key, value="w") for key in many(count=130)]
        body = json.dumps([*guess, dict(key="x/hidden", value=1)]).encode()
        self.problem(self.call("POST", "/v1/txn", *ann, body=body), 403)
