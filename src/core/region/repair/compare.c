/* The requesting side of a comparison (anti-entropy) or a repair; source.c is the other side.
 *
 *   OPEN     the source pins a snapshot and returns its stream positions; then we pin our own
 *   CHAIN    we check that the source has the same history of each writer as we do (verify.c)
 *   DIGESTS  we send a digest for each bucket of entries; the source returns which differ
 *   HASHES   we send the hashes of our entries in those buckets
 *   ENTRIES  the source sends the entries that we lack, all its tombstones, and conflicts
 *   LACKS    the source returns those of our hashes that it does not have
 *
 * A repair differs from a comparison: it starts with a single bucket, never deletes an entry just
 * because the source lacks it, and does not advance the version vector. If a repair finds wrong
 * entries at the source, it asks the source to run a repair in the other direction. */
#include "base/crc.h"
#include "base/siphash.h"
#include "core/region/repair/reshare.h"
#include "core/region/repair/sync_int.h"

enum phase {
    OPENED,
    BEGUN,
    SAVING_STRAYS,
    HASHING,
    DIGESTED,
    SENDING,
    RECEIVING,
    LISTING_LACKS,
    PRUNING,
    JOINING,
    PHASES
};
enum progress { WAITING, CONTINUING, FAILED, DONE };

struct comparison {
    enum phase phase;
    uint32_t group;
    bool repair, voids;
    bool source_is_wrong; /* the region that we repair from lacks an entry that it should have */
    bool requests_repair;
    bool refused; /* a proposal was refused, so the comparison must start again */
    int64_t began_ms;
    uint64_t jumps, entries;
    struct arena arena;
    struct version_vector theirs, their_stable;
    struct fork_check verification;
    struct region_snapshot *pin;
    struct {
        size_t rule, budget;
        struct span next; /* the key at which the scan continues */
    } strays;
    VEC(uint64_t) hashes;
    size_t sent; /* number of items in `hashes` that were sent or skipped */
    unsigned bits;
    struct span differs; /* one byte per bucket, nonzero if it differs */
    struct map received; /* hashes of the keys that the source has sent */
    struct map lacked;
};

uint64_t anti_entropy_hash_entry(uint64_t id, const struct region_entry *e)
{
    enum { KEY_BITS = BUCKET_BITS_MAX };
    const uint64_t fields[] = { e->hlc, e->origin, e->number, (uint64_t)e->version,
                                (uint64_t)e->type << 32 | crc32c(0, e->value.data, e->value.len) };
    uint8_t bytes[sizeof(fields)];
    for (size_t i = 0; i < sizeof(bytes); i++)
        bytes[i] = (uint8_t)(fields[i / 8] >> i % 8 * 8);
    uint64_t hash =
        siphash((struct siphash_key){ id, e->space }, span_of(bytes, sizeof(bytes)), e->key);
    return (uint64_t)crc32c(0, e->key.data, e->key.len) << (64 - KEY_BITS) | hash >> KEY_BITS;
}

static uint64_t key_hash(const struct region_sync *y, const struct region_entry *e)
{
    return siphash((struct siphash_key){ y->exchange.id, e->space }, e->key, SPAN_NONE);
}

/* Proposes an anti-entropy command. If the command replaces or removes a key, `replaced` is an
 * entry for that key; otherwise it is NULL.
 *
 * Once a command has been refused, no further ones are proposed, because they could lose data. For
 * example, the refused command was to save a value, and the next command would overwrite that
 * value. */
static void propose_for(struct region_sync *y, const struct region_entry *replaced, uint8_t kind,
                        uint64_t number, struct span bytes)
{
    if (y->comparison->refused)
        return;
    y->comparison->refused = !region_sync_propose_raft_command(
        y,
        (struct region_command){ .kind = kind,
                                 .flag = replaced && region_value_is_from_stale_backup(y, replaced),
                                 .group = y->comparison->group,
                                 .number = number,
                                 .chain = y->exchange.id,
                                 .bytes = bytes });
}

static void propose(struct region_sync *y, uint8_t kind, uint64_t number, struct span bytes)
{
    propose_for(y, NULL, kind, number, bytes);
}

/* True if anti-entropy may propose one more copied entry without exceeding the limit on Raft
 * proposals in flight. One entry can take two proposals. */
