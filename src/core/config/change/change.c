/* Change sets: plans a change of several keys and builds the transaction that applies it. */
#include "base/check.h"
#include "base/format.h"
#include "base/siphash.h"
#include "core/config/config_int.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/kill_switch.h"
#include "core/config/change/planner.h"
#include "core/config/restore/secret_change.h"
#include "core/flagset/flagset.h"
#include "core/rollout/rollout.h"

void change_set_init(struct change_set *c, struct arena *arena)
{
    c->ops = ARENA_ARRAY(arena, struct kv_op, CHANGE_EXTRA_MAX);
    c->guards = ARENA_ARRAY(arena, struct kv_compare, CHANGE_GUARDS_MAX);
}

struct change *change_set_add_item(struct change_set *c, struct arena *arena)
{
    if (c->n == c->cap) {
        size_t cap = c->cap ? 2 * c->cap : 16;
        struct change *items = ARENA_ARRAY(arena, struct change, cap);
        if (c->n)
            memcpy(items, c->items, c->n * sizeof(*items));
        c->items = items;
        c->cap = cap;
    }
    /* Clear the slot. If the request is retried after a conflict, it still holds an old change. */
    c->items[c->n] = (struct change){ 0 };
    return &c->items[c->n++];
}

static struct change_error *add_error(struct change_set *c, enum err e, struct span pointer,
                                      const char *detail)
{
    struct change_error *f = c->n_faults < CHANGE_ERRORS_MAX ? &c->faults[c->n_faults++] : NULL;
    if (!f)
        return NULL;
    *f = (struct change_error){ e, pointer, detail, -1 };
    return f;
}

void change_set_add_error(struct change_set *c, enum err e, struct span pointer, const char *detail)
{
    (void)add_error(c, e, pointer, detail);
}

void change_set_warn(struct change_set *c, const char *text)
{
    if (!text || c->n_warnings++)
        return;
    size_t len = strlen(text);
    CHECK(len < sizeof(c->warning));
    memcpy(c->warning, text, len + 1);
}

void change_set_clear_warnings(struct change_set *c)
{
    c->n_warnings = 0;
    c->flags = (struct flag_notes){ 0 };
}

const char *change_set_warning(const struct change_set *c, struct arena *arena)
{
    const char *flags = flag_notes_text(c, arena), *text = c->n_warnings ? c->warning : NULL;
    if (c->n_warnings > 1)
        text = arena_format(arena, "%s (%zu configs have such a warning)", text, c->n_warnings);
    return flags && text ? arena_format(arena, "%s; %s", flags, text) : flags ? flags : text;
}

struct span change_set_format_json_pointer_to_field(const struct change_set *c, size_t index,
                                                    const char *field, struct arena *arena)
{
    return arena_format_span(arena, "%s/%zu%s%s", c->list_at, index, field ? "/" : "",
                             field ? field : "");
}

/* ---- change logs ---- */

static struct span log_key(struct span key, struct arena *arena)
{
    struct span own = SPAN("confman/"), root = keys_prefix(KEYS_LOG);
    if (!span_starts(key, own))
        return SPAN_NONE;
    size_t len = root.len + key.len - own.len;
    uint8_t *p = arena_alloc(arena, len);
    memcpy(p, root.data, root.len);
    memcpy(p + root.len, key.data + own.len, key.len - own.len);
    return span_of(p, len);
}

struct kv_op change_log_build_put_op(struct span key, struct span message, struct arena *arena)
{
    struct kv_put log = { .key = log_key(key, arena), .value = message, .type = KV_STRING };
    CHECK(log.key.len > 0);
    return (struct kv_op){ .type = KV_OP_PUT, .put = log };
}

/* Returns the change log message of the key version `v`, or an empty span. A key that is too long
 * for `buffer` is treated as having no message. The keys of configs and flags always fit. */
struct span change_log_get_message_for_key_version(const struct kv *kv, const struct kv_version *v)
{
    uint8_t buffer[KEYS_BUFFER_BYTES];
    struct span key = kv_key(v), own = SPAN("confman/"), root = keys_prefix(KEYS_LOG);
    const struct kv_version *log;
    if (!span_starts(key, own) || root.len + key.len - own.len > sizeof(buffer))
        return SPAN_NONE;
    memcpy(buffer, root.data, root.len);
    memcpy(buffer + root.len, key.data + own.len, key.len - own.len);
    struct span name = span_of(buffer, root.len + key.len - own.len);
    bool known = kv_get_from_retained_history(kv, name, v->mod_revision, &log) == ERR_OK;
    return known && log && log->mod_revision == v->mod_revision ? kv_value(log) : SPAN_NONE;
}

