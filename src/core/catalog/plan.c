/* Builds the conditional transactions that register, deregister and update instances and checks. */
#include "core/catalog/catalog_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"

/* ---- transactions ---- */

static void guard_key(struct txn *t, struct span key, const struct kv_version *now)
{
    txn_require_mod_revision(t, key,
                             kv_version_is_standalone(now) ? INT64_MAX
                             : now                         ? now->mod_revision
                                                           : 0);
}

static void put(struct txn *t, struct span key, struct span value)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    buf_span(&b, value);
    txn_put(t, key, &b);
}

static void delete_if_present(struct txn *t, struct span key, const struct kv_version *now)
{
    if (now)
        txn_delete(t, key, SPAN_NONE);
}

/* True if the transaction has room for two more instances: the one that the request names, and one
 * other that it affects. Each needs at most three compares and three writes. */
static bool txn_has_capacity(const struct txn *t)
{
    return t->n_ops + 6 <= TXN_MAX && t->n_compares + 6 <= TXN_MAX;
}

/* ---- an instance that is being changed ---- */

struct draft {
    struct span key[3]; /* the instance's record, health and maintenance keys */
    const struct kv_version *was[3];
    bool there; /* true if the instance is registered */
    struct catalog_record r;
    struct catalog_health h;
};
enum { RECORD, HEALTH, MAINTENANCE };

static void open_draft(const struct catalog_write_context *x, struct span service, struct span id,
                       struct draft *d)
{
    *d = (struct draft){ .there = false };
    for (int i = 0; i < 3; i++) {
        d->key[i] = catalog_build_instance_store_key(catalog_prefixes[i], x->ns, service, x->agent,
                                                     id, x->arena);
        d->was[i] = catalog_get_key_from_overlay_or_store(x->catalog, x->kv, d->key[i]);
    }
    d->there = d->was[RECORD] && catalog_decode_record(kv_value(d->was[RECORD]), x->arena, &d->r);
    if (d->there && d->was[HEALTH])
        catalog_decode_health(kv_value(d->was[HEALTH]), x->arena, &d->r, &d->h);
}

/* Loads the instance into the working copy d, with capacity for one more check. */
static void open_instance(const struct catalog_write_context *x, const struct catalog_instance *i,
                          struct draft *d)
{
    open_draft(x, i->service ? i->service->key : SPAN_NONE, catalog_instance_id(i), d);
    CHECK(d->there);
    struct catalog_check *checks = ARENA_ARRAY(x->arena, struct catalog_check, d->r.n_checks + 1);
    if (d->r.n_checks)
        memcpy(checks, d->r.checks, d->r.n_checks * sizeof(*checks));
    d->r.checks = checks;
}

static bool maintained(const struct catalog_write_context *x, const struct draft *d)
{
    return d->was[MAINTENANCE] &&
           catalog_decode_maintenance(kv_value(d->was[MAINTENANCE]), x->arena, NULL);
}

static void write_tombstone(struct txn *p, const struct draft *d)
{
    guard_key(p, d->key[RECORD], d->was[RECORD]);
    put(p, d->key[RECORD], SPAN(CATALOG_GONE));
    delete_if_present(p, d->key[HEALTH], d->was[HEALTH]);
    delete_if_present(p, d->key[MAINTENANCE], d->was[MAINTENANCE]);
}

static struct span encode_draft(const struct catalog_write_context *x, const struct draft *d,
                                int which)
{
    struct buf b;
    buf_open(&b, x->arena->alloc);
    if (which == RECORD)
        catalog_encode_record(&d->r, &b);
    else
        catalog_encode_health(&d->r, &d->h, &b);
    return arena_take(x->arena, &b);
}

static bool stored_equals(const struct kv_version *was, struct span now)
{
    return was && catalog_equal_ignoring_delay(kv_value(was), now);
}

/* Adds puts of the instance's record and health key to the transaction, if their values differ from
 * the stored ones. The transaction fails if either key is modified concurrently, even a key that it
 * does not write, because each new value was computed from both old values. */
