/* Plans and validates a change set of any size incrementally. The store can change between steps,
 * so no pointers into it are kept, and each step resumes from a key. */
#include <stdio.h>
#include "base/check.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/promote.h"
#include "core/config/change/segments.h"
#include "core/config/config_int.h"

enum { PAGE_KEYS = 500, MESSAGE_MAX = 500 };

struct batch_planner {
    struct change_set *c;
    struct arena *arena, scratch;
    /* Index of the next item to process in an import, or of the next key prefix in a rollback. */
    size_t at;
    struct span from; /* key at which the scan resumes; empty at the start */
    struct buf place; /* owns the bytes of the resume key `from` */
    /* True once the import file has been compared and the store is being scanned for keys that the
     * file lacks. */
    bool walks;
    size_t n_given; /* number of items in the file */
    size_t bytes;
    struct kv_txn all; /* all changes as one transaction, used only for validation */
    struct config_validator *review;
    int64_t undone_revision; /* revision of the batch step being undone */
    const struct kv *kv;     /* valid only during the current step */
    enum err err;
};

struct batch_planner *batch_planner_open(struct change_set *c, struct arena *arena)
{
    struct batch_planner *g = ARENA_NEW(arena, struct batch_planner);
    g->c = c;
    g->arena = arena;
    g->n_given = c->n;
    arena_open(&g->scratch, arena->alloc);
    buf_open(&g->place, arena->alloc);
    if (c->draft) /* Its changes are known already. */
        return g;
    c->unchanged = c->n_faults = 0;
    change_set_clear_warnings(c);
    if (c->promotion)
        c->promotion->done = (struct promotion_progress){ 0 };
    return g;
}

void batch_planner_close(struct batch_planner *planner)
{
    if (planner->review)
        config_validator_close(planner->review);
    arena_close(&planner->scratch);
    buf_close(&planner->place);
}

static void set_cursor(struct batch_planner *g, struct span key)
{
    buf_reset(&g->place);
    buf_span(&g->place, key);
    g->from = buf_all(&g->place);
}

/* The changes are planned ahead, so a flag may be switched off before they are written. */
static void require_version(struct change *x, const struct kv_version *now)
{
    x->has_version = true;
    x->version = now ? kv_get_cumulative_version_number(now) : 0;
}

/* Returns NULL if the key is a flag that is left as it is. */
static struct change *add_change(struct batch_planner *g, struct span key,
                                 const struct kv_version *was, bool there)
{
    struct change x = { .key = arena_copy(g->arena, key), .deletes = !was, .there = there };
    if (was) {
        x.value = arena_copy(g->arena, kv_value(was));
        x.type = was->type;
    }
    if (!flag_complete_implied(g->c, g->kv, &x, g->arena))
        return NULL;
    if (span_starts(key, keys_prefix(KEYS_FLAG)))
        require_version(&x, kv_get(g->kv, key, 0));
    g->bytes += x.key.len + x.value.len;
    return memcpy(change_set_add_item(g->c, g->arena), &x, sizeof(x));
}

bool config_versions_have_same_value(const struct kv_version *a, const struct kv_version *b)
{
    return a == b || (a && b && a->type == b->type && span_equal(kv_value(a), kv_value(b)));
}

/* ---- imports ---- */

static enum err complete_flag(struct batch_planner *g, struct change *x)
{
    require_version(x, kv_get(g->kv, x->key, 0));
    return flag_complete(g->c, g->kv, x, FLAG_WRITTEN, g->arena) ? ERR_FLAG_INVALID : ERR_OK;
}

static bool compare_file_step(struct batch_planner *g, size_t budget)
{
    struct change_set *c = g->c;
    if (!g->at) {
        g->err = import_plan_segments(c, g->kv, g->arena);
        g->n_given = c->n;
    }
    for (; g->err == ERR_OK && g->at < g->n_given && budget; g->at++, budget--) {
        struct change *x = &c->items[g->at];
        /* Check read permission on each flag here, because the flags' keys were not known when the
         * request was authorized. The response reveals something about their stored definitions,
         * even if it only counts the unchanged ones. */
        g->err = c->import->flags ? config_authorize_read(c->world, x->key, SPAN_NONE) : ERR_OK;
        if (g->err == ERR_OK && c->import->flags)
            g->err = complete_flag(g, x);
        if (g->err != ERR_OK)
            return false;
        size_t known = c->n_faults;
        const uint8_t *given = x->value.data;
        import_keep_type(c, g->kv, x, &g->scratch);
        if (c->n_faults > known) /* The message is in the scratch arena. */
            c->faults[known].detail = arena_text(g->arena, span_text(c->faults[known].detail));
        const struct kv_version *now = kv_get(g->kv, x->key, 0);
        x->there = now != NULL;
        x->same = now && now->type == x->type && span_equal(kv_value(now), x->value);
        x->same = x->same && !change_would_end_active_rollout(c, x->key, x->value, &g->scratch);
        if (!x->same && x->value.data != given) /* It may be in the scratch arena. */
            x->value = arena_copy(g->arena, x->value);
        x->value = x->same ? SPAN_NONE : x->value;
        if (x->same)
            change_set_record_unchanged_key(c, x->key);
        g->bytes += x->key.len + x->value.len;
        arena_reset(&g->scratch);
    }
    return g->err == ERR_OK && g->at < g->n_given;
}

