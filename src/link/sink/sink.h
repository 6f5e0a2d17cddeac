/* sink: a sink's settings, and the conversion of changes into statements, commands and messages for
 * its target. Pure; docs/configs/sinks.md describes the formats. */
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
bool sink_url_parse(const char *text, struct arena *arena, struct sink_url *out);
/* Formats the URL without possible credentials: user, password, query, and an HTTP path. */
const char *sink_url_format_redacted(const struct sink_url *url, struct arena *arena);

struct sink_settings {
    const char *to, *prefix, *password_file, *secret_file, *ca_file, *key_prefix;
    const char *environments[FEED_ENVIRONMENTS_MAX];
    /* Properties for librdkafka, as alternating names and values, ended by NULL. */
    const char *properties[2 * SINK_PROPERTIES_MAX + 1];
    size_t n_environments, n_properties;
    int64_t ttl_s, partitions, lease_s, interval_ms, timeout_s, batch_bytes;
    /* Interval between comparisons of the target with the cluster; 0 for never, -1 for the
     * default. */
    int64_t check_s;
    bool flags, overwrite;
    uint32_t given; /* one bit for each setting that was given */
    /* Filled in by sink_settings_parse_url_and_validate. */
    enum sink_type type;
    struct sink_url url;
};
/* sink_settings_init sets the defaults. The other sink_settings functions return NULL on success,
 * and otherwise an error message. */
void sink_settings_init(struct sink_settings *s);
const char *sink_settings_set(struct sink_settings *s, struct span name, struct span value,
                              struct arena *arena);
const char *sink_settings_parse_json(struct sink_settings *s, struct span json,
                                     struct arena *arena);
const char *sink_settings_parse_url_and_validate(struct sink_settings *s, struct arena *arena);
const char *sink_type_name(enum sink_type type);
/* True if the change is within the environments and prefix that the sink exports. */
bool sink_should_export_change(const struct sink_settings *s, const struct feed_change *c);

/* ---- periodic tasks ---- */

struct sink_schedule {
    int64_t due_ms, last_duration_ms;
};
/* Schedules the next run of a task that has just ended. The pause is interval_ms, or
 * `duration_multiplier` times the task's duration if that is longer. */
void sink_schedule_next_task_run(struct sink_schedule *s, int64_t start_ms, int64_t now_ms,
                                 int64_t interval_ms, int64_t duration_multiplier);

/* ---- messages ---- */

/* Infers the type of an untyped value from an etcd client: text is a string, and a flag is JSON. */
void sink_infer_value_type(struct feed_change *c, struct arena *arena);
const char *sink_value_type_name(uint8_t type);
void sink_encode_change_as_json(const struct feed_change *c,
                                struct buf *out); /* appends a JSON object */
/* Extracts the version and timestamp from a message. They are 0 if the text is not a message. */
void sink_parse_message_version(struct span text, struct feed_change *out);
/* Hashes a message's name, value, type and timestamp, to compare it with another one. */
uint64_t sink_hash_message_for_comparison(struct span text);
/* Appends an id such as "config/prod/app/timeout". */
void sink_format_config_or_flag_id(const struct feed_change *c, struct buf *out);
bool sink_parse_config_or_flag_id(struct span id, struct feed_change *out);

/* ---- a hash set of configs and feature flags, keyed by environment and name ---- */

struct sink_entry {
    struct sink_entry *next, *same_hash;
    struct span environment, key;
    bool flag, present;
    /* Used while the sink compares its target with the cluster. True once the comparison has dealt
     * with this entry, for example by finding the same version in the cluster. */
    bool verified;
    int64_t version, updated_ms;
    uint64_t digest; /* a hash of the value, in the form in which the target stores it */
    /* Kafka only: where and when the newest record was written. */
    int32_t partition;
    int64_t written_ms;
};
struct sink_entries {
    struct arena arena;
    struct map by_hash;
    struct sink_entry *first;
};
void sink_entries_open(struct sink_entries *s, struct alloc *alloc);
void sink_entries_close(struct sink_entries *s);
struct sink_entry *sink_entries_find(const struct sink_entries *s, const struct feed_change *c);
/* Records the change in the set, as the newest version of its config or flag. Returns the set's
 * entry for that config or flag. */
struct sink_entry *sink_entries_upsert_from_change(struct sink_entries *s,
                                                   const struct feed_change *c);

/* ---- PostgreSQL ---- */

enum { SINK_COLUMNS_MAX = 9, SINK_STATEMENTS = 5 };
struct sink_statement {
    const char *sql;
    struct span parameters[SINK_COLUMNS_MAX]; /* arrays in PostgreSQL's binary format */
    size_t n;
};
/* Builds the SQL statements that write the changes, and returns their number. Set
 * `has_definition_column` if the table feature_flags has the column "definition". */
size_t sink_postgres_build_statements(const struct feed_change *changes, size_t n,
                                      bool has_definition_column, struct arena *arena,
                                      struct sink_statement out[SINK_STATEMENTS]);
/* Hashes the text of the columns that hold a row's value. For a config these are value and
 * value_type. For a flag they are enabled, percentage, target_users and definition. */
uint64_t sink_postgres_row_digest(const struct span *columns, size_t n);
/* Returns the sink_postgres_row_digest of the row that the change writes. A flag's definition
 * column is included only if `include_flag_definition` is true. */
uint64_t sink_postgres_expected_row_digest(const struct feed_change *c,
                                           bool include_flag_definition, struct arena *arena);

/* ---- Redis ---- */

/* Appends the Redis commands that store and publish the changes, and returns the number of
 * commands.
 *
 * If `publish` is false, the commands publish nothing and serve to refresh the keys' expiry:
 * - If the sink has a TTL, they write each key again.
 * - If it has none, they create the missing keys and remove the expiry of the existing ones. */
size_t sink_redis_encode_commands_for_changes(const struct sink_settings *s,
                                              const struct feed_change *changes, size_t n,
                                              bool publish, struct buf *out);
/* Parses a Redis key without its key prefix. Returns false if the key does not hold a value. */
bool sink_redis_parse_key(struct span key, struct arena *arena, struct feed_change *out);
