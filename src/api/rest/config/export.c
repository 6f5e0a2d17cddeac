/* Export: the configs of an environment as a file of JSON, YAML or NAME="value"
 * lines, page by page: what does not fit the first one is sent as it is made
 * (node/call/rest/export_stream.c). */
#include "api/rest/change/change.h"
#include "api/rest/config/export.h"
#include "api/rest/config/export_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "core/config/file_value.h"
#include "wire/dotenv/dotenv.h"
#include "wire/protobuf/protobuf.h"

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

/* ---- YAML: blocks down to values, which are as JSON has them ---- */

/* What some readers take for something else than a string. */
static bool is_word(struct span s)
{
    static const char *const words[] = {
        "true", "false", "null", "yes", "no", "on", "off", "y", "n"
    };
    char low[8];
    if (s.len >= sizeof(low))
        return false;
    for (size_t i = 0; i < s.len; i++)
        low[i] = (char)(s.data[i] | 0x20);
    for (size_t i = 0; i < sizeof(words) / sizeof(words[0]); i++)
        if (span_is(span_of(low, s.len), words[i]))
            return true;
    return false;
}

void export_end_yaml_key(struct buf *out, size_t start, int spaces)
{
    enum { IMPLICIT_KEY_MAX = 1024 }; /* characters; YAML 1.2.2, section 8.2.2 */
    size_t len = out->len - start, characters = 0;
    for (size_t i = start; i < out->len; i++)
        characters += (out->data[i] & 0xc0) != 0x80;
    if (characters > IMPLICIT_KEY_MAX) {
        buf_text(out, "  "); /* room for the indicator */
        memmove(out->data + start + 2, out->data + start, len);
        out->data[start] = '?';
        out->data[start + 1] = ' ';
        buf_format(out, "\n%*s", spaces, "");
    }
    buf_u8(out, ':');
}

/* Returns the offset of the "e" of a number's exponent, or 0. */
static size_t find_exponent(struct span s)
{
    for (size_t i = 1; i + 1 < s.len; i++)
        if ((s.data[i] | 0x20) == 'e')
            return i;
    return 0;
}

void export_write_yaml_literal(struct span text, struct buf *out)
{
    size_t e = find_exponent(text);
    if (e) {
        buf_put(out, text.data, e);
        buf_text(out, memchr(text.data, '.', e) ? "e" : ".0e");
        text = span_from(text, e + 1);
        if (text.data[0] != '+' && text.data[0] != '-')
            buf_u8(out, '+');
    }
    buf_span(out, text);
}

void export_respell_exponents(struct jdoc *v, struct arena *arena)
{
    for (uint32_t i = 0; v->type >= JDOC_ARRAY && i < v->n; i++)
        export_respell_exponents(&v->items[i], arena);
    if (v->type != JDOC_NUMBER || !find_exponent(v->text))
        return;
    struct buf b;
    buf_open(&b, arena->alloc);
    export_write_yaml_literal(v->text, &b);
    v->text = arena_take(arena, &b);
}

static void escape_yaml(struct span text, struct buf *out);

static void yaml_name(struct buf *out, struct span s, int depth)
{
    size_t start = out->len;
    bool plain = s.len > 0 && !is_word(s);
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i], low = c | 0x20;
        bool letter = low >= 'a' && low <= 'z';
        plain = plain && (letter || (i && ((c >= '0' && c <= '9') || c == '/' || c == '_' ||
                                           c == '.' || c == '-')));
    }
    if (plain) {
        buf_span(out, s);
    } else {
        struct buf quoted;
        buf_open(&quoted, out->alloc);
        jsonw_text(&(struct jsonw){ .out = &quoted }, s);
        escape_yaml(buf_all(&quoted), out); /* escapes count towards the key's length */
        buf_close(&quoted);
    }
    export_end_yaml_key(out, start, 2 * depth);
}

static void yaml_value(struct buf *out, const struct jdoc *v, int depth);

static void indent(struct buf *out, int depth)
{
    buf_u8(out, '\n');
    memset(buf_room(out, 2 * (size_t)depth), ' ', 2 * (size_t)depth);
    out->len += 2 * (size_t)depth;
}

static void yaml_children(struct buf *out, const struct jdoc *v, int depth)
{
    for (uint32_t i = 0; i < v->n; i++) {
        indent(out, depth);
        if (v->type == JDOC_OBJECT)
            yaml_name(out, v->items[i].name, depth);
        else
            buf_u8(out, '-');
        yaml_value(out, &v->items[i], depth + 1);
    }
}

static void yaml_value(struct buf *out, const struct jdoc *v, int depth)
{
    bool nested = (v->type == JDOC_OBJECT || v->type == JDOC_ARRAY) && v->n;
    struct jsonw w = { .out = out };
    if (nested && depth < YAML_BLOCKS_MAX) {
        yaml_children(out, v, depth);
        return;
    }
    buf_u8(out, ' ');
    config_write_jdoc_as_json(&w, v);
}

