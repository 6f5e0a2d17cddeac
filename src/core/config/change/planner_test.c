/* Writes at random between a planner's steps, and between its last step and the commit. Whatever
 * is committed must be what a new planner, which nobody disturbs, makes of the state before. */
#include "core/config/change/planner.h"
#include "base/format.h"
#include "base/prng.h"
#include "base/test.h"
#include "core/config/change/promote.h"
#include "core/config/config_int.h"

enum { NAMES = 330, OUTSIDERS = 6, SEEDS = 60 };

static struct alloc heap;
static struct arena arena;
static struct machine machine;
static struct links *links;
static struct config_callbacks world;
static struct prng prng;

static size_t below(size_t n)
{
    return (size_t)prng_below(&prng, n);
}

static bool apply(struct request r)
{
    const struct kv_change *changes;
    struct reply reply;
    struct buf command;
    size_t n;
    buf_open(&command, &heap);
    machine_command(&r, 1000, 0, &command);
    enum err e = machine_apply(&machine, machine.applied_index + 1, 1, arena_take(&arena, &command),
                               0, &arena, &reply, &changes, &n);
    links_apply_changes(links, changes, n);
    return e == ERR_OK && reply.err == ERR_OK && (r.type != REQUEST_TXN || reply.txn.succeeded);
}

static void put(struct span key, const char *json)
{
    struct kv_put p = { .key = key, .value = span_text(json), .type = KV_JSON };
    (void)apply((struct request){ .type = REQUEST_PUT, .put = p });
}

static struct span config(const char *environment, const char *folder, size_t i)
{
    return arena_format_span(&arena, "confman/config/%s/%s/k%03zu", environment, folder, i);
}

static const char *some_value(void)
{
    return below(9) ? arena_format(&arena, "[%zu]", below(3))
                    : arena_format(&arena, "[\"${lib/k%03zu}\"]", below(OUTSIDERS));
}

/* The schema and the guard make the result depend on keys that the change does not name. */
static void setup(uint64_t seed)
{
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    machine_open(&machine, &heap);
    prng = (struct prng){ seed };
    links = links_open(&heap);
    world = (struct config_callbacks){ .machine = &machine,
                                       .links = links,
                                       .schemas = schema_cache_open(&heap) };
    (void)apply((struct request){ .type = REQUEST_LEVEL, .level = MACHINE_LEVEL });
    put(SPAN("confman/env/dev"), "{}");
    put(SPAN("confman/env/prod"), "{\"parent\":\"default\"}");
    put(SPAN("confman/schema/app/"), "{\"items\":{\"items\":{\"maximum\":5}}}");
    put(SPAN("confman/guard/locked/"), "{\"approvals\":1}");
    for (size_t i = 0; i < OUTSIDERS; i++)
        put(config("default", "lib", i), "[1]");
    for (size_t i = 0; i < NAMES; i++)
        if (below(4))
            put(config("dev", "app", i), some_value());
}

static bool teardown(void)
{
    schema_cache_close(world.schemas);
    links_close(links);
    machine_close(&machine);
    arena_close(&arena);
    return heap.used == 0;
}

/* Only the last three kinds can make a change invalid, so they are rare. */
static void disturb(bool is_in_flight)
{
    static const char *const environments[] = { "dev", "prod", "prod", "default" };
    struct span key = config(environments[below(4)], "app", below(NAMES));
    size_t kind = below(60);
    if (kind < 35)
        put(key, some_value());
    else if (kind < 52)
        (void)apply((struct request){ .type = REQUEST_DELETE, .del = { .key = key } });
    else if (kind < 56)
        put(config("dev", "other", below(OUTSIDERS)), "1");
    else if (kind < 57)
        (void)apply((struct request){ .type = REQUEST_COMPACT,
                                      .compact = { .revision = kv_revision(machine.kv) } });
    else if (kind < 58)
        put(config("default", "lib", below(OUTSIDERS)), "[9]");
    else if (kind < 59)
        (void)apply((struct request){
            .type = REQUEST_DELETE, .del = { .key = config("default", "lib", below(OUTSIDERS)) } });
    else if (!is_in_flight) /* In flight, it is the fence key that detects a new reference. */
        put(config("prod", "locked", 0), arena_format(&arena, "[\"${app/k%03zu}\"]", below(NAMES)));
}

static void describe_import(struct change_set *c)
{
    struct jdoc_fault fault;
    struct jdoc *file;
    struct buf b;
    buf_open(&b, &heap);
    for (size_t i = 0; i < NAMES; i++)
        if (below(4))
            buf_format(&b, "%s\"k%03zu\":%s", b.len ? "," : "{", i, some_value());
    buf_u8(&b, '}');
    EXPECT(jdoc_read(arena_take(&arena, &b), &arena, &file, &fault) == ERR_OK);
    c->import = ARENA_NEW(&arena, struct import);
    *c->import = (struct import){ .prefix = SPAN("app/"), .replace = true, .document = file };
    import_convert_file_to_changes(c, &arena);
    c->plan = change_set_plan_import;
}

