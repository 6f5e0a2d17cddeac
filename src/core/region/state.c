/* The replication state of a region: opening and closing, per-stream state, remembered request ids,
 * and accessors. */
#include "core/region/outage.h"
#include "base/hash.h"
#include "base/format.h"
#include "core/region/quorum.h"
#include "core/region/state_int.h"

struct region_state *region_state_open(struct alloc *alloc, struct kv *kv, struct auth *auth,
                                       struct regions **table)
{
    struct region_state *s = mem_zero(alloc, sizeof(*s));
    s->alloc = alloc;
    s->kv = kv;
    s->auth = auth;
    *table = s->table = regions_open(alloc);
    for (size_t i = 0; i <= REGION_GROUPS_MAX; i++)
        buf_open(&s->groups[i].heads, alloc);
    non_kv_items_init(s);
    receipts_open(&s->receipts, alloc);
    arena_open(&s->out, alloc);
    buf_open(&s->scratch, alloc);
    return s;
}

void region_state_close(struct region_state *s)
{
    if (!s)
        return;
    for (size_t i = 0; i < s->pins.n; i++) {
        s->pins.items[i]->state = NULL;
        kv_unpin_revision(s->kv);
    }
    non_kv_items_free(s);
    for (size_t i = 0; i < s->rows.n; i++) {
        version_vector_close(&s->rows.items[i].seen, s->alloc);
        region_drop_chain_hashes_up_to_record(s, &s->rows.items[i], UINT64_MAX);
    }
    for (struct group *g = s->groups; g <= s->groups + REGION_GROUPS_MAX; g++) {
        version_vector_close(&g->applied, s->alloc);
        version_vector_close(&g->stable, s->alloc);
        version_vector_close(&g->theirs, s->alloc);
        VEC_CLOSE(&g->rows, s->alloc);
        buf_close(&g->heads);
    }
    receipts_close(&s->receipts);
    VEC_CLOSE(&s->rows, s->alloc);
    VEC_CLOSE(&s->pins, s->alloc);
    VEC_CLOSE(&s->written, s->alloc);
    VEC_CLOSE(&s->logged_out, s->alloc);
    arena_close(&s->out);
    buf_close(&s->scratch);
    regions_close(s->table);
    mem_free(s->alloc, s, sizeof(*s));
}

void region_free_last_command_result(struct region_state *s)
{
    enum { SCRATCH_KEEP = 64 << 10 };
    if (s->began || s->written.n || s->logged_out.n) {
        arena_reset(&s->out);
        buf_shrink(&s->scratch, SCRATCH_KEEP);
    }
    s->written.n = s->logged_out.n = 0;
    s->deleted_user = SPAN_NONE;
    s->plans = NULL;
    s->began = false;
    if (s->ended.n)
        non_kv_items_free_removed(s);
}

void region_set_features(struct region_state *s, struct region_features features)
{
    s->features = features;
    s->table->restore_rules = features.repeated_restores;
    s->table->keeps_superseded = features.keeps_superseded_home_moves;
}

void region_begin_store_txn_if_needed(struct region_state *s, int64_t time_ms, struct span author)
{
    if (!s->began)
        kv_begin(s->kv, time_ms > 0 ? time_ms : 0, author);
    s->began = true;
}

/* ---- each writer's replication state, and version vectors ---- */

struct writer_state *region_find_writer_replication_state(const struct region_state *s,
                                                          uint32_t group, uint64_t writer_id)
{
    if (!s || group > REGION_GROUPS_MAX)
        return NULL;
    const struct group *g = &s->groups[group];
    for (size_t i = 0; i < g->rows.n; i++)
        if (s->rows.items[g->rows.items[i]].origin == writer_id)
            return &s->rows.items[g->rows.items[i]];
    return NULL;
}

