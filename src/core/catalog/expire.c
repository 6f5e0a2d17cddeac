/* Expires instances and tombstones, and maintains the service list hash whose changes wake blocking
 * queries on the list of services. */
#include "core/catalog/catalog_int.h"
#include "base/check.h"

enum { PURGE_BATCH_MAX = 20, PURGE_SCAN_MAX = 10000 };

/* ---- instances ---- */

static int64_t status_since_ms(const struct catalog_instance *i, const struct catalog_check *c)
{
    return c->since_ms ? c->since_ms : kv_updated_ms(i->record);
}

/* Returns how long the check may be critical before its instance is hidden or deregistered. */
static int64_t critical_limit_ms(const struct catalog_check *c)
{
    if (!c->hide_after_ms)
        return CATALOG_HIDE_MS;
    return c->hide_after_ms < CATALOG_HIDE_MS_MIN ? CATALOG_HIDE_MS_MIN : c->hide_after_ms;
}

/* True if the check is critical, and may therefore hide or deregister its instance. Records of
 * release 0.4 do not mark external checks. But only such a check is probed on a named node, because
 * `confman agent` runs its own. */
static bool counts_down(const struct catalog_instance *i, const struct catalog_check *c)
{
    return c->status == CATALOG_CRITICAL && !c->external && !(i->agent->named && c->target.len);
}

int64_t catalog_instance_earliest_expiry_ms(const struct catalog_instance *i,
                                            const struct catalog_record *r)
{
    int64_t earliest = INT64_MAX, at;
    for (size_t k = 0; k < r->n_checks; k++) {
        const struct catalog_check *c = &r->checks[k];
        if (counts_down(i, c) &&
            !__builtin_add_overflow(status_since_ms(i, c), critical_limit_ms(c), &at) &&
            at < earliest)
            earliest = at;
    }
    return earliest;
}

static bool is_critical_too_long(const struct catalog_instance *i, const struct catalog_check *c,
                                 int64_t now)
{
    int64_t since = status_since_ms(i, c);
    /* A check that was restored from an etcd-format backup has no timestamp. It never expires,
     * because we do not know how long it has been critical. */
    return counts_down(i, c) && since && now - since >= critical_limit_ms(c);
}

/* Returns how long to postpone an automatic deregistration: CATALOG_POSTPONE_MS or 0. `contact_ms`
 * is how long the leader has been in contact with all members. `t` is the check's timer, or NULL.
 *
 * During a partition, the leader misses the registrations and heartbeats that other members accept.
 * So deregistrations are postponed during a grace period after the partition ends. That period is
 * MERGE_MS, for merging the other members' provisional writes, plus the check's TTL or probe
 * interval. The TTL is capped at TTL_MS_MAX, because an agent's checks have a practically infinite
 * TTL. */
static int64_t postponement_ms(const struct catalog_check_timer *t, int64_t contact_ms)
{
    enum { MERGE_MS = 60 * 1000, TTL_MS_MAX = 3600 * 1000 };
    int64_t ttl_ms = t ? t->ttl_ms : 0;
    int64_t grace_ms = MERGE_MS + (ttl_ms < TTL_MS_MAX ? ttl_ms : TTL_MS_MAX);
    return contact_ms < grace_ms ? CATALOG_POSTPONE_MS : 0;
}

static bool is_hidden_too_long(const struct catalog_instance *i, int64_t now, int64_t contact_ms)
{
    int64_t overdue_ms = now - kv_updated_ms(i->health) - CATALOG_FORGET_MS;
    for (const struct catalog_check_timer *t = i->ttl; t; t = t->next)
        if (overdue_ms < postponement_ms(t, contact_ms))
            return false;
    return overdue_ms >= postponement_ms(NULL, contact_ms);
}

/* Release 0.4 also hid such an instance. It returns when its checks pass. */
static bool fails_only_externally(const struct catalog_instance *i, struct arena *arena)
{
    struct catalog_record r;
    catalog_read_instance_record(i, arena, &r);
    for (size_t k = 0; k < r.n_checks; k++)
        if (counts_down(i, &r.checks[k]))
            return false;
    return i->own == CATALOG_CRITICAL;
}

/* True if the check has been critical for long enough to deregister its instance. Always false:
 * - for a check without a type, whose status is set by hand;
 * - for a flapping check that is held critical although its probes pass;
 * - shortly after an election, because no check results could be stored without a leader. */
static bool should_deregister(const struct catalog_write_context *x,
                              const struct catalog_instance *i, const struct catalog_check *c,
                              int64_t postponed_ms)
{
    return c->hide_after_ms && c->type.len && c->held != CATALOG_DAMPED &&
           is_critical_too_long(i, c, x->now_ms - postponed_ms) &&
           x->catalog->now_ms - x->catalog->expiring_ms >= CATALOG_HIDE_MS_MIN;
}

/* Builds the deregistration of an expired instance. The transaction fails if a new check result is
 * stored first. */
