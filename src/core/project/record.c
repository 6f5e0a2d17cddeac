/* Reads, checks and writes a project's record. */
#include "base/format.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/project/review.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

enum { APPROVALS_MAX = 10, SERVICE_NAME_MAX = 63 };

bool project_has(struct project_names list, struct span name)
{
    return span_list_contains(list.items, list.n, name);
}

static bool is_made_of(struct span name, const char *others)
{
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.data[i];
        if ((c < 'a' || c > 'z') && (c < '0' || c > '9') && (!c || !strchr(others, c)))
            return false;
    }
    return name.len > 0;
}

/* Cluster members appear in the registry under these names. */
static bool is_own_service(struct span name)
{
    return span_is(name, "confman") || span_is(name, "consul");
}

const char *project_name_error(struct span name)
{
    /* Spring's shared configs, the default namespace of secrets, Vault's own paths, and the configs
     * of the service mesh. */
    static const char *const reserved[] = { "application", "secret",   "sys",     "auth",
                                            "cubbyhole",   "identity", "transit", "mesh" };
    if (name.len > PROJECT_NAME_MAX || !is_made_of(name, "-") || name.data[0] == '-' ||
        name.data[name.len - 1] == '-' || span_contains(name, SPAN(PROJECT_KEY_SEPARATOR)))
        return "a project's name has 1 to 32 lower-case letters and digits, with single hyphens "
               "between them";
    bool taken = is_own_service(name);
    for (size_t i = 0; i < sizeof(reserved) / sizeof(*reserved); i++)
        taken = taken || span_is(name, reserved[i]);
    return taken ? "this name is reserved; choose another name for the project" : NULL;
}

/* Ignores letter case, because the namespaces of services do. */
static const char *find_repeated(struct project_names list, const char *what, struct arena *arena)
{
    struct span *seen = ARENA_ARRAY(arena, struct span, list.n + 1);
    for (size_t i = 0; i < list.n; i++) {
        seen[i] = ascii_lower_copy(list.items[i], arena);
        if (span_list_contains(seen, i, seen[i]))
            return arena_format(arena, "%s lists %.*s twice", what, SPAN_ARG(list.items[i]));
    }
    return NULL;
}

static const char *not_listed(const char *field, struct span name, struct arena *arena)
{
    return arena_format(arena, "%s names %.*s, which is not one of the project's environments",
                        field, SPAN_ARG(name));
}

static const char *environments_error(const struct project *p, struct arena *arena)
{
    if (!p->environments.n || p->environments.n > PROJECT_ENVIRONMENTS_MAX ||
        p->review.n > PROJECT_ENVIRONMENTS_MAX)
        return "a project has 1 to 16 environments";
    for (size_t i = 0; i < p->environments.n; i++)
        if (!environment_name_is_valid(p->environments.items[i]))
            return ENVIRONMENT_RULE;
    for (size_t i = 0; i < p->review.n; i++)
        if (!project_has(p->environments, p->review.items[i]))
            return not_listed("review", p->review.items[i], arena);
    if (!project_has(p->environments, p->service_environment))
        return not_listed("service_environment", p->service_environment, arena);
    const char *why = find_repeated(p->environments, "environments", arena);
    return why ? why : find_repeated(p->review, "review", arena);
}

static const char *services_error(const struct project *p, struct arena *arena)
{
    if (p->services.n > PROJECT_SERVICES_MAX)
        return "a project has at most 64 services";
    for (const struct span *s = p->services.items; s < p->services.items + p->services.n; s++) {
        if (s->len > SERVICE_NAME_MAX || !is_made_of(*s, "-_."))
            return "a service's name has 1 to 63 lower-case letters, digits, dots, hyphens and "
                   "underscores; there are no wildcards";
        if (is_own_service(*s))
            return arena_format(arena, "the service %.*s is the cluster's own", SPAN_ARG(*s));
    }
    return find_repeated(p->services, "services", arena);
}

const char *project_error(const struct project *p, struct arena *arena)
{
    const char *why = project_name_error(p->name);
    if (!why && (p->approvals < 1 || p->approvals > APPROVALS_MAX))
        why = "approvals must be a number from 1 to 10";
    if (!why)
        why = environments_error(p, arena);
    return why ? why : services_error(p, arena);
}

struct span project_record_key(struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_PROJECT), name);
}

struct span project_guard_key(struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_GUARD), SPAN(PROJECT_GUARD_PREFIX), name);
}

/* ---- JSON ---- */

