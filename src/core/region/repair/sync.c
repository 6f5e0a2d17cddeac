/* The leader's replication loop. It makes decisions only while none of its commands is in flight,
 * so each decision sees the effects of all earlier ones. */
#include "core/region/repair/sync_int.h"

struct region_sync *region_sync_open(struct alloc *alloc, struct region_state *const *state,
                                     const struct region_io *io, const struct region_settings *set)
{
    struct region_sync *y = mem_zero(alloc, sizeof(*y));
    y->alloc = alloc;
    y->state = state;
    y->io = *io;
    y->set = *set;
    y->random.state = set->seed;
    if (!set->answer_bytes)
        y->set.answer_bytes = REGION_ANSWER_BYTES;
    buf_open(&y->bytes, alloc);
    buf_open(&y->exchange.question, alloc);
    buf_open(&y->exchange.answer, alloc);
    return y;
}

void region_sync_on_leadership_change(struct region_sync *sync, bool leads)
{
    if (sync->leads == leads)
        return;
    sync->leads = leads;
    sync->exchange.peer = NULL;
    sync->exchange.waits = false;
    anti_entropy_close(sync);
    region_stop_rereplicating_entries(sync);
    region_cancel_rule_cleanup(sync);
    sync->bisection.version = 0;
    sync->restamp = (struct restamp){ 0 };
    sync->pending = 0;
    sync->status.no_source = false;
    for (size_t i = 0; i < sync->peers.n; i++)
        for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
            sync->peers.items[i]->groups[group].differs = false;
}

void region_sync_close(struct region_sync *sync)
{
    if (!sync)
        return;
    region_sync_on_leadership_change(sync, false);
    sync_peers_close(sync);
    version_vector_close(&sync->enforced, sync->alloc);
    version_vector_close(&sync->frozen, sync->alloc);
    buf_close(&sync->bytes);
    buf_close(&sync->exchange.question);
    buf_close(&sync->exchange.answer);
    mem_free(sync->alloc, sync, sizeof(*sync));
}

/* ---- commands ---- */

bool region_sync_propose_raft_command(struct region_sync *sync, struct region_command c)
{
    sync->pending++;
    return sync->io.propose(sync->io.context, &c);
}

void region_sync_on_proposal_finished(struct region_sync *sync)
{
    sync->pending -= sync->pending > 0;
}

struct buf *sync_get_scratch_buffer(struct region_sync *sync)
{
    buf_reset(&sync->bytes);
    return &sync->bytes;
}

void sync_propose_region_table_change(struct region_sync *sync, struct region_change c)
{
    if (sync->now_ms < sync->duty_ms)
        return;
    sync->duty_ms = sync->now_ms + SYNC_RETRY_MS;
    region_change_encode(&c, sync_get_scratch_buffer(sync));
    region_sync_propose_raft_command(
        sync, (struct region_command){ .kind = REGION_DO_CHANGE, .bytes = buf_all(&sync->bytes) });
}

/* ---- requests to other regions ---- */

void sync_write_message_header(struct buf *out, uint8_t kind, uint64_t id, uint64_t serial)
{
    buf_u8(out, kind);
    buf_u64(out, id);
    buf_varint(out, serial);
}

void sync_abandon_request_and_set_peer(struct region_sync *sync, struct sync_peer *peer_or_null)
{
    struct exchange *x = &sync->exchange;
    x->peer = peer_or_null;
    x->id = prng_next(&sync->random) | 1;
    x->serial = 0;
    x->waits = false;
    x->request_kind = x->answered = 0;
    x->in = (struct decoder){ 0 };
    buf_shrink(&x->question, 0);
    buf_shrink(&x->answer, 0);
}

struct buf *sync_begin_request_to_peer(struct region_sync *sync, enum message_kind kind)
{
    struct exchange *x = &sync->exchange;
    x->request_kind = (uint8_t)kind;
    buf_reset(&x->question);
    sync_write_message_header(&x->question, x->request_kind, x->id, ++x->serial);
    return &x->question;
}

void sync_send_request_to_peer(struct region_sync *sync)
{
    struct exchange *x = &sync->exchange;
    x->waits = true;
    x->answered = 0;
    x->requested_ms = sync->now_ms;
    sync->io.send_request(sync->io.context, name_of(&x->peer->name), buf_all(&x->question));
}