static bool window_open(const struct region_sync *y)
{
    return y->pending + 1 < REGION_SYNC_WINDOW - REGION_GROUPS_MAX - 1;
}

static enum progress send_request(struct region_sync *y, enum message_kind kind, enum phase next)
{
    sync_begin_request_to_peer(y, kind);
    sync_send_request_to_peer(y);
    y->comparison->phase = next;
    return WAITING;
}

/* ---- opening and closing ---- */

void anti_entropy_start(struct region_sync *sync, struct sync_peer *p, uint32_t group, bool repair)
{
    anti_entropy_close(sync);
    struct comparison *c = sync->comparison = mem_zero(sync->alloc, sizeof(*c));
    c->group = group;
    c->repair = repair;
    c->voids = (*sync->state)->groups[group].voids;
    c->began_ms = sync->now_ms;
    arena_open(&c->arena, sync->alloc);
    map_open(&c->received, sync->alloc);
    map_open(&c->lacked, sync->alloc);
    sync_abandon_request_and_set_peer(sync, p);
    region_encode_positions(*sync->state, group, !p, sync_get_scratch_buffer(sync));
    if (!p) {
        /* There is no other region in the replication group to copy data from. So this anti-entropy
         * run only removes the stored values whose replication records were discarded. */
        propose(sync, REGION_DO_COMPARE, 0, buf_all(&sync->bytes));
        c->phase = BEGUN;
        return;
    }
    struct buf *q = sync_begin_request_to_peer(sync, MESSAGE_OPEN);
    buf_u8(q, (uint8_t)group);
    buf_u8(q, repair);
    buf_u8(q, !p->groups[group].source);
    buf_span(q, buf_all(&sync->bytes));
    sync_send_request_to_peer(sync);
}

void anti_entropy_close(struct region_sync *sync)
{
    struct comparison *c = sync->comparison;
    if (!c)
        return;
    anti_entropy_return_to_source(sync, &c->verification);
    if (sync->exchange.peer) {
        struct buf *q = sync_begin_request_to_peer(sync, MESSAGE_CLOSE);
        if (c->requests_repair)
            buf_u8(q, 1);
        sync_send_request_to_peer(sync);
    }
    sync_abandon_request_and_set_peer(sync, NULL);
    /* Tombstone collection was paused during this comparison. Make it due now, so that it runs
     * before the next comparison pauses it again. */
    sync->stable_ms = 0;
    region_snapshot_close(c->pin);
    VEC_CLOSE(&c->hashes, sync->alloc);
    map_close(&c->received);
    map_close(&c->lacked);
    version_vector_close(&c->verification.unverified, sync->alloc);
    arena_close(&c->arena);
    mem_free(sync->alloc, c, sizeof(*c));
    sync->comparison = NULL;
}

uint32_t anti_entropy_repair_group(const struct region_sync *sync)
{
    return sync->comparison && sync->comparison->repair ? sync->comparison->group : 0;
}

/* ---- phases ---- */

static enum progress step_opened(struct region_sync *y, struct comparison *c)
{
    const struct region_state *s = *y->state;
    struct sync_peer *p = y->exchange.peer;
    struct replication_positions h;
    if (!replication_positions_decode(y->exchange.in.rest, &c->arena, &h) ||
        h.epoch != state_table(s)->epoch || sync_find_writer_whose_log_diverged(y, c->group, &h))
        return FAILED;
    c->theirs = h.applied;
    c->their_stable = h.stable;
    c->phase = BEGUN;
    /* Do not repair from a source region that is missing records which all regions had already
     * confirmed. A missing record may be a deletion whose tombstone we have since dropped. The
     * repair would then bring the deleted key back. */
    if (c->repair)
        return version_vector_dominates(&h.applied, &s->groups[c->group].stable) ? CONTINUING
                                                                                 : FAILED;
    p->clock_ahead = region_ms_to_wait_for_future_timestamp(s, h.last_hlc, y->wall_ms) > 0;
    if (p->clock_ahead)
        return FAILED;
    c->verification = (struct fork_check){
        .source = p, .group = c->group, .theirs = h, .deadline_ms = y->now_ms + SYNC_OPEN_MS
    };
    propose(y, REGION_DO_COMPARE, 0, y->exchange.in.rest);
    return WAITING;
}

