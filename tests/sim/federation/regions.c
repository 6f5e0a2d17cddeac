/* The hosts of the three regions, their parameters, and the links between them. */
#include "federation.h"
#include "io/cipher/cipher.h"
#include "node/params/param.h"
#include <stdio.h>

const char *const region_names[REGIONS] = { "eu", "us", "ap" };
int members;
struct world_setup setup;

static int64_t wan_delay_us, true_wall_us;
static int64_t failover_seconds, repair_seconds, outbox_bytes;

/* ---- the linker replaces these two, so that keys and nonces depend on the seed alone ---- */

int __wrap_RAND_bytes(unsigned char *out, int len);
int __wrap_RAND_bytes(unsigned char *out, int len)
{
    for (int i = 0; i < len; i++)
        out[i] = (unsigned char)world_random();
    return 1;
}

enum err __wrap_cipher_key_file(const char *path, uint8_t key[CIPHER_KEY], char *why);
enum err __wrap_cipher_key_file(const char *path, uint8_t key[CIPHER_KEY], char *why)
{
    CHECK(path[0] && why);
    memset(key, path[0], CIPHER_KEY);
    return ERR_OK;
}

/* ---- hosts ---- */

static void adjust_params(const struct host *h, struct params *p)
{
    snprintf(p->initial_cluster_token, sizeof(p->initial_cluster_token), "%s",
             region_names[h->cluster]);
    snprintf(p->vault_listen, sizeof(p->vault_listen), "%s:%d", h->address, VAULT_PORT);
    snprintf(p->seal_key_file, sizeof(p->seal_key_file), "seal.key");
    p->region_failover_seconds = failover_seconds;
    p->region_repair_seconds = repair_seconds;
    p->region_log_bytes = outbox_bytes;
}

struct host *member_of(int region, int index)
{
    return &hosts[region * members + index];
}

void start_members(int region)
{
    for (int i = 0; i < members; i++) {
        struct host *h = member_of(region, i);
        if (!h->up && !host_start(h))
            violated("%s does not start: %s", h->name, h->why);
    }
}

void set_clock_error(struct host *h, int64_t error_us)
{
    h->wall_us = true_wall_us + error_us;
}

void run_for(int64_t min_us, int64_t max_us)
{
    world_run(world_us + world_between(min_us, max_us));
}

void regions_create(int members_each)
{
    setup = (struct world_setup){ .checkpoint_bytes = world_chance(50) ? 128 << 10 : 8 << 20,
                                  .keep_bytes = world_chance(50) ? 16 << 10 : 64 << 20,
                                  .watch_queue_bytes = 1 << 20,
                                  .segment_bytes = 1 << 20,
                                  .long_keys = 5000,
                                  .long_step = 500,
                                  .adjust = adjust_params };
    members = members_each;
    wan_delay_us = world_between(2 * MS, 60 * MS);
    failover_seconds = world_chance(30) ? 4 : 0;
    repair_seconds = world_chance(30) ? 10 : 0;
    outbox_bytes = world_chance(25) ? 4096 : 1 << 30;
    trace("%d members a region, %lld ms apart; failover %lld s, repair %lld s, outbox %lld bytes",
          members, (long long)(wan_delay_us / MS), (long long)failover_seconds,
          (long long)repair_seconds, (long long)outbox_bytes);
    for (int i = 0; i < REGIONS * members; i++)
        host_add(true, FORMAT("%s%d", region_names[i / members], i % members + 1))->cluster =
            i / members;
    client_host = host_add(false, "clients");
    true_wall_us = client_host->wall_us;
    heal_links();
    for (int r = 0; r < REGIONS; r++)
        start_members(r);
}

/* ---- links ---- */

void block_link(int from, int to, bool blocked)
{
    for (int i = 0; i < members * members; i++)
        net_block(member_of(from, i / members), member_of(to, i % members), blocked);
}

void reset_link(int a, int b)
{
    for (int i = 0; i < members * members; i++)
        net_break_between(member_of(a, i / members), member_of(b, i % members));
}

void delay_link(int from, int to, int64_t delay_us)
{
    for (int i = 0; i < members * members; i++)
        net_links[from * members + i / members][to * members + i % members].delay_us = delay_us;
}

void heal_links(void)
{
    trace("all links are healed");
    for (int i = 0; i < n_hosts; i++)
        for (int k = 0; k < n_hosts; k++) {
            bool wan = i < n_nodes && k < n_nodes && hosts[i].cluster != hosts[k].cluster;
            net_links[i][k] = (struct net_link){ .delay_us = wan ? wan_delay_us : 200,
                                                 .jitter_us = wan ? 3 * MS : 300,
                                                 .bytes_per_second = 100 << 20 };
        }
}
