/* Sends the agent's HTTP requests to its preferred cluster member, and fails over to the other
 * members. Idle connections are kept for a while, so that they can be reused. */
#include <stdio.h>
#include "agent/host/host_int.h"
#include "base/format.h"

enum {
    /* How long an idle connection is kept. This is well below the idle timeouts of members and
     * proxies. */
    IDLE_MS = 20000,
    IDLE_MAX = 8,
    /* The pause before a rate-limited request is retried. It is just over a second, because the
     * strictest rate limit allows one request a second. */
    RATE_PAUSE_MS = 1100,
    UNPACED_MS = 10000,
};

struct member_connection {
    struct agent *agent;
    struct member_connection *next, **place;
    size_t server;
    struct agent_conn *link;
    struct buf in;
    struct upstream_request *exchange; /* NULL while it is idle */
    bool reused;
    struct loop_timer idle;
};

void agent_fail_over_from_server(struct agent_servers *s, size_t server_index)
{
    if (s->current == server_index)
        s->current = (server_index + 1) % s->n;
}

static void close_connection(void *context)
{
    struct member_connection *c = context;
    if (c->exchange)
        c->exchange->connection = NULL;
    *c->place = c->next;
    if (c->next)
        c->next->place = c->place;
    loop_timer_clear(c->agent->loop, &c->idle);
    agent_conn_close(c->link);
    buf_close(&c->in);
    mem_free(&cli_heap, c, sizeof(*c));
}

void agent_close_all_upstream_connections(struct agent *a)
{
    while (a->connections)
        close_connection(a->connections);
}

void agent_upstream_cancel_request(struct upstream_request *request)
{
    if (!request->agent)
        return;
    if (request->connection)
        close_connection(request->connection);
    loop_timer_clear(request->agent->loop, &request->timer);
    buf_close(&request->request);
    request->agent = NULL;
}

static void format_server(const struct agent_server *s, char out[TCP_ADDRESS_MAX])
{
    snprintf(out, TCP_ADDRESS_MAX, strchr(s->address.host, ':') ? "[%s]:%s" : "%s:%s",
             s->address.host, s->address.port);
}

/* ---- failures ---- */

static void attempt(struct upstream_request *x);
static void on_timeout(void *context);

/* Sets s->current to the member with the highest revision among those that answer without a quorum.
 * A tie keeps the current member, because only that one shows the agent's provisional writes.
 * Returns false if no member is known to answer. */
static bool choose_most_recent_member(struct agent_servers *s)
{
    for (size_t i = 0; i < s->n; i++) {
        const struct agent_server *best = &s->items[s->current], *other = &s->items[i];
        if (other->answers_without_quorum &&
            (!best->answers_without_quorum || other->revision > best->revision))
            s->current = i;
    }
    return s->items[s->current].answers_without_quorum;
}

/* Stops using a member that has failed, and closes the idle connections to it. If a heartbeat
 * detected the failure, the retryable requests in progress at that member are also moved to another
 * member. A blocking query would otherwise keep waiting there, because a failed member looks the
 * same to it as a normal long wait. */
static void abandon_server(struct agent *a, size_t server, bool by_heartbeat)
{
    a->servers.items[server].answers_without_quorum = false;
    agent_fail_over_from_server(&a->servers, server);
    for (struct member_connection *c = a->connections, *next; c; c = next) {
        next = c->next;
        if (c->server == server && !c->exchange)
            close_connection(c);
        else if (c->server == server && by_heartbeat && c->exchange->repeatable)
            agent_set_timer(a, &c->exchange->timer, 0, on_timeout, c->exchange);
    }
    agent_prefer_most_recent_member(a);
}

/* Sets x->server to a member at which the request has not failed yet. Returns false if there is
 * none. Without a quorum, the most recent member comes first, except for a heartbeat. */
static bool choose_next_server(struct upstream_request *x)
{
    const struct agent_servers *s = &x->agent->servers;
    bool chosen = s->items[s->current].answers_without_quorum && x != &x->agent->sync.heartbeat;
    _Static_assert(AGENT_SERVERS_MAX <= 32, "failed_servers has one bit for each member");
    for (size_t i = 0; i < s->n; i++) {
        size_t next = ((chosen ? s->current : x->server) + i) % s->n;
        if (!(x->failed_servers >> next & 1)) {
            x->server = next;
            return true;
        }
    }
    return false;
}

