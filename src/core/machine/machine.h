/* machine: the one state machine: commands from the log in; state, replies and changes out.
 *
 * A protocol makes a struct request. The node turns one that writes into a command in the log, and
 * answers the others from machine_read. machine_command stamps time, lease IDs and the author
 * before the log, so that applying is deterministic. Watches hear of the changes that an apply
 * returns. Protocols also read the store directly, through modules such as core/config.
 *
 * Command numbers are in command.def and are for ever. Applying the same commands to the same state
 * gives the same state on every node: the digest says so.
 *
 * Pure. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "base/version.h"
#include "core/alarm/alarm.h"
#include "core/auth/auth.h"
#include "core/journal/journal.h"
#include "core/kv/kv.h"
#include "core/lease/lease.h"
#include "core/limit/limit.h"
#include "core/region/command.h"
#include "core/usage/usage.h"

/* The level is what may stand in the log and in checkpoints: which commands, rules and formats. A
 * build knows all up to MACHINE_LEVEL; in force is what every member of the cluster knows, and it
 * only rises (LEVEL, proposed by the leader: node/replica/cluster_version.c). So a member of an
 * older release never meets what it does not know, and one that comes too late says so instead of
 * guessing. The number is the version of the peer protocol that came with it: a release has one for
 * both. Only tests build others (make DEFINES=...). */
#ifndef MACHINE_LEVEL
#define MACHINE_LEVEL 34
#endif
/* A lower version only replays old entries, and serves no client. */
enum { MACHINE_LEVEL_FLOOR = CONFMAN_FLOOR };
_Static_assert(MACHINE_LEVEL_FLOOR <= MACHINE_LEVEL && MACHINE_LEVEL <= 255, "a byte");

/* A local key. It is written when a removed region deletes its copy of the shared keys, and again
 * as the rejoin copies each group. Before its revision, the history of shared keys has deletions
 * and puts that no client made. */
#define MACHINE_REJOIN_KEY SPAN("confman/failover/rejoin")

struct machine {
    struct kv *kv;
    struct lease_table *lease;
    struct auth *auth;
    struct alarms alarms;
    struct limit_table *limit;
    struct journal *journal;
    struct usage_table *usage; /* when flags were last evaluated */
    /* When the cluster began to save those times, and when it was last restored from a backup. Both
     * are 0 below version 32. */
    int64_t usage_since_ms, restored_ms;
    struct region_state *region; /* NULL until the first command of regions */
    struct regions *regions;     /* its table */
    uint64_t applied_index, applied_term;
    /* The store's revision when the cluster version rose from that of release 0.1 or 0.2 straight
     * to 32 or above, or 0 if it never did. See machine_is_legacy. */
    int64_t legacy_revision;
    /* The version at which the cluster began. It is 0 if that was below 32, and can
     * be 0 for a cluster that joined other regions at that version. */
    uint8_t first_level;
    bool has_joined;    /* it has joined other regions, whose shared data may be older */
    bool was_imported;  /* it began with the data of an etcd cluster */
    uint8_t level;      /* in force */
    uint32_t digest;    /* rolling over all commands applied and what they answered, and members */
    struct buf members; /* machine_members_now */
    struct alloc *alloc;
    size_t long_keys; /* commands that delete as many are applied in steps; 0: none are */
    struct machine_long *at_work;
    struct machine_loading {
        uint64_t pieces, size_bytes; /* so far */
        uint32_t format, crc;
        uint8_t kind; /* of the piece before */
        int64_t revision;
    } loading; /* machine_load's own */
};

/* Returns true if a write at this revision was made under release 0.1 or 0.2, whose stored data
 * can have another meaning. A cluster that has run 0.3 has no such writes, because its users may
 * rely on the meaning that 0.3 gave them. */
bool machine_is_legacy(const struct machine *m, int64_t revision);

/* What a cluster gains as its version rises: one feature for each release. */
enum machine_feature {
#define FEATURE(NAME, level, marker) NAME,
#include "core/machine/feature.def"
#undef FEATURE
    FEATURE_COUNT,
    FEATURE_NEWEST = FEATURE_COUNT - 1,
    /* Without it, a member is not ready and proposes only the raise. So only the replica and the
     * pipeline ask for it, and nobody asks for an earlier one. */
    FEATURE_FLOOR = FEATURE_0_5,
};
/* True if every member knows the commands and records of that release. Until then, a request that
 * needs one is refused with ERR_LEVEL. */
