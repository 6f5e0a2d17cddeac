/* Implements the routes of Spring Cloud Config, following EnvironmentController in
 * spring-cloud-config-server. /spring/{application}/{profiles}[/{label}] returns property sources.
 * /spring[/{label}]/{application}-{profiles}.yml and the other file formats merge them.
 *
 * A Spring profile maps to an environment, and an application to the first segment of a key:
 * shop/db/url is the property db.url of "shop". A property source holds one application's own
 * configs in one environment, like a file in Spring's repository. Configs that were imported from a
 * multi-document file can be split over several property sources; see NUMBERS. */
#include "api/rest/config/spring_int.h"
#include "api/rest/project_key.h"
#include "api/rest/rest_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "base/vec.h"
#include "core/config/guard/legacy.h"

#define SHARED "application"
#define BASE "default"
/* The key of a helper config that `import spring` stores for each application.
 *
 * One application.yml can hold several YAML documents, separated by "---", and some may apply only
 * to certain profiles. Their order decides which value wins. To preserve it, the helper config maps
 * each property to the position of the YAML document that set it. Properties from per-profile
 * files, such as application-prod.yml, are not listed.
 *
 * It applies only to active profiles whose environment has no parent or the parent "default". In
 * "default" it numbers the unconditional documents, and -1 marks a value that never overrides a
 * profile's. Other APIs see it as an ordinary config. */
#define NUMBERS "@on-profile"

enum {
    APPLICATIONS_MAX = 16,
    PROFILES_MAX = 32,
    KEYS_MAX = 10000, /* configs in one property source */
    /* Maximum number of documents from multi-document Spring files in one response. */
    DOCUMENTS_MAX = 1000,
};

struct spring_ask {
    struct span name, label; /* the {application} and {label} segments of the request path */
    struct span branch; /* the key prefix "@LABEL/" if the label names a branch; otherwise empty */
    enum spring_format format;
    bool placeholders; /* true to replace Spring's ${...} placeholders in a merged file */
    /* The requested applications and profiles, in the request's order. The properties of later ones
     * override those of earlier ones. */
    struct span applications[APPLICATIONS_MAX + 1], profiles[PROFILES_MAX];
    size_t n_applications, n_profiles;
    /* The environments to read, highest precedence first: the requested Spring profiles and their
     * ancestors. owners[i] is the profile for which environments[i] is read. */
    struct span *environments, *owners;
    size_t n_environments;
    /* Number of sources to read. Normally there is one for each application in each environment.
     *
     * If a requested profile has no environment record, "default" is added as the last environment.
     * It may contribute fewer sources: they stop before the first one that the caller is not
     * allowed to read. */
    size_t n_sources;
    /* The number of sources that come from the requested profiles. If one of those profiles has no
     * environment record, the sources of the environment "default" are added after them. The added
     * sources are optional: a value in them that the caller is not allowed to read is left out,
     * instead of failing the request. */
    size_t n_required_sources;
    /* The requested Spring profiles that inherit directly from the environment "default", or from
     * no environment. */
    struct span flat[PROFILES_MAX];
    size_t n_flat;
    /* True if a requested profile has spring_old_precedence. `environments` then has
     * the whole ancestry of each profile, and one property source merges an ancestry. */
    bool old_precedence;
    bool for_default; /* The request was for "default" alone, and a key has replaced that. */
};

/* Returns the index in a->environments of a source's environment. A source is one application's
 * configs in one environment. Sources are numbered from 0 in order of falling precedence: first all
 * applications of environments[0], then all of environments[1], and so on. */
static size_t level_of(const struct spring_ask *a, size_t source)
{
    return source / a->n_applications;
}

static struct span application_of(const struct spring_ask *a, size_t source)
{
    return a->applications[a->n_applications - 1 - source % a->n_applications];
}

/* ---- requests ---- */

/* Removes and returns the text before the separator, or all of it. */
static struct span cut(struct span *rest, uint8_t separator)
{
    const uint8_t *at = rest->len ? memchr(rest->data, separator, rest->len) : NULL;
    struct span part = at ? span_of(rest->data, (size_t)(at - rest->data)) : *rest;
    *rest = at ? span_from(*rest, part.len + 1) : SPAN_NONE;
    return part;
}

/* Replaces each "(_)" with "/". Spring's clients use that escape in application names and
 * labels. */
static struct span with_slashes(struct span name, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, name.len + 1);
    size_t len = 0;
    while (name.len) {
        bool slash = span_starts(name, SPAN("(_)"));
        out[len++] = slash ? '/' : name.data[0];
        name = span_from(name, slash ? 3 : 1);
    }
    return span_of(out, len);
}

/* Appends the names of a list such as "a,b". As in Spring, a repeated name keeps its first place.
 * Fails if there are too many names or an empty one. */
