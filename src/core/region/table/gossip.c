/* Encodes and applies the gossip messages that carry the region table.
 *
 * There is only one type of message. It holds the sender's current table and the pending proposal
 * for the next table, if any. Confirmations and withdrawals need no messages of their own:
 * - A region confirms another region's proposal by writing it to its own Raft log, and then
 *   including it in its messages.
 * - The proposer withdraws a proposal by omitting it from its messages. */
#include "core/region/table/table_int.h"
#include "base/check.h"
#include "base/prng.h"

enum { GOSSIP_FORMAT = 1, FORGOTTEN_VERSIONS = 1 << 20 };

struct gossip {
    uint64_t federation, origin, version;
    struct span from, to;
    struct region_table now, next;
    uint64_t proposer, serial;
    struct history_position *lasts;
    uint64_t proof;
    uint8_t auth;
    uint64_t refused, refused_serial;
    enum err why;
};

/* ---- encoding ---- */

static void write_table(struct buf *out, struct alloc *alloc, const struct region_table *t)
{
    struct buf bytes;
    buf_open(&bytes, alloc);
    if (t->epoch)
        region_table_encode(t, &bytes);
    buf_sized(out, buf_all(&bytes));
    buf_close(&bytes);
}

void regions_gossip_encode(const struct regions *r, struct span to, struct buf *out)
{
    const struct region_table *any = r->now.table.epoch ? &r->now.table : &r->next.table;
    buf_u8(out, GOSSIP_FORMAT);
    buf_u64(out, any->federation);
    buf_sized(out, name_of(r->self.len ? &r->self : &r->refused_as));
    buf_sized(out, to);
    buf_u64(out, r->origin);
    buf_varint(out, r->version);
    write_table(out, r->alloc, &r->now.table);
    write_table(out, r->alloc, &r->next.table);
    buf_u64(out, r->next.table.epoch ? r->proposer : 0);
    buf_varint(out, r->next.table.epoch ? r->serial : 0);
    for (size_t i = 0; i < r->next.table.n_ended; i++) {
        buf_varint(out, r->lasts.items[i].number);
        buf_u64(out, r->lasts.items[i].chain);
    }
    buf_u64(out, r->proof);
    buf_u8(out, r->auth);
    buf_u64(out, r->refused);
    buf_varint(out, r->refused_serial);
    buf_sized(out, span_text(r->refused ? err_code(r->refused_why) : ""));
}

/* ---- decoding ---- */

static enum err read_table(struct span *s, struct arena *arena, struct region_table *out)
{
    struct span bytes;
    *out = (struct region_table){ 0 };
    if (!span_sized(s, REGION_GOSSIP_MAX, &bytes))
        return ERR_CORRUPT;
    return bytes.len ? region_table_decode(bytes, arena, out) : ERR_OK;
}

enum err region_table_parse_error_code(struct span code)
{
    for (int i = 0; code.len && i < ERR_COUNT; i++)
        if (span_is(code, err_code((enum err)i)))
            return (enum err)i;
    return ERR_INTERNAL;
}

static bool read_head(struct span *s, struct gossip *w)
{
    return span_u64(s, &w->federation) && span_sized(s, REGION_NAME_MAX, &w->from) &&
           span_sized(s, REGION_NAME_MAX, &w->to) && region_name_is_valid(w->to) &&
           span_u64(s, &w->origin) && w->origin && span_varint(s, &w->version);
}

static bool read_tail(struct span *s, struct arena *arena, struct gossip *w)
{
    struct span why;
    bool good = span_u64(s, &w->proposer) && span_varint(s, &w->serial);
    w->lasts = ARENA_ARRAY(arena, struct history_position, w->next.n_ended);
    for (size_t i = 0; i < w->next.n_ended && good; i++)
        good = span_varint(s, &w->lasts[i].number) && span_u64(s, &w->lasts[i].chain);
    good = good && span_u64(s, &w->proof) && span_u8(s, &w->auth) && span_u64(s, &w->refused) &&
           span_varint(s, &w->refused_serial) && span_sized(s, 64, &why);
    if (good)
        w->why = region_table_parse_error_code(why);
    return good;
}

