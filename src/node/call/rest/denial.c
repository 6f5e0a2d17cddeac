/* Adds the missing grant to a native API's "permission denied", wherever that was decided. */
#include "node/call/rest/denial.h"
#include "node/call/call_int.h"

static bool is_native(const struct call *call)
{
    return call->handler.ops == &call_http_ops && call->rest && call->rest->route >= 0;
}

const char *call_explain_denial(struct call *call)
{
    return is_native(call) ? call->node->subsystems.hooks->explain_rest_denial(call) : NULL;
}

const struct http_answer *call_name_helpers(struct call *call, const struct http_answer *a)
{
    enum err e = a->problem;
    bool needs_somebody =
        e == ERR_PERMISSION_DENIED || e == ERR_GUARD_APPROVALS || e == ERR_DRAFT_STATE;
    if (!needs_somebody || !is_native(call) || !a->body.len || a->body.data[a->body.len - 1] != '}')
        return a;
    const char *text = call->node->subsystems.hooks->explain_rest_help(call);
    if (!text)
        return a;
    struct http_answer *out = ARENA_NEW(&call->arena, struct http_answer);
    struct buf b;
    struct jsonw w = { .out = &b, .comma = true };
    buf_open(&b, call->arena.alloc);
    buf_put(&b, a->body.data, a->body.len - 1); /* without the closing brace */
    jsonw_put_string_if_set(&w, "help", text);
    buf_u8(&b, '}');
    *out = *a;
    out->body = arena_take(&call->arena, &b);
    return out;
}

const struct http_answer *call_name_missing_grant(struct call *call, const struct http_answer *a)
{
    /* A message that already says more than this is kept. */
    struct span bare = SPAN("\"permission denied\""), rest = a->body;
    if (a->problem != ERR_PERMISSION_DENIED || !rest.len)
        return a;
    const uint8_t *at = memmem(rest.data, rest.len, bare.data, bare.len);
    const char *text = at ? call_explain_denial(call) : NULL;
    if (!text)
        return a;
    struct http_answer *out = ARENA_NEW(&call->arena, struct http_answer);
    struct jsonw w;
    struct buf b;
    buf_open(&b, call->arena.alloc);
    for (; at; at = memmem(rest.data, rest.len, bare.data, bare.len)) {
        size_t before = (size_t)(at - rest.data);
        buf_span(&b, span_of(rest.data, before));
        jsonw_open(&w, &b);
        jsonw_text(&w, span_text(text));
        rest = span_from(rest, before + bare.len);
    }
    buf_span(&b, rest);
    *out = *a;
    out->body = arena_take(&call->arena, &b);
    return out;
}
