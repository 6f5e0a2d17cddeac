/* Checks that the history of configs and flags is a serial order of whole requests. */
#include <stdlib.h>
#include "base/map.h"
#include "changes.h"
#include "client.h"
#include "core/config/config.h"
#include "core/flagset/switch.h"

enum { SWITCHED_OFF = 1 << 20 }; /* added to a flag's value */

struct state {
    int values[ENVIRONMENTS][SLOTS];
};

struct list {
    int environment, values[CONFIGS];
    int64_t revision;
};

const char *const environment_names[ENVIRONMENTS] = { "default", "prod" };

static bool is_open;
static struct state watched;
static VEC(const struct state *) states; /* by revision; equal neighbours are the same object */
static VEC(struct change_request *) requests;
static VEC(struct list *) lists;

void serial_open(void)
{
    static const struct state empty;
    is_open = true;
    watched = empty;
    while (states.n < 2)
        VEC_PUSH(&states, &world_heap, &empty);
}

void serial_close(void)
{
    is_open = false;
    VEC_CLOSE(&states, &world_heap);
    VEC_CLOSE(&requests, &world_heap);
    VEC_CLOSE(&lists, &world_heap);
}

/* ---- what has happened ---- */

const char *slot_name(int slot)
{
    return FORMAT("%s%03d", slot < CONFIGS ? "app/" : slot < FIRST_FLAG ? "ref/" : "flag", slot);
}

/* Returns the first number in the text. */
static int number_in(struct span text)
{
    const char *all = arena_text(&memory, text);
    return (int)strtol(all + strcspn(all, "0123456789"), NULL, 10);
}

static int value_of(int slot, struct span text)
{
    struct jdoc *flag;
    struct jdoc_fault fault;
    if (slot < FIRST_FLAG)
        return number_in(text) + (slot >= FIRST_REFERENCE);
    CHECK(jdoc_read(text, &memory, &flag, &fault) == ERR_OK);
    return (int)jdoc_get_uint(flag, "percentage", 0) +
           (flagset_switch_of(text, &memory) == FLAG_IS_ON ? 0 : SWITCHED_OFF);
}

void changes_on_event(struct span key, struct span value, bool deleted)
{
    if (!is_open ||
        !(span_starts(key, keys_prefix(KEYS_CONFIG)) || span_starts(key, keys_prefix(KEYS_FLAG))))
        return;
    int slot = number_in(key);
    int environment = memmem(key.data, key.len, "/prod/", strlen("/prod/")) != NULL;
    CHECK(slot < SLOTS);
    watched.values[environment][slot] = deleted ? DELETED : value_of(slot, value);
}

void changes_on_revision(int64_t revision)
{
    if (!is_open || (size_t)revision < states.n)
        return;
    CHECK((size_t)revision == states.n);
    const struct state *state = states.items[states.n - 1];
    if (memcmp(state, &watched, sizeof(watched)) != 0)
        state = memcpy(ARENA_NEW(&memory, struct state), &watched, sizeof(watched));
    VEC_PUSH(&states, &world_heap, state);
}

struct change_request *serial_add_request(enum change_kind kind, int environment)
{
    struct change_request *r = ARENA_NEW(&memory, struct change_request);
    *r = (struct change_request){ .kind = kind,
                                  .number = (int)requests.n + 2,
                                  .environment = environment,
                                  .sent_after = watchers_seen(),
                                  .outcome = LINEAR_UNKNOWN };
    for (int i = 0; i < SLOTS; i++)
        r->values[i] = UNTOUCHED;
    VEC_PUSH(&requests, &world_heap, r);
    return r;
}

void serial_add_list(int environment, const struct jdoc *list)
{
    struct list *l = ARENA_NEW(&memory, struct list);
    const struct jdoc *items = jdoc_get(list, "items");
    l->environment = environment;
    l->revision = jdoc_get_uint(list, "revision", 0);
    for (const struct jdoc *x = items->items; x < items->items + items->n; x++)
        l->values[number_in(jdoc_get_text(x, "key"))] = number_in(jdoc_get_text(x, "value"));
    VEC_PUSH(&lists, &world_heap, l);
}

/* ---- what should have happened ---- */

static const struct state *state_at(int64_t revision)
{
    if (revision < 1 || (size_t)revision >= states.n)
        violated("an answer has revision %lld, which no watcher saw", (long long)revision);
    return states.items[revision];
}

/* Returns what the request writes to the slot, if it runs alone on the state `before`. */
static int written_by(const struct change_request *r, const struct state *before, int slot)
{
    int now = before->values[r->environment][slot];
    int source = before->values[!r->environment][slot];
    if (r->kind == CHANGE_PROMOTION)
        return slot < CONFIGS && (source || r->prunes) ? source : now;
    if (r->kind == CHANGE_ROLLBACK)
        return slot < CONFIGS ? state_at(r->point)->values[r->environment][slot] : now;
    if (r->kind == CHANGE_SWITCH_OFF)
        return slot == r->slot && now ? now | SWITCHED_OFF : now;
    if (r->kind == CHANGE_SWITCH_ON)
        return slot == r->slot ? now & ~SWITCHED_OFF : now;
    /* A flag that is off stays off. */
    return r->values[slot] == UNTOUCHED ? now : r->values[slot] | (now & SWITCHED_OFF);
}

static bool is_large(const struct state *before, const struct state *after)
{
    int changed = 0;
    for (int e = 0; e < ENVIRONMENTS; e++)
        for (int slot = 0; slot < SLOTS; slot++)
            changed += before->values[e][slot] != after->values[e][slot];
    return changed > TXN_CHANGES_MAX;
}

