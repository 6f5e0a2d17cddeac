/* The rules for a project's configs and flags. */
#include "core/config/project.h"
#include "base/format.h"
#include "base/text.h"
#include "core/account/account.h"
#include "core/config/change/segments.h"
#include "core/config/change/share.h"
#include "core/config/config_int.h"
#include "core/config/secret_refs.h"
#include "core/config/sharing.h"
#include "core/project/own.h"
#include "core/project/plan.h"
#include "core/project/words.h"

enum project_role_kind config_project_role(const struct config_callbacks *world, struct span user,
                                           struct span project)
{
    struct request who = { .type = REQUEST_TXN, .author = user };
    struct project_role role;
    const struct machine *m = world->machine;
    if (!world->permits || !m || !auth_enabled(m->auth) || !project_exists(m->kv, project))
        return PROJECT_ROLE_KINDS;
    if (!user.len) /* Authorizing a request names its author, whatever the result is. */
        (void)!config_authorize(world, &who);
    bool found = project_role_of(m->auth, who.author, project, &role);
    return found ? role.kind : PROJECT_ROLE_KINDS;
}

bool config_has_role_in_removed(const struct config_callbacks *world, struct span user,
                                struct span key, enum project_role_kind least)
{
    struct change_subject s = change_subject_of(key);
    const struct machine *m = world->machine;
    struct arena arena;
    if (!m || !span_contains(s.environment, SPAN(".")))
        return false;
    enum project_role_kind role = config_project_role(world, user, project_name_of(s.name));
    arena_open(&arena, m->alloc);
    bool has = role >= least && role <= PROJECT_CI &&
               own_environment_is_gone(m->kv, s.environment, s.name, &arena);
    arena_close(&arena);
    return has;
}

bool config_user_is_ci_of(const struct config_callbacks *world, struct span user, struct span key)
{
    enum reference_kind kind;
    struct span environment, name = key;
    bool is_schema = span_starts(key, keys_prefix(KEYS_SCHEMA));
    if (is_schema)
        name = span_from(key, keys_prefix(KEYS_SCHEMA).len);
    return (is_schema || link_parse_store_key(key, &kind, &environment, &name)) &&
           config_project_role(world, user, project_name_of(name)) == PROJECT_CI;
}

const char *project_explain_draft_denial(const struct change_set *c, enum keys_prefix_id right,
                                         const char *action, struct arena *arena)
{
    struct change_set one = *c;
    if (draft_authorize_read_of_all_keys(c, SPAN_NONE, arena) != ERR_OK)
        return NULL;
    for (one.n = 1; one.items < c->items + c->n; one.items++) {
        enum reference_kind kind;
        struct span environment, name;
        enum err e = right == KEYS_PUBLISH ? draft_authorize_publish(&one)
                                           : draft_authorize_review_of_all_keys(&one, SPAN_NONE);
        if (e == ERR_OK || !link_parse_store_key(one.items->key, &kind, &environment, &name))
            continue;
        enum project_role_kind role =
            config_project_role(c->world, SPAN_NONE, project_name_of(name));
        if (role < PROJECT_APPROVER || role == PROJECT_CI)
            return project_denial_text(
                (struct project_role){ project_name_of(name), role, SPAN_NONE },
                arena_format(arena, "%s this draft", action), "ask an approver or an owner", arena);
    }
    return NULL;
}

const char *project_explain_denial(const struct config_callbacks *world, struct span key,
                                   enum project_role_kind needed, const char *action,
                                   struct arena *arena)
{
    struct project_role role = { .project = project_name_of(change_subject_of(key).name) };
    role.kind = config_project_role(world, SPAN_NONE, role.project);
    if (role.kind == PROJECT_ROLE_KINDS || (role.kind >= needed && role.kind <= PROJECT_OWNER))
        return NULL;
    return project_denial_text(
        role, action, arena_format(arena, "this needs %s", project_role_noun(needed, arena)),
        arena);
}

bool project_guard_covers_schema(const struct config_callbacks *world, struct span guard,
                                 struct span schema)
{
    struct span prefix = SPAN(PROJECT_GUARD_PREFIX), project = project_name_of(schema);
    return project.len && span_starts(guard, prefix) &&
           span_equal(span_from(guard, prefix.len), project) &&
           config_project_role(world, SPAN_NONE, project) != PROJECT_OWNER;
}

bool schema_is_foreign_to(const struct kv *kv, struct span schema, struct span cause)
{
    struct span project = project_name_of(schema), environment, name;
    if (!span_starts(cause, keys_prefix(KEYS_CONFIG)))
        return false;
    config_split_key(cause, &environment, &name);
    return !span_equal(project_name_of(name), project) && project_exists(kv, project);
}