static enum err read_gossip(struct span s, struct arena *arena, struct gossip *w)
{
    uint8_t format;
    if (!span_u8(&s, &format) || !format)
        return ERR_CORRUPT;
    if (format > GOSSIP_FORMAT)
        return ERR_FORMAT;
    if (!read_head(&s, w))
        return ERR_CORRUPT;
    enum err err = read_table(&s, arena, &w->now);
    if (err == ERR_OK)
        err = read_table(&s, arena, &w->next);
    if (err)
        return err;
    return read_tail(&s, arena, w) && !s.len ? ERR_OK : ERR_CORRUPT;
}

bool regions_gossip_decode_tables(struct span message, struct arena *arena,
                                  struct region_table *now, struct region_table *next)
{
    struct gossip w = { 0 };
    enum err err = read_gossip(message, arena, &w);
    *now = w.now;
    *next = w.next;
    return err == ERR_OK;
}

/* ---- deciding how a gossip message changes the region table ---- */

enum step {
    STEP_NOTHING,
    STEP_ADOPT,          /* the sender has a newer table in force */
    STEP_PEER_CONFIRMED, /* the sender has confirmed this region's proposal */
    STEP_REFUSED,        /* the sender refused our proposal, so it is withdrawn */
    STEP_CONFIRM,        /* confirm the sender's proposal, replacing any pending one */
    /* The sender has confirmed a table change that we proposed, but a disk rollback has since
     * erased our own record of the proposal. */
    STEP_FORGOTTEN,
    STEP_WITHDRAWN /* the pending proposal was withdrawn by its proposer */
};

static bool same_table(const struct region_table *a, const struct region_table *b,
                       struct alloc *alloc)
{
    struct buf x, y;
    buf_open(&x, alloc);
    buf_open(&y, alloc);
    region_table_encode(a, &x);
    region_table_encode(b, &y);
    bool same = span_equal(buf_all(&x), buf_all(&y));
    buf_close(&x);
    buf_close(&y);
    return same;
}

static bool was_removed(const struct region_table *t, uint64_t origin)
{
    const struct region_retired_writer *e = region_find_retired_writer_id(t, 0, origin);
    return e && e->why <= REGION_END_EXPELLED;
}

/* Checks that the message is addressed to this region and comes from its federation. */
static enum err check_addressing(const struct regions *r, const struct gossip *w)
{
    const struct region_table *any =
        regions_current_table(r) ? &r->now.table : regions_proposed_table(r);
    if (any && w->federation && w->federation != any->federation)
        return ERR_REGION_FOREIGN;
    if (r && r->self.len && !span_equal(name_of(&r->self), w->to))
        return ERR_REGION_FOREIGN;
    if (!regions_current_table(r))
        return ERR_OK;
    int at = region_find_index_by_name(&w->now, w->to);
    if (at >= 0 && w->now.epoch > r->now.table.epoch &&
        !writer_ids_are_of_same_region(w->now.regions[at].origin, r->origin))
        return ERR_REGION_FOREIGN; /* another cluster now uses this region's name */
    bool they = was_removed(&r->now.table, w->origin), we = was_removed(&w->now, r->origin);
    if (they || we)
        return they && we ? ERR_REGION_SPLIT : ERR_OK;
    return w->now.epoch == r->now.table.epoch && !same_table(&w->now, &r->now.table, r->alloc)
               ? ERR_REGION_SPLIT
               : ERR_OK;
}

/* True if the sender of the gossip message proposes a new region table on which this region can
 * vote. This requires that:
 * - the proposal is the sender's own;
 * - the new table lists this region;
 * - its version directly follows ours, if we have a table;
 * - we have not refused the proposal already. */
static bool has_confirmable_proposal(const struct regions *r, const struct gossip *w)
{
    uint64_t epoch = r ? r->now.table.epoch : 0;
    return w->next.epoch && w->proposer == w->origin &&
           region_find_index_by_name(&w->next, w->to) >= 0 &&
           (epoch ? w->next.epoch == epoch + 1 : true) &&
           !(r && r->refused == w->proposer && r->refused_serial == w->serial);
}

