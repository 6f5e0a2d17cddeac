/* Reads and writes the JSON values of the record, health and maintenance keys. */
#include "core/catalog/catalog_int.h"
#include "base/number.h"
#include "base/check.h"
#include "wire/jdoc/jdoc.h"
#include "wire/jdoc/lossy.h"

static const char *const statuses[CATALOG_STATUSES] = { "passing", "warning", "critical",
                                                        "maintenance" };

static const char *const helds[CATALOG_HELDS] = { "", "unconfirmed", "damped" };

const char *catalog_status_delay_reason_name(enum catalog_status_delay_reason reason)
{
    CHECK(reason < CATALOG_HELDS);
    return helds[reason];
}

const char *catalog_status_text(enum catalog_status s)
{
    CHECK(s < CATALOG_STATUSES);
    return statuses[s];
}

bool catalog_parse_status(struct span text, enum catalog_status *out)
{
    for (int i = 0; i < CATALOG_MAINTENANCE; i++)
        if (span_is(text, statuses[i])) {
            *out = (enum catalog_status)i;
            return true;
        }
    return false;
}

/* ---- reading: a missing field gets its default; a field of the wrong type is an error ---- */

static bool text_of(const struct jdoc *object, const char *name, struct span *out)
{
    const struct jdoc *v = jdoc_get(object, name);
    *out = v && v->type == JDOC_STRING ? v->text : SPAN_NONE;
    return !v || v->type == JDOC_STRING;
}

static bool bool_of(const struct jdoc *object, const char *name, bool *out)
{
    const struct jdoc *v = jdoc_get(object, name);
    *out = v && v->type == JDOC_BOOL && v->truth;
    return !v || v->type == JDOC_BOOL;
}

static bool number_of(const struct jdoc *object, const char *name, int64_t absent, int64_t max,
                      int64_t *out)
{
    const struct jdoc *v = jdoc_get(object, name);
    *out = absent;
    return !v || (jdoc_to_uint(v, out) && *out <= max);
}

/* Reads a time in milliseconds. It is capped at about 4,000 years so that sums cannot overflow,
 * because a record written through etcd's API may hold any number. */
static bool time_of(const struct jdoc *object, const char *name, int64_t *out)
{
    const int64_t max_ms = INT64_C(1) << 47;
    bool ok = number_of(object, name, 0, INT64_MAX, out);
    if (ok && *out > max_ms)
        *out = max_ms;
    return ok;
}

static bool uint16_of(const struct jdoc *object, const char *name, uint16_t absent, uint16_t *out)
{
    int64_t v;
    bool ok = number_of(object, name, absent, UINT16_MAX, &v);
    *out = ok ? (uint16_t)v : absent;
    return ok;
}

static bool status_of(const struct jdoc *object, const char *name, enum catalog_status *out)
{
    const struct jdoc *v = jdoc_get(object, name);
    return v && v->type == JDOC_STRING && catalog_parse_status(v->text, out);
}

/* Gets the items of an array or object field. Returns false if the field has another type. */
static bool items_of(const struct jdoc *object, const char *name, enum jdoc_type type,
                     const struct jdoc **out, size_t *n)
{
    const struct jdoc *v = jdoc_get(object, name);
    *out = v && v->type == type ? v->items : NULL;
    *n = v && v->type == type ? v->n : 0;
    return !v || v->type == type;
}

static bool texts_of(const struct jdoc *v, const char *name, struct arena *arena,
                     const struct span **out, size_t *n)
{
    const struct jdoc *items;
    bool ok = items_of(v, name, JDOC_ARRAY, &items, n);
    struct span *texts = ARENA_ARRAY(arena, struct span, *n);
    for (size_t i = 0; i < *n; i++) {
        ok = ok && items[i].type == JDOC_STRING;
        texts[i] = ok ? items[i].text : SPAN_NONE;
    }
    *out = texts;
    return ok;
}

/* Reads an object whose values are strings. */
static bool read_pairs(const struct jdoc *v, const char *name, struct arena *arena,
                       const struct catalog_pair **out, size_t *n)
{
    const struct jdoc *items;
    bool ok = items_of(v, name, JDOC_OBJECT, &items, n);
    struct catalog_pair *pairs = ARENA_ARRAY(arena, struct catalog_pair, *n);
    for (size_t i = 0; i < *n; i++) {
        ok = ok && items[i].type == JDOC_STRING;
        pairs[i] = (struct catalog_pair){ items[i].name, ok ? items[i].text : SPAN_NONE };
    }
    *out = pairs;
    return ok;
}