bool machine_supports(const struct machine *m, enum machine_feature feature);
/* True if, in addition, the home region has recorded what older objects must keep (node/migration).
 * A refusal that would cut running traffic without that record begins only now. */
bool machine_has_migrated(const struct machine *m, enum machine_feature feature);
/* Returns the key that ends the migrations of that release. It is empty for FEATURE_0_4. */
struct span machine_marker(enum machine_feature feature);
/* True if the cluster has had the feature from its start. */
bool machine_began_with(const struct machine *m, enum machine_feature feature);
/* Returns the version to which data from below the floor must rise next. */
uint8_t machine_next_level_to_floor(const struct machine *m);
/* True if the cluster has no version yet, and no data that an earlier release may have written. */
bool machine_is_new(const struct machine *m);

/* ---- requests: what any door can ask ---- */

enum request_type {
    REQUEST_NONE,
    /* answered from state: machine_read */
    REQUEST_RANGE,
    REQUEST_LEASE_LOOK,
    REQUEST_LEASE_LIST,
    REQUEST_HASH,
    REQUEST_AUTH_STATUS,
    REQUEST_USER_GET,
    REQUEST_USER_LIST,
    REQUEST_ROLE_GET,
    REQUEST_ROLE_LIST,
    REQUEST_HASH_ALL, /* etcd's Hash: of everything that is replicated, not of the keys alone */
    REQUEST_ALARM_LIST,
    REQUEST_LIMIT_LIST,
    /* through the log: machine_command, machine_apply */
    REQUEST_PUT,
    REQUEST_DELETE,
    REQUEST_TXN,
    REQUEST_COMPACT,
    REQUEST_COMPACT_KEEP, /* a COMPACT with `keep`, in the log; a request is always a COMPACT */
    REQUEST_TXN_AUTH,     /* a TXN with `goal`, in the log; a request is always a TXN */
    REQUEST_CHANGE,       /* a TXN with `basis`, in the log; a request is always a TXN */
    REQUEST_LEASE_GRANT,
    REQUEST_LEASE_REVOKE,
    REQUEST_LEASE_NOTE, /* the leader's own, as EXPIRE: no door makes them */
    REQUEST_LEASE_EXPIRE,
    REQUEST_AUTH_ENABLE,
    REQUEST_AUTH_DISABLE,
    REQUEST_USER_ADD,
    REQUEST_USER_DELETE,
    REQUEST_USER_PASSWORD,
    REQUEST_USER_GRANT,
    REQUEST_USER_REVOKE,
    REQUEST_ROLE_ADD,
    REQUEST_ROLE_DELETE,
    REQUEST_ROLE_GRANT,
    REQUEST_ROLE_REVOKE,
    REQUEST_AUTH_UPDATE,
    REQUEST_AUTHENTICATE,
    REQUEST_ALARM,
    REQUEST_LIMIT_SET,
    REQUEST_LIMIT_DELETE,
    REQUEST_LEVEL,      /* the leader's own */
    REQUEST_TELL,       /* the node's own: a line of the journal that no other command writes */
    REQUEST_REGION,     /* the node's own: core/region/command.h */
    REQUEST_FLAG_USAGE, /* the node's own: core/usage */
    /* answered by the node itself */
    REQUEST_LEASE_RENEW,
    REQUEST_WATCH_ADD,
    REQUEST_WATCH_REMOVE,
    REQUEST_WATCH_PROGRESS,
    REQUEST_STATUS,
    REQUEST_MEMBERS,
    REQUEST_HEALTH,
    REQUEST_SNAPSHOT,
    REQUEST_MEMBER_ADD,
    REQUEST_MEMBER_REMOVE,
    REQUEST_MEMBER_UPDATE,
    REQUEST_MEMBER_PROMOTE,
    REQUEST_MEMBER_CANCEL, /* takes a change back that is not committed */
    REQUEST_MOVE_LEADER,
    REQUEST_DEFRAGMENT,
    REQUEST_DOWNGRADE,
    REQUEST_LOCK, /* these are made of others, which are asked for one by one */
    REQUEST_UNLOCK,
    REQUEST_CAMPAIGN,
    REQUEST_PROCLAIM,
    REQUEST_RESIGN,
    REQUEST_LEADER,
    REQUEST_OBSERVE,
    REQUEST_TYPE_COUNT
};

