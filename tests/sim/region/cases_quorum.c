/* Directed cases of GLOBAL_QUORUM and of hubs. The oracle of quorum.c judges every answer. */
#include "sim.h"

static struct client *await(struct client *c)
{
    UNTIL(!c->quorum);
    return c;
}

static struct client *begin_write(int i, const char *text)
{
    return quorum_request(i, text, (struct client){ 0 });
}

static int written(int i, const char *text)
{
    struct client *c = await(begin_write(i, text));
    HOLDS(c->outcome == REGION_QUORUM_DONE && c->write >= 0);
    return c->write;
}

static int read_at(int i, const char *key)
{
    struct client *c = await(quorum_request(i, key, (struct client){ .reads = true }));
    HOLDS(c->outcome == REGION_QUORUM_DONE);
    return c->saw;
}

/* Beats and polls still reach the region. */
static void hold_records_for(int i)
{
    for (int from = 0; from < world.n_sites; from++)
        world.links[from][i].slow = true;
}

static void quorum_round_trips(void)
{
    enum { ONE_WAY_MS = 300, ROUND_TRIP_MS = 2 * ONE_WAY_MS };
    federate(3);
    isolate(C);
    world.links[A][B].delay_ms = world.links[B][A].delay_ms = ONE_WAY_MS;
    run(2000);
    int64_t began_ms = world.now_ms;
    written(A, "r/q");
    HOLDS(world.now_ms - began_ms == 2 * ROUND_TRIP_MS);
    written(A, "h/q");
    written(A, "-h/q");
    HOLDS(world.now_ms - began_ms == 4 * ROUND_TRIP_MS);
    hold_records_for(B);
    put(A, "r/other");
    read_at(A, "r/q");
    HOLDS(world.now_ms - began_ms == 5 * ROUND_TRIP_MS);
}

/* C may run an older release, whose puts trust its state for REGION_FRESH_MS. */
static void quorum_waits_for_older_regions(void)
{
    world.old_table = true;
    federate(3);
    int64_t began_ms = world.now_ms;
    written(A, "r/q");
    HOLDS(world.now_ms - began_ms < REGION_FRESH_MS);
    hold_records_for(C);
    began_ms = world.now_ms;
    written(A, "r/q");
    HOLDS(world.now_ms - began_ms > REGION_FRESH_MS);
}

static void quorum_three_outcomes(void)
{
    federate(3);
    isolate(A);
    struct client *soon = await(begin_write(A, "h/q")), *late = await(begin_write(A, "r/u"));
    HOLDS(soon->outcome == REGION_QUORUM_UNKNOWN && late->outcome == REGION_QUORUM_UNREACHABLE);
    settle();
    HOLDS(region_find_revision_by_request_id(site_state(B), soon->id) && shown(A, "r/u") < 0);
}

static void quorum_outlives_its_region(void)
{
    federate(3);
    hold_records_for(C);
    int w = written(A, "r/q");
    site_kill(A);
    HOLDS(!remove_region(C, A, true));
    settle();
    HOLDS(read_at(C, "r/q") == w);
}

static void quorum_read_writes_back(void)
{
    federate(5);
    for (int i = B; i <= E; i++)
        hold_records_for(i);
    struct client *c = begin_write(A, "r/q");
    UNTIL(c->write >= 0);
    int w = c->write;
    struct client *r = quorum_request(A, "r/q", (struct client){ .reads = true });
    run(2000);
    HOLDS(r->saw == w && r->quorum);
    heal();
    HOLDS(await(r)->outcome == REGION_QUORUM_DONE);
}

static void quorum_deletion_catches_up(void)
{
    federate(3);
    hold_records_for(A);
    written(B, "r/q");
    struct client *c = begin_write(A, "-r/q");
    run(500);
    heal();
    HOLDS(await(c)->write >= 0 && read_at(B, "r/q") < 0);
}

/* A writes right after B, and has not got B's write. */
static void write_after_unseen(void)
{
    hold_records_for(A);
    written(B, "r/q");
    struct client *c = begin_write(A, "r/q");
    heal();
    HOLDS(await(c)->outcome == REGION_QUORUM_DONE && read_at(C, "r/q") == c->write);
}

static void quorum_writer_behind(void)
{
    federate(3);
    world.sites[A].skew_ms = -900;
    run(1000);
    write_after_unseen();
}

static void quorum_other_ahead(void)
{
    federate(3);
    world.sites[B].skew_ms = 900;
    run(1000);
    write_after_unseen();
}