static enum progress step_begun(struct region_sync *y, struct comparison *c)
{
    if (!anti_entropy_continue_fork_check(y, &c->verification))
        return WAITING;
    y->status.unverified += c->verification.unverified.n > 0;
    CHECK(!c->pin);
    c->pin = region_snapshot_open(*y->state, c->group);
    c->jumps = (*y->state)->jumps;
    c->phase = SAVING_STRAYS;
    return CONTINUING;
}

static bool visit_stray(void *context, struct span key, const struct kv_version *v)
{
    struct region_sync *y = context;
    const struct region_state *s = *y->state;
    struct comparison *c = y->comparison;
    const struct region_prefix_rule *rule = &state_table(s)->rules[c->strays.rule];
    if (!span_starts(key, rule->prefix))
        return false;
    if (!window_open(y) || !c->strays.budget--) {
        c->strays.next = arena_copy(&c->arena, key);
        return false;
    }
    if (!v || (v->stamped && !rule->type))
        return true;
    struct region_entry here = region_entry_from_kv_version(s, v),
                        none = { .key = key, .time_ms = y->wall_ms };
    if (!region_key_lacks_replication_metadata(s, &here))
        return true;
    if (s->features.failover) {
        propose_for(y, &here, REGION_DO_LEFTOVER, REGION_KEY, key);
    } else if (conflict_encode_save_command(s, rule->group, &here, &none,
                                            sync_get_scratch_buffer(y))) {
        c->entries++;
        propose(y, REGION_DO_ENTRY, 0, buf_all(&y->bytes));
    }
    return true;
}

/* Finds keys that should have been replicated to other regions but never were, and stores them as
 * conflicts. From cluster version 18 on, the keys are also deleted.
 *
 * Such keys exist if this region did not learn that a prefix had become shared, and kept writing
 * local keys under it. They need this separate step, because the rest of anti-entropy sees only
 * replicated keys. */
static enum progress step_save_strays(struct region_sync *y, struct comparison *c)
{
    enum { STEP_KEYS = 1024 };
    const struct region_state *s = *y->state;
    const struct region_table *t = state_table(s);
    bool due = s->features.failover ||
               (!c->repair && regions_local_region_is_joining_group(s->table, c->group));
    c->strays.budget = STEP_KEYS;
    for (; due && c->strays.rule < t->n_rules; c->strays.rule++) {
        const struct region_prefix_rule *rule = &t->rules[c->strays.rule];
        bool compared = rule->group == c->group && !keys_is_reserved(rule->prefix);
        bool foreign =
            c->group == AUTH_GROUP && !region_self_is_in_replication_group(s, rule->group);
        struct span from = c->strays.next.len ? c->strays.next : rule->prefix;
        c->strays.next = SPAN_NONE;
        if (compared || foreign)
            kv_scan(s->kv, from, 0, visit_stray, y);
        if (c->strays.next.len)
            return CONTINUING;
    }
    c->phase = y->exchange.peer ? HASHING : PRUNING;
    return CONTINUING;
}

static bool visit_hash(void *context, const struct region_entry *e)
{
    struct region_sync *y = context;
    if (comparison_uses_hash_for(e))
        VEC_PUSH(&y->comparison->hashes, y->alloc, anti_entropy_hash_entry(y->exchange.id, e));
    return true;
}

static enum progress send_digests(struct region_sync *y, struct comparison *c, bool one)
{
    while (!one && c->bits < BUCKET_BITS_MAX && (!c->bits || c->hashes.n >> c->bits > BUCKET_KEYS))
        c->bits++;
    size_t n = (size_t)1 << c->bits;
    uint64_t *digests = ARENA_ARRAY(&c->arena, uint64_t, n);
    for (size_t i = 0; i < c->hashes.n; i++)
        digests[comparison_bucket_index(c->hashes.items[i], c->bits)] ^= c->hashes.items[i];
    struct buf *q = sync_begin_request_to_peer(y, MESSAGE_DIGESTS);
    buf_u8(q, (uint8_t)c->bits);
    for (size_t i = 0; i < n; i++)
        buf_u64(q, digests[i]);
    sync_send_request_to_peer(y);
    c->phase = DIGESTED;
    return WAITING;
}

