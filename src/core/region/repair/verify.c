/* Checks for forked histories before anti-entropy copies data from another region (the source). The
 * source must have the same records that we have applied. Equal record numbers do not prove that,
 * because a region reuses numbers after a disk rollback.
 *
 * So for each writer, we compare the chain hash at the last record that we have applied. We first
 * ask the source for that hash. If the source cannot supply it, we ask the writer's own region. The
 * check must come before the copy, because anti-entropy overwrites our hash, which is the last
 * evidence of a fork.
 *
 * If that region is unreachable too, the copy proceeds unverified and raises the alarm "lost".
 * Replaced values that had not reached all regions are then kept as conflicts. */
#include "core/region/repair/sync_int.h"

/* The check for forks asks other regions for each writer's chain hash. This limits the requests per
 * writer. The first goes to the region that anti-entropy copies from. The other two go to the
 * writer's own region, which gets a second try because its connection may have only just come
 * up. */
enum { VERIFY_ATTEMPTS = 3 };

/* True if every region is known to have applied the record `dot`. A region's stable version vector
 * covers the records that it knows all regions to have. So it is enough that `dot` is covered by
 * our own stable vector, or by one that a peer has reported. */
static bool is_stable(const struct region_sync *y, const struct fork_check *v,
                      struct region_record_id dot)
{
    bool stable =
        dot.number <= version_vector_get(&v->theirs.stable, dot.origin) ||
        dot.number <=
            version_vector_get(region_get_stable_version_vector(*y->state, v->group), dot.origin);
    for (size_t i = 0; !stable && i < y->peers.n; i++) {
        const struct peer_group *g = &y->peers.items[i]->groups[v->group];
        stable = g->received && dot.number <= version_vector_get(&g->heads.stable, dot.origin);
    }
    return stable;
}

static void request_hash(struct region_sync *y, struct fork_check *v, struct sync_peer *p,
                         struct region_record_id dot)
{
    v->attempts++;
    v->source_serial = y->exchange.serial + (p == v->source);
    y->exchange.peer = p;
    struct buf *q = sync_begin_request_to_peer(y, MESSAGE_CHAIN);
    buf_u8(q, (uint8_t)v->group);
    buf_u64(q, dot.origin);
    buf_varint(q, dot.number);
    sync_send_request_to_peer(y);
}

void anti_entropy_return_to_source(struct region_sync *sync, const struct fork_check *check)
{
    struct exchange *x = &sync->exchange;
    if (!check->source || !x->peer || x->peer == check->source)
        return;
    x->peer = check->source;
    x->serial = check->source_serial;
}

/* Checks the history of the writer h->origin for a fork, by comparing our chain hash with another
 * region's. `answer` is the hash in that region's last reply, or 0. Returns false while waiting for
 * a reply. */
static bool verify_stream(struct region_sync *y, struct fork_check *v, const struct head *h,
                          uint64_t answer)
{
    const struct region_state *s = *y->state;
    struct region_record_id last = {
        h->origin, version_vector_get(region_applied_version_vector(s, v->group), h->origin)
    };
    uint64_t chain = region_applied_chain_hash(s, v->group, h->origin);
    /* Skip further checks of this writer's history if any of these holds:
     * - We already have as many of the writer's records as the source region.
     * - Our chain hash is 0, which means that we found a fork and discarded the records.
     * - The other region's chain hash matches ours.
     * - All regions have confirmed the last record that we have from the writer. */
    if (last.number >= h->applied.number || !chain || answer == chain || is_stable(y, v, last))
        return true;
    if (!v->attempts) {
        request_hash(y, v, v->source, last);
        return false;
    }
    struct span name = region_name_for_writer_id(state_table(s), h->origin);
    struct sync_peer *writer = sync_peer_find(y, name);
    if (!answer && writer && v->attempts < VERIFY_ATTEMPTS &&
        region_is_in_replication_group(state_table(s), name, v->group)) {
        bool reachable = sync_peer_has_same_region_table(y, writer, v->group);
        if (reachable)
            request_hash(y, v, writer, last);
        if (reachable || y->now_ms < v->deadline_ms)
            return false;
    }
    version_vector_set(&v->unverified, y->alloc, last.origin, last.number);
    return true;
}

bool anti_entropy_continue_fork_check(struct region_sync *sync, struct fork_check *check)
{
    struct exchange *x = &sync->exchange;
    uint64_t answer = x->answered == MESSAGE_CHAIN ? decoder_read_u64(&x->in) : 0;
    x->request_kind = x->answered = 0;
    anti_entropy_return_to_source(sync, check);
    for (; check->next < check->theirs.n; check->next++) {
        if (!verify_stream(sync, check, &check->theirs.items[check->next], answer))
            return false;
        check->attempts = 0;
        answer = 0;
    }
    return true;
}

bool anti_entropy_may_be_forked(const struct region_sync *sync, const struct fork_check *check,
                                const struct region_entry *e)
{
    return entry_is_valid(e) && entry_is_in_vector(e, &check->unverified) &&
           !is_stable(sync, check, (struct region_record_id){ e->origin, e->number });
}
