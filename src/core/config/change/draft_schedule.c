/* The schedule of drafts: when each is due, what it will change, and which others it follows.
 *
 * Several scheduled drafts can change one key, as the start and the end of a sale do. They are
 * published in the order of their times. So a draft follows every scheduled draft that is published
 * while it is scheduled itself, and their writes are no conflicts. Nothing links the drafts: each
 * can be canceled, or moved if that harms no other, and any other write is still a conflict. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/change/draft_approvals.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/change/draft_int.h"
#include "core/config/change/flag_edit.h"
#include "core/config/change/flag_hash.h"
#include "core/flagset/flagset.h"
#include "core/flagset/switch.h"
#include "core/rollout/rollout.h"

/* Limits on the total size of the scheduled drafts that a kill switch parses, and that any other
 * request does. */
enum { SCHEDULED_BYTES_MAX = 4 << 20, NEIGHBOR_BYTES_MAX = 32 << 20 };

bool draft_parse_schedule_key(struct span key, int64_t *at_ms, int64_t *id)
{
    struct span s = span_from(key, keys_prefix(KEYS_DRAFT_DUE).len);
    return s.len == 33 && s.data[16] == '/' && number_read(span_of(s.data, 16), at_ms) &&
           number_read(span_from(s, 17), id);
}

int64_t draft_scheduled_time_ms(const struct kv_version *due)
{
    int64_t at_ms, id;
    return draft_parse_schedule_key(kv_key(due), &at_ms, &id) ? at_ms : 0;
}

/* ---- the drafts that a draft has followed ---- */

bool draft_was_published_on_schedule(const struct kv_version *state)
{
    return span_starts(kv_value(state), SPAN("{\"state\":\"published\",\"at_ms\":"));
}

bool draft_has_predecessors(const struct draft *d, const struct kv *kv)
{
    struct draft_cache *p = d->cache;
    if (p->predecessors || !d->since_ms)
        return p->n_predecessors > 0;
    struct kv_range range = { .key = keys_prefix(KEYS_DRAFT),
                              .range_end = keys_prefix_end(KEYS_DRAFT) };
    struct kv_range_result all;
    enum err e = kv_range(kv, &range, p->arena, &all);
    CHECK(e == ERR_OK);
    p->scanned = all.n;
    p->predecessors = ARENA_ARRAY(p->arena, struct draft_predecessor, all.n + 1);
    for (size_t i = 0; i < all.n; i++) {
        const struct kv_version *v = all.items[i];
        if (kv_updated_ms(v) >= d->since_ms && draft_was_published_on_schedule(v) &&
            (d->state == DRAFT_SCHEDULED || draft_key_is_newer(d->state_key, v)))
            p->predecessors[p->n_predecessors++] =
                (struct draft_predecessor){ draft_id_of_state_key(kv_key(v)), v->mod_revision };
    }
    return p->n_predecessors > 0;
}

/* Returns the ID of the predecessor that wrote `v`, or 0. */
static int64_t find_writer(const struct draft *d, const struct kv *kv, const struct kv_version *v)
{
    for (size_t i = 0; draft_has_predecessors(d, kv) && i < d->cache->n_predecessors; i++)
        if (d->cache->predecessors[i].revision == v->mod_revision)
            return d->cache->predecessors[i].id;
    return 0;
}

static struct span mark_of(const struct draft *d, size_t i)
{
    bool has_mark = jdoc_is(d->marks, JDOC_ARRAY) && i < d->marks->n;
    return has_mark && d->marks->items[i].type == JDOC_STRING ? d->marks->items[i].text : SPAN_NONE;
}

/* True if `v`, which is NULL for a missing key, is what the key of change i was at the proposal. */
static bool is_base(const struct draft *d, size_t i, const struct kv_version *v)
{
    char mark[2 * NUMBER_TEXT_MAX];
    int64_t then;
    if (v && (v->stamped || span_starts(kv_key(v), keys_prefix(KEYS_SECRET))))
        return span_equal(mark_of(d, i), draft_version_mark(v, mark));
    return jdoc_to_uint(&d->base->items[i], &then) && then == (v ? v->mod_revision : 0);
}

/* The same for the version before `v`, which the history no longer has. */
static bool comes_after_base(const struct draft *d, size_t i, const struct kv_version *v)
{
    char number[NUMBER_TEXT_MAX + 1];
    if (!v->tombstone && kv_is_creation(v))
        return is_base(d, i, NULL);
    size_t n = number_text((double)(kv_get_cumulative_version_number(v) - !v->tombstone), number);
    number[n++] = '@';
    return span_starts(mark_of(d, i), span_of(number, n));
}

