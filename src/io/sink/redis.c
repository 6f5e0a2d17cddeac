/* The Redis connection, over TCP or TLS, to a single server, to the master named by sentinels, or
 * to one node of a cluster. It uses wire/resp, because Debian 12's hiredis has no TLS. */
#include <stdio.h>
#include "base/arena.h"
#include "io/sink/sink.h"
#include "io/tcp/tcp.h"
#include "io/tls/tls.h"

enum { READ_BYTES = 64 << 10, SENTINEL_MS = 2000, NAME_MAX_BYTES = 200, SCAN_KEYS_MAX = 1 << 20 };

struct redis {
    struct alloc *alloc;
    struct sink_error *error;
    struct redis_options o;
    char master[NAME_MAX_BYTES]; /* the master's name at the sentinels; "" without sentinels */
    const char *database;
    struct tcp_address address;
    int fd;
    struct tls_context *context;
    struct tls *tls;
    struct buf in, out, wire;
    size_t taken; /* bytes of the input buffer that are already parsed */
    bool cluster;
};

/* ---- reading and writing ---- */

static bool broken(struct redis *r, const char *why)
{
    return sink_set_error(r->error, false, "%s:%s: %s", r->address.host, r->address.port, why);
}

static bool flush(struct redis *r)
{
    struct buf *b = r->tls ? &r->wire : &r->out;
    if (r->tls && r->out.len && tls_ready(r->tls)) {
        if (tls_write(r->tls, buf_all(&r->out), &r->wire) != ERR_OK)
            return broken(r, tls_why(r->tls));
        buf_reset(&r->out);
    }
    for (struct span left = buf_all(b); left.len;) {
        long n = tcp_write(r->fd, left);
        if (n <= 0)
            return broken(r, "the connection broke");
        left = span_from(left, (size_t)n);
    }
    buf_reset(b);
    return true;
}

static bool receive(struct redis *r)
{
    uint8_t bytes[READ_BYTES];
    bool ended = false;
    long n = tcp_read(r->fd, bytes, sizeof(bytes));
    if (n <= 0)
        return broken(r, n == TCP_AGAIN ? "no answer in time" : "the connection broke");
    if (r->taken)
        buf_consume(&r->in, r->taken);
    r->taken = 0;
    if (!r->tls)
        buf_put(&r->in, bytes, (size_t)n);
    else if (tls_feed(r->tls, span_of(bytes, (size_t)n), &r->in, &r->wire, &ended) != ERR_OK)
        return sink_set_error(r->error, !tls_ready(r->tls), "TLS: %s", tls_why(r->tls));
    return true;
}

struct buf *redis_get_send_buffer(struct redis *r)
{
    return &r->out;
}

static bool is_permanent_error(struct span error)
{
    return span_starts(error, SPAN("NOAUTH")) || span_starts(error, SPAN("NOPERM")) ||
           span_starts(error, SPAN("WRONG")) || span_starts(error, SPAN("ERR DB")) ||
           span_starts(error, SPAN("ERR AUTH")) || span_starts(error, SPAN("ERR unknown"));
}

bool redis_read_reply_item(struct redis *r, struct resp_item *out)
{
    for (;;) {
        struct span rest = span_from(buf_all(&r->in), r->taken);
        enum resp_result result = resp_parse_next_item(&rest, out);
        r->taken = r->in.len - rest.len;
        if (result == RESP_MALFORMED)
            return sink_set_error(r->error, true, "the server at that address is not Redis");
        if (result == RESP_PARSED)
            return out->type != RESP_ERROR ||
                   sink_set_error(r->error, is_permanent_error(out->text), "%.*s",
                                  SPAN_ARG(out->text));
        if (!flush(r) || !receive(r))
            return false;
    }
}

bool redis_discard_reply_items(struct redis *r, size_t count)
{
    struct resp_item unused;
    while (count && redis_read_reply_item(r, &unused))
        count--;
    return !count;
}

/* ---- connecting ---- */

static void disconnect(struct redis *r)
{
    if (r->tls)
        tls_close(r->tls);
    if (r->fd >= 0)
        tcp_close(r->fd);
    buf_close(&r->in);
    buf_close(&r->out);
    buf_close(&r->wire);
    r->tls = NULL;
    r->fd = -1;
}

static void open_buffers(struct redis *r)
{
    r->taken = 0;
    buf_open(&r->in, r->alloc);
    buf_open(&r->out, r->alloc);
    buf_open(&r->wire, r->alloc);
}