static enum err save(const struct catalog_write_context *x, const struct draft *d, struct txn *p)
{
    struct span record = encode_draft(x, d, RECORD), health = encode_draft(x, d, HEALTH);
    struct catalog_record back;
    bool same = stored_equals(d->was[RECORD], record);
    bool same_health =
        d->was[HEALTH] ? stored_equals(d->was[HEALTH], health) : span_is(health, "{}");
    if (same && same_health)
        return ERR_OK;
    if (d->r.n_checks > CATALOG_CHECKS_MAX || record.len > CATALOG_RECORD_MAX ||
        !catalog_decode_record(record, x->arena, &back))
        return ERR_BAD_REQUEST;
    guard_key(p, d->key[RECORD], d->was[RECORD]);
    guard_key(p, d->key[HEALTH], d->was[HEALTH]);
    if (!same)
        put(p, d->key[RECORD], record);
    if (!same_health)
        put(p, d->key[HEALTH], health);
    /* For a new instance, delete any maintenance key that an earlier instance left behind. A
     * deregistration misses that key if maintenance is turned on after the deregistration is
     * planned but before it commits. */
    if (!d->there && maintained(x, d))
        txn_delete(p, d->key[MAINTENANCE], SPAN_NONE);
    return ERR_OK;
}

/* ---- check IDs are unique per agent ---- */

struct catalog_check *catalog_record_find_check(const struct catalog_record *r, struct span id)
{
    for (size_t i = 0; i < r->n_checks; i++)
        if (span_equal(r->checks[i].id, id))
            return &r->checks[i];
    return NULL;
}

static void copy_results(struct catalog_check *to, const struct catalog_check *from)
{
    to->status = from->status;
    to->output = from->output;
    to->since_ms = from->since_ms;
    to->failed = from->failed;
    to->passed = from->passed;
    to->held = from->held;
    to->held_ms = from->held_ms;
    to->second = from->second;
}

static void remove_check(struct catalog_record *r, const struct catalog_check *check)
{
    size_t at = (size_t)(check - r->checks);
    CHECK(at < r->n_checks);
    r->n_checks--;
    memmove(r->checks + at, r->checks + at + 1, (r->n_checks - at) * sizeof(*r->checks));
}

static bool has_content(const struct catalog_record *r)
{
    return r->n_checks || r->address.len || r->n_meta || r->n_more;
}

/* Adds the writes that store the changed instance to the transaction `p`. `i` may also be a host's
 * own record, which belongs to no service. Such a record is deleted if nothing is left to store: no
 * checks, address, metadata or maintenance mode. */
static enum err save_instance(const struct catalog_write_context *x,
                              const struct catalog_instance *i, const struct draft *d,
                              struct txn *p)
{
    if (i->service || has_content(&d->r) || maintained(x, d))
        return save(x, d, p);
    guard_key(p, d->key[MAINTENANCE], d->was[MAINTENANCE]);
    write_tombstone(p, d);
    return ERR_OK;
}

/* Returns the instance that owns the check, or NULL if there is none or if the owner is the
 * instance `id` itself. */
static const struct catalog_instance *other_check_owner(const struct catalog_write_context *x,
                                                        struct span check, struct span id)
{
    size_t at;
    const struct catalog_agent *a = catalog_find_agent_in_escaped_ns(x->catalog, x->ns, x->agent);
    const struct catalog_instance *i =
        a ? catalog_find_instance_by_check_id(x->catalog, a, check, &at, x->arena) : NULL;
    return i && !span_equal(catalog_instance_id(i), id) ? i : NULL;
}

/* The instances that lose a check because a new registration uses the same check ID. */
struct previous_owners {
    const struct catalog_instance *items[CATALOG_CHECKS_MAX + 1];
    size_t n;
};

/* If another instance owns a check with the same ID as `c`, copies that check's results into `c`.
 * Also adds that instance to `others`, the list of instances from which a check must be removed. */
static void adopt_check(const struct catalog_write_context *x, struct span id,
                        struct catalog_check *c, struct previous_owners *others)
{
    const struct catalog_instance *i = other_check_owner(x, c->id, id);
    struct catalog_record r;
    if (!i || others->n > CATALOG_CHECKS_MAX)
        return;
    catalog_read_instance_record(i, x->arena, &r);
    copy_results(c, catalog_record_find_check(&r, c->id));
    for (size_t k = 0; k < others->n; k++)
        if (others->items[k] == i)
            return;
    others->items[others->n++] = i;
}