/* True if only predecessors have written the key of change i since the proposal. Sets *base to the
 * version of that time, or to NULL if there was none or it is no longer kept. */
static bool trace_base(const struct draft *d, size_t i, const struct kv *kv, struct span key,
                       const struct kv_version **base)
{
    const struct kv_version *v, *oldest = NULL;
    *base = kv_get(kv, key, 0);
    while (!is_base(d, i, *base)) {
        *base = NULL;
        if (!oldest && !kv_versions(kv, key, 0, &v, 1))
            return false;
        if (!find_writer(d, kv, v))
            return false;
        oldest = v;
        if (!kv_versions(kv, key, oldest->mod_revision - 1, &v, 1))
            return comes_after_base(d, i, oldest);
        *base = v->tombstone ? NULL : v;
    }
    return true;
}

static bool switches_off(const struct change *x, struct arena *arena)
{
    return !x->deletes && span_starts(x->key, keys_prefix(KEYS_FLAG)) &&
           flagset_is_flag_switched_off(x->value, arena);
}

/* True if change i may follow the draft `switcher`, which switches its flag off. To switch the flag
 * on, its author must have meant that: the other draft was there, and the change either switches on
 * a flag that was off, or does nothing but restore the flag. */
static bool may_follow_switch_off(const struct draft *d, size_t i, const struct change *x,
                                  int64_t switcher, const struct kv *kv)
{
    struct arena *arena = d->cache->arena;
    const struct kv_version *base;
    if (switches_off(x, arena))
        return true;
    if (switcher > d->id || !trace_base(d, i, kv, x->key, &base))
        return false;
    if (!base)
        return x->deletes && is_base(d, i, NULL);
    return flagset_is_flag_switched_off(kv_value(base), arena) ||
           (!x->deletes && span_equal(kv_value(base), x->value));
}

bool draft_base_key_was_modified(const struct draft *d, size_t i, const struct kv *kv,
                                 const struct change *x)
{
    const struct kv_version *base, *now = kv_get(kv, x->key, 0);
    if (is_base(d, i, now))
        return false;
    if (!trace_base(d, i, kv, x->key, &base))
        return true;
    return now && span_starts(x->key, keys_prefix(KEYS_FLAG)) &&
           flagset_is_flag_switched_off(kv_value(now), d->cache->arena) &&
           !may_follow_switch_off(d, i, x, find_writer(d, kv, now), kv);
}

static const struct kv_version *find_inherited_flag(const struct kv *kv, struct span key,
                                                    struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX], environment, name;
    if (!flagset_key_split(key, &environment, &name) ||
        environment_load_ancestry(kv, environment, 0, arena, chain) < 2)
        return NULL;
    return flag_find_effective(kv, flagset_key(arena, chain[1], name), arena);
}

/* Returns the flag from which change i was made, or NULL if there was none or it is not known. */
static const struct kv_version *find_base_flag(const struct draft *d, size_t i, const struct kv *kv,
                                               struct span key, struct arena *arena)
{
    const struct kv_version *base;
    if (!trace_base(d, i, kv, key, &base))
        return NULL;
    return !base && is_base(d, i, NULL) ? find_inherited_flag(kv, key, arena) : base;
}

void draft_load_changes(struct change_set *c, const struct draft *d, const struct kv *kv,
                        struct arena *arena)
{
    draft_parse_changes(c, d, arena);
    for (size_t i = 0; i < c->n && i < d->base->n && d->since_ms; i++) {
        struct change *x = &c->items[i];
        bool sets_flag = !x->deletes && span_starts(x->key, keys_prefix(KEYS_FLAG));
        const struct kv_version *now = sets_flag ? kv_get(kv, x->key, 0) : NULL;
        if (!now || is_base(d, i, now))
            continue;
        const struct kv_version *base = find_base_flag(d, i, kv, x->key, arena);
        if (base)
            x->value = flag_edit_repeat_switch(kv_value(base), x->value, kv_value(now), arena);
    }
}

/* ---- the changes that scheduled drafts will make ---- */

/* Adds to `out` the key of the flag `name` in each ancestor of the environment. An empty `name`
 * adds the prefix of all flags.
 *
 * Each item's `before` is set to the draft's record, so that callers can tell whether a flag was
 * written after the draft. They skip such a flag, because it already conflicts with the draft. */
