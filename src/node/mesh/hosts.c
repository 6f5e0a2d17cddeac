/* Looks up the host names of instances for xDS, which carries only IP addresses. A thread asks for
 * one name at a time, and again for as long as a client uses its service. */
#include <stdio.h>
#include "base/hash.h"
#include "io/tcp/tcp.h"
#include "node/mesh/mesh_int.h"

enum {
    HOSTS_MAX = 16384,
    FOUND_MAX = 16,
    PENDING_MS = 2000, /* that a new client waits for a name's first answer */
    FOUND_MS = 30000,  /* until the next lookup */
    FAILED_MS = 5000,
    CENSUS_MS = 60000, /* then names that nobody has asked for are dropped */
};

struct mesh_host {
    struct catalog_address address; /* the last one found; CATALOG_HOST_NAME: none */
    int64_t due_ms, pending_ms;     /* pending_ms 0: its first answer is no longer awaited */
    bool used, warned;
    char name[];
};

struct mesh_hosts {
    struct job job;
    struct node *node;
    struct worker *worker;
    struct mesh_host *asked; /* NULL: the thread is idle */
    struct tcp_address question, found[FOUND_MAX];
    size_t n_found;
    char why[TCP_WHY_MAX];
    struct map by_name;
    VEC(struct mesh_host *) all;
    int64_t census_ms;
};

static void run(struct job *job)
{
    struct mesh_hosts *h = (struct mesh_hosts *)job;
    h->n_found = tcp_resolve(&h->question, h->found, FOUND_MAX, h->why);
}

/* New names are due at 0, so they come first. */
static void ask_next(struct mesh_hosts *h)
{
    int64_t first_ms = loop_now_ms(h->node->loop) + 1;
    if (h->asked)
        return;
    for (size_t i = 0; i < h->all.n; i++)
        if (h->all.items[i]->due_ms < first_ms) {
            h->asked = h->all.items[i];
            first_ms = h->asked->due_ms;
        }
    if (!h->asked)
        return;
    snprintf(h->question.host, sizeof(h->question.host), "%s", h->asked->name);
    thread_submit(h->worker, &h->job);
}

/* The lowest, IPv4 before IPv6: all members agree, in whatever order DNS answers. */
static struct catalog_address best_found(const struct mesh_hosts *h)
{
    struct catalog_address best = { .host = CATALOG_HOST_NAME };
    for (size_t i = 0; i < h->n_found; i++) {
        struct catalog_address a = { 0 };
        if (catalog_address_read(span_text(h->found[i].host), &a) &&
            (best.host == CATALOG_HOST_NAME || a.host < best.host ||
             (a.host == best.host && memcmp(a.bytes, best.bytes, sizeof(a.bytes)) < 0)))
            best = a;
    }
    return best;
}

static void done(struct job *job)
{
    struct mesh_hosts *h = (struct mesh_hosts *)job;
    struct mesh_host *host = h->asked;
    struct catalog_address best = best_found(h);
    bool found = best.host != CATALOG_HOST_NAME;
    if (host->pending_ms || (found && memcmp(&best, &host->address, sizeof(best)) != 0)) {
        xds_touch_hosts(h->node->state.mesh->xds);
        mesh_push_soon(h->node);
    }
    if (found)
        host->address = best;
    else if (!host->warned)
        slog(SLOG_WARN, "xDS: cannot look up the host name of an instance", "host=%s error=%s",
             slog_quote(host->name), slog_quote(h->why));
    host->warned = !found;
    host->pending_ms = 0;
    host->due_ms = loop_now_ms(h->node->loop) + (found ? FOUND_MS : FAILED_MS);
    h->asked = NULL;
    ask_next(h);
}

static struct mesh_hosts *hosts_of(struct node *n)
{
    struct mesh_hosts *h = n->state.mesh->hosts;
    if (h)
        return h;
    h = n->state.mesh->hosts = mem_alloc(&n->alloc, sizeof(*h));
    *h = (struct mesh_hosts){ .job = { .run = run, .done = done },
                              .node = n,
                              .question.port = "1",
                              .census_ms = loop_now_ms(n->loop) + CENSUS_MS };
    h->worker = thread_open(&n->alloc, n->loop, "confman-hosts", THREAD_NORMAL);
    map_open(&h->by_name, &n->alloc);
    return h;
}

enum xds_host mesh_resolve(void *node, struct span name, struct catalog_address *out)
{
    struct node *n = node;
    struct mesh_hosts *h = hosts_of(n);
    struct mesh_host *host = map_get(&h->by_name, hash_bytes(name, 0));
    if (!host && h->all.n < HOSTS_MAX && name.len < sizeof(h->question.host) &&
        !memchr(name.data, 0, name.len)) {
        host = mem_zero(&n->alloc, sizeof(*host) + name.len + 1);
        memcpy(host->name, name.data, name.len);
        host->pending_ms = loop_now_ms(n->loop) + PENDING_MS;
        map_set(&h->by_name, hash_bytes(name, 0), host);
        VEC_PUSH(&h->all, &n->alloc, host);
        ask_next(h);
    }
    if (!host || !span_is(name, host->name))
        return XDS_HOST_UNKNOWN;
    host->used = true;
    *out = host->address;
    if (out->host != CATALOG_HOST_NAME)
        return XDS_HOST_FOUND;
    return host->pending_ms ? XDS_HOST_PENDING : XDS_HOST_UNKNOWN;
}

static void forget(struct mesh_hosts *h, struct mesh_host *host)
{
    map_remove(&h->by_name, hash_bytes(span_text(host->name), 0));
    mem_free(&h->node->alloc, host, sizeof(*host) + strlen(host->name) + 1);
}

/* After a census the services ask for their names again, which marks those that are in use. */
void mesh_hosts_sweep(struct node *n)
{
    struct mesh_hosts *h = n->state.mesh->hosts;
    int64_t now = loop_now_ms(n->loop);
    size_t kept = 0;
    if (!h)
        return;
    bool census = now >= h->census_ms, news = census;
    for (size_t i = 0; i < h->all.n; i++) {
        struct mesh_host *host = h->all.items[i];
        if (host->pending_ms && now >= host->pending_ms) {
            host->pending_ms = 0;
            news = true;
        }
        if (census && !host->used && host != h->asked) {
            forget(h, host);
            continue;
        }
        host->used &= !census;
        h->all.items[kept++] = host;
    }
    h->all.n = kept;
    if (census)
        h->census_ms = now + CENSUS_MS;
    if (news)
        xds_touch_hosts(n->state.mesh->xds);
    ask_next(h);
}

size_t mesh_hosts_unknown(const struct node *n)
{
    const struct mesh_hosts *h = n->state.mesh->hosts;
    size_t count = 0;
    for (size_t i = 0; h && i < h->all.n; i++)
        count += h->all.items[i]->address.host == CATALOG_HOST_NAME && !h->all.items[i]->pending_ms;
    return count;
}

void mesh_hosts_end(struct node *n)
{
    struct mesh_hosts *h = n->state.mesh->hosts;
    if (!h)
        return;
    thread_close(h->worker);
    for (size_t i = 0; i < h->all.n; i++)
        forget(h, h->all.items[i]);
    VEC_CLOSE(&h->all, &n->alloc);
    map_close(&h->by_name);
    mem_free(&n->alloc, h, sizeof(*h));
    n->state.mesh->hosts = NULL;
}