/* Handles a failed attempt to send a request, and retries at the next member if that is safe.
 * `stale` means that the attempt used a kept-alive connection which the member may already have
 * closed. The retry then goes to the same member. */
static void fail(struct upstream_request *x, const char *why, bool stale)
{
    struct agent *a = x->agent;
    char server[TCP_ADDRESS_MAX];
    format_server(&a->servers.items[x->server], server);
    snprintf(x->why, sizeof(x->why), "%s: %.390s", server, why);
    /* Close with a TCP reset, which discards unsent data. Otherwise the kernel could deliver this
     * write when a partition heals, after the agent's later writes. */
    if (x == &a->sync.exchange)
        agent_conn_send_tcp_rst_on_close(x->connection->link);
    close_connection(x->connection);
    if (!stale) {
        x->abandoned = x->sent;
        abandon_server(a, x->server, x == &a->sync.heartbeat);
        x->failed_servers |= UINT32_C(1) << x->server;
    }
    if ((x->repeatable || !x->sent) && (stale || choose_next_server(x))) {
        attempt(x);
        return;
    }
    if (a->reachable && (x == &a->sync.heartbeat || x == &a->sync.exchange)) {
        AGENT_LOG("no member can be reached (%s); lookups are answered from the cache", x->why);
        a->reachable = false;
    }
    agent_upstream_cancel_request(x);
    x->done(x, NULL);
}

static void on_timeout(void *context)
{
    fail(context, "no answer in time", false);
}

/* ---- preferring a member that has a quorum, or else the most recent one ---- */

static void move_to_current(void *context)
{
    struct upstream_request *x = context;
    close_connection(x->connection);
    x->server = x->agent->servers.current;
    attempt(x);
}

/* Moves pending reads, session renewals and future DNS queries to the preferred member. Other
 * writes are not moved, because resent writes could be applied out of order. */
static void move_reads_to_current(struct agent *a)
{
    for (struct member_connection *c = a->connections; c; c = c->next) {
        struct upstream_request *x = c->exchange;
        if (x && c->server != a->servers.current && x->repeatable && x != &a->sync.exchange &&
            x != &a->sync.heartbeat)
            agent_set_timer(a, &x->timer, 0, move_to_current, x);
    }
    agent_dns_prefer_server(a, a->servers.current);
}

void agent_prefer_most_recent_member(struct agent *a)
{
    if (!choose_most_recent_member(&a->servers))
        return;
    move_reads_to_current(a);
    /* Another member may lack the agent's provisional writes. */
    if (a->servers.last_chosen != a->servers.current)
        agent_schedule_anti_entropy(a, 0);
    a->servers.last_chosen = a->servers.current;
}

/* From now on the agent sends heartbeats only to this member, so it would not notice if another
 * member lost contact with the cluster. Requests must therefore not stay at another member. */
void agent_move_reads_to_member_with_quorum(struct agent *a, size_t server_index)
{
    char name[TCP_ADDRESS_MAX];
    if (server_index != a->servers.current)
        return;
    format_server(&a->servers.items[server_index], name);
    if (a->no_quorum)
        AGENT_LOG("member %s has a quorum, and the agent uses it", name);
    a->no_quorum = false;
    a->servers.last_chosen = server_index;
    for (size_t i = 0; i < a->servers.n; i++)
        a->servers.items[i].answers_without_quorum = false;
    move_reads_to_current(a);
}

void agent_record_that_member_lacks_quorum(struct agent *a, size_t server_index)
{
    char name[TCP_ADDRESS_MAX];
    format_server(&a->servers.items[server_index], name);
    if (!a->no_quorum)
        AGENT_LOG("member %s has no quorum; the agent looks for a member that has one", name);
    a->no_quorum = true;
}

/* ---- one attempt ---- */