static bool parse_names(const struct jdoc *v, struct arena *arena, struct project_names *out)
{
    if (!v || v->type != JDOC_ARRAY)
        return !v;
    struct span *items = ARENA_ARRAY(arena, struct span, v->n + 1);
    *out = (struct project_names){ items, v->n };
    for (uint32_t i = 0; i < v->n; i++) {
        if (v->items[i].type != JDOC_STRING)
            return false;
        items[i] = v->items[i].text;
    }
    return true;
}

static const char *parse_stored_fields(const struct jdoc *object, struct arena *arena,
                                       struct project *p)
{
    const struct jdoc *approvals = jdoc_get(object, "approvals");
    const struct jdoc *home = jdoc_get(object, "service_environment");
    if (!parse_names(jdoc_get(object, "environments"), arena, &p->environments) ||
        !parse_names(jdoc_get(object, "review"), arena, &p->review) ||
        !parse_names(jdoc_get(object, "services"), arena, &p->services))
        return "environments, review and services must be lists of names";
    if (approvals && !jdoc_to_uint(approvals, &p->approvals))
        return "approvals must be a number from 1 to 10";
    if (home && home->type != JDOC_STRING)
        return "service_environment must be the name of an environment";
    p->service_environment = home ? home->text : p->service_environment;
    return project_parse_review(object, arena, p);
}

const char *project_parse_fields(const struct jdoc *object, struct arena *arena, struct project *p)
{
    if (jdoc_get(object, "strict") && !jdoc_get_bool(object, "strict"))
        return "strict can only be true, because all projects have the same rules; leave it out";
    return parse_stored_fields(object, arena, p);
}

const char *project_parse_new(struct span name, const struct jdoc *object, struct arena *arena,
                              struct project *out)
{
    const struct span defaults[] = { SPAN("dev"), SPAN("staging"), SPAN("prod"), name };
    struct span *names = ARENA_ARRAY(arena, struct span, 4);
    memcpy(names, defaults, sizeof(defaults));
    *out = (struct project){
        .name = name, .environments = { names, 3 }, .services = { names + 3, 1 }, .approvals = 1
    };
    const char *why = project_parse_fields(object, arena, out);
    if (!jdoc_get(object, "service_environment") && out->environments.n)
        out->service_environment =
            out->review.n ? out->review.items[0] : out->environments.items[out->environments.n - 1];
    return why;
}

void project_write_fields(struct jsonw *w, const struct project *p)
{
    jsonw_put_texts(w, "environments", p->environments.items, p->environments.n);
    jsonw_put_texts(w, "review", p->review.items, p->review.n);
    jsonw_put_number(w, "approvals", p->approvals);
    jsonw_put_texts(w, "services", p->services.items, p->services.n);
    jsonw_put_text(w, "service_environment", p->service_environment);
    jsonw_put_bool(w, "strict", true);
    project_write_review(w, p);
}

void project_write_record(struct jsonw *w, const struct project *p)
{
    project_write_fields(w, p);
    jsonw_put_bool_if_set(w, "has_auditor", p->has_auditor);
}

bool project_parse(struct span name, struct span record, struct arena *arena, struct project *out)
{
    static const struct span none[1];
    struct jdoc *doc;
    struct jdoc_fault fault;
    *out = (struct project){ .name = name, .review.items = none, .services.items = none };
    if (jdoc_read(record, arena, &doc, &fault) != ERR_OK)
        return false;
    out->has_auditor = jdoc_get_bool(doc, "has_auditor");
    return !parse_stored_fields(doc, arena, out) && !project_error(out, arena);
}

/* ---- lookups ---- */

static const struct kv_version *find_record(const struct kv *kv, struct span name)
{
    struct span prefix = keys_prefix(KEYS_PROJECT);
    uint8_t key[32 + PROJECT_NAME_MAX];
    if (!name.len || name.len > PROJECT_NAME_MAX)
        return NULL;
    memcpy(key, prefix.data, prefix.len);
    memcpy(key + prefix.len, name.data, name.len);
    return kv_get(kv, span_of(key, prefix.len + name.len), 0);
}

bool project_exists(const struct kv *kv, struct span name)
{
    return find_record(kv, name) != NULL;
}

bool project_load(const struct kv *kv, struct span name, struct arena *arena, struct project *out)
{
    const struct kv_version *v = find_record(kv, name);
    return v && project_parse(arena_copy(arena, name), arena_copy(arena, kv_value(v)), arena, out);
}

struct span project_name_of(struct span config)
{
    for (size_t i = 0; i < config.len && i <= PROJECT_NAME_MAX; i++)
        if (config.data[i] == '/' || config.data[i] == '.')
            return span_of(config.data, i);
    return SPAN_NONE;
}

bool project_of(const struct kv *kv, struct span config, struct arena *arena, struct project *out)
{
    return project_load(kv, project_name_of(config), arena, out);
}
