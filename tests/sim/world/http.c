/* Requests and responses; see http.h. */
#include "http.h"
#include <stdlib.h>
#include "base/text.h"
#include "io/tcp/tcp.h"

enum { READ_BYTES = 16 << 10, TIMEOUT_S = 12, PATIENCE_S = 60 };

struct arena memory;
struct host *client_host;

struct host *any_member(int cluster)
{
    struct host *all[NODES_MAX];
    size_t n = 0;
    for (int i = 0; i < n_nodes; i++)
        if (hosts[i].cluster == cluster)
            all[n++] = &hosts[i];
    CHECK(n > 0);
    size_t first = world_below(n);
    for (size_t i = 0; i < n; i++)
        if (all[(first + i) % n]->up)
            return all[(first + i) % n];
    return all[first];
}

/* ---- responses ---- */

const char *text_at(const struct jdoc *object, const char *name)
{
    return arena_text(&memory, jdoc_get_text(object, name));
}

const char *to_base64(const char *text)
{
    struct buf b;
    buf_open(&b, &world_heap);
    base64_encode(span_text(text), false, &b);
    return arena_take_text(&memory, &b);
}

bool succeeded(const struct response *r)
{
    return r->status >= 200 && r->status < 300;
}

enum linear_outcome outcome_of(const struct response *r)
{
    /* The manual promises that nothing was written after these errors. */
    static const char *const refusals[] = { "region_joining",     "region_drained",
                                            "region_clock_skew",  "region_moving",
                                            "region_unreachable", "quorum_unreachable" };
    if (succeeded(r))
        return LINEAR_OK;
    for (size_t i = 0; i < sizeof(refusals) / sizeof(*refusals); i++)
        if (span_is(jdoc_get_text(r->json, "code"), refusals[i]))
            return LINEAR_FAIL;
    return r->status == NO_ANSWER || r->status >= 500 ? LINEAR_UNKNOWN : LINEAR_FAIL;
}

static const char *header_of(const char *head, const char *name)
{
    const char *line = strcasestr(head, FORMAT("\r\n%s: ", name));
    if (!line)
        return NULL;
    const char *value = strchr(line, ' ') + 1;
    return arena_text(&memory, span_of(value, strcspn(value, "\r")));
}

/* Returns false if the response is not complete yet. */
static bool parse_response(struct span in, struct response *out)
{
    const uint8_t *end = in.len ? memmem(in.data, in.len, "\r\n\r\n", 4) : NULL;
    if (!end)
        return false;
    const char *head = arena_text(&memory, span_of(in.data, (size_t)(end - in.data)));
    const char *length = header_of(head, "content-length");
    struct span body = span_from(in, strlen(head) + 4);
    struct jdoc *json;
    struct jdoc_fault fault;
    CHECK(!header_of(head, "transfer-encoding"));
    if (length && body.len < strtoull(length, NULL, 10))
        return false;
    while (body.len && body.data[body.len - 1] == '\n')
        body.len--;
    *out = (struct response){ .status = (int)strtol(head + strlen("HTTP/1.1 "), NULL, 10),
                              .body = arena_text(&memory, body),
                              .etag = header_of(head, "etag"),
                              .session = header_of(head, "x-confman-session") };
    if (jdoc_read(span_text(out->body), &memory, &json, &fault) == ERR_OK)
        out->json = json;
    return true;
}

/* ---- exchanges ---- */

static void finish(struct exchange *x)
{
    const struct query *q = &x->query;
    if (!x->response.body)
        x->response = (struct response){ .status = x->sent ? NO_ANSWER : NOT_SENT, .body = "" };
    trace("%s: %s %.300s -> %d %.1000s", x->to->name, q->line, q->body ? q->body : "",
          x->response.status, x->response.body);
    x->open = false;
    tcp_close(x->fd);
    buf_close(&x->in);
    buf_close(&x->out);
    if (x->done)
        x->done(x);
}

static void on_socket(void *context)
{
    struct exchange *x = context;
    long n;
    while (x->out.len && net_is_open(x->fd) && (n = tcp_write(x->fd, buf_all(&x->out))) > 0) {
        buf_consume(&x->out, (size_t)n);
        x->sent = true;
    }
    while ((n = tcp_read(x->fd, buf_room(&x->in, READ_BYTES), READ_BYTES)) > 0)
        x->in.len += (size_t)n;
    if (parse_response(buf_all(&x->in), &x->response) || n != TCP_AGAIN)
        finish(x);
}

static void on_timeout(void *context, uint64_t fd)
{
    struct exchange *x = context;
    if (x->open && x->fd == (int)fd) /* the world never reuses a descriptor */
        finish(x);
}

void exchange_start(struct exchange *x, struct query q, void (*done)(struct exchange *))
{
    struct host *to = any_member(q.region);
    const char *body = q.body ? q.body : "";
    CHECK(!x->open);
    *x = (struct exchange){ .open = true, .to = to, .query = q, .done = done };
    buf_open(&x->in, &world_heap);
    buf_open(&x->out, &world_heap);
    buf_format(&x->out, "%s HTTP/1.1\r\nhost: %s\r\n%s%s", q.line, to->address,
               q.headers ? q.headers : "", q.vault ? "x-vault-token: any\r\n" : "");
    buf_format(&x->out, "content-type: application/json\r\ncontent-length: %zu\r\n\r\n%s",
               strlen(body), body);
    x->fd = net_dial(client_host, to->address, q.vault ? VAULT_PORT : REST_PORT, on_socket, x);
    world_call(world_us + (q.timeout_us ? q.timeout_us : TIMEOUT_S * SECOND), on_timeout, x,
               (uint64_t)x->fd);
}

struct response ask_once(struct query q)
{
    static struct exchange x;
    exchange_start(&x, q, NULL);
    while (x.open)
        world_run(world_us + MS);
    return x.response;
}

struct response ask(struct query q)
{
    for (int64_t end_us = world_us + PATIENCE_S * SECOND;; world_run(world_us + 500 * MS)) {
        struct response r = ask_once(q);
        if ((r.status > NO_ANSWER && r.status != 503 && r.status != 504) || world_us > end_us)
            return r;
    }
}
