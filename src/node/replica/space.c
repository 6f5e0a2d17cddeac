/* Tracks whether this member's disk or store is full. A full member refuses writes that need space,
 * but still accepts a limited amount of emergency writes (see core/reserve). */
#include "node/replica/replica_int.h"
#include "core/reserve/reserve.h"

static struct space *space_of(const struct node *n)
{
    return &n->state.replica->space;
}

bool replica_is_out_of_disk_or_memory(const struct node *n)
{
    return space_of(n)->disk_low || space_of(n)->store_full;
}

/* True if this member is a follower that lets the leader decide whether there is space for a write.
 * A follower does so for as long as it can write its log. Refusing its own clients' writes would
 * save it no space, because its log receives all of the cluster's writes anyway. Also, only the
 * leader knows whether a quorum has space. */
static bool defers_to_leader(const struct node *n)
{
    const struct space *s = space_of(n);
    return !s->store_full && !s->log_blocked && replica_leader_id(n) && !replica_is_leader(n);
}

/* True if this member refuses writes for lack of space.
 *
 * The leader also refuses writes if the members with free disk space are too few for a quorum.
 * Every commit would then need a member whose disk is full. That member has only a little log space
 * left, which must be saved for deletes and emergency writes. */
bool replica_is_out_of_space(const struct node *n)
{
    return (replica_is_out_of_disk_or_memory(n) || space_of(n)->quorum_low) && !defers_to_leader(n);
}

/* Returns the size that counts towards the store's limits. It excludes the tombstones at the
 * compact revision, which could otherwise keep a full store full forever. Freeing them takes a
 * compaction at a later revision. A later revision takes another write, which the full store could
 * refuse. */
static int64_t counted_bytes(const struct node *n)
{
    return (int64_t)kv_used_bytes(n->machine.kv) - (int64_t)kv_held_deletion_bytes(n->machine.kv);
}

bool store_is_full_of_tombstones(const struct node *n)
{
    int64_t limit = replica_store_bytes_max(n), quota = n->params.quota_backend_bytes;
    if (quota && quota < limit)
        limit = quota;
    return (int64_t)kv_used_bytes(n->machine.kv) > limit &&
           (int64_t)kv_held_deletion_bytes(n->machine.kv) > limit / 20;
}

static bool exceeds_backend_quota(const struct node *n, int64_t cost)
{
    int64_t quota = n->params.quota_backend_bytes;
    return quota && cost && counted_bytes(n) + cost >= quota;
}

bool store_space_is_exhausted(const struct node *n)
{
    return replica_is_out_of_space(n) || alarm_any(&n->machine.alarms, ALARM_NOSPACE) ||
           exceeds_backend_quota(n, 1);
}

bool replica_peer_disks_are_full(const struct node *n)
{
    return (space_of(n)->quorum_low || replica_is_quorum_blocked_by_full_disks(n)) &&
           !replica_is_out_of_disk_or_memory(n) && !alarm_any(&n->machine.alarms, ALARM_NOSPACE) &&
           !exceeds_backend_quota(n, 1);
}

/* ---- the reserve ---- */

/* Returns how many bytes the write takes from the space reserve. That is 0 unless the store is full
 * or the write would exceed the quota. */
static int64_t cost_in_reserve(const struct node *n, const struct request *r)
{
    bool exhausted = store_space_is_exhausted(n);
    if (!exhausted && !n->params.quota_backend_bytes)
        return 0;
    int64_t cost = request_cost(r);
    return exhausted || exceeds_backend_quota(n, cost) ? cost : 0;
}

struct request_reserve store_space_get_write_priority(struct node *n, const struct request *r)
{
    return r->reserve.class ? r->reserve
                            : space_reserve_compute_write_priority(&n->machine, r, &n->turn);
}

static bool fits_reserve(struct node *n, const struct request *r, int64_t cost)
{
    return space_of(n)->reserve_used_bytes + cost <=
           space_reserve_limit_for_write_priority(store_space_get_write_priority(n, r).class);
}

bool replica_is_over_quota(struct node *n, const struct request *r)
{
    int64_t cost = n->params.quota_backend_bytes ? request_cost(r) : 0;
    return exceeds_backend_quota(n, cost) && !fits_reserve(n, r, cost);
}

enum err store_space_admit_write(struct node *n, const struct request *r)
{
    int64_t cost = cost_in_reserve(n, r);
    if (!cost)
        return ERR_OK;
    if (store_space_get_write_priority(n, r).class)
        return fits_reserve(n, r, cost) ? ERR_OK : ERR_NOSPACE;
    /* The NOSPACE alarm is not checked here. The state machine enforces it, after it has checked
     * permissions. */
    return replica_is_out_of_space(n) ? ERR_NOSPACE : ERR_OK;
}

/* Refills the space reserve with the space that deletes and compaction have freed. */
static void refill_reserve(struct node *n)
{
    struct space *s = space_of(n);
    int64_t used = (int64_t)kv_used_bytes(n->machine.kv);
    if (!s->was_needed || used < s->floor_bytes)
        s->floor_bytes = used;
    s->was_needed = store_space_is_exhausted(n);
    if (s->reserve_used_bytes > used - s->floor_bytes)
        s->reserve_used_bytes = used - s->floor_bytes;
}

void store_space_charge_write_to_reserve(struct node *n, const struct request *r)
{
    int64_t cost = cost_in_reserve(n, r);
    if (!cost || !store_space_get_write_priority(n, r).class)
        return;
    /* Use of the space reserve is measured as the store's growth from a starting size. Record that
     * size before the first write that uses the reserve, or the write would not be counted. */
    if (!space_of(n)->was_needed)
        refill_reserve(n);
    space_of(n)->reserve_used_bytes += cost;
}

