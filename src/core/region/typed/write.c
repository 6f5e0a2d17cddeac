/* Evaluates writes to CRDT keys. The value of such a put is an operation, such as {"add": 1}. It is
 * evaluated before the transaction runs and replaced by the merged value, so that permissions,
 * quotas, compares and watches work as for any put. */
#include <stdlib.h>
#include "core/region/repair/reshare.h"
#include "core/region/typed/typed.h"
#include "wire/jdoc/jdoc.h"

/* Limit on the magnitude of a counter's total. Up to this size JavaScript represents integers
 * exactly, and sums of totals stay within 64 bits. */
#define TOTAL_MAX (INT64_C(1) << 53)

struct operation {
    struct region_state *s;
    struct crdt *t;
    const struct jdoc *body;
    struct crdt_part fresh; /* initial fields of the element or value that this write adds */
};

static bool amount_of(const struct jdoc *v, int64_t *out)
{
    return jdoc_is(v, JDOC_NUMBER) && crdt_parse_integer(v->text, out);
}

static void drop(struct crdt_part *p)
{
    p->gone = p->changed = true;
}

static enum err add_to_part(struct crdt_part *p, int64_t amount)
{
    p->serial++;
    return __builtin_add_overflow(p->amount, amount, &p->amount) || p->amount > TOTAL_MAX ||
                   p->amount < -TOTAL_MAX
               ? ERR_REGION_VALUE_LIMIT
               : ERR_OK;
}

/* ---- counters ---- */

static bool has_total(const struct crdt *t, struct region_total total)
{
    for (const struct crdt_part *p = t->parts; p < t->parts + t->n; p++)
        if ((p->tag == TAG_RESET ? p->id : p->origin) == total.writer && p->serial >= total.serial)
            return true;
    return false;
}

bool region_counter_has_total(const struct region_state *s, struct span key,
                              struct region_total total, struct arena *arena)
{
    return s && has_total(crdt_load_state_of_key(s, key, arena), total);
}

/* Evaluates {"restore": [WRITER, SERIAL, AMOUNT]}, which brings back a retired writer's running
 * total. Unlike an addition, it does no harm to restore a total twice, or after an earlier one. */
static enum err plan_restore(struct operation *o, const struct jdoc *list)
{
    const struct region_table *t = state_table(o->s);
    int64_t serial, amount;
    if (!jdoc_is(list, JDOC_ARRAY) || list->n != 3 || !jdoc_is(&list->items[0], JDOC_STRING) ||
        !amount_of(&list->items[1], &serial) || !amount_of(&list->items[2], &amount) || serial < 1)
        return ERR_REGION_TYPE;
    struct region_total total = { strtoull(arena_text(o->t->arena, list->items[0].text), NULL, 16),
                                  (uint64_t)serial, amount };
    uint32_t group = region_find_prefix_rule_for_key(o->s->table, o->t->key)->group;
    if (!region_find_retired_writer_id(t, group, total.writer) || has_total(o->t, total))
        return ERR_PRECONDITION;
    struct crdt_part *p = crdt_find_or_add_part_for_update(
        o->t, (struct crdt_part){ .tag = TAG_TOTAL, .origin = total.writer });
    p->value = SPAN(TOTAL_RESTORED);
    p->serial = total.serial - 1;
    p->amount = 0;
    return add_to_part(p, amount);
}

static enum err plan_count(struct operation *o)
{
    int64_t amount;
    const struct jdoc *restore = jdoc_get(o->body, "restore");
    if (restore && o->body->n == 1 && o->s->features.stops && o->t->type == REGION_TYPE_COUNTER)
        return plan_restore(o, restore);
    if (o->body->n != 1 || !amount_of(jdoc_get(o->body, "add"), &amount))
        return ERR_REGION_TYPE;
    if (o->t->type == REGION_TYPE_BOUNDED && amount < 0 &&
        crdt_counter_share(o->t, o->fresh.region) < -amount)
        return ERR_REGION_BOUND;
    struct crdt_part total = { .tag = TAG_TOTAL,
                               .origin = o->fresh.origin,
                               .region = o->fresh.region };
    return add_to_part(crdt_find_or_add_part_for_update(o->t, total), amount);
}

