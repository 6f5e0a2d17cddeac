/* The units of a planner, and how writes make them run again; see planner.h. */
#include "core/config/change/planner.h"
#include "base/check.h"
#include "base/siphash.h"
#include "base/vec.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/read_index.h"
#include "core/config/config_int.h"

enum {
    GROUP_CHANGES = 20,  /* They may take as much validation work as one ordinary request. */
    HISTORY_WRITES = 256 /* followed in one step */
};

/* What a unit has to tell the caller. A unit that runs again replaces its own. */
struct notes {
    size_t unchanged, n_warnings;
    int64_t rollout;
    char warning[CHANGE_WARNING_MAX];
    struct flag_notes flags;
};

struct unit {
    enum { UNIT_WINDOW, UNIT_GROUP, UNIT_DELETIONS } kind;
    struct unit *next;     /* the window that follows */
    struct unit *next_due; /* in the queue of its kind */
    bool is_due;
    int64_t revision; /* at which it has last run */
    size_t section;
    struct span from, until; /* a window's names, or a group's keys */
    struct change *items;    /* a window's changes */
    size_t n, n_edits, bytes;
    struct guard_counts deleted; /* of a group */
    struct notes notes;
};

struct queue {
    struct unit *first, *last;
};

/* Everything that is discarded when the planner starts over. */
struct work_done {
    struct arena arena;
    struct read_index reads;
    struct map listed; /* from the hash of a key in the request's list to its window */
    struct unit *windows, *last_window, deletions;
    VEC(struct unit *) groups;
    struct queue due[UNIT_DELETIONS + 1];
    size_t n_sections, n, n_edits, bytes;
    bool is_merged, has_flags;
    VEC(struct change) items; /* of all windows, sorted */
    VEC(struct kv_op) ops;    /* the same without their reasons, for validation */
    struct config_validator *validator;
    struct kv_cursor history; /* the first write that has not been followed */
    uint64_t auth_revision;
};

struct change_planner {
    struct change_set *c;
    struct alloc *alloc;
    struct arena scratch; /* of the window that has run last */
    struct notes given;   /* what the set had to tell before it was planned */
    struct work_done w;
    bool has_begun, has_failed;
    struct unit *running;
    struct config_write_options options;
    struct kv_txn txn;
    enum err err;
    const char *detail;
    struct config_errors errors;
    int64_t written_at; /* the revision of the write that is being followed */
    unsigned rounds;
    bool is_repeating, awaits_own_part;
    bool has_asked_for_parts;
    /* Parts are written in the order of the keys. This is the last key that one has written. */
    struct buf written_until;
    size_t unchanged; /* before the first part */
};

/* The validation consults indexes of these keys, which no read of the store shows. So any write to
 * them makes the planner start over. */
static const enum keys_prefix_id indexed[] = { KEYS_ENV, KEYS_GUARD, KEYS_ROLLOUT };

static bool is_indexed(struct span key)
{
    for (size_t i = 0; i < sizeof(indexed) / sizeof(*indexed); i++)
        if (span_starts(key, keys_prefix(indexed[i])))
            return true;
    return false;
}

static void fail(struct change_planner *p, enum err e, const char *detail)
{
    p->has_failed = true;
    p->err = e;
    p->detail = detail;
}

/* True if the changes themselves will be written, and not a draft or a rollout that lists them. */
static bool is_written(const struct change_set *c)
{
    return !c->as && !c->only_lists && (!c->draft || c->draft->verb == DRAFT_PUBLISH);
}

/* ---- notes ---- */

/* Moves the notes out of the set. */
static void take_notes(struct change_set *c, struct notes *out)
{
    *out = (struct notes){ .unchanged = c->unchanged,
                           .n_warnings = c->n_warnings,
                           .rollout = c->unchanged_key_rollout,
                           .flags = c->flags };
    memcpy(out->warning, c->warning, sizeof(out->warning));
    change_set_clear_warnings(c);
    c->unchanged = c->so_before = 0;
    c->unchanged_key_rollout = 0;
}