static enum err remove_adopted_checks(const struct catalog_write_context *x,
                                      const struct previous_owners *others,
                                      struct catalog_record *r, struct txn *p)
{
    struct draft d;
    enum err e = ERR_OK;
    for (size_t i = 0; i < others->n && e == ERR_OK; i++) {
        if (!txn_has_capacity(p))
            return ERR_CHANGES;
        open_instance(x, others->items[i], &d);
        for (size_t k = d.r.n_checks; k-- > 0;)
            if (catalog_record_find_check(r, d.r.checks[k].id))
                remove_check(&d.r, &d.r.checks[k]);
        e = save_instance(x, others->items[i], &d, p);
    }
    return e;
}

/* ---- planning functions ---- */

/* Deregisters every instance on this host that has the instance ID `id` but belongs to a service
 * other than `service`. */
static enum err deregister_duplicates(const struct catalog_write_context *x, struct span service,
                                      struct span id, struct txn *p)
{
    struct draft d;
    const struct catalog_agent *a = catalog_find_agent_in_escaped_ns(x->catalog, x->ns, x->agent);
    const struct catalog_instance *const *all;
    size_t n = a ? catalog_find_instances_by_id(a, id, &all) : 0;
    for (size_t i = 0; i < n; i++) {
        if (!all[i]->record || span_equal(all[i]->service->key, service))
            continue;
        if (!txn_has_capacity(p))
            return ERR_CHANGES;
        open_draft(x, all[i]->service->key, id, &d);
        write_tombstone(p, &d);
    }
    return ERR_OK;
}

/* Combines the new record with the checks and results that are kept from the old record. */
static enum err merge(const struct catalog_write_context *x, struct span id,
                      const struct catalog_record *r, bool replace, struct draft *d, struct txn *p)
{
    struct catalog_record old = d->r;
    struct previous_owners others = { .n = 0 };
    size_t n = r->n_checks + old.n_checks;
    d->r = *r;
    d->r.checks = ARENA_ARRAY(x->arena, struct catalog_check, n + 1);
    for (size_t i = 0; i < r->n_checks; i++) {
        struct catalog_check *c = &d->r.checks[i],
                             *before = catalog_record_find_check(&old, r->checks[i].id);
        *c = r->checks[i];
        c->status = c->initial;
        c->output = SPAN_NONE;
        c->since_ms = 0;
        if (before)
            copy_results(c, before);
        else
            adopt_check(x, id, c, &others);
        /* If a critical check is registered again, restart the countdown after which its instance
         * is deregistered. Consul does the same. */
        if (before && c->hide_after_ms && c->status == CATALOG_CRITICAL)
            c->since_ms = x->now_ms;
    }
    for (size_t i = 0; i < old.n_checks && !replace; i++)
        if (!catalog_record_find_check(&d->r, old.checks[i].id))
            d->r.checks[d->r.n_checks++] = old.checks[i];
    return remove_adopted_checks(x, &others, &d->r, p);
}

/* True if the service name and the ID are both set (an instance) or both empty (a host's own
 * record). Stored records are not trusted to satisfy this, because a client can write any value
 * through etcd's API. */
static bool is_valid_name_and_id(struct span service, struct span id)
{
    return !service.len == !id.len;
}

/* Loads the instance that has this ID, whatever its service. Returns whether there is one. */
static bool open_by_id(const struct catalog_write_context *x, struct span id, struct draft *d)
{
    const struct catalog_agent *a = catalog_find_agent_in_escaped_ns(x->catalog, x->ns, x->agent);
    const struct catalog_instance *i = a ? catalog_find_instance(a, id) : NULL;
    if (!i)
        return false;
    open_draft(x, i->service->key, id, d);
    return d->there;
}

