/* Histories of cuts, and what must hold in each. */
#include "partition.h"
#include "node/registry/registry.h"
#include "node/replica/replica.h"

enum { NO_CHECK = 0, TTL = 4, LONG_TTL = 86400 };

/* The majority expires an instance that reaches only the cut-off member. */
static void heard_by_minority(void)
{
    enter(0, 1, 1, 60);
    EXPECT(!was_provisional());
    settle();
    isolate(2);
    for (int i = 0; i < 30; i++) { /* 20 minutes */
        EXPECT(beat(2, 1) && port_at(2, 1) == 1);
        pass(40 * SECOND);
    }
    EXPECT(port_at(0, 1) == OUT);
    settle();
    beat_for(2, 1, 2);
    EXPECT(port_at(0, 1) == 1);
}

/* The first move stands uncommitted in the old leader's log, and may commit last. */
static void moves_twice(void)
{
    int second = 1 + (int)world_below(2);
    all_apart();
    enter(0, 1, 1, NO_CHECK);
    pass(3 * SECOND);
    enter(second, 1, 2, NO_CHECK);
    pass(SECOND);
    enter(3 - second, 1, 3, NO_CHECK);
    EXPECT(was_provisional() && port_at(0, 1) == 1 && port_at(second, 1) == 2);
    for (int m = 0; m < MEMBERS; m++)
        EXPECT((index_at(m) & 255) != (index_at(m + 1) & 255));
    uint64_t uncommitted = index_at(0);
    link_members(0, second, true);
    pass(15 * SECOND);
    EXPECT(port_at(0, 1) == 2 && index_at(0) > uncommitted);
    uncommitted = index_at(3 - second);
    settle();
    EXPECT(port_at(0, 1) == 3 && index_at(3 - second) > uncommitted);
}

/* The member that merged the older write is gone, and cannot tell its age. */
static void late_write_is_old(void)
{
    isolate(1);
    pass(4 * SECOND);
    enter(1, 1, 1, NO_CHECK);
    isolate(2);
    pass(4 * SECOND);
    enter(2, 1, 2, NO_CHECK);
    link_members(0, 1, true);
    pass(20 * SECOND);
    host_kill(member(1), true);
    settle();
    EXPECT(port_at(0, 1) == 2);
}

/* The registration commits, but its member never hears so and journals it. */
static void answer_lost(void)
{
    net_block(member(0), member(2), true);
    enter(2, 1, 1, NO_CHECK);
    EXPECT(was_provisional() && port_at(0, 1) == 1);
    isolate(2);
    leave(0, 1);
    settle();
    EXPECT(port_at(2, 1) == ABSENT);
}

static void younger_wins(void)
{
    for (int i = 1; i <= 6; i++)
        enter(0, i, i, NO_CHECK);
    settle();
    isolate(2);
    pass(4 * SECOND);
    leave(0, 1), enter(2, 2, 12, NO_CHECK), leave(2, 3), maintain(0, 4, true), maintain(2, 5, true);
    maintain(0, 6, true), enter(0, 7, 7, NO_CHECK);
    pass(SECOND);
    enter(2, 1, 1, NO_CHECK); /* changes nothing where it is said */
    leave(0, 2);
    enter(1, 3, 3, NO_CHECK); /* likewise, so it is never in the log */
    maintain(2, 4, false);
    enter(2, 6, 16, NO_CHECK); /* knows of no maintenance */
    leave(2, 7);               /* has never heard of it */
    EXPECT(port_at(2, 2) == 12 && port_at(2, 3) == ABSENT && port_at(2, 5) == OUT);
    restart(1);
    settle();
    EXPECT(port_at(0, 1) == 1 && port_at(0, 2) == ABSENT && port_at(0, 3) == 3);
    EXPECT(port_at(0, 4) == 4 && port_at(0, 5) == OUT && port_at(0, 6) == OUT);
    EXPECT(port_at(0, 7) == ABSENT);
}

