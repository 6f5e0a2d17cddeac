/* Runs the clients of all workloads. Each client has one operation at a time. */
#include <stdio.h>
#include "federation.h"

/* The check of secrets comes last, because it restores conflicts. */
static const struct workload *const workloads[] = { &key_workload,     &config_workload,
                                                    &session_workload, &quorum_workload,
                                                    &access_workload,  &transit_workload,
                                                    &change_workload,  &secret_workload };
enum { WORKLOADS = sizeof(workloads) / sizeof(*workloads), CLIENTS = WORKLOADS * REGIONS };

static struct client clients[CLIENTS];
static int64_t think_us[WORKLOADS];
static bool running;
static size_t verified[WORKLOADS]; /* in all runs */

static void begin_operation(void *context, uint64_t unused);

static void schedule_next(struct client *c)
{
    int64_t pause_us = world_between(0, think_us[(c - clients) / REGIONS]);
    world_call(world_us + pause_us, begin_operation, c, 0);
}

static void begin_operation(void *context, uint64_t unused)
{
    struct client *c = context;
    CHECK(!unused);
    c->parked = !running;
    if (c->parked)
        return;
    if (c->workload->roams)
        c->region = (int)world_below(REGIONS);
    c->workload->step(c);
    if (!c->exchange.open)
        schedule_next(c);
}

static void on_response(struct exchange *x)
{
    struct client *c = (struct client *)x;
    struct response r = x->response;
    c->then(c, &r);
    if (!x->open)
        schedule_next(c);
}

void client_send(struct client *c, struct query q,
                 void (*then)(struct client *, const struct response *))
{
    q.region = c->region;
    /* Patient clients would sit out most faults in one request. */
    if (world_chance(70))
        q.timeout_us = world_between(SECOND, 3 * SECOND);
    c->then = then;
    c->sent_us = world_us;
    exchange_start(&c->exchange, q, on_response);
}

void workloads_start(void)
{
    for (size_t w = 0; w < WORKLOADS; w++) {
        workloads[w]->open();
        think_us[w] = world_between(300 * MS, 1500 * MS);
    }
    running = true;
    for (int i = 0; i < CLIENTS; i++) {
        clients[i] = (struct client){ .workload = workloads[i / REGIONS], .region = i % REGIONS };
        schedule_next(&clients[i]);
    }
}

void workloads_stop(void)
{
    running = false;
    for (size_t i = 0; i < CLIENTS; i++)
        while (clients[i].exchange.open)
            run_for(10 * MS, 10 * MS);
}

void workloads_resume(void)
{
    running = true;
    for (struct client *c = clients; c < clients + CLIENTS; c++)
        if (c->parked)
            begin_operation(c, 0);
}

void workloads_on_conflict(const struct jdoc *conflict)
{
    for (size_t w = 0; w < WORKLOADS; w++)
        if (workloads[w]->on_conflict)
            workloads[w]->on_conflict(conflict);
}

void workloads_on_restore(const struct jdoc *conflict)
{
    for (size_t w = 0; w < WORKLOADS; w++)
        if (workloads[w]->on_restore)
            workloads[w]->on_restore(conflict);
}

void workloads_check(void)
{
    for (int r = 0; r < REGIONS; r++)
        (void)read_conflicts(r);
    for (size_t w = 0; w < WORKLOADS; w++)
        verified[w] += workloads[w]->check();
}

bool workloads_print(void)
{
    bool all = true;
    for (size_t w = 0; w < WORKLOADS; w++) {
        printf("%s%zu %s", w ? ", " : "operations verified: ", verified[w], workloads[w]->name);
        all = all && verified[w];
    }
    putchar('\n');
    return all;
}