static enum err parse_names(struct span list, struct span *out, size_t *n, size_t max,
                            const char **detail)
{
    do {
        struct span name = cut(&list, ',');
        if (span_list_contains(out, *n, name))
            continue;
        if (!name.len)
            return http_refuse(detail, ERR_NOT_FOUND,
                               "the path is /spring/APPLICATION/PROFILE or "
                               "/spring/APPLICATION-PROFILE.yml; separate several names by commas");
        if (*n == max)
            return http_refuse(detail, ERR_BAD_REQUEST,
                               "the path has too many names; the limit is 16 applications and 32 "
                               "profiles");
        out[(*n)++] = name;
    } while (list.data);
    return ERR_OK;
}

/* Parses Spring's label, which is a revision number or a branch name. "main" and "master" select
 * the latest revision, so that clients configured for a Git repository keep working. */
static void parse_label(struct spring_ask *a, struct arena *arena, int64_t *revision)
{
    int64_t number;
    if (number_read(a->label, &number) && number > 0)
        *revision = number;
    else if (a->label.len && !span_is(a->label, "main") && !span_is(a->label, "master"))
        a->branch = ARENA_JOIN(arena, SPAN("@"), a->label, SPAN("/"));
}

/* Parses a file name of the form APPLICATION-PROFILES.EXTENSION, splitting it at the last hyphen.
 * Returns false if the extension is not supported. */
static bool parse_file_name(struct span file, struct spring_ask *a, struct span *profiles)
{
    static const struct {
        const char *suffix;
        enum spring_format format;
    } files[] = { { ".yml", SPRING_YAML },
                  { ".yaml", SPRING_YAML },
                  { ".properties", SPRING_PROPERTIES },
                  { ".json", SPRING_JSON } };
    for (size_t i = 0; i < sizeof(files) / sizeof(*files); i++) {
        size_t len = strlen(files[i].suffix);
        if (file.len <= len || !span_is(span_from(file, file.len - len), files[i].suffix))
            continue;
        size_t end = file.len - len, start = end;
        while (start && file.data[start - 1] != '-')
            start--;
        a->format = files[i].format;
        a->name = span_of(file.data, start ? start - 1 : 0);
        *profiles = span_of(file.data + start, end - start);
        return true;
    }
    return false;
}

static enum err parse_path(struct span path, struct spring_ask *a, struct arena *arena,
                           const char **detail)
{
    struct span first = cut(&path, '/'), second = cut(&path, '/'), profiles = second;
    struct span third = cut(&path, '/');
    if (path.len)
        return http_refuse(detail, ERR_NOT_FOUND,
                           "plain files are not served: read the config at /v1/config/KEY");
    a->name = first;
    a->label = third;
    if (!third.len && parse_file_name(second.len ? second : first, a, &profiles))
        a->label = second.len ? first : SPAN_NONE;
    a->name = with_slashes(a->name, arena);
    a->label = with_slashes(a->label, arena);
    a->applications[a->n_applications++] = SPAN(SHARED);
    enum err e =
        parse_names(a->name, a->applications, &a->n_applications, APPLICATIONS_MAX + 1, detail);
    if (e == ERR_OK)
        e = parse_names(profiles, a->profiles, &a->n_profiles, PROFILES_MAX, detail);
    if (e != ERR_OK)
        return e;
    for (size_t i = 0; i < a->n_profiles; i++)
        if (!environment_name_is_valid(a->profiles[i]))
            return http_refuse(detail, ERR_BAD_REQUEST, ENVIRONMENT_RULE);
    return ERR_OK;
}

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    struct spring_ask *a = context;
    bool known = a->format != SPRING_SOURCES && span_is(name, "resolvePlaceholders");
    return known ? query_parse_bool(value, &a->placeholders) : ERR_BAD_REQUEST;
}

enum err rest_parse_spring_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct spring_ask *a = ARENA_NEW(arena, struct spring_ask);
    struct span path;
    enum err e = rest_decode_path_param(c, arena, &path, detail);
    if (e == ERR_OK)
        e = parse_path(path, a, arena, detail);
    if (e != ERR_OK)
        return e;
    a->placeholders = true;
    if (http_query_each(http->query, arena, parse_parameter, a) != ERR_OK)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the only parameter is resolvePlaceholders=true or false, for .yml, "
                           ".properties and .json");
    parse_label(a, arena, &c->revision);
    c->spring = a;
    c->resolve = true;
    c->request.serializable = true;
    return rest_parse_client_labels(http, arena, c, detail);
}

/* The environment takes the rank of "default", below the other profiles. */
void spring_complete_profiles(struct rest_call *call, struct span project, struct span environment)
{
    struct spring_ask *a = call->spring;
    struct span short_name = environment;
    bool is_own = span_equal(span_cut(&short_name, '.'), project);
    for (size_t i = 0; is_own && i < a->n_profiles; i++)
        if (span_equal(a->profiles[i], short_name))
            a->profiles[i] = environment;
    size_t at = 0;
    while (at < a->n_profiles && !span_is(a->profiles[at], BASE))
        at++;
    if (at == a->n_profiles || span_list_contains(a->profiles, a->n_profiles, environment))
        return;
    memmove(a->profiles + 1, a->profiles, at * sizeof(*a->profiles));
    a->profiles[0] = environment;
    a->for_default = a->n_profiles == 1;
}

