/* Export: the configs of an environment as a file of JSON, YAML or NAME="value"
 * lines, page by page: what does not fit the first one is sent as it is made
 * (node/call/rest/export_stream.c). */
#include "api/rest/change/change.h"
#include "api/rest/config/export.h"
#include "api/rest/config/export_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/name.h"
#include "core/config/file_value.h"
#include "wire/dotenv/dotenv.h"
#include "wire/protobuf/protobuf.h"
#include "wire/yaml/yaml.h"

enum {
    STEP_BYTES = 1 << 20, /* A step ends after this much output and work on references. */
    /* An export of few configs is built whole, unless its values exceed WHOLE_VALUES_BYTES.
     * References and YAML's indentation can multiply its size, hence WHOLE_BYTES_MAX. */
    WHOLE_VALUES_BYTES = 8 << 20,
    WHOLE_BYTES_MAX = 64 << 20,
    LARGE_JSON_BYTES = 64 << 10, /* an encoder converts a larger value to YAML */
};

struct rest_export {
    struct rest_call *call;
    struct arena *arena;
    bool checks;       /* a first pass looks for errors, and writes nothing */
    struct buf names;  /* hashes of a .env file's names, in a table */
    size_t n_names, n; /* n: configs that are written */
    size_t work;       /* bytes of output, and of work on references, so far */
    struct buf after;
    struct encoder *encoder; /* of the config that ended the last page, until it is taken */
    struct buf encoded;      /* that encoder's output, which begins the next page */
    const char *detail;      /* of an error; or NULL */
};

/* ---- what is asked ---- */

struct asking {
    struct rest_call *call;
    const char **detail;
    bool has_format;
};

static enum err take_pair(void *context, struct span name, struct span value)
{
    struct asking *a = context;
    struct rest_call *c = a->call;
    enum rest_format format;
    if (span_is(name, "format")) {
        a->has_format = format_read(value, &format);
        c->format = (int)format;
        *a->detail = "format must be json, yaml or env";
        return a->has_format ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "environment")) {
        c->environment = value;
        *a->detail = ENVIRONMENT_RULE;
        return environment_name_is_valid(value) ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "prefix")) {
        c->prefix = value;
        return ERR_OK;
    }
    if (span_is(name, "own")) {
        c->own = span_is(value, "true");
        *a->detail = "own must be true or false";
        return c->own || span_is(value, "false") ? ERR_OK : ERR_BAD_REQUEST;
    }
    *a->detail = "unknown query parameter, or a revision that is none; known are: format "
                 "environment prefix own revision";
    return span_is(name, "revision") && number_read(value, &c->revision) ? ERR_OK : ERR_BAD_REQUEST;
}

enum err rest_parse_export_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct asking a = { .call = c, .detail = detail };
    c->environment = SPAN("default");
    c->own = true;
    c->limit = EXPORT_PAGE_KEYS;
    c->request.serializable = true;
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, take_pair, &a);
    if (e != ERR_OK)
        return e;
    *detail = "format says what the file is to be: json, yaml or env";
    return a.has_format ? ERR_OK : ERR_BAD_REQUEST;
}

/* ---- JSON ---- */

static bool needs_wrapper(const struct kv_version *v, struct arena *arena)
{
    struct jdoc_fault fault;
    struct jdoc *tree;
    struct span text = kv_value(v);
    /* Most values need no parsing, because they have no dollar sign in either spelling. */
    return v->type == KV_JSON &&
           (memchr(text.data, '$', text.len) || memmem(text.data, text.len, "\\u0024", 6)) &&
           jdoc_read(text, arena, &tree, &fault) == ERR_OK && export_json_looks_binary(tree);
}

static void json_value(struct jsonw *w, const struct kv_version *v, struct arena *arena)
{
    struct span value = kv_value(v);
    if (v->type == KV_STRING || (v->type == KV_BYTES && utf8_valid(value))) {
        jsonw_text(w, value);
    } else if (v->type == KV_BYTES) {
        struct buf b;
        buf_open(&b, w->out->alloc);
        base64_encode(value, false, &b);
        jsonw_object(w);
        jsonw_put_text(w, "$bytes", buf_all(&b));
        jsonw_object_end(w);
        buf_close(&b);
    } else if (needs_wrapper(v, arena)) {
        jsonw_object(w);
        jsonw_put_raw(w, "$json", value);
        jsonw_object_end(w);
    } else {
        jsonw_raw(w, value);
    }
}

