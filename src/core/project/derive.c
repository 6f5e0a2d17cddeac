/* Derives the permissions of a project's roles. They are the ranges that grants expand to
 * (api/rest/access/grant.c), so every protocol already obeys them. */
#include "core/project/derive.h"
#include "core/lock/lock.h"
#include "base/format.h"
#include "core/project/review.h"
#include "core/project/share.h"

void derive_allow_key(struct deriver *d, enum auth_right right, struct span key)
{
    struct auth_permission p = { (int32_t)right, key, SPAN_NONE };
    VEC_PUSH(&d->list, d->arena->alloc, p);
}

void derive_allow_prefix(struct deriver *d, enum auth_right right, struct span prefix)
{
    struct auth_permission p = { (int32_t)right, prefix, kv_prefix_end(prefix, d->arena) };
    VEC_PUSH(&d->list, d->arena->alloc, p);
}

struct span derive_folder(struct deriver *d, enum keys_prefix_id keys, struct span name)
{
    return ARENA_JOIN(d->arena, keys_prefix(keys), name, SPAN("/"));
}

void derive_allow_owned(struct deriver *d, enum auth_right right, struct span root)
{
    derive_allow_prefix(d, right, ARENA_JOIN(d->arena, root, d->project->name, SPAN(".")));
    derive_allow_prefix(d, right, ARENA_JOIN(d->arena, root, d->project->name, SPAN("/")));
}

static void allow_values(struct deriver *d, enum auth_right right, struct span environment)
{
    struct span configs = derive_folder(d, KEYS_CONFIG, environment);
    derive_allow_prefix(d, AUTH_READ, ARENA_JOIN(d->arena, configs, SPAN(PROJECT_SHARED_PREFIX)));
    derive_allow_owned(d, right, configs);
    derive_allow_owned(d, right, derive_folder(d, KEYS_FLAG, environment));
    derive_allow_key(d, AUTH_READ, ARENA_JOIN(d->arena, keys_prefix(KEYS_FLAGSET), environment));
}

static void allow_verb(struct deriver *d, enum keys_prefix_id verb, struct span environment)
{
    derive_allow_owned(d, AUTH_READ_WRITE, derive_folder(d, verb, environment));
}

static void allow_secrets(struct deriver *d, enum auth_right right, struct span environment)
{
    struct span all = derive_folder(d, KEYS_SECRET, d->project->name);
    struct span folder = own_environment_shorten(d->kv, d->project->name, environment);
    derive_allow_prefix(d, right, ARENA_JOIN(d->arena, all, folder, SPAN("/")));
}

static void allow_inherited_secrets(struct deriver *d, struct span environment)
{
    struct span parent = own_environment_parent(d->kv, environment);
    if (parent.len && project_has_environment(d->kv, d->project, parent) &&
        project_is_open_preview(d->kv, d->project, environment, d->arena))
        allow_secrets(d, AUTH_READ, parent);
}

/* `path` is a namespace, or "NAMESPACE/SERVICE". */
static void allow_instances(struct deriver *d, enum auth_right right, struct span path)
{
    derive_allow_prefix(d, right, derive_folder(d, KEYS_SERVICE, path));
    derive_allow_prefix(d, right, derive_folder(d, KEYS_HEALTH, path));
    derive_allow_prefix(d, right, derive_folder(d, KEYS_MAINTENANCE, path));
}

static void allow_services(struct deriver *d, enum auth_right right, struct span name_space)
{
    const struct project_names *services = &d->project->services;
    for (size_t i = 0; name_space.len && i < services->n; i++)
        allow_instances(d, right, ARENA_JOIN(d->arena, name_space, SPAN("/"), services->items[i]));
}

static void allow_locks(struct deriver *d, enum auth_right right, struct span environment)
{
    struct lock_name all = { .project = d->project->name, .environment = environment };
    if (d->has_0_5)
        derive_allow_prefix(d, right, lock_folder(all, d->arena));
}

static void derive_app(struct deriver *d, struct span environment)
{
    struct span sources[ENVIRONMENT_LEVELS_MAX + 1];
    size_t n = project_sources(d->kv, environment, d->arena, sources);
    for (size_t i = 0; i < n; i++)
        allow_values(d, AUTH_READ, sources[i]);
    allow_secrets(d, AUTH_READ, environment);
    allow_locks(d, AUTH_READ_WRITE, environment);
    allow_inherited_secrets(d, environment);
    struct project_names lookups =
        project_lookup_namespaces(d->kv, d->project, environment, d->arena);
    for (size_t i = 0; i < lookups.n; i++)
        allow_instances(d, AUTH_READ, lookups.items[i]);
    allow_services(d, AUTH_READ_WRITE,
                   project_service_namespace(d->kv, d->project, environment, d->arena));
}