void region_sync_on_anti_entropy_reply(struct region_sync *sync, struct span from,
                                       struct span answer)
{
    struct exchange *x = &sync->exchange;
    struct decoder in = { .rest = answer };
    uint8_t kind = decoder_read_bounded_u8(&in, MESSAGE_KINDS - 1);
    if (!x->waits || x->peer != sync_peer_find(sync, from) || decoder_read_u64(&in) != x->id ||
        decoder_read_varint(&in) != x->serial || !kind)
        return;
    buf_reset(&x->answer);
    buf_span(&x->answer, in.rest);
    x->in = (struct decoder){ .rest = buf_all(&x->answer) };
    x->answered = kind;
    x->waits = false;
}

void region_sync_on_disconnect(struct region_sync *sync, struct span region)
{
    struct exchange *x = &sync->exchange;
    if (x->waits && x->peer == sync_peer_find(sync, region)) {
        x->waits = false;
        x->answered = MESSAGE_REFUSED;
    }
}

/* ---- maintaining the table ---- */

/* True if another region of the replication group has authentication enabled, according to its
 * heartbeats. Until a region's first heartbeat arrives, the answer comes from auth_groups, which an
 * earlier leader stored in the replicated state. */
static bool peer_has_auth(const struct region_sync *y, uint32_t group)
{
    const struct region_state *s = *y->state;
    const struct region_table *t = state_table(s);
    bool remembered = s->table->auth_groups >> (group - 1) & 1;
    for (size_t i = 0; i < t->n_regions; i++) {
        struct span name = t->regions[i].name;
        const struct sync_peer *p = sync_peer_find(y, name);
        if (!span_equal(name, regions_local_name(s->table)) &&
            region_is_in_replication_group(t, name, group) &&
            (p && p->origin ? p->auth : remembered))
            return true;
    }
    return false;
}

bool region_auth_is_disabled_only_locally(const struct region_sync *sync, uint32_t group)
{
    return !auth_enabled((*sync->state)->auth) && peer_has_auth(sync, group);
}

static void remember_peer_auth(struct region_sync *y, const struct region_state *s)
{
    const struct region_table *t = state_table(s);
    uint32_t groups = 0;
    for (size_t i = 0; i < t->n_groups; i++)
        groups |= (uint32_t)peer_has_auth(y, t->groups[i].id) << (t->groups[i].id - 1);
    if (t->upgraded && groups != s->table->auth_groups)
        region_sync_propose_raft_command(
            y, (struct region_command){ .kind = REGION_DO_AUTH_GROUPS, .number = groups });
}

static void expel_silent(struct region_sync *y, const struct region_state *s)
{
    const struct region_table *t = state_table(s), *next = regions_proposed_table(s->table);
    struct span names[REGIONS_MAX];
    size_t n = 0;
    uint32_t silent = 0;
    bool news = false, first = true;
    if (!y->set.tombstones_max || region_count_tombstones(s) < y->set.tombstones_max)
        return;
    for (size_t i = 0; i < t->n_regions; i++) {
        const struct sync_peer *p = sync_peer_find(y, t->regions[i].name);
        if (!p || y->now_ms - p->last_seen_ms < y->set.expel_after_ms)
            continue;
        names[n++] = t->regions[i].name;
        silent |= UINT32_C(1) << i;
        news = news || !next || region_find_index_by_name(next, t->regions[i].name) >= 0;
        first = first && i > 0;
    }
    if (region_find_prefix_losing_last_replica(t, silent, 0) ||
        region_auth_is_disabled_only_locally(y, AUTH_GROUP))
        return;
    if (news && 2 * (t->n_regions - n) + first > t->n_regions)
        sync_propose_region_table_change(y, (struct region_change){ .kind = REGION_CHANGE_EXPEL,
                                                                    .name = names[0],
                                                                    .names = names + 1,
                                                                    .n_names = n - 1 });
}

