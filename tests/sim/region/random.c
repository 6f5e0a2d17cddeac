/* Random runs. Every seed has cuts, slow streams, skewed clocks, emptied outboxes, new leaders,
 * checkpoints, moving homes and joining regions; most have one disaster besides, and clients
 * with GLOBAL_QUORUM. Every fifth has seven or eight regions with two hubs. */
#include "sim.h"

enum { TICKS = 150 };
enum disaster {
    NONE,
    NONE_WITH_REPAIRS,
    SET_BACK,
    RESTORE,
    EXPEL,
    KILL,
    RESTAMP,
    LEAVE,
    DISASTERS
};

enum clocks { ALL_JUMP, ONE_JUMPS, ALL_ARE_OFF, CLOCK_KINDS };
static unsigned jumping; /* the sites whose clocks jump, as bits */

static void set_clocks(enum clocks clocks, int n)
{
    jumping = clocks == ALL_JUMP ? ~0U : clocks == ONE_JUMPS ? 1U << pick(n) : 0;
    for (int i = 0; clocks == ALL_ARE_OFF && i < world.n_sites; i++)
        world.sites[i].skew_ms = pick(2) ? pick(30) : pick(1800) - 900;
    run(1000);
}

static void write_something(int i)
{
    static const char *const keys[][OPS_MAX] = {
        { "-r/1", "-r/2", "-r/3" },
        { "-r/1", "-r/2", "-r/3" },
        { "-r/4", "-r/5", "-l/1" },
        { "-h/1", "-h/2", "-h/3" },
        { "-p/1", "-p/2", "-p/3" },
        { "-confman/config/e/1", "-confman/config/e/2", "-confman/config/e/3" },
    };
    const char *chosen[OPS_MAX];
    int row = pick(6), first = pick(OPS_MAX), n = pick(2) ? 1 : 1 + pick(OPS_MAX);
    for (int j = 0; j < n; j++)
        chosen[j] = keys[row][(first + j) % OPS_MAX] + (pick(3) > 0);
    transact(i, chosen, n);
}

static void change_auth(int i)
{
    struct request r = { .type = (enum request_type)(REQUEST_USER_ADD + pick(9)) };
    r.auth =
        (struct auth_request){ .user = SPAN("u"),
                               .role = SPAN("r"),
                               .hash = site_name(pick(world.n_sites)),
                               .has_permission = true,
                               .permission = { pick(AUTH_RIGHTS), site_name(pick(2)), SPAN_NONE } };
    site_request(i, r);
}

static void network_fault(int i, int j)
{
    int dice = pick(10);
    if (dice < 2)
        cut(i, j);
    else if (dice == 2)
        cut_one_way(i, j);
    else if (dice == 3)
        isolate(i);
    else if (dice == 4)
        world.links[i][j].delay_ms = pick(400);
    else if (dice == 5)
        heal();
    else if (dice == 6)
        mend(i, j);
    for (int from = 0; dice > 6 && from < world.n_sites; from++)
        world.links[from][i].slow = pick(3) > 0;
}

static void site_fault(int i, int j)
{
    int dice = pick(12);
    if (dice < 3)
        site_empty_outbox(i);
    else if (dice == 3)
        site_elect(i);
    else if (dice == 4)
        site_checkpoint(i);
    else if (dice == 5)
        site_compact_when_full(i, pick(4));
    else if (dice < 8 && jumping >> i & 1)
        world.sites[i].skew_ms = pick(2) ? 0 : pick(3000) - 2000;
    else if (dice < 8)
        heal();
    else if (dice < 10)
        move_home(i, pick(2) ? "h/" : "confman/", pick(3) ? j : i);
    else if (dice == 10)
        put(i, "l/2");
    else if (!regions_current_table(site_table(j)) && !pick(2))
        add_region(i, j);
}

static void strike(enum disaster disaster, int victim)
{
    if (disaster == SET_BACK || disaster == RESTORE)
        site_set_back(victim, disaster == RESTORE);
    if (disaster == KILL)
        site_kill(victim);
    if (disaster == LEAVE)
        site_command(victim, (struct region_command){ .kind = REGION_DO_DRAIN, .flag = true });
    if (disaster != RESTAMP)
        return;
    world.branched = world.restamped = true;
    world.sites[victim].skew_ms = 3600000;
    for (int i = 0; i < 5; i++)
        write_something(victim);
    world.sites[victim].skew_ms = 0;
    site_command(victim, (struct region_command){ .kind = REGION_DO_RESTAMP });
}