/* ---- ranges ---- */

static struct kv_range range_of(const struct rest_call *c, struct span environment, size_t source,
                                struct arena *arena)
{
    const struct spring_ask *a = c->spring;
    struct span prefix = config_build_store_key(
        arena, environment, ARENA_JOIN(arena, a->branch, application_of(a, source), SPAN("/")));
    return (struct kv_range){ .key = prefix,
                              .range_end = kv_prefix_end(prefix, arena),
                              .limit = KEYS_MAX,
                              .revision = c->revision,
                              .page = true,
                              .kept = true };
}

/* Gives an environment the lowest precedence, by adding or moving it to the end of a->environments.
 *
 * Moving matters if the profiles "a" and "b" share a parent. The order must be a, b, parent. With
 * a, parent, b, the parent's values would override those of "b". */
static void place_last(struct spring_ask *a, struct span environment, struct span owner)
{
    size_t n = 0;
    for (size_t i = 0; i < a->n_environments; i++) {
        if (!a->old_precedence && span_equal(a->environments[i], environment))
            continue;
        a->environments[n] = a->environments[i];
        a->owners[n++] = a->owners[i];
    }
    a->environments[n] = environment;
    a->owners[n] = owner;
    a->n_environments = n + 1;
}

/* Counts how many of the requested applications can be served from the environment "default". It
 * goes through them from the highest precedence down, and stops at the first one that the caller
 * may not read there. The remaining ones are left out too, because the unreadable one could
 * override their values.
 *
 * An unreadable application is not an error, because the caller's role may be limited to an
 * environment that does not inherit from "default". */
static size_t count_readable_default_sources(const struct rest_call *c, struct arena *arena)
{
    size_t n = 0;
    for (; n < c->spring->n_applications; n++) {
        struct request r = { .type = REQUEST_RANGE, .range = range_of(c, SPAN(BASE), n, arena) };
        if (config_authorize(c->world, &r) != ERR_OK)
            break;
    }
    return n;
}

static bool has_old_precedence(const struct rest_call *c, const struct kv *kv, struct span name,
                               struct arena *arena)
{
    const struct kv_version *v = kv_get(kv, environment_record_key(arena, name), 0);
    return (v && environment_parse_record(kv_value(v), arena).spring_old_precedence) ||
           legacy_awaits_migration(c->world->machine, name, arena);
}

/* Lists the environments to read, highest precedence first. Each requested Spring profile
 * contributes the environment of the same name, and that environment's ancestors.
 *
 * Spring expects the properties of "default" to apply to every profile. But if a profile's
 * environment was never declared, it has no ancestors and so does not inherit from "default". In
 * that case "default" is added last, limited to what the caller may read. */
static enum err order_environments(struct rest_call *c, const struct kv *kv, struct arena *arena)
{
    struct spring_ask *a = c->spring;
    size_t max = a->n_profiles * ENVIRONMENT_LEVELS_MAX + 1;
    bool undeclared = false;
    a->environments = ARENA_ARRAY(arena, struct span, max);
    a->owners = ARENA_ARRAY(arena, struct span, max);
    a->n_environments = a->n_flat = 0;
    a->old_precedence = false;
    for (size_t p = 0; p < a->n_profiles && !a->old_precedence; p++)
        a->old_precedence = has_old_precedence(c, kv, a->profiles[p], arena);
    for (size_t p = a->n_profiles; p-- > 0;) {
        c->environment = a->profiles[p];
        size_t levels = rest_load_environment_chain(c, kv, arena);
        if (c->revision &&
            !environment_ancestry_is_retained(kv, c->revision, arena, c->chain, levels))
            return ERR_COMPACTED;
        for (size_t i = 0; i < levels; i++)
            place_last(a, c->chain[i], a->profiles[p]);
        if (levels == 1 || span_is(c->chain[1], BASE))
            a->flat[a->n_flat++] = a->profiles[p];
        const struct kv_version *record = NULL;
        if (kv_get_from_retained_history(kv, environment_record_key(arena, a->profiles[p]),
                                         c->revision, &record) != ERR_COMPACTED)
            undeclared =
                undeclared ||
                (record ? environment_parse_record(kv_value(record), arena).spring_reads_default
                        : levels == 1);
    }
    a->n_sources = a->n_required_sources = a->n_environments * a->n_applications;
    if (a->old_precedence || !undeclared ||
        span_list_contains(a->environments, a->n_environments, SPAN(BASE)))
        return ERR_OK;
    size_t readable = count_readable_default_sources(c, arena);
    if (readable)
        place_last(a, SPAN(BASE), SPAN(BASE));
    a->n_sources += readable;
    return ERR_OK;
}

