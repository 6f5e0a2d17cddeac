/* Import reader for Redis. It reads strings and hashes or, with --format cache, the keys described
 * in docs/configs/sinks.md.
 *
 * The URL takes the same forms as a Redis sink's, including Sentinel and TLS. */
#include "base/vec.h"
#include "cli/import/import_int.h"
#include "cli/options.h"
#include "cli/output.h"

struct scan {
    struct import_session *h;
    struct redis *redis;
    VEC(struct span) others; /* keys whose values are not strings */
};

static void on_plain_key(void *context, struct span key, struct span value)
{
    struct scan *s = context;
    if (value.data)
        import_add_text_config(s->h, SPAN_NONE, key, value);
    else
        VEC_PUSH(&s->others, &cli_heap, arena_copy(&s->h->arena, key));
}

static void on_cache_key(void *context, struct span key, struct span text)
{
    struct import_session *h = context;
    struct feed_change c;
    struct jdoc *doc;
    struct jdoc_fault error;
    const struct jdoc *value = NULL, *type = NULL;
    if (!text.data || !sink_redis_parse_key(key, &h->arena, &c))
        return;
    if (jdoc_read(text, &h->scratch, &doc, &error) == ERR_OK && doc->type == JDOC_OBJECT) {
        value = jdoc_member(doc, SPAN("value"));
        type = jdoc_member(doc, SPAN("type"));
    }
    if (!value)
        import_fail_with_error(h, key, "it is not a JSON object with the field \"value\"");
    else if (type && type->type == JDOC_STRING && span_is(type->text, "bytes") &&
             value->type == JDOC_STRING)
        import_add_binary_config(h, c.environment, c.key, value->text);
    else
        import_add_parsed_json_config(h, c.environment, c.key, value);
}

/* Imports each field of a hash as the config KEY/FIELD. A key deleted since the scan has no
 * fields. */
static bool import_hash(struct scan *s, struct span key)
{
    struct import_session *h = s->h;
    struct resp_item head = { 0 }, item;
    struct buf name;
    RESP_COMMAND(redis_get_send_buffer(s->redis), SPAN("HGETALL"), key);
    bool good = redis_read_reply_item(s->redis, &head);
    if (head.type == RESP_ERROR && span_starts(head.text, SPAN("WRONGTYPE"))) {
        h->error.why[0] = 0;
        return import_fail_with_error(h, key,
                                      "only strings and hashes are imported; see --source-prefix");
    }
    buf_open(&name, &cli_heap);
    buf_span(&name, key);
    buf_u8(&name, '/');
    for (int64_t i = 0; good && i < head.n && (good = redis_read_reply_item(s->redis, &item));
         i++) {
        if (i % 2) {
            import_add_text_config(h, SPAN_NONE, buf_all(&name), item.text);
            name.len = key.len + 1;
        } else {
            buf_span(&name, item.text);
        }
    }
    buf_close(&name);
    return good;
}

void import_read_redis(struct import_session *h)
{
    const struct options *o = h->o;
    struct scan s = { .h = h };
    if (option_text(o, "format") && strcmp(option_text(o, "format"), "cache") != 0)
        import_fail_with_error(h, SPAN("--format"), "the only format for Redis is cache");
    else
        s.redis = redis_open_url(&h->url, h->password, option_text(o, "source-cacert"),
                                 IMPORT_TIMEOUT_S, &cli_heap, &h->error);
    if (!s.redis)
        return;
    h->error.why[0] = 0; /* clears the error from a host that was tried earlier */
    if (redis_is_cluster(s.redis))
        import_fail_with_error(h, SPAN("the source"),
                               "importing from Redis Cluster is not supported");
    else if (option_text(o, "format"))
        (void)redis_scan(s.redis, SPAN("config:"), on_cache_key, h);
    else
        (void)redis_scan(s.redis, span_text(option_text_or(o, "source-prefix", "")), on_plain_key,
                         &s);
    for (size_t i = 0; i < s.others.n && !h->error.why[0]; i++)
        (void)import_hash(&s, s.others.items[i]);
    VEC_CLOSE(&s.others, &cli_heap);
    redis_close(s.redis);
}
