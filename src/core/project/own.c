/* Plans the addition and removal of a project's own environments. */
#include "core/project/own.h"
#include "base/format.h"
#include "base/text.h"
#include "core/account/account.h"
#include "core/keys/keys.h"
#include "core/lock/lock.h"
#include "core/project/ca_grant.h"
#include "core/project/plan.h"

#define REFUSE(out, e, ...) ((out)->detail = arena_format(arena, __VA_ARGS__), (e))

/* The record, the ranges of delete_data and of the locks, and the keys. */
enum { REMOVAL_OPS_MAX = 11 + PROJECT_KEYS_MAX };
_Static_assert((int)REMOVAL_OPS_MAX <= (int)KV_OPS_MAX, "a removal is one transaction");

static bool opens_previews(enum project_role_kind role)
{
    return role >= PROJECT_DEVELOPER && role <= PROJECT_CI;
}

static bool may_manage_preview(const struct own_environment *e, struct span user,
                               enum project_role_kind role)
{
    return opens_previews(role) && (!e->personal || role == PROJECT_APPROVER ||
                                    role == PROJECT_OWNER || span_equal(user, e->created_by));
}

bool project_may_manage_key(const struct kv *kv, const struct auth *auth, struct span user,
                            struct project_role key, struct arena *arena)
{
    struct project_role role;
    struct project p;
    struct own_environment e;
    return key.kind >= PROJECT_APP && project_role_of(auth, user, key.project, &role) &&
           own_environment_load(kv, key.environment, arena, &e) &&
           may_manage_preview(&e, user, role.kind) && project_load(kv, key.project, arena, &p) &&
           project_is_open_preview(kv, &p, key.environment, arena);
}

static bool has_prefix(const struct kv *kv, struct span prefix, struct arena *arena)
{
    return kv_has_keys(kv, prefix, kv_prefix_end(prefix, arena));
}

static struct span secrets_of(const struct own_environment *e, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_SECRET), e->project, SPAN("/"), e->short_name,
                      SPAN("/"));
}

static struct kv_compare no_put(const struct kv *kv, struct span key, struct span end)
{
    return (struct kv_compare){ .key = key,
                                .range_end = end,
                                .target = KV_IF_MOD,
                                .result = KV_IF_LESS,
                                .number = kv_revision(kv) + 1 };
}

static struct kv_compare unchanged(const struct kv *kv, struct span key)
{
    const struct kv_version *v = kv_get(kv, key, 0);
    return (struct kv_compare){
        .key = key, .target = KV_IF_MOD, .result = KV_IF_EQUAL, .number = v ? v->mod_revision : 0
    };
}

/* ---- adding ---- */

static bool is_name_character(uint8_t c)
{
    return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '-';
}

static size_t short_name_max(struct span project)
{
    size_t room = ENVIRONMENT_NAME_MAX - project.len - 1;
    return room < OWN_ENVIRONMENT_NAME_MAX ? room : OWN_ENVIRONMENT_NAME_MAX;
}

/* Turns "oidc:Ann.Lee@example.com" into "ann-lee". */
static struct span name_after_user(const struct own_environment *e, struct arena *arena)
{
    struct span user = e->created_by;
    if (span_contains(user, SPAN(":")))
        span_cut(&user, ':');
    user = ascii_lower_copy(span_cut(&user, '@'), arena);
    size_t n = user.len < short_name_max(e->project) ? user.len : short_name_max(e->project);
    uint8_t *name = arena_alloc(arena, n + 1);
    for (size_t i = 0; i < n; i++)
        name[i] = is_name_character(user.data[i]) ? user.data[i] : '-';
    return span_of(name, n);
}

static enum err check_name(const struct kv *kv, const struct project *p,
                           const struct own_environment *e, struct arena *arena,
                           struct own_environment_plan *out)
{
    struct project_environment shared;
    struct span name = e->short_name;
    bool valid = name.len && name.len <= short_name_max(p->name) && name.data[0] != '-';
    for (size_t i = 0; i < name.len; i++)
        valid = valid && is_name_character(name.data[i]);
    if (!valid || span_is(name, "personal") || span_is(name, "mesh"))
        return REFUSE(out, ERR_PROJECT_INVALID,
                      "name the environment with 1 to %zu lower-case letters, digits and hyphens; "
                      "\"personal\" and \"mesh\" are reserved",
                      short_name_max(p->name));
    if (project_find_environment(kv, p, name, arena, &shared) ||
        environment_exists(kv, e->name, arena))
        return REFUSE(out, ERR_PROJECT_CONFLICT,
                      "project %.*s has an environment %.*s already; choose another name",
                      SPAN_ARG(p->name), SPAN_ARG(name));
    /* The folder can be that of an environment that root has taken out of the project. */
    if (own_environment_is_preview(e) && has_prefix(kv, secrets_of(e, arena), arena))
        return REFUSE(out, ERR_PROJECT_CONFLICT,
                      "an earlier environment %.*s has left secrets; choose another name",
                      SPAN_ARG(name));
    return ERR_OK;
}