uint32_t region_ensure_writer(struct region_state *s, uint32_t group, uint64_t writer_id)
{
    const struct writer_state *row = region_find_writer_replication_state(s, group, writer_id);
    if (row)
        return (uint32_t)(row - s->rows.items);
    /* The array cannot be full. It gains a row for each writer id, and another whenever diverged
     * records are discarded. The region table limits the number of ids, and
     * region_handle_diverged_replication_log limits the discards. */
    CHECK(s->rows.n < ROWS_MAX);
    VEC_PUSH(&s->groups[group].rows, s->alloc, (uint32_t)s->rows.n);
    VEC_PUSH(&s->rows, s->alloc, ((struct writer_state){ .origin = writer_id, .group = group }));
    return (uint32_t)s->rows.n - 1;
}

static void drop_hashes(struct region_state *s, struct hash_run *run, uint64_t last)
{
    if (last < run->first)
        return;
    if (!run->hashes.n || last - run->first >= run->hashes.n - 1) {
        VEC_CLOSE(&run->hashes, s->alloc);
        return;
    }
    uint64_t n = last - run->first + 1;
    run->hashes.n -= n;
    run->first += n;
    memmove(run->hashes.items, run->hashes.items + n, run->hashes.n * sizeof(uint64_t));
}

/* Saves the chain hash for one of this region's replication records. The hashes are kept until all
 * regions have confirmed the records.
 *
 * If there are too many, the oldest and the newest are kept, and those in between are dropped. For
 * each peer, we need only the hash of the last record that it has. That record is among the oldest
 * if the peer has long been cut off, and otherwise among the newest. */
void region_save_chain_hash_at_record(struct region_state *s, struct writer_state *writer,
                                      uint64_t record_number)
{
    bool full = writer->newest.hashes.n || writer->oldest.hashes.n >= OWN_HASHES_MAX;
    struct hash_run *run = full ? &writer->newest : &writer->oldest;
    if (run->hashes.n == HASH_RUN_MAX)
        drop_hashes(s, run, run->first + (HASH_RUN_MAX - OWN_HASHES_MAX) - 1);
    if (!run->hashes.n)
        run->first = record_number;
    if (run->first + run->hashes.n == record_number)
        VEC_PUSH(&run->hashes, s->alloc, writer->chain);
}

uint64_t region_find_chain_hash_at_record(const struct writer_state *writer, uint64_t record_number)
{
    const struct hash_run *run = writer->newest.hashes.n && record_number >= writer->newest.first
                                     ? &writer->newest
                                     : &writer->oldest;
    bool kept = record_number >= run->first && record_number - run->first < run->hashes.n;
    return kept ? run->hashes.items[record_number - run->first] : 0;
}

void region_drop_chain_hashes_up_to_record(struct region_state *s, struct writer_state *writer,
                                           uint64_t last_record_number)
{
    drop_hashes(s, &writer->oldest, last_record_number);
    drop_hashes(s, &writer->newest, last_record_number);
    if (!writer->oldest.hashes.n) {
        writer->oldest = writer->newest;
        writer->newest = (struct hash_run){ 0 };
    }
}

bool region_self_is_in_replication_group(const struct region_state *s, uint32_t group)
{
    return s && region_is_in_replication_group(state_table(s), regions_local_name(s->table), group);
}

bool region_has_applied_version_vector(const struct region_state *s, uint32_t group,
                                       const struct version_vector *v)
{
    for (size_t i = 0; i < v->n; i++)
        if (version_vector_get(&s->groups[group].applied, v->items[i].origin) <
            region_dependency_sequence(s, group, v->items[i]))
            return false;
    return true;
}

bool region_is_replication_paused(const struct region_state *s, uint32_t group)
{
    return s->groups[group].comparison || s->table->renewing ||
           regions_local_region_is_joining_group(s->table, group);
}

bool region_may_apply_remote(const struct region_state *s, uint32_t group)
{
    if (s->features.clock_correction && s->table->renewing == REGION_END_RESTAMPED &&
        !s->table->reissuing)
        return !s->groups[group].comparison &&
               !regions_local_region_is_joining_group(s->table, group);
    return !region_is_replication_paused(s, group);
}

