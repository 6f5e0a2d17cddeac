/* sync: all coordination between regions, apart from the transport of records and tables.
 *
 * Every member has one struct region_sync, and passes it the heartbeat payloads (beats) of the
 * other regions. On the leader, this module also proposes log commands.
 *
 * Routine commands drop tombstones, replicate keys that existed before their prefix was shared,
 * complete a move of the home region, and run anti-entropy. Other commands switch to a new writer
 * ID, expel unresponsive regions when there are too many tombstones, rejoin the federation, and
 * delete the shared keys after this region has left.
 *
 * The caller carries the beats and the anti-entropy requests and replies between regions. It treats
 * them as opaque bytes, and it is allowed to lose them. This module does no I/O. */
#pragma once
#include "core/region/command.h"
#include "core/region/region.h"

/* No callback may call back into this module. */
struct region_io {
    void *context;
    /* Appends a command to the log, in order. The node must call region_sync_on_proposal_finished
     * for each command, unless it loses leadership. At most REGION_SYNC_WINDOW commands are in
     * flight, and they carry at most the data of one anti-entropy reply. Returns false if the
     * command was refused at once. */
    bool (*propose)(void *context, const struct region_command *c);
    /* Sends an anti-entropy request to another region. The member of that region to which we are
     * connected passes the request to anti_entropy_server_on_request. */
    void (*send_request)(void *context, struct span region, struct span request);
    /*
     * Looks up the cumulative hash of a writer's records up to `number` in the on-disk replication
     * log (outbox). Returns false if it is not stored.
     */
    bool (*chain)(void *context, uint32_t group, uint64_t origin, uint64_t number, uint64_t *out);
};

enum {
    REGION_SYNC_WINDOW = 2000,
    REGION_ANSWER_BYTES = 2 << 20, /* nothing is added to an anti-entropy reply beyond this size */
    REGION_PIN_MS = 600000,        /* the longest that anti-entropy may hold back compaction */
};

struct region_settings {
    uint64_t seed; /* a random number */
    /* Once there are this many tombstones, unresponsive regions are expelled; 0 for never. */
    size_t tombstones_max;
    /* A region can be expelled when tombstones_max is reached, but only if it has been
     * unresponsive for this long. */
    int64_t expel_after_ms;
    int64_t repair_ms;   /* interval between anti-entropy repairs; 0 for on demand only */
    size_t answer_bytes; /* size limit of a reply; 0 means REGION_ANSWER_BYTES */
};

/* One member's state for coordinating with other regions.
 *
 * It reaches the replicated state through a double pointer (&machine->region), because that state
 * can be NULL, and loading a checkpoint can replace it at any time. */
struct region_sync;
struct region_sync *region_sync_open(struct alloc *alloc, struct region_state *const *state,
                                     const struct region_io *io,
                                     const struct region_settings *settings);
void region_sync_close(struct region_sync *sync);
/* Records that this region was restored from a backup. Call it before any write.
 *
 * Suppose that a prefix became shared between regions after the backup was taken. Replication will
 * overwrite the backup's outdated keys under that prefix. Knowing about the restore lets this
 * region avoid reporting those overwrites as conflicts. */
void region_sync_on_backup_restored(struct region_sync *sync);
/* The local key that stores what region_sync_on_backup_restored recorded, so that it survives
 * restarts and is included in later backups. */
#define REGION_BACKUP_KEY "confman/failover/backup"
/* Writes into the empty buffer `out` the identity of the backup that this region was restored from,
 * to be stored under REGION_BACKUP_KEY. Returns false if nothing needs storing. */
bool region_sync_encode_restored_backup_id(struct region_sync *sync, struct buf *out);
/* Pass true once this member is leader and has applied an entry of its term; false on step-down. */
void region_sync_on_leadership_change(struct region_sync *sync, bool is_leader);
/* Call every 100 ms, and after region_sync_on_proposal_finished or
 * region_sync_on_anti_entropy_reply. Returns true if it must be called again in the next loop
 * iteration. */
bool region_sync_run_leader_tasks(struct region_sync *sync, int64_t now_ms, int64_t wall_ms);
/* Call when a proposed command was applied, or was rejected before it reached the log. */
void region_sync_on_proposal_finished(struct region_sync *sync);
void region_sync_on_anti_entropy_reply(struct region_sync *sync, struct span from,
                                       struct span reply);

/* ---- heartbeats, in which regions exchange their replication positions ---- */

void region_encode_heartbeat(const struct region_state *s, struct span to, struct buf *out);
enum err region_sync_on_heartbeat(struct region_sync *sync, struct span from, struct span beat,
                                  int64_t now_ms) MUST_CHECK; /* may return ERR_CORRUPT */
/* Like region_sync_on_heartbeat, for a heartbeat that a third region relayed. Such a heartbeat does
 * not prove that we can reach `from` directly, so it triggers no requests to `from`. */
enum err region_sync_on_relayed_heartbeat(struct region_sync *sync, struct span from,
                                          struct span beat, int64_t now_ms) MUST_CHECK;
/* Records that the last heartbeat from `region` describes that region's state at
 * `peer_state_as_of_ms` or later. Call right after region_sync_on_heartbeat, if the heartbeat's
 * transit time is known. */
void region_sync_set_time_of_peer_heartbeat(struct region_sync *sync, struct span region,
                                            int64_t peer_state_as_of_ms);
void region_sync_set_rtt(struct region_sync *sync, struct span region, int64_t rtt_ms);
/* Call when the connection that carries our requests to the region has closed. */
void region_sync_on_disconnect(struct region_sync *sync, struct span region);

