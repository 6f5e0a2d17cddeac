/* `sim_service`: checks of services over many leaders, with whole nodes in a false world.
 *
 *     sim_service [--first N] [--seeds COUNT] [--trace]
 *
 * Three members, and a leader that is killed every 20 seconds, while instances with a TTL of 30 say
 * to some member, every 10 seconds, that they live. Others are asked by the members: programs.c.
 * Those that live pass all the time, at every member; those that stop are critical soon after,
 * however often the leader changes. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "service.h"
#include "base/check.h"
#include "core/txn/txn.h"
#include "node/registry/registry_int.h"
#include "node/replica/replica.h"

enum { MEMBERS = 3, LIVING = 12, DYING = 12, INSTANCES = LIVING + DYING, TTL_S = 30, BEAT_S = 10 };

struct instance {
    int number;
    int64_t silent_us; /* since then; 0: it lives */
};

struct world_setup setup = { .checkpoint_bytes = 64 << 10,
                             .keep_bytes = 1 << 20,
                             .watch_queue_bytes = 1 << 20,
                             .segment_bytes = 1 << 20,
                             .long_keys = 5000,
                             .long_step = 500 };
static struct instance instances[INSTANCES];
static int leaders, expired;
static bool over;

struct host *leader(void)
{
    for (int i = 0; i < n_nodes; i++)
        if (hosts[i].up && replica_is_leader(hosts[i].node) &&
            replica_is_caught_up_leader(hosts[i].node))
            return &hosts[i];
    return NULL;
}

/* ---- instances ---- */

static struct span place_of(const struct instance *i, struct arena *arena)
{
    char key[100];
    snprintf(key, sizeof(key), "confman/service/default/web/10.0.0.%d/web", i->number + 1);
    return arena_copy(arena, span_text(key));
}

static void write_all(struct host *h, void *context)
{
    CHECK(!context);
    struct node *n = h->node;
    struct txn t = { .arena = &n->turn };
    for (int i = 0; i < INSTANCES; i++) {
        struct buf value;
        buf_open(&value, &n->alloc);
        buf_format(&value,
                   "{\"name\":\"web\",\"checks\":[{\"id\":\"service:web\",\"type\":\"ttl\","
                   "\"ttl_ms\":%d,\"initial\":\"passing\"}]}",
                   TTL_S * 1000);
        txn_put(&t, place_of(&instances[i], &n->turn), &value);
    }
    enum err e = replica_propose_txn(n, &t);
    if (e != ERR_OK)
        violated("instances are not registered: %s", err_text(e));
}

static const struct catalog_instance *look(struct host *h, const struct instance *i)
{
    const struct catalog *c = h->up ? registry_get_catalog_if_ready(h->node) : NULL;
    struct catalog_key_parts place;
    if (!c || !catalog_parse_key(place_of(i, &h->node->turn), CATALOG_SERVICES, &place))
        return NULL;
    return catalog_find_instance_by_key(c, &place);
}

static void say(struct host *h, void *context)
{
    const struct catalog_instance *i = look(h, context);
    if (i)
        registry_record_client_heartbeat(h->node, i, 0);
}

/* To a member that takes it; a client tries until one does. */
static void beat(void *context, uint64_t what)
{
    struct instance *i = context;
    struct host *h = &hosts[world_below(MEMBERS)];
    CHECK(what == 0);
    if (over || i->silent_us)
        return;
    bool taken = h->up && replica_leader_id(h->node) && look(h, i);
    if (taken) {
        host_inside(h, say, i);
        host_kick(h, world_us);
    }
    world_call(world_us + (taken ? BEAT_S * SECOND : 200 * MS), beat, i, 0);
}

/* ---- what must hold ---- */

static void look_at_all(void)
{
    for (int k = 0; k < MEMBERS; k++)
        for (int i = 0; i < INSTANCES; i++) {
            const struct catalog_instance *found = look(&hosts[k], &instances[i]);
            if (found && !instances[i].silent_us &&
                catalog_instance_status(found) != CATALOG_PASSING)
                violated("instance %d lives, and is %s at %s", i,
                         catalog_status_text(catalog_instance_status(found)), hosts[k].name);
        }
}

/* Three TTLs: one more for who was last heard by a member that is gone, and one when a fifth of
 * them fell silent within a minute; and elections. */