static void add_notes(struct change_set *c, const struct notes *notes)
{
    c->unchanged += notes->unchanged;
    if (notes->rollout)
        c->unchanged_key_rollout = notes->rollout;
    flag_notes_add(&c->flags, &notes->flags);
    if (!notes->n_warnings || (c->n_warnings && !strcmp(c->warning, notes->warning)))
        return;
    change_set_warn(c, notes->warning);
    c->n_warnings += notes->n_warnings - 1;
}

static void collect_notes(struct change_planner *p)
{
    struct notes discarded;
    take_notes(p->c, &discarded);
    add_notes(p->c, &p->given);
    for (const struct unit *u = p->w.windows; u; u = u->next)
        add_notes(p->c, &u->notes);
    for (size_t i = 0; i < p->w.groups.n; i++)
        add_notes(p->c, &p->w.groups.items[i]->notes);
    if (p->c->earlier.changed)
        p->c->unchanged = p->unchanged;
    p->c->so_before = p->c->unchanged;
}

/* ---- units ---- */

static void make_due(struct work_done *w, struct unit *u)
{
    struct queue *q = &w->due[u->kind];
    if (u->is_due)
        return;
    u->is_due = true;
    u->next_due = NULL;
    *(q->first ? &q->last->next_due : &q->first) = u;
    q->last = u;
}

static struct unit *add_window(struct work_done *w, struct unit *after, size_t section,
                               struct span from, struct span until)
{
    struct unit *u = ARENA_NEW(&w->arena, struct unit);
    struct unit **link = after ? &after->next : &w->windows;
    *u = (struct unit){
        .kind = UNIT_WINDOW, .next = *link, .section = section, .from = from, .until = until
    };
    *link = u;
    w->last_window = u->next ? w->last_window : u;
    make_due(w, u);
    return u;
}

static void discard(struct change_planner *p)
{
    struct work_done *w = &p->w;
    if (!p->has_begun)
        return;
    config_validator_close(w->validator);
    read_index_close(&w->reads);
    map_close(&w->listed);
    VEC_CLOSE(&w->groups, p->alloc);
    VEC_CLOSE(&w->items, p->alloc);
    VEC_CLOSE(&w->ops, p->alloc);
    arena_close(&w->arena);
    p->c->items = NULL;
    p->c->n = p->c->cap = p->c->n_faults = 0;
}

static void start_over(struct change_planner *p, const struct kv *kv)
{
    struct work_done *w = &p->w;
    discard(p);
    p->rounds += p->has_begun && !p->awaits_own_part;
    p->has_begun = true;
    *w = (struct work_done){ .deletions = { .kind = UNIT_DELETIONS },
                             .history = { .revision = kv_revision(kv) + 1 },
                             .auth_revision = auth_revision(p->c->world->machine->auth) };
    arena_open(&w->arena, p->alloc);
    read_index_open(&w->reads, p->alloc);
    map_open(&w->listed, p->alloc);
    w->validator = config_validator_open(p->c->world, &p->options, &p->txn, &w->arena, &p->errors);
    struct unit *first = add_window(w, NULL, 0, SPAN_NONE, SPAN_NONE);
    for (size_t i = 0; i < sizeof(indexed) / sizeof(*indexed); i++)
        read_index_add(&w->reads, keys_prefix(indexed[i]), keys_prefix_end(indexed[i]), first);
}

static void on_read(void *context, struct span key, struct span range_end)
{
    struct change_planner *p = context;
    if (!p->c->window.is_measuring && (range_end.len || !is_indexed(key)))
        read_index_add(&p->w.reads, key, range_end, p->running);
}

/* ---- planning a window ---- */