/* Returns the index of the first item of the file whose key is not less than `key`. */
static size_t find_file_item(const struct batch_planner *g, struct span key)
{
    size_t low = 0, high = g->n_given;
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (span_compare(g->c->items[mid].key, key) < 0)
            low = mid + 1;
        else
            high = mid;
    }
    return low;
}

static bool remove_missing_step(struct batch_planner *g)
{
    struct span all = import_get_target_key_prefix(g->c, &g->scratch);
    struct kv_page page;
    g->err = kv_page(g->kv, g->from.len ? g->from : all, kv_prefix_end(all, &g->scratch),
                     kv_revision(g->kv), PAGE_KEYS, &g->scratch, &page);
    if (g->err != ERR_OK)
        return false;
    size_t at = page.n ? find_file_item(g, kv_key(page.items[0])) : 0;
    for (size_t i = 0; i < page.n; i++) {
        struct span key = kv_key(page.items[i]);
        while (at < g->n_given && span_compare(g->c->items[at].key, key) < 0)
            at++;
        bool missing = at == g->n_given || !span_equal(g->c->items[at].key, key);
        if (missing &&
            !import_key_is_protected_from_deletion(g->c->import, span_from(key, all.len)))
            add_change(g, key, NULL, true);
    }
    set_cursor(g, page.next);
    return !page.over;
}

static bool import_step(struct batch_planner *g, size_t budget)
{
    if (!g->walks && compare_file_step(g, budget))
        return true;
    bool first = !g->walks;
    g->walks = true;
    return g->err == ERR_OK && g->c->import->replace && (first || remove_missing_step(g));
}

/* ---- rollback to a revision ---- */

static void diff_pages(struct batch_planner *g, const struct kv_page *then,
                       const struct kv_page *now, struct span until)
{
    for (size_t i = 0, k = 0; i < then->n || k < now->n;) {
        const struct kv_version *x = i < then->n ? then->items[i] : NULL;
        const struct kv_version *y = k < now->n ? now->items[k] : NULL;
        int order = !x ? 1 : !y ? -1 : span_compare(kv_key(x), kv_key(y));
        struct span key = kv_key(order <= 0 ? x : y);
        if (span_compare(key, until) >= 0)
            break;
        const struct kv_version *was = order <= 0 ? x : NULL;
        if (rollback_must_write(g->c, g->kv, was, order >= 0 ? y : NULL, &g->scratch))
            add_change(g, key, was, order >= 0);
        i += order <= 0;
        k += order >= 0;
    }
}

/* Plans the next part of a rollback. Reads one page of keys at the target revision and one page of
 * current keys, and compares them within the key range that both pages cover. */
static bool rollback_step(struct batch_planner *g)
{
    struct change_set *c = g->c;
    struct span scope = c->scopes[g->at], end = kv_prefix_end(scope, &g->scratch);
    struct span from = g->from.len ? g->from : scope, until = end;
    struct kv_page then, now;
    if (c->has_time && !c->revision) {
        change_set_resolve_rollback_time(c, g->kv, &g->scratch);
        if (c->n_faults)
            return false;
    }
    g->err = kv_page_kept(g->kv, from, end, c->revision, PAGE_KEYS, &g->scratch, &then);
    if (g->err == ERR_OK)
        g->err = kv_page(g->kv, from, end, kv_revision(g->kv), PAGE_KEYS, &g->scratch, &now);
    if (g->err != ERR_OK)
        return false;
    if (!then.over)
        until = then.next;
    if (!now.over && span_compare(now.next, until) < 0)
        until = now.next;
    diff_pages(g, &then, &now, until);
    if (!then.over || !now.over) {
        set_cursor(g, until);
        return true;
    }
    g->from = SPAN_NONE;
    return ++g->at < c->n_scopes;
}

