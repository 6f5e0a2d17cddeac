/* Three members and one host with programs, whose client speaks HTTP/1.1. */
#include <stdio.h>
#include <stdlib.h>
#include "partition.h"
#include "base/check.h"
#include "io/tcp/tcp.h"
#include "node/registry/partition.h"

enum { PORTS = 16, TEXT_BYTES = 2048 };

static void serve_consul(const struct host *h, struct params *p)
{
    snprintf(p->listen_consul, sizeof(p->listen_consul), "%s:8500", h->address);
}

struct world_setup setup = { .adjust = serve_consul,
                             .checkpoint_bytes = 64 << 10,
                             .keep_bytes = 1 << 20,
                             .watch_queue_bytes = 1 << 20,
                             .segment_bytes = 1 << 20,
                             .long_keys = 5000,
                             .long_step = 500 };
static struct host *home;
static int first, listeners[PORTS];
static char answer[TEXT_BYTES];

struct host *member(int m)
{
    return &hosts[(first + m) % MEMBERS];
}

/* The blocking-query indexes that each member has reported since it started. */
static struct reported {
    uint64_t service, list;
} reported[MEMBERS];

static uint64_t list_index_at(int m)
{
    const struct catalog *c = registry_get_catalog_if_ready(member(m)->node);
    return catalog_blocking_query_index(c, SPAN("default"), SPAN_NONE,
                                        catalog_service_list_revision(c, SPAN("default")));
}

void pass(int64_t us)
{
    world_run(world_us + us);
    for (int m = 0; m < MEMBERS; m++) {
        struct reported *last = &reported[member(m) - hosts], now = { 0 };
        if (member(m)->up && registry_get_catalog_if_ready(member(m)->node)) {
            now = (struct reported){ index_at(m), list_index_at(m) };
            EXPECT(now.service >= last->service && now.list >= last->list);
        }
        *last = now;
    }
}

void program(int port, bool listens)
{
    struct tcp_address a;
    char why[TCP_WHY_MAX];
    snprintf(a.host, sizeof(a.host), "%s", home->address);
    snprintf(a.port, sizeof(a.port), "%d", port);
    host_here = home;
    if (listeners[port] >= 0)
        tcp_close(listeners[port]);
    listeners[port] = -1;
    CHECK(!listens || tcp_listen(&a, &listeners[port], why) == ERR_OK);
    host_here = NULL;
}

/* ---- faults ---- */

void link_members(int a, int b, bool up)
{
    trace("link %s %s: %d", member(a)->name, member(b)->name, up);
    net_block(member(a), member(b), !up);
    net_block(member(b), member(a), !up);
}

void reach_programs(int m, bool up)
{
    net_block(member(m), home, !up);
}

void isolate(int m)
{
    link_members(m, m + 1, false);
    link_members(m, m + 2, false);
}

void all_apart(void)
{
    isolate(0);
    isolate(1);
}

void restart(int m)
{
    if (member(m)->up)
        host_kill(member(m), true);
    pass(100 * MS);
    if (!host_start(member(m)))
        violated("%s does not start: %s", member(m)->name, member(m)->why);
    pass(500 * MS);
}

static void until_all(bool (*holds)(struct node *n), const char *what)
{
    for (int step = 0; step < 3000; step++) {
        bool all = true;
        pass(50 * MS);
        for (int m = 0; m < MEMBERS; m++)
            all = all && (!member(m)->up || holds(member(m)->node));
        if (all)
            return;
    }
    violated("members do not %s", what);
}

static bool is_led(struct node *n)
{
    return replica_leader_id(n) && registry_supports_writes_without_quorum(n) &&
           registry_get_catalog_if_ready(n);
}

static bool is_settled(struct node *n)
{
    bool level = true;
    for (int m = 0; m < MEMBERS; m++)
        level = level && (!member(m)->up ||
                          member(m)->node->machine.applied_index == n->machine.applied_index);
    return level && is_led(n) && registry_has_no_provisional(n);
}

void heal(void)
{
    for (int m = 0; m < MEMBERS; m++)
        link_members(m, m + 1, true);
    until_all(is_led, "find a leader");
}

static bool indexes_agree(void)
{
    for (int m = 0; m < MEMBERS; m++)
        if (member(m)->up && member(m + 1)->up &&
            (index_at(m) != index_at(m + 1) || list_index_at(m) != list_index_at(m + 1)))
            return false;
    return true;
}

static uint64_t leader(void)
{
    return replica_leader_id(member(member(0)->up ? 0 : 1)->node);
}

void settle(void)
{
    uint64_t before;
    heal();
    until_all(is_settled, "merge their provisional writes");
    /* A member realigns the indexes once a second. A leader change can drop that proposal. */
    do {
        before = leader();
        pass(SECOND);
        until_all(is_settled, "come to rest");
    } while (!indexes_agree() && leader() != before);
    EXPECT(indexes_agree());
    for (int m = 0; m < MEMBERS; m++)
        for (int i = 0; i < INSTANCES && member(m)->up && member(m + 1)->up; i++)
            EXPECT(port_at(m, i) == port_at(m + 1, i));
}

/* ---- the client ---- */

static void ignore(void *context)
{
    (void)context;
}