static void yaml_json(struct span json, struct arena *arena, struct buf *out)
{
    struct jdoc_fault fault;
    struct jdoc *tree;
    if (jdoc_read(json, arena, &tree, &fault) != ERR_OK) {
        buf_u8(out, ' ');
        buf_span(out, json);
        return;
    }
    bool wrapped = export_json_looks_binary(tree);
    if (wrapped)
        buf_text(out, "\n  \"$json\":");
    export_respell_exponents(tree, arena);
    yaml_value(out, tree, wrapped ? 2 : 1);
}

struct yaml_encoder {
    struct encoder encoder; /* must be first */
    struct buf json;
};

static struct encoded encode_yaml(const struct encoder *e, size_t budget, struct arena *arena)
{
    struct span json = buf_all(&((const struct yaml_encoder *)e)->json);
    struct buf plain, out;
    if (json.len * YAML_BLOCKS_MAX > budget)
        return (struct encoded){ .err = ERR_ANSWER_TOO_LARGE };
    buf_open(&plain, arena->alloc);
    buf_open(&out, arena->alloc);
    yaml_json(json, arena, &plain);
    buf_u8(&plain, '\n');
    escape_yaml(buf_all(&plain), &out);
    buf_close(&plain);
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

static void write_yaml(const struct rest_call *c, const struct kv_version *v, struct arena *arena,
                       struct buf *out)
{
    struct jsonw w = { .out = out };
    yaml_name(out, name_of(c, v), 0);
    if (v->type == KV_JSON) {
        yaml_json(kv_value(v), arena, out);
    } else if (v->type == KV_NUMBER) {
        buf_u8(out, ' ');
        export_write_yaml_literal(kv_value(v), out);
    } else if (v->type == KV_BYTES && !utf8_valid(kv_value(v))) {
        buf_text(out, " !!binary ");
        base64_encode(kv_value(v), false, out);
    } else {
        buf_u8(out, ' ');
        json_value(&w, v, arena);
    }
    buf_u8(out, '\n');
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
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i];
        bool lower = c >= 'a' && c <= 'z', upper = c >= 'A' && c <= 'Z';
        p[n++] = lower ? (uint8_t)(c - 32) : upper || (c >= '0' && c <= '9') ? c : '_';
    }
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

/* What YAML 1.2.2 (5.1) has no place for as it is, and what some readers break
 * lines at, stands in double quotes here, where its number does as well. */
static void escape_yaml(struct span text, struct buf *out)
{
    size_t copied = 0;
    for (size_t i = 0; i < text.len; i++) {
        const uint8_t *p = text.data + i;
        if (p[0] < 0x7f)
            continue;
        size_t left = text.len - i;
        uint32_t c = 0;
        if (p[0] == 0x7f)
            c = 0x7f;
        else if (left > 1 && p[0] == 0xc2 && p[1] < 0xa0)
            c = p[1];
        else if (left > 2 && p[0] >= 0xe0 && p[0] < 0xf0)
            c = (uint32_t)(p[0] & 15) << 12 | (uint32_t)(p[1] & 63) << 6 | (p[2] & 63);
        bool odd = c && (c < 0xa0 || c == 0x2028 || c == 0x2029 || c == 0xfeff || c >= 0xfffe);
        if (!odd)
            continue;
        static const char hex[] = "0123456789abcdef";
        buf_put(out, text.data + copied, i - copied);
        buf_put(
            out,
            (char[]){ '\\', 'u', hex[c >> 12], hex[c >> 8 & 15], hex[c >> 4 & 15], hex[c & 15] },
            6);
        copied = i + 1 + (c >= 0x80) + (c >= 0x800);
    }
    buf_span(out, span_from(text, copied));
}

void export_write_yaml_object(const struct jdoc *object, struct buf *out)
{
    struct buf plain;
    buf_open(&plain, out->alloc);
    yaml_children(&plain, object, 0);
    buf_text(&plain, object->n ? "\n" : "\n{}\n");
    escape_yaml(span_from(buf_all(&plain), 1), out); /* each line begins with its line break */
    buf_close(&plain);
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
    struct buf plain;
    if (x->call->format != FORMAT_ENV && !utf8_valid(key)) {
        x->detail = arena_format(x->arena, "%s: this key is not UTF-8; rename it, or export less",
                                 arena_text(arena, key));
        return ERR_CONFLICT;
    }
    if (x->checks && x->call->format != FORMAT_ENV)
        return ERR_OK;
    if (x->call->format == FORMAT_JSON) {
        write_json(x->call, v, x->n == 0, arena, out);
    } else if (x->call->format == FORMAT_YAML && v->type == KV_JSON &&
               v->value_size > LARGE_JSON_BYTES) {
        yaml_name(out, key, 0);
        x->encoder = create_yaml_encoder(kv_value(v), x->arena);
    } else if (x->call->format == FORMAT_YAML) {
        buf_open(&plain, arena->alloc);
        write_yaml(x->call, v, arena, &plain);
        escape_yaml(buf_all(&plain), out);
        buf_close(&plain);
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
