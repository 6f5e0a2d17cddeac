/* Tracks when each committed registry write was accepted from its client. These times decide
 * conflicts with provisional writes: the write that was accepted later wins.
 *
 * Only the member that accepted a write knows the exact time. The other members estimate it as the
 * time at which they apply the write, minus its commit delay (late_ms). The estimate can be too
 * late, because a proposal may commit long after it was made.
 *
 * A write that changes nothing creates no new version of its key. The accepting member then records
 * the write's time for the existing version.
 *
 * The order is not exact. It depends on wall clocks if no reachable member remembers an age, or if
 * two writes are closer together than the round trip between the members. A copied write is assumed
 * to have travelled for half of the round trip. The times of writes that change nothing are kept
 * only in memory, so an older provisional write can win after a restart. */
#include "base/take.h"
#include "core/catalog/provisional_int.h"

/* Times are stored in a map as pointer values. This offset is added so that none is NULL. */
#define BIAS (INT64_C(1) << 56)

static uint64_t version_id(struct span key, int64_t revision)
{
    return catalog_stable_hash(key, (uint64_t)revision * UINT64_C(0x9e3779b97f4a7c15));
}

static struct provisional_write_time get_arrival(const struct provisional *p, uint64_t id)
{
    uintptr_t packed = (uintptr_t)map_get(&p->arrivals, id);
    return (struct provisional_write_time){ packed ? (int64_t)(packed >> 1) - BIAS
                                                   : PROVISIONAL_NEVER,
                                            packed & 1 };
}

static void note_arrival(struct provisional *p, uint64_t id, struct provisional_write_time a)
{
    struct provisional_write_time old = get_arrival(p, id);
    bool better =
        old.at_ms == PROVISIONAL_NEVER || (a.exact && (!old.exact || a.at_ms > old.at_ms));
    if (better && a.at_ms != PROVISIONAL_NEVER)
        map_set(&p->arrivals, id, (void *)((uintptr_t)(a.at_ms + BIAS) << 1 | a.exact));
}

struct provisional_write_time provisional_get_acceptance_time(struct provisional *p,
                                                              struct span key, int64_t revision)
{
    enum { ESTIMATE_ERROR_MS = 500 };
    struct provisional_write_time a = get_arrival(p, version_id(key, revision));
    const struct kv_version *v = kv_get(p->now.kv, key, 0);
    if (a.exact || a.at_ms == PROVISIONAL_NEVER || !v || v->mod_revision != revision)
        return a;
    /* Editing a check rewrites the instance's record, but does not count as a new registration. So
     * skip such edits, and use the timestamp of the last registration. */
    if (span_starts(key, SPAN(CATALOG_SERVICES)))
        v = provisional_last_registration(p, v);
    /* The estimate `a` is based on when this member applied the write. A follower can apply it so
     * late that the client has already sent its next write, and the two would appear in the wrong
     * order. So prefer the timestamp stored in the write, if it is earlier. But if it is earlier by
     * more than ESTIMATE_ERROR_MS, a clock must be wrong, so keep the estimate. */
    int64_t stamped_ms =
        p->now.clock_ms - (p->now.wall_ms - catalog_get_write_accept_time_unix_ms(v));
    if (stamped_ms < a.at_ms && stamped_ms >= a.at_ms - ESTIMATE_ERROR_MS)
        a.at_ms = stamped_ms;
    return a;
}

/* ---- merged entries ---- */

/* Records when the provisional check update `e` was accepted, unless the instance no longer has the
 * check. A time recorded for a removed check would never be freed, and could be attributed to
 * another service that now uses the check's ID. */
static void record_update_time(struct provisional *p, const struct provisional_entry *e)
{
    struct provisional_write b = provisional_write_decode_from_entry(p, e);
    const struct catalog_instance *i =
        p->now.kv ? catalog_find_instance_by_key(p->catalog, &b.place) : NULL;
    size_t index;
    if (i && i == catalog_find_instance_by_check_id(p->catalog, i->agent, b.write.check_id, &index,
                                                    &p->scratch))
        provisional_record_ttl_time(p, &b.write, &b.place, e->accepted_ms, NULL);
}

