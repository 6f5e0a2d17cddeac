/* Parses a search of the audit log, and encodes its result. */
#include "api/rest/change/change.h"
#include "api/rest/access/audit.h"
#include "base/check.h"
#include "base/format.h"
#include "base/time.h"

struct asking {
    struct audit_query *ask;
    struct arena *arena;
    const char **detail;
};

/* As the log has its times: then earlier ones compare less. */
static enum err take_time(struct asking *a, struct span value, struct span *out)
{
    char text[RFC3339_BYTES];
    int64_t ms;
    *a->detail = "since and until must be times like 2026-11-21T09:00:00Z, or milliseconds since "
                 "1970";
    if (!moment_read(value, &ms))
        return ERR_BAD_REQUEST;
    rfc3339_format(ms, text);
    *out = arena_copy(a->arena, span_of(text, sizeof(text)));
    return ERR_OK;
}

static bool *flag_of(struct audit_query *q, struct span name)
{
    return span_is(name, "brief")      ? &q->brief
           : span_is(name, "previews") ? &q->previews
           : span_is(name, "local")    ? &q->local
           : span_is(name, "partial")  ? &q->partial
                                       : NULL;
}

static enum err take_pair(void *context, struct span name, struct span value)
{
    struct asking *a = context;
    struct audit_query *q = a->ask;
    value = arena_copy(a->arena, value); /* another thread looks at it */
    if (span_is(name, "since"))
        return take_time(a, value, &q->since);
    if (span_is(name, "until"))
        return take_time(a, value, &q->until);
    if (span_is(name, "limit")) {
        *a->detail = "limit must be a number from 1 to 1000";
        return query_parse_int(value, 1, REST_PAGE_MAX, &q->limit);
    }
    if (span_is(name, "scan_bytes")) {
        *a->detail = "scan_bytes must be a number from 1048576 to 67108864";
        return query_parse_int(value, AUDIT_SCAN_BYTES_MIN, AUDIT_SCAN_BYTES_MAX, &q->scan_bytes);
    }
    if (span_is(name, "format")) {
        q->as_lines = span_is(value, "lines");
        *a->detail = "format must be json or lines";
        return q->as_lines || span_is(value, "json") ? ERR_OK : ERR_BAD_REQUEST;
    }
    bool *flag = flag_of(q, name);
    if (flag) {
        *flag = span_is(value, "true");
        *a->detail = "brief, previews, local and partial must be true or false";
        return *flag || span_is(value, "false") ? ERR_OK : ERR_BAD_REQUEST;
    }
    *a->detail = "unknown query parameter; known are: prefix text project user since until limit "
                 "format brief previews local partial region scan_bytes";
    if (span_is(name, "region"))
        q->region = value;
    else if (span_is(name, "prefix"))
        q->prefix = value;
    else if (span_is(name, "text"))
        q->text = value;
    else if (span_is(name, "project"))
        q->project = value;
    else if (span_is(name, "user"))
        q->user = value;
    else
        return ERR_BAD_REQUEST;
    q->has_user = q->has_user || span_is(name, "user");
    return ERR_OK;
}

enum err rest_read_audit_query(struct span query, struct arena *arena, struct audit_query *out,
                               const char **detail)
{
    struct asking a = { out, arena, detail };
    *out = (struct audit_query){ .raw = arena_copy(arena, query),
                                 .limit = REST_PAGE_DEFAULT,
                                 .scan_bytes = AUDIT_SCAN_BYTES_MAX };
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(query, arena, take_pair, &a);
    if (e == ERR_OK && out->local && out->region.len)
        return http_refuse(detail, ERR_BAD_REQUEST, "give either local or region");
    if (e != ERR_OK || !out->partial || !out->as_lines)
        return e;
    return http_refuse(detail, ERR_BAD_REQUEST,
                       "format=lines cannot name what is missing; use partial without it");
}

enum err rest_parse_audit_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    struct kv_range *r = &c->request.range;
    c->audit = ARENA_NEW(arena, struct audit_query);
    c->request.type = REQUEST_RANGE; /* whoever may read this may read the log */
    c->request.serializable = true;
    *r = (struct kv_range){ .key = keys_prefix(KEYS_AUDIT), .limit = 1, .keys_only = true };
    r->range_end = kv_prefix_end(r->key, arena);
    return rest_read_audit_query(http->query, arena, c->audit, detail);
}

static void write_lines(struct jsonw *w, struct span lines)
{
    jsonw_put_array(w, "items");
    while (lines.len) {
        const uint8_t *end = memchr(lines.data, '\n', lines.len);
        CHECK(end);
        size_t len = (size_t)(end - lines.data);
        jsonw_raw(w, span_of(lines.data, len));
        lines = span_from(lines, len + 1);
    }
    jsonw_array_end(w);
}

static const char *describe(const struct audit_missing *m, struct arena *arena)
{
    return arena_format(arena, "%s%.*s%s%s%.*s was not searched in full: %.*s",
                        m->member.len ? "member " : "", SPAN_ARG(m->member),
                        m->member.len && m->region.len ? " of " : "",
                        m->region.len ? "region " : "", SPAN_ARG(m->region), SPAN_ARG(m->error));
}

static void write_missing(struct jsonw *w, const struct audit_found *found, struct arena *arena)
{
    jsonw_put_array(w, "missing");
    for (size_t i = 0; i < found->n_missing; i++) {
        jsonw_object(w);
        jsonw_put_text_if_set(w, "region", found->missing[i].region);
        jsonw_put_text_if_set(w, "member", found->missing[i].member);
        jsonw_put_text(w, "error", found->missing[i].error);
        jsonw_put_string(w, "text", describe(&found->missing[i], arena));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

void rest_respond_audit(const struct audit_query *ask, const struct audit_found *found,
                        struct span member, size_t members, struct arena *arena,
                        struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    if (found->n_missing && !ask->partial) {
        buf_open(&b, arena->alloc);
        for (size_t i = 0; i < found->n_missing; i++)
            buf_format(&b, "%s; ", describe(&found->missing[i], arena));
        buf_text(&b, "add partial=true for the other records");
        http_build_error(ERR_UNHEALTHY, arena_text(arena, arena_take(arena, &b)), arena, out);
        return;
    }
    buf_open(&b, arena->alloc);
    if (ask->as_lines) {
        buf_span(&b, found->lines.len ? found->lines : SPAN("\n"));
        http_answer_set_body(out, 200, "application/x-ndjson", &b, arena);
        if (found->last.len)
            http_answer_add_header(out, "x-confman-next-until", arena_copy(arena, found->last));
        return;
    }
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "member", member);
    jsonw_put_number(&w, "members", (int64_t)members);
    write_missing(&w, found, arena);
    write_lines(&w, found->lines);
    jsonw_put_text_if_set(&w, "next_until", found->last);
    jsonw_object_end(&w);
    http_answer_set_body(out, 200, "application/json", &b, arena);
}
