/* Parses a report of outcomes. */
#include "api/rest/change/outcomes.h"
#include "api/rest/flag/usage.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "core/account/public.h"

struct reading {
    struct outcome_report *report;
    struct arena *arena;
    const char **detail;
};

static enum err refuse(struct reading *r, const struct jdoc *at, const char *why)
{
    struct buf b;
    buf_open(&b, r->arena->alloc);
    jdoc_pointer(at, &b);
    buf_format(&b, "%s%s", b.len ? ": " : "the report ", why);
    return http_refuse(r->detail, ERR_BAD_REQUEST, arena_take_text(r->arena, &b));
}

/* `names` are the fields that the object may have, separated by spaces. */
static enum err check_fields(struct reading *r, const struct jdoc *o, const char *names)
{
    if (o->type != JDOC_OBJECT)
        return refuse(r, o, "must be an object");
    for (const struct jdoc *f = o->items; f < o->items + o->n; f++) {
        bool known = false;
        for (struct span rest = span_text(names); rest.len && !known;)
            known = span_equal(span_cut(&rest, ' '), f->name);
        if (!known)
            return refuse(r, f, arena_format(r->arena, "unknown field; the fields are %s", names));
    }
    return ERR_OK;
}

static enum err read_cell(struct reading *r, const struct jdoc *v, struct report_cell *out)
{
    int64_t bucket;
    if (v->type != JDOC_ARRAY || v->n != 4)
        return refuse(r, v, "must be [bucket, count, sum, squares]");
    if (!jdoc_to_uint(&v->items[0], &bucket) || bucket >= OUTCOME_BUCKETS)
        return refuse(r, v, "the bucket must be a whole number from 0 to 63");
    out->bucket = (uint32_t)bucket;
    if (!jdoc_to_uint(&v->items[1], &out->cell.count))
        return refuse(r, v, "the count must be a whole number, and not negative");
    if (!outcome_read_number(&v->items[2], &out->cell.sum) ||
        !outcome_read_number(&v->items[3], &out->cell.squares))
        return refuse(r, v, "the sum and the squares must be finite numbers");
    const char *why = outcome_check_cell(OUTCOME_MEAN, out->cell);
    return why ? refuse(r, v, why) : ERR_OK;
}

static enum err read_count(struct reading *r, const struct jdoc *o, struct report_count *out)
{
    const struct jdoc *cells = jdoc_get_typed(o, "cells", JDOC_ARRAY),
                      *group = jdoc_get(o, "group");
    enum err e = check_fields(r, o, "watch metric group cells");
    if (e != ERR_OK)
        return e;
    out->watch = jdoc_get_text(o, "watch");
    out->metric = jdoc_get_text(o, "metric");
    if (!out->watch.len || !out->metric.len || !cells)
        return refuse(r, o, "needs the strings \"watch\" and \"metric\", and the array \"cells\"");
    out->has_group = group != NULL;
    out->group = span_is(jdoc_get_text(o, "group"), "new") ? OUTCOME_NEW : OUTCOME_CONTROL;
    if (group && out->group != OUTCOME_NEW && !span_is(jdoc_get_text(o, "group"), "control"))
        return refuse(r, group, "must be \"new\" or \"control\"");
    r->report->n_cells += cells->n;
    if (r->report->n_cells > REPORT_CELLS_MAX)
        return http_refuse(r->detail, ERR_BODY_TOO_LARGE,
                           "a report has at most 20,000 cells; send several reports");
    out->n_cells = cells->n;
    out->cells = ARENA_ARRAY(r->arena, struct report_cell, cells->n + 1);
    for (uint32_t i = 0; i < cells->n && e == ERR_OK; i++)
        e = read_cell(r, &cells->items[i], &out->cells[i]);
    return e;
}

