/* The Kafka sink target. Each batch is one Kafka transaction, which also writes the change feed
 * position to the topic TOPIC.position.
 *
 * A write need not check whether another process has changed the stored position. Once a producer
 * starts, the broker rejects all earlier producers with the same transactional ID.
 *
 * Missing topics are created with compaction on. A tombstone has its revision in the header
 * confman-revision. */
#include "agent/sink/sink.h"
#include "cli/output.h"

enum {
    TAIL_OFFSETS = 1000,
    /* A topic with more offsets than this is not checked for lost records, because reading it at
     * each connect would cost too much. */
    GAP_CHECK_OFFSETS_MAX = 100000,
};

struct position_search {
    struct sink_target *target;
    struct span barrier;
    bool reached, foreign;
};

/* Handles one record of the Kafka topic that stores the sink's feed position. A record with the key
 * "position:SINK_NAME" holds a position.
 *
 * Just before reading the topic, the sink may write a marker record, the barrier (see
 * read_position). Seeing that record means that all earlier ones have been read. */
static void on_position_record(void *context, const struct kafka_record *record)
{
    const struct span prefix = SPAN("position:"), key = record->key, value = record->value;
    struct position_search *s = context;
    if (span_starts(key, prefix)) {
        sink_copy_feed_position(s->target->position, value);
        s->foreign = !span_is(span_from(key, prefix.len), s->target->name);
    }
    s->reached = s->reached || span_equal(value, s->barrier);
}

/* Searches the whole position topic, unless the sink's feed position was already found among the
 * topic's last records.
 *
 * An idle sink writes no new position. But it still appends a marker record (a barrier) each time
 * it compares Kafka with the cluster. So its last position can lie many records back. */
static bool search_whole_topic(struct sink_target *t, struct position_search *s)
{
    return t->position[0] ||
           kafka_read_topic(t->connection, KAFKA_POSITION, 0, on_position_record, s);
}

static bool may_use_topic(struct sink_target *t, const struct position_search *s)
{
    return !s->foreign || t->settings->overwrite ||
           sink_set_error(&t->error, true,
                          "the topic belongs to another sink; set overwrite to take it over");
}

/* Checks that the topic does not belong to another sink or cluster. This must happen before the
 * sink initializes Kafka transactions, because initializing them would lock out the producer of the
 * topic's owner. The owner is found from the stored feed position. That position must therefore be
 * read without a transaction, and may be stale. */
static bool check_owner(struct sink_target *t)
{
    struct position_search s = { .target = t };
    return kafka_read_topic(t->connection, KAFKA_POSITION, TAIL_OFFSETS, on_position_record, &s) &&
           search_whole_topic(t, &s) && may_use_topic(t, &s) &&
           sink_target_check_owner(t, t->position);
}

/* Reads the feed position that is stored in Kafka. Reading to the end of the partition is not
 * enough, because a broker may report an end that lies before the last commit. This function
 * therefore commits a marker record (the barrier), and reads until it sees that record. */
static bool read_position(struct sink_target *t)
{
    const char *barrier = arena_format(&t->scratch, "%llx", (unsigned long long)loop_random());
    struct position_search s = { .target = t, .barrier = span_text(barrier) };
    struct kafka *k = t->connection;
    if (!kafka_begin_transaction(k) ||
        !kafka_produce(k, KAFKA_POSITION, SPAN("barrier"), s.barrier, SPAN_NONE) ||
        !kafka_commit_transaction(k))
        return false;
    for (int64_t end_ms = loop_lasting_ms() + t->settings->timeout_s * 1000; !s.reached;) {
        if (loop_lasting_ms() > end_ms)
            return sink_set_error(&t->error, false,
                                  "the position cannot be read while a transaction is open");
        t->position[0] = 0;
        if (!kafka_read_topic(k, KAFKA_POSITION, TAIL_OFFSETS, on_position_record, &s))
            return false;
    }
    return search_whole_topic(t, &s) && may_use_topic(t, &s);
}

/* Reads the data topic's offsets, and sets two flags:
 * - t->replaced, if the end offset has gone down, which means that the topic was recreated.
 * - t->incomparable, which turns off the search for lost records. It is set if the topic is very
 *   large, or if its first offset is above 0. In the second case Kafka's retention has removed
 *   records, which would look lost. */