enum err catalog_build_register_txn(const struct catalog_write_context *context, struct span id,
                                    const struct catalog_record *r,
                                    enum catalog_replacement replace, struct txn *out)
{
    bool ends_maintenance = replace == CATALOG_REPLACE_CHECKS_AND_MAINTENANCE;
    struct span service = catalog_escape_name(r->name, context->arena);
    struct draft d;
    *out = (struct txn){ .arena = context->arena };
    if (!is_valid_name_and_id(service, id))
        return ERR_BAD_REQUEST;
    open_draft(context, service, id, &d);
    /* An instance that changes its service name keeps its checks, results and maintenance, as in
     * any other re-registration. */
    struct draft former;
    bool inherits = !d.there && open_by_id(context, id, &former);
    if (inherits)
        d.r = former.r;
    enum err e = deregister_duplicates(context, service, id, out);
    if (e == ERR_OK)
        e = merge(context, id, r, replace != CATALOG_KEEP_CHECKS, &d, out);
    d.h.hidden = false;
    d.h.alive = 0;
    if (e == ERR_OK)
        e = save(context, &d, out);
    struct span reason;
    if (e == ERR_OK && inherits && !ends_maintenance && former.was[MAINTENANCE] &&
        catalog_decode_maintenance(kv_value(former.was[MAINTENANCE]), context->arena, &reason))
        e = catalog_enable_maintenance_mode_in_txn(context, r->name, id, reason, out);
    if (e == ERR_OK && ends_maintenance && d.there && maintained(context, &d)) {
        guard_key(out, d.key[MAINTENANCE], d.was[MAINTENANCE]);
        put(out, d.key[MAINTENANCE], SPAN(CATALOG_NOT_MAINTAINED));
    }
    return e;
}

/* Handles a registration that gives statuses for checks that already exist. If a given status
 * differs from the stored one, it is recorded as a status change of that check. */
static void apply_statuses(const struct catalog_write_context *x, struct catalog_record *old,
                           struct draft *d)
{
    struct catalog_check *checks = ARENA_ARRAY(x->arena, struct catalog_check, d->r.n_checks + 1);
    for (size_t i = 0; i < d->r.n_checks; i++) {
        const struct catalog_check *given = &d->r.checks[i],
                                   *before = catalog_record_find_check(old, given->id);
        checks[i] = *given;
        if (before)
            copy_results(&checks[i], before);
        if (before && before->status != given->status)
            catalog_change_check_status(&checks[i], &d->h, given->status, given->output, x->now_ms,
                                        x->arena);
        /* Take the check's output from the registration in two cases:
         * - The check has neither a probe nor a TTL, so nothing else can set its output.
         * - It is a TTL check, and the output in the registration is not empty. */
        else if (!given->target.len && (!given->ttl_ms || given->output.len))
            checks[i].output = given->output;
    }
    d->r.checks = checks;
}

enum err catalog_build_overwrite_instance_txn(const struct catalog_write_context *context,
                                              struct span id, const struct catalog_record *r,
                                              struct txn *out)
{
    struct span service = catalog_escape_name(r->name, context->arena);
    struct previous_owners others = { .n = 0 };
    struct draft d;
    *out = (struct txn){ .arena = context->arena };
    if (!is_valid_name_and_id(service, id))
        return ERR_BAD_REQUEST;
    open_draft(context, service, id, &d);
    struct catalog_record old = d.r;
    d.r = *r;
    d.h.hidden = false;
    d.h.alive = 0;
    apply_statuses(context, &old, &d);
    enum err e = deregister_duplicates(context, service, id, out);
    for (size_t i = 0; i < r->n_checks; i++) {
        /* If another instance has a check with this ID, add that instance to `others`, so that
         * remove_adopted_checks removes the check from it. Pass a copy of our check, because
         * adopt_check overwrites the results in the check that it is given. */
        struct catalog_check found = r->checks[i];
        adopt_check(context, id, &found, &others);
    }
    if (e == ERR_OK)
        e = remove_adopted_checks(context, &others, &d.r, out);
    return e == ERR_OK ? save(context, &d, out) : e;
}

