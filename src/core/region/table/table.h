/* table: the region table, which lists the regions, the shared prefixes, and who may write to them.
 *
 * A region is a cluster with its own log. The regions of a federation agree on one table. Each
 * version of the table is an epoch, and takes effect once all regions have confirmed it:
 *
 *  1. A region logs its proposal for the next epoch, which counts as its own confirmation.
 *  2. The other regions log their confirmations, for one proposal at a time. Of two competing
 *     proposals, the one with the lower writer id wins.
 *  3. When all have confirmed, the proposer logs that the table is in force. The others adopt it.
 *
 * The protocol has a single gossip message, which describes the table state in the sender's log.
 * Messages may be lost, duplicated or delayed. A message that would change something is appended to
 * the receiver's log (REGION_DO_GOSSIP) and evaluated when applied, so all members decide alike.
 *
 * A machine without a table has no struct regions. Every function accepts NULL for it, and then
 * treats all keys as local.
 *
 * Pure. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum {
    REGIONS_MAX = 32, /* limited because each region replicates to all others */
    /* The most retired writer ids that the region table remembers. An id counts once per
     * replication group. */
    REGION_ENDED_MAX = 1000,
    REGION_GROUPS_MAX = 32,
    REGION_RULES_MAX = 1000,
    /* Maximum length of a region name. Names consist of a-z, 0-9 and -, because they are also used
     * as Consul datacenters and DNS labels. */
    REGION_NAME_MAX = 63,
    REGION_URLS_MAX = 9,
    REGION_URL_MAX = 255,
    REGION_PREFIX_MAX = 1024,
    REGION_GOSSIP_MAX = 4 << 20,
};

/* ---- the table as a plain value ---- */

/* The policy of a prefix. Stored in tables and in the log: never renumber. */
enum region_kind {
    REGION_LOCAL,      /* not shared with other regions */
    REGION_HOME,       /* written only in its home region, read in all regions of the group */
    REGION_REPLICATED, /* written in every region; the last writer wins */
};

/* How concurrent writes below a shared prefix are merged. These numbers are stored, so add new ones
 * only at the end. */
enum region_merge_policy {
    REGION_TYPE_LAST, /* plain keys: the last writer wins */
    REGION_TYPE_COUNTER,
    REGION_TYPE_BOUNDED,
    REGION_TYPE_SET,
    REGION_TYPE_SIBLINGS,
    REGION_TYPE_FIRST,
    REGION_TYPE_MAX,
    REGION_TYPE_MIN,
    REGION_TYPES
};
enum { REGION_SET_MAX = 1000, REGION_ELEMENT_MAX = 256, REGION_SIBLING_MAX = 64 << 10 };
const char *
region_merge_policy_name(enum region_merge_policy type); /* the policy name that users see */

struct region_info {
    struct span name;
    uint64_t origin;         /* the region's current writer id; 0 until it has reported one */
    const struct span *urls; /* peer addresses of its members */
    size_t n_urls;
};

/* A replication group. Its regions are stored as a bit mask of their indexes in the region table,
 * so the mask is valid only for that version of the table. */
struct region_group {
    uint32_t id; /* permanent; group 1 has all regions and holds confman's own keys */
    uint32_t regions;
};

struct region_prefix_rule {
    struct span prefix;
    uint8_t kind;   /* REGION_HOME or REGION_REPLICATED */
    uint32_t group; /* group id */
    /* The region that began sharing the prefix. It sends the keys that it already had under the
     * prefix to the other regions. */
    struct span founder;
    uint8_t type;        /* how concurrent values merge (enum region_merge_policy) */
    struct span webhook; /* URL of a webhook that merges concurrent values, or empty */
    /* The timestamp at which this rule replaced the prefix's earlier rule, or 0 if there was none.
     * Entries with timestamps up to this one were written under the earlier rule. */
    uint64_t since;
    /* The region that takes over resending the prefix's keys after a rule change, if the sending
     * region (`founder`) is removed or loses data. After such a takeover, `founder` equals
     * `heir`. */
    struct span heir;
    uint32_t previous_group; /* the group of the rule that this one replaced, or 0 */
};

