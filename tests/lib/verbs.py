"""The verbs of the command line as its tables declare them, a sample invocation of each, and a
server with the data that the samples refer to."""
import collections
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess

from lib.node import confman_bin
from lib.pki import Openssl
from lib.seal import make_key

Verb = collections.namedtuple("Verb", "name effect dry_run yes options")
FLAG = '{"variants": {"on": true, "off": false}, "defaultVariant": "%s"}'
FILES = {
    "changes.json": '[{"key": "a", "value": 1}]', "configs.json": '{"b": 1, "c": {"d": 2}}',
    "draft.json": '{"title": "t", "changes": [{"key": "d", "value": 1}]}',
    "flags.json": '{"flags": {"g": %s}}' % (FLAG % "on"), "flag.json": FLAG % "on",
    "schema.json": '{"type": "number"}', "guard.json": '{"approvals": 1}', "password": "p\n",
    "unleash.json": '{"features": [{"name": "u", "enabled": true, "strategies": []}]}',
    "tree/confman.yaml": "environment: default\nconfigs: {e: 1}\n",
    "jwks.json": '{"keys": [{"kty": "OKP", "crv": "Ed25519", '
                 '"x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}',
    "server.yaml": "history-keep: 5\n",
    "txn.txt": "\nput t 1\n\n", "spring/shop-prod.properties": "c=1\n",
}
SETUP = """
config set k 1
config set k 2
config set old 1
schema set typed schema.json
guard set guarded guard.json
environment set child --parent default
flag set f '%s'
segment set s --users a
segment set s --users b
put raw 1
secret put s a=1
secret put s a=2
user add root:p
user grant-role root root
user add ann:p
role add r
user grant-role ann r
role grant r --verbs read --environment default
role grant-permission r read raw
approle put ann
quota set prefix q/ --max-keys 1
quota set user ann --rate 1000
put q/1 1
draft propose draft.json
service-account set robot
context add old --endpoint 127.0.0.1:1
context unset
project create team --environments child --owner root
issuer add k8s k8s --keys-file jwks.json
environment add pr --parent child --ttl 1h --project team
project key add team --ci
project create friend --environments child
config set team/a 1 --environment child
config set team/b 1 --environment child
project share team config a --with friend
project metric set team failed --rate --margin 1%%
pki create internal
pki allow internal --project team -e child --names *.team.test
pki create spare
pki allow spare --project friend -e child --names friend.test
project key add team --environment child --public --name web --origin https://a.example
""" % (FLAG % "off")
# One line for each verb; the longest verb name that a line starts with is its verb. Run in this
# order, the writes succeed, except those that need a cluster, regions or a KMS.
SAMPLES = """
settings
settings list
settings get history-keep
settings set history-keep=50
settings history
settings unset history-keep
settings check server.yaml
cluster finalize
issuer add other other --keys-file jwks.json
issuer list
issuer remove k8s
pki create fresh
pki import fresh ca.pem --key-file ca.key --replace
pki replace spare
pki list
pki show internal
pki allow spare --project team -e child --names spare.test
pki disallow spare --project friend -e child
pki remove spare
certificate issue a.team.test --project team -e child --dir tls
certificate list
certificate revoke {serial}
certificate trust internal
project create other
project list
project show team
project history team
project rollback team 0s
project set team --approvals 3
project member add team ann --as viewer
project member list team
project share team config b --with friend
project shares team
project metric set team slow --mean --margin 20
project metric list team
project metric remove team failed
project unshare team config a --with friend
project member remove team ann
project key add team --environment child
project key set team web --origin https://b.example
project key list team
project key rotate team ci
project key remove team ci
project notify add team {receiver}
project notify list team
project notify test team none
project notify remove team none
cluster notify add {receiver} --name n1
cluster notify list
cluster notify test none
cluster notify remove n1
project delete other
config get k
config set k 3
config list
config history k
config document
config rename k moved
config delete old
environment list
environment get child
environment history child
environment set other --parent default
environment delete child
environment add qa --parent child --project team
environment remove pr --project team
deliveries
diff k --from 1
promote k --from default --to child
apply changes.json
validate tree
plan tree
rollback v1 k
draft list
draft propose draft.json
draft show {draft}
draft edit {draft} draft.json
draft comment {draft} text
draft schedule {draft} 2099-01-01T00:00:00Z
draft cancel {draft}
draft approve {draft}
draft reject {draft}
draft publish {draft}
draft delete {draft}
import configs.json
import spring spring
export
undo 2
schema get typed
schema set other schema.json
schema list
schema history
schema check other schema.json
schema delete typed
guard get guarded
guard set other guard.json
guard list
guard history
guard delete guarded
flag list
flag get f
flag set h '{flag}'
flag eval f
flag explain f
flag disable f
flag enable f
flag history f
flag diff f --from 1
flag export
flag rollback v1 f
flag import flags.json
flag fix
flag delete f
segment list
segment get s
segment set s --description e
segment history s
segment rollback v1 s
segment delete s
rollout start k 4
rollout list
rollout history
rollout status 1
rollout clients 1
rollout pause 1
rollout resume 1
rollout approve 1
rollout next 1
rollout abort 1
secret get s
secret put s a=3
secret patch s b=1
secret rollback s 1
secret list
secret versions s
secret delete s
secret undelete s --versions 1
secret destroy s --versions 1
secret configure s max_versions=5
secret rotate
secret remove s
database list
database lease list
rotation list
service register web 127.0.0.1:2
service list web
service explain web
service maintenance {instance} on
service heartbeat {instance}
service deregister {instance}
mesh init
mesh status
mesh admit web
mesh explain a b
mesh callers web
mesh remove web
mesh revoke 01
mesh renew
mesh rotate
put raw 2
get raw
del raw
txn txn.txt
lease grant 600
lease timetolive {lease}
lease list
lease revoke {lease}
compact 2
whoami
auth status
auth can-i ann read k
who-can read k
user add bob --new-password-file password
user get ann
user list
user history ann
user passwd ann --new-password-file password
user grant-role ann root
user revoke-role ann r
user disable ann
user enable ann
role add other
role get r
role list
role history r
role grant r --verbs write --environment default
role revoke r --verbs read --environment default
role grant-permission r write raw
role revoke-permission r raw
role delete r
service-account list
service-account history
service-account show robot
service-account set other
service-account key add robot
service-account key revoke robot {key}
service-account key rotate robot
service-account delete robot
approle list
approle put root
approle get ann
approle role-id ann
approle secret-id ann
approle delete ann
quota set prefix p/ --max-keys 5
quota set user root --rate 1000
quota list
quota history
quota delete prefix q/
quota delete user ann
user delete ann
status
doctor
join-token create
join-token list
join-token revoke 000000000000
ca status
ca export
ca rotate
ca finish
member list
member history
member promote {member}
member update {member} --peer 127.0.0.1:{peer}
member lead {member}
member cancel
member remove 1
member add n2 --peer 127.0.0.1:1 --learner
value get v
value increase v
value decrease v
value give v 1 eu
value reclaim v 1 eu
value add v a
value remove v a
value write v 1
region status
region remove eu
region drain eu
region drill eu
region share v replicated
region unshare v
region home v eu
region failover-mode manual
region mark eu shard
region what-if-lost eu
region conflicts
region restore 1
region discard 1
region restore-all eu
region discard-all eu
region repair
region compare
region explain 127.0.0.1
region withdraw
region accept-clock
region restamp
region rejoin
region failover eu
region recover
region add eu
snapshot save backup
snapshot upload
seal status
seal rotate
seal rewrap
seal export
seal confirm-copy seal.key
seal import x
seal migrate static
seal init --renew
seal seal
seal unseal --share-file password
timeline
audit
alarm list
alarm disarm
hash
defrag
sink list
sink delete none
completion bash
version
context list
context show old
context add new --endpoint 127.0.0.1:1
context set old --project team
context use old
context unset
context delete old
auth disable
auth enable
passwd --user root:p --new-password-file password
login --user root:p
logout
"""
# tests/secrets/database_rotation_test.py and database_lease_test.py run these.
NEED_A_DATABASE = {*("database " + verb for verb in "get set rotate resume delete".split()),
                   *("database lease " + verb for verb in "get renew revoke".split()),
                   *("rotation " + verb for verb in "get set run confirm stop".split())}
