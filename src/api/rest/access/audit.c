/* The audit log of the node that is asked, searched: what to look for, and the answer. */
#include "api/rest/change/change.h"
#include "api/rest/access/audit.h"
#include "base/check.h"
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
    if (span_is(name, "format")) {
        q->as_lines = span_is(value, "lines");
        *a->detail = "format must be json or lines";
        return q->as_lines || span_is(value, "json") ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "brief") || span_is(name, "previews")) {
        bool *flag = span_is(name, "brief") ? &q->brief : &q->previews;
        *flag = span_is(value, "true");
        *a->detail = "brief and previews must be true or false";
        return *flag || span_is(value, "false") ? ERR_OK : ERR_BAD_REQUEST;
    }
    *a->detail = "unknown query parameter; known are: prefix text project user since until limit "
                 "format brief previews";
    if (span_is(name, "prefix"))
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

enum err rest_parse_audit_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    struct audit_query *q = c->audit = ARENA_NEW(arena, struct audit_query);
    struct asking a = { q, arena, detail };
    struct kv_range *r = &c->request.range;
    q->limit = REST_PAGE_DEFAULT;
    *detail = "a percent escape in the query is not valid";
    c->request.type = REQUEST_RANGE; /* whoever may read this may read the log */
    c->request.serializable = true;
    *r = (struct kv_range){ .key = keys_prefix(KEYS_AUDIT), .limit = 1, .keys_only = true };
    r->range_end = kv_prefix_end(r->key, arena);
    return http_query_each(http->query, arena, take_pair, &a);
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

void rest_respond_audit(const struct audit_query *ask, struct span lines, bool more,
                        struct span last, struct span member, size_t members, struct arena *arena,
                        struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    if (ask->as_lines) {
        buf_span(&b, lines.len ? lines : SPAN("\n"));
        http_answer_set_body(out, 200, "application/x-ndjson", &b, arena);
        return;
    }
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "member", member);
    jsonw_put_number(&w, "members", (int64_t)members);
    write_lines(&w, lines);
    if (more)
        jsonw_put_text(&w, "next_until", last);
    jsonw_object_end(&w);
    http_answer_set_body(out, 200, "application/json", &b, arena);
}