void provisional_write_mark_committed(struct provisional *p, const struct provisional_entry *e)
{
    enum { KEPT = PROVISIONAL_ENTRIES_MAX };
    if (p->merged.n == 2 * KEPT) {
        for (size_t i = 0; i < KEPT; i++) {
            map_remove(&p->arrivals, p->merged.items[i]);
            p->merged.items[i] = p->merged.items[KEPT + i];
        }
        p->merged.n = KEPT;
    }
    VEC_PUSH(&p->merged, p->alloc, e->id);
    note_arrival(p, e->id, (struct provisional_write_time){ p->now.clock_ms, false });
    /* Remember when this check update was accepted, so that it wins against older provisional
     * updates. The store may not show that time, because an update that repeats the current status
     * writes nothing.
     *
     * The time is recorded only now, after the commit, because until then the merge could have
     * refused the update. It is recorded only by the member that accepted the update, because no
     * other member knows it exactly. */
    if (e->op == CATALOG_CHECK_UPDATE && e->accepted_here)
        record_update_time(p, e);
}

bool provisional_write_is_committed(const struct provisional *p, const struct provisional_entry *e)
{
    return get_arrival(p, e->id).at_ms != PROVISIONAL_NEVER;
}

/* ---- the times of client requests, including those that change nothing and so leave no write
 * ---- */

/* Kinds of client action whose times are recorded, to resolve conflicts with provisional writes. A
 * status report uses its enum catalog_status value as its kind, so these constants start after
 * CATALOG_CRITICAL. */
enum { CHECK_DEFINED = CATALOG_CRITICAL + 1, CHECKS_REPLACED, MAINTENANCE_REPLACED };

static uint64_t event_id(const struct catalog_key_parts *at, struct span id, int event)
{
    uint64_t host = catalog_stable_hash(at->agent, version_id(at->ns, -1 - event) + at->ns.len);
    return catalog_stable_hash(id, host + at->agent.len);
}

bool provisional_health_status_is_superseded(const struct provisional *p,
                                             const struct provisional_entry *e,
                                             const struct provisional_write *b)
{
    int64_t newest_ms = e->accepted_ms;
    bool differs = false;
    for (int status = 0; status <= CATALOG_CRITICAL; status++) {
        int64_t at_ms = get_arrival(p, event_id(&b->place, b->write.check_id, status)).at_ms;
        if (at_ms > newest_ms) {
            newest_ms = at_ms;
            differs = status != (int)b->write.status;
        }
    }
    return differs;
}

void provisional_record_check_time(struct provisional *p, const struct catalog_write *w,
                                   const struct catalog_key_parts *key_parts, int64_t accepted_ms)
{
    struct provisional_write_time a = { accepted_ms, true };
    if (w->op == CATALOG_CHECK_ADD)
        note_arrival(p, event_id(key_parts, w->check->id, CHECK_DEFINED), a);
    /* A registration through Consul's catalog API (CATALOG_PUT) counts as a status report for each
     * of its checks, even if the status is unchanged. */
    for (size_t k = 0; w->op == CATALOG_PUT && k < w->n_checks; k++)
        note_arrival(p, event_id(key_parts, w->check[k].id, (int)w->check[k].status), a);
    if (w->op != CATALOG_REGISTER || w->anew)
        return;
    for (size_t k = 0; w->record && k < w->record->n_checks; k++)
        note_arrival(p, event_id(key_parts, w->record->checks[k].id, CHECK_DEFINED), a);
    if (w->replace)
        note_arrival(p, event_id(key_parts, key_parts->id, CHECKS_REPLACED), a);
    if (w->replace && w->on)
        note_arrival(p, event_id(key_parts, key_parts->id, MAINTENANCE_REPLACED), a);
}

/* Lists the client actions that cancel the provisional write `b` if they happen after it. For
 * example, if `b` removes a check, defining that check again cancels `b`. Stores the actions' IDs
 * in `out` and returns their number.
 *
 * If `b` adds a check, a later definition of that check normally cancels `b` too. The exception is
 * when the merge commits a provisional registration before `b` (`registered`). That registration
 * may remove the check, so `b` is still needed to add it back. */
static size_t list_overrides(const struct provisional_write *b, bool registered, uint64_t out[2])
{
    const struct catalog_write *w = &b->write;
    size_t n = 0;
    if (w->op == CATALOG_MAINTAIN)
        out[n++] = event_id(&b->place, w->id, MAINTENANCE_REPLACED);
    else if (w->op == CATALOG_CHECK_ADD || w->op == CATALOG_CHECK_REMOVE)
        out[n++] = event_id(&b->place, w->id, CHECKS_REPLACED);
    if (w->op == CATALOG_CHECK_REMOVE)
        out[n++] = event_id(&b->place, w->check_id, CHECK_DEFINED);
    else if (w->op == CATALOG_CHECK_ADD && !registered)
        out[n++] = event_id(&b->place, w->check->id, CHECK_DEFINED);
    return n;
}

