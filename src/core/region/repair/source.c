/* The serving side of an anti-entropy comparison (see compare.c). All replies come from one pinned
 * snapshot. */
#include "core/region/repair/sync_int.h"

enum {
    IDLE_MS = 60000, /* the snapshot is released after this long without a request */
    PAST_MAX = 1000, /* maximum number of a key's past versions that are sent with it */
    PAST_BYTES_MAX = 16 << 20,
};

struct anti_entropy_server {
    struct region_sync *sync;
    struct region_name region;
    /* The id of the anti-entropy comparison, and the sequence number of the peer's current request
     * in it. */
    uint64_t id, serial;
    /* The message type of the reply that is being prepared, or 0 if there is none. */
    uint8_t kind;
    struct buf body;

    struct region_snapshot *pin; /* NULL if no comparison is open */
    struct arena arena;
    struct version_vector theirs;
    struct version_vector ours; /* our version vector at the time of the snapshot */
    bool repair;
    /* True if the peer must restart anti-entropy. For some entries in our snapshot, the peer needs
     * our backup of the value that the entry overwrote. Such a backup may have been dropped since
     * the snapshot was taken (see send_hidden_entry). */
    bool outdated;
    int64_t opened_ms, requested_ms;
    unsigned bits;
    /* For each hash bucket of entries, the XOR of the peer region's digest and ours. It is 0 if the
     * two digests are equal. */
    uint64_t *digests;
    /* Hashes of the requesting region's entries. A hash is removed when our scan finds the same
     * entry, so those left at the end are the entries that we lack. */
    struct map hashes;
    /* We send the peer the hashes of the entries that we lack, over several replies. This is the
     * slot of `hashes` at which the next reply starts. */
    size_t lacks_at;
    const struct kv_version **past;
};

struct anti_entropy_server *anti_entropy_server_open(struct region_sync *sync, struct span region)
{
    struct anti_entropy_server *x = mem_zero(sync->alloc, sizeof(*x));
    x->sync = sync;
    region_name_copy_from_span(&x->region, region);
    buf_open(&x->body, sync->alloc);
    return x;
}

static void unpin(struct anti_entropy_server *x)
{
    if (!x->pin)
        return;
    region_snapshot_close(x->pin);
    arena_close(&x->arena);
    map_close(&x->hashes);
    version_vector_close(&x->ours, x->sync->alloc);
    x->pin = NULL;
    x->digests = NULL;
    x->past = NULL;
    x->lacks_at = 0;
    x->outdated = false;
}

void anti_entropy_server_close(struct anti_entropy_server *server)
{
    if (!server)
        return;
    unpin(server);
    buf_close(&server->body);
    mem_free(server->sync->alloc, server, sizeof(*server));
}

/* ---- handlers of anti-entropy requests; each returns false to refuse the request ---- */

/* Only regions of the group may read its data (data residency). */
static bool peer_may_read(const struct anti_entropy_server *x, uint32_t group)
{
    const struct region_state *s = *x->sync->state;
    return region_self_is_in_replication_group(s, group) &&
           region_is_in_replication_group(state_table(s), name_of(&x->region), group);
}

static bool handle_chain(struct anti_entropy_server *x, struct decoder *in)
{
    uint32_t group = decoder_read_bounded_u8(in, REGION_GROUPS_MAX);
    uint64_t origin = decoder_read_u64(in), number = decoder_read_varint(in), chain;
    if (!decoder_consumed_all_input(in) || !peer_may_read(x, group))
        return false;
    sync_lookup_chain_hash(x->sync, group, origin, number, &chain);
    buf_u64(&x->body, chain);
    return true;
}

/* True if another region must not copy this replication group from us yet, because it would get
 * only some of a prefix's keys and assume that it has all of them.
 *
 * After a prefix rule changes, one region (`founder`) sends all of the prefix's keys again.
 * Anti-entropy serves only the keys that have arrived since the change, so our copy is partial
 * until the founder has finished. The founder itself may always copy from us, because it must catch
 * up before it can send the keys. */
static bool would_serve_partial_copy(const struct anti_entropy_server *x, uint32_t group)
{
    const struct region_state *s = *x->sync->state;
    const struct region_table *t = state_table(s);
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++)
        if (rule->group == group && rule->previous_group == group &&
            !span_equal(rule->founder, name_of(&x->region)) &&
            !region_is_initial_sync_done(s->table, rule))
            return true;
    return false;
}