struct watch_request {
    struct span key, range_end;
    int64_t start_revision, id;
    bool prev_kv, no_put, no_delete, progress, fragment;
};

/* Of users, roles and logins; what a request does not ask for is empty. */
struct auth_request {
    struct span user, role;
    struct span password; /* as it came: the node makes a hash of it, it never goes further */
    struct span hash;     /* USER_ADD, USER_PASSWORD */
    bool no_password;
    bool without_names;  /* USER_LIST, ROLE_LIST: the request only authorizes the caller */
    bool has_permission; /* ROLE_GRANT: else it is not given; ROLE_REVOKE has the range alone */
    struct auth_permission permission;
    /* AUTHENTICATE: SHA-256 of the token that stands for user from now on, and its password's
     * auth_password_fingerprint. Entries from before version 22 have the auth revision instead. */
    struct span token_hash;
    uint64_t checked_revision;
    /* USER_PASSWORD: the auth_password_fingerprint that the user must still have, or 0 for any. */
    uint64_t old_password;
    int64_t token_ttl_ms; /* AUTHENTICATE: the TTL at the proposing member, or 0 if not recorded */
};

enum { AUTH_TOKEN_HASH_BYTES = 32 };

/* The node itself asks: nothing is refused to it. */
#define REQUEST_BY_NODE UINT64_MAX

/* The writes that a full store still accepts (core/reserve), from the least to the most urgent. The
 * numbers are stored in the log. */
enum reserve_class { RESERVE_NONE, RESERVE_LOGIN, RESERVE_UPKEEP, RESERVE_EMERGENCY };

/* The proposing member decides this. The NOSPACE alarm does not refuse a write with a class. */
struct request_reserve {
    enum reserve_class class;
    bool passes_quotas; /* neither do the quotas of prefixes */
};

/* Orders a raw write with the other writes that guards apply to (core/config/guard/write_order.c).
 * It is kept apart from the client's operations, so it does not show in the reply and needs no
 * permission. */
struct request_fence {
    /* Has only compares. If one fails, the write is not applied: ERR_PRECONDITION. */
    struct kv_txn condition;
    bool puts; /* also put the fence key, if the write changes a config, flag or environment */
};

enum {
    /* The most objects in one change. Each can have a second key, for its reason. */
    CHANGES_MAX = 25000,
    CHANGE_TAIL_OPS_MAX = 8, /* that follow the objects, such as the state of a draft */
    CHANGE_OPS_MAX = 2 * CHANGES_MAX + CHANGE_TAIL_OPS_MAX,
};

struct basis_range {
    struct span key, range_end;
};

/* What the server has read to plan and validate a transaction. If a later revision has put or
 * deleted any of it, or may refer to what the transaction deletes, the transaction fails as if a
 * compare had. Such a transaction has only puts and deletes, up to CHANGE_OPS_MAX of them, and
 * needs FEATURE_0_5. */
struct request_basis {
    int64_t revision;
    /* The basis_hash of each single key, as buf_u32 writes it. A collision only costs a retry. */
    struct span hashes;
    const struct basis_range *ranges; /* sorted and disjoint; an end of "\0" is open */
    size_t n_ranges;
};
uint32_t basis_hash(struct span key);
bool basis_holds(const struct kv *kv, const struct request_basis *basis, const struct kv_txn *txn,
                 struct arena *arena);

