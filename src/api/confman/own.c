/* Translates confman's gRPC requests into REST requests, and REST responses into gRPC messages. */
#include "api/confman/confman.h"
#include "api/confman/response.h"
#include "base/check.h"
#include "base/format.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"
#include "wire/protobuf/confman_pb.h"

/* An error message of this size fits into GRPC_STATUS_TEXT_MAX even if every byte is escaped. */
enum { STATUS_BYTES_MAX = 1300 };

/* ---- building a REST request ---- */

struct request_builder {
    struct arena *arena;
    struct http_request *out;
    const char **detail;
    struct buf path, query, body;
};

static void add_text_param(struct request_builder *m, const char *name, struct span value)
{
    if (!value.len)
        return;
    buf_format(&m->query, "%s%s=", m->query.len ? "&" : "", name);
    percent_encode(value, "/", &m->query);
}

static void add_number_param(struct request_builder *m, const char *name, bool given, int64_t value)
{
    if (given)
        buf_format(&m->query, "%s%s=%lld", m->query.len ? "&" : "", name, (long long)value);
}

static void add_bool_param(struct request_builder *m, const char *name, bool yes)
{
    add_text_param(m, name, yes ? SPAN("true") : SPAN_NONE);
}

static void add_read_params(struct request_builder *m, int64_t revision, bool linearizable,
                            bool resolve, bool own)
{
    add_number_param(m, "revision", revision != 0, revision);
    add_text_param(m, "consistency", linearizable ? SPAN("linearizable") : SPAN_NONE);
    add_bool_param(m, "resolve", resolve);
    add_bool_param(m, "own", own);
}

static void set_route(struct request_builder *m, const char *method, const char *path,
                      struct span part)
{
    m->out->method = span_text(method);
    buf_text(&m->path, path);
    percent_encode(part, "/", &m->path);
}

static enum err refuse(struct request_builder *m, const char *detail)
{
    *m->detail = detail;
    return ERR_BAD_REQUEST;
}

/* Returns NULL if `text` is exactly one JSON value, and otherwise the reason. The text is copied
 * into a REST request body, where anything more could inject additional fields. */
static const char *json_error(struct request_builder *m, struct span text, bool object)
{
    struct jdoc *doc;
    struct jdoc_fault error;
    if (jdoc_read(text, m->arena, &doc, &error) != ERR_OK)
        return error.why;
    return !object || doc->type == JDOC_OBJECT ? NULL : "it has another type";
}

static enum err put_value(struct request_builder *m, struct jsonw *w, struct span value,
                          struct span type)
{
    bool text = !type.len ? utf8_valid(value) : span_is(type, "string");
    jsonw_name(w, "value");
    if (text && !utf8_valid(value))
        return refuse(m, "value: the string is not UTF-8");
    if (text) {
        jsonw_text(w, value);
    } else if (!type.len || span_is(type, "bytes")) {
        struct buf b;
        buf_open(&b, m->arena->alloc);
        base64_encode(value, false, &b);
        jsonw_text(w, buf_all(&b));
        buf_close(&b);
    } else if (!span_is(type, "number") && !span_is(type, "boolean") && !span_is(type, "json")) {
        return refuse(m, "type: must be string, number, boolean, json or bytes");
    } else {
        const char *why = json_error(m, value, false);
        if (why)
            return refuse(m,
                          arena_format(m->arena, "value: is not JSON that can be stored: %s", why));
        jsonw_raw(w, value);
    }
    if (type.len || !text)
        jsonw_put_text(w, "type", type.len ? type : SPAN("bytes"));
    return ERR_OK;
}

/* ---- methods ---- */

static enum err get_config(struct request_builder *m, struct span message)
{
    struct pb_get_config_request r;
    enum err e = pb_get_config_request_decode(message, m->arena, &r);
    if (e != ERR_OK)
        return e;
    set_route(m, "GET", "/v1/config/", r.key);
    add_text_param(m, "environment", r.environment);
    add_read_params(m, r.revision, r.linearizable, r.resolve, r.own);
    return ERR_OK;
}

static enum err list_configs(struct request_builder *m, struct span message)
{
    struct pb_list_configs_request r;
    enum err e = pb_list_configs_request_decode(message, m->arena, &r);
    if (e != ERR_OK)
        return e;
    set_route(m, "GET", "/v1/config", SPAN_NONE);
    add_text_param(m, "environment", r.environment);
    add_text_param(m, "prefix", r.prefix);
    add_text_param(m, "page_token", r.page_token);
    add_number_param(m, "limit", r.limit != 0, r.limit);
    add_read_params(m, r.revision, r.linearizable, r.resolve, r.own);
    return ERR_OK;
}

