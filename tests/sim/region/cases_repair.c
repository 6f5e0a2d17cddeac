/* Directed cases for rolled-back disks, lost comparison sources, restamps and repairs. */
#include <stdio.h>
#include "core/region/state_int.h"
#include "sim.h"

static struct kv_version *stored(int i, const char *key)
{
    return (struct kv_version *)(uintptr_t)kv_get(world.sites[i].machine.kv, span_text(key), 0);
}

static int put_numbered(int i, const char *prefix, int number)
{
    char key[32];
    snprintf(key, sizeof(key), "%s%d", prefix, number);
    return put(i, key);
}

/* As if the outbox was lost after more than OWN_HASHES_MAX unconfirmed writes. */
static void lose_all_hashes(int i)
{
    struct region_state *s = site_state(i);
    world.sites[i].disk.n_streams = 0;
    for (size_t row = 0; row < s->rows.n; row++)
        region_drop_chain_hashes_up_to_record(s, &s->rows.items[row], UINT64_MAX);
}

/* ---- a removed region whose disk is rolled back ---- */

/* C writes under numbers that the others have from before the rollback. */
static void removed_and_set_back(int writes, bool keeps_hashes)
{
    federate(3);
    int old = put(C, "r/old");
    settle();
    site_backup(C);
    for (int i = 0; i < 5; i++)
        put_numbered(C, "r/before", i);
    settle();
    isolate(C);
    HOLDS(!remove_region(A, C, true));
    put(A, "r/old");
    site_set_back(C, false);
    int first = world.n_writes;
    for (int i = 0; i < writes; i++)
        put_numbered(C, "r/after", i);
    if (!keeps_hashes)
        lose_all_hashes(C);
    settle();
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    for (int w = first; w < first + writes; w++)
        HOLDS(has_conflict(C, w, "expelled"));
    HOLDS(shown(C, "r/before4") >= 0 && !has_conflict(C, old, NULL));
}

static void set_back_and_behind(void)
{
    removed_and_set_back(3, true);
}

static void set_back_and_level(void)
{
    removed_and_set_back(5, true);
}

static void set_back_and_ahead(void)
{
    removed_and_set_back(8, true);
}

static void set_back_without_hashes(void)
{
    removed_and_set_back(8, false);
}

/* C rejoins through B, which still lacks the value that C deleted. */
static void deletion_meets_a_lagging_source(void)
{
    federate(3);
    world.links[A][B].slow = world.links[C][B].slow = true;
    int value = put(A, "r/k");
    UNTIL(shown(C, "r/k") == value);
    isolate(C);
    int deletion = put(C, "-r/k");
    HOLDS(!remove_region(A, C, true));
    run(4000);
    mend(A, C);
    mend(B, C);
    world.links[C][B].slow = true;
    UNTIL(regions_local_region_removal_reason(site_table(C)));
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    UNTIL(!regions_local_region_removal_reason(site_table(C)));
    isolate(A);
    run(8000);
    HOLDS(shown(B, "r/k") < 0 && has_conflict(C, deletion, "expelled"));
    settle();
    region_sync_schedule_repair(world.sites[C].sync, SPAN_NONE);
}

/* Without a rollback, a write that the others received and replaced is no conflict. */
static void removed_with_unstable_writes(void)
{
    federate(3);
    cut_one_way(A, C);
    int received = put(C, "r/k");
    UNTIL(shown(A, "r/k") == received || shown(B, "r/k") == received);
    isolate(C);
    int late = put(C, "r/late");
    HOLDS(!remove_region(A, C, true));
    UNTIL(shown(A, "r/k") == received);
    put(A, "r/k");
    settle();
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    HOLDS(has_conflict(C, late, "expelled") && !has_conflict(C, received, NULL));
}

