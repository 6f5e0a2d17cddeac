/* Validates a directory without a server, and finds the order in which its changes are valid. The
 * objects are put into a store in memory, so that references resolve exactly as on the server. */
#include "base/check.h"
#include "cli/directory/directory_int.h"
#include "core/config/config.h"
#include "core/mesh/mesh.h"
#include "core/schema/schema.h"

#define CONFIG_KEYS "confman/config/"

enum { DEPTH_MAX = 64 }; /* above the longest chain that the server accepts */

/* The state after the apply, which orders the writes, or before it, which orders the deletions. */
struct model {
    struct run *run;
    const struct objects *objects;
    struct kv *kv; /* NULL until a reference needs it */
    bool changes_environments;

    /* Of the config that is being checked: */
    const struct object *subject;
    bool affected;  /* it, or something that it refers to, changes */
    bool uncertain; /* it refers to something that the directory does not describe */
};

static void add_dependency(struct model *m, const struct object *x, const struct object *on)
{
    if (!x->change || !on || !on->change || !x->change->after != !on->change->after)
        return;
    struct dependency *d = ARENA_NEW(m->run->arena, struct dependency);
    *d = (struct dependency){ on->change, x->change->dependencies };
    x->change->dependencies = d;
}

/* ---- environments and flags ---- */

static const struct object *find_environment(const struct model *m, struct span name)
{
    const struct run *r = m->run;
    const struct object *x = objects_find(m->objects, KIND(ENVIRONMENT), name);
    return x || directory_owns(r, KIND(ENVIRONMENT), name)
               ? x
               : objects_find(&r->environments, KIND(ENVIRONMENT), name);
}

static struct span parent_of(const struct model *m, struct span name)
{
    const struct object *x = find_environment(m, name);
    return x ? environment_parse_parent(x->value, &m->run->scratch) : SPAN_NONE;
}

/* An environment needs no record, so a mistyped parent is valid. It just has nothing to inherit. */
static void check_parent(struct model *m, const struct object *x, struct span parent)
{
    struct run *r = m->run;
    struct span environment;
    if (!parent.len || !x->file || !r->knows_environments || find_environment(m, parent) ||
        objects_find(&r->environments, KIND(ENVIRONMENT), parent))
        return;
    for (size_t i = 0; i < r->desired.n; i++) {
        (void)directory_split_name(r->desired.items[i].kind, r->desired.items[i].name,
                                   &environment);
        if (span_equal(environment, parent))
            return;
    }
    directory_warn(
        r, arena_format(&r->scratch, "%s: its parent %.*s is not declared and has no configs",
                        directory_label(x->kind, x->name, &r->scratch), SPAN_ARG(parent)));
}

static void check_environment(struct model *m, const struct object *x)
{
    struct span at = parent_of(m, x->name);
    add_dependency(m, x, find_environment(m, at));
    check_parent(m, x, at);
    for (int i = 1; at.len && i < ENVIRONMENT_LEVELS_MAX; i++)
        at = parent_of(m, at);
    if (at.len && x->file)
        directory_report(m->run, x,
                         (struct defect){ .message = "it would be its own ancestor, or have more "
                                                     "than 7 ancestors" });
}

static void find_prerequisites(struct model *m, const struct object *x)
{
    struct arena *arena = &m->run->scratch;
    const struct jdoc *list =
        jdoc_get_typed(directory_parse(x->value, arena), "prerequisites", JDOC_ARRAY);
    for (uint32_t i = 0; list && i < list->n; i++) {
        struct span at, name = jdoc_get_text(&list->items[i], "flag");
        (void)directory_split_name(x->kind, x->name, &at);
        for (int k = 0; at.len && k < ENVIRONMENT_LEVELS_MAX; k++, at = parent_of(m, at))
            add_dependency(
                m, x, objects_find(m->objects, x->kind, ARENA_JOIN(arena, at, SPAN("/"), name)));
    }
}

/* ---- references ---- */