/* ---- comparison with the current state ---- */

static void merge(const struct change *from, size_t low, size_t mid, size_t high, struct change *to)
{
    for (size_t i = low, k = mid, at = low; at < high; at++) {
        bool first = k == high || (i < mid && span_compare(from[i].key, from[k].key) <= 0);
        to[at] = first ? from[i++] : from[k++];
    }
}

/* Sorts the changes by key with a merge sort. They usually arrive sorted, so that case is checked
 * first. */
void change_set_sort_by_key(struct change_set *c, struct arena *arena)
{
    bool sorted = true;
    for (size_t i = 1; i < c->n && sorted; i++)
        sorted = span_compare(c->items[i - 1].key, c->items[i].key) <= 0;
    if (sorted)
        return;
    struct change *from = c->items, *to = ARENA_ARRAY(arena, struct change, c->n);
    c->cap = c->n;
    for (size_t step = 1; step < c->n; step *= 2) {
        for (size_t low = 0; low < c->n; low += 2 * step) {
            size_t mid = low + step < c->n ? low + step : c->n;
            size_t high = mid + step < c->n ? mid + step : c->n;
            merge(from, low, mid, high, to);
        }
        struct change *other = from;
        from = to;
        to = other;
    }
    c->items = from;
}

size_t change_set_seek(const struct change_set *sorted, struct span key)
{
    size_t low = 0, high = sorted->n;
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (span_compare(sorted->items[mid].key, key) < 0)
            low = mid + 1;
        else
            high = mid;
    }
    return low;
}

struct change *change_set_find(const struct change_set *sorted, struct span key)
{
    size_t i = change_set_seek(sorted, key);
    return i < sorted->n && span_equal(sorted->items[i].key, key) ? &sorted->items[i] : NULL;
}

static bool is_unchanged(const struct change *x)
{
    const struct kv_version *v = x->before;
    if (x->deletes || !v)
        return x->deletes && !v;
    return v->type == x->type && span_equal(kv_value(v), x->value);
}

bool change_is_applied(const struct change *x, const struct kv *kv)
{
    struct change now = *x;
    now.before = kv_get(kv, x->key, 0);
    return is_unchanged(&now);
}

bool config_versions_have_same_value(const struct kv_version *a, const struct kv_version *b)
{
    return a == b || (a && b && a->type == b->type && span_equal(kv_value(a), kv_value(b)));
}

static void check_version(struct change_set *c, const struct change *x)
{
    int64_t version = x->before ? kv_get_cumulative_version_number(x->before) : 0;
    if (!x->has_version && !(x->must_exist && !version && !x->undoes_schedule))
        return;
    if (x->has_version && x->version == version)
        return;
    struct change_error *f =
        add_error(c, ERR_PRECONDITION, x->pointer,
                  x->has_version ? "it has another version than if_version"
                                 : "it cannot be deleted, because it does not exist");
    if (f)
        f->version = version;
}

bool change_would_end_active_rollout(const struct change_set *c, struct span key, struct span value,
                                     struct arena *arena)
{
    if (!c->world || !c->world->rollouts || !c->consent || c->consent->as_draft ||
        !rollout_find_active_by_changed_key(
            rollout_get_rollouts_still_in_effect(c->world->rollouts), key))
        return false;
    return c->consent->now || c->consent->accepted ||
           (span_starts(key, keys_prefix(KEYS_FLAG)) && flagset_is_flag_switched_off(value, arena));
}

void change_set_record_unchanged_key(struct change_set *c, struct span key)
{
    c->unchanged++;
    if (!c->world || !c->world->rollouts)
        return;
    const struct rollout *r = rollout_find_active_by_changed_key(
        rollout_get_rollouts_still_in_effect(c->world->rollouts), key);
    if (r)
        c->unchanged_key_rollout = r->id;
}

/* True if `key` is in the scope of this rollback or import, which then determines whether the key
 * exists afterwards. A rollback covers the keys and prefixes that it names. An import covers keys
 * only in "replace" mode: those under its prefix that are not protected from deletion. */