bool provisional_check_is_superseded(const struct provisional *p, const struct provisional_entry *e,
                                     const struct provisional_write *b, bool registered)
{
    uint64_t ids[2];
    for (size_t i = list_overrides(b, registered, ids); i-- > 0;)
        if (get_arrival(p, ids[i]).at_ms > e->accepted_ms)
            return true;
    return false;
}

bool provisional_predates_check(const struct provisional *p, const struct provisional_entry *e,
                                const struct catalog_key_parts *at, struct span check)
{
    return get_arrival(p, event_id(at, check, CHECK_DEFINED)).at_ms > e->accepted_ms;
}

static void forget_events(struct provisional *p, const struct kv_version *replaced,
                          const struct catalog_key_parts *at)
{
    const struct catalog_agent *a = catalog_find_agent_in_escaped_ns(p->catalog, at->ns, at->agent);
    struct catalog_record r;
    size_t index;
    if (!a || !catalog_find_instance(a, at->id)) {
        map_remove(&p->arrivals, event_id(at, at->id, CHECKS_REPLACED));
        map_remove(&p->arrivals, event_id(at, at->id, MAINTENANCE_REPLACED));
    }
    if (!replaced || !catalog_decode_record(kv_value(replaced), &p->scratch, &r))
        return;
    for (size_t k = 0; k < r.n_checks; k++) {
        if (a &&
            catalog_find_instance_by_check_id(p->catalog, a, r.checks[k].id, &index, &p->scratch))
            continue;
        for (int event = 0; event <= CHECK_DEFINED; event++)
            map_remove(&p->arrivals, event_id(at, r.checks[k].id, event));
    }
}

/* ---- exchanging ages between members ---- */

static void write_age(const struct provisional *p, uint64_t id, struct buf *out)
{
    struct provisional_write_time a = get_arrival(p, id);
    if (a.at_ms == PROVISIONAL_NEVER)
        return;
    buf_u64(out, id);
    buf_whole(out, p->now.clock_ms - a.at_ms);
    buf_u8(out, a.exact);
}

void provisional_record_commit_time(struct provisional *p, enum catalog_op op,
                                    const struct catalog_key_parts *key_parts, int64_t accepted_ms,
                                    struct buf *write_ages_out)
{
    if (!provisional_is_last_writer_wins(op))
        return;
    struct span key = provisional_build_op_key(op, key_parts, &p->scratch);
    uint64_t id = version_id(key, provisional_committed_revision(p, key));
    note_arrival(p, id, (struct provisional_write_time){ accepted_ms, true });
    if (write_ages_out)
        write_age(p, id, write_ages_out);
}

void provisional_record_ttl_time(struct provisional *p, const struct catalog_write *w,
                                 const struct catalog_key_parts *key_parts, int64_t accepted_ms,
                                 struct buf *write_ages_out)
{
    uint64_t id = event_id(key_parts, w->check_id, (int)w->status);
    note_arrival(p, id, (struct provisional_write_time){ accepted_ms, true });
    if (write_ages_out)
        write_age(p, id, write_ages_out);
}

static void request_age(struct provisional *p, enum catalog_op op,
                        const struct catalog_key_parts *at, struct buf *out)
{
    struct span key = provisional_build_op_key(op, at, &p->scratch);
    buf_u64(out, version_id(key, provisional_committed_revision(p, key)));
}

/* Finds the committed checks that the registration `b` omits, and so would remove. For each,
 * appends a question to the request for the other members: when did a client last define this
 * check? */
static void request_ages_of_omitted_checks(struct provisional *p, const struct provisional_write *b,
                                           struct buf *out)
{
    struct span key = provisional_build_op_key(CATALOG_REGISTER, &b->place, &p->scratch);
    const struct kv_version *v = kv_get(p->now.kv, key, 0);
    struct catalog_record r;
    if (!v || !catalog_decode_record(kv_value(v), &p->scratch, &r))
        return;
    for (size_t k = 0; k < r.n_checks; k++)
        if (!catalog_record_find_check(b->write.record, r.checks[k].id))
            buf_u64(out, event_id(&b->place, r.checks[k].id, CHECK_DEFINED));
}

