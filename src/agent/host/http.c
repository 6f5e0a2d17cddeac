/* Serves Consul's HTTP API by forwarding requests to a member. While no member can be reached, a
 * lookup gets the cached response to the last such lookup with the same credentials.
 *
 * A cached response has the headers X-Cache: HIT and Age. It never expires, unless the request has
 * ?max_stale or Cache-Control: stale-if-error. A blocking query whose index equals the cached one
 * waits for a member. A failed write is not retried, because it may have been applied. */
#include "agent/host/host_int.h"
#include "api/gateway/gateway.h"
#include "api/http/dry_run.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"

enum { HOLD_STEP_MS = 250 };

struct api_request {
    struct agent_client *client;
    struct arena arena;
    /* The request. It points into the client's HTTP parser, and is valid until the response is
     * sent. */
    struct http_request http;
    struct consul_call call;
    struct span token, headers;
    struct span key;     /* the cache key; empty if the response is never cached */
    int64_t deadline_ms; /* the time at which a blocking query's wait ends */
    /* True if the agent answers from its own registrations instead of relaying the member's
     * response; see local.c. */
    bool local;
    struct upstream_request exchange;
    struct loop_timer hold;
};

/* ---- responses ---- */

static void respond(struct agent_client *c, int status, const struct http_header *headers, size_t n,
                    struct span body)
{
    c->closing = c->closing || !http1_keep_alive(c->http);
    http1_respond(c->http, status, headers, n, body, !c->closing, &c->out);
    if (!c->closing)
        http1_next(c->http);
    agent_client_finish_response(c);
}

void agent_respond_text(struct agent_client *c, int status, struct span text)
{
    struct http_answer a;
    consul_build_text_response(status, text, &a);
    respond(c, status, a.headers, a.header_count, text);
}

void agent_forward_response_to_client(struct agent_client *c, const struct http1_response *r)
{
    struct http_header headers[HTTP1_RESPONSE_HEADERS_MAX];
    size_t n = 0;
    for (size_t i = 0; i < r->n_headers; i++) {
        struct span name = r->headers[i].name;
        if (!span_is(name, "connection") && !span_is(name, "keep-alive") &&
            !span_is(name, "content-length") && !span_is(name, "transfer-encoding") &&
            !span_is(name, CONSUL_QUORUM_HEADER) && !span_is(name, CONSUL_HISTORY_HEADER) &&
            !span_is(name, CONSUL_OPEN_HEADER))
            headers[n++] = r->headers[i];
    }
    respond(c, r->status, headers, n, r->body);
}

/* Responds that no member has answered. The error normally includes Consul's text "No known
 * Consul servers", because clients look for it. That text is left out if the request is a write
 * that may have been applied. */
void agent_respond_unreachable(struct agent_client *c, const struct upstream_request *request)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_format(&b,
               request->sent && !request->repeatable
                   ? "The member did not answer, and the write may have been applied: %s"
                   : "No known Consul servers: no member can be reached (%s)",
               request->why);
    agent_respond_text(c, 500, buf_all(&b));
    buf_close(&b);
}

/* ---- the cache ---- */

/* True if a member's response answers the lookup, rather than reporting a failure or a denied
 * request. That means 200, 404, or any response with X-Consul-Reason. The health endpoints send
 * that header, and use statuses such as 503 to report a service's health. */
static bool is_result(const struct http1_response *r)
{
    return r->status == 200 || r->status == 404 || http1_response_header(r, "x-consul-reason").len;
}

static const char *const kept_headers[] = { "content-type",         "x-consul-index",
                                            "x-consul-contenthash", "x-consul-reason",
                                            CONSUL_READABLE_HEADER, "x-consul-lastcontact" };
enum { KEPT_INDEX = 1, KEPT_HASH, KEPT_REASON, KEPT_READABLE, KEPT_LAG, KEPT_HEADERS };