static bool read_tagged(const struct jdoc *v, struct arena *arena, struct catalog_record *out)
{
    const struct jdoc *items;
    bool ok = items_of(v, "tagged_addresses", JDOC_OBJECT, &items, &out->n_tagged);
    struct catalog_tagged *tagged = ARENA_ARRAY(arena, struct catalog_tagged, out->n_tagged);
    for (size_t i = 0; i < out->n_tagged; i++) {
        tagged[i].name = items[i].name;
        ok = ok && items[i].type == JDOC_OBJECT &&
             text_of(&items[i], "address", &tagged[i].address) &&
             uint16_of(&items[i], "port", 0, &tagged[i].port);
    }
    out->tagged = tagged;
    return ok;
}

/* Reads the options that control how a member probes the check. */
static bool read_probe_options(const struct jdoc *v, struct arena *arena, struct catalog_check *out)
{
    return text_of(v, "method", &out->method) && text_of(v, "body", &out->body) &&
           text_of(v, "server_name", &out->server_name) && bool_of(v, "tls", &out->tls) &&
           bool_of(v, "skip_verify", &out->skip_verify) && text_of(v, "source", &out->source) &&
           uint16_of(v, "failures", 0, &out->failures) &&
           uint16_of(v, "warnings", 0, &out->warnings) &&
           uint16_of(v, "successes", 0, &out->successes) &&
           texts_of(v, "headers", arena, &out->headers, &out->n_headers);
}

static bool read_check(const struct jdoc *v, struct arena *arena, struct catalog_check *out)
{
    out->initial = CATALOG_CRITICAL;
    bool ok = v->type == JDOC_OBJECT && text_of(v, "id", &out->id) && out->id.len > 0 &&
              text_of(v, "name", &out->name) && text_of(v, "notes", &out->notes) &&
              text_of(v, "type", &out->type) && text_of(v, "target", &out->target) &&
              time_of(v, "interval_ms", &out->interval_ms) &&
              time_of(v, "timeout_ms", &out->timeout_ms) && time_of(v, "ttl_ms", &out->ttl_ms) &&
              time_of(v, "hide_after_ms", &out->hide_after_ms) &&
              (!jdoc_get(v, "initial") || status_of(v, "initial", &out->initial)) &&
              read_probe_options(v, arena, out);
    out->status = out->initial;
    return ok;
}

static bool read_checks(const struct jdoc *v, struct arena *arena, struct catalog_record *out)
{
    const struct jdoc *items;
    bool ok = items_of(v, "checks", JDOC_ARRAY, &items, &out->n_checks) &&
              out->n_checks <= CATALOG_CHECKS_MAX;
    out->n_checks = ok ? out->n_checks : 0;
    out->checks = ARENA_ARRAY(arena, struct catalog_check, out->n_checks);
    for (size_t i = 0; ok && i < out->n_checks; i++)
        ok = read_check(&items[i], arena, &out->checks[i]);
    return ok;
}

static const struct jdoc *object_of(struct span value, struct arena *arena)
{
    struct jdoc_fault fault;
    struct jdoc *v;
    if (value.len > CATALOG_RECORD_MAX * 4 || jdoc_read(value, arena, &v, &fault) != ERR_OK)
        return NULL;
    return v->type == JDOC_OBJECT ? v : NULL;
}

int64_t catalog_parse_provisional_commit_delay_ms(struct span value, struct span *rest)
{
    struct span prefix =
        span_starts(value, SPAN(CATALOG_LATE)) ? SPAN(CATALOG_LATE) : SPAN(CATALOG_CHECK_LATE);
    size_t from = prefix.len;
    const uint8_t *comma = span_starts(value, prefix) ? memchr(value.data, ',', value.len) : NULL;
    size_t end = comma ? (size_t)(comma - value.data) : 0;
    int64_t ms;
    *rest = span_from(value, value.len > 0);
    if (!comma || !number_read(span_of(value.data + from, end - from), &ms) ||
        ms > CATALOG_AGE_MS_MAX)
        return 0;
    *rest = span_from(value, end + 1);
    return ms;
}

