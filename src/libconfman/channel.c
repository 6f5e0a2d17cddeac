/* One connection: HTTP/2 over a socket that does not wait, over TLS when asked. */
#include <stdio.h>
#include <stdlib.h>
#include "libconfman/confman_int.h"

enum { READ_BYTES = 64 << 10, WIRE_BYTES = 256 << 10, STREAM_WINDOW = 4 << 20 };

/* ---- what comes ---- */

static void on_response(void *context, struct h2_stream *s, int status,
                        const struct http_header *headers, size_t n)
{
    struct rpc *call = h2_stream_user(s);
    if (!call)
        return;
    call->http = status;
    call->status = grpc_status(headers, n, &call->text);
    for (size_t i = 0; i < n; i++) {
        session_save_token_from_response_header(context, call, &headers[i]);
        if (span_is(headers[i].name, "cache-control"))
            call->no_store = http_lists(headers[i].value, "no-store");
        if (span_is(headers[i].name, "retry-after") && headers[i].value.len < 8) {
            char text[8] = "";
            memcpy(text, headers[i].value.data, headers[i].value.len);
            call->retry_after_ms = (int64_t)atoi(text) * 1000;
        }
    }
}

static void on_data(void *context, struct h2_stream *s, struct span data)
{
    struct channel *k = context;
    struct rpc *call = h2_stream_user(s);
    if (!call)
        return;
    if (call->in.len + data.len > ANSWER_BYTES_MAX) {
        error_set(&call->error, CONFMAN_PROTOCOL, "the answer has more than %d bytes",
                  (int)ANSWER_BYTES_MAX);
        h2_reset(s, H2_CANCEL);
        return;
    }
    buf_span(&call->in, data);
    if (call->on_data)
        call->on_data(k->client, call);
}

static void on_trailers(void *context, struct h2_stream *s, const struct http_header *headers,
                        size_t n)
{
    struct rpc *call = h2_stream_user(s);
    (void)context;
    if (call)
        call->status = grpc_status(headers, n, &call->text);
}

static void on_end(void *context, struct h2_stream *s)
{
    struct rpc *call = h2_stream_user(s);
    (void)context;
    if (call)
        call->ended = true;
}

static void on_close(void *context, struct h2_stream *s, uint32_t code)
{
    struct channel *k = context;
    struct rpc *call = h2_stream_user(s);
    if (!call)
        return;
    call->channel = NULL;
    call->h2 = NULL;
    rpc_over(k->client, call, call->ended, code);
}

static const struct h2_events events = { .on_response = on_response,
                                         .on_data = on_data,
                                         .on_trailers = on_trailers,
                                         .on_end = on_end,
                                         .on_close = on_close };

/* ---- bytes ---- */

static void broke(struct channel *k, const char *why)
{
    if (!k->broken)
        snprintf(k->client->why, sizeof(k->client->why), "%.120s: %.250s", k->address, why);
    if (k->state != CHANNEL_READY && k->addresses_left)
        k->address_failed = true;
    else
        k->broken = true; /* closed at the turn's end: we may be in the middle of it */
}

/* ERR_IO: broken. */
static void write_wire(struct channel *k)
{
    while (k->wire.len) {
        long n = tcp_write(k->fd, buf_all(&k->wire));
        if (n == TCP_AGAIN)
            break;
        if (n <= 0) {
            broke(k, "the connection broke");
            return;
        }
        buf_consume(&k->wire, (size_t)n);
    }
    int want = LOOP_READ | (k->wire.len ? LOOP_WRITE : 0);
    if (want != k->events)
        loop_change(k->client->loop, k->fd, want);
    k->events = want;
}

static void flush(struct channel *k)
{
    if (k->state < CHANNEL_SHAKING || k->broken)
        return;
    if (k->h2 && h2_wants_write(k->h2) && k->wire.len < WIRE_BYTES) {
        struct buf *out = k->tls ? &k->plain : &k->wire;
        h2_output(k->h2, out, WIRE_BYTES);
        if (k->tls && k->plain.len && tls_write(k->tls, buf_all(&k->plain), &k->wire) != ERR_OK)
            broke(k, tls_why(k->tls));
        buf_shrink(&k->plain, WIRE_BYTES);
    }
    if (!k->broken && k->wire.len)
        write_wire(k);
}

