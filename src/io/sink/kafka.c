/* The Kafka connection, using librdkafka: a transactional producer, and a consumer that reads
 * committed records back. After any failure the caller closes the connection; the next connection
 * aborts any transaction left open. */
#include <librdkafka/rdkafka.h>
#include <time.h>
#include "io/library/library.h"
#include "io/sink/sink.h"

/* clang-format off */
#define FUNCTIONS(X) \
    X(rd_kafka_conf_new) X(rd_kafka_conf_set) X(rd_kafka_conf_destroy) X(rd_kafka_conf_set_opaque) \
    X(rd_kafka_conf_set_error_cb) X(rd_kafka_conf_set_log_cb) X(rd_kafka_new) X(rd_kafka_destroy) \
    X(rd_kafka_poll) X(rd_kafka_purge) X(rd_kafka_err2str) X(rd_kafka_error_code) \
    X(rd_kafka_error_string) X(rd_kafka_error_destroy) X(rd_kafka_topic_new) \
    X(rd_kafka_topic_destroy) X(rd_kafka_metadata) X(rd_kafka_metadata_destroy) \
    X(rd_kafka_NewTopic_new) X(rd_kafka_NewTopic_set_config) X(rd_kafka_NewTopic_destroy) \
    X(rd_kafka_CreateTopics) X(rd_kafka_CreateTopics_result_topics) X(rd_kafka_topic_result_error) \
    X(rd_kafka_queue_new) X(rd_kafka_queue_poll) X(rd_kafka_queue_destroy) X(rd_kafka_event_error) \
    X(rd_kafka_event_destroy) X(rd_kafka_init_transactions) X(rd_kafka_begin_transaction) \
    X(rd_kafka_commit_transaction) X(rd_kafka_producev) X(rd_kafka_consume_start) \
    X(rd_kafka_consume) X(rd_kafka_consume_stop) X(rd_kafka_message_destroy) \
    X(rd_kafka_query_watermark_offsets) X(rd_kafka_message_timestamp)
/* clang-format on */
static struct {
    FUNCTIONS(LIBRARY_POINTER)
} rd;

/* Largest Kafka message. It fits the largest config value allowed by default, even if fully
 * escaped. */
#define MESSAGE_BYTES "16777216"
enum { TOPIC_POLL_MS = 100 };

struct kafka {
    struct alloc *alloc;
    struct sink_error *error;
    struct kafka_options o;
    int timeout_ms;
    rd_kafka_t *producer;
    rd_kafka_topic_t *topics[KAFKA_TOPICS];
    bool missing[KAFKA_TOPICS];   /* topics that do not exist; only for read-only connections */
    char cause[SINK_WHY_MAX / 2]; /* the last broker connection error */
    bool denied; /* true if that connection error (`cause`) was an authentication failure */
};

static void on_error(rd_kafka_t *handle, int code, const char *reason, void *context)
{
    struct kafka *k = context;
    (void)handle;
    if (code == RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN)
        return;
    k->denied = code == RD_KAFKA_RESP_ERR__AUTHENTICATION;
    snprintf(k->cause, sizeof(k->cause), "; %s", reason);
}

static bool failed(struct kafka *k, const char *what, rd_kafka_resp_err_t code, const char *text)
{
    rd.rd_kafka_poll(k->producer, 0);
    bool refused = k->denied || code == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED ||
                   code == RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED ||
                   code == RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED ||
                   code == RD_KAFKA_RESP_ERR_POLICY_VIOLATION ||
                   code == RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE;
    return sink_set_error(k->error, refused, "%s: %s%s", what,
                          text ? text : rd.rd_kafka_err2str(code), k->cause);
}

static bool succeeded(struct kafka *k, const char *what, rd_kafka_error_t *e)
{
    if (!e)
        return true;
    failed(k, what, rd.rd_kafka_error_code(e), rd.rd_kafka_error_string(e));
    rd.rd_kafka_error_destroy(e);
    return false;
}