static enum err set_config(struct request_builder *m, struct span message)
{
    struct pb_set_config_request r;
    struct jsonw w;
    enum err e = pb_set_config_request_decode(message, m->arena, &r);
    if (e != ERR_OK)
        return e;
    set_route(m, "PUT", "/v1/config/", r.key);
    add_text_param(m, "environment", r.environment);
    add_text_param(m, "change_log", r.change_log);
    add_number_param(m, "version", r.has_if_version, r.if_version);
    jsonw_open(&w, &m->body);
    jsonw_object(&w);
    e = put_value(m, &w, r.value, r.type);
    jsonw_object_end(&w);
    return e;
}

static enum err delete_config(struct request_builder *m, struct span message)
{
    struct pb_delete_config_request r;
    enum err e = pb_delete_config_request_decode(message, m->arena, &r);
    if (e != ERR_OK)
        return e;
    set_route(m, "DELETE", "/v1/config/", r.key);
    add_text_param(m, "environment", r.environment);
    add_text_param(m, "change_log", r.change_log);
    add_number_param(m, "version", r.has_if_version, r.if_version);
    return ERR_OK;
}

static enum err watch_configs(struct request_builder *m, struct span message)
{
    struct pb_watch_configs_request r;
    enum err e = pb_watch_configs_request_decode(message, m->arena, &r);
    if (e != ERR_OK)
        return e;
    set_route(m, "GET", "/v1/watch", SPAN_NONE);
    add_text_param(m, "environment", r.environment);
    add_text_param(m, "key", r.key);
    add_text_param(m, "prefix", r.prefix);
    if (!r.key.len && !r.prefix.len)
        buf_format(&m->query, "%sprefix=", m->query.len ? "&" : "");
    add_number_param(m, "revision", r.revision != 0, r.revision);
    add_bool_param(m, "secrets", r.secrets);
    return ERR_OK;
}

static enum err get_secret(struct request_builder *m, struct span message)
{
    struct pb_get_secret_request r;
    enum err e = pb_get_secret_request_decode(message, m->arena, &r);
    if (e != ERR_OK)
        return e;
    set_route(m, "GET", "/v1/secrets/", r.path);
    add_text_param(m, "namespace", r.namespace);
    add_text_param(m, "reason", r.reason);
    add_number_param(m, "version", r.version != 0, r.version);
    return ERR_OK;
}

static enum err list_secrets(struct request_builder *m, struct span message)
{
    struct pb_list_secrets_request r;
    enum err e = pb_list_secrets_request_decode(message, m->arena, &r);
    if (e != ERR_OK)
        return e;
    set_route(m, "GET", "/v1/secrets", SPAN_NONE);
    add_text_param(m, "namespace", r.namespace);
    add_text_param(m, "prefix", r.prefix);
    return ERR_OK;
}

static enum err set_secret(struct request_builder *m, struct span message)
{
    struct pb_set_secret_request r;
    enum err e = pb_set_secret_request_decode(message, m->arena, &r);
    if (e != ERR_OK)
        return e;
    set_route(m, "PUT", "/v1/secrets/", r.path);
    add_text_param(m, "namespace", r.namespace);
    add_text_param(m, "reason", r.reason);
    add_number_param(m, "version", r.has_if_version, r.if_version);
    const char *why = json_error(m, r.data, true);
    if (why)
        return refuse(m, arena_format(m->arena, "data: must be a JSON object: %s", why));
    buf_text(&m->body, "{\"data\":");
    buf_span(&m->body, r.data);
    buf_text(&m->body, "}");
    return ERR_OK;
}

static enum err delete_secret(struct request_builder *m, struct span message)
{
    struct pb_delete_secret_request r;
    enum err e = pb_delete_secret_request_decode(message, m->arena, &r);
    if (e != ERR_OK)
        return e;
    set_route(m, "DELETE", "/v1/secrets/", r.path);
    add_text_param(m, "namespace", r.namespace);
    add_text_param(m, "reason", r.reason);
    add_bool_param(m, "all", r.all);
    return ERR_OK;
}

