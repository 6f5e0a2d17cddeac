/* /v1/timeline lists what changed around a point in time. An event is either all changes of one
 * revision, or a single occurrence that is not a change of a key. */
#include "api/rest/change/change.h"
#include "api/rest/change/timeline.h"
#include "base/format.h"
#include "core/config/change/origin.h"
#include "core/project/project.h"

enum {
    EVENTS_DEFAULT = 50,
    EVENTS_MAX = 500,
    KINDS_BYTES_MAX = 512,
    MINUTE_MS = 60 * 1000,
    AROUND_MINUTES = 30,
    AROUND_MINUTES_MAX = 7 * 24 * 60,
};

/* ---- requests ---- */

struct query_parser {
    struct timeline_query *query;
    struct arena *arena;
    const char **detail;
    int64_t around_ms, minutes;
    bool around;
};

static const char time_format_error[] =
    "since, until and around must be times like 2026-11-21T09:00:00Z, or milliseconds since 1970";

/* Parses a cursor such as "1766480000000-120-2". Its parts are the time, revision and rank of the
 * previous page's last event. A rank of 0 is omitted. */
static enum err parse_before(struct query_parser *a, struct span value)
{
    struct timeline_position *p = &a->query->before;
    int64_t *const fields[] = { &p->at_ms, &p->revision, &p->rank };
    *a->detail = "before must be the next_before of the previous page";
    *p = (struct timeline_position){ 0 };
    a->query->has_before = true;
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++) {
        const uint8_t *dash = value.len ? memchr(value.data, '-', value.len) : NULL;
        size_t len = dash ? (size_t)(dash - value.data) : value.len;
        if (!number_read(span_of(value.data, len), fields[i]))
            break;
        if (!dash)
            return i ? ERR_OK : ERR_BAD_REQUEST;
        value = span_from(value, len + 1);
    }
    return ERR_BAD_REQUEST;
}

static enum err parse_time(struct query_parser *a, struct span value, int64_t *out)
{
    *a->detail = time_format_error;
    return moment_read(value, out) ? ERR_OK : ERR_BAD_REQUEST;
}

static enum err parse_count(struct query_parser *a, struct span value, int64_t max, int64_t *out,
                            const char *detail)
{
    *a->detail = detail;
    return query_parse_int(value, 1, max, out);
}

static enum err parse_query_param(void *context, struct span name, struct span value)
{
    struct query_parser *a = context;
    struct timeline_query *q = a->query;
    if (span_is(name, "since"))
        return parse_time(a, value, &q->since_ms);
    if (span_is(name, "until"))
        return parse_time(a, value, &q->until_ms);
    if (span_is(name, "around")) {
        a->around = true;
        return parse_time(a, value, &a->around_ms);
    }
    if (span_is(name, "minutes"))
        return parse_count(a, value, AROUND_MINUTES_MAX, &a->minutes,
                           "minutes, before and after around, must be a number from 1 to 10080");
    if (span_is(name, "limit"))
        return parse_count(a, value, EVENTS_MAX, &q->limit, "limit must be a number from 1 to 500");
    if (span_is(name, "before"))
        return parse_before(a, value);
    if (span_is(name, "late")) {
        *a->detail = "late must be true or false";
        return query_parse_bool(value, &q->late);
    }
    if (span_is(name, "kind")) {
        *a->detail =
            arena_format(a->arena, "kind must be one or more of these, with commas between: %s",
                         event_kind_names(a->arena));
        q->kinds = value;
        return value.len <= KINDS_BYTES_MAX && timeline_kinds_are_valid(value) ? ERR_OK
                                                                               : ERR_BAD_REQUEST;
    }
    *a->detail = "unknown query parameter; known are: around minutes since until prefix "
                 "name project environment by kind late limit before";
    if (span_is(name, "prefix")) {
        q->prefix = value;
    } else if (span_is(name, "name")) {
        q->name = value;
    } else if (span_is(name, "project")) {
        q->project = value;
    } else if (span_is(name, "environment")) {
        q->has_scope = true;
        q->scope = value;
    } else if (span_is(name, "by")) {
        q->has_by = true;
        q->by = value;
    } else {
        return ERR_BAD_REQUEST;
    }
    return ERR_OK;
}