/* Fills in a config as the server stores it. */
static bool encode_config(const struct object *x, struct arena *arena, struct kv_put *out)
{
    const char *type, *field, *detail;
    const struct jdoc *value = directory_parse(directory_unwrap_config(x->value, &type), arena);
    const struct jdoc name = { .type = JDOC_STRING, .text = span_text(type ? type : "") };
    *out = (struct kv_put){ .key = ARENA_JOIN(arena, SPAN(CONFIG_KEYS), x->name) };
    return value && config_value_from_json(value, type ? &name : NULL, arena, &out->value,
                                           &out->type, &field, &detail);
}

static void store_object(struct model *m, const struct object *x, struct arena *arena)
{
    struct kv_put put = { .value = x->value, .type = KV_JSON };
    struct kv_put_result result;
    arena_reset(arena);
    if (x->kind == KIND(ENVIRONMENT))
        put.key = environment_key(arena, x->name);
    else if (x->kind != KIND(CONFIG) || !encode_config(x, arena, &put))
        return;
    enum err e = kv_put(m->kv, &put, &result);
    CHECK(e == ERR_OK);
}

static void open_store(struct model *m)
{
    const struct objects *others = &m->run->environments;
    const struct kv_change *changes;
    struct arena arena;
    size_t n;
    arena_open(&arena, &cli_heap);
    m->kv = kv_open(&cli_heap);
    kv_begin(m->kv, 0, SPAN_NONE);
    for (size_t i = 0; i < m->objects->n; i++)
        store_object(m, &m->objects->items[i], &arena);
    for (size_t i = 0; i < others->n; i++)
        if (!objects_find(m->objects, KIND(ENVIRONMENT), others->items[i].name) &&
            !directory_owns(m->run, KIND(ENVIRONMENT), others->items[i].name))
            store_object(m, &others->items[i], &arena);
    kv_end(m->kv, &changes, &n);
    arena_close(&arena);
}

static void on_lookup(void *context, struct span key)
{
    struct model *m = context;
    const struct run *r = m->run;
    struct span environment, name = span_from(key, strlen(CONFIG_KEYS));
    const struct object *x = objects_find(m->objects, KIND(CONFIG), name);
    const struct object *stored = objects_find(&r->current, KIND(CONFIG), name);
    (void)directory_split_name(KIND(CONFIG), name, &environment);
    bool knows_parent = r->knows_environments || find_environment(m, environment) ||
                        directory_owns(r, KIND(ENVIRONMENT), environment);
    m->uncertain |= !x && !(knows_parent && directory_owns(r, KIND(CONFIG), name));
    m->affected |= (x && x->change) || (stored && stored->change) || m->changes_environments;
    add_dependency(m, m->subject, x);
    if (m->subject->change) {
        m->subject->change->lookups++;
        m->subject->change->needs_earlier |= m->changes_environments;
    }
}

/* Only the server knows whether it has these sources, so their references are left to it. */
static bool is_outside(void *context, struct span name)
{
    (void)context;
    return span_is(name, "vault") || span_is(name, "env");
}

/* Resolves config->value in place. Returns false if the result is not known. */
static bool resolve_config(struct model *m, struct span environment, struct kv_put *config)
{
    static const struct config_callbacks callbacks = { .provides = is_outside };
    if (!resolve_has_references(config->value))
        return true;
    if (!m->kv)
        open_store(m);
    struct resolving r = { .world = &callbacks,
                           .kv = m->kv,
                           .arena = &m->run->scratch,
                           .on_lookup = on_lookup,
                           .on_lookup_context = m };
    enum err e = resolve(&r, config->key, environment, config->value, config->type, &config->value);
    if (e != ERR_OK && m->subject->file && m->affected && !m->uncertain)
        directory_report(m->run, m->subject,
                         (struct defect){ r.detail ? r.detail : err_native_text(e), r.pointer });
    return e == ERR_OK && !m->uncertain;
}

/* ---- schemas ---- */

