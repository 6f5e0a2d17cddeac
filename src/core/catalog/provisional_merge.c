/* Decides which provisional entries win against the committed state, and builds the transactions
 * that merge them. */
#include "base/check.h"
#include "core/catalog/provisional_int.h"

enum { GRACE_MS = 5000 }; /* added to two check periods when waiting for a heartbeat */

/* ---- conflict resolution ---- */

static enum provisional_fate fate_by_heartbeat(const struct provisional *p,
                                               const struct provisional_group *g,
                                               const struct provisional_entry *e)
{
    if (g->waiting_ms == PROVISIONAL_NEVER)
        return PROVISIONAL_WAITS;
    if (g->alive_ms > g->waiting_ms)
        return PROVISIONAL_WINS;
    bool over = p->now.clock_ms - g->waiting_ms > 2 * e->period_ms + GRACE_MS;
    return over ? PROVISIONAL_LOSES : PROVISIONAL_WAITS;
}

/* Decides whether the entry wins, loses or must wait in a conflict with the committed version of
 * key. Sets *sure if the entry loses regardless of what other members report about that version's
 * age. */
static enum provisional_fate compete(const struct provisional *p, const struct provisional_group *g,
                                     const struct provisional_entry *e, struct span key, bool *sure)
{
    int64_t revision = provisional_committed_revision(p, key);
    struct provisional_arrival a = provisional_arrival(p, key, revision);
    bool unchanged = revision == e->seen;
    bool recent = !e->estimated && p->now.clock_ms - e->accepted_ms < CATALOG_TOMBSTONE_MS;
    *sure = a.at_ms > e->accepted_ms && (a.exact || !unchanged);
    if (*sure)
        return PROVISIONAL_LOSES;
    if (revision ? unchanged : recent)
        return PROVISIONAL_WINS;
    if (revision && !e->estimated && a.at_ms != PROVISIONAL_NEVER)
        return PROVISIONAL_WINS;
    if (e->period_ms)
        return fate_by_heartbeat(p, g, e);
    return unchanged ? PROVISIONAL_WINS : PROVISIONAL_LOSES;
}

/* True if a check update is younger than its check's TTL, and than an hour. After the TTL, either a
 * heartbeat has replaced the update or the check has expired. */
static bool is_within_ttl(struct provisional *p, const struct provisional_entry *e,
                          const struct provisional_body *b)
{
    const struct catalog_instance *i = catalog_find_by_key(p->catalog, &b->place);
    int64_t age_ms = p->now.clock_ms - e->accepted_ms;
    struct catalog_record r;
    if (!i || !i->record || age_ms >= CATALOG_TOMBSTONE_MS)
        return false;
    catalog_read_instance(i, &p->scratch, &r);
    for (size_t k = 0; k < r.n_checks; k++)
        if (span_equal(r.checks[k].id, b->write.check_id))
            return age_ms < r.checks[k].ttl_ms;
    return false;
}

/* Decides for each entry whether it wins against the committed state, and returns true if the group
 * must wait for a heartbeat. Until the merge, an entry stays visible unless it has certainly
 * lost. */
static bool decide(struct provisional *p, struct provisional_group *g, bool merging)
{
    bool registered = false, waits = false, sure;
    for (size_t i = 0; i < g->entries.n; i++) {
        struct provisional_entry *e = g->entries.items[i];
        struct provisional_body b = provisional_body(p, e);
        struct span key = provisional_key_for_op(e->op, &b.place, &p->scratch);
        e->fate = PROVISIONAL_WINS;
        if (e->op == CATALOG_CHECK_UPDATE && merging) {
            bool current = provisional_committed_revision(p, key) == e->seen &&
                           (!e->estimated || is_within_ttl(p, e, &b));
            if (e->verdict || !(registered || current))
                e->fate = PROVISIONAL_LOSES;
        }
        if (!provisional_is_last_writer_wins(e->op) || (registered && e->op == CATALOG_DEREGISTER))
            continue;
        e->fate = compete(p, g, e, key, &sure);
        if (e->fate == PROVISIONAL_LOSES && !sure && !merging && !e->period_ms)
            e->fate = PROVISIONAL_WINS;
        if (e->op != CATALOG_MAINTAIN)
            waits = e->fate == PROVISIONAL_WAITS;
        registered = registered || (e->op == CATALOG_REGISTER && e->fate == PROVISIONAL_WINS);
    }
    return waits;
}