enum err rest_parse_timeline_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    struct timeline_query *q = c->timeline = ARENA_NEW(arena, struct timeline_query);
    struct query_parser a = {
        .query = q, .arena = arena, .detail = detail, .minutes = AROUND_MINUTES
    };
    q->until_ms = INT64_MAX;
    q->limit = EVENTS_DEFAULT;
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_query_param, &a);
    if (e == ERR_OK && a.around) {
        int64_t since_ms = a.around_ms - a.minutes * MINUTE_MS;
        int64_t until_ms = a.around_ms + a.minutes * MINUTE_MS;
        q->since_ms = since_ms > q->since_ms ? since_ms : q->since_ms;
        q->until_ms = until_ms < q->until_ms ? until_ms : q->until_ms;
    }
    return e;
}

static enum err read_undo_filter(struct timeline_query *q, const struct jdoc *body,
                                 struct arena *arena, const char **detail)
{
    static const char *const names[] = { "project", "environment", "prefix", "key", "kind" };
    struct span *const fields[] = { &q->project, &q->scope, &q->prefix, &q->name, &q->kinds };
    enum err e = ERR_OK;
    for (size_t i = 0; i < sizeof(names) / sizeof(*names) && e == ERR_OK; i++)
        e = change_text(body, names[i], CONFIG_KEY_MAX, arena, fields[i], detail);
    if (e != ERR_OK)
        return e;
    q->has_scope = q->scope.len || jdoc_get(body, "environment");
    *detail = "/kind: must be kinds of the timeline, such as config or flag, with commas between";
    return timeline_kinds_are_valid(q->kinds) ? ERR_OK : ERR_BAD_REQUEST;
}

static enum err read_undo_target(struct undo *u, const struct jdoc *body, const char **detail)
{
    const struct jdoc *target = jdoc_get(body, "undo");
    *detail = "/undo: must be a revision, or a time like 2026-11-21T09:00:00.123Z";
    if (jdoc_is(target, JDOC_STRING))
        return moment_read(target->text, &u->at_ms) ? ERR_OK : ERR_BAD_REQUEST;
    return jdoc_to_uint(target, &u->revision) && u->revision ? ERR_OK : ERR_BAD_REQUEST;
}

enum err undo_call(const struct jdoc *body, struct arena *arena, struct rest_call *call,
                   const char **detail)
{
    static const char *const members[] = { "undo", "project", "environment", "prefix",
                                           "key",  "kind",    "change_log",  NULL };
    struct change_set *c = call->change;
    struct undo *u = c->undo = ARENA_NEW(arena, struct undo);
    struct span in_query = u->only.scope = call->names_environment ? c->environment : SPAN_NONE;
    c->plan = undo_plan;
    c->gathers = call->names_environment = true;
    change_read_first(call, arena);
    enum err e = change_members(body, members, arena, detail);
    if (e == ERR_OK)
        e = change_text(body, "change_log", CHANGE_LOG_MAX, arena, &c->log, detail);
    if (e == ERR_OK)
        e = read_undo_filter(&u->only, body, arena, detail);
    if (e == ERR_OK && in_query.len && !span_equal(in_query, u->only.scope))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the query and the body name different environments; give only one");
    return e == ERR_OK ? read_undo_target(u, body, detail) : e;
}

/* ---- responses ---- */

