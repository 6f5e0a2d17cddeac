/* Reads and writes the JSON values of the record, health and maintenance keys. */
#include "core/catalog/catalog_int.h"
#include "base/number.h"
#include "base/check.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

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
              uint16_of(v, "output_max", 0, &out->output_max) &&
              bool_of(v, "external", &out->external) &&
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
    struct jdoc_fault error;
    struct jdoc *v;
    if (value.len > CATALOG_RECORD_MAX * 4 || jdoc_read(value, arena, &v, &error) != ERR_OK)
        return NULL;
    return v->type == JDOC_OBJECT ? v : NULL;
}

int64_t catalog_parse_commit_delay_ms(struct span value, struct span *rest)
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

bool catalog_equal_ignoring_delay(struct span stored, struct span value)
{
    struct span rest;
    return catalog_parse_commit_delay_ms(stored, &rest) ? span_equal(rest, span_from(value, 1))
                                                        : span_equal(stored, value);
}

bool catalog_is_tombstone(struct span value)
{
    return catalog_equal_ignoring_delay(value, SPAN(CATALOG_GONE));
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

/* Writes a check's output, replacing invalid UTF-8. The output may be any bytes, such as a
 * compressed or truncated HTTP body.
 *
 * In all other fields, invalid UTF-8 is deliberately written unchanged. The record then fails to
 * decode, and so the write is refused. */
static void put_output(struct jsonw *w, struct span output)
{
    w->keeps_invalid_utf8 = false;
    jsonw_put_text_if_set(w, "output", output);
    w->keeps_invalid_utf8 = true;
}

static void write_check(struct jsonw *w, const struct catalog_check *c)
{
    jsonw_object(w);
    jsonw_put_text_if_set(w, "id", c->id);
    jsonw_put_text_if_set(w, "name", c->name);
    jsonw_put_text_if_set(w, "notes", c->notes);
    jsonw_put_text_if_set(w, "type", c->type);
    jsonw_put_text_if_set(w, "target", c->target);
    jsonw_put_number_if_set(w, "interval_ms", c->interval_ms);
    jsonw_put_number_if_set(w, "timeout_ms", c->timeout_ms);
    jsonw_put_number_if_set(w, "ttl_ms", c->ttl_ms);
    if (c->initial != CATALOG_CRITICAL)
        jsonw_put_string(w, "initial", catalog_status_text(c->initial));
    jsonw_put_number_if_set(w, "hide_after_ms", c->hide_after_ms);
    jsonw_put_text_if_set(w, "method", c->method);
    jsonw_put_text_if_set(w, "body", c->body);
    jsonw_put_text_if_set(w, "server_name", c->server_name);
    jsonw_put_text_if_set(w, "source", c->source);
    jsonw_put_texts_if_set(w, "headers", c->headers, c->n_headers);
    jsonw_put_bool_if_set(w, "tls", c->tls);
    jsonw_put_bool_if_set(w, "skip_verify", c->skip_verify);
    jsonw_put_number_if_set(w, "failures", c->failures);
    jsonw_put_number_if_set(w, "warnings", c->warnings);
    jsonw_put_number_if_set(w, "successes", c->successes);
    jsonw_put_number_if_set(w, "output_max", c->output_max);
    jsonw_put_bool_if_set(w, "external", c->external);
    jsonw_object_end(w);
}

static void put_pairs(struct jsonw *w, const char *name, const struct catalog_pair *pairs, size_t n)
{
    if (!n)
        return;
    jsonw_put_object(w, name);
    for (size_t i = 0; i < n; i++) {
        jsonw_key(w, pairs[i].name);
        jsonw_text(w, pairs[i].value);
    }
    jsonw_object_end(w);
}

static void put_tagged_addresses(struct jsonw *w, const struct catalog_record *r)
{
    jsonw_put_object(w, "tagged_addresses");
    for (size_t i = 0; i < r->n_tagged; i++) {
        jsonw_key(w, r->tagged[i].name);
        jsonw_object(w);
        jsonw_put_text_if_set(w, "address", r->tagged[i].address);
        jsonw_put_number_if_set(w, "port", r->tagged[i].port);
        jsonw_object_end(w);
    }
    jsonw_object_end(w);
}

void catalog_encode_record(const struct catalog_record *r, struct buf *out)
{
    struct jsonw w;
    jsonw_open_record(&w, out);
    jsonw_object(&w);
    jsonw_put_text_if_set(&w, "name", r->name);
    jsonw_put_text_if_set(&w, "address", r->address);
    jsonw_put_number_if_set(&w, "port", r->port);
    if (r->passing != 1 || r->warning != 1) {
        jsonw_put_object(&w, "weights");
        if (r->passing != 1)
            jsonw_put_number(&w, "passing", r->passing);
        if (r->warning != 1)
            jsonw_put_number(&w, "warning", r->warning);
        jsonw_object_end(&w);
    }
    jsonw_put_text_if_set(&w, "kind", r->kind);
    jsonw_put_text_if_set(&w, "zone", r->zone);
    jsonw_put_text_if_set(&w, "client", r->client);
    jsonw_put_text_if_set(&w, "instance", r->instance);
    jsonw_put_bool_if_set(&w, "tag_override", r->tag_override);
    jsonw_put_texts_if_set(&w, "tags", r->tags, r->n_tags);
    put_pairs(&w, "meta", r->meta, r->n_meta);
    if (r->n_tagged)
        put_tagged_addresses(&w, r);
    if (r->n_checks) {
        jsonw_put_array(&w, "checks");
        for (size_t i = 0; i < r->n_checks; i++)
            write_check(&w, &r->checks[i]);
        jsonw_array_end(&w);
    }
    put_pairs(&w, "more", r->more, r->n_more);
    jsonw_object_end(&w);
}

/* True if the check is still in its initial state, with no output or result recorded. */
static bool is_initial(const struct catalog_check *c)
{
    return c->status == c->initial && !c->output.len && !c->since_ms && !c->failed && !c->passed &&
           !c->held;
}

static void put_results(struct jsonw *w, const struct catalog_check *c)
{
    char id[CATALOG_MEMBER_TEXT];
    jsonw_key(w, c->id);
    jsonw_object(w);
    jsonw_put_string(w, "status", catalog_status_text(c->status));
    put_output(w, c->output);
    jsonw_put_number_if_set(w, "since_ms", c->since_ms);
    jsonw_put_number_if_set(w, "failed", c->failed);
    jsonw_put_number_if_set(w, "passed", c->passed);
    jsonw_put_text_if_set(w, "held", span_text(catalog_status_delay_reason_name(c->held)));
    jsonw_put_number_if_set(w, "held_ms", c->held_ms);
    if (c->second)
        jsonw_put_text(w, "second", catalog_format_member_id(c->second, id));
    jsonw_object_end(w);
}

static void put_history(struct jsonw *w, const struct catalog_health *h)
{
    jsonw_put_array(w, "changes");
    for (size_t i = 0; i < h->n_changes; i++) {
        jsonw_object(w);
        jsonw_put_text_if_set(w, "check", h->changes[i].check);
        jsonw_put_string(w, "status", catalog_status_text(h->changes[i].status));
        put_output(w, h->changes[i].output);
        jsonw_put_number_if_set(w, "since_ms", h->changes[i].since_ms);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

void catalog_encode_health(const struct catalog_record *r, const struct catalog_health *h,
                           struct buf *out)
{
    struct jsonw w;
    bool has_results = false;
    jsonw_open_record(&w, out);
    jsonw_object(&w);
    for (size_t i = 0; i < r->n_checks; i++) {
        if (is_initial(&r->checks[i]))
            continue;
        if (!has_results)
            jsonw_put_object(&w, "checks");
        has_results = true;
        put_results(&w, &r->checks[i]);
    }
    if (has_results)
        jsonw_object_end(&w);
    jsonw_put_number_if_set(&w, "alive", h->alive);
    jsonw_put_bool_if_set(&w, "hidden", h->hidden);
    if (h->n_changes)
        put_history(&w, h);
    jsonw_object_end(&w);
}

void catalog_encode_maintenance_mode_json(struct span reason, struct buf *out)
{
    struct jsonw w;
    jsonw_open_record(&w, out);
    jsonw_object(&w);
    jsonw_put_bool(&w, "on", true);
    jsonw_put_text_if_set(&w, "reason", reason);
    jsonw_object_end(&w);
}