static enum progress step_hashing(struct region_sync *y, struct comparison *c)
{
    return region_snapshot_visit_next_entries(c->pin, visit_hash, y)
               ? CONTINUING
               : send_digests(y, c, c->repair);
}

static enum progress step_digested(struct region_sync *y, struct comparison *c)
{
    c->differs = arena_copy(&c->arena, y->exchange.in.rest);
    if (c->differs.len != (size_t)1 << c->bits)
        return FAILED;
    if (!c->bits)
        return c->differs.data[0] ? send_digests(y, c, false) : DONE;
    c->phase = SENDING;
    return CONTINUING;
}

static enum progress step_send_hashes(struct region_sync *y, struct comparison *c)
{
    /* Wait for records that are still in transit, so that a repair does not mistake their absence
     * for corruption. */
    if (c->repair && !region_has_applied_version_vector(*y->state, c->group, &c->theirs))
        return y->now_ms - y->exchange.requested_ms > SYNC_SILENT_MS ? FAILED : WAITING;
    if (c->sent == c->hashes.n)
        return send_request(y, MESSAGE_ENTRIES, RECEIVING);
    struct buf *q = sync_begin_request_to_peer(y, MESSAGE_HASHES);
    for (size_t end = q->len + y->set.answer_bytes; c->sent < c->hashes.n && q->len < end;
         c->sent++)
        if (c->differs.data[comparison_bucket_index(c->hashes.items[c->sent], c->bits)])
            buf_u64(q, c->hashes.items[c->sent]);
    sync_send_request_to_peer(y);
    return WAITING;
}

/* True if `e`, an entry received by anti-entropy, must be proposed to Raft. Most tombstones can be
 * skipped, because this region has them already or has garbage-collected them. */
static bool needs_command(const struct region_state *s, const struct comparison *c,
                          const struct region_entry *e)
{
    if (c->repair)
        return anti_entropy_entry_needs_repair(s, e);
    if (e->there != THERE_DELETED || e->past || s->groups[c->group].voids)
        return true;
    struct region_entry here = region_find_replicated_entry_by_key(s, e->space, e->key);
    return here.there ? here.fate || region_entry_compare_write_order(s, e, &here) != 0
                      : !entry_is_in_vector(e, &s->groups[c->group].applied);
}

/* Our write to a key may have been discarded, and may have overwritten an earlier value. If that
 * earlier value is newer than the source region's entry, `theirs`, this function proposes to
 * restore it.
 *
 * Call this before merging `theirs`. If the earlier value is restored, `theirs` loses to it. The
 * merge then stores `theirs` as a conflict, unless this region had already seen it. */
static void restore_hidden_winner(struct region_sync *y, const struct region_entry *theirs)
{
    const struct region_state *s = *y->state;
    struct region_entry here = region_find_replicated_entry_by_key(s, theirs->space, theirs->key),
                        buried;
    if (!anti_entropy_find_prior_value(s, &here, &buried) ||
        region_entry_compare_write_order(s, &buried, theirs) <= 0)
        return;
    region_entry_encode(&buried, sync_get_scratch_buffer(y));
    y->comparison->entries++;
    propose(y, REGION_DO_ENTRY, 0, buf_all(&y->bytes));
}

/* Call before anti-entropy overwrites our value of a key with `theirs`, another region's value.
 * That region may never have received our value. Unless we have verified that it did, this saves
 * our value as a conflict, so that it is not silently lost. */
static void keep_unverified_entry(struct region_sync *y, const struct region_entry *theirs)
{
    const struct region_state *s = *y->state;
    struct comparison *c = y->comparison;
    if (!c->verification.unverified.n)
        return;
    struct region_entry here = region_find_replicated_entry_by_key(s, theirs->space, theirs->key);
    if (!anti_entropy_may_be_forked(y, &c->verification, &here) ||
        region_entry_compare_write_order(s, theirs, &here) <= 0 ||
        !conflict_encode_save_command(s, c->group, &here, theirs, sync_get_scratch_buffer(y)))
        return;
    c->entries++;
    propose(y, REGION_DO_ENTRY, 0, buf_all(&y->bytes));
}

