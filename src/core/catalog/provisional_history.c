/* Searches the stored history of a service instance's registration for changes that are newer than
 * a pending write, that is, one that was accepted without a quorum. */
#include "core/catalog/provisional_int.h"

enum { HISTORY_MAX = 32 }; /* maximum number of versions searched in a record's history */

int64_t provisional_write_accepted_at_unix_ms(const struct provisional *p,
                                              const struct provisional_entry *e)
{
    return p->now.wall_ms - (p->now.clock_ms - e->accepted_ms);
}

int64_t catalog_get_write_accept_time_unix_ms(const struct kv_version *v)
{
    struct span rest;
    return kv_updated_ms(v) - catalog_parse_commit_delay_ms(kv_value(v), &rest);
}

bool provisional_predates_version(const struct provisional *p, const struct kv_version *v,
                                  const struct provisional_entry *e)
{
    return catalog_get_write_accept_time_unix_ms(v) > provisional_write_accepted_at_unix_ms(p, e);
}

/* Returns the key's version before v, or NULL if there is none or it is compacted. */
static const struct kv_version *previous_version(const struct provisional *p,
                                                 const struct kv_version *v)
{
    return kv_get(p->now.kv, kv_key(v), v->mod_revision - 1);
}

const struct kv_version *provisional_last_registration(struct provisional *p,
                                                       const struct kv_version *v)
{
    for (int n = 0; n < HISTORY_MAX; n++) {
        const struct kv_version *before = previous_version(p, v);
        if (!instance_only_checks_differ(p, before, v))
            break;
        v = before;
    }
    return v;
}

static bool lists_check(const struct provisional_edit *x, struct span check_id)
{
    for (; x; x = x->next)
        if (span_equal(x->check, check_id))
            return true;
    return false;
}

bool provisional_has_check_edit(const struct provisional_history *h, struct span check_id)
{
    return lists_check(h->edits, check_id);
}

bool provisional_has_check_removal(const struct provisional_history *h, struct span check_id)
{
    return lists_check(h->removals, check_id);
}

static struct catalog_record read_or_empty(struct provisional *p, const struct kv_version *v)
{
    struct catalog_record r;
    if (v && catalog_decode_record(kv_value(v), &p->scratch, &r))
        return r;
    return (struct catalog_record){ .n_checks = 0 };
}

static bool is_same_definition(struct provisional *p, struct catalog_check a,
                               struct catalog_check b)
{
    struct buf both;
    buf_open(&both, p->alloc);
    catalog_encode_record(&(struct catalog_record){ .checks = &a, .n_checks = 1 }, &both);
    size_t first = both.len;
    catalog_encode_record(&(struct catalog_record){ .checks = &b, .n_checks = 1 }, &both);
    bool same = span_equal(span_of(both.data, first), span_from(buf_all(&both), first));
    buf_close(&both);
    return same;
}

/* Compares two versions of an instance's registration. Adds to h->edits each health check of `a`
 * that `b` lacks or defines differently. */
static void note_edits(struct provisional *p, const struct catalog_record *a,
                       const struct catalog_record *b, struct provisional_history *h)
{
    for (size_t k = 0; k < a->n_checks; k++) {
        const struct catalog_check *c = &a->checks[k], *other = catalog_record_find_check(b, c->id);
        if (provisional_has_check_edit(h, c->id) || (other && is_same_definition(p, *c, *other)))
            continue;
        struct provisional_edit *edit = ARENA_NEW(&p->scratch, struct provisional_edit);
        *edit = (struct provisional_edit){ c->id, h->edits };
        h->edits = edit;
    }
}

/* Adds to h->removals each health check that is in the registration `old` but not in its successor
 * `next`.
 *
 * A check also counts as removed if it has a type, such as "ttl" or "http", in `old` but none in
 * `next`. A check without a type gets its status from the registration, so its old status must not
 * be kept. */
static void note_removals(struct provisional *p, const struct catalog_record *old,
                          const struct catalog_record *next, struct provisional_history *h)
{
    for (size_t k = 0; k < old->n_checks; k++) {
        const struct catalog_check *c = catalog_record_find_check(next, old->checks[k].id);
        if (c && (c->type.len || !old->checks[k].type.len))
            continue;
        struct provisional_edit *edit = ARENA_NEW(&p->scratch, struct provisional_edit);
        *edit = (struct provisional_edit){ old->checks[k].id, h->removals };
        h->removals = edit;
    }
}