static bool covers_key(const struct change_set *c, struct span key, struct arena *arena)
{
    for (size_t i = 0; i < c->n_keys && !c->promotion; i++)
        if (span_equal(key, c->keys[i]))
            return true;
    for (size_t i = 0; i < c->n_scopes; i++)
        if (span_starts(key, c->scopes[i]))
            return true;
    if (!c->import || !c->import->replace)
        return false;
    struct span prefix = import_get_target_key_prefix(c, arena);
    return span_starts(key, prefix) &&
           !import_key_is_protected_from_deletion(c->import, span_from(key, prefix.len));
}

int64_t change_set_find_noop_rollout(const struct change_set *c, struct arena *arena)
{
    /* With now=true, a write ends the rollouts of the keys that it changes. A dry run leaves those
     * rollouts active, so it would report a rollout that the real write would have ended. Report
     * none in that case. */
    if (!c->world || !c->world->rollouts || (c->dry_run && c->n && c->consent->now))
        return 0;
    const struct rollout_set *active = rollout_get_rollouts_still_in_effect(c->world->rollouts);
    for (size_t i = 0; i < active->n; i++) {
        const struct rollout *r = active->items[i];
        bool found = r->id == c->unchanged_key_rollout;
        /* While the changes were being computed, a rollout was noted in c->unchanged_key_rollout if
         * one of its keys was read. Two kinds of key are missed that way, so check them here:
         * - keys that the rollout creates, which are not stored yet;
         * - keys that a rollback leaves unchanged, if the rollback is proposed as a draft. */
        for (size_t k = 0; k < r->plan.n_changes && !found; k++)
            found = (!r->plan.changes[k].version || c->consent->as_draft) &&
                    covers_key(c, r->plan.changes[k].key, arena);
        if (found)
            return r->id;
    }
    return 0;
}

int64_t change_set_find_rollout(const struct change_set *c)
{
    const struct rollout *r = NULL;
    for (size_t i = 0; i < c->n && c->world->rollouts && !r; i++)
        r = rollout_find_active_by_changed_key(
            rollout_get_rollouts_still_in_effect(c->world->rollouts), c->items[i].key);
    return r ? r->id : 0;
}

/* Selects the cases in which a key is written even though its value stays the same. Each mode
 * includes the cases of the modes before it. */
enum rewrite {
    REWRITE_NEVER,
    REWRITE_FOR_ROLLOUTS, /* write an unchanged value if doing so ends the key's rollout */
    /* Also write a flag that is already off, if kill_switch_must_write
     * requires it. A scheduled draft may be about to switch the flag on, and the write makes that
     * draft fail with a conflict. Imports do not use this mode, because a periodic import would
     * make such drafts fail by accident. */
    REWRITE_FOR_KILL_SWITCHES,
};

struct rewriter {
    enum rewrite when;
    struct kill_switch_check kill_switch;
};

static bool must_rewrite(struct rewriter *r, const struct change_set *c, const struct change *x,
                         struct arena *arena)
{
    if (x->undoes_schedule || (c->consent && c->consent->keeps_unchanged))
        return true;
    if (x->deletes || r->when == REWRITE_NEVER)
        return false;
    return change_would_end_active_rollout(c, x->key, x->value, arena) ||
           (r->when == REWRITE_FOR_KILL_SWITCHES && span_starts(x->key, keys_prefix(KEYS_FLAG)) &&
            flagset_is_flag_switched_off(x->value, arena) &&
            kill_switch_must_write(&r->kill_switch, x->before));
}

/* Removes the changes that have no effect from the change set. They stay in the array, from index
 * c->n on, because the transaction still needs a compare for each of their keys. */
static void drop_unchanged(struct change_set *c, const struct kv *kv, enum rewrite when,
                           struct arena *arena)
{
    struct rewriter rewriter = { when, { .kv = kv, .arena = arena } };
    if (when == REWRITE_FOR_KILL_SWITCHES && c->world)
        rewriter.kill_switch.era = config_id_base(c->world, 1);
    size_t kept = 0;
    c->unchanged = c->so_before;
    if (c->n_faults)
        return;
    change_set_sort_by_key(c, arena);
    for (size_t i = 0; i < c->n; i++) {
        struct change *x = &c->items[i];
        x->before = kv_get(kv, x->key, 0);
        x->there = x->before != NULL;
        if (i && span_equal(c->items[i - 1].key, x->key))
            change_set_add_error(c, ERR_KEY_DUPLICATE, x->pointer, "this key is changed twice");
        check_version(c, x);
    }
    for (size_t i = 0; i < c->n && !c->n_faults; i++) {
        struct change x = c->items[i];
        if (is_unchanged(&x) && !must_rewrite(&rewriter, c, &x, arena)) {
            change_set_record_unchanged_key(c, x.key);
            continue;
        }
        c->items[i] = c->items[kept];
        c->items[kept++] = x;
    }
    c->n = c->n_faults ? c->n : kept;
}

