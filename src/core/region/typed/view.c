/* Computes the value that clients read from a CRDT key, such as a counter or a set. It depends only
 * on the replicated entries stored for that key, such as each region's total or the set's
 * elements. */
#include <inttypes.h>
#include <stdio.h>
#include "base/number.h"
#include "core/region/typed/typed.h"
#include "wire/json/json.h"

bool crdt_parse_integer(struct span text, int64_t *out)
{
    bool negative = span_starts(text, SPAN("-"));
    if (!number_read(span_from(text, negative), out))
        return false;
    *out = negative ? -*out : *out;
    return true;
}

/* ---- counters ---- */

/* Returns a counter's value in *out: the sum of its per-writer totals.
 *
 * A reset does not clear those totals. It records what each total was at that moment, and that
 * amount is subtracted here. If several regions have reset the same writer's total, only the latest
 * recorded amount is subtracted. */
static bool sum_counter(const struct crdt *t, int64_t *out)
{
    uint64_t sum = 0;
    bool exists = false;
    for (size_t i = 0; i < t->n; i++) {
        const struct crdt_part *total = &t->parts[i], *reset = &(struct crdt_part){ 0 };
        if (total->tag != TAG_TOTAL)
            continue;
        for (const struct crdt_part *p = total; p < t->parts + t->n; p++)
            if (p->tag == TAG_RESET && p->id == total->origin && p->serial > reset->serial)
                reset = p;
        if (reset->serial >= total->serial)
            continue;
        sum += (uint64_t)total->amount - (uint64_t)reset->amount;
        exists = true;
    }
    *out = (int64_t)sum;
    return exists;
}

/* Returns a region's share of a bounded counter: its own additions, plus the transfers that it
 * received, minus the transfers that it gave. */
int64_t crdt_counter_share(const struct crdt *crdt, struct span region)
{
    uint64_t sum = 0;
    for (size_t i = 0; i < crdt->n; i++) {
        const struct crdt_part *p = &crdt->parts[i];
        sum += span_equal(p->region, region) ? (uint64_t)p->amount : 0;
        sum -= span_equal(p->value, region) ? (uint64_t)p->amount : 0;
    }
    return (int64_t)sum;
}

static bool write_bounded(const struct crdt *t, struct jsonw *w)
{
    int64_t value;
    bool exists = sum_counter(t, &value);
    jsonw_object(w);
    jsonw_put_number(w, "value", value);
    jsonw_put_object(w, "shares");
    for (size_t i = 0; i < t->n; i++) {
        size_t first = 0;
        while (!span_equal(t->parts[first].region, t->parts[i].region))
            first++;
        if (first < i)
            continue;
        jsonw_key(w, t->parts[i].region);
        jsonw_number(w, crdt_counter_share(t, t->parts[i].region));
    }
    jsonw_object_end(w);
    jsonw_object_end(w);
    return exists;
}

/* ---- sets, siblings, first writer, max and min ---- */

struct span crdt_format_concurrent_value_id(const struct crdt *crdt, const struct crdt_part *p)
{
    char text[40];
    snprintf(text, sizeof(text), "%" PRIx64 "-%" PRIx64, p->id, p->origin);
    return arena_copy(crdt->arena, span_text(text));
}

static void write_sibling(const struct crdt *t, const struct crdt_part *p, struct jsonw *w)
{
    jsonw_object(w);
    jsonw_put_text(w, "id", crdt_format_concurrent_value_id(t, p));
    jsonw_put_text(w, "region", p->region);
    jsonw_put_raw(w, "value", p->value);
    jsonw_object_end(w);
}

static bool write_list(const struct crdt *t, struct jsonw *w)
{
    const struct crdt_part *last = NULL;
    jsonw_array(w);
    for (size_t i = 0; i < t->n; i++) {
        const struct crdt_part *p = &t->parts[i];
        if (p->gone)
            continue;
        if (p->tag == TAG_VALUE)
            write_sibling(t, p, w);
        else if (p->tag == TAG_MEMBER && !(last && span_equal(last->text, p->text)))
            jsonw_text(w, p->text);
        last = p;
    }
    jsonw_array_end(w);
    return last != NULL;
}