/* ---- sending and receiving replication records ---- */

/* True if the group's replication records may be sent to the region now. */
bool region_sync_may_send_records_to(const struct region_sync *sync, struct span region,
                                     uint32_t group);
/* True if the named region reports having records that our region wrote and this member lacks. */
bool region_sync_peer_is_ahead(const struct region_sync *sync, struct span region);
/* True if the group's replication records may be accepted from the region now. */
bool region_sync_may_accept_records_from(const struct region_sync *sync, struct span region,
                                         uint32_t group);
/*
 * Call when the region cannot send the next records, because it no longer has them or its history
 * differs from ours.
 */
void region_sync_mark_peer_log_unavailable(struct region_sync *sync, struct span region,
                                           uint32_t group);

/* Returns a bit mask of the replication groups in which our data may differ from the other regions'
 * data. Call it before proposing `gossip` as REGION_DO_GOSSIP.
 *
 * The gossip message lists retired writer ids, each with its last record. Such a writer's history
 * may have forked, as after a disk rollback. Its group is therefore in the mask, except in these
 * cases:
 * - All regions have confirmed the last record.
 * - The last record has not reached us yet, and we are not writing under that id ourselves.
 * - Our chain hash for the last record matches the one in the message. */
uint64_t region_sync_find_diverged(const struct region_sync *sync, struct span gossip);
/* True if adopting the region table in `gossip` would silently bring back deleted data or revoked
 * access.
 *
 * After a split brain, adopting the other side's table undoes our side's writes since the split,
 * including deletions and revocations. To report that a deletion or revocation was undone, we need
 * its tombstone. If we have already dropped the tombstone, it is undone silently. */
bool region_table_would_resurrect(const struct region_sync *sync, struct span gossip);

/* ---- operator requests ---- */

/* Returns the highest hybrid logical clock timestamp that another region has applied. A timestamp
 * cannot be corrected once it has been replicated. So new writes must get higher timestamps than
 * this one, even if it came from a clock that was ahead. */
uint64_t region_sync_max_replicated_hlc(const struct region_sync *sync);
/* Schedules an anti-entropy repair against the named region, or against every region if the name is
 * empty. */
void region_sync_schedule_repair(struct region_sync *sync, struct span region);
/* Allows catching up from the named region even if that region is still catching up itself. */
void region_sync_allow_lagging_peer(struct region_sync *sync, struct span region);

struct region_sync_status {
    struct span source;            /* source region of the running comparison or repair, or empty */
    bool repairing;                /* a repair is running or scheduled */
    bool no_source;                /* this region must catch up, but no other region can serve it */
    uint64_t comparisons, repairs; /* anti-entropy runs that this member has completed */
    /* Counts the signs of a disk rollback: the times that this region had to catch up on records
     * whose receipt it had already confirmed. */
    uint64_t rollbacks;
    uint64_t unverified; /* anti-entropy runs that could not rule out diverged histories */
    /* After a prefix rule changes, this region may have to resend the prefix's keys although its
     * copy may come from an outdated backup. This is the version of the region table at the last
     * time that happened. The node raises a data loss alarm whenever the value increases. */
    uint64_t doubtful_copy_epoch;
    uint64_t entries; /* entries received by anti-entropy comparisons and repairs */
};
struct region_sync_status region_sync_status(const struct region_sync *sync);

struct region_peer_status {
    bool forked;      /* the peer's history diverged: equal record numbers, other contents */
    bool clock_ahead; /* anti-entropy waits until our clock reaches the peer's timestamps */
    bool differs;     /* the last repair found that the peer has wrong or missing entries */
    bool auth;        /* true if the peer region has authentication enabled */
    bool drained;     /* true if an operator has stopped the peer's writes */
    bool other_seal;  /* the peer has a different seal key */
    uint64_t lost;    /* records that the peer wrote and that no remaining region received */
    /* Number of records that the peer region wrote but had not replicated when it was removed. They
     * are counted separately from `lost`, because the peer may rejoin and keep them as conflicts.
     *
     * The count is not reset when the peer rejoins, because the peer may have been restored from a
     * backup that lacks these records. */
    uint64_t left_behind;
    /* True if `lost` and `left_behind` may overstate the data loss. This is the case if the peer
     * was resending existing keys, because some of the missing records may then hold only copies
     * instead of new client writes. */
    bool counts_copies;
};
struct region_peer_status region_sync_get_peer_status(const struct region_sync *sync,
                                                      struct span region);

/* ---- serving anti-entropy requests: one source per incoming connection, on any member ---- */

struct anti_entropy_server;
struct anti_entropy_server *anti_entropy_server_open(struct region_sync *sync, struct span region);
/* Call before region_sync_close. */
void anti_entropy_server_close(struct anti_entropy_server *server);
void anti_entropy_server_on_request(struct anti_entropy_server *server, struct span request,
                                    int64_t now_ms);
/* Continues the work on the current anti-entropy request, and appends the reply once it is
 * complete. Call it after each request and once a second. Returns true if it must be called again
 * in the next loop iteration. */
bool anti_entropy_continue_reply(struct anti_entropy_server *server, int64_t now_ms,
                                 struct buf *reply);

/* True if authentication is off in this region but on in another region of the replication group.
 * Anybody could control this region while its authentication is off, so it must not become a home
 * region or remove other regions. */
bool region_auth_is_disabled_only_locally(const struct region_sync *sync, uint32_t group);
