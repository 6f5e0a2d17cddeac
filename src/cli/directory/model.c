/* Validates a directory without a server. The objects are put into a store in memory, so that
 * references resolve exactly as on the server. */
#include "base/check.h"
#include "base/nearest.h"
#include "cli/directory/directory_int.h"
#include "core/config/config.h"
#include "core/mesh/mesh.h"

/* An in-memory model of the cluster's objects as they will be after `confman apply`, used for
 * validation. */
struct model {
    struct directory_command *run;
    const struct directory_objects *objects;
    struct kv *kv; /* in-memory store; NULL until a reference has to be resolved */
    bool changes_environments;

    /* The config that is being checked, and what was found about it: */
    const struct managed_object *subject;
    bool affected;  /* the apply changes the config, or something that it refers to */
    bool uncertain; /* the config refers to something outside the directory */
};

/* ---- environments ---- */

static const struct managed_object *find_environment(const struct model *m, struct span name)
{
    const struct directory_command *r = m->run;
    const struct managed_object *x = directory_objects_find(m->objects, KIND(ENVIRONMENT), name);
    return x || directory_manages_object(r, KIND(ENVIRONMENT), name)
               ? x
               : directory_objects_find(&r->environments, KIND(ENVIRONMENT), name);
}

static struct span parent_of(const struct model *m, struct span name)
{
    const struct managed_object *x = find_environment(m, name);
    return x ? environment_parse_parent(x->value, &m->run->scratch) : SPAN_NONE;
}

static bool defines_objects_in(const struct directory_command *r, struct span name)
{
    struct span environment;
    for (size_t i = 0; i < r->desired.n; i++) {
        (void)directory_split_env_and_name(r->desired.items[i].kind, r->desired.items[i].name,
                                           &environment);
        if (span_equal(environment, name))
            return true;
    }
    return false;
}

/* Warns if an environment's parent is not declared, because the name may be a typo. There is no
 * warning if the parent is "default" or has configs, because such environments are often left
 * undeclared.
 *
 * Without a server connection, the only warning is for an undeclared parent that confman.yaml lists
 * under "owns". An apply would try to delete that parent, as it does with anything that is owned
 * but not declared. */
static void check_parent(struct model *m, const struct managed_object *x, struct span parent)
{
    struct directory_command *r = m->run;
    const char *problem;
    if (!parent.len || find_environment(m, parent) || span_is(parent, "default") ||
        defines_objects_in(r, parent))
        return;
    if (!r->client && directory_manages_object(r, KIND(ENVIRONMENT), parent))
        problem =
            "is owned but not declared; if the cluster declares it, apply refuses to delete it";
    else if (r->knows_environments &&
             !directory_objects_find(&r->environments, KIND(ENVIRONMENT), parent))
        problem = "is not declared and has no configs";
    else
        return;
    directory_warn(r, arena_format(&r->scratch, "%s: its parent %.*s %s",
                                   directory_object_label(x->kind, x->name, &r->scratch),
                                   SPAN_ARG(parent), problem));
}

static void check_environment(struct model *m, const struct managed_object *x)
{
    struct span at = parent_of(m, x->name);
    check_parent(m, x, at);
    for (int i = 1; at.len && i < ENVIRONMENT_LEVELS_MAX; i++)
        at = parent_of(m, at);
    if (at.len)
        directory_report_error(
            m->run, x,
            (struct directory_error){ .message = "it would be its own ancestor, or have more "
                                                 "than 7 ancestors" });
}

/* ---- references ---- */

bool directory_encode_config(const struct managed_object *object, struct arena *arena,
                             struct kv_put *out)
{
    const char *type, *field, *detail;
    const struct jdoc *value =
        directory_parse_json(directory_split_config_value_and_type(object->value, &type), arena);
    const struct jdoc name = { .type = JDOC_STRING, .text = span_text(type ? type : "") };
    *out = (struct kv_put){ .key = ARENA_JOIN(arena, SPAN(DIRECTORY_CONFIG_KEYS), object->name) };
    return value && config_value_from_json(value, type ? &name : NULL, arena, &out->value,
                                           &out->type, &field, &detail);
}