/* Why a writer id was retired. The values are stored: append, never renumber. */
enum writer_retirement_reason {
    REGION_END_NONE,
    REGION_END_LEFT, /* the region removed itself */
    /* An operator in another region removed this one. It rejoins only on request. */
    REGION_END_REMOVED,
    REGION_END_EXPELLED, /* removed automatically; the region rejoins by itself */
    /* The region was restored from a backup. With RESTORED, FORKED and RESTAMPED, the region stays
     * in the region table and continues under a new writer id. */
    REGION_END_RESTORED,
    REGION_END_FORKED,    /* the region's disk was rolled back */
    REGION_END_RESTAMPED, /* the region's clock was wrong, so its writes get new timestamps */
    REGION_ENDS
};

/* A retired writer id: no region writes under it any more. */
struct region_retired_writer {
    uint64_t origin;
    uint32_t group;
    uint64_t last; /* number of the final record; later records are never accepted */
    /* cumulative hash of all replication records written under this writer id, up to record
     * `last` */
    uint64_t chain;
    struct span name; /* name of the region that used this writer id */
    uint8_t why;      /* why the writer id was retired (enum writer_retirement_reason) */
    uint64_t epoch;   /* the version of the region table that retired the writer id */
    /* If this writer's history forked after record number `common`, one of the two branches is
     * discarded. `rewinds` is a bit mask of the regions that had received the discarded branch, and
     * so must drop the writer's records after `common`. Bit i stands for region i in version
     * `epoch` of the region table. */
    uint32_t rewinds;
    uint64_t common, common_chain;
};
/* A placeholder for the number of a retired writer's last record, used until the regions agree on
 * that number. To reach agreement, each region reports the last such record that it has applied, as
 * part of confirming the new region table. */
#define REGION_LAST_OPEN UINT64_MAX

struct region_table {
    uint64_t federation; /* the federation's id */
    uint64_t epoch;      /* the table's version; 0 if there is no table */
    const struct region_info *regions;
    const struct region_group *groups;      /* sorted by id */
    const struct region_prefix_rule *rules; /* sorted by prefix */
    const struct region_retired_writer *ended;
    size_t n_regions, n_groups, n_rules, n_ended;
    /* Records with timestamps up to this time are accepted even if they are ahead of the local
     * clock (REGION_CHANGE_ACCEPT). */
    int64_t accepted_ms;
    /* True once every region has confirmed that its members support cluster version 12. */
    bool upgraded;
    /* A pending rule that will replace the current rule of its prefix; the prefix is empty if there
     * is none. A rule of kind REGION_LOCAL stops sharing the prefix. See reshare.c. */
    struct region_prefix_rule target;
    /* Timestamp of the most recent replacement of any prefix rule. All later writes have higher
     * timestamps. */
    uint64_t cut;
};

void region_table_encode(const struct region_table *t, struct buf *out);
/* Decodes all of `bytes`, copying arrays and spans into the arena. Returns ERR_CORRUPT for a
 * malformed or inconsistent table, and ERR_FORMAT for a table from a newer release. */
enum err region_table_decode(struct span bytes, struct arena *arena,
                             struct region_table *out) MUST_CHECK;
int region_find_index_by_name(const struct region_table *t, struct span name); /* index, or -1 */
/* Returns the index of the region whose current writer id is `writer_id`, or -1. */
int region_find_index_by_writer_id(const struct region_table *t, uint64_t writer_id);
/* Returns the rule of exactly this prefix, or NULL. */
const struct region_prefix_rule *region_get_prefix_rule(const struct region_table *t,
                                                        struct span prefix);
/* Returns the group with this id, or NULL. */
const struct region_group *region_group_find(const struct region_table *t, uint32_t id);
bool region_is_in_replication_group(const struct region_table *t, struct span name, uint32_t group);
/* Looks up a retired writer id. Returns NULL if the id is not retired. Group 0 matches
 * any group. */