bool catalog_values_equal_ignoring_commit_delay(struct span stored, struct span value)
{
    struct span rest;
    return catalog_parse_provisional_commit_delay_ms(stored, &rest)
               ? span_equal(rest, span_from(value, 1))
               : span_equal(stored, value);
}

bool catalog_is_tombstone(struct span value)
{
    return catalog_values_equal_ignoring_commit_delay(value, SPAN(CATALOG_GONE));
}

bool catalog_decode_record(struct span value, struct arena *arena, struct catalog_record *out)
{
    const struct jdoc *v = object_of(value, arena), *weights;
    *out = (struct catalog_record){ .passing = 1, .warning = 1 };
    if (!v || jdoc_get(v, "gone"))
        return false;
    weights = jdoc_get(v, "weights");
    return text_of(v, "name", &out->name) && text_of(v, "address", &out->address) &&
           text_of(v, "kind", &out->kind) && text_of(v, "zone", &out->zone) &&
           text_of(v, "client", &out->client) && text_of(v, "instance", &out->instance) &&
           uint16_of(v, "port", 0, &out->port) && bool_of(v, "tag_override", &out->tag_override) &&
           (!weights ||
            (weights->type == JDOC_OBJECT && uint16_of(weights, "passing", 1, &out->passing) &&
             uint16_of(weights, "warning", 1, &out->warning))) &&
           texts_of(v, "tags", arena, &out->tags, &out->n_tags) &&
           read_pairs(v, "meta", arena, &out->meta, &out->n_meta) &&
           read_pairs(v, "more", arena, &out->more, &out->n_more) && read_tagged(v, arena, out) &&
           read_checks(v, arena, out);
}

static void read_results(const struct jdoc *v, struct catalog_check *c)
{
    enum catalog_status status;
    if (v->type != JDOC_OBJECT || !status_of(v, "status", &status))
        return;
    c->status = status;
    if (!text_of(v, "output", &c->output) || !time_of(v, "since_ms", &c->since_ms))
        c->since_ms = 0;
    (void)uint16_of(v, "failed", 0, &c->failed);
    (void)uint16_of(v, "passed", 0, &c->passed);
    const struct jdoc *held = jdoc_get(v, "held"), *second = jdoc_get(v, "second");
    for (int i = 1; held && held->type == JDOC_STRING && i < CATALOG_HELDS; i++)
        if (span_is(held->text, helds[i]))
            c->held = (enum catalog_status_delay_reason)i;
    if (!time_of(v, "held_ms", &c->held_ms))
        c->held_ms = 0;
    c->second = second && second->type == JDOC_STRING ? catalog_parse_member_id(second->text) : 0;
}

static void read_history(const struct jdoc *v, struct arena *arena, struct catalog_health *out)
{
    const struct jdoc *items;
    size_t n;
    if (!items_of(v, "changes", JDOC_ARRAY, &items, &n) || n > CATALOG_CHANGES_MAX)
        return;
    struct catalog_past_status *all = ARENA_ARRAY(arena, struct catalog_past_status, n);
    for (size_t i = 0; i < n; i++) {
        struct catalog_past_status *c = &all[out->n_changes];
        if (items[i].type == JDOC_OBJECT && text_of(&items[i], "check", &c->check) &&
            text_of(&items[i], "output", &c->output) &&
            status_of(&items[i], "status", &c->status) &&
            time_of(&items[i], "since_ms", &c->since_ms))
            out->n_changes++;
    }
    out->changes = all;
}

void catalog_decode_health(struct span value, struct arena *arena, struct catalog_record *r,
                           struct catalog_health *out)
{
    const struct jdoc *v = object_of(value, arena), *found;
    size_t n;
    *out = (struct catalog_health){ .alive = 0 };
    if (v)
        read_history(v, arena, out);
    if (!v || !bool_of(v, "hidden", &out->hidden) ||
        !number_of(v, "alive", 0, INT64_MAX, &out->alive) ||
        !items_of(v, "checks", JDOC_OBJECT, &found, &n))
        return;
    for (size_t i = 0; i < n; i++)
        for (size_t k = 0; k < r->n_checks; k++)
            if (span_equal(found[i].name, r->checks[k].id))
                read_results(&found[i], &r->checks[k]);
}