/* ---- undoing a batch ---- */

static void add_conflict_error(struct batch_planner *g, struct span key)
{
    struct span environment = SPAN_NONE, name;
    enum reference_kind kind = LINK_CONFIG;
    char text[MESSAGE_MAX];
    bool known = link_parse_store_key(key, &kind, &environment, &name);
    if (!known || !name.len)
        name = key;
    snprintf(text, sizeof(text),
             "%s%.*s%s%.*s was changed since: force=true reverts that change too",
             known && kind == LINK_FLAG ? "flag " : "", SPAN_ARG(name), known ? " in " : "",
             SPAN_ARG(environment));
    change_set_add_error(g->c, ERR_CONFLICT, SPAN_NONE, arena_text(g->arena, span_text(text)));
}

static bool is_in_environment(struct span key, struct span environment)
{
    static const enum keys_prefix_id roots[] = { KEYS_CONFIG, KEYS_FLAG, KEYS_FLAGSET, KEYS_ENV };
    for (size_t i = 0; i < sizeof(roots) / sizeof(*roots); i++) {
        if (!span_starts(key, keys_prefix(roots[i])))
            continue;
        struct span rest = span_from(key, keys_prefix(roots[i]).len);
        return span_starts(rest, environment) &&
               (rest.len == environment.len || rest.data[environment.len] == '/');
    }
    return false;
}

static void undo_key(void *context, struct span key, bool deleted)
{
    struct batch_planner *g = context;
    const struct kv_version *was = NULL, *now = kv_get(g->kv, key, 0);
    /* Check read permission here, because the keys were not known when the request was authorized,
     * and any response would reveal them. */
    enum err e = g->err == ERR_OK ? config_authorize_read(g->c->world, key, SPAN_NONE) : g->err;
    if (e == ERR_OK)
        e = kv_get_from_retained_history(g->kv, key, g->undone_revision - 1, &was);
    if (e != ERR_OK)
        g->err = e;
    bool same = e == ERR_OK && config_versions_have_same_value(was, now);
    if (e != ERR_OK ||
        (same && !(was && change_would_end_active_rollout(g->c, key, kv_value(was), &g->scratch))))
        return;
    if (g->c->environment.len && !is_in_environment(key, g->c->environment)) {
        if (!g->c->n_faults)
            change_set_add_error(
                g->c, ERR_BAD_REQUEST, SPAN_NONE,
                "the batch has changes outside this environment; omit environment to "
                "undo all of them");
        return;
    }
    bool own = deleted ? !now : now && now->mod_revision == g->undone_revision;
    if (!same && !own && !g->c->consent->forced) {
        add_conflict_error(g, key);
        return;
    }
    /* Unless the undo is forced, make the key's current version a precondition of the change. If
     * the undo fits in one transaction, another client's write to the key before the commit then
     * makes the undo fail. */
    struct change *x = add_change(g, key, was, now != NULL);
    if (x && !g->c->consent->forced)
        require_version(x, now);
}

struct step_check {
    const struct kv *kv;
    int64_t revision;
    bool unchanged; /* true if none of the keys visited so far was written at `revision` */
};

static void check_step_key(void *context, struct span key, bool deleted)
{
    struct step_check *s = context;
    const struct kv_version *before, *after;
    (void)deleted;
    s->unchanged = s->unchanged &&
                   kv_get_from_retained_history(s->kv, key, s->revision - 1, &before) == ERR_OK &&
                   kv_get_from_retained_history(s->kv, key, s->revision, &after) == ERR_OK &&
                   before == after;
}

/* True if replication between regions has rewritten `done`, the stored record of a completed batch
 * step. Normally that record and the step's keys are written at the same revision. After such a
 * rewrite, the record's revision no longer shows when the keys were written. */
static bool step_was_copied(const struct kv *kv, const struct kv_version *done)
{
    struct step_check s = { kv, done->mod_revision, true };
    return done->stamped && batch_for_each_key_written_by_step(done, check_step_key, &s) &&
           s.unchanged;
}

static bool may_undo(struct batch_planner *g)
{
    struct batch b;
    if (g->from.len)
        return true;
    if (!batch_load_metadata_by_id(g->kv, g->c->undoes, &g->scratch, &b))
        g->err = ERR_BATCH_NOT_FOUND;
    else if (b.state < BATCH_DONE)
        change_set_add_error(g->c, ERR_CONFLICT, SPAN_NONE, "it is still being written");
    return g->err == ERR_OK && !g->c->n_faults;
}