/* True if the pending table proposal removes the region that sent the gossip message `w`, and that
 * region did not propose the removal itself. */
static bool expels_sender(const struct regions *r, const struct gossip *w)
{
    return w->origin != r->proposer && was_removed(&r->next.table, w->origin);
}

/* True if our proposal to rejoin the federation loses to the proposal in the gossip message `w`.
 * Ours loses to any proposal that removes regions. Between two rejoining regions, the lower writer
 * id wins. */
static bool rejoin_must_yield(const struct regions *r, const struct gossip *w)
{
    return regions_local_region_removal_reason(r) && w->next.epoch == r->next.table.epoch &&
           (w->next.n_regions < w->now.n_regions ||
            (region_find_index_by_writer_id(&w->now, w->proposer) < 0 && w->proposer < r->origin));
}

static bool sender_has_priority(const struct regions *r, const struct gossip *w)
{
    /* Of two competing proposals, prefer one that removes a region. A proposal that keeps the
     * region needs that region's confirmation, and may be stuck waiting for it. */
    size_t now = r->now.table.n_regions;
    size_t theirs = w->next.n_regions < now ? w->next.n_regions : now;
    size_t ours = r->next.table.n_regions < now ? r->next.table.n_regions : now;
    bool first = theirs != ours ? theirs < ours : w->origin < r->origin;
    /* The sender's proposal also wins if the sender is a removed region that asks to rejoin. Our
     * region table does not list that sender, so we cannot get it to confirm our proposal
     * instead. */
    return first || (ours == now && region_find_index_by_name(&r->now.table, w->from) < 0 &&
                     !regions_local_region_removal_reason(r));
}

static enum step evaluate_as_proposer(const struct regions *r, const struct gossip *w)
{
    int at = region_find_index_by_name(&r->next.table, w->from);
    if (w->next.epoch && w->proposer == r->origin && w->serial == r->serial) {
        uint64_t origin = at >= 0 ? r->next.table.regions[at].origin : UINT64_MAX;
        return at >= 0 &&
                       (origin ? origin == w->origin
                               : region_find_index_by_writer_id(&r->next.table, w->origin) < 0) &&
                       !(r->confirmed >> at & 1)
                   ? STEP_PEER_CONFIRMED
                   : STEP_NOTHING;
    }
    if (w->refused == r->origin && w->refused_serial == r->serial)
        return STEP_REFUSED;
    if (rejoin_must_yield(r, w))
        return STEP_WITHDRAWN;
    return has_confirmable_proposal(r, w) && sender_has_priority(r, w) && !expels_sender(r, w)
               ? STEP_CONFIRM
               : STEP_NOTHING;
}

/* Decides how to handle the gossip message `w` when we have already voted for another region's
 * proposed change to the region table. We keep that vote until the proposer withdraws or replaces
 * its proposal, or is itself removed. */
static enum step evaluate_as_confirmer(const struct regions *r, const struct gossip *w)
{
    bool stands = w->next.epoch && w->proposer == r->proposer && w->serial == r->serial;
    if (!r->now.table.epoch && w->now.epoch >= r->next.table.epoch)
        /* The proposal to add us to the federation is obsolete. The other regions have activated a
         * different region table, with the same or a higher version. */
        return STEP_WITHDRAWN;
    if (w->origin == r->proposer)
        return stands || w->version <= r->seen  ? STEP_NOTHING
               : has_confirmable_proposal(r, w) ? STEP_CONFIRM
                                                : STEP_WITHDRAWN;
    return has_confirmable_proposal(r, w) && !expels_sender(r, w) &&
                   was_removed(&w->next, r->proposer)
               ? STEP_CONFIRM
               : STEP_NOTHING;
}

/* True if our region table is marked as upgraded, but the table in the gossip message `w` is not.
 * This can happen after a split brain. The mark means that all regions support cluster version 12,
 * and it must not be undone. */