static enum err transfer_share(struct operation *o, struct span from, struct span to,
                               int64_t amount)
{
    struct buf *text = &o->s->scratch;
    if (crdt_counter_share(o->t, from) < amount)
        return ERR_REGION_BOUND;
    buf_reset(text);
    buf_sized(text, from);
    buf_span(text, to);
    struct crdt_part gift = { .tag = TAG_TRANSFER,
                              .text = arena_copy(o->t->arena, buf_all(text)),
                              .origin = o->fresh.origin,
                              .region = to,
                              .value = from };
    return add_to_part(crdt_find_or_add_part_for_update(o->t, gift), amount);
}

/* True if this region may take over the share of a bounded counter that the region `from` holds.
 * That requires that:
 * - `from` has left the replication group;
 * - this region is listed first in the group;
 * - this region has applied all valid records of the removed regions;
 * - no change of the region table is pending. */
static bool may_reclaim(const struct region_state *s, uint32_t group, struct span from)
{
    const struct region_table *t = state_table(s);
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if (e->group == group && version_vector_get(&s->groups[group].applied, e->origin) < e->last)
            return false;
    bool gone = s->features.failover ? !region_is_in_replication_group(t, from, group)
                                     : region_find_index_by_name(t, from) < 0;
    return gone && !regions_proposed_table(s->table) &&
           regions_self_is_coordinator(s->table, group);
}

static enum err plan_bounded(struct operation *o)
{
    uint32_t group = region_find_prefix_rule_for_key(o->s->table, o->t->key)->group;
    bool reclaims = jdoc_get(o->body, "reclaim") != NULL;
    const struct jdoc *other = jdoc_get(o->body, reclaims ? "from" : "to");
    int64_t amount;
    if (!other)
        return plan_count(o);
    if (o->body->n != 2 || other->type != JDOC_STRING || !region_name_is_valid(other->text) ||
        !amount_of(jdoc_get(o->body, reclaims ? "reclaim" : "give"), &amount) || amount < 1)
        return ERR_REGION_TYPE;
    if (reclaims)
        return may_reclaim(o->s, group, other->text)
                   ? transfer_share(o, other->text, o->fresh.region, amount)
                   : ERR_REGION_RECLAIM;
    return region_is_in_replication_group(state_table(o->s), other->text, group)
               ? transfer_share(o, o->fresh.region, other->text, amount)
               : ERR_REGION_UNKNOWN;
}

/* ---- sets: a removal deletes only the additions it has seen, so a concurrent addition wins
 * ---- */

static enum err check_texts(const struct jdoc *list)
{
    if (list && list->type != JDOC_ARRAY)
        return ERR_REGION_TYPE;
    for (uint32_t i = 0; list && i < list->n; i++) {
        const struct jdoc *v = &list->items[i];
        if (v->type != JDOC_STRING || !v->text.len || memchr(v->text.data, 0, v->text.len))
            return ERR_REGION_TYPE;
        if (v->text.len > REGION_ELEMENT_MAX || i == REGION_SET_MAX)
            return ERR_REGION_VALUE_LIMIT;
    }
    return ERR_OK;
}

static bool list_contains(const struct jdoc *list, struct span text)
{
    for (uint32_t i = 0; list && i < list->n; i++)
        if (span_equal(list->items[i].text, text))
            return true;
    return false;
}

static size_t count_elements(const struct crdt *t)
{
    struct span last = SPAN_NONE;
    size_t n = 0;
    for (size_t i = 0; i < t->n; i++)
        if (!t->parts[i].gone && !span_equal(last, t->parts[i].text)) {
            last = t->parts[i].text;
            n++;
        }
    return n;
}