static bool handle_open(struct anti_entropy_server *x, struct decoder *in)
{
    struct region_state *s = *x->sync->state;
    uint32_t group = decoder_read_bounded_u8(in, REGION_GROUPS_MAX);
    struct replication_positions theirs;
    x->repair = decoder_read_bounded_u8(in, 1);
    bool trusted = decoder_read_bounded_u8(in, 1);
    if (in->bad || !peer_may_read(x, group) ||
        !(sync_can_serve_anti_entropy(s, group) || (trusted && !s->table->renewing)))
        return false;
    CHECK(!x->pin);
    x->pin = region_snapshot_open(s, group);
    x->opened_ms = x->requested_ms;
    arena_open(&x->arena, s->alloc);
    map_open(&x->hashes, s->alloc);
    if (!replication_positions_decode(in->rest, &x->arena, &theirs) ||
        theirs.epoch != x->pin->epoch)
        return false;
    if (!trusted && !theirs.applied.n && would_serve_partial_copy(x, group))
        return false;
    x->theirs = theirs.applied;
    version_vector_copy(&x->ours, x->sync->alloc, &s->groups[group].applied);
    uint64_t fork = sync_find_writer_whose_log_diverged(x->sync, group, &theirs);
    if (fork) {
        x->kind = MESSAGE_FORKED;
        buf_u64(&x->body, fork);
        buf_u64(&x->body, region_applied_chain_hash(s, group, fork));
    } else {
        region_encode_positions(s, group, true, &x->body);
    }
    return true;
}

static bool handle_digests(struct anti_entropy_server *x, struct decoder *in)
{
    if (x->digests && (x->bits || x->serial > 3))
        return false;
    x->bits = decoder_read_bounded_u8(in, BUCKET_BITS_MAX);
    size_t n = (size_t)1 << x->bits;
    if (in->bad || in->rest.len != n * sizeof(uint64_t))
        return false;
    x->digests = ARENA_ARRAY(&x->arena, uint64_t, n);
    for (size_t i = 0; i < n; i++)
        x->digests[i] = decoder_read_u64(in);
    return true;
}

static bool handle_hashes(struct anti_entropy_server *x, struct decoder *in)
{
    while (in->rest.len >= sizeof(uint64_t) && x->hashes.n < HASHES_MAX)
        map_set(&x->hashes, decoder_read_u64(in), x);
    return decoder_consumed_all_input(in);
}

static bool handle_lacks(struct anti_entropy_server *x)
{
    for (; x->lacks_at < x->hashes.cap && x->body.len < x->sync->set.answer_bytes; x->lacks_at++)
        if (x->hashes.slots[x->lacks_at].value)
            buf_u64(&x->body, x->hashes.slots[x->lacks_at].key);
    buf_u8(&x->body, x->lacks_at < x->hashes.cap);
    return true;
}

/* Proposes a log command that requests a repair, after the peer has found wrong entries in this
 * region. Only the leader can run the repair. */
static void request_repair_from_leader(struct anti_entropy_server *x)
{
    region_sync_propose_raft_command(x->sync,
                                     (struct region_command){ .kind = REGION_DO_REPAIR,
                                                              .flag = true,
                                                              .group = x->pin->group,
                                                              .bytes = name_of(&x->region) });
}

static bool handle_request(struct anti_entropy_server *x, struct decoder *in)
{
    switch (x->kind) {
    case MESSAGE_CHAIN:
        return handle_chain(x, in);
    case MESSAGE_OPEN:
        return handle_open(x, in);
    case MESSAGE_DIGESTS:
        return x->pin && handle_digests(x, in);
    case MESSAGE_HASHES:
        return x->digests && handle_hashes(x, in);
    case MESSAGE_ENTRIES:
        return x->digests != NULL;
    case MESSAGE_LACKS:
        return x->digests && handle_lacks(x);
    case MESSAGE_CLOSE:
        if (x->pin && x->repair && in->rest.len)
            request_repair_from_leader(x);
        return false;
    default:
        return false;
    }
}

static void refuse(struct anti_entropy_server *x)
{
    unpin(x);
    buf_reset(&x->body);
    x->kind = x->kind && x->kind != MESSAGE_CLOSE ? MESSAGE_REFUSED : 0;
}