static void removed_with_a_transfer(void)
{
    struct region_conflict c;
    struct kv_page page;
    struct kv *kv = world.sites[C].machine.kv;
    world.typed = true;
    federate(3);
    HOLDS(!typed_put(C, REGION_TYPE_BOUNDED, "{\"add\":9}", 9));
    HOLDS(!typed_put(C, REGION_TYPE_BOUNDED, "{\"give\":1,\"to\":\"a\"}", 0));
    settle();
    isolate(C);
    HOLDS(!remove_region(A, C, true));
    HOLDS(!typed_put(C, REGION_TYPE_BOUNDED, "{\"give\":4,\"to\":\"a\"}", 0));
    settle();
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    HOLDS(!kv_page(kv, SPAN("confman/conflict/"), SPAN("confman/conflict0"), kv_revision(kv), 9,
                   &world.scratch, &page));
    HOLDS(page.n == 1 && !region_conflict_decode(kv_value(page.items[0]), &world.scratch, &c));
    HOLDS(span_is(c.value, "{\"give\":4,\"to\":\"a\"}"));
}

/* ---- one recovery after another ---- */

static void add(int i, int amount)
{
    char text[32];
    snprintf(text, sizeof(text), "{\"add\":%d}", amount);
    HOLDS(!typed_put(i, REGION_TYPE_COUNTER, text, amount));
}

static struct kv_page conflicts(int i)
{
    struct kv *kv = world.sites[i].machine.kv;
    struct kv_page page;
    HOLDS(!kv_page(kv, SPAN("confman/conflict/"), SPAN("confman/conflict0"), kv_revision(kv), 9,
                   &world.scratch, &page));
    return page;
}

/* C's backup ends with unconfirmed writes, which C replaces afterwards. */
static void back_up_unconfirmed_writes(void)
{
    world.typed = true;
    federate(3);
    put(C, "r/k");
    add(C, 1);
    site_backup(C);
    put(C, "r/k");
    add(C, 2);
    settle();
}

static void restored_after_removal(bool rejoined)
{
    back_up_unconfirmed_writes();
    isolate(C);
    HOLDS(!remove_region(A, C, true));
    for (int round = !rejoined; round < 2; round++) {
        if (round)
            site_set_back(C, true);
        settle();
        if (regions_local_region_removal_reason(site_table(C)))
            HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
        settle();
    }
    HOLDS(!conflicts(C).n && !strcmp(typed_shown(C, REGION_TYPE_COUNTER), "3"));
}

static void restored_while_removed(void)
{
    restored_after_removal(false);
}

static void restored_to_before_a_removal(void)
{
    restored_after_removal(true);
}

/* The backup is from the history that survived the fork. */
static void restored_to_before_a_fork(void)
{
    struct site *c = &world.sites[C];
    world.typed = true;
    federate(3);
    site_backup(C);
    struct site early = *c;
    put(C, "r/k");
    site_backup(C);
    struct site late = *c;
    put(C, "r/k");
    settle();
    c->backup = early.backup;
    c->backup_disk = early.backup_disk;
    isolate(C);
    site_set_back(C, false);
    put(C, "r/after");
    settle();
    c->backup = late.backup;
    c->backup_disk = late.backup_disk;
    site_set_back(C, true);
    settle();
    HOLDS(!conflicts(C).n);
}

/* Nobody has the hashes that would show that C reuses the numbers of its former writer id. */
static void set_back_to_before_a_restore(void)
{
    federate(3);
    site_backup(C);
    put(C, "r/k");
    put(C, "r/k");
    settle();
    uint64_t cluster = world.sites[C].cluster;
    site_set_back(C, true);
    settle();
    world.sites[A].disk.n_streams = world.sites[B].disk.n_streams = 0;
    isolate(C);
    world.sites[C].cluster = cluster;
    site_set_back(C, false);
    int reused = put(C, "r/k");
    settle();
    HOLDS(has_conflict(C, reused, "expelled"));
}

/* The two totals have an unknown part in common, so their difference means nothing. */
static void counter_removed_and_set_back(void)
{
    struct region_conflict c;
    world.typed = true;
    federate(3);
    site_backup(C);
    add(C, 5);
    add(C, 5);
    settle();
    isolate(C);
    HOLDS(!remove_region(A, C, true));
    site_set_back(C, false);
    add(C, 3);
    settle();
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    struct kv_page page = conflicts(C);
    HOLDS(page.n == 1 && !region_conflict_decode(kv_value(page.items[0]), &world.scratch, &c));
    HOLDS(span_is(c.value, "{\"total_of_lost_branch\":3}"));
}