static void ready(struct channel *k)
{
    struct h2_limits limits;
    h2_limits_default(&limits);
    limits.stream_window = STREAM_WINDOW;
    k->state = CHANNEL_READY;
    k->heard_ms = client_now(k->client);
    k->h2 = h2_open(&k->client->alloc, H2_CLIENT, &limits, &events, k);
}

static void take_plain(struct channel *k, struct span plain)
{
    if (k->h2 && plain.len && h2_feed(k->h2, plain) != ERR_OK)
        broke(k, "it does not speak HTTP/2: is it a confman server?");
    if (k->h2 && h2_done(k->h2))
        broke(k, "the server has closed the connection");
}

static void take_bytes(struct channel *k, struct span in)
{
    bool ended = false;
    if (!k->tls) {
        take_plain(k, in);
        return;
    }
    buf_reset(&k->plain);
    if (tls_feed(k->tls, in, &k->plain, &k->wire, &ended) != ERR_OK) {
        broke(k, tls_why(k->tls));
        return;
    }
    if (k->state == CHANNEL_SHAKING && tls_ready(k->tls)) {
        if (!tls_is_h2(k->tls)) {
            broke(k, "TLS without HTTP/2: is it a confman server?");
            return;
        }
        ready(k);
    }
    take_plain(k, buf_all(&k->plain));
    buf_shrink(&k->plain, WIRE_BYTES);
    if (ended)
        broke(k, "the server has closed the connection");
}

static void connected(struct channel *k)
{
    char why[TCP_WHY_MAX];
    struct tcp_address a;
    bool refused;
    if (tcp_connect_done(k->fd, &refused, why) != ERR_OK) {
        broke(k, why);
        return;
    }
    bool named = tcp_parse(k->address, &a, NULL) == ERR_OK && a.port[0] && a.host[0];
    if (a.port[0])
        tcp_keep(k->fd, 10 * SILENCE_MS);
    if (!k->client->tls) {
        ready(k);
        return;
    }
    /* A certificate may have been renewed. Files that are half written leave the old one in use. */
    char unusable[TLS_WHY_MAX];
    bool renewed;
    enum err ignored = tls_context_refresh(k->client->tls, &renewed, unusable);
    (void)ignored;
    k->state = CHANNEL_SHAKING;
    k->tls = tls_open(k->client->tls, named ? a.host : "localhost");
    tls_resume(k->tls, k->address);
    if (tls_start(k->tls, &k->wire) != ERR_OK)
        broke(k, tls_why(k->tls));
}

static void on_socket(void *context, int fd, int what)
{
    static const size_t most = READ_BYTES;
    struct channel *k = context;
    if (k->broken || k->address_failed)
        return;
    if (k->state == CHANNEL_CONNECTING) {
        connected(k);
        if (!k->broken && !k->address_failed)
            write_wire(k);
        return;
    }
    if (what & LOOP_READ) {
        struct buf in;
        buf_open(&in, &k->client->alloc);
        long n = tcp_read(fd, buf_room(&in, most), most);
        if (n == 0 || n == TCP_GONE) {
            broke(k, "the connection broke");
        } else if (n > 0) {
            k->heard_ms = client_now(k->client);
            take_bytes(k, span_of(in.data, (size_t)n));
        }
        buf_close(&in);
    }
    if (!k->broken && what & LOOP_WRITE)
        write_wire(k);
}

/* ---- connecting ---- */

/* Returns ERR_NOT_FOUND if the host is a name. */
static enum err open_socket(struct channel *k, const struct tcp_address *a, char *why)
{
    bool refused;
    int fd;
    enum err e = tcp_connect_start(a, &fd, &refused, why);
    if (e != ERR_OK)
        return e;
    k->fd = fd;
    k->state = CHANNEL_CONNECTING;
    k->since_ms = client_now(k->client);
    k->events = LOOP_READ | LOOP_WRITE;
    loop_watch(k->client->loop, k->fd, k->events, on_socket, k);
    return ERR_OK;
}

static void close_socket(struct channel *k)
{
    if (k->tls)
        tls_close(k->tls);
    if (k->fd >= 0) {
        loop_unwatch(k->client->loop, k->fd);
        tcp_close(k->fd);
    }
    k->tls = NULL;
    k->fd = -1;
    buf_reset(&k->wire);
}

