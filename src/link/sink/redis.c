/* Turns changes into Redis commands.
 *
 * The position is stored in confman:sink:NAME. */
#include <stdio.h>
#include "link/sink/sink.h"
#include "wire/json/json.h"
#include "wire/resp/resp.h"

enum { VERSION_LEN = sizeof("version") - 1 };

struct writer {
    struct span prefix, ttl; /* ttl is empty if keys do not expire */
    struct buf key, message, number, *out;
    bool refresh;
    size_t commands;
};

static void begin_key(struct writer *w, const struct feed_change *c, struct span infix)
{
    buf_reset(&w->key);
    buf_span(&w->key, w->prefix);
    buf_span(&w->key, c->flag ? SPAN("flag:") : SPAN("config:"));
    buf_span(&w->key, infix);
}

/* Appends the command that stores or deletes one Redis key. A config has two keys: config:NAME:ENV
 * for its value and config:version:NAME:ENV for its version.
 *
 * A config named "version:a" would collide with the version key of config "a". So if a name starts
 * with "version:" or "version%", that ":" or "%" is percent-encoded. */
static void store(struct writer *w, const struct feed_change *c, struct span infix,
                  struct span value)
{
    struct span name = c->key;
    begin_key(w, c, infix);
    if (span_starts(name, SPAN("version:")) || span_starts(name, SPAN("version%"))) {
        buf_format(&w->key, "version%%%02X", name.data[VERSION_LEN]);
        name = span_from(name, VERSION_LEN + 1);
    }
    buf_span(&w->key, name);
    buf_u8(&w->key, ':');
    buf_span(&w->key, c->environment);
    w->commands++;
    if (c->deleted) {
        RESP_COMMAND(w->out, SPAN("DEL"), buf_all(&w->key));
    } else if (w->ttl.len) {
        RESP_COMMAND(w->out, SPAN("SETEX"), buf_all(&w->key), w->ttl, value);
    } else if (w->refresh) {
        RESP_COMMAND(w->out, SPAN("SET"), buf_all(&w->key), value, SPAN("NX"));
        RESP_COMMAND(w->out, SPAN("PERSIST"), buf_all(&w->key));
        w->commands++;
    } else {
        RESP_COMMAND(w->out, SPAN("SET"), buf_all(&w->key), value);
    }
}

size_t sink_redis_encode_commands_for_changes(const struct sink_settings *s,
                                              const struct feed_change *changes, size_t n,
                                              bool publish, struct buf *out)
{
    char ttl[24] = "";
    if (s->ttl_s)
        snprintf(ttl, sizeof(ttl), "%lld", (long long)s->ttl_s);
    struct writer w = {
        .prefix = span_text(s->key_prefix), .ttl = span_text(ttl), .out = out, .refresh = !publish
    };
    buf_open(&w.key, out->alloc);
    buf_open(&w.message, out->alloc);
    buf_open(&w.number, out->alloc);
    for (size_t i = 0; i < n; i++) {
        const struct feed_change *c = &changes[i];
        buf_reset(&w.message);
        buf_reset(&w.number);
        sink_encode_change_as_json(c, &w.message);
        jsonw_number(&(struct jsonw){ .out = &w.number }, c->version);
        store(&w, c, SPAN_NONE, buf_all(&w.message));
        store(&w, c, SPAN("version:"), buf_all(&w.number));
        if (publish) {
            begin_key(&w, c, SPAN("updates:"));
            buf_span(&w.key, c->key);
            RESP_COMMAND(out, SPAN("PUBLISH"), buf_all(&w.key), buf_all(&w.message));
            w.commands++;
        }
    }
    buf_close(&w.key);
    buf_close(&w.message);
    buf_close(&w.number);
    return w.commands;
}

bool sink_redis_parse_key(struct span key, struct arena *arena, struct feed_change *out)
{
    *out = (struct feed_change){ .flag = span_starts(key, SPAN("flag:")) };
    if (!out->flag && !span_starts(key, SPAN("config:")))
        return false;
    key = span_from(key, strlen(out->flag ? "flag:" : "config:"));
    const uint8_t *colon = memrchr(key.data, ':', key.len);
    if (!colon)
        return false;
    struct span name = out->key = span_of(key.data, (size_t)(colon - key.data));
    out->environment = span_from(key, name.len + 1);
    bool was_colon = span_starts(name, SPAN("version%3A"));
    if (was_colon || span_starts(name, SPAN("version%25")))
        out->key = span_text(arena_format(arena, "version%c%s", was_colon ? ':' : '%',
                                          arena_text(arena, span_from(name, VERSION_LEN + 3))));
    return !span_starts(name, SPAN("version:"));
}