/* Spans point into the request's memory (message or arena). */
struct request {
    enum request_type type;
    bool serializable; /* reads: the node's own state will do, no read index */
    /* True if a client wrote this request itself. Such a request is allowed less than one that the
     * server has planned. The log omits this field, so it is authorized before it is proposed. */
    bool plain;
    /* True if this write only prepares the one that the caller has asked for, so that it must not
     * take the caller's `id`. The log omits this field too. */
    bool prepares;
    struct request_reserve reserve;
    struct span author; /* who asks; "" unknown */
    /* author was proven to be, as of this revision of auth; 0: it was not; REQUEST_BY_NODE */
    uint64_t auth_revision;
    /* 16 bytes, or NULL. A write whose id is remembered is not done again: ERR_REGION_REPEATED. In
     * a region, that holds only for shared keys (core/journal/receipts.h). */
    const uint8_t *id;
    /* The user or role that an AUTH_UPDATE changes, wholly or not at all. A TXN may have one too,
     * which is applied together with its success branch. Otherwise NULL. */
    const struct auth_goal *goal;
    const struct request_fence *fence; /* PUT, DELETE and TXN; usually NULL */
    const struct request_basis *basis; /* TXN without goal or fence; usually NULL */
    union {
        struct kv_range range;
        struct kv_put put;
        struct kv_delete del;
        struct kv_txn txn; /* read-only ones are reads: request_writes tells */
        struct {
            int64_t revision;
            bool physical; /* answer only when the memory is freed */
            /* What it leaves of kept histories; the leader writes it. versions 0: all of them.
             * days: none that was replaced longer ago; 0: however long. */
            int64_t keep_versions, keep_days;
        } compact;
        struct {
            int64_t id, ttl_s; /* grant: id 0 lets the node choose */
            bool keys;         /* look: with keys */
        } lease;               /* GRANT, REVOKE, LOOK, RENEW */
        struct {
            const struct lease_note *items;
            size_t n;
            uint64_t as_of; /* applied_index when they were made: lease_known_as_of */
        } notes;
        struct {
            int64_t id;
            uint64_t as_of;
        } expire;
        uint8_t level; /* LEVEL */
        struct {
            uint8_t what;     /* enum journal_what */
            uint64_t cluster; /* RESTORE: which one it is now; it counts once */
            struct span name, more;
        } tell;                  /* TELL; author is who asked for it */
        struct limit_rule limit; /* LIMIT_SET; LIMIT_DELETE: kind and name alone */
        struct region_command region;
        struct span flag_usage; /* a batch for usage_apply */
        int64_t hash_revision;
        struct {
            struct alarm which; /* LIST: only the type counts, NONE is all */
            bool drop;          /* else it is raised */
        } alarm;                /* ALARM, ALARM_LIST */
        struct {
            struct span version;
            bool cancel; /* else validate or enable, which say the same */
        } downgrade;
        struct {
            struct span name, key, value;
            int64_t lease, revision; /* revision: that key was created at */
            bool has_leader;         /* PROCLAIM, RESIGN: somebody is named */
        } election;                  /* LOCK to OBSERVE */
        struct watch_request watch;
        int64_t watch_id; /* WATCH_REMOVE */
        struct auth_request auth;
        struct span health_service;
        struct {
            uint64_t id;
            struct span name, peer_url;
            bool learner;
            uint64_t incarnation; /* MEMBER_ADD: the id of its data directory, if known */
        } member;                 /* MEMBER_..., MOVE_LEADER: to id */
    };
};

/* Whether it changes users, roles, or who is logged in. */
bool request_of_auth(enum request_type type);
/* True if a request of this type changes users or roles, and no keys. */
bool request_changes_users_or_roles(enum request_type type);
/* Returns the request that makes this one change. */
struct request request_for_auth_change(const struct auth_change *c);

/* Whether it goes through the log: puts, deletes, transactions that have one of them, and so on. */
bool request_writes(const struct request *r);

/* As its command is called; NULL: it has none. */
const char *request_name(enum request_type type);

/* The checks that need no state (etcd v3rpc/key.go, lease limits): before the log or a read. */
enum err request_check(const struct request *r, struct arena *arena) MUST_CHECK;

/* Whether who asks may do so: everybody, all of it, when auth is not enabled. Also asked by
 * machine_read, and by machine_apply once more. ERR_USER_EMPTY (nobody is proven to ask),
 * ERR_PERMISSION_DENIED, ERR_AUTH_OLD_REVISION, ERR_USER_NOT_FOUND. */