enum err rest_plan_spring(struct rest_call *c, const struct kv *kv, struct arena *arena,
                          const char **detail)
{
    const struct spring_ask *a = c->spring;
    enum err e = order_environments(c, kv, arena);
    if (e != ERR_OK)
        return e;
    size_t n = a->n_sources;
    if (n > KV_OPS_MAX)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "these applications, in these profiles and their parents, are more "
                           "than 128 lookups: request fewer applications or profiles");
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, n);
    for (size_t i = 0; i < n; i++)
        ops[i] = (struct kv_op){ .type = KV_OP_RANGE,
                                 .range = range_of(c, a->environments[level_of(a, i)], i, arena) };
    c->request.type = REQUEST_TXN;
    c->request.txn = (struct kv_txn){ .success = ops, .n_success = n };
    return ERR_OK;
}

/* ---- properties ---- */

/* One element of "propertySources" in the response. It holds the configs of one application in one
 * environment, or the subset of them that `kind` selects. `source` is an index that identifies this
 * pair of application and environment. */
struct part {
    enum part_kind {
        PART_MAIN, /* The properties that are not restricted by a Spring on-profile condition. */
        /* The properties of one YAML document that applies only to certain profiles (Spring's
         * on-profile condition). */
        PART_CONDITIONAL,
        /* Repeats the properties of the environment "default" that a PART_CONDITIONAL document also
         * sets. In Spring, a later document of a file overrides an earlier one. To get the same
         * winner, each such property is sent a second time, at the position of the document that it
         * came from. See "conditional documents" below. */
        PART_COPY,
    } kind;
    size_t source;
    size_t application; /* the application's rank in the request; 0 has the highest precedence */
    json_int_t document;
};

struct source_reader {
    const struct rest_call *call;
    struct arena *arena;
    struct resolve_context resolving;
    /* The configs read from the store: one range per application and environment. */
    struct kv_txn_result found;
    VEC(struct part) parts; /* highest precedence first */
    /* Number of entries in `parts` that represent one document of a multi-document Spring file. */
    size_t n_documents;
    const struct part *part; /* the property source being read */
    /* The parsed helper config "@on-profile" (see NUMBERS) of each application and environment, or
     * NULL if none applies. A Spring file can hold several YAML documents, and this config maps
     * each property to the position of the document that set it. */
    json_t *numbers[KV_OPS_MAX];
    /* The set of property names that appear in any Spring document with an on-profile condition. A
     * list item such as "x[0]" is recorded as "x". */
    json_t *contested;
    /* The sources from this index on are sent empty. If a config is omitted because the caller may
     * not read what it refers to, the sources of lower precedence must not supply its
     * properties. */
    size_t n_served_sources;
    struct spring_response *response;
    struct buf name; /* name of the current property */
    /* Bytes processed to select configs and resolve references. They count against
     * SPRING_BYTES_MAX, together with the output. */
    size_t work;
    /* A lower bound on the response size so far. Once it exceeds the size limit, no more configs
     * are copied. */
    size_t output;
    enum err err; /* any error fails the whole response */
    const char *detail;
};

/* Returns false if building the response must stop, because of an error or the size limit.
 * ERR_PROVIDER does not stop it, because that error may only mean that a fetch from an external
 * Vault is still pending. Continuing starts the fetches for the remaining references, so that they
 * run in parallel. */
static bool may_continue(struct source_reader *x)
{
    if (x->err != ERR_OK && x->err != ERR_PROVIDER)
        return false;
    if (x->output + x->work <= SPRING_BYTES_MAX)
        return true;
    x->err = ERR_ANSWER_TOO_LARGE;
    x->detail = SPRING_TOO_LARGE;
    return false;
}

static bool is_base(const struct spring_ask *a, size_t source)
{
    return span_is(a->environments[level_of(a, source)], BASE);
}

static struct spring_filter filter_of(const struct source_reader *x, const struct part *p)
{
    if (p->kind != PART_MAIN)
        return (struct spring_filter){ x->numbers[p->source], x->contested, p->document };
    bool all = !x->numbers[p->source] || is_base(x->call->spring, p->source);
    return (struct spring_filter){ .numbers = all ? NULL : x->numbers[p->source] };
}

static bool part_holds(struct source_reader *x, const struct part *p, struct span name)
{
    return spring_filter_matches_property(filter_of(x, p), name, &x->work);
}

/* ---- sources ---- */

/* Returns a config's key without the application's prefix, such as "db/url" for "shop/db/url". */
static struct span relative_key(const struct source_reader *x, size_t source,
                                const struct kv_version *v)
{
    const struct spring_ask *a = x->call->spring;
    struct span environment, key;
    config_split_key(rollout_get_served_version_info(x->resolving.view, v).key, &environment, &key);
    return span_from(key, a->branch.len + application_of(a, source).len + 1);
}

static const struct kv_version *source_find(const struct source_reader *x, size_t source,
                                            struct span key)
{
    const struct kv_range_result *r = &x->found.ops[source].range;
    size_t low = 0, high = r->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        int order = span_compare(relative_key(x, source, r->items[middle]), key);
        if (!order)
            return r->items[middle];
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return NULL;
}