bool provisional_is_ready_to_merge(const struct provisional *p, const struct provisional_group *g)
{
    if (g->waiting_ms == PROVISIONAL_NEVER)
        return true;
    for (size_t i = g->entries.n; i-- > 0;) {
        const struct provisional_entry *e = g->entries.items[i];
        if (e->op == CATALOG_REGISTER || e->op == CATALOG_DEREGISTER)
            return e->fate != PROVISIONAL_WAITS || fate_by_heartbeat(p, g, e) != PROVISIONAL_WAITS;
    }
    return true;
}

/* ---- replaying ---- */

static struct catalog_scope scope_of(struct provisional *p, const struct provisional_entry *e,
                                     const struct catalog_key_parts *at)
{
    return (struct catalog_scope){ .catalog = p->catalog,
                                   .kv = p->now.kv,
                                   .ns = at->ns,
                                   .agent = at->agent,
                                   .now_ms = p->now.wall_ms - (p->now.clock_ms - e->accepted_ms),
                                   .arena = &p->scratch };
}

/* Copies the transaction's writes into the overlay, skipping the keys of other instances than the
 * group's own. */
static void apply_to_overlay(struct provisional *p, struct provisional_group *g,
                             const struct catalog_scope *x, const struct catalog_write *w,
                             const struct txn *t)
{
    for (size_t i = 0; i < t->n_ops; i++) {
        const struct kv_op *op = &t->ops[i];
        bool puts = op->type == KV_OP_PUT;
        struct span key = puts ? op->put.key : op->del.key;
        struct catalog_key_parts at;
        bool maintenance = catalog_key_kind(key, &at) == CATALOG_KEY_MAINTENANCE;
        if (span_equal(at.id, w->id) &&
            !(maintenance && puts && w->op == CATALOG_REGISTER && !w->on))
            catalog_overlay_put(p->catalog, x, &g->shadows, key, puts ? op->put.value : SPAN_NONE);
    }
}

/* Rewrites the key of an entry that won its conflict, even if the value is unchanged, so that older
 * entries on other members lose to it. */
static void rewrite_winner(struct provisional *p, struct provisional_group *g,
                           const struct catalog_scope *x, const struct provisional_entry *e,
                           struct span key)
{
    const struct kv_version *v = catalog_get_through_overlay(p->catalog, x->kv, key);
    struct span value = v                           ? kv_value(v)
                        : e->op == CATALOG_MAINTAIN ? SPAN(CATALOG_NOT_MAINTAINED)
                                                    : SPAN(CATALOG_GONE);
    struct catalog_shadow *s = catalog_overlay_put(p->catalog, x, &g->shadows, key, value);
    s->late_ms = p->now.clock_ms > e->accepted_ms ? p->now.clock_ms - e->accepted_ms : 1;
}

static void apply(struct provisional *p, struct provisional_group *g,
                  const struct provisional_entry *e, const struct provisional_body *b)
{
    const struct catalog_write *w = &b->write;
    struct catalog_scope x = scope_of(p, e, &b->place);
    struct txn t;
    enum err err = e->op == CATALOG_CHECK_UPDATE
                       ? catalog_update_check(&x, w->check_id, w->status, w->text,
                                              !e->verdict || w->status != CATALOG_CRITICAL, &t)
                       : catalog_build_write_txn(&x, w, &t);
    if (err == ERR_OK)
        apply_to_overlay(p, g, &x, w, &t);
    if (provisional_is_last_writer_wins(e->op) && (err == ERR_OK || e->op == CATALOG_DEREGISTER))
        rewrite_winner(p, g, &x, e, provisional_key_for_op(e->op, &b->place, x.arena));
    catalog_overlay_reindex(p->catalog, x.kv, g->shadows);
}

/* Hides a registration that waits for a heartbeat. It stays in the index so that a heartbeat can
 * find it. */
static void hide(struct provisional *p, struct provisional_group *g,
                 const struct provisional_entry *e)
{
    struct provisional_body b = provisional_body(p, e);
    struct catalog_scope x = scope_of(p, e, &b.place);
    const struct catalog_instance *i = catalog_find_by_key(p->catalog, &b.place);
    struct txn t;
    if (i && i->record && catalog_hide_instance(&x, i, &t) == ERR_OK)
        apply_to_overlay(p, g, &x, &b.write, &t);
    catalog_overlay_reindex(p->catalog, x.kv, g->shadows);
}

