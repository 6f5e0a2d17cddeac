"""Plain keys with leases, a watch and compaction: etcd's gRPC API, its JSON gateway and REST."""
from .client import FOUND_OR_NOT, etcd, quote
from .run import Family, same, step, view

START, END = b"plain/", b"plain0"
BINARY = START + b"\0\xff"      # REST accepts only text
KEYS = (BINARY, *(START + name.encode() for name in ("a", "a/b", "é \"%?#&+", "k" * 2000)))
MARKER = START + b"marker"
LEASES = (1, 2, (1 << 63) - 1)
TTL_S = 86400


class Keys(Family):
    share = 2

    def __init__(self, run):
        super().__init__(run)
        self.values = {}
        self.leases = {}        # key: lease or 0
        self.granted = []
        self.stream = None
        self.watched = {}       # key: the newest KeyValue that the watch has delivered
        self.watched_revision = 0

    def subjects(self):
        return [(key,) for key in KEYS]

    def started(self):
        self.stream = self.client.watch(key=START, range_end=END, prev_kv=True,
                                        start_revision=self.watched_revision + 1)

    def new_value(self):
        return b"%d" % self.run.fresh() + self.pick((b"", b"\0\xff", b"x" * 2000, b"x" * 40000))

    def store(self, key, value, lease=0):
        self.values[key], self.leases[key] = value, lease

    def drop(self, keys):
        for key in keys:
            del self.values[key], self.leases[key]

    @step(8)
    def put(self):
        key, value, lease = self.pick(KEYS), self.new_value(), self.pick((0, *self.granted))
        if key != BINARY and self.chance(0.3):
            self.client.rest("PUT", "/v1/keys/" + quote(key), value,
                             lease=f"{lease:x}" if lease else None)
        else:
            done = self.client.etcd("Put", key=key, value=value, lease=lease, prev_kv=True)
            same(done.prev_kv.value, self.values.get(key, b""))
        self.store(key, value, lease)
        self.check(key)

    @step(3)
    def delete(self):
        key = self.pick(KEYS)
        end = self.pick((b"", key + b"\xff", END))
        gone = [k for k in self.values if k == key or key < k < end]
        if key != BINARY and not end and gone:
            self.client.rest("DELETE", "/v1/keys/" + quote(key))
        else:
            same(self.client.etcd("DeleteRange", key=key, range_end=end).deleted, len(gone))
        self.drop(gone)
        self.check(key)

    @step(3)
    def transaction(self):
        """Moves a value to another key if the first key exists, and creates it otherwise."""
        (key, other), value = self.random.sample(KEYS, 2), self.new_value()
        done = self.client.etcd(
            "Txn", compare=[etcd.Compare(key=key, result="GREATER", target="VERSION", version=0)],
            success=[etcd.RequestOp(request_delete_range=dict(key=key)),
                     etcd.RequestOp(request_put=dict(key=other, value=value))],
            failure=[etcd.RequestOp(request_put=dict(key=key, value=value))])
        same(done.succeeded, key in self.values)
        self.drop([key] * done.succeeded)
        self.store(other if done.succeeded else key, value)
        self.check(key)

    @step(3)
    def grant_or_revoke(self):
        lease = self.pick(LEASES)
        if lease not in self.granted:
            self.client.etcd("LeaseGrant", ID=lease, TTL=TTL_S)
            self.granted.append(lease)
            return
        attached = sorted(key for key in self.values if self.leases[key] == lease)
        same(sorted(self.client.etcd("LeaseTimeToLive", ID=lease, keys=True).keys), attached)
        self.client.etcd("LeaseRevoke", ID=lease)
        self.granted.remove(lease)
        self.drop(attached)
        self.look()

    @step(2)
    def read_watch(self):
        """Writes a marker and reads up to it. Each event must continue the one before."""
        value = b"%d" % self.run.fresh()
        revision = self.client.etcd("Put", key=MARKER, value=value).header.revision
        self.store(MARKER, value)
        while self.watched_revision < revision:
            response = next(self.stream)
            assert not response.canceled, f"the watch was canceled: {response}"
            for event in response.events:
                same(event.prev_kv, self.watched.pop(event.kv.key, etcd.KeyValue()))
                if event.kv.version:
                    self.watched[event.kv.key] = event.kv
                self.watched_revision = event.kv.mod_revision
        same({key: kv.value for key, kv in self.watched.items()}, self.values)

    @step(2)
    def compact(self):
        """Frees old versions, which no other family may still point to."""
        self.read_watch()
        self.client.etcd("Compact", revision=self.watched_revision, physical=self.chance(0.7))
        self.pick(list(self.run.families.values())).look()

    @view
    def by_etcd(self, _):
        found = self.client.etcd("Range", key=START, range_end=END, serializable=self.chance(0.5))
        same({kv.key: (kv.value, kv.lease) for kv in found.kvs},
             {key: (value, self.leases[key]) for key, value in self.values.items()})

    @view
    def by_rest(self, key):
        if key != BINARY:
            answer = self.client.rest("GET", "/v1/keys/" + quote(key), expect=FOUND_OR_NOT)
            same(answer.body if answer.status == 200 else None, self.values.get(key))
