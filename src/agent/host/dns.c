/* Forwards DNS queries to the cluster members, over the transport (UDP or TCP) that the client
 * chose. If no member responds, or all answer SERVFAIL, the client gets the cached reply to the
 * same question.
 *
 * The question includes the DNSSEC bits and the client's subnet, but not the transport. A query
 * without any reply gets SERVFAIL. A member's REFUSED, even from a rate limit, removes the
 * cached reply. */
#include "agent/host/host_int.h"
#include "wire/dns/dns.h"

enum {
    DNS_ATTEMPT_MS = 1000,
    /* The timeout for the last member that is tried. It is longer than the others, because a member
     * may be waiting for its recursors. */
    DNS_LAST_ATTEMPT_MS = 4000,
    /* After DNS queries have failed over to another member, the agent retries its preferred member
     * at most once in this interval. Each retry delays queries if that member's DNS server is still
     * down. */
    DNS_FOLLOW_MS = 10000,
    DNS_FLAG_RESPONSE = 0x80,
    DNS_FLAG_AUTHORITATIVE = 0x04,
    DNS_FLAG_TRUNCATED = 0x02,
    DNS_FLAG_RECURSION = 0x80, /* in the second byte of the flags */
    DNS_FLAGS_RD_CD = 0x0110,
    DNS_CODE_MASK = 15,
};

struct dns_query {
    struct agent *agent;
    struct dns_query *next, **place;
    struct agent_client *client; /* NULL for UDP */
    struct udp_sender sender;
    struct arena arena;
    struct span message;
    struct span key, truncated_key; /* cache keys for a complete and for a truncated reply */
    struct dns_question question;
    uint16_t id; /* the query ID that is sent to the member */
    size_t server, tried;
    struct agent_conn *link;
    struct buf in;
    struct loop_timer timer;
};

static void free_query(void *context)
{
    struct dns_query *q = context;
    if (q->link)
        agent_conn_close(q->link);
    loop_timer_clear(q->agent->loop, &q->timer);
    *q->place = q->next;
    if (q->next)
        q->next->place = q->place;
    q->agent->n_queries--;
    buf_close(&q->in);
    arena_close(&q->arena);
    mem_free(&cli_heap, q, sizeof(*q));
}

void agent_dns_close(struct agent *a)
{
    while (a->queries)
        free_query(a->queries);
}

/* Appends the message with another ID, and with its length in front for TCP (RFC 1035 4.2.2). */
static void write_message(struct span message, uint16_t id, bool tcp, struct buf *out)
{
    const uint8_t front[] = { (uint8_t)(message.len >> 8), (uint8_t)message.len, (uint8_t)(id >> 8),
                              (uint8_t)id };
    buf_span(out, span_from(span_of(front, sizeof(front)), tcp ? 0 : 2));
    buf_span(out, span_from(message, 2));
}

static bool take_message(struct span in, struct span *out)
{
    struct span length;
    return span_take(&in, 2, &length) &&
           span_take(&in, (size_t)(length.data[0] << 8 | length.data[1]), out);
}

static bool has_question(const struct dns_query *q, struct span reply)
{
    struct span name = q->question.name;
    if (reply.len < DNS_QUESTION_AT + name.len + 4)
        return false;
    for (size_t i = 0; i < name.len; i++)
        if (http_lower(reply.data[DNS_QUESTION_AT + i]) != http_lower(name.data[i]))
            return false;
    return true;
}

/* Sends the reply with the query name spelled as this client sent it, because resolvers compare the
 * spelling. */
static void respond(struct dns_query *q, struct span reply)
{
    struct buf datagram, *out = q->client ? &q->client->out : &datagram;
    buf_open(&datagram, &cli_heap);
    write_message(reply, q->question.id, q->client != NULL, out);
    if (q->question.name.len && has_question(q, reply))
        memcpy(out->data + out->len - reply.len + DNS_QUESTION_AT, q->question.name.data,
               q->question.name.len);
    if (q->client)
        agent_client_finish_response(q->client);
    else
        (void)udp_send_to(q->agent->udp, &q->sender, buf_all(out));
    buf_close(&datagram);
    free_query(q);
}

static void respond_with_code(struct dns_query *q, enum dns_code code)
{
    uint8_t bytes[DNS_UDP_BYTES];
    struct dns_response answer;
    dns_begin_response(&answer, &q->question, bytes, sizeof(bytes));
    respond(q, span_of(bytes, dns_finish_response(&answer, code)));
}