static enum err plan_set(struct operation *o)
{
    const struct jdoc *add = jdoc_get(o->body, "add"), *remove = jdoc_get(o->body, "remove");
    struct crdt *t = o->t;
    enum err err = check_texts(add) ? check_texts(add) : check_texts(remove);
    if (err || !o->body->n || o->body->n != (uint32_t)((add != NULL) + (remove != NULL)))
        return err ? err : ERR_REGION_TYPE;
    for (size_t i = 0; i < t->n; i++)
        if (list_contains(add, t->parts[i].text) || list_contains(remove, t->parts[i].text))
            drop(&t->parts[i]);
    o->fresh.tag = TAG_EXISTS;
    if (!t->n || t->parts[0].tag != TAG_EXISTS)
        crdt_find_or_add_part_for_update(t, o->fresh);
    o->fresh.tag = TAG_MEMBER;
    for (uint32_t i = 0; add && i < add->n; i++) {
        o->fresh.text = add->items[i].text;
        crdt_find_or_add_part_for_update(t, o->fresh);
    }
    return add && count_elements(t) > REGION_SET_MAX ? ERR_REGION_VALUE_LIMIT : ERR_OK;
}

/* ---- values ---- */

static enum err plan_siblings(struct operation *o)
{
    const struct jdoc *value = jdoc_get(o->body, "value"),
                      *replaces = jdoc_get(o->body, "replaces");
    if (!value || check_texts(replaces) || o->body->n != 1U + (replaces != NULL))
        return ERR_REGION_TYPE;
    for (size_t i = 0; i < o->t->n; i++) {
        struct crdt_part *p = &o->t->parts[i];
        if (list_contains(replaces, crdt_format_concurrent_value_id(o->t, p)))
            drop(p);
        else if (span_equal(p->region, o->fresh.region))
            return ERR_REGION_SIBLING;
    }
    buf_reset(&o->s->scratch);
    jdoc_write(value, &o->s->scratch);
    o->fresh.value = arena_copy(o->t->arena, buf_all(&o->s->scratch));
    crdt_find_or_add_part_for_update(o->t, o->fresh);
    return o->fresh.value.len > REGION_SIBLING_MAX ? ERR_REGION_VALUE_LIMIT : ERR_OK;
}

static enum err plan_max_or_min(struct operation *o)
{
    if (!amount_of(o->body, &o->fresh.amount))
        return ERR_REGION_TYPE;
    crdt_find_or_add_part_for_update(o->t, o->fresh);
    int64_t best = crdt_find_winning_write_by_merge_policy(o->t)->amount;
    for (size_t i = 0; i < o->t->n; i++)
        drop(&o->t->parts[i]);
    crdt_find_or_add_part_for_update(o->t, o->fresh)->amount = best;
    return ERR_OK;
}

static enum err plan_parts(struct region_state *s, struct crdt *t, struct span text)
{
    static enum err (*const plans[REGION_TYPES])(struct operation *) = {
        [REGION_TYPE_COUNTER] = plan_count,  [REGION_TYPE_BOUNDED] = plan_bounded,
        [REGION_TYPE_SET] = plan_set,        [REGION_TYPE_SIBLINGS] = plan_siblings,
        [REGION_TYPE_MAX] = plan_max_or_min, [REGION_TYPE_MIN] = plan_max_or_min,
    };
    struct operation o = { .s = s,
                           .t = t,
                           .fresh = { .tag = TAG_VALUE,
                                      .id = region_next_hlc(s),
                                      .origin = s->table->origin,
                                      .region = regions_local_name(s->table) } };
    struct jdoc_fault error;
    struct jdoc *body;
    if (t->type == REGION_TYPE_FIRST) {
        crdt_find_or_add_part_for_update(t, o.fresh)->value = text;
        return t->n > 1 ? ERR_REGION_TAKEN : ERR_OK;
    }
    if (jdoc_read(text, t->arena, &body, &error) != ERR_OK ||
        (plans[t->type] != plan_max_or_min && body->type != JDOC_OBJECT))
        return ERR_REGION_TYPE;
    o.body = body;
    return plans[t->type](&o);
}