static rd_kafka_t *new_handle(struct kafka *k, rd_kafka_type_t type, const char *const *own)
{
    char why[SINK_WHY_MAX];
    const char *const common[] = { "bootstrap.servers",
                                   k->o.brokers,
                                   "client.id",
                                   "confman",
                                   "allow.auto.create.topics",
                                   "false",
                                   "message.max.bytes",
                                   MESSAGE_BYTES,
                                   "reconnect.backoff.max.ms",
                                   "1000",
                                   "socket.nagle.disable",
                                   "true",
                                   k->o.password[0] ? "sasl.password" : NULL,
                                   k->o.password,
                                   NULL };
    const char *const *lists[] = { common, own, k->o.properties };
    rd_kafka_conf_t *conf = rd.rd_kafka_conf_new();
    bool good = true;
    rd.rd_kafka_conf_set_opaque(conf, k);
    rd.rd_kafka_conf_set_error_cb(conf, on_error);
    rd.rd_kafka_conf_set_log_cb(conf, NULL);
    for (size_t i = 0; i < 3; i++)
        for (const char *const *p = lists[i]; good && *p; p += 2)
            good = rd.rd_kafka_conf_set(conf, p[0], p[1], why, sizeof(why)) == RD_KAFKA_CONF_OK;
    rd_kafka_t *handle = good ? rd.rd_kafka_new(type, conf, why, sizeof(why)) : NULL;
    if (!handle) {
        rd.rd_kafka_conf_destroy(conf);
        sink_set_error(k->error, true, "kafka: %s", why);
    }
    return handle;
}

/* ---- topics ---- */

static rd_kafka_resp_err_t count_partitions(struct kafka *k, enum kafka_topic topic, int *n)
{
    const struct rd_kafka_metadata *m;
    rd_kafka_resp_err_t e =
        rd.rd_kafka_metadata(k->producer, 0, k->topics[topic], &m, k->timeout_ms);
    *n = 0;
    if (e)
        return e;
    e = m->topic_cnt == 1 ? m->topics[0].err : RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    *n = e ? 0 : m->topics[0].partition_cnt;
    rd.rd_kafka_metadata_destroy(m);
    return e;
}

static rd_kafka_resp_err_t create_topic(struct kafka *k, enum kafka_topic topic)
{
    char why[SINK_WHY_MAX];
    size_t n = 0;
    bool data = topic == KAFKA_DATA;
    rd_kafka_NewTopic_t *wanted = rd.rd_kafka_NewTopic_new(
        k->o.topics[topic], data ? (int)k->o.partitions : 1, -1, why, sizeof(why));
    if (!wanted)
        return RD_KAFKA_RESP_ERR__INVALID_ARG;
    rd_kafka_queue_t *queue = rd.rd_kafka_queue_new(k->producer);
    rd.rd_kafka_NewTopic_set_config(wanted, "cleanup.policy", "compact");
    rd.rd_kafka_NewTopic_set_config(wanted, data ? "max.message.bytes" : "segment.bytes",
                                    MESSAGE_BYTES);
    rd.rd_kafka_CreateTopics(k->producer, &wanted, 1, NULL, queue);
    rd_kafka_event_t *event = rd.rd_kafka_queue_poll(queue, k->timeout_ms);
    rd_kafka_resp_err_t e = event ? rd.rd_kafka_event_error(event) : RD_KAFKA_RESP_ERR__TIMED_OUT;
    if (!e) {
        const rd_kafka_topic_result_t **results = rd.rd_kafka_CreateTopics_result_topics(event, &n);
        e = n ? rd.rd_kafka_topic_result_error(results[0]) : RD_KAFKA_RESP_ERR__BAD_MSG;
    }
    if (event)
        rd.rd_kafka_event_destroy(event);
    rd.rd_kafka_queue_destroy(queue);
    rd.rd_kafka_NewTopic_destroy(wanted);
    return e == RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS ? RD_KAFKA_RESP_ERR_NO_ERROR : e;
}