static void keep_items(struct change_planner *p, struct unit *u)
{
    struct work_done *w = &p->w;
    const struct change_set *c = p->c;
    w->n += c->n - u->n;
    w->n_edits -= u->n_edits;
    w->bytes -= u->bytes;
    /* The merged list still points to the old items' bytes, and compares the new ones with them. */
    const struct change *old = u->items, *old_end = u->items + u->n;
    u->items = c->n ? arena_alloc(&w->arena, c->n * sizeof(*u->items)) : NULL;
    u->n = c->n;
    u->n_edits = u->bytes = 0;
    for (size_t i = 0; i < c->n; i++) {
        struct change *x = memcpy(&u->items[i], &c->items[i], sizeof(*x));
        while (old < old_end && span_compare(old->key, x->key) < 0)
            old++;
        bool is_known = old < old_end && span_equal(old->key, x->key);
        x->key = is_known ? old->key : arena_copy(&w->arena, x->key);
        x->value = is_known && span_equal(old->value, x->value) ? old->value
                                                                : arena_copy(&w->arena, x->value);
        x->pointer = is_known ? old->pointer : arena_copy(&w->arena, x->pointer);
        x->before = NULL;
        u->n_edits += x->deletes || x->there;
        u->bytes += change_size_bytes(c, x);
    }
    w->n_edits += u->n_edits;
    w->bytes += u->bytes;
    w->is_merged = false;
}

/* Refuses as soon as the set is known to be too large. */
static void check_size(struct change_planner *p)
{
    const struct work_done *w = &p->w;
    const struct change_set *c = p->c;
    bool may_split = is_written(c) && !c->draft;
    if (w->n + c->earlier.changed > CHANGE_PARTS_CHANGES_MAX || w->bytes > CHANGE_PARTS_BYTES_MAX)
        fail(p, ERR_CHANGES, "one request can have 500,000 changes, of 256 MiB in total: split it");
    else if ((w->n <= CHANGES_MAX && w->bytes <= CHANGE_BYTES_MAX) || c->only_lists)
        return;
    else if (!may_split)
        fail(p, ERR_CHANGES, CHANGES_LIMIT_MESSAGE ": split it");
    else if (!p->has_asked_for_parts && !c->earlier.changed && !(c->import && !w->n_edits))
        fail(p, ERR_CHANGES,
             CHANGES_LIMIT_MESSAGE ", so nothing was written: split it, or use parts=true, with "
                                   "which readers see it half done for a moment");
}

/* Checks the items that a request lists, before the unchanged ones are dropped. A response tells
 * whether keys have a value, even if it only counts them, so each needs the permission to read. */
static enum err check_listed(struct change_planner *p, struct unit *u)
{
    struct change_set *c = p->c;
    for (const struct change *x = c->items; x < c->items + c->n; x++) {
        enum err e = config_authorize_read(c->world, x->key, SPAN_NONE);
        if (e != ERR_OK)
            return e;
        uint64_t hash = siphash((struct siphash_key){ 0 }, x->key, SPAN_NONE);
        const struct unit *other = map_get(&p->w.listed, hash);
        if (other && other != u)
            change_set_add_error(c, ERR_KEY_DUPLICATE, x->pointer, "this key is changed twice");
        map_set(&p->w.listed, hash, u);
    }
    return ERR_OK;
}

/* The keys of earlier parts are done. Their preconditions no longer hold, and a later write of
 * somebody else must stay. */
static void drop_written(struct change_planner *p)
{
    struct change_set *c = p->c;
    size_t kept = 0;
    for (size_t i = 0; i < c->n; i++)
        if (span_compare(c->items[i].key, buf_all(&p->written_until)) > 0)
            c->items[kept++] = c->items[i];
    c->n = kept;
}