bool catalog_build_dedup_txn(const struct catalog_write_context *context, struct span service,
                             struct span id, struct txn *out)
{
    const struct catalog_instance *i = catalog_find_instance_by_key(
        context->catalog, &(struct catalog_key_parts){ context->ns, service, context->agent, id });
    struct catalog_record r;
    if (!i || !i->record)
        return false;
    *out = (struct txn){ .arena = context->arena };
    /* Require this instance's own record to be unchanged at the commit. Suppose that two instances
     * share an ID or a check, and each builds a transaction that removes the other's duplicate.
     * Without this compare both could commit, and both copies would be lost. */
    guard_key(out, arena_copy(context->arena, kv_key(i->record)), i->record);
    enum err e = deregister_duplicates(context, service, id, out);
    catalog_read_instance_record(i, context->arena, &r);
    for (size_t k = 0; k < r.n_checks && !out->n_ops; k++) {
        struct previous_owners others;
        others.n = catalog_find_check_id_users(context->catalog, i, r.checks[k].id, others.items,
                                               CATALOG_CHECKS_MAX, context->arena);
        e = remove_adopted_checks(context, &others, &r, out);
    }
    /* Give up if the transaction depends on a provisional value. Such a key is compared with the
     * impossible revision INT64_MAX, so the transaction would keep failing until the value is
     * merged. */
    for (size_t k = 0; k < out->n_compares; k++)
        if (out->compares[k].number == INT64_MAX)
            return false;
    return out->n_ops && (e == ERR_OK || e == ERR_CHANGES);
}

bool catalog_build_revert_txn(const struct catalog_write_context *context, const struct span *keys,
                              size_t n_keys, int64_t revision, struct txn *out)
{
    *out = (struct txn){ .arena = context->arena };
    if (revision <= kv_compact_revision(context->kv))
        return false;
    for (size_t k = 0; k < n_keys; k++) {
        const struct kv_version *now = kv_get(context->kv, keys[k], 0),
                                *before = kv_get(context->kv, keys[k], revision - 1);
        if (now != kv_get(context->kv, keys[k], revision))
            return false;
        guard_key(out, keys[k], now);
        if (before)
            put(out, keys[k], kv_value(before));
        else if (span_starts(keys[k], SPAN(CATALOG_SERVICES)))
            put(out, keys[k], SPAN(CATALOG_GONE));
        else
            delete_if_present(out, keys[k], now);
    }
    return out->n_ops > 0;
}

static const struct catalog_instance *find_instance(const struct catalog_write_context *x,
                                                    struct span id)
{
    const struct catalog_agent *a = catalog_find_agent_in_escaped_ns(x->catalog, x->ns, x->agent);
    const struct catalog_instance *i = !a       ? NULL
                                       : id.len ? catalog_find_instance(a, id)
                                                : a->itself;
    return i && i->record ? i : NULL;
}

enum err catalog_build_deregister_txn(const struct catalog_write_context *context, struct span id,
                                      struct txn *out)
{
    const struct catalog_instance *i = find_instance(context, id);
    struct draft d;
    *out = (struct txn){ .arena = context->arena };
    if (!i)
        return ERR_INSTANCE_NOT_FOUND;
    open_instance(context, i, &d);
    write_tombstone(out, &d);
    return ERR_OK;
}

enum err catalog_build_move_instance_txn(const struct catalog_write_context *context,
                                         const struct catalog_instance *i, struct span agent,
                                         struct txn *out)
{
    struct catalog_write_context there = *context;
    struct draft from, to;
    struct span service = i->service ? i->service->key : SPAN_NONE;
    there.agent = agent;
    *out = (struct txn){ .arena = context->arena };
    open_draft(context, service, catalog_instance_id(i), &from);
    open_draft(&there, service, catalog_instance_id(i), &to);
    for (int k = 0; k < 3; k++) {
        guard_key(out, from.key[k], from.was[k]);
        guard_key(out, to.key[k], to.was[k]);
        /* Do not overwrite an existing registration at the new address, because it is newer than
         * the one being moved. */
        if (from.was[k] && !to.there)
            put(out, to.key[k], kv_value(from.was[k]));
        /* Delete the key at the old address, instead of writing a tombstone as a deregistration
         * does. A member may still hold a provisional registration for that key. When it is merged,
         * it would lose the conflict against the tombstone. */
        delete_if_present(out, from.key[k], from.was[k]);
    }
    return ERR_OK;
}

/* Loads the instance `id` into the working copy `d`. If `id` is empty, loads the host's own record
 * instead, or starts an empty record if the host has none. */
static enum err open_target(const struct catalog_write_context *x, struct span id, struct draft *d)
{
    const struct catalog_instance *i = find_instance(x, id);
    if (i)
        open_instance(x, i, d);
    else if (!id.len)
        open_draft(x, SPAN_NONE, id, d);
    if (i || id.len)
        return i ? ERR_OK : ERR_INSTANCE_NOT_FOUND;
    d->r = (struct catalog_record){ .passing = 1, .warning = 1 };
    d->r.checks = ARENA_ARRAY(x->arena, struct catalog_check, 1);
    return ERR_OK;
}

