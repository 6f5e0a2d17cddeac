/* The DNS server: its listeners, the networks that may query it, and the services that it
 * reveals. */
#include "node/dns/dns_int.h"
#include <arpa/inet.h>
#include <stdio.h>
#include "base/check.h"
#include "node/identity/identity.h"

/* ---- answering a query ---- */

/* True if --dns-user has read permission on the keys of all instances of the service. */
static bool may_show(void *context, const struct catalog_service *s)
{
    struct node *n = context;
    struct span ns =
        s && s->by_id.n ? catalog_agent_namespace(s->by_id.items[0]->agent) : SPAN(CATALOG_NS);
    struct call_resource service =
        registry_service_acl_resource(CALL_READ, ns, s ? s->key : SPAN_NONE, &n->turn);
    return authorize_user_for_resource(n, span_text(n->params.dns_user), service) == ERR_OK;
}

static bool is_other_region(void *context, struct span name)
{
    return registry_is_name_of_other_region(context, name);
}

static bool has_user(struct node *n)
{
    struct span user = span_text(n->params.dns_user);
    return user.len && auth_who(n->machine.auth, user) && !user_is_disabled(n, user);
}

bool dns_lacks_user(struct node *n)
{
    return n->params.listen_dns[0] && auth_enabled(n->machine.auth) && !has_user(n);
}

static bool exceeds_rate_limit(struct node *n)
{
    return n->params.rate_limit_dns && !call_admit_user(n, span_text(n->params.dns_user));
}

void dns_server_record_response_metrics(struct dns_server *d,
                                        const struct dns_zone_outcome *outcome)
{
    struct metrics *m = &d->node->metrics;
    m->dns_questions++;
    m->dns_cut += outcome->cut;
    m->dns_missing += outcome->code == DNS_NXDOMAIN;
    m->dns_errors += outcome->code != DNS_OK && outcome->code != DNS_NXDOMAIN;
}

size_t dns_server_answer_query(struct dns_server *d, const struct dns_client *client,
                               struct span message, uint8_t *out, size_t out_size)
{
    struct node *n = d->node;
    bool udp = client->udp != NULL;
    struct dns_zone_outcome outcome;
    /* Answer SERVFAIL while the member cannot serve reads, because a resolver would treat NXDOMAIN
     * as final. */
    bool has_state = cluster_can_serve_reads(n);
    bool checks_permissions = has_state && auth_enabled(n->machine.auth);
    struct dns_zone_view view = {
        .settings = dns_current_settings(n),
        .datacenter = has_state ? registry_datacenter(n) : SPAN_NONE,
        .catalog = has_state ? registry_get_catalog_if_ready(n) : NULL,
        .regions = registry_remote_catalogs(n),
        .regions_loading = has_state && registry_is_loading_remote_catalogs(n),
        .kv = has_state ? n->machine.kv : NULL,
        .geo = dns_get_geo_map(n),
        .from = client->from,
        .revision = has_state ? kv_revision(n->machine.kv) : 0,
        .arena = &d->arena,
        .may = checks_permissions ? may_show : NULL,
        .is_other_region = is_other_region,
        .context = n,
        .closed = (checks_permissions && !has_user(n)) || (has_state && exceeds_rate_limit(n)),
        .recursion = d->n_recursors && networks_contain(&d->recursion_allowed, client->from)
    };
    size_t len = dns_zone_answer_query(d->zone, &view, message, udp, out, out_size, &outcome);
    if (!len)
        return 0;
    n->metrics.consul_queries += outcome.query;
    n->metrics.consul_query_failovers += outcome.failed_over;
    if (outcome.forward.name_len) {
        n->metrics.dns_forwarded++;
        if (dns_forward_to_recursors(d, client, message, out, &outcome.forward))
            return 0;
        n->metrics.dns_forward_failures++;
        len = dns_zone_merge_recursor_reply(&view.settings, message, SPAN_NONE, udp, out, out_size,
                                            &outcome);
    }
    dns_server_record_response_metrics(d, &outcome);
    return len;
}

bool dns_server_is_client_allowed(struct dns_server *d, const uint8_t address[16])
{
    if (networks_contain(&d->allowed, address))
        return true;
    inet_ntop(AF_INET6, address, d->dropped_from, sizeof(d->dropped_from));
    d->dropped++;
    d->node->metrics.dns_dropped++;
    return false;
}

/* Handles at most one batch per loop iteration, so that peers, the disk and other clients are not
 * starved. A batch of costly queries is spread over several iterations. */
