/* Decides what a recovery does with each conflict, and builds the drafts that offer lost configs,
 * flags and segments for review.
 *
 * There is one draft for each author, environment and change log message, with the last lost value
 * of each key. Increments wait while a region is unreachable, and those of a bounded counter until
 * their writer has rejoined. */
#include <stdlib.h>
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/config/change/segments.h"
#include "core/flagset/switch.h"
#include "core/keys/keys.h"
#include "node/routing/recover.h"

/* How the change log of the drafts starts, by which a later run recognizes them. */
#define CHANGE_LOG "Recovered from a conflict between regions"

/* A conflict's ID ends with a hash of the entry that lost. */
enum { HASH_DIGITS = 16 };

static struct span loser(const struct lost_write *w, const char *field)
{
    return jdoc_get_text(jdoc_get(w->conflict, "lost"), field);
}

static bool is_same_json(const struct jdoc *a, const struct jdoc *b)
{
    uint64_t steps = 0;
    return a && b ? jdoc_compare(a, b, &steps, UINT64_MAX) == 0 : a == b;
}

/* ---- the plan ---- */

static int compare_ids(const void *a, const void *b)
{
    return span_compare(((const struct lost_write *)a)->id, ((const struct lost_write *)b)->id);
}

static int compare_keys(const void *a, const void *b)
{
    int order =
        span_compare(((const struct lost_write *)a)->key, ((const struct lost_write *)b)->key);
    return order ? order : compare_ids(a, b);
}

static int compare_pointed_keys(const void *a, const void *b)
{
    return compare_keys(*(struct lost_write *const *)a, *(struct lost_write *const *)b);
}

/* Returns the position in r->by_key of the key's first write, or of a later key's. */
static size_t seek_key(const struct recovery *r, struct span key)
{
    size_t low = 0, high = r->n_writes;
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (span_compare(r->by_key[mid]->key, key) < 0)
            low = mid + 1;
        else
            high = mid;
    }
    return low;
}

static bool has_key_at(const struct recovery *r, size_t at, struct span key)
{
    return at < r->n_writes && span_equal(r->by_key[at]->key, key);
}

/* Leaves r->writes sorted by key, and then by age. */
static void merge_pages(struct recovery *r, struct arena *arena)
{
    size_t n = 0;
    for (const struct conflict_page *p = r->pages; p; p = p->next)
        n += p->items->n;
    r->writes = ARENA_ARRAY(arena, struct lost_write, n + 1);
    r->drafts = ARENA_ARRAY(arena, const struct jdoc *, n + 1);
    r->by_key = ARENA_ARRAY(arena, struct lost_write *, n + 1);
    r->batch = ARENA_ARRAY(arena, struct lost_write *, n + 1);
    n = 0;
    for (const struct conflict_page *p = r->pages; p; p = p->next)
        for (uint32_t i = 0; i < p->items->n; i++)
            r->writes[n++] = (struct lost_write){ .conflict = &p->items->items[i],
                                                  .id = jdoc_get_text(&p->items->items[i], "id"),
                                                  .key = jdoc_get_text(&p->items->items[i], "key"),
                                                  .holders = UINT32_C(1) << p->region };
    qsort(r->writes, n, sizeof(*r->writes), compare_keys);
    for (size_t i = 0; i < n; i++) {
        struct lost_write w = r->writes[i];
        if (span_is(jdoc_get_text(w.conflict, "why"), "replaced")) /* by a restore, on purpose */
            continue;
        if (!r->n_writes || !span_equal(r->writes[r->n_writes - 1].id, w.id))
            r->writes[r->n_writes++] = w;
        r->writes[r->n_writes - 1].holders |= w.holders;
        r->writes[r->n_writes - 1].in_effect |= jdoc_get_bool(w.conflict, "in_effect");
    }
}

/* Returns the lost value. As in a restore, a flag that is switched off now stays off. */
static const struct jdoc *value_to_offer(const struct lost_write *w, const struct kv *kv,
                                         struct arena *arena)
{
    const struct jdoc *value = jdoc_get(w->conflict, "value");
    const struct kv_version *now = kv_get(kv, w->key, 0);
    struct jdoc *switched;
    struct jdoc_fault fault;
    struct buf text;
    if (!value || !now || !span_starts(w->key, keys_prefix(KEYS_FLAG)))
        return value;
    buf_open(&text, arena->alloc);
    jdoc_write(value, &text);
    struct span off = flagset_keep_off(kv_value(now), arena_take(arena, &text), true, arena);
    return jdoc_read_large(off, arena, &switched, &fault) == ERR_OK ? switched : value;
}

static bool is_in_effect(const struct lost_write *w)
{
    const struct jdoc *now = jdoc_get(w->conflict, "current");
    return is_same_json(jdoc_get(now, "value"), w->value) &&
           is_same_json(jdoc_get(now, "type"), jdoc_get(w->conflict, "type"));
}

static struct span hash_of(const struct lost_write *w)
{
    return span_from(w->id, w->id.len > HASH_DIGITS ? w->id.len - HASH_DIGITS : 0);
}