static void plan_window(struct change_planner *p, struct unit *u, const struct kv *kv)
{
    struct work_done *w = &p->w;
    struct change_set *c = p->c;
    arena_reset(&p->scratch);
    c->items = NULL;
    c->n = c->cap = c->n_faults = 0;
    c->window = (struct change_window){ u->section, w->n_sections, u->from, u->until, false };
    enum err e = c->plan(c, kv, &p->scratch);
    if (e == ERR_OK && !c->n_faults && c->list && !c->draft)
        e = check_listed(p, u);
    if (c->earlier.changed)
        drop_written(p);
    if (e == ERR_OK && !c->only_lists)
        change_set_drop_unchanged(c, kv, &p->scratch);
    if (e != ERR_OK || c->n_faults) {
        fail(p, e, NULL);
        return;
    }
    for (size_t i = 0; i < c->n_guards; i++)
        kv_note_read(kv, c->guards[i].key, c->guards[i].range_end);
    keep_items(p, u);
    w->n_sections = c->window.n_sections;
    if (!span_equal(c->window.until, u->until)) {
        struct span rest = arena_copy(&w->arena, c->window.until);
        add_window(w, u, u->section, rest, u->until);
        u->until = rest;
    } else if (u == w->last_window && u->section + 1 < w->n_sections) {
        add_window(w, u, u->section + 1, SPAN_NONE, SPAN_NONE);
    }
    check_size(p);
}

/* ---- merging the windows ---- */

static void repeat_group(void *context, void *reader)
{
    struct unit *u = reader;
    if (u->kind != UNIT_WINDOW)
        make_due(context, u);
}

/* The validation sees the planned changes as if they were stored. So a change that differs now is
 * like a write, for the groups that have read its key and for its own. */
static void revalidate(struct work_done *w, struct span key)
{
    size_t low = 1, high = w->groups.n;
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (span_compare(w->groups.items[mid]->from, key) <= 0)
            low = mid + 1;
        else
            high = mid;
    }
    make_due(w, w->groups.items[low - 1]);
    read_index_visit(&w->reads, key, repeat_group, w);
}

static bool is_same_change(const struct change *a, const struct change *b)
{
    return a->deletes == b->deletes && a->type == b->type &&
           (a->value.data == b->value.data || span_equal(a->value, b->value));
}

static void revalidate_differences(struct work_done *w, const struct change *now, size_t n)
{
    const struct change *old = w->items.items, *old_end = old + w->items.n, *end = now + n;
    while (old < old_end || now < end) {
        int order = old == old_end                   ? 1
                    : now == end                     ? -1
                    : old->key.data == now->key.data ? 0
                                                     : span_compare(old->key, now->key);
        if (order || !is_same_change(old, now))
            revalidate(w, order <= 0 ? old->key : now->key);
        old += order <= 0;
        now += order >= 0;
    }
}

static void add_groups(struct change_planner *p)
{
    struct work_done *w = &p->w;
    for (size_t i = 0; i < w->items.n; i += GROUP_CHANGES) {
        struct unit *u = ARENA_NEW(&w->arena, struct unit);
        u->kind = UNIT_GROUP;
        u->from = i ? w->items.items[i].key : SPAN_NONE;
        u->until =
            i + GROUP_CHANGES < w->items.n ? w->items.items[i + GROUP_CHANGES].key : SPAN_NONE;
        VEC_PUSH(&w->groups, p->alloc, u);
        make_due(w, u);
    }
}

/* Two windows may both need a change, as promoted flags need their segment. */
static void drop_repetitions(struct change_planner *p, struct change_set *all)
{
    size_t kept = 0;
    for (const struct change *x = all->items; x < all->items + all->n; x++)
        if (!kept || !span_equal(all->items[kept - 1].key, x->key))
            all->items[kept++] = *x;
        else if (!is_same_change(&all->items[kept - 1], x))
            change_set_add_error(p->c, ERR_KEY_DUPLICATE, x->pointer, "this key is changed twice");
    all->n = kept;
    if (p->c->n_faults)
        fail(p, ERR_OK, NULL);
}

