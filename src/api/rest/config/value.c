/* Values: JSON outside, bytes and a type inside; tags and page tokens. */
#include "api/rest/change/change.h"
#include "api/rest/config/item.h"
#include "api/rest/rest_int.h"
#include "base/format.h"

static bool known(struct span name)
{
    return span_is(name, "value") || span_is(name, "type") || span_is(name, "change_log");
}

static enum err read_members(const struct jdoc *body, struct arena *arena, struct span *value,
                             uint8_t *type, struct config_errors *faults, const char **detail)
{
    const struct jdoc *given = jdoc_get(body, "value");
    const struct jdoc *name = jdoc_get(body, "type");
    const char *member, *why;
    enum err e = ERR_OK;
    for (uint32_t i = 0; i < body->n; i++)
        if (!known(body->items[i].name))
            e = member_fault(faults, arena_text(arena, body->items[i].name),
                             "unknown member; known are value, type and change_log", arena, detail);
    if (!given)
        e = member_fault(faults, "value", "is missing", arena, detail);
    if (!given && name && !config_type_parse(name, type))
        e = member_fault(faults, "type", CONFIG_TYPE_RULE, arena, detail);
    if (given && !config_value_from_json(given, name, arena, value, type, &member, &why))
        e = member_fault(faults, member, why, arena, detail);
    return e;
}

/* The reason stands in the body or in the query. */
enum err value_read_reason(const struct jdoc *body, struct span *why, struct config_errors *faults,
                           struct arena *arena, const char **detail)
{
    const struct jdoc *given = jdoc_get(body, "change_log");
    if (!given)
        return ERR_OK;
    if (given->type != JDOC_STRING || given->text.len > CHANGE_LOG_MAX)
        return member_fault(faults, "change_log", "must be a string of at most 1000 bytes", arena,
                            detail);
    if (why->len)
        return member_fault(faults, "change_log", "stands in the query, too", arena, detail);
    *why = given->text;
    return ERR_OK;
}

enum err value_read(struct span body, struct arena *arena, struct span *value, uint8_t *type,
                    struct rest_call *call, const char **detail)
{
    struct jdoc *root;
    enum err e = change_body(body, arena, &root, detail);
    if (e != ERR_OK)
        return e;
    *detail = "the body must be an object: {\"value\": ...}";
    if (root->type != JDOC_OBJECT)
        return ERR_BAD_REQUEST;
    call->untyped = !jdoc_get(root, "type");
    e = read_members(root, arena, value, type, &call->faults, detail);
    enum err second = value_read_reason(root, &call->why, &call->faults, arena, detail);
    return e != ERR_OK ? e : second;
}

/* ---- tags ---- */

/* A version counts within one environment: what is inherited says which. */
struct span version_tag(int64_t version, struct span from, struct arena *arena)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    buf_u8(&b, '"');
    buf_span(&b, from);
    if (from.len)
        buf_u8(&b, ':');
    jsonw_number(&w, version);
    buf_u8(&b, '"');
    return arena_take(arena, &b);
}

struct span served_tag(struct rollout_version_info mark, struct span from, struct arena *arena)
{
    struct span tag = version_tag(mark.number, from, arena);
    if (!mark.staged && !mark.local)
        return tag;
    tag.len--; /* its closing quote */
    return arena_format_span(arena, "%.*s/%lld\"", SPAN_ARG(tag), (long long)mark.id);
}

void deletion_answer(struct span key, int64_t revision, struct arena *arena,
                     struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_text(w, "key", key);
    jsonw_put_number(w, "revision", revision);
    jsonw_put_bool(w, "deleted", true);
    http_finish_json_response(w, 200, arena, out);
}

enum { PAGE_TOKEN_MAX = 8192 }; /* characters: of keys of any length that people type */

/* ---- page tokens: the revision that all pages read at, and the last key given ---- */

struct span page_token(int64_t revision, struct span last_key, struct arena *arena)
{
    struct buf b, text;
    buf_open(&b, arena->alloc);
    buf_open(&text, arena->alloc);
    buf_u64(&b, (uint64_t)revision);
    buf_span(&b, last_key);
    base64_encode(buf_all(&b), true, &text);
    buf_close(&b);
    return arena_take(arena, &text);
}

bool page_token_read(struct span token, struct arena *arena, int64_t *revision, struct span *last)
{
    struct buf b;
    uint64_t number = 0;
    buf_open(&b, arena->alloc);
    bool ok = token.len < PAGE_TOKEN_MAX && base64_decode(token, true, &b);
    struct span s = buf_all(&b);
    ok = ok && span_u64(&s, &number) && s.len > 0 && number > 0 && number < INT64_MAX &&
         (*revision <= 0 || (uint64_t)*revision == number);
    *revision = (int64_t)number;
    *last = ok ? arena_copy(arena, s) : SPAN_NONE;
    buf_close(&b);
    return ok;
}