static bool would_downgrade(const struct regions *r, const struct gossip *w)
{
    return regions_all_confirmed_version(r) && !w->now.upgraded;
}

static bool should_adopt(const struct regions *r, const struct gossip *w)
{
    if (would_downgrade(r, w))
        return false;
    /* This region is joining and has no region table yet. It accepts the sender's table only if all
     * of these hold:
     * - This region has already confirmed a proposed table.
     * - The sender's table is at least as new as that proposal.
     * - The sender's table lists this region. */
    if (!r->now.table.epoch)
        return r->next.table.epoch && w->now.epoch >= r->next.table.epoch &&
               region_find_index_by_writer_id(&w->now, r->origin) >= 0;
    if (was_removed(&w->now, r->origin))
        return true;
    return w->now.epoch > r->now.table.epoch && !expels_sender(r, w);
}

static enum step evaluate(const struct regions *r, const struct gossip *w)
{
    if (r && was_removed(&r->now.table, w->origin))
        return STEP_NOTHING;
    if (r && should_adopt(r, w))
        return STEP_ADOPT;
    if (r && w->next.epoch && w->proposer == r->origin && w->serial >= r->version &&
        w->serial < INT64_MAX && !(r->next.table.epoch && r->serial == w->serial))
        return STEP_FORGOTTEN;
    if (!regions_proposed_table(r))
        return has_confirmable_proposal(r, w) ? STEP_CONFIRM : STEP_NOTHING;
    return r->proposer == r->origin ? evaluate_as_proposer(r, w) : evaluate_as_confirmer(r, w);
}

static enum err read_and_evaluate(const struct regions *r, struct span bytes, struct arena *arena,
                                  struct gossip *w, enum step *step)
{
    enum err err = read_gossip(bytes, arena, w);
    if (err == ERR_OK)
        err = check_addressing(r, w);
    *step = err ? STEP_NOTHING : evaluate(r, w);
    return err;
}

enum err regions_gossip_validate(const struct regions *r, struct span word, struct arena *arena,
                                 bool *is_new)
{
    struct gossip w = { 0 };
    enum step step;
    enum err err = read_and_evaluate(r, word, arena, &w, &step);
    *is_new = step != STEP_NOTHING;
    return err;
}

/* ---- applying a message ---- */

static void drop_next(struct regions *r)
{
    region_table_free_deep_copy(&r->next);
    r->lasts.n = r->reports.n = 0;
    r->confirmed = 0;
    if (!r->now.table.epoch)
        r->self.len = 0;
}

/* Fills r->lasts with the last record of each retired writer in the proposed region table. If the
 * regions have not agreed on a writer's last record yet, the entry is the last record of that
 * writer that this region has applied. */
static void record_last_positions(struct regions *r, const struct regions_callbacks *around)
{
    r->lasts.n = r->reports.n = 0;
    for (size_t i = 0; i < r->next.table.n_ended; i++) {
        const struct region_retired_writer *e = &r->next.table.ended[i];
        struct history_position last = { e->last, e->chain };
        if (e->last == REGION_LAST_OPEN)
            last = (struct history_position){ around->last(around->context, e->group, e->origin),
                                              around->chain(around->context, e->group, e->origin) };
        VEC_PUSH(&r->lasts, r->alloc, last);
    }
}

/* Returns why this region cannot confirm the proposal, or ERR_OK. For example, a newly shared
 * prefix must not have local keys here, since the other regions would never receive them. */
