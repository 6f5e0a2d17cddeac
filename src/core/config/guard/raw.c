/* Checks raw writes (etcd's API) of configs, flags and environments. Which branch of a transaction
 * runs is known only when it is applied. So for the guards that refuse raw writes, every put and
 * delete in any branch counts as a change, whatever its value. The other rules are checked once for
 * each way through the branches. */
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "core/config/guard/impact.h"
#include "core/config/project.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"

/* The most keys of configs, flags and environments that are analyzed for one raw write. */
enum { RAW_KEYS_MAX = 10000 };
enum { RAW_CHOICES_MAX = 4 }; /* conditions on one way through a transaction that writes them */

static const enum keys_prefix_id guarded_prefixes[] = { KEYS_CONFIG, KEYS_ENV, KEYS_FLAG,
                                                        KEYS_FLAGSET };
enum { GUARDED_PREFIXES = sizeof(guarded_prefixes) / sizeof(guarded_prefixes[0]) };

struct raw_write {
    const struct kv *kv;
    /* The arena for the collected changes. If it is NULL, no changes are collected, and the only
     * result is `touches`, which says whether the write touches a key that guards can cover. */
    struct arena *arena;
    struct change_set *changes;
    struct span scanned; /* the prefix being scanned for keys that have a lease */
    /* One key range that encloses all the ranges of configs, flags and environments that the write
     * deletes. */
    struct span deleted, deleted_end;
    bool touches, over;
    bool deletes;  /* the write deletes a key, or attaches a lease that will delete it later */
    bool branches; /* the transaction has a nested transaction, or writes in its failure branch */
    /* If set, only one way through the transaction is collected. Bit i of `choices` says that its
     * i-th condition fails. */
    bool one_way;
    bool leases;  /* the write attaches a lease */
    bool expired; /* If set, a put with a lease is collected only as the later deletion. */
    bool mirrors; /* the write stores the progress of `confman mirror` */
    unsigned choices, n_choices;
};

static void add_change(struct raw_write *w, struct change x)
{
    w->touches = true;
    w->deletes |= x.deletes;
    if (!w->arena)
        return;
    w->over = w->over || w->changes->n == RAW_KEYS_MAX;
    if (!w->over)
        *change_set_add_item(w->changes, w->arena) = x;
}

static void add_put(struct raw_write *w, const struct kv_put *p)
{
    w->mirrors |= span_starts(p->key, SPAN("confman/mirror"));
    if (!keys_is_reserved(p->key) || !impact_analysis_applies_to_key(p->key))
        return;
    /* Count a put with a lease as a deletion too, because the key is deleted when the lease
     * expires. */
    if (p->lease)
        add_change(w, (struct change){ .key = p->key, .deletes = true });
    w->leases |= p->lease != 0;
    if (p->lease && w->expired)
        return;
    const struct kv_version *now = p->ignore_value ? kv_get(w->kv, p->key, 0) : NULL;
    add_change(w, (struct change){ .key = p->key,
                                   .value = now ? kv_value(now) : p->value,
                                   .type = now ? now->type : p->type });
}

static void add_range(struct raw_write *w, const struct kv_delete *d, enum keys_prefix_id prefix)
{
    bool unbounded = d->range_end.len == 1 && !d->range_end.data[0];
    struct kv_range r = { .key = keys_prefix(prefix),
                          .range_end = keys_prefix_end(prefix),
                          .limit = RAW_KEYS_MAX + 1,
                          .keys_only = true };
    struct kv_range_result found;
    if (span_compare(d->key, r.key) > 0)
        r.key = d->key;
    if (!unbounded && span_compare(d->range_end, r.range_end) < 0)
        r.range_end = d->range_end;
    if (span_compare(r.key, r.range_end) >= 0)
        return;
    w->touches = true;
    if (!w->deleted.len || span_compare(r.key, w->deleted) < 0)
        w->deleted = r.key;
    if (span_compare(r.range_end, w->deleted_end) > 0)
        w->deleted_end = r.range_end;
    if (!w->arena || w->over)
        return;
    enum err e = kv_range(w->kv, &r, w->arena, &found);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < found.n; i++)
        add_change(w, (struct change){ .key = kv_key(found.items[i]), .deletes = true });
}

