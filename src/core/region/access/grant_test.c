#include "core/region/access/grant.h"
#include "base/test.h"
#include "wire/json/json.h"

#define LOGIN SPAN("confman/vault/role/m/u")

static struct region_entry entry_of(struct span key, const char *value)
{
    return (struct region_entry){ .key = key,
                                  .there = value ? THERE_VALUE : THERE_DELETED,
                                  .value = value ? span_text(value) : SPAN_NONE };
}

struct revoked {
    struct map ids;
    struct arena *arena;
};

static void collect(void *context, uint64_t id, bool revoked, struct span replacement)
{
    struct revoked *r = context;
    struct span *copy = ARENA_NEW(r->arena, struct span);
    *copy = replacement;
    if (revoked)
        map_set(&r->ids, id, copy);
}

/* Finds the grants that a write from `before` to `after` revokes, and removes them from the value
 * `other`. Returns true if the result equals `wanted`. NULL stands for a deleted key. */
static bool merges(struct span key, const char *before, const char *after, const char *other,
                   const char *wanted)
{
    static struct alloc heap;
    struct arena arena;
    struct revoked r = { .arena = &arena };
    struct region_entry was = entry_of(key, before), is = entry_of(key, after),
                        e = entry_of(key, other);
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    map_open(&r.ids, &heap);
    grants_for_each_added_or_revoked(&was, &is, false, &arena, collect, &r);
    grants_remove_revoked_from_entry(&e, &r.ids, false, &arena);
    bool same =
        wanted ? e.there == THERE_VALUE && span_is(e.value, wanted) : e.there != THERE_VALUE;
    map_close(&r.ids);
    arena_close(&arena);
    return same && !heap.used;
}

TEST(region_grant_deletion_wins_only_where_tracked)
{
    EXPECT(merges(SPAN("confman/policy/p"), "a", NULL, "b", NULL));
    EXPECT(merges(SPAN("confman/policy/p"), "a", "c", "b", "b"));
    EXPECT(merges(SPAN("confman/config/e/k"), "a", NULL, "b", "b"));
}

TEST(region_grant_changed_password)
{
    const char *first = "{\"hash\":\"1\"}", *second = "{\"hash\":\"2\"}";
    const char *third = "{\"hash\":\"3\"}";
    EXPECT(merges(LOGIN, first, second, first, second));
    EXPECT(merges(LOGIN, first, second, third, third));
}

TEST(region_grant_unreadable_values_stay)
{
    EXPECT(merges(LOGIN, "{\"token_policies\":[1,\"a\"]}", "{", "{]", "{]"));
    EXPECT(merges(SPAN("confman/account/a"), "x", "", "y", "y"));
    EXPECT(merges(SPAN("confman/secret/n/a"), "x", NULL, "y", "y"));
}