static const struct schema *compile_once(struct model *m, const struct object *x,
                                         struct schema **compiled)
{
    static const struct schema_options options = { .draft = DRAFT_2020_12, .formats = true };
    struct schema_report report = { .arena = &m->run->scratch };
    struct schema **slot = &compiled[x - m->objects->items];
    if (!*slot && schema_compile(x->value, &options, &cli_heap, slot, &report) != ERR_OK)
        *slot = NULL;
    return *slot;
}

/* The message is NULL if the config is valid. */
static struct defect find_violation(struct model *m, const struct object *schema,
                                    const struct kv_put *config, struct schema **compiled)
{
    struct arena *arena = &m->run->scratch;
    struct schema_report report = { .arena = arena };
    const struct schema *s = compile_once(m, schema, compiled);
    struct jdoc_fault fault;
    struct jdoc *value;
    if (!s || config_value_parse(config->value, config->type, arena, &value, &fault) != ERR_OK ||
        schema_validate(s, value, &report) == ERR_OK)
        return (struct defect){ 0 };
    struct schema_error first =
        report.n ? report.items[0] : (struct schema_error){ .message = SPAN("too many steps") };
    return (struct defect){ arena_format(arena, "%.*s (%s)", SPAN_ARG(first.message),
                                         directory_label(schema->kind, schema->name, arena)),
                            first.pointer };
}

/* The schemas of a config are those of its key, of its prefixes and of the empty name. */
static bool ends_schema_name(struct span key, size_t len)
{
    return !len || len == key.len || key.data[len - 1] == '/';
}

static void check_schemas(struct model *m, struct span key, const struct kv_put *resolved,
                          struct schema **compiled)
{
    for (size_t len = 0; len <= key.len; len++) {
        if (!ends_schema_name(key, len))
            continue;
        struct span name = span_of(key.data, len);
        const struct object *schema = objects_find(m->objects, KIND(SCHEMA), name);
        const struct object *stored = objects_find(&m->run->current, KIND(SCHEMA), name);
        bool changes = (schema && schema->change) || (stored && stored->change);
        if (changes && m->subject->change)
            m->subject->change->needs_earlier = true;
        if (!schema || !resolved || !(changes || m->affected))
            continue;
        struct defect defect = find_violation(m, schema, resolved, compiled);
        if (defect.message)
            directory_report(m->run, m->subject, defect);
    }
}

/* `compiled` has a slot for each object. It is NULL for the state before the apply. */
static void check_config(struct model *m, const struct object *x, struct schema **compiled)
{
    struct mesh_reader mesh = { .arena = &m->run->scratch };
    struct span environment, key = directory_split_name(x->kind, x->name, &environment);
    struct kv_put config;
    m->subject = x;
    m->affected = x->change != NULL;
    m->uncertain = false;
    if (!encode_config(x, &m->run->scratch, &config))
        return;
    if (compiled && x->change && span_is(environment, MESH_ENVIRONMENT) &&
        !mesh_validate_config(&mesh, key, config.value, false))
        directory_report(m->run, x,
                         (struct defect){ .message = arena_text(&m->run->scratch, mesh.first) });
    bool known = resolve_config(m, environment, &config);
    if (compiled)
        check_schemas(m, key, known ? &config : NULL, compiled);
}

/* ---- the undo ---- */

/* m->objects has the cluster's schemas, which an undo restores before the values. */
static bool can_restore(struct model *m, const struct object *x, struct schema **compiled)
{
    struct span environment, key = directory_split_name(x->kind, x->name, &environment);
    struct kv_put config;
    arena_reset(&m->run->scratch);
    if (!encode_config(x, &m->run->scratch, &config) || resolve_has_references(config.value))
        return true;
    for (size_t len = 0; len <= key.len; len++) {
        const struct object *schema =
            objects_find(m->objects, KIND(SCHEMA), span_of(key.data, len));
        if (schema && ends_schema_name(key, len) &&
            find_violation(m, schema, &config, compiled).message)
            return false;
    }
    return true;
}