static void add_inherited_flags(const struct kv *kv, const struct draft *d, struct span environment,
                                struct span name, struct arena *arena, struct change_set *out)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_load_ancestry(kv, environment, 0, arena, chain);
    for (size_t i = 1; i < levels; i++)
        *change_set_add_item(out, arena) =
            (struct change){ .key = flagset_key(arena, chain[i], name), .before = d->record };
}

/* A walk over those changes, in the order of their times. */
struct walk {
    const struct kv *kv;
    struct arena *arena, scratch;
    void (*visit)(struct walk *w, const struct draft *d, size_t i, const struct change *x);
    struct change_set *changes;
    size_t bytes_max;
    int64_t own, at_ms; /* the ID and the time of a draft that is left out */
    bool only_earlier;  /* The walk ends at that time. */
    bool saw_earlier;
    void *context;
};

static bool is_earlier(const struct walk *w, int64_t at_ms, int64_t id)
{
    return at_ms < w->at_ms || (at_ms == w->at_ms && id < w->own);
}

/* Returns false if the drafts are too large to read them all. */
static bool walk_scheduled_changes(struct walk *w)
{
    struct kv_range all = { .key = keys_prefix(KEYS_DRAFT_DUE),
                            .range_end = keys_prefix_end(KEYS_DRAFT_DUE),
                            .limit = DRAFT_KEYS_MAX };
    struct kv_range_result found;
    size_t bytes = 0;
    enum err e = kv_range(w->kv, &all, w->arena, &found);
    CHECK(e == ERR_OK);
    arena_open(&w->scratch, w->arena->alloc);
    for (size_t i = 0; i < found.n && bytes <= w->bytes_max; i++) {
        struct draft d = { .record = NULL };
        int64_t at_ms, id;
        if (!draft_parse_schedule_key(kv_key(found.items[i]), &at_ms, &id) || id == w->own)
            continue;
        if (w->only_earlier && !is_earlier(w, at_ms, id))
            break;
        w->saw_earlier |= is_earlier(w, at_ms, id);
        struct change_set *c = ARENA_NEW(&w->scratch, struct change_set);
        if (draft_find(w->kv, id, &w->scratch, &d) && d.state == DRAFT_SCHEDULED &&
            (!w->changes->world ||
             draft_effective_state(w->changes->world, w->kv, &d) == DRAFT_SCHEDULED))
            draft_parse_changes(c, &d, &w->scratch);
        for (size_t k = 0; k < c->n && k < d.base->n; k++)
            if (!draft_base_key_was_modified(&d, k, w->kv, &c->items[k]))
                w->visit(w, &d, k, &c->items[k]);
        bytes += d.cache ? d.record->value_size + d.cache->scanned : 0;
        arena_reset(&w->scratch);
    }
    arena_close(&w->scratch);
    return bytes <= w->bytes_max;
}

static void add_scheduled_flag(struct walk *w, const struct draft *d, size_t i,
                               const struct change *x)
{
    (void)i;
    struct span environment, name;
    if (span_starts(x->key, keys_prefix(KEYS_ENV)))
        add_inherited_flags(w->kv, d, span_from(x->key, keys_prefix(KEYS_ENV).len), SPAN_NONE,
                            w->arena, w->changes);
    if (!span_starts(x->key, keys_prefix(KEYS_FLAG)) ||
        (!x->deletes && flagset_is_flag_switched_off(x->value, &w->scratch)))
        return;
    *change_set_add_item(w->changes, w->arena) =
        (struct change){ .key = arena_copy(w->arena, x->key) };
    if (!kv_get(w->kv, x->key, 0) && flagset_key_split(x->key, &environment, &name))
        add_inherited_flags(w->kv, d, environment, name, w->arena, w->changes);
}

struct change_set *draft_find_due_flags(const struct kv *kv, struct arena *arena)
{
    struct walk w = { kv, arena, .visit = add_scheduled_flag, .bytes_max = SCHEDULED_BYTES_MAX };
    w.changes = ARENA_NEW(arena, struct change_set);
    /* The unread drafts could switch on any flag, so add the prefix that covers all flags. */
    if (!walk_scheduled_changes(&w))
        *change_set_add_item(w.changes, arena) = (struct change){ .key = keys_prefix(KEYS_FLAG) };
    return w.changes;
}

/* ---- scheduled drafts that share keys ---- */

/* Returns a walk whose `changes` are a sorted copy of those of `c`. Each one's `version` is its
 * index in `c`. */