const struct crdt_part *crdt_find_winning_write_by_merge_policy(const struct crdt *crdt)
{
    const struct crdt_part *best = NULL;
    for (size_t i = 0; i < crdt->n; i++) {
        const struct crdt_part *p = &crdt->parts[i];
        if (!p->gone && (!best || (crdt->type == REGION_TYPE_MAX && p->amount > best->amount) ||
                         (crdt->type == REGION_TYPE_MIN && p->amount < best->amount)))
            best = p;
    }
    return best;
}

bool crdt_compute_merged_value(struct region_state *s, const struct crdt *crdt, struct kv_put *out)
{
    const struct crdt_part *best = crdt_find_winning_write_by_merge_policy(crdt);
    int64_t number = best ? best->amount : 0;
    bool exists = crdt->type == REGION_TYPE_COUNTER ? sum_counter(crdt, &number) : best != NULL;
    struct jsonw w;
    buf_reset(&s->scratch);
    jsonw_open(&w, &s->scratch);
    out->type = KV_JSON;
    if (crdt->type == REGION_TYPE_BOUNDED) {
        exists = write_bounded(crdt, &w);
    } else if (crdt->type == REGION_TYPE_SET || crdt->type == REGION_TYPE_SIBLINGS) {
        exists = write_list(crdt, &w);
    } else if (crdt->type == REGION_TYPE_FIRST) {
        buf_span(&s->scratch, best ? best->value : SPAN_NONE);
        out->type = KV_BYTES;
    } else {
        jsonw_number(&w, number);
        out->type = KV_NUMBER;
    }
    out->value = arena_copy(crdt->arena, buf_all(&s->scratch));
    return exists;
}

/* ---- keeping the merged values in the store up to date ---- */

static struct region_entry value_entry(struct region_state *s, const struct crdt *t,
                                       const struct crdt_part *p)
{
    struct region_entry e = region_find_replicated_entry_by_key(
        s, REGION_PART, crdt_encode_part_as_entry(s, t->key, p).key);
    e.space = REGION_KEY;
    e.key = t->key;
    e.value = p->value;
    return e;
}

/* Records the losing puts of a first-writer-wins key as conflicts. They must not be dropped
 * silently, because they were acknowledged to their clients. */
static void record_losing_writers(struct region_state *s, const struct crdt *t)
{
    for (size_t i = 1; i < t->n; i++) {
        struct region_entry won = value_entry(s, t, t->parts),
                            lost = value_entry(s, t, &t->parts[i]);
        region_save_losing_write_as_conflict(
            s, region_find_prefix_rule_for_key(s->table, t->key)->group, &lost, &won, "concurrent");
    }
}

void crdt_flush_on_key_change(struct region_state *s, struct span next_key)
{
    struct kv_put put = { .key = s->stale };
    struct kv_delete_result gone;
    struct kv_put_result result;
    enum err err = ERR_OK;
    s->stale = next_key;
    if (!put.key.len || span_equal(put.key, next_key))
        return;
    const struct crdt *t = crdt_load_state_of_key(s, put.key, &s->out);
    const struct kv_version *was = kv_get(s->kv, put.key, 0);
    if (!crdt_compute_merged_value(s, t, &put))
        err = kv_delete(s->kv, &(struct kv_delete){ .key = put.key }, &s->out, &gone);
    else if (!was || !span_equal(kv_value(was), put.value))
        err = kv_put(s->kv, &put, &result);
    CHECK(err == ERR_OK);
    if (t->type == REGION_TYPE_FIRST)
        record_losing_writers(s, t);
}

/* ---- conflicts ---- */

static void write_lost_operation(const struct crdt_part *p, struct span writer, int64_t kept,
                                 bool exact, struct jsonw *w)
{
    /* Compute how much of a region's contribution to a counter was lost. If its discarded total is
     * 10 and its surviving total (`kept`) is 7, then 3 was lost. If `exact` is false, we do not
     * know how much of the 10 the surviving total includes, so report all 10. */
    int64_t amount = (int64_t)((uint64_t)p->amount - (exact ? (uint64_t)kept : 0));
    jsonw_object(w);
    if (p->tag == TAG_TOTAL) {
        jsonw_put_number(w, exact ? "add" : "total_of_lost_branch", amount);
    } else if (p->tag == TAG_TRANSFER) {
        bool gives = span_equal(p->value, writer);
        const char *verb = gives ? "give" : "reclaim";
        jsonw_put_number(w, exact ? verb : "total_of_lost_branch", amount);
        jsonw_put_text(w, gives ? "to" : "from", gives ? p->region : p->value);
    } else if (p->tag == TAG_MEMBER) {
        jsonw_put_array(w, p->gone ? "remove" : "add");
        jsonw_text(w, p->text);
        jsonw_array_end(w);
    } else {
        jsonw_put_raw(w, "value", p->value);
    }
    jsonw_object_end(w);
}