static bool is_cacheable(const struct api_request *q)
{
    const struct consul_call *c = &q->call;
    struct span path = q->http.path;
    if (!span_is(q->http.method, "GET") || c->consistency == CONSUL_CONSISTENT)
        return false;
    if (span_starts(path, SPAN("/v1/query/")))
        return span_is(span_from(path, path.len - strlen("/execute")), "/execute");
    return c->kind == CONSUL_STATE || (c->op == CONSUL_KV && c->consistency == CONSUL_STALE) ||
           c->op == CONSUL_AGENT_SELF || c->op == CONSUL_AGENT_SERVICE || q->local ||
           c->op == CONSUL_CATALOG_DATACENTERS;
}

static enum err add_to_key(void *key, struct span name, struct span value)
{
    if (!span_is(name, "index") && !span_is(name, "wait") && !span_is(name, "hash") &&
        !span_is(name, "stale") && !span_is(name, "cached")) {
        buf_sized(key, name);
        buf_sized(key, value);
    }
    return ERR_OK;
}

static struct span credential_of(const struct api_request *q)
{
    struct span header;
    return !q->token.len && http_header_find(&q->http, "authorization", &header) ? header
                                                                                 : q->token;
}

static void open_key(struct buf *key, struct span credential)
{
    buf_open(key, &cli_heap);
    buf_text(key, "http ");
    buf_sized(key, credential);
}

void agent_evict_cache_if_token_invalid(struct agent *a, struct span credential,
                                        const struct http1_response *r)
{
    struct buf prefix;
    if (!r || r->status != 403 || !span_starts(r->body, SPAN("ACL not found")))
        return;
    agent_deny_offline_writes_for_token(a, credential);
    open_key(&prefix, credential);
    agent_cache_drop_prefix(a, buf_all(&prefix));
    buf_close(&prefix);
}

/* Returns the cache key. It includes every header and parameter that is sent to the member, and
 * therefore all credentials. */
static struct span key_of(struct api_request *q)
{
    struct buf b;
    open_key(&b, credential_of(q));
    buf_sized(&b, q->headers);
    buf_sized(&b, q->http.path);
    if (http_query_each(q->http.query, &q->arena, add_to_key, &b) != ERR_OK)
        buf_reset(&b);
    return arena_take(&q->arena, &b);
}

/* Caches a member's response. A refusal, such as 403, deletes the cached response instead, so that
 * a token that has lost access cannot read it later. A server failure or 429 changes nothing. */
static void remember(struct api_request *q, const struct http1_response *r)
{
    struct agent *a = q->client->agent;
    struct buf b;
    if (!q->key.len || (!is_result(r) && (r->status >= 500 || r->status == 429)))
        return;
    buf_open(&b, &cli_heap);
    if (is_result(r) && r->body.len < a->cache.bytes_max) {
        buf_varint(&b, (uint64_t)r->status);
        buf_varint(&b, a->sync.marks_version);
        for (size_t i = 0; i < KEPT_HEADERS; i++)
            buf_sized(&b, http1_response_header(r, kept_headers[i]));
        buf_span(&b, r->body);
    }
    agent_cache_put(a, q->key, buf_all(&b));
    buf_close(&b);
}

/* True if a cached response of this age is too old for the request's "Cache-Control:
 * stale-if-error=SECONDS" (RFC 5861 4). */
static bool is_too_old(const struct api_request *q, int64_t age_ms)
{
    struct span value;
    uint64_t seconds;
    return http_header_find(&q->http, "cache-control", &value) &&
           http_find_text(value, "stale-if-error=", &value) &&
           number_digits(span_from(value, span_starts(value, SPAN("\""))), &seconds) &&
           (uint64_t)age_ms / 1000 >= seconds;
}

static void free_request(void *context)
{
    struct api_request *q = context;
    agent_upstream_cancel_request(&q->exchange);
    loop_timer_clear(q->client->agent->loop, &q->hold);
    arena_close(&q->arena);
    mem_free(&cli_heap, q, sizeof(*q));
}