void provisional_begin_merge_batch(struct provisional *p, struct buf *peer_request)
{
    const size_t batch_bytes = PROVISIONAL_ROUND_MAX * sizeof(uint64_t) * 3;
    struct tree_path path;
    buf_reset(&p->round);
    p->round_at = 0;
    tree_path_open(&p->groups, &path);
    for (struct provisional_instance_writes *g;
         (g = (struct provisional_instance_writes *)tree_path_next(&path));) {
        if (!provisional_are_ready_to_merge(p, g))
            continue;
        buf_sized(&p->round, span_of(g->name, g->size));
        g->changed = false;
        for (size_t i = 0; i < g->entries.n; i++) {
            struct provisional_write b =
                provisional_write_decode_from_entry(p, g->entries.items[i]);
            buf_u64(peer_request, g->entries.items[i]->id);
            request_age(p, CATALOG_REGISTER, &b.place, peer_request);
            request_age(p, CATALOG_MAINTAIN, &b.place, peer_request);
            for (int s = 0; b.write.op == CATALOG_CHECK_UPDATE && s <= CATALOG_CRITICAL; s++)
                buf_u64(peer_request, event_id(&b.place, b.write.check_id, s));
            if (b.write.op == CATALOG_REGISTER && b.write.replace &&
                peer_request->len < 2 * batch_bytes)
                request_ages_of_omitted_checks(p, &b, peer_request);
            uint64_t ids[2];
            for (size_t k = list_overrides(&b, false, ids); k-- > 0;)
                buf_u64(peer_request, ids[k]);
            struct span gone = catalog_find_newest_tombstone_key(p->catalog, &b.place);
            if (i == 0 && gone.len)
                buf_u64(peer_request, version_id(gone, provisional_committed_revision(p, gone)));
        }
        arena_reset(&p->scratch);
        if (peer_request->len >= batch_bytes)
            return;
    }
}

void provisional_encode_age_reply(const struct provisional *p, struct span question,
                                  struct buf *out)
{
    for (uint64_t id; span_u64(&question, &id);)
        write_age(p, id, out);
}

void provisional_record_peer_ages(struct provisional *p, struct span answer,
                                  int64_t response_age_ms)
{
    struct decoder t = { .rest = answer };
    while (t.rest.len) {
        uint64_t id = decoder_read_u64(&t), age = decoder_read_varint(&t);
        bool exact = decoder_read_bounded_u8(&t, 1);
        if (t.bad || age > CATALOG_AGE_MS_MAX)
            return;
        int64_t at_ms = p->now.clock_ms - response_age_ms - (int64_t)age;
        note_arrival(p, id, (struct provisional_write_time){ at_ms, exact });
    }
}

/* ---- committed changes ---- */

/* True if `v` stores this record, apart from the health checks. */
static bool stores_record(struct provisional *p, const struct kv_version *v,
                          const struct catalog_record *record)
{
    struct catalog_record both[2] = { *record };
    struct buf text[2];
    if (!catalog_decode_record(kv_value(v), &p->scratch, &both[1]))
        return false;
    for (int i = 0; i < 2; i++) {
        buf_open(&text[i], p->alloc);
        both[i].n_checks = 0;
        catalog_encode_record(&both[i], &text[i]);
    }
    bool same = span_equal(buf_all(&text[0]), buf_all(&text[1]));
    buf_close(&text[0]);
    buf_close(&text[1]);
    return same;
}

bool instance_only_checks_differ(struct provisional *p, const struct kv_version *before,
                                 const struct kv_version *v)
{
    struct catalog_record r;
    return before && !span_starts(kv_value(v), SPAN(CATALOG_LATE)) &&
           catalog_decode_record(kv_value(before), &p->scratch, &r) && stores_record(p, v, &r);
}

static bool has_effect_of_write(struct provisional *p, const struct kv_version *v,
                                const struct provisional_entry *e)
{
    struct provisional_write b = provisional_write_decode_from_entry(p, e);
    if (e->op == CATALOG_REGISTER)
        return stores_record(p, v, b.write.record);
    if (e->op == CATALOG_DEREGISTER)
        return catalog_is_tombstone(kv_value(v));
    struct span reason;
    return catalog_decode_maintenance(kv_value(v), &p->scratch, &reason) == b.write.on;
}

/* If a write's Raft proposal times out, the write is accepted provisionally. The proposal may still
 * commit later, and the provisional write is then a duplicate. This function removes that duplicate
 * if the committed key version `v` comes from such a proposal. Later provisional writes to the key
 * are marked as having seen `v`, so that they do not conflict with it.
 *
 * We recognize the duplicate because its proposal has the same timestamp as `v`. Another member's
 * write can have that timestamp too, so the content is also compared. If the content differs, the
 * provisional write is kept and ordered after `v`. */