static void build_ops(struct change_planner *p)
{
    static const struct change_set without_log;
    struct work_done *w = &p->w;
    VEC_RESERVE(&w->ops, p->alloc, w->items.n);
    w->ops.n = 0;
    w->has_flags = false;
    for (const struct change *x = w->items.items; x < w->items.items + w->items.n; x++) {
        w->ops.n += change_append_kv_ops(&without_log, x, NULL, &w->ops.items[w->ops.n]);
        w->has_flags |= span_starts(x->key, keys_prefix(KEYS_FLAG)) ||
                        span_starts(x->key, keys_prefix(KEYS_FLAGSET));
    }
    p->txn = (struct kv_txn){ .success = w->ops.items, .n_success = w->ops.n };
}

static void merge(struct change_planner *p)
{
    struct work_done *w = &p->w;
    struct change_set *c = p->c;
    struct change_set all = { .log = c->log, .is_wide = c->is_wide };
    struct arena arena;
    arena_open(&arena, p->alloc);
    all.items = arena_alloc(&arena, (w->n + 1) * sizeof(*all.items));
    for (const struct unit *u = w->windows; u; all.n += u->n, u = u->next)
        if (u->n)
            memcpy(all.items + all.n, u->items, u->n * sizeof(*u->items));
    change_set_sort_by_key(&all, &arena);
    drop_repetitions(p, &all);
    if (w->groups.n)
        revalidate_differences(w, all.items, all.n);
    VEC_RESERVE(&w->items, p->alloc, all.n + 1);
    memcpy(w->items.items, all.items, all.n * sizeof(*all.items));
    w->items.n = all.n;
    w->is_merged = true;
    /* A small set is validated like any other, and a draft or rollout when it is made. */
    bool validates = !c->as && !c->only_lists && change_set_exceeds_one_txn(&all);
    arena_close(&arena);
    if (validates && !w->groups.n)
        add_groups(p);
    if (w->groups.n)
        build_ops(p);
    p->options = *c->consent;
    p->options.as_draft |= c->draft && !is_written(c);
}

/* ---- validating ---- */

/* This precedes the validation, so that an unauthorized caller learns nothing about schemas. */
static enum err authorize_writes(const struct change_planner *p, size_t from, size_t to)
{
    const struct change_set *c = p->c;
    struct request r = { .type = REQUEST_TXN,
                         .txn = { .success = p->txn.success + from, .n_success = to - from } };
    enum err e = c->draft ? ERR_OK : config_authorize(c->world, &r);
    if (e != ERR_PERMISSION_DENIED || !c->dry_run || !c->consent->as_draft)
        return e;
    struct change_set group = { .world = c->world,
                                .items = p->w.items.items + from,
                                .n = to - from };
    return draft_check_permission_to_propose(&group, SPAN_NONE);
}

static void validate_group(struct change_planner *p, struct unit *u, const struct kv *kv)
{
    struct work_done *w = &p->w;
    const struct change_set all = { .items = w->items.items, .n = w->items.n };
    size_t from = change_set_seek(&all, u->from);
    size_t to = u->until.len ? change_set_seek(&all, u->until) : all.n;
    bool stop = false, had_deletions = u->deleted.n > 0;
    enum err e = authorize_writes(p, from, to);
    if (e != ERR_OK) {
        p->errors = (struct config_errors){ 0 };
        fail(p, e, NULL);
        return;
    }
    for (size_t i = from; i < to; i++)
        kv_note_read(kv, w->items.items[i].key, SPAN_NONE);
    e = config_validator_check(w->validator, kv, from, to, &u->deleted, &stop);
    if (had_deletions || u->deleted.n)
        make_due(w, &w->deletions);
    /* The other groups still run, so that the response lists their errors too. */
    if (e != ERR_OK && (stop || !w->due[UNIT_GROUP].first))
        fail(p, e, NULL);
}

static void validate_deletions(struct change_planner *p, const struct kv *kv)
{
    struct work_done *w = &p->w;
    struct guard_counts all = { 0 };
    for (size_t i = 0; i < w->groups.n; i++)
        guard_counts_add(&all, &w->groups.items[i]->deleted, &w->arena);
    enum err e = config_validator_check_deletions(w->validator, kv, &all);
    if (e != ERR_OK)
        fail(p, e, NULL);
}

