/* The Spring Cloud Config endpoint GET /spring/{application}/{profile}[/{label}]. It follows
 * EnvironmentController in spring-cloud-config-server; the response is an Environment with its
 * PropertySources.
 *
 * A profile maps to an environment, including inherited configs. An application maps to the first
 * segment of a key, and "application" applies to all applications. The key shop/db/url is the
 * property db.url. JSON values are flattened into properties, as Spring's server does with YAML. */
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "wire/jdoc/jdoc.h"

enum {
    NAMES_MAX = 4,    /* maximum applications, and separately profiles, per request */
    SOURCES_MAX = 16, /* property sources, each with up to ENVIRONMENT_LEVELS_MAX ranges */
    KEYS_MAX = 10000, /* keys per range */
    /* Limits the response size plus the work of resolving references. Flattening repeats a name for
     * every value nested under it, so a small config can produce an arbitrarily large response. */
    ANSWER_BYTES_MAX = 64 << 20,
};

struct spring_source {
    struct span environment, application;
    size_t first, levels; /* index and number of this source's range reads in the transaction */
};

struct spring_ask {
    struct span name, label; /* as given in the path */
    struct span applications[NAMES_MAX + 1], profiles[NAMES_MAX];
    size_t n_applications, n_profiles;
    struct spring_source sources[SOURCES_MAX];
    size_t n_sources;
};

/* ---- requests ---- */

/* Splits a list such as "a,b". Returns false if it has too many names or an empty one. */
static bool parse_names(struct span list, struct span *out, size_t *n)
{
    *n = 0;
    while (*n < NAMES_MAX) {
        const uint8_t *comma = list.len ? memchr(list.data, ',', list.len) : NULL;
        out[*n] = comma ? span_of(list.data, (size_t)(comma - list.data)) : list;
        if (!out[(*n)++].len)
            return false;
        if (!comma)
            return true;
        list = span_from(list, (size_t)(comma - list.data) + 1);
    }
    return false;
}

static struct span next_segment(struct span *rest)
{
    const uint8_t *slash = rest->len ? memchr(rest->data, '/', rest->len) : NULL;
    struct span part = slash ? span_of(rest->data, (size_t)(slash - rest->data)) : *rest;
    *rest = slash ? span_from(*rest, part.len + 1) : SPAN_NONE;
    return part;
}

/* Git's default branch names mean the latest revision, so existing client settings keep working. */
static bool parse_label(struct span label, int64_t *revision)
{
    return !label.len || span_is(label, "main") || span_is(label, "master") ||
           (number_read(label, revision) && *revision > 0);
}

/* Spring's server treats /LABEL/APPLICATION-PROFILE.yml as a request for a file, not a profile. */
static bool is_file_request(struct span profiles)
{
    static const char *const suffixes[] = { ".yml", ".yaml", ".properties", ".json" };
    for (size_t i = 0; i < sizeof(suffixes) / sizeof(suffixes[0]); i++) {
        size_t len = strlen(suffixes[i]);
        if (profiles.len > len && span_is(span_from(profiles, profiles.len - len), suffixes[i]))
            return true;
    }
    return false;
}

enum err rest_read_spring(const struct http_request *http, struct arena *arena, struct rest_call *c,
                          const char **detail)
{
    struct spring_ask *a = ARENA_NEW(arena, struct spring_ask);
    struct span path;
    if (http->query.len)
        return http_refuse(detail, ERR_BAD_REQUEST, "there are no parameters here");
    enum err e = part_read(c, arena, &path, detail);
    if (e != ERR_OK)
        return e;
    struct span applications = next_segment(&path), profiles = next_segment(&path);
    a->name = applications;
    a->label = path;
    if (!path.len && is_file_request(profiles))
        return http_refuse(detail, ERR_NOT_FOUND,
                           "configs are not served as files: request /spring/APPLICATION/PROFILE, "
                           "or use /v1/export");
    if (!parse_names(applications, a->applications, &a->n_applications) ||
        !parse_names(profiles, a->profiles, &a->n_profiles))
        return http_refuse(detail, ERR_NOT_FOUND,
                           "the path is /spring/APPLICATION/PROFILE, up to 4 of each with commas");
    for (size_t i = 0; i < a->n_profiles; i++)
        if (!environment_name_is_valid(a->profiles[i]))
            return http_refuse(detail, ERR_BAD_REQUEST, ENVIRONMENT_RULE);
    if (!parse_label(path, &c->revision))
        return http_refuse(detail, ERR_NOT_FOUND, "a label is a revision, or main");
    bool shared = false;
    for (size_t i = 0; i < a->n_applications; i++)
        shared = shared || span_is(a->applications[i], "application");
    if (!shared) { /* add the shared "application" first, as later names override it */
        memmove(a->applications + 1, a->applications, a->n_applications * sizeof(struct span));
        a->applications[0] = SPAN("application");
        a->n_applications++;
    }
    c->spring = a;
    c->resolve = true;
    c->request.serializable = true;
    return labels_read(http, arena, c, detail);
}

