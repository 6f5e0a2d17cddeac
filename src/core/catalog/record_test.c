/* Tests that random records survive a write and a read, field by field. */
#include "core/catalog/catalog_int.h"
#include "base/prng.h"
#include "base/test.h"

enum { MANY = 3, ROUNDS = 300 };

static struct span random_text(struct prng *p, const char *kind)
{
    static char room[64][24];
    static unsigned next;
    char *text = room[next++ % 64];
    if (prng_below(p, 3) == 0)
        return SPAN_NONE;
    int n = snprintf(text, 24, "%s \"%llu\"", kind, (unsigned long long)prng_below(p, 1000));
    return span_of(text, (size_t)n);
}

static int64_t random_number(struct prng *p, int64_t most)
{
    return prng_below(p, 3) == 0 ? 0 : 1 + (int64_t)prng_below(p, (uint64_t)most);
}

static void make_check(struct prng *p, int i, struct catalog_check *c)
{
    static const struct span ids[MANY] = { SPAN("a"), SPAN("b/1"), SPAN("\xc3\xa4") };
    static const struct span headers[2] = { SPAN("Host: x"), SPAN("X-Y: \"1\"") };
    *c = (struct catalog_check){
        .id = ids[i],
        .name = random_text(p, "n"),
        .notes = random_text(p, "notes"),
        .type = random_text(p, "t"),
        .target = random_text(p, "http"),
        .interval_ms = random_number(p, 100000),
        .timeout_ms = random_number(p, 100000),
        .ttl_ms = random_number(p, 100000),
        .hide_after_ms = random_number(p, 100000),
        .output_max = (uint16_t)random_number(p, CATALOG_OUTPUT_MAX),
        .external = prng_below(p, 2),
        .initial = (enum catalog_status)prng_below(p, 3),
        .output = random_text(p, "out"),
        .since_ms = random_number(p, 1700000000000),
        .method = random_text(p, "POST"),
        .body = random_text(p, "body"),
        .server_name = random_text(p, "sni"),
        .headers = headers,
        .n_headers = prng_below(p, 3),
        .tls = prng_below(p, 2) == 1,
        .skip_verify = prng_below(p, 2) == 1,
        .failures = (uint16_t)random_number(p, 9),
        .warnings = (uint16_t)random_number(p, 9),
        .successes = (uint16_t)random_number(p, 9),
    };
    c->status = (enum catalog_status)prng_below(p, 3);
}

static bool same_probe_options(const struct catalog_check *a, const struct catalog_check *b)
{
    bool same = span_equal(a->method, b->method) && span_equal(a->body, b->body) &&
                span_equal(a->server_name, b->server_name) && a->n_headers == b->n_headers &&
                a->tls == b->tls && a->skip_verify == b->skip_verify &&
                a->failures == b->failures && a->warnings == b->warnings &&
                a->successes == b->successes;
    for (size_t i = 0; same && i < a->n_headers; i++)
        same = span_equal(a->headers[i], b->headers[i]);
    return same;
}

static bool same_check(const struct catalog_check *a, const struct catalog_check *b)
{
    return same_probe_options(a, b) && span_equal(a->id, b->id) && span_equal(a->name, b->name) &&
           span_equal(a->notes, b->notes) && span_equal(a->type, b->type) &&
           span_equal(a->target, b->target) && a->interval_ms == b->interval_ms &&
           a->timeout_ms == b->timeout_ms && a->ttl_ms == b->ttl_ms &&
           a->hide_after_ms == b->hide_after_ms && a->output_max == b->output_max &&
           a->external == b->external && a->initial == b->initial && a->status == b->status &&
           span_equal(a->output, b->output) && a->since_ms == b->since_ms;
}

static bool same_lists(const struct catalog_record *a, const struct catalog_record *b)
{
    bool same = a->n_tags == b->n_tags && a->n_meta == b->n_meta && a->n_tagged == b->n_tagged &&
                a->n_checks == b->n_checks;
    for (size_t i = 0; same && i < a->n_tags; i++)
        same = span_equal(a->tags[i], b->tags[i]);
    for (size_t i = 0; same && i < a->n_meta; i++)
        same = span_equal(a->meta[i].name, b->meta[i].name) &&
               span_equal(a->meta[i].value, b->meta[i].value);
    for (size_t i = 0; same && i < a->n_tagged; i++)
        same = span_equal(a->tagged[i].name, b->tagged[i].name) &&
               span_equal(a->tagged[i].address, b->tagged[i].address) &&
               a->tagged[i].port == b->tagged[i].port;
    for (size_t i = 0; same && i < a->n_checks; i++)
        same = same_check(&a->checks[i], &b->checks[i]);
    return same;
}

static bool same_record(const struct catalog_record *a, const struct catalog_record *b)
{
    return span_equal(a->name, b->name) && span_equal(a->address, b->address) &&
           span_equal(a->kind, b->kind) && span_equal(a->zone, b->zone) &&
           span_equal(a->client, b->client) && span_equal(a->instance, b->instance) &&
           a->port == b->port && a->passing == b->passing && a->warning == b->warning &&
           a->tag_override == b->tag_override && same_lists(a, b);
}

static bool round_trips(struct prng *p, struct arena *arena)
{
    static const struct span names[MANY] = { SPAN("lan"), SPAN("wan"), SPAN("x \"y\"") };
    struct catalog_pair meta[MANY];
    struct catalog_tagged tagged[MANY];
    struct catalog_check checks[MANY];
    for (int i = 0; i < MANY; i++) {
        meta[i] = (struct catalog_pair){ names[i], random_text(p, "m") };
        tagged[i] = (struct catalog_tagged){ names[i], random_text(p, "10.0.0.1"),
                                             (uint16_t)random_number(p, 65535) };
        make_check(p, i, &checks[i]);
    }
    struct catalog_record r = { .name = random_text(p, "Web"),
                                .address = random_text(p, "10.0.0.2"),
                                .kind = random_text(p, "k"),
                                .zone = random_text(p, "z"),
                                .client = random_text(p, "c"),
                                .instance = random_text(p, "i"),
                                .port = (uint16_t)random_number(p, 65535),
                                .passing = (uint16_t)(1 + prng_below(p, 3)),
                                .warning = (uint16_t)(1 + prng_below(p, 3)),
                                .tag_override = prng_below(p, 2) == 1,
                                .tags = names,
                                .meta = meta,
                                .tagged = tagged,
                                .checks = checks,
                                .n_tags = prng_below(p, MANY + 1),
                                .n_meta = prng_below(p, MANY + 1),
                                .n_tagged = prng_below(p, MANY + 1),
                                .n_checks = prng_below(p, MANY + 1) };
    struct catalog_health h = { .alive = random_number(p, 1000), .hidden = prng_below(p, 2) == 1 },
                          health;
    struct catalog_record back;
    struct buf record, found;
    buf_open(&record, arena->alloc);
    buf_open(&found, arena->alloc);
    catalog_encode_record(&r, &record);
    catalog_encode_health(&r, &h, &found);
    bool good = catalog_decode_record(buf_all(&record), arena, &back);
    if (good)
        catalog_decode_health(buf_all(&found), arena, &back, &health);
    good = good && same_record(&r, &back) && health.alive == h.alive && health.hidden == h.hidden;
    buf_close(&record);
    buf_close(&found);
    return good;
}

TEST(catalog_records_come_back_whole)
{
    struct prng p = { 1 };
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    for (int i = 0; i < ROUNDS; i++) {
        EXPECT(round_trips(&p, &arena));
        arena_reset(&arena);
    }
    arena_close(&arena);
    EXPECT(heap.used == 0);
}