static enum err refusal_reason(const struct regions *r, const struct gossip *w,
                               const struct regions_callbacks *around)
{
    for (size_t i = 0; i < w->next.n_rules; i++) {
        const struct region_prefix_rule *rule = &w->next.rules[i];
        const struct region_prefix_rule *had = region_find_prefix_rule_for_key(r, rule->prefix);
        if ((!had || !span_equal(had->prefix, rule->prefix)) && !span_equal(rule->founder, w->to) &&
            around->has_keys(around->context, rule->prefix))
            return ERR_REGION_KEYS;
    }
    if (region_change_skips_sync(r, &w->next))
        return ERR_REGION_JOINING;
    if (!r->now.table.epoch && w->auth && !r->auth)
        return ERR_REGION_AUTH;
    if (!r->now.table.epoch && w->proof && r->proof && w->proof != r->proof)
        return ERR_REGION_SEAL;
    int named = region_find_index_by_name(&w->next, w->to);
    if (!r->now.table.epoch && w->next.regions[named].origin)
        /* We are joining for the first time, but our name already belongs to another region of the
         * federation. */
        return ERR_REGION_FOREIGN;
    int at = region_find_index_by_writer_id(&w->next, r->origin);
    return at >= 0 && !span_equal(w->next.regions[at].name, w->to) ? ERR_REGION_COPY : ERR_OK;
}

static void confirm_proposal(struct regions *r, const struct gossip *w,
                             const struct regions_callbacks *around)
{
    drop_next(r);
    r->version++;
    if (!r->origin)
        r->origin = around->cluster_id;
    /* A joining region uses its cluster id as its first writer id. Choose another id if that one is
     * already retired. That happens if a cluster is rebuilt from empty disks with the same
     * command-line flags, because it then gets its old cluster id again. */
    while (!r->now.table.epoch && region_find_retired_writer_id(&w->next, 0, r->origin))
        r->origin = prng_next(&(struct prng){ r->origin });
    enum err why = refusal_reason(r, w, around);
    if (why) {
        region_name_copy_from_span(&r->refused_as, w->to);
        r->refused = w->proposer;
        r->refused_serial = w->serial;
        r->refused_why = why;
        return;
    }
    region_table_replace_with_deep_copy(&r->next, r->alloc, &w->next);
    r->refused = 0;
    r->proposer = w->proposer;
    r->serial = w->serial;
    r->seen = w->version;
    region_name_copy_from_span(&r->self, w->to);
    record_last_positions(r, around);
}

static bool proposes_new_origin(const struct regions *r)
{
    return r->next.table.epoch && r->proposer == r->origin &&
           region_find_retired_writer_id(&r->next.table, 0, r->origin) &&
           !was_removed(&r->next.table, r->origin);
}

bool region_writer_id_is_acked(const struct regions *r)
{
    return proposes_new_origin(r) && !regions_missing_table_acks(r);
}

/* Copies the proposed region table to *t, and completes it from the other regions' confirmations.
 * They supply the writer id of each new region and the last record of each retired writer. Returns
 * the copy's list of retired writers, which the caller may modify. */
static struct region_retired_writer *fill_in_proposal(const struct regions *r, struct arena *arena,
                                                      struct region_table *t)
{
    *t = r->next.table;
    struct region_info *regions = ARENA_ARRAY(arena, struct region_info, t->n_regions);
    struct region_retired_writer *ended =
        ARENA_ARRAY(arena, struct region_retired_writer, t->n_ended);
    for (size_t i = 0; i < t->n_regions; i++) {
        regions[i] = t->regions[i];
        if (!regions[i].origin)
            regions[i].origin = r->origins[i];
    }
    for (size_t i = 0; i < t->n_ended; i++) {
        ended[i] = t->ended[i];
        ended[i].last = r->lasts.items[i].number;
        ended[i].chain = r->lasts.items[i].chain;
    }
    t->regions = regions;
    t->ended = ended;
    return ended;
}

/* Activates the proposed region table once all regions have confirmed it.
 *
 * A table that gives this region a new writer id is not activated here, because the leader must
 * first find where our history forked. region_activate_new_writer_id activates it afterwards. */
static void activate_if_confirmed(struct regions *r, struct arena *arena, int64_t now_ms)
{
    struct region_table t;
    if (regions_missing_table_acks(r) || proposes_new_origin(r))
        return;
    fill_in_proposal(r, arena, &t);
    region_table_activate(r, &t, now_ms);
}

