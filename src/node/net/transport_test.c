/* Tests how connections with output share the loop iterations. */
#include "base/test.h"
#include "node/net/net_int.h"

enum { CONNECTIONS = 3000 };

static struct net_conn conns[CONNECTIONS];
static struct transport transports[CONNECTIONS];
static size_t flushes, flushes_in_order;

static void on_flushed(struct net_conn *c)
{
    flushes_in_order += c == &conns[flushes++ % CONNECTIONS];
}

TEST(transports_flush_spreads_many_connections_over_iterations)
{
    static struct net_loop l = { .dirty_end = &l.dirty, .flushed = on_flushed };
    for (size_t i = 0; i < CONNECTIONS; i++) {
        transports[i] = (struct transport){ .on = &l, .conn = &conns[i], .events = LOOP_READ };
        transport_mark_dirty(&transports[i]);
    }
    EXPECT(transports_flush(&l) && flushes > 0 && flushes < CONNECTIONS);
    /* A connection that is marked dirty again must queue behind those that have not been flushed
     * yet. */
    transport_mark_dirty(&transports[0]);
    while (transports_flush(&l))
        continue;
    EXPECT(flushes == CONNECTIONS + 1 && flushes_in_order == flushes);
    EXPECT(!l.dirty && l.dirty_end == &l.dirty);
}