/* C's old disk has unconfirmed writes, which are deleted afterwards. The regions in the mask
 * `early` lose their chain hashes before the fork point, and those in `late` after it. Returns C's
 * first write after the rollback. */
static int fork_with_lost_hashes(unsigned early, unsigned late)
{
    federate(3);
    for (int i = 0; i < 8; i++)
        put(C, "r/deleted");
    int last = put(C, "r/deleted");
    site_backup(C);
    UNTIL(shown(A, "r/deleted") == last && shown(B, "r/deleted") == last);
    for (int i = A; i <= B; i++) {
        const struct stored *kept =
            site_stored(i, 1, world.writes[last].origin, world.writes[last].number, false);
        if (early >> i & 1)
            ((struct stored *)(uintptr_t)kept)->before = NULL;
    }
    put(C, "-r/deleted");
    for (int i = 0; i < 3; i++)
        put(C, "r/before");
    settle();
    for (int i = A; i <= B; i++)
        if (late >> i & 1)
            world.sites[i].disk.n_streams = 0;
    isolate(C);
    site_set_back(C, false);
    int after = put(C, "r/after");
    put(C, "r/later");
    settle();
    HOLDS(shown(A, "r/deleted") < 0);
    return after;
}

static void fork_after_the_oldest_hash(void)
{
    int after = fork_with_lost_hashes(1 << A | 1 << B, 0);
    HOLDS(shown(A, "r/after") == after && !conflicts(C).n);
}

static void fork_known_to_the_first_region(void)
{
    int after = fork_with_lost_hashes(0, 1 << B);
    HOLDS(shown(A, "r/after") == after && !conflicts(C).n);
}

static void fork_known_to_the_second_region(void)
{
    int after = fork_with_lost_hashes(0, 1 << A);
    HOLDS(shown(A, "r/after") == after && !conflicts(C).n);
}

static void fork_known_to_no_region(void)
{
    int after = fork_with_lost_hashes(0, 1 << A | 1 << B);
    HOLDS(has_conflict(C, after, "expelled"));
}

/* C notices the fork, and loses its own hashes while it waits for B's confirmation. */
static void fork_noticed_and_hashes_lost(void)
{
    federate(3);
    site_backup(C);
    int before = put(C, "r/before");
    settle();
    isolate(C);
    isolate(B);
    site_set_back(C, false);
    int reused = put(C, "r/reused"), beyond = put(C, "r/beyond");
    mend(A, C);
    UNTIL(regions_proposed_table(site_table(C)));
    lose_all_hashes(C);
    settle();
    HOLDS(shown(A, "r/before") == before && shown(A, "r/beyond") == beyond);
    HOLDS(has_conflict(C, reused, "expelled"));
}

/* C is cut off and overtakes the records that the others have. Then all outboxes are lost. */
static void outboxes_lost(bool set_back, bool own_hashes)
{
    world.typed = true;
    federate(3);
    site_backup(C);
    world.links[A][C].delay_ms = world.links[B][C].delay_ms = 900;
    add(C, 1);
    int before = put(C, "r/before");
    UNTIL(shown(A, "r/before") == before && shown(B, "r/before") == before);
    if (set_back)
        settle();
    isolate(C);
    if (set_back)
        site_set_back(C, false);
    int reused = put(C, "r/reused");
    add(C, 2);
    int beyond = put(C, "r/beyond");
    site_restart(C);
    for (int i = A; i <= C; i++)
        world.sites[i].disk.n_streams = 0;
    if (!own_hashes)
        lose_all_hashes(C);
    world.branched = set_back || !own_hashes;
    settle();
    HOLDS(shown(C, "r/before") == before && shown(A, "r/beyond") == beyond);
    HOLDS(shown(A, "r/reused") == reused || has_conflict(C, reused, "expelled"));
}

static void fork_without_outboxes(void)
{
    outboxes_lost(true, true);
}