static struct walk walk_beside(const struct change_set *c, int64_t own, int64_t at_ms,
                               const struct kv *kv, struct arena *arena)
{
    struct walk w = { kv, arena, .bytes_max = NEIGHBOR_BYTES_MAX, .own = own, .at_ms = at_ms };
    w.changes = ARENA_NEW(arena, struct change_set);
    w.changes->world = c->world;
    for (size_t i = 0; i < c->n; i++) {
        struct change *x = change_set_add_item(w.changes, arena);
        *x = c->items[i];
        x->version = (int64_t)i;
    }
    change_set_sort_by_key(w.changes, arena);
    return w;
}

static bool has_schedule(const struct kv *kv)
{
    return kv_has_keys(kv, keys_prefix(KEYS_DRAFT_DUE), keys_prefix_end(KEYS_DRAFT_DUE));
}

static void note_restoration(struct walk *w, const struct draft *d, size_t i,
                             const struct change *x)
{
    struct change_set *c = w->context;
    const struct change *own = change_set_find(w->changes, x->key);
    (void)d, (void)i;
    if (own && change_is_applied(own, w->kv) && !change_is_applied(x, w->kv))
        c->items[own->version].undoes_schedule = true;
}

bool draft_mark_restorations(struct change_set *c, int64_t own, const struct kv *kv,
                             struct arena *arena)
{
    size_t i = 0;
    while (i < c->n && !c->n_faults && !change_is_applied(&c->items[i], kv))
        i++;
    if (i == c->n || c->n_faults || !has_schedule(kv))
        return false;
    struct walk w = walk_beside(c, own, 0, kv, arena);
    w.visit = note_restoration;
    w.context = c;
    (void)walk_scheduled_changes(&w);
    while (i < c->n && !c->items[i].undoes_schedule)
        i++;
    return i < c->n;
}

static void note_awaited(struct walk *w, const struct draft *d, size_t i, const struct change *x)
{
    (void)i;
    if (change_set_find(w->changes, x->key))
        *(int64_t *)w->context = d->id;
}

int64_t draft_find_awaited(const struct change_set *c, const struct draft *d, const struct kv *kv,
                           struct arena *arena)
{
    struct draft rolling;
    int64_t id = 0;
    for (size_t i = 0; i < c->n && c->world->rollouts; i++) {
        const struct rollout *r = rollout_find_active_by_changed_key(
            rollout_get_rollouts_still_in_effect(c->world->rollouts), c->items[i].key);
        /* Switching a flag off ends its rollout, which may be stuck for good. */
        if (!r || r->plan.draft == id || (!d->rolls_out && switches_off(&c->items[i], arena)))
            continue;
        id = r->plan.draft;
        if (draft_find(kv, id, arena, &rolling) && rolling.at_ms)
            return id;
    }
    struct walk w = walk_beside(c, d->id, d->at_ms, kv, arena);
    w.visit = note_awaited;
    w.only_earlier = true;
    w.context = &id;
    id = 0;
    (void)walk_scheduled_changes(&w);
    return id;
}

/* The scheduled edits of a flag that come directly before and after the draft's own. */
struct adjacent_edits {
    const char *loss; /* a refusal, if one of the edits would be lost */
    bool has_later;
};

struct neighbor_search {
    const struct draft *own;
    struct draft_neighbors found;
    /* For each change, the earlier draft that will leave its flag switched off, or 0. */
    int64_t *switchers;
    struct adjacent_edits *edits; /* one for each change */
    struct change_set inherited;  /* the flags of ancestors that the draft will override */
};

static void add_neighbor(int64_t *ids, size_t *n, int64_t id)
{
    if (*n < DRAFT_NEIGHBORS_MAX && (!*n || ids[*n - 1] != id))
        ids[(*n)++] = id;
}

/* A draft holds a whole flag, so the later of two edits would drop what only the earlier has. */
static void note_flag_edit(struct walk *w, const struct draft *d, size_t i, const struct change *x,
                           const struct change *own)
{
    struct neighbor_search *s = w->context;
    struct adjacent_edits *edits = &s->edits[own->version];
    struct arena *scratch = &w->scratch;
    if (x->deletes || own->deletes || edits->has_later ||
        !span_starts(x->key, keys_prefix(KEYS_FLAG)))
        return;
    const struct kv_version *base = find_base_flag(d, i, w->kv, x->key, scratch);
    if (!base || flag_edit_is_switch(kv_value(base), x->value, scratch))
        return;
    bool earlier = is_earlier(w, d->at_ms, d->id);
    if (earlier && !(base = find_base_flag(s->own, (size_t)own->version, w->kv, x->key, scratch)))
        return;
    struct span field = flag_edit_find_lost_field(kv_value(base), (earlier ? x : own)->value,
                                                  (earlier ? own : x)->value, scratch);
    edits->has_later = !earlier;
    if (earlier)
        edits->loss = NULL;
    if (field.len)
        edits->loss = arena_format(
            w->arena,
            "draft %lld is scheduled %s to change the same flag, and the later of the two would "
            "undo the change of \"%.*s\": propose the later one with both changes",
            (long long)d->id, earlier ? "earlier" : "later", (int)field.len, field.data);
}