static void add_delete(struct raw_write *w, const struct kv_delete *d)
{
    if (!d->range_end.len && keys_is_reserved(d->key) && impact_analysis_applies_to_key(d->key))
        add_change(w, (struct change){ .key = d->key, .deletes = true });
    for (size_t i = 0; d->range_end.len && i < GUARDED_PREFIXES; i++)
        add_range(w, d, guarded_prefixes[i]);
}

static void add_txn(struct raw_write *w, const struct kv_txn *t)
{
    size_t from = 0, to = t->n_success + t->n_failure;
    if (w->one_way) {
        struct raw_write any = { .kv = w->kv };
        add_txn(&any, t);
        w->over |= any.touches && t->n_compares && w->n_choices == RAW_CHOICES_MAX;
        if (!any.touches || w->over)
            return;
        bool fails = t->n_compares && w->choices >> w->n_choices++ & 1;
        *(fails ? &from : &to) = t->n_success;
    }
    for (size_t i = from; i < to; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        w->branches |= !w->one_way &&
                       (op->type == KV_OP_TXN || (op->type != KV_OP_RANGE && i >= t->n_success));
        if (op->type == KV_OP_PUT)
            add_put(w, &op->put);
        else if (op->type == KV_OP_DELETE)
            add_delete(w, &op->del);
        else if (op->type == KV_OP_TXN)
            add_txn(w, op->txn);
    }
}

static void add_request(struct raw_write *w, const struct request *r)
{
    if (r->type == REQUEST_PUT)
        add_put(w, &r->put);
    else if (r->type == REQUEST_DELETE)
        add_delete(w, &r->del);
    else if (r->type == REQUEST_TXN)
        add_txn(w, &r->txn);
}

bool raw_write_touches_configs(const struct kv *kv, const struct request *r)
{
    struct raw_write w = { .kv = kv };
    add_request(&w, r);
    return w.touches;
}

bool guards_must_check_raw_kv_write(const struct links *references, const struct kv *kv,
                                    const struct request *r)
{
    return raw_write_touches_configs(kv, r) && links_guard_may_refuse_raw(references);
}

/* Combines the writes from all branches of an etcd transaction into one sorted list, with one
 * operation per key. In two cases, one list cannot represent all outcomes, and this sets w->over
 * (too complex to analyze):
 * - An environment's record or shared rules are written twice.
 * - A transaction with branches writes an environment's record and another key.
 *
 * As an example of the second case, one branch gives an environment a new parent, and the other
 * branch overrides a value of that parent. In the combined list, the environment never inherits the
 * value, so guards would not check it. But it does inherit the value if only the first branch
 * runs. */
static struct kv_txn flatten(struct raw_write *w)
{
    const struct change_set *c = w->changes;
    struct kv_op *ops = ARENA_ARRAY(w->arena, struct kv_op, c->n + 1);
    size_t n = 0;
    change_set_sort_by_key(w->changes, w->arena);
    for (size_t i = 0; i < c->n; i++) {
        struct span key = c->items[i].key;
        w->over |= w->branches && c->n > 1 && span_starts(key, keys_prefix(KEYS_ENV));
        if (!i || !span_equal(key, c->items[i - 1].key))
            n += change_append_kv_ops(c, &c->items[i], w->arena, &ops[n]);
        else if (span_starts(key, keys_prefix(KEYS_ENV)) ||
                 span_starts(key, keys_prefix(KEYS_FLAGSET)))
            w->over = true;
        /* If a config or flag is both put and deleted, check the put and ignore the deletion.
         * Checking the deletion instead would be unsafe: deleting a key that does not exist yet
         * changes nothing, so the put would escape the guards. */
        else if (!c->items[i].deletes)
            (void)change_append_kv_ops(c, &c->items[i], w->arena, &ops[n - 1]);
    }
    return (struct kv_txn){ .success = ops, .n_success = n };
}

static bool may_override(const struct config_callbacks *callbacks, struct span key, struct span end)
{
    struct request r = { .type = REQUEST_DELETE, .del = { .key = key, .range_end = end } };
    return callbacks->permits && callbacks->permits(callbacks->context, &r) == ERR_OK;
}