void change_set_check_versions(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    drop_unchanged(c, kv, REWRITE_NEVER, arena);
}

void change_set_drop_noops(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    drop_unchanged(c, kv, REWRITE_FOR_ROLLOUTS, arena);
}

void change_set_drop_unchanged(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    bool names_keys = c->plan == change_set_plan_from_request_items || c->services || c->n_keys;
    c->so_before = c->unchanged;
    if (c->as == CHANGE_AS_DRAFT && c->plan == change_set_plan_from_request_items)
        (void)draft_mark_restorations(c, 0, kv, arena);
    drop_unchanged(c, kv, names_keys && !c->as ? REWRITE_FOR_KILL_SWITCHES : REWRITE_FOR_ROLLOUTS,
                   arena);
}

static void add_to_digest(struct change_set *c, uint64_t tag, struct span text)
{
    c->digest = siphash((struct siphash_key){ c->digest, tag }, text, SPAN_NONE);
}

struct span change_set_digest_text(const struct change_set *c, struct arena *arena)
{
    return arena_format_span(arena, "%016llx", (unsigned long long)c->digest);
}

/* Computes c->digest, and adds an error to the set if that differs from c->if_plan. */
static void check_digest(struct change_set *c, struct arena *arena)
{
    if (c->draft || c->earlier.changed || c->n_faults || (!c->dry_run && !c->if_plan.len))
        return;
    c->digest = 1;
    for (const struct change *x = c->items; x < c->items + c->n; x++) {
        if (is_unchanged(x)) /* Whether it is written depends on the way and on ?now. */
            continue;
        add_to_digest(c, x->deletes, x->key);
        if (change_is_of_secret(x)) {
            add_to_digest(c, (uint64_t)secret_record_version(x->value), SPAN_NONE);
            add_to_digest(c, (uint64_t)x->restores, SPAN_NONE);
            continue;
        }
        add_to_digest(c, x->type, x->value);
        if (x->before)
            add_to_digest(c, x->before->type, kv_value(x->before));
    }
    if (c->if_plan.len && !span_equal(c->if_plan, change_set_digest_text(c, arena)))
        change_set_add_error(c, ERR_PRECONDITION, SPAN_NONE,
                             "values have changed since the preview; preview it again");
}

/* ---- the transaction ---- */

void change_outcome_set_error(struct change_outcome *out, enum err e, const char *detail)
{
    *out = (struct change_outcome){
        .kind = OUTCOME_REFUSED, .err = e, .detail = detail, .version = -1
    };
}

static const char *too_many_changes_message(const struct change_set *c, struct arena *arena)
{
    return arena_format(
        arena,
        "there are %zu changes; this request can have %d, or %d with a change_log, and 20 schemas",
        c->n, TXN_CHANGES_MAX, TXN_CHANGES_MAX / 2);
}

size_t change_append_kv_ops(const struct change_set *c, const struct change *change,
                            struct arena *arena, struct kv_op *ops)
{
    size_t n = 0;
    ops[n++] = change->deletes
                   ? (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = change->key } }
                   : (struct kv_op){
                         .type = KV_OP_PUT,
                         .put = { .key = change->key, .value = change->value, .type = change->type }
                     };
    if (!c->log.len)
        return n;
    ops[n++] = change_log_build_put_op(change->key, c->log, arena);
    return n;
}

struct kv_compare mod_revision_equals(struct span key, int64_t revision)
{
    return (struct kv_compare){
        .key = key, .target = KV_IF_MOD, .result = KV_IF_EQUAL, .number = revision
    };
}

static struct kv_compare compare_of(const struct change *x)
{
    return mod_revision_equals(x->key, x->before ? x->before->mod_revision : 0);
}

/* Returns how many compares to add for keys that already have the requested value. Such keys are
 * not written, but must not change before the commit. Returns 0 if the compares would not all fit
 * in the transaction. */
static size_t count_compared_noops(const struct change_set *c)
{
    size_t dropped = c->unchanged - c->so_before;
    return c->n + dropped + c->more.n_compares <= TXN_CHANGES_MAX ? dropped : 0;
}