/* Call this before `theirs`, the source region's entry, replaces our tombstone for a key. It
 * handles a tombstone that this region wrote in a record that was later discarded.
 *
 * If the source has no value for the key either, the key normally stays deleted and no conflict is
 * needed. But the source may be lagging, and may not yet have received an earlier write of the key
 * from a third region. That write would silently recreate the key when it arrives. So if the source
 * may be lagging, this saves our deletion as a conflict. */
static void keep_discarded_deletion(struct region_sync *y, const struct region_entry *theirs)
{
    const struct region_state *s = *y->state;
    struct comparison *c = y->comparison;
    if (!c->voids || c->repair || theirs->there == THERE_VALUE)
        return;
    struct region_entry here = region_find_replicated_entry_by_key(s, theirs->space, theirs->key);
    if (here.there != THERE_DELETED || here.fate != FATE_REVIEW ||
        !writer_ids_are_of_same_region(here.origin, s->table->origin) ||
        sync_vector_covers_old_table(y, c->group, &c->theirs) ||
        !conflict_encode_save_command(s, c->group, &here, theirs, sync_get_scratch_buffer(y)))
        return;
    c->entries++;
    propose(y, REGION_DO_ENTRY, 0, buf_all(&y->bytes));
}

/* True if `theirs`, an entry that anti-entropy received from the source region, is outdated. That
 * can be detected if the source has already applied the record that wrote our entry for the same
 * key. The source's entry should then be at least as new as ours, so an older one is outdated. */
static bool source_is_outdated(const struct region_state *s, const struct comparison *c,
                               const struct region_entry *theirs)
{
    struct region_entry here = region_find_replicated_entry_by_key(s, theirs->space, theirs->key);
    if (!theirs->there || !entry_is_valid(&here) || !entry_is_in_vector(&here, &c->theirs) ||
        (here.there == THERE_DELETED && theirs->there == THERE_DELETED) ||
        anti_entropy_entry_needs_repair(s, theirs))
        return false;
    int order = region_entry_compare_write_order(s, theirs, &here);
    return order ? order < 0
                 : anti_entropy_hash_entry(0, theirs) != anti_entropy_hash_entry(0, &here);
}

/* Reads the entries in another region's anti-entropy reply, and proposes a Raft command for each
 * one that this region needs. The reply's last byte says whether there are more entries to
 * request. */
static enum progress step_receive_entries(struct region_sync *y, struct comparison *c)
{
    struct decoder *in = &y->exchange.in;
    while (in->rest.len > 1) {
        struct span bytes = in->rest;
        struct region_entry e;
        if (!window_open(y))
            return WAITING;
        region_entry_decode(in, &e);
        if (in->bad)
            return FAILED;
        bytes.len -= in->rest.len;
        if (c->hashes.n || c->voids)
            map_set(&c->received, key_hash(y, &e), c);
        c->source_is_wrong |= c->repair && source_is_outdated(*y->state, c, &e);
        if (!e.there || !needs_command(*y->state, c, &e))
            continue;
        if (c->voids && !c->repair)
            restore_hidden_winner(y, &e);
        keep_unverified_entry(y, &e);
        keep_discarded_deletion(y, &e);
        c->entries++;
        if (c->repair)
            propose(y, REGION_DO_REPAIR, c->pin->epoch, bytes);
        else
            propose_for(y, &e, REGION_DO_ENTRY, 0, bytes);
    }
    if (decoder_read_bounded_u8(in, 1))
        return send_request(y, MESSAGE_ENTRIES, RECEIVING);
    return in->bad ? FAILED : send_request(y, MESSAGE_LACKS, LISTING_LACKS);
}

static enum progress step_receive_lacks(struct region_sync *y, struct comparison *c)
{
    struct decoder *in = &y->exchange.in;
    while (in->rest.len > sizeof(uint64_t))
        map_set(&c->lacked, decoder_read_u64(in), c);
    bool more = decoder_read_bounded_u8(in, 1);
    if (!decoder_consumed_all_input(in) || c->lacked.n > c->hashes.n)
        return FAILED;
    if (more)
        return send_request(y, MESSAGE_LACKS, LISTING_LACKS);
    region_snapshot_restart_scan(c->pin);
    c->phase = PRUNING;
    return CONTINUING;
}