static void note_neighbor(struct walk *w, const struct draft *d, size_t i, const struct change *x)
{
    struct neighbor_search *s = w->context;
    const struct change *own = change_set_find(w->changes, x->key);
    bool earlier = is_earlier(w, d->at_ms, d->id);
    if (earlier && change_set_find(&s->inherited, x->key))
        s->found.refusal = arena_format(w->arena,
                                        "draft %lld is scheduled earlier to change a flag that "
                                        "this one overrides with an older "
                                        "copy: propose it again after that",
                                        (long long)d->id);
    if (!own)
        return;
    note_flag_edit(w, d, i, x, own);
    if (earlier) {
        add_neighbor(s->found.earlier, &s->found.n_earlier, d->id);
        int64_t *switcher = &s->switchers[own->version];
        if (switches_off(x, &w->scratch))
            *switcher = d->id;
        else if (*switcher && may_follow_switch_off(d, i, x, *switcher, w->kv))
            *switcher = 0;
        return;
    }
    add_neighbor(s->found.later, &s->found.n_later, d->id);
    if (switches_off(own, &w->scratch) && !may_follow_switch_off(d, i, x, w->own, w->kv))
        s->found.warning = arena_format(
            w->arena, "the later draft %lld will fail, because it would switch the flag on again",
            (long long)d->id);
}

struct draft_neighbors draft_find_neighbors(const struct change_set *c, const struct draft *d,
                                            int64_t at_ms, const struct kv *kv, struct arena *arena)
{
    struct neighbor_search s = { .own = d,
                                 .switchers = ARENA_ARRAY(arena, int64_t, c->n + 1),
                                 .edits = ARENA_ARRAY(arena, struct adjacent_edits, c->n + 1) };
    struct walk w = walk_beside(c, d->id, at_ms, kv, arena);
    struct span environment, name;
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (!x->deletes && flagset_key_split(x->key, &environment, &name) && !kv_get(kv, x->key, 0))
            add_inherited_flags(kv, d, environment, name, arena, &s.inherited);
    change_set_sort_by_key(&s.inherited, arena);
    w.visit = note_neighbor;
    w.context = &s;
    (void)walk_scheduled_changes(&w);
    for (size_t i = 0; i < c->n; i++)
        if (s.edits[i].loss)
            s.found.refusal = s.edits[i].loss;
        else if (s.switchers[i] && !may_follow_switch_off(d, i, &c->items[i], s.switchers[i], kv))
            s.found.refusal = arena_format(
                arena,
                "draft %lld is scheduled earlier to switch a flag off, and this one would switch "
                "it on again: if you mean that, schedule a draft of confman flag enable",
                (long long)s.switchers[i]);
    s.found.is_first = !w.saw_earlier;
    return s.found;
}

/* ---- the values that a draft will find ---- */

struct forecast {
    const struct change_set *caller;
    int64_t draft; /* the one that was visited last */
    bool is_readable;
};

static void note_earlier_value(struct walk *w, const struct draft *d, size_t i,
                               const struct change *x)
{
    struct forecast *f = w->context;
    const struct change *own = change_set_find(w->changes, x->key);
    (void)i;
    if (!own)
        return;
    if (f->draft != d->id)
        f->is_readable = draft_authorize_view(f->caller, d, &w->scratch) == ERR_OK;
    f->draft = d->id;
    w->changes->items[own - w->changes->items] =
        (struct change){ .key = own->key,
                         .value = arena_copy(w->arena, x->value),
                         .type = x->type,
                         .deletes = x->deletes,
                         .version = f->is_readable ? d->id : 0 };
}

const struct change_set *draft_find_earlier_changes(const struct change_set *c, int64_t own,
                                                    int64_t at_ms, const struct kv *kv,
                                                    struct arena *arena)
{
    struct forecast f = { .caller = c };
    struct walk w = walk_beside(c, own, at_ms, kv, arena);
    for (size_t i = 0; i < c->n; i++)
        w.changes->items[i].version = 0;
    w.visit = note_earlier_value;
    w.only_earlier = true;
    w.context = &f;
    return walk_scheduled_changes(&w) ? w.changes : NULL;
}