/* A key that already has the requested value is not written. This builds a compare for each such
 * key, so that the transaction fails if someone changes the key first. Returns the number of
 * compares.
 *
 * A compare needs read permission, which a draft's publisher may lack. So keys that the caller
 * cannot read get no compare. */
static size_t compare_unchanged(const struct change_set *c, struct kv_compare *out)
{
    size_t n = 0;
    for (size_t i = 0; i < count_compared_noops(c); i++) {
        const struct change *x = &c->items[c->n + i];
        if (config_caller_may_read(c->world, x->key))
            out[n++] = compare_of(x);
    }
    return n;
}

/* Builds a transaction that applies all changes if no key was modified since planning. */
static void make_txn(struct change_set *c, struct arena *arena)
{
    size_t n = c->n - c->n_left, compared = c->basis && c->is_validated ? 0 : n;
    const struct kv_txn *more = &c->more;
    size_t n_compares = compared + c->n_guards, n_ops = 0;
    struct kv_compare *compares = ARENA_ARRAY(
        arena, struct kv_compare, n_compares + count_compared_noops(c) + more->n_compares + 1);
    struct kv_op *ops =
        ARENA_ARRAY(arena, struct kv_op, (c->log.len ? 2 : 1) * n + c->n_ops + more->n_success + 1);
    CHECK(c->n_ops <= CHANGE_EXTRA_MAX && c->n_guards <= CHANGE_GUARDS_MAX);
    for (size_t i = 0; i < compared; i++)
        compares[i] = compare_of(&c->items[i]);
    for (size_t i = 0; i < n; i++)
        n_ops += change_append_kv_ops(c, &c->items[i], arena, ops + n_ops);
    memcpy(compares + compared, c->guards, c->n_guards * sizeof(*compares));
    n_compares += compare_unchanged(c, compares + n_compares);
    memcpy(ops + n_ops, c->ops, c->n_ops * sizeof(*ops));
    n_ops += c->n_ops;
    if (more->n_success) {
        memcpy(compares + n_compares, more->compares, more->n_compares * sizeof(*compares));
        memcpy(ops + n_ops, more->success, more->n_success * sizeof(*ops));
    }
    c->txn = (struct kv_txn){ .compares = compares,
                              .success = ops,
                              .n_compares = n_compares + more->n_compares,
                              .n_success = n_ops + more->n_success };
}

/* True if the request's service registry changes (c->more) fit in one transaction together with its
 * other changes. The count includes the compares that config_validate_txn will add for schemas and
 * guards. */
static bool fits_in_txn(const struct change_set *c)
{
    size_t ops = c->n * (c->log.len ? 2 : 1) + c->n_ops + c->more.n_success;
    size_t compares = c->n + c->n_guards + c->more.n_compares + CONFIG_RULE_COMPARES;
    return !c->more.n_success || (ops <= KV_OPS_MAX && compares <= KV_OPS_MAX);
}

size_t change_set_txn_changes_max(const struct change_set *c)
{
    return c->log.len ? TXN_CHANGES_MAX / 2 : TXN_CHANGES_MAX;
}

size_t change_size_bytes(const struct change_set *c, const struct change *x)
{
    return x->key.len + x->value.len + (c->log.len ? x->key.len + c->log.len : 0);
}

/* Returns how many of the items fit into one revision of at most `max` changes. */
static size_t count_fitting(const struct change_set *c, size_t max)
{
    size_t n = 0;
    for (size_t bytes = 0; n < c->n && n < max; n++)
        if ((bytes += change_size_bytes(c, &c->items[n])) > CHANGE_BYTES_MAX && n)
            break;
    return n;
}

bool change_set_exceeds_one_txn(const struct change_set *c)
{
    size_t schemas = 0;
    if ((c->is_wide && c->n) || count_fitting(c, change_set_txn_changes_max(c)) < c->n)
        return true;
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        schemas += !x->deletes && span_starts(x->key, keys_prefix(KEYS_SCHEMA));
    return schemas > CHANGE_SCHEMAS_MAX;
}

struct change_counts change_set_count(const struct change_set *c, size_t n)
{
    struct change_counts counts = c->earlier;
    counts.changed += n;
    for (const struct change *x = c->items; x < c->items + n; x++) {
        counts.removed += change_removes(x);
        counts.added += !x->deletes && !x->there;
    }
    return counts;
}

/* Builds the change set's transaction. A dry run needs the transaction too: config_validate_request
 * validates it, and then keeps it from being written. */
