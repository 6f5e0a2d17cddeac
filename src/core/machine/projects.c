/* Lets owners manage their project, and keeps a project's roles in step with its record, and
 * a group's role in step with the group. */
#include "core/machine/projects.h"
#include "core/keys/keys.h"
#include "core/machine/shared.h"
#include "core/project/own.h"
#include "core/project/review.h"
#include "core/project/share.h"

/* ---- what an owner may do ---- */

static bool is_owner(const struct machine *m, struct span user, struct span project)
{
    struct project_role role;
    return project_role_of(m->auth, user, project, &role) && role.kind == PROJECT_OWNER &&
           project_exists(m->kv, project);
}

static bool are_member_roles(const struct span *names, size_t n, struct span project)
{
    struct project_role role;
    for (size_t i = 0; i < n; i++)
        if (!project_role_parse(names[i], &role) || !span_equal(role.project, project))
            return false;
    return true;
}

/* Returns the project whose member the goal changes, or an empty span. */
static struct span project_of_member(const struct auth_goal *g)
{
    struct project_role role;
    if (!(g->user_must_exist || auth_is_group(g->user)) || g->deletes_user || !g->n_roles_taken ||
        !project_role_parse(g->roles_taken[0], &role))
        return SPAN_NONE;
    bool within = are_member_roles(g->roles, g->n_roles, role.project) &&
                  are_member_roles(g->roles_taken, g->n_roles_taken, role.project);
    return within ? role.project : SPAN_NONE;
}

/* Returns the project whose key the goal creates, rotates or deletes, or an empty span. A new key
 * must be a new user, so that an owner cannot take over one that has other roles. */
static struct span project_of_key(const struct machine *m, const struct auth_goal *g)
{
    struct project_role role;
    if (g->n_roles_taken || g->n_roles > 1)
        return SPAN_NONE;
    if (!g->n_roles)
        return project_key_of(m->auth, g->user, &role) ? role.project : SPAN_NONE;
    bool is_new = !auth_who(m->auth, g->user) && project_role_parse(g->roles[0], &role) &&
                  project_is_key_role(g->user, &role);
    return is_new ? role.project : SPAN_NONE;
}

/* An owner who got hold of the key for Git could write without any review. */
static bool gains_git_key(const struct machine *m, const struct auth_goal *g, struct span project)
{
    struct arena arena;
    if (g->deletes_user || m->level < MACHINE_LEVEL_0_5)
        return false;
    arena_open(&arena, m->alloc);
    bool gains = project_is_git_user(m->kv, project, g->user, &arena);
    arena_close(&arena);
    return gains;
}

/* Developers and the CI key manage the keys of previews. */
static bool is_preview_key(const struct machine *m, const struct request *r, struct span project)
{
    const struct auth_goal *g = r->goal;
    struct project_role key;
    struct arena scratch;
    if (r->type != REQUEST_TXN || m->level < MACHINE_LEVEL_0_5 ||
        !(g->n_roles ? project_role_parse(g->roles[0], &key)
                     : project_key_of(m->auth, g->user, &key)))
        return false;
    arena_open(&scratch, m->alloc);
    bool may = project_may_manage_key(m->kv, m->auth, r->author,
                                      (struct project_role){ project, key.kind, key.environment },
                                      &scratch);
    arena_close(&scratch);
    return may;
}

bool machine_owner_may(const struct machine *m, const struct request *r)
{
    const struct auth_goal *g = r->goal;
    if (m->level < MACHINE_LEVEL_0_4 || g->role.len || g->exact)
        return false;
    struct span project = r->type == REQUEST_TXN ? project_of_key(m, g) : project_of_member(g);
    return project.len && (is_owner(m, r->author, project) || is_preview_key(m, r, project)) &&
           !gains_git_key(m, g, project);
}

bool machine_owner_may_share(const struct machine *m, const struct request *r)
{
    if (m->level < MACHINE_LEVEL_0_5 || r->type != REQUEST_TXN || r->plain || r->goal)
        return false;
    struct span project = share_owner_of_txn(&r->txn);
    return project.len && is_owner(m, r->author, project);
}

/* ---- what nobody may do ---- */

static bool takes_last_owner(const struct machine *m, struct span user, struct span name,
                             struct arena *arena)
{
    struct project_role role;
    struct auth_names users;
    if (!project_role_parse(name, &role) || role.kind != PROJECT_OWNER ||
        !auth_has_own_role(m->auth, user, name) || !project_exists(m->kv, role.project))
        return false;
    auth_users(m->auth, arena, &users);
    for (size_t i = 0; i < users.n; i++)
        if (auth_has_own_role(m->auth, users.items[i], name) && !span_equal(users.items[i], user))
            return false;
    return true;
}