static enum guard_raw_verdict check_value(struct impact *m, const struct impact_value *v)
{
    struct guard_iterator w = { .impact = m, .value = v, .arena = m->arena };
    struct keys_buffer from, to;
    while (guard_walk_next(&w)) {
        if (!w.guard.refuse_raw)
            continue;
        bool may = keys_get_acl_range_for_permission(
                       KEYS_OVERRIDE, impact_get_store_key_of_affected_value(v, m->arena),
                       SPAN_NONE, UINT32_MAX, &from, &to) &&
                   may_override(m->world, from.key, SPAN_NONE);
        return may ? GUARD_RAW_OVERRIDDEN : GUARD_RAW_REFUSED;
    }
    return GUARD_RAW_ALLOWED;
}

static void on_staged_reader(void *context, const struct rollout *r, struct impact *staged,
                             const struct impact_value *v)
{
    enum guard_raw_verdict *verdict = context;
    enum guard_raw_verdict one = *verdict == GUARD_RAW_REFUSED ? *verdict : check_value(staged, v);
    (void)r;
    *verdict = one > *verdict ? one : *verdict;
}

enum guard_raw_verdict guard_check_raw_write(const struct config_callbacks *callbacks,
                                             const struct kv *kv, const struct request *r,
                                             struct request_fence *fence, struct arena *arena)
{
    struct raw_write w = { .kv = kv, .arena = arena };
    struct read_set seen = { .arena = arena };
    enum guard_raw_verdict verdict = GUARD_RAW_ALLOWED;
    w.changes = ARENA_NEW(arena, struct change_set);
    add_request(&w, r);
    struct kv_txn txn = flatten(&w);
    struct impact m = {
        .world = callbacks, .kv = kv, .txn = &txn, .arena = arena, .ignore_values = true
    };
    m.seen = fence ? &seen : NULL;
    m.rollouts =
        callbacks->rollouts ? rollout_get_rollouts_still_in_effect(callbacks->rollouts) : NULL;
    if (!w.over)
        impact_find_values_affected_by_txn(&m, 0, txn.n_success);
    for (const struct impact_value *v = m.values; v && !m.over && verdict != GUARD_RAW_REFUSED;
         v = v->next) {
        enum guard_raw_verdict one = check_value(&m, v);
        verdict = one > verdict ? one : verdict;
    }
    if (verdict != GUARD_RAW_REFUSED)
        impact_visit_staged_changes(&m, on_staged_reader, &verdict);
    /* If the write is too complex to analyze, allow it only if the caller may override all guards.
     * This decision does not depend on stored values, so it needs no compares. */
    if (w.over || m.over)
        return may_override(callbacks, keys_prefix(KEYS_OVERRIDE), keys_prefix_end(KEYS_OVERRIDE))
                   ? GUARD_RAW_OVERRIDDEN
                   : GUARD_RAW_REFUSED;
    /* The analysis above can miss affected values. It does not model lease expiry. And if several
     * branches of the transaction write a key, it sees only one of the values. To be safe, make the
     * write conflict with concurrent writes (guard/write_order.c) if it deletes keys, attaches a
     * lease or has several branches. */
    m.structural |= w.deletes || w.branches;
    if (fence)
        impact_build_raw_compares(&m, w.deleted, w.deleted_end, fence, arena);
    return verdict;
}

/* ---- schemas, references, types and limits ---- */

struct raw_check {
    const struct config_callbacks *world;
    const struct kv *kv;
    struct config_write_options options;
    struct request_fence *fence;
    struct arena *arena;
    const char *detail;
};

static enum err check_record(struct raw_check *c, const struct kv_put *p)
{
    struct jdoc *fields;
    struct jdoc_fault fault;
    struct span name = span_from(p->key, keys_prefix(KEYS_ENV).len);
    if (jdoc_read(p->value, c->arena, &fields, &fault) != ERR_OK)
        fields = NULL;
    const char *why = environment_name_is_valid(name)
                          ? environment_update_record(fields, &(struct environment_record){ 0 })
                          : ENVIRONMENT_RULE;
    c->detail = why ? arena_format(c->arena, "the environment's record: %s", why) : NULL;
    return why ? ERR_BAD_REQUEST : ERR_OK;
}