# Writes that fail after SETUP.
FAILURES = """
put k v --lease 1
put none --ignore-value
put q/2 1
compact 999999
lease revoke 1
config set typed text
config set guarded 1
config delete none
flag set bad '{{"variants": 1}}'
flag delete none
sink delete none
secret put s a=1 --version 1
secret put none a=1 --version 1 --namespace new
secret destroy none --versions 1
user add ann:p
user delete none
user grant-role ann none
role add r
role revoke-permission r none
quota delete prefix none
service deregister none
service-account key revoke robot 00000000
draft approve 999
project create team
project set none --approvals 1
project member add team none --as viewer
project key add team --environment none
member remove 1
member promote {member}
"""
# What follows an option's name. A flag needs no entry, unless other words must come with it.
VALUES = dict(line.split(" ", 1) for line in """
above 300
always-in child
approvals 2
around 03:12
as owner
as-number a
as-version a
away 7
bake 7
below p/
burst 7
by ann
change-log why
client c
commit 7
common-name n
configs p/
definition '{{"percentage": 100}}'
default-variant off
domain example.test
description d
draft 1
emergencies any
emergency down
environment child
environments child,qa
errors-max 7
field a
events config
fence none
format json
from 2
git-key cd
git-review child
gets on
grace 7
hook h
hours 'mon-fri 08:00-15:00'
id i7
ips 10.0.0.0/8
key-bits 384
key-type ed25519
key-ttl 7
kind flag
lease {lease}
limit 1
max 7
max-bytes 7
max-keys 7
max-ttl 700000
metadata a=b
min 7
minutes 7
name n
names n.test
namespace n
new-password-file flag.json
ns n
order descend
off-variant off
owner ann
parent child
peer 127.0.0.1:7
percentage 7
preview siblings
query up
range-end z
rate 7
reason why
region eu
reporters ann
restarts-percent 7
review ''
revision 2
roles r
rule a=b
root-key password
root-key-out root.key
search zz
segment s
select 1
secrets n/p/
service-environment child
services n
shares 7
since 2020-01-01T00:00:00Z
sort-by value
source-prefix p
source-profiles other
state failed
tags t
threshold 2
to 2
to-environment child
ttl 700
type json
unhealthy 7
until 2020-01-01T00:00:00Z
users ann
uses 7
variant on=true
verbs put
version 1
versions 2
watch failed
waves 1,all
webhook https://example.test/merge
weights on=1,off=1
zone z
""".strip().splitlines())