void change_set_build_txn(struct change_set *c, struct arena *arena, struct change_outcome *out)
{
    *out = (struct change_outcome){ .kind = OUTCOME_WRITES, .version = -1, .set = c };
    c->n_left = 0;
    if (c->n_faults) {
        out->kind = OUTCOME_INVALID;
    } else if (!c->n && !c->n_ops && !c->more.n_success) {
        out->kind = OUTCOME_PLANNED;
    } else if (c->is_validated) {
        c->n_left = c->n - count_fitting(c, c->basis ? CHANGES_MAX : change_set_txn_changes_max(c));
        CHECK(!c->n_left || c->in_parts);
        make_txn(c, arena);
    } else if (change_set_exceeds_one_txn(c) && c->gathers && !c->as) {
        out->kind = OUTCOME_LARGE;
    } else if (change_set_exceeds_one_txn(c)) {
        change_outcome_set_error(out, ERR_CHANGES, too_many_changes_message(c, arena));
    } else if (!fits_in_txn(c)) {
        change_outcome_set_error(
            out, ERR_CHANGES,
            "there are too many changes for one transaction; changes of services count double");
    } else {
        make_txn(c, arena);
    }
}

/* ---- planning ---- */

enum err change_window_fit(struct change_set *c, const struct kv *kv, struct span prefix,
                           int64_t revision, struct arena *arena)
{
    struct change_window *w = &c->window;
    struct kv_page page;
    struct span end =
        w->until.len ? ARENA_JOIN(arena, prefix, w->until) : kv_prefix_end(prefix, arena);
    w->is_measuring = true;
    enum err e =
        kv_page_kept(kv, ARENA_JOIN(arena, prefix, w->from), end,
                     revision ? revision : kv_revision(kv), CHANGE_WINDOW_KEYS, arena, &page);
    w->is_measuring = false;
    if (e == ERR_OK && !page.over)
        w->until = span_from(page.next, prefix.len);
    return e;
}

/* Returns ERR_HISTORY_WIDE if planning everything at once would delay other requests. */
static enum err plan_at_once(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct change_window *w = &c->window;
    *w = (struct change_window){ .n_sections = 1 };
    /* The errors of a request's list of changes may have been found when it was parsed. */
    if (!c->list) {
        c->items = NULL;
        c->n = c->cap = c->n_faults = 0;
    }
    c->unchanged = 0;
    for (size_t windows = 0; w->section < w->n_sections; windows++) {
        if (c->gathers && windows > CHANGE_INLINE_KEYS / CHANGE_WINDOW_KEYS)
            return ERR_HISTORY_WIDE;
        enum err e = c->plan(c, kv, arena);
        if (e != ERR_OK || c->n_faults)
            return e;
        w->section += !w->until.len;
        w->from = w->until;
        w->until = SPAN_NONE;
    }
    return ERR_OK;
}

/* Returns false if *out has the outcome already. */
static bool plan(struct change_set *c, const struct kv *kv, struct arena *arena,
                 struct change_outcome *out)
{
    if (c->planner)
        return change_planner_take_result(c->planner, kv, arena, out);
    enum err e = plan_at_once(c, kv, arena);
    if (e == ERR_HISTORY_WIDE && c->gathers)
        *out = (struct change_outcome){ .kind = OUTCOME_LARGE, .version = -1, .set = c };
    else if (e != ERR_OK)
        change_outcome_set_error(out, e, NULL);
    else if (!c->only_lists)
        change_set_drop_unchanged(c, kv, arena);
    return e == ERR_OK;
}

void change_set_plan_and_build_txn(struct change_set *c, const struct kv *kv, struct arena *arena,
                                   struct change_outcome *out)
{
    if ((c->planner || !c->draft) && !plan(c, kv, arena, out))
        return;
    if (c->planner && c->draft && c->draft->verb != DRAFT_PUBLISH) {
        /* The planner has only validated the changes. What is written is the draft. */
        c->planner = NULL;
        c->basis = NULL;
        c->large = c->is_validated = false;
        c->draft->validated = true;
    }
    if (c->draft && !c->planner) {
        draft_perform_action(c, kv, arena, out);
        return;
    }
    if (c->only_lists) {
        *out = (struct change_outcome){ .kind = c->n_faults ? OUTCOME_INVALID : OUTCOME_PLANNED,
                                        .set = c };
        return;
    }
    if (c->promotion && c->dry_run && !c->n) /* Refusing an empty draft would hide the warnings. */
        c->as = CHANGE_NOW;
    check_digest(c, arena);
    change_set_build_txn(c, arena, out);
}