void region_advance_stable_version_vector(struct region_state *s, uint32_t group,
                                          const struct version_vector *v)
{
    struct group *g = &s->groups[group];
    for (size_t i = 0; i < v->n; i++) {
        struct region_record_id dot = v->items[i];
        if (dot.number <= version_vector_get(&g->stable, dot.origin))
            continue;
        version_vector_set(&g->stable, s->alloc, dot.origin, dot.number);
        struct writer_state *row = region_find_writer_replication_state(s, group, dot.origin);
        if (row)
            region_drop_chain_hashes_up_to_record(s, row, dot.number);
    }
    region_prune_superseded_home_moves(s->table, group, &g->stable);
    g->unswept = true;
}

bool region_has_partial_repair(const struct region_state *s, uint32_t group)
{
    const struct group *g = &s->groups[group];
    for (size_t i = 0; i < g->rows.n; i++) {
        const struct writer_state *row = &s->rows.items[g->rows.items[i]];
        if (row->ahead.number > version_vector_get(&g->applied, row->origin))
            return true;
    }
    return false;
}

void version_vector_copy(struct version_vector *to, struct alloc *alloc,
                         const struct version_vector *from)
{
    CHECK(to != from);
    to->n = 0;
    for (size_t i = 0; i < from->n; i++)
        version_vector_set(to, alloc, from->items[i].origin, from->items[i].number);
}

void version_vector_read_from_decoder(struct decoder *in, struct version_vector *out)
{
    in->bad = in->bad || !version_vector_decode(&in->rest, in->arena, out);
    if (in->bad)
        *out = (struct version_vector){ 0 };
}

/* ---- request ids ---- */

_Static_assert((int)REGION_REQUEST_BYTES == RECEIPT_ID_BYTES &&
                   (int)REGION_REQUESTS_MAX == RECEIPTS_MAX,
               "region.h states the limits of receipts");

static const struct receipt *find_request(const struct region_state *s, const uint8_t *id)
{
    return s ? receipts_find(&s->receipts, id) : NULL;
}

int64_t region_find_revision_by_request_id(const struct region_state *s, const uint8_t *request_id)
{
    const struct receipt *m = find_request(s, request_id);
    return m ? m->revision : 0;
}

/* True if the losing write in the conflict record `stored` may have come from the client request
 * `m`. Conflict records have no request id, so we check two other things:
 * - The losing write and the request have the same time.
 * - The conflict's key was written at the request's revision. This check tells apart requests made
 *   in the same millisecond, and is skipped if that revision was compacted. */
static bool may_be_conflict_of(const struct region_state *s, const struct receipt *m,
                               const struct kv_version *stored, struct arena *arena)
{
    struct region_conflict c;
    const struct kv_version *v;
    /* Ignore conflicts with the reason "concurrent". Their losing write was not discarded: it took
     * effect, and was then overwritten. */
    if (region_conflict_decode(kv_value(stored), arena, &c) != ERR_OK ||
        c.lost.time_ms != m->at_ms || span_is(c.why, "concurrent"))
        return false;
    return kv_create_revision(stored) == m->revision || c.space != REGION_KEY ||
           kv_compact_revision(s->kv) >= m->revision ||
           (kv_versions(s->kv, c.key, m->revision, &v, 1) && v->mod_revision == m->revision);
}