static void match_own_proposal(struct provisional *p, struct provisional_instance_writes *g,
                               const struct kv_version *v, struct provisional_write_time *a)
{
    size_t done = SIZE_MAX;
    for (size_t i = 0; i < g->entries.n; i++) {
        struct provisional_entry *e = g->entries.items[i];
        struct provisional_write b = provisional_write_decode_from_entry(p, e);
        if (!provisional_is_last_writer_wins(e->op) ||
            !span_equal(provisional_build_op_key(e->op, &b.place, &p->scratch), kv_key(v)))
            continue;
        if (done != SIZE_MAX)
            e->seen = v->mod_revision;
        else if (e->stamp && e->stamp == kv_updated_ms(v))
            done = i;
    }
    if (done == SIZE_MAX)
        return;
    struct provisional_entry *own = g->entries.items[done];
    *a = (struct provisional_write_time){ own->accepted_ms, true };
    if (!has_effect_of_write(p, v, own)) {
        own->seen = v->mod_revision;
        return;
    }
    provisional_remove_write(p, g, done);
    p->stats.merges++;
}

/* Prevents a false conflict in this sequence of events:
 * - A registry write's Raft proposal takes too long, so the write is accepted provisionally.
 * - Newer check updates for the instance are accepted provisionally too.
 * - The proposal commits after all, as version `v`, and changes the instance's health key.
 * The commit now looks newer than the check updates. To keep them, mark them as based on `v`. */
static void rebase_check_updates(struct provisional *p, struct provisional_instance_writes *g,
                                 const struct kv_version *v, const struct catalog_key_parts *at)
{
    struct span health = provisional_build_op_key(CATALOG_CHECK_UPDATE, at, &p->scratch);
    bool own = false;
    if (v->tombstone || provisional_committed_revision(p, health) != v->mod_revision)
        return;
    for (size_t i = 0; i < g->entries.n; i++) {
        struct provisional_entry *e = g->entries.items[i];
        own = own || (e->stamp && e->stamp == kv_updated_ms(v));
        if (own && e->op == CATALOG_CHECK_UPDATE)
            e->seen = v->mod_revision;
    }
}

static void on_new_version(struct provisional *p, struct provisional_instance_writes *g,
                           const struct kv_change *c, bool is_record, bool fresh, struct buf *ages)
{
    struct span key = kv_key(c->now), rest;
    uint64_t old = version_id(key, c->replaced ? c->replaced->mod_revision : 0);
    int64_t late_ms = catalog_parse_commit_delay_ms(kv_value(c->now), &rest);
    struct provisional_write_time a = { fresh ? p->now.clock_ms - late_ms : PROVISIONAL_NEVER,
                                        false };
    bool edits_checks = is_record && instance_only_checks_differ(p, c->replaced, c->now);
    if (edits_checks)
        a = get_arrival(p, old);
    map_remove(&p->arrivals, old);
    if (c->now->tombstone)
        return;
    if (g && late_ms && !edits_checks && g->merge_stamp == kv_updated_ms(c->now))
        a = (struct provisional_write_time){ g->merged_ms - late_ms, true };
    else if (g)
        match_own_proposal(p, g, c->now, &a);
    note_arrival(p, version_id(key, c->now->mod_revision), a);
    if (g && a.exact)
        write_age(p, version_id(key, c->now->mod_revision), ages);
}

void provisional_on_commit(struct provisional *p, const struct kv_change *changes, size_t n,
                           bool fresh, struct buf *write_ages_out)
{
    for (size_t i = 0; i < n; i++) {
        struct catalog_key_parts at;
        enum catalog_key_kind kind = catalog_classify_key(kv_key(changes[i].now), &at);
        if (kind == CATALOG_KEY_KINDS)
            continue;
        struct provisional_instance_writes *g = provisional_find_for_instance(p, &at);
        if (g && p->now.kv)
            rebase_check_updates(p, g, changes[i].now, &at);
        if (kind != CATALOG_KEY_HEALTH)
            on_new_version(p, g, &changes[i], kind == CATALOG_KEY_RECORD, fresh, write_ages_out);
        if (kind == CATALOG_KEY_RECORD && p->now.kv)
            forget_events(p, changes[i].replaced, &at);
        if (kind == CATALOG_KEY_RECORD && changes[i].now->tombstone)
            map_remove(&p->arrivals,
                       version_id(provisional_build_op_key(CATALOG_MAINTAIN, &at, &p->scratch), 0));
        if (g) {
            g->changed = true;
            provisional_apply_to_instance(p, g);
        }
        arena_reset(&p->scratch);
    }
}