static void write_change(struct jsonw *w, const struct event *e, const struct kv *kv,
                         struct arena *arena)
{
    struct event linked = *e; /* A name can look like that of a project which does not exist. */
    linked.project = e->project.len && project_exists(kv, e->project) ? e->project : SPAN_NONE;
    bool off = e->kind == EVENT_FLAG_SWITCHED_OFF, on = e->kind == EVENT_FLAG_SWITCHED_ON;
    jsonw_object(w);
    jsonw_put_string(w, "kind", event_rows[e->kind].kind);
    jsonw_put_string(w, "action", event_rows[off || on ? EVENT_FLAG_CHANGED : e->kind].action);
    jsonw_put_text_if_set(w, "environment", e->environment);
    jsonw_put_text_if_set(w, "namespace", e->name_space);
    jsonw_put_text_if_set(w, "name", e->object);
    jsonw_put_text_if_set(w, "about", e->details);
    jsonw_put_string_if_set(w, "switched", off ? "off" : on ? "on" : NULL);
    jsonw_put_number_if_set(w, "version", e->is_of_set ? 0 : e->number);
    jsonw_put_text(w, "sentence", event_sentence(e, arena));
    jsonw_put_text(w, "page", event_page(&linked, arena));
    jsonw_object_end(w);
}

/* Writes the body for /v1/rollback. It has the query's filters, so that it undoes only what the
 * event shows. */
static void write_undo(struct jsonw *w, const struct timeline_query *query,
                       const struct timeline_item *c)
{
    jsonw_put_object(w, "undo");
    if (query->undoes_by_time)
        jsonw_put_time(w, "undo", c->written_ms);
    else
        jsonw_put_number(w, "undo", c->place.revision);
    jsonw_put_text_if_set(w, "project", query->project);
    jsonw_put_text_if_set(w, "environment", query->scope);
    jsonw_put_text_if_set(w, "prefix", query->prefix);
    jsonw_put_text_if_set(w, "key", query->name);
    jsonw_put_text_if_set(w, "kind", query->kinds);
    jsonw_object_end(w);
}

static void write_item(struct jsonw *w, const struct timeline_query *query,
                       const struct timeline_item *item, const struct kv *kv, struct arena *arena)
{
    jsonw_object(w);
    jsonw_put_time(w, "time", item->place.at_ms);
    if (item->written_ms < item->place.at_ms)
        jsonw_put_time(w, "written_at", item->written_ms);
    jsonw_put_number_if_set(w, "revision", item->place.revision);
    jsonw_put_text_if_set(w, "by", item->by);
    jsonw_put_text_if_set(w, "change_log", item->why);
    origin_write_json(w, item->draft ? &(struct origin){ item->draft, item->written_ms } : NULL, kv,
                      arena);
    jsonw_put_array(w, "changes");
    for (size_t i = 0; i < item->n; i++)
        write_change(w, item->events[i], kv, arena);
    jsonw_array_end(w);
    jsonw_put_number_if_set(w, "more", (int64_t)(item->total - item->n));
    if (!item->is_mixed)
        jsonw_put_string(w, "action", event_rows[item->events[0]->kind].action);
    if (item->has_undoable && !item->excludes_undo)
        write_undo(w, query, item);
    jsonw_object_end(w);
}

void rest_respond_timeline(const struct timeline_query *query, struct timeline *t,
                           const struct kv *kv, struct arena *arena, struct http_answer *out)
{
    size_t n;
    bool has_more;
    struct timeline_item *const *items = timeline_page(t, &n, &has_more);
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_array(w, "items");
    for (size_t i = 0; i < n; i++)
        write_item(w, query, items[i], kv, arena);
    jsonw_array_end(w);
    jsonw_put_array(w, "kinds");
    for (enum event_kind kind = 0; kind < EVENT_KINDS; kind++)
        if (event_first_of_kind(kind) == kind)
            jsonw_text(w, span_text(event_rows[kind].kind));
    jsonw_array_end(w);
    if (has_more) {
        struct timeline_position p = items[n - 1]->place;
        const char *rank = p.rank ? arena_format(arena, "-%lld", (long long)p.rank) : "";
        jsonw_put_text(w, "next_before",
                       arena_format_span(arena, "%lld-%lld%s", (long long)p.at_ms,
                                         (long long)p.revision, rank));
    }
    http_finish_json_response(w, 200, arena, out);
}