static void run(struct change_planner *p, struct queue *q, struct kv *kv)
{
    struct unit *u = p->running = q->first;
    q->first = u->next_due;
    u->is_due = false;
    u->revision = kv_revision(kv);
    take_notes(p->c, &u->notes);
    kv_observe(kv, on_read, p);
    if (u->kind == UNIT_WINDOW)
        plan_window(p, u, kv);
    else if (u->kind == UNIT_GROUP)
        validate_group(p, u, kv);
    else
        validate_deletions(p, kv);
    kv_observe(kv, NULL, NULL);
    take_notes(p->c, &u->notes);
}

/* ---- following the history ---- */

static void repeat_reader(void *context, void *reader)
{
    struct change_planner *p = context;
    struct unit *u = reader;
    if (u->revision >= p->written_at)
        return;
    make_due(&p->w, u);
    p->rounds += !p->is_repeating && !p->awaits_own_part;
    p->is_repeating = true;
}

struct referrer {
    struct change_planner *p;
    struct arena *arena;
};

/* A new reference widens what a change of its target affects. No unit has read the referring key,
 * so this counts as a write of the target. The index ignores the environment of a key. */
static void repeat_for_target(void *context, const struct reference *r)
{
    struct referrer *x = context;
    if (!r->secret)
        read_index_visit(&x->p->w.reads, config_build_store_key(x->arena, SPAN_NONE, r->key),
                         repeat_reader, x->p);
}

static void follow_write(struct referrer *x, const struct kv_version *v)
{
    struct change_planner *p = x->p;
    struct span key = kv_key(v), value = v->tombstone ? SPAN_NONE : kv_value(v);
    p->written_at = v->mod_revision;
    read_index_visit(&p->w.reads, key, repeat_reader, p);
    if (span_starts(key, keys_prefix(KEYS_CONFIG)) && resolve_has_references(value))
        config_for_each_reference(value, v->type, x->arena, repeat_for_target, x);
    /* A flag can depend on another in too many ways to name its targets here. */
    bool is_flag = span_starts(key, keys_prefix(KEYS_FLAG));
    if (p->w.has_flags && (is_flag ? flag_might_have_dependencies(value)
                                   : span_starts(key, keys_prefix(KEYS_FLAGSET))))
        for (size_t i = 0; i < p->w.groups.n; i++)
            repeat_reader(p, p->w.groups.items[i]);
}

/* Returns false if there was nothing to follow. */
static bool follow_history(struct change_planner *p, const struct kv *kv)
{
    struct work_done *w = &p->w;
    const struct kv_version *page[HISTORY_WRITES];
    struct arena arena;
    struct referrer x = { p, &arena };
    bool is_lost = w->history.revision <= kv_compact_revision(kv) ||
                   w->auth_revision != auth_revision(p->c->world->machine->auth);
    size_t n = is_lost ? 0 : kv_past(kv, &w->history, page, HISTORY_WRITES);
    arena_open(&arena, p->alloc);
    for (size_t i = 0; i < n && !is_lost; i++) {
        is_lost = is_indexed(kv_key(page[i]));
        follow_write(&x, page[i]);
    }
    arena_close(&arena);
    if (is_lost)
        start_over(p, kv);
    else if (n < HISTORY_WRITES)
        w->history = (struct kv_cursor){ .revision = kv_revision(kv) + 1 };
    return is_lost || n > 0;
}

/* ---- the planner ---- */

struct change_planner *change_planner_open(struct change_set *c, struct alloc *alloc)
{
    struct change_planner *p = mem_zero(alloc, sizeof(*p));
    p->c = c;
    p->alloc = alloc;
    p->has_asked_for_parts = c->in_parts;
    arena_open(&p->scratch, alloc);
    buf_open(&p->written_until, alloc);
    if (!c->is_planned)
        change_set_clear_warnings(c);
    c->unchanged = c->n_guards = 0;
    take_notes(c, &p->given);
    c->planner = p;
    return p;
}

