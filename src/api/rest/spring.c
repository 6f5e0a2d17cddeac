/* Spring Cloud Config's endpoint, GET /spring/{application}/{profile}[/{label}], as its client asks
 * it (spring-cloud-config-server, EnvironmentController; Environment and PropertySource are the
 * answer's members).
 *
 * A profile is an environment, with what it inherits; an application is the first part of a key,
 * and "application" is for all. shop/db/url is the property db.url. JSON is taken apart into
 * properties, as the server there does it with YAML. */
#include "api/rest/rest_int.h"
#include "base/check.h"
#include "wire/jdoc/jdoc.h"
#include "wire/protobuf/protobuf.h"

enum {
    NAMES_MAX = 4,     /* applications, and profiles, of one request */
    SOURCES_MAX = 16,  /* each with up to ENVIRONMENT_LEVELS_MAX ranges */
    KEYS_MAX = 10000,  /* of a range */
};

struct spring_source {
    struct span environment, application;
    size_t first, levels; /* its ranges */
};

struct spring_ask {
    struct span name, label; /* as they were written */
    struct span applications[NAMES_MAX + 1], profiles[NAMES_MAX];
    size_t n_applications, n_profiles;
    struct spring_source sources[SOURCES_MAX];
    size_t n_sources;
};

/* ---- what is asked ---- */

/* "a,b": false: there are too many, or one is empty. */
static bool take_names(struct span list, struct span *out, size_t *n)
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

static struct span take_part(struct span *rest)
{
    const uint8_t *slash = rest->len ? memchr(rest->data, '/', rest->len) : NULL;
    struct span part = slash ? span_of(rest->data, (size_t)(slash - rest->data)) : *rest;
    *rest = slash ? span_from(*rest, part.len + 1) : SPAN_NONE;
    return part;
}

