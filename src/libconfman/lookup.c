/* Resolves host names without blocking the client. Each lookup runs on a thread of its own, because
 * the system's resolver can be neither polled nor cancelled. */
#include <stdio.h>
#include <stdlib.h>
#include "libconfman/confman_int.h"

/* Shared by the client and the lookup's thread. The last of them to finish frees it. */
struct lookup {
    struct monitor *monitor;
    struct tcp_address name;
    struct lookup_result result; /* belongs to the thread until `done` is set */
    /* The following fields are protected by the monitor's mutex. */
    struct loop *loop; /* the loop to wake; NULL once the client has closed the lookup */
    bool done;
};

static void free_lookup(struct lookup *l)
{
    monitor_close(l->monitor);
    free(l);
}

static void run_lookup(void *context)
{
    struct lookup *l = context;
    struct lookup_result *r = &l->result;
    struct tcp_address found[HOST_ADDRESSES_MAX];
    size_t n = tcp_resolve(&l->name, found, HOST_ADDRESSES_MAX, r->why);
    for (size_t i = 0; i < n; i++)
        snprintf(r->addresses[i], sizeof(r->addresses[i]), "%.*s", TCP_PEER_MAX - 1, found[i].host);
    r->n = n;
    monitor_enter(l->monitor);
    bool wanted = l->loop != NULL;
    l->done = true;
    if (wanted)
        loop_wake(l->loop);
    monitor_leave(l->monitor);
    if (!wanted)
        free_lookup(l);
}

struct lookup *dns_lookup_start(struct confman *c, const char *host)
{
    struct lookup *l = calloc(1, sizeof(*l));
    CHECK(l != NULL);
    l->monitor = monitor_open();
    CHECK(l->monitor != NULL);
    l->loop = c->loop;
    snprintf(l->name.host, sizeof(l->name.host), "%s", host);
    snprintf(l->name.port, sizeof(l->name.port), "0");
    if (!monitor_start_detached(run_lookup, l)) {
        snprintf(l->result.why, sizeof(l->result.why), "no thread can be started to resolve it");
        l->done = true;
        loop_wake(c->loop);
    }
    return l;
}

const struct lookup_result *dns_lookup_get_result(struct lookup *l)
{
    monitor_enter(l->monitor);
    bool done = l->done;
    monitor_leave(l->monitor);
    return done ? &l->result : NULL;
}

const char *dns_lookup_get_host(const struct lookup *l)
{
    return l->name.host;
}

void dns_lookup_close(struct lookup *l)
{
    if (!l)
        return;
    monitor_enter(l->monitor);
    bool done = l->done;
    l->loop = NULL;
    monitor_leave(l->monitor);
    if (done)
        free_lookup(l);
}
