/* Kafka as a target: one transaction for each batch, with the position in the topic TOPIC.position.
 * The broker fences earlier runners, which takes the place of comparing positions. */
#include "cli/sink_int.h"

enum {
    TAIL_OFFSETS = 1000,
    YOUNG_OFFSETS = 100000, /* a topic with more is too costly to read at each connection */
};

struct search {
    struct target *target;
    struct span barrier;
    bool reached, foreign;
};

/* The key of a position is "position:" and the sink's name. */
static void take_position(void *context, struct span key, struct span value)
{
    const struct span prefix = SPAN("position:");
    struct search *s = context;
    if (span_starts(key, prefix)) {
        position_set(s->target->position, value);
        s->foreign = !span_is(span_from(key, prefix.len), s->target->name);
    }
    s->reached = s->reached || span_equal(value, s->barrier);
}

static bool may_use_topic(struct target *t, const struct search *s)
{
    return !s->foreign || t->settings->overwrite ||
           sink_fail(&t->fault, true, "the topic belongs to another sink; overwrite takes it over");
}

/* Starting transactions fences the topic's owner, so a sink that will be refused must find that
 * out first. The position that is read here may be old. */
static bool check_owner(struct target *t)
{
    struct search s = { .target = t };
    return kafka_read(t->connection, KAFKA_POSITION, TAIL_OFFSETS, take_position, &s) &&
           may_use_topic(t, &s) && target_may_use(t, t->position);
}

/* A broker may show an end of the partition that lies before the last commit. So we commit a
 * barrier, and believe the position only when we have read up to that. */
static bool read_position(struct target *t)
{
    const char *barrier = arena_format(&t->scratch, "%llx", (unsigned long long)loop_random());
    struct search s = { .target = t, .barrier = span_text(barrier) };
    struct kafka *k = t->connection;
    if (!kafka_begin(k) ||
        !kafka_produce(k, KAFKA_POSITION, SPAN("barrier"), s.barrier, SPAN_NONE) ||
        !kafka_commit(k))
        return false;
    for (int64_t end_ms = loop_lasting_ms() + t->settings->timeout_s * 1000; !s.reached;) {
        if (loop_lasting_ms() > end_ms)
            return sink_fail(&t->fault, false, "an open transaction hides the position");
        t->position[0] = 0;
        if (!kafka_read(k, KAFKA_POSITION, TAIL_OFFSETS, take_position, &s))
            return false;
    }
    if (!t->position[0] && !kafka_read(k, KAFKA_POSITION, 0, take_position, &s))
        return false;
    return may_use_topic(t, &s);
}

static bool open_kafka(struct target *t)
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
    };
    int64_t first = 0, end = 0;
    t->connection = kafka_open(&o, &t->heap, &t->fault);
    if (!t->connection || !check_owner(t) || !kafka_fence(t->connection) || !read_position(t))
        return false;
    if (t->position[0] && !kafka_offsets(t->connection, &first, &end))
        return false;
    /* The topic may have been deleted and created again. What retention removes is not a gap. */
    t->may_have_gaps = first == 0 && end <= YOUNG_OFFSETS;
    return true;
}

static bool write_kafka(struct target *t)
{
    struct kafka *k = t->connection;
    struct buf key, value;
    bool good = kafka_begin(k) &&
                kafka_produce(k, KAFKA_POSITION,
                              span_text(arena_format(&t->scratch, "position:%s", t->name)),
                              span_text(t->batch.position), SPAN_NONE);
    buf_open(&key, &t->heap);
    buf_open(&value, &t->heap);
    for (size_t i = 0; good && i < t->batch.n; i++) {
        const struct feed_change *c = &t->batch.changes[i];
        buf_reset(&key);
        buf_reset(&value);
        sink_id(c, &key);
        if (c->deleted) {
            buf_format(&value, "%lld", (long long)c->revision);
            good = kafka_produce(k, KAFKA_DATA, buf_all(&key), SPAN_NONE, buf_all(&value));
        } else {
            sink_message(c, &value);
            good = kafka_produce(k, KAFKA_DATA, buf_all(&key), buf_all(&value), SPAN_NONE);
        }
    }
    buf_close(&key);
    buf_close(&value);
    return good && kafka_commit(k);
}

static void take_record(void *context, struct span key, struct span value)
{
    struct feed_change c;
    if (!sink_id_read(key, &c))
        return;
    c.deleted = !value.len;
    sink_message_read(value, &c);
    (void)sink_set_note(context, &c);
}

/* The barrier's transaction can begin only when the one before is visible in all partitions. */
static bool list_kafka(struct target *t)
{
    return read_position(t) && kafka_read(t->connection, KAFKA_DATA, 0, take_record, &t->content);
}

static bool check_kafka(struct target *t)
{
    return kafka_reachable(t->connection);
}

static bool close_kafka(struct target *t)
{
    kafka_close(t->connection);
    return true;
}

const struct target_ops kafka_target = { .open = open_kafka,
                                         .write = write_kafka,
                                         .list = list_kafka,
                                         .check = check_kafka,
                                         .close = close_kafka,
                                         .large_batches = true };
