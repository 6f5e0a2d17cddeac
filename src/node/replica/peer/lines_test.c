/* Tests a connection between two regions, using two nodes that run only their peer transport on one
 * event loop. */
#include <stdio.h>
#include <stdlib.h>
#include "base/test.h"
#include "node/replica/peer/peers.h"
#include "node/replica/replica_int.h"

enum { TIMEOUT_MS = 30000, LARGE = 3 << 20 };

static struct bench {
    struct alloc alloc;
    struct loop *loop;
    struct loop_timer timer;
    struct node *caller, *called;
    char url[64];
    struct region_conn *out;
    unsigned ups, asked, answered, downs, lost;
    size_t large;
    bool late;
    bool (*until)(void);
} b;

/* ---- callbacks that stand in for the region module ---- */

static void on_up(struct node *n, struct region_conn *l)
{
    EXPECT(n == b.caller && l == b.out);
    b.ups++;
    region_conn_send(l, SPAN("hello"));
}

static void on_frame(struct node *n, struct region_conn *l, struct span frame)
{
    static uint8_t large[LARGE];
    if (n == b.called) {
        b.asked += span_is(frame, "hello");
        b.large = frame.len > b.large ? frame.len : b.large;
        region_conn_finish_handshake(l);
        region_conn_send(l, SPAN("welcome"));
        return;
    }
    EXPECT(span_is(frame, "welcome"));
    region_conn_finish_handshake(l);
    if (!b.answered++)
        region_conn_send(l, span_of(large, LARGE)); /* larger than the handshake frame limit */
}

static void on_down(struct node *n, struct region_conn *l, const char *why)
{
    EXPECT(why[0] && (l->owner || n == b.called));
    b.downs += n == b.caller;
    b.lost += n == b.called;
}

static const struct region_conn_callbacks events = { on_up, on_frame, on_down };

/* ---- fixture ---- */

static struct node *node_make(uint64_t cluster)
{
    struct node *n = calloc(1, sizeof(*n));
    static const struct peers_events none;
    char why[PEERS_WHY_MAX];
    n->state.replica = calloc(1, sizeof(*n->state.replica));
    alloc_heap(&n->alloc);
    n->loop = b.loop;
    n->state.replica->prng.state = cluster;
    snprintf(n->params.listen_peers, sizeof(n->params.listen_peers), "127.0.0.1:0");
    struct peers_options o = { .cluster = cluster,
                               .member = 1,
                               .incarnation = 10,
                               .peer_url = "127.0.0.1:1",
                               .events = &none,
                               .greeting_ms = TIMEOUT_MS,
                               .silence_ms = TIMEOUT_MS,
                               .again_max_ms = 60 };
    enum err e = peers_open(n, &o, why);
    region_conn_set_callbacks(n, &events);
    return e == ERR_OK ? n : NULL;
}

static bool node_free(struct node *n)
{
    region_conn_set_callbacks(n, NULL);
    peers_close(n);
    bool clean = n->alloc.used == 0;
    free(n->state.replica);
    free(n);
    return clean;
}

static bool on_iteration(void *context)
{
    (void)context;
    peers_flush(b.caller);
    peers_flush(b.called);
    if (b.late || b.until())
        loop_stop(b.loop);
    return false;
}

static void on_timeout(void *context)
{
    (void)context;
    b.late = true;
}

static bool run(bool (*until)(void))
{
    b.until = until;
    b.late = false;
    b.timer = (struct loop_timer){ .callback = on_timeout };
    loop_timer_set(b.loop, &b.timer, loop_clock_us() / 1000 + TIMEOUT_MS);
    loop_run(b.loop, on_iteration, NULL, 0);
    loop_timer_clear(b.loop, &b.timer);
    return !b.late;
}

static bool large_frame_arrived(void)
{
    return b.large == LARGE && b.answered == 2;
}

static bool reconnected(void)
{
    return b.ups == 2 && b.answered == 3;
}

static bool hung_up(void)
{
    return b.lost == 2;
}

TEST(lines_between_regions)
{
    b = (struct bench){ .late = false };
    alloc_heap(&b.alloc);
    slog_set_level((enum slog_level)(SLOG_ERROR + 1));
    b.loop = loop_open(&b.alloc);
    b.caller = node_make(1);
    b.called = node_make(2);
    EXPECT(b.caller && b.called && region_conn_has_local_peer_listener(b.caller));
    EXPECT(!region_conn_open(b.caller, "nonsense", &b));
    snprintf(b.url, sizeof(b.url), "127.0.0.1:%u", peers_listen_port(b.called));
    b.out = region_conn_open(b.caller, b.url, &b);
    EXPECT(b.out && run(large_frame_arrived) && b.ups == 1 && b.asked == 1);
    /* A connection to another region is not counted as a connected member. */
    EXPECT(peers_connected_count(b.caller) == 0);
    region_conn_disconnect(b.out, "for a test");
    EXPECT(run(reconnected) && b.downs == 1 && b.lost == 1 && b.asked == 2);
    EXPECT(!region_conn_set_address(b.out, "nonsense") && region_conn_set_address(b.out, b.url));
    region_conn_close(b.out);
    EXPECT(run(hung_up) && b.downs == 1);
    EXPECT(node_free(b.caller) && node_free(b.called));
    loop_close(b.loop);
    slog_set_level(SLOG_INFO);
    EXPECT(b.alloc.used == 0);
}