static void back_after_days(void)
{
    isolate(2);
    pass(4 * SECOND);
    for (int i = 1; i <= 4; i++)
        enter(2, i, i, i == 4 ? NO_CHECK : TTL);
    host_kill(member(2), true);
    for (int m = 0; m < MEMBERS; m++)
        member(m)->wall_us += 3 * 24 * 3600 * SECOND;
    enter(0, 3, 13, 600); /* it has moved */
    restart(2);
    heal();
    for (int second = 0; second < 20; second++) {
        beat_for(2, 1, 1);
        EXPECT(beat(2, 3) && port_at(0, 2) == ABSENT && (second < 6 || port_at(2, 2) == ABSENT));
    }
    EXPECT(port_at(0, 1) == 1 && port_at(0, 3) == 13 && port_at(0, 4) == 4);
    settle();
}

/* A restarted member merges a recent registration without a heartbeat, and later writes too. */
static void long_ttl(void)
{
    enter(0, 2, 22, LONG_TTL);
    settle();
    isolate(2);
    enter(0, 2, 2, LONG_TTL);
    pass(4 * SECOND);
    enter(2, 1, 1, LONG_TTL), enter(2, 2, 12, LONG_TTL), enter(2, 3, 3, TTL);
    maintain(2, 3, true);
    pass(2 * TTL * SECOND);
    restart(2);
    enter(2, 3, 13, LONG_TTL);
    heal();
    maintain(2, 1, true);
    settle();
    EXPECT(port_at(0, 1) == OUT && port_at(0, 2) == 12 && port_at(0, 3) == OUT);
}

static void synchronize_clocks(void)
{
    for (int m = 0; m < 2 * MEMBERS; m++)
        if (member(m + 1)->wall_us < member(m)->wall_us)
            member(m + 1)->wall_us = member(m)->wall_us;
    pass(SECOND);
}

/* The majority cannot tell a dead instance from one whose heartbeats reach only the minority. */
static void removal_is_postponed(void)
{
    synchronize_clocks();
    register_with_removal(0, 1), register_with_removal(0, 2);
    settle();
    isolate(2);
    beat_for(2, 1, 150);
    EXPECT(port_at(0, 1) == OUT && port_at(0, 2) == OUT);
    settle();
    pass(8 * SECOND);
    beat_for(2, 1, 80);
    EXPECT(port_at(0, 1) == 1 && port_at(0, 2) == ABSENT);
}

/* No member remembers when the committed writes were accepted. */
static void all_restart(void)
{
    synchronize_clocks();
    enter(0, 3, 3, NO_CHECK);
    settle();
    isolate(2);
    enter(0, 1, 1, LONG_TTL), maintain(0, 3, true);
    pass(4 * SECOND);
    enter(2, 1, 11, LONG_TTL), enter(2, 2, 2, LONG_TTL), maintain(2, 3, false);
    pass(SECOND);
    enter(0, 2, 12, LONG_TTL);
    pass(SECOND);
    all_apart();
    restart(0), restart(1), restart(2);
    heal();
    beat_for(2, 2, 6);
    settle();
    EXPECT(port_at(0, 1) == 11 && port_at(0, 2) == 12 && port_at(0, 3) == 3);
}

/* Registrations and maintenance are stored in different keys, but affect each other. */
static void maintenance_and_registration(void)
{
    synchronize_clocks();
    for (int i = 1; i <= 5; i++)
        enter(0, i, i, NO_CHECK);
    settle();
    isolate(2);
    maintain(0, 3, true), maintain(0, 4, true);
    pass(4 * SECOND);
    leave(2, 1), enter(2, 1, 11, NO_CHECK), maintain(2, 2, true);
    leave(2, 3), enter(2, 3, 13, NO_CHECK), leave(2, 4), leave(2, 5);
    pass(SECOND);
    maintain(0, 1, true), leave(0, 2), enter(0, 2, 12, NO_CHECK);
    enter(0, 4, 14, NO_CHECK), enter(0, 5, 15, NO_CHECK), maintain(0, 5, true);
    settle();
    EXPECT(port_at(0, 4) == 14 && port_at(0, 5) == OUT);
    EXPECT(port_at(0, 1) == OUT && port_at(0, 2) == 12 && port_at(0, 3) == 13);
}