static void respond_locally(struct api_request *q, struct span members_answer, struct span readable,
                            bool current)
{
    struct http_answer out;
    agent_respond_from_local_state(q->client->agent, &q->call, q->token, members_answer, readable,
                                   current, &q->arena, &out);
    respond(q->client, out.status, out.headers, out.header_count, out.body);
    free_request(q);
}

static void send_to_member(struct api_request *q);

static bool respond_from_cache(struct api_request *q);

static void end_hold(void *context)
{
    struct api_request *q = context;
    struct agent *a = q->client->agent;
    if (a->reachable || !respond_from_cache(q))
        send_to_member(q);
}

/* Raises the X-Consul-Index of a cached catalog response to at least the request's ?index, so that
 * the client never sees the index go backward. Members do the same. Returns false if the client has
 * already seen newer data; the cached response must then not be used. */
static bool adapt_index(struct api_request *q, struct span *text, uint64_t *index)
{
    (void)number_digits(*text, index);
    if (!*index || *index >= q->call.index)
        return true;
    if (q->call.kind == CONSUL_STATE)
        *index = consul_keep_index_monotonic(*index, q->call.index);
    *text = arena_format_span(&q->arena, "%llu", (unsigned long long)*index);
    return !consul_client_has_seen_newer_index(*index, q->call.index);
}

/* Updates the staleness header of a cached response. *text holds the milliseconds of lag that the
 * member reported, and `age_ms`, the time spent in the cache, is added to it. Returns false if the
 * sum exceeds the request's ?max_stale. */
static bool adapt_lag(struct api_request *q, struct span *text, int64_t age_ms)
{
    uint64_t lag_ms = 0;
    (void)number_digits(*text, &lag_ms);
    lag_ms += (uint64_t)age_ms;
    *text = arena_format_span(&q->arena, "%llu", (unsigned long long)lag_ms);
    return !q->call.max_stale_ms || lag_ms <= (uint64_t)q->call.max_stale_ms;
}

/* Tries to serve the request from the cache. Returns true if the caller has nothing left to do: the
 * request is answered, or it is a blocking query that now waits for a member. */
static bool respond_from_cache(struct api_request *q)
{
    struct agent *a = q->client->agent;
    struct span body, kept[KEPT_HEADERS];
    uint64_t index = 0, status, marks_version;
    int64_t age_ms;
    if (!q->key.len || !agent_cache_get(a, q->key, &body, &age_ms) || is_too_old(q, age_ms) ||
        !span_varint(&body, &status) || !span_varint(&body, &marks_version))
        return false;
    struct http_answer out = { .status = (int)status };
    for (size_t i = 0; i < KEPT_HEADERS; i++)
        if (!span_sized(&body, SIZE_MAX, &kept[i]))
            return false;
    if (q->local) {
        respond_locally(q, body, kept[KEPT_READABLE],
                        status != 404 && marks_version == a->sync.marks_version);
        return true;
    }
    if (!adapt_index(q, &kept[KEPT_INDEX], &index) || !adapt_lag(q, &kept[KEPT_LAG], age_ms))
        return false;
    bool unchanged = (index && index == q->call.index) ||
                     (q->call.hash.len && span_equal(q->call.hash, kept[KEPT_HASH]));
    if (unchanged && loop_now_ms(a->loop) < q->deadline_ms) {
        agent_set_timer(a, &q->hold, HOLD_STEP_MS, end_hold, q);
        return true;
    }
    for (size_t i = 0; i <= KEPT_REASON; i++)
        if (kept[i].len)
            http_answer_add_header(&out, kept_headers[i], kept[i]);
    http_answer_add_header(&out, "x-cache", SPAN("HIT"));
    http_answer_add_header(&out, "age",
                           arena_format_span(&q->arena, "%lld", (long long)age_ms / 1000));
    http_answer_add_header(&out, "x-consul-knownleader", SPAN("false"));
    http_answer_add_header(&out, "x-consul-lastcontact", kept[KEPT_LAG]);
    http_answer_add_header(&out, "x-consul-effective-consistency", SPAN("stale"));
    a->metrics.cached_answers++;
    respond(q->client, out.status, out.headers, out.header_count, body);
    free_request(q);
    return true;
}