/* Returns what anti-entropy stores in place of `e`, an entry that we have and the other region
 * lacks. Normally that is an empty entry, which removes the key.
 *
 * If the replication record that wrote `e` was discarded, the write is undone instead: the result
 * is the value that `e` overwrote, unless the other region has since deleted that value. */
static struct region_entry replacement_entry(struct region_sync *y, const struct region_entry *e)
{
    const struct comparison *c = y->comparison;
    struct region_entry here = region_find_replicated_entry_by_key(*y->state, e->space, e->key),
                        buried;
    if (anti_entropy_find_prior_value(*y->state, &here, &buried) &&
        (!entry_is_in_vector(&buried, &c->theirs) || map_get(&c->received, key_hash(y, e))))
        return buried;
    struct region_entry next = { .key = e->key, .space = e->space, .time_ms = y->wall_ms };
    /* The source region lacks our entry. If the entry is older than the last change to its prefix
     * rule, all of the prefix's regions had it before the rule changed. So it must have been
     * deleted since. In that case, replace the entry with a tombstone, so that no conflict is
     * recorded. reshare.c removes the tombstone later. */
    if (region_entry_predates_rule(*y->state, &here) && c->theirs.n &&
        !region_resent_may_be_outdated(*y->state,
                                       region_entry_find_prefix_rule(*y->state, &here))) {
        next.there = THERE_DELETED;
        next.hlc = here.hlc;
        next.origin = c->theirs.items[0].origin;
    }
    return next;
}

/* True if the region that anti-entropy copies from has nothing under the key of our entry `e`. It
 * has reported that it lacks our value, and has sent no other value or tombstone for the key. */
static bool source_lacks_key(struct region_sync *y, const struct region_entry *e)
{
    const struct comparison *c = y->comparison;
    return comparison_uses_hash_for(e) && c->lacked.n &&
           map_get(&c->lacked, anti_entropy_hash_entry(y->exchange.id, e)) &&
           !map_get(&c->received, key_hash(y, e));
}

static bool visit_lacked(void *context, const struct region_entry *e)
{
    struct region_sync *y = context;
    struct comparison *c = y->comparison;
    c->source_is_wrong |= source_lacks_key(y, e) && entry_is_in_vector(e, &c->theirs);
    return true;
}

static bool visit_prune(void *context, const struct region_entry *e)
{
    struct region_sync *y = context;
    const struct region_state *s = *y->state;
    struct comparison *c = y->comparison;
    bool goes = source_lacks_key(y, e);
    if (e->fate && anti_entropy_must_replace_local_entry(s, c->group, e))
        goes = region_find_replicated_entry_by_key(s, e->space, e->key).fate != FATE_VALID;
    if (goes) {
        struct region_entry next = replacement_entry(y, e);
        keep_discarded_deletion(y, &next);
        region_entry_encode(&next, sync_get_scratch_buffer(y));
        c->entries++;
        /* The source region has neither our value nor a tombstone for it. There are two possible
         * causes:
         * - All regions had confirmed the value. The source may then have deleted the key and later
         *   dropped the tombstone.
         * - Not all regions had confirmed the value. The source then never had it, which means that
         *   our histories diverged unnoticed. In this case, save the value as a conflict. */
        bool never_had = !e->fate && !entry_is_in_vector(e, &c->their_stable);
        propose_for(y, e, REGION_DO_ENTRY, never_had, buf_all(&y->bytes));
    }
    return window_open(y);
}

static enum progress step_prune(struct region_sync *y, struct comparison *c)
{
    if (c->repair)
        return c->lacked.n && region_snapshot_visit_next_entries(c->pin, visit_lacked, y)
                   ? CONTINUING
                   : DONE;
    if (region_snapshot_visit_next_entries(c->pin, visit_prune, y))
        return CONTINUING;
    propose(y, REGION_DO_JOINED, c->entries, SPAN_NONE);
    c->phase = JOINING;
    return WAITING;
}

static enum progress step_join(struct region_sync *y, struct comparison *c)
{
    return (*y->state)->jumps != c->jumps ? DONE : FAILED;
}

/* ---- stepping ---- */