static int post(int m, const char *path, const char *body)
{
    char text[TEXT_BYTES];
    size_t got = 0;
    long n = TCP_AGAIN;
    bool consul = span_starts(span_text(path), SPAN("agent/"));
    snprintf(text, sizeof(text),
             "%s /v1/%s HTTP/1.1\r\nhost: %s\r\nconnection: close\r\n"
             "content-type: application/json\r\ncontent-length: %zu\r\n\r\n%s",
             consul || strcmp(path, "maintenance") == 0 ? "PUT" : "POST", path, member(m)->address,
             strlen(body), body);
    trace("%s at %s: %s", path, member(m)->name, body);
    struct span out = span_text(text);
    int fd = net_dial(home, member(m)->address, consul ? 8500 : 2379, ignore, NULL);
    for (int step = 0; step < 1000 && (n > 0 || n == TCP_AGAIN); step++) {
        pass(5 * MS);
        if (out.len && net_is_open(fd) && (n = tcp_write(fd, out)) > 0)
            out = span_from(out, (size_t)n);
        n = tcp_read(fd, (uint8_t *)answer + got, sizeof(answer) - 1 - got);
        got += n > 0 ? (size_t)n : 0;
    }
    tcp_close(fd);
    answer[got] = 0;
    int status = got > 12 ? atoi(answer + 9) : 0;
    trace("answer %d, provisional %d", status, was_provisional());
    if (status != 200 && status != 204 && status != 404)
        violated("%s does not take %s: %s", member(m)->name, path, answer);
    return status;
}

bool was_provisional(void)
{
    return strcasestr(answer, "x-confman-provisional: true") != NULL;
}

static bool post_about(int m, const char *path, int instance, const char *more)
{
    char body[256];
    snprintf(body, sizeof(body), "{\"instance_id\":\"default/web/%s/%d\"%s}", home->address,
             instance, more);
    return post(m, path, body) != 404;
}

void enter(int m, int instance, int port, int ttl_s)
{
    char body[256];
    snprintf(body, sizeof(body), "{\"service\":\"web\",\"id\":\"%d\",\"port\":%d,\"ttl_s\":%d}",
             instance, port, ttl_s);
    EXPECT(post(m, "register", body) == 200);
}

void enter_as(int m, int instance, const char *service)
{
    char body[256];
    snprintf(body, sizeof(body), "{\"service\":\"%s\",\"id\":\"%d\",\"port\":%d,\"ttl_s\":0}",
             service, instance, instance);
    EXPECT(post(m, "register", body) == 200);
}

void register_with_removal(int m, int instance)
{
    char body[256];
    snprintf(body, sizeof(body),
             "{\"Name\":\"web\",\"ID\":\"%d\",\"Port\":%d,"
             "\"Check\":{\"TTL\":\"10s\",\"DeregisterCriticalServiceAfter\":\"1m\"}}",
             instance, instance);
    EXPECT(post(m, "agent/service/register", body) == 200);
}

void register_replacing(int m, int instance, int port)
{
    char body[256];
    snprintf(body, sizeof(body), "{\"Name\":\"web\",\"ID\":\"%d\",\"Port\":%d}", instance, port);
    EXPECT(post(m, "agent/service/register?replace-existing-checks=true", body) == 200);
}

void leave(int m, int instance)
{
    EXPECT(try_leave(m, instance));
}

bool try_leave(int m, int instance)
{
    return post_about(m, "deregister", instance, "");
}

void maintain(int m, int instance, bool on)
{
    EXPECT(post_about(m, "maintenance", instance, on ? ",\"on\":true" : ",\"on\":false"));
}

bool beat(int m, int instance)
{
    return post_about(m, "heartbeat", instance, "");
}

void report_status(int m, int instance, bool passing)
{
    EXPECT(post_about(m, "heartbeat", instance, passing ? "" : ",\"status\":\"critical\""));
}

void beat_for(int m, int instance, int seconds)
{
    for (int i = 0; i < seconds; i++) {
        EXPECT(beat(m, instance));
        pass(SECOND);
    }
}

int port_at(int m, int instance)
{
    return port_in(m, instance, "web");
}

int port_in(int m, int instance, const char *service)
{
    char id = (char)('0' + instance);
    struct catalog_key_parts at = { SPAN("default"), span_text(service), span_text(home->address),
                                    span_of(&id, 1) };
    const struct catalog_instance *i =
        catalog_find_instance_by_key(registry_get_catalog_if_ready(member(m)->node), &at);
    return !i || i->hidden ? ABSENT : catalog_instance_status(i) > CATALOG_WARNING ? OUT : i->port;
}

size_t pending_at(int m)
{
    return provisional_get_stats(member(m)->node->state.registry->partition->entries)->entries;
}

uint64_t index_at(int m)
{
    const struct catalog *c = registry_get_catalog_if_ready(member(m)->node);
    return catalog_blocking_query_index(c, SPAN("default"), SPAN("web"),
                                        catalog_service_revision(c, SPAN("default"), SPAN("web")));
}

/* ---- a run ---- */

void stage_open(uint64_t seed, bool traces)
{
    static const char *const names[] = { "n1", "n2", "n3" };
    world_open(seed, traces);
    check_open();
    for (int m = 0; m < MEMBERS; m++)
        host_add(true, names[m])->wall_us += world_between(-300, 300) * SECOND;
    home = host_add(false, "programs");
    home->up = true;
    memset(listeners, -1, sizeof(listeners));
    for (int i = 0; i < n_hosts * n_hosts; i++)
        net_links[i / n_hosts][i % n_hosts] = (struct net_link){ 200, 200, 100 << 20, 0 };
    for (int m = 0; m < MEMBERS; m++)
        CHECK(host_start(&hosts[m]));
    first = 0;
    settle();
    while (!replica_is_leader(member(0)->node))
        first++;
}

void stage_close(void)
{
    for (int port = 0; port < PORTS; port++)
        program(port, false);
    for (int m = 0; m < MEMBERS; m++)
        if (member(m)->up)
            host_stop(member(m));
    pass(30 * SECOND);
    home->up = false;
    check_close();
    world_close();
}