/* ---- the preallocated log ---- */

/* The log's space is preallocated, so when a disk becomes full, the log can still grow by about one
 * segment or more. The functions below track how much of this space remains.
 *
 * Each member measures the space left in its own log, so a restart or an election does not reset
 * the amount.
 *
 * If the leader needs followers with full disks for its quorum, it must also know how much space
 * they have left. A follower reports only whether it has a spare segment. So the leader estimates
 * the remaining space from the bytes that it has sent since the follower last had a spare
 * segment. */

void store_space_update_follower(struct node *n, size_t bytes)
{
    if (space_of(n)->quorum_low)
        space_of(n)->follower_log_bytes += (int64_t)bytes + LOG_BLOCK;
}

int64_t store_space_log_bytes_left(const struct node *n)
{
    const struct replica *r = n->state.replica;
    const struct space *s = &r->space;
    size_t writing = r->disk_busy || r->disk_job.waiting ? r->disk_job.records.len : 0;
    int64_t left = (int64_t)s->unused_segment_bytes + (r->spare ? r->spare_bytes : 0) -
                   (int64_t)(writing + r->records.len);
    int64_t of_followers = member_health_quorum_free_bytes(n);
    if (s->quorum_low && (!s->disk_low || of_followers < left))
        left = of_followers;
    left -= (int64_t)r->commands.len;
    return left > 0 ? left : 0;
}

static bool log_has_space_for(const struct node *n, enum log_priority priority)
{
    int64_t kept = (int64_t)n->state.replica->spare_bytes / LOG_PRIORITY_PARTS * priority;
    return store_space_log_bytes_left(n) >= kept;
}

bool replica_has_log_space_for_logins(const struct node *n)
{
    return (!space_of(n)->disk_low && !space_of(n)->quorum_low) ||
           log_has_space_for(n, LOG_PRIORITY_LOGIN);
}

enum err store_space_check_log(struct node *n, const struct request *r)
{
    if (!space_of(n)->disk_low && !space_of(n)->quorum_low)
        return ERR_OK;
    /* A follower leaves this check to the leader. A member without a leader does check, because it
     * might become the leader. */
    if ((replica_leader_id(n) && !replica_is_leader(n)) || transfer_is_loading_snapshot(n))
        return ERR_OK;
    enum reserve_class class = store_space_get_write_priority(n, r).class;
    enum log_priority priority = space_reserve_log_priority(&n->machine, r, class, &n->turn);
    return log_has_space_for(n, priority) ? ERR_OK : ERR_NOSPACE;
}

/* ---- measuring ---- */

/* Checks free disk space after every SPACE_CHECK_BYTES of log. Between two periodic checks, a fast
 * writer could otherwise use up the preallocated log space that deletes and emergency writes
 * need. */
void store_space_check_disk_after_log_append(struct node *n, size_t bytes)
{
    struct space *s = space_of(n);
    s->unchecked_bytes += bytes;
    if (s->unchecked_bytes < SPACE_CHECK_BYTES)
        return;
    s->unchecked_bytes = 0;
    if (storage_available_disk_bytes(n->state.replica->storage) < DISK_RESERVE_BYTES)
        s->disk_low = true;
}

/* Checks the store's size after entries were applied, so that a fast writer cannot go far beyond
 * the limit before the next periodic check. */
void store_space_check_full(struct node *n)
{
    if (n->machine.applied_index > replica_last_index_at_startup(n) &&
        counted_bytes(n) > replica_store_bytes_max(n))
        space_of(n)->store_full = true;
}

/* Measures the disk and the store, and updates the "disk full" and "store full" states. To avoid
 * flapping, a state is cleared only when usage has dropped well below the level that set it. */
void store_space_update_usage(struct node *n, bool segment_alloc_failed)
{
    struct replica *r = n->state.replica;
    struct space *s = &r->space;
    uint64_t free_bytes = storage_available_disk_bytes(r->storage);
    int64_t limit = replica_store_bytes_max(n);
    s->store_full = counted_bytes(n) > limit - (s->store_full ? limit / 20 : 0);
    s->disk_low = s->log_blocked || segment_alloc_failed ||
                  free_bytes < (uint64_t)DISK_RESERVE_BYTES * (s->disk_low ? 2 : 1);
    s->quorum_low = replica_is_leader(n) && replica_is_quorum_blocked_by_full_disks(n);
    if (!transfer_is_loading_snapshot(n))
        refill_reserve(n);
    bool full = replica_is_out_of_disk_or_memory(n) || s->quorum_low;
    if (full && !s->logged && defers_to_leader(n))
        slog(SLOG_ERROR,
             "no space: this member will stop following the leader; free disk or delete keys and "
             "compact",
             "disk_free_bytes=%llu", (unsigned long long)free_bytes);
    else if (full && !s->logged)
        slog(SLOG_ERROR,
             replica_is_out_of_disk_or_memory(n)
                 ? "no space: writes are refused until there is room; free disk or delete keys "
                   "and compact"
                 : "no space: writes are refused, because the disks of too many members are full",
             "store_bytes=%zu store_bytes_max=%lld disk_free_bytes=%llu", n->mem.store->used,
             (long long)limit, (unsigned long long)free_bytes);
    if (!full && s->logged)
        slog(SLOG_INFO, "space is available again: writes are accepted", "store_bytes=%zu",
             n->mem.store->used);
    s->logged = full;
}