static void fork_without_hashes(void)
{
    outboxes_lost(true, false);
}

static void no_fork_without_outboxes(void)
{
    outboxes_lost(false, true);
    HOLDS(!conflicts(C).n && !strcmp(typed_shown(A, REGION_TYPE_COUNTER), "3"));
}

static void no_fork_without_hashes(void)
{
    outboxes_lost(false, false);
}

/* B has the first of C's writes, and A has later ones. Returns the first write's index. */
static int write_past_b(bool set_back)
{
    federate(3);
    put(C, "r/deleted");
    settle();
    site_backup(C);
    isolate(A);
    int first = put(C, "r/replaced");
    put(C, "-r/deleted");
    int before = put(C, "r/before");
    UNTIL(shown(B, "r/before") == before);
    run(1500);
    isolate(B);
    if (set_back)
        site_set_back(C, false);
    put(C, "r/reused");
    put(C, "r/replaced");
    put(C, "r/deleted");
    int beyond = put(C, "r/beyond");
    mend(A, C);
    UNTIL(shown(A, "r/beyond") == beyond);
    return first;
}

/* Neither A nor C can tell B that A's records do not continue those that B has. */
static void fork_behind_a_third_region(void)
{
    int first = write_past_b(true);
    world.sites[A].disk.n_streams = 0;
    mend(A, B);
    cut_one_way(A, B); /* A receives B's position, and must not count it as stable. */
    run(3000);
    mend(A, B);
    UNTIL(shown(B, "r/beyond") >= 0);
    settle();
    for (int w = first; w < first + 3; w++)
        HOLDS(has_conflict(B, w, NULL));
    HOLDS(region_sync_status(world.sites[B].sync).unverified && shown(B, "r/reused") >= 0);
}

/* B starts to catch up from A, and reaches C a little later. */
static void writer_rules_out_a_fork(void)
{
    write_past_b(false);
    run(6000);
    world.sites[A].disk.n_streams = world.sites[C].disk.n_streams = 0;
    mend(A, B);
    UNTIL(region_is_catching_up(site_state(B), 1));
    run(1000);
    settle();
    HOLDS(!conflicts(B).n && !region_sync_status(world.sites[B].sync).unverified);
}

/* ---- the source of a comparison is lost ---- */

static void compare_until_shown(int i, const char *key, int write)
{
    site_empty_outbox(A);
    mend(A, i);
    world.links[A][i].delay_ms = 500;
    UNTIL(shown(i, key) == write);
    isolate(A);
}

/* The others have no history: they compact as a nearly full store does, and restart. */
static void source_lost_without_history(void)
{
    world.typed = true;
    federate(3);
    int kept = put(A, "r/kept"), undeleted = put(A, "r/deleted");
    add(A, 5);
    settle();
    isolate(A);
    add(A, 2);
    put(A, "-r/deleted");
    int newer = put(A, "r/kept");
    for (int i = B; i <= C; i++) {
        compare_until_shown(i, "r/kept", newer);
        HOLDS(!strcmp(typed_shown(i, REGION_TYPE_COUNTER), "7"));
        site_compact_when_full(i, 0);
        site_restart(i);
    }
    site_kill(A);
    HOLDS(!remove_region(B, A, true));
    settle();
    HOLDS(shown(B, "r/kept") == kept && shown(B, "r/deleted") == undeleted);
    HOLDS(!strcmp(typed_shown(B, REGION_TYPE_COUNTER), "5") && has_conflict(B, newer, "expelled"));
}

/* B gets A's second write by a comparison, and then only the first one as a record. */
static void source_lost_after_an_older_record(void)
{
    federate(2);
    isolate(A);
    int older = put(A, "r/k"), newer = put(A, "r/k");
    const struct stored *first =
        site_stored(A, 1, world.writes[older].origin, world.writes[older].number, true);
    compare_until_shown(B, "r/k", newer);
    run(6000);
    site_command(B, (struct region_command){ .kind = REGION_DO_RECORD,
                                             .group = 1,
                                             .origin = first->record.origin,
                                             .chain = first->record.chain,
                                             .bytes = first->record.bytes });
    site_kill(A);
    HOLDS(!remove_region(B, A, true));
    settle();
    HOLDS(shown(B, "r/k") == older);
}