static enum err deregister(const struct catalog_write_context *x, const struct catalog_instance *i,
                           struct txn *out)
{
    struct span id = catalog_instance_id(i);
    enum err e = catalog_build_deregister_txn(x, id, out);
    if (e == ERR_OK)
        txn_require_mod_revision(out,
                                 catalog_build_instance_store_key(CATALOG_HEALTH, x->ns,
                                                                  i->service->key, x->agent, id,
                                                                  x->arena),
                                 i->health ? i->health->mod_revision : 0);
    return e;
}

enum err catalog_build_expire_instance_txn(const struct catalog_write_context *context,
                                           const struct catalog_instance *i, int64_t contact_ms,
                                           struct txn *out)
{
    struct catalog_record r;
    bool hides = false;
    *out = (struct txn){ .arena = context->arena };
    if (!i->service || !i->record)
        return ERR_OK;
    if (i->hidden && is_hidden_too_long(i, context->now_ms, contact_ms) &&
        !fails_only_externally(i, context->arena))
        return deregister(context, i, out);
    if (context->now_ms < i->earliest_expiry_ms || catalog_instance_has_uncommitted_writes(i))
        return ERR_OK;
    catalog_read_instance_record(i, context->arena, &r);
    for (size_t k = 0; k < r.n_checks; k++) {
        const struct catalog_check *c = &r.checks[k];
        int64_t postponed_ms = postponement_ms(catalog_find_check_timer(i, k), contact_ms);
        if (!c->hide_after_ms)
            hides = hides || is_critical_too_long(i, c, context->now_ms);
        else if (should_deregister(context, i, c, postponed_ms))
            return deregister(context, i, out);
    }
    return hides && !i->hidden ? catalog_build_hide_txn(context, i, out) : ERR_OK;
}

/* ---- dead hosts ---- */

/* Returns the host's CATALOG_HOST_CHECK if it is critical, or NULL. */
static const struct catalog_check *failed_heartbeat(const struct catalog_agent *a,
                                                    struct arena *arena)
{
    struct catalog_record r;
    if (!a || a->member || !a->itself || a->itself->own < CATALOG_CRITICAL ||
        catalog_instance_has_uncommitted_writes(a->itself))
        return NULL;
    catalog_read_instance_record(a->itself, arena, &r);
    const struct catalog_check *c = catalog_record_find_check(&r, SPAN(CATALOG_HOST_CHECK));
    return c && c->status == CATALOG_CRITICAL ? c : NULL;
}

bool catalog_host_is_dead(const struct catalog_agent *a, struct arena *arena)
{
    return failed_heartbeat(a, arena) != NULL;
}

enum err catalog_build_reap_txn(const struct catalog_write_context *context,
                                const struct catalog_instance *i, int64_t after_ms,
                                int64_t watched_ms, int64_t contact_ms, struct txn *out)
{
    const struct catalog_instance *host = i->agent->itself;
    const struct catalog_check *c = failed_heartbeat(i->agent, context->arena);
    *out = (struct txn){ .arena = context->arena };
    /* Without a TTL, a client has set the status by hand, and no agent would register again. */
    if (!c || !c->ttl_ms || (i == host && i->agent->instances.n))
        return ERR_OK;
    /* The agent may be sending its heartbeats to a member that the leader cannot reach. */
    if (contact_ms < after_ms + c->ttl_ms)
        after_ms += postponement_ms(NULL, contact_ms);
    if (watched_ms < after_ms + c->ttl_ms || context->now_ms - status_since_ms(host, c) < after_ms)
        return ERR_OK;
    enum err e = catalog_build_deregister_txn(context, catalog_instance_id(i), out);
    /* The transaction must fail if the agent returns first. */
    txn_require_mod_revision(out,
                             catalog_build_instance_store_key(CATALOG_HEALTH, context->ns,
                                                              SPAN_NONE, context->agent, SPAN_NONE,
                                                              context->arena),
                             host->health ? host->health->mod_revision : 0);
    return e;
}

/* ---- tombstones ---- */

/* True if the revision of some service on a host comes from `t`, the tombstone of that host's own
 * record. That is the case if the service has not changed since the tombstone was written. */
static bool sets_revision_of_a_service(const struct catalog_tombstone *t)
{
    struct catalog_key_parts p;
    CHECK(catalog_parse_key(kv_key(t->record), CATALOG_SERVICES, &p));
    const struct catalog_agent *a =
        (const struct catalog_agent *)tree_find(&t->ns->agents, &p.agent);
    for (uint32_t i = 0; a && i < a->instances.n; i++)
        if (a->instances.items[i]->service->revision == t->record->mod_revision)
            return true;
    return false;
}

/* True if the tombstone must be kept, because some query reports its revision. If it were deleted,
 * that query would report a lower revision once the catalog is rebuilt from the store. */
static bool is_needed(const struct catalog_tombstone *t)
{
    int64_t revision = t->record->mod_revision;
    if (revision == t->ns->buried)
        return true;
    return t->service ? t->service->instances.n && revision == t->service->buried
                      : sets_revision_of_a_service(t);
}

