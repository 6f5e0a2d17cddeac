/* Directed cases for the records that are discarded when region C is expelled. */
#include "core/region/state_int.h"
#include "sim.h"

static void expel_c(void)
{
    world.branched = true;
    HOLDS(!change(A, (struct region_change){ .kind = REGION_CHANGE_EXPEL, .name = site_name(C) }));
    UNTIL(!regions_proposed_table(site_table(A)));
}

/* ---- moves of a home ---- */

static bool home_is(int i, int home)
{
    const struct region_prefix_rule *rule =
        region_find_prefix_rule_for_key(site_table(i), SPAN("h/"));
    return span_equal(regions_get_home_region_status(site_table(i), rule).region, site_name(home));
}

/* Region i learns of C's takeover from a comparison that never finishes. */
static void copy_takeover(int i)
{
    site_empty_outbox(C);
    mend(C, i);
    world.links[C][i].delay_ms = 500;
    UNTIL(home_is(i, C));
    isolate(C);
    site_restart(i);
}

static void settle_at_home(int home)
{
    settle();
    for (int i = A; i <= C; i++)
        HOLDS(home_is(i, home) && !site_table(i)->superseded.n);
    int write = put(home, "h/k");
    settle();
    HOLDS(shown(A, "h/k") == write);
}

static void discarded_takeover_restores_the_handover(void)
{
    federate(3);
    settle();
    world.links[C][A].slow = world.links[C][B].slow = true;
    HOLDS(!move_home(A, "h/", C));
    UNTIL(home_is(C, C));
    isolate(C);
    copy_takeover(A);
    copy_takeover(B);
    expel_c();
    settle_at_home(C);
}

static void discarded_takeover_restores_a_stable_home(void)
{
    federate(3);
    HOLDS(!move_home(A, "h/", B));
    settle();
    put(B, "h/k");
    settle();
    isolate(C);
    HOLDS(!move_home(C, "h/", C));
    copy_takeover(A);
    copy_takeover(B);
    expel_c();
    settle_at_home(B);
}

/* B's move reaches A after C's, to which it loses. */
static void discarded_takeover_restores_a_late_loser(void)
{
    federate(3);
    settle();
    isolate(B);
    isolate(C);
    HOLDS(!move_home(B, "h/", B));
    run(10 * TICK_MS);
    HOLDS(!move_home(C, "h/", C));
    copy_takeover(A);
    site_empty_outbox(B);
    copy_takeover(B);
    mend(A, B);
    UNTIL(version_vector_dominates(region_applied_version_vector(site_state(A), 1),
                                   region_applied_version_vector(site_state(B), 1)));
    expel_c();
    HOLDS(home_is(A, B));
    settle_at_home(B);
}

/* ---- deletions ---- */

/* C deletes only its own discarded value, and rejoins while the key is deleted in A. B then writes
 * the key, unaware of both deletions. The conflict is with A's deletion. */
static void discarded_deletion_repeats_a_shared_one(void)
{
    federate(3);
    put(A, "r/k");
    settle();
    world.links[A][B].slow = world.links[C][B].slow = true;
    int shared = put(A, "-r/k");
    UNTIL(shown(C, "r/k") < 0);
    isolate(C);
    put(C, "r/k");
    int repeated = put(C, "-r/k");
    expel_c();
    mend(A, C);
    mend(B, C);
    world.links[C][B].slow = true;
    UNTIL(!site_in(C, 1));
    UNTIL(site_in(C, 1) && !region_is_catching_up(site_state(C), 1));
    HOLDS(shown(B, "r/k") >= 0 && shown(C, "r/k") < 0);
    int later = put(B, "r/k");
    settle();
    HOLDS(shown(C, "r/k") == later && !has_conflict(C, repeated, NULL));
    HOLDS(has_conflict(A, shared, "concurrent") && has_conflict(C, shared, "concurrent"));
}

static void discarded_deletion_of_a_shared_value(void)
{
    federate(3);
    put(A, "r/k");
    settle();
    isolate(C);
    put(C, "r/k");
    int deletion = put(C, "-r/k");
    expel_c();
    settle();
    HOLDS(has_conflict(C, deletion, "expelled"));
}

/* B's write is older than C's deletion, but reaches A and C only after C has rejoined from A. */
static void rejoin_from_lagging_source(bool has_tombstone)
{
    federate(3);
    settle();
    isolate(C);
    if (has_tombstone) {
        put(A, "r/k");
        put(A, "-r/k");
    }
    run(1000);
    world.links[B][A].slow = true;
    int earlier = put(B, "r/k");
    put(C, "r/k");
    int deletion = put(C, "-r/k");
    expel_c();
    mend(A, C);
    mend(B, C);
    UNTIL(!site_in(C, 1));
    UNTIL(site_in(C, 1));
    isolate(B);
    UNTIL(!region_is_catching_up(site_state(C), 1));
    HOLDS(shown(C, "r/k") < 0);
    settle();
    HOLDS(shown(C, "r/k") == earlier && has_conflict(C, deletion, "expelled"));
}

static void discarded_deletion_and_a_lagging_source(void)
{
    rejoin_from_lagging_source(false);
}

static void discarded_deletion_and_an_outdated_tombstone(void)
{
    rejoin_from_lagging_source(true);
}

const struct directed directed_discards[] = {
    CASE(discarded_takeover_restores_the_handover),
    CASE(discarded_takeover_restores_a_stable_home),
    CASE(discarded_takeover_restores_a_late_loser),
    CASE(discarded_deletion_repeats_a_shared_one),
    CASE(discarded_deletion_of_a_shared_value),
    CASE(discarded_deletion_and_a_lagging_source),
    CASE(discarded_deletion_and_an_outdated_tombstone),
    { NULL, NULL },
};
