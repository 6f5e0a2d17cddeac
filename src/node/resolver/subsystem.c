/* The subsystem that owns the node's resolver. */
#include "node/host/host.h"
#include "node/resolver/resolver.h"

struct resolver *node_get_resolver(const struct node *n)
{
    return n->state.resolver;
}

static bool open(struct node *n)
{
    n->state.resolver = resolver_open(&n->alloc, n->loop, tcp_resolve);
    return true;
}

static void close(struct node *n)
{
    resolver_close(n->state.resolver);
}

static void tick(struct node *n)
{
    resolver_tick(n->state.resolver, loop_now_ms(n->loop));
}

const struct subsystem resolver_subsystem = {
    .name = "resolver", .open = open, .close = close, .tick = tick
};