/* A replacing registration ends a maintenance that is older, but not one that began after it. */
static void replacement_and_maintenance(void)
{
    synchronize_clocks();
    for (int i = 1; i <= 3; i++)
        register_replacing(0, i, i);
    maintain(0, 1, true), maintain(0, 3, true);
    settle();
    isolate(2);
    pass(4 * SECOND);
    for (int i = 1; i <= 3; i++)
        register_replacing(2, i, 10 + i);
    EXPECT(port_at(2, 1) == 11);
    pass(SECOND);
    maintain(0, 2, true), maintain(0, 3, false), maintain(0, 3, true);
    enter(0, 4, 4, NO_CHECK);
    link_members(2, 0, true), link_members(2, 1, true);
    for (int ms = 0; ms < 60000 && port_at(2, 4) != 4; ms++)
        pass(MS);
    EXPECT(port_at(2, 2) == OUT); /* The member has caught up, but has not merged yet. */
    settle();
    EXPECT(port_at(0, 1) == 11 && port_at(0, 2) == OUT && port_at(0, 3) == OUT);
}

/* Ages order a rename and a deregistration of the old name, although the clocks differ. */
static void rename_and_deregistration(void)
{
    for (int i = 1; i <= 3; i++)
        enter(0, i, i, NO_CHECK);
    settle();
    isolate(2);
    pass(4 * SECOND);
    enter_as(2, 1, "api"), leave(0, 2), enter_as(2, 3, "api");
    pass(SECOND);
    leave(0, 1), enter_as(2, 2, "api"), leave(0, 3);
    pass(SECOND);
    enter_as(2, 3, "api");
    settle();
    EXPECT(port_in(0, 1, "api") == ABSENT && port_in(0, 2, "api") == 2);
    EXPECT(port_in(0, 3, "api") == 3);
}

/* The majority gives two IDs to another service. Later writes that name the old one miss it. */
static void id_of_another_service(void)
{
    enter(0, 1, 1, NO_CHECK), enter(0, 2, 2, NO_CHECK);
    settle();
    isolate(2);
    pass(4 * SECOND);
    enter_as(0, 1, "api"), enter_as(0, 2, "api");
    pass(SECOND);
    leave(2, 1), maintain(2, 2, true);
    settle();
    EXPECT(port_in(0, 1, "api") == 1 && port_in(0, 2, "api") == 2);
}

/* The merge frees the old service, but still needs its name. */
static void last_instance_renamed(void)
{
    synchronize_clocks();
    enter(0, 1, 1, NO_CHECK);
    settle();
    isolate(2);
    pass(4 * SECOND);
    enter_as(2, 1, "api");
    pass(SECOND);
    maintain(0, 1, true);
    settle();
    EXPECT(port_at(0, 1) == ABSENT && port_in(0, 1, "api") == OUT);
}

/* A partition can heal before the member notices that it has no leader. */
static void short_partitions(void)
{
    synchronize_clocks();
    for (int i = 1; i < INSTANCES; i++) {
        enter(0, i, i, NO_CHECK);
        settle();
        int m = replica_is_leader(member(2)->node) ? 1 : 2;
        isolate(m);
        enter_as(0, i, "api");
        pass(50 * MS);
        enter(m, i, 10 + i, NO_CHECK);
        settle();
        EXPECT(port_at(0, i) == 10 + i && port_in(0, i, "api") == ABSENT);
    }
}

static void delay_to(int m, int64_t delay_us)
{
    for (int from = 1; from < MEMBERS; from++)
        net_links[member(m + from) - hosts][member(m) - hosts].delay_us = delay_us;
}

static void delay_from(int m, int64_t delay_us)
{
    for (int to = 1; to < MEMBERS; to++)
        net_links[member(m) - hosts][member(m + to) - hosts].delay_us = delay_us;
}