static bool has_conflict_at(const struct region_state *s, const struct receipt *m, int64_t revision,
                            struct arena *arena)
{
    /* Conflicts are sorted by the losing write's timestamp, which comes from the leader's clock.
     * The request's time comes from another clock, that of the member which proposed it. So start
     * the search SKEW_MS earlier, to allow for skew between the two. */
    enum { SKEW_MS = 60000, PAGE = 1000 };
    uint64_t first = m->at_ms > SKEW_MS ? region_hlc(m->at_ms - SKEW_MS) : 0;
    struct span time = arena_format_span(arena, "%lld", (long long)m->at_ms);
    struct kv_page page = { .next = arena_format_span(arena, "%.*s%016llx",
                                                      SPAN_ARG(keys_prefix(KEYS_CONFLICT)),
                                                      (unsigned long long)first) };
    while (!page.over && kv_page(s->kv, page.next, keys_prefix_end(KEYS_CONFLICT), revision, PAGE,
                                 arena, &page) == ERR_OK)
        for (size_t i = 0; i < page.n; i++) {
            /* Decoding every conflict would be slow, so first test whether the text of its JSON
             * header contains the request's timestamp. */
            struct span v = kv_value(page.items[i]);
            const uint8_t *end = v.len ? memchr(v.data, '\n', v.len) : NULL;
            if (end && memmem(v.data, (size_t)(end - v.data), time.data, time.len) &&
                may_be_conflict_of(s, m, page.items[i], arena))
                return true;
        }
    return false;
}

bool region_write_may_have_been_discarded(const struct region_state *s, const uint8_t *request_id,
                                          struct arena *arena)
{
    const struct receipt *m = find_request(s, request_id);
    /* A discarded write leaves a conflict record. Look for that record in the current store. The
     * record may have been deleted by now, so also look in the store as of the revision at which
     * the request was applied. */
    return m && (has_conflict_at(s, m, kv_revision(s->kv), arena) ||
                 has_conflict_at(s, m, m->revision, arena));
}

/* ---- accessors ---- */

static const struct version_vector empty;

const struct version_vector *region_applied_version_vector(const struct region_state *s,
                                                           uint32_t group)
{
    return s && group <= REGION_GROUPS_MAX ? &s->groups[group].applied : &empty;
}

struct version_vector region_client_visible_version_vector(const struct region_state *s,
                                                           uint32_t group, struct arena *arena)
{
    const struct version_vector *applied = region_applied_version_vector(s, group);
    if (applied == &empty || !region_has_partial_repair(s, group))
        return *applied;
    const struct group *g = &s->groups[group];
    struct version_vector v = { 0 };
    version_vector_copy(&v, s->alloc, applied);
    for (size_t i = 0; i < g->rows.n; i++) {
        const struct writer_state *row = &s->rows.items[g->rows.items[i]];
        if (row->ahead.number > version_vector_get(&v, row->origin))
            version_vector_set(&v, s->alloc, row->origin, row->ahead.number);
    }
    struct version_vector out = { .items = ARENA_ARRAY(arena, struct region_record_id, v.n),
                                  .n = v.n };
    memcpy(out.items, v.items, v.n * sizeof(*v.items));
    version_vector_close(&v, s->alloc);
    return out;
}

const struct version_vector *region_get_stable_version_vector(const struct region_state *s,
                                                              uint32_t group)
{
    return s && group <= REGION_GROUPS_MAX ? &s->groups[group].stable : &empty;
}

bool region_key_awaits_initial_sync(const struct region_state *s, struct span key)
{
    const struct region_prefix_rule *rule =
        s ? region_find_prefix_rule_for_key(s->table, key) : NULL;
    if (!rule || !region_self_is_in_replication_group(s, rule->group))
        return false;
    /* A region that is catching up does not necessarily lack the keys: after an outage or a restore
     * it has outdated copies. It lacks them only if it has never applied a record of this
     * replication group. */
    if (regions_local_region_is_joining_group(s->table, rule->group) &&
        !s->groups[rule->group].applied.n)
        return true;
    return rule->previous_group && !region_self_is_in_replication_group(s, rule->previous_group) &&
           !span_equal(rule->founder, regions_local_name(s->table)) &&
           !region_is_initial_sync_done(s->table, rule);
}

enum err region_check_configs_complete(const struct region_state *s)
{
    if (s && regions_local_region_removal_reason(s->table))
        return ERR_REGION_ABSENT;
    return region_key_awaits_initial_sync(s, REGION_OWN_RULE) ? ERR_REGION_JOINING : ERR_OK;
}