static void store_object(struct model *m, const struct managed_object *x, struct arena *arena)
{
    struct kv_put put = { .value = x->value, .type = KV_JSON };
    struct kv_put_result result;
    arena_reset(arena);
    if (x->kind == KIND(ENVIRONMENT))
        put.key = environment_record_key(arena, x->name);
    else if (x->kind != KIND(CONFIG) || !directory_encode_config(x, arena, &put))
        return;
    enum err e = kv_put(m->kv, &put, &result);
    CHECK(e == ERR_OK);
}

static void open_store(struct model *m)
{
    const struct directory_objects *others = &m->run->environments;
    const struct kv_change *changes;
    struct arena arena;
    size_t n;
    arena_open(&arena, &cli_heap);
    m->kv = kv_open(&cli_heap);
    kv_begin(m->kv, 0, SPAN_NONE);
    for (size_t i = 0; i < m->objects->n; i++)
        store_object(m, &m->objects->items[i], &arena);
    for (size_t i = 0; i < others->n; i++)
        if (!directory_objects_find(m->objects, KIND(ENVIRONMENT), others->items[i].name) &&
            !directory_manages_object(m->run, KIND(ENVIRONMENT), others->items[i].name))
            store_object(m, &others->items[i], &arena);
    kv_end(m->kv, &changes, &n);
    arena_close(&arena);
}

static void on_lookup(void *context, struct span key)
{
    struct model *m = context;
    const struct directory_command *r = m->run;
    struct span environment, name = span_from(key, strlen(DIRECTORY_CONFIG_KEYS));
    const struct managed_object *x = directory_objects_find(m->objects, KIND(CONFIG), name);
    const struct managed_object *stored = directory_objects_find(&r->current, KIND(CONFIG), name);
    (void)directory_split_env_and_name(KIND(CONFIG), name, &environment);
    bool knows_parent = r->knows_environments || find_environment(m, environment) ||
                        directory_manages_object(r, KIND(ENVIRONMENT), environment);
    m->uncertain |= !x && !(knows_parent && directory_manages_object(r, KIND(CONFIG), name));
    bool changes = (x && x->change) || (stored && stored->change) || m->changes_environments;
    m->affected |= changes;
    if (m->subject->change) {
        m->subject->change->lookups++;
        m->subject->change->needs_earlier |= changes;
    }
}

/* True for references to an external Vault or to environment variables. They are not checked here,
 * because only the server knows whether those sources are configured. */
static bool is_outside(void *context, struct span name)
{
    (void)context;
    return span_is(name, "vault") || span_is(name, "env");
}

const struct config_callbacks directory_resolver = { .provides = is_outside };

/* Resolves the references in config->value in place. Returns false if that fails, or if the result
 * is uncertain because the config refers to something outside the directory. */
static bool resolve_config(struct model *m, struct span environment, struct kv_put *config)
{
    if (!resolve_has_references(config->value))
        return true;
    if (!m->kv)
        open_store(m);
    struct resolve_context r = { .world = &directory_resolver,
                                 .kv = m->kv,
                                 .arena = &m->run->scratch,
                                 .on_lookup = on_lookup,
                                 .on_lookup_context = m };
    enum err e = resolve(&r, config->key, environment, config->value, config->type, &config->value);
    if (e != ERR_OK && m->affected && !m->uncertain)
        directory_report_error(
            m->run, m->subject,
            (struct directory_error){ r.detail ? r.detail : err_native_text(e), r.pointer });
    return e == ERR_OK && !m->uncertain;
}

/* ---- schemas ---- */

static void check_schemas(struct model *m, struct span key, const struct kv_put *resolved)
{
    for (size_t len = 0; len <= key.len; len++) {
        if (!directory_schema_prefix_applies_to_key(key, len))
            continue;
        struct span name = span_of(key.data, len);
        struct managed_object *schema = directory_objects_find(m->objects, KIND(SCHEMA), name);
        const struct managed_object *stored =
            directory_objects_find(&m->run->current, KIND(SCHEMA), name);
        bool changes = (schema && schema->change) || (stored && stored->change);
        if (changes && m->subject->change)
            m->subject->change->needs_earlier = true;
        if (!schema || !resolved || !(changes || m->affected))
            continue;
        struct directory_error defect =
            directory_find_schema_violation(schema, resolved, &m->run->scratch);
        if (defect.message)
            directory_report_error(m->run, m->subject, defect);
    }
}