/* The merge's request for ages, or the reply, takes longer than the time between two writes. */
static void slow_ages(void)
{
    synchronize_clocks();
    isolate(2);
    pass(4 * SECOND);
    enter(0, 1, 1, NO_CHECK), enter(2, 1, 11, NO_CHECK);
    enter(2, 2, 2, NO_CHECK), enter(0, 2, 12, NO_CHECK);
    EXPECT(pending_at(2) == 2);
    (world_chance(50) ? delay_to : delay_from)(2, 600 * MS);
    heal();
    pass(20 * SECOND);
    delay_to(2, 200), delay_from(2, 200);
    settle();
    EXPECT(port_at(0, 1) == 11 && port_at(0, 2) == 12);
}

/* A follower receives everything late, but has a quorum. The delay ends during any merge. */
static void slow_follower(void)
{
    synchronize_clocks();
    enter(0, 1, 1, NO_CHECK);
    settle();
    int64_t delay_us = world_chance(50) ? 1300 * MS : world_between(1300 * MS, 4 * SECOND);
    for (int64_t us = 0; us < delay_us; us += 100 * MS) { /* gradually, to keep the leader */
        delay_to(2, us);
        pass(200 * MS);
    }
    enter(0, 1, 2, NO_CHECK), enter(2, 1, 3, NO_CHECK);
    EXPECT(!was_provisional() || delay_us > 1300 * MS);
    pass(world_between(0, 2 * delay_us));
    delay_to(2, 200);
    settle();
    EXPECT(port_at(0, 1) == 3);
}

static void lone_survivor(void)
{
    int m = (int)world_below(MEMBERS);
    enter(0, 1, 1, NO_CHECK), enter(0, 2, 2, NO_CHECK);
    settle();
    for (int k = 0; k < MEMBERS; k++)
        host_kill(member(k), true);
    restart(m);
    EXPECT(port_at(m, 1) == 1);
    enter(m, 3, 3, NO_CHECK);
    restart(m);
    leave(m, 2);
    restart(m);
    EXPECT(port_at(m, 1) == 1 && port_at(m, 2) == ABSENT && port_at(m, 3) == 3);
    restart(m + 1), restart(m + 2);
    settle();
    EXPECT(port_at(0, 1) == 1 && port_at(0, 2) == ABSENT && port_at(0, 3) == 3);
    isolate(m);
    restart(m);
    EXPECT(pending_at(m) == 0);
}

/* Two members without a leader exchange their entries. */
static void copied_before_disk_is_lost(void)
{
    all_apart();
    pass(4 * SECOND);
    enter(2, 1, 1, NO_CHECK);
    member(1)->disk_slow_us = 20 * SECOND; /* no vote gets to its disk, so nobody is elected */
    link_members(1, 2, true);
    for (int step = 0; step < 2000 && port_at(1, 1) != 1; step++)
        pass(10 * MS);
    EXPECT(pending_at(1) == 1);
    host_kill(member(2), true);
    member(1)->disk_slow_us = 0;
    settle();
    EXPECT(port_at(0, 1) == 1);
}

static void hear_all(int seconds)
{
    for (int second = 0; second < seconds; second++) {
        for (int i = 1; i <= 5; i++)
            EXPECT(beat(0, i));
        pass(SECOND);
    }
}

/* All talk to the majority, so the cut-off member has only its probes. */
static void own_probes(void)
{
    for (int i = 1; i <= 5; i++) {
        program(i, true);
        enter(0, i, i, TTL);
    }
    hear_all(1);
    isolate(2);
    reach_programs(2, false);
    hear_all(15);
    for (int i = 1; i <= 5; i++)
        EXPECT(port_at(2, i) == i);
    reach_programs(2, true);
    program(1, false);
    hear_all(25);
    EXPECT(port_at(2, 1) == OUT && port_at(2, 2) == 2 && port_at(0, 1) == 1);
    for (int m = 0; m < MEMBERS; m++)
        link_members(m, m + 1, true);
    hear_all(12);
    EXPECT(port_at(2, 1) == 1 && index_at(2) == index_at(0));
    enter(0, 6, 6, NO_CHECK);
    pass(SECOND);
    EXPECT(index_at(2) == index_at(0));
}