static struct span name_of(const struct rest_call *c, const struct kv_version *v)
{
    struct span environment, key;
    config_split_key(kv_key(v), &environment, &key);
    return span_from(key, c->prefix.len);
}

static void write_json(const struct rest_call *c, const struct kv_version *v, bool first,
                       struct arena *arena, struct buf *out)
{
    struct jsonw w = { .out = out };
    buf_text(out, first ? "{\n  " : ",\n  ");
    jsonw_key(&w, name_of(c, v));
    buf_u8(out, ' ');
    json_value(&w, v, arena);
}

/* ---- YAML ---- */

static void write_json_as_yaml(struct span json, struct arena *arena, struct buf *out)
{
    struct jdoc_fault fault;
    struct jdoc *tree;
    if (jdoc_read(json, arena, &tree, &fault) != ERR_OK) {
        yaml_write_json(json, out);
        return;
    }
    bool wrapped = export_json_looks_binary(tree);
    if (wrapped)
        buf_text(out, "\n  \"$json\":");
    yaml_write_value(tree, wrapped ? 1 : 0, YAML_QUOTED, out);
}

struct yaml_encoder {
    struct encoder encoder; /* must be first */
    struct buf json;
};

static struct encoded encode_yaml(const struct encoder *e, size_t budget, struct arena *arena)
{
    struct span json = buf_all(&((const struct yaml_encoder *)e)->json);
    struct buf out;
    if (json.len * YAML_BLOCKS_MAX > budget)
        return (struct encoded){ .err = ERR_ANSWER_TOO_LARGE };
    buf_open(&out, arena->alloc);
    write_json_as_yaml(json, arena, &out);
    return (struct encoded){ .body = arena_take(arena, &out) };
}

static void close_yaml_encoder(struct encoder *e)
{
    buf_close(&((struct yaml_encoder *)e)->json);
}

static struct encoder *create_yaml_encoder(struct span json, struct arena *arena)
{
    struct yaml_encoder *e = ARENA_NEW(arena, struct yaml_encoder);
    e->encoder = (struct encoder){ .encode = encode_yaml, .close = close_yaml_encoder };
    buf_open(&e->json, arena->alloc);
    buf_span(&e->json, json);
    return &e->encoder;
}

static void write_yaml(struct rest_export *x, struct span key, const struct kv_version *v,
                       struct arena *arena, struct buf *out)
{
    struct span value = kv_value(v);
    yaml_write_key(key, 0, out);
    if (v->type == KV_JSON && value.len > LARGE_JSON_BYTES) {
        x->encoder = create_yaml_encoder(value, x->arena);
    } else if (v->type == KV_BYTES && !utf8_valid(value)) {
        buf_text(out, " !!binary ");
        base64_encode(value, false, out);
        buf_u8(out, '\n');
    } else if (v->type == KV_STRING || v->type == KV_BYTES) {
        yaml_write_value(&(struct jdoc){ .type = JDOC_STRING, .text = value }, 0, YAML_QUOTED, out);
    } else {
        write_json_as_yaml(value, arena, out);
    }
}

/* ---- lines for shells ---- */

/* Upper case, and "_" for all that is no letter or digit; one that begins with
 * a digit gets one before it. */
struct span export_env_name(struct span s, struct arena *arena)
{
    uint8_t *p = arena_alloc(arena, s.len + 1);
    size_t n = 0;
    if (!s.len || (s.data[0] >= '0' && s.data[0] <= '9'))
        p[n++] = '_';
    for (size_t i = 0; i < s.len; i++)
        p[n++] = name_variable_byte(s.data[i]);
    return span_of(p, n);
}

/* Resolves the references of a config, except those to secrets. If that fails, so does the export:
 * an application that loads the file would take the reference for the value. */
static enum err env_value(struct rest_export *x, const struct kv *kv, const struct kv_version *v,
                          struct arena *arena, struct span *value)
{
    const struct rest_call *c = x->call;
    struct resolve_context r = {
        .world = c->world, .kv = kv, .arena = arena, .revision = c->revision
    };
    enum err e = resolve(&r, kv_key(v), c->environment, kv_value(v), v->type, value);
    x->work += resolve_reset_limits(&r);
    if (e == ERR_OK || r.is_text)
        return ERR_OK;
    x->detail = resolve_error_message(&r, kv_key(v), c->environment, x->arena);
    return e;
}

