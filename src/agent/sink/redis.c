/* The Redis sink target. Each batch is one MULTI transaction, guarded by a WATCH on the key that
 * stores the change feed position. */
#include "agent/sink/sink.h"
#include "base/number.h"
#include "cli/output.h"

struct redis *redis_open_url(const struct sink_url *url, const char *password, const char *ca_file,
                             int64_t timeout_s, struct alloc *alloc, struct sink_error *error)
{
    const struct redis_options o = { .scheme = url->scheme,
                                     .hosts = url->hosts,
                                     .path = url->path,
                                     .query = url->query,
                                     .user = url->user,
                                     .password = password[0] ? password : url->password,
                                     .ca_file = ca_file,
                                     .timeout_s = timeout_s };
    return redis_open(&o, alloc, error);
}

static struct span position_key(struct sink_target *t)
{
    return span_text(
        arena_format(&t->scratch, "%sconfman:sink:%s", t->settings->key_prefix, t->name));
}

static bool watch_position(struct sink_target *t, char position[POSITION_MAX])
{
    struct buf *out = redis_get_send_buffer(t->connection);
    struct resp_item item;
    RESP_COMMAND(out, SPAN("WATCH"), position_key(t));
    RESP_COMMAND(out, SPAN("GET"), position_key(t));
    if (!redis_discard_reply_items(t->connection, 1) ||
        !redis_read_reply_item(t->connection, &item))
        return false;
    sink_copy_feed_position(position, item.text);
    return true;
}

static bool expect_position(struct sink_target *t)
{
    char now[POSITION_MAX];
    return watch_position(t, now) &&
           (strcmp(now, t->position) == 0 || sink_fail_with_feed_position_mismatch(t));
}

static bool open_redis(struct sink_target *t)
{
    const struct sink_settings *s = t->settings;
    const char *tag = strchr(s->key_prefix, '{');
    t->connection =
        redis_open_url(&s->url, t->password, s->ca_file, s->timeout_s, &t->heap, &t->error);
    if (!t->connection)
        return false;
    if (redis_is_cluster(t->connection) && (!tag || tag[1] == '}' || !strchr(tag, '}')))
        return sink_set_error(&t->error, true,
                              "a transaction of Redis Cluster stays within one slot: "
                              "set key_prefix to a hash tag, such as \"{confman}\"");
    return redis_follow_redirect(t->connection, position_key(t)) && watch_position(t, t->position);
}

/* Asks the sentinels whether the connected server is still the master, because a former master that
 * is cut off from them still accepts writes. */
static bool is_master(struct sink_target *t)
{
    enum { RECHECK_MS = 1000 };
    if (loop_lasting_ms() - t->requested_ms < RECHECK_MS)
        return true;
    bool still = redis_is_still_master(t->connection);
    t->requested_ms = loop_lasting_ms();
    return still;
}

static bool check_redis(struct sink_target *t)
{
    return is_master(t) && expect_position(t);
}

static bool transact(struct sink_target *t, bool news)
{
    struct buf *out = redis_get_send_buffer(t->connection);
    struct resp_item results;
    if (!check_redis(t))
        return false;
    RESP_COMMAND(out, SPAN("MULTI"));
    size_t n = sink_redis_encode_commands_for_changes(t->settings, t->batch.changes, t->batch.n,
                                                      news, out) +
               news;
    if (news)
        RESP_COMMAND(out, SPAN("SET"), position_key(t), span_text(t->batch.position));
    RESP_COMMAND(out, SPAN("EXEC"));
    return redis_discard_reply_items(t->connection, 1 + n) &&
           redis_read_reply_item(t->connection, &results) &&
           (results.type == RESP_ARRAY || sink_fail_with_feed_position_mismatch(t)) &&
           redis_discard_reply_items(t->connection, n);
}

static bool write_redis(struct sink_target *t)
{
    return transact(t, true);
}

static bool refresh_redis(struct sink_target *t)
{
    return transact(t, false);
}

struct listing {
    struct sink_target *target;
    /* The version numbers read from the Redis keys "KIND:version:NAME:ENVIRONMENT". */
    struct sink_entries versions;
};

/* Handles a key "KIND:version:NAME:ENVIRONMENT", which is given without the key prefix. */
static void add_version_key(struct listing *l, struct span key, struct span value)
{
    struct arena *arena = &l->target->scratch;
    struct span kind = span_starts(key, SPAN("flag:")) ? SPAN("flag:") : SPAN("config:");
    struct span rest = span_from(key, kind.len), infix = SPAN("version:");
    struct feed_change c;
    if (span_starts(rest, infix) &&
        sink_redis_parse_key(ARENA_JOIN(arena, kind, span_from(rest, infix.len)), arena, &c) &&
        number_read(value, &c.version))
        (void)sink_entries_upsert_from_change(&l->versions, &c);
}

static void on_key(void *context, struct span key, struct span value)
{
    struct listing *l = context;
    struct sink_target *t = l->target;
    struct span prefix = span_text(t->settings->key_prefix);
    struct feed_change c;
    if (!span_starts(key, prefix))
        return;
    key = span_from(key, prefix.len);
    if (sink_redis_parse_key(key, &t->scratch, &c))
        (void)sink_record_existing_target_message(t, &c, value);
    else if (span_starts(key, SPAN("flag:")) || span_starts(key, SPAN("config:")))
        add_version_key(l, key, value);
}

static bool list_below(struct listing *l, const char *kind)
{
    struct sink_target *t = l->target;
    const char *prefix = arena_format(&t->scratch, "%s%s:", t->settings->key_prefix, kind);
    return redis_scan(t->connection, span_text(prefix), on_key, l);
}

/* Reads the configs and flags in Redis into t->content. Redis also stores each one's version number
 * under a second key. If that key is missing or has the wrong number, the entry's digest is set to
 * 0. No value has that digest, so the entry counts as different from the cluster's. */
static bool list_redis(struct sink_target *t)
{
    struct listing l = { .target = t };
    sink_entries_open(&l.versions, &t->heap);
    bool good = list_below(&l, "config") && (!t->settings->flags || list_below(&l, "flag"));
    for (struct sink_entry *e = t->content.first; e; e = e->next) {
        const struct feed_change c = { .flag = e->flag,
                                       .environment = e->environment,
                                       .key = e->key };
        const struct sink_entry *version = sink_entries_find(&l.versions, &c);
        if (!version || version->version != e->version)
            e->digest = 0;
    }
    sink_entries_close(&l.versions);
    return good;
}

static bool close_redis(struct sink_target *t)
{
    redis_close(t->connection);
    return true;
}

const struct target_ops redis_target = { .open = open_redis,
                                         .write = write_redis,
                                         .list = list_redis,
                                         .digest = sink_hash_feed_change,
                                         .check = check_redis,
                                         .refresh = refresh_redis,
                                         .close = close_redis };