static enum err check_parent(const struct kv *kv, const struct project *p,
                             const struct own_environment *e, struct arena *arena,
                             struct own_environment_plan *out)
{
    struct project_environment parent;
    struct span sources[ENVIRONMENT_LEVELS_MAX + 1];
    struct span shown = own_environment_shorten(kv, p->name, e->parent);
    if (!project_find_environment(kv, p, e->parent, arena, &parent))
        return REFUSE(out, ERR_PROJECT_INVALID,
                      "project %.*s has no environment %.*s; see confman environment list",
                      SPAN_ARG(p->name), SPAN_ARG(shown));
    if (parent.own && own_environment_is_preview(parent.own))
        return REFUSE(out, ERR_PROJECT_INVALID,
                      "%.*s is short-lived or personal, so it cannot be a parent; use its parent",
                      SPAN_ARG(shown));
    if (own_environment_is_preview(e) && parent.reviewed)
        return REFUSE(out, ERR_PROJECT_INVALID,
                      "%.*s is reviewed, and a short-lived or personal environment would get its "
                      "secrets; choose a parent without review",
                      SPAN_ARG(shown));
    if (project_sources(kv, e->parent, arena, sources) >= ENVIRONMENT_LEVELS_MAX)
        return REFUSE(out, ERR_PROJECT_INVALID,
                      "an environment has at most 7 ancestors; choose another parent");
    return ERR_OK;
}

static enum err check_room(const struct kv *kv, const struct auth *auth,
                           const struct own_environment *e, struct arena *arena,
                           struct own_environment_plan *out)
{
    struct span prefix = own_environments_prefix(e->project, arena);
    struct span role =
        project_role_name((struct project_role){ e->project, PROJECT_APP, e->name }, arena);
    if (kv_count(kv, prefix, kv_prefix_end(prefix, arena)) >= OWN_ENVIRONMENTS_MAX)
        return REFUSE(out, ERR_PROJECT_CONFLICT,
                      "a project has at most 100 environments of its own; remove one first");
    /* The holders of an existing role would get the permissions of the environment's keys. */
    if (auth_role_exists(auth, role))
        return REFUSE(out, ERR_PROJECT_CONFLICT,
                      "root has given a role the name %.*s; choose another name", SPAN_ARG(role));
    if (auth_size_bytes(auth) + AUTH_COST_BYTES + role.len > AUTH_BYTES_MAX)
        return REFUSE(out, ERR_AUTH_LIMIT, "users and roles are at their size limit");
    return ERR_OK;
}

/* Repeating the request is no error, so that a pipeline can run again. */
static bool is_repeated(const struct kv *kv, struct own_environment *e, struct arena *arena)
{
    struct own_environment stored;
    if (!own_environment_load(kv, e->name, arena, &stored) ||
        !span_equal(stored.parent, e->parent) || stored.personal != e->personal ||
        !stored.expires_ms != !e->expires_ms ||
        (e->personal && !span_equal(stored.created_by, e->created_by)))
        return false;
    e->created_by = stored.created_by;
    return true;
}

static enum err name_personal(const struct kv *kv, struct own_environment *e, struct arena *arena,
                              struct own_environment_plan *out)
{
    struct own_environments all = own_environments_list(kv, e->project, arena);
    for (const struct own_environment *x = all.items; x < all.items + all.n; x++) {
        if (!x->personal || !span_equal(x->created_by, e->created_by))
            continue;
        if (e->short_name.len && !span_equal(e->short_name, x->short_name))
            return REFUSE(out, ERR_PROJECT_CONFLICT,
                          "you have the personal environment %.*s already; remove it first",
                          SPAN_ARG(x->short_name));
        e->short_name = x->short_name;
    }
    if (!e->short_name.len)
        e->short_name = name_after_user(e, arena);
    return ERR_OK;
}

static const char *addition_denial(const struct own_environment *e, enum project_role_kind role)
{
    if (e->personal)
        return opens_previews(role) && role != PROJECT_CI
                   ? NULL
                   : "a personal environment is for a developer, an approver or an owner";
    if (e->expires_ms)
        return opens_previews(role) ? NULL
                                    : "adding a short-lived environment needs the role developer, "
                                      "or the CI key";
    return role == PROJECT_OWNER ? NULL
                                 : "adding a permanent environment needs the role owner; a "
                                   "developer or the CI key can add one with --ttl";
}