static bool is_object(const struct kv_version *v)
{
    struct span json = kv_value(v);
    while (json.len && json.data[0] <= ' ')
        json = span_from(json, 1);
    return v->type == KV_JSON && span_starts(json, SPAN("{"));
}

/* True if the config `v` must be omitted because another property source overrides it. Like
 * Spring's server, we send most overridden values anyway. Only two kinds are omitted:
 * - A value with references. Resolving it could fail the request or needlessly reveal a secret.
 * - A JSON object from a parent environment. The client would merge it with the object that
 *   overrides it.
 *
 * The JSON object at the key "APPLICATION/" is always sent, because its fields are independent
 * properties.
 *
 * A source that only repeats configs of "default" (PART_COPY) never counts as overriding `v`,
 * because the client may discard that source. */
static bool is_left_out(struct source_reader *x, size_t source, const struct kv_version *v)
{
    const struct spring_ask *a = x->call->spring;
    struct span key = relative_key(x, source, v);
    bool object = is_object(v);
    size_t level = level_of(a, source);
    bool inherited = !span_equal(a->environments[level], a->owners[level]);
    if (object ? !key.len || !inherited : !resolve_has_references(kv_value(v)))
        return false;
    struct span name = spring_config_key_to_property_name(&x->name, key);
    for (const struct part *p = x->parts.items; p < x->part; p++) {
        x->work++;
        if (object && p->application != x->part->application)
            continue;
        x->work += key.len;
        if (p->kind != PART_COPY && source_find(x, p->source, key) && part_holds(x, p, name))
            return true;
    }
    return false;
}

/* True if the config `v` belongs to the Spring property source that is being read. A JSON object at
 * the application's root key, such as "shop/", is always accepted here. Each field of that object
 * is a separate property, and the fields are filtered later. */
static bool is_in_part(struct source_reader *x, const struct kv_version *v)
{
    struct span key = relative_key(x, x->part->source, v);
    if (!key.len && is_object(v)) {
        x->work += x->part->kind == PART_MAIN ? 0 : kv_value(v).len;
        return true;
    }
    return !span_is(key, NUMBERS) &&
           part_holds(x, x->part, spring_config_key_to_property_name(&x->name, key));
}

static struct spring_config *copy_config(struct source_reader *x, const struct kv_version *v,
                                         struct span value)
{
    struct spring_config *c = ARENA_NEW(x->arena, struct spring_config);
    c->key = arena_copy(x->arena, relative_key(x, x->part->source, v));
    /* Copy the value only if it points into the store. A value with resolved references is already
     * in the arena. */
    c->value = value.data == kv_value(v).data ? arena_copy(x->arena, value) : value;
    c->type = v->type;
    x->response->encoder.input_bytes += c->key.len + value.len;
    /* x->output and x->work count toward the same limit, so add the config's size to only one of
     * them. Normally that is x->output. But is_in_part has already added the size to x->work in one
     * case: for a JSON object at the application's root key, when reading a part other than
     * PART_MAIN. */
    if (c->key.len || x->part->kind == PART_MAIN || !is_object(v))
        x->output += c->key.len + value.len;
    if (x->response->format != SPRING_SOURCES)
        x->output += (size_t)SPRING_NAME_COPIES * SPRING_NODE_COST;
    return c;
}

static void read_configs(struct source_reader *x, const struct part *part,
                         struct spring_config **tail)
{
    size_t source = part->source;
    const struct kv_range_result *found = &x->found.ops[source].range;
    struct resolve_context *r = &x->resolving;
    x->part = part;
    if (found->more || found->n > KEYS_MAX) {
        x->err = ERR_ANSWER_TOO_LARGE;
        x->detail = "an application may have at most 10,000 configs in one environment";
    }
    for (size_t i = 0; i < found->n && may_continue(x); i++) {
        const struct kv_version *v = found->items[i];
        struct span value, full = rollout_get_served_version_info(r->view, v).key;
        if (!is_in_part(x, v) || is_left_out(x, source, v))
            continue;
        enum err e = resolve(r, full, r->chain[0], kv_value(v), v->type, &value);
        x->work += resolve_reset_limits(r);
        if (e == ERR_OK || r->is_text) {
            *tail = copy_config(x, v, value);
            tail = &(*tail)->next;
            continue;
        }
        if (e == ERR_PERMISSION_DENIED && source >= x->call->spring->n_required_sources) {
            x->n_served_sources = source + 1;
            continue;
        }
        /* Fail the whole request if a reference cannot be resolved. The alternatives would give the
         * application a wrong value:
         * - If we sent the text "${secret:PATH}", Spring would read it as a placeholder with the
         *   default value PATH.
         * - If we omitted the property, Spring would use a value of lower precedence.
         * Never answer 404, which Spring treats as "no configs". */
        x->err = err_http(e) == 404 ? ERR_REFERENCE_UNKNOWN : e;
        x->detail = resolve_error_message(r, full, r->chain[0], x->arena);
    }
}

