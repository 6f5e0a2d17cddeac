/* etcdfile: etcd's own files: its database, which is also what a snapshot is, and its log.
 *
 * The database (server/storage/schema): bucket "key" has every version under its revision, 8 bytes
 * of main, '_', 8 bytes of sub, big-endian, and 't' behind a deletion; its value is the message
 * mvccpb.KeyValue. "lease" has leasepb.Lease by id. "meta" has what is compacted (scheduled, and
 * finished) and the index of the newest entry that is in it. Users and roles stand in "auth...".
 * A database that confman wrote also has the rest of its state, in a bucket of its own (state.c).
 *
 * Reading takes any bytes. Pure. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/err.h"
#include "base/span.h"
#include "core/kv/kv.h"
#include "core/machine/machine.h"
#include "wire/bbolt/bbolt.h"

/* ---- reading a database ---- */

struct etcdfile_info {
    int64_t compact_revision; /* -1: nothing is */
    uint64_t index;           /* of etcd's log: what is in the database; 0: it does not say */
    bool has_members;         /* etcd lists its members; a file that confman wrote has none */
    bool auth;                /* users have to log in */
    uint64_t auth_revision;
    /* known when all is loaded */
    int64_t versions, leases;
    uint64_t leases_missing; /* that keys hang on and the database does not have */
    bool bumped; /* it has a mark of etcdutl's restore --bump-revision, which is no key's version */
    uint64_t cluster; /* the confman cluster whose complete state was loaded, or 0 */
};

struct etcdfile {
    struct etcdfile_info info;
    /* the rest is its own */
    struct bbolt db;
    struct bbolt_cursor cursor;
    struct arena arena;
    struct machine *m;
    int64_t revision;
};

/* The bytes stay where they are until etcdfile_close. m is empty, and gets what the file has.
 * ERR_CORRUPT: it is no etcd database, or damaged; ERR_FORMAT: one newer than we know. Then there
 * is nothing to close. */
enum err etcdfile_open(struct etcdfile *f, struct span file, struct machine *m,
                       struct alloc *alloc) MUST_CHECK;
/* Loads the complete state from a database that confman wrote, in place of etcdfile_load. Returns
 * ERR_NOT_FOUND, and changes nothing, for any other database. ERR_CORRUPT means that the database
 * has changed since, and ERR_FORMAT that a newer release wrote it. Then m must be reset, and the
 * file opened again. */
enum err etcdfile_load_state(struct etcdfile *f) MUST_CHECK;
/* Loads about n versions. ERR_END: all is loaded, and m stands at index 1 of term 1. ERR_CORRUPT;
 * then m is good for machine_close alone. Keys whose lease is missing get one that lasts for ever
 * (LEASE_TTL_MAX_S): in etcd they live on too. */
enum err etcdfile_load(struct etcdfile *f, size_t n) MUST_CHECK;
void etcdfile_close(struct etcdfile *f);

/* ---- writing one: the buckets in the order of their names ---- */

enum { ETCDFILE_REVISION_MAX = 18 };

/* The buckets before "key", and those behind it: all that m has but the store. */
void etcdfile_write_front(struct bbolt_writer *w, const struct machine *m, struct alloc *alloc);
void etcdfile_write_back(struct bbolt_writer *w, const struct machine *m, int64_t compact_revision,
                         struct alloc *alloc);

/* One version: its key there, and its value; v has letter V or T. */
struct span etcdfile_revision(const struct kv_record *v, uint8_t out[ETCDFILE_REVISION_MAX]);
size_t etcdfile_value_size(struct span key, const struct kv_record *v);
void etcdfile_value(struct span key, const struct kv_record *v, struct buf *out);

/* The last bucket: the pieces of the checkpoint from which the database is made, numbered from 1.
 * `versions` counts those in the bucket "key", and `has` says whether one is among them. A piece
 * that cannot be parsed gives ERR_CORRUPT or ERR_FORMAT. */
typedef bool etcdfile_has_version(void *context, int64_t revision, uint32_t sub);
void etcdfile_write_state_begin(struct bbolt_writer *w, uint64_t cluster, uint64_t versions);
enum err etcdfile_write_state_piece(struct bbolt_writer *w, uint64_t number, struct span piece,
                                    etcdfile_has_version *has, void *context) MUST_CHECK;
void etcdfile_write_state_end(struct bbolt_writer *w);

/* ---- the log: member/wal/NUMBER-INDEX.wal, in order of their names ---- */

/* Some field numbers of etcdserverpb.InternalRaftRequest. */
enum {
    ETCDFILE_UNKNOWN = 1, /* the entry cannot be decoded */
    ETCDFILE_PUT = 4,
    ETCDFILE_DELETE = 5,
    ETCDFILE_TXN = 6,
    ETCDFILE_LEASE_GRANT = 8,
    ETCDFILE_LEASE_REVOKE = 9,
    ETCDFILE_AUTH_ENABLE = 1000,
    ETCDFILE_AUTH_DISABLE = 1011,
};

struct etcdfile_entry {
    uint64_t index;
    uint32_t field;      /* 0 if the entry cannot change keys, leases, users or roles */
    struct span request; /* that field's message, as in etcd's API */
};

struct etcdfile_log {
    uint64_t last;            /* the index of the last entry */
    uint64_t commit;          /* the last index that the log's owner has recorded as committed */
    uint64_t cluster, member; /* the ids of the log's owner */
    /* False while the log has only what `etcdutl snapshot restore` writes: one entry of term 1 for
     * each member. */
    bool has_run;
    /* Optional. Receives each of those members, with its description in JSON. */
    void (*on_member)(void *context, uint64_t id, struct span json);
    /* Optional. Receives each entry, which replaces all earlier ones from its index on. */
    void (*on_entry)(void *context, struct etcdfile_entry entry);
    void *context;
};

/* One file of it; a torn end is the end. ERR_CORRUPT: it is no log. */
enum err etcdfile_log(struct etcdfile_log *l, struct span file, struct arena *arena) MUST_CHECK;
