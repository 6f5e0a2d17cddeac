/* Iterates over a pinned snapshot of all entries of a group. */
#include "core/region/state_int.h"

/* Limits on one step of the scan, which must stay short even with large entries. Long steps would
 * delay this member's heartbeats. A region that is copying from us would then give up on us and
 * never catch up. */
enum {
    PIN_STEP = 4096,       /* entries visited per step */
    PIN_ENTRY_BYTES = 256, /* each PIN_ENTRY_BYTES of data count as one extra entry in a step */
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

void region_snapshot_close(struct region_snapshot *p)
{
    if (!p)
        return;
    struct region_state *s = p->state;
    for (size_t i = 0; s && i < s->pins.n; i++)
        if (s->pins.items[i] == p) {
            s->pins.items[i] = s->pins.items[--s->pins.n];
            kv_unpin_revision(s->kv);
        }
    buf_close(&p->at);
    mem_free(p->alloc, p, sizeof(*p));
}

bool region_snapshot_is_valid(const struct region_snapshot *p)
{
    return p->state && p->epoch == state_table(p->state)->epoch && p->rewinds == p->state->rewinds;
}

void region_snapshot_restart_scan(struct region_snapshot *p)
{
    p->rule = p->list = 0;
    p->extra = NULL;
    buf_reset(&p->at);
}

const struct non_kv_item *region_snapshot_next_non_kv_item(struct region_snapshot *p)
{
    for (; p->list <= REGION_GROUPS_MAX; p->list++, p->extra = NULL) {
        if (p->group && p->group != (p->list == AUTH_LIST ? AUTH_GROUP : p->list))
            continue;
        const struct non_kv_item *x = p->extra ? p->extra->next : p->state->groups[p->list].first;
        for (; x && x->since <= p->tick; x = x->next)
            if (!x->until || x->until > p->tick)
                return p->extra = x;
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
    if (!v || !(w->conflicts || v->stamped || region_table_key_group_id(s->table, key)))
        return true;
    struct region_entry e = region_entry_from_kv_version(s, v);
    visit_and_charge(w, &e);
    return true;
}

bool region_snapshot_scan_step(struct region_snapshot *p, pin_visit *visit, void *context)
{
    CHECK(region_snapshot_is_valid(p));
    const struct region_table *t = state_table(p->state);
    struct pin_walk w = { .pin = p, .visit = visit, .context = context, .budget = PIN_STEP };
    for (; p->rule <= t->n_rules; p->rule++, buf_reset(&p->at)) {
        w.conflicts = p->rule == t->n_rules;
        if (!w.conflicts && (t->rules[p->rule].group != p->group || t->rules[p->rule].type))
            continue;
        w.prefix = w.conflicts ? keys_prefix(KEYS_CONFLICT) : t->rules[p->rule].prefix;
        kv_scan(p->state->kv, p->at.len ? buf_all(&p->at) : w.prefix, p->revision, visit_key, &w);
        if (w.paused)
            return true;
    }
    while (w.budget) {
        const struct non_kv_item *x = region_snapshot_next_non_kv_item(p);
        if (!x)
            return false;
        struct region_entry e = region_entry_from_non_kv_item(p->state, x);
        w.budget--;
        if (!(x->space & SPACE_HIDDEN))
            visit_and_charge(&w, &e);
    }
    return true;
}