static bool open_topic(struct kafka *k, enum kafka_topic topic)
{
    int n;
    k->topics[topic] = rd.rd_kafka_topic_new(k->producer, k->o.topics[topic], NULL);
    if (!k->topics[topic])
        return sink_set_error(k->error, true, "kafka: the properties do not allow transactions");
    rd_kafka_resp_err_t e = count_partitions(k, topic, &n);
    k->missing[topic] = k->o.read_only && e == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    if (k->missing[topic])
        return true;
    if (e == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART && !(e = create_topic(k, topic))) {
        /* Poll for the new topic, because brokers learn about it after a short delay. */
        for (int ms = 0; ms < k->timeout_ms; ms += TOPIC_POLL_MS) {
            e = count_partitions(k, topic, &n);
            if (e != RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART)
                break;
            nanosleep(&(struct timespec){ .tv_nsec = TOPIC_POLL_MS * 1000000L }, NULL);
        }
    }
    return !e || failed(k, k->o.topics[topic], e, NULL);
}

bool kafka_get_offset_range(struct kafka *k, int64_t *first, int64_t *end)
{
    const char *topic = k->o.topics[KAFKA_DATA];
    int n;
    rd_kafka_resp_err_t e = count_partitions(k, KAFKA_DATA, &n);
    *first = *end = 0;
    for (int i = 0; !e && i < n; i++) {
        int64_t low = 0, high = 0;
        e = rd.rd_kafka_query_watermark_offsets(k->producer, topic, i, &low, &high, k->timeout_ms);
        *first += low;
        *end += high;
    }
    rd.rd_kafka_poll(k->producer, 0);
    return !e || failed(k, topic, e, NULL);
}

/* ---- producing ---- */

struct kafka *kafka_open(const struct kafka_options *o, struct alloc *alloc,
                         struct sink_error *error)
{
    static const char *const names[] = { FUNCTIONS(LIBRARY_NAME) NULL };
    const char *why = library_load("librdkafka.so.1", names, &rd);
    if (why) {
        sink_set_error(error, true, "Kafka needs the package librdkafka1: %s", why);
        return NULL;
    }
    /* Use the murmur2 partitioner, because it picks the same partitions as Kafka's Java clients.
     * "transactional.id" is left out for a read-only connection. */
    const char *const own[] = { "transactional.id",
                                o->transactional_id,
                                "partitioner",
                                "murmur2_random",
                                "compression.type",
                                "lz4",
                                "retry.backoff.ms",
                                "10",
                                NULL };
    struct kafka *k = mem_alloc(alloc, sizeof(*k));
    *k = (struct kafka){
        .alloc = alloc, .error = error, .o = *o, .timeout_ms = (int)o->timeout_s * 1000
    };
    k->producer = new_handle(k, RD_KAFKA_PRODUCER, o->read_only ? own + 2 : own);
    if (k->producer && open_topic(k, KAFKA_DATA) && open_topic(k, KAFKA_POSITION))
        return k;
    kafka_close(k);
    return NULL;
}

void kafka_close(struct kafka *k)
{
    if (k->producer)
        rd.rd_kafka_purge(k->producer, RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_INFLIGHT);
    for (size_t i = 0; i < KAFKA_TOPICS; i++)
        if (k->topics[i])
            rd.rd_kafka_topic_destroy(k->topics[i]);
    if (k->producer)
        rd.rd_kafka_destroy(k->producer);
    mem_free(k->alloc, k, sizeof(*k));
}

bool kafka_init_transactions(struct kafka *k)
{
    return succeeded(k, "starting transactions",
                     rd.rd_kafka_init_transactions(k->producer, k->timeout_ms));
}

bool kafka_begin_transaction(struct kafka *k)
{
    rd.rd_kafka_poll(k->producer, 0);
    k->cause[0] = 0;
    k->denied = false;
    return succeeded(k, "begin", rd.rd_kafka_begin_transaction(k->producer));
}