/* The hash of a name, among those of all before; false: it is there. */
static bool add_hash(struct buf *table, size_t *n, uint64_t hash)
{
    size_t slots = table->len / sizeof(hash);
    hash += !hash; /* 0: a free slot */
    if (2 * *n >= slots) {
        struct buf before = *table;
        size_t more = slots ? 4 * slots : 1024;
        buf_open(table, before.alloc);
        memset(buf_room(table, more * sizeof(hash)), 0, more * sizeof(hash));
        table->len = more * sizeof(hash);
        for (size_t i = *n = 0; i < slots; i++)
            if (((uint64_t *)(void *)before.data)[i])
                (void)add_hash(table, n, ((uint64_t *)(void *)before.data)[i]);
        buf_close(&before);
        slots = more;
    }
    uint64_t *all = (uint64_t *)(void *)table->data;
    size_t i = hash % slots;
    while (all[i] && all[i] != hash)
        i = (i + 1) % slots;
    if (all[i])
        return false;
    all[i] = hash;
    ++*n;
    return true;
}

/* What a program got would depend on the order of two keys with one name. */
static enum err check_env(struct rest_export *x, struct span key, struct span value,
                          struct arena *arena)
{
    const char *why = NULL;
    if (!utf8_valid(value) || (value.len && memchr(value.data, 0, value.len)))
        why = "a value that is not text has no place in a file of NAME=value lines";
    else if (!add_hash(&x->names, &x->n_names, hash_bytes(export_env_name(key, arena), 0)))
        why = "another key would have the same name: choose a prefix, or another format";
    if (!why)
        return ERR_OK;
    x->detail = arena_format(x->arena, "%s: %s", arena_text(arena, key), why);
    return ERR_CONFLICT;
}

bool rest_is_export_request(const struct rest_call *call, struct span *environment,
                            struct span *prefix)
{
    *environment = call->environment;
    *prefix = call->prefix;
    return call->route == ROUTE_EXPORT;
}

/* ---- page by page ---- */

struct rest_export *rest_export_open(struct rest_call *call, int64_t revision, bool streamed,
                                     struct arena *arena)
{
    struct rest_export *x = ARENA_NEW(arena, struct rest_export);
    x->call = call;
    x->arena = arena;
    /* Any key may be invalid, or compacted at an old revision. Find out before the 200 is sent. */
    x->checks = call->format == FORMAT_ENV || streamed;
    call->revision = call->revision > 0 ? call->revision : revision;
    call->after = SPAN_NONE;
    buf_open(&x->names, arena->alloc);
    buf_open(&x->after, arena->alloc);
    buf_open(&x->encoded, arena->alloc);
    return x;
}

void rest_export_close(struct rest_export *x)
{
    buf_close(&x->names);
    buf_close(&x->after);
    buf_close(&x->encoded);
    encoder_close(x->encoder);
}

struct encoder *rest_export_take_encoder(struct rest_export *x)
{
    struct encoder *e = x->encoder;
    x->encoder = NULL;
    return e;
}

void rest_export_add_encoded(struct rest_export *x, struct span text)
{
    buf_span(&x->encoded, text);
    x->work += text.len;
}

static enum err look(const struct rest_export *x, const struct kv *kv, struct arena *arena,
                     struct reply *reply)
{
    const char *detail;
    enum err e = rest_plan_configs(x->call, kv, arena, &detail);
    const struct request *r = &x->call->request;
    reply->type = r->type;
    if (e == ERR_OK && r->type == REQUEST_RANGE)
        return kv_range(kv, &r->range, arena, &reply->range);
    struct kv_op_result *ops = ARENA_ARRAY(arena, struct kv_op_result, r->txn.n_success);
    for (size_t i = 0; e == ERR_OK && i < r->txn.n_success; i++)
        e = kv_range(kv, &r->txn.success[i].range, arena, &ops[i].range);
    reply->txn = (struct kv_txn_result){ .ops = ops, .n_ops = r->txn.n_success };
    return e;
}