static bool check_kafka(struct sink_target *t)
{
    int64_t first, end;
    if (!kafka_get_offset_range(t->connection, &first, &end))
        return false;
    t->replaced = t->replaced || end < t->offsets;
    t->offsets = end;
    t->incomparable = first > 0 || end > GAP_CHECK_OFFSETS_MAX;
    return true;
}

static bool open_kafka(struct sink_target *t)
{
    const struct sink_settings *s = t->settings;
    const struct kafka_options o = {
        .brokers = s->url.hosts,
        .topics = { s->url.path, arena_format(&t->arena, "%s.position", s->url.path) },
        .transactional_id = arena_format(&t->arena, "confman-%s", s->url.path),
        .password = t->password,
        .properties = s->properties,
        .partitions = s->partitions,
        .timeout_s = s->timeout_s,
        .read_only = t->read_only,
    };
    t->connection = kafka_open(&o, &t->heap, &t->error);
    if (!t->connection || t->read_only)
        return t->connection != NULL;
    return check_owner(t) && kafka_init_transactions(t->connection) && read_position(t) &&
           check_kafka(t);
}

static bool write_kafka(struct sink_target *t)
{
    struct kafka *k = t->connection;
    struct buf key, value;
    bool good = kafka_begin_transaction(k) &&
                kafka_produce(k, KAFKA_POSITION,
                              span_text(arena_format(&t->scratch, "position:%s", t->name)),
                              span_text(t->batch.position), SPAN_NONE);
    buf_open(&key, &t->heap);
    buf_open(&value, &t->heap);
    for (size_t i = 0; good && i < t->batch.n; i++) {
        const struct feed_change *c = &t->batch.changes[i];
        buf_reset(&key);
        buf_reset(&value);
        sink_format_config_or_flag_id(c, &key);
        if (c->deleted) {
            buf_format(&value, "%lld", (long long)c->revision);
            good = kafka_produce(k, KAFKA_DATA, buf_all(&key), SPAN_NONE, buf_all(&value));
        } else {
            sink_encode_change_as_json(c, &value);
            good = kafka_produce(k, KAFKA_DATA, buf_all(&key), buf_all(&value), SPAN_NONE);
        }
    }
    buf_close(&key);
    buf_close(&value);
    t->offsets += (int64_t)t->batch.n;
    return good && kafka_commit_transaction(k);
}

/* Adds a record of the data topic to t->content. After partitions were added to the topic, one key
 * can have records in several partitions. The record with the latest timestamp then wins. */
static void on_data_record(void *context, const struct kafka_record *record)
{
    struct sink_target *t = context;
    struct feed_change c;
    if (!sink_parse_config_or_flag_id(record->key, &c))
        return;
    struct sink_entry *e = sink_entries_find(&t->content, &c);
    if (e && e->partition != record->partition && e->written_ms > record->written_ms)
        return;
    c.deleted = !record->value.len;
    e = sink_record_existing_target_message(t, &c, record->value);
    e->partition = record->partition;
    e->written_ms = record->written_ms;
}

/* Reads all records of the data topic into t->content.
 *
 * Unless the target is read-only, it first calls read_position, which has the effect of waiting
 * until the sink's last write is visible in all partitions. That is because read_position starts a
 * transaction, and Kafka delays a new transaction until the previous one is visible. */
static bool list_kafka(struct sink_target *t)
{
    char expected[POSITION_MAX];
    memcpy(expected, t->position, POSITION_MAX);
    if (!t->read_only && !read_position(t))
        return false;
    return (strcmp(expected, t->position) == 0 || sink_fail_with_feed_position_mismatch(t)) &&
           kafka_read_topic(t->connection, KAFKA_DATA, 0, on_data_record, t);
}

static bool close_kafka(struct sink_target *t)
{
    kafka_close(t->connection);
    return true;
}

const struct target_ops kafka_target = { .open = open_kafka,
                                         .write = write_kafka,
                                         .list = list_kafka,
                                         .digest = sink_hash_feed_change,
                                         .check = check_kafka,
                                         .close = close_kafka,
                                         .large_batches = true };