static struct span maintenance_value(const struct catalog_write_context *x, bool on,
                                     struct span reason)
{
    struct buf b;
    if (!on)
        return SPAN(CATALOG_NOT_MAINTAINED);
    buf_open(&b, x->arena->alloc);
    catalog_encode_maintenance_mode_json(reason, &b);
    return arena_take(x->arena, &b);
}

enum err catalog_build_set_maintenance_txn(const struct catalog_write_context *context,
                                           struct span id, bool on, struct span reason,
                                           struct txn *out)
{
    struct draft d;
    struct span value = maintenance_value(context, on, reason), why;
    *out = (struct txn){ .arena = context->arena };
    enum err e = open_target(context, id, &d);
    if (e != ERR_OK || (!on && !maintained(context, &d)) ||
        (d.there && stored_equals(d.was[MAINTENANCE], value)))
        return e;
    if (value.len > CATALOG_RECORD_MAX ||
        (on && !catalog_decode_maintenance(value, context->arena, &why)))
        return ERR_BAD_REQUEST;
    if (!on && !id.len && !has_content(&d.r)) {
        write_tombstone(out, &d);
        return ERR_OK;
    }
    guard_key(out, d.key[RECORD], d.was[RECORD]);
    guard_key(out, d.key[MAINTENANCE], d.was[MAINTENANCE]);
    if (!d.there)
        put(out, d.key[RECORD], encode_draft(context, &d, RECORD));
    put(out, d.key[MAINTENANCE], value);
    return ERR_OK;
}

enum err catalog_enable_maintenance_mode_in_txn(const struct catalog_write_context *context,
                                                struct span service, struct span id,
                                                struct span reason, struct txn *t)
{
    struct draft d;
    open_draft(context, catalog_escape_name(service, context->arena), id, &d);
    if (d.there && maintained(context, &d))
        return ERR_OK;
    if (!txn_has_capacity(t))
        return ERR_CHANGES;
    /* A transaction may write a key only once. If `t` already deletes a leftover maintenance key,
     * remove that deletion, because we put the same key below. */
    if (maintained(context, &d) && t->n_ops && t->ops[t->n_ops - 1].type != KV_OP_PUT)
        t->n_ops--;
    guard_key(t, d.key[RECORD], d.was[RECORD]);
    guard_key(t, d.key[MAINTENANCE], d.was[MAINTENANCE]);
    put(t, d.key[MAINTENANCE], maintenance_value(context, true, reason));
    return ERR_OK;
}

enum err catalog_build_add_check_txn(const struct catalog_write_context *context, struct span id,
                                     const struct catalog_check *check, struct txn *out)
{
    struct previous_owners others = { .n = 0 };
    struct draft d;
    *out = (struct txn){ .arena = context->arena };
    enum err e = open_target(context, id, &d);
    if (e != ERR_OK)
        return e;
    struct catalog_check *before = catalog_record_find_check(&d.r, check->id), c = *check;
    c.status = c.initial;
    c.output = SPAN_NONE;
    c.since_ms = 0;
    if (before)
        copy_results(&c, before);
    else
        adopt_check(context, id, &c, &others);
    *(before ? before : &d.r.checks[d.r.n_checks++]) = c;
    e = remove_adopted_checks(context, &others, &d.r, out);
    return e == ERR_OK ? save(context, &d, out) : e;
}

/* Loads the instance that owns the check. Returns false if the check is unknown. */
static bool open_check(const struct catalog_write_context *x, struct span check, struct draft *d,
                       const struct catalog_instance **of, struct catalog_check **out)
{
    size_t at;
    const struct catalog_agent *a = catalog_find_agent_in_escaped_ns(x->catalog, x->ns, x->agent);
    *of = a ? catalog_find_instance_by_check_id(x->catalog, a, check, &at, x->arena) : NULL;
    if (!*of)
        return false;
    open_instance(x, *of, d);
    *out = catalog_record_find_check(&d->r, check);
    CHECK(*out);
    return true;
}