static void send_request(struct upstream_request *x)
{
    struct span request = buf_all(&x->request);
    const uint8_t *end = memchr(request.data, '\n', request.len);
    size_t line = (size_t)(end + 1 - request.data), target_end = line - strlen(" HTTP/1.1\r\n");
    int64_t left_ms = x->wait_end_ms - loop_now_ms(x->agent->loop);
    char server[TCP_ADDRESS_MAX];
    struct buf b;
    format_server(&x->agent->servers.items[x->server], server);
    buf_open(&b, &cli_heap);
    buf_put(&b, request.data, target_end);
    if (x->wait_end_ms)
        buf_format(&b, "&wait=%lldms", (long long)(left_ms > 0 ? left_ms : 1));
    buf_format(&b, " HTTP/1.1\r\nhost: %s\r\n", server);
    buf_span(&b, span_from(request, line));
    agent_conn_send(x->connection->link, buf_all(&b));
    buf_close(&b);
    x->sent = true;
    agent_set_timer(x->agent, &x->timer, x->timeout_ms, on_timeout, x);
}

static size_t count_idle(const struct agent *a)
{
    size_t n = 0;
    for (const struct member_connection *c = a->connections; c; c = c->next)
        n += !c->exchange;
    return n;
}

/* Forgets the failures of each waiting blocking query, because the cluster still answers
 * heartbeats. A query gives up once it has failed at every member. It can wait for minutes, so
 * without this reset, unrelated failures could add up and end it. */
static void forget_failures(struct agent *a)
{
    for (struct member_connection *c = a->connections; c; c = c->next)
        if (c->exchange && c->exchange->wait_end_ms > loop_now_ms(a->loop))
            c->exchange->failed_servers = 0;
}

bool agent_response_is_provisional(const struct http1_response *r)
{
    return r && r->status == 200 && http1_response_header(r, "x-confman-provisional").len;
}

static void deliver(struct member_connection *c, const struct http1_response *r)
{
    struct upstream_request *x = c->exchange;
    struct agent *a = c->agent;
    /* Detach the input buffer, because the callback may reuse the connection for another
     * request. */
    struct buf in = c->in;
    buf_open(&c->in, &cli_heap);
    if (r->reusable && count_idle(a) < IDLE_MAX) {
        x->connection = NULL;
        c->exchange = NULL;
        c->reused = true;
        agent_set_timer(a, &c->idle, IDLE_MS, close_connection, c);
    }
    if (!a->reachable) {
        AGENT_LOG("a member answers again");
        agent_schedule_anti_entropy(a, 0);
    }
    a->reachable = true;
    struct span quorum = http1_response_header(r, CONSUL_QUORUM_HEADER);
    if (quorum.len && (x == &a->sync.heartbeat || x == &a->sync.exchange))
        a->sync.lacks_quorum = span_is(quorum, "false");
    if (quorum.len)
        a->is_open = http1_response_header(r, CONSUL_OPEN_HEADER).len;
    if (x == &a->sync.exchange && agent_response_is_provisional(r))
        a->sync.unconfirmed = true;
    if (x == &a->sync.heartbeat)
        forget_failures(a);
    agent_upstream_cancel_request(x);
    x->done(x, r);
    buf_close(&in);
}

/* True if the response is a gateway error (502, 503 or 504) from a proxy in front of the member, or
 * the 503 of a member that has no state. A member also sends 503 to report an unhealthy service
 * instance, but it then adds the header X-Consul-Reason. */
static bool reports_unavailable_member(const struct http1_response *r)
{
    return r->status >= 502 && r->status <= 504 && !http1_response_header(r, "x-consul-reason").len;
}

static void send_after_pause(void *context)
{
    struct upstream_request *x = context;
    x->server = x->agent->servers.current;
    attempt(x);
}

/* If the response is 429 (rate limited), schedules a retry after a pause and returns true. Without
 * the pause, a task that needs more requests than the rate limit allows in one burst could never
 * finish.
 *
 * If the retry gets 429 too, other clients are using up the limit, and pausing does not help. The
 * agent then stops pausing for UNPACED_MS, because each pause delays the check results of all its
 * services. */
static bool pause_if_rate_limited(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->agent;
    if (!x->paced || r->status != 429)
        return false;
    if (x->was_rate_limited)
        a->sync.unpaced_until_ms = loop_now_ms(a->loop) + UNPACED_MS;
    if (loop_now_ms(a->loop) < a->sync.unpaced_until_ms)
        return false;
    x->was_rate_limited = true;
    close_connection(x->connection);
    agent_set_timer(a, &x->timer, RATE_PAUSE_MS, send_after_pause, x);
    return true;
}