void anti_entropy_server_on_request(struct anti_entropy_server *server, struct span question,
                                    int64_t now_ms)
{
    struct decoder in = { .rest = question };
    uint8_t kind = decoder_read_bounded_u8(&in, UINT8_MAX);
    uint64_t id = decoder_read_u64(&in), serial = decoder_read_varint(&in);
    if (id != server->id || serial != server->serial + 1 || kind == MESSAGE_OPEN || server->kind)
        unpin(server);
    server->id = id;
    server->serial = serial;
    server->kind = kind;
    server->requested_ms = now_ms;
    buf_reset(&server->body);
    if (in.bad || !handle_request(server, &in))
        refuse(server);
}

/* ---- scanning the snapshot ---- */

static bool visit_digest(void *context, const struct region_entry *e)
{
    struct anti_entropy_server *x = context;
    if (comparison_uses_hash_for(e)) {
        uint64_t hash = anti_entropy_hash_entry(x->id, e);
        x->digests[comparison_bucket_index(hash, x->bits)] ^= hash;
    }
    return true;
}

/* Sends the older versions of a key, oldest first, so that a config can still be rolled back after
 * its home region moves. Some versions have no replication timestamp: deletions, and versions from
 * before the prefix was shared. Each of those gets a timestamp just below that of the next newer
 * version. */
static void send_older_versions(struct anti_entropy_server *x, const struct region_entry *newest)
{
    const struct region_state *s = x->pin->state;
    VEC(struct region_entry) past = { 0 };
    struct region_entry next = *newest;
    if (!x->past)
        x->past = ARENA_ARRAY(&x->arena, const struct kv_version *, PAST_MAX);
    size_t n = kv_versions(s->kv, newest->key, x->pin->revision, x->past, PAST_MAX), bytes = 0;
    for (size_t i = 1; i < n && next.hlc; i++) {
        struct region_entry e = region_entry_from_kv_version(s, x->past[i]);
        if (e.fate == FATE_UNSTAMPED) {
            e.hlc = next.hlc - 1;
            e.origin = next.origin;
            e.number = next.number;
        } else if (e.fate) {
            continue;
        }
        if (entry_is_in_vector(&e, &x->theirs))
            break;
        if (region_entry_compare_write_order(s, &e, &next) >= 0 ||
            (e.there == next.there && e.count == next.count))
            continue;
        bytes += e.key.len + e.value.len;
        if (bytes > PAST_BYTES_MAX)
            break;
        e.past = true;
        next = e;
        VEC_PUSH(&past, s->alloc, e);
    }
    while (past.n)
        region_entry_encode(&past.items[--past.n], &x->body);
    VEC_CLOSE(&past, s->alloc);
}

/* True if the stored conflict `e` should be sent to the peer, because the peer lacks the winning or
 * the losing write. A peer that has both has detected the conflict itself, and may already have
 * resolved it. */
static bool conflict_missing(struct anti_entropy_server *x, const struct region_entry *e)
{
    struct region_conflict c;
    struct arena arena;
    arena_open_small(&arena, x->sync->alloc);
    bool missing = region_conflict_decode(e->value, &arena, &c) == ERR_OK &&
                   c.group == x->pin->group &&
                   (c.lost.number > version_vector_get(&x->theirs, c.lost.origin) ||
                    c.won.number > version_vector_get(&x->theirs, c.won.origin));
    arena_close(&arena);
    return missing;
}

static bool peer_lacks_entry(struct anti_entropy_server *x, const struct region_entry *e)
{
    /* Do not send a stored conflict that is too large for the other region's Raft log. A conflict
     * can be larger than the original write, because it holds the written key twice: as text and in
     * base64. */
    if (entry_is_conflict(e))
        return !x->repair && e->value.len <= REGION_OPS_BYTES_MAX && conflict_missing(x, e);
    /* Always send tombstones. The peer may yet receive an older write to the key, and needs the
     * tombstone to reject that write. */
    if (!comparison_uses_hash_for(e))
        return true;
    uint64_t hash = anti_entropy_hash_entry(x->id, e);
    return x->digests[comparison_bucket_index(hash, x->bits)] && !map_remove(&x->hashes, hash);
}