static void look_at_dead(void)
{
    const struct host *h = leader();
    for (int i = 0; h && i < INSTANCES; i++) {
        const struct instance *dead = &instances[i];
        const struct catalog_instance *found = look(&hosts[h->number], dead);
        if (!dead->silent_us || !found || catalog_instance_status(found) == CATALOG_CRITICAL)
            continue;
        if (world_us - dead->silent_us > (3 * TTL_S + 15) * SECOND)
            violated("instance %d has been silent for %lld s, and passes", i,
                     (long long)((world_us - dead->silent_us) / SECOND));
    }
}

/* ---- leaders come and go ---- */

static void come_back(void *context, uint64_t what)
{
    struct host *h = context;
    CHECK(what == 0);
    if (!host_start(h))
        violated("%s does not start: %s", h->name, h->why);
}

static void kill_leader(void *context, uint64_t what)
{
    struct host *h = leader();
    CHECK(!context && what == 0);
    if (over)
        return;
    if (h) {
        trace("%s, the leader, is killed", h->name);
        leaders++;
        host_kill(h, false);
        world_call(world_us + world_between(100 * MS, 5 * SECOND), come_back, h, 0);
    }
    world_call(world_us + 20 * SECOND, kill_leader, NULL, 0);
}

/* ---- a run ---- */

static void wait_for_leader(void)
{
    for (int i = 0; i < 100 && !leader(); i++)
        world_run(world_us + 200 * MS);
    if (!leader())
        violated("nobody leads");
}

static void begin(void)
{
    static const struct net_link good = { .delay_us = 200,
                                          .jitter_us = 200,
                                          .bytes_per_second = 100 << 20 };
    for (int i = 0; i < MEMBERS; i++) {
        char name[16];
        snprintf(name, sizeof(name), "n%d", i + 1);
        host_add(true, name);
    }
    programs_open();
    for (int i = 0; i < n_hosts; i++)
        for (int k = 0; k < n_hosts; k++)
            net_links[i][k] = good;
    for (int i = 0; i < MEMBERS; i++)
        come_back(&hosts[i], 0);
    wait_for_leader();
    for (int i = 0; i < INSTANCES; i++)
        instances[i] = (struct instance){ .number = i };
    struct host *h = leader();
    host_inside(h, write_all, NULL);
    host_kick(h, world_us);
    programs_begin();
    world_run(world_us + SECOND);
    for (int i = 0; i < INSTANCES; i++) {
        if (!look(h, &instances[i]))
            violated("instance %d is not registered", i);
        world_call(world_us + world_between(0, BEAT_S * SECOND), beat, &instances[i], 0);
    }
    world_call(world_us + 10 * SECOND, kill_leader, NULL, 0);
}

static void run(uint64_t seed, bool traces)
{
    over = false;
    world_open(seed, traces);
    check_open();
    begin();
    for (int step = 0; step < 5 * 240; step++) {
        int dying = LIVING + step / 50;
        if (step % 50 == 25 && dying < INSTANCES) /* one every 10 s */
            instances[dying].silent_us = world_us;
        world_run(world_us + 200 * MS);
        look_at_all();
        look_at_dead();
        programs_look(step);
    }
    over = true;
    struct host *gone = &hosts[world_below(MEMBERS)];
    host_kill(gone, false);
    programs_check_takeover();
    come_back(gone, 0);
    programs_end();
    world_run(world_us + 10 * SECOND);
    for (int i = LIVING; i < INSTANCES; i++)
        expired += instances[i].silent_us != 0;
    for (int i = 0; i < MEMBERS; i++)
        host_stop(&hosts[i]);
    world_run(world_us + 30 * SECOND);
    check_close();
    world_close();
}

int main(int argc, char **argv)
{
    uint64_t first = 1, seeds = 5;
    bool traces = false;
    for (int i = 1; i < argc; i++) {
        if (strcmp(argv[i], "--trace") == 0)
            traces = true;
        else if (strcmp(argv[i], "--first") == 0 && i + 1 < argc)
            first = strtoull(argv[++i], NULL, 10);
        else if (strcmp(argv[i], "--seeds") == 0 && i + 1 < argc)
            seeds = strtoull(argv[++i], NULL, 10);
        else
            return 2;
    }
    for (uint64_t i = 0; i < seeds; i++)
        run(first + i, traces);
    printf("%12d leaders killed\n%12d instances fell silent\n", leaders, expired);
    programs_print();
    printf("%llu passed, 0 failed\n", (unsigned long long)seeds);
    return 0;
}