/* B has heard C's clock jump ahead, and A has not. */
static void quorum_voter_ahead(void)
{
    federate(3);
    cut(A, B);
    world.sites[C].skew_ms = 1900;
    put(C, "r/other");
    cut(A, C);
    run(500);
    write_after_unseen();
}

/* A has not noticed that the clocks of both other regions jumped. */
static void quorum_two_clocks_jump(void)
{
    federate(3);
    run(1000);
    world.links[B][A].delay_ms = world.links[C][A].delay_ms = 600;
    world.sites[B].skew_ms = world.sites[C].skew_ms = 1900;
    write_after_unseen();
}

/* Stamps are an hour ahead, so no clock passes them. */
static void quorum_clock_accepted(void)
{
    federate(3);
    world.sites[B].skew_ms = 3600000;
    HOLDS(!change(B, (struct region_change){ .kind = REGION_CHANGE_ACCEPT,
                                             .id = (uint64_t)site_wall_ms(B) + 60000 }));
    run(2000);
    write_after_unseen();
}

static void quorum_clock_steps_back(void)
{
    federate(3);
    hold_records_for(A);
    written(B, "r/q");
    struct client *c = quorum_request(A, "r/q", (struct client){ .step_ms = -900 });
    heal();
    HOLDS(await(c)->outcome == REGION_QUORUM_DONE && read_at(C, "r/q") == c->write);
}

static void quorum_home_moved_unseen(void)
{
    federate(3);
    hold_records_for(A);
    HOLDS(!move_home(B, "h/", B));
    int w = written(B, "h/q");
    struct client *c = begin_write(A, "h/q");
    HOLDS(c->write >= 0);
    run(500);
    heal();
    HOLDS(await(c)->outcome == REGION_QUORUM_UNKNOWN && read_at(A, "h/q") == w);
}

static void quorum_new_home_catches_up(void)
{
    federate(3);
    hold_records_for(B);
    written(A, "h/q");
    HOLDS(!move_home(B, "h/", B));
    struct client *c = begin_write(B, "-h/q");
    heal();
    HOLDS(await(c)->outcome == REGION_QUORUM_DONE && c->write >= 0);
}

enum { COMPACTS = 1, RESTARTS = 2 }; /* what the others do meanwhile */

static void tick_compacting(int regions, unsigned others)
{
    for (int i = B; others & COMPACTS && i < regions; i++) {
        int64_t compacted = site_compact(i, 1);
        /* What is older than the comparison can go, but a checkpoint does not tell what that is. */
        HOLDS(compacted > 0 || others & RESTARTS);
    }
    run(TICK_MS);
}

/* All others have got a newer value ahead, by comparisons that the loss of A breaks off. */
static void lost_while_compared(int regions, unsigned others)
{
    federate(regions);
    int w = written(A, "r/q");
    settle();
    isolate(A);
    int newer = put(A, "r/q");
    site_empty_outbox(A);
    for (int i = B; i < regions; i++) {
        mend(A, i);
        world.links[A][i].delay_ms = 500;
        UNTIL(shown(i, "r/q") == newer);
        isolate(A);
        if (others & RESTARTS)
            site_restart(i);
    }
    site_kill(A);
    for (int tick = 0; others && tick < 10; tick++)
        tick_compacting(regions, others);
    HOLDS(!remove_region(B, A, true));
    for (int tick = 0; others && !at_rest(); tick++) {
        HOLDS(tick < 600);
        tick_compacting(regions, others);
    }
    settle();
    HOLDS(read_at(B, "r/q") == w && has_conflict(B, newer, "expelled"));
    HOLDS(site_compact(B, 1) == kv_revision(world.sites[B].machine.kv));
}

static void quorum_buried_at_the_last(void)
{
    lost_while_compared(2, 0);
}

static void quorum_buried_everywhere(void)
{
    lost_while_compared(3, 0);
}

static void quorum_buried_and_compacted(void)
{
    lost_while_compared(3, COMPACTS);
}

/* Without hidden entries (hidden.c), only the store's history has the overwritten value. */
static void quorum_buried_in_the_history(void)
{
    world_set_cluster_version(MACHINE_LEVEL_RECOVERY - 1);
    lost_while_compared(3, COMPACTS);
}

static void quorum_buried_restarted_and_compacted(void)
{
    lost_while_compared(2, COMPACTS | RESTARTS);
}

/* A config travels with its kept versions, and all of them become void. */
static void buried_under_many_versions(void)
{
    const char *key = "confman/config/e/1";
    federate(2);
    int w = put(A, key), newest = w;
    settle();
    isolate(A);
    for (int i = 0; i < 140; i++)
        newest = put(A, key);
    site_empty_outbox(A);
    mend(A, B);
    world.links[A][B].delay_ms = 500;
    UNTIL(shown(B, key) == newest);
    site_kill(A);
    HOLDS(!remove_region(B, A, true));
    settle();
    HOLDS(shown(B, key) == w && has_conflict(B, newest, "expelled"));
}