/* The entry `e` was discarded, so this sends the peer a substitute. Normally the substitute is the
 * key without a value, and the peer then keeps its own entry.
 *
 * If an unfinished anti-entropy run wrote `e`, we may have a backup of the older entry that `e`
 * overwrote (hidden.c). That backup is then the substitute. The peer could not get the older entry
 * in any other way: it adopts our version vector, and so will treat that entry's record as already
 * applied.
 *
 * Entries are sent from a snapshot, but backups are read from the current state. If `e` has been
 * replaced since the snapshot, its backup may be gone, and the peer must start over. */
static void send_hidden_entry(struct anti_entropy_server *x, const struct region_entry *e)
{
    const struct region_state *s = x->pin->state;
    struct region_entry sent = { .key = e->key, .space = e->space }, hidden;
    if (e->fate == FATE_REVIEW && !writer_ids_are_of_same_region(e->origin, s->table->origin)) {
        if (region_find_replicated_entry_by_key(s, e->space, e->key).fate != FATE_REVIEW)
            x->outdated = true;
        else if (region_find_backup_of_overwritten_entry(s, e, &hidden))
            sent = hidden;
    }
    region_entry_encode(&sent, &x->body);
}

/* An unfinished anti-entropy run may have overwritten one of our entries, and kept the old entry as
 * a backup (hidden.c). This function sends that backup to the peer, which needs it if the
 * overwriting entry is later discarded.
 *
 * The peer cannot get the old entry in any other way. It adopts our version vector, which marks
 * that entry's record as already applied, so the record is never sent to it. */
static void send_backup(struct anti_entropy_server *x, const struct region_entry *item)
{
    const struct region_state *s = x->pin->state;
    struct region_entry hidden;
    if (item->fate || entry_is_in_vector(item, &x->ours) ||
        !region_decode_newest_overwritten_entry(item->value, &x->ours, &hidden) ||
        entry_is_in_vector(&hidden, &x->theirs) ||
        region_entry_replication_group_id(s, &hidden) != x->pin->group ||
        region_entry_has_old_rule(s, x->pin->group, &hidden))
        return;
    /* Mark the entry as an old version, so that the peer does not record a conflict for it. */
    hidden.past = true;
    region_entry_encode(&hidden, &x->body);
}

static bool visit_entry(void *context, const struct region_entry *e)
{
    struct anti_entropy_server *x = context;
    if (e->space & SPACE_HIDDEN) {
        send_backup(x, e);
        return x->body.len < x->sync->set.answer_bytes;
    }
    if (e->fate && !entry_is_conflict(e)) {
        send_hidden_entry(x, e);
        return x->body.len < x->sync->set.answer_bytes;
    }
    if (!peer_lacks_entry(x, e))
        return true;
    if (!x->repair && e->space == REGION_KEY && keys_is_history_retained(e->key))
        send_older_versions(x, e);
    region_entry_encode(e, &x->body);
    return x->body.len < x->sync->set.answer_bytes;
}

bool anti_entropy_continue_reply(struct anti_entropy_server *server, int64_t now_ms,
                                 struct buf *answer)
{
    if (server->pin &&
        (!region_snapshot_is_valid(server->pin) || now_ms - server->opened_ms > REGION_PIN_MS ||
         now_ms - server->requested_ms > IDLE_MS))
        refuse(server);
    if (server->pin)
        server->pin->visits_hidden = server->kind == MESSAGE_ENTRIES && !server->repair;
    if (server->kind == MESSAGE_DIGESTS) {
        if (region_snapshot_visit_next_entries(server->pin, visit_digest, server))
            return true;
        for (size_t i = 0; i < (size_t)1 << server->bits; i++)
            buf_u8(&server->body, server->digests[i] != 0);
        region_snapshot_restart_scan(server->pin);
    } else if (server->kind == MESSAGE_ENTRIES) {
        bool more = region_snapshot_visit_next_entries(server->pin, visit_entry, server);
        if (more && server->body.len < server->sync->set.answer_bytes)
            return true;
        buf_u8(&server->body, more);
        if (server->outdated)
            refuse(server);
    }
    if (server->kind) {
        sync_write_message_header(answer, server->kind, server->id, server->serial);
        buf_span(answer, buf_all(&server->body));
        buf_shrink(&server->body, 0);
    }
    server->kind = 0;
    return false;
}