void project_warn_of_nested_name(const struct config_callbacks *world, const struct kv *kv,
                                 struct span key, struct arena *arena)
{
    enum reference_kind kind;
    struct span environment, name;
    if (!world->warn || !link_parse_store_key(key, &kind, &environment, &name))
        return;
    struct span outer = project_name_of(name);
    struct span inner = outer.len ? project_name_of(span_from(name, outer.len + 1)) : SPAN_NONE;
    if (!span_equal(inner, outer) && project_exists(kv, inner) && project_exists(kv, outer) &&
        !kv_get(kv, key, 0))
        world->warn(world->context,
                    arena_format(arena, "this creates %.*s in project %.*s, not in project %.*s",
                                 SPAN_ARG(utf8_truncate(name, 128)), SPAN_ARG(outer),
                                 SPAN_ARG(inner)));
}

/* ---- the environment of a write ---- */

static bool reaches(const struct kv *kv, const struct project *p, struct span environment,
                    struct arena *arena)
{
    return project_has_environment(kv, p, environment) ||
           project_scope_find(project_scope(kv, p, arena), environment);
}

/* True for a member, who can read the name in "default" even if the environment is mistyped, and
 * for anyone else whose write could succeed. */
static bool concerns_caller(const struct config_callbacks *world, const struct change *x,
                            struct span name, struct arena *arena)
{
    struct request put = { .type = REQUEST_PUT, .put = { .key = x->key } };
    return config_caller_may_read(world, config_build_store_key(arena, SPAN(PROJECT_BASE), name)) ||
           config_caller_may_read(world, x->key) || config_authorize(world, &put) == ERR_OK;
}

const char *project_environment_error(const struct config_callbacks *world, const struct kv *kv,
                                      const struct change *x, bool named, struct arena *arena)
{
    enum reference_kind kind;
    struct span environment, name;
    struct project p;
    struct buf b;
    if (!link_parse_store_key(x->key, &kind, &environment, &name) || kind == LINK_RULE ||
        !project_of(kv, name, arena, &p))
        return NULL;
    /* What is left in an environment that the project no longer lists can still be deleted. */
    bool cleans_up = x->deletes && kv_get(kv, x->key, 0);
    if ((named && (cleans_up || reaches(kv, &p, environment, arena))) ||
        !concerns_caller(world, x, name, arena))
        return NULL;
    buf_open(&b, arena->alloc);
    if (named)
        buf_format(&b, "project %.*s has no environment %.*s; use one of", SPAN_ARG(p.name),
                   SPAN_ARG(environment));
    else
        buf_format(&b,
                   "a write to project %.*s must name its environment; give -e, or "
                   "environment= over REST, with one of",
                   SPAN_ARG(p.name));
    struct project_names all = project_environment_names(kv, &p, arena);
    for (size_t i = 0; i < all.n; i++)
        buf_format(&b, "%s %.*s", i ? "," : "",
                   SPAN_ARG(own_environment_shorten(kv, p.name, all.items[i])));
    if (!project_has(p.environments, SPAN(PROJECT_BASE)))
        buf_text(&b, ", " PROJECT_BASE);
    return arena_take_text(arena, &b);
}

/* ---- references that the application cannot read ---- */

struct reference_check {
    const struct config_callbacks *world;
    const struct kv *kv;
    struct arena *arena;
    struct span environment, name; /* of the written config */
    const char *error;
};

static bool inherits(const struct reference_check *c, struct span heir, struct span ancestor)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_load_current_ancestry(c->kv, heir, c->arena, chain);
    return span_list_contains(chain, levels, ancestor);
}

bool project_environment_gets(const struct kv *kv, struct span reader, enum keys_prefix_id kind,
                              struct span environment, struct span name, struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_load_current_ancestry(kv, reader, arena, chain);
    for (size_t i = 0; i < levels; i++) {
        if (span_equal(chain[i], environment))
            return true;
        if (kv_get(kv, ARENA_JOIN(arena, keys_prefix(kind), chain[i], SPAN("/"), name), 0))
            return false;
    }
    return false;
}

static bool reads_written(const struct reference_check *c, struct span reader)
{
    return project_environment_gets(c->kv, reader, KEYS_CONFIG, c->environment, c->name, c->arena);
}