/* Writes one config, or only checks it during the first pass. */
static enum err export_config(struct rest_export *x, const struct kv *kv,
                              const struct kv_version *v, struct arena *arena, struct buf *out)
{
    struct span key = name_of(x->call, v), value;
    if (x->call->format != FORMAT_ENV && !utf8_valid(key)) {
        x->detail = arena_format(x->arena, "%s: this key is not UTF-8; rename it, or export less",
                                 arena_text(arena, key));
        return ERR_CONFLICT;
    }
    if (x->checks && x->call->format != FORMAT_ENV)
        return ERR_OK;
    if (x->call->format == FORMAT_JSON) {
        write_json(x->call, v, x->n == 0, arena, out);
    } else if (x->call->format == FORMAT_YAML) {
        write_yaml(x, key, v, arena, out);
    } else {
        enum err e = env_value(x, kv, v, arena, &value);
        if (e != ERR_OK || x->checks)
            return e != ERR_OK ? e : check_env(x, key, value, arena);
        dotenv_write(out, export_env_name(key, arena), value);
    }
    x->n++;
    return ERR_OK;
}

/* Exports configs of the page until STEP_BYTES are used, and sets *done to their number. */
static enum err export_page(struct rest_export *x, const struct kv *kv,
                            const struct kv_range_result *page, struct buf *out, size_t *done)
{
    size_t until = x->work + STEP_BYTES;
    enum err e = ERR_OK;
    struct arena scratch;
    arena_open(&scratch, out->alloc);
    for (*done = 0; *done < page->n && x->work < until && !x->encoder && e == ERR_OK; ++*done) {
        const struct kv_version *v = page->items[*done];
        size_t before = out->len;
        e = export_config(x, kv, v, &scratch, out);
        x->work += x->checks ? v->value_size : out->len - before;
        arena_reset(&scratch);
    }
    arena_close(&scratch);
    return e;
}

enum err rest_export_write_page(struct rest_export *x, const struct kv *kv, struct arena *arena,
                                struct buf *out, bool *over)
{
    struct reply reply;
    struct span environment, last;
    enum err e = look(x, kv, arena, &reply);
    *over = false;
    if (e != ERR_OK)
        return e;
    const struct kv_range_result *r = config_list_from_reply(x->call, &reply, arena);
    size_t done;
    CHECK(!x->encoder);
    buf_span(out, buf_all(&x->encoded));
    buf_close(&x->encoded);
    e = export_page(x, kv, r, out, &done);
    if (e != ERR_OK)
        return e;
    bool more = r->more || done < r->n || x->encoder;
    *over = !more && !x->checks;
    x->checks = x->checks && more;
    buf_reset(&x->after);
    if (more) {
        config_split_key(kv_key(r->items[done - 1]), &environment, &last);
        buf_span(&x->after, last);
    }
    x->call->after = buf_all(&x->after);
    if (*over && x->call->format == FORMAT_JSON)
        buf_text(out, x->n ? "\n}\n" : "{}\n");
    else if (*over && !x->n && x->call->format == FORMAT_YAML)
        buf_text(out, "{}\n");
    return e;
}

const char *rest_export_error_message(const struct rest_export *x)
{
    return x->detail;
}

struct span rest_export_content_type(const struct rest_call *call)
{
    static const char *const types[FORMAT_COUNT] = { [FORMAT_JSON] = "application/json",
                                                     [FORMAT_YAML] = "application/yaml",
                                                     [FORMAT_ENV] = "text/plain; charset=utf-8" };
    return span_text(types[call->format]);
}

bool rest_export_needs_streaming(const struct rest_call *call, const struct reply *reply,
                                 struct arena *arena)
{
    const struct kv_range_result *page = config_list_from_reply(call, reply, arena);
    size_t bytes = 0;
    for (size_t i = 0; i < page->n; i++)
        bytes += page->items[i]->value_size;
    return page->more || bytes > WHOLE_VALUES_BYTES;
}

enum err rest_export_append_page(struct rest_export *x, const struct kv *kv, struct arena *arena,
                                 struct buf *file, bool *over)
{
    enum err e = rest_export_write_page(x, kv, arena, file, over);
    if (e != ERR_OK || (x->work <= WHOLE_BYTES_MAX && file->len <= x->call->answer_bytes_max))
        return e;
    x->detail = "these configs expand beyond 64 MiB or --answer-bytes-max: export a longer "
                "prefix, or use format=json";
    return ERR_ANSWER_TOO_LARGE;
}

bool rest_export_is_small(const struct rest_export *x)
{
    return x->work < STEP_BYTES && !x->encoder;
}
