/* Import: what is asked, and the file. Whatever the format, it is a tree of JSON first. */
#include "api/rest/change/change.h"
#include "api/rest/change/transaction.h"
#include "base/check.h"
#include "wire/dotenv/dotenv.h"
#include "wire/text/text.h"
#include "wire/yaml/yaml.h"

/* ---- what is asked ---- */

struct asking {
    struct rest_call *call;
    struct import *import;
    enum rest_format format;
    const char **detail;
    bool has_format;
};

bool format_read(struct span name, enum rest_format *out)
{
    static const char *const names[FORMAT_COUNT] = {
        [FORMAT_JSON] = "json", [FORMAT_YAML] = "yaml", [FORMAT_ENV] = "env"
    };
    for (enum rest_format f = FORMAT_JSON; f < FORMAT_COUNT; f++) {
        *out = f;
        if (span_is(name, names[f]))
            return true;
    }
    return false;
}

static enum err take_yes(struct asking *a, struct span name, struct span value)
{
    struct change_set *c = a->call->change;
    const struct {
        const char *name;
        bool *out;
    } all[] = { { "partial", &c->partial },
                { "nested", &a->import->nested },
                { "replace", &a->import->replace },
                { "confirm", &a->call->consent.confirmed },
                { "force", &a->call->consent.forced } };
    if (span_is(name, "dry_run"))
        return change_dry_run_read(a->call, value, a->detail);
    for (size_t i = 0; i < sizeof(all) / sizeof(all[0]); i++) {
        if (!span_is(name, all[i].name))
            continue;
        *a->detail = "partial, nested, replace, confirm and force must be true or false";
        return query_bool(value, all[i].out);
    }
    *a->detail = "unknown query parameter; known are: format environment prefix change_log dry_run "
                 "partial nested replace keep confirm force wait";
    return ERR_BAD_REQUEST;
}

static enum err take_pair(void *context, struct span name, struct span value)
{
    struct asking *a = context;
    struct change_set *c = a->call->change;
    if (span_is(name, "format")) {
        a->has_format = true;
        a->import->flags = span_is(value, "flags");
        *a->detail = "format must be json, yaml or env for configs, or flags for feature flags";
        if (format_read(value, &a->format))
            return ERR_OK;
        a->format = FORMAT_FLAGS;
        return a->import->flags ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "environment")) {
        c->environment = value;
        *a->detail = ENVIRONMENT_RULE;
        return environment_name_is_valid(value) ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "prefix") || span_is(name, "keep")) {
        *(span_is(name, "keep") ? &a->import->keep : &a->import->prefix) = value;
        *a->detail = "the prefix is longer than 256 bytes";
        return value.len <= CONFIG_KEY_MAX ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "change_log")) {
        c->log = value;
        *a->detail = "the change_log is longer than 1000 bytes";
        return value.len <= CHANGE_LOG_MAX ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "wait")) {
        a->call->returns = span_is(value, "false");
        *a->detail = "wait must be true or false";
        return a->call->returns || span_is(value, "true") ? ERR_OK : ERR_BAD_REQUEST;
    }
    return take_yes(a, name, value);
}

/* ---- formats ---- */

/* An export has references to secrets as they stand, and in quotes: they stay references. */
static void env_pair(void *context, struct span name, struct span value)
{
    const struct span secret = SPAN("$${secret:");
    struct jsonw *w = context;
    struct buf b;
    buf_open(&b, w->out->alloc);
    for (size_t i = 0; i < value.len; i++)
        if (!span_starts(span_from(value, i), secret))
            buf_u8(&b, value.data[i]);
    jsonw_key(w, name);
    jsonw_text(w, buf_all(&b));
    buf_close(&b);
}

static enum err at_line(size_t line, const char *why, struct span name, struct arena *arena,
                        const char **detail)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    if (line)
        buf_format(&b, "line %zu: ", line);
    buf_text(&b, why);
    if (name.len) {
        buf_text(&b, ": ");
        buf_span(&b, name);
    }
    *detail = arena_take_text(arena, &b);
    return ERR_BODY_NOT_JSON;
}

static enum err env_json(struct span text, struct buf *json, struct arena *arena,
                         const char **detail)
{
    struct buf scratch;
    struct jsonw w;
    size_t line = 0;
    buf_open(&scratch, arena->alloc);
    jsonw_open(&w, json);
    jsonw_object(&w);
    enum err e = dotenv_read(text, &scratch, env_pair, &w, &line);
    jsonw_object_end(&w);
    buf_close(&scratch);
    if (e == ERR_BODY_TOO_LARGE)
        at_line(line, "the variables of this file expand to more than 16 MiB", SPAN_NONE, arena,
                detail);
    return e == ERR_BODY_NOT_JSON
               ? at_line(line, "is not NAME=value, a comment, or empty", SPAN_NONE, arena, detail)
               : e;
}