static void check_config(struct model *m, const struct managed_object *x)
{
    struct mesh_config_parser mesh = { .arena = &m->run->scratch };
    struct span environment, key = directory_split_env_and_name(x->kind, x->name, &environment);
    struct kv_put config;
    m->subject = x;
    m->affected = x->change != NULL;
    m->uncertain = false;
    if (!directory_encode_config(x, &m->run->scratch, &config))
        return;
    if (x->change && span_is(environment, MESH_ENVIRONMENT) &&
        !mesh_validate_config(&mesh, key, config.value, false))
        directory_report_error(
            m->run, x,
            (struct directory_error){ .message = arena_text(&m->run->scratch, mesh.first) });
    bool known = resolve_config(m, environment, &config);
    check_schemas(m, key, known ? &config : NULL);
}

/* ---- all objects ---- */

static void check_desired(struct directory_command *r)
{
    struct model m = { .run = r, .objects = &r->desired };
    for (size_t i = 0; i < r->changes.n; i++)
        m.changes_environments |= r->changes.items[i]->kind == KIND(ENVIRONMENT);
    for (size_t i = 0; i < r->desired.n; i++) {
        const struct managed_object *x = &r->desired.items[i];
        arena_reset(&r->scratch);
        if (x->kind == KIND(CONFIG))
            check_config(&m, x);
        else if (x->kind == KIND(ENVIRONMENT) && x->change)
            check_environment(&m, x);
    }
    if (m.kv)
        kv_close(m.kv);
}

/* Warns about a "*" that is taken literally. The mistake is easy to make, because "*" is a wildcard
 * in "owns" and in Vault policies. */
static void warn_of_wildcard(struct directory_command *r, const struct managed_object *x)
{
    struct span text = x->kind == KIND(ROLE) ? x->value : x->name;
    bool has_prefix = x->kind == KIND(SCHEMA) || x->kind == KIND(GUARD) || x->kind == KIND(ROLE) ||
                      x->kind == KIND(PREFIX_QUOTA);
    if (has_prefix && text.len && memchr(text.data, '*', text.len))
        directory_warn(r, arena_format(&r->scratch,
                                       "%s: * is not a wildcard here; a prefix is written without "
                                       "it, as in \"app/\"",
                                       directory_object_label(x->kind, x->name, &r->scratch)));
}

/* Warns about an environment name that looks mistyped: it is neither stored nor declared, but
 * resembles a stored name. The server's refusal does not suggest a name.
 * `seen` holds the names already checked. */
static void warn_of_new_environment(struct directory_command *r, const struct managed_object *x,
                                    struct directory_objects *seen)
{
    struct span name;
    (void)directory_split_env_and_name(x->kind, x->name, &name);
    if (!name.len || !r->knows_environments ||
        directory_objects_find(seen, KIND(ENVIRONMENT), name) ||
        directory_objects_find(&r->environments, KIND(ENVIRONMENT), name) ||
        directory_objects_find(&r->desired, KIND(ENVIRONMENT), name))
        return;
    directory_objects_add(seen, (struct managed_object){ .kind = KIND(ENVIRONMENT), .name = name });
    directory_objects_sort(seen);
    const char *given = arena_text(&r->scratch, name), *suggestion = NULL;
    for (size_t i = 0; !suggestion && i < r->environments.n; i++) {
        const char *stored = arena_text(&r->scratch, r->environments.items[i].name);
        suggestion = nearest_word(given, &stored, 1);
    }
    if (suggestion)
        directory_warn(
            r, arena_format(&r->scratch,
                            "environment %s is not declared and has no configs; did you mean %s?",
                            given, suggestion));
}

void directory_validate_changes(struct directory_command *r)
{
    struct directory_objects seen = { 0 };
    for (size_t i = 0; i < r->changes.n; i++) {
        const struct managed_object *x = r->changes.items[i]->after;
        struct directory_error defect = { 0 };
        arena_reset(&r->scratch);
        if (!x)
            continue;
        warn_of_wildcard(r, x);
        warn_of_new_environment(r, x, &seen);
        x->kind->check(x, &r->scratch, &defect);
        if (defect.message)
            directory_report_error(r, x, defect);
    }
    VEC_CLOSE(&seen, &cli_heap);
    if (!r->changes.n)
        return;
    /* Check the flags' dependencies only if all flags are well-formed. */
    if (!r->errors)
        directory_validate_feature_flags(r);
    check_desired(r);
}