/* ---- transactions ---- */

enum err region_rewrite_crdt_put_as_merged_value(struct region_state *s, struct kv_put *put,
                                                 struct region_verdict *v, struct arena *arena)
{
    if (!region_get_crdt_type_of_key(s->table, put->key))
        return ERR_OK;
    /* Refuse the write while this region may still lack some of the key's CRDT parts. If our own
     * counter total were missing, for example, the write would overwrite it instead of adding to
     * it. */
    if (region_key_is_awaiting_resent_entry(s, put->key))
        return ERR_REGION_JOINING;
    struct crdt *t = crdt_load_state_of_key(s, put->key, arena);
    enum err err = put->ignore_value ? ERR_REGION_TYPE : plan_parts(s, t, put->value);
    if (err)
        return err;
    for (const struct crdt_part *p = t->parts; p < t->parts + t->n; p++) {
        if (!p->changed)
            continue;
        v->ops++;
        v->bytes += PART_OVERHEAD_BYTES + put->key.len + (p->gone ? 0 : p->value.len);
    }
    t->next = s->plans;
    s->plans = t;
    crdt_compute_merged_value(s, t, put);
    return v->ops > region_ops_max(v->is_change) ? ERR_REGION_MANY : ERR_OK;
}

enum err region_rewrite_txn_crdt_ops_as_puts(struct region_state *s, struct kv_txn *txn,
                                             struct region_verdict *v, struct arena *arena)
{
    bool holds = kv_compares_hold(s->kv, txn);
    const struct kv_op **branch = holds ? &txn->success : &txn->failure;
    size_t n = holds ? txn->n_success : txn->n_failure;
    struct kv_op *copy = ARENA_ARRAY(arena, struct kv_op, n);
    enum err err = ERR_OK;
    for (size_t i = 0; i < n && !err; i++) {
        copy[i] = (*branch)[i];
        if (copy[i].type == KV_OP_PUT)
            err = region_rewrite_crdt_put_as_merged_value(s, &copy[i].put, v, arena);
        if (copy[i].type != KV_OP_TXN)
            continue;
        struct kv_txn *inner = ARENA_NEW(arena, struct kv_txn);
        *inner = *copy[i].txn;
        copy[i].txn = inner;
        err = region_rewrite_txn_crdt_ops_as_puts(s, inner, v, arena);
    }
    *branch = copy;
    return err;
}

/* Returns the CRDT that was written as `v`, with its changed parts marked. If `v` deletes a
 * counter, the counter is reset. If it deletes another CRDT, all parts that this region knows of
 * are deleted. */
const struct crdt *crdt_get_parts_changed_by_write(struct region_state *s,
                                                   const struct kv_version *v, struct arena *arena)
{
    for (const struct crdt *t = s->plans; t && !v->tombstone; t = t->next)
        if (span_equal(t->key, kv_key(v)))
            return t;
    CHECK(v->tombstone);
    struct crdt *t = crdt_load_state_of_key(s, kv_key(v), arena);
    for (size_t i = 0; i < t->n; i++) {
        struct crdt_part p = t->parts[i];
        if (t->type != REGION_TYPE_COUNTER)
            drop(&t->parts[i]);
        if (t->type != REGION_TYPE_COUNTER || p.tag != TAG_TOTAL)
            continue;
        struct crdt_part *reset = crdt_find_or_add_part_for_update(
            t, (struct crdt_part){ .tag = TAG_RESET, .id = p.origin, .origin = s->table->origin });
        reset->serial = p.serial;
        reset->amount = p.amount;
    }
    return t;
}