/* Finds a cached reply to the query. The cache can hold two replies to one question: a complete
 * one, and a newer one that was truncated for UDP.
 *
 * A TCP client can use only the complete reply. A UDP client gets the complete reply if it is
 * longer than the truncated one and fits the client's size limit. Otherwise it gets the truncated
 * one. */
static bool find_cached(struct dns_query *q, struct span *reply)
{
    struct span truncated;
    int64_t age_ms;
    bool found = agent_cache_get(q->agent, q->key, reply, &age_ms);
    if (q->client || !agent_cache_get(q->agent, q->truncated_key, &truncated, &age_ms))
        return found;
    if (!found || reply->len <= truncated.len || reply->len > q->question.offered)
        *reply = truncated;
    return true;
}

/* Rebuilds a member's DNS reply with this client's size limit and OPT record. A cached reply may
 * have been made for a client with other EDNS settings. */
static struct span adapt_reply(struct dns_query *q, struct span reply)
{
    size_t limit = q->client ? DNS_TCP_BYTES : UDP_OUT_BYTES;
    struct dns_response answer;
    if (!q->client && limit > q->question.offered)
        limit = q->question.offered;
    if (limit > reply.len + DNS_UDP_BYTES)
        limit = reply.len + DNS_UDP_BYTES;
    dns_begin_response(&answer, &q->question, arena_alloc(&q->arena, limit), limit);
    enum dns_code code = dns_copy_recursor_reply(&answer, reply);
    /* Never mark a TCP response as truncated, because resolvers would discard it. */
    answer.cut = !q->client && (answer.cut || (reply.data[2] & DNS_FLAG_TRUNCATED));
    answer.authoritative = reply.data[2] & DNS_FLAG_AUTHORITATIVE;
    answer.recursion = reply.data[3] & DNS_FLAG_RECURSION;
    /* Declare the answer valid for exactly the subnet that the client sent (EDNS Client Subnet). */
    answer.scope = q->question.subnet.len ? q->question.subnet.data[2] : 0;
    return span_of(answer.data, dns_finish_response(&answer, code));
}

static bool respond_from_cache(struct dns_query *q)
{
    struct span reply;
    if (!find_cached(q, &reply))
        return false;
    q->agent->metrics.cached_answers++;
    respond(q, adapt_reply(q, reply));
    return true;
}

/* ---- forwarding queries to the members ---- */

/* Directs future DNS queries to the member `server_index`, which the agent has chosen by its
 * heartbeat responses. (DNS replies do not say whether a member has a quorum, or how old it is.)
 *
 * The member's DNS address is the one in --dns-servers with the same host as its HTTP address.
 * Several members may share a host, so the address at the same list position is tried first. */
void agent_dns_prefer_server(struct agent *a, size_t server_index)
{
    struct agent_servers *dns = &a->dns_servers;
    int64_t now_ms = loop_now_ms(a->loop);
    if (server_index == a->dns_followed && now_ms < a->dns_follow_ms)
        return;
    a->dns_followed = server_index;
    a->dns_follow_ms = now_ms + DNS_FOLLOW_MS;
    for (size_t i = 0; i < dns->n; i++) {
        size_t at = (server_index + i) % dns->n;
        if (strcmp(dns->items[at].address.host, a->servers.items[server_index].address.host) == 0) {
            dns->current = at;
            return;
        }
    }
}

static void attempt(struct dns_query *q);

static void fail(struct dns_query *q)
{
    struct agent *a = q->agent;
    agent_conn_close(q->link);
    q->link = NULL;
    agent_fail_over_from_server(&a->dns_servers, q->server);
    q->server = (q->server + 1) % a->dns_servers.n;
    if (++q->tried < a->dns_servers.n) {
        attempt(q);
    } else if (!respond_from_cache(q)) {
        a->metrics.dns_failures++;
        respond_with_code(q, DNS_SERVFAIL);
    }
}

/* While the cluster is unreachable, each query tries only one member, so that the client gets
 * SERVFAIL before its own timeout. The next query tries the next member. */
static void on_timeout(void *context)
{
    struct dns_query *q = context;
    if (!q->agent->reachable)
        q->tried = q->agent->dns_servers.n;
    fail(q);
}