static void describe_promotion(struct change_set *c)
{
    struct promoted_name *name = ARENA_NEW(&arena, struct promoted_name);
    struct sort_entry *names = ARENA_NEW(&arena, struct sort_entry);
    *name = (struct promoted_name){ .kind = KEYS_CONFIG, .name = SPAN("app/"), .prefix = true };
    names->item = name;
    c->promotion = ARENA_NEW(&arena, struct promotion);
    *c->promotion = (struct promotion){
        .arena = &arena, .from = SPAN("dev"), .names = names, .n_names = 1, .prune = true
    };
    c->plan = change_set_plan_promotion;
}

static void describe_rollback(struct change_set *c)
{
    c->scopes = ARENA_NEW(&arena, struct span);
    c->scopes[c->n_scopes++] = SPAN("confman/config/prod/app/");
    c->revision = kv_revision(machine.kv);
    for (size_t i = 0; i < NAMES; i++)
        put(config("prod", "app", i), some_value());
    c->plan = change_set_plan_rollback;
}

static bool finish(struct change_set *c, size_t disturbances)
{
    struct change_outcome out;
    while (change_planner_step(c->planner, machine.kv))
        for (; disturbances && !below(3); disturbances--)
            disturb(false);
    change_set_plan_and_build_txn(c, machine.kv, &arena, &out);
    return out.kind == OUTCOME_WRITES;
}

static bool is_as_planned_afresh(const struct change_set *c, struct change_set fresh)
{
    struct change_planner *p = change_planner_open(&fresh, &heap);
    bool same = finish(&fresh, 0) && fresh.n == c->n && fresh.unchanged == c->unchanged;
    for (size_t i = 0; same && i < c->n; i++)
        same = span_equal(fresh.items[i].key, c->items[i].key) &&
               span_equal(fresh.items[i].value, c->items[i].value) &&
               fresh.items[i].deletes == c->items[i].deletes;
    change_planner_close(p);
    return same;
}

struct tally {
    size_t committed, refused, conflicts;
};

static void run(void (*describe)(struct change_set *c), struct tally *t)
{
    struct config_write_options consent = { 0 };
    struct change_set c = {
        .world = &world, .consent = &consent, .environment = SPAN("prod"), .gathers = true
    };
    change_set_init(&c, &arena);
    describe(&c);
    const struct change_set request = c;
    struct change_planner *p = change_planner_open(&c, &heap);
    bool is_valid, is_committed = false;
    while (!is_committed && (is_valid = finish(&c, 8))) {
        EXPECT(is_as_planned_afresh(&c, request));
        if (below(2))
            disturb(true);
        bool still_holds = is_as_planned_afresh(&c, request);
        int64_t before = kv_revision(machine.kv);
        is_committed =
            apply((struct request){ .type = REQUEST_TXN, .txn = c.txn, .basis = c.basis });
        EXPECT(still_holds || !is_committed);
        EXPECT(kv_revision(machine.kv) == before + is_committed);
        t->conflicts += !is_committed;
    }
    t->committed += is_committed;
    t->refused += !is_valid;
    change_planner_close(p);
}

TEST(planner_commits_what_planning_at_once_would)
{
    static void (*const kinds[])(struct change_set *) = { describe_import, describe_promotion,
                                                          describe_rollback };
    struct tally t = { 0 };
    for (uint64_t seed = 0; seed < SEEDS; seed++) {
        setup(seed);
        for (size_t i = 0; i < NAMES; i += 1 + below(5))
            put(config("prod", "app", i), some_value());
        run(kinds[seed % 3], &t);
        EXPECT(teardown());
    }
    EXPECT(t.committed > SEEDS / 3 && t.refused > 0 && t.conflicts > 0);
}

TEST(planner_ignores_writes_that_it_has_not_read)
{
    struct config_write_options consent = { 0 };
    struct change_set c = {
        .world = &world, .consent = &consent, .environment = SPAN("prod"), .gathers = true
    };
    setup(1);
    change_set_init(&c, &arena);
    describe_import(&c);
    c.import->replace = false;
    struct change_planner *p = change_planner_open(&c, &heap);
    for (size_t i = 0; change_planner_step(p, machine.kv); i++)
        if (i < 10)
            put(SPAN("confman/config/prod/app/k100-unlisted"), "[1]");
    EXPECT(finish(&c, 0) && c.is_validated && change_planner_rounds(p) == 0);
    put(SPAN("confman/config/prod/app/k100-unlisted"), "[2]");
    EXPECT(apply((struct request){ .type = REQUEST_TXN, .txn = c.txn, .basis = c.basis }));
    change_planner_close(p);
    EXPECT(teardown());
}