/* ---- moving a scheduled draft ---- */

/* What the scheduled drafts have made of one key so far. */
struct key_future {
    struct change last; /* Its key is empty until a draft has changed it. */
    int64_t switcher;   /* the draft that has left the flag switched off, or 0 */
    bool has_own;       /* The moved draft has had its turn. */
};

/* The schedule is played through twice: with the draft at its old time, and at its new one. */
struct move {
    int64_t at_ms[2];
    struct key_future *futures; /* two for each of the draft's changes */
    const char *refusal;
};

enum effect { EFFECT_CHANGES, EFFECT_NONE, EFFECT_FAILS };

static bool is_before_own(const struct walk *w, const struct draft *d, int64_t own_ms)
{
    return d->at_ms < own_ms || (d->at_ms == own_ms && d->id < w->own);
}

static void advance(struct walk *w, struct key_future *f, int64_t id, const struct change *x)
{
    f->last = *x;
    f->switcher = switches_off(x, &w->scratch) ? id : 0;
}

static enum effect predict(const struct walk *w, const struct key_future *f, const struct draft *d,
                           size_t i, const struct change *x)
{
    const struct change *last = &f->last;
    if (f->switcher && !may_follow_switch_off(d, i, x, f->switcher, w->kv))
        return EFFECT_FAILS;
    if (!last->key.len)
        return change_is_applied(x, w->kv) ? EFFECT_NONE : EFFECT_CHANGES;
    bool is_same = last->deletes || x->deletes
                       ? last->deletes == x->deletes
                       : last->type == x->type && span_equal(last->value, x->value);
    return is_same ? EFFECT_NONE : EFFECT_CHANGES;
}

/* True if `x` overrides an inherited flag that the moved draft changes. */
static bool overrides_own_flag(struct walk *w, const struct draft *d, const struct change *x)
{
    struct change_set inherited = { .n = 0 };
    struct span environment, name;
    if (!x->deletes && flagset_key_split(x->key, &environment, &name) && !kv_get(w->kv, x->key, 0))
        add_inherited_flags(w->kv, d, environment, name, &w->scratch, &inherited);
    for (size_t i = 0; i < inherited.n; i++)
        if (change_set_find(w->changes, inherited.items[i].key))
            return true;
    return false;
}

static void note_move(struct walk *w, const struct draft *d, size_t i, const struct change *x)
{
    struct move *m = w->context;
    const struct change *own = change_set_find(w->changes, x->key);
    enum effect effects[2] = { EFFECT_CHANGES, EFFECT_CHANGES };
    struct change kept = { .type = x->type, .deletes = x->deletes };
    if (own) {
        kept.key = own->key;
        kept.value = arena_copy(w->arena, x->value);
    }
    for (size_t t = 0; t < 2; t++) {
        bool follows = !is_before_own(w, d, m->at_ms[t]);
        struct key_future *f = own ? &m->futures[2 * (size_t)own->version + t] : NULL;
        if (f && follows && !f->has_own) {
            advance(w, f, w->own, own);
            f->has_own = true;
        }
        if (follows && overrides_own_flag(w, d, x))
            effects[t] = EFFECT_FAILS;
        else if (f)
            effects[t] = predict(w, f, d, i, x);
        if (f && effects[t] != EFFECT_FAILS)
            advance(w, f, d->id, &kept);
    }
    if (effects[1] > effects[0] && !m->refusal)
        m->refusal = arena_format(
            w->arena, "the scheduled draft %lld would then %s: move that draft first, or cancel it",
            (long long)d->id,
            effects[1] == EFFECT_FAILS ? "fail"
            : d->changes->n > 1        ? "change nothing in a key that both change"
                                       : "change nothing");
}

const char *draft_explain_harm_of_move(const struct change_set *c, const struct draft *d,
                                       int64_t at_ms, const struct kv *kv, struct arena *arena)
{
    if (d->state != DRAFT_SCHEDULED)
        return NULL;
    struct move m = { { d->at_ms, at_ms },
                      .futures = ARENA_ARRAY(arena, struct key_future, 2 * c->n + 1) };
    struct walk w = walk_beside(c, d->id, at_ms, kv, arena);
    w.visit = note_move;
    w.context = &m;
    (void)walk_scheduled_changes(&w);
    return m.refusal;
}