/* Returns a property source's name, such as "confman:shop-prod". Spring's client relies on names in
 * two ways:
 * - A source overrides the local application-PROFILE.properties only if its name has "-PROFILE".
 * - The client makes two requests: first for the profile "default", then for its active profiles.
 *   If a source has the same name in both responses, the client keeps the first copy. That copy is
 *   the wrong one, because its references were resolved without the active profiles. So in the
 *   second response, the names of the "default" sources end with " (inherited)". */
static struct span source_name(const struct spring_ask *a, size_t source, struct arena *arena)
{
    struct span application = application_of(a, source);
    struct span environment = a->environments[level_of(a, source)];
    struct span owner = a->owners[level_of(a, source)];
    if (a->old_precedence)
        return ARENA_JOIN(arena, SPAN("confman:"), owner, SPAN("/"), application);
    if (span_is(environment, BASE))
        return ARENA_JOIN(arena, SPAN("confman:"), application,
                          level_of(a, source) ? SPAN(" (inherited)") : SPAN(""));
    if (span_list_contains(a->profiles, a->n_profiles, environment))
        return ARENA_JOIN(arena, SPAN("confman:"), application, SPAN("-"), environment);
    return ARENA_JOIN(arena, SPAN("confman:"), application, SPAN("-"), owner,
                      SPAN(" (inherited from "), environment, SPAN(")"));
}

/* ---- conditional documents ----
 *
 * A file without a profile in its name, such as application.yml, can hold several documents. A
 * conditional document is one that applies only to certain profiles (on-profile). Spring ranks the
 * documents of such files in two ways.
 *
 * Spring's server puts them below all files with a profile. It orders them by application and then
 * by position, so an unconditional document can override a conditional one.
 *
 * A client that requests the profile "default" first gets another order. It already has the
 * unconditional documents from that response, recognizes them by name, and ranks them last.
 *
 * To reproduce both orders, the configs of "default" are sent last. Those that a conditional
 * document also sets are sent a second time, at their own document's position (PART_COPY). The
 * response for "default" has an empty source with the name of each copy. A client that requested
 * "default" first keeps these empty sources, and so discards the copies. */

static struct span part_name(const struct spring_ask *a, const struct part *p, struct arena *arena)
{
    if (p->kind == PART_MAIN)
        return source_name(a, p->source, arena);
    /* Spring's client would give this property source too high a precedence if its name contained
     * "-PROFILE" (see source_name). So replace the hyphens in the environment's name with
     * spaces. */
    char *profile = arena_text(arena, a->environments[level_of(a, p->source)]);
    for (char *at = profile; (at = strchr(at, '-')) != NULL;)
        *at = ' ';
    return ARENA_JOIN(
        arena, SPAN("confman:"), application_of(a, p->source),
        span_text(arena_format(arena, " (document %lld for %s)", (long long)p->document, profile)));
}

static struct part part_of(const struct source_reader *x, enum part_kind kind, size_t source,
                           json_int_t document)
{
    return (struct part){ .kind = kind,
                          .source = source,
                          .application = source % x->call->spring->n_applications,
                          .document = document };
}

static bool outranks(const struct part *p, const struct part *q)
{
    if (p->application != q->application)
        return p->application < q->application;
    return p->document != q->document ? p->document > q->document : p->source < q->source;
}

/* Inserts `p`, the property source for one YAML document, into x->parts. The sources for YAML
 * documents follow all PART_MAIN sources, in order of precedence. Returns false if `p` is already
 * there. */
static bool insert_document(struct source_reader *x, struct part p)
{
    size_t n = x->parts.n, at = n;
    while (at && x->parts.items[at - 1].kind != PART_MAIN && outranks(&p, &x->parts.items[at - 1]))
        at--;
    x->work += (n - at) * sizeof(p);
    if (at && x->parts.items[at - 1].kind != PART_MAIN && !outranks(&x->parts.items[at - 1], &p))
        return false;
    VEC_PUSH(&x->parts, x->arena->alloc, p);
    memmove(&x->parts.items[at + 1], &x->parts.items[at], (n - at) * sizeof(p));
    x->parts.items[at] = p;
    return true;
}

/* Parses the helper config "@on-profile", which maps each imported Spring property to the number of
 * the document that set it in a multi-document file. Adds one Spring property source per document.
 * Returns false if the config is malformed. */
static bool read_numbers(struct source_reader *x, size_t source, struct span json)
{
    bool base = is_base(x->call->spring, source);
    const char *name;
    json_t *number;
    char why[JSONR_WHY_MAX];
    if (jsonr_read(json, &x->numbers[source], why) != ERR_OK)
        return false;
    x->work += json.len + SPRING_NODE_COST * json_object_size(x->numbers[source]);
    json_object_foreach(x->numbers[source], name, number)
    {
        if (!json_is_integer(number))
            return false;
        if (json_integer_value(number) <= 0 || !may_continue(x))
            continue;
        struct part p =
            part_of(x, base ? PART_COPY : PART_CONDITIONAL, source, json_integer_value(number));
        if (insert_document(x, p) && ++x->n_documents > DOCUMENTS_MAX) {
            x->err = ERR_BAD_REQUEST;
            x->detail = "the " NUMBERS " configs of these applications and profiles name more than "
                        "1,000 documents: merge documents, or move them to files of their profiles";
        }
        if (!base)
            json_object_setn_new_nocheck(x->contested, name,
                                         spring_unindexed_length(span_text(name)), json_true());
    }
    return json_is_object(x->numbers[source]);
}