static bool is_lost_increment(const struct lost_write *w)
{
    return span_is(jdoc_get_text(w->conflict, "why"), "expelled") &&
           span_starts(jdoc_get_text(w->conflict, "value"), SPAN("{\"add\":"));
}

/* A conflict of a bounded counter has all that its writer had lost by then, and is restored as a
 * plain addition. So only the writer's last one may be added, and only the writer's own region
 * is sure to have that one. The hash in the ID is that of the writer's total. */
static enum lost_write_fate fate_of_bounded(const struct recovery *r, const struct lost_write *w)
{
    for (const struct lost_write *later = w + 1;
         later < r->writes + r->n_writes && span_equal(later->key, w->key); later++)
        if (is_lost_increment(later) && span_equal(hash_of(later), hash_of(w)))
            return RECOVER_DROP;
    for (size_t i = 0; i < r->n_regions; i++)
        if (w->holders >> i & 1 && span_equal(r->regions[i], loser(w, "region")))
            return RECOVER_ADD;
    return RECOVER_LEAVE;
}

static enum lost_write_fate drop(struct lost_write *w, const char *why)
{
    w->dropped_as = why;
    return RECOVER_DROP;
}

static enum lost_write_fate fate_of(const struct recovery *r, const struct machine *m,
                                    struct lost_write *w)
{
    const struct region_table *t = regions_current_table(m->regions);
    const struct region_prefix_rule *rule =
        t ? region_get_prefix_rule(t, region_get_key_placement(m->regions, w->key).rule) : NULL;
    if (jdoc_get_bool(w->conflict, "internal"))
        return RECOVER_DROP;
    if (!span_is(jdoc_get_text(w->conflict, "kind"), "key"))
        return RECOVER_LEAVE;
    /* A region that did not answer may have the conflict too, and would offer it a second time. */
    if (rule && (rule->type == REGION_TYPE_COUNTER || rule->type == REGION_TYPE_BOUNDED))
        return r->away || !is_lost_increment(w)    ? RECOVER_LEAVE
               : rule->type == REGION_TYPE_BOUNDED ? fate_of_bounded(r, w)
                                                   : RECOVER_ADD;
    if (!change_subject_of(w->key).environment.len)
        return RECOVER_LEAVE;
    for (const struct lost_write *later = w + 1;
         later < r->writes + r->n_writes && span_equal(later->key, w->key); later++)
        if (span_equal(loser(later, "region"), loser(w, "region")))
            return drop(w, "the same region wrote it again");
    return w->in_effect || is_in_effect(w) ? drop(w, "it is in effect") : RECOVER_DRAFT;
}

/* A conflict's ID starts with the timestamp of its write. */
static int64_t written_ms(const struct lost_write *w, struct arena *arena)
{
    return region_hlc_ms(strtoull(arena_text(arena, w->id), NULL, 16));
}

/* Marks the writes that the draft offers. An interrupted run has proposed it, and has not deleted
 * their conflicts. The draft's state does not matter: a rejected one is not proposed again. */
static void mark_drafted(struct recovery *r, const struct draft *d, struct arena *arena)
{
    struct change_set *c = ARENA_NEW(arena, struct change_set);
    draft_parse_changes(c, d, arena);
    for (size_t i = 0; i < c->n && i < d->changes->n; i++)
        for (size_t at = seek_key(r, c->items[i].key); has_key_at(r, at, c->items[i].key); at++) {
            struct lost_write *w = r->by_key[at];
            if (w->fate == RECOVER_DRAFT && kv_updated_ms(d->record) >= written_ms(w, arena) &&
                is_same_json(jdoc_get(&d->changes->items[i], "value"), w->value))
                w->fate = RECOVER_DRAFTED;
        }
}

static void mark_all_drafted(struct recovery *r, const struct kv *kv, struct arena *arena)
{
    struct span prefix = keys_prefix(KEYS_DRAFT);
    struct kv_page page;
    struct arena scratch;
    CHECK(kv_page(kv, prefix, keys_prefix_end(KEYS_DRAFT), kv_revision(kv), DRAFT_STORED_KEYS_MAX,
                  arena, &page) == ERR_OK);
    arena_open(&scratch, arena->alloc);
    for (size_t i = 0; i < page.n; i++) {
        struct draft d;
        int64_t id;
        if (number_read(span_from(kv_key(page.items[i]), prefix.len), &id) &&
            draft_find(kv, id, &scratch, &d) && span_starts(d.log, SPAN(CHANGE_LOG)))
            mark_drafted(r, &d, &scratch);
        arena_reset(&scratch);
    }
    arena_close(&scratch);
}

/* The IDs of one transaction's conflicts differ only in the hash of the key, at their end. */
static bool in_same_transaction(const struct lost_write *a, const struct lost_write *b)
{
    return a->id.len > HASH_DIGITS &&
           span_starts(b->id, span_of(a->id.data, a->id.len - HASH_DIGITS));
}

