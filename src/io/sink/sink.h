/* sink: blocking connections to PostgreSQL, Redis and Kafka, for sinks and imports. libpq and
 * librdkafka are loaded when a connection is opened, which the server never does. */
#pragma once
#include "base/buf.h"
#include "wire/resp/resp.h"

enum { SINK_WHY_MAX = 500 };

/* A connection is given one when it is opened, and fills it in whenever a function fails. */
struct sink_fault {
    bool refused; /* trying again will not help: somebody has to change something */
    char why[SINK_WHY_MAX];
};
/* Always false. The text becomes one line. */
__attribute__((format(printf, 3, 4))) bool sink_fail(struct sink_fault *f, bool refused,
                                                     const char *format, ...);

/* ---- PostgreSQL ---- */

enum { POSTGRES_COLUMNS_MAX = 16 };
struct postgres;
struct postgres_options {
    const char *url, *password; /* password "": that of the URL, or of libpq's files */
    int64_t timeout_s;
    bool writes; /* of several hosts, only the primary will do */
};
struct postgres *postgres_open(const struct postgres_options *o, struct alloc *alloc,
                               struct sink_fault *fault);
void postgres_close(struct postgres *p);
struct postgres_query {
    const char *sql;               /* several statements only without parameters */
    const struct span *parameters; /* binary; of a text, that is the text */
    size_t n;
    /* Gets each row as it arrives; a NULL has no data. May be NULL. */
    void (*row)(void *context, const struct span *columns, size_t n);
    void *context;
    size_t rows; /* how many there were */
};
bool postgres_run(struct postgres *p, struct postgres_query *q);

/* ---- Redis ---- */

struct redis;
struct redis_options { /* the parts of its URL; they outlive the connection */
    const char *scheme, *hosts, *path, *query, *user, *password, *ca_file;
    int64_t timeout_s;
};
struct redis *redis_open(const struct redis_options *o, struct alloc *alloc,
                         struct sink_fault *fault);
void redis_close(struct redis *r);
struct buf *redis_output(struct redis *r); /* commands go here; redis_next sends them */
/* The next item, valid until the next call. An error reply is a failure. */
bool redis_next(struct redis *r, struct resp_item *out);
bool redis_skip(struct redis *r, size_t items);
bool redis_is_cluster(const struct redis *r);
/* Of a cluster: moves the connection to the node that has the key. */
bool redis_follow(struct redis *r, struct span key);
/* False when the sentinels now name another master. */
bool redis_still_master(struct redis *r);
/* Visits each key that begins with the prefix, at least once. value has no data when the key is not
 * a string. */
typedef void redis_visit(void *context, struct span key, struct span value);
bool redis_scan(struct redis *r, struct span prefix, redis_visit *visit, void *context);

/* ---- Kafka ---- */

struct kafka;
enum kafka_topic { KAFKA_DATA, KAFKA_POSITION, KAFKA_TOPICS };
struct kafka_options { /* they outlive the connection */
    const char *brokers, *topics[KAFKA_TOPICS], *transactional_id, *password;
    const char *const *properties; /* name, value, ..., NULL */
    int64_t partitions, timeout_s;
};
/* Creates missing topics. */
struct kafka *kafka_open(const struct kafka_options *o, struct alloc *alloc,
                         struct sink_fault *fault);
void kafka_close(struct kafka *k);
/* Fences every earlier producer with the transactional id. Call it once, before kafka_begin. */
bool kafka_fence(struct kafka *k);
bool kafka_begin(struct kafka *k);
/* A value without data is a tombstone; revision, if it has data, becomes a header. */
bool kafka_produce(struct kafka *k, enum kafka_topic topic, struct span key, struct span value,
                   struct span revision);
bool kafka_commit(struct kafka *k);
bool kafka_reachable(struct kafka *k);
/* The first and the end offsets of the data topic, each summed over its partitions. */
bool kafka_offsets(struct kafka *k, int64_t *first, int64_t *end);
/* Visits committed records in order, to the end of each partition. tail: only so many offsets from
 * the end; 0: all. */
typedef void kafka_visit(void *context, struct span key, struct span value);
bool kafka_read(struct kafka *k, enum kafka_topic topic, int64_t tail, kafka_visit *visit,
                void *context);