struct machine;
enum err machine_permits(const struct machine *m, const struct request *r) MUST_CHECK;
/* The part of machine_permits that applies only to raw (`plain`) requests: access to the server's
 * own records. machine_apply cannot check it, so call it before proposing a raw write. */
enum err machine_authorize_raw_request(const struct machine *m, const struct request *r) MUST_CHECK;
/* Whether the quotas leave room for a transaction as the state is now: ERR_QUOTA_EXCEEDED. */
enum err machine_would(const struct machine *m, const struct request *r,
                       struct arena *arena) MUST_CHECK;
/* Returns the error that applying a permitted request would return now, and changes nothing. Quotas
 * and regions are left to machine_would and machine_check_region_allows,
 * except a put's quota. */
enum err machine_check(const struct machine *m, const struct request *r,
                       struct arena *arena) MUST_CHECK;

/* Whether this region may do the request, and which group it writes (core/region/region.h). A read
 * is refused only where the region has no copy. machine_apply and machine_read ask again. */
struct region_verdict;
/* Checks that the request may run in this region. */
enum err machine_check_region_allows(const struct machine *m, const struct request *r,
                                     struct region_verdict *out);
/* True if the formats and rules of cluster version 12 may be used for shared keys: this cluster has
 * that version, and either it belongs to no federation or regions_all_confirmed_version
 * holds. */
bool machine_regions_have_version(const struct machine *m);
/* True if several regions may write the key. */
bool machine_key_is_multi_writer(const struct machine *m, struct span key);

/* Whether it is of the form that publishes a draft: guarded by the draft's record, it puts its
 * state. Only the door knows that it writes what the draft says, so what the verb publish lends is
 * refused where a client wrote the transaction itself (plain). */
bool machine_publishes(const struct request *r);
/* True if the last operation of the transaction puts the fence key
 * (core/config/guard/write_order.c). */
bool machine_puts_fence(const struct request *r);

/* What etcd's quota counts for it (storage/quota.go): a put's bytes and something for each put and
 * grant; 0: it makes nothing larger. */
int64_t request_cost(const struct request *r);

/* What an alarm refuses (etcd apply/corrupt.go, capped.go). ERR_CORRUPT_CLUSTER: CORRUPT, and it
 * reads or writes what may be wrong; ERR_NOSPACE: NOSPACE, and it costs and has no reserve
 * class. machine_apply and machine_read ask it, so that all nodes refuse the same. */
enum err request_barred(const struct alarms *alarms, const struct request *r) MUST_CHECK;

/* ---- replies ---- */

enum health { HEALTH_SERVING = 1, HEALTH_NOT_SERVING, HEALTH_NO_SERVICE }; /* as grpc.health.v1 */

struct reply {
    enum request_type type;
    const struct limit *exceeded; /* the quota that has refused it; may be NULL */
    enum err err;                 /* not OK: nothing below but revision is set */
    int64_t revision; /* of the store, for the header: after the write, or at the read */
    struct auth_changes auth_changes; /* what the request's goal has changed */
    union {
        struct kv_range_result range;
        struct kv_put_result put;
        struct kv_delete_result del;
        struct kv_txn_result txn;
        struct {
            int64_t id, ttl_s;
        } lease; /* GRANT; RENEW */
        struct {
            struct lease_info info;
            bool found; /* not there is an answer (TTL -1), not an error */
        } look;
        struct {
            int64_t *ids;
            size_t n;
        } list;
        const struct limit_table *limits; /* LIST */
        struct {
            uint32_t hash;
            int64_t compact_revision, hash_revision;
        } hash; /* HASH; of HASH_ALL only the hash */
        struct {
            const struct alarm *items;
            size_t n;
        } alarms; /* LIST: those asked for; ALARM: the one that was raised or disarmed, or none */
        struct {
            struct span name, key;
            int64_t revision, lease;
        } leader;                         /* LOCK: the key alone; CAMPAIGN */
        const struct kv_version *leading; /* LEADER, OBSERVE */
        struct {
            const char *version;
            int64_t size_bytes, size_in_use_bytes, live_bytes, quota_bytes;
            uint64_t leader, index, term, applied_index;
            bool nospace, learner; /* nospace: this member's disk or memory is full */
            const struct alarms *alarms;
        } status;
        struct {
            const struct member_info *items;
            size_t n;
            uint64_t id; /* MEMBER_...: whom it was about */
            uint64_t cluster, self, leader, term, last_index, commit_index, applied_index, level;
            bool migrated; /* machine_has_migrated, for this release */
        } members;
        struct {
            bool enabled;
            uint64_t revision;
        } auth;                              /* AUTH_STATUS */
        struct auth_names names;             /* USER_GET: roles; USER_LIST, ROLE_LIST */
        struct auth_permissions permissions; /* ROLE_GET */
        struct {
            struct span user; /* USER_DELETE, USER_PASSWORD, AUTHENTICATE */
            struct span token_hash;
            int64_t made_ms;   /* AUTHENTICATE: when it was proposed */
            int64_t ttl_ms;    /* AUTHENTICATE: the request's token_ttl_ms */
            struct span token; /* the node's to fill in: the command does not have it */
        } login;
        uint8_t outcome;    /* REGION, of a record: enum region_outcome */
        enum health health; /* err NOT_FOUND: unknown service */
    };
};

