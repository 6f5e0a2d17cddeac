/* Faults. Episodes come one after another, and each ends by itself. In some runs members are also
 * killed and connections reset at any moment, in the middle of the episodes.
 *
 * The table `episodes` has the names for --faults. "set-back" replaces a region's disks by older
 * copies. It is injected only if --faults names it, because sessions can then go back. */
#include <stdio.h>
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "federation.h"
#include "node/host/host.h"

static bool disturbing, stopping;

/* ---- building blocks ---- */

static void cut(int a, int b)
{
    trace("FAULT: %s and %s are cut apart", region_names[a], region_names[b]);
    block_link(a, b, true);
    block_link(b, a, true);
    if (world_chance(50))
        reset_link(a, b);
}

static void reconnect(int a, int b)
{
    trace("%s and %s are connected again", region_names[a], region_names[b]);
    block_link(a, b, false);
    block_link(b, a, false);
}

static void isolate(int a)
{
    cut(a, (a + 1) % REGIONS);
    cut(a, (a + 2) % REGIONS);
}

static int third(int a, int b)
{
    return 0 + 1 + 2 - a - b;
}

static void set_region_clock_error(int region, int64_t error_us)
{
    for (int i = 0; i < members; i++)
        set_clock_error(member_of(region, i), error_us);
}

static void kill_member(struct host *h)
{
    if (!h->up)
        return;
    trace("FAULT: %s is killed", h->name);
    host_kill(h, world_chance(30));
}

/* A restart writes the log's records to the outbox again, so the members stop cleanly, with a
 * checkpoint. */
static void empty_outbox(int region)
{
    trace("FAULT: the outbox of %s is emptied", region_names[region]);
    stopping = true;
    for (int i = 0; i < members; i++)
        if (member_of(region, i)->up)
            host_stop(member_of(region, i));
    for (int i = 0; i < members; i++) {
        struct host *h = member_of(region, i);
        for (int64_t end_us = world_us + 30 * SECOND; h->up; run_for(10 * MS, 10 * MS))
            if (world_us > end_us)
                violated("%s does not stop", h->name);
        disk_remove_matching(h->disk, ".records.");
        disk_remove_matching(h->disk, ".chains.");
    }
    stopping = false;
    start_members(region);
}

/* Returns when the region has begun a comparison, or after some time. */
static void await_comparison(int region)
{
    for (int64_t end_us = world_us + 15 * SECOND; world_us < end_us; run_for(5 * MS, 5 * MS))
        for (int i = 0; i < members; i++) {
            const struct host *h = member_of(region, i);
            const struct region_table *t = h->up && h->node->machine.regions
                                               ? regions_current_table(h->node->machine.regions)
                                               : NULL;
            if (t && t->n_groups && region_is_catching_up(h->node->machine.region, t->groups[0].id))
                return;
        }
}

/* Returns the home of "confman/" as the region sees it, or the region itself if it cannot tell. */
static int find_home(int region)
{
    struct response r = ask_once((struct query){ region, .line = "GET /v1/regions" });
    const struct jdoc *prefixes = jdoc_get(r.json, "prefixes");
    for (uint32_t i = 0; prefixes && i < prefixes->n; i++)
        for (int k = 0; k < REGIONS; k++)
            if (span_is(jdoc_get_text(&prefixes->items[i], "home"), region_names[k]))
                return k;
    return region;
}

/* Drops the history that a comparison would need to undo its changes. */
static void compact(int region)
{
    struct response r = ask_once((struct query){ region, .line = "GET /v1/keys?prefix=none/" });
    long long revision = jdoc_get_uint(r.json, "revision", 0);
    if (revision)
        (void)ask_once((struct query){ region, .line = "POST /v3/kv/compaction",
                                       .body = FORMAT("{\"revision\":%lld}", revision) });
}

/* Makes it harder to merge what the regions have written apart from each other. */
static void complicate_healing(void)
{
    for (int r = 0; r < REGIONS; r++) {
        if (world_chance(20))
            compact(r);
        if (world_chance(15)) {
            kill_member(any_member(r));
            start_members(r);
        }
    }
    bool loses_outboxes = world_chance(35);
    for (int r = 0; r < REGIONS && loses_outboxes; r++)
        if (world_chance(80))
            empty_outbox(r);
    if (world_chance(40)) {
        int a = (int)world_below(REGIONS);
        reconnect(a, (a + 1) % REGIONS);
        run_for(500 * MS, 5 * SECOND);
    }
    heal_links();
}

/* The first wait tells an old home about the move, and the second delivers its last writes. Before
 * that, the new home may still record a conflict whose winner the operator has not seen. */