/* The value that returns at C wins over a concurrent one, which C first sees just then. */
static void buried_value_beats_a_concurrent_one(void)
{
    int writes[C + 1];
    federate(3);
    isolate(A);
    isolate(B);
    for (const int *i = (const int[]){ B, C, A, -1 }; *i >= 0; i++) {
        writes[*i] = put(*i, "r/1");
        site_empty_outbox(*i);
        run(TICK_MS);
    }
    mend(A, C);
    world.links[A][C].delay_ms = 500;
    UNTIL(shown(C, "r/1") == writes[A]);
    site_kill(A);
    HOLDS(!remove_region(B, A, true));
    settle();
    HOLDS(shown(B, "r/1") == writes[C] && has_conflict(C, writes[B], "concurrent"));
}

/* B has other records than A under the same numbers. */
static void quorum_of_another_branch(void)
{
    federate(2);
    site_backup(A);
    put(A, "r/old");
    settle();
    site_set_back(A, false);
    put(A, "r/new");
    struct buf heads;
    buf_open(&heads, &world.heap);
    struct region_vote_request p = { .epoch = regions_current_table(site_table(A))->epoch,
                                     .group = 1 };
    HOLDS(region_quorum_answer_vote(world.sites[A].sync, site_name(B), &p, &heads));
    p.heads = arena_copy(&world.arena, buf_all(&heads));
    HOLDS(!region_quorum_answer_vote(world.sites[B].sync, site_name(A), &p, &heads));
    buf_close(&heads);
}

/* ---- hubs: eight regions, of which A and B are the hubs ---- */

static void all_write_and_get(int from, int64_t within_ms)
{
    int writes[SITES];
    char key[] = "r/?";
    for (int i = 0; i < SITES * SITES; i++)
        world.links[i / SITES][i % SITES].records = 0;
    for (int i = from; i < SITES; i++) {
        key[2] = (char)('a' + i);
        writes[i] = put(i, key);
    }
    run(within_ms);
    for (int i = from; i < SITES; i++)
        for (int j = from; j < SITES; j++)
            HOLDS(set_has(&world.sites[i].disk.known, writes[j]));
}

static void spokes_send_to(int hub)
{
    for (int from = C; from < SITES; from++)
        for (int to = 0; to < SITES; to++)
            HOLDS(world.links[from][to].records == (to == hub));
}

static void federate_by_hubs(void)
{
    world_grow("a,b");
    federate(SITES);
    run(5000);
}

static void hub_carries_all(void)
{
    federate_by_hubs();
    all_write_and_get(A, 500);
    spokes_send_to(A);
}

static void hub_lost(void)
{
    federate_by_hubs();
    world.branched = true;
    world.links[C][A].slow = true;
    put(C, "r/on-its-way");
    site_kill(A);
    run(5000);
    all_write_and_get(B, 500);
    spokes_send_to(B);
    written(C, "r/q");
    HOLDS(!remove_region(B, A, true));
}

static void hub_cut_from_a_spoke(void)
{
    federate_by_hubs();
    cut(A, C);
    run(5000);
    all_write_and_get(A, 3000);
}

const struct directed directed_quorum[] = {
    CASE(quorum_round_trips),
    CASE(quorum_waits_for_older_regions),
    CASE(quorum_three_outcomes),
    CASE(quorum_outlives_its_region),
    CASE(quorum_read_writes_back),
    CASE(quorum_deletion_catches_up),
    CASE(quorum_writer_behind),
    CASE(quorum_other_ahead),
    CASE(quorum_voter_ahead),
    CASE(quorum_two_clocks_jump),
    CASE(quorum_clock_accepted),
    CASE(quorum_clock_steps_back),
    CASE(quorum_home_moved_unseen),
    CASE(quorum_new_home_catches_up),
    CASE(quorum_buried_at_the_last),
    CASE(quorum_buried_everywhere),
    CASE(quorum_buried_and_compacted),
    CASE(quorum_buried_in_the_history),
    CASE(quorum_buried_restarted_and_compacted),
    CASE(buried_under_many_versions),
    CASE(buried_value_beats_a_concurrent_one),
    CASE(quorum_of_another_branch),
    CASE(hub_carries_all),
    CASE(hub_lost),
    CASE(hub_cut_from_a_spoke),
    { NULL, NULL },
};