/* Returns the first slot that the request does not explain, or -1, if it is planned on the state
 * `planned`. What it changes must not have been written since. */
static int find_difference(const struct change_request *r, const struct state *planned,
                           const struct state *before, const struct state *after)
{
    int e = r->environment;
    for (int slot = 0; slot < SLOTS; slot++) {
        int seen = planned->values[e][slot], wanted = written_by(r, planned, slot);
        int was = before->values[e][slot], is = after->values[e][slot];
        if ((wanted == seen ? is != was : is != wanted || was != seen) ||
            after->values[!e][slot] != before->values[!e][slot])
            return slot;
    }
    return -1;
}

/* Like find_difference, for a request that has made `after` of the state at `revision`. A large one
 * must be planned on just that state. A small one may take its place before concurrent writes of
 * keys that it does not change. */
static int find_unexplained(const struct change_request *r, int64_t revision,
                            const struct state *after)
{
    const struct state *before = state_at(revision);
    int slot = find_difference(r, before, before, after);
    for (int64_t at = r->sent_after; slot >= 0 && at < revision && !is_large(before, after); at++)
        if (find_difference(r, state_at(at), before, after) < 0)
            return -1;
    return slot;
}

static bool had_while_proposing(const struct change_request *r, int slot, int value)
{
    for (int64_t at = r->sent_after; at <= r->point; at++)
        if (state_at(at)->values[r->environment][slot] == value)
            return true;
    return false;
}

/* A draft must not overwrite what was written after its proposal. */
static void check_no_conflict(const struct change_request *r, int64_t revision)
{
    const int *now = state_at(revision - 1)->values[r->environment];
    for (int slot = 0; slot < CONFIGS; slot++)
        if (r->values[slot] != UNTOUCHED && now[slot] != r->values[slot] &&
            !had_while_proposing(r, slot, now[slot]))
            violated("the draft of revision %lld is published at %lld over a newer %s",
                     (long long)r->point, (long long)revision, slot_name(slot));
}

static void accept(struct change_request *r, int64_t revision)
{
    bool large = is_large(state_at(revision - 1), state_at(revision));
    r->is_found = true;
    if (r->kind == CHANGE_PUBLICATION)
        check_no_conflict(r, revision);
    counts[large ? COUNT_LARGE_IMPORTS + r->kind : COUNT_SMALL_CHANGES]++;
    counts[COUNT_LARGE_UNANSWERED] += large && r->outcome != LINEAR_OK;
}

static void check_acknowledged(struct change_request *r, struct map *explained)
{
    const struct state *after = state_at(r->revision);
    const struct state *before = state_at(r->revision - !r->is_empty);
    int slot = find_unexplained(r, r->revision - !r->is_empty, after), e = r->environment;
    if (slot >= 0)
        violated("change %d (kind %d) was answered with revision %lld, where %s in %s went from %d "
                 "to %d and not to %d",
                 r->number, r->kind, (long long)r->revision, slot_name(slot), environment_names[e],
                 before->values[e][slot], after->values[e][slot], written_by(r, before, slot));
    if (r->is_empty)
        return;
    accept(r, r->revision);
    map_set(explained, (uint64_t)r->revision, r);
}

/* Requests without values of their own can have equal effects, so any of them may count twice. */
static void explain_by_unanswered(int64_t revision)
{
    for (size_t i = 0; i < requests.n && requests.items[i]->sent_after < revision; i++) {
        struct change_request *r = requests.items[i];
        bool is_used = r->is_found && r->kind <= CHANGE_TRANSACTION;
        if (r->outcome == LINEAR_UNKNOWN && !is_used &&
            find_unexplained(r, revision - 1, state_at(revision)) < 0) {
            accept(r, revision);
            return;
        }
    }
    violated("revision %lld is a part of a change, or of one that was refused",
             (long long)revision);
}

/* Returns whether a large change has last deleted the config. */
static bool is_deleted_by_large(int environment, int slot, int64_t revision)
{
    while (revision > 1 && !state_at(revision - 1)->values[environment][slot])
        revision--;
    return revision > 1 && is_large(state_at(revision - 1), state_at(revision));
}

/* Without a guard or schema, nothing orders a new reference and a single deletion of its target. */
static void check_references(int64_t revision)
{
    for (int e = 0; e < ENVIRONMENTS; e++) {
        const int *values = state_at(revision)->values[e];
        for (int slot = FIRST_REFERENCE; slot < FIRST_FLAG; slot++)
            if (values[slot] && !values[values[slot] - 1] &&
                is_deleted_by_large(e, values[slot] - 1, revision))
                violated("at revision %lld, %s in %s refers to the missing %s", (long long)revision,
                         slot_name(slot), environment_names[e], slot_name(values[slot] - 1));
    }
}

void serial_check(void)
{
    struct map explained;
    map_open(&explained, &world_heap);
    for (size_t i = 0; i < requests.n; i++)
        if (requests.items[i]->outcome == LINEAR_OK)
            check_acknowledged(requests.items[i], &explained);
    for (int64_t revision = 2; (size_t)revision < states.n; revision++) {
        if (state_at(revision) != state_at(revision - 1) &&
            !map_get(&explained, (uint64_t)revision))
            explain_by_unanswered(revision);
        check_references(revision);
    }
    map_close(&explained);
    for (size_t i = 0; i < lists.n; i++) {
        const struct list *l = lists.items[i];
        if (memcmp(l->values, state_at(l->revision)->values[l->environment], sizeof(l->values)) !=
            0)
            violated("a list differs from the state at its revision, %lld", (long long)l->revision);
    }
    counts[COUNT_LISTS] += lists.n;
}
