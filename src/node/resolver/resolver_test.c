#include "node/resolver/resolver.h"
#include <stdatomic.h>
#include <stdio.h>
#include "base/test.h"

static struct alloc heap;
static struct loop *loop;
static struct resolver *resolver;
/* `network` is the second byte of the fake addresses; 0 makes every lookup fail. */
static atomic_int lookups, network;
static int notified;

/* A fake name lookup. The name "hN" has three addresses, of which the lowest is 10.X.0.N, where X
 * is the variable `network`. Other names have none. */
static size_t fake_lookup(const struct tcp_address *name, struct tcp_address *out, size_t max,
                          char *why)
{
    int net = network;
    lookups++;
    snprintf(why, TCP_WHY_MAX, "no such host");
    if (name->host[0] != 'h' || !net || max < 3)
        return 0;
    snprintf(out[0].host, sizeof(out[0].host), "::2");
    snprintf(out[1].host, sizeof(out[1].host), "11.0.0.1");
    snprintf(out[2].host, sizeof(out[2].host), "10.%d.0.%.3s", net, name->host + 1);
    return 3;
}

static void count(void *context)
{
    ++*(int *)context;
}

static bool idle(void *context)
{
    (void)context;
    return false;
}

static void begin(void)
{
    alloc_heap(&heap);
    loop = loop_open(&heap);
    resolver = resolver_open(&heap, loop, fake_lookup);
    resolver_set_change_callback(resolver, RESOLVER_XDS, count, &notified);
    lookups = notified = 0;
    network = 1;
}

static bool end(void)
{
    resolver_close(resolver);
    loop_close(loop);
    return heap.used == 0;
}

static enum resolver_status find(enum resolver_user user, const char *prefix, int number,
                                 struct catalog_address *out)
{
    char name[32];
    snprintf(name, sizeof(name), "%s%d", prefix, number);
    return resolver_find_address(resolver, user, span_text(name), out);
}

/* Runs the loop until the first lookup of a name has finished. */
static enum resolver_status await(enum resolver_user user, const char *prefix, int number,
                                  struct catalog_address *out)
{
    enum resolver_status s;
    while ((s = find(user, prefix, number, out)) == RESOLVER_PENDING || s == RESOLVER_SLOW)
        loop_turn(loop, idle, NULL, 1000);
    return s;
}

TEST(resolver_keeps_many_names)
{
    enum { NAMES = 200 };
    struct catalog_address a;
    begin();
    for (int i = 0; i < NAMES; i++)
        EXPECT(find(RESOLVER_CHECKS, "h", i, &a) == RESOLVER_PENDING);
    EXPECT(await(RESOLVER_CHECKS, "h", NAMES - 1, &a) == RESOLVER_FOUND);
    EXPECT(notified == 0);
    for (int i = 0; i < NAMES; i++) {
        EXPECT(find(RESOLVER_XDS, "h", i, &a) == RESOLVER_FOUND);
        EXPECT(a.host == CATALOG_IPV4 && a.bytes[0] == 10 && a.bytes[3] == i);
    }
    EXPECT(lookups == NAMES);
    EXPECT(end());
}

TEST(resolver_needs_no_lookup_for_addresses_and_invalid_names)
{
    struct catalog_address a;
    char name[300];
    memset(name, 'h', sizeof(name));
    begin();
    EXPECT(resolver_find_address(resolver, RESOLVER_MEMBERS, SPAN("::1"), &a) == RESOLVER_FOUND);
    EXPECT(resolver_find_address(resolver, RESOLVER_MEMBERS, SPAN("localhost"), &a) ==
           RESOLVER_FOUND);
    EXPECT(a.host == CATALOG_IPV4 && a.bytes[0] == 127);
    const struct span invalid[] = { SPAN(""), SPAN("h\0h"), span_of(name, sizeof(name)) };
    for (size_t i = 0; i < sizeof(invalid) / sizeof(invalid[0]); i++)
        EXPECT(resolver_find_address(resolver, RESOLVER_XDS, invalid[i], &a) == RESOLVER_FAILED);
    EXPECT(end() && lookups == 0);
}