static bool final_records_are_lost(const struct region_sync *y, const struct region_state *s,
                                   const struct region_retired_writer *e)
{
    if (!region_self_is_in_replication_group(s, e->group) ||
        version_vector_get(region_applied_version_vector(s, e->group), e->origin) >= e->last)
        return false;
    for (size_t i = 0; i < y->peers.n; i++) {
        const struct sync_peer *p = y->peers.items[i];
        if (region_is_in_replication_group(state_table(s), name_of(&p->name), e->group) &&
            (!sync_peer_has_same_region_table(y, p, e->group) ||
             version_vector_get(&p->groups[e->group].heads.applied, e->origin) >= e->last))
            return false;
    }
    return true;
}

static void each_second(struct region_sync *y, const struct region_state *s)
{
    const struct region_table *t = state_table(s);
    y->stable_ms = y->now_ms + SYNC_RETRY_MS;
    remember_peer_auth(y, s);
    expel_silent(y, s);
    struct span returning = region_rejoining_name(s->table);
    y->returning_s = returning.len ? y->returning_s + 1 : 0;
    if (y->returning_s > SYNC_RETURN_S)
        sync_propose_region_table_change(
            y, (struct region_change){ .kind = REGION_CHANGE_EXPEL, .name = returning });
    if (regions_proposed_table(s->table) || s->table->renewing)
        return;
    for (size_t i = 0; i < t->n_ended; i++)
        if (final_records_are_lost(y, s, &t->ended[i]))
            sync_propose_region_table_change(
                y, (struct region_change){ .kind = REGION_CHANGE_RECOUNT });
    for (size_t i = 0; i < t->n_groups; i++)
        region_sync_propose_stable(y, t->groups[i].id);
    region_activate_rule_if_ready(y);
}

static void step_while_removed(struct region_sync *y, const struct region_state *s)
{
    region_cancel_rule_cleanup(y);
    anti_entropy_close(y);
    region_stop_rereplicating_entries(y);
    if (regions_local_region_removal_reason(s->table) == REGION_END_LEFT &&
        region_has_replicated_data(s))
        region_sync_propose_raft_command(y, (struct region_command){ .kind = REGION_DO_PURGE });
    if (regions_local_region_removal_reason(s->table) == REGION_END_EXPELLED &&
        !regions_proposed_table(s->table))
        sync_propose_region_table_change(y, (struct region_change){ .kind = REGION_CHANGE_REJOIN });
}

bool region_sync_run_leader_tasks(struct region_sync *sync, int64_t now_ms, int64_t wall_ms)
{
    const struct region_state *s = *sync->state;
    const struct exchange *x = &sync->exchange;
    sync->now_ms = now_ms;
    sync->wall_ms = wall_ms;
    if (!sync->leads || sync->pending || !s || !regions_current_table(s->table))
        return false;
    sync_add_peers_from_table(sync);
    int64_t patience_ms = x->request_kind <= MESSAGE_OPEN ? SYNC_OPEN_MS : SYNC_ANSWER_MS;
    if (x->waits &&
        (now_ms - x->requested_ms > patience_ms || now_ms - x->peer->last_seen_ms > SYNC_SILENT_MS))
        region_sync_on_disconnect(sync, name_of(&x->peer->name));
    if (regions_local_region_removal_reason(s->table)) {
        step_while_removed(sync, s);
        return false;
    }
    if (region_detect_diverged_history(sync))
        return false;
    bool more = s->table->renewing ? region_continue_switch_to_new_writer_id(sync)
                                   : region_continue_rereplicating_entries(sync);
    if (!s->table->renewing && !sync->pending)
        anti_entropy_start_if_needed(sync);
    if (sync->comparison && !sync->pending)
        more = anti_entropy_continue_compare(sync) || more;
    if (!sync->pending)
        more = region_prefix_rule_change_cleanup_step(sync) || more;
    if (now_ms >= sync->stable_ms)
        each_second(sync, s);
    return more;
}

struct region_sync_status region_sync_status(const struct region_sync *sync)
{
    struct region_sync_status out = sync->status;
    if (sync->comparison && sync->exchange.peer)
        out.source = name_of(&sync->exchange.peer->name);
    for (size_t i = 0; i < sync->peers.n; i++)
        for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
            out.repairing = out.repairing ||
                            (sync->peers.items[i]->groups[group].repair &&
                             sync_peer_has_same_region_table(sync, sync->peers.items[i], group));
    return out;
}