def verbs():
    """Maps each verb's name to its row; options maps an option's name to whether it has a value."""
    table = subprocess.run([confman_bin(), "docs", "verbs"], check=True, capture_output=True,
                           text=True, timeout=60).stdout
    rows = [line.split("\t") for line in table.splitlines()]
    return {name: Verb(name, effect, dry_run == "1", yes == "1",
                       {word.rstrip("="): word.endswith("=") for word in options.split()})
            for name, effect, dry_run, yes, options in rows}


class Fixture:
    """A folder in which commands run, with a home directory of its own."""

    def __init__(self, node):
        self.node = node
        self.folder = os.path.join(node.folder, "work")
        self.names = {"flag": FLAG % "on", "peer": node.peer_port, "draft": 1, "instance": "i",
                      "lease": 1, "key": "k", "serial": "01",
                      "member": 1, "receiver": node.url + "/hook"}
        for name, text in FILES.items():
            os.makedirs(os.path.dirname(os.path.join(self.folder, name)), exist_ok=True)
            with open(os.path.join(self.folder, name), "w", encoding="utf-8") as f:
                f.write(text)
        # `seal confirm-copy` needs a key file that others cannot read.
        shutil.copy(getattr(node, "key_file", None) or make_key(node.folder, "unused.key"),
                    os.path.join(self.folder, "seal.key"))

    def run(self, words, endpoint=None, **more):
        env = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")}
        env.update(HOME=self.folder, CONFMAN_ENDPOINT=endpoint or self.node.endpoint)
        more = {"stdin": subprocess.DEVNULL, "stderr": subprocess.PIPE, **more}
        return subprocess.run([confman_bin(), *words], cwd=self.folder, env=env, timeout=60,
                              stdout=subprocess.PIPE, text=True, errors="replace", check=False,
                              **more)

    def output(self, line):
        done = self.run(shlex.split(line))
        assert done.returncode == 0, done
        return done.stdout

    def populate(self, service=True):
        for line in SETUP.strip().splitlines():
            self.output(line)
        for name, text in zip(("ca.pem", "ca.key"), Openssl(self.node.folder).root("own")):
            pathlib.Path(self.folder, name).write_text(text)
        self.names.update(
            draft=json.loads(self.output("draft list --json"))["items"][0]["id"],
            serial=json.loads(self.output("certificate issue b.team.test --project team -e child "
                                          "--dir first --json"))["serial"],
            lease=json.loads(self.output("lease grant 600 --json"))["id"],
            key=re.search(r"_robot_([0-9a-f]{8})_",
                          self.output("service-account key add robot")).group(1),
            member=json.loads(self.output("member list --json"))["members"][0]["id"])
        if service:
            self.names["instance"] = json.loads(
                self.output("service register web 127.0.0.1:1 --ttl 600 --json"))["instance_id"]
        return self

    def words(self, line):
        return [word.format(**self.names) for word in shlex.split(line)]

    def samples(self, table):
        """Maps each verb's name to the words of its sample, in the order of SAMPLES."""
        return {max((name for name in table if (line + " ").startswith(name + " ")), key=len):
                self.words(line) for line in SAMPLES.strip().splitlines()}

    def files(self):
        return {os.path.join(folder, name): os.stat(os.path.join(folder, name)).st_size
                for folder, folders, names in os.walk(self.folder) for name in folders + names}