static void on_reply(struct dns_query *q, struct span reply)
{
    if (reply.len < DNS_HEADER_BYTES || (reply.data[0] << 8 | reply.data[1]) != q->id ||
        !(reply.data[2] & DNS_FLAG_RESPONSE)) {
        fail(q);
        return;
    }
    int code = reply.data[3] & DNS_CODE_MASK;
    if (code == DNS_SERVFAIL) {
        fail(q);
        return;
    }
    bool keeps = (code == DNS_OK || code == DNS_NXDOMAIN) && has_question(q, reply);
    bool truncated = keeps && (reply.data[2] & DNS_FLAG_TRUNCATED);
    agent_cache_put(q->agent, q->truncated_key, truncated ? reply : SPAN_NONE);
    if (!truncated)
        agent_cache_put(q->agent, q->key, keeps ? reply : SPAN_NONE);
    respond(q, reply);
}

static void on_event(void *context, const struct dial_event *event)
{
    struct dns_query *q = context;
    struct span reply = event->in;
    if (event->state == DIAL_OPEN) {
        write_message(q->message, q->id, q->client != NULL, &q->in);
        agent_conn_send(q->link, buf_all(&q->in));
        buf_reset(&q->in);
        return;
    }
    if (q->client)
        buf_span(&q->in, event->in);
    if (q->client ? take_message(buf_all(&q->in), &reply) : event->state == DIAL_DATA)
        on_reply(q, reply);
    else if (event->state != DIAL_DATA)
        fail(q);
}

static void attempt(struct dns_query *q)
{
    struct agent *a = q->agent;
    struct agent_conn_options o = { a->dns_servers.items[q->server].address, .datagram = !q->client,
                                    .to_member = true };
    struct span cached;
    bool last = a->reachable && q->tried + 1 == a->dns_servers.n && !find_cached(q, &cached);
    buf_reset(&q->in);
    q->id = (uint16_t)loop_random();
    q->link = agent_conn_open(a, &o, on_event, q);
    agent_set_timer(a, &q->timer, last ? DNS_LAST_ATTEMPT_MS : DNS_ATTEMPT_MS, on_timeout, q);
}

/* Returns the cache key of a DNS query. It covers everything that affects the reply, except the
 * client's size limit and OPT record. A cached reply is adjusted to those when it is served. */
static struct span key_of(struct dns_query *q, bool truncated)
{
    const struct dns_question *d = &q->question;
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_format(&b, "dns %d %d %u %u %d ", truncated, d->flags & DNS_FLAGS_RD_CD, d->type, d->class,
               d->dnssec);
    buf_sized(&b, d->subnet);
    for (size_t i = 0; i < d->name.len; i++)
        buf_u8(&b, http_lower(d->name.data[i]));
    return arena_take(&q->arena, &b);
}

/* Parses a client's DNS message, and adds it to the agent's pending queries. Returns NULL if the
 * message is to be dropped. */
static struct dns_query *open_query(struct agent *a, struct span message)
{
    struct dns_query *q = mem_zero(&cli_heap, sizeof(*q));
    *q = (struct dns_query){
        .agent = a, .next = a->queries, .place = &a->queries, .server = a->dns_servers.current
    };
    if (q->next)
        q->next->place = &q->next;
    a->queries = q;
    a->n_queries++;
    a->metrics.dns_queries++;
    arena_open_small(&q->arena, &cli_heap);
    buf_open(&q->in, &cli_heap);
    q->message = arena_copy(&q->arena, message);
    if (dns_parse_query(q->message, &q->question))
        return q;
    free_query(q);
    return NULL;
}

static void start(struct dns_query *q)
{
    struct agent *a = q->agent;
    if (q->question.code != DNS_OK) {
        respond_with_code(q, q->question.code);
        return;
    }
    q->key = key_of(q, false);
    q->truncated_key = key_of(q, true);
    if (!a->reachable && respond_from_cache(q))
        return;
    if (a->n_queries <= AGENT_CLIENTS_MAX) {
        attempt(q);
        return;
    }
    a->metrics.overloads++;
    respond_with_code(q, DNS_SERVFAIL);
}

void agent_dns_on_udp_readable(void *agent, int fd, int events)
{
    struct agent *a = agent;
    struct udp_datagram *batch;
    size_t n = udp_receive(a->udp, &batch);
    (void)fd, (void)events;
    for (size_t i = 0; i < n; i++) {
        struct dns_query *q = open_query(a, batch[i].in);
        if (!q)
            continue;
        udp_get_sender(a->udp, i, &q->sender);
        start(q);
    }
}

bool agent_dns_handle_next_query(struct agent_client *c)
{
    struct span message;
    if (!take_message(buf_all(&c->in), &message))
        return false;
    struct dns_query *q = open_query(c->agent, message);
    buf_consume(&c->in, 2 + message.len);
    c->closing = !q;
    if (!q)
        return false;
    q->client = c;
    c->pending = q;
    c->cancel = free_query;
    start(q);
    return true;
}
