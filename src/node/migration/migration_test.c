/* Each release's migrations run once, and in the order of the releases. */
#include "base/check.h"
#include "base/format.h"
#include "base/test.h"
#include "node/host/host.h"
#include "node/migration/migration_int.h"

static struct node node;
static struct arena arena;

static void apply(struct request r)
{
    const struct kv_change *changes;
    struct reply reply;
    struct buf command;
    size_t n;
    buf_open(&command, &node.alloc);
    machine_command(&r, 1000, 0, &command);
    enum err e = machine_apply(&node.machine, node.machine.applied_index + 1, 1,
                               arena_take(&arena, &command), 0, &arena, &reply, &changes, &n);
    CHECK(e == ERR_OK && reply.err == ERR_OK);
}

static void raise_to(uint8_t level)
{
    apply((struct request){ .type = REQUEST_LEVEL, .level = level });
}

static bool write_once(struct node *n, struct txn *t, struct span key)
{
    if (kv_get(n->machine.kv, key, 0))
        return false;
    t->ops[t->n_ops++] = (struct kv_op){ .type = KV_OP_PUT, .put.key = key };
    return true;
}

static bool migrate_0_5(struct node *n, struct txn *t)
{
    return write_once(n, t, SPAN("for-0.5"));
}

static bool migrate_0_6(struct node *n, struct txn *t)
{
    return write_once(n, t, SPAN("for-0.6"));
}

/* The later release comes first, so that the table's order cannot pass for that of the releases. */
static void begin_at(uint8_t level)
{
    static const struct subsystem later = { .name = "later", .migrate[FEATURE_0_6] = migrate_0_6 };
    static const struct subsystem earlier = { .name = "earlier",
                                              .migrate[FEATURE_0_5] = migrate_0_5 };
    static const struct subsystem *const table[] = { &later, &earlier };
    node.subsystems.table = table;
    node.subsystems.n = 2;
    alloc_heap(&node.alloc);
    arena_open(&arena, &node.alloc);
    machine_open(&node.machine, &node.alloc);
    if (level)
        raise_to(level);
}

static void end(void)
{
    machine_close(&node.machine);
    arena_close(&arena);
}

/* Takes all steps that are due. True if they put these keys; a semicolon ends each transaction. */
static bool writes(const char *expected)
{
    const char *written = "";
    for (int steps = 0; steps < 10 && migration_has_work(&node.machine); steps++) {
        struct txn t = { .arena = &arena };
        struct span author = SPAN("migration");
        (void)migration_plan(&node, &t, &author);
        for (size_t i = 0; i < t.n_ops; i++)
            written = arena_format(&arena, "%s%.*s%s", written, SPAN_ARG(t.ops[i].put.key),
                                   i + 1 < t.n_ops ? " " : ";");
        apply(txn_to_request(&t, true));
    }
    return span_is(span_text(written), expected);
}

TEST(migration_of_0_6_runs_on_data_with_the_marker_of_0_5)
{
    begin_at(32);
    raise_to(33);
    apply((struct request){ .type = REQUEST_PUT, .put.key = SPAN("confman/migrated") });
    EXPECT(writes("") && machine_has_migrated(&node.machine, FEATURE_0_5));
    raise_to(34);
    EXPECT(!machine_has_migrated(&node.machine, FEATURE_0_6));
    EXPECT(writes("for-0.6;confman/migrated/0.6;"));
    EXPECT(machine_has_migrated(&node.machine, FEATURE_0_6));
    end();
}

TEST(migration_of_0_5_ends_before_that_of_0_6_begins)
{
    begin_at(32);
    raise_to(34);
    EXPECT(writes("for-0.5;confman/migrated;for-0.6;confman/migrated/0.6;"));
    end();
}

TEST(migration_of_0_6_waits_while_the_version_is_held)
{
    begin_at(32);
    raise_to(33);
    EXPECT(writes("for-0.5;confman/migrated;"));
    end();
}

TEST(migration_skips_the_releases_that_a_cluster_began_with)
{
    begin_at(33);
    EXPECT(writes(""));
    raise_to(34);
    EXPECT(writes("for-0.6;confman/migrated confman/migrated/0.6;"));
    end();
}

/* Up to release 0.4, a cluster had no version until all its founders had started. */
TEST(migration_runs_on_old_data_without_a_version)
{
    begin_at(0);
    apply((struct request){ .type = REQUEST_PUT, .put.key = SPAN("old") });
    EXPECT(!machine_is_new(&node.machine));
    while (!machine_supports(&node.machine, FEATURE_FLOOR))
        raise_to(machine_next_level_to_floor(&node.machine));
    EXPECT(writes("for-0.5;confman/migrated;"));
    end();
}

/* A release whose row is missing from feature.def would count as migrated by the one before. */
TEST(migration_has_a_marker_for_the_newest_version)
{
    begin_at(MACHINE_LEVEL - 1);
    EXPECT(!machine_supports(&node.machine, FEATURE_NEWEST));
    raise_to(MACHINE_LEVEL);
    EXPECT(machine_supports(&node.machine, FEATURE_NEWEST) && migration_has_work(&node.machine));
    end();
}