/* ---- ranges ---- */

static struct kv_op range_of(struct span environment, struct span application, int64_t revision,
                             struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, application);
    buf_text(&b, "/");
    struct span prefix = config_key(arena, environment, buf_all(&b));
    buf_close(&b);
    return (struct kv_op){ .type = KV_OP_RANGE,
                           .range = { .key = prefix,
                                      .range_end = kv_prefix_end(prefix, arena),
                                      .limit = KEYS_MAX,
                                      .revision = revision,
                                      .page = true,
                                      .kept = true } };
}

/* Orders the sources by precedence, highest first: the last profile, and in it the last
 * application. */
enum err rest_plan_spring(struct rest_call *c, const struct kv *kv, struct arena *arena,
                          const char **detail)
{
    struct spring_ask *a = c->spring;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, SOURCES_MAX * ENVIRONMENT_LEVELS_MAX);
    size_t n = 0;
    a->n_sources = 0;
    for (size_t p = a->n_profiles; p-- > 0;) {
        c->environment = a->profiles[p];
        size_t levels = config_levels(c, kv, arena);
        if (levels > 1 && !environment_chain_is_retained(kv, c->revision, arena, c->chain, levels))
            return ERR_COMPACTED;
        for (size_t i = a->n_applications; i-- > 0;) {
            if (a->n_sources == SOURCES_MAX)
                return http_refuse(detail, ERR_BAD_REQUEST,
                                   "these are too many applications and profiles at once");
            a->sources[a->n_sources++] =
                (struct spring_source){ a->profiles[p], a->applications[i], n, levels };
            for (size_t l = 0; l < levels; l++)
                ops[n++] = range_of(c->chain[l], a->applications[i], c->revision, arena);
        }
    }
    c->request.type = REQUEST_TXN;
    c->request.txn = (struct kv_txn){ .success = ops, .n_success = n };
    return ERR_OK;
}

/* ---- properties ---- */

struct property_writer {
    struct jsonw *w;
    struct arena *arena;
    const struct rollout_view *view;
    struct buf name;        /* name of the current property */
    size_t bytes_max, work; /* work is the cost of resolving references, in bytes */
    enum err err;           /* any error fails the whole response */
    const char *detail;
};

/* Returns false once the response has failed. An error from an external Vault may only mean that
 * its reply is pending, so the other references are still requested, in parallel. */
static bool may_continue(struct property_writer *x)
{
    size_t len = x->w->out->len;
    if (x->err != ERR_OK && x->err != ERR_PROVIDER)
        return false;
    if (len <= x->bytes_max && len + x->work <= ANSWER_BYTES_MAX)
        return true;
    x->err = ERR_ANSWER_TOO_LARGE;
    x->detail = "the properties of this application exceed 64 MiB or --answer-bytes-max: shorten "
                "the names in its JSON configs, or use fewer configs and references";
    return false;
}

static void write_string_property(struct property_writer *x, struct span value)
{
    jsonw_key(x->w, buf_all(&x->name));
    jsonw_text(x->w, value);
}

static void write_raw_property(struct property_writer *x, struct span value)
{
    jsonw_key(x->w, buf_all(&x->name));
    jsonw_raw(x->w, value);
}

/* Writes one property for each value: {"a": [1, {"b": 2}]} becomes a[0] and a[1].b. As in Spring's
 * server, null and empty containers become empty strings. */
static void write_flattened(struct property_writer *x, const struct jdoc *v)
{
    size_t len = x->name.len;
    if (v->type == JDOC_STRING)
        write_string_property(x, v->text);
    else if (v->type == JDOC_NUMBER)
        write_raw_property(x, v->text);
    else if (v->type == JDOC_BOOL)
        write_raw_property(x, v->truth ? SPAN("true") : SPAN("false"));
    else if (v->type == JDOC_NULL || !v->n)
        write_string_property(x, SPAN_NONE);
    for (uint32_t i = 0; v->type >= JDOC_ARRAY && i < v->n && may_continue(x); i++) {
        if (v->type == JDOC_ARRAY) {
            buf_format(&x->name, "[%u]", i);
        } else {
            buf_text(&x->name, len ? "." : "");
            buf_span(&x->name, v->items[i].name);
        }
        write_flattened(x, &v->items[i]);
        x->name.len = len;
    }
}

/* Returns false if the value is too large or too deep to parse, which references can make it. */
static bool flatten(struct property_writer *x, struct span json)
{
    struct jdoc_fault fault;
    struct jdoc *tree;
    struct arena scratch;
    arena_open(&scratch, x->arena->alloc);
    bool parsed = jdoc_read(json, &scratch, &tree, &fault) == ERR_OK;
    if (parsed)
        write_flattened(x, tree);
    arena_close(&scratch);
    return parsed;
}