const struct region_retired_writer *
region_find_retired_writer_id(const struct region_table *t, uint32_t group, uint64_t writer_id);
/* Returns the name of the region that has or had the writer id `writer_id`. */
struct span region_name_for_writer_id(const struct region_table *t, uint64_t writer_id);
bool region_name_is_valid(struct span name);
/* Returns a shared prefix that would lose its last copy if the regions in `leaving_mask` were
 * removed, or NULL. The regions in `unready_mask` are treated as having no copy. */
const struct region_prefix_rule *
region_find_prefix_losing_last_replica(const struct region_table *t, uint32_t leaving_mask,
                                       uint32_t unready_mask);

/* ---- a region's replicated table state ---- */

struct regions;

struct regions *regions_open(struct alloc *alloc); /* starts without a table */
void regions_close(struct regions *r);             /* r may be NULL */

const struct region_table *
regions_current_table(const struct regions *r); /* the table in force, or NULL */
/* Returns the next version of the region table if one has been proposed and recorded in this
 * region's Raft log, but is not active yet. Otherwise returns NULL. */
const struct region_table *regions_proposed_table(const struct regions *r);
struct span regions_local_name(const struct regions *r);   /* this region's name, or empty */
uint64_t regions_local_writer_id(const struct regions *r); /* this region's writer id, or 0 */
/* Returns why this region is not in the table, or REGION_END_NONE. */
enum writer_retirement_reason regions_local_region_removal_reason(const struct regions *r);
/* Returns why this region is switching to a new writer id, or REGION_END_NONE. */
enum writer_retirement_reason regions_get_reason_for_new_writer_id(const struct regions *r);
/* True if this region is listed first in the replication group. The first region does the tasks
 * that must run in only one region. */
bool regions_self_is_coordinator(const struct regions *r, uint32_t group);
/* True if a region was removed without its consent, and is not back. */
bool region_table_has_expelled_region(const struct region_table *t);
bool regions_local_region_is_drained(const struct regions *r);
/* Drain modes. Each says which of this region's writes to shared keys an operator has stopped:
 * - REGION_DRAIN_ALL stops all of them. A region can leave the federation only in this mode.
 * - REGION_DRAIN_EXCEPT_CATALOG still allows writes of its service catalog and its mesh CA record.
 * - REGION_DRAIN_EXCEPT_STATUS allows those two, and also its rollout reports.
 *
 * These values are stored in checkpoints. */
enum region_drain {
    REGION_DRAIN_NONE,
    REGION_DRAIN_ALL,
    REGION_DRAIN_EXCEPT_CATALOG,
    REGION_DRAIN_EXCEPT_STATUS
};
enum region_drain regions_local_drain_mode(const struct regions *r);
/* True once every region has confirmed that all its members support cluster version 12. Only then
 * may a region write something that an older release would misread. The upgrade is permanent:
 * regions with an older release are refused from then on. False if there is no region table.
 *
 * A region always learns of the upgrade before it applies a record that was written after the
 * upgrade. This is because each record carries its writer's region table version, and the receiver
 * applies the record only once it has that version. */
bool regions_all_confirmed_version(const struct regions *r);
/* Returns the other regions that have yet to confirm our proposed change to the region table. Bit i
 * stands for region i of the proposed table. Returns 0 if we have no proposal pending. */
uint32_t regions_missing_table_acks(const struct regions *r);
/* Lists the writer ids of the regions that must receive a deletion before its tombstone can be
 * dropped. These are the group's regions in the current region table, plus those in the proposed
 * one. `out` must hold 2 * REGIONS_MAX ids. A region that has not reported its id yet has no
 * records, and is listed as 0. */
size_t regions_list_delete_ackers(const struct regions *r, uint32_t group, uint64_t *out);
/* True if this region may accept record `number` from the writer `writer_id`.
 *
 * When a writer id is retired, as after a restore, the regions must agree on its last valid record.
 * Until this region knows the result, it refuses all records of that writer. Afterwards, records up
 * to the agreed one are accepted. */
bool regions_may_accept_replication_record(const struct regions *r, uint32_t group,
                                           uint64_t writer_id, uint64_t number);

/* ---- which region may write a key ---- */