/* Call when anti-entropy finds that our records from one writer differ from the source region's. If
 * that writer id is retired, the region table has the agreed chain hash of its records. If the
 * source's hash equals the agreed one, our records are the wrong ones, and this function proposes
 * to discard them. */
static void abandon_branch(struct region_sync *y, uint32_t group)
{
    const struct region_state *s = *y->state;
    uint64_t origin = decoder_read_u64(&y->exchange.in), theirs = decoder_read_u64(&y->exchange.in);
    const struct region_retired_writer *e =
        region_find_retired_writer_id(state_table(s), group, origin);
    if (e && theirs == e->chain)
        region_sync_propose_raft_command(
            y, (struct region_command){ .kind = REGION_DO_FORKED,
                                        .group = group,
                                        .origin = origin,
                                        .chain = region_applied_chain_hash(s, group, origin) });
}

static bool still_valid(const struct region_sync *y, const struct comparison *c)
{
    const struct exchange *x = &y->exchange;
    bool logged = !c->repair && c->phase != OPENED && c->phase != JOINING;
    bool optional = x->request_kind == MESSAGE_CHAIN && x->peer != c->verification.source;
    return (x->waits || x->answered == x->request_kind || optional) &&
           (!c->pin || region_snapshot_is_valid(c->pin)) &&
           (!logged || (*y->state)->groups[c->group].comparison == x->id) &&
           y->now_ms - c->began_ms < REGION_PIN_MS;
}

static void finish_repair(struct region_sync *y, struct comparison *c)
{
    struct peer_group *g = &y->exchange.peer->groups[c->group];
    y->status.repairs++;
    g->differs = c->source_is_wrong;
    g->repair = c->requests_repair = g->differs && g->rechecks < SYNC_RECHECKS;
    if (g->repair)
        g->recheck_ms = y->now_ms + (SYNC_RETRY_MS << g->rechecks++);
    if (!g->differs)
        g->rechecks = 0;
    /* If this repair corrected entries, check the other regions again: they may have the same wrong
     * entries. */
    for (size_t i = 0; c->entries && i < y->peers.n; i++)
        if (y->peers.items[i] != y->exchange.peer)
            y->peers.items[i]->groups[c->group].repair =
                y->peers.items[i]->groups[c->group].received;
}

static void finish(struct region_sync *y, struct comparison *c)
{
    y->status.entries += c->entries;
    if (c->repair) {
        finish_repair(y, c);
        return;
    }
    y->status.comparisons++;
    /* Schedule a repair if this anti-entropy run may have left wrong values behind. That can happen
     * in either of two cases:
     * - The run had to undo discarded writes (`voids`). The source region may have lacked the
     *   values that those writes had overwritten.
     * - We could not verify that the source's replication records are identical to ours. */
    if (c->voids || c->verification.unverified.n)
        region_sync_schedule_repair(y, SPAN_NONE);
    y->needy_ms[c->group] = 0;
    for (size_t i = 0; i < y->peers.n; i++) {
        struct sync_peer *p = y->peers.items[i];
        p->groups[c->group].gone = p->clock_ahead = false;
        p->trusted = p->trusted && (*y->state)->table->joining.n;
    }
}

bool anti_entropy_continue_compare(struct region_sync *sync)
{
    static enum progress (*const phases[PHASES])(struct region_sync *, struct comparison *) = {
        step_opened,      step_begun,           step_save_strays,   step_hashing, step_digested,
        step_send_hashes, step_receive_entries, step_receive_lacks, step_prune,   step_join,
    };
    struct comparison *c = sync->comparison;
    struct exchange *x = &sync->exchange;
    if (x->answered == MESSAGE_FORKED)
        abandon_branch(sync, c->group);
    enum progress progress = !still_valid(sync, c) ? FAILED
                             : x->waits            ? WAITING
                                                   : phases[c->phase](sync, c);
    if (c->refused)
        progress = FAILED;
    if (progress == DONE)
        finish(sync, c);
    if (progress == FAILED && x->peer)
        x->peer->next_request_ms = sync->now_ms + SYNC_RETRY_MS;
    if (progress >= FAILED)
        anti_entropy_close(sync);
    return progress == CONTINUING || progress == DONE;
}