void change_planner_close(struct change_planner *p)
{
    if (p->c->planner == p) {
        p->c->planner = NULL;
        p->c->basis = NULL;
    }
    discard(p);
    arena_close(&p->scratch);
    buf_close(&p->written_until);
    mem_free(p->alloc, p, sizeof(*p));
}

bool change_planner_step(struct change_planner *p, struct kv *kv)
{
    struct work_done *w = &p->w;
    if (p->has_failed)
        return false;
    if (!p->has_begun)
        start_over(p, kv);
    /* A begun revision is followed to its end first, so that no unit runs twice for it. */
    if (w->history.sub)
        (void)follow_history(p, kv);
    else if (w->due[UNIT_WINDOW].first)
        run(p, &w->due[UNIT_WINDOW], kv);
    else if (!w->is_merged)
        merge(p);
    else if (w->due[UNIT_GROUP].first)
        run(p, &w->due[UNIT_GROUP], kv);
    else if (w->due[UNIT_DELETIONS].first)
        run(p, &w->due[UNIT_DELETIONS], kv);
    else {
        p->is_repeating = false;
        return follow_history(p, kv);
    }
    return !p->has_failed;
}

unsigned change_planner_rounds(const struct change_planner *p)
{
    return p->rounds;
}

void change_planner_part_written(struct change_planner *p)
{
    struct change_set *c = p->c;
    size_t n = c->n - c->n_left;
    c->earlier = change_set_count(c, n);
    buf_reset(&p->written_until);
    buf_span(&p->written_until, c->items[n - 1].key);
    p->unchanged = c->unchanged;
    p->rounds = 0;
    p->awaits_own_part = true;
}

/* Before the first part is written, the quotas must have room for all of them. */
static void prepare_parts(struct change_planner *p, struct arena *arena)
{
    struct change_set *c = p->c;
    struct request all = { .type = REQUEST_TXN, .txn = p->txn };
    bool is_over = c->n > CHANGES_MAX || p->w.bytes > CHANGE_BYTES_MAX;
    c->in_parts |= is_over;
    if (!is_over || c->earlier.changed)
        return;
    enum err e = machine_would(c->world->machine, &all, arena);
    if (e != ERR_OK)
        fail(p, e, NULL);
}

static void describe_failure(const struct change_planner *p, struct change_outcome *out)
{
    change_outcome_set_error(out, p->err, p->detail);
    out->set = p->c;
    out->faults = p->errors;
    if (p->errors.n)
        out->kind = OUTCOME_RULE_VIOLATED;
    else if (p->err == ERR_OK)
        out->kind = OUTCOME_INVALID;
}

bool change_planner_take_result(struct change_planner *p, const struct kv *kv, struct arena *arena,
                                struct change_outcome *out)
{
    struct work_done *w = &p->w;
    struct change_set *c = p->c;
    collect_notes(p);
    p->awaits_own_part = false;
    c->items = w->items.items;
    c->n = c->cap = w->is_merged ? w->items.n : 0;
    for (struct change *x = c->items; x < c->items + c->n; x++)
        x->before = kv_get(kv, x->key, 0);
    c->is_validated = w->groups.n > 0 && change_set_exceeds_one_txn(c);
    c->basis = NULL;
    if (!p->has_failed) {
        CHECK(w->history.revision == kv_revision(kv) + 1);
        struct request_basis *basis = ARENA_NEW(arena, struct request_basis);
        *basis = read_index_basis(&w->reads, kv_revision(kv), arena);
        c->basis = basis;
    }
    if (!p->has_failed && c->is_validated)
        prepare_parts(p, arena);
    if (p->has_failed)
        describe_failure(p, out);
    return !p->has_failed;
}