void region_activate_new_writer_id(struct regions *r,
                                   const struct writer_final_position *last_record_by_group,
                                   struct arena *arena)
{
    struct region_table t;
    struct region_retired_writer *ended = fill_in_proposal(r, arena, &t);
    for (struct region_retired_writer *e = ended; e < ended + t.n_ended; e++) {
        const struct writer_final_position *end = &last_record_by_group[e->group];
        if (e->origin != r->origin)
            continue;
        e->last = end->last.number;
        e->chain = end->last.chain;
        e->common = end->common.number;
        e->common_chain = end->common.chain;
        e->rewinds = end->rewinds;
    }
    r->origin = t.regions[region_find_index_by_name(&t, name_of(&r->self))].origin;
    r->reissuing = true;
    region_table_activate(r, &t, 0);
}

static void count_confirmation(struct regions *r, const struct gossip *w, struct arena *arena,
                               int64_t now_ms)
{
    int at = region_find_index_by_name(&r->next.table, w->from);
    r->origins[at] = w->origin;
    for (size_t i = 0; i < r->lasts.n && i < w->next.n_ended; i++) {
        const struct region_retired_writer *e = &r->next.table.ended[i];
        struct history_position *last = &r->lasts.items[i];
        if (w->lasts[i].number > last->number)
            *last = w->lasts[i];
        if (e->origin == r->origin)
            VEC_PUSH(&r->reports, r->alloc,
                     ((struct report){ (uint32_t)at, e->group, w->lasts[i] }));
    }
    r->confirmed |= UINT32_C(1) << at;
    r->version++;
    activate_if_confirmed(r, arena, now_ms);
}

static void refused(struct regions *r, const struct gossip *w)
{
    region_name_copy_from_span(&r->refuser, w->from);
    r->refuser_why = w->why;
    drop_next(r);
    r->version++;
}

static void apply_step(struct regions *r, const struct gossip *w, enum step step,
                       struct arena *arena, const struct regions_callbacks *around)
{
    switch (step) {
    case STEP_ADOPT:
        region_table_activate(r, &w->now, around->now_ms);
        break;
    case STEP_FORGOTTEN:
        r->version = w->serial + FORGOTTEN_VERSIONS;
        break;
    case STEP_PEER_CONFIRMED:
        count_confirmation(r, w, arena, around->now_ms);
        break;
    case STEP_REFUSED:
        refused(r, w);
        break;
    case STEP_CONFIRM:
        confirm_proposal(r, w, around);
        break;
    case STEP_WITHDRAWN:
        drop_next(r);
        r->version++;
        break;
    case STEP_NOTHING:
    default:
        break;
    }
}

enum err regions_gossip_apply(struct regions *r, struct span word, struct arena *arena,
                              const struct regions_callbacks *around)
{
    struct gossip w = { 0 };
    enum step step;
    enum err err = read_and_evaluate(r, word, arena, &w, &step);
    if (err == ERR_REGION_SPLIT && around->yields) {
        err = would_downgrade(r, &w) ? ERR_LEVEL : ERR_OK;
        step = STEP_ADOPT;
    }
    for (int i = 0; i < 3 && err == ERR_OK && step != STEP_NOTHING; i++) {
        apply_step(r, &w, step, arena, around);
        /* Evaluate the message again, because it can hold both a newer table and a proposal for the
         * table after that. */
        step = evaluate(r, &w);
    }
    return err;
}

void region_table_propose(struct regions *r, const struct region_table *t, struct arena *arena,
                          const struct regions_callbacks *around)
{
    region_table_replace_with_deep_copy(&r->next, r->alloc, t);
    r->version++;
    r->proposer = r->origin;
    r->serial = r->version;
    r->confirmed = 0;
    r->refuser_why = ERR_OK;
    record_last_positions(r, around);
    activate_if_confirmed(r, arena, around->now_ms);
}

enum err region_table_withdraw_proposal(struct regions *r)
{
    if (!r->next.table.epoch)
        return ERR_REGION_NOTHING;
    if (r->proposer != r->origin)
        return ERR_REGION_PENDING;
    drop_next(r);
    r->version++;
    return ERR_OK;
}