enum err own_environment_plan_add(const struct kv *kv, const struct auth *auth,
                                  const struct project *p, enum project_role_kind role,
                                  struct own_environment *e, struct arena *arena,
                                  struct own_environment_plan *out)
{
    *out = (struct own_environment_plan){ .detail = addition_denial(e, role) };
    if (out->detail)
        return REFUSE(out, ERR_PERMISSION_DENIED, "permission denied: %s", out->detail);
    enum err err = e->personal ? name_personal(kv, e, arena, out) : ERR_OK;
    e->name = own_environment_name(p->name, e->short_name, arena);
    e->parent = own_environment_resolve(kv, p->name, e->created_by, e->parent, arena);
    out->renews = is_repeated(kv, e, arena);
    if (err == ERR_OK)
        err = check_parent(kv, p, e, arena, out);
    if (err == ERR_OK && !out->renews)
        err = check_name(kv, p, e, arena, out);
    if (err == ERR_OK && !out->renews)
        err = check_room(kv, auth, e, arena, out);
    if (err != ERR_OK)
        return err;
    struct span records = own_environments_prefix(p->name, arena);
    const struct kv_compare compares[] = {
        unchanged(kv, project_record_key(p->name, arena)),
        unchanged(kv, own_environment_key(e->parent, arena)),
        unchanged(kv, own_environment_key(e->name, arena)),
        no_put(kv, records, kv_prefix_end(records, arena)),
        no_put(kv, keys_prefix(KEYS_ENV), keys_prefix_end(KEYS_ENV)),
    };
    struct kv_op *put = ARENA_NEW(arena, struct kv_op);
    *put = (struct kv_op){ .type = KV_OP_PUT,
                           .put = { .key = own_environment_key(e->name, arena),
                                    .value = own_environment_encode(e, arena),
                                    .type = KV_JSON } };
    out->txn = (struct kv_txn){ .compares = memcpy(arena_alloc(arena, sizeof(compares)), compares,
                                                   sizeof(compares)),
                                .n_compares = sizeof(compares) / sizeof(*compares),
                                .success = put,
                                .n_success = 1 };
    if (!out->renews) /* It inherits no grant that a merge of regions has left behind. */
        project_end_grants(kv, p->name, NULL, e->short_name, &out->txn, arena);
    return ERR_OK;
}

/* ---- removing ---- */

const char *own_environment_removal_denial(const struct own_environment *e, struct span user,
                                           enum project_role_kind role, struct arena *arena)
{
    if (role == PROJECT_OWNER)
        return NULL;
    if (e->personal)
        return may_manage_preview(e, user, role)
                   ? NULL
                   : arena_format(arena,
                                  "permission denied: only %.*s, an approver or an owner can "
                                  "remove this personal environment",
                                  SPAN_ARG(e->created_by));
    if (!e->expires_ms)
        return "permission denied: removing a permanent environment needs the role owner";
    return opens_previews(role) ? NULL
                                : "permission denied: removing a short-lived environment needs the "
                                  "role developer, or the CI key";
}

static size_t delete_prefix(const struct kv *kv, struct span prefix, struct arena *arena,
                            struct kv_op *out)
{
    *out = (struct kv_op){ .type = KV_OP_DELETE,
                           .del = { .key = prefix, .range_end = kv_prefix_end(prefix, arena) } };
    return has_prefix(kv, prefix, arena);
}

static size_t delete_key(struct span key, struct kv_op *out)
{
    *out = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key } };
    return 1;
}

/* The name of the environment is also that of its namespace of services. */
static size_t delete_data(const struct kv *kv, const struct own_environment *e, struct arena *arena,
                          struct kv_op *ops)
{
    static const enum keys_prefix_id kinds[] = { KEYS_CONFIG, KEYS_FLAG, KEYS_SERVICE, KEYS_HEALTH,
                                                 KEYS_MAINTENANCE };
    struct span rules = ARENA_JOIN(arena, keys_prefix(KEYS_FLAGSET), e->name);
    size_t n = delete_prefix(kv, secrets_of(e, arena), arena, ops);
    for (size_t i = 0; i < sizeof(kinds) / sizeof(*kinds); i++) {
        struct span prefix = ARENA_JOIN(arena, keys_prefix(kinds[i]), e->name, SPAN("/"));
        n += delete_prefix(kv, prefix, arena, &ops[n]);
        if (kinds[i] == KEYS_CONFIG || kinds[i] == KEYS_FLAG)
            n += delete_prefix(
                kv, ARENA_JOIN(arena, keys_prefix(KEYS_LOG), span_from(prefix, strlen("confman/"))),
                arena, &ops[n]);
    }
    return n + (kv_get(kv, rules, 0) ? delete_key(rules, &ops[n]) : 0);
}