void catalog_build_txn_to_purge_tombstones(const struct catalog_write_context *context,
                                           struct txn *out)
{
    struct tree_path path;
    const struct catalog_tombstone *t;
    *out = (struct txn){ .arena = context->arena };
    tree_path_open(&context->catalog->tombstones, &path);
    for (int looks = 0; looks < PURGE_SCAN_MAX && out->n_ops < PURGE_BATCH_MAX; looks++) {
        t = (const struct catalog_tombstone *)tree_path_next(&path);
        if (!t || context->now_ms - kv_updated_ms(t->record) < CATALOG_TOMBSTONE_MS)
            return;
        if (is_needed(t))
            continue;
        struct span key = kv_key(t->record);
        txn_require_mod_revision(out, key, t->record->mod_revision);
        txn_delete(out, key, SPAN_NONE);
    }
}

/* ---- the service list hash: the sum of one hash per service ---- */

/* Computes the 64-bit FNV-1a hash of s, continuing from `seed`. */
uint64_t catalog_stable_hash(struct span s, uint64_t seed)
{
    for (size_t i = 0; i < s.len; i++)
        seed = (seed ^ s.data[i]) * UINT64_C(0x100000001b3);
    return seed;
}

/* A set of hashes, allocated in an arena. */
struct set {
    uint64_t *slots;
    size_t n, cap;
};

/* Adds a hash to the set. Returns true if it was not yet present. */
static bool set_add(struct set *set, struct arena *arena, uint64_t hash)
{
    if (set->n * 2 >= set->cap) {
        struct set more = { .cap = set->cap ? set->cap * 2 : 16 };
        more.slots = ARENA_ARRAY(arena, uint64_t, more.cap);
        for (size_t i = 0; i < set->cap; i++)
            if (set->slots[i])
                (void)set_add(&more, arena, set->slots[i]);
        *set = more;
    }
    size_t at = hash & (set->cap - 1);
    while (set->slots[at] && set->slots[at] != hash)
        at = (at + 1) & (set->cap - 1);
    bool is_new = !set->slots[at];
    set->slots[at] = hash;
    set->n += is_new;
    return is_new;
}

/* Hashes the service's name and the union of its instances' tags. Returns 0 if the service has only
 * the built-in "consul" instances that stand for cluster members. Those instances come and go
 * without a write to the store. */
static uint64_t service_hash(struct catalog *c, const struct catalog_service *s)
{
    uint64_t name = catalog_stable_hash(s->key, UINT64_C(0xcbf29ce484222325)), sum = name | 1;
    struct set set = { .n = 0 };
    bool any = false;
    c->looks++;
    for (uint32_t i = 0; i < s->instances.n; i++) {
        struct catalog_tags *t = s->instances.items[i]->tags;
        any = any || s->instances.items[i]->record;
        if (t->seen == c->looks)
            continue;
        t->seen = c->looks;
        for (uint32_t k = 0; k < t->n; k++) {
            uint64_t hash = catalog_stable_hash(t->items[k], name ^ 1) | 1;
            sum += set_add(&set, &c->spare, hash) ? hash : 0;
        }
    }
    arena_reset(&c->spare);
    return any ? sum : 0;
}

void catalog_invalidate_service_list_hash(struct catalog *c, struct catalog_service *s)
{
    if (s->stale)
        return;
    s->stale = true;
    VEC_PUSH(&c->stale, c->alloc, s);
}

void catalog_remove_from_service_list_hash(struct catalog *c, struct catalog_service *s)
{
    s->ns->listed -= s->listed;
    for (size_t i = 0; s->stale && i < c->stale.n; i++)
        if (c->stale.items[i] == s) {
            c->stale.items[i] = c->stale.items[--c->stale.n];
            return;
        }
}

uint64_t catalog_decode_service_list_hash(struct span value)
{
    uint64_t hash = 0;
    for (size_t i = 0; i < value.len && value.data[i] >= '0' && value.data[i] <= '9'; i++)
        hash = hash * 10 + (value.data[i] - '0');
    return hash;
}

void catalog_add_service_list_hash_to_txn(const struct catalog_ns *ns, uint64_t hash,
                                          struct txn *out)
{
    struct buf key, value;
    buf_open(&key, out->arena->alloc);
    buf_open(&value, out->arena->alloc);
    buf_text(&key, CATALOG_LISTS);
    buf_span(&key, ns->name);
    buf_format(&value, "%llu", (unsigned long long)hash);
    txn_put(out, arena_take(out->arena, &key), &value);
}

void catalog_add_list_hashes(struct catalog *c, struct txn *out)
{
    struct tree_path path;
    for (; c->stale.n; c->stale.n--) {
        struct catalog_service *s = c->stale.items[c->stale.n - 1];
        CHECK(s->stale);
        uint64_t now = service_hash(c, s);
        s->ns->listed += now - s->listed;
        s->listed = now;
        s->stale = false;
    }
    tree_path_open(&c->namespaces, &path);
    for (const struct catalog_ns *ns;
         out->n_ops < TXN_MAX && (ns = (const struct catalog_ns *)tree_path_next(&path));)
        if (ns->listed != ns->stored_hash)
            catalog_add_service_list_hash_to_txn(ns, ns->listed, out);
}