/* Checks what other APIs check when they parse a request, and gives a config its type. */
static enum err check_put(struct raw_check *c, struct kv_put *p)
{
    enum reference_kind kind;
    struct span environment, name;
    if (!p->ignore_value && span_starts(p->key, keys_prefix(KEYS_ENV)))
        return check_record(c, p);
    if (p->ignore_value || !link_parse_store_key(p->key, &kind, &environment, &name))
        return ERR_OK;
    bool is_segment = kind == LINK_FLAG && segment_strip_suffix(&name);
    c->detail = !environment_name_is_valid(environment) ? ENVIRONMENT_RULE
                : kind == LINK_CONFIG                   ? config_key_validation_error(name)
                : kind == LINK_FLAG                     ? flag_name_validation_error(name)
                                                        : NULL;
    if (c->detail)
        return ERR_BAD_REQUEST;
    struct change x = { .key = p->key };
    if ((c->detail = project_environment_error(c->world, c->kv, &x, true, c->arena)) != NULL)
        return ERR_ENVIRONMENT_MISSING;
    if (kind == LINK_CONFIG) {
        c->detail = config_keep_type_of_raw_put(c->world, c->kv, p, c->arena);
        return c->detail ? ERR_TYPE_CHANGE : ERR_OK;
    }
    char *why = arena_alloc(c->arena, FLAG_WHY_MAX);
    snprintf(why, FLAG_WHY_MAX, "%s", err_native_text(ERR_BODY_TOO_LARGE));
    c->detail = kind == LINK_RULE ? flagset_validate_shared_rules(p->value, c->arena)
                : is_segment      ? segment_validate(p->value, c->arena)
                : flag_validate(name, p->value, c->arena, why) != ERR_OK ? why
                                                                         : NULL;
    return c->detail ? ERR_FLAG_INVALID : ERR_OK;
}

/* Replaces the operations by copies that check_put has seen. */
static enum err check_puts(struct raw_check *c, const struct kv_op **ops, size_t n)
{
    struct kv_op *copy = ARENA_ARRAY(c->arena, struct kv_op, n + 1);
    enum err e = ERR_OK;
    for (size_t i = 0; i < n && e == ERR_OK; i++) {
        copy[i] = (*ops)[i];
        if (copy[i].type == KV_OP_PUT)
            e = check_put(c, &copy[i].put);
        if (copy[i].type != KV_OP_TXN)
            continue;
        struct kv_txn *t = ARENA_NEW(c->arena, struct kv_txn);
        *t = *copy[i].txn;
        copy[i].txn = t;
        if ((e = check_puts(c, &t->success, t->n_success)) == ERR_OK)
            e = check_puts(c, &t->failure, t->n_failure);
    }
    *ops = copy;
    return e;
}

static enum err check_all_puts(struct raw_check *c, struct request *r)
{
    if (r->type != REQUEST_TXN)
        return r->type == REQUEST_PUT ? check_put(c, &r->put) : ERR_OK;
    enum err e = check_puts(c, &r->txn.success, r->txn.n_success);
    return e == ERR_OK ? check_puts(c, &r->txn.failure, r->txn.n_failure) : e;
}

/* Adds compares to the fence. If they are NULL or too many, the write conflicts with every
 * concurrent change of configs, flags and rules. */
static void widen_fence(struct raw_check *c, const struct kv_txn *more)
{
    struct kv_txn *all = &c->fence->condition;
    struct kv_compare coarse[] = {
        config_prefix_unchanged(c->kv, KEYS_SCHEMA), config_prefix_unchanged(c->kv, KEYS_GUARD),
        config_compare_no_puts(c->kv, keys_prefix(KEYS_CONFIG), keys_prefix_end(KEYS_FLAGSET)),
        config_build_fence_precondition(c->kv)
    };
    struct kv_txn whole = { .compares = coarse, .n_compares = sizeof(coarse) / sizeof(*coarse) };
    if (!more || all->n_compares + more->n_compares > KV_OPS_MAX) {
        more = &whole;
        all->n_compares = 0;
        c->fence->puts = true;
    }
    struct kv_compare *joined =
        ARENA_ARRAY(c->arena, struct kv_compare, all->n_compares + more->n_compares + 1);
    for (size_t i = 0; i < all->n_compares + more->n_compares; i++)
        joined[i] = i < all->n_compares ? all->compares[i] : more->compares[i - all->n_compares];
    all->compares = joined;
    all->n_compares += more->n_compares;
}

static bool is_administrator(const struct config_callbacks *world)
{
    return !world->permits ||
           may_override(world, keys_prefix(KEYS_OVERRIDE), keys_prefix_end(KEYS_OVERRIDE));
}