/* B and C both have entries to discard, so they catch up from each other. The only copy of an
 * acknowledged write is the one that C saved when it was overwritten. B starts `lag_ms` after C. */
static void lose_source_of_both(int64_t lag_ms)
{
    federate(3);
    isolate(B);
    const struct client *write = quorum_request(C, "r/q", (struct client){ 0 });
    UNTIL(write->outcome == REGION_QUORUM_DONE);
    isolate(A);
    int newer = put(A, "r/q");
    for (int i = B; i <= C; i++)
        compare_until_shown(i, "r/q", newer);
    site_kill(A);
    mend(B, C);
    world.links[C][B].slow = true;
    HOLDS(!remove_region(B, A, true));
    UNTIL(site_state(B)->groups[1].voids && site_state(C)->groups[1].voids);
    world.links[C][B].delay_ms = 500;
    run(lag_ms);
    site_elect(B);
    UNTIL(!site_state(B)->groups[1].voids);
    HOLDS(shown(B, "r/q") == write->write);
}

static void source_sends_a_hidden_entry(void)
{
    lose_source_of_both(0);
}

static void source_restores_a_hidden_entry_meanwhile(void)
{
    lose_source_of_both(1500);
}

/* Lets B finish a comparison with C, which has `write` but no longer its record. */
static void compare_with_second_source(int write)
{
    site_empty_outbox(C);
    mend(B, C);
    UNTIL(version_vector_get(&site_state(B)->groups[1].applied, world.writes[write].origin) >=
          world.writes[write].number);
}

/* Removes A, and lets B catch up from D, which has none of the recent writes. */
static void catch_up_from_lagging_source(void)
{
    site_restart(B);
    site_kill(A);
    for (int i = B; i <= D; i++)
        for (int j = B; j < i; j++) {
            mend(i, j);
            world.links[i][j].slow = world.links[j][i].slow = true;
            world.links[i][j].delay_ms = world.links[j][i].delay_ms = 500;
        }
    HOLDS(!remove_region(D, A, true));
    UNTIL(site_state(B)->groups[1].voids);
    isolate(C);
    UNTIL(!site_state(B)->groups[1].voids);
}

/* B's version vector comes to cover a write of C, while the key holds a newer write of A. That one
 * comes from an unfinished comparison between A and the region `first`. */
static void lose_first_source(int first, const char *change)
{
    federate(4);
    put(A, "r/k");
    settle();
    for (int i = A; i <= D; i++)
        isolate(i);
    int write = put(C, change), expected = shown(C, "r/k");
    run(10 * TICK_MS);
    compare_until_shown(first, "r/k", put(A, "r/k"));
    compare_with_second_source(write);
    catch_up_from_lagging_source();
    HOLDS(shown(B, "r/k") == expected);
}

static void second_source_sends_a_loser(void)
{
    lose_first_source(B, "r/k");
}

static void second_source_sends_a_losing_deletion(void)
{
    lose_first_source(B, "-r/k");
}

static void second_source_has_a_hidden_entry(void)
{
    lose_first_source(C, "r/k");
}

/* C overwrites the entry of its unfinished comparison, but still sends the one that it hid. */
static void second_source_has_an_outdated_hidden_entry(void)
{
    federate(4);
    put(A, "r/k");
    settle();
    for (int i = A; i <= D; i++)
        isolate(i);
    put(C, "r/k");
    run(10 * TICK_MS);
    compare_until_shown(C, "r/k", put(A, "r/k"));
    int write = put(C, "r/k");
    run(10 * TICK_MS);
    compare_until_shown(B, "r/k", put(A, "r/k"));
    compare_with_second_source(write);
    catch_up_from_lagging_source();
    HOLDS(shown(B, "r/k") == write);
}

/* ---- restamping ---- */