static void try_next_address(struct channel *k)
{
    char why[TCP_WHY_MAX] = "the resolver returned an invalid address";
    struct tcp_address a;
    CHECK(k->addresses_left > 0 && tcp_parse(k->address, &a, NULL) == ERR_OK);
    const char *address = k->addresses.addresses[k->next_address++ % k->addresses.n];
    close_socket(k);
    k->addresses_left--;
    k->address_failed = false;
    snprintf(a.host, sizeof(a.host), "%s", address);
    snprintf(k->name->tried, sizeof(k->name->tried), "%s", address);
    if (open_socket(k, &a, why) != ERR_OK)
        broke(k, why);
}

/* Takes the result of the name's lookup, if it has ended. A failure keeps the old addresses. */
static void collect_lookup(struct server_name *name)
{
    const struct lookup_result *r = name->lookup ? dns_lookup_get_result(name->lookup) : NULL;
    if (!r)
        return;
    if (r->n || !name->known.n)
        name->known = *r;
    dns_lookup_close(name->lookup);
    name->lookup = NULL;
}

/* Every connection resolves the name again, but shares a lookup that is still running. */
static void start_resolving(struct channel *k, const char *host)
{
    struct confman *c = k->client;
    struct server_name **slot = &c->names[1 + k->endpoint];
    if (!*slot)
        *slot = mem_zero(&c->alloc, sizeof(**slot));
    struct server_name *name = k->name = *slot;
    if (strcmp(name->host, host) != 0) {
        dns_lookup_close(name->lookup);
        *name = (struct server_name){ .lookup = NULL };
        snprintf(name->host, sizeof(name->host), "%s", host);
    }
    collect_lookup(name);
    if (!name->lookup)
        name->lookup = dns_lookup_start(c, host);
    k->state = CHANNEL_RESOLVING;
}

/* A slow resolver must not delay a reconnection, or leases would expire. */
static void continue_resolving(struct channel *k)
{
    struct server_name *name = k->name;
    int64_t waited_ms = client_now(k->client) - k->since_ms;
    collect_lookup(name);
    if (name->lookup && waited_ms < (name->known.n ? LOOKUP_MS : CONNECT_MS))
        return;
    if (!name->known.n) {
        broke(k, name->lookup ? "the name was not resolved in time" : name->known.why);
        return;
    }
    k->addresses = name->known;
    k->addresses_left = name->known.n;
    for (size_t i = 0; i < name->known.n; i++)
        if (strcmp(name->known.addresses[i], name->tried) == 0)
            k->next_address = i + 1;
    try_next_address(k);
}

void channel_turn(struct channel *k)
{
    if (k->broken)
        return;
    if (k->state == CHANNEL_RESOLVING)
        continue_resolving(k);
    else if (k->state != CHANNEL_READY && client_now(k->client) - k->since_ms > CONNECT_MS)
        broke(k, "cannot connect in time");
    if (!k->address_failed)
        flush(k);
    while (k->address_failed)
        try_next_address(k);
}

void channel_forget_names(struct confman *c)
{
    for (size_t i = 0; i < sizeof(c->names) / sizeof(*c->names); i++) {
        if (!c->names[i])
            continue;
        dns_lookup_close(c->names[i]->lookup);
        mem_free(&c->alloc, c->names[i], sizeof(*c->names[i]));
        c->names[i] = NULL;
    }
}

/* ---- life ---- */

struct channel *channel_open(struct confman *c, int endpoint, const char *address)
{
    struct tcp_address a;
    char why[TCP_WHY_MAX] = "not an address";
    struct channel *k = mem_zero(&c->alloc, sizeof(*k));
    *k = (struct channel){ .client = c, .endpoint = endpoint, .fd = -1, .since_ms = client_now(c) };
    snprintf(k->address, sizeof(k->address), "%s", address);
    enum err e = tcp_parse(address, &a, NULL);
    if (e == ERR_OK && a.port[0] && !a.host[0])
        snprintf(a.host, sizeof(a.host), "127.0.0.1");
    if (e == ERR_OK)
        e = open_socket(k, &a, why);
    if (e == ERR_NOT_FOUND) {
        start_resolving(k, a.host);
    } else if (e != ERR_OK) {
        snprintf(c->why, sizeof(c->why), "%.*s: %.200s", 150, address, why);
        mem_free(&c->alloc, k, sizeof(*k));
        return NULL;
    }
    bool v6 = strchr(a.host, ':') != NULL;
    snprintf(k->authority, sizeof(k->authority), v6 ? "[%s]%s%s" : "%s%s%s",
             a.port[0] ? a.host : "localhost", a.port[0] ? ":" : "", a.port);
    buf_open(&k->wire, &c->alloc);
    buf_open(&k->plain, &c->alloc);
    return k;
}