static void on_event(void *context, const struct dial_event *event)
{
    struct member_connection *c = context;
    struct upstream_request *x = c->exchange;
    struct http1_response r;
    if (!x) {
        close_connection(c);
        return;
    }
    buf_span(&c->in, event->in);
    if (event->state > DIAL_ENDED || (event->state == DIAL_ENDED && !c->in.len)) {
        fail(x, event->why ? event->why : "the target closed the connection",
             c->reused && !c->in.len);
        return;
    }
    if (event->state == DIAL_OPEN)
        send_request(x);
    enum http1_progress p = http1_read_response(
        &c->in, event->state == DIAL_ENDED, span_starts(buf_all(&x->request), SPAN("HEAD ")), &r);
    if (p == HTTP1_MALFORMED)
        fail(x, "the response is incomplete or not HTTP; is https:// missing?", false);
    else if (c->in.len > AGENT_RESPONSE_BYTES_MAX)
        fail(x, "the response is too large", false);
    else if (p == HTTP1_COMPLETE && reports_unavailable_member(&r))
        fail(x,
             span_is(r.body, CONSUL_LOADING_TEXT) ? CONSUL_LOADING_TEXT
                                                  : http_status_text(r.status),
             false);
    else if (p == HTTP1_COMPLETE && !pause_if_rate_limited(x, &r))
        deliver(c, &r);
}

static struct member_connection *open_connection(struct agent *a, size_t server)
{
    const struct agent_server *s = &a->servers.items[server];
    struct member_connection *c = mem_zero(&cli_heap, sizeof(*c));
    char why[TLS_WHY_MAX];
    bool again;
    if (s->tls && tls_context_refresh(a->tls, &again, why) != ERR_OK)
        AGENT_LOG("the changed certificates cannot be used: %s", why);
    *c = (struct member_connection){
        .agent = a, .next = a->connections, .place = &a->connections, .server = server
    };
    if (c->next)
        c->next->place = &c->next;
    a->connections = c;
    buf_open(&c->in, &cli_heap);
    struct agent_conn_options o = { s->address, .tls = s->tls ? a->tls : NULL, .to_member = true };
    c->link = agent_conn_open(a, &o, on_event, c);
    return c;
}

int64_t agent_connect_timeout_ms(const struct agent *a)
{
    return a->ttl_ms / 5 > AGENT_CONNECT_MS ? a->ttl_ms / 5 : AGENT_CONNECT_MS;
}

static void attempt(struct upstream_request *x)
{
    struct agent *a = x->agent;
    struct member_connection *c = a->connections;
    while (c && (c->exchange || c->server != x->server))
        c = c->next;
    x->connection = c ? c : open_connection(a, x->server);
    x->connection->exchange = x;
    if (c) {
        loop_timer_clear(a->loop, &c->idle);
        send_request(x);
    } else {
        int64_t ms = agent_connect_timeout_ms(a);
        agent_set_timer(a, &x->timer, ms < x->timeout_ms ? ms : x->timeout_ms, on_timeout, x);
    }
}

void agent_upstream_send_request(struct agent *a, struct upstream_request *request,
                                 struct span method, struct span target, struct span headers,
                                 struct span body)
{
    request->agent = a;
    request->server =
        request == &a->sync.heartbeat && a->no_quorum ? a->sync.next_to_query : a->servers.current;
    request->failed_servers = 0;
    request->sent = request->abandoned = request->was_rate_limited = false;
    buf_open(&request->request, &cli_heap);
    buf_format(&request->request, "%.*s %.*s HTTP/1.1\r\n%.*scontent-length: %zu\r\n\r\n",
               SPAN_ARG(method), SPAN_ARG(target), SPAN_ARG(headers), body.len);
    buf_span(&request->request, body);
    attempt(request);
}

struct span agent_build_node_name_and_token_headers(const struct agent *a, struct span token,
                                                    struct arena *arena)
{
    return arena_format_span(arena, CONSUL_NODE_HEADER ": %.*s\r\n%s%.*s%s", SPAN_ARG(a->node),
                             token.len ? "x-consul-token: " : "", SPAN_ARG(token),
                             token.len ? "\r\n" : "");
}

struct span agent_build_headers_for_client(const struct agent *a, struct span token,
                                           struct arena *arena)
{
    return ARENA_JOIN(arena, agent_build_node_name_and_token_headers(a, token, arena),
                      SPAN(CONSUL_RELAYED_HEADER ": true\r\n"));
}