uint64_t region_applied_chain_hash(const struct region_state *s, uint32_t group, uint64_t writer_id)
{
    const struct writer_state *row = region_find_writer_replication_state(s, group, writer_id);
    return row ? row->chain : 0;
}

const struct version_vector *region_writer_last_known_version_vector(const struct region_state *s,
                                                                     uint32_t group,
                                                                     uint64_t writer_id)
{
    const struct writer_state *row = region_find_writer_replication_state(s, group, writer_id);
    return row ? &row->seen : &empty;
}

uint64_t region_last_hlc(const struct region_state *s)
{
    return s ? s->last_hlc : 0;
}

uint64_t region_cluster_id(const struct region_state *s)
{
    return s ? s->cluster : 0;
}

size_t region_count_tombstones(const struct region_state *s)
{
    return s ? s->tombstones - s->held : 0;
}

uint64_t region_count_replication_position_jumps(const struct region_state *s)
{
    return s ? s->jumps : 0;
}

struct region_stats region_get_stats(const struct region_state *s)
{
    return s ? s->counts : (struct region_stats){ 0 };
}

const struct region_applied_record *region_last_applied_records(const struct region_state *s,
                                                                size_t *n)
{
    *n = s ? s->written.n : 0;
    return s ? s->written.items : NULL;
}

struct span region_just_deleted_user(const struct region_state *s)
{
    return s ? s->deleted_user : SPAN_NONE;
}

const struct span *region_get_users_to_log_out(const struct region_state *s, size_t *n)
{
    *n = s ? s->logged_out.n : 0;
    return s ? s->logged_out.items : NULL;
}

bool region_is_catching_up(const struct region_state *s, uint32_t group)
{
    return s && group <= REGION_GROUPS_MAX &&
           (region_is_replication_paused(s, group) || region_has_partial_repair(s, group));
}

uint64_t region_dependency_sequence(const struct region_state *s, uint32_t group,
                                    struct region_record_id dep)
{
    const struct region_retired_writer *e =
        s ? region_find_retired_writer_id(state_table(s), group, dep.origin) : NULL;
    return e && e->last < dep.number ? e->last : dep.number;
}

uint64_t region_count_lost_records(const struct region_state *s, uint32_t group,
                                   const struct version_vector *v)
{
    uint64_t lost = 0;
    for (size_t i = 0; i < v->n; i++)
        lost += v->items[i].number - region_dependency_sequence(s, group, v->items[i]);
    return lost;
}

int64_t region_ms_to_wait_for_future_timestamp(const struct region_state *s, uint64_t hlc,
                                               int64_t wall_ms)
{
    int64_t due = region_hlc_ms(hlc) - REGION_AHEAD_MS;
    return due <= wall_ms || (s && due <= state_table(s)->accepted_ms) ? 0 : due - wall_ms;
}

bool region_is_joining(const struct region_state *s)
{
    const struct region_prefix_rule *rule =
        region_find_prefix_rule_for_key(s->table, REGION_OWN_RULE);
    return !rule || regions_local_region_is_joining_group(s->table, AUTH_GROUP) ||
           !region_is_initial_sync_done(s->table, rule);
}

struct span region_note_key(struct span region, const char *note, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_RESOLVED), region, SPAN("/"), span_text(note));
}

bool region_has_passwords_of_live_home(const struct region_state *s, struct arena *arena)
{
    struct region_key_placement place = region_get_key_placement(s->table, REGION_OWN_RULE);
    if (place.may != REGION_ELSEWHERE || region_is_catching_up(s, AUTH_GROUP))
        return false;
    const struct kv_version *v =
        kv_get(s->kv, region_note_key(place.home, REGION_NOTE_PASSWORDS, arena), 0);
    struct span writers = v ? kv_value(v) : SPAN_NONE;
    for (uint64_t id; span_u64(&writers, &id);)
        if (id == s->table->origin)
            return true;
    return false;
}