static bool undo_step(struct batch_planner *g)
{
    struct kv_range all = batch_key_range(BATCH_DONE_KEYS, g->c->undoes, &g->scratch);
    struct kv_page page;
    if (!may_undo(g))
        return false;
    g->err = kv_page(g->kv, g->from.len ? g->from : all.key, all.range_end, kv_revision(g->kv), 2,
                     &g->scratch, &page);
    for (size_t i = 0; g->err == ERR_OK && i < page.n; i++) {
        if (step_was_copied(g->kv, page.items[i])) {
            change_set_add_error(g->c, ERR_CONFLICT, SPAN_NONE,
                                 "the batch is older than this region's copy of the shared keys; "
                                 "roll its prefix back to a time instead");
            return false;
        }
        g->undone_revision = page.items[i]->mod_revision;
        if (!batch_for_each_key_written_by_step(page.items[i], undo_key, g))
            g->err = ERR_CONFLICT;
    }
    if (g->err != ERR_OK)
        return false;
    set_cursor(g, page.next);
    return !page.over;
}

/* ---- running the steps ---- */

static bool promote_step(struct batch_planner *g)
{
    bool more;
    g->err = promotion_step(g->c, g->kv, g->arena, &more);
    for (; g->at < g->c->n; g->at++)
        g->bytes += g->c->items[g->at].key.len + g->c->items[g->at].value.len;
    return more;
}

enum err batch_planner_plan_next_keys(struct batch_planner *planner, const struct kv *kv,
                                      size_t budget, bool *more)
{
    const struct change_set *c = planner->c;
    planner->kv = kv;
    planner->err = ERR_OK;
    *more = c->import      ? import_step(planner, budget)
            : c->undoes    ? undo_step(planner)
            : c->promotion ? promote_step(planner)
                           : rollback_step(planner);
    arena_reset(&planner->scratch);
    if (planner->err == ERR_OK && c->n_faults == CHANGE_ERRORS_MAX)
        *more = false;
    bool many = c->n - (c->import ? c->unchanged : 0) > BATCH_CHANGES_MAX ||
                planner->bytes > BATCH_BYTES_MAX;
    return planner->err == ERR_OK && many ? ERR_CHANGES : planner->err;
}

void batch_planner_sort_changes(struct batch_planner *planner)
{
    struct change_set *c = planner->c;
    /* These operations are only validated, so they need no change log entries. Building them with
     * an empty change set leaves those entries out. */
    const struct change_set plain = { .n = 0 };
    size_t kept = 0;
    for (size_t i = 0; i < c->n; i++)
        if (!c->items[i].same)
            c->items[kept++] = c->items[i];
    c->n = kept;
    change_set_sort_by_key(c, planner->arena);
    struct kv_op *ops = ARENA_ARRAY(planner->arena, struct kv_op, c->n + 1);
    for (size_t i = 0; i < c->n; i++)
        (void)change_append_kv_ops(&plain, &c->items[i], planner->arena, &ops[i]);
    planner->all = (struct kv_txn){ .success = ops, .n_success = c->n };
    planner->at = 0;
}

/* Authorizes the batch's next `budget` operations. This runs before schema validation, so that an
 * unauthorized caller learns nothing about schemas. */
static enum err authorize_step(const struct batch_planner *g, size_t budget)
{
    size_t left = g->all.n_success - g->at, n = left < budget ? left : budget;
    struct request r = { .type = REQUEST_TXN };
    r.txn = (struct kv_txn){ .success = g->all.success + g->at, .n_success = n };
    enum err e = config_authorize(g->c->world, &r);
    if (e != ERR_PERMISSION_DENIED || !g->c->dry_run || !g->c->consent->as_draft)
        return e;
    struct change_set step = { .world = g->c->world, .items = g->c->items + g->at, .n = n };
    return draft_check_permission_to_propose(&step, SPAN_NONE);
}

enum err batch_planner_validate(struct batch_planner *planner, const struct kv *kv, size_t budget,
                                struct config_errors *errors, bool *more)
{
    /* Proposing and publishing a draft have their own permissions, which were checked. */
    enum err e = planner->c->draft ? ERR_OK : authorize_step(planner, budget);
    *more = false;
    if (e != ERR_OK)
        return e;
    if (!planner->review)
        planner->review = config_validator_open(planner->c->world, planner->c->consent,
                                                &planner->all, NULL, planner->arena, errors);
    change_set_digest(planner->c, kv, planner->at, budget, planner->arena);
    planner->at += budget;
    return config_validator_check_next_changes(planner->review, kv, budget, more);
}
