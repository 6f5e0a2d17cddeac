/* sink: blocking connections to PostgreSQL, Redis and Kafka, for sinks and imports. libpq and
 * librdkafka are loaded only when a connection is opened, so the server process never loads
 * them. */
#pragma once
#include "base/buf.h"
#include "wire/resp/resp.h"

enum { SINK_WHY_MAX = 500 };

/* The error of a sink connection. The caller passes it when opening the connection, and every
 * function that fails stores its error here. */
struct sink_error {
    /* True if the error is permanent: a retry will not help until an operator changes something. */
    bool refused;
    char why[SINK_WHY_MAX];
};
/* Records an error as a single line, and returns false. */
__attribute__((format(printf, 3, 4))) bool sink_set_error(struct sink_error *f, bool refused,
                                                          const char *format, ...);

/* ---- PostgreSQL ---- */

enum { POSTGRES_COLUMNS_MAX = 16 };
struct postgres;
struct postgres_options {
    /* If `password` is empty, libpq takes the password from the URL or from its own files. */
    const char *url, *password;
    int64_t timeout_s;
    bool writes; /* if several hosts are listed, connect only to the primary */
};
struct postgres *postgres_open(const struct postgres_options *o, struct alloc *alloc,
                               struct sink_error *error);
void postgres_close(struct postgres *p);
struct postgres_query {
    const char *sql; /* may hold several statements only if there are no parameters */
    /* The parameters are sent in PostgreSQL's binary format. For type text, that is the plain
     * string. */
    const struct span *parameters;
    size_t n;
    /* Optional; called for each row as it arrives. A SQL NULL is a span with NULL data. */
    void (*row)(void *context, const struct span *columns, size_t n);
    void *context;
    size_t rows; /* output: the number of rows */
};
bool postgres_run_query(struct postgres *p, struct postgres_query *q);

/* ---- Redis ---- */

struct redis;
struct redis_options { /* the components of the URL; they must outlive the connection */
    const char *scheme, *hosts, *path, *query, *user, *password, *ca_file;
    int64_t timeout_s;
};
struct redis *redis_open(const struct redis_options *o, struct alloc *alloc,
                         struct sink_error *error);
void redis_close(struct redis *r);
/* Returns the buffer to append commands to; redis_read_reply_item sends them. */
struct buf *redis_get_send_buffer(struct redis *r);
/* Sends any buffered commands and reads the next RESP item, which is valid until the next call. An
 * error reply counts as a failure. */
bool redis_read_reply_item(struct redis *r, struct resp_item *out);
bool redis_discard_reply_items(struct redis *r, size_t count);
bool redis_is_cluster(const struct redis *r);
/* In a Redis Cluster, reconnects to the node that owns the key. */
bool redis_follow_redirect(struct redis *r, struct span key);
/* Returns false if the Redis sentinels now report a master other than the connected server. */
bool redis_is_still_master(struct redis *r);
/* Called at least once for each key that starts with the prefix. value.data is NULL if the key's
 * value is not a string. */
typedef void redis_visit(void *context, struct span key, struct span value);
bool redis_scan(struct redis *r, struct span prefix, redis_visit *visit, void *context);

/* ---- Kafka ---- */

struct kafka;
enum kafka_topic { KAFKA_DATA, KAFKA_POSITION, KAFKA_TOPICS };
struct kafka_options { /* the strings must outlive the connection */
    const char *brokers, *topics[KAFKA_TOPICS], *transactional_id, *password;
    /* Librdkafka properties, as alternating names and values, ending with NULL. */
    const char *const *properties;
    int64_t partitions, timeout_s;
    bool read_only; /* missing topics are not created, and are read as empty */
};
/* Connects, and creates missing topics. */
struct kafka *kafka_open(const struct kafka_options *o, struct alloc *alloc,
                         struct sink_error *error);
void kafka_close(struct kafka *k);
/* Initializes Kafka transactions, which makes the broker reject all earlier producers with the same
 * transactional ID. Call it once, before kafka_begin_transaction. */
bool kafka_init_transactions(struct kafka *k);
bool kafka_begin_transaction(struct kafka *k);
/* Adds a record to the open transaction. A value with NULL data is a tombstone. revision is sent as
 * a record header, unless its data is NULL. */
bool kafka_produce(struct kafka *k, enum kafka_topic topic, struct span key, struct span value,
                   struct span revision);
bool kafka_commit_transaction(struct kafka *k);
/* Returns the first and end offsets of the data topic, each summed over its partitions. */
bool kafka_get_offset_range(struct kafka *k, int64_t *first, int64_t *end);
struct kafka_record {
    struct span key, value;
    int32_t partition;
    int64_t written_ms;
};
typedef void kafka_visit(void *context, const struct kafka_record *record);
/* Visits committed records in order, up to the end of each partition. It starts
 * `offsets_before_end` offsets before the end, or at the beginning if that is 0. */
bool kafka_read_topic(struct kafka *k, enum kafka_topic topic, int64_t offsets_before_end,
                      kafka_visit *visit, void *context);