static bool dial(struct redis *r, int64_t timeout_ms)
{
    char why[TCP_WHY_MAX];
    int fd;
    disconnect(r);
    open_buffers(r);
    if (tcp_connect(&r->address, timeout_ms, &fd, why) != ERR_OK)
        return sink_set_error(r->error, false, "%s", why);
    r->fd = fd;
    if (r->context)
        r->tls = tls_open(r->context, r->address.host);
    return !r->tls || tls_start(r->tls, &r->wire) == ERR_OK || broken(r, tls_why(r->tls));
}

static bool log_in(struct redis *r)
{
    if (r->o.user[0])
        RESP_COMMAND(&r->out, SPAN("AUTH"), span_text(r->o.user), span_text(r->o.password));
    else if (r->o.password[0])
        RESP_COMMAND(&r->out, SPAN("AUTH"), span_text(r->o.password));
    return redis_discard_reply_items(r, r->out.len > 0);
}

/* Removes the first entry from a list of HOST[:PORT] and makes it the current address. */
static bool next_host(struct redis *r, const char **list, const char *port)
{
    char one[TCP_ADDRESS_MAX];
    size_t n = strcspn(*list, ",");
    bool has_port = n && (*list)[n - 1] != ']' && memchr(*list, ':', n);
    snprintf(one, sizeof(one), "%.*s%s", (int)n, *list, has_port ? "" : port);
    *list += n + ((*list)[n] == ',');
    return (n && tcp_parse(one, &r->address, NULL) == ERR_OK) ||
           sink_set_error(r->error, true, "\"%s\" is not HOST:PORT", one);
}

static bool read_text(struct redis *r, char *out, size_t capacity)
{
    struct resp_item item;
    if (!redis_read_reply_item(r, &item))
        return false;
    snprintf(out, capacity, "%.*s", SPAN_ARG(item.text));
    return true;
}

/* Queries a sentinel for the master's address. If the sentinel requires a password, the master's
 * password is used. */
static bool query_sentinel(struct redis *s, const char *master, struct tcp_address *out)
{
    struct resp_item item;
    RESP_COMMAND(&s->out, SPAN("PING"));
    if (!redis_discard_reply_items(s, 1) &&
        (strncmp(s->error->why, "NOAUTH", 6) != 0 || !log_in(s)))
        return false;
    RESP_COMMAND(&s->out, SPAN("SENTINEL"), SPAN("get-master-addr-by-name"), span_text(master));
    if (!redis_read_reply_item(s, &item))
        return false;
    if (item.n != 2)
        return sink_set_error(s->error, true, "the sentinel knows no master \"%s\"", master);
    return read_text(s, out->host, sizeof(out->host)) && read_text(s, out->port, sizeof(out->port));
}

static bool find_master(struct redis *r, struct tcp_address *out)
{
    struct redis s = {
        .alloc = r->alloc, .error = r->error, .o = r->o, .context = r->context, .fd = -1
    };
    bool found = false;
    open_buffers(&s);
    for (const char *list = r->o.hosts; *list && !found;)
        found = next_host(&s, &list, ":26379") && dial(&s, SENTINEL_MS) &&
                query_sentinel(&s, r->master, out);
    disconnect(&s);
    return found;
}

bool redis_is_still_master(struct redis *r)
{
    struct tcp_address now;
    if (!r->master[0] || !find_master(r, &now))
        return true;
    return (strcmp(now.host, r->address.host) == 0 && strcmp(now.port, r->address.port) == 0) ||
           broken(r, "the sentinels name another master");
}

static bool connect_and_log_in(struct redis *r)
{
    struct resp_item info = { 0 };
    if (!dial(r, r->o.timeout_s * 1000) || !log_in(r))
        return false;
    if (r->database[0])
        RESP_COMMAND(&r->out, SPAN("SELECT"), span_text(r->database));
    RESP_COMMAND(&r->out, SPAN("INFO"), SPAN("cluster"));
    if (!redis_discard_reply_items(r, r->database[0] != 0))
        return false;
    if (!redis_read_reply_item(r, &info)) /* An ACL often forbids INFO; that error is tolerated. */
        return span_starts(info.text, SPAN("NOPERM")) && info.type == RESP_ERROR;
    r->cluster = info.text.len && memmem(info.text.data, info.text.len, "cluster_enabled:1", 17);
    return true;
}