/* Tries to answer the request from the cache or from the agent's own registrations. Returns false
 * if only a member can answer it. */
static bool respond_without_member(struct api_request *q)
{
    if (respond_from_cache(q))
        return true;
    if (!q->local || !agent_all_registrations_use_token(q->client->agent, q->token))
        return false;
    respond_locally(q, SPAN_NONE, SPAN_NONE, false);
    return true;
}

/* ---- forwarding a request to a member ---- */

static void on_response(struct upstream_request *x, const struct http1_response *r)
{
    struct api_request *q = x->context;
    agent_evict_cache_if_token_invalid(q->client->agent, credential_of(q), r);
    if (r)
        remember(q, r);
    if (r && q->local && is_result(r)) {
        respond_locally(q, r->body, http1_response_header(r, CONSUL_READABLE_HEADER),
                        r->status != 404);
        return;
    }
    if (r) {
        agent_forward_response_to_client(q->client, r);
    } else if (respond_without_member(q)) {
        return;
    } else {
        agent_respond_unreachable(q->client, x);
    }
    free_request(q);
}

static void send_to_member(struct api_request *q)
{
    const struct http_request *http = &q->http;
    struct span readable =
        q->local ? agent_read_permission_header(q->client->agent, &q->call, q->token, &q->arena)
                 : SPAN_NONE;
    agent_upstream_send_request(
        q->client->agent, &q->exchange, http->method,
        ARENA_JOIN(&q->arena, http->path, http->query.len ? SPAN("?") : SPAN_NONE, http->query),
        ARENA_JOIN(&q->arena, q->headers, readable), http->body);
}

static struct span headers_for_member(struct api_request *q)
{
    static const char *const names[] = { "authorization",      "content-type", "x-consul-namespace",
                                         "x-consul-partition", "dry_run",      "dry-run" };
    struct span value;
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_span(&b, agent_build_headers_for_client(q->client->agent, q->token, &q->arena));
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
        if (http_header_find(&q->http, names[i], &value))
            buf_format(&b, "%s: %.*s\r\n", names[i], SPAN_ARG(value));
    return arena_take(&q->arena, &b);
}

static enum err add_unless_local(void *query, struct span name, struct span value)
{
    struct buf *b = query;
    if (span_is(name, "filter") || span_is(name, "format") || span_is(name, "pretty"))
        return ERR_OK;
    buf_text(b, b->len ? "&" : "");
    percent_encode(name, "", b);
    buf_text(b, "=");
    percent_encode(value, "", b);
    return ERR_OK;
}

/* Prepares a read that the agent answers from its own registrations. Such a read is still forwarded
 * to a member, to learn what the caller may read. The filter and format parameters are removed from
 * the forwarded query.
 *
 * Returns false if the request is not such a read, or is invalid. An invalid request is forwarded
 * unchanged, for the member to reject. */
static bool make_local(struct api_request *q)
{
    struct http_answer refusal;
    struct buf b;
    if (!consul_is_agent_local_read(&q->call) ||
        !consul_parse_request(&q->http, &q->arena, &q->call, &refusal))
        return false;
    buf_open(&b, &cli_heap);
    bool ok = http_query_each(q->http.query, &q->arena, add_unless_local, &b) == ERR_OK;
    struct span query = arena_take(&q->arena, &b);
    q->http.query = ok ? query : q->http.query;
    return ok;
}

/* Removes ?wait from the query, because each attempt adds the remaining wait time. */
static struct span without_wait(struct span query, struct arena *arena)
{
    struct buf b;
    bool skips = false;
    buf_open(&b, &cli_heap);
    for (size_t i = 0; i < query.len; i++) {
        if (!i || query.data[i - 1] == '&')
            skips = span_starts(span_from(query, i), SPAN("wait="));
        if (!skips)
            buf_u8(&b, query.data[i]);
    }
    return arena_take(arena, &b);
}