struct member_info {
    uint64_t id;
    struct span name;
    struct span peer_url, client_url;
    bool learner;
    bool connected;       /* this node is, to it */
    unsigned version;     /* of the peer protocol, spoken with it; 0: not connected */
    bool tracked;         /* this node leads, and knows: */
    uint64_t match_index; /* on its disk is everything up to here */
    int64_t heard_ms_ago;
};

/* ---- life ---- */

void machine_open(struct machine *m, struct alloc *alloc);
void machine_close(struct machine *m);
/* Empty again, as machine_open leaves it, so that a checkpoint can be loaded: nothing of the state
 * that was may be used any more (kv, lease, a machine_save). */
void machine_reset(struct machine *m);

/* ---- commands ---- */

enum command_number {
#define COMMAND(number, NAME, name, since, text) COMMAND_##NAME = number,
#include "core/machine/command.def"
#undef COMMAND
};

/* Appends the log's bytes of a request that writes. lease_id is used where a grant lets us choose
 * (positive, drawn by the node); TTLs are raised to LEASE_TTL_MIN_S here. */
void machine_command(const struct request *r, int64_t now_ms, int64_t lease_id, struct buf *out);

/* What a command asks, when another member has made its bytes; spans point into them, arrays stand
 * in the arena. ERR_CORRUPT, ERR_FORMAT: it must not come into the log. */
enum err machine_command_read(struct span command, struct arena *arena,
                              struct request *out) MUST_CHECK;

/* The same question of a command's bytes; false for those that cannot be read. */
bool machine_command_of_auth(struct span command);

/* Applies one entry. now_ms is the local monotonic time, for lease deadlines only: it does not
 * reach replicated state. The reply and everything in it lives in the arena or the store until the
 * next apply; the changes live until the next apply or read. Returns ERR_CORRUPT (and changes
 * nothing) for bytes that no build wrote, ERR_FORMAT for a command number newer than this build:
 * the node must stop. An error that the command itself earns (compacted, lease not found...)
 * stands in reply->err. */
enum err machine_apply(struct machine *m, uint64_t index, uint64_t term, struct span command,
                       int64_t now_ms, struct arena *arena, struct reply *reply,
                       const struct kv_change **changes, size_t *n_changes) MUST_CHECK;

/* Returns the key of an encoded put, or an empty span for any other command. */
struct span machine_peek_put_key(struct span command);

/* ---- commands in steps ----
 *
 * With long_keys set, machine_apply only begins a command that deletes as many keys, or may do so:
 * then machine_is_bulk_delete_running, and nothing else may be applied until
 * machine_bulk_delete_cleanup_step answers false. All the while reads, saves and hashings go on.
 * They see the state before the command until machine_bulk_delete_step gives what it has done;
 * then, at once, the state after it. */
bool machine_is_bulk_delete_running(const struct machine *m);