TEST(resolver_reports_slow_and_failed_names_by_user)
{
    struct catalog_address a;
    begin();
    EXPECT(find(RESOLVER_CHECKS, "x", 1, &a) == RESOLVER_PENDING);
    EXPECT(find(RESOLVER_XDS, "h", 1, &a) == RESOLVER_PENDING);
    EXPECT(resolver_count_slow_or_failed_hostnames(resolver, RESOLVER_XDS) == 0);
    resolver_tick(resolver, loop_now_ms(loop) + RESOLVER_PENDING_MS);
    EXPECT(find(RESOLVER_XDS, "h", 1, &a) == RESOLVER_SLOW && notified == 1);
    EXPECT(resolver_count_slow_or_failed_hostnames(resolver, RESOLVER_XDS) == 1);
    EXPECT(await(RESOLVER_XDS, "h", 1, &a) == RESOLVER_FOUND && notified == 2);
    EXPECT(find(RESOLVER_CHECKS, "x", 1, &a) == RESOLVER_FAILED);
    EXPECT(resolver_count_slow_or_failed_hostnames(resolver, RESOLVER_XDS) == 0);
    EXPECT(resolver_count_slow_or_failed_hostnames(resolver, RESOLVER_CHECKS) == 1);
    EXPECT(end());
}

/* The test waits for a refresh by looking up a new name. Lookups run in order, so the refresh has
 * finished when that lookup returns. */
TEST(resolver_follows_a_new_address_and_keeps_it_on_failure)
{
    struct catalog_address a;
    begin();
    EXPECT(await(RESOLVER_XDS, "h", 1, &a) == RESOLVER_FOUND && a.bytes[1] == 1);
    network = 2;
    notified = 0;
    resolver_tick(resolver, loop_now_ms(loop) + RESOLVER_REFRESH_MS);
    EXPECT(await(RESOLVER_CHECKS, "h", 2, &a) == RESOLVER_FOUND && notified > 0);
    EXPECT(find(RESOLVER_XDS, "h", 1, &a) == RESOLVER_FOUND && a.bytes[1] == 2);
    network = 0;
    resolver_tick(resolver, loop_now_ms(loop) + RESOLVER_REFRESH_MS);
    EXPECT(await(RESOLVER_CHECKS, "h", 3, &a) == RESOLVER_FAILED);
    EXPECT(await(RESOLVER_CHECKS, "h", 4, &a) == RESOLVER_FAILED && lookups >= 6);
    EXPECT(find(RESOLVER_XDS, "h", 1, &a) == RESOLVER_FOUND && a.bytes[1] == 2);
    EXPECT(end());
}

TEST(resolver_limits_each_user_and_drops_unused_names)
{
    struct catalog_address a;
    begin();
    for (int i = 0; i < RESOLVER_NAMES_MAX; i++)
        EXPECT(find(RESOLVER_XDS, "h", i, &a) == RESOLVER_PENDING);
    EXPECT(find(RESOLVER_XDS, "x", 1, &a) == RESOLVER_FULL);
    EXPECT(find(RESOLVER_MEMBERS, "x", 1, &a) == RESOLVER_PENDING);
    EXPECT(find(RESOLVER_XDS, "x", 1, &a) == RESOLVER_FULL);
    int64_t now_ms = loop_now_ms(loop);
    resolver_tick(resolver, now_ms += RESOLVER_PERIOD_MS);
    EXPECT(notified == 1 && find(RESOLVER_XDS, "h", 7, &a) == RESOLVER_SLOW);
    resolver_tick(resolver, now_ms + RESOLVER_PERIOD_MS);
    EXPECT(resolver_count_slow_or_failed_hostnames(resolver, RESOLVER_XDS) == 1);
    EXPECT(await(RESOLVER_XDS, "h", 8, &a) == RESOLVER_FOUND);
    EXPECT(find(RESOLVER_XDS, "h", 7, &a) == RESOLVER_FOUND && lookups < 10);
    EXPECT(end());
}