/* A preview ends by design, even if root has put its parent under review since. */
static bool has_reviewed_values(const struct kv *kv, const struct own_environment *e,
                                struct arena *arena)
{
    struct project p;
    struct project_environment found;
    return !own_environment_is_preview(e) && project_load(kv, e->project, arena, &p) &&
           project_find_environment(kv, &p, e->name, arena, &found) && found.reviewed &&
           (has_prefix(kv, ARENA_JOIN(arena, keys_prefix(KEYS_CONFIG), e->name, SPAN("/")),
                       arena) ||
            has_prefix(kv, ARENA_JOIN(arena, keys_prefix(KEYS_FLAG), e->name, SPAN("/")), arena));
}

enum err own_environment_plan_remove(const struct kv *kv, const struct auth *auth,
                                     const struct own_environment *e, bool forced,
                                     struct arena *arena, struct own_environment_plan *out)
{
    *out = (struct own_environment_plan){ .detail = NULL };
    struct own_environments all = own_environments_list(kv, e->project, arena);
    for (size_t i = 0; i < all.n; i++)
        if (span_equal(all.items[i].parent, e->name))
            return REFUSE(out, ERR_PROJECT_CONFLICT, "%.*s inherits from %.*s; remove it first",
                          SPAN_ARG(all.items[i].short_name), SPAN_ARG(e->short_name));
    if (has_reviewed_values(kv, e, arena))
        return REFUSE(out, ERR_PROJECT_CONFLICT,
                      "%.*s is reviewed, and has configs, flags or segments of its own; delete "
                      "them through a draft first",
                      SPAN_ARG(e->short_name));
    size_t n_keys;
    const struct project_key *keys = project_list_keys(kv, auth, e->project, arena, &n_keys);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, REMOVAL_OPS_MAX + n_keys);
    size_t n = delete_data(kv, e, arena, ops);
    for (const struct project_key *k = keys; k < keys + n_keys; k++)
        if (k->role.kind >= PROJECT_APP && span_equal(k->role.environment, e->name))
            n += delete_key(arena_copy(arena, kv_key(k->account)), &ops[n]);
    if (n && !forced && !own_environment_is_preview(e))
        return REFUSE(out, ERR_PROJECT_CONFLICT,
                      "%.*s has configs, flags, secrets, keys or instances; to delete them with "
                      "it, give --force or ?force=true",
                      SPAN_ARG(e->short_name));
    struct lock_name locks = { .project = e->project, .environment = e->name };
    n += delete_prefix(kv, lock_folder(locks, arena), arena, &ops[n]);
    n += delete_key(own_environment_key(e->name, arena), &ops[n]);
    const struct span watched[] = {
        own_environments_prefix(e->project, arena),
        account_place(project_key_account(e->project, SPAN_NONE, arena), arena),
        ARENA_JOIN(arena, keys_prefix(KEYS_CONFIG), e->name, SPAN("/")),
        ARENA_JOIN(arena, keys_prefix(KEYS_FLAG), e->name, SPAN("/")),
        secrets_of(e, arena),
        keys_prefix(KEYS_ROLLOUT),
    };
    size_t n_watched = sizeof(watched) / sizeof(*watched);
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, n_watched + 1);
    for (size_t i = 0; i < n_watched; i++)
        compares[i] = no_put(kv, watched[i], kv_prefix_end(watched[i], arena));
    compares[n_watched] = unchanged(kv, own_environment_key(e->name, arena));
    out->txn = (struct kv_txn){
        .compares = compares, .n_compares = n_watched + 1, .success = ops, .n_success = n
    };
    project_end_grants(kv, e->project, NULL, e->short_name, &out->txn, arena);
    return ERR_OK;
}

bool own_environment_is_gone(const struct kv *kv, struct span environment, struct span name,
                             struct arena *arena)
{
    struct span short_name = environment, project = span_cut(&short_name, '.');
    return short_name.len && span_equal(project, project_name_of(name)) &&
           project_exists(kv, project) && !environment_exists(kv, environment, arena);
}

/* ---- root's changes of the project ---- */

const char *project_find_own_conflict(const struct kv *kv, struct span project,
                                      const struct project *after, struct arena *arena)
{
    struct own_environments all = own_environments_list(kv, project, arena);
    struct project_environment parent;
    for (const struct own_environment *e = all.items; e < all.items + all.n; e++)
        if (!after || project_has(after->environments, e->short_name) ||
            !project_find_environment(kv, after, e->parent, arena, &parent))
            return arena_format(arena,
                                "the project's own environment %.*s is in the way; remove it first "
                                "with confman environment remove %.*s --project %.*s",
                                SPAN_ARG(e->short_name), SPAN_ARG(e->short_name),
                                SPAN_ARG(project));
    for (size_t i = 0; after && i < after->environments.n; i++)
        if (own_environment_exists(kv, after->environments.items[i]))
            return arena_format(arena,
                                "%.*s is a project's own environment, so it cannot be listed",
                                SPAN_ARG(after->environments.items[i]));
    return NULL;
}