bool catalog_decode_maintenance(struct span value, struct arena *arena, struct span *reason)
{
    const struct jdoc *v = object_of(value, arena);
    struct span why;
    bool on;
    if (!v || !bool_of(v, "on", &on) || !text_of(v, "reason", &why))
        return false;
    if (reason)
        *reason = why;
    return on;
}

/* ---- writing: fields with their default value are omitted ---- */

struct writer {
    struct buf *b;
    bool comma;
};

static void name_put(struct writer *o, struct span name)
{
    if (o->comma)
        buf_u8(o->b, ',');
    o->comma = true;
    jdoc_write_text(name, o->b);
    buf_u8(o->b, ':');
}

static void text_put(struct writer *o, const char *name, struct span v)
{
    if (v.len) {
        name_put(o, span_text(name));
        jdoc_write_text(v, o->b);
    }
}

/* Writes a check's output, replacing invalid UTF-8. The output may be any bytes, such as a
 * compressed or truncated HTTP body. */
static void output_put(struct writer *o, struct span output)
{
    if (output.len) {
        name_put(o, SPAN("output"));
        jdoc_write_text_lossy(output, o->b);
    }
}

static void number_put(struct writer *o, const char *name, int64_t v, int64_t absent)
{
    if (v != absent) {
        name_put(o, span_text(name));
        buf_format(o->b, "%lld", (long long)v);
    }
}

static struct writer open_field(struct writer *o, const char *name, char opens)
{
    name_put(o, span_text(name));
    buf_u8(o->b, (uint8_t)opens);
    return (struct writer){ .b = o->b };
}

static void bool_put(struct writer *o, const char *name, bool v)
{
    if (v) {
        name_put(o, span_text(name));
        buf_text(o->b, "true");
    }
}

static void texts_put(struct writer *o, const char *name, const struct span *texts, size_t n)
{
    if (!n)
        return;
    open_field(o, name, '[');
    for (size_t i = 0; i < n; i++) {
        if (i)
            buf_u8(o->b, ',');
        jdoc_write_text(texts[i], o->b);
    }
    buf_u8(o->b, ']');
}

static void probe_options_put(struct writer *o, const struct catalog_check *c)
{
    text_put(o, "method", c->method);
    text_put(o, "body", c->body);
    text_put(o, "server_name", c->server_name);
    text_put(o, "source", c->source);
    texts_put(o, "headers", c->headers, c->n_headers);
    bool_put(o, "tls", c->tls);
    bool_put(o, "skip_verify", c->skip_verify);
    number_put(o, "failures", c->failures, 0);
    number_put(o, "warnings", c->warnings, 0);
    number_put(o, "successes", c->successes, 0);
}

static void check_put(struct writer *o, const struct catalog_check *c)
{
    if (o->comma)
        buf_u8(o->b, ',');
    o->comma = true;
    buf_u8(o->b, '{');
    struct writer in = { .b = o->b };
    text_put(&in, "id", c->id);
    text_put(&in, "name", c->name);
    text_put(&in, "notes", c->notes);
    text_put(&in, "type", c->type);
    text_put(&in, "target", c->target);
    number_put(&in, "interval_ms", c->interval_ms, 0);
    number_put(&in, "timeout_ms", c->timeout_ms, 0);
    number_put(&in, "ttl_ms", c->ttl_ms, 0);
    if (c->initial != CATALOG_CRITICAL)
        text_put(&in, "initial", span_text(catalog_status_text(c->initial)));
    number_put(&in, "hide_after_ms", c->hide_after_ms, 0);
    probe_options_put(&in, c);
    buf_u8(o->b, '}');
}

static void pairs_put(struct writer *o, const char *name, const struct catalog_pair *pairs,
                      size_t n)
{
    if (!n)
        return;
    struct writer in = open_field(o, name, '{');
    for (size_t i = 0; i < n; i++) {
        name_put(&in, pairs[i].name);
        jdoc_write_text(pairs[i].value, o->b);
    }
    buf_u8(o->b, '}');
}

