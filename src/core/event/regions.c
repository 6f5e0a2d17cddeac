/* Compares the region table with what has been recorded of it; see regions.h. */
#include "core/event/regions.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/region/outage.h"
#include "core/txn/txn.h"

/* An older move is no news to a region that has just joined, or has just been upgraded. */
enum { FIRST_NEWS_MS = 10 * 60 * 1000 };

static uint64_t move_id(struct span prefix, struct span to, uint64_t turn)
{
    return hash_bytes(prefix, hash_bytes(to, turn));
}

void event_note_move(struct move_notes *notes, const struct regions *r, struct span prefix,
                     struct span to, const char *how, struct span actor)
{
    const struct region_table *table = regions_current_table(r);
    const struct region_prefix_rule *rule = table ? region_get_prefix_rule(table, prefix) : NULL;
    if (!rule)
        return;
    struct move_note *note = &notes->items[notes->next++ % MOVE_NOTES_MAX];
    *note = (struct move_note){
        .id = move_id(prefix, to, regions_get_home_region_status(r, rule).turn + 1), .how = how
    };
    actor = utf8_truncate(actor, MOVE_ACTOR_MAX - 1);
    if (actor.len)
        memcpy(note->actor, actor.data, actor.len);
}

/* Stores `now` as what was seen of the name, and returns true with the earlier value if that
 * differs. It returns false too if the transaction has no room for an event. */
static bool has_changed(struct txn *t, const struct kv *kv, const char *what, struct span name,
                        struct span now, struct span *was)
{
    struct span key = ARENA_JOIN(t->arena, keys_prefix(KEYS_TIMELINE), span_text(what), name);
    const struct kv_version *v = kv_get(kv, key, 0);
    struct buf value;
    *was = v ? kv_value(v) : SPAN_NONE;
    if (span_equal(*was, now) || t->n_ops + 1 + EVENT_RECORD_OPS > TXN_MAX)
        return false;
    buf_open(&value, t->arena->alloc);
    buf_span(&value, now);
    txn_require_unchanged(t, kv, key);
    txn_put(t, key, &value);
    return true;
}

static void record(struct txn *t, const struct kv *kv, const struct event *e)
{
    (void)event_record(
        t, kv, e, arena_format_span(t->arena, "%lld-%zu", (long long)kv_revision(kv), t->n_ops));
}

static void record_home(struct txn *t, const struct kv *kv, const struct regions *r,
                        const struct region_prefix_rule *rule, const struct move_notes *notes,
                        int64_t wall_ms)
{
    struct region_home_status home = regions_get_home_region_status(r, rule);
    struct span was, to = home.handed.len ? home.handed : home.region;
    /* A prefix that has never moved needs no key. */
    if (!has_changed(t, kv, "seen/home/", rule->prefix, home.turn ? to : SPAN_NONE, &was) ||
        !home.turn ||
        (!was.len && (region_home_moved_ms(r, rule->prefix) < wall_ms - FIRST_NEWS_MS ||
                      span_equal(to, rule->founder))))
        return;
    const struct move_note *note = NULL;
    for (size_t i = notes->next; i < notes->next + MOVE_NOTES_MAX; i++)
        if (notes->items[i % MOVE_NOTES_MAX].id == move_id(rule->prefix, to, home.turn))
            note = &notes->items[i % MOVE_NOTES_MAX];
    struct event e = { .kind = EVENT_HOME_MOVED, .object = to };
    e.actor = note ? span_text(note->actor) : SPAN_NONE;
    e.details = ARENA_JOIN(t->arena, rule->prefix, SPAN(" from "), was.len ? was : rule->founder,
                           span_text(note ? ", " : ""), span_text(note ? note->how : ""));
    record(t, kv, &e);
}

static void record_region(struct txn *t, const struct kv *kv, struct span name,
                          enum writer_retirement_reason why)
{
    static const char *const causes[REGION_ENDS] = { [REGION_END_LEFT] = "it has left",
                                                     [REGION_END_REMOVED] = "by force",
                                                     [REGION_END_EXPELLED] = "automatically" };
    struct event e = { .kind = why ? EVENT_REGION_REMOVED : EVENT_REGION_RETURNED, .object = name };
    struct span was;
    e.details = why < REGION_ENDS && causes[why] ? span_text(causes[why]) : SPAN_NONE;
    if (has_changed(t, kv, "seen/region/", name, span_text(why ? "out" : "in"), &was) && was.len)
        record(t, kv, &e);
}

/* True if no later entry has the same region. */
static bool is_last_of_region(const struct region_table *table, size_t at)
{
    const struct region_retired_writer *w = &table->ended[at];
    for (size_t i = 0; i < table->n_ended; i++)
        if (span_equal(table->ended[i].name, w->name) &&
            (table->ended[i].epoch > w->epoch || (table->ended[i].epoch == w->epoch && i > at)))
            return false;
    return true;
}

void event_record_regions(struct txn *t, const struct kv *kv, const struct regions *r,
                          const struct move_notes *notes, int64_t wall_ms)
{
    const struct region_table *table = regions_current_table(r);
    struct span self = regions_local_name(r);
    record_region(t, kv, self, regions_local_region_removal_reason(r));
    for (size_t i = 0; table && i < table->n_regions; i++)
        if (!span_equal(table->regions[i].name, self))
            record_region(t, kv, table->regions[i].name, REGION_END_NONE);
    for (size_t i = 0; table && i < table->n_ended; i++) {
        const struct region_retired_writer *w = &table->ended[i];
        if (!span_equal(w->name, self) && region_find_index_by_name(table, w->name) < 0 &&
            is_last_of_region(table, i))
            record_region(t, kv, w->name, w->why);
    }
    for (size_t i = 0; table && i < table->n_rules; i++)
        if (table->rules[i].kind == REGION_HOME)
            record_home(t, kv, r, &table->rules[i], notes, wall_ms);
}