/* The JSON is the file's own, or was made of it: then its places mean nothing to anybody. */
static enum err read_tree(struct span json, bool own, struct arena *arena, struct jdoc **out,
                          const char **detail)
{
    struct jdoc_fault fault = { .name = SPAN_NONE };
    size_t line = own;
    enum err e = jdoc_read_large(json, arena, out, &fault);
    *detail = NULL;
    if (e != ERR_BODY_NOT_JSON)
        return e;
    for (size_t i = 0; own && i < fault.place && i < json.len; i++)
        line += json.data[i] == '\n';
    return at_line(line, fault.why, fault.name, arena, detail);
}

static enum err read_document(enum rest_format format, struct span body, struct arena *arena,
                              struct jdoc **out, const char **detail)
{
    char *why = arena_zero(arena, YAML_WHY_MAX);
    bool own = format == FORMAT_JSON || format == FORMAT_FLAGS;
    const char *wrong;
    size_t line;
    struct buf b, room;
    buf_open(&b, arena->alloc);
    buf_open(&room, arena->alloc);
    enum err e = text_normalize_file(body, &room, &body, &wrong, &line);
    if (e != ERR_OK) {
        at_line(line, wrong, SPAN_NONE, arena, detail);
    } else if (format == FORMAT_YAML) {
        e = yaml_json(body, &b, why);
        *detail = e == ERR_BODY_NOT_JSON ? why : NULL;
    } else if (format == FORMAT_ENV) {
        e = env_json(body, &b, arena, detail);
    }
    if (e == ERR_OK)
        e = read_tree(arena_copy(arena, own ? body : buf_all(&b)), own, arena, out, detail);
    buf_close(&b);
    buf_close(&room);
    if (e != ERR_OK)
        return e;
    *detail = "the file must be names with values: an object, a mapping";
    return (*out)->type == JDOC_OBJECT ? ERR_OK : ERR_BAD_REQUEST;
}

/* Whether all of it may be read; and what is planned is of a state as new as the request. Flags are
 * looked at one by one, for they have no folders; those of a large file when they are judged. */
static void read_first(struct rest_call *c, struct arena *arena)
{
    const struct import *m = c->change->import;
    if (m->flags && !m->replace) {
        if (m->document)
            import_convert_to_changes(c->change, arena);
        change_read_first(c, arena);
        return;
    }
    struct kv_op *look = ARENA_NEW(arena, struct kv_op);
    look->type = KV_OP_RANGE;
    look->range = (struct kv_range){ .key = import_key_prefix(c->change, arena),
                                     .limit = 1,
                                     .keys_only = true };
    look->range.range_end = kv_prefix_end(look->range.key, arena);
    c->request.type = REQUEST_TXN;
    c->request.txn = (struct kv_txn){ .success = look, .n_success = 1 };
}

enum err rest_read_import(const struct http_request *http, struct arena *arena, struct rest_call *c,
                          const char **detail)
{
    struct change_set *x = change_begin(c, arena);
    struct import *m = x->import = ARENA_NEW(arena, struct import);
    struct asking a = { .call = c, .import = m, .detail = detail };
    x->environment = SPAN("default");
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, take_pair, &a);
    if (e != ERR_OK)
        return e;
    *detail = "format says what the file is: json, yaml or env; or flags, of feature flags";
    if (!a.has_format)
        return ERR_BAD_REQUEST;
    *detail = "prefix, keep and nested are not for flags";
    if (m->flags && (m->prefix.len || m->keep.len || m->nested))
        return ERR_BAD_REQUEST;
    c->format = (int)a.format;
    m->texts = a.format == FORMAT_ENV;
    x->gathers = true;
    x->large = http->body.len > BATCH_INLINE_BYTES;
    if (!x->large) {
        struct jdoc *document;
        e = read_document(a.format, http->body, arena, &document, detail);
        if (e != ERR_OK)
            return e;
        m->document = document;
    }
    x->plan = change_set_plan_import;
    read_first(c, arena);
    return ERR_OK;
}

enum err rest_parse_import_file(const struct rest_call *call, struct span file, struct arena *arena,
                                const char **detail)
{
    struct change_set *c = call->change;
    struct jdoc *document;
    enum err e = read_document((enum rest_format)call->format, file, arena, &document, detail);
    if (e != ERR_OK)
        return e;
    c->import->document = document;
    import_convert_to_changes(c, arena);
    for (size_t i = 1; i < c->n && !c->n_faults; i++)
        if (span_equal(c->items[i - 1].key, c->items[i].key))
            change_error(c, ERR_KEY_DUPLICATE, c->items[i].pointer, "this key is changed twice");
    return ERR_OK;
}
