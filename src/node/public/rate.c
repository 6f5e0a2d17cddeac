/* Limits what visitors use, each address by itself and all of them together.
 *
 * A token bucket is kept as the time at which it will be full again. The table of addresses has a
 * fixed size, and addresses with the same hash share a bucket. */
#include "base/hash.h"
#include "core/catalog/catalog.h"
#include "node/public/public_int.h"

enum {
    VISITOR_SLOTS = 1 << 15,
    PUBLIC_BURST_S = 10, /* An address may use the rate of this many seconds at once. */
    /* The shares of the core thread that one address, and all visitors, can spend on evaluating. */
    PUBLIC_ADDRESS_TIME_PERCENT = 5,
    PUBLIC_TIME_PERCENT = 25,
    PUBLIC_CONNECTIONS_PERCENT = 75,
    SHARED_BURST_US = 2000000,
    CHARGE_US_MAX = 50000, /* The thread was paused if a request seems to have taken longer. */
};

struct visitor *public_find_visitor(struct node *n, struct span address)
{
    struct visitors *all = n->state.visitors;
    struct catalog_address parsed;
    /* One subscriber has all the addresses of an IPv6 /64. */
    if (catalog_parse_address(address, &parsed) && parsed.host == CATALOG_IPV6)
        address = span_of(parsed.bytes, 8);
    if (!all->slots)
        all->slots = mem_zero(&n->alloc, VISITOR_SLOTS * sizeof(*all->slots));
    return &all->slots[hash_bytes(address, all->seed) % VISITOR_SLOTS];
}

void public_close_visitors(struct node *n)
{
    if (n->state.visitors->slots)
        mem_free(&n->alloc, n->state.visitors->slots, VISITOR_SLOTS * sizeof(struct visitor));
}

static int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

int64_t public_admit(struct node *n, struct visitor *v)
{
    /* A page whose refetch is refused would keep a flag that has been switched off. */
    if (v->refetches) {
        v->refetches--;
        return 0;
    }
    int64_t now_us = loop_now_ms(n->loop) * 1000;
    int64_t full_us = later(v->full_us, now_us) + 1000000 / n->params.public_rate;
    int64_t allowed_us = later(full_us - PUBLIC_BURST_S * INT64_C(1000000),
                               n->state.visitors->full_us - SHARED_BURST_US);
    if (allowed_us > now_us)
        return (allowed_us - now_us + 999) / 1000;
    v->full_us = full_us;
    return 0;
}

void public_charge(struct node *n, struct visitor *v, int64_t took_us)
{
    struct visitors *all = n->state.visitors;
    int64_t now_us = loop_now_ms(n->loop) * 1000, latest_us = now_us + 2 * SHARED_BURST_US;
    took_us = took_us < CHARGE_US_MAX ? took_us : CHARGE_US_MAX;
    v->full_us = later(v->full_us, now_us) + took_us * 100 / PUBLIC_ADDRESS_TIME_PERCENT;
    all->full_us = later(all->full_us, now_us) + took_us * 100 / PUBLIC_TIME_PERCENT;
    /* Refetches are never refused, and must not lock new visitors out for long. */
    all->full_us = all->full_us < latest_us ? all->full_us : latest_us;
}

/* Over HTTP/2, many streams share a connection, so they are counted too. */
bool public_is_crowded(const struct node *n)
{
    int64_t used = later(conn_count(n), (int64_t)n->state.visitors->streams.n);
    return used * 100 >= conn_count_max(n) * PUBLIC_CONNECTIONS_PERCENT;
}

enum err public_admit_stream(const struct node *n, const struct visitor *v)
{
    if (v->streams >= n->params.public_rate * PUBLIC_BURST_S)
        return ERR_RATE_LIMITED;
    return public_is_crowded(n) || !admit_has_space_for_new_stream(n) ? ERR_OVERLOADED : ERR_OK;
}
