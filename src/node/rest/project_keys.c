/* Creates, rotates and removes the keys of a project. */
#include "base/format.h"
#include "core/config/secret_refs.h"
#include "core/project/own.h"
#include "node/rest/projects_int.h"

static bool has_expired(const struct account *a, int64_t now_ms)
{
    for (size_t i = 0; i < a->n; i++)
        if (!a->keys[i].expires_ms || a->keys[i].expires_ms > now_ms)
            return false;
    return a->n > 0;
}

static bool is_of_preview(const struct project_call *c, const struct project_role *key)
{
    struct own_environment e;
    return own_environment_load(c->machine->kv, key->environment, c->arena, &e) &&
           own_environment_is_preview(&e);
}

/* The keys of previews have a limit of their own, so that they never keep prod from a new key. */
static bool shares_limit(const struct project_call *c, const struct project_key *k)
{
    return is_of_preview(c, &k->role) == is_of_preview(c, &c->asked->role);
}

static bool is_full(const struct project_call *c, const struct project_key *keys, size_t n)
{
    size_t used = 0;
    for (size_t i = 0; n >= PROJECT_KEYS_MAX && i < n; i++)
        used += shares_limit(c, &keys[i]);
    return used >= PROJECT_KEYS_MAX;
}

/* Finds an expired key that is in the way of the new one: one that it would replace, or any if the
 * project is full and the name is free. */
static const struct project_key *find_expired_key(struct project_call *c, bool is_taken,
                                                  struct account *a)
{
    const struct project_request *asked = c->asked;
    struct node *node = c->request.call->node;
    const struct project_key *found = NULL;
    size_t n;
    const struct project_key *keys =
        project_list_keys(c->machine->kv, c->machine->auth, asked->name, c->arena, &n);
    bool needs_room = !is_taken && is_full(c, keys, n);
    for (const struct project_key *k = keys; k < keys + n && replica_clock_is_trusted(node); k++) {
        struct account one;
        bool replaces = span_equal(k->name, asked->key) && k->role.kind == asked->role.kind &&
                        span_equal(k->role.environment, asked->role.environment);
        if ((replaces || (!found && needs_room && shares_limit(c, k))) &&
            account_read(kv_value(k->account), c->arena, &one) == ERR_OK &&
            has_expired(&one, loop_wall_ms(node->loop)) && !(replaces && one.disabled)) {
            found = k;
            *a = one;
        }
    }
    return found;
}

/* A command deletes one user at most, so the expired key goes in a write of its own. That is the
 * server's write, because the caller need not be allowed to remove the key. */
static bool remove_expired_key(struct project_call *c, bool is_taken)
{
    struct account a;
    const struct project_key *k = find_expired_key(c, is_taken, &a);
    if (!k)
        return false;
    struct access_request removal = { .verb = ACCESS_ACCOUNT_DELETE,
                                      .name =
                                          project_key_account(c->asked->name, k->name, c->arena) };
    struct auth_goal *goal = ARENA_NEW(c->arena, struct auth_goal);
    *goal = (struct auth_goal){ .user = k->user, .deletes_user = true };
    struct request r =
        account_plan_write(c->request.call->node, &removal, &a, k->account->mod_revision,
                           account_is_public(&a) ? NULL : goal);
    r.auth_revision = REQUEST_BY_NODE;
    r.prepares = c->makes_room = true;
    call_commit(&c->request, &r);
    return true;
}

static enum err plan_new_key(struct project_call *c, struct auth_goal *goal, struct account *a,
                             bool has_account)
{
    struct project_request *asked = c->asked;
    size_t n;
    if (asked->key.len > PROJECT_KEY_NAME_MAX) /* It is that of a personal environment. */
        return project_call_fail(c, ERR_PROJECT_INVALID,
                                 "the key's default name is too long; give it another name");
    if (asked->role.kind != PROJECT_CI &&
        !project_has_environment(c->machine->kv, &c->change.project, asked->role.environment))
        return project_call_fail(c, ERR_PROJECT_INVALID,
                                 arena_format(c->arena,
                                              "%.*s is not one of the project's environments",
                                              SPAN_ARG(asked->role.environment)));
    bool is_taken = has_account || auth_who(c->machine->auth, goal->user);
    if (remove_expired_key(c, is_taken))
        return ERR_OK;
    if (is_taken)
        return project_call_fail(
            c, ERR_PROJECT_CONFLICT,
            arena_format(c->arena,
                         "the key %.*s exists already; rotate it, or give the new one "
                         "another name",
                         SPAN_ARG(asked->key)));
    const struct project_key *keys =
        project_list_keys(c->machine->kv, c->machine->auth, asked->name, c->arena, &n);
    if (is_full(c, keys, n))
        return project_call_fail(c, ERR_PROJECT_CONFLICT,
                                 "a project has at most 100 keys, and 100 more for its "
                                 "short-lived and personal environments; remove one first");
    if (asked->role.kind == PROJECT_PUBLIC) {
        a->public_environment = asked->role.environment;
        a->origins = asked->origins;
        return ERR_OK;
    }
    if (asked->role.kind == PROJECT_APP)
        asked->missing_secrets = secret_refs_list_missing(c->machine->kv, asked->name,
                                                          asked->role.environment, c->arena);
    struct span *role = ARENA_NEW(c->arena, struct span);
    *role = project_role_name(asked->role, c->arena);
    goal->roles = role;
    goal->n_roles = 1;
    return ERR_OK;
}