static bool names(const struct region_table *t, int i)
{
    return t && region_find_index_by_name(t, site_name(i)) >= 0;
}

/* What an operator does about it, at region i. */
static void respond(enum disaster disaster, int victim, int i)
{
    const struct region_table *t = regions_current_table(site_table(i)),
                              *next = regions_proposed_table(site_table(i));
    if (!site_in(i, 1) || !names(t, victim) || (next && !names(next, victim)) || t->n_ended)
        return;
    world.branched = world.branched || disaster == EXPEL;
    if (disaster == EXPEL && i != victim)
        change(i, (struct region_change){ .kind = REGION_CHANGE_EXPEL, .name = site_name(victim) });
    if (disaster == KILL)
        remove_region(i, victim, true);
    if (disaster == LEAVE && i == victim)
        remove_region(i, i, true);
}

static void one_tick(void)
{
    int i = pick(world.n_sites), j = pick(world.n_sites), writer = pick(world.n_sites);
    int requester = pick(world.n_sites);
    if (site_in(writer, 1))
        (pick(6) ? write_something : change_auth)(writer);
    if (world.typed && site_in(j, 1))
        typed_random(j);
    if (site_in(requester, 1))
        quorum_random(requester);
    if (!pick(5))
        network_fault(i, j);
    if (!pick(3) && site_in(i, 1))
        site_fault(i, j);
    run(TICK_MS);
}

static bool stamps_are_ahead(int i)
{
    const struct region_state *s = site_state(i);
    return region_ms_to_wait_for_future_timestamp(s, region_last_hlc(s), site_wall_ms(i)) > 0;
}

static void recover(enum disaster disaster, int victim)
{
    heal();
    run(2000);
    for (int i = 0; i < world.n_sites; i++)
        quorum_abort(i);
    for (int round = 0; round < 100 && (!round || !at_rest()); round++) {
        for (int i = 0; i < world.n_sites; i++) {
            world.sites[i].skew_ms = 0;
            respond(disaster, victim, i);
        }
        /* A restamp is cancelled if the region could not catch up. Repeat it when it has. */
        if (disaster == RESTAMP && round >= 50 && stamps_are_ahead(victim) &&
            !region_is_catching_up(site_state(victim), 1) &&
            !regions_get_reason_for_new_writer_id(site_table(victim)))
            site_command(victim, (struct region_command){ .kind = REGION_DO_RESTAMP });
        run(1000);
    }
    settle();
}

bool random_run(uint64_t seed)
{
    enum disaster disaster = seed % DISASTERS;
    world_open(seed,
               (struct region_settings){ .answer_bytes = seed % 3 ? 0 : 100,
                                         .repair_ms = disaster == NONE_WITH_REPAIRS ? 3000 : 0 });
    if (seed % 5 == 0)
        world_grow("a,b");
    int n = (world.hubs ? 7 : 3) + pick(2), victim = pick(n), backup = pick(TICKS / 2),
        at = backup + pick(TICKS / 2);
    world.typed = seed / DISASTERS % 2;
    federate(n);
    set_clocks(seed / DISASTERS / 2 % CLOCK_KINDS, n);
    world.jitter = true;
    for (int tick = 0; tick < TICKS; tick++) {
        if (tick == backup)
            site_backup(victim);
        if (tick == at)
            strike(disaster, victim);
        if (tick >= at && !pick(5))
            respond(disaster, victim, pick(world.n_sites));
        one_tick();
    }
    recover(disaster, victim);
    /* A lost disk can break a promise that tombstones were dropped on, and an expulsion can leave
     * every region with void entries. The next periodic repair mends that. */
    bool repairs = disaster >= SET_BACK && disaster <= KILL && !data_equal();
    for (int i = 0; repairs && i < world.n_sites; i++)
        region_sync_schedule_repair(world.sites[i].sync, SPAN_NONE);
    if (repairs)
        settle();
    check_end();
    world_close();
    return repairs;
}