/* Adds a property source for each YAML document of an imported Spring file. The helper config
 * "@on-profile" lists those documents. `base` is the index in x->found of the first range that was
 * read from the environment "default".
 *
 * Two kinds of environment are skipped:
 * - those with a lower precedence than "default";
 * - those with a parent other than "default", because that parent's values would override the added
 *   sources. */
static void add_documents(struct source_reader *x, size_t base)
{
    const struct spring_ask *a = x->call->spring;
    size_t end = base + a->n_applications;
    if (end > x->found.n_ops)
        end = x->found.n_ops;
    bool copies = false;
    for (size_t i = 0; i < end && may_continue(x); i++) {
        const struct kv_version *v = source_find(x, i, SPAN(NUMBERS));
        struct span environment = a->environments[level_of(a, i)];
        if (!v || (i < base && !span_list_contains(a->flat, a->n_flat, environment)))
            continue;
        copies = i >= base;
        if (read_numbers(x, i, kv_value(v)))
            continue;
        x->err = ERR_BAD_REQUEST;
        x->detail = arena_format(
            x->arena,
            "the config %s/" NUMBERS " in the environment %s must be a JSON object of "
            "integers: correct it, or import the repository again",
            arena_text(x->arena, application_of(a, i)), arena_text(x->arena, environment));
    }
    for (size_t i = base; copies && i < end; i++)
        insert_document(x, part_of(x, PART_COPY, i, 0));
}

/* Returns the number of environments in the ancestry that starts at a->environments[level]. */
static size_t ancestry_length(const struct spring_ask *a, size_t level)
{
    size_t n = 1;
    while (level + n < a->n_environments && span_equal(a->owners[level + n], a->owners[level]))
        n++;
    return n;
}

/* Adds one property source for each profile and application, which includes inherited configs. */
static void add_merged_parts(struct source_reader *x)
{
    const struct spring_ask *a = x->call->spring;
    struct kv_op_result *merged = ARENA_ARRAY(x->arena, struct kv_op_result, x->found.n_ops);
    for (size_t i = 0; i < x->found.n_ops; i++) {
        size_t level = level_of(a, i);
        if (!span_equal(a->environments[level], a->owners[level]))
            continue;
        struct kv_op_result ops[ENVIRONMENT_LEVELS_MAX];
        struct kv_txn_result ancestry = { .ops = ops, .n_ops = ancestry_length(a, level) };
        size_t total = 1;
        for (size_t k = 0; k < ancestry.n_ops; k++) {
            ops[k] = x->found.ops[i + k * a->n_applications];
            total += ops[k].range.n;
        }
        configs_merge_inherited(&ancestry, total, x->arena, &merged[i].range);
        VEC_PUSH(&x->parts, x->arena->alloc, part_of(x, PART_MAIN, i, 0));
    }
    x->found.ops = merged;
}

static void open_parts(struct source_reader *x)
{
    size_t i = 0;
    CHECK(x->found.n_ops <= KV_OPS_MAX);
    x->contested = json_object();
    x->n_served_sources = x->found.n_ops;
    if (x->call->spring->old_precedence) {
        add_merged_parts(x);
        return;
    }
    for (; i < x->found.n_ops && !is_base(x->call->spring, i); i++)
        VEC_PUSH(&x->parts, x->arena->alloc, part_of(x, PART_MAIN, i, 0));
    add_documents(x, i);
    for (; i < x->found.n_ops; i++)
        VEC_PUSH(&x->parts, x->arena->alloc, part_of(x, PART_MAIN, i, 0));
}

static void close_parts(struct source_reader *x)
{
    for (size_t i = 0; i < x->found.n_ops; i++)
        json_decref(x->numbers[i]);
    json_decref(x->contested);
    VEC_CLOSE(&x->parts, x->arena->alloc);
}

/* ---- responses ---- */

static struct span write_head(const struct spring_ask *a, int64_t revision, struct arena *arena)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_text(w, "name", a->name);
    jsonw_put_texts(w, "profiles", a->profiles, a->n_profiles);
    jsonw_name(w, "label");
    a->label.len ? jsonw_text(w, a->label) : jsonw_raw(w, SPAN("null"));
    jsonw_put_string(w, "version", arena_format(arena, "%lld", (long long)revision));
    jsonw_put_raw(w, "state", SPAN("null"));
    return arena_take(arena, w->out);
}