enum region_access {
    REGION_WRITABLE,  /* this region may write the key */
    REGION_ELSEWHERE, /* another region is the key's home */
    REGION_MOVING,    /* the prefix's new home region has not taken over yet */
    REGION_ABSENT,    /* this region is not in the key's group, so it cannot store or read it */
    REGION_JOINING,   /* this region has not caught up yet */
    REGION_DRAINED,   /* an operator has stopped this region's writes */
};

struct region_key_placement {
    uint8_t kind; /* enum region_kind; a REGION_LOCAL key is writable, and its other fields are 0 */
    uint8_t may;  /* enum region_access: whether this region may write the key */
    uint32_t group;
    struct span rule; /* the prefix of the matching rule */
    struct span home; /* name of the home region; only for REGION_HOME */
};

struct region_key_placement region_get_key_placement(const struct regions *r, struct span key);
/* Returns the prefix with the policy "home" that contains the whole range, if this region stored it
 * until it was taken off the prefix's list. Otherwise returns an empty span. */
struct span region_find_given_up_prefix(const struct regions *r, struct span key,
                                        struct span range_end);
/* Returns the message for ERR_REGION_ABSENT, which names the regions that store the key. */
const char *region_explain_absent_key(const struct regions *r, struct span key,
                                      struct arena *arena);

/* What the regions do about a home region that is cut off from the majority. */
enum region_failover_mode {
    REGION_FAILOVER_UNFENCED = 1, /* it keeps writing */
    REGION_FAILOVER_MANUAL,       /* it stops writing, and an operator moves the home */
    REGION_FAILOVER_AUTOMATIC,    /* it stops writing, and another region takes over */
    REGION_FAILOVER_MODES
};
/* The names are stored. An unknown name gives 0. */
const char *region_failover_mode_name(enum region_failover_mode mode);
enum region_failover_mode region_failover_mode_of(struct span name);

/* ---- applying handovers and takeovers of a prefix's home region ---- */

struct region_record_stamp { /* decides which of two home region moves is newer */
    uint64_t hlc, origin, number;
};

/* These two functions apply a change of a prefix's home region from any region's replication
 * record. In a handover (REGION_OP_HAND), the current home passes the prefix to another region. In
 * a takeover (REGION_OP_HOME), a region becomes the home. They return ERR_CORRUPT if the
 * operation's body is malformed. */
enum err regions_apply_home_region_handover(struct regions *r, struct span body,
                                            struct region_record_stamp stamp) MUST_CHECK;
enum err regions_apply_home_region_takeover(struct regions *r, struct span body,
                                            struct region_record_stamp stamp) MUST_CHECK;
/* The ways in which the leader or an operator moves a prefix's home region. Stored in the log:
 * never renumber. */
enum region_move_kind {
    /* Hands the prefix over to another region. That region becomes the prefix's home once it has
     * received all replication records of the current home. */
    REGION_MOVE_HAND = 1,
    REGION_MOVE_FORCE, /* take over without the current home's consent */
    REGION_MOVE_TAKE,  /* become the home of a prefix that was handed to this region */
    /* Announces that the keys which existed before the prefix was shared have all been replicated.
     * Other regions may write the prefix only after that. */
    REGION_MOVE_OPEN,
    REGION_MOVE_KINDS
};
struct region_home_move {
    uint8_t kind;
    struct span prefix; /* the key prefix whose home region moves */
    struct span to;     /* the target region of REGION_MOVE_HAND */
};
/* Validates a change of a prefix's home region, and appends to `body` the operation that this
 * region must replicate. Sets *home to true if this region takes over (REGION_OP_HOME), and to
 * false if it hands the prefix to another (REGION_OP_HAND). Errors: ERR_REGION_RULE if no rule has
 * the prefix, ERR_REGION_UNKNOWN, ERR_REGION_ELSEWHERE, ERR_REGION_MOVING, ERR_REGION_ABSENT. */
enum err regions_build_op_to_change_home_region(const struct regions *r,
                                                const struct region_home_move *m, bool *home,
                                                uint32_t *group, struct buf *body) MUST_CHECK;