/* True if the CRDT part `gone` was deleted only because its region replaced it with a newer part,
 * as happens when a set element is added twice. Such a deletion must not appear in the conflict
 * list. An operator might restore it from there, which would undo the newer write. */
static bool was_replaced(struct region_state *s, struct span key, const struct crdt_part *gone,
                         const struct region_entry *lost)
{
    const struct crdt *t = crdt_load_state_of_key(s, key, &s->out);
    for (size_t i = 0; i < t->n; i++)
        if (t->parts[i].origin == lost->origin && t->parts[i].id >= lost->hlc &&
            span_equal(t->parts[i].text, gone->text))
            return true;
    return false;
}

/* `lost` and `won` are two versions of one writer's running total in a counter. A conflict
 * discarded `lost` and kept `won`. Returns true if `lost` was produced by adding to `won`. Their
 * difference is then exactly the amount that the counter lost. */
static bool continues_winner(const struct region_state *s, const struct region_entry *lost,
                             const struct region_entry *won)
{
    uint32_t group = region_entry_replication_group_id(s, lost);
    /* A region that has left the replication group cannot compute the lost amount, because it does
     * not know which additions to the counter the other regions kept. */
    if (s->features.failover && lost->fate == FATE_REVIEW &&
        !region_self_is_in_replication_group(s, group))
        return false;
    if (!s->features.data_loss_recovery || lost->fate != FATE_REVIEW || !won->there)
        return lost->fate != FATE_VALID;
    for (const struct writer_state *row = s->rows.items; row < s->rows.items + s->rows.n; row++)
        if (row->fate && row->group == group && row->origin == won->origin &&
            won->number > row->cut)
            return false;
    return won->origin == lost->origin;
}

/* A restored total is a true state of its writer's total, whichever region has stamped it. */
static bool is_restored_total(const struct region_state *s, const struct crdt_part *p)
{
    return s->features.stops && p->tag == TAG_TOTAL && span_is(p->value, TOTAL_RESTORED);
}

static bool needs_review(const struct region_state *s, const struct crdt_part *lost,
                         const struct crdt_part *kept)
{
    if (is_restored_total(s, lost) || is_restored_total(s, kept))
        return lost->serial > kept->serial;
    return lost->tag == TAG_TRANSFER ? s->features.data_loss_recovery
                                     : lost->tag != TAG_EXISTS || lost->gone;
}

bool crdt_loser_to_operation(struct region_state *s, struct region_entry *loser,
                             const struct region_entry *winner, bool may_exist_elsewhere)
{
    struct crdt_part p, kept;
    struct span key;
    struct jsonw w;
    if (!crdt_decode_part_from_entry(winner, &key, &kept) ||
        !crdt_decode_part_from_entry(loser, &key, &p) || !needs_review(s, &p, &kept))
        return false;
    if (p.gone && ((kept.gone && !may_exist_elsewhere) || was_replaced(s, key, &p, loser)))
        return false;
    uint8_t type = region_get_crdt_type_of_key(s->table, key);
    bool restored = is_restored_total(s, &p) || is_restored_total(s, &kept);
    bool exact = restored || continues_winner(s, loser, winner);
    bool deletes = p.tag == TAG_RESET || (p.gone && p.tag != TAG_MEMBER);
    loser->space = REGION_KEY;
    loser->key = key;
    loser->there = deletes ? THERE_DELETED : THERE_VALUE;
    loser->value = p.value;
    if (deletes || type == REGION_TYPE_FIRST)
        return true;
    buf_reset(&s->scratch);
    jsonw_open(&w, &s->scratch);
    if (type == REGION_TYPE_MAX || type == REGION_TYPE_MIN)
        jsonw_number(&w, p.amount);
    else
        write_lost_operation(&p, region_name_for_writer_id(state_table(s), p.origin), kept.amount,
                             exact, &w);
    loser->value = arena_copy(&s->out, buf_all(&s->scratch));
    return true;
}