static void write_property(struct property_writer *x, struct span key, struct span value,
                           uint8_t type)
{
    buf_reset(&x->name);
    for (size_t i = 0; i < key.len; i++)
        buf_u8(&x->name, key.data[i] == '/' ? '.' : key.data[i]);
    if (type == KV_JSON) {
        if (!flatten(x, value)) {
            x->err = ERR_REFERENCE_LIMIT;
            x->detail = arena_format(
                x->arena, "property %s is too large or too deep with its references resolved",
                arena_text(x->arena, key));
        }
    } else if (type == KV_NUMBER || type == KV_BOOLEAN) {
        write_raw_property(x, value);
    } else if (utf8_valid(value)) {
        write_string_property(x, value);
    } else {
        struct buf b;
        buf_open(&b, x->arena->alloc);
        base64_encode(value, false, &b);
        write_string_property(x, buf_all(&b));
        buf_close(&b);
    }
}

/* ---- responses ---- */

static bool source_write(const struct rest_call *c, const struct spring_source *s,
                         const struct kv *kv, const struct kv_txn_result *all,
                         struct property_writer *x, struct arena *arena)
{
    struct kv_txn_result own = { .ops = all->ops + s->first, .n_ops = s->levels };
    struct resolving r = { .world = c->world,
                           .kv = kv,
                           .arena = arena,
                           .revision = c->revision,
                           .view = x->view,
                           .secrets = true };
    struct kv_range_result found;
    configs_merge(&own, KEYS_MAX, arena, &found);
    if (found.more) {
        x->err = ERR_ANSWER_TOO_LARGE;
        x->detail = "an application may have 10,000 configs here, inherited ones included";
    }
    for (size_t i = 0; i < found.n && may_continue(x); i++) {
        const struct kv_version *v = found.items[i];
        struct span environment, key, value;
        struct span full = rollout_mark(x->view, v).key;
        config_split_key(full, &environment, &key);
        enum err e = resolve(&r, full, s->environment, kv_value(v), v->type, &value);
        x->work += resolve_reset_limits(&r);
        if (e == ERR_OK) {
            write_property(x, span_from(key, s->application.len + 1), value, v->type);
            continue;
        }
        /* An unresolved reference must fail the request. Spring would read "${secret:PATH}" as a
         * placeholder with the default PATH, and would replace an omitted property with one from a
         * lower source. The status must not be 404, which Spring treats as "no configs". */
        x->err = err_http(e) == 404 ? ERR_REFERENCE_UNKNOWN : e;
        x->detail = resolve_error_message(&r, full, s->environment, arena);
    }
    return r.revealed;
}

static void names_write(struct jsonw *w, const struct span *names, size_t n)
{
    jsonw_array(w);
    for (size_t i = 0; i < n; i++)
        jsonw_text(w, names[i]);
    jsonw_array_end(w);
}

void rest_answer_spring(const struct rest_call *c, const struct kv *kv, const struct reply *reply,
                        struct arena *arena, struct http_answer *out)
{
    const struct spring_ask *a = c->spring;
    struct buf b, name;
    struct jsonw w;
    bool revealed = false;
    buf_open(&b, arena->alloc);
    buf_open(&name, arena->alloc);
    struct property_writer x = { .w = &w,
                                 .arena = arena,
                                 .view = view_of_call(c, kv, arena),
                                 .bytes_max = c->answer_bytes_max };
    struct kv_txn_result found = configs_served(c, x.view, &reply->txn, arena);
    buf_open(&x.name, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "name", a->name);
    jsonw_name(&w, "profiles");
    names_write(&w, a->profiles, a->n_profiles);
    jsonw_name(&w, "label");
    a->label.len ? jsonw_text(&w, a->label) : jsonw_raw(&w, SPAN("null"));
    buf_format(&name, "%lld", (long long)(c->revision ? c->revision : reply->revision));
    jsonw_put_text(&w, "version", buf_all(&name));
    jsonw_put_array(&w, "propertySources");
    for (size_t i = 0; i < a->n_sources; i++) {
        buf_reset(&name);
        buf_text(&name, "confman:");
        buf_span(&name, a->sources[i].environment);
        buf_text(&name, "/");
        buf_span(&name, a->sources[i].application);
        jsonw_object(&w);
        jsonw_put_text(&w, "name", buf_all(&name));
        jsonw_put_object(&w, "source");
        revealed = source_write(c, &a->sources[i], kv, &found, &x, arena) || revealed;
        jsonw_object_end(&w);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    buf_close(&x.name);
    buf_close(&name);
    if (may_continue(&x) && x.err == ERR_OK) {
        http_answer_set_body(out, 200, "application/json", &b, arena);
    } else {
        buf_close(&b);
        http_build_error(x.err, x.detail, arena, out);
    }
    if (revealed)
        http_answer_add_header(out, "cache-control", SPAN("no-store"));
}