static bool removes_last_owner(const struct machine *m, const struct request *r,
                               struct arena *arena)
{
    if (r->type != REQUEST_USER_DELETE)
        return r->type == REQUEST_USER_REVOKE &&
               takes_last_owner(m, r->auth.user, r->auth.role, arena);
    struct auth_names held = auth_roles_of(m->auth, r->auth.user);
    for (size_t i = 0; i < held.n; i++)
        if (takes_last_owner(m, r->auth.user, held.items[i], arena))
            return true;
    return false;
}

/* A group's role goes with the group, which a project's owner can remove. */
static enum err check_role_change(const struct machine *m, struct span role, struct arena *arena)
{
    if (auth_is_group(role))
        return ERR_GROUP_ROLE;
    return project_owns_role(m->kv, role, arena) ? ERR_PROJECT_OBJECT : ERR_OK;
}

enum err machine_check_projects(const struct machine *m, const struct request *r,
                                struct arena *arena)
{
    struct auth_changes changes;
    if (m->level < MACHINE_LEVEL_0_4)
        return ERR_OK;
    if (r->type >= REQUEST_ROLE_ADD && r->type <= REQUEST_ROLE_REVOKE)
        return check_role_change(m, r->auth.role, arena);
    /* A login through single sign-on must be able to take any role away. */
    if (r->auth_revision == REQUEST_BY_NODE)
        return ERR_OK;
    if (!r->goal)
        return removes_last_owner(m, r, arena) ? ERR_LAST_OWNER : ERR_OK;
    enum err e =
        r->type == REQUEST_AUTH_UPDATE ? check_role_change(m, r->goal->role, arena) : ERR_OK;
    if (e != ERR_OK)
        return e;
    if (auth_goal_plan(m->auth, r->goal, arena, &changes) != ERR_OK)
        return ERR_OK; /* The command reports that error itself. */
    for (size_t i = 0; i < changes.n; i++) {
        struct request one = request_for_auth_change(&changes.items[i]);
        if (removes_last_owner(m, &one, arena))
            return ERR_LAST_OWNER;
    }
    return ERR_OK;
}

/* ---- adding and deleting roles ---- */

struct follower {
    struct machine *machine;
    const struct region_write_info *about; /* NULL if nothing is replicated */
    struct arena arena;
};

static void replicate(struct follower *f, enum region_space space, struct span name)
{
    if (f->about)
        region_replicate_auth_change(f->machine->region, space, name, f->about);
}

static void delete_role(struct follower *f, struct span role)
{
    struct auth *auth = f->machine->auth;
    struct auth_names users;
    size_t holders = 0;
    auth_users(auth, &f->arena, &users);
    for (size_t i = 0; i < users.n; i++)
        if (auth_has_own_role(auth, users.items[i], role))
            users.items[holders++] = users.items[i];
    if (auth_role_delete(auth, role) != ERR_OK)
        return;
    for (size_t i = 0; i < holders; i++)
        replicate(f, REGION_USER, users.items[i]);
    replicate(f, REGION_ROLE, role);
}

/* A group exists, with the role that its members hold, for as long as it has a role to give. */
static void follow_group(struct follower *f, struct span name)
{
    struct auth *auth = f->machine->auth;
    if (!auth_is_group(name))
        return;
    if (auth_roles_of(auth, name).n) {
        if (auth_role_add(auth, name) == ERR_OK)
            replicate(f, REGION_ROLE, name);
        return;
    }
    name = arena_copy(&f->arena, name);
    if (auth_user_delete(auth, name) == ERR_OK)
        replicate(f, REGION_USER, name);
    if (auth_role_exists(auth, name))
        delete_role(f, name);
}

static void follow_all_groups(struct follower *f)
{
    struct auth_names users;
    auth_users(f->machine->auth, &f->arena, &users);
    for (size_t i = 0; i < users.n; i++)
        follow_group(f, users.items[i]);
}

void machine_follow_groups(struct machine *m, const struct command *c, bool shared)
{
    const struct request *r = &c->request;
    bool of_user = r->type > REQUEST_USER_ADD && r->type <= REQUEST_USER_REVOKE;
    if (m->level < MACHINE_LEVEL_0_4 || !(r->goal || of_user || r->type == REQUEST_ROLE_DELETE))
        return;
    struct region_write_info about = { .time_ms = c->now_ms, .author = r->author };
    struct follower f = { .machine = m, .about = shared ? &about : NULL };
    arena_open(&f.arena, m->alloc);
    if (r->type == REQUEST_ROLE_DELETE)
        follow_all_groups(&f);
    else
        follow_group(&f, r->goal ? r->goal->user : r->auth.user);
    arena_close(&f.arena);
}