static bool read_url(struct redis *r)
{
    const struct redis_options *o = &r->o;
    char why[TLS_WHY_MAX];
    bool sentinels = strchr(o->scheme, '+') != NULL, tls = strncmp(o->scheme, "rediss", 6) == 0;
    size_t n = sentinels ? strcspn(o->path, "/") : 0;
    snprintf(r->master, sizeof(r->master), "%.*s", (int)n, o->path);
    r->database = o->path + n + (o->path[n] == '/');
    if (!o->hosts[0] || o->query[0] || (sentinels && !n) ||
        r->database[strspn(r->database, "0123456789")])
        return sink_set_error(r->error, true,
                              "the URL must be redis://HOST:PORT[/DATABASE] or "
                              "redis+sentinel://HOST:PORT,.../MASTER[/DATABASE]");
    if (!tls)
        return !o->ca_file || sink_set_error(r->error, true, "a CA file needs rediss://");
    const struct tls_options t = { .ca_file = o->ca_file, .client = true, .any_protocol = true };
    return tls_context_open(&t, &r->context, why) == ERR_OK ||
           sink_set_error(r->error, true, "%s", why);
}

struct redis *redis_open(const struct redis_options *o, struct alloc *alloc,
                         struct sink_error *error)
{
    struct redis *r = mem_alloc(alloc, sizeof(*r));
    *r = (struct redis){ .alloc = alloc, .error = error, .o = *o, .fd = -1 };
    open_buffers(r);
    if (read_url(r)) {
        if (r->master[0] && find_master(r, &r->address) && connect_and_log_in(r))
            return r;
        for (const char *list = o->hosts; !r->master[0] && *list;)
            if (next_host(r, &list, ":6379") && connect_and_log_in(r))
                return r;
    }
    redis_close(r);
    return NULL;
}

void redis_close(struct redis *r)
{
    disconnect(r);
    if (r->context)
        tls_context_close(r->context);
    mem_free(r->alloc, r, sizeof(*r));
}

bool redis_is_cluster(const struct redis *r)
{
    return r->cluster;
}

/* The redirection error has the form "MOVED slot host:port". */
bool redis_follow_redirect(struct redis *r, struct span key)
{
    RESP_COMMAND(&r->out, SPAN("GET"), key);
    if (redis_discard_reply_items(r, 1))
        return true;
    if (strncmp(r->error->why, "MOVED ", 6) != 0)
        return false;
    const char *host = strrchr(r->error->why, ' ') + 1, *port = strrchr(host, ':');
    if (!port)
        return false;
    if (port > host)
        snprintf(r->address.host, sizeof(r->address.host), "%.*s", (int)(port - host), host);
    snprintf(r->address.port, sizeof(r->address.port), "%s", port + 1);
    return connect_and_log_in(r);
}

/* ---- scanning keys ---- */

static bool scan_page(struct redis *r, struct arena *arena, redis_visit *visit, void *context)
{
    struct resp_item item;
    if (!redis_read_reply_item(r, &item))
        return false;
    if (item.type != RESP_ARRAY || item.n > SCAN_KEYS_MAX)
        return broken(r, "the response to SCAN is not a list of keys");
    size_t n = (size_t)item.n;
    struct span *words = ARENA_ARRAY(arena, struct span, n + 1);
    if (!n)
        return true;
    words[0] = SPAN("MGET");
    for (size_t i = 1; i <= n; i++) {
        if (!redis_read_reply_item(r, &item))
            return false;
        words[i] = arena_copy(arena, item.text);
    }
    resp_encode_command(&r->out, words, n + 1);
    for (size_t i = 0; i <= n; i++) {
        if (!redis_read_reply_item(r, &item))
            return false;
        if (i)
            visit(context, words[i], item.text);
    }
    return true;
}

bool redis_scan(struct redis *r, struct span prefix, redis_visit *visit, void *context)
{
    char cursor[32] = "0";
    struct arena arena;
    struct buf pattern;
    bool good;
    arena_open(&arena, r->alloc);
    buf_open(&pattern, r->alloc);
    for (size_t i = 0; i < prefix.len; i++) {
        if (strchr("*?[]\\", prefix.data[i]))
            buf_u8(&pattern, '\\');
        buf_u8(&pattern, prefix.data[i]);
    }
    buf_u8(&pattern, '*');
    do {
        arena_reset(&arena);
        RESP_COMMAND(&r->out, SPAN("SCAN"), span_text(cursor), SPAN("MATCH"), buf_all(&pattern),
                     SPAN("COUNT"), SPAN("1000"));
        good = redis_discard_reply_items(r, 1) && read_text(r, cursor, sizeof(cursor)) &&
               scan_page(r, &arena, visit, context);
    } while (good && strcmp(cursor, "0") != 0);
    buf_close(&pattern);
    arena_close(&arena);
    return good;
}