/* Git's names for the newest are taken, so that a client that was told one need not change. */
static bool take_label(struct span label, int64_t *revision)
{
    return !label.len || span_is(label, "main") || span_is(label, "master") ||
           (number_read(label, revision) && *revision > 0);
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
    struct span applications = take_part(&path), profiles = take_part(&path);
    a->name = applications;
    a->label = path;
    if (!take_names(applications, a->applications, &a->n_applications) ||
        !take_names(profiles, a->profiles, &a->n_profiles))
        return http_refuse(detail, ERR_NOT_FOUND,
                           "the path is /spring/APPLICATION/PROFILE, up to 4 of each with commas");
    for (size_t i = 0; i < a->n_profiles; i++)
        if (!environment_name(a->profiles[i]))
            return http_refuse(detail, ERR_BAD_REQUEST, ENVIRONMENT_RULE);
    if (!take_label(path, &c->revision))
        return http_refuse(detail, ERR_NOT_FOUND, "a label is a revision, or main");
    bool shared = false;
    for (size_t i = 0; i < a->n_applications; i++)
        shared = shared || span_is(a->applications[i], "application");
    if (!shared) { /* the last one wins over those before it */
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

/* What wins stands first: the last profile, and in it the last application. */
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
        if (levels > 1 && !environment_chain_known(kv, c->revision, arena, c->chain, levels))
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

struct writing {
    struct jsonw *w;
    struct arena *arena;
    const struct rollout_view *view;
    struct buf name;    /* of the property */
    const char *outage; /* why an outside Vault has failed; then the whole answer does */
};

static void text(struct writing *x, struct span value)
{
    jsonw_key(x->w, buf_all(&x->name));
    jsonw_text(x->w, value);
}

static void raw(struct writing *x, struct span value)
{
    jsonw_key(x->w, buf_all(&x->name));
    jsonw_raw(x->w, value);
}

/* {"a": [1, {"b": 2}]} is a[0] and a[1].b; what is empty is an empty text, as there. The next
 * value behind v, on the way through the whole tree. */
static const struct jdoc *next_of(const struct jdoc *v, const struct jdoc *root)
{
    if ((v->type == JDOC_ARRAY || v->type == JDOC_OBJECT) && v->n)
        return &v->items[0];
    while (v != root && v->place + 1 == v->parent->n)
        v = v->parent;
    return v == root ? NULL : &v->parent->items[v->place + 1];
}

static void put_place(const struct jdoc *v, const struct jdoc *root, struct buf *out)
{
    const struct jdoc *way[JDOC_DEPTH_MAX];
    size_t n = 0;
    for (; v != root; v = v->parent)
        way[n++] = v;
    while (n-- > 0) {
        if (way[n]->parent->type == JDOC_ARRAY) {
            buf_format(out, "[%u]", way[n]->place);
            continue;
        }
        buf_text(out, out->len ? "." : "");
        buf_span(out, way[n]->name);
    }
}

static void parts(struct writing *x, const struct jdoc *root)
{
    size_t len = x->name.len;
    for (const struct jdoc *v = root; v; v = next_of(v, root)) {
        bool holds = (v->type == JDOC_ARRAY || v->type == JDOC_OBJECT) && v->n;
        if (holds)
            continue;
        put_place(v, root, &x->name);
        if (v->type == JDOC_STRING)
            text(x, v->text);
        else if (v->type == JDOC_NUMBER)
            raw(x, v->text);
        else if (v->type == JDOC_BOOL)
            raw(x, v->truth ? SPAN("true") : SPAN("false"));
        else
            text(x, SPAN_NONE);
        x->name.len = len;
    }
}

static void property(struct writing *x, struct span key, struct span value, uint8_t type)
{
    struct jdoc_fault fault;
    struct jdoc *tree;
    buf_reset(&x->name);
    for (size_t i = 0; i < key.len; i++)
        buf_u8(&x->name, key.data[i] == '/' ? '.' : key.data[i]);
    if (type == KV_JSON && jdoc_read(value, x->arena, &tree, &fault) == ERR_OK) {
        parts(x, tree);
    } else if (type == KV_NUMBER || type == KV_BOOLEAN) {
        raw(x, value);
    } else if (pb_utf8(value)) {
        text(x, value);
    } else {
        struct buf b;
        buf_open(&b, x->arena->alloc);
        jsonw_base64(value, false, &b);
        text(x, buf_all(&b));
        buf_close(&b);
    }
}

/* ---- answer ---- */

static bool source_write(const struct rest_call *c, const struct spring_source *s,
                         const struct kv *kv, const struct kv_txn_result *all,
                         struct writing *x, struct arena *arena)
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
    for (size_t i = 0; i < found.n; i++) {
        const struct kv_version *v = found.items[i];
        struct span environment, key, value = kv_value(v), resolved = SPAN_NONE;
        struct span full = rollout_mark(x->view, v).key;
        config_split(full, &environment, &key);
        if (resolve(&r, full, s->environment, value, v->type, &resolved) == ERR_OK)
            value = resolved;
        else if (r.err == ERR_PROVIDER)
            x->outage = r.detail;
        property(x, span_from(key, s->application.len + 1), value, v->type);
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

static bool any_cut(const struct kv_txn_result *t)
{
    for (size_t i = 0; i < t->n_ops; i++)
        if (t->ops[i].range.more)
            return true;
    return false;
}

void rest_answer_spring(const struct rest_call *c, const struct kv *kv, const struct reply *reply,
                        struct arena *arena, struct http_answer *out)
{
    const struct spring_ask *a = c->spring;
    struct buf b, name;
    struct jsonw w;
    bool revealed = false;
    if (any_cut(&reply->txn)) {
        http_problem(ERR_ANSWER_TOO_LARGE, "an application may have 10,000 configs here", arena,
                     out);
        return;
    }
    buf_open(&b, arena->alloc);
    buf_open(&name, arena->alloc);
    struct writing x = { .w = &w, .arena = arena, .view = view_of_call(c, kv, arena) };
    struct kv_txn_result found = configs_served(c, x.view, &reply->txn, arena);
    buf_open(&x.name, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_name(&w, "name");
    jsonw_text(&w, a->name);
    jsonw_name(&w, "profiles");
    names_write(&w, a->profiles, a->n_profiles);
    jsonw_name(&w, "label");
    a->label.len ? jsonw_text(&w, a->label) : jsonw_raw(&w, SPAN("null"));
    buf_format(&name, "%lld", (long long)(c->revision ? c->revision : reply->revision));
    jsonw_name(&w, "version");
    jsonw_text(&w, buf_all(&name));
    jsonw_name(&w, "propertySources");
    jsonw_array(&w);
    for (size_t i = 0; i < a->n_sources; i++) {
        buf_reset(&name);
        buf_text(&name, "confman:");
        buf_span(&name, a->sources[i].environment);
        buf_text(&name, "/");
        buf_span(&name, a->sources[i].application);
        jsonw_object(&w);
        jsonw_name(&w, "name");
        jsonw_text(&w, buf_all(&name));
        jsonw_name(&w, "source");
        jsonw_object(&w);
        revealed = source_write(c, &a->sources[i], kv, &found, &x, arena) || revealed;
        jsonw_object_end(&w);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    buf_close(&x.name);
    buf_close(&name);
    http_answer_body(out, 200, "application/json", &b, arena);
    if (x.outage)
        http_problem(ERR_PROVIDER, x.outage, arena, out);
    if (revealed)
        http_answer_header(out, "cache-control", SPAN("no-store"));
}