static const struct own_method {
    const char *path;
    enum err (*read)(struct request_builder *m, struct span message);
    const struct pb_shape *response;
} methods[] = {
    { "/confman.v1.Configs/Get", get_config, &pb_config_shape },
    { "/confman.v1.Configs/List", list_configs, &pb_list_configs_response_shape },
    { "/confman.v1.Configs/Set", set_config, &pb_config_shape },
    { "/confman.v1.Configs/Delete", delete_config, &pb_delete_config_response_shape },
    { "/confman.v1.Configs/Watch", watch_configs, &pb_config_event_shape },
    { "/confman.v1.Secrets/Get", get_secret, &pb_secret_shape },
    { "/confman.v1.Secrets/List", list_secrets, &pb_list_secrets_response_shape },
    { "/confman.v1.Secrets/Set", set_secret, &pb_secret_shape },
    { "/confman.v1.Secrets/Delete", delete_secret, &pb_delete_secret_response_shape },
};

static const struct own_method *method_of(const struct grpc_method *method)
{
    for (size_t i = 0; i < sizeof(methods) / sizeof(methods[0]); i++)
        if (strcmp(methods[i].path, method->path) == 0)
            return &methods[i];
    UNREACHABLE("a method of confman's own");
}

/* Moves the buffer's contents to the arena. The buffer is wiped, because it may hold a secret. */
static struct span move_to_arena(struct buf *b, struct arena *arena)
{
    struct span out = arena_copy(arena, buf_all(b));
    if (b->len)
        mem_wipe(b->data, b->len);
    buf_close(b);
    return out;
}

enum err native_grpc_request_to_rest(const struct grpc_method *method, struct span message,
                                     struct arena *arena, struct http_request *out,
                                     const char **detail)
{
    struct request_builder m = { .arena = arena, .out = out, .detail = detail };
    struct http_header *json = ARENA_NEW(arena, struct http_header);
    *json = (struct http_header){ SPAN("content-type"), SPAN("application/json") };
    *out = (struct http_request){ .headers = json, .header_count = 1 };
    *detail = NULL;
    buf_open(&m.path, arena->alloc);
    buf_open(&m.query, arena->alloc);
    buf_open(&m.body, arena->alloc);
    enum err e = method_of(method)->read(&m, message);
    out->path = move_to_arena(&m.path, arena);
    out->query = move_to_arena(&m.query, arena);
    out->body = move_to_arena(&m.body, arena);
    return e;
}

/* ---- responses ---- */

enum err native_grpc_response_from_rest(const struct grpc_method *method, struct span json,
                                        struct buf *out)
{
    struct arena scratch;
    arena_open(&scratch, out->alloc);
    bool good = native_grpc_message_from_json(method_of(method)->response, json, &scratch, out);
    arena_close(&scratch);
    return good ? ERR_OK : ERR_BODY_NOT_JSON;
}

/* Returns the gRPC code for the error named by "code" or, without that field, for the HTTP
 * status. */
static int code_of(int status, const struct jdoc *code)
{
    for (int e = ERR_OK + 1; code && e < ERR_COUNT; e++)
        if (span_is(code->text, err_code((enum err)e)))
            return err_grpc((enum err)e);
    return status == 404 ? 5 : status < 500 ? 3 : 13;
}

/* Appends the fields "version" and "errors" of a REST error to its message. The message may refer
 * to those fields, but a gRPC status cannot carry them separately. */
static const char *message_with_fields(struct span message, const struct jdoc *problem,
                                       struct arena *arena)
{
    static const char *const names[] = { "version", "errors" };
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, message);
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
        const struct jdoc *field = jdoc_get(problem, names[i]);
        if (!field)
            continue;
        buf_format(&b, "; %s: ", names[i]);
        jdoc_write(field, &b);
    }
    if (b.len > STATUS_BYTES_MAX) {
        b.len = STATUS_BYTES_MAX;
        while (b.len && (b.data[b.len] & 0xc0) == 0x80) /* Do not split a UTF-8 character. */
            b.len--;
        buf_text(&b, "...");
    }
    return arena_take_text(arena, &b);
}

int native_grpc_status_from_rest(int status, struct span problem, struct arena *arena,
                                 const char **text)
{
    struct jdoc *doc;
    struct jdoc_fault error;
    *text = "refused";
    if (jdoc_read(problem, arena, &doc, &error) != ERR_OK)
        return code_of(status, NULL);
    const struct jdoc *code = jdoc_get_typed(doc, "code", JDOC_STRING);
    const struct jdoc *detail = jdoc_get_typed(doc, "detail", JDOC_STRING);
    const struct jdoc *title = jdoc_get_typed(doc, "title", JDOC_STRING);
    if (detail || title)
        *text = message_with_fields(detail ? detail->text : title->text, doc, arena);
    return code_of(status, code);
}