/* A lock's holder watches its key with consistent reads, and stops its work when they fail. That
 * must happen before the cluster gives the lock to another host, so they do not try each member
 * while the agent is cut off. Returns true if the request was refused. */
static bool refuse_if_cut_off(struct api_request *q)
{
    const struct agent *a = q->client->agent;
    if (q->call.consistency != CONSUL_CONSISTENT || !span_is(q->http.method, "GET") ||
        (q->call.kind != CONSUL_KEYS && q->call.kind != CONSUL_STATE) ||
        (a->reachable && loop_now_ms(a->loop) - a->sync.quorum_seen_ms <= a->ttl_ms))
        return false;
    agent_respond_text(q->client, 500,
                       a->reachable ? SPAN("No cluster leader: no member with a quorum answers")
                                    : SPAN("No known Consul servers: no member can be reached"));
    free_request(q);
    return true;
}

void agent_fail_reads_if_cut_off(struct agent *a)
{
    for (struct agent_client *c = a->clients; c; c = c->next)
        if (c->pending && c->cancel == free_request)
            (void)refuse_if_cut_off(c->pending);
}

static void pass_on(struct api_request *q, bool understood)
{
    struct agent *a = q->client->agent;
    const struct consul_call *c = &q->call;
    bool reads = span_is(q->http.method, "GET");
    q->local = understood && make_local(q);
    int64_t wait_ms = !understood ? CONSUL_WAIT_MAX_MS : c->blocks || c->hash.len ? c->wait_ms : 0;
    q->headers = headers_for_member(q);
    q->key = understood && is_cacheable(q) ? key_of(q) : SPAN_NONE;
    q->deadline_ms = loop_now_ms(a->loop) + wait_ms;
    q->exchange =
        (struct upstream_request){ .done = on_response,
                                   .context = q,
                                   .timeout_ms = AGENT_REQUEST_MS + wait_ms + wait_ms / 16,
                                   .repeatable = reads || c->op == CONSUL_SESSION_RENEW,
                                   .wait_end_ms = understood && wait_ms ? q->deadline_ms : 0 };
    if (q->exchange.wait_end_ms)
        q->http.query = without_wait(q->http.query, &q->arena);
    q->client->pending = q;
    q->client->cancel = free_request;
    if (!refuse_if_cut_off(q) && (a->reachable || !respond_without_member(q)))
        send_to_member(q);
}

/* ---- requests ---- */

/* Returns the request's token. Like a member, it tries X-Consul-Token, then ?token=, then the
 * Authorization header. Without any of these, returns the agent's default token, which is only for
 * the host's own processes. */
static struct span token_of(struct api_request *q)
{
    struct span token;
    bool found;
    if (http_header_find(&q->http, "x-consul-token", &token) && token.len)
        return token;
    if (http_query(q->http.query, "token", &q->arena, &token, &found) == ERR_OK && found &&
        token.len)
        return token;
    if (!http_header_find(&q->http, "authorization", &token))
        return q->client->tls ? SPAN_NONE : q->client->agent->default_token;
    bool bearer = token.len > 7 && http_is_word(span_of(token.data, 7), "bearer ");
    return bearer ? http_trim(span_from(token, 7)) : SPAN_NONE;
}

static void reload(struct api_request *q)
{
    struct agent *a = q->client->agent;
    struct span why;
    if (!agent_is_own_token(a, a->token.len ? q->token : SPAN_NONE))
        agent_respond_text(
            q->client, 403,
            SPAN("Permission denied: use the agent's token, or send the agent SIGHUP"));
    else if (http_wants_dry_run(&q->http, &q->arena))
        agent_respond_text(q->client, 400, SPAN("A reload has no dry run"));
    else if (agent_reload(a, &why, &q->arena))
        agent_respond_text(q->client, 200, SPAN_NONE);
    else
        agent_respond_text(q->client, 500, why);
}