void provisional_replay_group(struct provisional *p, struct provisional_group *g, bool merging)
{
    const struct provisional_entry *silent = NULL;
    bool waits = decide(p, g, merging) && g->waiting_ms != PROVISIONAL_NEVER;
    catalog_overlay_remove(p->catalog, p->now.kv, &g->shadows);
    for (size_t k = 0; k < g->entries.n; k++) {
        const struct provisional_entry *e = g->entries.items[k];
        struct provisional_body b = provisional_body(p, e);
        const struct catalog_instance *i = catalog_find_by_key(p->catalog, &b.place);
        if (e->fate == PROVISIONAL_LOSES || (merging && e->fate == PROVISIONAL_WAITS))
            continue;
        if (waits && e->fate == PROVISIONAL_WAITS && g->alive_ms + e->period_ms < p->now.clock_ms) {
            if (i && !kv_is_detached(i->record) && i->own < CATALOG_CRITICAL)
                continue;
            silent = e;
        }
        apply(p, g, e, &b);
    }
    if (silent)
        hide(p, g, silent);
}

/* ---- merging ---- */

static bool guard_key(const struct provisional *p, struct span key, struct txn *t)
{
    for (size_t i = 0; i < t->n_compares; i++)
        if (span_equal(t->compares[i].key, key))
            return true;
    if (t->n_compares == TXN_MAX)
        return false;
    txn_if_unchanged(t, p->now.kv, key);
    return true;
}

/* Returns false if the write does not fit into the transaction. */
static bool write_shadow(const struct provisional *p, const struct catalog_shadow *s, struct txn *t)
{
    struct span key = arena_copy(t->arena, kv_key(s->version)), rest;
    struct catalog_key_parts at;
    struct buf value;
    CHECK(catalog_key_kind(key, &at) != CATALOG_KEY_KINDS);
    for (int k = 0; k < CATALOG_KEY_KINDS; k++)
        if (!guard_key(p,
                       catalog_build_key(catalog_prefixes[k], at.ns, at.service, at.agent, at.id,
                                         t->arena),
                       t))
            return false;
    if (!s->version->value_size) {
        txn_delete(t, key, SPAN_NONE);
        return true;
    }
    catalog_parse_commit_delay_ms(kv_value(s->version), &rest);
    buf_open(&value, t->arena->alloc);
    if (s->late_ms && rest.len > 1)
        buf_format(&value, CATALOG_LATE "%lld,", (long long)s->late_ms);
    else
        buf_u8(&value, '{');
    buf_span(&value, rest);
    txn_put(t, key, &value);
    return true;
}

static void plan(struct provisional *p, struct provisional_group *g, struct arena *arena,
                 struct provisional_merge *out)
{
    bool fits = true;
    *out = (struct provisional_merge){ .group = arena_copy(arena, span_of(g->name, g->size)),
                                       .newest = p->stats.newest,
                                       .txn.arena = arena };
    provisional_replay_group(p, g, true);
    g->merge_stamp = p->now.wall_ms;
    g->merged_ms = p->now.clock_ms;
    for (const struct catalog_shadow *s = g->shadows; s && fits; s = s->next)
        fits = write_shadow(p, s, &out->txn);
    if (!fits)
        out->txn.n_ops = 0;
    for (size_t i = 0; i < g->entries.n; i++) {
        const struct provisional_entry *e = g->entries.items[i];
        if (fits && e->fate == PROVISIONAL_WINS)
            out->author = arena_copy(arena, provisional_body(p, e).author);
        else
            out->losers += !e->verdict;
    }
}

bool provisional_build_next_merge(struct provisional *p, struct arena *arena,
                                  struct provisional_merge *out)
{
    struct span rest = span_from(buf_all(&p->round), p->round_at), name;
    while (span_sized(&rest, SIZE_MAX, &name)) {
        struct provisional_group *g = (struct provisional_group *)tree_find(&p->groups, &name);
        p->round_at = p->round.len - rest.len;
        arena_reset(&p->scratch);
        if (g && !decide(p, g, true)) {
            plan(p, g, arena, out);
            return true;
        }
        if (g && g->waiting_ms == PROVISIONAL_NEVER) {
            g->waiting_ms = p->now.clock_ms;
            provisional_update_group(p, g);
        }
    }
    return false;
}

void provisional_remove_merged(struct provisional *p, struct span group, uint64_t newest)
{
    struct provisional_group *g = (struct provisional_group *)tree_find(&p->groups, &group);
    if (!g)
        return;
    for (size_t i = g->entries.n; i-- > 0;)
        if (g->entries.items[i]->number <= newest)
            provisional_remove_entry(p, g, i);
    g->waiting_ms = PROVISIONAL_NEVER;
    p->stats.merges++;
    provisional_update_group(p, g);
}
