/* sink: a sink's settings, and changes as the statements, commands and messages of its target.
 * Pure; docs/sinks.md has the formats. */
#pragma once
#include "base/format.h"
#include "base/map.h"
#include "wire/feed/feed.h"
#include "wire/jdoc/jdoc.h"

/* ---- settings ---- */

enum sink_type { SINK_POSTGRES, SINK_REDIS, SINK_KAFKA, SINK_WEBHOOK };
enum { SINK_PROPERTIES_MAX = 64 };

/* scheme://user:password@hosts/path?query. Missing parts are "". */
struct sink_url {
    const char *scheme, *user, *password, *hosts, *path, *query;
};
bool sink_url_read(const char *text, struct arena *arena, struct sink_url *out);
/* Without what may be a credential: user, password, query, and the path of HTTP. */
const char *sink_url_shown(const struct sink_url *url, struct arena *arena);

struct sink_settings {
    const char *to, *prefix, *password_file, *secret_file, *ca_file, *key_prefix;
    const char *environments[FEED_ENVIRONMENTS_MAX];
    const char *properties[2 * SINK_PROPERTIES_MAX + 1]; /* of librdkafka: name, value, ..., NULL */
    size_t n_environments, n_properties;
    int64_t ttl_s, partitions, lease_s, interval_ms, timeout_s;
    bool flags, overwrite;
    uint32_t given; /* a bit for each setting */
    /* sink_settings_end fills these in: */
    enum sink_type type;
    struct sink_url url;
};
/* Those that return a text return NULL, or what is wrong. */
void sink_settings_begin(struct sink_settings *s);
const char *sink_settings_set(struct sink_settings *s, struct span name, struct span value,
                              struct arena *arena);
const char *sink_settings_read(struct sink_settings *s, struct span json, struct arena *arena);
const char *sink_settings_end(struct sink_settings *s, struct arena *arena);
const char *sink_type_name(enum sink_type type);
bool sink_covers(const struct sink_settings *s, const struct feed_change *c);

/* ---- messages ---- */

/* Gives values that an etcd client wrote their type: text is a string, a flag is JSON. */
void sink_settle_type(struct feed_change *c, struct arena *arena);
const char *sink_value_type(uint8_t type);
void sink_message(const struct feed_change *c, struct buf *out); /* a JSON object */
/* Fills in the version and the time of a message; of another text they are 0. */
void sink_message_read(struct span text, struct feed_change *out);
void sink_id(const struct feed_change *c, struct buf *out); /* "config/prod/app/timeout" */
bool sink_id_read(struct span id, struct feed_change *out);

/* ---- a set of configs and flags, by name ---- */

struct sink_entry {
    struct sink_entry *next, *same_hash;
    struct span environment, key;
    bool flag, present;
    bool verified; /* the cluster has, or had, this very version */
    int64_t version, updated_ms;
};
struct sink_set {
    struct arena arena;
    struct map by_hash;
    struct sink_entry *first;
};
void sink_set_open(struct sink_set *s, struct alloc *alloc);
void sink_set_close(struct sink_set *s);
struct sink_entry *sink_set_find(const struct sink_set *s, const struct feed_change *c);
/* Notes the change as the newest of its name. True: the name is new. */
bool sink_set_note(struct sink_set *s, const struct feed_change *c);

/* ---- PostgreSQL ---- */

enum { SINK_COLUMNS_MAX = 9, SINK_STATEMENTS = 5 };
struct sink_statement {
    const char *sql;
    struct span parameters[SINK_COLUMNS_MAX]; /* arrays, in PostgreSQL's binary form */
    size_t n;
};
/* What writes the changes; how many statements. definitions: feature_flags has that column. */
size_t sink_statements(const struct feed_change *changes, size_t n, bool definitions,
                       struct arena *arena, struct sink_statement out[SINK_STATEMENTS]);

/* ---- Redis ---- */

/* Appends the commands that store and publish the changes, and returns their number. Without
 * publish it is a refresh: of keys that exist, only the expiry changes. */
size_t sink_redis_commands(const struct sink_settings *s, const struct feed_change *changes,
                           size_t n, bool publish, struct buf *out);
/* The name in a key behind its key prefix; false: it is no key of a value. */
bool sink_redis_key_read(struct span key, struct arena *arena, struct feed_change *out);