/* If `log` is the change log message of a lost config or flag, it shares the fate of that write. */
static void attach_reason(const struct recovery *r, struct lost_write *log, struct arena *arena)
{
    struct span text = jdoc_get_text(log->conflict, "value");
    if (!span_starts(log->key, keys_prefix(KEYS_LOG)) ||
        text.len + sizeof(CHANGE_LOG ": ") > CHANGE_LOG_MAX)
        return;
    struct span key =
        ARENA_JOIN(arena, KEYS_RESERVED, span_from(log->key, keys_prefix(KEYS_LOG).len));
    for (size_t at = seek_key(r, key); has_key_at(r, at, key); at++) {
        struct lost_write *w = r->by_key[at];
        if (w->fate != RECOVER_LEAVE && in_same_transaction(w, log)) {
            w->reason = text;
            log->reason_of = w;
            log->fate = RECOVER_DROP;
        }
    }
}

void recovery_plan(struct recovery *r, const struct machine *m, struct arena *arena)
{
    merge_pages(r, arena);
    for (struct lost_write *w = r->writes; w < r->writes + r->n_writes; w++) {
        w->value = value_to_offer(w, m->kv, arena);
        w->fate = fate_of(r, m, w);
        w->draft_changes_max = DRAFT_CHANGES_MAX;
        r->by_key[w - r->writes] = w;
    }
    qsort(r->writes, r->n_writes, sizeof(*r->writes), compare_ids);
    qsort(r->by_key, r->n_writes, sizeof(struct lost_write *), compare_pointed_keys);
    for (struct lost_write *w = r->writes; w < r->writes + r->n_writes; w++)
        attach_reason(r, w, arena);
    if (r->n_writes)
        mark_all_drafted(r, m->kv, arena);
}

void recovery_leave_key(struct recovery *r, struct lost_write *refused, struct span why)
{
    for (struct lost_write *w = r->writes; w < refused; w++)
        if (w->fate == RECOVER_DROP && w->holders && span_equal(w->key, refused->key))
            w->fate = RECOVER_LEAVE;
    refused->fate = RECOVER_LEAVE;
    for (struct lost_write *w = r->writes; w < r->writes + r->n_writes; w++)
        if (w->reason_of && w->reason_of->fate == RECOVER_LEAVE && w->holders)
            w->fate = RECOVER_LEAVE;
    refused->refusal = why.len ? why : SPAN("refused");
}

/* ---- drafts ---- */

/* A draft has what one author wrote in one region and environment, for one reason. */
static bool belong_together(const struct lost_write *a, const struct lost_write *b)
{
    return a->draft_changes_max == b->draft_changes_max &&
           span_equal(loser(a, "region"), loser(b, "region")) &&
           span_equal(loser(a, "author"), loser(b, "author")) && span_equal(a->reason, b->reason) &&
           span_equal(change_subject_of(a->key).environment, change_subject_of(b->key).environment);
}

static void write_change(struct jsonw *w, const struct lost_write *x)
{
    const struct jdoc *value = x->value;
    struct change_subject s = change_subject_of(x->key);
    jsonw_object(w);
    jsonw_put_string(w, "op", value ? "set" : "delete");
    jsonw_put_string(w, "kind", s.kind);
    jsonw_put_text(w, "key", s.name);
    if (value && span_starts(x->key, keys_prefix(KEYS_CONFIG)))
        jsonw_put_text(w, "type", jdoc_get_text(x->conflict, "type"));
    if (value) {
        jsonw_name(w, "value");
        config_write_jdoc_as_json(w, value);
    }
    jsonw_object_end(w);
}

struct span recovery_next_draft(struct recovery *r, struct arena *arena, const char **target)
{
    enum { AUTHOR_SHOWN_MAX = 100 };
    struct buf text;
    struct jsonw w;
    r->n_batch = 0;
    for (struct lost_write *x = r->writes; x < r->writes + r->n_writes; x++)
        if (x->fate == RECOVER_DRAFT && r->n_batch < x->draft_changes_max &&
            (!r->n_batch || belong_together(r->batch[0], x)))
            r->batch[r->n_batch++] = x;
    if (!r->n_batch)
        return SPAN_NONE;
    struct span author = loser(r->batch[0], "author"), reason = r->batch[0]->reason;
    buf_open(&text, arena->alloc);
    buf_text(&text, "/v1/drafts?environment=");
    percent_encode(change_subject_of(r->batch[0]->key).environment, "", &text);
    *target = arena_take_text(arena, &text);
    buf_open(&text, arena->alloc);
    jsonw_open(&w, &text);
    jsonw_object(&w);
    jsonw_put_string(
        &w, "title",
        arena_format(arena, "Lost in %.*s, written by %.*s", SPAN_ARG(loser(r->batch[0], "region")),
                     SPAN_ARG(author.len > AUTHOR_SHOWN_MAX ? SPAN("a user") : author)));
    jsonw_put_text(
        &w, "change_log",
        ARENA_JOIN(arena, SPAN(CHANGE_LOG), reason.len ? SPAN(": ") : SPAN_NONE, reason));
    jsonw_put_text(&w, "written_by", author); /* who must not approve it under a guard */
    jsonw_put_array(&w, "changes");
    for (size_t i = 0; i < r->n_batch; i++)
        write_change(&w, r->batch[i]);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    return arena_take(arena, &text);
}