static void lists_put(struct writer *o, const struct catalog_record *r)
{
    texts_put(o, "tags", r->tags, r->n_tags);
    pairs_put(o, "meta", r->meta, r->n_meta);
    if (r->n_tagged) {
        struct writer in = open_field(o, "tagged_addresses", '{');
        for (size_t i = 0; i < r->n_tagged; i++) {
            name_put(&in, r->tagged[i].name);
            buf_u8(o->b, '{');
            struct writer one = { .b = o->b };
            text_put(&one, "address", r->tagged[i].address);
            number_put(&one, "port", r->tagged[i].port, 0);
            buf_u8(o->b, '}');
        }
        buf_u8(o->b, '}');
    }
}

void catalog_encode_record(const struct catalog_record *r, struct buf *out)
{
    struct writer o = { .b = out };
    buf_u8(out, '{');
    text_put(&o, "name", r->name);
    text_put(&o, "address", r->address);
    number_put(&o, "port", r->port, 0);
    if (r->passing != 1 || r->warning != 1) {
        struct writer in = open_field(&o, "weights", '{');
        number_put(&in, "passing", r->passing, 1);
        number_put(&in, "warning", r->warning, 1);
        buf_u8(out, '}');
    }
    text_put(&o, "kind", r->kind);
    text_put(&o, "zone", r->zone);
    text_put(&o, "client", r->client);
    text_put(&o, "instance", r->instance);
    bool_put(&o, "tag_override", r->tag_override);
    lists_put(&o, r);
    if (r->n_checks) {
        struct writer in = open_field(&o, "checks", '[');
        for (size_t i = 0; i < r->n_checks; i++)
            check_put(&in, &r->checks[i]);
        buf_u8(out, ']');
    }
    pairs_put(&o, "more", r->more, r->n_more);
    buf_u8(out, '}');
}

/* True if the check is still in its initial state, with no output or result recorded. */
static bool is_initial(const struct catalog_check *c)
{
    return c->status == c->initial && !c->output.len && !c->since_ms && !c->failed && !c->passed &&
           !c->held;
}

static void results_put(struct writer *o, const struct catalog_check *c)
{
    name_put(o, c->id);
    buf_u8(o->b, '{');
    struct writer in = { .b = o->b };
    text_put(&in, "status", span_text(catalog_status_text(c->status)));
    output_put(&in, c->output);
    number_put(&in, "since_ms", c->since_ms, 0);
    number_put(&in, "failed", c->failed, 0);
    number_put(&in, "passed", c->passed, 0);
    text_put(&in, "held", span_text(catalog_status_delay_reason_name(c->held)));
    number_put(&in, "held_ms", c->held_ms, 0);
    if (c->second) {
        char id[CATALOG_MEMBER_TEXT];
        text_put(&in, "second", catalog_format_member_id(c->second, id));
    }
    buf_u8(o->b, '}');
}

static void history_put(struct writer *o, const struct catalog_health *h)
{
    open_field(o, "changes", '[');
    for (size_t i = 0; i < h->n_changes; i++) {
        struct writer in = { .b = o->b };
        buf_text(o->b, i ? ",{" : "{");
        text_put(&in, "check", h->changes[i].check);
        text_put(&in, "status", span_text(catalog_status_text(h->changes[i].status)));
        output_put(&in, h->changes[i].output);
        number_put(&in, "since_ms", h->changes[i].since_ms, 0);
        buf_u8(o->b, '}');
    }
    buf_u8(o->b, ']');
}

void catalog_encode_health(const struct catalog_record *r, const struct catalog_health *h,
                           struct buf *out)
{
    struct writer o = { .b = out }, in = { .b = NULL };
    buf_u8(out, '{');
    for (size_t i = 0; i < r->n_checks; i++) {
        if (is_initial(&r->checks[i]))
            continue;
        if (!in.b)
            in = open_field(&o, "checks", '{');
        results_put(&in, &r->checks[i]);
    }
    if (in.b)
        buf_u8(out, '}');
    number_put(&o, "alive", h->alive, 0);
    bool_put(&o, "hidden", h->hidden);
    if (h->n_changes)
        history_put(&o, h);
    buf_u8(out, '}');
}

void catalog_encode_maintenance_mode_json(struct span reason, struct buf *out)
{
    struct writer o = { .b = out };
    buf_u8(out, '{');
    name_put(&o, SPAN("on"));
    buf_text(out, "true");
    text_put(&o, "reason", reason);
    buf_u8(out, '}');
}
