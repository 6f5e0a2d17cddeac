/* The envelope of answers, and errors. */
#include "api/vault/vault.h"

static void finish(int status, struct buf *b, struct arena *arena, struct http_answer *out)
{
    buf_u8(b, '\n');
    *out = (struct http_answer){ .status = status, .body = vault_move_buf_to_arena(arena, b) };
    http_answer_add_header(out, "content-type", SPAN("application/json"));
    http_answer_add_header(out, "cache-control", SPAN("no-store"));
}

static void write_value(struct buf *b, const char *before, json_t *value)
{
    buf_text(b, before);
    jsonr_write(value ? value : json_null(), b);
}

static void write_data(const struct vault_answer *a, struct buf *b)
{
    if (a->data_text.len)
        buf_span(b, a->data_text);
    else
        write_value(b, "", a->data);
}

static void write_envelope(const struct vault_answer *a, struct buf *b)
{
    static const char own[] =
        "request_id lease_id renewable lease_duration mount_type data wrap_info warnings auth";
    json_t *repeated = a->repeated ? a->data : NULL, *value;
    const char *name;
    struct jsonw w;
    jsonw_open(&w, b);
    jsonw_object(&w);
    jsonw_put_string(&w, "request_id", a->request_id);
    jsonw_put_string(&w, "lease_id", a->lease_id ? a->lease_id : "");
    buf_text(b, a->lease_id ? ",\"renewable\":true" : ",\"renewable\":false");
    jsonw_put_number(&w, "lease_duration", a->lease_s);
    jsonw_put_string(&w, "mount_type", a->mount_type);
    json_object_foreach(repeated, name, value)
    {
        if (http_method_in_list(own, span_text(name)))
            continue;
        w.comma = true;
        jsonw_key(&w, span_text(name));
        jsonr_write(value, b);
    }
    buf_text(b, ",\"data\":");
    write_data(a, b);
    write_value(b, ",\"wrap_info\":", a->wrap_info);
    write_value(b, ",\"warnings\":", a->warnings);
    buf_text(b, ",\"auth\":");
    buf_span(b, a->auth.len ? a->auth : SPAN("null"));
    buf_u8(b, '}');
}

void vault_answer_write(const struct vault_answer *a, struct arena *arena, struct http_answer *out)
{
    struct buf b;
    if (!a->data && !a->data_text.len && !a->auth.len && !a->wrap_info && !a->warnings &&
        !a->lease_id) {
        *out = (struct http_answer){ .status = a->status ? a->status : 204 };
        return;
    }
    if (a->media_type) {
        *out = (struct http_answer){ .status = 200, .body = arena_copy(arena, a->data_text) };
        http_answer_add_header(out, "content-type", span_text(a->media_type));
        return;
    }
    buf_open(&b, arena->alloc);
    buf_grow(&b, a->data_text.len + 700);
    if (a->bare)
        write_data(a, &b);
    else
        write_envelope(a, &b);
    finish(a->status ? a->status : 200, &b, arena, out);
}

void vault_error(int status, const char *text, struct arena *arena, struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    buf_text(&b, "{\"errors\":[");
    if (text[0])
        jsonw_text(&w, span_text(text));
    buf_text(&b, "]}");
    finish(status, &b, arena, out);
}

void vault_problem(enum err e, const char *detail, struct arena *arena, struct http_answer *out)
{
    static const struct {
        enum err err;
        int status;
        const char *text;
    } words[] = {
        { ERR_SEALED, 503, "Vault is sealed" },
        { ERR_SECRET_NOT_FOUND, 404, "" },
        { ERR_SECRET_VERSION, 400, "check-and-set parameter did not match the current version" },
        { ERR_PERMISSION_DENIED, 403, VAULT_ONE_ERROR("permission denied") },
        { ERR_USER_EMPTY, 403, "permission denied" },
        /* Vault's agent logs in again when it finds "invalid token". */
        { ERR_AUTH_TOKEN, 403, "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n" },
        { ERR_AUTH_OLD_REVISION, 403, "permission denied" },
        { ERR_USER_NOT_FOUND, 403, "permission denied" },
        { ERR_AUTH_FAILED, 400, "invalid username or password" },
        { ERR_METHOD_NOT_ALLOWED, 405, VAULT_ONE_ERROR("unsupported operation") },
        { ERR_BODY_NOT_JSON, 400, "failed to parse JSON input" },
        /* The usual texts of these two errors advise paging, which Vault's API does not have. */
        { ERR_ANSWER_TOO_LARGE, 413,
          "the response is larger than the server sends at once; request less" },
        { ERR_ANSWERS_FULL, 503,
          "the server is sending too many large responses; try again later" },
    };
    int status = err_http(e);
    const char *text = err_text(e);
    for (size_t i = 0; i < sizeof(words) / sizeof(words[0]); i++)
        if (words[i].err == e)
            status = words[i].status, text = words[i].text;
    vault_error(status, detail ? detail : text, arena, out);
}
