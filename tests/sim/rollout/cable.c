/* Just enough of HTTP/1.1 and WebSocket for clients in the simulated network. */
#include <stdlib.h>
#include "base/number.h"
#include "io/tcp/tcp.h"
#include "rollout.h"

enum { PORT = 2379, READ_BYTES = 16 << 10, SHORT_MAX = 125, TEXT = 0x81, MASKED = 0x80 };

struct span span_at(const struct jdoc *o, const char *name)
{
    const struct jdoc *v = o ? jdoc_member(o, span_text(name)) : NULL;
    return jdoc_is(v, JDOC_STRING) || jdoc_is(v, JDOC_NUMBER) ? v->text : SPAN_NONE;
}

int64_t number_at(const struct jdoc *o, const char *name)
{
    int64_t out;
    return number_read(span_at(o, name), &out) ? out : 0;
}

static const struct jdoc *parse(struct span text)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    return jdoc_read(arena_copy(&memory, text), &memory, &doc, &fault) == ERR_OK ? doc : NULL;
}

static void flush(struct cable *l)
{
    for (long n; l->out.len && net_is_open(l->fd) && (n = tcp_write(l->fd, buf_all(&l->out))) > 0;)
        buf_consume(&l->out, (size_t)n);
}

static void take_frames(struct cable *l)
{
    while (l->open && l->in.len >= 4) {
        const uint8_t *d = l->in.data;
        size_t head = d[1] > SHORT_MAX ? 4 : 2, len = head == 4 ? (size_t)d[2] << 8 | d[3] : d[1];
        if (l->in.len < head + len)
            return;
        const struct jdoc *m = d[0] == TEXT ? parse(span_of(d + head, len)) : NULL;
        buf_consume(&l->in, head + len);
        if (m)
            l->message(l, m);
    }
}

static void notify(void *context)
{
    struct cable *l = context;
    long n;
    if (!l->open)
        return;
    flush(l);
    while ((n = tcp_read(l->fd, buf_room(&l->in, READ_BYTES), READ_BYTES)) > 0)
        l->in.len += (size_t)n;
    const uint8_t *end = l->upgraded ? NULL : memmem(l->in.data, l->in.len, "\r\n\r\n", 4);
    if (end) {
        size_t head = (size_t)(end - l->in.data) + 4;
        int status = (int)strtol((const char *)l->in.data + sizeof("HTTP/1.1"), NULL, 10);
        l->upgraded = status == 101;
        if (l->upgraded)
            buf_consume(&l->in, head);
        else if ((l->answer = parse(span_from(buf_all(&l->in), head))) != NULL)
            l->status = status;
    }
    if (l->upgraded)
        take_frames(l);
    if (n != TCP_AGAIN || l->status)
        cable_close(l);
}

void cable_open(struct cable *l, const struct host *to, const char *request, const char *who,
                const char *body)
{
    *l = (struct cable){ .open = true, .message = l->message };
    buf_open(&l->in, &world_heap);
    buf_open(&l->out, &world_heap);
    buf_format(&l->out, "%s HTTP/1.1\r\nhost: %s\r\n", request, to->address);
    if (who)
        buf_format(&l->out, "x-confman-client: %s\r\n", who);
    if (l->message)
        buf_text(&l->out, "upgrade: websocket\r\nconnection: upgrade\r\n"
                          "sec-websocket-version: 13\r\n"
                          "sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n");
    else
        buf_format(&l->out, "content-type: application/json\r\ncontent-length: %zu\r\n\r\n%s",
                   strlen(body), body);
    l->fd = net_dial(outside, to->address, PORT, notify, l);
}

void cable_say(struct cable *l, const char *text)
{
    CHECK(strlen(text) <= SHORT_MAX);
    if (!l->open || !l->upgraded)
        return;
    buf_u8(&l->out, TEXT);
    buf_u8(&l->out, (uint8_t)(MASKED | strlen(text)));
    buf_u32(&l->out, 0);
    buf_text(&l->out, text);
    flush(l);
}

void cable_close(struct cable *l)
{
    if (!l->open)
        return;
    l->open = false;
    tcp_close(l->fd);
    buf_close(&l->in);
    buf_close(&l->out);
}

int cable_wait(struct cable *l)
{
    for (int64_t end = world_us + 10 * SECOND; l->open && world_us < end;)
        world_run(world_us + 5 * MS);
    cable_close(l);
    return l->status;
}