static void maybe_restore_all(int writer)
{
    if (!world_chance(50) || !await_replication(ALL_REGIONS))
        return;
    if (await_replication(ALL_REGIONS))
        restore_all(writer);
}

/* ---- episodes: a and b are two different regions ---- */

static void cut_one_link(int a, int b)
{
    cut(a, b);
    run_for(SECOND, 6 * SECOND);
}

static void cut_one_way(int a, int b)
{
    block_link(a, b, true);
    if (world_chance(50))
        block_link(a, third(a, b), true);
    run_for(SECOND, 7 * SECOND);
}

static void cut_region(int a, int b)
{
    isolate(a);
    if (world_chance(15))
        cut(b, third(a, b));
    run_for(2 * SECOND, 9 * SECOND);
    complicate_healing();
}

static void slow_links(int a, int b)
{
    delay_link(a, b, world_between(100 * MS, 600 * MS));
    delay_link(b, a, world_between(20 * MS, 600 * MS));
    delay_link(a, third(a, b), world_between(20 * MS, 600 * MS));
    run_for(2 * SECOND, 5 * SECOND);
}

static void kill_members(int a, int b)
{
    for (int64_t n = world_between(1, 2 * members); n > 0; n--)
        kill_member(any_member(world_chance(80) ? a : b));
    run_for(0, 4 * SECOND);
}

static void freeze_member(int a, int b)
{
    struct host *h = any_member(world_chance(50) ? a : b);
    int64_t for_us = world_between(500 * MS, 6 * SECOND);
    if (h->up)
        host_freeze(h, for_us);
    run_for(for_us, for_us);
}

static void jump_clocks(int a, int b)
{
    static const int64_t errors_ms[] = { 50, 300, 800, 4000 };
    int64_t error_us = errors_ms[world_below(4)] * (world_chance(50) ? MS : -MS);
    bool both = world_chance(50);
    trace("FAULT: clocks are wrong by %lld ms", (long long)(error_us / MS));
    set_region_clock_error(a, error_us);
    if (both)
        set_region_clock_error(b, error_us);
    else if (world_chance(50))
        set_clock_error(any_member(b), -error_us);
    if (world_chance(50))
        slow_links(a, third(a, b));
    else
        run_for(2 * SECOND, 5 * SECOND);
}

/* The others lose the records that they kept for a, which must then catch up by comparison. */
static void lose_outboxes(int a, int b)
{
    isolate(a);
    run_for(2 * SECOND, 4 * SECOND);
    empty_outbox(b);
    empty_outbox(third(a, b));
    if (world_chance(30))
        empty_outbox(a);
}

/* Region a compares with b, loses that link, and goes on with a region that is behind b. */
static void interrupt_comparison(int a, int b)
{
    lose_outboxes(a, b);
    run_for(SECOND, 3 * SECOND);
    cut(b, third(a, b));
    run_for(SECOND, 2 * SECOND);
    reconnect(a, b);
    await_comparison(a);
    run_for(0, world_chance(50) ? 20 * MS : 300 * MS);
    cut(a, b);
    reset_link(a, b);
    if (world_chance(25))
        compact(a);
    reconnect(a, third(a, b));
    run_for(5 * SECOND, 12 * SECOND);
}

static void move_home_gently(int a, int b)
{
    if (world_chance(30)) /* the handover arrives late, or through the third region */
        block_link(a, b, true);
    move_home(world_chance(50) ? a : b, b, false);
}

static void move_home_by_force(int a, int b)
{
    int old = find_home(a), successor = old == b ? a : b;
    isolate(old);
    if (world_chance(25)) /* the old home's late writes then have the later timestamps */
        set_region_clock_error(old, world_between(100 * MS, 3 * SECOND));
    run_for(3 * SECOND, 5 * SECOND);
    move_home(successor, successor, true);
    run_for(2 * SECOND, 6 * SECOND);
    if (world_chance(25)) { /* three homes at once */
        int last = third(old, successor);
        cut(successor, last);
        run_for(0, 4 * SECOND);
        move_home(last, last, true);
        run_for(2 * SECOND, 4 * SECOND);
    }
    complicate_healing();
    maybe_restore_all(old);
}

/* Region a is cut off already. The manual asks for one change of the regions at a time, without lag
 * in between. */
static void remove_and_rejoin(int a, int b)
{
    run_for(4 * SECOND, 6 * SECOND);
    if (!expel(b, a)) {
        report("expel", "%s cannot remove %s by force", region_names[b], region_names[a]);
        return;
    }
    (void)await_replication(ALL_REGIONS & ~(1u << a));
    run_for(0, 3 * SECOND);
    complicate_healing();
    rejoin(a);
    maybe_restore_all(a);
}

