/* Instances that members check: a connection every 5 s, out after 2 failures in a row.
 *
 * One after the other stops listening, and is to be out soon. Now and then a member loses its way
 * to all of them for a while: then a fifth may go out on its word, and the others stay. */
#include "service.h"
#include <stdio.h>
#include "base/check.h"
#include "core/txn/txn.h"
#include "io/tcp/tcp.h"
#include "node/registry/registry_int.h"
#include "node/replica/replica.h"

enum { PROGRAMS = 30, PORT = 1000, INTERVAL_S = 5, FAILURES = 2, STEP_MS = 200 };

static struct host *home;
static int listeners[PROGRAMS];
static int64_t dead_us[PROGRAMS]; /* since then; 0: it lives */
static int64_t cut_us, mended_us; /* a member's way to them; 0: never, or not since */
static struct host *cut_off;
static int deaths, cuts, worst;

void programs_open(void)
{
    home = host_add(false, "programs");
    home->up = true;
    for (int i = 0; i < PROGRAMS; i++) {
        struct tcp_address a;
        char why[TCP_WHY_MAX];
        snprintf(a.host, sizeof(a.host), "%s", home->address);
        snprintf(a.port, sizeof(a.port), "%d", PORT + i);
        host_here = home;
        CHECK(tcp_listen(&a, &listeners[i], why) == ERR_OK);
        host_here = NULL;
        dead_us[i] = 0;
    }
    cut_us = mended_us = 0;
    cut_off = NULL;
}

/* Connections are taken, and forgotten. */
static void accept_all(void)
{
    host_here = home;
    for (int i = 0; i < PROGRAMS; i++)
        for (int fd; !dead_us[i] && (fd = tcp_accept(listeners[i])) >= 0;)
            tcp_close(fd);
    host_here = NULL;
}

static void write_all(struct host *h, void *context)
{
    CHECK(!context);
    struct node *n = h->node;
    struct txn t = { .arena = &n->turn };
    for (int i = 0; i < PROGRAMS; i++) {
        struct buf value;
        char key[100];
        snprintf(key, sizeof(key), "confman/service/default/asked/%s/p%d", home->address, i);
        buf_open(&value, &n->alloc);
        buf_format(&value,
                   "{\"name\":\"asked\",\"port\":%d,\"checks\":[{\"id\":\"p%d\",\"type\":\"tcp\","
                   "\"target\":\"%s:%d\",\"interval_ms\":%d,\"timeout_ms\":2000,"
                   "\"failures\":%d,\"initial\":\"passing\"}]}",
                   PORT + i, i, home->address, PORT + i, INTERVAL_S * 1000, FAILURES);
        txn_put(&t, arena_copy(&n->turn, span_text(key)), &value);
    }
    if (replica_propose_txn(n, &t) != ERR_OK)
        violated("programs are not registered");
}

void programs_begin(void)
{
    struct host *h = leader();
    host_inside(h, write_all, NULL);
    host_kick(h, world_us);
}

/* ---- faults ---- */

static void die(int i)
{
    dead_us[i] = world_us;
    deaths++;
    trace("program %d dies", i);
    host_here = home;
    tcp_close(listeners[i]);
    host_here = NULL;
}

static void mend(void)
{
    if (cut_off) {
        trace("%s has its way again", cut_off->name);
        net_block(cut_off, home, false);
        net_block(home, cut_off, false);
        mended_us = world_us;
    }
    cut_off = NULL;
}

static void cut(struct host *h)
{
    cut_off = h;
    cut_us = world_us;
    cuts++;
    trace("%s has no way to the programs", h->name);
    net_block(h, home, true);
    net_block(home, h, true);
}

/* ---- what must hold ---- */

/* Failures in a row, an election, and the others' taking over; a second look takes its time-out. */
enum { RULE_S = INTERVAL_S * (FAILURES + 1) + 10 };

static void look_at(struct host *h, bool disturbed)
{
    const struct catalog *c = h->up ? registry_get_catalog_if_ready(h->node) : NULL;
    const struct catalog_service *s =
        c ? catalog_find_service(c, SPAN("default"), SPAN("asked")) : NULL;
    int living = 0, out = 0;
    for (uint32_t k = 0; s && k < s->instances.n; k++) {
        const struct catalog_instance *one = s->instances.items[k];
        int i = one->port - PORT;
        bool in = catalog_instance_status(one) < CATALOG_CRITICAL;
        living += !dead_us[i];
        /* One that was cut off three times has to pass for a while. */
        out += !dead_us[i] && !in && (disturbed || one->held != CATALOG_DAMPED);
        if (dead_us[i] && in && leader() == h && world_us - dead_us[i] > RULE_S * SECOND)
            violated("program %d has been dead for %lld s, and passes", i,
                     (long long)((world_us - dead_us[i]) / SECOND));
    }
    worst = out > worst ? out : worst;
    if (out > (disturbed ? (living + 4) / 5 : 0))
        violated("%d of %d programs are well, and out at %s%s", out, living, h->name,
                 disturbed ? ", as one member cannot reach them" : "");
}

void programs_look(int step)
{
    accept_all();
    if (step % 60 == 30 && step / 60 < PROGRAMS / 2 && !dead_us[step / 60]) /* every 12 s */
        die(step / 60);
    if (step % 300 == 100)
        cut(&hosts[world_below((uint64_t)n_nodes)]);
    if (step % 300 == 250)
        mend();
    bool disturbed = cut_off || (mended_us && world_us - mended_us < 2 * INTERVAL_S * SECOND);
    for (int k = 0; k < n_nodes; k++)
        look_at(&hosts[k], disturbed);
}

void programs_check_takeover(void)
{
    enum { WAIT_S = 90 };
    for (int i = 0; i < PROGRAMS; i++)
        if (!dead_us[i])
            die(i);
    world_run(world_us + WAIT_S * SECOND);
    if (!leader())
        violated("the remaining members have no leader");
    look_at(leader(), false);
}

void programs_end(void)
{
    mend();
    host_here = home;
    for (int i = 0; i < PROGRAMS; i++)
        if (!dead_us[i])
            tcp_close(listeners[i]);
    host_here = NULL;
    home->up = false;
}

void programs_print(void)
{
    printf("%12d programs died\n%12d times a member could not reach them\n"
           "%12d of them out at once, though they lived\n",
           deaths, cuts, worst);
}