/* Finds the next home region move that the leader must propose automatically. Returns false if
 * there is none. There are two kinds:
 * - REGION_MOVE_TAKE: this region accepts a prefix that was handed to it.
 * - REGION_MOVE_OPEN: other regions may start writing a newly shared prefix. The caller must first
 *   replicate all existing keys below the prefix. */
bool regions_find_next_home_move_to_propose(const struct regions *r, struct region_home_move *out);
/* Returns how many moves of the key's home region the writer knew of when it wrote the given
 * record. */
uint64_t regions_count_home_moves(const struct regions *r, struct span key, uint64_t writer_id,
                                  uint64_t record_number);

/* The state of a prefix's home, for status output. */
struct region_home_status {
    struct span region; /* the region that writes below the prefix */
    struct span handed; /* the region that is about to become the home region, or empty */
    uint64_t turn;
    /* True once other regions may write below the prefix. They must first wait until the keys that
     * existed before the prefix was shared have been replicated. */
    bool open;
};
struct region_home_status regions_get_home_region_status(const struct regions *r,
                                                         const struct region_prefix_rule *rule);
/* When sharing of a prefix begins, one region (rule->founder) must send the prefix's existing keys
 * to the other regions. Returns true if this region is the founder and has not finished sending
 * them. */
bool region_must_send_existing_keys(const struct regions *r, const struct region_prefix_rule *rule);

/* ---- catching up ---- */

/* Records that this region has caught up with the group, and may now write to it. */
void regions_mark_local_region_joined(struct regions *r, uint32_t group);
bool regions_local_region_is_joining_group(const struct regions *r, uint32_t group);

/* ---- changes ---- */

/* Gives the region table's code access to state outside the table, through callbacks and values. */
struct regions_callbacks {
    void *context;
    /* Returns true if keys exist below a prefix that is about to be shared between regions. */
    bool (*has_keys)(void *context, struct span prefix);
    /* Returns the number of the writer's last record that is applied here. */
    uint64_t (*last)(void *context, uint32_t group, uint64_t origin);
    /* The cluster id in the Raft command that is being applied. If this region has no writer id
     * yet, the cluster id becomes its first writer id. */
    uint64_t cluster_id;
    /* Returns the cumulative hash of the writer's records that are applied here. */
    uint64_t (*chain)(void *context, uint32_t group, uint64_t origin);
    int64_t now_ms; /* the command's time */
    bool yields;    /* after a split brain, the operator chose the other side's table */
};

/* The kinds of table change. Stored in the log: never renumber. */
enum region_change_kind {
    /* Creates a federation of this region alone. id: a random federation id. */
    REGION_CHANGE_FOUND = 1,
    REGION_CHANGE_ADD,
    REGION_CHANGE_REMOVE, /* removes `name` and any `names`; a region leaves by naming itself */
    /* Starts sharing `prefix` between regions. If it is already shared, its rule is changed only
     * when `names` or `force` is set. */
    REGION_CHANGE_RULE,
    REGION_CHANGE_URLS, /* replaces a region's peer addresses */
    /* Withdraws this region's proposed table change. If there is no proposal, cancels the prefix
     * rule that is waiting to take effect (region_table.target). */
    REGION_CHANGE_WITHDRAW,
    /* Accepts clock skew: records with timestamps up to `id` (in ms) are no longer held back. */
    REGION_CHANGE_ACCEPT,
    REGION_CHANGE_REJOIN, /* this region was removed and requests to rejoin */
    /* Automatic removal of unresponsive regions, which later rejoin by themselves. */
    REGION_CHANGE_EXPEL,
    REGION_CHANGE_RENEW, /* gives this region a new writer id; proposed automatically */
    /* Makes the regions choose a new last valid record for a retired writer id. The server proposes
     * this if none of the remaining regions has the record that was chosen before. */
    REGION_CHANGE_RECOUNT,
    /* Records that all regions support cluster version 12. The server proposes this change
     * automatically. */
    REGION_CHANGE_UPGRADE,
    REGION_CHANGE_UNSHARE, /* ends the sharing of `prefix` */
    /* Activates the pending prefix rule (region_table.target). The change's `id` field is the
     * timestamp at which the rule takes effect. The server proposes this change automatically. */
    REGION_CHANGE_SWITCH,
    REGION_CHANGE_KINDS
};