static void on_datagrams(void *context, int fd, int events)
{
    enum { STEP_US = 2000 };
    struct dns_server *d = context;
    size_t i = 0;
    CHECK(events != 0);
    while (udp_fd(d->udp[i]) != fd)
        i++;
    struct dns_batch *b = &d->batches[i];
    bool resumed = b->answered < b->n;
    if (!resumed) {
        b->n = udp_receive(d->udp[i], &b->items);
        b->answered = 0;
    }
    for (int64_t until_us = loop_clock_us() + STEP_US; b->answered < b->n;) {
        struct udp_datagram *query = &b->items[b->answered];
        struct dns_client client = { .from = query->from, .udp = d->udp[i], .index = b->answered };
        if (dns_server_is_client_allowed(d, client.from))
            query->out_len =
                dns_server_answer_query(d, &client, query->in, query->out, UDP_OUT_BYTES);
        if (++b->answered < b->n && loop_clock_us() >= until_us)
            break;
    }
    bool paused = b->answered < b->n;
    /* If the batch is paused, this function must run again in the next loop iteration. To arrange
     * that, also poll for writability, which triggers at once because the socket is writable. */
    if (paused != resumed)
        loop_change(d->node->loop, fd, paused ? LOOP_READ | LOOP_WRITE : LOOP_READ);
    if (!paused)
        d->node->metrics.dns_unsent += udp_send_responses(d->udp[i]);
}

/* ---- lifecycle ---- */

static bool open(struct node *n)
{
    const struct params *p = &n->params;
    char why[NETWORKS_WHY_MAX];
    const char *reason;
    if (!p->listen_dns[0])
        return true;
    struct dns_server *d = mem_alloc(&n->alloc, sizeof(*d));
    memset(d, 0, offsetof(struct dns_server, buffer));
    n->state.dns = d;
    d->node = n;
    arena_open(&d->arena, &n->alloc);
    if (!networks_parse_cidr_list(p->dns_allow, &d->allowed, why))
        return slog_failure("dns-allow", why);
    if (!networks_parse_cidr_list(p->dns_recursion_allow, &d->recursion_allowed, why))
        return slog_failure("dns-recursion-allow", why);
    if (!dns_forward_parse_recursors(d, p->dns_recursors))
        return slog_failure("dns-recursors", "give at most 8 IP addresses, such as "
                                             "10.0.0.2,10.0.0.3:5353,[fd00::2]:53");
    d->zone = dns_zone_open(&n->alloc, p->dns_domains, p->datacenter, loop_random(), &reason);
    return d->zone ? true : slog_failure("dns-domains", reason);
}

static bool listen_at(struct dns_server *d, const char *text)
{
    struct tcp_address a;
    char why[TCP_WHY_MAX];
    size_t i = d->n;
    if (i == DNS_SOCKETS_MAX || tcp_parse(text, &a, NULL) != ERR_OK || !a.port[0])
        return slog_failure("listen-dns must be a list of at most 16 host:port addresses", text);
    if (udp_open(&d->node->alloc, &a, &d->udp[i], why) != ERR_OK)
        return slog_failure("cannot listen", why);
    /* Use the UDP socket's actual port, which the system chooses if port 0 was configured. */
    snprintf(a.port, sizeof(a.port), "%u", udp_port(d->udp[i]));
    if (tcp_listen(&a, &d->tcp[i], why) != ERR_OK) {
        udp_close(d->udp[i]);
        return slog_failure("cannot listen", why);
    }
    d->n++;
    loop_watch_patient(d->node->loop, udp_fd(d->udp[i]), LOOP_READ, on_datagrams, d);
    loop_watch_patient(d->node->loop, d->tcp[i], LOOP_READ, dns_tcp_accept, d);
    slog(SLOG_INFO, "listening", "host=%s port=%s tls=false serves=dns", slog_quote(a.host),
         a.port);
    return true;
}

static bool begin(struct node *n)
{
    char list[PARAM_TEXT_MAX], *rest = list;
    snprintf(list, sizeof(list), "%s", n->params.listen_dns);
    for (char *one; n->state.dns && (one = strsep(&rest, ",")) != NULL;)
        if (!listen_at(n->state.dns, one))
            return false;
    return true;
}

static void end(struct node *n)
{
    struct dns_server *d = n->state.dns;
    if (!d)
        return;
    dns_tcp_close_all(d);
    dns_forward_cancel_all(d);
    for (size_t i = 0; i < d->n; i++) {
        loop_unwatch(n->loop, udp_fd(d->udp[i]));
        loop_unwatch(n->loop, d->tcp[i]);
        udp_close(d->udp[i]);
        tcp_unlisten(d->tcp[i]);
    }
    d->n = 0;
}

static void close(struct node *n)
{
    struct dns_server *d = n->state.dns;
    if (!d)
        return;
    if (d->zone)
        dns_zone_close(d->zone);
    arena_close(&d->arena);
    mem_free(&n->alloc, d, sizeof(*d));
}

static void tick(struct node *n)
{
    struct dns_server *d = n->state.dns;
    int64_t now_ms = loop_now_ms(n->loop);
    if (!d)
        return;
    dns_tcp_tick(d);
    if (!d->dropped || (d->reported_ms && now_ms - d->reported_ms < DNS_LOG_INTERVAL_MS))
        return;
    slog(SLOG_WARN, "dropped DNS queries from outside the networks in dns-allow",
         "count=%lld last_from=%s", (long long)d->dropped, slog_quote(d->dropped_from));
    d->dropped = 0;
    d->reported_ms = now_ms;
}

const struct subsystem dns_subsystem = {
    .name = "dns", .open = open, .begin = begin, .end = end, .close = close, .tick = tick
};