static void expel_and_rejoin(int a, int b)
{
    if (!await_replication(ALL_REGIONS))
        return;
    int home = find_home(a);
    if (home != b && world_chance(50))
        a = home;
    isolate(a);
    remove_and_rejoin(a, b);
}

/* Stops all members of the region at once, as a snapshot of their machines needs it. */
static void kill_region(int region)
{
    for (int i = 0; i < members; i++)
        kill_member(member_of(region, i));
}

/* The disks of a region are replaced by older copies while it is cut off. The others have all its
 * writes by then, so no loss is excused. */
static void set_disks_back(int a, int b)
{
    struct disk *copies[NODES_MAX];
    if (!await_replication(ALL_REGIONS))
        return;
    if (find_home(a) == a)
        a = third(a, b);
    kill_region(a);
    for (int i = 0; i < members; i++)
        copies[i] = disk_copy(member_of(a, i)->disk);
    start_members(a);
    run_for(2 * SECOND, 5 * SECOND);
    workloads_stop();
    if (!await_replication(ALL_REGIONS))
        report("stall", "the regions do not catch up although all links work");
    (void)read_conflicts(a);
    isolate(a);
    kill_region(a);
    for (int i = 0; i < members; i++) {
        struct host *h = member_of(a, i);
        disk_close(h->disk);
        h->disk = copies[i];
        h->set_backs++;
    }
    start_members(a);
    workloads_resume();
    if (world_chance(40))
        remove_and_rejoin(a, b);
    else
        run_for(0, 6 * SECOND);
}

static struct episode {
    const char *name;
    void (*play)(int a, int b);
    uint64_t count;
} episodes[] = {
    { "cut", cut_one_link, 0 },
    { "one-way", cut_one_way, 0 },
    { "isolate", cut_region, 0 },
    { "delay", slow_links, 0 },
    { "kill", kill_members, 0 },
    { "freeze", freeze_member, 0 },
    { "clock", jump_clocks, 0 },
    { "outbox", lose_outboxes, 0 },
    { "comparison", interrupt_comparison, 0 },
    { "move", move_home_gently, 0 },
    { "force", move_home_by_force, 0 },
    { "expel", expel_and_rejoin, 0 },
    { "set-back", set_disks_back, 0 },
};
enum { EPISODES = sizeof(episodes) / sizeof(*episodes) };
static unsigned named; /* one bit for each episode on the command line */

/* Disks are set back only on request, because the manual excepts that from the guarantees of
 * sessions and GLOBAL_QUORUM. */
static bool is_enabled(size_t episode)
{
    return named ? named >> episode & 1 : episodes[episode].play != set_disks_back;
}

/* ---- faults in the middle of episodes ---- */

static void disturb(void *context, uint64_t unused)
{
    int a = (int)world_below(REGIONS);
    struct host *h = any_member(a);
    if (!disturbing)
        return;
    if (world_chance(50)) {
        trace("FAULT: connections of %s are reset", region_names[a]);
        reset_link(a, (a + 1) % REGIONS);
    } else if (h->up && !stopping) {
        kill_member(h);
        if (!host_start(h))
            violated("%s does not start: %s", h->name, h->why);
    }
    world_call(world_us + world_between(SECOND, 10 * SECOND), disturb, context, unused);
}

/* ---- a run ---- */

bool faults_choose(const char *names)
{
    for (const char *at = names; *at; at += strspn(at, ",")) {
        struct span name = span_of(at, strcspn(at, ","));
        size_t i = 0;
        while (i < EPISODES && !span_is(name, episodes[i].name))
            i++;
        if (i == EPISODES)
            return false;
        named |= 1u << i;
        at += name.len;
    }
    return true;
}

void faults_run(int64_t for_us)
{
    disturbing = world_chance(40) && !named;
    world_call(world_us + SECOND, disturb, NULL, 0);
    for (int64_t end_us = world_us + for_us; world_us < end_us;) {
        size_t i = (size_t)world_below(EPISODES);
        int a = (int)world_below(REGIONS), b = (a + 1 + (int)world_below(2)) % REGIONS;
        if (!is_enabled(i))
            continue;
        trace("FAULT: %s %s %s", episodes[i].name, region_names[a], region_names[b]);
        episodes[i].count++;
        episodes[i].play(a, b);
        heal_links();
        for (int r = 0; r < REGIONS; r++) {
            set_region_clock_error(r, 0);
            start_members(r);
        }
        run_for(0, 3 * SECOND);
    }
    disturbing = false;
}

void faults_print(void)
{
    for (size_t i = 0; i < EPISODES; i++)
        printf("%s%llu %s", i ? ", " : "faults: ", (unsigned long long)episodes[i].count,
               episodes[i].name);
    putchar('\n');
}