static void read_sources(struct source_reader *x, int64_t revision)
{
    const struct spring_ask *a = x->call->spring;
    struct spring_response *r = x->response = ARENA_NEW(x->arena, struct spring_response);
    *r = (struct spring_response){ .encoder = { .encode = spring_encode_config_server_response,
                                                .close = spring_response_free_encoder_state },
                                   .format = a->format,
                                   .placeholders = a->placeholders,
                                   .head = write_head(a, revision, x->arena),
                                   .sources =
                                       ARENA_ARRAY(x->arena, struct spring_source, x->parts.n + 1),
                                   .bytes_max = x->call->answer_bytes_max };
    for (; r->n < x->parts.n && may_continue(x); r->n++) {
        const struct part *p = &x->parts.items[r->n];
        struct spring_source *s = &r->sources[r->n];
        s->name = part_name(a, p, x->arena);
        /* The client's second request must not find its names in use (see source_name). */
        if (a->for_default)
            s->name = ARENA_JOIN(x->arena, s->name, SPAN(" (by key)"));
        s->filter = filter_of(x, p);
        json_incref(s->filter.numbers);
        json_incref(s->filter.contested);
        if (a->old_precedence) { /* Each profile resolves references on its own. */
            x->resolving.chain = a->environments + level_of(a, p->source);
            x->resolving.levels = ancestry_length(a, level_of(a, p->source));
        }
        if (p->source < x->n_served_sources)
            read_configs(x, p, &s->configs);
    }
    /* A PART_COPY source is read before the main sources of applications that outrank it. */
    for (size_t i = 0; i < r->n; i++)
        if (x->parts.items[i].source >= x->n_served_sources)
            r->sources[i].configs = NULL;
    r->work = x->work;
}

static struct kv_range_result keys_below(const struct source_reader *x, struct span prefix,
                                         int64_t limit)
{
    struct kv_range_result found;
    struct kv_range range = { .key = prefix,
                              .range_end = kv_prefix_end(prefix, x->arena),
                              .limit = limit,
                              .keys_only = true,
                              .page = true };
    enum err e = kv_range(x->resolving.kv, &range, x->arena, &found);
    CHECK(e == ERR_OK);
    return found;
}

/* True if any config exists on the requested branch (Spring's label).
 *
 * The search covers "default", the requested environments and also all other declared ones. The
 * reason is that Spring's client first requests only the profile "default". That request must
 * succeed even if the branch has configs only for other profiles. */
static bool branch_exists(const struct source_reader *x)
{
    const struct spring_ask *a = x->call->spring;
    struct span records = keys_prefix(KEYS_ENV);
    if (keys_below(x, config_build_store_key(x->arena, SPAN(BASE), a->branch), 1).n)
        return true;
    for (size_t i = 0; i < a->n_environments; i++)
        if (keys_below(x, config_build_store_key(x->arena, a->environments[i], a->branch), 1).n)
            return true;
    struct kv_range_result declared = keys_below(x, records, ENVIRONMENTS_MAX);
    for (size_t i = 0; i < declared.n; i++) {
        struct span name = span_from(kv_key(declared.items[i]), records.len);
        if (keys_below(x, config_build_store_key(x->arena, name, a->branch), 1).n)
            return true;
    }
    return false;
}

void rest_build_spring_response(const struct rest_call *c, const struct kv *kv,
                                const struct reply *reply, struct arena *arena,
                                struct http_answer *out)
{
    const struct spring_ask *a = c->spring;
    const struct rollout_view *view = rest_get_active_rollouts_for_caller(c, kv, arena);
    struct source_reader x = { .call = c,
                               .arena = arena,
                               .found = configs_apply_rollout_view(c, view, &reply->txn, arena),
                               .resolving = { .world = c->world,
                                              .kv = kv,
                                              .arena = arena,
                                              .revision = c->revision,
                                              .view = view,
                                              .secrets = true,
                                              .chain = a->environments,
                                              .levels = a->n_environments } };
    if (a->branch.len && !branch_exists(&x)) {
        http_build_error(ERR_NOT_FOUND,
                         "no such label: use main, a revision, or a branch with configs below "
                         "@LABEL/, as from confman import spring --below @LABEL/",
                         arena, out);
        return;
    }
    buf_open(&x.name, arena->alloc);
    open_parts(&x);
    read_sources(&x, c->revision ? c->revision : reply->revision);
    close_parts(&x);
    buf_close(&x.name);
    if (may_continue(&x) && x.err == ERR_OK) {
        bool json = a->format == SPRING_SOURCES || a->format == SPRING_JSON;
        *out = (struct http_answer){ .status = 200, .encoder = &x.response->encoder };
        http_answer_add_header(out, "content-type",
                               json ? SPAN("application/json") : SPAN("text/plain;charset=UTF-8"));
    } else {
        encoder_close(&x.response->encoder);
        http_build_error(x.err, x.detail, arena, out);
    }
    if (x.resolving.revealed)
        http_answer_add_header(out, "cache-control", SPAN("no-store"));
}