void directory_check_undo(struct run *r)
{
    struct objects schemas = { 0 };
    struct model m = { .run = r, .objects = &schemas };
    const struct planned *example = NULL;
    size_t n = 0;
    if (r->steps.n < 2)
        return;
    bool hushed = cli_hush(true); /* The caller may lack the permission. */
    (void)directory_read_stored(r, (struct selection){ KIND(SCHEMA), SPAN_NONE, true }, &schemas);
    cli_hush(hushed);
    objects_sort(&schemas);
    struct schema **compiled = ARENA_ARRAY(r->arena, struct schema *, schemas.n + 1);
    for (size_t i = 0; schemas.n && i < r->changes.n; i++) {
        const struct planned *c = r->changes.items[i];
        if (c->kind == KIND(CONFIG) && c->before && !can_restore(&m, c->before, compiled) && !n++)
            example = c;
    }
    if (example)
        directory_warn(r,
                       arena_format(&r->scratch,
                                    "an undo cannot restore old values that violate a schema "
                                    "(configs: %zu), such as that of %s",
                                    n, directory_label(example->kind, example->name, &r->scratch)));
    for (size_t i = 0; i < schemas.n; i++)
        schema_free(compiled[i]);
    VEC_CLOSE(&schemas, &cli_heap);
}

/* ---- all objects ---- */

static void check_object(struct model *m, const struct object *x, struct schema **compiled)
{
    arena_reset(&m->run->scratch);
    if (x->kind == KIND(CONFIG))
        check_config(m, x, compiled);
    else if (x->kind == KIND(ENVIRONMENT) && x->change)
        check_environment(m, x);
    else if (x->kind == KIND(FLAG) && x->change)
        find_prerequisites(m, x);
}

static void check_desired(struct run *r)
{
    struct model m = { .run = r, .objects = &r->desired };
    struct schema **compiled = ARENA_ARRAY(r->arena, struct schema *, r->desired.n + 1);
    for (size_t i = 0; i < r->changes.n; i++)
        m.changes_environments |= r->changes.items[i]->kind == KIND(ENVIRONMENT);
    for (size_t i = 0; i < r->desired.n; i++)
        check_object(&m, &r->desired.items[i], compiled);
    for (size_t i = 0; i < r->desired.n; i++)
        schema_free(compiled[i]);
    if (m.kv)
        kv_close(m.kv);
}

static void order_deletions(struct run *r)
{
    struct model m = { .run = r, .objects = &r->current };
    for (size_t i = 0; i < r->changes.n; i++)
        if (!r->changes.items[i]->after)
            check_object(&m, r->changes.items[i]->before, NULL);
    if (m.kv)
        kv_close(m.kv);
}

static int find_depth(struct planned *c, int level)
{
    if (c->depth >= 0 || level == DEPTH_MAX)
        return c->depth > 0 ? c->depth : 0;
    c->depth = 0; /* This ends a cycle, which the server will refuse. */
    int deepest = 0;
    for (const struct dependency *d = c->dependencies; d; d = d->next) {
        int depth = find_depth(d->on, level + 1) + 1;
        deepest = depth > deepest ? depth : deepest;
    }
    c->depth = deepest;
    return deepest;
}

void directory_check(struct run *r)
{
    for (size_t i = 0; i < r->changes.n; i++) {
        const struct object *x = r->changes.items[i]->after;
        struct defect defect = { 0 };
        arena_reset(&r->scratch);
        if (x)
            x->kind->check(x, &r->scratch, &defect);
        if (defect.message)
            directory_report(r, x, defect);
    }
    if (!r->changes.n)
        return;
    if (!r->errors) /* The flags must be well-formed. */
        directory_check_flags(r);
    check_desired(r);
    order_deletions(r);
    for (size_t i = 0; i < r->changes.n; i++)
        (void)find_depth(r->changes.items[i], 0);
}