static void check_environment(struct reference_check *c, const struct project *p,
                              const struct reference *r)
{
    struct project_names readers = project_environment_names(c->kv, p, c->arena);
    for (size_t i = 0; i < readers.n && !c->error; i++) {
        struct span reader = readers.items[i];
        if (reads_written(c, reader) && !inherits(c, reader, r->environment))
            c->error = arena_format(c->arena,
                                    "${%.*s} names an environment that the application in %.*s "
                                    "cannot read; write ${%.*s}, or copy the value",
                                    SPAN_ARG(r->text), SPAN_ARG(reader), SPAN_ARG(r->key));
    }
}

/* Returns the store key that the reference leads to when `reader` is read. */
static struct span target_for(const struct reference_check *c, const struct reference *r,
                              struct span reader)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    if (r->secret)
        return ARENA_JOIN(c->arena, keys_prefix(KEYS_SECRET), r->name_space, SPAN("/"),
                          secret_ref_path(c->kv, r->name_space, r->key, reader, c->arena));
    size_t levels = environment_load_current_ancestry(
        c->kv, r->environment.len ? r->environment : reader, c->arena, chain);
    for (size_t i = 0; i < levels; i++) {
        struct span key = config_build_store_key(c->arena, chain[i], r->key);
        if (kv_get(c->kv, key, 0))
            return key;
    }
    return config_build_store_key(c->arena, chain[0], r->key);
}

/* Root can give a key further roles, so a reference that leaves the project is judged by the
 * permissions of the keys that would read it. */
static void check_keys(struct reference_check *c, const struct project *p,
                       const struct reference *r)
{
    const struct config_callbacks *world = c->world;
    size_t n = 0;
    const struct project_key *keys =
        world->machine && world->permits_user
            ? project_list_keys(c->kv, world->machine->auth, p->name, c->arena, &n)
            : NULL;
    for (size_t i = 0; i < n && !c->error; i++) {
        const struct project_key *k = &keys[i];
        if (k->role.kind != PROJECT_APP || !reads_written(c, k->role.environment) ||
            account_is_disabled(kv_value(k->account), c->arena))
            continue;
        struct request read = { .type = REQUEST_RANGE,
                                .range.key = target_for(c, r, k->role.environment) };
        if (world->permits_user(world->context, k->user, &read) == ERR_PERMISSION_DENIED)
            c->error =
                arena_format(c->arena,
                             "the application's key %.*s cannot read ${%.*s}; copy the value, "
                             "or ask its owners to share it",
                             SPAN_ARG(k->name), SPAN_ARG(r->text));
    }
}

static void check_reference(void *context, const struct reference *r)
{
    struct reference_check *c = context;
    struct project p;
    struct span own = project_name_of(c->name);
    bool inside = r->secret ? span_equal(r->name_space, own)
                            : span_equal(project_name_of(r->key), own) ||
                                  span_starts(r->key, SPAN(PROJECT_SHARED_PREFIX));
    bool names_other = !r->secret && r->environment.len && !span_is(r->environment, PROJECT_BASE);
    if (c->error || (inside && !names_other) ||
        (names_other && c->world->provides &&
         c->world->provides(c->world->context, r->environment)) ||
        !project_of(c->kv, c->name, c->arena, &p))
        return;
    (inside ? check_environment : check_keys)(c, &p, r);
}

const char *project_reference_error(const struct config_callbacks *world, const struct kv *kv,
                                    const struct change *x, struct arena *arena)
{
    struct reference_check c = { .world = world, .kv = kv, .arena = arena };
    config_split_key(x->key, &c.environment, &c.name);
    config_for_each_reference(x->value, x->type, arena, check_reference, &c);
    return c.error ? c.error : sharing_reference_error(kv, x, arena);
}

/* ---- the number of schemas ---- */

static size_t count_below(const struct kv *kv, struct span prefix, struct arena *arena)
{
    return (size_t)kv_count(kv, prefix, kv_prefix_end(prefix, arena));
}

bool project_schemas_are_used_up(const struct kv *kv, struct span key, size_t created,
                                 struct arena *arena)
{
    struct span root = keys_prefix(KEYS_SCHEMA);
    struct project p;
    if (kv_get(kv, key, 0) || !project_of(kv, span_from(key, root.len), arena, &p))
        return false;
    size_t own = count_below(kv, ARENA_JOIN(arena, root, p.name, SPAN("/")), arena) +
                 count_below(kv, ARENA_JOIN(arena, root, p.name, SPAN(".")), arena);
    return user_has_reached_fair_share(own + created, count_below(kv, root, arena) + created,
                                       RULES_MAX);
}