static struct project_names roles_in(struct span name, const struct kv_version *record,
                                     struct arena *arena)
{
    struct project p;
    bool valid = record && !record->tombstone && project_parse(name, kv_value(record), arena, &p);
    return valid ? project_roles(&p, arena) : (struct project_names){ NULL, 0 };
}

static void follow_record(struct follower *f, const struct kv_change *c)
{
    struct span name = span_from(kv_key(c->now), keys_prefix(KEYS_PROJECT).len);
    struct project_names before = roles_in(name, c->replaced, &f->arena);
    struct project_names after = roles_in(name, c->now, &f->arena);
    for (size_t i = 0; i < before.n; i++)
        if (!project_has(after, before.items[i]))
            delete_role(f, before.items[i]);
    for (size_t i = 0; i < after.n; i++)
        if (auth_role_add(f->machine->auth, after.items[i]) == ERR_OK)
            replicate(f, REGION_ROLE, after.items[i]);
}

/* The transaction that removes an own environment has deleted the accounts of its keys. */
static void delete_key_users(struct follower *f, struct project_role role, struct span role_name)
{
    struct auth *auth = f->machine->auth;
    struct auth_names users;
    auth_users(auth, &f->arena, &users);
    for (size_t i = 0; i < users.n; i++) {
        if (!project_is_key_role(users.items[i], &role) ||
            !auth_has_own_role(auth, users.items[i], role_name))
            continue;
        struct span user = arena_copy(&f->arena, users.items[i]);
        if (auth_user_delete(auth, user) == ERR_OK)
            replicate(f, REGION_USER, user);
    }
}

static void follow_own_environment(struct follower *f, const struct kv_change *c)
{
    struct own_environment e;
    if (!own_environment_parse(c->now->tombstone ? c->replaced : c->now, &f->arena, &e))
        return;
    struct project_role role = { e.project, PROJECT_APP, e.name };
    struct span name = project_role_name(role, &f->arena);
    if (c->now->tombstone) {
        delete_key_users(f, role, name);
        delete_role(f, name);
    } else if (auth_role_add(f->machine->auth, name) == ERR_OK) {
        replicate(f, REGION_ROLE, name);
    }
}

void machine_follow_projects(struct machine *m, const struct command *c,
                             const struct kv_change *changes, size_t n, bool shared)
{
    struct span records = keys_prefix(KEYS_PROJECT);
    bool projects = false, environments = false, own = false, disables = false;
    for (size_t i = 0; i < n; i++) {
        struct span key = kv_key(changes[i].now);
        if (!keys_is_reserved(key))
            continue;
        projects |= span_starts(key, records);
        environments |= span_starts(key, keys_prefix(KEYS_ENV));
        environments |= m->level >= MACHINE_LEVEL_0_5 && span_starts(key, keys_prefix(KEYS_SHARE));
        own |= span_starts(key, keys_prefix(KEYS_ENV_OWN));
        disables |= span_starts(key, keys_prefix(KEYS_DISABLED));
    }
    if (disables && m->level >= MACHINE_LEVEL_0_4) /* Sessions are dated by the auth revision. */
        auth_source_changed(m->auth);
    own = own && m->level >= MACHINE_LEVEL_0_5;
    if (m->level < MACHINE_LEVEL_0_4 ||
        !(projects || own ||
          (environments && kv_has_keys(m->kv, records, keys_prefix_end(KEYS_PROJECT)))))
        return;
    auth_source_changed(m->auth);
    if (c->request.type == REQUEST_REGION) /* The region that wrote a record sends its roles too. */
        return;
    struct region_write_info about = { .time_ms = c->now_ms, .author = c->request.author };
    struct follower f = { .machine = m, .about = shared ? &about : NULL };
    arena_open(&f.arena, m->alloc);
    for (size_t i = 0; i < n; i++) {
        if (span_starts(kv_key(changes[i].now), records))
            follow_record(&f, &changes[i]);
        else if (own && span_starts(kv_key(changes[i].now), keys_prefix(KEYS_ENV_OWN)))
            follow_own_environment(&f, &changes[i]);
        arena_reset(&f.arena);
    }
    if (projects)
        follow_all_groups(&f);
    arena_close(&f.arena);
}