/* All clocks were a day ahead, so all regions have applied a stamp that a restamp cannot undo. */
static void restamp_after_all_clocks_were_ahead(void)
{
    enum { DAY_MS = 24 * 3600 * 1000 };
    federate(3);
    for (int i = A; i <= C; i++)
        world.sites[i].skew_ms = DAY_MS;
    put(A, "h/k");
    settle();
    for (int i = A; i <= C; i++)
        world.sites[i].skew_ms = 0;
    int back = put(A, "h/k");
    HOLDS(region_hlc_ms(region_sync_max_replicated_hlc(world.sites[A].sync)) >
          site_wall_ms(A) + 60000);
    world.branched = true;
    HOLDS(!site_command(A, (struct region_command){ .kind = REGION_DO_RESTAMP }));
    run(5000);
    HOLDS(!change(B, (struct region_change){ .kind = REGION_CHANGE_ACCEPT,
                                             .id = (uint64_t)site_wall_ms(B) + DAY_MS }));
    settle();
    HOLDS(shown(A, "h/k") == back && shown(C, "h/k") == back);
    put(A, "h/k");
}

/* At this cluster version, the corrected timestamps come from the region's clock. */
static void restamp_from_the_clock_after_all_were_ahead(void)
{
    world_set_cluster_version(MACHINE_LEVEL_CLOCKS - 1);
    restamp_after_all_clocks_were_ahead();
}

static void begin_restamp(void)
{
    world.branched = world.restamped = true;
    HOLDS(!site_command(A, (struct region_command){ .kind = REGION_DO_RESTAMP }));
}

static void restamp_keeps_later_writes(void)
{
    federate(3);
    put(B, "r/seen");
    put(B, "r/deleted");
    settle();
    world.sites[A].skew_ms = 3600000;
    int seen = put(A, "r/seen"), early = put(A, "r/k");
    put(A, "r/deleted");
    world.sites[A].skew_ms = 0;
    run(500);
    int later = put(B, "r/k");
    put(B, "-r/deleted");
    run(5000);
    site_restart(A);
    begin_restamp();
    settle();
    HOLDS(shown(A, "r/k") == later && shown(A, "r/seen") == seen && shown(A, "r/deleted") < 0);
    HOLDS(has_conflict(A, early, "concurrent") && !has_conflict(A, later, NULL));
}

/* C's writes reach A only after the restamp has begun. */
static void restamp_with_writes_in_transit(bool restart)
{
    federate(3);
    isolate(C);
    world.sites[A].skew_ms = 3600000;
    put(A, "r/before");
    put(A, "r/during");
    world.sites[A].skew_ms = 0;
    int before = put(C, "r/before");
    put(C, "r/corrected");
    run(500);
    int corrected = put(A, "r/corrected");
    put(B, "r/other");
    uint64_t origin = regions_local_writer_id(site_table(A));
    begin_restamp();
    run(2000);
    heal();
    UNTIL(regions_local_writer_id(site_table(A)) != origin);
    if (restart) {
        world.sites[A].log.at = world.sites[A].log.list.n;
        site_restart(A);
    }
    int during = put(C, "r/during");
    settle();
    HOLDS(shown(A, "r/before") == before && shown(A, "r/during") == during);
    HOLDS(shown(C, "r/corrected") == corrected);
}

static void restamp_keeps_writes_in_transit(void)
{
    restamp_with_writes_in_transit(false);
}

static void restamp_keeps_writes_under_a_new_leader(void)
{
    restamp_with_writes_in_transit(true);
}

/* A cannot receive B's later write during the restamp, either because B's records are delayed or
 * because only a comparison can deliver them. */
static void restamp_while_behind(bool records_are_gone)
{
    federate(2);
    world.links[B][A].slow = true;
    world.sites[A].skew_ms = 3600000;
    int early = put(A, "r/k"), blocked = put(A, "r/blocked");
    world.sites[A].skew_ms = 0;
    int later = put(B, "r/k");
    run(500);
    uint64_t origin = regions_local_writer_id(site_table(A));
    begin_restamp();
    if (records_are_gone) {
        site_empty_outbox(B);
        world.links[B][A].slow = false;
    }
    UNTIL(!regions_get_reason_for_new_writer_id(site_table(A)));
    HOLDS(regions_local_writer_id(site_table(A)) == origin);
    UNTIL(!regions_proposed_table(site_table(B)));
    world.links[B][A].slow = false;
    run(5000);
    begin_restamp();
    settle();
    HOLDS(shown(A, "r/k") == later && shown(B, "r/blocked") == blocked);
    HOLDS(has_conflict(A, early, "concurrent"));
}

