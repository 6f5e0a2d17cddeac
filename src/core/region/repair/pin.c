/* Iterates over a snapshot of all entries of a replication group. The iteration takes many steps,
 * and does not see writes made after the snapshot was opened. */
#include "core/region/state_int.h"

/* Limits on one step of the scan, which must stay short even with large entries. Long steps would
 * delay this member's heartbeats. A region that is copying from us would then give up on us and
 * never catch up. */
enum {
    PIN_STEP = 4096, /* entries visited per step */
    /* A large entry uses more of a step's budget (PIN_STEP): it counts as one extra entry for every
     * this many bytes. */
    PIN_ENTRY_BYTES = 256,
};

struct region_snapshot *region_snapshot_open(struct region_state *s, uint32_t group)
{
    struct region_snapshot *p = mem_alloc(s->alloc, sizeof(*p));
    *p = (struct region_snapshot){ .alloc = s->alloc,
                                   .state = s,
                                   .group = group,
                                   .revision = kv_revision(s->kv),
                                   .tick = s->tick,
                                   .epoch = state_table(s)->epoch,
                                   .rewinds = s->rewinds };
    buf_open(&p->at, s->alloc);
    kv_pin_revision(s->kv);
    VEC_PUSH(&s->pins, s->alloc, p);
    return p;
}

void region_snapshot_close(struct region_snapshot *snapshot)
{
    if (!snapshot)
        return;
    struct region_state *s = snapshot->state;
    size_t before = s ? s->pins.n : 0;
    for (size_t i = 0; s && i < s->pins.n; i++)
        if (s->pins.items[i] == snapshot) {
            s->pins.items[i] = s->pins.items[--s->pins.n];
            kv_unpin_revision(s->kv);
        }
    CHECK(!s || s->pins.n + 1 == before);
    buf_close(&snapshot->at);
    mem_free(snapshot->alloc, snapshot, sizeof(*snapshot));
}

bool region_snapshot_is_valid(const struct region_snapshot *snapshot)
{
    return snapshot->state && snapshot->epoch == state_table(snapshot->state)->epoch &&
           snapshot->rewinds == snapshot->state->rewinds;
}

void region_snapshot_restart_scan(struct region_snapshot *snapshot)
{
    snapshot->rule = snapshot->list = 0;
    snapshot->extra = NULL;
    buf_reset(&snapshot->at);
}

const struct non_kv_item *region_snapshot_next_non_kv_item(struct region_snapshot *snapshot)
{
    for (; snapshot->list <= REGION_GROUPS_MAX; snapshot->list++, snapshot->extra = NULL) {
        if (snapshot->group &&
            snapshot->group != (snapshot->list == AUTH_LIST ? AUTH_GROUP : snapshot->list))
            continue;
        const struct non_kv_item *x =
            snapshot->extra ? snapshot->extra->next : snapshot->state->groups[snapshot->list].first;
        for (; x && x->since <= snapshot->tick; x = x->next)
            if (!x->until || x->until > snapshot->tick)
                return snapshot->extra = x;
    }
    return NULL;
}

struct pin_walk {
    struct region_snapshot *pin;
    pin_visit *visit;
    void *context;
    struct span prefix;
    size_t budget;
    bool conflicts, paused;
};

static void visit_and_charge(struct pin_walk *w, const struct region_entry *e)
{
    size_t cost = (e->key.len + e->value.len) / PIN_ENTRY_BYTES;
    w->budget = w->visit(w->context, e) && cost < w->budget ? w->budget - cost : 0;
}

static bool visit_key(void *context, struct span key, const struct kv_version *v)
{
    struct pin_walk *w = context;
    const struct region_state *s = w->pin->state;
    if (!span_starts(key, w->prefix))
        return false;
    if (!w->budget) {
        buf_reset(&w->pin->at);
        buf_span(&w->pin->at, key);
        w->paused = true;
        return false;
    }
    w->budget--;
    if (!v || !(w->conflicts || v->stamped || region_get_replication_group_of_key(s->table, key)))
        return true;
    struct region_entry e = region_entry_from_kv_version(s, v);
    visit_and_charge(w, &e);
    return true;
}

bool region_snapshot_visit_next_entries(struct region_snapshot *snapshot, pin_visit *visit,
                                        void *context)
{
    CHECK(region_snapshot_is_valid(snapshot));
    const struct region_table *t = state_table(snapshot->state);
    struct pin_walk w = { .pin = snapshot, .visit = visit, .context = context, .budget = PIN_STEP };
    for (; snapshot->rule <= t->n_rules; snapshot->rule++, buf_reset(&snapshot->at)) {
        w.conflicts = snapshot->rule == t->n_rules;
        if (!w.conflicts &&
            (t->rules[snapshot->rule].group != snapshot->group || t->rules[snapshot->rule].type))
            continue;
        w.prefix = w.conflicts ? keys_prefix(KEYS_CONFLICT) : t->rules[snapshot->rule].prefix;
        kv_scan(snapshot->state->kv, snapshot->at.len ? buf_all(&snapshot->at) : w.prefix,
                snapshot->revision, visit_key, &w);
        if (w.paused)
            return true;
    }
    while (w.budget) {
        const struct non_kv_item *x = region_snapshot_next_non_kv_item(snapshot);
        if (!x)
            return false;
        struct region_entry e = region_entry_from_non_kv_item(snapshot->state, x);
        w.budget--;
        if (snapshot->visits_hidden || !(x->space & SPACE_HIDDEN))
            visit_and_charge(&w, &e);
    }
    return true;
}