bool kafka_produce(struct kafka *k, enum kafka_topic topic, struct span key, struct span value,
                   struct span revision)
{
    rd_kafka_resp_err_t e = rd.rd_kafka_producev(
        k->producer, RD_KAFKA_VTYPE_RKT, k->topics[topic], RD_KAFKA_VTYPE_PARTITION,
        topic == KAFKA_DATA ? RD_KAFKA_PARTITION_UA : 0, RD_KAFKA_VTYPE_MSGFLAGS,
        RD_KAFKA_MSG_F_COPY | RD_KAFKA_MSG_F_BLOCK, RD_KAFKA_VTYPE_KEY, key.data, key.len,
        RD_KAFKA_VTYPE_VALUE, value.data, value.len,
        revision.data ? RD_KAFKA_VTYPE_HEADER : RD_KAFKA_VTYPE_END, "confman-revision",
        revision.data, (ssize_t)revision.len, RD_KAFKA_VTYPE_END);
    return !e || failed(k, "produce", e, NULL);
}

bool kafka_commit_transaction(struct kafka *k)
{
    return succeeded(k, "commit", rd.rd_kafka_commit_transaction(k->producer, k->timeout_ms));
}

/* ---- reading ---- */

static rd_kafka_resp_err_t read_partition(struct kafka *k, rd_kafka_topic_t *topic, int partition,
                                          int64_t offset, kafka_visit *visit, void *context)
{
    rd_kafka_resp_err_t e = RD_KAFKA_RESP_ERR_NO_ERROR;
    if (rd.rd_kafka_consume_start(topic, partition, offset) != 0)
        return RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION;
    while (!e) {
        rd_kafka_message_t *m = rd.rd_kafka_consume(topic, partition, k->timeout_ms);
        e = m ? m->err : RD_KAFKA_RESP_ERR__TIMED_OUT;
        if (m && !e)
            visit(context,
                  &(struct kafka_record){ span_of(m->key, m->key_len), span_of(m->payload, m->len),
                                          partition, rd.rd_kafka_message_timestamp(m, NULL) });
        if (m)
            rd.rd_kafka_message_destroy(m);
    }
    rd.rd_kafka_consume_stop(topic, partition);
    return e == RD_KAFKA_RESP_ERR__PARTITION_EOF ? RD_KAFKA_RESP_ERR_NO_ERROR : e;
}

bool kafka_read_topic(struct kafka *k, enum kafka_topic topic, int64_t offsets_before_end,
                      kafka_visit *visit, void *context)
{
    static const char *const own[] = { "isolation.level",
                                       "read_committed",
                                       "enable.partition.eof",
                                       "true",
                                       "auto.offset.reset",
                                       "earliest",
                                       "enable.auto.commit",
                                       "false",
                                       "fetch.wait.max.ms",
                                       "10",
                                       NULL };
    const struct rd_kafka_metadata *m = NULL;
    if (k->missing[topic])
        return true;
    rd_kafka_t *consumer = new_handle(k, RD_KAFKA_CONSUMER, own);
    if (!consumer)
        return false;
    rd_kafka_topic_t *t = rd.rd_kafka_topic_new(consumer, k->o.topics[topic], NULL);
    rd_kafka_resp_err_t e = t ? rd.rd_kafka_metadata(consumer, 0, t, &m, k->timeout_ms)
                              : RD_KAFKA_RESP_ERR__INVALID_ARG;
    if (!e)
        e = m->topic_cnt == 1 ? m->topics[0].err : RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    for (int i = 0; !e && i < (topic == KAFKA_DATA ? m->topics[0].partition_cnt : 1); i++)
        e = read_partition(k, t, i,
                           offsets_before_end ? RD_KAFKA_OFFSET_TAIL(offsets_before_end)
                                              : RD_KAFKA_OFFSET_BEGINNING,
                           visit, context);
    if (m)
        rd.rd_kafka_metadata_destroy(m);
    if (t)
        rd.rd_kafka_topic_destroy(t);
    rd.rd_kafka_destroy(consumer);
    return !e || failed(k, k->o.topics[topic], e, NULL);
}