static void restamp_keeps_delayed_writes(void)
{
    restamp_while_behind(false);
}

static void restamp_keeps_writes_that_need_a_comparison(void)
{
    restamp_while_behind(true);
}

/* B can finish catching up only from A, and refuses A as a source until the restamp is done. */
static void restamp_while_a_region_catches_up(void)
{
    federate(2);
    isolate(A);
    int first = put(A, "r/first");
    compare_until_shown(B, "r/first", first);
    world.sites[A].skew_ms = 3600000;
    int blocked = put(A, "r/blocked");
    world.sites[A].skew_ms = 0;
    site_empty_outbox(A);
    run(5000);
    heal();
    run(5000);
    HOLDS(region_is_catching_up(site_state(B), 1));
    begin_restamp();
    settle();
    HOLDS(shown(B, "r/first") == first && shown(B, "r/blocked") == blocked);
}

static uint64_t timestamp_at_b(const char *key)
{
    return region_get_key_replication_metadata(site_state(B), span_text(key)).hlc;
}

/* Drafts compare the timestamps of different keys. */
static void restamp_keeps_the_order_of_writes(void)
{
    federate(2);
    world.sites[A].skew_ms = 3600000;
    put(A, "h/z");
    transact(A, (const char *const[]){ "h/a", "h/b" }, 2);
    world.sites[A].skew_ms = 0;
    begin_restamp();
    settle();
    HOLDS(timestamp_at_b("h/z") < timestamp_at_b("h/a"));
    HOLDS(timestamp_at_b("h/a") == timestamp_at_b("h/b"));
}

/* The leader changes at each step of a restamp in turn. */
static void restamp_survives_a_new_leader(void)
{
    federate(3);
    for (int step = 0; step < 8; step++) {
        world.sites[A].skew_ms = 3600000;
        put(A, "h/z");
        int last = put(A, "h/a");
        put(A, "r/k");
        world.sites[A].skew_ms = 0;
        int later = put(B, "r/k");
        begin_restamp();
        if (step < 4)
            run(step * 400);
        else {
            UNTIL(region_last_hlc(site_state(A)) < region_hlc(site_wall_ms(A) + 60000));
            run((step - 4) * TICK_MS);
        }
        site_elect(A);
        settle();
        run(3000);
        HOLDS(shown(B, "h/a") == last && shown(A, "r/k") == later);
        HOLDS(timestamp_at_b("h/z") < timestamp_at_b("h/a"));
    }
}

/* ---- repairs ---- */

static bool differs(int i, int j)
{
    return region_sync_get_peer_status(world.sites[i].sync, site_name(j)).differs;
}

/* Only A runs a repair, and only B has a wrong entry. */
static void repair_from_a(void)
{
    world.branched = true;
    region_sync_schedule_repair(world.sites[A].sync, SPAN_NONE);
    UNTIL(differs(A, B));
    settle();
    HOLDS(!differs(A, B) && !differs(A, C) && region_get_stats(site_state(B)).repaired == 1);
}

static void repair_reaches_a_wrong_value(void)
{
    federate(3);
    int w = put(A, "r/k");
    settle();
    stored(B, "r/k")->value[0] = '?';
    repair_from_a();
    HOLDS(shown(B, "r/k") == w);
}

static void repair_repeats_a_refused_proposal(void)
{
    federate(2);
    int w = put(A, "r/k");
    settle();
    stored(B, "r/k")->value[0] = '?';
    world.sites[B].refuses_next_repair = true;
    world.branched = true;
    uint64_t groups = state_table(site_state(B))->n_groups;
    uint64_t before = region_sync_status(world.sites[B].sync).repairs;
    region_sync_schedule_repair(world.sites[B].sync, SPAN_NONE);
    UNTIL(region_sync_status(world.sites[B].sync).repairs >= before + groups);
    HOLDS(!world.sites[B].refuses_next_repair && shown(B, "r/k") == w);
}