/* Finds the key that the request names, and gives it the origins of a PROJECT_KEY_SET. */
static enum err find_key(struct project_call *c, struct span user, struct account *a,
                         bool has_account)
{
    struct project_role role = { .kind = PROJECT_PUBLIC, .environment = a->public_environment };
    if (!has_account || (!account_is_public(a) && !project_key_of(c->machine->auth, user, &role)))
        return project_call_fail(
            c, ERR_NOT_FOUND,
            arena_format(c->arena, "the project has no key %.*s", SPAN_ARG(c->asked->key)));
    c->asked->role.kind = role.kind;
    c->asked->role.environment = arena_copy(c->arena, role.environment);
    if (c->asked->verb == PROJECT_KEY_SET && !account_is_public(a))
        return project_call_fail(
            c, ERR_PROJECT_INVALID,
            "only a public key has origins; create one with confman project key add "
            "--public");
    if (c->asked->verb == PROJECT_KEY_SET)
        a->origins = c->asked->origins;
    c->asked->origins =
        (struct auth_names){ ARENA_ARRAY(c->arena, struct span, a->origins.n + 1), a->origins.n };
    for (size_t i = 0; i < a->origins.n; i++)
        c->asked->origins.items[i] = arena_copy(c->arena, a->origins.items[i]);
    return ERR_OK;
}

bool project_key_is_of_preview(struct project_call *c)
{
    struct project_request *asked = c->asked;
    const struct machine *m = c->machine;
    struct project_role key = asked->role;
    struct account a;
    int64_t revision;
    if (asked->verb == PROJECT_KEY_ADD) {
        key.environment = asked->role.environment =
            own_environment_resolve(m->kv, asked->name, c->request.user, key.environment, c->arena);
        project_name_new_key(asked, c->arena);
    } else if (account_load(c->request.call->node, asked->account.name, &a, &revision) != ERR_OK) {
        return false;
    } else if (account_is_public(&a)) {
        key = (struct project_role){ asked->name, PROJECT_PUBLIC, a.public_environment };
    } else if (!project_key_of(m->auth, account_user(asked->account.name, c->arena), &key)) {
        return false;
    }
    return project_may_manage_key(m->kv, m->auth, c->request.user, key, c->arena);
}

enum err project_change_key(struct project_call *c)
{
    struct node *n = c->request.call->node;
    struct project_request *asked = c->asked;
    struct auth_goal *goal = ARENA_NEW(c->arena, struct auth_goal);
    struct account a;
    int64_t revision;
    enum err e = account_load_for_change(n, asked->account.name, &a, &revision);
    if (e != ERR_OK && e != ERR_NOT_FOUND)
        return e;
    enum err refusal = project_check_binding(c, &a);
    if (refusal != ERR_OK)
        return refusal;
    goal->user = account_user(asked->account.name, c->arena);
    goal->deletes_user = asked->verb == PROJECT_KEY_REMOVE;
    e = asked->verb == PROJECT_KEY_ADD ? plan_new_key(c, goal, &a, e == ERR_OK)
                                       : find_key(c, goal->user, &a, e == ERR_OK);
    if (c->makes_room)
        return ERR_OK;
    if (e == ERR_OK && asked->verb <= PROJECT_KEY_ROTATE)
        e = account_add_key(n, c->request.user, &asked->account, &a);
    if (e == ERR_OK)
        project_bind_new_key(c, &a);
    if (e == ERR_OK)
        account_commit(&c->request, &asked->account, &a, revision,
                       account_is_public(&a) ? NULL : goal);
    return e;
}