/* Valid until machine_bulk_delete_cleanup_step answers false. */
struct machine_done {
    const struct reply *reply;
    const struct kv_change *changes; /* as machine_apply's */
    size_t n_changes;
    /* Of them: at least the puts, and at least the reserved keys, except that a large change may
     * leave out confman/log/. n_own is 0 if no key is reserved. */
    const struct kv_change *puts, *own;
    size_t n_puts, n_own;
    const size_t *runs; /* where the keys of changes begin anew; from each to the next they rise */
    size_t n_runs;
};
/* Goes on with about so many keys. NULL: there is more to do. */
const struct machine_done *machine_bulk_delete_step(struct machine *m, size_t budget);
/* true: there is more to do */
bool machine_bulk_delete_cleanup_step(struct machine *m, size_t budget);

/* Applies an entry that holds the cluster's membership: data is kept as it is; raft and the node
 * know what stands in it. */
void machine_members(struct machine *m, uint64_t index, uint64_t term, struct span data);
/* The newest one applied; empty: none was. Valid until the next, or machine_reset. */
struct span machine_members_now(const struct machine *m);

/* Entries that are neither only move applied_index. */
void machine_skip(struct machine *m, uint64_t index, uint64_t term);

/* Refuses a read during the CORRUPT alarm, or of keys that this region does not store. */
enum err machine_check_read_is_available(const struct machine *m,
                                         const struct request *r) MUST_CHECK;
/* Answers a read at the state as it is. Fills reply (also err). */
void machine_read(const struct machine *m, const struct request *r, int64_t now_ms,
                  struct arena *arena, struct reply *reply);

/* A read of HASH or HASH_ALL in steps, of the state as it is now; compaction of memory waits. NULL:
 * reply tells why not. A step looks at about so many keys and versions; false: all is hashed.
 * Closing fills reply; half way, to give up, what it says of the hash is nothing. */
struct machine_hashing;
struct machine_hashing *machine_hashing_open(const struct machine *m, const struct request *r,
                                             struct reply *reply);
bool machine_hashing_step(struct machine_hashing *h, size_t budget);
void machine_hashing_close(struct machine_hashing *h, struct reply *reply);

/* ---- checkpoint ---- */

/* Steps through everything, store last; writes go on meanwhile and are not in it: it is the state
 * at machine_save_open. Compaction of memory waits until machine_save_close. Each step appends one
 * piece; false: that was the last. */
struct machine_save;
struct machine_save *machine_save_open(struct machine *m, struct alloc *alloc);
bool machine_save_step(struct machine_save *s, size_t budget_bytes, struct buf *out);
void machine_save_close(struct machine_save *s);

/* Into an empty machine; pieces as machine_save_step wrote them, one by one. ERR_CORRUPT,
 * ERR_FORMAT; then only machine_close may follow. */
enum err machine_load(struct machine *m, struct span piece) MUST_CHECK;
/* The same, where another thread has taken the CRC-32C of all pieces up to this one's end. */
enum err machine_load_summed(struct machine *m, struct span piece, uint32_t crc) MUST_CHECK;
/* Whether this build could load the checkpoint with this first piece: to be asked before what is
 * there makes room for it. ERR_CORRUPT, ERR_FORMAT. */
enum err machine_load_check(struct span first) MUST_CHECK;
/* After the last piece: checks that it is the last and all is there (ERR_CORRUPT); leases get their
 * keys back, their deadlines wait for lease_restart. */
enum err machine_load_end(struct machine *m) MUST_CHECK;

/* Whether the piece is of the store, and then its records (kv_record_read). They come last. */
bool machine_piece_store(struct span piece, struct span *records);

/* After leases were granted and kv_import_end: the machine stands at index 1 of term 1, the digest
 * follows from what it has, leases get their keys. Keys whose lease is not there get one that lasts
 * LEASE_TTL_MAX_S; *granted counts them. ERR_CORRUPT. */
enum err machine_import_end(struct machine *m, uint64_t *granted) MUST_CHECK;
/* Prepares a loaded backup for becoming a new cluster's state, so that a compaction keeps the
 * history of its configs, and old objects are migrated. */
void machine_prepare_restore(struct machine *m);