static void repair_reaches_a_missing_key(void)
{
    struct kv *kv = world.sites[B].machine.kv;
    struct kv_delete_result gone;
    const struct kv_change *changes;
    size_t n;
    federate(3);
    int w = put(A, "r/k");
    settle();
    kv_begin(kv, 0, SPAN_NONE);
    HOLDS(!kv_delete(kv, &(struct kv_delete){ .key = SPAN("r/k") }, &world.scratch, &gone));
    kv_end(kv, &changes, &n);
    repair_from_a();
    HOLDS(shown(B, "r/k") == w);
}

static void repair_reaches_a_wrong_type(void)
{
    federate(3);
    put(A, "r/k");
    settle();
    stored(A, "r/k")->type = stored(C, "r/k")->type = KV_JSON;
    repair_from_a();
    HOLDS(stored(B, "r/k")->type == KV_JSON);
}

/* ---- leaving ---- */

static void conflicts_stay_in_a_region_that_left(void)
{
    federate(2);
    isolate(A);
    int late = put(A, "h/k");
    HOLDS(!move_home(B, "h/", B));
    put(B, "h/k");
    settle();
    HOLDS(!move_home(B, "h/", A));
    HOLDS(!site_command(B, (struct region_command){ .kind = REGION_DO_DRAIN, .flag = true }));
    settle();
    HOLDS(!remove_region(B, B, false));
    settle();
    HOLDS(shown(B, "h/k") < 0 && has_conflict(B, late, "moved"));
}

const struct directed directed_repair[] = {
    CASE(set_back_and_behind),
    CASE(set_back_and_level),
    CASE(set_back_and_ahead),
    CASE(set_back_without_hashes),
    CASE(removed_with_a_transfer),
    CASE(removed_with_unstable_writes),
    CASE(restored_while_removed),
    CASE(restored_to_before_a_removal),
    CASE(restored_to_before_a_fork),
    CASE(set_back_to_before_a_restore),
    CASE(counter_removed_and_set_back),
    CASE(fork_after_the_oldest_hash),
    CASE(fork_known_to_the_first_region),
    CASE(fork_known_to_the_second_region),
    CASE(fork_known_to_no_region),
    CASE(fork_noticed_and_hashes_lost),
    CASE(fork_without_outboxes),
    CASE(fork_without_hashes),
    CASE(no_fork_without_outboxes),
    CASE(no_fork_without_hashes),
    CASE(fork_behind_a_third_region),
    CASE(writer_rules_out_a_fork),
    CASE(source_lost_without_history),
    CASE(source_lost_after_an_older_record),
    CASE(source_sends_a_hidden_entry),
    CASE(source_restores_a_hidden_entry_meanwhile),
    CASE(second_source_sends_a_loser),
    CASE(second_source_sends_a_losing_deletion),
    CASE(second_source_has_a_hidden_entry),
    CASE(second_source_has_an_outdated_hidden_entry),
    CASE(restamp_after_all_clocks_were_ahead),
    CASE(restamp_from_the_clock_after_all_were_ahead),
    CASE(restamp_keeps_later_writes),
    CASE(restamp_keeps_writes_in_transit),
    CASE(restamp_keeps_writes_under_a_new_leader),
    CASE(restamp_keeps_delayed_writes),
    CASE(restamp_keeps_writes_that_need_a_comparison),
    CASE(restamp_while_a_region_catches_up),
    CASE(restamp_keeps_the_order_of_writes),
    CASE(restamp_survives_a_new_leader),
    CASE(repair_reaches_a_wrong_value),
    CASE(repair_repeats_a_refused_proposal),
    CASE(deletion_meets_a_lagging_source),
    CASE(repair_reaches_a_missing_key),
    CASE(repair_reaches_a_wrong_type),
    CASE(conflicts_stay_in_a_region_that_left),
    { NULL, NULL },
};