static enum err read_event(struct reading *r, const struct jdoc *o, struct report_event *out)
{
    const struct jdoc *context = jdoc_get(o, "context");
    char why[FLAG_WHY_MAX];
    enum err e = check_fields(r, o, "metric context value");
    if (e != ERR_OK)
        return e;
    out->metric = jdoc_get_text(o, "metric");
    if (!out->metric.len || !outcome_read_number(jdoc_get(o, "value"), &out->value))
        return refuse(r, o, "needs the string \"metric\", and a finite number as \"value\"");
    if (!context)
        return ERR_OK;
    struct fval *values = ARENA_NEW(r->arena, struct fval);
    out->context = values;
    if (context->type != JDOC_OBJECT)
        return refuse(r, context, "must be an object");
    const struct jdoc *key = jdoc_get(context, "targetingKey");
    if (jdoc_is(key, JDOC_STRING) || jdoc_is(key, JDOC_NUMBER))
        out->targeting_key = key->text;
    if (fval_read(jdoc_serialize(context, r->arena), r->arena, values, why) != ERR_OK)
        return refuse(r, context, why);
    return ERR_OK;
}

static enum err read_sender(struct reading *r, const struct jdoc *body)
{
    struct outcome_report *out = r->report;
    if (!out->n_counts && !jdoc_get(body, "process") && !jdoc_get(body, "sequence"))
        return ERR_OK;
    out->process = jdoc_get_text(body, "process");
    if (!out->process.len || out->process.len > REPORT_PROCESS_MAX)
        return refuse(r, body, "needs \"process\", a random string of 1 to 64 bytes");
    if (!jdoc_to_uint(jdoc_get(body, "sequence"), &out->sequence) ||
        out->sequence > REPORT_SEQUENCE_MAX)
        return refuse(r, body, "needs \"sequence\", a whole number that rises with each report");
    return ERR_OK;
}

static enum err read_report(struct reading *r, const struct jdoc *body)
{
    struct outcome_report *out = r->report;
    const struct jdoc *counts = jdoc_get(body, "counts"), *events = jdoc_get(body, "events");
    enum err e = check_fields(r, body, "process sequence counts events");
    if (e != ERR_OK)
        return e;
    if (counts && counts->type != JDOC_ARRAY)
        return refuse(r, counts, "must be an array");
    if (events && events->type != JDOC_ARRAY)
        return refuse(r, events, "must be an array");
    out->n_counts = counts ? counts->n : 0;
    out->n_events = events ? events->n : 0;
    if (out->n_events > REPORT_EVENTS_MAX)
        return http_refuse(r->detail, ERR_BODY_TOO_LARGE,
                           "a report has at most 1,000 events; send several reports");
    out->counts = ARENA_ARRAY(r->arena, struct report_count, out->n_counts + 1);
    out->events = ARENA_ARRAY(r->arena, struct report_event, out->n_events + 1);
    for (size_t i = 0; i < out->n_counts && e == ERR_OK; i++)
        e = read_count(r, &counts->items[i], &out->counts[i]);
    for (size_t i = 0; i < out->n_events && e == ERR_OK; i++)
        e = read_event(r, &events->items[i], &out->events[i]);
    return e == ERR_OK ? read_sender(r, body) : e;
}

/* A public key has no user, so authentication would only call it invalid. */
static bool has_public_key(const struct http_request *http)
{
    struct span token;
    if (http_header_find(http, "authorization", &token))
        span_cut(&token, ' '); /* the scheme */
    else if (!http_header_find(http, "x-api-key", &token))
        return false;
    return span_starts(token, SPAN(PUBLIC_TOKEN_PREFIX));
}

enum err rest_parse_outcomes_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    struct reading r = { ARENA_NEW(arena, struct outcome_report), arena, detail };
    struct jdoc_fault fault = { .why = NULL };
    struct jdoc *body;
    c->outcomes = r.report;
    if (has_public_key(http))
        return http_refuse(detail, ERR_PERMISSION_DENIED,
                           "public keys cannot report outcomes; track them on your servers, with "
                           "an application's key");
    enum err e = flag_read_report_environment(http, arena, &r.report->environment, detail);
    if (e == ERR_OK)
        e = rest_parse_client_labels(http, arena, c, detail);
    if (e != ERR_OK)
        return e;
    e = jdoc_read(arena_copy(arena, http->body), arena, &body, &fault);
    return e == ERR_OK ? read_report(&r, body) : http_refuse(detail, e, fault.why);
}