void channel_close(struct channel *k)
{
    struct confman *c = k->client;
    k->broken = true;
    client_channel_gone(c, k); /* first, so that no call comes back to it */
    if (k->h2)
        h2_close(k->h2); /* on_close for every call that it has */
    close_socket(k);
    buf_close(&k->wire);
    buf_close(&k->plain);
    mem_free(&c->alloc, k, sizeof(*k));
}

/* ---- calls ---- */

static struct h2_stream *ask_http(struct channel *k, struct rpc *call)
{
    struct buf bearer;
    struct confman *c = k->client;
    buf_open(&bearer, &c->alloc);
    buf_text(&bearer, "Bearer ");
    buf_span(&bearer, buf_all(&c->token));
    struct http_header headers[15] = {
        { SPAN(":method"), buf_all(&call->method) },
        { SPAN(":scheme"), k->tls ? SPAN("https") : SPAN("http") },
        { SPAN(":authority"), span_text(k->authority) },
        { SPAN(":path"), buf_all(&call->path) },
    };
    size_t n = 4;
    char room[CONFMAN_SESSION_MAX];
    struct span session = session_get_token_for_call(c, call, room);
    if (session.len)
        headers[n++] = (struct http_header){ SPAN("x-confman-session"), session };
    if (c->token.len)
        headers[n++] = (struct http_header){ SPAN("authorization"), buf_all(&bearer) };
    if (call->body.len)
        headers[n++] = (struct http_header){ SPAN("content-type"), SPAN("application/json") };
    headers[n++] = (struct http_header){ SPAN("x-confman-client"), buf_all(&c->labels) };
    if (c->project)
        headers[n++] = (struct http_header){ SPAN("x-confman-project"), span_text(c->project) };
    /* With both, the server looks services up as it does for a key of that environment. */
    if (c->project && c->environment && !call->writes)
        headers[n++] =
            (struct http_header){ SPAN("x-confman-environment"), span_text(c->environment) };
    if (call->stream)
        headers[n++] = (struct http_header){ SPAN("x-confman-acks"), SPAN("applied") };
    if (call->id.len)
        headers[n++] = (struct http_header){ SPAN("idempotency-key"), buf_all(&call->id) };
    if (call->policy)
        headers[n++] = (struct http_header){ SPAN("x-confman-policy"), span_text(call->policy) };
    if (call->present)
        headers[n++] = (struct http_header){ SPAN("if-match"), SPAN("*") };
    struct h2_stream *s = h2_request(k->h2, headers, n, !call->body.len);
    buf_close(&bearer);
    if (s && call->body.len)
        h2_write(s, buf_all(&call->body), true);
    return s;
}

static void put_message(struct h2_stream *s, struct span message)
{
    struct buf *out = h2_write_begin(s);
    size_t start = grpc_message_begin(out);
    buf_span(out, message);
    grpc_message_end(out, start);
    h2_write_end(s, true);
}

bool channel_send(struct channel *k, struct rpc *call)
{
    struct confman *c = k->client;
    CHECK(k->state == CHANNEL_READY && !call->h2);
    call->http = 0;
    call->status = -1;
    call->ended = call->no_store = false;
    call->retry_after_ms = 0;
    call->error = (struct confman_error){ .code = CONFMAN_OK };
    buf_reset(&call->in);
    buf_reset(&call->text);
    if (!h2_streams(k->h2))
        k->heard_ms = client_now(c); /* from now on it owes us something */
    if (call->grpc) {
        call->h2 = grpc_request(k->h2, span_text(k->authority), buf_all(&call->path),
                                k->tls != NULL, buf_all(&c->token));
        if (call->h2 && call->body.len)
            put_message(call->h2, buf_all(&call->body));
    } else {
        call->h2 = ask_http(k, call);
    }
    if (!call->h2)
        return false;
    call->channel = k;
    h2_stream_set_user(call->h2, call);
    return true;
}