struct region_change {
    uint8_t kind;
    uint64_t id;
    struct span name;
    const struct span *urls;
    size_t n_urls;
    /* For a removal: allows removing a home region, the region with a prefix's last copy, or a
     * majority of the regions. */
    bool force;
    /* For a new rule: the prefix to share among the regions in `names`, or among all regions if
     * `names` is empty. */
    struct span prefix;
    uint8_t rule_kind, rule_type;
    struct span webhook; /* new merge webhook for an existing prefix with the "siblings" policy */
    const struct span *names;
    size_t n_names;
    /* For a new federation: record from the start that all regions support cluster version 12. */
    bool upgraded;
};
void region_change_encode(const struct region_change *c, struct buf *out);
enum err region_change_decode(struct span bytes, struct arena *arena,
                              struct region_change *out) MUST_CHECK;
void region_home_move_encode(const struct region_home_move *m, struct buf *out);
enum err region_home_move_decode(struct span bytes, struct region_home_move *out) MUST_CHECK;

/* Applies a change to the region table. It becomes this region's proposal, or takes effect at once
 * if no other region has to confirm it. Nothing changes on an error: ERR_REGION_NONE (no table),
 * ERR_REGION_THERE, ERR_REGION_UNKNOWN, ERR_REGION_PENDING, ERR_REGION_NAME, ERR_REGION_URLS,
 * ERR_REGION_RULE. */
enum err regions_apply_table_change(struct regions *r, const struct region_change *c,
                                    struct arena *arena,
                                    const struct regions_callbacks *callbacks) MUST_CHECK;

/* Validates adding a region without applying the change, and returns the same error as
 * regions_apply_table_change. Sets *out to the table that would be proposed. */
enum err regions_dry_run_add_region(const struct regions *r, const struct region_change *c,
                                    struct arena *arena, struct region_table *out) MUST_CHECK;
/* Validates a REGION_CHANGE_RULE or REGION_CHANGE_UNSHARE without applying it, and returns the same
 * error as regions_apply_table_change. */
enum err regions_dry_run_prefix_rule_change(const struct regions *r, const struct region_change *c,
                                            struct arena *arena) MUST_CHECK;

/* Encodes the gossip message for region `to`, with the current and the proposed table. Send it when
 * a connection opens, when regions_get_gossip_sequence_number changes, and every few seconds while
 * a proposal is pending. */
void regions_gossip_encode(const struct regions *r, struct span to, struct buf *out);
uint64_t
regions_get_gossip_sequence_number(const struct regions *r); /* increases with each state change */
/* Validates a gossip message, and sets *changes_state if applying it would change anything. A
 * message that changes nothing need not be proposed to Raft. r may be NULL. Errors:
 * - ERR_CORRUPT, ERR_FORMAT;
 * - ERR_REGION_FOREIGN: the message is from another federation, or is addressed to another region;
 * - ERR_REGION_SPLIT: two different region tables have the same version, and the operator must
 *   choose one. */
enum err regions_gossip_validate(const struct regions *r, struct span message, struct arena *arena,
                                 bool *changes_state) MUST_CHECK;
/* Decodes the sender's current and proposed table from a gossip message. A table that the sender
 * lacks has epoch 0. Returns false if the message cannot be read. */
bool regions_gossip_decode_tables(struct span message, struct arena *arena,
                                  struct region_table *now, struct region_table *next);
/* Returns why another region refused this region's last proposed table, or ERR_OK. Sets *by to the
 * refusing region's name. */
enum err regions_table_rejection(const struct regions *r, struct span *by);
/* Applies a gossip message from the log. Nothing changes on an error. */
enum err regions_gossip_apply(struct regions *r, struct span message, struct arena *arena,
                              const struct regions_callbacks *callbacks) MUST_CHECK;

/* ---- checkpoint ---- */

void regions_save(const struct regions *r, struct buf *out);
enum err regions_load_from_checkpoint(struct regions *r,
                                      struct span *s) MUST_CHECK; /* r must be empty */
