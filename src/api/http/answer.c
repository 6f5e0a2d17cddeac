/* Builds HTTP responses, including RFC 9457 problem+json errors. */
#include "api/http/http.h"
#include "base/check.h"

void http_answer_add_header(struct http_answer *a, const char *name, struct span value)
{
    CHECK(a->header_count < HTTP_ANSWER_HEADERS_MAX);
    a->headers[a->header_count++] = (struct http_header){ span_text(name), value };
}

void http_answer_set_body(struct http_answer *a, int status, const char *type, struct buf *b,
                          struct arena *arena)
{
    *a = (struct http_answer){ .status = status, .body = arena_copy(arena, buf_all(b)) };
    http_answer_add_header(a, "content-type", span_text(type));
    buf_close(b);
}

struct jsonw *http_begin_json_response(struct arena *arena)
{
    enum { USUAL_BODY_BYTES = 256 };
    struct jsonw *w = ARENA_NEW(arena, struct jsonw);
    struct buf *body = ARENA_NEW(arena, struct buf);
    buf_open(body, arena->alloc);
    buf_room(body, USUAL_BODY_BYTES);
    jsonw_open(w, body);
    jsonw_object(w);
    return w;
}

void http_finish_json_response(struct jsonw *w, int status, struct arena *arena,
                               struct http_answer *out)
{
    jsonw_object_end(w);
    http_answer_set_body(out, status, "application/json", w->out, arena);
}

void http_answer_set_deferred_body(struct http_answer *a, int status, const char *type,
                                   const struct deferred *body)
{
    *a = (struct http_answer){ .status = status, .deferred = body };
    http_answer_add_header(a, "content-type", span_text(type));
}

void http_write_error_detail_field(struct jsonw *w, enum err e, const char *detail)
{
    struct buf text;
    buf_open(&text, w->out->alloc);
    if (detail && detail != err_text(e))
        err_translate(detail, &text);
    /* The default message for this error blames --request-bytes-max, but that limit never causes it
     * in REST. Name the limits that do. */
    else if (e == ERR_REQUEST_TOO_LARGE)
        buf_text(&text, "the request is too large; send less: one config or transaction must be "
                        "under 30 MiB, and the headers of a forwarded request under 64 KiB");
    else
        buf_text(&text, err_native_text(e));
    jsonw_put_text(w, "detail", buf_all(&text));
    buf_close(&text);
}

static void begin_problem(struct jsonw *w, struct buf *b, enum err e, struct arena *arena)
{
    struct buf urn;
    buf_open(b, arena->alloc);
    buf_open(&urn, arena->alloc);
    buf_format(&urn, "urn:confman:error:%s", err_code(e));
    jsonw_open(w, b);
    jsonw_object(w);
    jsonw_put_text(w, "type", buf_all(&urn));
    jsonw_put_string(w, "title", http_status_text(err_http(e)));
    jsonw_put_number(w, "status", err_http(e));
    jsonw_put_string(w, "code", err_code(e));
    buf_close(&urn);
}

void http_begin_error_response(struct jsonw *w, struct buf *b, enum err e, const char *detail,
                               struct arena *arena)
{
    begin_problem(w, b, e, arena);
    http_write_error_detail_field(w, e, detail);
}

void http_finish_error_response(struct jsonw *w, struct buf *b, enum err e, const char *detail,
                                struct arena *arena, struct http_answer *out)
{
    jsonw_object_end(w);
    http_answer_set_body(out, err_http(e), "application/problem+json", b, arena);
    out->problem = e;
    if (err_http(e) == 401) /* RFC 9110 15.5.2 requires this header in a 401 response */
        http_answer_add_header(out, "www-authenticate", SPAN("Basic realm=\"confman\", Bearer"));
    if (e == ERR_METHOD_NOT_ALLOWED && detail)
        http_answer_add_header(out, "allow", span_text(detail));
}

void http_build_error(enum err e, const char *detail, struct arena *arena, struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    http_begin_error_response(&w, &b, e, detail, arena);
    http_finish_error_response(&w, &b, e, detail, arena, out);
}

void http_build_eureka_error(enum err e, const char *detail, struct arena *arena,
                             struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    /* Replace the default messages of the two errors below. They advise the client to use
     * pagination, which Eureka's API does not have. */
    if (!detail && e == ERR_ANSWER_TOO_LARGE)
        detail = "the response is larger than the server sends at once; request one application, "
                 "VIP address or instance, or raise the server's --answer-bytes-max";
    if (!detail && e == ERR_ANSWERS_FULL)
        detail = "the server is sending too many large responses; try again later";
    begin_problem(&w, &b, e, arena);
    jsonw_put_string(&w, "detail", detail ? detail : err_text(e));
    http_finish_error_response(&w, &b, e, detail, arena, out);
}

bool http_is_ofrep_path(struct span path)
{
    return span_starts(path, SPAN("/ofrep/v1/"));
}

void http_build_ofrep_error(enum err e, const char *detail, struct arena *arena,
                            struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    http_begin_error_response(&w, &b, e, detail, arena);
    jsonw_put_string(&w, "errorCode", "GENERAL");
    jsonw_put_string(&w, "errorDetails", detail ? detail : err_native_text(e));
    http_finish_error_response(&w, &b, e, detail, arena, out);
}

void http_build_error_with_resource_version(enum err e, const char *detail, int64_t version,
                                            struct arena *arena, struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    http_begin_error_response(&w, &b, e, detail, arena);
    jsonw_put_number(&w, "version", version);
    http_finish_error_response(&w, &b, e, detail, arena, out);
}