static void derive_environment(struct deriver *d, enum project_role_kind kind,
                               const struct project_environment *e)
{
    bool approves = kind == PROJECT_APPROVER || kind == PROJECT_OWNER;
    bool writes = approves || (kind != PROJECT_VIEWER && !e->reviewed);
    enum auth_right right = writes ? AUTH_READ_WRITE : AUTH_READ;
    allow_values(d, right, e->name);
    allow_locks(d, right, e->name);
    if (approves)
        allow_verb(d, KEYS_APPROVE, e->name);
    else if (kind != PROJECT_VIEWER && e->reviewed)
        allow_verb(d, kind == PROJECT_CI ? KEYS_PUBLISH : KEYS_PROPOSE, e->name);
    if (kind == PROJECT_DEVELOPER && writes && e->listed)
        allow_secrets(d, AUTH_READ_WRITE, e->name);
    /* The CI key can make a key for a preview, so it has that key's secrets. */
    if (kind == PROJECT_CI && writes && e->own && own_environment_is_preview(e->own)) {
        allow_secrets(d, AUTH_READ_WRITE, e->name);
        allow_inherited_secrets(d, e->name);
    }
    if (kind != PROJECT_CI)
        allow_services(d, right, project_service_namespace(d->kv, d->project, e->name, d->arena));
}

static void derive_team(struct deriver *d, enum project_role_kind kind)
{
    struct project_scope scope = project_scope(d->kv, d->project, d->arena);
    for (size_t i = 0; i < scope.n; i++)
        derive_environment(d, kind, &scope.items[i]);
    derive_review(d, kind, scope);
    /* The routes of drafts decide by the keys that a draft changes who may see and edit it. */
    enum auth_right drafts = kind == PROJECT_VIEWER ? AUTH_READ : AUTH_READ_WRITE;
    derive_allow_prefix(d, drafts, keys_prefix(KEYS_DRAFT));
    derive_allow_prefix(d, drafts, keys_prefix(KEYS_DRAFT_DUE));
    derive_allow_key(d, AUTH_READ, project_guard_key(d->project->name, d->arena));
    derive_allow_owned(d, AUTH_READ, keys_prefix(KEYS_GUARD));
    if (kind == PROJECT_APPROVER || kind == PROJECT_OWNER)
        derive_allow_prefix(d, AUTH_READ_WRITE, derive_folder(d, KEYS_SECRET, d->project->name));
    bool sets_schemas = kind == PROJECT_OWNER || (kind == PROJECT_CI && !d->project->review.n);
    derive_allow_owned(d, sets_schemas ? AUTH_READ_WRITE : AUTH_READ, keys_prefix(KEYS_SCHEMA));
    derive_allow_key(d, AUTH_READ, keys_prefix(KEYS_SCHEMA)); /* the schema of all configs */
}

static struct auth_permissions derive(const struct kv *kv, bool has_0_5, struct span name,
                                      struct arena *arena)
{
    struct project_role role;
    struct project p;
    if (!project_role_parse(name, &role) || !project_load(kv, role.project, arena, &p) ||
        (role.kind == PROJECT_APP && !project_has_environment(kv, &p, role.environment)))
        return (struct auth_permissions){ NULL, 0 };
    if (role.kind == PROJECT_AUDITOR && !(has_0_5 && p.has_auditor))
        return (struct auth_permissions){ NULL, 0 };
    if (role.kind == PROJECT_AUDITOR) /* What it reads beyond a viewer is not in the store. */
        role.kind = PROJECT_VIEWER;
    struct deriver d = { .kv = kv, .project = &p, .arena = arena, .has_0_5 = has_0_5 };
    if (role.kind == PROJECT_APP)
        derive_app(&d, role.environment);
    else
        derive_team(&d, role.kind);
    share_derive(&d, role.kind);
    derive_allow_key(&d, AUTH_READ, project_record_key(p.name, arena));
    derive_allow_prefix(&d, AUTH_READ, keys_prefix(KEYS_ENV));
    if (has_0_5)
        derive_allow_prefix(&d, AUTH_READ, own_environments_prefix(p.name, arena));
    struct auth_permission *items = ARENA_ARRAY(arena, struct auth_permission, d.list.n);
    struct auth_permissions out = { items, d.list.n };
    memcpy(items, d.list.items, d.list.n * sizeof(*items));
    VEC_CLOSE(&d.list, arena->alloc);
    return out;
}

struct auth_permissions project_derive(const void *kv, struct span role, struct arena *arena)
{
    return derive(kv, true, role, arena);
}

struct auth_permissions project_derive_0_4(const void *kv, struct span role, struct arena *arena)
{
    return derive(kv, false, role, arena);
}