enum err catalog_build_remove_check_txn(const struct catalog_write_context *context,
                                        struct span check, struct txn *out)
{
    const struct catalog_instance *i;
    struct catalog_check *c;
    struct draft d;
    *out = (struct txn){ .arena = context->arena };
    if (!open_check(context, check, &d, &i, &c))
        return ERR_CHECK_NOT_FOUND;
    remove_check(&d.r, c);
    return save_instance(context, i, &d, out);
}

struct span catalog_truncate_check_output(const struct catalog_check *c, struct span output,
                                          struct arena *arena)
{
    /* A probe has already applied output_max, to the part of its output that the target sent. */
    size_t max = c->ttl_ms && c->output_max ? c->output_max : CATALOG_OUTPUT_MAX;
    if (output.len <= max)
        return output;
    struct span kept = utf8_truncate(output, max);
    struct span note =
        arena_format_span(arena, " ... (captured %zu of %zu bytes)", kept.len, output.len);
    return ARENA_JOIN(arena, kept, note);
}

enum err catalog_build_update_check_txn(const struct catalog_write_context *context,
                                        struct span check, enum catalog_status status,
                                        struct span output, bool alive, struct txn *out)
{
    const struct catalog_instance *i;
    struct catalog_check *c;
    struct draft d;
    *out = (struct txn){ .arena = context->arena };
    if (!open_check(context, check, &d, &i, &c))
        return ERR_CHECK_NOT_FOUND;
    bool shows = alive && d.h.hidden;
    if (c->status == status && !shows && !c->held)
        return ERR_OK;
    if (c->status != status)
        catalog_change_check_status(c, &d.h, status,
                                    catalog_truncate_check_output(c, output, context->arena),
                                    context->now_ms, context->arena);
    c->held = CATALOG_NOT_HELD;
    c->held_ms = 0;
    c->second = 0;
    d.h.hidden = d.h.hidden && !shows;
    return save(context, &d, out);
}

enum err catalog_build_set_check_output_txn(const struct catalog_write_context *context,
                                            struct span check, struct span output, struct txn *out)
{
    const struct catalog_instance *i;
    struct catalog_check *c;
    struct draft d;
    *out = (struct txn){ .arena = context->arena };
    if (!open_check(context, check, &d, &i, &c))
        return ERR_CHECK_NOT_FOUND;
    c->output = catalog_truncate_check_output(c, output, context->arena);
    return save(context, &d, out);
}

enum err catalog_build_probe_result_txn(const struct catalog_write_context *context,
                                        const struct catalog_probe_result *r, struct txn *out)
{
    const struct catalog_instance *i;
    struct catalog_check *c;
    struct draft d;
    struct catalog_probe_result found = *r;
    *out = (struct txn){ .arena = context->arena };
    if (!open_check(context, r->check, &d, &i, &c))
        return ERR_CHECK_NOT_FOUND;
    found.output = catalog_truncate_check_output(c, r->output, context->arena);
    bool fails = r->status == CATALOG_CRITICAL, was_out = c->status == CATALOG_CRITICAL;
    int64_t alive = d.h.alive ? d.h.alive : catalog_instance_mod_revision(i);
    if (d.h.hidden && was_out && !fails && catalog_address_is_reused(context->catalog, i, alive)) {
        /* A probe of this hidden instance has succeeded, but a newer instance has since registered
         * the same address. It must be the newer instance that answered. So deregister the old
         * instance instead of reviving it. */
        write_tombstone(out, &d);
        return ERR_OK;
    }
    catalog_apply_probe_result(c, &d.h, &found, context->now_ms, context->arena);
    if (c->target.len && c->status == r->status)
        c->output = found.output;
    if (!was_out && c->status == CATALOG_CRITICAL)
        d.h.alive = kv_revision(context->kv);
    d.h.hidden = d.h.hidden && fails;
    enum err e = save(context, &d, out);
    if (e == ERR_OK && out->n_ops && r->assignment.len)
        txn_require_mod_revision(out, r->assignment, r->assigned);
    return e;
}

enum err catalog_build_hide_txn(const struct catalog_write_context *context,
                                const struct catalog_instance *i, struct txn *out)
{
    struct draft d;
    *out = (struct txn){ .arena = context->arena };
    open_instance(context, i, &d);
    d.h.hidden = true;
    return save(context, &d, out);
}