static const struct kv_version *committed(struct provisional *p, enum catalog_op op,
                                          const struct catalog_key_parts *at)
{
    return kv_get(p->now.kv, provisional_build_op_key(op, at, &p->scratch), 0);
}

struct catalog_key_parts provisional_find_instance_key(struct provisional *p,
                                                       struct catalog_key_parts key_parts)
{
    const struct catalog_agent *a =
        catalog_find_agent_in_escaped_ns(p->catalog, key_parts.ns, key_parts.agent);
    const struct catalog_instance *const *all = NULL;
    size_t n = a ? catalog_find_instances_by_id(a, key_parts.id, &all) : 0;
    for (size_t i = 0; i < n; i++) {
        /* Copy the service's name, because the catalog can free the service when a provisional
         * write is applied or dropped. */
        struct span service = arena_copy(&p->scratch, all[i]->service->key);
        struct catalog_key_parts other = { key_parts.ns, service, key_parts.agent, key_parts.id };
        const struct kv_version *v = committed(p, CATALOG_REGISTER, &other);
        if (v && !catalog_is_tombstone(kv_value(v)))
            return other;
    }
    return key_parts;
}

/* The committed record `before` was deleted. Returns true if a deregistration deleted it, which
 * cancels the provisional write `e`.
 *
 * The record may instead have been deleted by automatic cleanup, which must not cancel unrelated
 * writes. Cleanup deletes a host's own record when the host loses its last check or leaves
 * maintenance mode. It never deletes an instance. */
static bool is_deregistration(const struct provisional_entry *e, const struct catalog_key_parts *at,
                              const struct catalog_record *before)
{
    return at->id.len || before->address.len || (e->op == CATALOG_MAINTAIN && !before->n_checks);
}

struct provisional_history provisional_read_newer_changes(struct provisional *p,
                                                          const struct provisional_entry *e,
                                                          const struct catalog_key_parts *key_parts)
{
    struct catalog_key_parts now = provisional_find_instance_key(p, *key_parts);
    const struct kv_version *v = committed(p, CATALOG_REGISTER, &now), *before;
    const struct kv_version *own = committed(p, CATALOG_REGISTER, key_parts);
    const struct kv_version *health = committed(p, CATALOG_CHECK_UPDATE, &now);
    struct provisional_history h = { .record = read_or_empty(p, v) };
    if (health)
        catalog_decode_health(kv_value(health), &p->scratch, &h.record,
                              &(struct catalog_health){ .hidden = false });
    h.health_changed = health && health->mod_revision != e->seen;
    for (int n = 0; n < HISTORY_MAX && v && v->mod_revision > e->seen; n++, v = before) {
        /* Find the version before `v`.
         *
         * If the instance has changed its service name, say from "web" to "api", its history is
         * split over two keys. `own` is then the tombstone that the rename left under "web".
         * Walking backwards, we cross from "api" to "web" in two cases:
         * - `v` was written at the same revision as `own`. Continue with the version before `own`.
         * - `v` is newer than `own`, and is the first version under "api". Continue with `own`. */
        before = previous_version(p, own && own->mod_revision == v->mod_revision ? own : v);
        if (!before && own && own->mod_revision < v->mod_revision)
            before = own;
        /* The search goes from newer to older committed writes. If `e` is a provisional
         * registration, stop at the first write that changed more than health checks. `e` has
         * already been compared with that write, and has won. So that write and all earlier ones
         * count as older than `e`, whatever their timestamps. */
        if (e->op == CATALOG_REGISTER && !instance_only_checks_differ(p, before, v))
            break;
        if (!provisional_predates_version(p, v, e))
            continue;
        struct catalog_record old = read_or_empty(p, before), next = read_or_empty(p, v);
        if (catalog_is_tombstone(kv_value(v)) && is_deregistration(e, key_parts, &old))
            h.deregistered = true;
        if (before || kv_create_revision(v) == v->mod_revision) {
            note_edits(p, &old, &next, &h);
            note_edits(p, &next, &old, &h);
            note_removals(p, &old, &next, &h);
        }
    }
    return h;
}