/* The last update of a TTL check wins, also if it repeats the status that its member has. */
static void repeated_status(void)
{
    for (int i = 1; i <= 4; i++) {
        enter(0, i, i, 3600);
        report_status(0, i, i == 2);
    }
    settle();
    isolate(2);
    pass(5 * SECOND);
    report_status(0, 4, false);
    pass(SECOND);
    for (int i = 1; i <= 4; i++)
        report_status(2, i, i != 2);
    pass(SECOND);
    for (int i = 1; i <= 3; i++)
        report_status(i % 2, i, i == 2);
    pass(SECOND);
    report_status(2, 3, true);
    settle();
    EXPECT(port_at(0, 1) == OUT && port_at(0, 2) == 2);
    EXPECT(port_at(0, 3) == 3 && port_at(0, 4) == 4);
}

static void count_tombstone(void *count, const struct catalog_key_parts *at,
                            const struct kv_version *tombstone)
{
    (void)at;
    (void)tombstone;
    ++*(int *)count;
}

static void deregistered_an_hour_ago(void)
{
    int tombstones = 0;
    member(1)->wall_us = member(2)->wall_us = member(0)->wall_us; /* Purging needs that. */
    isolate(2);
    pass(5 * SECOND);
    enter(2, 1, 1, NO_CHECK);
    pass(SECOND);
    for (int i = 1; i <= 2; i++) { /* The newest tombstone is never purged. */
        enter(0, i, i, NO_CHECK);
        leave(0, i);
    }
    pass(3700 * SECOND);
    settle();
    EXPECT(port_at(0, 1) == ABSENT);
    pass(700 * SECOND);
    catalog_visit_deregistered_since(registry_get_catalog_if_ready(member(0)->node),
                                     SPAN("default"), 0, count_tombstone, &tombstones);
    EXPECT(tombstones == 1);
}

/* Whatever is cut when, the last acknowledged write of each instance holds. A restart forgets ages:
 * after one, that is promised only for instances with a single write. */
static void at_random(void)
{
    int last[INSTANCES] = { 0 }, port = 100;
    for (int round = 0; round < 4; round++) {
        int writes[INSTANCES] = { 0 };
        bool restarts = round % 2;
        for (int step = 0; step < (restarts ? 14 : 40); step++) {
            int m = (int)world_below(MEMBERS), i = (int)world_below(INSTANCES);
            if (world_chance(40))
                link_members(m, m + 1, world_chance(35));
            if (restarts && world_chance(20))
                restart((int)world_below(MEMBERS));
            if (!world_chance(35))
                enter(m, i, last[i] = last[i] && world_chance(30) ? last[i] : port++, NO_CHECK);
            else if (try_leave(m, i))
                last[i] = ABSENT;
            writes[i]++;
            pass(world_between(600 * MS, 2 * SECOND));
        }
        settle();
        for (int i = 0; i < INSTANCES; i++) {
            if (port_at(0, i) != last[i] && (!restarts || writes[i] < 2))
                violated("instance %d has port %d, not %d", i, port_at(0, i), last[i]);
            last[i] = port_at(0, i);
        }
    }
}

/* clang-format off */
#define STORY(name) { #name, name }
const struct story stories[] = {
    STORY(moves_twice),
    STORY(late_write_is_old),
    STORY(answer_lost),
    STORY(younger_wins),
    STORY(back_after_days),
    STORY(long_ttl),
    STORY(removal_is_postponed),
    STORY(all_restart),
    STORY(maintenance_and_registration),
    STORY(replacement_and_maintenance),
    STORY(rename_and_deregistration),
    STORY(id_of_another_service),
    STORY(last_instance_renamed),
    STORY(short_partitions),
    STORY(slow_ages),
    STORY(slow_follower),
    STORY(lone_survivor),
    STORY(copied_before_disk_is_lost),
    STORY(own_probes),
    STORY(repeated_status),
    STORY(deregistered_an_hour_ago),
    STORY(at_random),
    STORY(heard_by_minority),
    { NULL, NULL }
};