static void respond_with_metrics(struct api_request *q)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    agent_write_metrics(q->client->agent, &b);
    agent_respond_text(q->client, 200, buf_all(&b));
    buf_close(&b);
}

static bool is_route(const struct api_request *q, const char *method, const char *path)
{
    return span_is(q->http.method, method) && span_is(q->http.path, path);
}

/* Checks Host and Origin to reject requests from web pages. The agent must do this itself, because
 * it forwards neither header to the member. */
static enum err check_access(const struct api_request *q)
{
    const struct options *o = q->client->agent->options;
    struct gateway_access access = { .cors = "", .hosts = option_text_or(o, "host-whitelist", "") };
    struct http_header cors[GATEWAY_CORS_HEADERS];
    size_t n;
    bool secure = q->client->tls != NULL;
    if (agent_is_service_or_check_write(&q->call) && !gateway_same_place(&q->http, secure))
        /* Reject cross-site writes whatever their method. Some Consul routes write on GET, so a
         * link on another site could trigger them. */
        return ERR_ORIGIN;
    return gateway_access(&access, &q->http, secure, cors, &n);
}

/* Returns why a client of --listen-https may not make this request, or NULL. Without a token, its
 * registrations would be kept up with the agent's token. The agent's own routes are refused because
 * no member validates their token. */
static const char *refusal_for_guest(const struct api_request *q)
{
    if (!q->client->tls)
        return NULL;
    if (is_route(q, "GET", "/metrics") || is_route(q, "PUT", "/v1/agent/reload"))
        return "Permission denied: this path is served only at the agent's --listen address";
    return q->token.len ? NULL
                        : "Permission denied: requests to the agent's --listen-https address need "
                          "a token in X-Consul-Token";
}

static void handle(struct api_request *q)
{
    struct agent_client *c = q->client;
    struct http_answer refusal;
    bool understood = consul_parse_route_and_query(&q->http, &q->arena, &q->call, &refusal);
    bool writes = agent_is_service_or_check_write(&q->call);
    enum err access = check_access(q);
    q->token = token_of(q);
    const char *forbidden = refusal_for_guest(q);
    if (access != ERR_OK) {
        agent_respond_text(c, err_http(access), span_text(err_text(access)));
    } else if (forbidden) {
        agent_respond_text(c, 403, span_text(forbidden));
    } else if (!consul_token_is_valid_header_value(q->token)) {
        agent_respond_text(c, 403, SPAN("ACL not found"));
    } else if (is_route(q, "GET", "/metrics")) {
        respond_with_metrics(q);
    } else if (is_route(q, "PUT", "/v1/agent/reload")) {
        reload(q);
    } else if (writes && !understood) {
        respond(c, refusal.status, refusal.headers, refusal.header_count, refusal.body);
    } else if ((writes || q->call.op == CONSUL_SESSION_CREATE) && !c->agent->joined) {
        agent_respond_text(c, 500,
                           arena_format_span(&q->arena, "The agent has not registered its node: %s",
                                             c->agent->sync.why));
    } else if (writes) {
        agent_queue_client_write(c, &q->http, q->token);
    } else {
        pass_on(q, understood);
        return;
    }
    free_request(q);
}

bool agent_http_handle_next_request(struct agent_client *c)
{
    struct http_request http;
    size_t used = 0;
    enum err e = http1_feed(c->http, buf_all(&c->in), &used);
    if (e != ERR_OK) {
        c->closing = true;
        agent_respond_text(c, err_http(e), span_text(err_text(e)));
        return false;
    }
    buf_consume(&c->in, used);
    if (!http1_request(c->http, &http)) {
        if (http1_wants_continue(c->http))
            buf_text(&c->out, "HTTP/1.1 100 Continue\r\n\r\n");
        return false;
    }
    struct api_request *q = mem_zero(&cli_heap, sizeof(*q));
    q->client = c;
    q->http = http;
    arena_open_small(&q->arena, &cli_heap);
    c->agent->metrics.requests++;
    handle(q);
    return true;
}