static enum err check_way(struct raw_check *c, struct raw_write *w, const struct request *r)
{
    struct config_errors errors = { 0 };
    w->changes = ARENA_NEW(c->arena, struct change_set);
    add_request(w, r);
    struct kv_txn txn = flatten(w), compares = { 0 };
    size_t n = txn.n_success;
    bool small = n <= TXN_CHANGES_MAX, puts = false;
    for (size_t i = 0; i < n; i++)
        puts |= txn.success[i].type == KV_OP_PUT;
    /* A mirror copies valid configs in parts, so their references are valid only at the end. */
    c->options.in_parts = c->options.forced = w->mirrors && is_administrator(c->world);
    enum err e = w->over ? ERR_REFERENCE_LIMIT
                         : config_validate_txn(c->world, &c->options, c->kv, &txn, c->arena,
                                               small ? &compares : NULL, &errors);
    /* An administrator can still empty a large store. */
    if (e == ERR_REFERENCE_LIMIT && !puts && w->n_choices < RAW_CHOICES_MAX &&
        is_administrator(c->world))
        return ERR_OK;
    const struct config_error *f = errors.items;
    c->detail = !errors.n
                    ? "the write is too large, or has too many branches, to be checked; split it"
                : f->key.len ? arena_format(c->arena, "%.*s in %.*s%s%.*s: %.*s", SPAN_ARG(f->key),
                                            SPAN_ARG(f->environment), f->pointer.len ? ", at " : "",
                                            SPAN_ARG(f->pointer), SPAN_ARG(f->message))
                             : arena_text(c->arena, f->message);
    c->fence->puts |= txn.n_success > n;
    if (e == ERR_OK && n)
        widen_fence(c, small ? &compares : NULL);
    return e;
}

enum err config_validate_raw_write(const struct config_callbacks *callbacks, const struct kv *kv,
                                   bool overrides, const struct request **r,
                                   struct request_fence *fence, struct arena *arena,
                                   const char **detail)
{
    struct raw_check c = { callbacks, kv,    { .raw = true, .overrides = overrides },
                           fence,     arena, NULL };
    struct request *typed = ARENA_NEW(arena, struct request);
    *typed = **r;
    enum err e = check_all_puts(&c, typed);
    for (unsigned choices = 0, most = 0; e == ERR_OK && choices < 1U << most; choices++) {
        struct raw_write w = { .kv = kv, .arena = arena, .one_way = true, .choices = choices };
        struct raw_write later = w;
        later.expired = true;
        e = check_way(&c, &w, typed);
        most = w.n_choices > most ? w.n_choices : most;
        if (e == ERR_OK && w.leases)
            e = check_way(&c, &later, typed);
    }
    *r = typed;
    *detail = c.detail;
    return e;
}

/* ---- leases ---- */

static bool add_if_leased(void *context, struct span key, const struct kv_version *v)
{
    struct raw_write *w = context;
    if (!span_starts(key, w->scanned))
        return false;
    if (kv_lease(v))
        add_change(w, (struct change){ .key = kv_key(v), .deletes = true });
    return !w->over;
}

struct span guard_find_dependency_on_leased_key(const struct config_callbacks *callbacks,
                                                const struct kv *kv, const struct guard *g,
                                                struct span name, struct arena *arena)
{
    struct raw_write w = { .kv = kv, .arena = arena };
    w.changes = ARENA_NEW(arena, struct change_set);
    for (size_t i = 0; i < GUARDED_PREFIXES; i++) {
        w.scanned = keys_prefix(guarded_prefixes[i]);
        kv_scan(kv, w.scanned, 0, add_if_leased, &w);
    }
    if (!w.changes->n)
        return SPAN_NONE;
    struct kv_txn txn = flatten(&w);
    struct impact m = {
        .world = callbacks, .kv = kv, .txn = &txn, .arena = arena, .ignore_values = true
    };
    m.new_guard = g;
    impact_find_values_affected_by_txn(&m, 0, txn.n_success);
    for (const struct impact_value *v = m.values; v; v = v->next)
        if (v->change && guard_covers(&m, g, name, v, arena))
            return v->cause;
    return w.over || m.over ? w.changes->items[0].key : SPAN_NONE;
}
